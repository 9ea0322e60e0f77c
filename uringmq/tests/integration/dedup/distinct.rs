//! Sends with the name and the body of a stored message, which differ in their user, their kind or their queue.
//! [`super`] defines the terms.
use super::recovery::{LAMP, cause_lists};
use super::*;
use crate::common::grpc::{Grpc, ON, message, port_of};
use crate::common::security::{add_user, login, secured};
use serde_json::json;
use uringmq_kit::{send_field, topic_ext};
use uringmq_security::Transport;
use uringmq_security::signature::Credentials;

#[test]
fn a_message_of_another_user_is_stored_over_both_protocols() {
    let (server, root) = secured("dedup-users", ON);
    let mut root = with_topic(root);
    let users = ["alice", "bob"];
    for user in users {
        add_user(&mut root, user, &["Topic:T Pub,Sub"]);
        let mut client = login(server.broker, user);
        for properties in [LAMP, &[(UNIQ_KEY, "A")]] {
            let first = stored(&mut client, properties, "x");
            resent(&mut client, properties, "x", &first);
        }
    }
    let [alices, bobs] = users.map(|user| {
        let credentials = Credentials::new(user, &format!("{user}-s3cret"));
        let grpc = Grpc::through(port_of(&server), &Transport::for_client(Some(credentials), true).unwrap());
        grpc.await_route(TOPIC, 2);
        let [first, second] = [(); 2].map(|()| {
            let mut keyed = message(TOPIC, "x", |_| {});
            keyed.user_properties.insert(DEDUP_KEY.to_owned(), "k".to_owned());
            grpc.send(&keyed).message_id
        });
        assert_eq!(first, second);
        first
    });
    assert_ne!(alices, bobs);
}

#[test]
fn a_key_does_not_match_across_kinds_message_groups_or_compacted_keys() {
    let (_server, mut client) = start("kinds", "");
    for delay in [(prop::TIMER_DELAY_SEC, "600"), (prop::DELAY, "18")] {
        stored(&mut client, &[LAMP[0], delay], "x");
        stored(&mut client, LAMP, "x");
    }
    for group in ["1", "2"] {
        stored(&mut client, &[LAMP[0], (prop::SHARDING_KEY, group)], "x");
    }
    client.delete_topic(TOPIC);
    client.create_topic_with(TOPIC, "2", &format!("{WINDOW},+cleanup.policy=COMPACTION"));
    for keys in ["a", "b"] {
        let first = stored(&mut client, &[LAMP[0], (prop::KEYS, keys)], "x");
        resent(&mut client, &[LAMP[0], (prop::KEYS, keys)], "x", &first);
    }
}

#[test]
fn a_blank_key_is_no_key() {
    let (_server, mut client) = start("blank-key", "");
    for id in ["A", "B"] {
        stored(&mut client, &[(UNIQ_KEY, id), (DEDUP_KEY, " ")], "x");
    }
}

#[test]
fn a_message_with_a_key_is_also_the_latest_with_its_id() {
    let (mut server, mut client) = start("key-and-id", "");
    let on_off = |client: &mut Client, id| {
        stored(client, &[(UNIQ_KEY, id)], "on");
        stored(client, &[(UNIQ_KEY, id), (DEDUP_KEY, id)], "off");
    };
    on_off(&mut client, "listed");
    cause_lists(&mut client, 0);
    on_off(&mut client, "scanned");
    client = server.kill_and_start();
    on_off(&mut client, "running");
    for id in ["listed", "scanned", "running"] {
        stored(&mut client, &[(UNIQ_KEY, id)], "on");
    }
}

fn set_queues(client: &mut Client, code: i32, readable: &str, body: &str) {
    let fields = topic_ext(TOPIC, "2", &[("readQueueNums", readable), ("attributes", WINDOW)]);
    client.ok(code, &fields, body.as_bytes());
}

#[test]
fn a_resend_is_stored_if_only_its_queue_is_readable() {
    let (_server, mut client) = start("unread-queue", "");
    assert!(!is_duplicate(&try_send(&mut client, &[(send_field::QUEUE_ID, "1")], LAMP, "x")));
    set_queues(&mut client, request::UPDATE_AND_CREATE_TOPIC, "1", "");
    assert!(is_duplicate(&try_send(&mut client, &[(send_field::QUEUE_ID, "1")], LAMP, "x")));
    stored(&mut client, LAMP, "x");
}

#[test]
fn a_resend_gets_the_logical_position_after_that_queue_has_moved() {
    let (_server, mut client) = start("moved-queue", "brokerName=here");
    let part = |broker: &str, generation: i32, queue: i32, from: i64, end: i64| json!({"bname": broker, "gen": generation, "queueId": queue, "logicOffset": from, "startOffset": 0, "endOffset": end});
    let map = |client: &mut Client, epoch: i32, parts: serde_json::Value| {
        let queues = json!({"0": parts, "1": [part("here", 0, 0, 0, -1)]});
        let mapping =
            json!({"topic": TOPIC, "bname": "here", "epoch": epoch, "totalQueues": 2, "hostedQueues": queues});
        set_queues(client, request::UPDATE_AND_CREATE_STATIC_TOPIC, "2", &mapping.to_string());
    };
    map(&mut client, 1, json!([part("here", 0, 1, 100, -1)]));
    let first = stored(&mut client, LAMP, "x");
    assert_eq!(first.get("queueOffset"), Some("100"));
    map(&mut client, 2, json!([part("here", 0, 1, 100, 1), part("there", 1, 0, 1000, -1)]));
    resent(&mut client, LAMP, "x", &first);
}
