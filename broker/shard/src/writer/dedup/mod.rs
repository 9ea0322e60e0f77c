//! Stores a resent message once, in topics with `dedup.window`. Only the writer sees all queues in order, so it owns
//! the table of recent messages. `delivery/dedup/` saves that table and loads it.
//!
//! - A message's *name* is a hash of its `DEDUP_KEY`, or else of its sender and id ([`stamp`]).
//! - The [`table`] has an *entry* for the latest record of each name, for as long as the topic's *window* lasts.
//! - A *run* is one send within an append group. Its *items* are its records: one, or those of a client's batch.
//! - A *suspect* is what an item seems to repeat ([`judge`]). Hashes can collide, so an item is dropped only after a
//!   comparison with the stored record ([`resend`]).
//!
//! For each run that must be checked, the writer calls [`Dedup::diverts`]. Unless that returns true, it places the run
//! in the log, and on success calls [`Dedup::placed`] before it judges another.
//!
//! A topic's first key goes through control, which marks the topic (`has_dedup_keys`), so that a start looks for recent
//! keys only in such topics. A full table loses only its oldest entries.
mod index;
mod judge;
mod list;
mod resend;
pub mod stamp;
mod table;

pub use index::Entry;
pub use judge::{entry_by_id, entry_of_stored};
pub use list::List;
pub use table::{RECALLS, Table, Window};

use super::Writer;
use crate::Shard;
use crate::appends::{AppendGroup, Receipt};
use crate::mesh::Msg;
use resend::Resend;
use smallvec::SmallVec;
use stamp::{DedupStamp, Name};
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;
use uringmq_base::wake::Event;
use uringmq_proto::record;
use uringmq_proto::types::{PhyOffset, TopicId};

const ENTRIES_MAX: usize = index::SLOT_MAX as usize;
/// The table's buckets are prefetched for this many single messages at once.
const PREFETCHED_RUNS: usize = 16;

#[derive(Default)]
pub struct Dedup {
    /// Has no capacity on a slave, and until a master has its topics.
    pub table: RefCell<Table>,
    /// Wakes the task that writes lists and expires entries.
    pub upkeep_due: Event,
    /// While the table is being loaded, the sends that wait for it.
    parked: RefCell<Option<Vec<AppendGroup>>>,
    /// The entries of the run that is being placed, one for each record.
    placing: RefCell<Vec<Option<Entry>>>,
    /// Counts failed writes of the log. After one, a suspect's offset may belong to another record.
    failed_writes: Cell<u64>,
}

impl Dedup {
    pub fn of(shard: &Shard) -> &Self {
        &shard.writer().dedup
    }

    /// Creates an empty table for a log that ends at `log_end`. Checked sends wait until [`Dedup::end_loading`].
    pub fn begin_loading(&self, shard: &Shard, log_end: PhyOffset) {
        // The table takes up to half of the memory for sends, so a broker without one gives up nothing.
        let capacity = (shard.appends.memory.limit() / 2 / index::ENTRY_BYTES).clamp(1, ENTRIES_MAX);
        let mut table = Table::new(capacity, log_end.0);
        for topic in shard.topics.borrow().by_name.values() {
            table.configure(topic, shard.generations.borrow().topic(&topic.name).phy);
        }
        self.table.replace(table);
        self.parked.replace(Some(Vec::new()));
    }

    pub fn end_loading(&self, shard: &Shard) {
        let parked = self.parked.take().unwrap_or_default();
        // Each goes to the front of the writer's inbox, so the last goes first.
        for send in parked.into_iter().rev() {
            shard.writer().take_first(send);
        }
    }

    /// Judges the group's `n`th run. Returns true if the writer must not place it, because it waits for the table to
    /// load, or has a suspect. What must be stored then returns to the writer's inbox.
    pub(super) fn diverts(&self, shard: &Shard, group: &AppendGroup, n: usize) -> bool {
        let mut table = self.table.borrow_mut();
        let mut entries = self.placing.borrow_mut();
        entries.clear();
        if table.windows.is_empty() {
            return false; // Commits and recalls of all topics come here.
        }
        entries.extend(judge::entries(&table, &shard.topics.borrow(), group, n));
        let Some(&Entry { topic, .. }) = entries.iter().flatten().next() else { return false };
        if let Some(parked) = &mut *self.parked.borrow_mut() {
            parked.push(group.excerpt(n, |_| true));
            return true;
        }
        if entries.len() > 1 {
            table.prefetch(entries.iter().flatten().map(|entry| entry.name));
        } else if n.is_multiple_of(PREFETCHED_RUNS) {
            prefetch_runs(&table, group, n);
        }
        // Most sends are one message with a new name.
        if let [Some(only)] = entries[..]
            && table.latest(only.topic, only.name, || shard.steady_ms()).is_none()
        {
            return false;
        }
        let suspects = judge::suspects(&table, &entries, || judge::records(group, n).collect(), || shard.steady_ms());
        if suspects.is_empty() {
            return false;
        }
        // The new items of a batch wait too. A later send must not match a message that one of them replaces.
        for (at, entry) in entries.iter().enumerate() {
            let is_suspected = suspects.binary_search_by_key(&at, |(item, _)| *item).is_ok();
            if !is_suspected && let Some(new) = entry {
                table.forget_name(new.topic, new.name);
            }
        }
        let resend =
            Resend { send: group.excerpt(n, |_| true), topic, suspects, failed_writes: self.failed_writes.get() };
        // A spawned task would run at once, while the writer borrows its inbox.
        shard.mesh.push(shard.id, Msg::task(|shard| resend.settle(shard)));
        true
    }

    /// Adds the entries of the run that [`Dedup::diverts`] has just let pass. A resend thus finds the first message
    /// even before that is written.
    pub(super) fn placed(&self, shard: &Shard, group: &AppendGroup, n: usize, receipt: Receipt) {
        let mut table = self.table.borrow_mut();
        let stored_ms = shard.steady_of(receipt.store_timestamp_ms, receipt.phy);
        let run = &group.runs[n];
        let mut at = 0_u32;
        for (entry, bytes) in self.placing.borrow().iter().zip(&group.lens[run.first_record as usize..]) {
            if let Some(entry) = entry {
                let entry = Entry { phy: receipt.phy.0 + u64::from(at), stored_ms, ..*entry };
                table.insert(entry);
                // A message with a key also replaces an earlier message with its id, if the table has one.
                if entry.name.is_key()
                    && table.windows[&entry.topic].has_ids
                    && let Some(by_id) =
                        entry_by_id(&entry, &record::parse_encoded(&group.bytes[(run.at + at) as usize..]))
                    && table.latest(by_id.topic, by_id.name, || stored_ms).is_some()
                {
                    table.insert(by_id);
                }
            }
            at += *bytes;
        }
    }

    /// Removes the entries of the records that were placed but not written.
    pub(super) fn write_failed(&self, shard: &Shard) {
        self.table.borrow_mut().roll_back(shard.marks.written.load(Ordering::Acquire));
        self.failed_writes.set(self.failed_writes.get() + 1);
    }

    pub(super) fn log_grew(&self, to: PhyOffset) {
        if self.table.borrow().is_list_due(to.0) {
            self.upkeep_due.set();
        }
    }
}

/// Prefetches the table's buckets for the last records of the group's next runs, from the `n`th on.
fn prefetch_runs(table: &Table, group: &AppendGroup, n: usize) {
    let runs = group.runs[n..].iter().take(PREFETCHED_RUNS);
    let stamps = runs.filter_map(|run| DedupStamp::at_end(group.bytes.get(..(run.at + run.bytes) as usize)?));
    let names: SmallVec<Name, PREFETCHED_RUNS> = stamps.map(|stamp| stamp.name).collect();
    table.prefetch(names.into_iter());
}

/// Call on every shard when a topic was created, changed or deleted.
pub fn follow_topic(shard: &Shard, id: TopicId) {
    let Some(Writer { dedup, .. }) = shard.writer.as_ref() else { return };
    let mut table = dedup.table.borrow_mut();
    if table.capacity > 0 {
        let topics = shard.topics.borrow();
        table.follow(id, topics.by_id(id).map(AsRef::as_ref), shard.marks.written.load(Ordering::Acquire));
    }
    if table.windows.contains_key(&id) {
        dedup.upkeep_due.set();
    }
}

#[cfg(test)]
mod tests;
