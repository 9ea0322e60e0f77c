//! Creates static topics at the broker `broker-a`.
use serde_json::json;
use std::collections::BTreeMap;
use uringmq_kit::{Client, topic_ext};
use uringmq_proto::codes::request;

/// Sends `UPDATE_AND_CREATE_STATIC_TOPIC` and returns the response code. Each logical queue is a list of mapping items:
/// broker name, physical queue id, first logical offset, and physical end offset or -1.
pub(crate) fn create(client: &mut Client, topic: &str, epoch: i64, queues: &[&[(&str, i32, i64, i64)]]) -> i32 {
    let item = |(generation, (broker, physical, logic, end)): (usize, &(&str, i32, i64, i64))| {
        json!({
            "bname": broker, "gen": generation, "queueId": physical, "logicOffset": logic,
            "startOffset": 0, "endOffset": end, "timeOfStart": -1, "timeOfEnd": -1,
        })
    };
    let lists = queues.iter().map(|items| Vec::from_iter(items.iter().enumerate().map(item)));
    let body = json!({
        "bname": "broker-a", "dirty": false, "epoch": epoch, "scope": "__global__", "topic": topic,
        "hostedQueues": BTreeMap::from_iter(lists.enumerate()), "totalQueues": queues.len(),
    });
    client.call(request::UPDATE_AND_CREATE_STATIC_TOPIC, &topic_ext(topic, "8", &[]), body.to_string().as_bytes()).code
}
