//! The presets of the bench's runner take the same loads, protocols and kinds of connection. These tests judge no
//! timing.
use crate::common::tool::{Ran, Run, command};
use crate::common::{Server, test_dir};
use serde_json::Value;

const SMALL: [&str; 3] = ["mappedFileSizeCommitLog=8388608", "warmAheadBytes=0", "shards=1"];
/// Without a warm-up, a closed loop's first response counts, even if a stall follows it.
const BRIEF: &str = "--rounds 1 --warmup 0 --secs 0.5 --conns 2 --json";

fn small(flag: &str) -> String {
    SMALL.map(|line| format!("{flag} {line}")).join(" ")
}

fn lines(printed: &str) -> Vec<Value> {
    printed.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

#[test]
fn a_sweep_measures_a_secured_grpc_application_against_its_goal() {
    let dir = test_dir("bench-sweep-grpc");
    let saved = dir.join("result.json");
    let application = "--grpc --receipt --secure --p99 10s --rate 50,100 --inflight 2 --loads pop --backlog 20";
    let mut sweep = command(&format!("bench sweep --set spinBeforeParkUs=0 {application} {BRIEF} {}", small("--conf")));
    let printed = sweep.arg("--dir").arg(&dir).arg("--save").arg(&saved).run().succeeds();

    let [point] = &lines(&printed)[..] else { panic!("{printed}") };
    assert!(point["highest_held_per_s"] == 100.0 && point["refused"] == 0, "{point}");
    assert!(point["loads"][0]["assignments"].as_u64() >= Some(1), "a push consumer pops by gRPC: {point}");
    let run: Value = serde_json::from_slice(&std::fs::read(saved).unwrap()).unwrap();
    let side = &run["sides"][0];
    assert_eq!(side["server"]["settings"]["authenticationEnabled"], "true");
    assert!(side["loads"][0]["ends_at_receipt"] == true && run["goal_p99_ms"] == 10_000.0, "{run}");
}

#[test]
fn a_sweep_reaches_a_broker_that_accepts_only_tls() {
    let dir = test_dir("bench-sweep-tls");
    let sweep = |flag: &str| {
        let line = format!("bench sweep --set tls.server.mode=enforcing --rate 50 --inflight 2 {BRIEF}{flag}");
        command(&format!("{line} {} --dir", small("--conf"))).arg(&dir).run()
    };
    assert!(lines(&sweep(" --tls").succeeds())[0]["msg_per_s"].as_f64() > Some(0.0));
    assert_eq!(sweep("").code, Some(2));
}

#[test]
fn a_ramp_that_misses_its_first_rate_steps_down_and_fails_if_none_holds() {
    let server = Server::start("bench-ramp-down", "");
    let ran = command(&format!("bench ramp --broker {} --p99 0.001 --from 500 {BRIEF}", server.broker)).run();

    assert!(ran.code == Some(1) && ran.stderr.contains("no rate held a p99 of 0.001 ms"), "{ran:?}");
    let lines = lines(&ran.stdout);
    let rates = Vec::from_iter(lines.iter().filter_map(|line| line["offered_per_s"].as_f64()));
    assert_eq!(rates, [200.0, 250.0, 500.0], "down to 100 messages in a round");
    let outside_ms = lines[0]["outside_p50_ms"].as_f64().expect("the broker reports its stages");
    assert!(Some(outside_ms) < lines[0]["p50_ms"].as_f64(), "{}", lines[0]);
}

#[test]
fn a_ramp_finds_the_master_of_a_secured_cluster_by_a_profile() {
    let dir = test_dir("bench-ramp-profile");
    let run = |line: &str| -> Ran { command(line).current_dir(&dir).env("XDG_CONFIG_HOME", &dir).run() };
    run("admin secure --dir security --hosts 127.0.0.1").succeeds();
    let settings = std::fs::read_to_string(dir.join("security/security.conf")).unwrap();
    let server = Server::start("bench-ramp-secured", &settings);
    let options = "--tls-ca security/ca.pem --credentials security/tools.yml";
    run(&format!("admin profile save secured -n {} {options}", server.namesrv)).succeeds();
    let ramp = |flags: &str| run(&format!("bench ramp --p99 10s --from 200 --to 200 {BRIEF} {flags}"));

    let by_profile = ramp("--profile secured --load closed-100b");
    assert_eq!(lines(&by_profile.succeeds())[1]["highest_held_per_s"], 200.0);
    assert!(
        by_profile.stderr.contains(&format!("The load goes to {}, the master of ", server.broker)),
        "{by_profile:?}"
    );
    ramp(&format!("--broker {} {options}", server.broker)).succeeds();

    run("admin secure --dir other --hosts 127.0.0.1").succeeds();
    let with_another_ca = ramp("--profile secured --tls-ca other/ca.pem");
    assert!(with_another_ca.code == Some(2) && with_another_ca.stderr.contains("certificate"), "{with_another_ca:?}");
}
