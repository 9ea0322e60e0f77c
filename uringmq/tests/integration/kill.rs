//! A small version of the acceptance test: kill -9 under load, in both flush modes, must lose no acknowledged message.
//! `uringmq bench kill` does the checking, and is itself tested here against a broker that loses data.
use crate::common::{binary, test_dir, uringmq};
use std::process::Output;
use uringmq_kit::free_port;

const NOTHING_ACKNOWLEDGED: &str = "no send was acknowledged";

/// Runs `bench kill` on a fresh store. `before` is a shell command that runs in the test's directory before each start
/// of the broker.
fn kill(name: &str, flush: &str, rounds: u32, before: &str) -> Output {
    bench(&["kill"], name, flush, rounds, before)
}

/// Runs the bench subcommand `what`. If it ends with too few messages or offsets to be meaningful, as on a busy
/// machine, it is repeated with a longer load.
fn bench(what: &[&str], name: &str, flush: &str, rounds: u32, before: &str) -> Output {
    let is_conclusive = |output: &Output| {
        if String::from_utf8_lossy(&output.stderr).contains(NOTHING_ACKNOWLEDGED) {
            return false;
        }
        // `chaos` leaves out the damage of a round that ends before the first acknowledgement.
        let lacks_damage =
            |line: &str| what[0] == "chaos" && line.contains("\"round\":") && !line.contains("\"damage\":");
        let is_complete = !String::from_utf8_lossy(&output.stdout).lines().any(lacks_damage);
        !output.status.success()
            || (is_complete && summed(output, "offsets_judged") > 0 && summed(output, "acknowledged") > 30)
    };
    let mut runs = [300, 2000, 10_000].into_iter().map(|load_ms| bench_for(load_ms, what, name, flush, rounds, before));
    runs.find(is_conclusive).expect("hardly any load")
}

fn bench_for(load_ms: u32, what: &[&str], name: &str, flush: &str, rounds: u32, before: &str) -> Output {
    let dir = test_dir(&format!("kill-{name}"));
    let (port, store) = (free_port(), dir.join("store"));
    let conf = format!(
        "brokerIP1=127.0.0.1\nlistenPort={port}\nstorePathRootDir={}\nflushDiskType={flush}\nmappedFileSizeCommitLog=8388608\nshards=2\n\
         flushConsumerOffsetInterval=10\n",
        store.display()
    );
    std::fs::write(dir.join("broker.conf"), conf).unwrap();
    let start = format!("cd '{}'; {before} exec '{}' broker -c broker.conf", dir.display(), binary());
    let start = format!("sh -c \"{start}\"");
    let output = uringmq()
        .arg("bench")
        .args(what)
        .args(["--start", &start, "--broker", &format!("127.0.0.1:{port}")])
        .args([
            "--rounds",
            &rounds.to_string(),
            "--min-ms",
            &load_ms.to_string(),
            "--max-ms",
            &(load_ms + 500).to_string(),
        ])
        .current_dir(&dir)
        .output()
        .unwrap();
    if output.status.success() {
        std::fs::remove_dir_all(&dir).unwrap();
    }
    output
}

/// Reads a number from the JSON summary on the last line of the output.
fn summed(output: &Output, key: &str) -> u64 {
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().last().unwrap_or_default();
    let value =
        line.split_once(&format!("\"{key}\":")).and_then(|(_, rest)| rest.split([',', '}']).next()?.parse().ok());
    value.unwrap_or_else(|| panic!("no {key} in '{line}'; {}", String::from_utf8_lossy(&output.stderr)))
}

fn nothing_is_lost(name: &str, flush: &str) {
    let output = kill(name, flush, 3, "");
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert_eq!((summed(&output, "rounds"), summed(&output, "lost"), summed(&output, "gaps")), (3, 0, 0), "{said}");
    assert_eq!(summed(&output, "offsets_wrong"), 0, "{said}");
}

#[test]
fn async_flush_loses_nothing_acknowledged_to_kill_9() {
    nothing_is_lost("async", "ASYNC_FLUSH");
}

#[test]
fn acknowledgement_from_memory_loses_nothing_to_kill_9() {
    let rings = tempfile::tempdir_in("/dev/shm").unwrap();
    nothing_is_lost(
        "memory",
        &format!("ASYNC_FLUSH\nasyncFlushAck=MEMORY\nasyncFlushRingDir={}", rings.path().display()),
    );
}

#[test]
fn sync_flush_loses_nothing_acknowledged_to_kill_9() {
    nothing_is_lost("sync", "SYNC_FLUSH");
}

/// This seed covers every kind of damage after the last acknowledged record: truncation, zeros, garbage and stale
/// records.
#[test]
fn nothing_acknowledged_is_lost_when_the_tail_of_the_log_is_torn() {
    let output = bench(&["chaos", "--store", "store", "--json", "--seed", "12"], "chaos", "ASYNC_FLUSH", 5, "");
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{said}");
    assert_eq!((summed(&output, "lost"), summed(&output, "duplicated"), summed(&output, "gaps")), (0, 0, 0), "{said}");
    assert_eq!(summed(&output, "found"), summed(&output, "acknowledged"), "{said}");
    for damage in ["cut at", "garbled", "zeroed", "old records"] {
        assert!(said.contains(&format!("\"damage\":\"{damage}")), "no {damage}: {said}");
    }
}

#[test]
fn the_check_detects_a_broker_that_loses_messages() {
    let output = kill("forgetful", "ASYNC_FLUSH", 1, "rm -rf store/commitlog store/consumequeue store/index;");
    assert_eq!(output.status.code(), Some(1), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(summed(&output, "lost") > 0);
}

#[test]
fn the_check_detects_a_broker_that_loses_consumer_offsets() {
    let output =
        kill("offsets", "ASYNC_FLUSH", 2, "rm -f store/config/consumerOffset.json* store/config/stateLog.json*;");
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(summed(&output, "offsets_wrong") > 0 && summed(&output, "lost") == 0, "{said}");
}

#[test]
fn the_check_does_not_pass_a_broker_that_refuses_every_send() {
    let output = bench_for(1, &["kill"], "refusing", "ASYNC_FLUSH\nmaxMessageSize=1\nreplicateState=false", 1, "");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && said.contains(NOTHING_ACKNOWLEDGED), "{said}");
}

#[test]
fn a_closed_output_does_not_abort_a_benchmark() {
    let (_, closed) = std::io::pipe().unwrap();
    let status = uringmq().args(["bench", "kill", "--start", "false"]).stderr(closed).status().unwrap();
    assert_eq!(status.code(), Some(2));
}
