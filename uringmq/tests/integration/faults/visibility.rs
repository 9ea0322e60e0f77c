//! Every read sees the messages that were acknowledged before it began.
use crate::common::{Server, lite};
use std::collections::BTreeMap;
use uringmq_kit::{Client, Message, Pop, Pull, Sent, props};
use uringmq_proto::body::stats::{ConsumeStats, TopicStatsTable};
use uringmq_proto::codes::{request, response};
use uringmq_proto::fastjson;
use uringmq_proto::message::parse_offset_id;

/// The test uses more shards than CI has cores, so that the writer is often preempted by a shard that it just woke.
#[test]
fn a_pull_finds_what_was_just_acknowledged_on_its_connection() {
    const QUEUES: i32 = 4;
    for flush in ["ASYNC_FLUSH", "SYNC_FLUSH"] {
        let server = Server::start(&format!("faults-visibility-{flush}"), &format!("shards=4\nflushDiskType={flush}"));
        server.client().create_topic("Fresh", QUEUES);
        for _ in 0..16 {
            let mut client = server.client();
            for queue in (0..QUEUES).cycle().take(64) {
                let offset = client.sent("Fresh", queue, "", b"x").queue_offset;
                let pulled = client.pull(&Pull { suspend_ms: 0, ..Pull::at("Fresh", queue, offset) });
                assert_eq!((pulled.code, pulled.next), (response::SUCCESS, offset + 1), "{flush}, queue {queue}");
            }
        }
    }
}

const LIGHT_QUEUES: &str = "shards=4\nenableLmq=true\nenableMultiDispatch=true";

/// Whether a read finds a message, given its topic and a name that is both its key and its new light queue.
type Read = fn(&mut Client, &str, &Sent, &str) -> bool;

/// Each kind of read, with the name of the topic that it is tested on.
const READS: [(&str, Read); 11] = [
    ("Pull", |reader, topic, sent, _| {
        reader.pull(&Pull::at(topic, sent.queue_id, sent.queue_offset).now()).code == response::SUCCESS
    }),
    ("Pop", |reader, topic, _, _| {
        reader.pop(&Pop { invisible_ms: 600_000, ..Pop::of(topic, "g") }).code == response::SUCCESS
    }),
    ("Peek", |reader, topic, sent, _| {
        let queue = sent.queue_id.to_string();
        let ext = [("consumerGroup", "g"), ("topic", topic), ("queueId", &queue), ("maxMsgNums", "1")];
        let code = reader.call(request::PEEK_MESSAGE, &ext, b"").code;
        assert_eq!(reader.commit("g", topic, sent.queue_id, sent.queue_offset + 1).code, response::SUCCESS);
        code == response::SUCCESS
    }),
    ("End", |reader, topic, sent, _| end(reader, topic, sent.queue_id) > sent.queue_offset),
    ("Search", |reader, topic, sent, _| reader.search(topic, sent.queue_id, i64::MAX, "") > sent.queue_offset),
    ("TopicStats", |reader, topic, sent, _| {
        let stats: TopicStatsTable =
            fastjson::from_slice(&reader.ok(request::GET_TOPIC_STATS_INFO, &[("topic", topic)], b"").body).unwrap();
        stats.offset_table.values().nth(sent.queue_id as usize).unwrap().max_offset > sent.queue_offset
    }),
    ("ConsumeStats", |reader, topic, sent, _| {
        let body = reader.ok(request::GET_CONSUME_STATS, &[("consumerGroup", "g"), ("topic", topic)], b"").body;
        let stats: ConsumeStats = fastjson::from_slice(&body).unwrap();
        stats.offset_table.values().nth(sent.queue_id as usize).unwrap().broker_offset > sent.queue_offset
    }),
    ("Key", |reader, topic, _, name| reader.query(topic, name, &[]).1.len() == 1),
    ("Id", |reader, _, sent, _| {
        let offset = parse_offset_id(&sent.msg_id).unwrap().1.to_string();
        reader.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset)], b"").code == response::SUCCESS
    }),
    ("LightPull", |reader, _, _, name| reader.pull(&Pull::at(name, 0, 0).now()).code == response::SUCCESS),
    ("LightEnd", |reader, _, _, name| end(reader, name, 0) == 1),
];

fn end(client: &mut Client, topic: &str, queue: i32) -> i64 {
    client
        .ok(request::GET_MAX_OFFSET, &[("topic", topic), ("queueId", &queue.to_string())], b"")
        .get("offset")
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn every_read_finds_what_was_just_acknowledged_on_another_connection() {
    let server = Server::start("faults-visibility-reads", LIGHT_QUEUES);
    let (mut clients, mut missed) = ([(); 5].map(|()| server.client()), BTreeMap::<&str, u32>::new());
    for (topic, read) in READS {
        clients[0].create_topic(topic, 4);
        for round in 0..160 {
            let name = format!("%LMQ%{topic}{round}");
            let property = if topic.starts_with("Light") { "INNER_MULTI_DISPATCH" } else { "KEYS" };
            // The reader is 1 to 4 clients after the sender, so it is never the same, and every pair gets its turn.
            let (sender, reader) = (round % 5, (round + 1 + round / 20 % 4) % 5);
            let sent = clients[sender].sent(topic, round as i32 % 4, &props(&[(property, &name)]), b"x");
            if !read(&mut clients[reader], topic, &sent, &name) {
                *missed.entry(topic).or_default() += 1;
            }
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn a_lite_pop_finds_what_was_just_acknowledged_on_another_connection() {
    let server = Server::start("faults-visibility-lite", LIGHT_QUEUES);
    let (mut sender, mut reader, who) = (server.client(), server.client(), ("P", "g", "c"));
    sender.create_topic_with("P", "1", "+message.type=LITE");
    reader.bind_group("g", "P", &[]);
    for name in (0..100).map(|round| round.to_string()) {
        reader.ok(request::LITE_SUBSCRIPTION_CTL, &[], lite::change(who, "PARTIAL_ADD", &name, None).as_bytes());
        sender.sent("P", 0, &props(&[("__LITE_TOPIC", &name)]), name.as_bytes());
        let popped = reader.ok(request::POP_LITE_MESSAGE, &lite::pop_ext(who, "1", "600000", "0"), b"");
        assert_eq!(Message::all(&popped.body)[0].body, name.as_bytes());
    }
}
