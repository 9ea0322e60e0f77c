//! Controllers lose nothing by a damaged file, and learn the groups again if they have lost all files.
use super::*;
use crate::common::controllers::{self, apply_id, await_leader, state};
use crate::common::findings::finding;
use crate::common::group::{ALL_ACK, CONTROLLER};
use crate::common::test_dir;
use std::fs;
use uringmq_kit::{Client, wait_for};

fn wipe_controller(group: &mut Group) {
    fs::remove_dir_all(group.servers[CONTROLLER].store()).unwrap();
    group.start_controller();
}

/// Waits until every broker has saved a record with this SyncStateSet.
fn await_records(group: &Group, set: &str) {
    for broker in &group.brokers {
        broker.await_saved("registration", &format!("\"syncStateSet\":{set}"));
    }
}

#[test]
fn controllers_learn_a_running_group_again_after_a_loss_or_a_rollback() {
    let mut group = Group::start("identity-relearn", 3, ALL_ACK);
    await_records(&group, "[1,2,3]");
    send(&group, "first");
    let (store, copy) = (group.servers[CONTROLLER].store(), group.servers[CONTROLLER].store().with_extension("copy"));
    group.servers[CONTROLLER].kill();
    copy_dir(&store, &copy);
    wipe_controller(&mut group);
    let (master, epoch) = group.master();
    assert!(master == 0 && epoch > 1, "{master} in {epoch}");
    group.in_sync(&[1, 2, 3]);
    send(&group, "second");

    group.servers[CONTROLLER].kill();
    copy_dir(&copy, &store);
    group.start_controller();
    let (master, _) = until("a new epoch", || group.try_master().filter(|(_, now)| *now > epoch));
    group.in_sync(&[1, 2, 3]);
    group.brokers[master].kill();
    group.await_other_master(master);
    assert_serves(&group, &["first", "second"]);
}

#[test]
fn controllers_that_have_lost_a_group_wait_for_its_logs() {
    let mut group = Group::start("identity-relearn-stopped", 2, ALL_ACK);
    await_records(&group, "[1,2]");
    assert!(group.brokers[1].stop().success());
    group.in_sync(&[1]);
    send(&group, "only on the master");
    group.servers[CONTROLLER].kill();
    group.brokers[0].kill();
    wipe_controller(&mut group);
    group.brokers[1].launch();
    group.brokers[1].await_log("no replica of group could be elected");
    assert_eq!(group.try_master(), None);
    group.brokers[0].start();
    group.in_sync(&[1, 2]);
    assert_serves(&group, &["only on the master"]);

    // A running master reports the loss, and an operator settles it.
    let (_, epoch) = group.master();
    group.servers[CONTROLLER].kill();
    group.brokers[1].kill();
    wipe_controller(&mut group);
    let master = group.brokers[0].addr;
    await_finding(master, "replicaIdentity", "electMaster");
    group.elect(0);
    assert!(group.master().1 > epoch);
    wait_for("the end of the finding", || finding(master, "replicaIdentity").contains("know this store"));
}

fn controllers(name: &str, count: usize) -> Vec<Node> {
    controllers::start_all(&test_dir(name), count, "controllerSnapshotEntries=10")
}

fn leader(nodes: &[Node]) -> Client {
    nodes[await_leader(&Vec::from_iter(nodes.iter().map(|node| node.addr)))].client()
}

fn journal(node: &Node, n: usize) -> std::path::PathBuf {
    node.store().join(format!("uringmq-n{n}/raft.log"))
}

/// Waits until every controller has logged a broker id.
fn await_first_id(all: &[Node]) {
    for (n, node) in all.iter().enumerate() {
        let read = || fs::read(journal(node, n)).ok();
        until("the entry", || read().filter(|bytes| String::from_utf8_lossy(bytes).contains("ApplyBrokerId")));
    }
}

#[test]
fn a_damaged_last_frame_loses_no_committed_entry() {
    let mut all = controllers("identity-journal", 3);
    apply_id(&mut leader(&all), "g", 1, "127.0.0.1:1");
    await_first_id(&all);
    all[2].kill();
    apply_id(&mut leader(&all[..2]), "g", 2, "127.0.0.1:2");
    for node in &mut all {
        node.kill();
    }
    // Without the entry, n0 would form a majority with n2, which never had it.
    flip_bit(&journal(&all[0], 0), 5);
    all[0].start();
    all[2].start();
    all[0].await_log("waits for its peers: n1");
    all[1].start();
    all[0].await_log("copying the newest log");
    assert_eq!(state(&mut leader(&all), "g").not_in_sync_replicas.len(), 2);
}

#[test]
fn a_controller_whose_directory_was_rolled_back_catches_up() {
    let mut all = controllers("identity-rolled-back", 3);
    apply_id(&mut leader(&all), "g", 1, "127.0.0.1:1");
    let first = await_leader(&Vec::from_iter(all.iter().map(|node| node.addr)));
    all.swap(0, first);
    for node in &all {
        node.await_log("of group c, peers");
    }
    let (store, copy) = (all[1].store(), all[1].store().with_extension("copy"));
    all[1].kill();
    copy_dir(&store, &copy);
    // The third controller is down during each write, so the second must take part.
    for id in [2, 3] {
        let logged = all[1].log().len();
        all[1].start();
        wait_for("its Raft node", || all[1].log()[logged..].contains("of group c, peers"));
        all[2].kill();
        apply_id(&mut leader(&all[..2]), "g", id, "127.0.0.1:1");
        assert_eq!(state(&mut leader(&all[..2]), "g").not_in_sync_replicas.len(), id as usize);
        all[1].kill();
        all[2].start();
        copy_dir(&copy, &store);
    }
}

#[test]
fn a_leader_that_returns_from_an_older_copy_does_not_resume_its_term() {
    let mut all = controllers("identity-rolled-back-leader", 3);
    apply_id(&mut leader(&all), "g", 1, "127.0.0.1:1");
    let first = await_leader(&Vec::from_iter(all.iter().map(|node| node.addr)));
    all.swap(0, first);
    let (store, copy) = (all[0].store(), all[0].store().with_extension("copy"));
    all[0].signal("STOP");
    copy_dir(&store, &copy);
    all[0].signal("CONT");
    all[2].kill();
    for id in 2..=4 {
        apply_id(&mut leader(&all[..2]), "g", id, "127.0.0.1:1");
    }
    all[0].kill();
    all[1].kill();
    copy_dir(&copy, &store);
    all[0].start();
    all[1].start();
    assert_eq!(state(&mut leader(&all[..2]), "g").not_in_sync_replicas.len(), 4);
}

#[test]
fn a_lone_controller_names_any_file_that_has_lost_entries() {
    let mut all = controllers("identity-lone-controller", 1);
    let dir = all[0].store().join("uringmq-n0");
    let [old, good] = ["old", "good"].map(|name| dir.with_extension(name));
    for (ids, copy) in [(1..=30, &old), (31..=75, &good)] {
        let mut client = leader(&all);
        ids.for_each(|id| apply_id(&mut client, "g", id, "127.0.0.1:1"));
        assert!(all[0].stop().success());
        copy_dir(&dir, copy);
        all[0].start();
    }
    let faults: [&dyn Fn(&str); 4] = [
        &|file| flip_bit(&dir.join(file), 5),
        &|file| fs::write(dir.join(file), "").unwrap(),
        &|file| fs::remove_file(dir.join(file)).unwrap(),
        &|file| _ = fs::copy(old.join(file), dir.join(file)).unwrap(),
    ];
    let conf = fs::read_to_string(all[0].conf_path()).unwrap();
    for (file, fault) in ["raft.log", "snapshot", "raft.mark"].into_iter().flat_map(|file| faults.map(|it| (file, it)))
    {
        all[0].kill();
        copy_dir(&good, &dir);
        fault(file);
        let logged = all[0].log().len();
        // A start is right too if the other files hold all entries.
        match crate::common::Process::start(&mut all[0], &conf) {
            Ok(()) => assert_eq!(state(&mut leader(&all), "g").not_in_sync_replicas.len(), 75, "{file}"),
            Err(why) => {
                assert!(file != "raft.mark" && all[0].log()[logged..].contains(&format!("{file} is damaged")), "{why}")
            }
        }
    }
}

#[test]
fn two_empty_controllers_copy_the_third_only_with_consent() {
    let mut all = controllers("identity-two-empty-controllers", 3);
    apply_id(&mut leader(&all), "g", 1, "127.0.0.1:1");
    await_first_id(&all);
    all[..2].iter_mut().for_each(|node| node.kill());
    for node in &mut all[..2] {
        fs::remove_dir_all(node.store()).unwrap();
        node.start();
    }
    all[..2].iter().for_each(|node| node.await_log("most controllers are empty"));
    let consent = all[0].store().join("uringmq-n0/acceptLoss");
    fs::write(&consent, "").unwrap();
    assert_eq!(state(&mut leader(&all), "g").not_in_sync_replicas.len(), 1);
    assert!(!consent.exists());
}

#[test]
fn an_absent_controller_is_not_logged_for_each_message() {
    let mut all = controllers("identity-quiet-log", 3);
    apply_id(&mut leader(&all), "g", 1, "127.0.0.1:1");
    await_first_id(&all);
    all[2].kill();
    (2..30).for_each(|id| apply_id(&mut leader(&all[..2]), "g", id, "127.0.0.1:1"));
    let log =
        until("the warning", || Some(all[0].log() + &all[1].log()).filter(|log| log.contains("reach controller n2")));
    assert!(log.matches("reach controller n2").count() < 10 && !log.contains("openraft"), "{log}");
}
