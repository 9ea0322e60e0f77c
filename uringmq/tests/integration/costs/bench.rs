//! `uringmq bench costs` runs all its loads.
use crate::common::test_dir;
use crate::common::tool::{Run, command};

#[test]
fn the_preset_of_costs_has_a_figure_for_every_interface() {
    let dir = test_dir("costs-bench");
    let settings = "--set mappedFileSizeCommitLog=8388608 --set maxHashSlotNum=10000 --set maxIndexNum=400000";
    let text = command(&format!("bench costs --messages 100 {settings} --dir")).arg(&dir).run().succeeds();
    let rows = Vec::from_iter(text.lines().skip(2).map(|line| Vec::from_iter(line.split('|').map(str::trim))));
    for name in ["send", "gRPC send", "admin lag", "console topics", "/metrics", "store check"] {
        assert!(rows.iter().any(|row| row[1] == name), "{name}: {text}");
    }
    assert!(rows.iter().all(|row| row[3].parse::<f64>().is_ok_and(|us| us > 0.0)), "{text}");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0, "it removes its stores");
}
