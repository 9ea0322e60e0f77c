//! One bad member of three does not stop the other two.
//!
//! A *member* is a broker of the SyncStateSet, and the *winner* the one that an election has chosen. A heartbeat
//! carries a broker's *standing*, its own view of whether it can lead: it is *incomplete* if it lacks data that a peer
//! may have, and *impaired* if it would serve badly. A master that *wants relief* asks to be replaced by a member that
//! is neither.
use crate::common::controllers::ok_at_leader;
use crate::common::disk::Disk;
use crate::common::findings::await_finding;
use crate::common::group::{ALL_ACK, CONTROLLER, Group, NAME};
use crate::common::state::{bodies, log_offset};
use crate::common::test_dir;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, assert_remark, free_port, stays, until, wait_for, with_fields};
use uringmq_proto::body::controller::SyncStateSet;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::fastjson;

const TOPIC: &str = "elections";
const GROUP: [(&str, &str); 2] = [("clusterName", "DefaultCluster"), ("brokerName", NAME)];

/// Starts a synchronous group with one message. Each broker also gets its entry of `own`; the first is the master.
fn start(name: &str, own: [&str; 3]) -> Group {
    let mut group = Group::start(name, 0, "");
    for settings in own {
        group.set_more(&format!("{ALL_ACK}\nminInSyncReplicas=2\n{settings}"));
        group.add();
    }
    group.in_sync(&[1, 2, 3]);
    send(&group, "before");
    group
}

/// Sends to whichever broker is master, until it succeeds.
fn send(group: &Group, body: &str) {
    until(body, || {
        let sent = Client::try_connect(group.master_address()?)?.try_send(TOPIC, 0, body.as_bytes());
        sent.filter(|sent| sent.code == response::SUCCESS)
    });
}

/// Sends a last message, and returns all bodies once consumers see it.
fn send_and_read(group: &Group) -> Vec<String> {
    send(group, "after");
    let read = || bodies(&mut group.client_of_master(), TOPIC);
    until("the last message", || Some(read()).filter(|all| all.iter().any(|body| body == "after")))
}

fn assert_serves_without_loss(group: &Group) {
    let mut stored = send_and_read(group);
    stored.dedup(); // a failed send may have been stored
    assert_eq!(stored, ["before", "after"]);
    group.no_panic();
}

#[test]
fn a_winner_whose_replication_port_is_taken_leads_if_protected_and_is_replaced_otherwise() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let open = format!("haListenPort={}", taken.local_addr().unwrap().port());
    let group = start("winner-exits", ["", &open, &format!("{open}\nnodeAddresses=127.0.0.0/8")]);
    group.elect(2);
    await_finding(group.brokers[2].addr, "replicationPort", "Fault: cannot listen");
    group.in_sync(&[1, 2, 3]);
    group.elect(1);
    group.in_sync(&[1, 3]);
    assert_serves_without_loss(&group);
}

#[test]
fn a_winner_that_nobody_can_follow_is_replaced_and_rejoins() {
    let group = start("winner-refuses", ["", "nodeAddresses=192.0.2.1", ""]);
    group.elect(1);
    group.await_other_master(1);
    group.in_sync(&[1, 2, 3]);
    assert_serves_without_loss(&group);
    group.same_logs();
}

#[test]
fn a_winner_that_has_lost_its_log_tail_since_the_election_declines() {
    let mut group = start("winner-declines", ["", "controllerHeartBeatTimeoutMills=600000", ""]);
    let lost = log_offset(&group.client_of_master().sent(TOPIC, 0, "", b"acknowledged"));
    // The key lets a paused broker win. The controller then misses its crash.
    group.controller().ok(request::UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=true");
    group.brokers[1].signal("STOP");
    group.elect(1);
    group.controller().ok(request::UPDATE_CONTROLLER_CONFIG, &[], b"enableElectUncleanMaster=false");
    group.servers[CONTROLLER].kill();
    group.brokers[1].kill();
    group.erase_log_tail(1, lost);
    group.start_controller();
    group.brokers[1].start();
    assert_ne!(group.master().0, 1);
    assert_eq!(send_and_read(&group)[..3], ["before", "acknowledged", "after"]);
    group.in_sync(&[1, 2, 3]);
    group.same_logs();
}

#[test]
fn a_silent_member_is_passed_over_in_a_handover() {
    let preferred = "brokerElectionPriority=1\ncontrollerHeartBeatTimeoutMills=600000";
    let mut group = start("silent-successor", ["haMaxTimeSlaveNotCatchup=600000", preferred, ""]);
    group.brokers[1].signal("STOP");
    assert!(stays(|| group.set().len() == 3));
    assert_remark(&group.designate(2), response::CONTROLLER_ELECT_MASTER_FAILED, "does not respond");
    group.brokers[0].stop();
    group.brokers[0].start();
    group.in_sync(&[1, 3]);
    assert_serves_without_loss(&group);
}

#[test]
fn a_master_with_a_full_disk_hands_over_and_stays_out_while_it_is_incomplete() {
    let Some(disk) = Disk::mount(&test_dir("full-master-image")) else { return };
    let store = format!("storePathRootDir={}/store\nmappedFileSizeConsumeQueue=6000", disk.0.display());
    let mut group = start("full-master", [&format!("{store}\ncleanResourceInterval=200"), "", ""]);
    (0..3).for_each(|_| _ = group.client_of_master().sent(TOPIC, 1, "", &vec![7; 600_000]));
    disk.fill_to(93);
    group.await_other_master(0);
    assert_serves_without_loss(&group);

    group.in_sync(&[1, 2, 3]);
    group.brokers[0].stop();
    group.in_sync(&[2, 3]);
    std::fs::remove_file(disk.0.join(format!("store/commitlog/{:020}", 0))).unwrap();
    disk.fill_to(93);
    group.brokers[0].start();
    await_finding(group.brokers[0].addr, "commitLog", "free disk space");
    group.await_copy(0, group.master().0);
    assert!(stays(|| !group.set().contains(&1)));
    disk.fill_to(0);
    group.in_sync(&[1, 2, 3]);
}

#[test]
fn a_member_that_delays_sends_is_dropped_and_returns_after_probation() {
    // Without the periodic check and the timeout of connections, only the waiting send can cause the removal.
    let master = "slaveTimeout=3000\ncheckSyncStateSetPeriod=600000\nhaHousekeepingInterval=600000";
    let group = start("slow-member", [master, "", ""]);
    group.brokers[1].signal("STOP");
    let paused = Instant::now();
    assert_serves_without_loss(&group);
    println!("a paused slave stopped sends for {:?}", paused.elapsed());
    assert_eq!(group.set(), [1, 3].into());
    group.brokers[1].signal("CONT");
    group.in_sync(&[1, 2, 3]);
    assert!(paused.elapsed().as_secs() >= 10, "it rejoined without probation"); // load only makes this longer
}

#[test]
fn a_broker_that_keeps_pausing_is_replaced_as_master_and_left_out_as_slave() {
    let group = start("stutter", ["controllerHeartBeatTimeoutMills=600000", "slaveTimeout=3000", "slaveTimeout=3000"]);
    let run_briefly = || {
        group.brokers[0].signal("CONT");
        sleep(Duration::from_millis(300));
        group.brokers[0].signal("STOP");
    };
    wait_for("another master", || {
        run_briefly();
        sleep(Duration::from_secs(4));
        group.master().0 != 0
    });
    for _ in 0..5 {
        run_briefly();
        assert_serves_without_loss(&group);
    }
    group.brokers[0].signal("CONT");
    group.in_sync(&[1, 2, 3]);
}

#[test]
fn a_member_that_restarts_without_controllers_follows_its_master_again() {
    let mut group = start("no-controllers", [""; 3]);
    let hint = group.brokers[1].table("lastMaster.json");
    wait_for("the saved master", || hint.exists());
    group.servers[CONTROLLER].kill();
    group.brokers[1].kill_and_start();
    until("a send", || {
        group.brokers[0].client().try_send(TOPIC, 0, b"after").filter(|sent| sent.code == response::SUCCESS)
    });
    group.start_controller();
    group.in_sync(&[1, 2, 3]);
    group.elect(1);
    assert_serves_without_loss(&group);
}

/// Registers three brokers that exist only as the returned connections, all in sync under master 1.
fn register_members(group: &Group) -> [Client; 3] {
    let mut members = ["1", "2", "3"].map(|id| {
        let (mut client, code) = (group.controller(), format!("127.0.0.1:{};0", free_port()));
        let fields = [GROUP, [("appliedBrokerId", id), ("registerCheckCode", &code)]].concat();
        ok_at_leader(&mut client, request::CONTROLLER_APPLY_BROKER_ID, &fields, b"");
        assert_eq!(beat(&mut client, id, None).code, response::SUCCESS);
        client
    });
    assert_eq!(group.designate(1).code, response::SUCCESS);
    let fields = [GROUP, [("masterBrokerId", "1"), ("masterEpoch", "1")]].concat();
    let set = br#"{"syncStateSet":[1,2,3],"syncStateSetEpoch":1}"#;
    assert_eq!(members[0].call(request::CONTROLLER_ALTER_SYNC_STATE_SET, &fields, set).code, response::SUCCESS);
    members
}

fn beat(member: &mut Client, id: &str, standing: Option<&str>) -> OwnedCommand {
    let mut fields = vec![("brokerId", id), ("brokerAddr", "unused"), ("heartbeatTimeoutMills", "600000")];
    fields.extend(standing.map(|standing| ("standing", standing)));
    member.call(request::BROKER_HEARTBEAT, &with_fields(fields, &GROUP), b"")
}

/// The master's id and the SyncStateSet, as brokers get them.
fn view(group: &Group) -> (String, Vec<i64>) {
    let info = ok_at_leader(&mut group.controller(), request::CONTROLLER_GET_REPLICA_INFO, &GROUP, b"");
    let set: SyncStateSet = fastjson::from_slice(&info.body).unwrap();
    (info.get("masterBrokerId").unwrap_or_default().to_owned(), Vec::from_iter(set.sync_state_set))
}

/// The test sends the heartbeats itself, because real members heal before they can be compared.
#[test]
fn an_incomplete_member_leads_only_if_no_complete_one_can() {
    const INCOMPLETE: Option<&str> = Some(r#"{"isIncomplete":true}"#);
    let mut group = Group::start_with("incomplete-members", 0, "", "notifyBrokerRoleChanged=false");
    let [mut first, mut second, mut third] = register_members(&group);
    assert!(beat(&mut first, "1", Some(&" ".repeat(1025))).remark.unwrap().contains("standing has 1025 bytes"));
    beat(&mut second, "2", INCOMPLETE);
    assert_remark(&group.designate(2), response::CONTROLLER_ELECT_MASTER_FAILED, "it is incomplete");

    beat(&mut first, "1", Some(r#"{"isIncomplete":true,"wantsRelief":true,"awaitsAll":true,"ledEpoch":1}"#));
    let mut master_after = |of_third| {
        beat(&mut second, "2", INCOMPLETE);
        beat(&mut third, "3", Some(of_third));
        view(&group).0
    };
    assert!(stays(|| master_after(r#"{"isImpaired":true}"#) == "1"), "no member is better off");
    wait_for("the relief", || master_after(r#"{"ledEpoch":2}"#) == "3");

    group.servers[CONTROLLER].kill();
    group.start_controller();
    assert_eq!(view(&group).1, [1, 2, 3], "the inherited set is durable");
    let [mut first, mut second, mut third] = [(); 3].map(|()| group.controller());
    beat(&mut third, "3", None);
    beat(&mut second, "2", None);
    beat(&mut first, "1", INCOMPLETE);
    drop(third);
    let elected = until("an election", || Some(view(&group)).filter(|view| view.0 != "3" && !view.0.is_empty()));
    assert_eq!(elected, ("2".to_owned(), vec![2]), "a winner without a standing inherits nothing");
}
