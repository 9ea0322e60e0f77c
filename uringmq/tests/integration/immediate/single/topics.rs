//! Tests runtime changes of the keys for topics, groups and the admission of sends.
use super::{HOUR_MS, Key, TOPIC, fill, start, topic_exists};
use uringmq_kit::{Client, Pull, now_ms, send_ext};
use uringmq_proto::codes::{request, response};

probes! { BROKER:
    broker_permission => "brokerPermission",
    default_queue_count => "defaultTopicQueueNums",
    auto_create_topics => "autoCreateTopicEnable",
    auto_create_groups => "autoCreateSubscriptionGroup",
    auto_create_system_groups => "enableCreateSysGroup",
    mixed_message_type => "enableMixedMessageType",
    validate_system_topics => "validateSystemTopicWhenUpdateTopic",
    clear_retry_topics => "clearRetryTopicWhenDeleteTopic",
    store_replies => "storeReplyMessageEnable",
    accept_sends_from => "startAcceptSendRequestTimeStamp",
}

fn broker_permission(key: &Key) {
    let (_server, mut client) = start(key, "brokerPermission=6");
    fill(&mut client, TOPIC, "", "stored", 1);
    let pull = Pull::at(TOPIC, 0, 0).now();
    assert_eq!(client.pull(&pull).code, response::SUCCESS);
    key.set(&mut client, "2");
    assert_eq!(client.pull(&pull).code, response::NO_PERMISSION);
}

/// The key limits the queue count of an auto-created topic. The test client asks for four queues.
fn default_queue_count(key: &Key) {
    let (_server, mut client) = start(key, "defaultTopicQueueNums=3");
    let queues_of_new = |client: &mut Client, topic: &str| {
        client.sent(topic, 0, "", b"first");
        client.json(request::GET_TOPIC_CONFIG, &[("topic", topic)])["writeQueueNums"].as_i64()
    };
    assert_eq!(queues_of_new(&mut client, "Before"), Some(3));
    key.set(&mut client, "2");
    assert_eq!(queues_of_new(&mut client, "After"), Some(2));
}

/// Probes both directions, because a broker that starts without auto-creation has no default topic.
fn auto_create_topics(key: &Key) {
    let code = |enabled| if enabled { response::SUCCESS } else { response::TOPIC_NOT_EXIST };
    for old in [true, false] {
        let (_server, mut client) = start(key, &format!("autoCreateTopicEnable={old}"));
        assert_eq!(client.send("Before", 0, "", b"first").code, code(old));
        key.set(&mut client, &(!old).to_string());
        assert_eq!(client.send("After", 0, "", b"first").code, code(!old), "after a start with {old}");
    }
}

/// The response code of GET_SUBSCRIPTIONGROUP_CONFIG, which creates the group if that is allowed.
fn look_up_group(client: &mut Client, group: &str) -> i32 {
    client.call(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", group)], b"").code
}

fn auto_create_groups(key: &Key) {
    let (_server, mut client) = start(key, "autoCreateSubscriptionGroup=false");
    assert_eq!(look_up_group(&mut client, "new"), response::SUBSCRIPTION_GROUP_NOT_EXIST);
    key.set(&mut client, "true");
    assert_eq!(look_up_group(&mut client, "new"), response::SUCCESS);
}

fn auto_create_system_groups(key: &Key) {
    let (_server, mut client) = start(key, "autoCreateSubscriptionGroup=false\nenableCreateSysGroup=false");
    assert_eq!(look_up_group(&mut client, "CID_RMQ_SYS_NEW"), response::SUBSCRIPTION_GROUP_NOT_EXIST);
    key.set(&mut client, "true");
    assert_eq!(look_up_group(&mut client, "CID_RMQ_SYS_NEW"), response::SUCCESS);
}

fn mixed_message_type(key: &Key) {
    let (_server, mut client) = start(key, "enableMixedMessageType=false");
    let mixed = br#"{"topicConfigList":[{"topicName":"Mixed","attributes":{"+message.type":"MIXED"}}]}"#;
    let remark = client.call(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], mixed).remark.unwrap_or_default();
    assert!(remark.contains("MIXED") && !topic_exists(&mut client, "Mixed"), "{remark}");
    key.set(&mut client, "true");
    client.ok(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], mixed);
    assert!(topic_exists(&mut client, "Mixed"));
}

fn validate_system_topics(key: &Key) {
    let (_server, mut client) = start(key, "validateSystemTopicWhenUpdateTopic=true");
    assert_eq!(client.try_create_topic("rmq_sys_new", 1).code, response::INVALID_PARAMETER);
    key.set(&mut client, "false");
    assert_eq!(client.try_create_topic("rmq_sys_new", 1).code, response::SUCCESS);
}

fn clear_retry_topics(key: &Key) {
    let (_server, mut client) = start(key, "clearRetryTopicWhenDeleteTopic=true");
    assert_eq!(look_up_group(&mut client, "g"), response::SUCCESS);
    let retry_topic_survives = |client: &mut Client, topic: &str| {
        let retry_topic = format!("%RETRY%g_{topic}");
        client.create_topic(topic, 1);
        client.create_topic(&retry_topic, 1);
        assert_eq!(client.commit("g", topic, 0, 0).code, response::SUCCESS);
        client.delete_topic(topic);
        topic_exists(client, &retry_topic)
    };
    assert!(!retry_topic_survives(&mut client, "Before"));
    key.set(&mut client, "false");
    assert!(retry_topic_survives(&mut client, "After"));
}

fn store_replies(key: &Key) {
    let (_server, mut client) = start(key, "storeReplyMessageEnable=false");
    // The replies name no requester, so each push fails. Storing does not depend on the push.
    client.call(request::SEND_REPLY_MESSAGE_V2, &send_ext(TOPIC, "0", "", "0"), b"before");
    key.set(&mut client, "true");
    client.call(request::SEND_REPLY_MESSAGE_V2, &send_ext(TOPIC, "0", "", "0"), b"after");
    let stored: Vec<_> = client.pull(&Pull::at(TOPIC, 0, 0)).messages.into_iter().map(|m| m.body).collect();
    assert_eq!(stored, [b"after"]);
}

fn accept_sends_from(key: &Key) {
    let (_server, mut client) = start(key, "startAcceptSendRequestTimeStamp=0");
    client.sent(TOPIC, 0, "", b"before");
    let from_ms = now_ms() + HOUR_MS;
    key.set(&mut client, &from_ms.to_string());
    let refused = client.send(TOPIC, 0, "", b"after");
    assert_eq!(
        (refused.code, refused.remark),
        (response::SYSTEM_ERROR, format!("broker unable to service, until {from_ms}"))
    );
}
