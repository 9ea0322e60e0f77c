//! Tests a single controller and its decisions about brokers. Plain connections stand in for the brokers.
//!
//! These helpers speak for the brokers:
//!
//! - `apply_id(client, group, id, address)` claims a broker id, in the cluster `c`.
//! - `beat(client, group, id, timeout_ms, log_end)` sends a heartbeat. The broker is then alive until that timeout, or
//!   until its connection closes.
//! - `elect(client, group, id)` asks for an election, as the broker `id` would.
//! - `alter(client, group, master, (master_epoch, set_epoch), set)` proposes a SyncStateSet. The *set epoch* numbers
//!   the versions of that set.
//! - `view` returns `(master id, master epoch, SyncStateSet, set epoch)`.
use crate::common::controllers::{alter, apply_id, await_leader, beat, elect, state, view};
use crate::common::{Node, Process, test_dir};
use std::io::Read;
use std::net::TcpListener;
use std::time::{Duration, Instant};
use uringmq_controller::raft;
use uringmq_kit::{Client, assert_remark, frames, stays, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

const GROUP: &str = "broker-a";
/// A heartbeat timeout that never expires during a test.
const LONG_MS: u64 = 600_000;
/// Addresses for brokers that need no notifications. Nothing listens there.
const UNUSED: [&str; 3] = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];
/// Keeps the periodic scan from electing a master just before a test requests that election.
pub(super) const NO_SCAN: &str = "scanInactiveMasterInterval=3600000";
/// The `flag` of a request that expects no response.
const ONE_WAY: i32 = 2;

/// Starts a controller without peers, and waits until it leads.
pub(crate) fn start(name: &str, more: &str) -> Node {
    let node =
        Node::on_free_port("controller", test_dir(name), &format!("controllerStorePath=store\n{more}")).started();
    await_leader(&[node.addr]);
    node
}

/// The port of a simulated broker, which receives `NOTIFY_BROKER_ROLE_CHANGED`.
struct NotificationListener(TcpListener);

impl NotificationListener {
    fn new() -> NotificationListener {
        NotificationListener(TcpListener::bind("127.0.0.1:0").expect("a port"))
    }

    fn address(&self) -> String {
        self.0.local_addr().expect("its address").to_string()
    }

    fn next_notification(&self) -> OwnedCommand {
        let (mut stream, _) = self.0.accept().expect("a connection");
        let mut bytes = Vec::new();
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        stream.read_to_end(&mut bytes).expect("a notice");
        frames::decode(&bytes)
    }
}

/// Registers brokers 1 (the master), 2 and 3, all in the SyncStateSet. Broker 2 has a longer log than broker 3.
/// `master_timeout_ms` is the master's heartbeat timeout. The group is then in master epoch 1 and set epoch 2.
///
/// Returns a client for requests, and the connections of the three brokers. Dropping one of those kills its broker.
fn register_group(alone: &Node, addresses: [&str; 3], master_timeout_ms: u64) -> (Client, [Client; 3]) {
    let mut client = alone.client();
    let mut brokers = [alone.client(), alone.client(), alone.client()];
    for (n, address) in addresses.iter().enumerate() {
        apply_id(&mut client, GROUP, n as i64 + 1, address);
    }
    for (n, log_end) in [(1, 200), (2, 100)] {
        beat(&mut brokers[n], GROUP, n as i64 + 1, LONG_MS, log_end);
    }
    beat(&mut brokers[0], GROUP, 1, LONG_MS, 300);
    assert_eq!(elect(&mut client, GROUP, 1), response::SUCCESS);
    assert_eq!(alter(&mut client, GROUP, 1, (1, 1), &[1, 2, 3]), response::SUCCESS);
    // Set the timeout only now, because a short one could expire during the steps above.
    beat(&mut brokers[0], GROUP, 1, master_timeout_ms, 300);
    (client, brokers)
}

#[test]
fn a_disconnected_master_is_replaced_by_the_replica_with_the_longest_log() {
    let alone = start("controller-close", NO_SCAN);
    let (listener_2, listener_3) = (NotificationListener::new(), NotificationListener::new());
    let (mut client, [broker_1, mut broker_2, broker_3]) =
        register_group(&alone, ["127.0.0.1:1", &listener_2.address(), &listener_3.address()], LONG_MS);
    for listener in [&listener_2, &listener_3] {
        let first = listener.next_notification();
        assert_eq!(
            (first.code, first.flag, first.get("masterBrokerId")),
            (request::NOTIFY_BROKER_ROLE_CHANGED, ONE_WAY, Some("1")),
            "of the first election"
        );
    }
    drop(broker_1);
    wait_for("an election", || view(&mut client, GROUP) == (Some(2), 2, vec![2], 3));
    for listener in [&listener_2, &listener_3] {
        let notice = listener.next_notification();
        assert_eq!((notice.code, notice.flag), (request::NOTIFY_BROKER_ROLE_CHANGED, ONE_WAY));
        for (field, value) in [
            ("masterAddress", listener_2.address()),
            ("masterBrokerId", "2".to_owned()),
            ("masterEpoch", "2".to_owned()),
            ("syncStateSetEpoch", "3".to_owned()),
        ] {
            assert_eq!(notice.get(field), Some(value.as_str()), "{field}");
        }
        assert_eq!(notice.body, br#"{"syncStateSet":[2],"syncStateSetEpoch":3}"#);
    }
    // Closing a slave's connection triggers no election.
    drop(broker_3);
    wait_for("3 is dead", || state(&mut client, GROUP).not_in_sync_replicas.iter().all(|one| !one.alive));
    assert_eq!(view(&mut client, GROUP), (Some(2), 2, vec![2], 3));
    // Once the master sends heartbeats on a second connection, closing the first does not mark it as dead.
    let mut broker_2_again = alone.client();
    beat(&mut broker_2_again, GROUP, 2, LONG_MS, 200);
    beat(&mut broker_2, "other", 1, LONG_MS, 0);
    drop(broker_2);
    assert!(stays(|| view(&mut client, GROUP) == (Some(2), 2, vec![2], 3)));
    // With no live member of the SyncStateSet, the group has no master. The last member can be elected when it returns.
    drop(broker_2_again);
    wait_for("no master", || view(&mut client, GROUP) == (None, 3, vec![2], 3));
    let mut broker_2_back = alone.client();
    beat(&mut broker_2_back, GROUP, 2, LONG_MS, 200);
    assert_eq!(elect(&mut client, GROUP, 2), response::SUCCESS);
    assert_eq!(view(&mut client, GROUP), (Some(2), 4, vec![2], 4));
}

#[test]
fn a_master_whose_heartbeat_times_out_is_replaced() {
    let alone = start("controller-silent", "scanNotActiveBrokerInterval=100\nnotifyBrokerRoleChanged=false");
    let (mut client, _brokers) = register_group(&alone, UNUSED, 300);
    wait_for("an election", || view(&mut client, GROUP) == (Some(2), 2, vec![2], 3));
    alone.await_log("broker heartbeat timed out");
}

#[test]
fn a_returning_member_is_elected_without_an_election_request() {
    let alone = start("controller-back", "scanInactiveMasterInterval=100");
    let (mut client, [one, two, three]) = register_group(&alone, UNUSED, LONG_MS);
    drop((two, three));
    wait_for("only 1 is alive", || {
        state(&mut client, GROUP).in_sync_replicas.iter().all(|r| r.alive == (r.broker_id == 1))
    });
    drop(one);
    wait_for("no master", || view(&mut client, GROUP) == (None, 2, vec![1, 2, 3], 2));
    let mut third = alone.client();
    beat(&mut third, GROUP, 3, LONG_MS, 100);
    wait_for("3 leads", || view(&mut client, GROUP).0 == Some(3));
}

/// An *unclean* election chooses a broker outside the SyncStateSet, which may lack acknowledged messages.
#[test]
fn unclean_elections_are_switched_on_at_run_time_and_the_switch_is_kept() {
    let mut alone = start("controller-unclean", NO_SCAN);
    let (mut client, [one, _second, _third]) = register_group(&alone, UNUSED, LONG_MS);
    assert_eq!(alter(&mut client, GROUP, 1, (1, 2), &[1]), response::SUCCESS);
    drop(one);
    wait_for("no master", || view(&mut client, GROUP).0.is_none());
    assert_eq!(
        elect(&mut client, GROUP, 2),
        response::CONTROLLER_ELECT_MASTER_FAILED,
        "what 2 does not have would be lost"
    );
    assert_eq!(
        client.call(request::UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=maybe").code,
        response::SYSTEM_ERROR
    );
    assert_eq!(
        client.call(request::UPDATE_CONTROLLER_CONFIG, &[], b"controllerDLegerPeers=n0-h:1").code,
        response::NO_PERMISSION
    );
    client.ok(request::UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=true");
    assert_eq!(elect(&mut client, GROUP, 3), response::SUCCESS);
    assert_eq!(view(&mut client, GROUP).0, Some(2), "the longer log, whoever asks");
    let kept = std::fs::read_to_string(alone.conf_path()).unwrap();
    assert!(kept.lines().any(|line| line == "enableElectUncleanMaster=true"), "{kept}");
    alone.kill();
    // `Node::start` would overwrite the file with the original configuration.
    Process::start(&mut alone, &kept).expect("the saved configuration is valid");
    await_leader(&[alone.addr]);
    let mut client = alone.client();
    assert_eq!(view(&mut client, GROUP).0, Some(2));
    let config = client.text(request::GET_CONTROLLER_CONFIG, &[]);
    assert!(config.contains("enableElectUncleanMaster=true"), "{config}");
    assert!(alone.stop().success());
}

/// A leader that restarts within its own Raft term leads at once. It must not respond from its snapshot before it has
/// replayed its log.
#[test]
fn the_first_response_after_a_kill_reflects_all_committed_changes() {
    let mut alone = start("controller-first-answer", "controllerSnapshotEntries=30");
    // A snapshot follows every 30 changes and a kill every 25, so the kills find logs of varying length.
    let mut last_id = 0;
    for _ in 0..6 {
        let mut client = alone.client();
        for _ in 0..25 {
            last_id += 1;
            apply_id(&mut client, GROUP, last_id, &format!("127.0.0.1:{last_id}"));
        }
        alone.kill_and_start();
        let mut client = alone.client();
        wait_for("an answer", || {
            let answer = client.call(
                request::CONTROLLER_GET_NEXT_BROKER_ID,
                &[("clusterName", "c"), ("brokerName", GROUP)],
                b"",
            );
            assert!(
                [response::SUCCESS, response::SYSTEM_ERROR, response::CONTROLLER_NOT_LEADER].contains(&answer.code),
                "{answer:?}"
            );
            let next = answer.get("nextBrokerId").map(str::to_owned);
            assert!(next.is_none() || next == Some((last_id + 1).to_string()), "an old state: {answer:?}");
            next.is_some()
        });
    }
}

#[test]
fn an_invalid_request_gets_a_remark_that_names_the_cause() {
    let alone = start("controller-wrong", "");
    let mut client = alone.client();
    let long = "x".repeat(1025);
    for (code, fields, body, want) in [
        (request::CONTROLLER_GET_REPLICA_INFO, vec![], "", "brokerName is missing"),
        (request::CONTROLLER_GET_NEXT_BROKER_ID, vec![("brokerName", "g")], "", "clusterName is missing"),
        (
            request::CONTROLLER_ALTER_SYNC_STATE_SET,
            vec![("brokerName", "g"), ("masterBrokerId", "x"), ("masterEpoch", "1")],
            "",
            "masterBrokerId is not",
        ),
        (
            request::CONTROLLER_ALTER_SYNC_STATE_SET,
            vec![("brokerName", "g"), ("masterBrokerId", "1"), ("masterEpoch", "1")],
            "[]",
            "not a JSON object",
        ),
        (request::CONTROLLER_GET_SYNC_STATE_DATA, vec![], "{}", "cannot be read"),
        (
            request::CONTROLLER_APPLY_BROKER_ID,
            vec![("clusterName", "c"), ("brokerName", &long), ("appliedBrokerId", "1"), ("registerCheckCode", "h:1;1")],
            "",
            "brokerName has 1025 bytes, limit 1024",
        ),
        // Controllers send this request to each other. It names their Raft group and the recipient.
        (raft::network::APPEND, vec![("group", "another"), ("to", "0")], "", "not controller n0 of another"),
        (raft::network::APPEND, vec![], "", "group is missing"),
    ] {
        assert_remark(&client.call(code, &fields, body.as_bytes()), response::SYSTEM_ERROR, want);
    }
    let mut broken = alone.client();
    broken.raw(b"GET / HTTP/1.1\r\n\r\n");
    assert_eq!(broken.receive(), None, "another protocol is closed");
    client.ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
    assert!(!alone.log().contains("panic"));
}

/// A restarted controller has had no heartbeat from the master, which may still be alive. It must wait 2 s for one
/// before it elects another. A slow machine only lengthens that time, so the test sets no upper limit.
#[test]
fn a_restarted_leader_gives_a_silent_master_time_to_reconnect() {
    let mut node = start("controller-restarted-leader", NO_SCAN);
    let mut clients = [1, 2].map(|_| node.client());
    for (client, id) in clients.iter_mut().zip(1..) {
        apply_id(client, GROUP, id, &format!("127.0.0.1:{id}"));
        beat(client, GROUP, id, LONG_MS, 100);
    }
    assert_eq!(elect(&mut clients[0], GROUP, 1), response::SUCCESS);
    assert_eq!(alter(&mut clients[0], GROUP, 1, (1, 1), &[1, 2]), response::SUCCESS);

    node.kill();
    let restarted = Instant::now();
    node.start();
    await_leader(&[node.addr]);
    let mut slave = node.client();
    beat(&mut slave, GROUP, 2, LONG_MS, 100);
    assert_eq!(elect(&mut slave, GROUP, 2), response::SUCCESS);
    assert!(restarted.elapsed() >= Duration::from_secs(2));
}
