//! A workload that creates, changes and deletes rows of every replicated table, and the checks of its outcome.
use crate::common::Node;
use crate::common::security::{add_user, login, signing};
use crate::common::state::{GroupQueue, assert_success, bodies, count_in_log, json_of, queue_count};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use uringmq_kit::{Client, eventually, topic_ext};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response::{FLUSH_SLAVE_TIMEOUT, SUCCESS};
use uringmq_proto::command::OwnedCommand;

/// After `establish`, this queue has five messages and the consumer offset 2.
pub(crate) const READERS: GroupQueue<'_> = GroupQueue { group: "readers", topic: "Kept", queue: 0 };
const NEW_PASSWORD: &str = "changed-s3cret";

#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Established,
    Changed,
}

fn call(client: &mut Client, code: i32, fields: &[(&str, &str)], body: Value) -> OwnedCommand {
    client.call(code, fields, body.to_string().as_bytes())
}

pub(crate) fn set_group(client: &mut Client, group: &str, retries: i32) -> OwnedCommand {
    call(client, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], json!({"groupName": group, "retryMaxTimes": retries}))
}

pub(crate) fn set_mode(client: &mut Client, group: &str, mode: &str) -> OwnedCommand {
    call(client, SET_MESSAGE_REQUEST_MODE, &[], json!({"topic": "Kept", "consumerGroup": group, "mode": mode}))
}

pub(crate) fn set_readable(client: &mut Client, topic: &str, readable: &str) -> OwnedCommand {
    client.call(UPDATE_AND_GET_GROUP_FORBIDDEN, &[("group", "readers"), ("topic", topic), ("readable", readable)], b"")
}

pub(crate) fn rewind(client: &mut Client, group: &str) -> OwnedCommand {
    let fields = [("topic", "Kept"), ("group", group), ("timestamp", "0"), ("isForce", "true")];
    client.call(INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"")
}

pub(crate) fn delete_topic(client: &mut Client, topic: &str) -> OwnedCommand {
    client.call(DELETE_TOPIC_IN_BROKER, &[("topic", topic)], b"")
}

pub(crate) fn delete_group(client: &mut Client, group: &str) -> OwnedCommand {
    client.call(DELETE_SUBSCRIPTIONGROUP, &[("groupName", group), ("cleanOffset", "true")], b"")
}

pub(crate) fn delete_user(client: &mut Client, user: &str) -> OwnedCommand {
    client.call(AUTH_DELETE_USER, &[("username", user)], b"")
}

/// Creates a static topic whose only queue starts at the logical offset 100.
fn map_topic(client: &mut Client, topic: &str) -> OwnedCommand {
    let config = client.text(GET_BROKER_CONFIG, &[]);
    let broker = config.lines().find_map(|line| line.strip_prefix("brokerName=")).expect("the broker's name");
    let item = json!({"bname": broker, "gen": 0, "queueId": 1, "logicOffset": 100, "startOffset": 0, "endOffset": -1});
    let mapping = json!({
        "bname": broker, "topic": topic, "scope": "__global__", "epoch": 1, "totalQueues": 1, "hostedQueues": {"0": [item]}
    });
    call(client, UPDATE_AND_CREATE_STATIC_TOPIC, &topic_ext(topic, "2", &[]), mapping)
}

/// Creates the metadata and messages of [`Stage::Established`].
pub(crate) fn establish(client: &mut Client) {
    for (topic, messages) in [("Kept", 5), ("Resized", 0), ("Deleted", 2), ("Recreated", 3)] {
        client.create_topic(topic, 1);
        client.send_many(topic, 0, "", messages);
    }
    for group in ["readers", "rewound", "deleted", "test-group"] {
        assert_success(group, set_group(client, group, 3));
        for topic in ["Kept", "Deleted", "Recreated"] {
            assert_success(topic, client.commit(group, topic, 0, 2));
        }
    }
    assert_success("a mapping", map_topic(client, "OldStatic"));
    assert_success("a mode", set_mode(client, "rewound", "POP"));
    assert_success("a forbidden topic", set_readable(client, "Resized", "false"));
    for user in ["deleted", "rekeyed", "disabled", "demoted"] {
        add_user(client, user, &["Topic:Kept Get"]);
    }
}

/// Applies the changes that lead to [`Stage::Changed`]. `check` gets the response to each change.
pub(crate) fn change(client: &mut Client, check: fn(&str, OwnedCommand)) {
    check("commit", READERS.commit(client, 4));
    check("reset", rewind(client, "rewound"));
    check("create a group", set_group(client, "created", 5));
    let clone = [("srcGroup", "readers"), ("destGroup", "created"), ("topic", "Kept"), ("offline", "true")];
    check("clone offsets", client.call(CLONE_GROUP_OFFSET, &clone, b""));
    check("change a group", set_group(client, "readers", 7));
    check("delete a group", delete_group(client, "deleted"));
    check("set a mode", set_mode(client, "readers", "POP"));
    check("change a mode", set_mode(client, "rewound", "PULL"));
    check("allow a topic", set_readable(client, "Resized", "true"));
    check("forbid a topic", set_readable(client, "OldStatic", "false"));

    let user = json!({"username": "created", "password": "created-s3cret", "userType": "Normal"});
    check("create a user", call(client, AUTH_CREATE_USER, &[("username", "created")], user));
    let entry = json!({"resource": "Topic:Kept", "actions": ["Get"], "decision": "Allow"});
    let policy = json!({"subject": "User:created", "policies": [{"entries": [entry]}]});
    check("create a policy", call(client, AUTH_CREATE_ACL, &[("subject", "User:created")], policy));
    for (user, body) in [("rekeyed", json!({"password": NEW_PASSWORD})), ("disabled", json!({"userStatus": "disable"}))]
    {
        check("change a user", call(client, AUTH_UPDATE_USER, &[("username", user)], body));
    }
    check("delete a policy", client.call(AUTH_DELETE_ACL, &[("subject", "User:demoted")], b""));

    check("map a topic", map_topic(client, "NewStatic"));
    check("create a topic", client.try_create_topic("Created", 2));
    check("change a topic", client.try_create_topic("Resized", 3));
    check("delete a topic", delete_topic(client, "Deleted"));
    check("delete a topic", delete_topic(client, "Recreated"));
    check("recreate a topic", client.try_create_topic("Recreated", 1));
    for topic in ["Created", "Recreated", "AutoCreated"] {
        let sent = client.send(topic, 0, "", b"new");
        assert!(matches!(sent.code, SUCCESS | FLUSH_SLAVE_TIMEOUT) || sent.is_unconfirmed(), "{topic}: {sent:?}");
    }
    // A first commit above 0 would be treated as a stale offset of the deleted topic.
    (0..2).for_each(|offset| check("commit to a recreated topic", client.commit("rewound", "Recreated", 0, offset)));
    check("delete a user", delete_user(client, "deleted"));
}

pub(crate) fn is_admitted(mut user: Client) -> bool {
    queue_count(&mut user, "Kept").is_some()
}

/// Lists how a broker's state differs from `stage`. Each row below has the expected values for both stages.
fn differences(broker: &Node, stage: Stage) -> Vec<String> {
    let (client, mut found) = (&mut broker.client(), Vec::new());
    let mut compare = |what: String, actual: Value, stages: Value| {
        let expected = &stages[stage as usize];
        if actual != *expected {
            found.push(format!("{what}: {actual}, expected {expected}"));
        }
    };
    for (topic, queues, messages) in [
        ("Created", json!([null, 2]), json!(["", "new"])),
        ("AutoCreated", json!([null, 4]), json!(["", "new"])),
        ("Resized", json!([1, 3]), json!(["", ""])),
        ("Deleted", json!([1, null]), json!(["0 1", ""])),
        ("Recreated", json!([1, 1]), json!(["0 1 2", "new"])),
    ] {
        compare(format!("queues of {topic}"), queue_count(client, topic).into(), queues);
        compare(format!("messages of {topic}"), bodies(client, topic).join(" ").into(), messages);
    }
    for (topic, stages) in [("OldStatic", json!([100, 100])), ("NewStatic", json!([null, 100]))] {
        let config = json_of(&client.call(GET_TOPIC_CONFIG, &[("topic", topic), ("lo", "true")], b""));
        let start = &config["mappingDetail"]["hostedQueues"]["0"][0]["logicOffset"];
        compare(format!("mapping of {topic}"), start.clone(), stages);
    }
    let groups = json_of(&client.ok(GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[], b""));
    for (group, stages) in [("created", json!([null, 5])), ("readers", json!([3, 7])), ("deleted", json!([3, null]))] {
        compare(format!("group {group}"), groups["subscriptionGroupTable"][group]["retryMaxTimes"].clone(), stages);
    }
    for (topic, stages) in [("Resized", json!([true, false])), ("OldStatic", json!([false, true]))] {
        let is_forbidden = groups["forbiddenTable"]["readers"][topic].as_i64().is_some_and(|bits| bits != 0);
        compare(format!("{topic} is forbidden"), is_forbidden.into(), stages);
    }
    let modes = json_of(&client.ok(GET_ALL_MESSAGE_REQUEST_MODE, &[], b""));
    for (group, stages) in [("readers", json!([null, "POP"])), ("rewound", json!(["POP", "PULL"]))] {
        compare(format!("mode of {group}"), modes["messageRequestModeMap"]["Kept"][group]["mode"].clone(), stages);
    }
    let offsets = json_of(&client.ok(GET_ALL_CONSUMER_OFFSET, &[], b""));
    for (key, stages) in [
        ("Kept@readers", json!([2, 4])),
        ("Kept@rewound", json!([2, 0])),
        ("Kept@created", json!([null, 4])),
        ("Kept@deleted", json!([2, null])),
        ("Deleted@readers", json!([2, null])),
        ("Recreated@readers", json!([2, null])),
        ("Recreated@rewound", json!([2, 1])),
    ] {
        compare(format!("offset of {key}"), offsets["offsetTable"][key]["0"].clone(), stages);
    }
    for user in ["created", "deleted", "rekeyed", "disabled", "demoted"] {
        let stages = json!([user != "created", user == "created"]);
        compare(format!("user {user} is admitted"), is_admitted(login(broker.addr, user)).into(), stages);
    }
    let rekeyed = signing(broker.addr, "rekeyed", NEW_PASSWORD);
    compare("the new password works".into(), is_admitted(rekeyed).into(), json!([false, true]));
    found
}

/// Checks the state without waiting, because a master must have all state before its first response.
#[track_caller]
pub(crate) fn assert_at_master(master: &Node, stage: Stage) {
    let found = differences(master, stage);
    assert!(found.is_empty(), "{found:#?}");
}

/// Polls for the state, because a slave applies state log records shortly after it has acknowledged them.
#[track_caller]
pub(crate) fn await_at_slave(slave: &Node, stage: Stage) {
    assert!(eventually(|| differences(slave, stage).is_empty()), "{:#?}", differences(slave, stage));
}

pub(crate) fn assert_no_password_in_log(broker: &Node) {
    assert!(count_in_log(broker, "Kept") > 0, "the search finds nothing at all");
    // All passwords end alike. In Base64, one of three alignments of that ending would appear.
    let encoded = ["-s3cre", "s3cret", "d-s3cr"].map(|part| BASE64_STANDARD.encode(part));
    for text in encoded.iter().map(String::as_str).chain(["s3cret"]) {
        assert_eq!(count_in_log(broker, text), 0, "{text}");
    }
}
