//! Every acknowledged change of state survives a failover, as an acknowledged message does.
mod clocks;
mod lease;
pub(crate) mod unconfirmed;

use crate::common::group::{ALL_ACK, Group};
use crate::common::security::{ACL, as_acl_super_user};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_success, bodies, shards};
use crate::common::workloads::deliveries::{self, Deliveries};
use crate::common::workloads::holders::Holders;
use crate::common::workloads::tables::{self, READERS, Stage};
use uringmq_kit::{Client, Pull, props, until, wait_for};
use uringmq_proto::codes::request::{LOCK_BATCH_MQ, UNLOCK_BATCH_MQ};
use uringmq_proto::codes::response::{PULL_OFFSET_MOVED, SLAVE_NOT_AVAILABLE, SUCCESS};

fn settings(more: &str) -> String {
    format!("{ALL_ACK}\n{LOG_ONLY}\n{more}")
}

/// A group whose master is the first broker, and a client of that master.
fn start(name: &str, brokers: usize, more: &str) -> (Group, Client) {
    let group = Group::start(name, brokers, &settings(more));
    await_running_in_sync(&group);
    let client = group.client_of_master();
    (group, client)
}

/// A pair with access control. The slave gets [`Stage::Established`] from a snapshot.
fn established(name: &str, more: &str, of_slave: &str) -> (Group, Client) {
    let (mut group, mut client) = start(name, 1, &format!("{ACL}{more}"));
    tables::establish(&mut client);
    group.set_more(&settings(&format!("{ACL}{more}\n{of_slave}")));
    group.add();
    await_running_in_sync(&group);
    (group, client)
}

fn await_running_in_sync(group: &Group) {
    group.await_take_over();
    let running = (1..).zip(&group.brokers).filter(|(_, broker)| broker.runs());
    group.in_sync(&Vec::from_iter(running.map(|(id, _)| id)));
}

/// A function that forces a change of master and returns a client of the new master.
type Fault = fn(&mut Group) -> Client;

fn next_master(group: &Group, epoch: i32) -> Client {
    until("the next master", || group.try_master().filter(|(_, now)| *now > epoch));
    group.client_of_master()
}

fn kill_master(group: &mut Group) -> Client {
    let (master, epoch) = group.master();
    group.brokers[master].kill();
    next_master(group, epoch)
}

fn elect_another(group: &mut Group) -> Client {
    let (master, epoch) = group.master();
    group.elect((master + 1) % group.brokers.len());
    next_master(group, epoch)
}

fn restart_master(group: &mut Group) -> Client {
    let (master, epoch) = group.master();
    assert!(group.brokers[master].stop().success());
    let client = next_master(group, epoch);
    group.brokers[master].start();
    client
}

fn kill_all(group: &mut Group) -> Client {
    // The master dies last, so that no slave is elected in between.
    let (master, epoch) = group.master();
    let count = group.brokers.len();
    (1..=count).for_each(|n| group.brokers[(master + n) % count].kill());
    wait_for("a group without a master", || group.try_master().is_none());
    group.brokers.iter_mut().for_each(|broker| broker.launch());
    next_master(group, epoch)
}

fn tables_survive(name: &str, fault: Fault) {
    let _root = as_acl_super_user();
    let (mut group, mut client) = established(name, "", "");
    tables::change(&mut client, assert_success);
    client.create_topic("Timed", 1);
    client.sent("Timed", 0, &props(&[("TIMER_DELAY_MS", "500")]), b"timer");
    let mut client = fault(&mut group);
    let (master, _) = group.master();
    tables::assert_at_master(&group.brokers[master], Stage::Changed);
    wait_for("the timer of a new topic", || bodies(&mut client, "Timed") == ["timer"]);

    group.brokers.iter_mut().filter(|broker| !broker.runs()).for_each(|broker| broker.start());
    await_running_in_sync(&group);
    tables::await_at_slave(&group.brokers[1 - master], Stage::Changed);
    group.brokers.iter().for_each(tables::assert_no_password_in_log);
    group.no_panic();
}

#[test]
fn tables_survive_a_kill_of_the_master() {
    tables_survive("state-tables-kill", kill_master);
}

#[test]
fn tables_survive_a_planned_change() {
    tables_survive("state-tables-planned", elect_another);
}

#[test]
fn tables_survive_a_kill_of_all_members() {
    tables_survive("state-tables-all", kill_all);
}

#[test]
fn a_replica_that_lost_its_log_does_not_replay_the_history() {
    let _root = as_acl_super_user();
    let (mut group, mut client) = established("state-lost-log", "checkSyncStateSetPeriod=100", "");
    group.brokers[1].kill();
    group.in_sync(&[1]);
    tables::change(&mut client, assert_success);
    client.create_topic("Transient", 1);
    client.delete_topic("Transient");
    std::fs::remove_dir_all(group.brokers[1].store().join("commitlog")).expect("the log");
    group.brokers[1].start();
    await_running_in_sync(&group);
    elect_another(&mut group);
    tables::assert_at_master(&group.brokers[1], Stage::Changed);
    assert!(!group.brokers[1].log().contains("Transient"));
}

#[test]
fn commits_without_a_response_and_pending_resets_reach_the_next_master() {
    let _root = as_acl_super_user();
    let (mut group, mut client) = established("state-commits", &shards(8), &shards(16));
    let pulling = GroupQueue { group: "test-group", ..READERS };
    READERS.commit_one_way(&mut client, 3);
    let opaque = pulling.ask_committing_pull(&mut client, 4, 0);
    assert_eq!(client.pulled(opaque).messages.len(), 1);
    let has_both = |client: &mut Client| [READERS, pulling].map(|queue| queue.offset(client)) == [Some(3), Some(4)];
    let mut slave = group.brokers[1].client();
    wait_for("the commits at the slave", || has_both(&mut slave));

    // An offset commit that is not yet in the state log must not overwrite a later reset.
    let opaque = GroupQueue { group: "rewound", ..READERS }.ask_committing_pull(&mut client, 3, 0);
    client.pulled(opaque);
    assert_success("reset", tables::rewind(&mut client, "rewound"));
    let mut client = kill_master(&mut group);
    assert!(has_both(&mut client));
    assert_eq!(client.stored_offset("rewound", "Kept", 0), Some(0));
    let pulled = client.pull(&Pull { group: "rewound", ..Pull::at("Kept", 0, 3).now() });
    assert_eq!((pulled.code, pulled.next), (PULL_OFFSET_MOVED, 0), "a running consumer learns of the reset");
    group.no_panic();
}

#[test]
fn a_slave_that_does_not_forward_refuses_changes_except_those_of_users() {
    let _root = as_acl_super_user();
    let (group, _) = established("state-slave-refuses", "", "forwardToMaster=false");
    let slave = &mut group.brokers[1].client();
    let responses = [
        slave.try_create_topic("Created", 1),
        tables::delete_topic(slave, "Deleted"),
        tables::set_group(slave, "created", 1),
        tables::delete_group(slave, "deleted"),
        tables::set_readable(slave, "Resized", "true"),
        tables::set_mode(slave, "readers", "POP"),
        READERS.commit(slave, 4),
        tables::rewind(slave, "rewound"),
        slave.call(LOCK_BATCH_MQ, &[], &READERS.lock_body("first")),
        slave.call(UNLOCK_BATCH_MQ, &[], &READERS.lock_body("first")),
    ];
    assert_eq!(responses.map(|response| response.code), [SLAVE_NOT_AVAILABLE; 10]);
    tables::await_at_slave(&group.brokers[1], Stage::Established);
    let response = tables::delete_user(slave, "deleted");
    assert_eq!((response.code, response.get("replicated")), (SUCCESS, None));
    group.no_panic();
}

#[test]
fn no_queue_gets_a_second_holder() {
    let (mut group, mut client) = start("state-holders", 1, "");
    let in_snapshot = Holders::take(&mut client, "BeforeJoin");
    group.add();
    await_running_in_sync(&group);
    in_snapshot.assert_kept(&mut elect_another(&mut group));
    for (topic, fault) in [("Planned", elect_another as Fault), ("AllKilled", kill_all), ("Killed", kill_master)] {
        await_running_in_sync(&group);
        let holders = Holders::take(&mut group.client_of_master(), topic);
        holders.assert_kept(&mut fault(&mut group));
    }
    group.no_panic();
}

#[test]
fn a_strict_lock_keeps_its_holder() {
    let (mut group, mut client) = start("state-strict-locks", 3, "lockInStrictMode=true\ntotalReplicas=3");
    client.create_topic(READERS.topic, 1);
    wait_for("the lock", || READERS.lock(&mut client, "first"));
    for _ in 0..2 {
        let mut client = elect_another(&mut group);
        await_running_in_sync(&group);
        assert!(!READERS.lock(&mut client, "second"));
    }
    let mut client = group.client_of_master();
    wait_for("the renewal", || READERS.lock(&mut client, "first"));
    group.no_panic();
}

/// Each round runs the workload and then injects its faults, waiting between them only until the running brokers are in
/// sync. `layout` has each broker's number of shards.
fn delivers_once(name: &str, layout: &[usize], rounds: &[&[Fault]]) {
    let mut group = Group::start(name, 0, "");
    for count in layout {
        group.set_more(&settings(&(shards(*count) + deliveries::SETTINGS)));
        group.add();
    }
    await_running_in_sync(&group);
    let mut client = group.client_of_master();
    let mut deliveries = Deliveries::new(&mut client);
    for faults in rounds {
        deliveries.run(&mut client);
        for fault in *faults {
            client = fault(&mut group);
            await_running_in_sync(&group);
        }
    }
    deliveries.assert_each_once(&mut client);
    group.no_panic();
}

#[test]
fn planned_changes_repeat_no_delivery() {
    delivers_once(
        "state-once-planned",
        &[2, 2],
        &[&[elect_another], &[restart_master], &[elect_another, elect_another]],
    );
}

#[test]
fn two_kills_in_quick_succession_repeat_and_lose_no_delivery() {
    delivers_once("state-once-kills", &[16, 8, 2], &[&[kill_master, kill_master]]);
}

#[test]
fn a_kill_of_all_members_repeats_and_loses_no_delivery() {
    delivers_once("state-once-all", &[2, 2], &[&[kill_all]]);
}
