//! Counts what the sequences of the model rig have met of retention, so that a run's summary shows what it has tested.
use std::fmt::{self, Display, Formatter};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counted {
    TimeUnset,
    TimeWritten,
    Expiry,
    KeptForGroup,
    KeptForIdleGroup,
    KeptByReserveTime,
    KeptDeadLetter,
    KeptDelivery,
    Released,
    PurgeOfAll,
    PurgeByTime,
    DroppedByPurge,
    DroppedByAge,
    DroppedByBytes,
    DroppedRetry,
    Kill,
    ClockStep,
}

/// In the order of [`Counted`].
const LABELS: [&str; Counted::ClockStep as usize + 1] = [
    "sequences with fileReservedTime unset",
    "sequences with fileReservedTime written",
    "expiries",
    "messages kept for a group",
    "messages kept for the idle group",
    "messages kept by reserve.time",
    "dead letters kept",
    "deliveries of kept messages",
    "kept messages released",
    "purges of all messages",
    "purges before a time",
    "messages dropped by a purge",
    "messages dropped by max.age",
    "messages dropped by max.bytes",
    "retries dropped",
    "kills after messages were kept or dropped",
    "clock steps under reserve.time or a limit",
];

#[derive(Clone, Debug, Default)]
pub(crate) struct Counts([usize; LABELS.len()]);

impl Counts {
    pub(super) fn add(&mut self, what: Counted, count: usize) {
        self.0[what as usize] += count;
    }

    pub(super) fn absorb(&mut self, other: &Counts) {
        for (own, more) in self.0.iter_mut().zip(other.0) {
            *own += more;
        }
    }
}

impl Display for Counts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "retention, in the sequences that passed:")?;
        self.0.iter().zip(LABELS).try_for_each(|(count, label)| write!(f, "\n{count:>8} {label}"))
    }
}
