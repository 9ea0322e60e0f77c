//! Regression tests for faults that RocketMQ deployments have had in replication. These run in controller mode, whose
//! frames `uringmq_proto::ha_switch` describes; `replication/known_faults.rs` has those for fixed roles.
//!
//! Each test names the fault in its comment. The tests play the slave themselves where a real one would never
//! misbehave: they connect to the master's HA port, and *report* offsets, by which a slave says where its log ends.
use super::{QUEUES, TOPIC};
use crate::common::group::Group;
use crate::replication::known_faults::is_closed;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::body::stats::HaRuntimeInfo;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;
use uringmq_proto::ha_switch::{self, Handshake, REPLY_HEAD_BYTES};

/// The field of the master's handshake reply that gives the size of the epoch list behind it.
const EPOCH_LIST_BYTES_AT: std::ops::Range<usize> = 4..8;

fn status(client: &mut Client) -> HaRuntimeInfo {
    fastjson::from_slice(&client.ok(request::GET_BROKER_HA_STATUS, &[], b"").body).expect("a status")
}

/// Connects to the master's replication port and completes the handshake as broker 2.
fn replica(master: SocketAddr) -> TcpStream {
    // The HA port follows the remoting port.
    let mut replica = TcpStream::connect((master.ip(), master.port() + 1)).expect("the port for slaves");
    let hello = Handshake { from_last_file: false, learner: false, broker_id: 2 };
    replica.write_all(&hello.encode()).expect("sent");
    let mut head = [0; REPLY_HEAD_BYTES];
    replica.read_exact(&mut head).expect("the master's answer");
    let epoch_list_bytes = u32::from_be_bytes(head[EPOCH_LIST_BYTES_AT].try_into().expect("4 bytes"));
    replica.read_exact(&mut vec![0; epoch_list_bytes as usize]).expect("its epochs");
    replica
}

/// A negative offset is sent as it is.
fn report(replica: &mut TcpStream, offset: i64) {
    replica.write_all(&ha_switch::report(offset.cast_unsigned())).expect("sent");
}

/// A replica that reports an offset beyond the master's log must not make later sends count as replicated.
#[test]
fn an_offset_reported_outside_the_masters_log_does_not_count_as_replicated() {
    let group =
        Group::synced("failover-bad-offset", 1, "inSyncReplicas=2\nallAckInSyncStateSet=false\nslaveTimeout=300");
    let master = group.master_address().expect("a master");
    let mut client = group.client_with_topic(TOPIC, QUEUES);
    // Sends a message, which must time out for lack of a replica, and returns the end of the log.
    let mut unacknowledged = |what: &str| {
        let sent = client.send(TOPIC, 0, "", b"nobody has it");
        assert!(sent.is_unconfirmed(), "{what}: {sent:?}");
        status(&mut client).master_commit_log_max_offset
    };
    let mut end = unacknowledged("no replica");
    for bad_offset in [i64::MAX, -1, end + 1_000_000] {
        let mut first = replica(master);
        report(&mut first, bad_offset);
        assert!(is_closed(&mut first), "{bad_offset}");
        end = unacknowledged(&format!("{bad_offset} as the first report"));
        let mut second = replica(master);
        report(&mut second, end);
        report(&mut second, bad_offset);
        assert!(is_closed(&mut second), "{bad_offset}");
        unacknowledged(&format!("{bad_offset} as the second report"));
    }
    assert_eq!(group.set(), [1].into(), "it never joined");
    group.no_panic();
}

/// An idle replication connection must not be closed every `haHousekeepingInterval`.
#[test]
fn an_idle_pair_stays_connected() {
    let group = Group::synced("failover-idle-pair", 2, "haSendHeartbeatInterval=100\nhaHousekeepingInterval=8000");
    let (master, _) = group.master();
    let mut at_slave = group.brokers[1 - master].client();
    let connected = || group.brokers[master].log().matches("a slave connected").count();
    let mut heard = || status(&mut at_slave).ha_client_runtime_info.map_or(0, |client| client.last_read_timestamp);
    let first = until("a first heartbeat", || Some(heard()).filter(|at| *at > 0));
    let before = connected();
    // Wait for one and a half times `haHousekeepingInterval`.
    wait_for("heartbeats", || heard() > first + 12_000);
    assert_eq!(connected(), before, "{}", group.brokers[master].log());
}
