//! The erasures and late uploads that are still to be done. The manifest holds them, so the next master continues them.
//!
//! - An *erasure* uploads a pack again without the records that are deleted, opted out or expired. `erasable.rs` says
//!   which packs to check.
//! - A topic *opts out* with a retention of 0. When it opts in again, a *late upload* adds the omitted records that the
//!   commit log still has.
//!
//! `rewriting.rs` has the changes that record progress, and `write/rewrite.rs` runs the work.
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rewrites {
    /// The topics that opt out, each with the commit log offset from which the tier may lack its records.
    pub omitted: BTreeMap<Arc<str>, u64>,
    /// The part of the commit log that has to be searched for records that the tier lacks.
    pub late: Range<u64>,
    /// Whether that search cannot proceed. Retention then does not wait for it.
    pub is_late_stalled: bool,
    /// The topics whose opt-out is final. Copies of their messages in other topics are erased too.
    pub opted_out: BTreeSet<Arc<str>>,
    /// The commit log offset of each topic's last final deletion, while restore packs can have older records.
    pub final_deletions: BTreeMap<Arc<str>, u64>,
    /// The packs that may have records to erase.
    pub unchecked: BTreeMap<Place, Check>,
}

/// A group of packs that is checked as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Place {
    RestorePacks,
    /// The span that ends at this commit log offset.
    Span(u64),
    OpenSpan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    pub depth: Depth,
    /// The last commit that asked for the check. A job that began before it cannot complete the check.
    pub commit: u64,
}

/// What has to be read to find the records to erase. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Depth {
    /// The span's summary, which shows the packs of each queue.
    Summary,
    /// The packs with retries and dead letters.
    Copies,
    /// The queues of every pack. A summary lacks those that were dropped while its span was open.
    Queues,
}

impl Rewrites {
    /// Whether a late upload needs this segment of the commit log.
    pub(crate) fn needs(&self, segment: Range<u64>) -> bool {
        !self.is_late_stalled && segment.start.max(self.late.start) < segment.end.min(self.late.end)
    }

    /// Records that the tier may lack records of `topic` from the commit log offset `from` on.
    pub(super) fn omit(&mut self, topic: &Arc<str>, from: u64) {
        let known = self.omitted.entry(topic.clone()).or_insert(from);
        *known = from.min(*known);
    }

    pub(super) fn add_check(&mut self, place: Place, check: Check) {
        let known = self.unchecked.entry(place).or_insert(check);
        *known = Check { depth: known.depth.max(check.depth), commit: known.commit.max(check.commit) };
    }
}
