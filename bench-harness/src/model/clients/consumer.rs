//! The trait and helpers shared by all kinds of consumers.
use crate::model::ops::{Topic, Verdict};
use crate::model::reference::{Delivery, Position, Settlement, Source};
use crate::model::subject::{Addresses, INVISIBLE_MS};
use crate::support::error::BenchError;
use crate::support::peer::now_ms;
use uringmq_proto::receipt::{self, Receipt};

/// How long a pop waits for messages.
pub(super) const POLL_MS: i64 = 10;
/// The first delay of the default retry policy.
const RETRY_MS: i64 = 1000;

pub(crate) struct Receive {
    pub(crate) topic: Topic,
    /// The topic's number of readable queues, as in its route.
    pub(crate) queues: u32,
    pub(crate) most: u32,
    pub(crate) invisible_ms: i64,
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
    let again_ms = now_ms() + delay_ms;
    let refusal = request()?;
    Ok(Settlement { verdict, again_ms, responded_ms: now_ms(), refusal })
}

pub(super) fn parse_receipt(text: &str) -> Result<Receipt<'_>, BenchError> {
    Receipt::parse(text).map_err(|error| super::invalid("a pop", error))
}

pub(super) fn source_of(receipt: &Receipt<'_>) -> Source {
    let position = Position { queue: receipt.queue_id as u32, offset: receipt.queue_offset as u64 };
    if receipt.source == receipt::Source::Topic { Source::Queue(position) } else { Source::Retry }
}

/// Returns a random `attemptId` for an ordered pop.
pub(super) fn attempt_id() -> String {
    format!("{:x}", fastrand::u128(..))
}
