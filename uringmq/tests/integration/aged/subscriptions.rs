//! The members of a group share their subscriptions, which count against `memoryLimitBytes`.
use crate::common::Server;
use uringmq_kit::{Client, wait_for};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

const TOPICS: usize = 200;

/// Sends a heartbeat with `TOPICS` subscriptions. As with Java clients, each member has its own versions.
fn join(client: &mut Client, group: &str, member: usize) -> OwnedCommand {
    let subscription =
        |topic| format!(r#"{{"topic":"Topic{topic}","subString":"a","subVersion":{}}}"#, 1 + member + topic);
    let all = Vec::from_iter((0..TOPICS).map(subscription)).join(",");
    let body = format!(
        r#"{{"clientID":"c{member}","consumerDataSet":[{{"groupName":"{group}","subscriptionDataSet":[{all}]}}]}}"#
    );
    client.call(request::HEART_BEAT, &[], body.as_bytes())
}

fn counted_bytes(server: &Server) -> usize {
    server.client().statistic("memory.subscriptionBytes")
}

#[test]
fn members_with_the_same_subscriptions_share_them() {
    const MEMBERS: usize = 1000;
    let server = Server::start("aged-shared", "memoryLimitBytes=67108864\nnotifyConsumerIdsChangedEnable=false");
    let before_kib = server.memory_kib("RssAnon");
    let mut members = Vec::from_iter((0..MEMBERS).map(|_| server.client()));
    for (member, client) in members.iter_mut().enumerate() {
        assert_eq!(join(client, "g", member).code, response::SUCCESS);
    }
    let member_kib = server.memory_kib("RssAnon").saturating_sub(before_kib) / MEMBERS as u64;
    assert!(member_kib < 48, "{member_kib} KiB for each member and its connection");
    let member_bytes = counted_bytes(&server) / MEMBERS;
    assert!((16 * TOPICS..32 * TOPICS).contains(&member_bytes), "{member_bytes}");
}

#[test]
fn subscriptions_beyond_their_share_are_refused_until_others_leave() {
    let server = Server::start("aged-refused", "memoryLimitBytes=33554432\nnotifyConsumerIdsChangedEnable=false");
    let mut client = server.client();
    let mut responses = (0..100).map(|group| join(&mut client, &format!("g{group}"), 0));
    let refusal = responses.find(|it| it.code != response::SUCCESS).expect("a refusal");
    assert_eq!(refusal.code, response::SYSTEM_ERROR);
    assert!(refusal.remark.unwrap().contains("KiB of 4096; raise memoryLimitBytes"));
    assert!((3 << 20..=4 << 20).contains(&counted_bytes(&server)));
    assert_eq!(join(&mut client, "g0", 0).code, response::SUCCESS);
    drop(client);
    wait_for("the memory's release", || counted_bytes(&server) == 0);
    assert_eq!(join(&mut server.client(), "late", 0).code, response::SUCCESS);
}
