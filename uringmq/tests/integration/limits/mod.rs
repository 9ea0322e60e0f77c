//! Tests the memory limit, overload, and large metadata tables. `uringmq bench limits` measures them.
mod memory;
pub mod tables;

use crate::common::{binary, test_dir};
use std::process::Command;

#[test]
fn the_benchmark_runs_every_case() {
    let dir = test_dir("limits-bench");
    let small = ["--entries", "30,300", "--stalled", "4", "--conns", "100", "--secs", "1", "--size", "100"];
    let settings = [
        "mappedFileSizeCommitLog=8388608",
        "maxHashSlotNum=10000",
        "maxIndexNum=400000",
        "cleanFileForciblyEnable=false",
    ];
    let mut command = Command::new(binary());
    command
        .args(["bench", "limits", "--dir"])
        .arg(&dir)
        .args(small)
        .args(settings.iter().flat_map(|line| ["--set", line]));
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let cases: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let twice = ["producers", "topics", "groups", "light-queues"].into_iter().flat_map(|case| [case; 2]);
    assert_eq!(cases, ["consumers"].into_iter().chain(twice).chain(["routes", "overload"]).collect::<Vec<_>>());
    assert!(text.contains("; 0 of ") && !text.contains("0 of 0 "), "{text}");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0, "it removes its stores");
}
