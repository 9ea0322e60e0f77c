//! Replicas repair each other's commit logs, and a replica that has fallen behind the master's retention starts with an
//! empty log.
use super::old_routes::start;
use super::{TOPIC, served};
use crate::common::compaction::expire;
use crate::common::files::{flip, open};
use crate::common::group::{Group, SEGMENT_BYTES};
use crate::common::http::Http;
use crate::common::state::{GroupQueue, assert_success};
use crate::common::{Pair, Process};
use uringmq_kit::{Message, Pull, props, wait_for};

const COUNT: usize = 300;
/// Byte offsets that fall inside a record's size field, magic code and body.
const SIZE: u64 = 1;
const MAGIC: u64 = 5;
const BODY: u64 = 100;

/// Fills several segments, and restarts all brokers to empty their caches. A master reads the end of the log at its
/// start, so it keeps the messages cached unless `padding` more segments follow them.
fn filled(name: &str, brokers: usize, padding: usize) -> (Group, Vec<Message>) {
    let mut group = start(name, brokers, "haSendHeartbeatInterval=500\nreadCacheBytes=8388608");
    let mut client = group.client_of_master();
    for n in 0..COUNT {
        let bytes = if n == 30 { 700_000 } else { 5000 + n };
        client.sent(TOPIC, 0, &props(&[("KEYS", &format!("key-{n}"))]), &vec![n as u8; bytes]);
    }
    let messages = client.pull_all(TOPIC, 0, 0, COUNT);
    (0..padding).for_each(|_| drop(client.sent(TOPIC, 1, "", &vec![0; 1_000_000])));
    client.sent(TOPIC, 1, "", &[0; 8192]);
    group.brokers[1..].iter_mut().for_each(|slave| assert!(slave.stop().success()));
    group.in_sync(&[1]);
    group.brokers[0].stop();
    group.brokers.iter_mut().for_each(|broker| broker.start());
    group.in_sync(&Vec::from_iter(1..=brokers as i64));
    (group, messages)
}

fn damage(broker: &Process, message: &Message, within: u64) {
    let at = message.phy_offset as u64 + within;
    let path = broker.store().join(format!("commitlog/{:020}", at - at % SEGMENT_BYTES));
    flip(&path, at % SEGMENT_BYTES, 2);
    open(&path).sync_all().unwrap();
}

fn metric(broker: &Process, name: &str) -> usize {
    Http::of(broker).metric(&format!("uringmq_replication_{name}"), &[]).expect(name) as usize
}

/// Asserts that a broker serves all `messages`. Retries, because a pull of a damaged record fails while a replica that
/// may have an intact copy is down.
fn assert_all_served(group: &Group, index: usize, messages: &[Message]) {
    let (mut client, mut bodies, mut next) = (group.brokers[index].client(), Vec::new(), 0);
    wait_for("the end of the queue", || {
        let pulled = client.pull(&Pull::at(TOPIC, 0, next).now());
        next = next.max(pulled.next);
        bodies.extend(pulled.messages.into_iter().map(|message| message.body));
        next == COUNT as i64
    });
    assert!(bodies.iter().eq(messages.iter().map(|message| &message.body)), "{} of {}", bodies.len(), messages.len());
}

#[test]
fn a_hundred_damaged_places_are_repaired_by_reads_and_by_the_scrub() {
    let (mut group, messages) = filled("healing-hundred", 3, 6);
    // Damage 40 record headers, 20 property strings and 20 bodies. The same 20 bodies are also damaged on a second
    // replica.
    for n in 0..80 {
        let message = &messages[(n + 20) % 80 * 3];
        let within = match n {
            0..40 => n as u64 * 2 + 1,
            40..60 => BODY + message.body.len() as u64 + 6,
            _ => BODY + n as u64,
        };
        (n..=n + n / 60).for_each(|index| damage(&group.brokers[index % 3], message, within));
    }
    let (master, _) = group.master();
    assert_all_served(&group, master, &messages);
    assert!(metric(&group.brokers[master], "repaired_total") >= 13);

    for broker in &group.brokers {
        broker.client().update_config("scrubIntervalSeconds=1");
    }
    wait_for("all repairs", || {
        group.brokers.iter().map(|broker| metric(broker, "repaired_total")).sum::<usize>() == 100
    });
    group.same_logs();
    group.add();
    group.in_sync(&[1, 2, 3, 4]);
    group.same_logs();
    (0..4).for_each(|index| assert_all_served(&group, index, &messages));
    group.brokers[master].await_log("repaired the commit log from other replicas");
    group.no_panic();
}

#[test]
fn a_new_replica_joins_a_master_with_damage_that_nobody_has_read() {
    let (mut group, messages) = filled("healing-join", 2, 0);
    let (master, _) = group.master();
    for (id, places) in [(3, &[(5, BODY), (200, MAGIC)][..]), (4, &[(COUNT - 1, SIZE)])] {
        for (n, within) in places {
            damage(&group.brokers[master], &messages[*n], *within);
        }
        group.add();
        group.in_sync(&Vec::from_iter(1..=id));
        group.same_logs();
    }
    assert_eq!(metric(&group.brokers[master], "repaired_total"), 3);
}

#[test]
fn a_record_is_awaited_while_its_replica_is_away_and_skipped_if_all_copies_are_damaged() {
    let (mut group, mut messages) = filled("healing-away", 3, 6);
    let (master, _) = group.master();
    let (damaged, good) = ((master + 1) % 3, (master + 2) % 3);
    group.brokers[good].stop();
    for index in [master, damaged] {
        damage(&group.brokers[index], &messages[100], BODY);
    }
    assert_eq!(group.brokers[master].client().pull(&Pull::at(TOPIC, 0, 100).now()).code, super::SYSTEM_ERROR);
    group.brokers[good].start();
    group.in_sync(&[1, 2, 3]);
    let lost = messages.remove(200);
    group.brokers.iter().for_each(|broker| damage(broker, &lost, BODY));
    assert_all_served(&group, master, &messages);
    assert!(metric(&group.brokers[master], "repair_failures_total") > 0);
}

#[test]
fn damage_that_is_found_at_startup_is_repaired() {
    let (mut group, messages) = filled("healing-start", 2, 0);
    let slave = 1 - group.master().0;
    group.brokers[slave].kill();
    for n in [10, COUNT - 5] {
        damage(&group.brokers[slave], &messages[n], BODY);
    }
    group.brokers[slave].start();
    group.in_sync(&[1, 2]);
    assert_all_served(&group, slave, &messages);
    group.same_logs();
}

#[test]
fn a_replica_with_a_damaged_record_header_near_its_log_end_can_become_master() {
    let mut group = start("healing-promoted", 2, "");
    let mut client = group.client_of_master();
    client.send_many(TOPIC, 0, "", COUNT);
    let messages = client.pull_all(TOPIC, 0, 0, COUNT);
    damage(&group.brokers[1], &messages[100], MAGIC);
    group.brokers[0].stop();
    group.client_of_master();
    group.brokers[0].start();
    assert_all_served(&group, 1, &messages);
}

#[test]
fn a_replica_behind_retention_starts_afresh_and_can_lead() {
    let mut group = start("healing-afresh", 2, "cleanResourceInterval=100");
    let (mut client, readers) = (group.client_of_master(), GroupQueue { group: "test-group", topic: TOPIC, queue: 0 });
    client.send_many(TOPIC, 0, "", 3);
    assert_eq!(served(&mut client, 0).len(), 3);
    group.brokers[1].stop();
    client.send_many(TOPIC, 0, "", 2);
    assert_success("commit", readers.commit(&mut client, 5));
    expire(&mut client, &group.brokers[0].store());
    client.sent(TOPIC, 1, "", b"kept");
    group.brokers[1].start();
    group.in_sync(&[1, 2]);
    assert_eq!(metric(&group.brokers[1], "logs_set_aside"), 1);
    let dirs = std::fs::read_dir(group.brokers[1].store().join("commitlog")).unwrap();
    assert_eq!(dirs.filter(|dir| dir.as_ref().unwrap().path().join(format!("{:020}", 0)).exists()).count(), 1);
    group.elect(1);
    let mut client = group.client_of_master();
    assert_eq!((readers.offset(&mut client), client.sent(TOPIC, 0, "", b"next").queue_offset), (Some(5), 5));
    assert_eq!(served(&mut client, 1), [b"kept"]);
    group.no_panic();
}

#[test]
fn without_a_controller_a_slave_that_falls_behind_retention_is_disconnected() {
    let throttled = "haFlowControlEnable=true\nmaxHaTransferByteInSecond=1000";
    let pair = Pair::start("healing-behind", "cleanResourceInterval=100", throttled);
    let mut client = pair.master.client();
    client.sent(TOPIC, 0, "", b"first");
    wait_for("the slave's copy", || pair.slave.client().bounds(TOPIC, 0).1 == 1);
    // The throttled slave would need a minute to copy these messages.
    (0..30).for_each(|_| drop(client.sent(TOPIC, 0, "", &vec![0; 500_000])));
    expire(&mut client, &pair.master.store());
    wait_for("both errors", || [&pair.master, &pair.slave].iter().all(|it| it.log().contains("too far behind")));
}
