//! Keeps a deleted compaction topic for an undelete. Such a topic has no rows in the manifest. Its messages are in the
//! compacted files of the last snapshot before the deletion, and in the restore packs from that snapshot's `log_min`
//! on.
//!
//! A snapshot lists a compacted file as `compacted/TOPIC/QUEUE/FROM-TO.SUFFIX`, where `FROM` and `TO` are queue
//! offsets. After the deletion, `write/snapshots.rs` goes on listing those files, but *sets them aside* under
//! `deleted/TOPIC/BEGINS/`. `BEGINS` is the commit log offset at which the topic's generation began. An empty file
//! there, named `packs from LOG_MIN`, keeps the restore packs from being dropped.
//!
//! In this file, `log` is the parts of the commit log in which the deleted topic existed.
use super::state::{CompactedFile, FileIdentity, SnapshotRef};
use crate::format::object::ObjectRef;
use crate::format::row::QueueId;
use std::collections::BTreeMap;
use std::ops::Range;
use uringmq_store::derived::compaction;

const DIR: &str = "deleted/";
const PACKS_FROM: &str = "/packs from ";

fn dir_of(topic: &str, log: &[Range<u64>]) -> String {
    format!("{DIR}{topic}/{}", log.first().map_or(0, |part| part.start))
}

impl FileIdentity {
    /// The queue id, and the queue offsets that the file covers.
    pub(crate) fn place(&self) -> Option<(u32, Range<u64>)> {
        let mut parts = self.path.rsplit('/');
        let (from, to) = parts.next()?.split('.').next()?.split_once('-')?;
        Some((parts.next()?.parse().ok()?, from.parse().ok()?..to.parse().ok()?))
    }

    /// The topic of a file that is not set aside.
    pub(crate) fn topic(&self) -> &str {
        self.path.rsplit('/').nth(2).unwrap_or_default()
    }

    /// The queue of a file that is not set aside.
    pub(crate) fn queue(&self) -> Option<QueueId> {
        Some(QueueId { topic: self.topic().into(), queue: self.place()?.0 })
    }
}

/// The offset at which the last of each queue's `files` ends. None of them may be set aside.
pub(crate) fn ends_of<'f>(files: impl IntoIterator<Item = &'f FileIdentity>) -> BTreeMap<QueueId, u64> {
    let mut ends = BTreeMap::new();
    for (queue, (_, offsets)) in files.into_iter().filter_map(|file| file.queue().zip(file.place())) {
        let end = ends.entry(queue).or_insert(0);
        *end = offsets.end.max(*end);
    }
    ends
}

impl CompactedFile {
    /// Whether the file belongs to the present topic of its name, which was last deleted at this commit log offset.
    pub(crate) fn is_live(&self, last_deletion: u64) -> bool {
        !self.is_set_aside() && self.object.id.log_offset > last_deletion
    }

    pub(crate) fn is_set_aside(&self) -> bool {
        self.identity.path.starts_with(DIR)
    }

    /// The commit log offset from which this file keeps the restore packs, if it is one that does.
    pub(crate) fn packs_from(&self) -> Option<u64> {
        self.identity.path.split_once(PACKS_FROM)?.1.parse().ok()
    }

    /// The file with the `empty` object that keeps the restore packs from `log_min` on.
    pub(crate) fn keeping_packs(topic: &str, log: &[Range<u64>], log_min: u64, empty: ObjectRef) -> Self {
        let path = format!("{}{PACKS_FROM}{log_min}", dir_of(topic, log));
        CompactedFile { identity: FileIdentity { path, bytes: 0, modified_ns: 0 }, object: empty }
    }

    /// This file under its path for after the deletion, if it belongs to `topic`.
    pub(crate) fn moved_aside(&self, topic: &str, log: &[Range<u64>]) -> Option<Self> {
        let rest = self.identity.path.strip_prefix(&format!("{}/{topic}/", compaction::DIR))?;
        let path = format!("{}/{rest}", dir_of(topic, log));
        Some(CompactedFile { identity: FileIdentity { path, ..self.identity }, object: self.object })
    }
}

impl SnapshotRef {
    /// The commit log offset from which a restore or an undelete reads the restore packs.
    pub(crate) fn packs_from(&self) -> u64 {
        self.compacted.iter().filter_map(CompactedFile::packs_from).fold(self.log_min, u64::min)
    }

    /// The files of the deleted topic that existed in the parts `log` of the commit log.
    pub(crate) fn set_aside(&self, topic: &str, log: &[Range<u64>]) -> Vec<CompactedFile> {
        let dir = dir_of(topic, log) + "/";
        self.compacted.iter().filter(|file| file.identity.path.starts_with(&dir)).cloned().collect()
    }
}
