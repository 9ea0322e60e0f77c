//! Tests runtime changes of the keys for replication and for a slave that acts as master.
use super::{goes_idle, soon, stays};
use crate::common::group::Group;
use crate::common::{Pair, WAITING, test_dir};
use crate::immediate::Key;
use crate::replication::{TOPIC, number, truncation};
use crate::several::acting;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Sent, eventually, props, until};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{FLUSH_SLAVE_TIMEOUT, SUCCESS, SYSTEM_ERROR};

/// Settings for a master that rejects sends while fewer than two replicas are in sync.
const NEEDS_TWO: &str = "enableSlaveActingMaster=true\nbrokerRole=SYNC_MASTER\ninSyncReplicas=2";

probes! { BROKER:
    flow_control => "haFlowControlEnable",
    transfer_rate => "maxHaTransferByteInSecond",
    slave_timeout => "slaveTimeout",
    in_sync_replicas => "inSyncReplicas",
    auto_in_sync_replicas => "enableAutoInSyncReplicas",
    min_in_sync_replicas => "minInSyncReplicas",
    max_gap => "haMaxGapNotInSync",
    tables_period => "slaveTablesPeriodMs",
    truncate_bytes => "slaveTruncateBytesMax",
    remote_escape => "enableRemoteEscape",
    not_caught_up => "haMaxTimeSlaveNotCatchup",
    producers_first => "haProducersFirst",
    scrub_rate => "scrubBytesPerSecond",
    scrub_interval => "scrubIntervalSeconds",
    shrink_on_disconnect => "shrinkSyncStateSetOnDisconnect",
}

/// A pair of which only the master runs, and a client of it.
fn master_alone(key: &Key, both: &str, of_master: &str) -> (Pair, Client) {
    let pair = Pair::start_master(&key.dir(), both, of_master);
    let client = pair.master.client_with_topic(TOPIC, 1);
    (pair, client)
}

fn send(client: &mut Client) -> Sent {
    client.send(TOPIC, 0, "", b"x")
}

fn lacks_replicas(sent: &Sent) -> bool {
    sent.code == SYSTEM_ERROR && sent.remark.contains("too few replicas")
}

/// `value` limits the transfer to one byte a second. The master then pauses for a second after each write to the slave.
fn transfer_is_throttled(key: &Key, settings: &str, value: &str) {
    let (mut pair, mut client) = master_alone(key, "", &format!("{WAITING}\n{settings}"));
    pair.slave.start();
    // Shows that the transfer is not throttled yet: 100 throttled sends would take longer than `eventually` waits.
    assert!(eventually(|| client.sent(TOPIC, 0, "", b"x").queue_offset == 99));
    key.set(&mut client, value);
    let begun = Instant::now();
    (0..3).for_each(|_| drop(client.sent(TOPIC, 0, "", b"x")));
    assert!(begun.elapsed() > Duration::from_millis(1900), "no two pauses in {:?}", begun.elapsed());
}

/// The rate limit keeps the slave behind while the producer sends.
fn producers_first(key: &Key) {
    let settings =
        "tailCacheBytes=1\nhaFlowControlEnable=true\nmaxHaTransferByteInSecond=8000000\nhaTransferBatchSize=524288";
    let (mut pair, mut client) = master_alone(key, "", settings);
    client.sent(TOPIC, 0, "", b"x");
    pair.slave.start();
    pair.slave.client().await_end(TOPIC, 0, 1);
    // The first 16 MiB of a backlog never give way. The slave is paused, so that slow sends build a larger one too.
    let backlog_gives_way = |client: &mut Client| {
        pair.slave.signal("STOP");
        for _ in 0..150 {
            client.sent(TOPIC, 0, "", &[7; 300_000]);
        }
        let (_, end) = client.bounds(TOPIC, 0);
        pair.slave.signal("CONT");
        until("the backlog gives way or is copied", || {
            client.sent(TOPIC, 0, "", b"x");
            let is_copied = pair.slave.client().bounds(TOPIC, 0).1 >= end;
            let gives_way = pair.master.log().contains("give way to producers");
            (gives_way || is_copied).then_some(gives_way)
        })
    };
    assert!(!backlog_gives_way(&mut client));
    key.set(&mut client, "true");
    // Reads give way only while the log grows, and a stalled send can outlast the copy.
    assert!((0..3).any(|_| backlog_gives_way(&mut client)));
}

fn flow_control(key: &Key) {
    transfer_is_throttled(key, "haFlowControlEnable=false\nmaxHaTransferByteInSecond=1", "true");
}

fn transfer_rate(key: &Key) {
    transfer_is_throttled(key, "haFlowControlEnable=true", "1");
}

fn slave_timeout(key: &Key) {
    let (mut pair, mut client) = master_alone(key, "", &format!("{WAITING}\nslaveTimeout=3600000"));
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| send(&mut client));
        assert!(stays(|| !waiting.is_finished()));
        pair.slave.start();
        assert_eq!(waiting.join().expect("the sender").code, SUCCESS);
    });
    pair.slave.kill();
    key.set(&mut client, "50");
    let mut sender = pair.master.client();
    let waiting = std::thread::spawn(move || sender.try_send(TOPIC, 0, b"x"));
    // The timeout begins when the message is written.
    client.await_end(TOPIC, 0, 2);
    let answered = soon(|| {
        client.ok(request::GET_BROKER_HA_STATUS, &[], b"");
        waiting.is_finished()
    });
    assert!(answered, "the send waits for the old timeout");
    assert_eq!(waiting.join().expect("the sender").expect("a response").code, FLUSH_SLAVE_TIMEOUT);
}

fn in_sync_replicas(key: &Key) {
    let (_pair, mut client) = master_alone(key, "", "brokerRole=SYNC_MASTER\ninSyncReplicas=1\nslaveTimeout=50");
    assert_eq!(send(&mut client).code, SUCCESS);
    key.set(&mut client, "2");
    assert_eq!(send(&mut client).code, FLUSH_SLAVE_TIMEOUT);
}

fn auto_in_sync_replicas(key: &Key) {
    let (_pair, mut client) = master_alone(key, "", NEEDS_TWO);
    assert!(lacks_replicas(&send(&mut client)));
    key.set(&mut client, "true");
    assert_eq!(send(&mut client).code, SUCCESS);
}

fn min_in_sync_replicas(key: &Key) {
    let (_pair, mut client) = master_alone(key, "", &format!("{NEEDS_TWO}\nenableAutoInSyncReplicas=true"));
    assert_eq!(send(&mut client).code, SUCCESS);
    key.set(&mut client, "2");
    assert!(lacks_replicas(&send(&mut client)));
}

/// The slave is paused with SIGSTOP, so it stays connected while it falls at least 10,000 bytes behind.
fn max_gap(key: &Key) {
    let (mut pair, mut client) =
        master_alone(key, "haHousekeepingInterval=3600000", &format!("{NEEDS_TWO}\nslaveTimeout=100"));
    pair.slave.start();
    assert!(eventually(|| send(&mut client).code == SUCCESS));
    pair.slave.signal("STOP");
    assert!(eventually(|| client.send(TOPIC, 0, "", &[0; 10_000]).code == FLUSH_SLAVE_TIMEOUT));
    assert_eq!(number(&mut client, request::GET_BROKER_HA_STATUS, "inSyncSlaveNums"), 1);
    key.set(&mut client, "1000");
    assert_eq!(number(&mut client, request::GET_BROKER_HA_STATUS, "inSyncSlaveNums"), 0);
    let refused = (0..20).any(|_| lacks_replicas(&send(&mut client)));
    assert!(refused, "sends still wait for a slave that is out of sync");
}

fn tables_period(key: &Key) {
    let (mut pair, mut master) = master_alone(key, "slaveTablesPeriodMs=86400000\nreplicateState=false", "");
    master.create_group("readers");
    master.send_many(TOPIC, 0, "", 10);
    let mut commit = |offset| assert_eq!(master.commit("readers", TOPIC, 0, offset).code, SUCCESS);
    commit(1);
    pair.slave.start();
    let mut slave = pair.slave.client();
    assert!(eventually(|| slave.committed("readers", TOPIC, 0) == Some(1)), "the first copy is made at the start");
    let mut last = 1;
    assert!(goes_idle(|_| {
        last += 1;
        commit(last);
        stays(|| slave.committed("readers", TOPIC, 0) != Some(last))
    }));
    key.set(&mut slave, "100");
    assert!(eventually(|| slave.committed("readers", TOPIC, 0) == Some(last)));
}

fn scrub_begins(key: &Key, settings: &str, value: &str) {
    let (mut pair, mut client) = master_alone(key, "", settings);
    send(&mut client);
    pair.slave.start();
    let has_scrubbed = || pair.master.log().contains("scrubbed the commit log");
    assert!((0..3).all(|_| stays(|| !has_scrubbed())));
    key.set(&mut client, value);
    assert!(eventually(has_scrubbed));
}

fn scrub_rate(key: &Key) {
    scrub_begins(key, "scrubIntervalSeconds=1\nscrubBytesPerSecond=0", "1000000");
}

fn scrub_interval(key: &Key) {
    scrub_begins(key, "", "1");
}

fn shrink_on_disconnect(key: &Key) {
    let mut group = Group::synced(&key.dir(), 3, "checkSyncStateSetPeriod=600000");
    group.brokers[2].kill();
    group.in_sync(&[1, 2]);
    key.set(&mut group.client_of_master(), "false");
    group.brokers[1].kill();
    assert!(stays(|| group.set().len() == 2));
}

fn truncate_bytes(key: &Key) {
    let (mut pair, kept_to) = truncation::ahead(&key.dir(), "slaveTablesPeriodMs=100", 4);
    pair.master.start();
    pair.slave.await_log("slaveTruncateBytesMax=0 does not allow");
    key.set(&mut pair.slave.client(), "1000000");
    truncation::assert_in_sync(&pair, 0);
    assert_eq!(truncation::reported_truncation(&pair).0, kept_to);
}

fn remote_escape(key: &Key) {
    let mut group = acting::group(&test_dir(&key.dir()), false);
    let mut client = group.leader.client();
    client.update_config("timerStopDequeue=true"); // the master must not deliver the message itself
    client.sent(acting::DELAYED, 0, &props(&[("UNIQ_KEY", "due"), ("TIMER_DELAY_MS", "200")]), b"due");
    acting::copied(&group);
    group.leader.kill();
    group.slave.await_log("this slave is acting as master");
    let mut other = group.other.client();
    assert!(stays(|| acting::arrived(&mut other).is_empty()));
    key.set(&mut group.slave.client(), "true");
    assert!(eventually(|| acting::arrived(&mut other).contains_key("due")));
}

/// The slave is paused with SIGSTOP, so it stays connected but stops reporting.
fn not_caught_up(key: &Key) {
    let settings = "checkSyncStateSetPeriod=50\nhaMaxTimeSlaveNotCatchup=3600000\nhaHousekeepingInterval=3600000";
    let group = Group::synced(&key.dir(), 2, settings);
    let (master, _) = group.master();
    group.brokers[1 - master].signal("STOP");
    assert!(stays(|| group.set().len() == 2));
    key.set(&mut group.client_of_master(), "100");
    group.in_sync(&[group.id_of(master)]);
}
