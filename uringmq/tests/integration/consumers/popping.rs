//! POP, FIFO and lite consumers make steady progress, are not disturbed by the clock, and are charged only for
//! attempts that they could have made.
//!
//! A pop with an `attempt` id is ordered (FIFO). One with `invisible_ms: 0` fails at once, as if its consumer had not
//! acknowledged it. A message is *charged* with an attempt when its count of deliveries rises, which brings it nearer
//! to the dead-letter topic.
mod acks;
mod attempts;
mod progress;
mod time;

use crate::common::lite_consumer;
use uringmq_kit::{Client, Pop};

/// One revive queue is processed in order, so a revived message proves that all earlier ones were revived.
const SETTINGS: &str = "brokerName=broker-a\nreviveQueueNum=1\ntimerPrecisionMs=100\nenablePropertyFilter=true";
const HOUR_S: i64 = 3600;
const NOTHING: [&str; 0] = [];

fn settings(shards: u16) -> String {
    format!("{SETTINGS}\nshards={shards}\n{}", lite_consumer::SETTINGS)
}

fn pop(topic: &str, count: i32) -> Pop<'_> {
    Pop { count, invisible_ms: HOUR_S * 1000, ..Pop::of(topic, "g") }
}

/// Creates a topic with `each` messages in every queue. A message's body is its offset.
fn fill(client: &mut Client, topic: &str, queues: i32, each: usize) {
    client.create_topic(topic, queues);
    (0..queues).for_each(|queue| client.send_many(topic, queue, "", each));
}
