//! Tests the memory limit, overload, and large metadata tables. `uringmq bench limits` measures them. `changes`, `counts`,
//! `kinds`, `tools` and `topics` test the limits of a topic.
mod changes;
mod counts;
mod kinds;
mod memory;
pub(crate) mod tables;
mod tools;
pub(crate) mod topics;

use crate::common::test_dir;
use crate::common::tool::{Run, command};

#[test]
fn the_benchmark_runs_every_case() {
    let dir = test_dir("limits-bench");
    let small = "--entries 30,300 --stalled 4 --conns 100 --secs 1 --size 100";
    let settings = "--set mappedFileSizeCommitLog=8388608 --set maxHashSlotNum=10000 --set maxIndexNum=400000 \
                    --set cleanFileForciblyEnable=false";
    let text = command(&format!("bench limits {small} {settings} --dir")).arg(&dir).run().succeeds();
    let cases: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let twice = ["producers", "topics", "groups", "light-queues"].into_iter().flat_map(|case| [case; 2]);
    assert_eq!(cases, ["consumers"].into_iter().chain(twice).chain(["routes", "overload"]).collect::<Vec<_>>());
    assert!(text.contains("; 0 of ") && !text.contains("0 of 0 "), "{text}");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0, "it removes its stores");
}
