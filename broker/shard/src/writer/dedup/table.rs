//! The writer's table of recent messages: for each [`Name`], an [`Entry`] for its latest record. Each topic with
//! `dedup.window` has a [`Window`], which says how long its entries count. A topic only ever loses its oldest entries,
//! so an entry that is present has no forgotten successor.
//!
//! The table also queues its new entries until `delivery/dedup/` writes them to the commit log as a [`List`]; until
//! then they are *unlisted*. The same queue undoes the entries of a failed write.
use super::index::{AgeQueue, Entry, Index, Slot};
use super::list::{LISTED_BYTES, List, SECTION_HEAD_BYTES, Section};
use super::stamp::Name;
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_proto::types::TopicId;

/// How many entries are evicted or expired at once.
const STEP_ENTRIES: usize = 256;
/// A list is due after this many entries, or this growth of the commit log. A start scans what no list covers.
const UNLISTED_ENTRIES_MAX: usize = 4096;
const UNLISTED_BYTES_MAX: u64 = 16 << 20;

/// The window of all recalls, which cancel timers. A message that is sent again after its recall must be stored.
/// Recalls share a window because one that names no topic cancels a timer of any. It exists whenever another does.
pub const RECALLS: TopicId = TopicId(u32::MAX);

/// The state of one topic, or of [`RECALLS`].
#[derive(Default)]
pub struct Window {
    /// Empty for [`RECALLS`].
    pub topic: Arc<str>,
    /// 0 while the entries of a topic that is no longer checked are being removed.
    pub length_ms: i64,
    /// Whether messages without a `DEDUP_KEY` are checked too, by their id.
    pub by_id: bool,
    /// Whether any entry has been named by an id.
    pub has_ids: bool,
    /// Entries below this log offset are void, because unchecked messages or a deletion may have followed them.
    pub since: u64,
    /// Entries up to this steady time may have been evicted, not loaded, or deleted with their segment.
    pub lost_ms: Option<i64>,
    /// Counts the resends that were dropped.
    pub duplicates: u64,
    /// Counts the messages that were stored although their key was in the window, because their content differed.
    pub conflicts: u64,
    entries: AgeQueue,
}

impl Window {
    /// Whether a record with this log offset and steady store time is within the window.
    pub fn includes(&self, phy: u64, stored_ms: i64, now_ms: i64) -> bool {
        phy >= self.since && now_ms.saturating_sub(stored_ms).max(0) < self.length_ms
    }

    pub fn is_of_topic(&self) -> bool {
        !self.topic.is_empty()
    }
}

#[derive(Default)]
pub struct Table {
    /// The most entries of all windows together.
    pub capacity: usize,
    /// Allocated only while there is a window.
    index: Index,
    pub windows: IndexMap<TopicId, Window, DefaultHashBuilder>,
    /// The entries from `listed_to` on, in log order, each with the slot of the entry that it replaced.
    unlisted: VecDeque<(Entry, Slot)>,
    /// The topics whose `since` is in no list yet.
    reset: Vec<TopicId>,
    /// The log offset at which the next list begins.
    listed_to: u64,
}

impl Table {
    pub fn new(capacity: usize, log_end: u64) -> Self {
        Table { capacity, listed_to: log_end, ..Table::default() }
    }

    pub fn bytes(&self) -> usize {
        self.index.bytes() + self.unlisted.capacity() * size_of::<(Entry, Slot)>()
    }

    /// Applies a topic's attributes. Returns true if checks have just begun, begun to include ids, or ended. The
    /// topic's entries then count only from the log offset `since`.
    pub fn configure(&mut self, topic: &Topic, since: u64) -> bool {
        let length_ms = i64::from(topic.config.dedup_window_s()) * 1000;
        if length_ms == 0 && !self.windows.contains_key(&topic.id) {
            return false;
        }
        if self.index.bytes() == 0 {
            self.index = Index::new(self.capacity);
        }
        // A recall must outlast the timers that it cancels, including one that is resent after it.
        let recalls = self.windows.entry(RECALLS).or_default();
        recalls.length_ms = recalls.length_ms.max(2 * length_ms);
        let by_id = topic.config.dedups_by_id();
        let window = self.windows.entry(topic.id).or_default();
        let is_reset = window.length_ms == 0 || length_ms == 0 || (by_id && !window.by_id);
        window.topic = topic.name.clone();
        window.length_ms = length_ms;
        window.by_id = by_id;
        if is_reset {
            window.since = since;
        }
        is_reset
    }

    /// Applies the change of a topic, which is `None` if it was deleted.
    pub fn follow(&mut self, id: TopicId, topic: Option<&Topic>, log_end: u64) {
        let Some(topic) = topic else {
            self.close(id);
            return;
        };
        if self.configure(topic, log_end) {
            self.reset.push(id);
        }
    }

    /// Ends a topic's checks. [`Table::expire`] then removes its entries and its window.
    fn close(&mut self, id: TopicId) {
        if let Some(window) = self.windows.get_mut(&id) {
            window.length_ms = 0;
        }
    }

    /// How far back every resend is recognised. A timer is not, if its recall may have been forgotten.
    pub fn covered_ms(&self, window: &Window, now_ms: i64) -> i64 {
        let lost_ms = window.lost_ms.max(self.windows[&RECALLS].lost_ms);
        lost_ms.map_or(window.length_ms, |lost_ms| (now_ms - lost_ms).clamp(0, window.length_ms))
    }

    /// Speeds up the lookups of these names that follow.
    pub fn prefetch(&self, names: impl Iterator<Item = Name>) {
        self.index.prefetch(names);
    }

    /// `now_ms` is called only if the name is known.
    pub fn latest(&self, topic: TopicId, name: Name, now_ms: impl FnOnce() -> i64) -> Option<Entry> {
        let entry = self.index.get(topic, name)?;
        self.windows.get(&topic)?.includes(entry.phy, entry.stored_ms, now_ms()).then_some(entry)
    }

    /// Adds the entry of a record that has just been placed. Its topic must have a window.
    pub fn insert(&mut self, entry: Entry) {
        let differs = |latest: Entry| latest.content != entry.content;
        let is_conflict =
            entry.name.is_key() && self.latest(entry.topic, entry.name, || entry.stored_ms).is_some_and(differs);
        self.make_room();
        let window = &mut self.windows[&entry.topic];
        window.has_ids |= !entry.name.is_key();
        window.conflicts += u64::from(is_conflict);
        // A busy topic expires its own entries, however little time the shard has for the periodic task.
        if self
            .index
            .oldest(&window.entries)
            .is_some_and(|old| !window.includes(old.phy, old.stored_ms, entry.stored_ms))
        {
            self.index.pop_oldest(&mut window.entries);
        }
        let replaced = self.index.hide(entry.topic, entry.name);
        self.unlisted.push_back((entry, replaced));
        self.index.push_newest(&mut window.entries, entry);
    }

    /// Adds an entry that is older than all others of its topic, unless it is obsolete or has no room.
    pub fn restore(&mut self, entry: Entry, now_ms: i64) {
        let Some((position, _, window)) = self.windows.get_full(&entry.topic) else { return };
        let is_wanted = window.lost_ms.is_none() && window.includes(entry.phy, entry.stored_ms, now_ms);
        if !is_wanted || self.index.get(entry.topic, entry.name).is_some() {
            return;
        }
        self.make_room();
        let window = &mut self.windows[position];
        window.has_ids |= !entry.name.is_key();
        // If making room has evicted entries of this window, an even older one must not be added.
        if window.lost_ms.is_none() {
            self.index.push_oldest(&mut window.entries, Entry { stored_ms: entry.stored_ms.min(now_ms), ..entry });
        }
    }

    /// Makes the next lists cover `range` too, if it ends where they would begin. `entries` are all that a scan found
    /// there, in log order.
    pub fn add_unlisted(&mut self, range: Range<u64>, entries: &VecDeque<Entry>) {
        if range.end == self.listed_to {
            self.listed_to = range.start;
            for entry in entries.iter().rev() {
                self.unlisted.push_front((*entry, Slot::default()));
            }
        }
    }

    /// Removes an entry whose record proves nothing, unless it has been replaced.
    pub fn forget(&mut self, entry: &Entry) {
        if self.latest(entry.topic, entry.name, || entry.stored_ms) == Some(*entry) {
            self.index.hide(entry.topic, entry.name);
        }
    }

    pub(crate) fn forget_name(&mut self, topic: TopicId, name: Name) {
        self.index.hide(topic, name);
    }

    /// Undoes the insertions from the log offset `written` on.
    pub fn roll_back(&mut self, written: u64) {
        let kept = self.unlisted.partition_point(|(entry, _)| entry.phy < written);
        for (entry, replaced) in self.unlisted.drain(kept..).rev() {
            self.index.hide(entry.topic, entry.name);
            self.index.show_again(replaced, &entry);
        }
    }

    /// If the table is full, evicts the oldest entries of the largest topic.
    fn make_room(&mut self) {
        if !self.index.is_full() {
            return;
        }
        let largest = self.windows.values_mut().max_by_key(|window| window.entries.len).expect("entries have windows");
        let count = STEP_ENTRIES.min(largest.entries.len.div_ceil(2));
        let evicted = (0..count).filter_map(|_| self.index.pop_oldest(&mut largest.entries));
        let newest_ms = evicted.filter(|entry| entry.phy >= largest.since).map(|entry| entry.stored_ms).max();
        largest.lost_ms = largest.lost_ms.max(newest_ms);
    }

    /// Removes some obsolete entries of the window at `position`. Returns whether more may remain. A closed window
    /// that is empty is replaced by the last one.
    pub fn expire(&mut self, position: usize, now_ms: i64, log_start: u64) -> bool {
        let window = &mut self.windows[position];
        for _ in 0..STEP_ENTRIES {
            let Some(oldest) = self.index.oldest(&window.entries) else {
                if window.length_ms == 0 {
                    self.windows.swap_remove_index(position);
                }
                return false;
            };
            if window.includes(oldest.phy, oldest.stored_ms, now_ms) {
                if oldest.phy >= log_start {
                    return false;
                }
                // Retention has deleted its record before the window ended.
                window.lost_ms = Some(oldest.stored_ms);
            }
            self.index.pop_oldest(&mut window.entries);
        }
        true
    }

    pub fn is_list_due(&self, written: u64) -> bool {
        let has_many = self.unlisted.get(UNLISTED_ENTRIES_MAX - 1).is_some_and(|(entry, _)| entry.phy < written);
        !self.windows.is_empty()
            && (has_many || !self.reset.is_empty() || written >= self.listed_to + UNLISTED_BYTES_MAX)
    }

    /// Takes the next list of entries below the log offset `written`. It exceeds `bytes_max` by one topic and one entry
    /// at most.
    pub fn take_list(&mut self, written: u64, bytes_max: usize) -> List<'_> {
        let mut sections = BTreeMap::new();
        let mut bytes = 0;
        while bytes < bytes_max {
            // Each round lists one written entry or, when none is left, one topic that was reset.
            let is_written = self.unlisted.front().is_some_and(|(entry, _)| entry.phy < written);
            let entry = if is_written { self.unlisted.pop_front().map(|(entry, _)| entry) } else { None };
            let Some(topic) = entry.map(|entry| entry.topic).or_else(|| self.reset.pop()) else { break };
            bytes += LISTED_BYTES;
            let Some(window) = self.windows.get(&topic) else { continue };
            let section = sections.entry(topic).or_insert_with(|| {
                bytes += SECTION_HEAD_BYTES + window.topic.len();
                Section { topic: &window.topic, since: window.since, entries: Vec::new() }
            });
            section.entries.extend(entry);
        }
        if self.unlisted.len() < UNLISTED_ENTRIES_MAX {
            self.unlisted.shrink_to(2 * UNLISTED_ENTRIES_MAX);
        }
        let end = self.unlisted.front().map_or(written, |(entry, _)| entry.phy.min(written));
        let start = std::mem::replace(&mut self.listed_to, end);
        List { range: start..end, sections: sections.into_values().collect() }
    }
}
