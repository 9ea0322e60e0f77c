//! The trait and helpers shared by all kinds of consumers of the model rig.
//!
//! A consumer does nothing by itself. The run tells it when to receive, keeps the [`Handle`] of each message, and later
//! has it *settle* the message: apply a [`Verdict`], such as an acknowledgement or a retry.
use super::link::Link;
use crate::model::ops::{Filter, Group, Mode, Topic, Verdict};
use crate::model::reference::{Delivery, Position, Settlement, Source};
use crate::model::subject::{Addresses, INVISIBLE_MS};
use crate::model::time::steady_ms;
use serde_json::json;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;
use uringmq_proto::codes::request;
use uringmq_proto::names;
use uringmq_proto::receipt::{self, Receipt};

/// How long a pop waits for messages.
pub(super) const POLL_MS: i64 = 10;
/// The first delay of the default retry policy.
pub(super) const RETRY_MS: i64 = 1000;

/// What a consumer tells the broker about itself, from its start to its end.
pub(crate) struct Profile {
    pub(super) group: Group,
    pub(super) mode: Mode,
    pub(super) filter: Filter,
    pub(crate) client_id: String,
    /// The version of the subscriptions, which is the time of the client's start.
    pub(super) version: i64,
}

impl Profile {
    pub(crate) fn new(group: Group, mode: Mode, filter: Filter) -> Self {
        Profile { group, mode, filter, client_id: format!("{group}@{:x}", fastrand::u64(..)), version: now_ms() }
    }

    /// Sends the heartbeat of a remoting consumer.
    pub(super) fn join(&self, link: &mut Link, topics: &[Topic]) -> Result<(), BenchError> {
        let version = self.version;
        let subscription =
            |topic: &str, filter: Filter| json!({"topic": topic, "subString": filter.name(), "subVersion": version});
        let mut subscriptions = Vec::from_iter(topics.iter().map(|topic| subscription(topic.name(), self.filter)));
        let group = self.group.name();
        let is_pull = self.mode == Mode::Pull;
        subscriptions.extend(is_pull.then(|| subscription(&names::retry_topic(group), Filter::All)));
        let consume_type = if is_pull { "CONSUME_PASSIVELY" } else { "CONSUME_POP" };
        let consumer = json!({"groupName": group, "consumeType": consume_type, "subscriptionDataSet": subscriptions});
        let heartbeat = json!({"clientID": self.client_id, "consumerDataSet": [consumer]});
        link.succeed(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes()).map(drop)
    }

    pub(super) fn leave(&self, link: &mut Link) -> Result<(), BenchError> {
        let ext = [("clientID", self.client_id.as_str().into()), ("consumerGroup", self.group.name().into())];
        link.succeed(request::UNREGISTER_CLIENT, &ext, b"").map(drop)
    }
}

pub(crate) struct Receive {
    pub(crate) topic: Topic,
    /// The topic's number of readable queues, as in its route.
    pub(crate) queues: u32,
    pub(crate) most: u32,
    pub(crate) invisible_ms: i64,
    pub(crate) attempt_id: String,
    /// What the group's other members hold. A pull consumer leaves those queues to them.
    pub(crate) held_by_others: Vec<Delivery>,
}

/// A received message, with the data needed to acknowledge or retry it.
pub(crate) struct Handle {
    pub(crate) delivery: Delivery,
    /// The POP receipt handle; empty for a pulled message.
    pub(super) receipt: String,
    /// The encoded record; empty for a popped message.
    pub(super) record: Vec<u8>,
}

pub(crate) trait Consumer {
    /// Reconnects after a broker restart. Message handles stay valid.
    fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError>;
    /// Sends a heartbeat with these subscriptions.
    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), BenchError>;
    fn receive(&mut self, receive: &Receive) -> Result<Vec<Handle>, BenchError>;
    /// Undoes the effect of a received message on the client, as if the response had not arrived.
    fn lose(&mut self, _: &Handle) -> Result<(), BenchError> {
        Ok(())
    }
    fn settle(&mut self, handle: &mut Handle, verdict: Verdict) -> Result<Settlement, BenchError>;
    /// Drops the client's cached state for a topic that was deleted or whose offsets were reset.
    fn forget(&mut self, _: Topic) {}
    fn leave(&mut self) -> Result<(), BenchError>;
}

/// Returns the invisible time that a POP client sets to retry a message or to extend its lease.
pub(super) fn new_invisible_ms(verdict: Verdict) -> i64 {
    if verdict == Verdict::Extend { INVISIBLE_MS } else { RETRY_MS }
}

/// Runs `request`, which returns the broker's rejection if any, and records its timing. The message may be redelivered
/// after `delay_ms`.
pub(super) fn timed(
    verdict: Verdict,
    delay_ms: i64,
    request: impl FnOnce() -> Result<Option<String>, BenchError>,
) -> Result<Settlement, BenchError> {
    let again_ms = steady_ms() + delay_ms;
    let refusal = request()?;
    Ok(Settlement { verdict, again_ms, responded_ms: steady_ms(), refusal, is_copied: false })
}

pub(super) fn parse_receipt(text: &str) -> Result<Receipt<'_>, BenchError> {
    Receipt::parse(text).map_err(|error| super::invalid("a pop", error))
}

pub(super) fn source_of(receipt: &Receipt<'_>) -> Source {
    let position = Position { queue: receipt.queue_id as u32, offset: receipt.queue_offset as u64 };
    if receipt.source == receipt::Source::Topic { Source::Queue(position) } else { Source::Retry }
}

/// Returns a random `attemptId`.
pub(crate) fn attempt_id() -> String {
    format!("{:x}", fastrand::u128(..))
}
