//! `doctor`, the console and the metric of the alerts pass only what they have seen.
use super::{Admin, TwoGroups};
use crate::common::group::{ALL_ACK, Group, NAME, NAME_SERVER};
use crate::common::http::{Http, PROM};
use crate::common::security::{add_user, as_acl_super_user};
use crate::common::{Node, Pair, Server, tool};
use uringmq_kit::{eventually, free_port};

#[track_caller]
fn await_problem(broker: &Node, area: &str) {
    let labels = [("area", area), ("state", "fail")];
    assert!(eventually(|| Http::of(broker).metric("uringmq_cluster_problems", &labels).is_some()));
}

#[test]
fn dead_controllers_are_found_without_a_flag() {
    let mut pair = Pair::new("doctor-controllers", PROM, "");
    let ports = [free_port(), free_port(), free_port()];
    let mut controllers = [0, 1, 2].map(|n| Node::controller(pair.namesrv.dir.join(format!("n{n}")), n, &ports, ""));
    controllers.iter_mut().for_each(Node::launch);
    // The last address is that of a controller that was removed.
    let listed = String::from_iter(ports.iter().chain([&free_port()]).map(|port| format!("127.0.0.1:{port};")));
    pair.master.set("brokerName=", &format!("enableControllerMode=true\ncontrollerAddr={listed}\nbrokerName="));
    pair.master.start();
    let admin = Admin::of(&pair.namesrv);
    admin.await_health();
    admin.await_check("ok", &format!("controller {}: access is open, but only on loopback", controllers[0].addr));
    for controller in &mut controllers {
        controller.kill();
        admin.assert_fails("doctor", &format!("controller {}\",\"finding\":\"does not serve", controller.addr));
    }
    admin.await_check("fail", "pair: its controllers have no leader");
    admin.await_check("warn", "not checked: the SyncStateSet");
    assert!(Http::of(&pair.master).get("/api/overview").1.contains("its controllers have no leader"));
    await_problem(&pair.master, "controllers");
    controllers.iter_mut().for_each(Node::launch);
    admin.await_health();
    assert!(eventually(|| admin.run(&format!("removeController -a {} -i n2", controllers[0].addr)).is_success()));
    admin.await_check("fail", "pair: has two controllers");
}

#[test]
fn controllers_reveal_the_replicas_and_groups_that_a_new_name_server_never_knew() {
    let mut group = Group::start("doctor-replicas", 2, ALL_ACK);
    group.add_stopped().set(&format!("brokerName={NAME}"), "brokerName=other");
    group.brokers[2].start();
    let admin = Admin::of(&group.servers[NAME_SERVER]);
    admin.await_health();
    admin.await_check("warn", "other: has one controller");
    group.brokers[1].kill();
    group.brokers[2].kill();
    group.servers[NAME_SERVER].kill();
    for name in ["kvConfig.brokers", "kvConfig.brokers.bak"] {
        std::fs::write(group.servers[NAME_SERVER].dir.join("namesrv").join(name), "[{").unwrap();
    }
    group.servers[NAME_SERVER].start();
    admin.await_check("fail", &format!("{}: replica 2 is down", group.brokers[1].addr));
    let whole_group = admin.await_check("fail", &format!("other at {}: replica 1 is down", group.brokers[2].addr));
    assert!(admin.follow(&whole_group).is_success());
    std::fs::remove_dir_all(group.brokers[1].store()).unwrap();
    group.brokers[1].start();
    admin.await_health();
}

#[test]
fn a_dead_slave_stays_missing_over_a_restart_of_the_name_server_until_it_is_forgotten() {
    let mut pair = Pair::new("doctor-pair", "", "");
    let mut second = Node::on_free_port("namesrv", pair.namesrv.dir.join("second"), "").started();
    for broker in [&mut pair.master, &mut pair.slave] {
        broker.set("namesrvAddr=", &format!("namesrvAddr={};", second.addr));
        broker.start();
    }
    let admin = Admin::of(&pair.namesrv);
    admin.await_check("ok", "registered brokers: 2");
    admin.await_health();
    pair.slave.kill();
    second.stop();
    admin.await_check("fail", &format!("NameServer {}: does not serve", second.addr));
    second.start();
    Admin::of(&second).await_check("fail", &format!("{}: has been missing", pair.slave.addr));
    admin.ok("forgetBroker -b pair");
    second.stop();
    second.start();
    Admin::of(&second).await_health();
    admin.ok("drain -b pair");
    admin.await_check("warn", "pair: has no write permission");
}

#[test]
fn a_slave_of_a_master_without_a_state_log_gets_only_a_warning() {
    let pair = Pair::start("doctor-polling", "", "replicateState=false");
    let admin = Admin::of(&pair.namesrv);
    admin.await_check("warn", "a failover can undo confirmed changes: the master has no state log");
    admin.await_health();
}

#[test]
fn separate_clusters_with_one_group_name_are_not_advised_to_merge() {
    let servers = ["doctor-apart-a", "doctor-apart-b"].map(|name| Server::start(name, "brokerName=same"));
    let both = format!("{};{}", servers[0].namesrv, servers[1].namesrv);
    let doctor = || tool::run(&format!("admin doctor -n {both}")).stdout;
    assert!(eventually(|| doctor().contains("has two masters")));
    assert!(!doctor().contains("List every NameServer"));
}

#[test]
fn differences_fail_only_if_they_harm_clients() {
    let mut groups = TwoGroups::start("doctor-differences", PROM);
    groups.on_old("updateTopic -t OnlyHere");
    groups.on_old("updateTopic -t Both -r 2 -w 2 -a +message.type=NORMAL");
    groups.on_new("updateTopic -t Both -r 4 -w 4");
    groups.old.subscribe("by-itself", "Both");
    groups.admin.await_check("ok", "new: agrees with old");
    groups.on_old("updateSubGroup -g patient -r 99");
    groups.admin.await_check("warn", "new: differs from old: consumer group patient is missing");
    groups.admin.await_health();

    add_user(&mut groups.old, "viewer", &["Cluster:DefaultCluster Get"]);
    groups.on_old("updateTopic -t Both --merge -a +message.type=FIFO");
    let expected =
        "user viewer is missing; policy of viewer is missing; topic Both has message.type NORMAL instead of FIFO";
    groups.admin.await_check("fail", expected);
    let login = as_acl_super_user();
    await_problem(&groups.servers.master, "groups");
    drop(login);
    groups.admin.ok("copyMetadata --from old --to new -t Both --overwrite");
    let viewer = Admin::signing(&groups.servers.namesrv, "viewer");
    viewer.await_health();
    viewer.await_check("warn", "not checked: differences between groups: passwords");
    groups.on_new("updateUser -u viewer -p changed-s3cret");
    assert!(!groups.admin.await_check("fail", "user viewer differs in password").contains("s3cret"));
}

#[test]
fn a_topic_that_a_send_has_created_on_one_group_is_named() {
    let groups = TwoGroups::start("doctor-lone-topic", "");
    groups.on_old("updateTopic -t Intended");
    groups.admin.ok("sendMessage -t Accidental -p hello -b old");
    let finding = groups.admin.await_check("warn", "old: has topics that a send seems to have created");
    assert!(finding.ends_with("lacks: Accidental"), "{finding}");
    groups.admin.ok("copyMetadata --from old --to new -t Accidental");
    assert!(groups.admin.checks("warn").iter().all(|line| !line.contains("Accidental")));
}

#[test]
fn commands_fail_while_a_group_is_unseen() {
    let mut groups = TwoGroups::start("groups-unseen", "");
    let admin = &groups.admin;
    admin.ok("updateTopic -t T");
    admin.ok("createUser -u leaver -p leaver-s3cret");
    groups.servers.slave.kill();
    admin.await_check("fail", "has been missing");
    admin.ok("produce -t T accepted");
    for line in
        ["deleteUser -u leaver", "updateSubGroup -g g", "updateTopicPerm -t T -p 6", "export -t T", "lag", "topicList"]
    {
        admin.assert_fails(line, "broker new is missing");
    }
    admin.assert_fails("drain -b old --wait --ignoreUnread", "not compared: broker group new is missing");
    groups.servers.slave.set("brokerName=", "brokerRole=SLAVE\nbrokerId=1\nbrokerName=");
    groups.servers.slave.start();
    admin.await_check("fail", "has no master");
    for line in ["deleteUser -u leaver", "updateTopic -t U"] {
        admin.assert_fails(line, "broker new has no master");
    }
}
