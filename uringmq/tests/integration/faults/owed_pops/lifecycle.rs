//! Tests POP state across topic and group deletions, offset resets and changes of the queue count.
//!
//! `fill` creates a topic with these bodies. `take` pops an exact number of messages. `fail` pops messages and lets
//! them become retries. `drain` waits for due revivals, and returns the sorted bodies that the group then gets.
//! `ordered(id)` is an ordered pop with a new attempt id. `reset_offsets` takes a time: 0 is the start of each queue,
//! and -1 its end.
use super::{LATER_S, LONG_MS, NOTHING, SETTINGS, drain, fail, fill, ordered, pop, start, take};
use crate::common::clock;
use uringmq_kit::{Client, Pop, Pull};
use uringmq_proto::codes::response;

fn recreate_group(client: &mut Client) {
    client.delete_group("g");
    client.create_group("g");
}

#[test]
fn pops_of_a_deleted_topic_do_not_touch_the_recreated_one() {
    let (mut server, clock) = clock::start("owed-topic", SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", &["old 0", "old 1", "old 2"]);
    let old = take(&mut client, &pop("T", "g"), 3);
    client.delete_topic("T");
    fill(&mut client, "T", &["new 0", "new 1", "new 2"]);
    let new = take(&mut client, &pop("T", "g"), 3);
    client.batch_ack("g", &new[..2]);
    let renewed = client.try_change("g", &old[0], 1, &[]).code;
    client.acked("g", &old[2]);
    let mut client = server.kill_and_start();
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["new 2"]);
    assert_eq!(renewed, response::NO_MESSAGE);
}

#[test]
fn an_ordered_pop_of_a_deleted_topic_neither_locks_nor_skips_the_recreated_one() {
    let (mut server, mut client) = start("owed-topic-ordered", &["old 0", "old 1"]);
    let old = take(&mut client, &ordered("a"), 2);
    let mut client = server.restart();
    client.delete_topic("T");
    client.create_topic("T", 1);
    assert_eq!(client.pop(&ordered("b")).bodies(), NOTHING);
    fill(&mut client, "T", &["new 0", "new 1"]);
    let mut client = server.kill_and_start();
    client.ack_each("g", &old);
    assert_eq!(client.pop(&Pop { count: 1, ..ordered("c") }).bodies(), ["new 0"]);
}

/// Asserts that after `end` has run, group `g` gets neither its pending retries nor its in-flight messages again.
fn ends_retries(name: &str, end: fn(&mut Client)) {
    let (mut server, clock) = clock::start(name, SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", &["in flight", "retry in flight", "retry"]);
    let first = take(&mut client, &pop("T", "g"), 1);
    let later = take(&mut client, &pop("T", "g"), 2);
    for popped in &later {
        drop(client.change_invisible("g", popped, 1));
    }
    take(&mut client, &pop("T", "g"), 1);
    fail(&mut client, "T", "other", 3);
    end(&mut client);
    client.try_change("g", &first[0], 1, &[]);
    let mut client = server.kill_and_start();
    fill(&mut client, "T", &["new"]);
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["new"]);
    // Another group keeps its three retries, and gets the new message.
    assert_eq!(drain(&mut client, "T", "other").len(), 4);
}

#[test]
fn a_recreated_group_gets_no_old_retries() {
    ends_retries("owed-group", recreate_group);
}

#[test]
fn skipping_the_backlog_skips_retries() {
    ends_retries("owed-skip", |client| client.reset_offsets("g", "T", -1));
}

#[test]
fn a_recreated_group_has_no_order_lock() {
    let (_server, mut client) = start("owed-group-ordered", &["a"]);
    take(&mut client, &ordered("a"), 1);
    recreate_group(&mut client);
    assert_eq!(client.pop(&ordered("b")).bodies(), ["a"]);
}

#[test]
fn a_reset_survives_a_kill() {
    let (mut server, mut client) = start("owed-reset", &["a", "b", "c"]);
    let popped = take(&mut client, &pop("T", "g"), 3);
    client.reset_offsets("g", "T", 0);
    client.change_invisible("g", &popped[1], LONG_MS);
    assert_eq!(drain(&mut server.kill_and_start(), "T", "g"), ["a", "b", "c"]);
}

#[test]
fn a_message_of_a_removed_queue_can_be_acknowledged() {
    let (server, clock) = clock::start("owed-shrunk", SETTINGS);
    let mut client = server.client_with_topic("T", 2);
    for body in &["alone", "in a batch", "left"] {
        drop(client.sent("T", 1, "", body.as_bytes()));
    }
    let popped = take(&mut client, &Pop { queue: 1, ..pop("T", "g") }, 3);
    client.create_topic("T", 1);
    client.acked("g", &popped[0]);
    client.batch_ack("g", &popped[1..2]);
    clock.elapse(LATER_S).unwrap();
    assert_eq!(drain(&mut client, "T", "g"), ["left"]);
}

#[test]
fn pulls_leave_out_what_ordered_pops_have_acknowledged_until_a_reset() {
    let (_server, mut client) = start("owed-ordered-to-pull", &["0", "1", "2"]);
    let batch = take(&mut client, &ordered("a"), 2);
    client.acked("g", &batch[1]);
    let pull = Pull { group: "g", ..Pull::at("T", 0, 0).now() };
    let offsets = |client: &mut Client| Vec::from_iter(client.pull(&pull).messages.iter().map(|m| m.queue_offset));
    assert_eq!(offsets(&mut client), [0, 2]);
    client.reset_offsets("g", "T", 0);
    assert_eq!(client.pull(&pull).code, response::PULL_OFFSET_MOVED);
    assert_eq!(offsets(&mut client), [0, 1, 2]);
}
