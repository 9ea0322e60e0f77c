//! What the workloads of the cluster rig record in the history about each request that changes or reads state. The
//! checkers in `judge` read these records after the run.
use serde::Serialize;
use std::fmt;

/// The value of a key that does not exist, and of a lock that is free.
pub(super) const ABSENT: &str = "absent";
/// Suffix of a recorded consumer offset whose reset no consumer has seen yet. The broker ignores commits in that state.
pub(super) const RESET_PENDING: &str = ", reset pending";
/// The value of a popped message that comes from a retry topic.
pub(super) const RETRY: &str = "retry";

/// A kind of broker state under test. One client exercises it, one request at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Workload {
    Topics,
    Groups,
    Users,
    Offsets,
    Modes,
    Locks,
    Timers,
    NewTopicTimers,
    Delays,
    Transactions,
    Pops,
    OrderedPops,
    Resends,
    Backlog,
    Purges,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Action {
    Read,
    Create,
    Recreate,
    Change,
    Delete,
    SetPolicy,
    DeletePolicy,
    Commit,
    Reset,
    /// The pull that notifies a consumer of an offset reset. Its response does not guarantee replication.
    TakeReset,
    Lock,
    Unlock,
    Send,
    Resend,
    SendBack,
    Recall,
    Rollback,
    /// The broker has asked for the outcome of a transaction.
    Check,
    Receive,
    Ack,
    Purge,
}

impl Workload {
    /// The workloads whose guarantees do not depend on the brokers' clocks.
    pub(super) const UNTIMED: [Self; 5] = [Self::Topics, Self::Groups, Self::Users, Self::Offsets, Self::Modes];
    pub(super) const TIMED: [Self; 7] = [
        Self::Locks,
        Self::Timers,
        Self::NewTopicTimers,
        Self::Delays,
        Self::Transactions,
        Self::Pops,
        Self::OrderedPops,
    ];

    /// Returns the actions that must each succeed at least once in a run.
    pub(super) fn actions(self) -> &'static [Action] {
        use Action::*;
        match self {
            Self::Topics => &[Create, Change, Send, Delete, Recreate, Read],
            Self::Groups => &[Create, Change, Delete, Recreate, Read],
            Self::Users => &[Create, Change, SetPolicy, DeletePolicy, Delete, Recreate, Read],
            Self::Offsets => &[Commit, Reset, Delete, Read],
            Self::Modes => &[Change, Read],
            Self::Locks => &[Lock, Unlock, Read],
            Self::Timers => &[Send, Recall, Receive],
            Self::NewTopicTimers => &[Send, Receive],
            Self::Delays => &[Send, SendBack, Receive],
            Self::Transactions => &[Send, Commit, Rollback, Check, Receive],
            Self::Pops | Self::OrderedPops => &[Send, Receive, Ack],
            Self::Resends => &[Send, Resend, Receive],
            Self::Backlog => &[Send, Read],
            Self::Purges => &[Send, Purge, Read],
        }
    }

    /// The topic of a workload that nobody consumes, and whose messages every broker must replay at the end.
    pub(super) fn retained_topic(self) -> Option<&'static str> {
        match self {
            Self::Backlog => Some("Backlog"),
            Self::Purges => Some("Purges"),
            _ => None,
        }
    }
}

/// One request to a master. Times are ms since 1970 on the clients' clock.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Call {
    pub(super) begun_ms: i64,
    pub(super) done_ms: i64,
    pub(super) broker: usize,
    pub(super) epoch: i32,
    /// Why the request failed. A failed request is indeterminate: it may or may not have taken effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Operation {
    pub(super) workload: Workload,
    /// The number of a key or of a message, within the workload.
    pub(super) key: usize,
    pub(super) action: Action,
    /// The key's whole value, as read or after the change. For a message, its location, such as a topic or offset.
    pub(super) value: String,
    /// The earliest time at which a sent message is due, or a popped message is visible again. 0 if neither applies.
    pub(super) due_ms: i64,
    #[serde(flatten)]
    pub(super) call: Call,
}

impl Operation {
    pub(super) fn is_acknowledged(&self) -> bool {
        self.call.failure.is_none()
    }
}

/// The time of day in UTC, as in the servers' logs.
pub(super) fn time_of_day(at_ms: i64) -> String {
    let seconds = at_ms / 1000;
    format!("{:02}:{:02}:{:02}.{:03}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60, at_ms % 1000)
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { begun_ms, done_ms, broker, epoch, failure } = &self.call;
        write!(f, "{} +{} ms, broker {broker}, epoch {epoch}: ", time_of_day(*begun_ms), done_ms - begun_ms)?;
        write!(f, "{:?} {}", self.action, self.key)?;
        if !self.value.is_empty() {
            write!(f, " '{}'", self.value)?;
        }
        if self.due_ms != 0 {
            write!(f, ", due {}", time_of_day(self.due_ms))?;
        }
        failure.iter().try_for_each(|why| write!(f, " (indeterminate: {why})"))
    }
}
