//! The removals that can still be undone: deleted topics and shortened retentions. Their packs stay live until the
//! grace period has passed; the removal is then *final*. A *purge* makes it final at once. All times are elapsed times
//! of the manifest's timeline. `undoing.rs` applies the changes.
//!
//! A name can be deleted and used again, so it can have several *generations*. Commit log offsets tell them apart: a
//! deletion is identified by its offset, and a queue's row by `Row::begins`.
use crate::format::row::{QueueId, Row};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// No topic name has this character.
const ALIAS_MARK: char = '\0';

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Undo {
    /// The deletions that are not final, by topic name.
    pub deleted: BTreeMap<Arc<str>, Vec<Deleted>>,
    /// The commit log offset of the newest deletion that was committed.
    pub last_deletion: u64,
    /// The topics that were brought back, by name. After another deletion, the entry stays under its [`former_name`]
    /// while that deletion can be undone.
    pub undeleted: BTreeMap<Arc<str>, Undeleted>,
    pub shortened: BTreeMap<Arc<str>, Shortened>,
    /// Each span's `log_end`, and when the span was closed. Its messages are at least that old.
    pub closed: Vec<(u64, i64)>,
    /// Whether a purge is unfinished. Meanwhile dropped objects have no grace period.
    pub is_purging: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deleted {
    /// The commit log offset of the deletion. The manifest learns it from the next snapshot. If a round with the
    /// records of a recreated topic is committed before that, its restarted queue offsets show the deletion first.
    /// This is then `None` until the snapshot.
    pub at: Option<u64>,
    /// When the grace period began.
    pub since_ms: i64,
    /// The values of `Topic::hours` and `Topic::expired_to` at the deletion.
    pub hours: u32,
    pub expired_to: u64,
    /// The topic's rows by queue id. An undelete takes them out, and leaves this entry in place.
    pub rows: Vec<(u32, Row)>,
}

impl Deleted {
    pub(crate) fn messages(&self) -> u64 {
        self.rows.iter().map(|(_, row)| row.end.saturating_sub(row.min)).sum()
    }
}

/// Says which records belong to a topic that was brought back. Its name may have had other generations in between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Undeleted {
    /// The parts of the commit log in which it existed, in order. Each ends at a deletion that was undone.
    pub log: Vec<Range<u64>>,
    /// The commit log offset of the name's last deletion. All later records belong to the topic.
    pub from: u64,
}

impl Undeleted {
    /// Whether a record of this name at the commit log offset `phy` belongs to the topic.
    pub(crate) fn owns(&self, phy: u64) -> bool {
        phy >= self.from || self.log.iter().any(|part| part.contains(&phy))
    }

    /// The commit log offset of the deletion that this undelete undoes. `None` only if it was taken back; see
    /// [`Undo::unfinished`].
    pub(crate) fn undone_deletion(&self) -> Option<u64> {
        self.log.last().map(|part| part.end)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shortened {
    /// The former retention, which still applies.
    pub hours: u32,
    /// When the grace period began.
    pub since_ms: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UndoChange {
    /// The topic's deletion with this [`Deleted::at`] becomes final.
    DeletionIsFinal(Arc<str>, Option<u64>),
    /// The topic's shorter retention takes effect.
    ShorteningIsFinal(Arc<str>),
    /// Brings a deleted topic back.
    Undeleted(Arc<str>, Undeleted),
    /// Begins or ends a purge.
    Purging(bool),
}

impl Undo {
    pub(crate) fn deletions(&self) -> impl Iterator<Item = (&Arc<str>, &Deleted)> {
        self.deleted.iter().flat_map(|(name, all)| all.iter().map(move |deleted| (name, deleted)))
    }

    pub(crate) fn deletions_of(&self, topic: &str) -> &[Deleted] {
        self.deleted.get(topic).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (QueueId, Row)> {
        self.deletions().flat_map(|(name, deleted)| {
            deleted.rows.iter().map(|(queue, row)| (QueueId { topic: name.clone(), queue: *queue }, *row))
        })
    }

    /// Whether the record at the commit log offset `phy` was brought back, and no later deletion of it is final.
    pub(crate) fn has_brought_back(&self, topic: &str, phy: u64) -> bool {
        let owns_record = |key: &str| self.undeleted.get(key).is_some_and(|undeleted| undeleted.owns(phy));
        // If the topic was deleted again, its entry has moved to the key of that deletion.
        let mut pending_deletions = self.deletions_of(topic).iter().filter_map(|deleted| deleted.at);
        owns_record(topic) || pending_deletions.any(|deletion| owns_record(&former_name(topic, deletion)))
    }

    /// An undelete is committed here first, and then carried out by the broker. If the broker's `deletions` still list
    /// the undone deletion, it never did its part. Once they also list a later deletion of that name, this returns the
    /// change that takes the undelete back, which must be committed before that deletion.
    pub(crate) fn unfinished(&self, deletions: &[(Arc<str>, u64)]) -> impl Iterator<Item = UndoChange> {
        deletions.iter().filter_map(move |(name, deletion)| {
            let undeleted = self.undeleted.get(name)?;
            if undeleted.undone_deletion() != Some(*deletion) {
                return None;
            }
            let is_deleted_again = deletions.iter().any(|(other, later)| other == name && *later > undeleted.from);
            if !is_deleted_again {
                return None;
            }
            // With an empty `log`, no record from before the deletion belongs to the topic.
            Some(UndoChange::Undeleted(name.clone(), Undeleted { log: Vec::new(), ..*undeleted }))
        })
    }

    /// Whether the topic's deletion at this commit log offset was undone.
    pub(crate) fn is_undone(&self, topic: &str, at: u64) -> bool {
        self.undeleted.get(topic).is_some_and(|undeleted| undeleted.log.iter().any(|part| part.end == at))
    }
}

/// The name of a deleted queue in a summary, where a successor may have its own name. A search needs the queue's row in
/// every summary, also in those from the time before it was brought back.
pub(crate) fn alias(queue: &QueueId, begins: u64) -> QueueId {
    QueueId { topic: former_name(&queue.topic, begins), queue: queue.queue }
}

/// A key for one generation of `topic`, which no real topic can have.
pub(super) fn former_name(topic: &str, phy: u64) -> Arc<str> {
    format!("{topic}{ALIAS_MARK}{phy}").into()
}

/// The inverse of [`former_name`]. Returns any other name unchanged.
pub(crate) fn real_name(topic: &str) -> &str {
    topic.split_once(ALIAS_MARK).map_or(topic, |(name, _)| name)
}
