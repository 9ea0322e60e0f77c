//! Tests popped messages whose commit log segment is deleted before they are acknowledged.
//!
//! `fill` creates a topic with these bodies. `take` pops an exact number of messages. `fail` pops messages and lets
//! them become retries. `drain` waits for due revivals, and returns the sorted bodies that the group then gets.
//! `expire` has all current segments deleted. A `send_back` with the delay level -1 makes a dead letter.
use super::{LATER_S, LONG_MS, SETTINGS, drain, fail, fill, ordered, pop, take};
use crate::common::compaction::{self, expire};
use crate::common::{Server, clock};
use uringmq_kit::Pop;
use uringmq_proto::codes::{request, response};

#[test]
fn messages_in_flight_and_waiting_retries_outlive_their_segments() {
    let (mut server, clock) = clock::start("owed-expiry", &format!("{}\n{SETTINGS}", compaction::SETTINGS));
    let mut client = server.client_with_topic("Filler", 1);
    fill(&mut client, "T", &["acknowledged", "dead", "left", "renewed", "retry"]);
    let popped = take(&mut client, &pop("T", "g"), 4);
    fail(&mut client, "T", "g", 1);
    for _ in 0..2 {
        expire(&mut client, &server.store());
        client = server.kill_and_start();
    }
    assert_eq!(client.bounds("T", 0), (5, 5));
    assert_eq!(drain(&mut client, "T", "g"), ["retry"]);
    client.send_back(&popped[1].message, "g", "-1", "0");
    assert_eq!(client.pull_all("%DLQ%g", 0, 0, 1)[0].body, b"dead");
    client.ack_each("g", &popped[..2]);
    client.change_invisible("g", &popped[3], LONG_MS / 2);
    let mut client = server.kill_and_start();
    clock.elapse(2 * LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["left", "renewed", "retry"]);
}

/// The broker saves the pops in flight in `popLeases.json`. Without that file and the start of the log, it cannot tell
/// which pops have ended.
#[test]
fn an_expired_handle_revives_no_message_twice_when_leases_may_be_missing() {
    let (mut server, clock) = clock::start("owed-unknown-lease", &format!("{}\n{SETTINGS}", compaction::SETTINGS));
    let mut client = server.client_with_topic("Filler", 1);
    expire(&mut client, &server.store());
    fill(&mut client, "T", &["once"]);
    let popped = take(&mut client, &pop("T", "g"), 1).remove(0);
    server.kill();
    for name in ["popLeases.json", "popLeases.json.bak"] {
        let _ = std::fs::remove_file(server.table(name)); // it may not have been saved yet
    }
    let mut client = server.resume();
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["once"]);
    assert_eq!(client.try_change("g", &popped, 1, &[]).code, response::NO_MESSAGE);
}

#[test]
fn a_compacted_message_becomes_a_dead_letter() {
    let mut server = Server::start("owed-compacted", compaction::SETTINGS);
    let mut client = server.client();
    compaction::create(&mut client, "2");
    compaction::put_some(&mut client);
    // Compaction removes this first message, because a later one has its key.
    let replaced = client.pull_all("State", 0, 0, 5)[0].phy_offset.to_string();
    expire(&mut client, &server.store());
    let mut client = server.kill_and_start(); // empties the caches
    for (dead, body) in (0..).zip(["2", "4", "5"]) {
        let popped = take(&mut client, &Pop { topic: "State", ..ordered(body) }, 1).remove(0);
        client.send_back(&popped.message, "g", "-1", "0");
        client.acked("g", &popped);
        assert_eq!(client.pull_all("%DLQ%g", 0, dead, 1)[0].body, body.as_bytes());
    }
    let ext = [("offset", &*replaced), ("group", "g"), ("delayLevel", "-1"), ("originTopic", "State")];
    let remark = client.call(request::CONSUMER_SEND_MSG_BACK, &ext, b"").remark.unwrap();
    assert!(remark.ends_with("the message has expired"), "{remark}");
}
