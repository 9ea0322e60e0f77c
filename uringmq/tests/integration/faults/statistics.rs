//! The broker's statistics match the load, however connections and queues are spread over three shards.
use crate::common::Server;
use uringmq_kit::{Client, Message, Pop, Pull};
use uringmq_proto::body;
use uringmq_proto::body::stats::{BrokerStatsData, ConsumeStats, TopicStatsTable};
use uringmq_proto::codes::{request, response};

/// The daily sum from `VIEW_BROKER_STATS_DATA`, or `None` if the series does not exist. Asserts that the hourly sum is
/// equal.
fn sum(client: &mut Client, name: &str, key: &str) -> Option<i64> {
    let answer = client.call(request::VIEW_BROKER_STATS_DATA, &[("statsName", name), ("statsKey", key)], b"");
    let data: BrokerStatsData = (answer.code == response::SUCCESS).then(|| body::parse(&answer.body).unwrap())?;
    assert_eq!(data.stats_hour.sum, data.stats_day.sum, "{name} {key}");
    Some(data.stats_day.sum)
}

fn runtime_info(client: &mut Client) -> impl Fn(&str) -> String + use<> {
    let info = client.json(request::GET_BROKER_RUNTIME_INFO, &[]);
    move |key| info["table"][key].as_str().unwrap().to_owned()
}

#[test]
fn counts_equal_what_was_sent_and_consumed() {
    let server = Server::start("statistics-counts", "shards=3");
    let mut clients = [server.client(), server.client(), server.client()];
    clients[0].create_topic("T", 3);
    clients[0].create_topic("Idle", 1);
    let mut messages: Vec<Message> = Vec::new();
    for (queue, client) in (0..).zip(&mut clients) {
        client.send_many("T", queue, "", 10);
        assert_eq!(client.send_batch("T", queue, &[(b"a", ""), (b"b", "")]).code, response::SUCCESS);
        messages.extend(client.pull_all("T", queue, 0, 12));
    }
    let client = &mut clients[0];
    let bytes = Some(messages.iter().map(|message| message.record_bytes).sum());
    assert_eq!([sum(client, "TOPIC_PUT_SIZE", "T"), sum(client, "GROUP_GET_SIZE", "T@test-group")], [bytes; 2]);
    assert_ne!(client.send("T", 0, "", &vec![0; 5 << 20]).code, response::SUCCESS);
    assert_eq!(client.pull(&Pull { group: "few", count: 5, ..Pull::at("T", 0, 0) }).messages.len(), 5);
    client.pop_all(&Pop::of("T", "popping"), 36);
    client.send_back(&messages[0], "few", "18", "16");
    client.dead_letter(&messages[1], "few");
    for (name, key, expected) in [
        ("TOPIC_PUT_NUMS", "T", Some(36)),
        ("TOPIC_PUT_NUMS", "%DLQ%few", Some(1)),
        ("TOPIC_PUT_NUMS", "Idle", None),
        ("GROUP_GET_NUMS", "T@test-group", Some(36)),
        ("GROUP_GET_NUMS", "T@few", Some(5)),
        ("GROUP_GET_NUMS", "T@popping", Some(36)),
        ("GROUP_GET_NUMS", "Idle@few", None),
        ("SNDBCK_PUT_NUMS", "T@few", Some(2)),
        ("BROKER_PUT_NUMS", "DefaultCluster", Some(36)),
        // The three groups got 36, 5 and 36.
        ("BROKER_GET_NUMS", "DefaultCluster", Some(77)),
        ("BROKER_PUT_NUMS", "Another", None),
    ] {
        assert_eq!(sum(client, name, key), expected, "{name} {key}");
    }
    client.delete_topic("T");
    client.create_topic("T", 1);
    assert_eq!(sum(client, "TOPIC_PUT_NUMS", "T"), None);
}

#[test]
fn rates_and_send_times_follow_the_load() {
    let (_server, mut client) = Server::start("statistics-rates", "shards=3").with_topic("T", 1);
    assert_eq!(runtime_info(&mut client)("putLatency99"), "0.00");
    client.send_many("T", 0, "", 100);
    client.pull_all("T", 0, 0, 100);
    let info = runtime_info(&mut client);
    let classes = info("putMessageDistributeTime");
    let counts = classes.split_whitespace().map(|class| class.split_once(':').unwrap().1.parse::<u32>().unwrap());
    assert!(classes.starts_with("[<=0ms]:") && counts.sum::<u32>() == 100, "{classes}");
    let [p99, p999, most] =
        ["putLatency99", "putLatency999", "putMessageEntireTimeMax"].map(|key| info(key).parse::<f64>().unwrap());
    assert!(0.0 < p99 && p99 <= p999 && p999 <= most + 1.0, "{p99} {p999} {most}");

    let topic: TopicStatsTable =
        body::parse(&client.ok(request::GET_TOPIC_STATS_INFO, &[("topic", "T")], b"").body).unwrap();
    let asked = client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", "test-group"), ("topic", "T")], b"");
    let group: ConsumeStats = body::parse(&asked.body).unwrap();
    // A rate is averaged over a window of 10 to 60 s.
    for rate in [topic.topic_put_tps, group.consume_tps] {
        assert!((100.0 / 60.0..=100.0 / 10.0).contains(&rate), "{rate}");
    }
}
