//! Counts the rounds to the replicas that pops wait for. While the slave is stopped no round can end, so whatever the
//! master logs meanwhile belongs to one round.
//!
//! A *round* is one trip of the log to the slave and of its report back. A pop is answered only once the slave has its
//! checkpoint. So a test stops the slave with SIGSTOP, pops, and counts the checkpoints that reach the master's log.
use crate::common::group::{ALL_ACK, Group, NEVER_SHRINKS};
use crate::common::state::{GroupQueue, LOG_ONLY, count_in_log, shards};
use serde_json::json;
use uringmq_kit::{Client, Pop, wait_for};
use uringmq_proto::codes::response;

/// The end of a checkpoint's unique key, which its record has once.
const CHECK_POINT: &str = "@ck\u{2}";
const FIRST_QUEUE: GroupQueue<'_> = GroupQueue { group: "g", topic: "T", queue: 0 };

/// A master with `shard_count` shards and its slave. The group `g` has popped the empty topic `T`.
fn pair(name: &str, shard_count: usize, queues: i32) -> (Group, Client) {
    let common = format!("{ALL_ACK}\n{NEVER_SHRINKS}\n{LOG_ONLY}\n");
    let mut group = Group::start(name, 1, &(common.clone() + &shards(shard_count)));
    group.set_more(&common);
    group.add();
    group.in_sync(&[1, 2]);
    // The master learns of its second member after the controller.
    let mut client = group.client_of_master();
    client.update_config("minInSyncReplicas=2\ninSyncReplicas=2");
    wait_for("two members", || client.send("Ready", 0, "", b"x").code == response::SUCCESS);
    client.update_config("minInSyncReplicas=1\ninSyncReplicas=1");
    client.create_topic("T", queues);
    assert!(client.pop(&pop(32)).messages.is_empty());
    (group, client)
}

/// With a longer invisible time, a checkpoint would be stored twice: as a timer, and when that is due.
fn pop(count: i32) -> Pop<'static> {
    Pop { count, invisible_ms: 120_000, ..Pop::of("T", "g") }
}

fn await_in_log(group: &Group, text: &str, count: usize) {
    wait_for(&format!("{count} times {text:?} in the log"), || count_in_log(&group.brokers[0], text) >= count);
}

fn offsets(client: &mut Client, opaque: i32) -> Vec<i64> {
    client.popped(opaque, "g").messages.iter().map(|popped| popped.offset).collect()
}

/// `logged` is a text that the log gets once for each queue that `pop` takes from.
fn a_pop_of_eight_queues_takes_one_round(name: &str, shard_count: usize, pop: Pop<'_>, logged: &str) {
    let (group, mut client) = pair(name, shard_count, 8);
    (0..8).for_each(|queue| client.send_many("T", queue, "", 1));
    group.brokers[1].signal("STOP");
    let opaque = client.ask_pop(&pop);
    await_in_log(&group, logged, 8);
    group.brokers[1].signal("CONT");
    assert_eq!(offsets(&mut client, opaque), [0; 8]);
    assert_eq!(count_in_log(&group.brokers[0], logged), 8);
}

#[test]
fn a_pop_of_eight_queues_takes_one_round_on_one_shard() {
    a_pop_of_eight_queues_takes_one_round("round-1", 1, pop(32), CHECK_POINT);
}

#[test]
fn a_pop_of_eight_queues_takes_one_round_on_16_shards() {
    a_pop_of_eight_queues_takes_one_round("round-16", 16, pop(32), CHECK_POINT);
}

#[test]
fn an_ordered_pop_of_eight_queues_takes_one_round_on_16_shards() {
    let ordered = Pop { attempt: "the-attempt", ..pop(32) };
    a_pop_of_eight_queues_takes_one_round("round-ordered", 16, ordered, "the-attempt");
}

#[test]
fn pops_of_one_queue_share_a_round_and_are_not_repeated_after_a_failover() {
    let (mut group, mut client) = pair("round-shared", 2, 1);
    client.send_many("T", 0, "", 7);
    group.brokers[1].signal("STOP");
    let asked = [1, 2, 3].map(|count| {
        let opaque = client.ask_pop(&pop(2));
        await_in_log(&group, CHECK_POINT, count);
        opaque
    });
    assert_eq!(FIRST_QUEUE.offset(&mut group.brokers[0].client()), Some(0), "nothing is confirmed");
    group.brokers[1].signal("CONT");
    assert_eq!(asked.map(|opaque| offsets(&mut client, opaque)), [[0, 1], [2, 3], [4, 5]]);
    assert_eq!(FIRST_QUEUE.offset(&mut client), Some(6));

    group.brokers[0].kill();
    group.await_other_master(0);
    group.await_take_over();
    let mut client = group.client_of_master();
    let opaque = client.ask_pop(&pop(32));
    assert_eq!(offsets(&mut client, opaque), [6]);
}

#[test]
fn waiting_pops_of_one_queue_share_a_round() {
    let (group, mut client) = pair("round-waiting", 2, 1);
    client.send_many("T", 0, "", 3);
    assert_eq!(FIRST_QUEUE.commit(&mut client, 3).code, response::SUCCESS);
    let asked = [(); 3].map(|()| client.ask_pop(&pop(1).held()));
    client.await_polling("T", "g", -1, 3);
    // No message becomes visible while the slave is stopped, so only an older offset gives the pops some.
    group.brokers[1].signal("STOP");
    FIRST_QUEUE.commit_one_way(&mut client, 0);
    await_in_log(&group, CHECK_POINT, 3);
    group.brokers[1].signal("CONT");
    let mut popped = asked.map(|opaque| offsets(&mut client, opaque));
    popped.sort();
    assert_eq!(popped, [[0], [1], [2]]);
}

#[test]
fn a_waiting_pop_that_the_slave_does_not_confirm_waits_on() {
    let (group, mut client) = pair("round-unconfirmed", 2, 1);
    client.update_group(json!({"groupName": "g", "consumeEnable": true, "attributes": {"+consume.rate": "1"}}));
    client.send_many("T", 0, "", 100);
    client.update_config("slaveTimeout=200");
    group.brokers[1].signal("STOP");
    let opaque = client.ask_pop(&Pop { poll_ms: 120_000, ..pop(1) });
    // The pop and the release of its message store a checkpoint each, so this is the third attempt.
    await_in_log(&group, CHECK_POINT, 5);
    group.brokers[1].signal("CONT");
    assert_eq!(offsets(&mut client, opaque).len(), 1);
}
