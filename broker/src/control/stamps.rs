//! Knows which version of each table file this broker found or last saved. The state log stores these stamps with its
//! position, so that the next start notices a file that is lost, changed or older, even together with its checksum.
//!
//! A [`Stamp`] is a file's checksum with the time of its save. Topics, groups and generations also have journals, which
//! extend their files, so the stamps include how far those reached. [`Files`] is the running broker's record;
//! [`TableStamps`] is the part that is stored.
//!
//! The state log's *position* says up to where the table files reflect the log, so a start replays only what follows.
//! If a file is older than that, the changes in between would be missed. `state_log/verify.rs` therefore
//! asks for [`Files::differences`] at each start. The *logged* files are those whose tables the state log carries.
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use uringmq_broker_rules::state_log::verify::Difference;
use uringmq_broker_shard::Io;
use uringmq_proto::store_files::{self, Follows, StoreFile};
use uringmq_store::StoreError;
use uringmq_store::state::json_table::{self, Condition, Stamp};

pub(crate) const TOPICS: &str = store_files::TOPICS.name();
pub(crate) const MAPPINGS: &str = store_files::MAPPINGS.name();
pub(crate) const GROUPS: &str = store_files::GROUPS.name();
pub(crate) const MODES: &str = store_files::REQUEST_MODES.name();
pub(crate) const OFFSETS: &str = store_files::OFFSETS.name();
/// Replaces `OFFSETS` when light queues are enabled, and also holds the offsets of their groups.
pub(crate) const LIGHT_OFFSETS: &str = store_files::LIGHT_OFFSETS.name();
pub(crate) const DELAYS: &str = store_files::DELAY_OFFSETS.name();
pub(crate) const POSITION: &str = store_files::STATE_LOG_POSITION.name();
const GENERATIONS: &str = store_files::GENERATIONS.name();
pub(super) const FILTERS: &str = store_files::FILTERS.name();

/// The order of the stored [`Counters`].
const JOURNALED: [&str; 2] = [TOPICS, GROUPS];

/// How far each table of [`JOURNALED`] has come: the counter of its data version, which grows with each change, after
/// its journal is applied. `None` stands for a damaged journal.
pub(crate) type Counters = [Option<i64>; 2];

/// Whether operators or Apache's broker may write the file.
pub(super) fn is_editable(file: &str) -> bool {
    store_files::ALL.iter().any(|row| row.name() == file && row.is_editable())
}

fn logged_files() -> impl Iterator<Item = &'static str> {
    store_files::following(Follows::StateLog).map(StoreFile::name)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TableStamps {
    files: BTreeMap<String, Stamp>,
    counters: Counters,
    /// The number of rows in the journal that extends this version of `generations.json`.
    #[serde(default, rename = "journaledGenerations")]
    journaled_generations: usize,
}

pub(crate) struct Files {
    /// How each logged file, and the position's, compared with its checksum file before this process saved anything.
    at_start: BTreeMap<&'static str, Condition>,
    /// The counters that the start found.
    pub loaded: Counters,
    /// The number of rows that the start found in the journal of `generations.json`.
    replayed_generations: Cell<usize>,
    /// The stamp of each logged file as it is on disk now.
    latest: RefCell<BTreeMap<String, Stamp>>,
    /// The files that must be written again even if their tables do not change. The start adds those that differ, and
    /// each save removes its file.
    stale: RefCell<BTreeSet<&'static str>>,
}

fn stamp_of(condition: Condition) -> Option<Stamp> {
    match condition {
        Condition::Current(stamp) | Condition::Replaced(stamp) | Condition::Unchecked(stamp) => Some(stamp),
        Condition::Absent | Condition::Damaged => None,
    }
}

/// Whether a table lacks changes that it had when the stamps were stored. Both arguments are as in [`Counters`].
fn is_behind(loaded: Option<i64>, expected: Option<i64>) -> bool {
    let Some(expected) = expected else { return false };
    loaded.is_none_or(|loaded| loaded < expected)
}

impl Files {
    /// Inspects the files in `dir`. Call it before any of them is saved.
    pub(super) async fn inspect(io: &Io, dir: &Path, loaded: Counters) -> Result<Self, StoreError> {
        let mut at_start = BTreeMap::new();
        for file in logged_files().chain([POSITION]) {
            at_start.insert(file, json_table::inspect(io, &dir.join(file)).await?);
        }
        let latest = logged_files().filter_map(|file| Some((file.to_owned(), stamp_of(at_start[file])?))).collect();
        Ok(Files {
            at_start,
            loaded,
            replayed_generations: Cell::new(0),
            latest: RefCell::new(latest),
            stale: RefCell::default(),
        })
    }

    pub(crate) fn at_start(&self, file: &str) -> Condition {
        self.at_start[file]
    }

    pub(crate) fn was_usable(&self, file: &str) -> bool {
        stamp_of(self.at_start(file)).is_some()
    }

    pub(super) fn record_save(&self, file: &str, stamp: Stamp) {
        if logged_files().any(|logged| logged == file) {
            self.latest.borrow_mut().insert(file.to_owned(), stamp);
            self.stale.borrow_mut().remove(file);
        }
    }

    pub(crate) fn stamps(&self, counters: Counters, journaled_generations: usize) -> TableStamps {
        TableStamps { files: self.latest.borrow().clone(), counters, journaled_generations }
    }

    /// The files that the start found neither as `expected` nor in a later version that this broker saved. `expected`
    /// is `None` if no stamps were stored.
    pub(crate) fn differences(&self, expected: Option<&TableStamps>) -> BTreeMap<&'static str, Difference> {
        let mut found: BTreeMap<_, _> =
            logged_files().filter_map(|file| Some((file, self.difference(file, expected)?))).collect();
        let Some(expected) = expected else { return found };
        for (index, file) in JOURNALED.into_iter().enumerate() {
            if is_behind(self.loaded[index], expected.counters[index]) {
                found.entry(file).or_insert(Difference::Damaged);
            }
        }
        if self.has_lost_generations(expected) {
            found.insert(GENERATIONS, Difference::Damaged);
        }
        found
    }

    /// Whether the journal of `generations.json` has lost rows. A rewrite of that file starts a new journal, so the
    /// numbers can be compared only if the file is the expected one.
    fn has_lost_generations(&self, expected: &TableStamps) -> bool {
        let is_same_file = stamp_of(self.at_start(GENERATIONS)).as_ref() == expected.files.get(GENERATIONS);
        is_same_file && self.replayed_generations.get() < expected.journaled_generations
    }

    fn difference(&self, file: &str, expected: Option<&TableStamps>) -> Option<Difference> {
        let stored = expected.and_then(|stamps| stamps.files.get(file));
        let differs = match self.at_start(file) {
            Condition::Damaged => return Some(Difference::Damaged),
            Condition::Absent => stored.is_some(),
            // The file matches its checksum file, so this broker saved it. It may have done so after it stored the
            // stamps, so only an older version is wrong.
            Condition::Current(found) => {
                stored.is_some_and(|stored| found.crc != stored.crc && found.saved_ms < stored.saved_ms)
            }
            // The file contradicts its checksum file. That is right only if an earlier start found and accepted it so.
            Condition::Replaced(found) => stored != Some(&found),
            // The file has no checksum file, so only stored stamps can reveal a change.
            Condition::Unchecked(found) => expected.is_some() && stored.is_none_or(|stored| found.crc != stored.crc),
        };
        if !differs {
            return None;
        }
        Some(if is_editable(file) { Difference::Edited } else { Difference::Damaged })
    }

    pub(crate) fn mark_stale(&self, files: impl Iterator<Item = &'static str>) {
        self.stale.borrow_mut().extend(files);
    }

    pub(super) fn is_stale(&self, file: &str) -> bool {
        self.stale.borrow().contains(file)
    }

    pub(super) fn record_replayed_generations(&self, rows: usize) {
        self.replayed_generations.set(rows);
    }
}
