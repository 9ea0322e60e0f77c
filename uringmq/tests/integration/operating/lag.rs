//! Tests that metrics, `uringmq admin`, the console and the statistics requests agree on a group's lag, and that
//! expired unconsumed messages are reported.
use crate::common::http::Http;
use crate::common::keeping::{self, consume_to, send_numbered};
use crate::common::lite::pop_ext;
use crate::common::tool::admin;
use crate::common::{Server, clock, lite_consumer};
use serde_json::Value;
use uringmq_kit::{Client, Pop, Pull, eventually, now_ms, props};
use uringmq_proto::body::stats::{BrokerConsumeStats, ConsumeStats};
use uringmq_proto::codes::{request, response};
use uringmq_proto::fastjson;

/// Creates topic `T`, and a group `g` that has a member.
fn start(name: &str, settings: &str, queues: i32) -> (Server, Client) {
    let server = Server::start(name, &format!("shards=2\nbrokerName=broker-a\n{settings}"));
    let mut client = server.client_with_topic("T", queues);
    client.subscribe("g", "T");
    (server, client)
}

/// The lag of `g`, and the part of it that is in flight.
fn metrics(server: &Server, labels: &[(&str, &str)]) -> [i64; 2] {
    let (http, labels) = (Http::of(server), [labels, &[("consumer_group", "g"), ("topic", "T")]].concat());
    ["lag", "inflight"]
        .map(|name| http.metric(&format!("rocketmq_consumer_{name}_messages"), &labels).unwrap_or(-1.0) as i64)
}

#[track_caller]
fn assert_lag(server: &Server, expected: [i64; 2]) {
    assert_lag_in(server, "queues", expected);
}

/// Asserts that every source reports `expected` as the lag and in-flight count of `g`. `table` selects the part of the
/// `admin lag` output to compare.
#[track_caller]
fn assert_lag_in(server: &Server, table: &str, expected: [i64; 2]) {
    let of_rows = |rows: &Value| {
        ["lag", "inFlight"]
            .map(|name| rows.as_array().unwrap().iter().filter_map(|row| row[name].as_i64()).sum::<i64>())
    };
    let of_stats = |all: &[ConsumeStats]| {
        all.iter().flat_map(|stats| stats.offset_table.values()).fold([0, 0], |[lag, in_flight], row| {
            [lag + row.broker_offset - row.consumer_offset, in_flight + row.pull_offset - row.consumer_offset]
        })
    };
    let console = |path| Http::of(server).result(path);
    assert_eq!(metrics(server, &[]), expected, "metrics");
    assert_eq!(of_rows(&admin(server.namesrv, "lag -g g")[table]), expected, "admin lag");
    assert_eq!(of_rows(&console("/api/group?name=g")["topics"]), expected, "the group's page");
    assert_eq!(of_rows(&console("/api/topic?name=T")["groups"]), expected, "the topic's page");
    let mut client = server.client();
    let one: ConsumeStats =
        fastjson::from_slice(&client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", "g")], b"").body).unwrap();
    assert_eq!(of_stats(&[one]), expected, "GET_CONSUME_STATS");
    let all: BrokerConsumeStats =
        fastjson::from_slice(&client.ok(request::GET_BROKER_CONSUME_STATS, &[("isOrder", "false")], b"").body).unwrap();
    let of_group = all.consume_stats_list.iter().find_map(|groups| groups.get("g")).unwrap();
    assert_eq!(of_stats(of_group), expected, "GET_BROKER_CONSUME_STATS");
}

fn long_pop() -> Pop<'static> {
    Pop { invisible_ms: 600_000, ..Pop::of("T", "g") }
}

#[test]
fn popped_messages_are_lag_until_they_are_acknowledged() {
    let (mut server, mut client) = start("lag-popped", "", 2);
    client.send_many("T", 0, "", 7);
    let popped = client.pop_all(&long_pop(), 7);
    assert_lag(&server, [7, 7]);
    client.send_many("T", 1, "", 2);
    for index in [1, 6, 6] {
        client.acked("g", &popped[index]);
    }
    assert_lag(&server, [7, 5]);
    let waited_ms = now_ms() - popped[0].message.store_timestamp_ms;
    assert!(Http::of(&server).metric("rocketmq_consumer_lag_latency", &[("topic", "T")]) >= Some(waited_ms as f64));

    server.restart();
    assert!(eventually(|| metrics(&server, &[]) == [7, 5]), "{:?}", metrics(&server, &[]));
    server.client().batch_ack("g", &popped);
    assert_eq!(metrics(&server, &[]), [2, 0]);
}

#[test]
fn an_ordered_pop_is_in_flight_until_each_acknowledgement() {
    let (server, mut client) = start("lag-ordered", "", 1);
    client.send_many("T", 0, "", 5);
    let popped = client.pop_all(&Pop { attempt: "first", count: 3, ..long_pop() }, 3);
    assert_lag(&server, [5, 3]);
    client.acked("g", &popped[1]);
    assert_lag(&server, [4, 2]);
}

#[test]
fn pop_retries_are_lag_of_their_topic_while_the_group_is_online() {
    let (server, mut client) = start("lag-retries", "", 1);
    client.send_many("T", 0, "", 5);
    client.pop_all(&Pop { invisible_ms: 1000, ..long_pop() }, 5);
    let parts = || ["false", "true"].map(|is_retry| metrics(&server, &[("is_retry", is_retry)]));
    assert!(eventually(|| parts() == [[0, 0], [5, 0]]), "{:?}", parts());
    assert_lag(&server, [5, 0]);
    let retried = client.pop_all(&long_pop(), 5);
    client.acked("g", &retried[2]);
    assert_lag(&server, [4, 4]);
}

#[test]
fn queues_beyond_a_lowered_count_keep_their_lag() {
    let (server, mut client) = start("lag-hidden", "", 6);
    for queue in [0, 2, 5] {
        client.send_many("T", queue, "", 3);
    }
    client.commit("g", "T", 0, 3);
    client.commit("g", "T", 2, 1);
    client.create_topic("T", 2);
    assert_lag(&server, [5, 0]);
    let findings = admin(server.namesrv, "lag -g g")["findings"].to_string();
    assert!(findings.contains("Queues 2, 5 of T") && findings.contains("readQueueNums is 2"), "{findings}");
}

#[test]
fn messages_that_expire_unconsumed_are_logged_and_counted() {
    let settings = "mappedFileSizeCommitLog=1048576\nmaxMessageSize=524288\ncleanResourceInterval=100\n\
                    commitLogBytesMax=4194304\nfileReservedTime=72\nenableLmq=true\nenableMultiDispatch=true";
    let (server, mut client) = start("lag-expired", settings, 1);
    client.create_topic("Filler", 1);
    client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "current")], b"");
    let body = vec![7; 400_000];
    // Fill two segments with two messages each.
    for _ in 0..4 {
        client.sent("T", 0, &props(&[("INNER_MULTI_DISPATCH", "%LMQ%a")]), &body);
    }
    client.pop_all(&Pop { count: 1, ..long_pop() }, 1);
    for (group, topic, offset) in [("current", "T", 4), ("%LMQ%device", "%LMQ%a", 2)] {
        assert_eq!(client.commit(group, topic, 0, offset).code, response::SUCCESS);
    }
    for _ in 0..14 {
        client.sent("Filler", 0, "", &body);
    }
    assert!(eventually(|| client.bounds("T", 0) == (4, 4)), "{}", server.log());
    // The popped but unacknowledged message outlives its segment and still counts as lag, with an age.
    assert_lag(&server, [1, 1]);
    let http = Http::of(&server);
    assert!(eventually(|| http.metric("rocketmq_consumer_lag_latency", &[("consumer_group", "g")]) > Some(0.0)));
    let expired = |group| http.metric("uringmq_consumer_expired_messages_total", &[("consumer_group", group)]);
    let counts = || ["g", "current", "%LMQ%"].map(expired);
    assert!(eventually(|| counts() == [Some(3.0), None, Some(2.0)]), "{:?}", counts());
    for messages in [1, 2] {
        let line = format!("retention removed unconsumed messages group=g topic=T messages={messages}");
        server.await_log(&line);
    }
}

#[test]
fn a_backlog_in_kept_files_is_announced_and_counted_when_it_expires() {
    const HOUR_S: i64 = 3600;
    let settings = format!("{}\nshards=2\nchannelExpiredTimeout=360000000000", keeping::SETTINGS);
    let (server, clock) = clock::start("lag-kept", &settings);
    let (http, mut client) = (Http::of(&server), server.client_with_topic("T", 1));
    client.create_topic("Filler", 1);
    client.create_topic_with("Year", "1", "+reserve.time=365d");
    send_numbered(&mut client, "T", 0..10, 10);
    send_numbered(&mut client, "Year", 0..10, 10);
    let groups = [("away", "T", 4), ("slow", "T", 7), ("current", "T", 10), ("reserved", "Year", 0)];
    for (group, topic, offset) in groups {
        consume_to(&mut client, group, topic, offset);
    }
    keeping::expire(&mut client);
    clock.elapse(120 * HOUR_S).unwrap();
    client.update_config("fileReservedTime=125");

    let by_group = |name: &str| groups.map(|(group, ..)| http.metric(name, &[("consumer_group", group)]));
    let await_backlogs = |name: &str| {
        assert!(eventually(|| by_group(name) == [Some(6.0), Some(3.0), None, None]), "{name}: {:?}", by_group(name));
    };
    await_backlogs("uringmq_consumer_expiring_messages");
    let hours_left = by_group("uringmq_consumer_expiry_seconds")[0].map(|seconds| (seconds / 3600.0).ceil());
    assert_eq!(hours_left, Some(5.0));
    server.await_log("unconsumed messages are about to expire group=away topic=T messages=6");
    assert_eq!(by_group("uringmq_consumer_expired_messages_total"), [None; 4]);

    clock.elapse(126 * HOUR_S).unwrap();
    await_backlogs("uringmq_consumer_expired_messages_total");
    server.await_log("retention removed unconsumed messages group=away topic=T messages=6");
    assert_eq!([client.bounds("T", 0), client.bounds("Year", 0)], [(10, 10), (0, 10)]);
    assert!(eventually(|| by_group("uringmq_consumer_expiring_messages") == [None; 4]));
}

#[test]
fn a_rewind_leaves_nothing_in_flight() {
    let (server, mut client) = start("lag-rewind", "", 1);
    client.send_many("T", 0, "", 4);
    client.pull(&Pull { group: "g", ..Pull::at("T", 0, 0) });
    client.commit("g", "T", 0, 3);
    assert_lag(&server, [1, 1]);
    client.reset_offsets("g", "T", 0);
    assert_lag(&server, [4, 0]);
}

#[test]
fn a_stopped_group_lags_on_a_recreated_topic() {
    let server = Server::start("lag-recreated", "shards=2\nbrokerName=broker-a");
    let mut client = server.client_with_topic("T", 2);
    client.pop(&long_pop());
    client.delete_topic("T");
    client.create_topic("T", 2);
    (0..2).for_each(|queue| client.send_many("T", queue, "", 2));
    assert_lag(&server, [4, 0]);
}

#[test]
fn a_lite_group_lags_by_its_own_lite_topics() {
    let server = Server::start("lag-lite", &format!("shards=2\nbrokerName=broker-a\n{}", lite_consumer::SETTINGS));
    let (mut client, member) = (server.client(), ("T", "g", "me"));
    client.create_topic_with("T", "1", "+message.type=LITE");
    client.bind_group("g", "T", &[]);
    lite_consumer::subscribe(&mut client, member, "a,b");
    let send =
        |client: &mut Client| ["a", "b", "other"].map(|name| client.sent("T", 0, &lite_consumer::of_lite(name), b"x"));
    send(&mut client);
    client.ok(request::POP_LITE_MESSAGE, &pop_ext(member, "32", "600000", "0"), b"");
    send(&mut client);
    assert_lag_in(&server, "topics", [4, 2]);
    client.subscribe("g", "T");
    assert_lag_in(&server, "topics", [4, 2]);
    let delivered =
        client.json(request::VIEW_BROKER_STATS_DATA, &[("statsName", "GROUP_GET_NUMS"), ("statsKey", "T@g")]);
    assert_eq!(delivered["statsDay"]["sum"], 2);
}

#[test]
fn pull_retries_are_lag_of_members_that_do_not_subscribe_to_them() {
    let server = Server::start("lag-pull-retries", "shards=2");
    let mut client = server.client_with_topic("T", 1);
    let heartbeat = r#"{"clientID":"c","consumerDataSet":[{"groupName":"g","consumeType":"CONSUME_POP",
        "messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET",
        "subscriptionDataSet":[{"topic":"T","subString":"*","expressionType":"TAG","subVersion":1}]}]}"#;
    client.ok(request::HEART_BEAT, &[], heartbeat.as_bytes());
    client.create_topic("%RETRY%g", 1);
    client.commit("g", "%RETRY%g", 0, 0);
    client.sent("%RETRY%g", 0, &props(&[("RETRY_TOPIC", "T")]), b"retry");
    let labels = [("consumer_group", "g"), ("topic", "%RETRY%g")];
    assert_eq!(Http::of(&server).metric("rocketmq_consumer_lag_messages", &labels), Some(1.0));
    let stats: ConsumeStats =
        fastjson::from_slice(&client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", "g")], b"").body).unwrap();
    assert_eq!(stats.offset_table.values().map(|row| row.broker_offset - row.consumer_offset).sum::<i64>(), 1);
}

#[test]
fn a_broadcasting_group_has_no_rows_of_progress() {
    let (server, mut client) = start("lag-broadcast", "", 1);
    client.sent("T", 0, "", b"x");
    let subscription = serde_json::json!({"topic": "T", "subString": "*"});
    let consumer =
        serde_json::json!({"groupName": "all", "messageModel": "BROADCASTING", "subscriptionDataSet": [subscription]});
    let mut member = server.client();
    member.ok(
        request::HEART_BEAT,
        &[],
        serde_json::json!({"clientID": "one", "consumerDataSet": [consumer]}).to_string().as_bytes(),
    );
    let mut rows = |group| {
        let response = client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", group)], b"");
        fastjson::from_slice::<ConsumeStats>(&response.body).unwrap().offset_table.len()
    };
    assert!(rows("g") > 0);
    assert_eq!(rows("all"), 0);
}
