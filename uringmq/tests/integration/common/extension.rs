//! SQL92 subscriptions, whose results a broker can store as bitmaps in its consume queue extensions.
use uringmq_kit::{Client, now_ms, wait_for};
use uringmq_proto::codes::request;

pub(crate) const TOPIC: &str = "Numbers";
pub(crate) const FROM_FIRST: &str = "CONSUME_FROM_FIRST_OFFSET";

/// The `QUERY_CONSUME_QUEUE` response for the first 50 entries of queue 0, evaluated with the filter of `group`.
pub(crate) fn query_queue(client: &mut Client, group: &str) -> serde_json::Value {
    let ext = [("topic", TOPIC), ("queueId", "0"), ("index", "0"), ("count", "50"), ("consumerGroup", group)];
    client.json(request::QUERY_CONSUME_QUEUE, &ext)
}

/// Registers an SQL92 subscription and waits until the clock has passed the filter's `bornTime`, so that its bitmap
/// applies to later messages.
pub(crate) fn subscribe(client: &mut Client, group: &str, text: &str) {
    client.heartbeat(group, TOPIC, ("SQL92", text), FROM_FIRST);
    wait_for(&format!("the filter {text} applies"), || {
        let data = query_queue(client, group)["filterData"].as_str().expect("it is online").to_owned();
        let data: serde_json::Value = serde_json::from_str(&data).expect("its filter");
        data["expression"] == text && data["bornTime"].as_i64().expect("a time") < now_ms()
    });
}
