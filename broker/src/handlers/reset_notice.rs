//! `RESET_CONSUMER_CLIENT_OFFSET`, which makes a push consumer drop what it holds of some queues and start at new offsets.
use std::collections::BTreeMap;
use uringmq_broker_rules::metadata::clients::Client;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::offset::{MessageQueueForC, ResetOffsetBody, ResetOffsetBodyForC};
use uringmq_proto::codes::request;
use uringmq_proto::command::Value;
use uringmq_proto::fastjson;

/// The language code of C++ clients, which expect the offsets of `RESET_CONSUMER_CLIENT_OFFSET` as a list.
const LANGUAGE_CPP: u8 = 1;

pub(super) fn send(shard: &Shard, member: &Client, group: &str, topic: &Topic, offsets: &BTreeMap<u32, u64>) {
    let ext = vec![
        ("topic", Value::from(topic.name.to_string())),
        ("group", Value::from(group.to_owned())),
        // Clients require these two fields, but use only the body.
        ("timestamp", Value::I64(-1)),
        ("isForce", Value::Bool(true)),
    ];
    let body = body_for(member.language, shard, topic, offsets);
    shard.push_oneway(member.conn, request::RESET_CONSUMER_CLIENT_OFFSET, ext, body);
}

pub(super) fn body_for(language: u8, shard: &Shard, topic: &Topic, offsets: &BTreeMap<u32, u64>) -> Vec<u8> {
    if language == LANGUAGE_CPP { list_body(shard, topic, offsets) } else { reset_body(shard, topic, offsets) }
}

/// Encodes the new offsets by queue, for the response to a reset and for `RESET_CONSUMER_CLIENT_OFFSET`.
pub(crate) fn reset_body(shard: &Shard, topic: &Topic, offsets: &BTreeMap<u32, u64>) -> Vec<u8> {
    let broker = shard.config().broker_name.clone();
    let table = offsets.iter().map(|(queue, offset)| {
        (
            MessageQueue { topic: topic.name.to_string(), broker_name: broker.clone(), queue_id: *queue as i32 },
            *offset as i64,
        )
    });
    fastjson::to_vec(&ResetOffsetBody { offset_table: table.collect() })
}

fn list_body(shard: &Shard, topic: &Topic, offsets: &BTreeMap<u32, u64>) -> Vec<u8> {
    let broker = shard.config().broker_name.clone();
    let row = |(queue, offset): (&u32, &u64)| MessageQueueForC {
        broker_name: broker.clone(),
        offset: *offset as i64,
        queue_id: *queue as i32,
        topic: topic.name.to_string(),
    };
    fastjson::to_vec(&ResetOffsetBodyForC { offset_table: offsets.iter().map(row).collect() })
}
