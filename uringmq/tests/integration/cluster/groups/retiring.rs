//! `copyMetadata`, and `drain` with the commands that it names.
//!
//! `drain` stops the sends to a group, and lists *obstacles*: what would be lost if the group were stopped now. Each
//! has a remedy, a command that copies it. The tests retire the group `old` in favour of `new`.
use super::TwoGroups;
use crate::common::routes::name_server;
use crate::common::security::{add_user, login};
use crate::common::state::json_of;
use crate::common::tool;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uringmq_kit::{Client, eventually, free_port, props};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response;

const COPY: &str = "copyMetadata --from old --to new";
const CREATE_STATE: &str = "updateTopic -t State -r 1 -w 1 -a +cleanup.policy=COMPACTION";

/// Sets a key of the topic `State`. An empty value is a tombstone.
fn put(client: &mut Client, key: &str, value: &str) {
    assert_eq!(client.send_batch("State", 0, &[(value.as_bytes(), &props(&[("KEYS", key)]))]).code, response::SUCCESS);
}

fn state(client: &mut Client) -> BTreeMap<String, String> {
    let messages = client.stored_messages("State", 0).into_iter();
    messages.map(|it| (it.prop("KEYS").unwrap().to_owned(), String::from_utf8(it.body).unwrap())).collect()
}

fn obstacles(groups: &TwoGroups) -> Vec<Value> {
    let status = groups.admin.ok("drain -b old --ignoreUnread --ignoreHistory");
    let obstacles = status["obstacles"].as_array().unwrap().clone();
    assert_eq!(status["safeToStop"], obstacles.is_empty());
    obstacles
}

#[test]
fn drain_names_all_that_only_its_group_has_and_its_commands_settle_it() {
    let mut groups = TwoGroups::start("groups-retire", "");
    for line in [
        "updateTopic -t Only -r 1 -w 1",
        "updateTopic -t Fifo -a +message.type=FIFO",
        "updateTopic -t NoQueues",
        "updateTopic -t Ordered -r 2 -w 2 -o true",
        "updateSubGroup -g ordered -o true",
        "updateBrokerConfig -k fileReservedTime -v 500",
        CREATE_STATE,
    ] {
        groups.on_old(line);
    }
    for line in ["updateTopic -t Fifo -a +reserve.time=5", "updateTopic -t State", "updateSubGroup -g ordered"] {
        groups.on_new(line);
    }
    groups.new.create_topic("NoQueues", 0);
    add_user(&mut groups.old, "app", &["Topic:Only Pub"]);
    add_user(&mut groups.old, "both", &["Topic:Only Pub"]);
    add_user(&mut groups.new, "both", &["Topic:Fifo Pub"]);
    put(&mut groups.old, "key", "value");
    groups.old.commit("ordered", "Only", 0, 0);
    let ban = [("group", "ordered"), ("topic", "Fifo"), ("readable", "false")];
    groups.old.ok(UPDATE_AND_GET_GROUP_FORBIDDEN, &ban, b"");
    let mode = json!({"topic": "Only", "consumerGroup": "ordered", "mode": "POP"});
    groups.old.ok(SET_MESSAGE_REQUEST_MODE, &[], mode.to_string().as_bytes());

    let found = obstacles(&groups);
    for cause in [
        "topic Only is missing",
        "message.type NORMAL instead of FIFO",
        "cleanup.policy DELETE instead of COMPACTION",
        "consumeMessageOrderly false instead of true",
        "writeQueueNums 0 instead of 8",
        "user app is missing",
        "policy of both differs",
        "read ban Fifo@ordered",
        "request mode Only@ordered",
        "start offset Only@ordered",
        "setting fileReservedTime",
        "ordered topic Ordered",
        "State whose newest value is only here: 1",
    ] {
        assert!(json!(found).to_string().contains(cause), "{cause}: {found:#?}");
    }
    groups.admin.assert_fails("drain -b old --wait --ignoreUnread", "stopping is not safe");
    groups.admin.ok(&format!("{COPY} -t State,Only,Ordered --overwrite --recreate --withState --dry-run"));
    assert_eq!(obstacles(&groups), found);
    let outputs = Vec::from_iter(found.iter().map(|it| groups.admin.follow(it["remedy"].as_str().unwrap())));
    assert_eq!(json!(obstacles(&groups)), json!([]), "{outputs:#?}");
    let left = groups.admin.ok("drain -b old --ignoreUnread")["obstacles"].to_string();
    assert!(left.contains("keeps the history of Fifo") && !left.contains("AUDIT"), "{left}");

    groups.servers.master.stop();
    groups.admin.await_check("fail", "has been missing");
    groups.admin.ok("forgetBroker -b old");
    groups.admin.await_health();
    assert_eq!(json!(state(&mut groups.new)), json!({"key": "value"}));
    let fifo = json_of(&groups.new.ok(GET_TOPIC_CONFIG, &[("topic", "Fifo")], b""));
    assert_eq!(fifo["attributes"], json!({"message.type": "FIFO"}));
    assert_eq!(groups.admin.ok("getConsumerConfig -g ordered")[0]["config"]["consumeMessageOrderly"], true);
    assert_eq!(groups.new.stored_offset("ordered", "Only", 0), Some(0));
    login(groups.servers.slave.addr, "app").sent("Only", 0, "", b"allowed");
    assert_ne!(login(groups.servers.slave.addr, "both").send("Fifo", 0, "", b"denied").code, response::SUCCESS);
    let order = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "Ordered")];
    assert_eq!(groups.servers.namesrv.client().ok(GET_KV_CONFIG, &order, b"").get("value"), Some("new:2"));
}

#[test]
fn drain_reads_the_ordered_topics_of_every_name_server() {
    let groups = TwoGroups::start("groups-order", "");
    groups.admin.ok("updateTopic -t Ordered");
    let second = name_server(&groups.servers.namesrv.dir, "second", [127, 0, 0, 1], free_port()).started();
    let list = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "Ordered"), ("value", "old:8")];
    second.client().ok(PUT_KV_CONFIG, &list, b"");
    let line = format!("admin drain -b old -n {};{} {}", groups.admin.namesrv, second.addr, groups.admin.flags);
    let ran = tool::run(&line);
    assert!(ran.stdout.contains("ordered topic Ordered"), "{ran:?}");
}

#[test]
fn drain_and_doctor_fail_while_no_other_group_takes_sends() {
    let mut groups = TwoGroups::start("groups-closed", "");
    groups.on_old("updateTopic -t Only");
    groups.admin.ok("drain -b old");
    groups.admin.await_check("fail", "old: no group takes sends to its topics Only");
    groups.admin.ok(&format!("{COPY} -t Only"));
    let permit = |bits| format!("updateBrokerConfig -b {} -k brokerPermission -v {bits}", groups.servers.slave.addr);
    for (close, reopen) in [
        ("wipeWritePerm -b new", "addWritePerm -b new"),
        ("drain -b new", "drain -b new --undo"),
        (permit(4).as_str(), permit(6).as_str()),
    ] {
        groups.admin.ok(close);
        groups.admin.assert_fails("drain -b old --wait", "new has no write permission");
        groups.admin.await_check("fail", "no broker group takes sends");
        groups.admin.ok(reopen);
        groups.admin.await_health();
        assert_eq!(json!(obstacles(&groups)), json!([]));
    }
    groups.servers.slave.stop();
    groups.servers.slave.set("brokerName=", "brokerRole=SYNC_MASTER\nbrokerName=");
    groups.servers.slave.start();
    groups.on_new("updateBrokerConfig -k totalReplicas -v 2");
    groups.on_new("updateBrokerConfig -k inSyncReplicas -v 2");
    assert!(eventually(|| json!(obstacles(&groups)).to_string().contains("new has 1 of 2 replicas in sync")));
}

#[test]
fn a_copy_changes_only_what_it_is_told_to() {
    let mut groups = TwoGroups::start("groups-copy", "");
    groups.on_old("updateTopic -t Chosen -r 1 -w 1");
    groups.on_old("updateTopic -t Other -a +message.type=FIFO");
    let refusal = "moves message groups of Other, so it needs --moveKeys";
    groups.admin.assert_fails(&format!("{COPY} --allTopics"), refusal);
    assert!(groups.admin.run(&format!("{COPY} -t Other --dry-run")).stderr.contains(refusal));
    groups.on_old("updateSubGroup -g g -r 3");
    groups.on_new("updateSubGroup -g g -r 5");
    groups.admin.assert_fails(&format!("{COPY} -t Typo"), "old has no topic Typo");
    groups.admin.assert_fails("copyMetadata --from old --to typo", "broker typo does not exist");
    groups.admin.assert_fails(&format!("{COPY} -t Chosen --withState"), "drain it first");
    for _ in 0..2 {
        groups.admin.assert_fails(&format!("{COPY} -t Chosen"), "retryMaxTimes 5 instead of 3");
    }
    let codes = ["Chosen", "Other"].map(|topic| groups.new.call(GET_TOPIC_CONFIG, &[("topic", topic)], b"").code);
    assert_eq!(codes, [response::SUCCESS, response::TOPIC_NOT_EXIST]);
    groups.admin.ok(&format!("{COPY} --overwrite"));
    // Each group's own user may have another password.
    groups.servers.slave.stop();
    groups.servers.slave.set("inner-s3cret", "another-s3cret");
    groups.servers.slave.start();
    groups.admin.await_health();
    assert_eq!(groups.admin.ok(&format!("{COPY} -t Chosen")), json!([]));
}

#[test]
fn the_newest_value_of_each_key_survives_a_copy_beside_a_producer() {
    let mut groups = TwoGroups::start("groups-state", "");
    groups.admin.ok(CREATE_STATE);
    put(&mut groups.new, "replaced", "stale");
    put(&mut groups.new, "deleted", "stale");
    let raced = Vec::from_iter((0..100).map(|number| format!("raced{number}")));
    for key in &raced {
        put(&mut groups.old, key, "stale");
    }
    for (key, value) in [("replaced", "right"), ("deleted", ""), ("kept", "stale"), ("kept", "right"), ("gone", "")] {
        put(&mut groups.old, key, value);
    }
    assert!(json!(obstacles(&groups)).to_string().contains("only here: 103"));
    let line = format!("{COPY} -t State --withState");
    std::thread::scope(|scope| {
        let copy = scope.spawn(|| groups.admin.ok(&line));
        // Begin with the first copy, and write the keys in the same order.
        while groups.new.bounds("State", 0).1 == 2 && !copy.is_finished() {}
        for key in &raced {
            put(&mut groups.new, key, "right");
        }
    });
    assert_eq!(json!(obstacles(&groups)), json!([]));
    assert_eq!(groups.admin.ok(&line), json!([]));
    let mut state = state(&mut groups.new);
    assert_eq!(state.remove("deleted").as_deref(), Some(""));
    assert!(state.len() == 102 && state.values().all(|value| value == "right"), "{state:?}");
}
