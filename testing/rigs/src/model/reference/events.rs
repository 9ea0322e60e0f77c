//! The types for client observations and for the violations that the reference model of the model rig finds. Times are
//! milliseconds on the observer's clock, not the broker's.
use crate::model::ops::{Filter, Topic, Verdict};
use std::fmt::{self, Display, Formatter};

/// The number of a message, which is also its body.
pub(crate) type Id = usize;

pub(crate) fn tag_of(id: Id) -> &'static str {
    ["a", "b", "c"][id % 3]
}

/// A message is dead-lettered when it fails again after this many retries.
pub(crate) const RETRIES_MAX: u32 = 2;
/// Timing tolerance: the model assumes no order between times that are closer than this.
pub(crate) const CLOCK_SLACK_MS: i64 = 250;
/// Without a state log, progress that is older than this has been saved. It is three times the longest period.
pub(super) const UNSAVED_MS_MAX: i64 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) queue: u32,
    pub(crate) offset: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) id: Id,
    pub(crate) log_offset: u64,
    pub(crate) bytes: u64,
    /// The record's store time, on the broker's wall clock.
    pub(crate) date_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Queue(Position),
    /// Any of the group's retry topics.
    Retry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Delivery {
    pub(crate) id: Id,
    pub(crate) topic: Topic,
    pub(crate) source: Source,
}

impl Delivery {
    /// The topic and the queue id, or `None` for a retry.
    pub(crate) fn queue(&self) -> Option<(Topic, u32)> {
        match self.source {
            Source::Queue(position) => Some((self.topic, position.queue)),
            Source::Retry => None,
        }
    }
}

/// One receive of a member, and its response.
pub(crate) struct Received<'a> {
    pub(crate) topic: Topic,
    pub(crate) filter: Filter,
    pub(crate) batch: &'a [Delivery],
    /// The earliest end of the invisible time. A pull has none.
    pub(crate) until_ms: Option<i64>,
    pub(crate) responded_ms: i64,
}

/// A delivery that a consumer holds, and may acknowledge, retry or extend.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub(super) serial: usize,
    pub(crate) delivery: Delivery,
    /// The earliest end of the invisible time. A pulled message has none.
    pub(crate) until_ms: Option<i64>,
}

impl Lease {
    pub(super) fn may_have_ended(&self, now_ms: i64) -> bool {
        self.until_ms.is_some_and(|until_ms| until_ms <= now_ms + CLOCK_SLACK_MS)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Settlement {
    /// The action that the client took. It may differ from the one in the sequence, because not every client supports
    /// every action.
    pub(crate) verdict: Verdict,
    /// After `Fail` and `Extend`, the earliest time of the next delivery.
    pub(crate) again_ms: i64,
    pub(crate) responded_ms: i64,
    pub(crate) refusal: Option<String>,
    /// Whether the client has sent a copy of its own as the retry, which the broker cannot tell from a new message.
    pub(crate) is_copied: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    NotStored,
    NotVisible,
    WronglyStored,
    NotDelivered,
    Skipped,
    Starved,
    Misdelivered,
    Resurrected,
    Repeated,
    Early,
    OutOfOrder,
    DeadLetters,
    WrongOffset,
    WrongLag,
    Unreported,
    NotExpired,
    /// A message that had to stay can no longer be read.
    Lost,
    /// A message that was dropped or has expired can be read again.
    Returned,
    /// A start read more than its bound.
    LongStart,
    Unmeasured,
    Refused,
    /// A request timed out, which an overloaded machine can cause too.
    TimedOut,
    Crashed,
}

/// A difference between the broker and the model.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) symptom: Symptom,
    details: String,
}

impl Symptom {
    pub(crate) fn because(self, details: String) -> Fault {
        Fault { symptom: self, details }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.symptom, self.details)
    }
}

impl Display for Delivery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "message {} of {} ", self.id, self.topic)?;
        match self.source {
            Source::Queue(Position { queue, offset }) => write!(f, "(queue {queue}, offset {offset})"),
            Source::Retry => write!(f, "(retry)"),
        }
    }
}
