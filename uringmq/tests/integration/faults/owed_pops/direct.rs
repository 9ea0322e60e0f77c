//! Tests pops with a short invisible time, whose checkpoints and acknowledgements bypass the timer wheel.
//!
//! `fill` creates a topic with these bodies. `take` pops an exact number of messages. `drain` waits for due revivals,
//! and returns the sorted bodies that the group then gets. Moving the clock to `LATER_S` ends every invisible time.
use super::{LATER_S, LONG_MS, SETTINGS, drain, fill, take};
use crate::common::clock;
use crate::common::compaction::{self, expire};
use uringmq_kit::Pop;
use uringmq_proto::names::WHEEL_TIMER_TOPIC;

/// The longest invisible time that bypasses the wheel: the broker's `DIRECT_MS_MAX`.
const SHORT_MS: i64 = 120_000;

fn short() -> Pop<'static> {
    Pop { invisible_ms: SHORT_MS, ..Pop::of("T", "g") }
}

#[test]
fn short_pops_use_no_timer_and_can_be_acknowledged_before_and_after_a_kill() {
    let (mut server, clock) = clock::start("owed-direct", SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", &["before", "renewed", "prolonged", "after", "shortened", "left"]);
    let popped = take(&mut client, &short(), 6);
    let renewed = client.change_invisible("g", &popped[1], SHORT_MS);
    client.ack_each("g", [&popped[0], &renewed]);
    assert_eq!(client.bounds(WHEEL_TIMER_TOPIC, 0), (0, 0));
    let [prolonged, shortened] = [2, 4].map(|index| client.change_invisible("g", &popped[index], LONG_MS));
    client.acked("g", &prolonged);
    client.change_invisible("g", &shortened, SHORT_MS);
    let mut client = server.kill_and_start();
    client.acked("g", &popped[3]);
    assert!(drain(&mut client, "T", "g").is_empty());
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["left", "shortened"]);
    assert!(drain(&mut server.kill_and_start(), "T", "g").is_empty());
}

#[test]
fn checkpoints_of_short_pops_outlive_their_segments() {
    let (mut server, clock) = clock::start("owed-direct-expiry", &format!("{}\n{SETTINGS}", compaction::SETTINGS));
    let mut client = server.client_with_topic("Filler", 1);
    fill(&mut client, "T", &["first", "left", "second", "third"]);
    let popped = take(&mut client, &short(), 4);
    for index in [0, 2] {
        client.acked("g", &popped[index]);
        expire(&mut client, &server.store());
    }
    let mut client = server.restart();
    client.acked("g", &popped[3]);
    assert_eq!(client.bounds("T", 0), (4, 4));
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["left"]);
}
