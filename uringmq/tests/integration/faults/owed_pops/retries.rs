//! Retries reach only their own group and topic, even after the group switches between pull, POP and ordered POP.
//!
//! `fill` creates a topic with these bodies. `take` pops an exact number of messages. `fail` pops messages and lets
//! them become retries. `ordered(id)` is an ordered pop with a new attempt id. The last two arguments of `send_back`
//! are the delay level and the limit of retries. Level -1 makes a dead letter.
//!
//! A POP retry topic is named `%RETRY%GROUP_TOPIC`, and that of a pulling group `%RETRY%GROUP`. Names may contain `_`,
//! so several groups can share one retry topic.
use super::{NOTHING, SETTINGS, fail, fill, ordered, pop, start, take};
use crate::common::Server;
use crate::common::http::{CSRF_HEADER, Http, log_in};
use crate::common::tool::run_admin;
use serde_json::json;
use uringmq_kit::{Client, Message, Pull, eventually, stays};
use uringmq_proto::body::stats::ConsumeStats;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;

fn pull(client: &mut Client, topic: &str, group: &str) -> Vec<Message> {
    client.pull(&Pull { group, ..Pull::at(topic, 0, 0).now() }).messages
}

#[test]
fn groups_whose_retry_topics_have_one_name_get_only_their_own_retries() {
    let server = Server::start("owed-names", SETTINGS);
    let mut client = server.client();
    fill(&mut client, "eu_orders", &["for shop"]);
    fail(&mut client, "eu_orders", "shop", 1);
    assert_eq!(client.bounds("%RETRY%shop_eu_orders", 0), (0, 1), "the name that an Apache broker reads");
    client.create_topic("orders", 1);
    assert_eq!(client.pop(&pop("orders", "shop_eu")).bodies(), NOTHING);
    assert_eq!(pull(&mut client, "%RETRY%shop_eu_orders", "shop_eu_orders").len(), 0);

    fill(&mut client, "orders", &["for shop_eu"]);
    fail(&mut client, "orders", "shop_eu", 1);
    fill(&mut client, "pulled", &["for shop_eu_orders"]);
    let pulled = pull(&mut client, "pulled", "shop_eu_orders");
    client.send_back(&pulled[0], "shop_eu_orders", "1", "16");
    assert!(eventually(|| client.bounds("%RETRY%shop_eu_orders", 0).1 == 2));
    assert_eq!(client.pop(&pop("orders", "shop_eu")).bodies(), ["for shop_eu"]);
    let retried = pull(&mut client, "%RETRY%shop_eu_orders", "shop_eu_orders");
    assert_eq!(Vec::from_iter(retried.iter().map(|message| &message.body)), [b"for shop_eu_orders"]);
    client.delete_topic("orders");
    assert_eq!(client.pop(&pop("eu_orders", "shop")).bodies(), ["for shop"]);
}

#[test]
fn a_retry_of_another_group_is_neither_lag_nor_delivered_after_that_group_is_deleted() {
    const SHARED: &str = "%RETRY%shop_eu";
    let lag = |client: &mut Client, group| {
        let body = client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", group), ("topic", SHARED)], b"").body;
        let stats: ConsumeStats = fastjson::from_slice(&body).unwrap();
        stats.offset_table.values().map(|row| row.broker_offset - row.consumer_offset).sum::<i64>()
    };
    for (deleted, kept) in [("shop", "shop_eu"), ("shop_eu", "shop")] {
        let server = Server::start(&format!("owed-foreign-{deleted}"), SETTINGS);
        let mut client = server.client();
        fill(&mut client, "eu", &["shop"]);
        fail(&mut client, "eu", "shop", 1);
        fill(&mut client, "pulled", &["shop_eu"]);
        let pulled = pull(&mut client, "pulled", "shop_eu");
        client.send_back(&pulled[0], "shop_eu", "1", "16");
        assert!(eventually(|| client.bounds(SHARED, 0).1 == 2));
        assert_eq!([deleted, kept].map(|group| lag(&mut client, group)), [1, 1]);
        client.delete_group(deleted);
        assert_eq!(lag(&mut client, kept), 1);
        let bodies = match kept {
            "shop" => client.pop(&pop("eu", kept)).bodies(),
            _ => pull(&mut client, SHARED, kept).into_iter().map(|m| String::from_utf8(m.body).unwrap()).collect(),
        };
        assert_eq!(bodies, [kept]);
    }
}

/// The Apache broker resumes after the committed revive offset, so a higher offset would make it skip a checkpoint.
#[test]
fn the_revive_offset_is_that_of_the_last_processed_record() {
    const REVIVE: &str = "rmq_sys_REVIVE_LOG_DefaultCluster";
    let (_server, mut client) = start("owed-revive-offset", &["retry"]);
    fail(&mut client, "T", "g", 1);
    let mut is_last =
        || client.committed("CID_RMQ_SYS_REVIVE_GROUP", REVIVE, 0) == Some(client.bounds(REVIVE, 0).1 - 1);
    assert!(eventually(|| stays(&mut is_last)));
}

#[test]
fn retries_reach_a_group_that_has_become_ordered() {
    let (_server, mut client) = start("owed-ordered", &["retry"]);
    fail(&mut client, "T", "g", 1);
    client.update_group(json!({"groupName": "g", "consumeMessageOrderly": true}));
    let second = client.pop(&ordered("a"));
    assert_eq!(second.bodies(), ["retry"]);
    assert_eq!(client.pop(&ordered("b")).bodies(), NOTHING);
    client.change_invisible("g", &second.messages[0], 0);
    let third = take(&mut client, &ordered("c"), 1).remove(0);
    assert_eq!((third.message.topic.as_str(), third.message.reconsume_times), ("T", 2));
    client.acked("g", &third);
    assert_eq!(client.committed("g", "%RETRY%g_T", 0), Some(1));
}

#[test]
fn pop_retries_reach_a_group_that_now_pulls() {
    let (_server, mut client) = start("owed-to-pull", &["retry"]);
    fail(&mut client, "T", "g", 1);
    client.heartbeat("g", "T", ("TAG", "*"), "CONSUME_FROM_LAST_OFFSET");
    pull(&mut client, "T", "g");
    assert!(eventually(|| !pull(&mut client, "%RETRY%g", "g").is_empty()));
    assert!(eventually(|| client.committed("g", "%RETRY%g_T", 0) == Some(1)));
    let [retry] = &pull(&mut client, "%RETRY%g", "g")[..] else { panic!("not one retry") };
    assert_eq!((&retry.body[..], retry.prop("RETRY_TOPIC"), retry.reconsume_times), (&b"retry"[..], Some("T"), 1));
}

#[test]
fn pull_retries_reach_a_group_that_now_pops() {
    let server = Server::start("owed-to-pop", SETTINGS);
    let mut client = server.client();
    for topic in ["U", "T"] {
        fill(&mut client, topic, &[topic]);
        let pulled = pull(&mut client, topic, "g");
        client.send_back(&pulled[0], "g", "1", "16");
        client.commit("g", topic, 0, 1);
    }
    for topic in ["T", "U"] {
        let retry = take(&mut client, &pop(topic, "g"), 1).remove(0);
        assert_eq!((retry.body().as_str(), retry.message.reconsume_times), (topic, 1));
    }
    assert!(eventually(|| client.committed("g", "%RETRY%g", 0) == Some(2)));
}

#[test]
fn a_resent_dead_letter_reaches_a_group_that_pops() {
    let server = Server::start("owed-resent", SETTINGS);
    let (http, mut client) = (Http::of(&server), server.client());
    fill(&mut client, "T", &["dead"]);
    fail(&mut client, "T", "g", 1);
    let last = take(&mut client, &pop("T", "g"), 1).remove(0);
    client.send_back(&last.message, "g", "-1", "0");
    client.acked("g", &last);
    let password = server.table("consolePassword");
    let mut namesrv = server.namesrv_client();
    assert!(eventually(|| namesrv.has_route("%DLQ%g") && namesrv.has_route("%RETRY%g") && password.exists()));
    let listed: serde_json::Value = serde_json::from_str(&http.get("/api/dead-letters?group=g").1).unwrap();
    let id = listed["result"][0]["offsetId"].as_str().unwrap();
    let session = log_in(&http, "admin", std::fs::read_to_string(password).unwrap().trim()).unwrap();
    let resend = |to| http.call("POST /api/resend", &[CSRF_HEADER, &session], &format!("group=g&id={id}&to={to}")).0;

    assert_eq!(resend("group"), 200);
    let again = take(&mut client, &pop("T", "g"), 1).remove(0);
    assert_eq!((again.body().as_str(), again.message.reconsume_times), ("dead", 0));
    run_admin(server.namesrv, &format!("queryMsgById -t %DLQ%g -i {id} -s true")).succeeds();
    assert_eq!(take(&mut client, &ordered("a"), 1)[0].body(), "dead");
    assert_eq!(client.bounds("T", 0), (0, 1));
    assert_eq!((resend("topic"), client.bounds("T", 0)), (200, (0, 2)));
}

#[test]
fn the_first_dead_letter_of_a_group_survives_a_kill() {
    let (mut server, mut client) = start("owed-first-dead", &["dead"]);
    for group in ["a", "b", "c"] {
        let popped = take(&mut client, &pop("T", group), 1);
        client.send_back(&popped[0].message, group, "-1", "0");
        client = server.kill_and_start();
        assert_eq!(pull(&mut client, &format!("%DLQ%{group}"), "reader").len(), 1);
    }
}
