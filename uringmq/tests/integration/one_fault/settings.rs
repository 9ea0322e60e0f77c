//! Settings that belong to the group, and the configuration that a change of role keeps.
//!
//! Some keys, such as retention and quorum, are *group settings*: all replicas use one value, whatever their own files
//! say. Otherwise an election could shorten the retention. In several tests the files cap the log at 2 MiB, so a broker
//! that falls back to its file deletes messages.
use crate::common::findings::{await_finding, finding};
use crate::common::group::{Group, NAME_SERVER};
use crate::common::security::SecuritySetup;
use crate::common::state::bodies;
use crate::common::tiering::{self, fill};
use crate::common::tool::{admin, run_admin};
use crate::common::{Node, Pair, Server, test_dir};
use std::fs;
use uringmq_config::properties;
use uringmq_kit::{Client, eventually, props, stays, until, wait_for};
use uringmq_proto::codes::request::{GET_BROKER_CONFIG, UPDATE_BROKER_CONFIG};
use uringmq_proto::codes::response::{FLUSH_SLAVE_TIMEOUT, SUCCESS};

const HOURS: &str = "fileReservedTime";
const CAP: &str = "commitLogBytesMax";
const SMALL_CAP: &str = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=2097152\ncleanResourceInterval=100\n\
    deleteCommitLogFilesInterval=0\ncleanFileForciblyEnable=false";
const SAFE: &str = "allAckInSyncStateSet=true\nminInSyncReplicas=2";
/// Twice the small cap, which `fill` sends as `FILLED` messages.
const FILL_BYTES: u64 = 4_200_000;
const FILLED: usize = 42;

fn value(client: &mut Client, key: &str) -> String {
    let pairs = properties::parse(&client.text(GET_BROKER_CONFIG, &[("withSources", "true")])).unwrap();
    pairs.into_iter().find(|pair| pair.key == key).expect(key).value
}

fn await_value(node: &Node, key: &str, wanted: &str) {
    wait_for(&format!("{key}={wanted}"), || value(&mut node.client(), key) == wanted);
}

#[track_caller]
fn assert_nothing_expires(client: &mut Client) {
    assert!(stays(|| client.log_range().start == 0));
    assert_eq!(client.pull_all("Filler", 0, 0, FILLED).len(), FILLED);
}

#[test]
fn an_elected_slave_has_the_groups_retention_quorum_and_delays() {
    let mut group = Group::start("settings-elected", 1, &format!("{SMALL_CAP}\n{SAFE}\nmessageDelayLevel=1h 2s"));
    group.set_more(&format!("{SMALL_CAP}\nmessageDelayLevel=1s 1s\nmaxMessageSize=200000"));
    group.add();
    group.in_sync(&[1, 2]);
    let mut client = group.client_of_master();
    wait_for("two members", || client.send("Ready", 0, "", b"x").code == SUCCESS);
    client.update_config("commitLogBytesMax=1000000000");
    client.sent("Delayed", 0, &props(&[("DELAY", "1")]), b"an hour");
    fill(&mut client, FILL_BYTES);

    await_finding(group.brokers[0].addr, "acknowledgements", "Fine: ");
    await_finding(group.brokers[1].addr, "acknowledgements", "Warning: the group's settings apply, but its own file");
    let doctor = || run_admin(group.servers[NAME_SERVER].addr, "doctor").stdout;
    let differs = format!("maxMessageSize is \"200000\" at {}, but", group.brokers[1].addr);
    assert!(eventually(|| doctor().contains(&differs)), "{}", doctor());

    group.elect(1);
    let mut client = group.client_of_master();
    assert_eq!(group.master().0, 1);
    let values = [CAP, "allAckInSyncStateSet", "minInSyncReplicas"].map(|key| value(&mut client, key));
    assert_eq!(values, ["1000000000", "true", "2"]);
    let short = props(&[("DELAY", "2")]);
    wait_for("two members", || client.send("Delayed", 0, &short, b"two seconds").code == SUCCESS);
    assert!(eventually(|| bodies(&mut client, "Delayed").contains(&"two seconds".to_owned())));
    assert_eq!(bodies(&mut client, "Delayed"), ["two seconds"]);
    assert_nothing_expires(&mut client);
    group.no_panic();
}

#[test]
fn a_role_change_keeps_the_running_configuration_and_certificates() {
    let setup = SecuritySetup::make(&test_dir("settings-roles-keys"), "keys");
    let _root = Client::log_in(setup.client(None));
    let more = format!("{SMALL_CAP}\nallAckInSyncStateSet=true");
    let group = Group::start_with("settings-roles", 2, &more, &setup.settings);
    group.in_sync(&[1, 2]);
    let files = Vec::from_iter(group.brokers.iter().map(|broker| fs::read_to_string(broker.conf_path()).unwrap()));
    let mut client = group.client_of_master();
    client.update_config("commitLogBytesMax=0\nregionId=changed\nmaxConnections=777");
    fill(&mut client, FILL_BYTES);
    fs::write(group.brokers[0].conf_path(), &files[0]).unwrap();
    fs::write(group.brokers[1].conf_path(), format!("{}\nfileReservedTime=72h\n", files[1])).unwrap();
    fs::write(setup.dir.join("node.key"), "half of a rotation").unwrap();

    for next in [1, 0] {
        group.elect(next);
        client = group.client_of_master();
        assert_eq!(group.master().0, next);
        await_value_after_restart(&group.brokers[1 - next], "brokerRole=SLAVE");
        group.in_sync(&[1, 2]);
        assert_nothing_expires(&mut client);
    }
    assert_eq!(["regionId", "regionId.source"].map(|key| value(&mut client, key)), ["changed", "updateBrokerConfig"]);
    assert_eq!(client.ok(GET_BROKER_CONFIG, &[], b"").remark.unwrap(), "waiting for a restart: maxConnections");
    let descriptors = fs::read_dir(format!("/proc/{}/fd", group.brokers[0].pid())).unwrap().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    assert!(!targets.any(|target| target.to_string_lossy().contains("uringmq-configuration")));
    group.no_panic();
}

#[test]
fn a_new_and_invalid_acl_file_does_not_stop_a_role_change() {
    let home = test_dir("settings-acl-home");
    let files = home.join("conf/acl");
    fs::create_dir_all(&files).unwrap();
    fs::write(files.join("old.yml"), "globalWhiteRemoteAddresses: [127.0.0.1]").unwrap();
    let group = Group::synced("settings-acl", 2, &format!("aclEnable=true\nrocketmqHome={}", home.display()));
    fs::write(files.join("new.yml"), "accounts: [").unwrap();
    fs::remove_file(files.join("old.yml")).unwrap();
    group.elect(1);
    await_value_after_restart(&group.brokers[0], "brokerRole=SLAVE");
    await_value_after_restart(&group.brokers[1], "brokerRole=SYNC_MASTER");
}

/// Waits for a line of the configuration. A change of role closes TLS connections, so any request may fail meanwhile.
fn await_value_after_restart(node: &Node, line: &str) {
    until(line, || {
        let response = Client::try_connect(node.addr)?.try_call(GET_BROKER_CONFIG, &[], b"")?;
        String::from_utf8_lossy(&response.body).contains(line).then_some(())
    });
}

#[test]
fn a_lone_broker_keeps_a_change_with_a_stale_file_and_without_either_copy() {
    let mut server = Server::start("settings-lone", &format!("{SMALL_CAP}\nshards=8"));
    let copies = ["groupSettings.json", "config/groupSettings.json"].map(|name| server.store().join(name));
    let old = fs::read(&copies[0]).unwrap();
    server.client().update_config("commitLogBytesMax=1000000000");
    fill(&mut server.client(), FILL_BYTES);
    server.settings = format!("{SMALL_CAP}\nshards=1");
    let altered = fs::read_to_string(&copies[0]).unwrap().replace("1000000000", "0000000001").into_bytes();
    for content in [Some(old), Some(altered), None] {
        for path in &copies {
            assert!(server.stop().success());
            content.as_ref().map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes)).unwrap();
            server.start_stopped();
            assert_eq!(value(&mut server.client(), CAP), "1000000000");
        }
    }
    assert_nothing_expires(&mut server.client());
    let shown = &admin(server.namesrv, &format!("getBrokerConfig -b {} --sources", server.broker));
    let sources = [CAP, "shards", "regionId"].map(|key| &shown[server.broker.to_string()][format!("{key}.source")]);
    assert_eq!(sources, ["the group, from updateBrokerConfig", "this broker's configuration", "the default"]);

    server.settings += "\ncommitLogBytesMax=3145728";
    server.kill_and_start();
    assert!(eventually(|| server.client().log_range().start > 0), "a lone broker's edit counts at once");
}

#[test]
fn an_edit_that_keeps_less_waits_for_every_member() {
    let mut pair = Pair::start_master("settings-edits", "fileReservedTime=72", "");
    assert!(finding(pair.master.addr, "acknowledgements").starts_with("Fine: this broker has no slave"));
    pair.slave.start();
    await_finding(pair.master.addr, "acknowledgements", "Warning: no message waits for a slave");
    await_finding(pair.slave.addr, "groupSettings", "Fine: ");
    pair.slave.restart_with("Time=72", "Time=168");
    await_value(&pair.master, HOURS, "168");
    await_value(&pair.slave, HOURS, "168");

    assert!(pair.slave.stop().success());
    pair.master.restart_with("Time=72", "Time=24");
    await_finding(pair.master.addr, "groupSettings", &format!("waits for the same edit at {}", pair.slave.addr));
    assert_eq!(value(&mut pair.master.client(), HOURS), "168");
    pair.slave.set("Time=168", "Time=24");
    pair.slave.start();
    await_value(&pair.slave, HOURS, "24");

    let remark =
        pair.slave.client().update_config("fileReservedTime=1\ninSyncReplicas=9\ntieredStoreFileReservedTime=99");
    assert!(remark.contains("this broker is a slave"), "{remark}");
    for node in [&pair.master, &pair.slave] {
        await_value(node, "tieredStoreFileReservedTime", "99");
        assert_eq!([HOURS, "inSyncReplicas"].map(|key| value(&mut node.client(), key)), ["24", "1"]);
    }
    pair.master.client().update_config("fileReservedTime=1\ninSyncReplicas=1");
    await_value(&pair.slave, HOURS, "1");
    await_finding(pair.master.addr, "groupSettings", "Fine: ");
}

#[test]
fn without_its_slave_a_master_promises_no_longer_retention_but_lowers_its_quorum() {
    let mut pair =
        Pair::start("settings-unconfirmed", "", "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=200");
    pair.slave.await_log("installed the master's snapshot");
    pair.slave.kill();
    let mut client = pair.master.client();
    assert_eq!(client.call(UPDATE_BROKER_CONFIG, &[], b"fileReservedTime=168").code, FLUSH_SLAVE_TIMEOUT);
    assert!(client.update_config("fileReservedTime=100").contains("not replicated yet"));
    assert!(client.update_config("inSyncReplicas=4").contains("sends fail"));
    assert!(!client.update_config("inSyncReplicas=1").contains("sends fail"));
    client.sent("T", 0, "", b"one copy");
    pair.slave.start();
    await_value(&pair.slave, HOURS, "100");
}

#[test]
fn weak_acknowledgements_cause_a_warning_and_a_learner_keeps_its_retention() {
    let mut group = Group::start("settings-learner", 1, "allAckInSyncStateSet=false");
    let warning = "an election can lose acknowledged messages";
    assert!(group.brokers[0].log().lines().any(|line| line.contains("WARN") && line.contains(warning)));
    assert!(eventually(|| run_admin(group.servers[NAME_SERVER].addr, "doctor").stdout.contains(warning)));
    group.set_more("allAckInSyncStateSet=false\nasyncLearner=true\nfileReservedTime=9000");
    group.add();
    group.client_of_master().update_config("fileReservedTime=100\ntieredStoreFileReservedTime=100");
    let learner = &mut group.brokers[1];
    await_value(learner, "tieredStoreFileReservedTime", "100");
    assert_eq!(value(&mut learner.client(), HOURS), "9000");
    learner.restart_with("Time=9000", "Time=5");
    assert_eq!(value(&mut learner.client(), HOURS), "5");
}

#[test]
fn a_restore_with_the_deployed_file_keeps_the_tiers_retention() {
    let (mut server, clock, mut client) = tiering::start_with_clock("settings-restore", "");
    let deployed = fs::read(server.conf_path()).unwrap();
    client.update_config("tieredStoreFileReservedTime=8760");
    let sent = tiering::send(&mut client, "T", 0..10);
    tiering::await_snapshot(&mut client);
    server.kill();
    clock.elapse(100 * 3600).unwrap();
    fs::write(server.conf_path(), deployed).unwrap();
    tiering::lose_and_restore(&mut server);
    let mut client = server.client();
    assert_eq!(value(&mut client, "tieredStoreFileReservedTime"), "8760");
    tiering::await_snapshot(&mut client);
    tiering::assert_replays(&mut client, &sent);
}
