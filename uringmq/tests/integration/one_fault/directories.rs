//! A whole directory is lost, or replaced by an old copy.
use crate::common::findings::{await_finding, finding};
use crate::common::group::{CONTROLLER, Group};
use crate::common::security::{ACL, add_user, as_acl_super_user, login};
use crate::common::{Pair, Server, WAITING, copy_dir, start_slave};
use crate::replication::truncation::ahead;
use uringmq_kit::eventually;
use uringmq_proto::codes::request::{AUTH_DELETE_USER, GET_BROKER_CONFIG, GET_SUBSCRIPTIONGROUP_CONFIG};
use uringmq_proto::codes::response::{NO_PERMISSION, SUCCESS};

#[test]
fn a_master_on_an_old_store_takes_messages_tables_and_users_from_its_slave() {
    let _root = as_acl_super_user();
    let mut pair = Pair::start_master("old-store", ACL, WAITING);
    start_slave(&mut pair);
    add_user(&mut pair.master.client(), "revoked", &["Topic:* Pub"]);
    await_finding(pair.master.addr, "commitLog", "known peers: 1");
    assert!(pair.master.stop().success());
    let old = pair.master.dir.join("old");
    copy_dir(&pair.master.store(), &old);
    pair.master.start();
    let mut client = pair.master.client_with_topic("Later", 1);
    client.send_many("Later", 0, "", 5);
    client.ok(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "readers")], b"");
    assert_eq!(client.commit("readers", "Later", 0, 3).code, SUCCESS);
    client.ok(AUTH_DELETE_USER, &[("username", "revoked")], b"");
    assert!(pair.master.stop().success());
    copy_dir(&old, &pair.master.store());
    pair.master.start();
    let mut client = pair.master.client();
    assert_eq!(login(pair.master.addr, "revoked").send("Later", 0, "", b"x").code, NO_PERMISSION);
    assert_eq!((client.bounds("Later", 0), client.committed("readers", "Later", 0)), ((0, 5), Some(3)));
    client.sent("Later", 0, "", b"confirmed by the slave");
}

#[test]
fn a_slave_that_stays_ahead_says_how_to_keep_its_messages() {
    let (mut pair, _) = ahead("stays-ahead", "", 5);
    pair.master.start();
    assert!(await_finding(pair.slave.addr, "divergedLog", "promote this slave").starts_with("Fault"));
}

#[test]
fn a_lone_broker_rebuilds_lost_tables_and_reports_an_old_log() {
    let mut server = Server::start("lone-directories", "mappedFileSizeCommitLog=1048576");
    let (log, old) = (server.store().join("commitlog"), server.dir.join("old"));
    server.client().create_topic("T", 1);
    server.client().send_many("T", 0, "", 4);
    assert!(server.stop().success());
    copy_dir(&log, &old);
    server.start_stopped();
    server.client().send_many("T", 0, "", 6);
    server.client().ok(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "readers")], b"");
    assert_eq!(server.client().commit("readers", "T", 0, 8).code, SUCCESS);
    assert!(server.stop().success());

    std::fs::remove_dir_all(server.store().join("config")).unwrap();
    server.start_stopped();
    assert_eq!(server.client().pull_all("T", 0, 0, 10).len(), 10);
    assert_eq!(server.client().committed("readers", "T", 0), Some(8));
    assert!(finding(server.broker, "tables").starts_with("Fault: config/ was lost"));
    assert!(server.stop().success());

    copy_dir(&old, &log);
    server.start_stopped();
    assert!(finding(server.broker, "damagedLogEnd").starts_with("Fault"));
    assert_eq!(server.client().committed("readers", "T", 0), Some(4), "a higher offset would skip new messages");

    // Some saves create the directory again, so a file takes its name.
    let config = server.store().join("config");
    assert!(eventually(|| std::fs::remove_dir_all(&config).and_then(|()| std::fs::write(&config, "")).is_ok()));
    server.client().commit("readers", "T", 0, 2);
    await_finding(server.broker, "unsavedTables", "Fault");
}

#[test]
fn a_save_that_keeps_failing_is_a_finding_until_it_succeeds() {
    let server = Server::start("failing-save", "replicateState=false\nflushConsumerOffsetInterval=100");
    let mut client = server.client();
    client.create_topic("T", 1);
    client.send_many("T", 0, "", 2);
    client.ok(GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "readers")], b""); // creates the group
    let obstacle = server.table("consumerOffset.json.tmp");
    assert!(eventually(|| std::fs::create_dir(&obstacle).is_ok()));
    assert_eq!(client.commit("readers", "T", 0, 1).code, SUCCESS);
    await_finding(server.broker, "consumerOffset.json", "Fault");

    std::fs::remove_dir(&obstacle).unwrap();
    assert!(eventually(|| finding(server.broker, "consumerOffset.json").is_empty()));
}

#[test]
fn restored_controllers_do_not_elect_a_replica_that_stopped_early() {
    let mut group = Group::synced("old-controllers", 2, "");
    let (files, old) = (group.servers[CONTROLLER].store(), group.servers[CONTROLLER].dir.join("old"));
    group.servers[CONTROLLER].signal("STOP");
    copy_dir(&files, &old);
    group.servers[CONTROLLER].signal("CONT");
    assert!(group.brokers[1].stop().success());
    group.client_of_master().send_many("T", 0, "", 5);
    assert!(group.brokers[0].stop().success());
    group.servers[CONTROLLER].kill();
    copy_dir(&old, &files);
    group.start_controller();
    group.brokers[1].launch();
    group.servers[CONTROLLER].await_log("learning the group again");
    group.brokers[0].start();
    group.in_sync(&[1, 2]);
    let bounds = || group.client_of_master().bounds("T", 0);
    assert!(eventually(|| bounds() == (0, 5)), "{:?}", bounds());
}

#[test]
fn the_config_directory_of_another_group_is_refused_and_never_sets_the_retention() {
    let [mut own, mut other] = ["own-config", "foreign-config"].map(|name| Server::start(name, ""));
    for hours in 1..6 {
        other.client().update_config(&format!("fileReservedTime={hours}"));
    }
    assert!(own.stop().success() && other.stop().success());
    copy_dir(&other.store().join("config"), &own.store().join("config"));
    assert!(own.refusal().contains("config/ is from the group with the id"));
    std::fs::remove_file(own.table("groupId")).unwrap();
    own.start_stopped();
    let settings = own.client().text(GET_BROKER_CONFIG, &[]);
    assert!(settings.lines().any(|line| line == "fileReservedTime=auto"), "{settings}");
}
