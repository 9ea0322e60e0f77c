//! Topics, groups, committed offsets and pending delayed messages survive both a clean shutdown and kill -9.
use crate::common::files::edit_json;
use crate::common::{End, Server, clock};
use serde_json::json;
use uringmq_kit::{props, texts};
use uringmq_proto::body;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::codes::{request, response};

const SETTINGS: &str =
    "shards=3\nmessageDelayLevel=10m 20m 30m\nflushConsumerOffsetInterval=100\nflushDelayOffsetInterval=100";

fn survives(end: End) {
    // No message is due before the restart, because a kill may repeat a recent delivery.
    let (mut server, clock) = clock::start(&format!("restart-{end:?}"), SETTINGS);
    let mut client = server.client_with_topic("Kept", 3);
    client.create_topic("Gone", 3);
    client.update_group(json!({"groupName": "kept-group", "retryMaxTimes": 7, "consumeBroadcastEnable": false}));
    for queue in 0..3 {
        client.send_many("Kept", queue, "", 100 + queue as usize);
        assert_eq!(client.commit("kept-group", "Kept", queue, 41 + i64::from(queue)).code, response::SUCCESS);
    }
    client.send_many("Gone", 0, "", 5);
    client.delete_topic("Gone");
    for level in ["1", "2", "3"] {
        client.sent("Kept", 0, &props(&[("DELAY", level)]), level.as_bytes());
    }
    for row in ["0:41", "1:42", "2:43"] {
        server.await_saved("consumerOffset.json", row);
    }
    end.apply(&mut server);
    let mut client = server.resume();
    assert_eq!(client.bounds("Kept", 0), (0, 100), "no delayed message is early");
    clock.elapse(1800).expect("the clock moves");
    client.await_end("Kept", 0, 103);
    for queue in 0..3 {
        let count = 100 + queue as usize;
        let mut messages = client.pull_all("Kept", queue, 0, if queue == 0 { 103 } else { count });
        let mut delayed: Vec<_> = messages.split_off(count).into_iter().map(|m| m.body).collect();
        delayed.sort();
        assert_eq!(delayed, if queue == 0 { vec![b"1", b"2", b"3"] } else { vec![] }, "each delayed message once");
        assert_eq!(texts(&messages), (0..count).map(|n| n.to_string()).collect::<Vec<_>>());
        assert_eq!(client.committed("kept-group", "Kept", queue), Some(41 + i64::from(queue)));
    }
    let answer = client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "kept-group")], b"");
    let group: SubscriptionGroupConfig = body::parse(&answer.body).expect("a group");
    assert_eq!((group.retry_max_times, group.consume_broadcast_enable), (7, false));
    assert_eq!(client.bounds("Gone", 0).1, 0, "deleted for good");
    assert!(!server.store().join("consumequeue/Gone").exists(), "its queues are not built again from the log");
    let topics = client.text(request::GET_ALL_TOPIC_CONFIG, &[]);
    assert!(topics.contains("\"Kept\"") && !topics.contains("\"Gone\""), "{topics}");
    server.check_healthy("a restart");
}

#[test]
fn metadata_offsets_and_delayed_messages_survive_a_stop() {
    survives(End::Stopped);
}

#[test]
fn metadata_offsets_and_delayed_messages_survive_kill_9() {
    survives(End::Killed);
}

/// `CLEAN_UNUSED_TOPIC` deletes the queues of topics that are not in `topics.json`. They must not reappear when all
/// queues are rebuilt from the commit log.
#[test]
fn queues_of_unknown_topics_are_cleaned_for_good() {
    let mut server = Server::start("restart-unknown", SETTINGS);
    let mut client = server.client();
    for topic in ["Kept", "Lost"] {
        client.create_topic(topic, 1);
        client.send_many(topic, 0, "", 5);
    }
    assert!(server.stop().success());
    edit_json(&server.table("topics.json"), |topics| {
        assert!(topics["topicConfigTable"].as_object_mut().expect("a table").remove("Lost").is_some());
    });
    server.start_stopped();
    let queues = server.store().join("consumequeue");
    assert!(queues.join("Lost").exists(), "it may be listed again one day");
    server.client().ok(request::CLEAN_UNUSED_TOPIC, &[], b"");
    assert!(!queues.join("Lost").exists());
    server.kill();
    std::fs::remove_dir_all(&queues).expect("the queues");
    server.start_stopped();
    assert!(!queues.join("Lost").exists());
    let mut client = server.client();
    assert_eq!(client.pull_all("Kept", 0, 0, 5).len(), 5);
    client.create_topic("Lost", 1);
    assert_eq!(client.send("Lost", 0, "", b"of the next life").queue_offset, 0);
    server.check_healthy("the cleaning of unknown topics");
}

#[test]
fn a_server_keeps_running_after_sighup() {
    let mut server = Server::start("faults-restart-sighup", "");
    server.signal("HUP");
    server.await_log("ignoring SIGHUP");
    server.check_healthy("SIGHUP");
    assert!(server.stop().success());
}
