//! Three controllers: committed state survives any kill that leaves their files intact.
//!
//! The controllers `n0` to `n2` form the Raft group `c`, and `GROUP` is a group of simulated brokers. These helpers
//! speak for the brokers:
//!
//! - `apply_id(client, group, id, address)` claims a broker id, in the cluster `c`.
//! - `beat(client, group, id, timeout_ms, log_end)` sends a heartbeat. The broker is then alive until that timeout, or
//!   until its connection closes.
//! - `elect(client, group, id)` asks for an election, as the broker `id` would.
//! - `alter(client, group, master, (master_epoch, set_epoch), set)` proposes a SyncStateSet. The *set epoch* numbers
//!   the versions of that set.
//! - `view` returns `(master id, master epoch, SyncStateSet, set epoch)`.
use crate::common::controllers::{
    self, alter, apply_id, await_leader, beat, elect, has_one_id, ok_at_leader, state, view,
};
use crate::common::{Node, Process, test_dir};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, assert_remark, eventually, free_port, wait_for};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{CONTROLLER_ELECT_MASTER_FAILED, CONTROLLER_NOT_LEADER, SUCCESS, SYSTEM_ERROR};

const GROUP: &str = "broker-a";
/// A heartbeat timeout that never expires during a test.
const LONG_MS: u64 = 600_000;

/// Request code, header fields and body.
type Request<'a> = (i32, Vec<(&'a str, &'a str)>, &'a [u8]);

/// The controller `nN` has the index `N` in both lists.
struct Three {
    all: Vec<Node>,
    addrs: Vec<SocketAddr>,
}

impl Three {
    fn start(name: &str, more: &str) -> Three {
        let all = controllers::start_all(&test_dir(name), 3, more);
        Three { addrs: all.iter().map(|node| node.addr).collect(), all }
    }

    fn running(&self) -> Vec<SocketAddr> {
        (0..3).filter(|n| self.all[*n].runs()).map(|n| self.addrs[n]).collect()
    }

    /// Waits for a leader, and returns its index and a client connected to it.
    fn leader(&self) -> (usize, Client) {
        let running = self.running();
        let addr = running[await_leader(&running)];
        (self.addrs.iter().position(|one| *one == addr).expect("one of them"), Client::connect(addr))
    }

    fn no_panic(&self) {
        for (n, one) in self.all.iter().enumerate() {
            assert!(!one.log().contains("panic"), "n{n}: {}", one.log());
        }
    }
}

/// Sends heartbeats for brokers 1 and 2, with equal offsets, to every running controller. The brokers count as alive
/// while the returned connections are open.
fn beats(three: &Three) -> Vec<Client> {
    let mut connections = Vec::new();
    for addr in three.running() {
        for id in [1, 2] {
            let mut client = Client::connect(addr);
            beat(&mut client, GROUP, id, LONG_MS, 100);
            connections.push(client);
        }
    }
    connections
}

#[test]
fn committed_state_survives_a_kill_of_the_leader_and_a_restart_of_all() {
    let mut three = Three::start("controllers-three", "");
    let (first_leader, mut client) = three.leader();
    apply_id(&mut client, GROUP, 1, "127.0.0.1:1");
    apply_id(&mut client, GROUP, 2, "127.0.0.1:2");
    let broker_connections = beats(&three);
    assert_eq!(elect(&mut client, GROUP, 1), SUCCESS);
    assert_eq!(alter(&mut client, GROUP, 1, (1, 1), &[1, 2]), SUCCESS);
    let decided = (Some(1), 1, vec![1, 2], 2);
    assert_eq!(view(&mut client, GROUP), decided);

    three.all[first_leader].kill();
    let (second_leader, mut client) = three.leader();
    assert_ne!(second_leader, first_leader);
    assert_eq!(view(&mut client, GROUP), decided, "the new leader has it");
    assert!(state(&mut client, GROUP).in_sync_replicas.iter().all(|one| one.alive), "and knows who is alive");
    assert_eq!(alter(&mut client, GROUP, 1, (1, 2), &[1]), SUCCESS, "two of three go on");
    let decided = (Some(1), 1, vec![1], 3);

    three.all[first_leader].start();
    three.all[second_leader].kill();
    let (_, mut client) = three.leader();
    assert_eq!(view(&mut client, GROUP), decided, "the restarted controller has caught up");

    // The controllers die first, because a leader would depose a master whose connection closes.
    (0..3).for_each(|n| three.all[n].kill());
    drop(broker_connections);
    (0..3).for_each(|n| three.all[n].start());
    let (_, mut client) = three.leader();
    assert_eq!(view(&mut client, GROUP), decided, "after a kill of all");
    assert_eq!(
        elect(&mut client, GROUP, 2),
        CONTROLLER_ELECT_MASTER_FAILED,
        "2 is not in the set, and nobody has been heard of"
    );
    assert_eq!(view(&mut client, GROUP), decided, "a master with no heartbeat yet is kept");
    let _broker_connections = beats(&three);
    assert_eq!(alter(&mut client, GROUP, 1, (1, 3), &[1, 2]), SUCCESS, "and it goes on");
    three.no_panic();
}

#[test]
fn a_follower_rejects_requests_and_reports_the_leader() {
    let three = Three::start("controllers-followers", "");
    let (leader, _) = three.leader();
    let follower = (leader + 1) % 3;
    // Try both formats of the remoting header, JSON and binary.
    for binary in [false, true] {
        let mut client = Client::with_header_format(three.addrs[follower], binary);
        let group = ("brokerName", GROUP);
        let cluster = ("clusterName", "c");
        let requests: [Request<'_>; 8] = [
            (
                request::CONTROLLER_ALTER_SYNC_STATE_SET,
                vec![group, ("masterBrokerId", "1"), ("masterEpoch", "1")],
                b"{\"syncStateSet\":[1]}",
            ),
            (request::CONTROLLER_ELECT_MASTER, vec![cluster, group, ("brokerId", "1")], b""),
            (
                request::CONTROLLER_REGISTER_BROKER,
                vec![cluster, group, ("brokerId", "1"), ("brokerAddress", "h:1")],
                b"",
            ),
            (request::CONTROLLER_GET_REPLICA_INFO, vec![group], b""),
            (request::CONTROLLER_GET_SYNC_STATE_DATA, vec![], b"[]"),
            (request::CLEAN_BROKER_DATA, vec![cluster, group], b""),
            (request::CONTROLLER_GET_NEXT_BROKER_ID, vec![cluster, group], b""),
            (
                request::CONTROLLER_APPLY_BROKER_ID,
                vec![cluster, group, ("appliedBrokerId", "1"), ("registerCheckCode", "h:1;1")],
                b"",
            ),
        ];
        for (code, fields, body) in &requests {
            assert_remark(
                &client.call(*code, fields, body),
                CONTROLLER_NOT_LEADER,
                &format!("the leader is n{leader}"),
            );
        }
        let metadata = client.ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
        let peers: String = three.addrs.iter().enumerate().map(|(n, addr)| format!("n{n}:{addr};")).collect();
        for (field, value) in [
            ("group", "c".to_owned()),
            ("controllerLeaderId", format!("n{leader}")),
            ("controllerLeaderAddress", three.addrs[leader].to_string()),
            ("isLeader", "false".to_owned()),
            ("peers", peers),
        ] {
            assert_eq!(metadata.get(field), Some(value.as_str()), "{field}");
        }
        assert!(client.text(request::GET_CONTROLLER_CONFIG, &[]).lines().any(|line| line == "controllerDLegerGroup=c"));
    }
    three.no_panic();
}

#[test]
fn without_a_majority_nothing_is_decided() {
    let mut three = Three::start("controllers-minority", "");
    let (leader, mut client) = three.leader();
    apply_id(&mut client, GROUP, 1, "127.0.0.1:1");
    let others: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    for n in &others {
        three.all[*n].kill();
    }
    let fields =
        [("clusterName", "c"), ("brokerName", GROUP), ("appliedBrokerId", "2"), ("registerCheckCode", "h:2;1")];
    let refused = three.all[leader].client().call(request::CONTROLLER_APPLY_BROKER_ID, &fields, b"");
    assert!([SYSTEM_ERROR, CONTROLLER_NOT_LEADER].contains(&refused.code), "{refused:?}");
    let read = three.all[leader].client().call(request::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", GROUP)], b"");
    assert!([SYSTEM_ERROR, CONTROLLER_NOT_LEADER].contains(&read.code), "an old leader's state may be old: {read:?}");
    wait_for("the one that is left says that nobody leads", || {
        let metadata = three.all[leader].client().ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
        metadata.get("isLeader") == Some("false") && metadata.get("controllerLeaderId").is_none()
    });
    three.all[others[0]].start();
    let (_, mut client) = three.leader();
    assert_eq!(state(&mut client, GROUP).not_in_sync_replicas[0].broker_id, 1);
    apply_id(&mut client, GROUP, 2, "h:2");
    three.no_panic();
}

#[test]
fn a_restarted_leader_reports_no_leader_until_a_majority_responds() {
    let mut three = Three::start("controllers-restarted-leader", "");
    let (leader, mut client) = three.leader();
    apply_id(&mut client, GROUP, 1, "127.0.0.1:1");
    (0..3).for_each(|n| three.all[n].kill());
    three.all[leader].start();
    // This read passes through Raft, so the node has restored its role when the response arrives.
    assert_eq!(
        three.all[leader].client().call(request::CONTROLLER_GET_REPLICA_INFO, &[("brokerName", GROUP)], b"").code,
        CONTROLLER_NOT_LEADER
    );
    let metadata = three.all[leader].client().ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"");
    assert_eq!((metadata.get("isLeader"), metadata.get("controllerLeaderId")), (Some("false"), None));
    three.all[(leader + 1) % 3].start();
    assert_eq!(state(&mut three.leader().1, GROUP).not_in_sync_replicas[0].broker_id, 1);
    three.no_panic();
}

/// Parses the snapshot file of controller `n`: a 12-byte header followed by JSON.
fn snapshot(store: &Path, n: usize) -> Option<serde_json::Value> {
    let bytes = std::fs::read(store.join(format!("uringmq-n{n}/snapshot"))).ok()?;
    serde_json::from_slice(&bytes[12..]).ok()
}

#[test]
fn a_controller_that_is_far_behind_gets_a_snapshot() {
    let mut three = Three::start("controllers-snapshot", "controllerSnapshotEntries=50");
    let (leader, mut client) = three.leader();
    let away = (leader + 1) % 3;
    three.all[away].kill();
    for id in 1..=400 {
        apply_id(&mut client, GROUP, id, &format!("127.0.0.1:{id}"));
    }
    // Each snapshot replaces the log before it, so the leader can no longer send the missed entries one by one.
    let log_bytes =
        std::fs::metadata(three.all[leader].store().join(format!("uringmq-n{leader}/raft.log"))).unwrap().len();
    assert!(log_bytes < 100_000, "the log holds {log_bytes} bytes: it does not begin anew with snapshots");
    three.all[away].start();
    // The snapshot need not have the last of the 400 changes, which may follow as log entries.
    wait_for("the snapshot at the one that was away", || {
        let saved = snapshot(&three.all[away].store(), away);
        saved.is_some_and(|saved| saved["applied"]["state"]["groups"][GROUP]["next_id"].as_i64() >= Some(300))
    });
    (0..3).for_each(|n| three.all[n].kill());
    three.all[away].start();
    three.all[leader].start();
    let (_, mut client) = three.leader();
    assert_eq!(state(&mut client, GROUP).not_in_sync_replicas.len(), 400);
    three.no_panic();
}

#[test]
fn the_files_of_a_group_are_refused_to_a_single_controller_and_to_a_second_process() {
    let mut three = Three::start("controllers-peers", "");
    three.leader();
    let conf = std::fs::read_to_string(three.all[0].conf_path()).unwrap();
    three.all[0].kill();
    let conf_without_peers = format!("listenPort={}\ncontrollerStorePath=store\n", three.addrs[0].port());
    let refusal = Process::start(&mut three.all[0], &conf_without_peers).expect_err("a start without peers must fail");
    assert!(refusal.contains("controllerDLegerPeers names nobody") && refusal.contains("n0,n1,n2"), "{refusal}");
    // The second process has the configuration of n0, and so its store, but another port.
    let mut second = Process::new("controller", test_dir("controllers-peers-second"));
    three.all[0].start();
    let port = format!("{}", three.addrs[0].port());
    let refusal =
        second.start(&conf.replace(&port, &free_port().to_string())).expect_err("a start on files in use must fail");
    assert!(refusal.contains("is in use by another controller"), "{refusal}");
}

/// A *wiped* controller restarts with its files deleted. The 1,200 changes exceed the default of
/// `controllerSnapshotEntries`, so the state to copy includes a snapshot.
#[test]
fn a_wiped_controller_copies_the_log_and_takes_part_again() {
    let mut three = Three::start("controllers-wiped", "");
    let (leader, mut client) = three.leader();
    apply_id(&mut client, GROUP, 1, "127.0.0.1:1");
    (2..=1200).for_each(|n| apply_id(&mut client, &format!("group-{n}"), 1, "127.0.0.1:1"));
    let knows_all = |client: &mut Client| has_one_id(client, GROUP) && has_one_id(client, "group-1200");
    let wipe = |three: &mut Three, n: usize| {
        three.all[n].kill();
        std::fs::remove_dir_all(three.all[n].store()).unwrap();
        three.all[n].start();
    };
    let copies = |three: &Three, n: usize| three.all[n].log().matches("copying the newest log").count();
    // First wipe a follower, whose progress the leader remembers, and then the leader itself.
    for wiped in [(leader + 1) % 3, leader] {
        let before = copies(&three, wiped);
        wipe(&mut three, wiped);
        assert!(eventually(|| copies(&three, wiped) > before), "{}", three.all[wiped].log());
        assert!(knows_all(&mut three.leader().1));
    }
    // The two wiped controllers form a majority without the third.
    let third = (leader + 2) % 3;
    three.all[third].kill();
    let (_, mut client) = three.leader();
    assert!(knows_all(&mut client));
    apply_id(&mut client, "without-the-third", 1, "127.0.0.1:1");

    // After the wipe below, only `keeper` has that change. While it is down, the wiped controller must not form a
    // majority with the stale third controller.
    let keeper = (leader + 1) % 3;
    three.all[keeper].kill();
    wipe(&mut three, leader);
    three.all[third].start();
    three.all[leader].await_log(&format!("waits for its peers: n{keeper} at"));
    for n in [leader, third] {
        assert_eq!(
            three.all[n].client().ok(request::CONTROLLER_GET_METADATA_INFO, &[], b"").get("isLeader"),
            Some("false")
        );
    }
    three.all[keeper].start();
    assert!(has_one_id(&mut three.leader().1, "without-the-third"));
    three.no_panic();
}

#[test]
fn a_majority_starts_a_new_group_and_logs_the_missing_controller() {
    let mut three = Three::start("controllers-two-of-three", "");
    for one in &mut three.all {
        one.kill();
        std::fs::remove_dir_all(one.store()).unwrap();
    }
    (0..2).for_each(|n| three.all[n].start());
    apply_id(&mut three.leader().1, GROUP, 1, "127.0.0.1:1");
    three.all[0].await_log("a new group starts without n2 at");
}

/// A broker's heartbeat reports the last master epoch of its log, here 7. A controller that has never elected a master
/// for the group must continue with 8, even if the request for the election arrives before that heartbeat.
#[test]
fn the_first_election_takes_the_epoch_of_a_heartbeat_that_it_overtook() {
    let three = Three::start("controllers-overtaken", "");
    let (leader, mut client) = three.leader();
    apply_id(&mut client, GROUP, 1, "127.0.0.1:1");
    let broker = [("clusterName", "c"), ("brokerName", GROUP), ("brokerId", "1")];
    let mut electing = three.all[leader].client();
    let begun = Instant::now();
    let opaque = electing.ask(request::CONTROLLER_ELECT_MASTER, 0, &broker, b"");
    // Wait for as many round trips to the followers as an election takes, but stay well within the 2 s for which the
    // election waits for a heartbeat.
    for _ in (0..3).take_while(|_| begun.elapsed() < Duration::from_millis(300)) {
        client.call(request::CONTROLLER_GET_REPLICA_INFO, &broker, b"");
    }
    client.ok(
        request::BROKER_HEARTBEAT,
        &[&broker[..], &[("brokerAddr", "127.0.0.1:1"), ("epoch", "7")]].concat(),
        b"",
    );
    let mut elected = electing.answer_to(opaque);
    if elected.code == CONTROLLER_NOT_LEADER {
        elected = ok_at_leader(&mut electing, request::CONTROLLER_ELECT_MASTER, &broker, b"");
    }
    assert_eq!(elected.get("masterEpoch"), Some("8"));
}
