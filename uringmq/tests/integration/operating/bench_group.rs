//! `uringmq bench group`, which starts its own nodes.
use crate::common::test_dir;
use crate::common::tool::{Run, command};
use serde_json::Value;

const DELAY_MS: f64 = 40.0;
const SMALL: &str = "--conf mappedFileSizeCommitLog=8388608 --conf maxHashSlotNum=10000 --conf maxIndexNum=40000 \
                     --conf warmAheadBytes=0 --conf cleanFileForciblyEnable=false --conf shards=1";

#[test]
fn every_load_runs_on_a_group_whose_replication_is_delayed() {
    let dir = test_dir("bench-group");
    // Without a warm-up, a closed loop's first response counts, even if a stall follows it.
    let loads = "--rounds 1 --warmup 0 --secs 1 --rate 20 --backlog 100";
    let mut bench = command(&format!("bench group --delay {DELAY_MS} {loads} {SMALL} --json --dir"));
    let printed = bench.arg(&dir).run().succeeds();

    let lines: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let names = Vec::from_iter(lines.iter().filter_map(|line| line["load"].as_str()));
    assert_eq!(names, ["round", "send", "pop", "grpc-send", "grpc-drain", "grpc-e2e", "e2e"]);
    for line in &lines {
        assert!(line["msg_per_s"].as_f64() > Some(0.0) && line["cpu_us"].as_f64() > Some(0.0), "{line}");
    }
    let [round, .., drain, grpc_e2e, _] = &lines[..] else { panic!("{printed}") };
    assert!(round["p50_ms"].as_f64() >= Some(DELAY_MS), "{round}");
    assert!(drain["assignments"].as_u64() >= Some(1) && drain["p50_ms"].is_null(), "{drain}");
    assert!(grpc_e2e["p50_ms"].as_f64() >= Some(DELAY_MS) && grpc_e2e["p50_in_rounds"].is_number(), "{grpc_e2e}");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0, "the stores are removed");
}
