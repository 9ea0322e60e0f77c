//! The state of the manifest after a commit. It has a row for each queue and a reference for each span, so its size
//! does not depend on the product of queues and objects.
use super::owner::Owner;
use super::rewrites::Rewrites;
use super::timeline::Timeline;
use super::undo::Undo;
use crate::error::Malformed;
use crate::format::object::ObjectRef;
use crate::format::pack::PackRef;
use crate::format::row::{PackSet, QueueId, Row, SPAN_PACKS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The number and the CRC-32 of the last commit. Numbers begin at 1.
    pub number: u64,
    pub crc: u32,
    /// The number of the newest commit whose resulting state is stored in the bucket. `older_base` is that of the
    /// stored state before it. 0 stands for the empty state.
    pub base: u64,
    pub older_base: u64,
    /// The number of the commit that made `claim`, the present writer's.
    pub claim_number: u64,
    pub claim: Claim,
    /// The committed end: the commit log offset up to which all rounds are in the tier.
    pub log_end: u64,
    pub last_record: Option<Fingerprint>,
    pub topics: BTreeMap<Arc<str>, Arc<Topic>>,
    /// The packs of the open span: those uploaded since the last summary.
    pub open: Vec<PackRef>,
    /// The spans that still have packs, oldest first.
    pub spans: Arc<Vec<Span>>,
    /// The packs that only a restore reads, oldest first.
    pub restore_packs: Arc<Vec<PackRef>>,
    pub snapshot: Option<Arc<SnapshotRef>>,
    pub timeline: Timeline,
    /// The deletions and shorter retentions that can still be undone.
    pub undo: Arc<Undo>,
    pub owner: Owner,
    /// The objects that are known to be missing or damaged, and are not replaced yet.
    pub lost: Arc<Vec<ObjectRef>>,
    /// The erasures and late uploads that are still to be done.
    pub rewrites: Arc<Rewrites>,
    /// From the start of the commit log that the last restore replaced, to the start of the new one.
    pub restored: Range<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// A random number that identifies one run of a master.
    pub writer: u64,
    /// The master's epoch in controller mode, and otherwise 0.
    pub epoch: u32,
    /// The master's client address; empty for a claim by a restore.
    pub address: Arc<str>,
}

/// Identifies a record, so that a log can be compared with the tier without a download.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub phy: u64,
    pub bytes: u32,
    pub crc: u32,
    pub store_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Topic {
    /// The last known retention, which applies if a master lacks the topic's configuration.
    pub hours: u32,
    /// The topic's messages have expired in all spans that end at or before this commit log offset.
    pub expired_to: u64,
    pub rows: BTreeMap<u32, Row>,
}

impl Topic {
    /// The `hours` of a compaction topic. It has no rows, and is listed only so that its opt-out is noticed.
    pub(crate) const COMPACTION_HOURS: u32 = 1;

    pub(crate) fn has_history(&self) -> bool {
        self.rows.values().any(|row| !row.is_empty())
    }
}

/// A closed span: the consecutive upload rounds that one summary describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub summary: ObjectRef,
    pub log_end: u64,
    pub first_ms: i64,
    pub last_ms: i64,
    /// The packs that are not deleted.
    pub live: PackSet,
    /// The total size of the `live` packs, their key tables and the summary.
    pub bytes: u64,
    /// Whether an expiry or a deletion may have made some of the live packs unnecessary.
    pub needs_sweep: bool,
}

impl Span {
    /// The commit log offset at which the span's first round begins.
    pub(crate) fn log_start(&self) -> u64 {
        self.summary.id.log_offset
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotRef {
    pub object: ObjectRef,
    pub taken_ms: i64,
    /// The commit log's first offset when the snapshot was taken. Every message that was pending then is at or after
    /// it.
    pub log_min: u64,
    /// Records from this offset on belong to a store that was restored from this snapshot.
    pub valid_to: u64,
    pub compacted: Vec<CompactedFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CompactedFile {
    pub identity: FileIdentity,
    pub object: ObjectRef,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct FileIdentity {
    /// The path below the store's root.
    pub path: String,
    pub bytes: u64,
    pub modified_ns: i128,
}

impl SnapshotRef {
    pub(crate) fn objects(&self) -> impl Iterator<Item = ObjectRef> {
        self.compacted.iter().map(|file| file.object).chain([self.object])
    }
}

impl State {
    pub(crate) fn row(&self, topic: &str, queue: u32) -> Option<Row> {
        self.topics.get(topic)?.rows.get(&queue).copied()
    }

    /// Where a commit log that begins at `log_min` counts as beginning. A restore leaves the lost disk's messages in
    /// the tier, so they must last as long as the new log's first segment.
    pub(crate) fn disk_start(&self, log_min: u64) -> u64 {
        if log_min <= self.restored.end { self.restored.start.min(log_min) } else { log_min }
    }

    /// All rows, sorted by queue.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (QueueId, Row)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic.rows.iter().map(|(queue, row)| (QueueId { topic: name.clone(), queue: *queue }, *row))
        })
    }

    /// The packs of the open span that still hold messages of some queue.
    pub(crate) fn needed_open(&self) -> PackSet {
        self.topics
            .values()
            .flat_map(|topic| topic.rows.values().copied())
            .chain(self.undo.rows().map(|(_, row)| row))
            .fold(PackSet::default(), |all, row| all.union(row.packs))
    }

    /// The spans that end after the commit log offset `phy`.
    pub(crate) fn spans_after(&self, phy: u64) -> &[Span] {
        &self.spans[self.spans.partition_point(|span| span.log_end <= phy)..]
    }

    /// The objects that belong to no closed span: the open span's packs, the restore packs and the snapshot's objects.
    pub(crate) fn loose_objects(&self) -> impl Iterator<Item = ObjectRef> {
        let packs = self.open.iter().chain(self.restore_packs.iter()).map(|pack| pack.object);
        packs.chain(self.snapshot.iter().flat_map(|snapshot| snapshot.objects()))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.loose_objects()
            .map(|object| object.bytes())
            .chain(self.spans.iter().map(|span| span.bytes))
            .fold(0, u64::saturating_add)
    }

    /// Sets `needs_sweep` on the spans whose end is after the commit log offset `from`, and at or before `to`.
    pub(super) fn mark_for_sweep(&mut self, from: u64, to: u64) {
        let spans = Arc::make_mut(&mut self.spans);
        let first = spans.partition_point(|span| span.log_end <= from);
        spans[first..].iter_mut().take_while(|span| span.log_end <= to).for_each(|span| span.needs_sweep = true);
    }

    pub(crate) fn check(&self) -> Result<(), Malformed> {
        if self.open.len() > SPAN_PACKS_MAX {
            return Err(Malformed("a span has too many packs"));
        }
        Ok(())
    }
}
