//! Regression tests for faults that RocketMQ deployments have had in replication, between brokers with fixed roles.
//! `failover/known_faults.rs` has those for controller mode.
//!
//! Each test names the fault in its comment. The tests play the slave themselves where a real one would never
//! misbehave: they connect to the master's HA port, and *report* offsets, by which a slave says where its log ends. A
//! report is 8 bytes. A frame of the master has a log offset (8 bytes), a length (4) and that much of the log.
use super::{FLUSH_SLAVE_TIMEOUT, TOPIC, master_log_end, number, until};
use crate::common::{Pair, WAITING};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use uringmq_kit::{Client, send_ext, wait_for};
use uringmq_proto::codes::{request, response};

const FRAME_HEAD_BYTES: usize = 12;

/// Settings for a master that requires two replicas, for tests that start no real slave.
const ALONE: &str = "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=300";

/// Connects to the master's HA port.
fn connect(pair: &Pair) -> TcpStream {
    TcpStream::connect(("127.0.0.1", pair.master.addr.port() + 1)).expect("the port for slaves")
}

/// Connects as a slave whose log ends at `offset`.
fn slave_at(pair: &Pair, offset: i64) -> TcpStream {
    let mut slave = connect(pair);
    report(&mut slave, offset).expect("sent");
    slave
}

fn report(slave: &mut TcpStream, offset: i64) -> std::io::Result<()> {
    slave.write_all(&offset.to_be_bytes())
}

/// Discards incoming data until the connection ends. Returns whether the master closed or reset it.
pub(crate) fn is_closed(slave: &mut TcpStream) -> bool {
    let mut buffer = [0; 4096];
    loop {
        match slave.read(&mut buffer) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            Err(e) => return e.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

fn unacknowledged(client: &mut Client, what: &str) {
    let sent = client.send(TOPIC, 0, "", b"nobody has it");
    assert_eq!(sent.code, FLUSH_SLAVE_TIMEOUT, "{what}: {sent:?}");
}

/// A replica that reports an offset beyond the master's log must not make later sends count as replicated.
#[test]
fn an_offset_reported_outside_the_masters_log_does_not_count_as_replicated() {
    let pair = Pair::start_master("replication-bad-offset", "", ALONE);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    unacknowledged(&mut client, "no replica");
    for bad_offset in [i64::MAX, -1, i64::MIN, 0] {
        // 0 stands for the first offset behind the log, which grows with each round.
        let bad_offset = if bad_offset == 0 { master_log_end(&mut client) + 1 } else { bad_offset };
        let mut slave = slave_at(&pair, bad_offset);
        assert!(is_closed(&mut slave), "{bad_offset}");
        unacknowledged(&mut client, &format!("{bad_offset} as the first report"));
    }
    // An invalid offset is also rejected after a valid first report.
    for bad_offset in [i64::MAX, 1 << 40] {
        let mut slave = slave_at(&pair, master_log_end(&mut client));
        report(&mut slave, bad_offset).expect("sent");
        assert!(is_closed(&mut slave), "{bad_offset}");
        unacknowledged(&mut client, &format!("{bad_offset} as the second report"));
    }
    // A replica that reports 0 is sent the last segment, but counts as having none of it until it reports again.
    let mut empty = slave_at(&pair, 0);
    let mut head = [0; FRAME_HEAD_BYTES];
    empty.read_exact(&mut head).expect("the log");
    unacknowledged(&mut client, "0 as the only report");
    assert!(!pair.master.log().contains("panic"));
}

/// A report of an offset that the master has not yet sent to that replica must not count, even after a valid first
/// report.
#[test]
fn an_offset_reported_for_unsent_data_does_not_count_as_replicated() {
    let pair = Pair::start_master("replication-unsent", "", &ALONE.replace("300", "2000"));
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    // Send more data than the socket buffers can hold.
    client.send_unconfirmed(TOPIC, "", (0..320).map(|_| (0, vec![7; 100_000])));
    let mut slave = slave_at(&pair, 1);
    let mut head = [0; FRAME_HEAD_BYTES];
    slave.read_exact(&mut head).expect("the log");
    assert_eq!(head[..8], 1_i64.to_be_bytes(), "it is fed from where it asked");
    // The replica stops reading, but reports the next message as soon as the master has stored it.
    let mut at_master = pair.master.client();
    let opaque = client.ask(request::SEND_MESSAGE_V2, 0, &send_ext(TOPIC, "0", "", "0"), b"nobody has it");
    wait_for("the message in the log", || at_master.bounds(TOPIC, 0).1 == 321);
    report(&mut slave, master_log_end(&mut at_master)).expect("sent");
    assert_eq!(client.answer_to(opaque).code, FLUSH_SLAVE_TIMEOUT);
    pair.master.await_log("the commit logs have diverged");
}

/// A replica that reconnects while its old connection is still open must not count twice. So a connection counts only
/// for messages that were sent on it.
#[test]
fn three_copies_need_two_replicas_not_two_connections() {
    let pair = Pair::start_master(
        "replication-two-connections",
        "",
        "brokerRole=SYNC_MASTER\ninSyncReplicas=3\nslaveTimeout=8000",
    );
    let (mut client, mut at_master) = (pair.master.client(), pair.master.client());
    client.create_topic(TOPIC, 1);
    let mut first = slave_at(&pair, 0);
    let opaque = client.ask(request::SEND_MESSAGE_V2, 0, &send_ext(TOPIC, "0", "", "0"), b"one has it");
    confirm_through(&mut first, "one has it");
    let mut second = slave_at(&pair, master_log_end(&mut at_master));
    assert_eq!(client.answer_to(opaque).code, FLUSH_SLAVE_TIMEOUT);
    let opaque = client.ask(request::SEND_MESSAGE_V2, 0, &send_ext(TOPIC, "0", "", "0"), b"two have it");
    confirm_through(&mut first, "two have it");
    confirm_through(&mut second, "two have it");
    assert_eq!(client.answer_to(opaque).code, response::SUCCESS);
}

/// Reads a frame, and returns its log offset and its data. A heartbeat has no data.
fn next_frame(slave: &mut TcpStream) -> (i64, Vec<u8>) {
    let mut at = [0; 8];
    let mut bytes = [0; 4];
    slave.read_exact(&mut at).and_then(|()| slave.read_exact(&mut bytes)).expect("a frame");
    let mut data = vec![0; u32::from_be_bytes(bytes) as usize];
    slave.read_exact(&mut data).expect("the log");
    (i64::from_be_bytes(at), data)
}

/// Reads frames until one contains `body`, and reports the end offset of that frame.
fn confirm_through(slave: &mut TcpStream, body: &str) {
    let (at, data) =
        until(body, || Some(next_frame(slave)).filter(|(_, data)| String::from_utf8_lossy(data).contains(body)));
    report(slave, at + data.len() as i64).expect("sent");
}

/// `haHousekeepingInterval` must close only connections without reports, not those that merely have no new data.
#[test]
fn an_idle_replica_keeps_its_connection_and_a_silent_one_does_not() {
    let quick = format!("{ALONE}\nhaSendHeartbeatInterval=100\nhaHousekeepingInterval=8000");
    let pair = Pair::start_master("replication-idle-replica", "", &quick);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    unacknowledged(&mut client, "no replica");
    let mut end = master_log_end(&mut client);
    let mut slave = connect(&pair);
    slave.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
    // 110 heartbeats take at least 3 s longer than `haHousekeepingInterval`.
    for n in 0..110 {
        report(&mut slave, end).expect("an open connection");
        wait_for("a heartbeat", || {
            let (at, data) = next_frame(&mut slave);
            assert_eq!(at, end, "heartbeat {n}");
            end += data.len() as i64;
            data.is_empty()
        });
    }
    assert!(is_closed(&mut slave), "it says nothing any more");
    pair.master.await_log("it reported nothing for 8s");
}

/// Between a real master and slave, heartbeats and reports keep an idle connection open beyond
/// `haHousekeepingInterval`, even if `haSendHeartbeatInterval` is longer.
#[test]
fn an_idle_pair_stays_connected() {
    let pair =
        Pair::start("replication-idle-pair", "haSendHeartbeatInterval=3600000\nhaHousekeepingInterval=12000", WAITING);
    let (mut client, mut at_slave) = (pair.master.client(), pair.slave.client());
    client.create_topic(TOPIC, 1);
    client.sent(TOPIC, 0, "", b"in step");
    let connected = |pair: &Pair| pair.master.log().matches("a slave connected").count();
    let before = connected(&pair);
    let first = number(&mut at_slave, request::GET_BROKER_HA_STATUS, "lastReadTimestamp");
    wait_for("heartbeats", || {
        number(&mut at_slave, request::GET_BROKER_HA_STATUS, "lastReadTimestamp") > first + 14_000
    });
    client.sent(TOPIC, 0, "", b"still in step");
    assert_eq!(connected(&pair), before, "{}", pair.master.log());
}
