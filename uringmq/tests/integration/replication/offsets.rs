//! Consumer offsets that were committed at a slave reach its master, but never override newer offsets, resets or
//! deletions.
use super::truncation::ahead;
use super::{TOPIC, until};
use crate::common::{Node, Pair};
use uringmq_kit::{Client, Pull, eventually, stays_until, wait_for};
use uringmq_proto::codes::{request, response};

const GROUP: &str = "readers";
const MESSAGES: i64 = 100;
const COPIES_OFTEN: &str = "slaveTablesPeriodMs=100";

fn commit(node: &Node, group: &str, offset: i64) {
    let mut client = node.client();
    client.subscribe(group, TOPIC);
    assert_eq!(client.commit(group, TOPIC, 0, offset).code, response::SUCCESS);
}

fn committed(node: &Node, group: &str) -> Option<i64> {
    let ext = [("consumerGroup", group), ("topic", TOPIC), ("queueId", "0"), ("setZeroIfNotFound", "false")];
    node.client().call(request::QUERY_CONSUMER_OFFSET, &ext, b"").get("offset").map(|offset| offset.parse().unwrap())
}

#[track_caller]
fn await_offset(node: &Node, group: &str, offset: i64) {
    assert!(eventually(|| committed(node, group) == Some(offset)), "{group} is at {:?}", committed(node, group));
}

fn reset(node: &Node, group: &str, offset: i64) {
    let whose = [("topic", TOPIC), ("group", group), ("queueId", "0")];
    let to = [("timestamp", "-1"), ("isForce", "true"), ("offset", &offset.to_string())];
    node.client().ok(request::INVOKE_BROKER_TO_RESET_OFFSET, &[whose, to].concat(), b"");
}

/// Starts a pair with `messages` messages in queue 0. Both brokers have the consumer offset 10 for each of `groups`.
fn pair(name: &str, both: &str, messages: i64, groups: &[&str]) -> Pair {
    let mut pair = Pair::start_master(name, &format!("flushConsumerOffsetInterval=100\n{both}"), "");
    pair.master.client().create_topic(TOPIC, 1);
    pair.master.client().sent(TOPIC, 0, "", b"first");
    pair.slave.start();
    wait_for("the first message at the slave", || pair.slave.client().bounds(TOPIC, 0).1 == 1);
    pair.master.client().send_many(TOPIC, 0, "", messages as usize - 1);
    wait_for("all messages at the slave", || pair.slave.client().bounds(TOPIC, 0).1 == messages);
    for group in groups {
        commit(&pair.master, group, 10);
    }
    pair.master.restart();
    for group in groups {
        await_offset(&pair.slave, group, 10);
    }
    pair
}

#[test]
fn a_returning_master_serves_the_offsets_of_its_slave_from_its_first_response() {
    let mut pair = pair("offsets-return", "", 10_010, &[GROUP]);
    pair.master.kill();
    let (mut consumer, mut next) = (pair.slave.client(), 10);
    while next < 10_010 {
        let pulled = consumer.pull(&Pull { group: GROUP, ..Pull::at(TOPIC, 0, next).now() });
        assert_eq!((pulled.code, consumer.commit(GROUP, TOPIC, 0, pulled.next).code), (response::SUCCESS, 0));
        next = pulled.next;
    }
    pair.master.launch();
    // A client with a cached route connects as soon as the port is bound.
    let mut early = until("the master's port", || Client::connect_with(pair.master.addr, &Default::default()).ok());
    assert_eq!(early.committed(GROUP, TOPIC, 0), Some(10_010), "{}", pair.master.log());

    pair.slave.kill();
    pair.master.kill_and_start();
    assert_eq!(committed(&pair.master, GROUP), Some(10_010), "it was saved before it was served");
}

#[test]
fn resets_and_deletions_at_the_master_outlast_what_the_slave_had_not_copied() {
    let groups = ["reset", "reset-and-read", "deleted", "ahead", "rewound"];
    let mut pair = pair("offsets-stale", "", MESSAGES, &groups);
    pair.slave.signal("STOP");
    commit(&pair.master, "ahead", 50);
    pair.master.client().ok(
        request::DELETE_SUBSCRIPTIONGROUP,
        &[("groupName", "deleted"), ("cleanOffset", "true")],
        b"",
    );
    reset(&pair.master, "reset", 2);
    reset(&pair.master, "reset-and-read", 3);
    pair.master.kill();
    pair.slave.kill_and_start();
    assert_eq!(committed(&pair.slave, "reset"), Some(10));
    for group in &["reset-and-read", "deleted", "ahead", "new"] {
        commit(&pair.slave, group, 40);
    }
    reset(&pair.slave, "rewound", 4);
    pair.master.start();
    let wanted = [Some(2), Some(3), None, Some(50), Some(4), Some(40)];
    let all = || Vec::from_iter(groups.iter().chain(&["new"]).map(|group| committed(&pair.master, group)));
    assert_eq!(all(), wanted, "{}", pair.master.log());
    await_offset(&pair.slave, "reset-and-read", 3);
    await_offset(&pair.slave, "ahead", 50);
    assert_eq!(all(), wanted, "the slave has forwarded none of them");
}

#[test]
fn commits_of_many_groups_outlast_a_restart_of_the_slave() {
    let mut pair = pair("offsets-many", "", MESSAGES, &[GROUP]);
    let mut client = pair.master.client_with_topic("wide", 64);
    (0..64).for_each(|queue| drop(client.sent("wide", queue, "", b"x")));
    let groups = Vec::from_iter((0..20).map(|n| format!("group-{n}")));
    let rows = || groups.iter().flat_map(|group| (0..64).map(move |queue| (group, queue)));
    let mut client = pair.slave.client();
    wait_for("the topic at the slave", || client.pull(&Pull::at("wide", 63, 0).now()).code == response::SUCCESS);
    pair.master.kill();
    for group in &groups {
        client.subscribe(group, TOPIC);
    }
    rows().for_each(|(group, queue)| assert_eq!(client.commit(group, "wide", queue, 1).code, response::SUCCESS));
    pair.slave.restart();
    pair.master.start();
    let mut client = pair.master.client();
    assert!(rows().all(|(group, queue)| client.committed(group, "wide", queue) == Some(1)), "{}", pair.master.log());
}

#[test]
fn a_master_that_lost_its_log_tail_takes_offsets_only_for_messages_that_both_have() {
    let (mut pair, _) = ahead("offsets-lost-end", COPIES_OFTEN, 40);
    let slave_end = pair.slave.client().bounds(TOPIC, 0).1;
    commit(&pair.slave, "beyond", slave_end);
    pair.master.set("inSyncReplicas=2", "inSyncReplicas=1");
    pair.master.start();
    let end = pair.master.client().bounds(TOPIC, 0).1;
    assert!(end < slave_end);
    assert_eq!(committed(&pair.master, "beyond"), Some(end));

    pair.master.client().send_many(TOPIC, 0, "", (slave_end - end) as usize);
    pair.master.restart();
    assert_eq!(committed(&pair.master, "beyond"), Some(end), "the new messages were never consumed");
    pair.master.await_log("its offsets name other messages");
}

#[test]
fn a_silent_slave_or_name_server_does_not_stop_the_start_and_the_slave_forwards_later() {
    const MARKER: &str = "marker";
    let mut pair = pair("offsets-silent", COPIES_OFTEN, MESSAGES, &[GROUP, MARKER]);
    for (offset, is_slave, warning) in
        [(20, true, "failed to take a slave's"), (30, false, "no NameServer returned the slave")]
    {
        pair.master.kill();
        commit(&pair.slave, GROUP, offset);
        let signal = |pair: &Pair, name| if is_slave { &pair.slave } else { &pair.namesrv }.signal(name);
        signal(&pair, "STOP");
        pair.master.start();
        signal(&pair, "CONT");
        pair.master.await_log(warning);
        await_offset(&pair.master, GROUP, offset);
    }
    // A client keeps committing to the slave until it refreshes its route.
    commit(&pair.slave, GROUP, 40);
    await_offset(&pair.master, GROUP, 40);
    reset(&pair.master, GROUP, 35);
    await_offset(&pair.slave, GROUP, 35);
    // The slave forwards all its commits together, so a stale one would arrive with the marker.
    commit(&pair.slave, MARKER, 50);
    let has_forwarded = || committed(&pair.master, MARKER) == Some(50);
    assert!(stays_until("the marker at the master", has_forwarded, || committed(&pair.master, GROUP) == Some(35)));
}

#[test]
fn with_skip_pre_online_the_masters_offsets_stay() {
    let mut pair = pair("offsets-skip", "skipPreOnline=true", MESSAGES, &[GROUP]);
    pair.master.kill();
    commit(&pair.slave, GROUP, 40);
    pair.master.start();
    await_offset(&pair.slave, GROUP, 10);
    assert_eq!(committed(&pair.master, GROUP), Some(10));
}
