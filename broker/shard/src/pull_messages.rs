//! A pull as the connection's shard sends it to the queue's owner, and the result that comes back.
use crate::origin::Origin;
use smallvec::SmallVec;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::{Group, Subscription};
use uringmq_filter::Expression;
use uringmq_proto::codes::response as code;
use uringmq_proto::types::{PhyOffset, QueueKey};

#[derive(Clone)]
pub enum PropertyFilter {
    None,
    Sql(Arc<Expression>),
    /// With `filterSupportRetry`, on a retry topic: the group's filter for the message's original topic.
    OfOrigin(Arc<Group>),
}

/// A validated pull request.
pub struct PullAsk {
    pub origin: Origin,
    pub key: QueueKey,
    pub group: Arc<Group>,
    pub offset: i64,
    pub max_count: u32,
    pub filter: Arc<Subscription>,
    pub by_properties: PropertyFilter,
    /// How long the pull may be held while there are no messages.
    pub suspend_ms: Option<u64>,
    /// The consumer offset to commit with this pull. Cleared once it is stored.
    pub commit: Option<i64>,
    /// For static topics, the logical offset minus the physical offset.
    pub delta: Option<i64>,
    pub sys_flags: SysFlags,
}

/// The system flags that every pull response carries, as observed on Apache 5.5.0.
#[derive(Clone, Copy, Debug)]
pub struct SysFlags {
    pub topic: i32,
    pub group: i32,
}

/// A pull waiting for messages, on the queue's owner.
pub struct Held {
    pub ask: PullAsk,
    /// Entries before this queue offset were already scanned and do not match the filter.
    pub looked_to: i64,
    pub until_ms: i64,
    pub recheck_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    Found,
    NoMatchedMessage,
    NoMessageInQueue,
    OffsetFoundNull,
    OffsetOverflowOne,
    OffsetOverflowBadly,
    OffsetTooSmall,
    OffsetReset,
    MessageWasRemoving,
}

impl PullStatus {
    /// The response remark, which clients print.
    pub fn name(self) -> &'static str {
        match self {
            PullStatus::Found => "FOUND",
            PullStatus::NoMatchedMessage => "NO_MATCHED_MESSAGE",
            PullStatus::NoMessageInQueue => "NO_MESSAGE_IN_QUEUE",
            PullStatus::OffsetFoundNull => "OFFSET_FOUND_NULL",
            PullStatus::OffsetOverflowOne => "OFFSET_OVERFLOW_ONE",
            PullStatus::OffsetOverflowBadly => "OFFSET_OVERFLOW_BADLY",
            PullStatus::OffsetTooSmall => "OFFSET_TOO_SMALL",
            PullStatus::OffsetReset => "OFFSET_RESET",
            PullStatus::MessageWasRemoving => "MESSAGE_WAS_REMOVING",
        }
    }
    pub(super) fn code(self, asked: i64) -> i32 {
        match self {
            PullStatus::Found => code::SUCCESS,
            PullStatus::NoMatchedMessage | PullStatus::MessageWasRemoving => code::PULL_RETRY_IMMEDIATELY,
            PullStatus::NoMessageInQueue if asked != 0 => code::PULL_OFFSET_MOVED,
            PullStatus::NoMessageInQueue | PullStatus::OffsetFoundNull | PullStatus::OffsetOverflowOne => {
                code::PULL_NOT_FOUND
            }
            PullStatus::OffsetOverflowBadly | PullStatus::OffsetTooSmall | PullStatus::OffsetReset => {
                code::PULL_OFFSET_MOVED
            }
        }
    }
}

/// For each record: its log offset, its size, and its queue offset relative to where the search started.
pub type Positions = SmallVec<(PhyOffset, u32, u32), 32>;

/// The result of a pull, without the records themselves.
pub struct PullFound {
    pub origin: Origin,
    pub status: PullStatus,
    pub code: i32,
    pub next: i64,
    pub min: i64,
    pub max: i64,
    /// The id of the broker that the client should pull from next.
    pub suggested: i64,
    pub positions: Positions,
    /// The offset that the pull asked for.
    pub asked: i64,
    /// [`Queues::keeping_rounds`](crate::queues::Queues::keeping_rounds) when the positions were found.
    pub keeping_rounds: u64,
    /// For static topics, the logical offset minus the physical offset.
    pub delta: Option<i64>,
    pub sys_flags: SysFlags,
}
