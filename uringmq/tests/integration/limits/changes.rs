//! Setting a limit or a shorter `reserve.time` on a topic that has messages: who may, who is asked, and what shows afterwards.
use super::topics::put;
use crate::common::http::{Http, PROM};
use crate::common::keeping::{SETTINGS, consume_to, expire};
use crate::common::security::{add_user, login, secured};
use crate::common::tool::run_admin;
use crate::common::{Server, clock};
use serde_json::json;
use uringmq_kit::{assert_remark, eventually, topic_ext};
use uringmq_proto::codes::{request, response};

#[test]
fn a_lower_limit_or_reserve_needs_the_right_to_delete() {
    let (server, mut root) = secured("limit-rights", "");
    root.create_topic_with("T", "1", "+max.age=7d,+reserve.time=365d");
    add_user(&mut root, "creator", &["Topic:T Create,Get", "Topic:New Create"]);
    add_user(&mut root, "owner", &["Topic:T Create,Delete"]);
    let mut creator = login(server.broker, "creator");
    for changes in ["+max.bytes=1", "+max.age=1d", "+reserve.time=30", "+reserve.time=-1", "-reserve.time"] {
        let denial =
            creator.call(request::UPDATE_AND_CREATE_TOPIC, &topic_ext("T", "1", &[("attributes", changes)]), b"");
        assert_remark(&denial, response::NO_PERMISSION, "needs Delete");
    }
    let listed = json!({"topicName": "T", "readQueueNums": 1, "writeQueueNums": 1, "attributes": {"+max.bytes": "1"}});
    let list = json!({"topicConfigList": [listed]}).to_string();
    let denial = creator.call(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], list.as_bytes());
    assert_remark(&denial, response::NO_PERMISSION, "needs Delete");

    for (topic, changes) in
        [("T", "+max.age=7d"), ("T", "+max.age=8d,+reserve.time=400d"), ("T", "-max.age"), ("New", "+max.bytes=1")]
    {
        creator.create_topic_with(topic, "1", changes);
    }
    login(server.broker, "owner").create_topic_with("T", "1", "+max.bytes=1");
}

#[test]
fn a_shorter_reserve_is_confirmed_only_if_kept_messages_are_older() {
    let (server, clock) = clock::start("reserve-confirmed", &format!("{SETTINGS}\nchannelExpiredTimeout=360000000"));
    let mut client = server.client_with_topic("Filler", 1);
    client.create_topic_with("T", "1", "+reserve.time=365d");
    server.namesrv_client().await_route("T");
    client.send_many("T", 0, "", 3);
    expire(&mut client);
    clock.elapse(2 * 3600).unwrap();
    server.await_registration();
    let update = |flags: &str| run_admin(server.namesrv, &format!("updateTopic -t T -b {} {flags}", server.broker));
    for flags in ["-a reserve.time=1", "-a reserve.time=-1", "-a=-reserve.time"] {
        let refused = update(flags);
        refused.fails_with("--yes confirms it");
        assert!(refused.said().contains("up to 3 messages"), "{refused:?}");
    }
    update("-a reserve.time=30d").succeeds();
    assert_eq!(client.bounds("T", 0), (0, 3));
}

#[test]
fn a_limit_that_drops_at_once_is_confirmed_first_and_then_logged_and_counted() {
    let (server, mut client) = Server::start("limit-confirmed", &format!("{PROM}shards=2")).with_topic("T", 1);
    server.namesrv_client().await_route("T");
    let all = ["a", "b", "c", "d"].map(|body| put(&mut client, "T", 0, body));
    consume_to(&mut client, "g", "T", 1);
    let update = |flags: &str| run_admin(server.namesrv, &format!("updateTopic {flags}"));
    update("-t T -a max.bytes=1GiB,max.age=1d").succeeds();
    update("-t New -a max.bytes=10").succeeds();
    let only_one = format!("-t T -a max.bytes={}", all[0].record_bytes);
    let refused = update(&only_one);
    refused.fails_with("--yes confirms it");
    assert!(refused.said().contains("up to 3 messages"), "{refused:?}");
    assert_eq!(client.json(request::GET_TOPIC_CONFIG, &[("topic", "T")])["attributes"]["max.bytes"], "1GiB");

    update(&format!("{only_one} --yes")).succeeds();
    server.await_log("a topic's limit dropped messages");
    assert_eq!(client.bounds("T", 0), (3, 4));
    let counted = || Http::of(&server).metric("uringmq_consumer_expired_messages_total", &[("consumer_group", "g")]);
    assert!(eventually(|| counted() == Some(2.0)), "{:?}", counted());
}
