//! `uringmq bench costs` runs all its loads.
use crate::common::tool::{Run, command};
use crate::common::{binary, test_dir};

#[test]
fn the_preset_of_costs_has_a_figure_for_every_interface() {
    // Neither path may be split, unquoted or expanded.
    let home = test_dir("costs-bench").join("it's a \"dir\" {dir}");
    let [dir, program] = ["stores", "uringmq"].map(|name| home.join(name));
    std::fs::create_dir_all(&dir).unwrap();
    std::os::unix::fs::symlink(binary(), &program).unwrap();
    let settings = "--set mappedFileSizeCommitLog=8388608 --set maxHashSlotNum=10000 --set maxIndexNum=400000";
    let line = format!("bench costs --messages 100 {settings}");
    let text = command(&line).arg("--dir").arg(&dir).arg("--binary").arg(&program).run().succeeds();
    let rows = Vec::from_iter(text.lines().skip(2).map(|line| Vec::from_iter(line.split('|').map(str::trim))));
    for name in ["send", "gRPC send", "admin lag", "console topics", "/metrics", "store check"] {
        assert!(rows.iter().any(|row| row[1] == name), "{name}: {text}");
    }
    assert!(rows.iter().all(|row| row[3].parse::<f64>().is_ok_and(|us| us > 0.0)), "{text}");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0, "it removes its stores");
}
