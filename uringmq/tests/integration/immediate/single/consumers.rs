//! Tests runtime changes of the keys for consumer registration and consumer offsets.
use super::{Key, TOPIC, fill, start};
use uringmq_kit::{Client, eventually};
use uringmq_proto::body::{self, offset::ConsumerOffsetTable};
use uringmq_proto::codes::{request, response};

probes! { BROKER:
    reject_pull_consumers => "rejectPullConsumerEnable",
    notify_members => "notifyConsumerIdsChangedEnable",
    server_side_reset => "useServerSideResetOffset",
    offset_version_step => "consumerOffsetUpdateVersionStep",
}

/// Sends the heartbeat of a pull consumer.
fn join(client: &mut Client, id: &str, group: &str) {
    let heartbeat = serde_json::json!({
        "clientID": id,
        "consumerDataSet": [{
            "groupName": group,
            "consumeType": "CONSUME_ACTIVELY",
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
        }],
    });
    client.ok(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes());
}

fn reject_pull_consumers(key: &Key) {
    let (_server, mut client) = start(key, "rejectPullConsumerEnable=false");
    let is_registered = |client: &mut Client, group: &str| {
        join(client, "member", group);
        client.call(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", group)], b"").code == response::SUCCESS
    };
    assert!(is_registered(&mut client, "before"));
    key.set(&mut client, "true");
    assert!(!is_registered(&mut client, "after"));
}

fn notify_members(key: &Key) {
    let (server, mut client) = start(key, "notifyConsumerIdsChangedEnable=false");
    let mut member = server.client();
    join(&mut member, "first", "before");
    join(&mut member, "first", "after");
    join(&mut client, "second", "before");
    key.set(&mut client, "true");
    join(&mut client, "second", "after");
    // A notification for the group "before" would arrive first.
    let notification = member.receive().expect("a notification");
    assert_eq!(
        (notification.code, notification.get("consumerGroup")),
        (request::NOTIFY_CONSUMER_IDS_CHANGED, Some("after"))
    );
}

/// A client-side reset needs an online consumer. A server-side reset does not.
fn server_side_reset(key: &Key) {
    let (_server, mut client) = start(key, "useServerSideResetOffset=false");
    fill(&mut client, TOPIC, "", "consumed", 1);
    client.create_group("g");
    assert_eq!(client.commit("g", TOPIC, 0, 1).code, response::SUCCESS);
    let reset = |client: &mut Client| {
        let answer = client.call(
            request::INVOKE_BROKER_TO_RESET_OFFSET,
            &[("topic", TOPIC), ("group", "g"), ("timestamp", "0"), ("isForce", "true")],
            b"",
        );
        (answer.code, client.committed("g", TOPIC, 0))
    };
    assert_eq!(reset(&mut client), (response::CONSUMER_NOT_ONLINE, Some(1)));
    key.set(&mut client, "true");
    assert_eq!(reset(&mut client), (0, Some(0)));
}

/// The data version is raised when the offsets are persisted.
fn offset_version_step(key: &Key) {
    let (server, mut client) = start(key, "consumerOffsetUpdateVersionStep=500\nflushConsumerOffsetInterval=20");
    let version = |client: &mut Client| {
        body::parse::<ConsumerOffsetTable>(&client.ok(request::GET_ALL_CONSUMER_OFFSET, &[], b"").body)
            .expect("offsets")
            .data_version
            .counter
    };
    let commit = |client: &mut Client, group: &str| {
        client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", group)], b"");
        assert_eq!(client.commit(group, TOPIC, 0, 0).code, response::SUCCESS);
        server.await_saved("consumerOffset.json", group);
    };
    let first = version(&mut client);
    commit(&mut client, "before");
    assert_eq!(version(&mut client), first);
    key.set(&mut client, "1");
    commit(&mut client, "after");
    assert!(eventually(|| version(&mut client) > first));
}
