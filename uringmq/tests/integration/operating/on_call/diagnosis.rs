//! Tests the `uringmq admin` commands that report the cluster's health and why a consumer group fails.
use super::*;
use crate::common::http::PROM;
use crate::common::tool::run_admin;
use crate::common::{Node, Pair};
use uringmq_kit::{Pop, Pull};

#[test]
fn a_missing_slave_and_a_dead_master_fail_doctor_and_make_results_partial() {
    let mut pair = Pair::new("on-call-health", PROM, "brokerRole=SYNC_MASTER");
    pair.namesrv.set("bindAddress", &format!("{PROM}bindAddress"));
    pair.namesrv.kill_and_start();
    let namesrv = pair.namesrv.addr;
    let settings = format!("brokerName=other\nnamesrvAddr={namesrv}\nshards=1");
    let mut other = Node::broker(pair.namesrv.dir.join("other"), &settings);
    pair.master.start();
    other.start();
    let failures = || {
        let report = run_admin(namesrv, "doctor").stdout;
        Vec::from_iter(report.lines().filter(|line| line.starts_with("fail")).map(str::to_owned))
    };
    let is_failure = |words: &str| eventually(|| failures().iter().any(|line| line.contains(words)));
    assert!(is_failure("has 1 of 2 replicas in sync"), "{:?}", failures());
    let replicas = |name| Http::of(&pair.master).metric(&format!("uringmq_replication_{name}_replicas"), &[]);
    assert_eq!([replicas("in_sync"), replicas("wanted")], [Some(1.0), Some(2.0)]);
    pair.slave.start();
    assert!(eventually(|| failures().iter().all(|line| line.contains("disk"))), "{:?}", failures());
    admin(namesrv, "updateTopic -t T -r 1 -w 1");
    admin(namesrv, &format!("updateTopic -t Own -b {}", pair.master.addr));
    pair.master.client().sent("T", 0, "", b"kept");
    other.client().sent("T", 0, "", b"gone");
    assert!(eventually(|| run_admin(namesrv, "consume -t T").stdout == "kept\ngone\n"));

    other.kill();
    assert!(is_failure("has been missing") && run_admin(namesrv, "doctor").code == Some(1));
    let consumed = run_admin(namesrv, "consume -t T");
    let warning = "warning: the result is partial: broker other is missing, with its part of topic T\n";
    assert_eq!((consumed.stdout.as_str(), consumed.code), ("kept\n", Some(1)));
    assert!(consumed.stderr.starts_with(&format!("{warning}uringmq admin consume: a broker group was left")));
    assert!(
        run_admin(namesrv, "lag").stderr.contains("partial") && run_admin(namesrv, "consume -t Own").stderr.is_empty()
    );
    let missing = || Http::of(&pair.namesrv).metric("uringmq_namesrv_missing_broker", &[("broker_name", "other")]);
    assert_eq!(missing(), Some(1.0));
    other.start();
    assert!(eventually(|| missing().is_none()));
    assert!(other.stop().success() && eventually(|| missing().is_some()));
    admin(namesrv, "forgetBroker -b other");
    assert!(missing().is_none() && run_admin(namesrv, "consume -t T").stderr.is_empty());
}

fn send_ids(client: &mut Client, tags: &[&str]) {
    for (number, tag) in tags.iter().enumerate() {
        client.sent("T", 0, &props(&[("UNIQ_KEY", &format!("m{number}")), ("TAGS", tag)]), b"x");
    }
}

#[track_caller]
fn assert_states(server: &Server, expected: &[&str]) {
    let state = |number| admin(server.namesrv, &format!("messageState -t T -i m{number}"))[0]["state"].clone();
    let states = || Vec::from_iter((0..expected.len()).map(state));
    assert!(eventually(|| states() == expected), "{:?}", states());
}

#[test]
fn a_pulling_group_shows_its_failures_and_the_true_state_of_each_message() {
    let (server, mut client) = start("pull-failures", "messageDelayLevel=1s 1h 1h");
    client.heartbeat("g", "T", ("TAG", "A"), "CONSUME_FROM_FIRST_OFFSET");
    send_ids(&mut client, &["A", "B", "A", "A", "A", "A", "A"]);
    let sent = client.pull_all("T", 0, 0, 7);
    client.pull(&Pull { group: "g", count: 6, ..Pull::at("T", 0, 0) });
    for (number, level) in [(2, "2"), (3, "1"), (4, "-1")] {
        client.send_back(&sent[number], "g", level, "16");
    }
    client.commit("g", "T", 0, 5);
    client.pull_all("%RETRY%g", 0, 0, 1);
    assert_states(&server, &["committed", "filtered", "retrying", "retrying", "dead", "pulled", "waiting"]);
    let view = until("the blocking message", || {
        Some(admin(server.namesrv, "lag -g g")).filter(|view| view["blocking"][0].is_object())
    });
    let failures = ["retrying", "deadLetters", "notRedriven"].map(|name| view["failures"][name].clone());
    assert_eq!((failures, &view["blocking"][0]["id"]), ([2, 1, 1].map(Value::from), &json!("m5")));
    assert!(column(&view["findings"], "cause").contains(&"Dead letters that were not redriven: 1."), "{view}");
    assert_eq!(admin(server.namesrv, "lag -t T")[0]["failedTotal"], 3);

    await_route(&server, "%DLQ%g");
    admin(server.namesrv, "dlq redrive -g g");
    client.commit("g", "%RETRY%g", 0, 1);
    assert_states(&server, &["committed", "filtered", "retrying", "committed", "retrying"]);
    assert_eq!(admin(server.namesrv, "lag -g g")["failures"]["notRedriven"], 0);
}

/// This also covers gRPC consumer groups, because the gateway consumes for them with POP requests.
#[test]
fn a_popping_group_shows_its_failures_and_the_true_state_of_each_message() {
    let (server, mut client) = start("pop-failures", "");
    send_ids(&mut client, &["A"; 5]);
    let popped = client.pop_all(&Pop { count: 3, invisible_ms: 600_000, ..Pop::of("T", "g") }, 3);
    client.pop_all(&Pop { count: 1, invisible_ms: 1000, ..Pop::of("T", "g") }, 1);
    client.dead_letter(&popped[2].message, "g");
    popped[1..].iter().for_each(|one| client.acked("g", one));
    assert_states(&server, &["pulled", "committed", "dead", "retrying", "waiting"]);
    let view = until("the blocking message", || {
        Some(admin(server.namesrv, "lag -g g")).filter(|view| view["blocking"][0].is_object())
    });
    assert_eq!((&view["blocking"][0]["id"], &view["failures"]["retrying"]), (&json!("m0"), &json!(1)));
    assert!(view["failures"]["failedPercent"].as_f64() > Some(0.0), "{view}");
    assert_eq!(admin(server.namesrv, "lag -t T")[0]["failedTotal"], 2);

    await_route(&server, "%DLQ%g");
    assert_eq!(admin(server.namesrv, "dlq redrive -g g")["redriven"], 1);
    let mut again = Vec::new();
    until("the redriven message", || {
        again.extend(client.pop(&Pop::of("T", "g")).messages);
        again.iter().find(|one| one.message.prop("UNIQ_KEY") == Some("m2")).map(|one| client.acked("g", one))
    });
    assert_states(&server, &["pulled", "committed", "committed"]);
}

#[test]
fn doctor_fails_while_sends_are_refused_for_lack_of_space() {
    let (server, mut client) = start("refusing", "cleanResourceInterval=100\ncleanFileForciblyEnable=false");
    let is_refusing = || run_admin(server.namesrv, "doctor").stdout.contains("refuses sends");
    assert!(!is_refusing());
    client.update_config(&format!("diskFullFreeBytes={}", 1u64 << 60));
    assert!(eventually(is_refusing) && run_admin(server.namesrv, "doctor").code == Some(1));
}

#[test]
fn the_remedy_for_a_ban_lifts_it() {
    let (server, mut client) = start("ban", "");
    client.sent("T", 0, "", b"first");
    client.sent("T", 0, "", b"second");
    client.create_group("g");
    client.commit("g", "T", 0, 1);
    let ban = [("group", "g"), ("topic", "T"), ("readable", "false")];
    client.ok(uringmq_proto::codes::request::UPDATE_AND_GET_GROUP_FORBIDDEN, &ban, b"");
    let said = run(&server, "lag -g g").said();
    assert!(said.contains("uringmq admin allowReading -g GROUP -t TOPIC"), "{said}");
    run(&server, "allowReading -g g -t T").succeeds();
    assert!(!run(&server, "lag -g g").said().contains("forbidden"));
    assert!(run(&server, "allowReading -g g -t T").stderr.contains("no broker forbids g to read T"));
}
