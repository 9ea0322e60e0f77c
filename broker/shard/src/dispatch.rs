//! The shard's dispatch cursor over the commit log (Apache's reput). It builds the consume queue entries of the shard's
//! own queues and, on one shard, the key index.
//!
//! The writer announces each written batch with a hint, which normally carries all the data needed. Any gap between the
//! cursor and a hint is read from the commit log. A hint without work for the shard is quiet: it does not wake the
//! shard, and waits until the shard runs for another reason.
//!
//! So the cursor moves in two ways. `dispatch_hint` applies a batch that continues at the cursor. After a gap, one task
//! *catches up* by reading the log, and hints wait until it has finished. The two ways may overlap, so applying a
//! record twice must be harmless: each queue skips the records before its `known_to`, and the key index those before
//! `indexed`.
//!
//! The entry points are [`Shard::on_committed`] for a hint that wakes the shard, [`Shard::take_quiet_hints`] for the
//! others, and [`Shard::start_catch_up`]. All of them add queue entries through `dispatch_one`.
mod source;

use crate::Shard;
use crate::committed::{Committed, Entry, Span};
use crate::queues::Queue;
use crate::stages::Stage;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{debug, error, info, warn};
use uringmq_base::wake::{Event, Progress};
use uringmq_broker_rules::property_lookup::PropertyLookup;
use uringmq_proto::message::sys_flag;
use uringmq_proto::names;
use uringmq_proto::queue_entry::{BATCH_COUNT_MAX, Entry as QueueEntry, QueueType};
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset, TopicId};
use uringmq_runtime::{spawn_local, yield_to_io};
use uringmq_store::derived::consume_queue::Appended;
use uringmq_store::derived::consume_queue::extension::Unit;
use uringmq_store::derived::dispatch;

/// Bytes read at a time while catching up.
const CATCH_UP_BYTES: usize = 1024 * 1024;
/// The most hints that wait for a catch-up. The batches of further ones are read from the log.
const WAITING_HINTS_MAX: usize = 64;

/// What `Shard::admit_hint` has decided.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    DispatchNow,
    /// A catch-up is running. The hint waits for its end, or is dropped if too many wait.
    Deferred,
}

pub struct Cursor {
    /// The log offset up to which this shard has dispatched every record.
    at: Cell<u64>,
    /// The log offset and store time of the last dispatched record. A checkpoint must not go beyond it.
    last: Cell<(PhyOffset, i64)>,
    /// Records that start below this log offset are in the key index.
    indexed: Cell<u64>,
    catching_up: Cell<bool>,
    /// Batches that the writer announced while the cursor was catching up from the log.
    waiting: RefCell<VecDeque<Arc<Committed>>>,
    /// The end offset of the last batch announcement (hint) received from the writer.
    hinted: Cell<u64>,
    /// A batch announcement that arrived out of order, held until the preceding batch arrives. That can happen because
    /// the writer uses two channels: one that wakes the shard and one that does not.
    early: Cell<Option<Arc<Committed>>>,
    pub moved: Event,
    /// The highest offset that the cursor has reached. Reads wait on it to see all acknowledged messages.
    pub(super) visible: Progress,
    /// Counts the batches that brought entries for this shard's queues.
    pub batches: Progress,
    /// Set by each new entry, and cleared by `report_new_entries`, as is `watched_grew`.
    got_entries: Cell<bool>,
    /// The timer topic's queue. Each batch that adds entries to it causes one call of
    /// `ShardEvents::watched_queue_grew`.
    watched: Cell<Option<QueueKey>>,
    watched_grew: Cell<bool>,
    /// On a slave: the commit log offset at which each recreated lite topic starts again. Dispatch from the log finds
    /// queues by topic name, and needs these offsets to skip the records of an expired topic with the same name.
    lite_starts: RefCell<LiteStartOffsets>,
}

impl Cursor {
    pub fn new(at: PhyOffset, last_store_timestamp_ms: i64) -> Self {
        let visible = Progress::default();
        visible.raise(at.0);
        Cursor {
            at: Cell::new(at.0),
            last: Cell::new((PhyOffset(0), last_store_timestamp_ms)),
            indexed: Cell::new(at.0),
            catching_up: Cell::new(false),
            waiting: RefCell::default(),
            hinted: Cell::new(at.0),
            early: Cell::new(None),
            moved: Event::default(),
            visible,
            batches: Progress::default(),
            got_entries: Cell::new(false),
            watched: Cell::new(None),
            watched_grew: Cell::new(false),
            lite_starts: RefCell::default(),
        }
    }
    pub fn at(&self) -> PhyOffset {
        PhyOffset(self.at.get())
    }
    /// The cursor only grows, except in [`Shard::dispatch_again`].
    fn advance(&self, to: u64) {
        let from = self.at.replace(to);
        assert!(from <= to, "the dispatch cursor moved back from {from} to {to}");
        self.visible.raise(to);
    }
    pub fn last(&self) -> (PhyOffset, i64) {
        self.last.get()
    }

    pub fn watch(&self, key: QueueKey) {
        self.watched.set(Some(key));
    }

    /// Remembers where recreated lite topics begin, and forgets the starts that the log, which begins at `min`, has passed.
    pub fn add_lite_starts(&self, starts: LiteStartOffsets, min: PhyOffset) {
        let mut known = self.lite_starts.borrow_mut();
        known.retain(|_, start| *start > min);
        known.extend(starts);
    }
}

/// Builds the consume queue and key index data for a record that was read from the log.
pub fn entry_of(d: &dispatch::Dispatch<'_>, topic: TopicId, hash_from: u32, hash_count: u16) -> Entry {
    Entry {
        key: QueueKey { topic, queue: d.queue },
        queue_offset: QueueOffset(d.queue_offset),
        phy: d.phy,
        bytes: d.bytes,
        tags_code: d.tags_code,
        store_timestamp_ms: d.store_timestamp_ms,
        count: d.messages(),
        numbered: d.queued && d.sys_flag & sys_flag::TRANSACTION_PREPARED == 0,
        hash_from,
        hash_count,
    }
}

/// Fills the queue with holes up to the offset `next`, in place of records that the catch-up has skipped as damaged.
/// A hole gets a log offset near the previous record's, so that the entries stay sorted. A gap of more than
/// `BATCH_COUNT_MAX` offsets is left to the caller, whose append reports it.
#[cold]
fn fill_gap(queue: &Queue, next: QueueOffset, log_min: PhyOffset) {
    let expected = queue.cq.max();
    let phy = PhyOffset(queue.known_to().0.saturating_sub(1)).max(log_min);
    let Some(missing) = u16::try_from(next.0 - expected.0).ok().filter(|count| *count <= BATCH_COUNT_MAX) else {
        return;
    };
    error!(topic = %queue.topic.name, queue = queue.key.queue, at = %next, %expected, "queue offset gap");
    let count = if queue.cq.form() == QueueType::Plain { 1 } else { missing };
    for offset in (expected.0..next.0).step_by(count.into()) {
        queue.cq.append(QueueOffset(offset), QueueEntry { count, ..QueueEntry::hole(phy) });
    }
}

impl Shard {
    /// Caches log bytes that are written but not yet readable by consumers, so that they can be sent to slaves.
    pub fn on_written(&self, spans: &[Span]) {
        self.cache(spans);
        self.events().log_grew();
    }

    /// Wakes the tasks that wait for new entries, once for all that were added since the last call.
    fn report_new_entries(&self) {
        if self.dispatch.got_entries.replace(false) {
            self.dispatch.batches.increment();
            self.timer_wake.set();
        }
        if self.dispatch.watched_grew.replace(false) {
            self.events().watched_queue_grew();
        }
    }

    fn cache(&self, spans: &[Span]) {
        let mut tail = self.tail.borrow_mut();
        for span in spans {
            tail.push(span.clone(), |buffer| self.appends.recycle(buffer));
            if crate::backlog::completes_block(span) {
                self.memory.block_filled.set();
            }
        }
    }

    /// Handles a hint that has woken this shard. Quiet hints travel separately, so those of earlier batches come first.
    pub fn on_committed(self: &Rc<Self>, c: Arc<Committed>) {
        self.take_quiet_up_to(c.from.0);
        let admission = self.admit_hint(&c);
        if admission == Admission::DispatchNow {
            self.dispatch_or_catch_up(&c);
        }
        self.events().log_grew();
        self.take_quiet_hints();
    }

    /// Adds an announced batch to the tail cache, and defers its dispatch if the cursor is catching up.
    fn admit_hint(&self, c: &Arc<Committed>) -> Admission {
        let cursor = &self.dispatch;
        self.cache(&c.spans);
        cursor.hinted.set(c.to.0);
        let mut waiting = cursor.waiting.borrow_mut();
        if !cursor.catching_up.get() {
            return Admission::DispatchNow;
        }
        if waiting.len() < WAITING_HINTS_MAX {
            waiting.push_back(c.clone());
        }
        Admission::Deferred
    }

    /// Processes the batches that the writer announced without waking this shard. Call it before using the tail cache,
    /// the key index or the dispatch cursor, which may be stale otherwise.
    pub fn take_quiet_hints(&self) {
        self.take_quiet_up_to(0);
    }

    /// Processes the batches announced without a wake-up that start at or before log offset `from`, and any that follow
    /// them without a gap.
    fn take_quiet_up_to(&self, from: u64) {
        if self.id == self.writer_shard {
            return; // The writer never uses the non-waking channel for its own shard.
        }
        let cursor = &self.dispatch;
        while let Some(c) = cursor.early.take().or_else(|| self.mesh.take_quiet()) {
            let is_early = c.from.0 > from.max(cursor.hinted.get()).max(cursor.at.get());
            if is_early {
                cursor.early.set(Some(c));
                return;
            }
            let admission = self.admit_hint(&c);
            let contains_cursor = (c.from.0..c.to.0).contains(&cursor.at.get());
            if admission == Admission::DispatchNow && contains_cursor {
                // A quiet hint has no entries for this shard's queues, so it wakes no pull.
                self.dispatch_hint(&c, &mut Vec::new());
            }
        }
    }

    /// Waits until more than `seen` batches have reached this shard's queues, the timeout `most` passes, or shutdown
    /// begins.
    pub async fn await_entries(&self, seen: u64, most: std::time::Duration) {
        futures_lite::future::or(self.dispatch.batches.reached(seen + 1), self.sleep(most)).await;
    }

    /// Dispatches a batch and wakes its pulls, or starts a catch-up if the batch begins after the cursor.
    fn dispatch_or_catch_up(self: &Rc<Self>, c: &Arc<Committed>) {
        let cursor = &self.dispatch;
        let at = cursor.at.get();
        if c.to.0 <= at {
            return;
        }
        if c.from.0 > at {
            debug!(
                shard = self.id,
                from = at,
                to = c.from.0,
                "dispatch hints were missed; catching up from the commit log"
            );
            self.start_catch_up();
            cursor.waiting.borrow_mut().push_back(c.clone());
            return;
        }
        self.queues.prefetch(c.entries_of(self.id, self.shards).iter().map(|e| e.key));
        let mut woken = self.queues.take_wake_list();
        self.dispatch_hint(c, &mut woken);
        self.stages.since(Stage::Dispatch, c.since);
        let wakes_consumers = !woken.is_empty();
        self.wake_held(woken);
        self.report_new_entries();
        if wakes_consumers {
            self.stages.since(Stage::Wake, c.since);
        }
    }

    /// Applies a batch that contains the cursor, and moves the cursor to its end. Adds the queues whose consumers must
    /// be woken to `woken`.
    fn dispatch_hint(&self, c: &Committed, woken: &mut Vec<QueueKey>) {
        let cursor = &self.dispatch;
        if let Some(index) = &self.index {
            index.prefetch(&c.hashes);
            let mut in_log_order = Vec::from_iter(&c.entries);
            in_log_order.sort_by_key(|e| e.phy);
            for e in in_log_order {
                self.index_one(e, &c.hashes[e.hash_from as usize..][..e.hash_count as usize]);
            }
        }
        c.entries_of(self.id, self.shards).iter().for_each(|e| self.dispatch_one(e, None, woken));
        self.charge_unflushed();
        cursor.advance(c.to.0);
        cursor.indexed.set(cursor.indexed.get().max(c.to.0));
        if let Some(e) = c.entries.last() {
            cursor.last.set((e.phy, e.store_timestamp_ms));
        }
        cursor.moved.set();
    }

    fn index_one(&self, e: &Entry, hashes: &[u32]) {
        if let Some(index) = &self.index
            && e.phy.0 >= self.dispatch.indexed.get()
        {
            for h in hashes {
                index.put(*h, e.phy, e.store_timestamp_ms);
            }
        }
    }

    /// Appends one entry to its consume queue, if this shard owns it. If `properties` is `None` and they are needed,
    /// they come from the tail cache.
    fn dispatch_one(&self, e: &Entry, properties: Option<&str>, woken: &mut Vec<QueueKey>) {
        if !e.numbered || self.owner(e.key) != self.id {
            return;
        }
        let Some(mut queue) = self.queues.get_or_make(e.key, &self.topics.borrow()) else {
            return; // the topic was deleted meanwhile
        };
        if e.phy < queue.known_to() {
            return;
        }
        match e.queue_offset.0 {
            // Offsets restarting at 0 are a slave's only sign that the topic was deleted and recreated between two
            // metadata syncs.
            0 if queue.cq.max().0 > 0 && self.is_slave() => {
                info!(
                    topic = %queue.topic.name, queue = e.key.queue, at = %e.phy,
                    "queue offsets restarted at 0 on the master; recreating the queue"
                );
                self.offsets.remove_queue(e.key);
                queue = self.queues.replace_with_empty(queue);
            }
            // An empty queue starts at this offset, because earlier messages predate this slave's log.
            1.. if self.is_slave() => _ = queue.cq.begin_at(e.queue_offset),
            _ => {}
        }
        if e.queue_offset > queue.cq.max() {
            fill_gap(&queue, e.queue_offset, self.marks.min());
        }
        queue.set_known_to(PhyOffset(e.phy.0 + 1));
        let entry = QueueEntry::new(e.phy, e.bytes, e.tags_code);
        let entry = match queue.cq.form() {
            QueueType::Plain => entry,
            QueueType::Batch => QueueEntry { count: e.count, stored_ms: e.store_timestamp_ms, ..entry },
        };
        let appended = match self.unit_of(&queue, e, properties) {
            Some(unit) => queue.cq.append_with(e.queue_offset, entry, unit),
            None => queue.cq.append(e.queue_offset, entry),
        };
        match appended {
            Appended::Done => {
                queue.add_to_wake_list(woken);
                self.memory.unflushed.add_entry();
                self.dispatch.got_entries.set(true);
                if self.dispatch.watched.get() == Some(e.key) {
                    self.dispatch.watched_grew.set(true);
                }
            }
            Appended::Known => {}
            Appended::Gap { expected } => {
                error!(topic = %queue.topic.name, queue = e.key.queue, at = %e.queue_offset, %expected, "queue offset gap");
            }
        }
    }

    /// Builds the `ConsumeQueueExt` unit (tag code, store time and filter bitmap) for an entry, if its queue has the
    /// extension. As in Apache's broker, light queues get none.
    fn unit_of(&self, queue: &Queue, e: &Entry, properties: Option<&str>) -> Option<Unit> {
        if !queue.cq.makes_units() || names::is_light_queue(&queue.topic.name) {
            return None;
        }
        let filters = self.group_filters.borrow();
        let wanted = self.config.borrow().filter_bit_maps && filters.by_topic.contains_key(&queue.topic.name);
        let map_of = |properties: &str| {
            let lookup = PropertyLookup::new(properties);
            filters.map_of(&queue.topic.name, |name| lookup.get(name))
        };
        let map = match (wanted, properties) {
            (false, _) => Box::default(),
            (true, Some(properties)) => map_of(properties),
            (true, None) => {
                let tail = self.tail.borrow();
                let stored = tail.get(e.phy, e.bytes).and_then(|stored| record::parse(stored, false).ok());
                match stored {
                    Some(Found::Record(record)) => map_of(record.properties),
                    // Without a bitmap, a pull evaluates its filter on the record itself.
                    _ => Box::default(),
                }
            }
        };
        Some(Unit { tags_code: e.tags_code, stored_ms: e.store_timestamp_ms, map })
    }

    /// Dispatches the whole log again to rebuild dropped queues. Other queues skip the records that they already have.
    /// The checkpoint does not advance until this finishes.
    pub fn dispatch_again(self: &Rc<Self>) {
        self.dispatch.at.set(self.marks.min().0);
        let (_, store_timestamp_ms) = self.dispatch.last.get();
        self.dispatch.last.set((PhyOffset(0), store_timestamp_ms));
        self.start_catch_up();
    }

    /// Starts a task that dispatches the log from the cursor to the readable watermark. The shard's timer also calls
    /// this, in case the writer's last announcement was dropped.
    pub fn start_catch_up(self: &Rc<Self>) {
        if self.dispatch.catching_up.replace(true) {
            return;
        }
        let shard = self.clone();
        spawn_local(async move {
            let readable = shard.marks.readable();
            shard.catch_up().await;
            // Even if the log could not be read, release the waiting reads to use the entries that exist.
            shard.dispatch.visible.raise(readable.0);
            shard.dispatch.catching_up.set(false);
            loop {
                let Some(c) = shard.dispatch.waiting.borrow_mut().pop_front() else { break };
                shard.dispatch_or_catch_up(&c);
                if shard.dispatch.catching_up.get() {
                    break;
                }
            }
        })
        .detach();
    }

    async fn catch_up(self: &Rc<Self>) {
        let has_light_queues = self.config.borrow().light_queues();
        loop {
            self.take_quiet_hints();
            let limit = self.marks.readable();
            // The log of a slave that started empty may begin past the cursor, for example at the master's last
            // segment.
            self.dispatch.advance(self.dispatch.at.get().max(self.marks.min().0));
            let at = self.dispatch.at();
            if at >= limit {
                return;
            }
            let bytes = match self.read_intact_records(at, CATCH_UP_BYTES, limit).await {
                Ok(bytes) => bytes,
                Err(e) => {
                    error!(shard = self.id, %at, error = %e, "catch-up read failed");
                    return;
                }
            };
            if self.dispatch.at() != at {
                continue; // `dispatch_again` rewound the cursor during the read
            }
            let mut woken = self.queues.take_wake_list();
            let mut hashes = Vec::new();
            let mut last = self.dispatch.last.get();
            let check_crc = false; // `read_intact_records` has verified the records
            let walked = dispatch::walk(&bytes, at, self.appends.delay_levels_ms(), check_crc, |d| {
                if let Some(e) = self.dispatch_from_log(&d, has_light_queues, &mut hashes, &mut woken) {
                    last = (e.phy, e.store_timestamp_ms);
                }
            });
            self.charge_unflushed();
            self.wake_held(woken);
            self.report_new_entries();
            match walked {
                Ok(to) if to > at => {
                    let to = to.0.min(limit.0);
                    self.dispatch.advance(to);
                    let indexed = self.dispatch.indexed.get();
                    self.dispatch.indexed.set(indexed.max(to));
                    // During `dispatch_again`, the checkpoint must stay back until the cursor has regained its place.
                    if to >= indexed {
                        self.dispatch.last.set(last);
                    }
                }
                Ok(_) => {
                    warn!(shard = self.id, %at, bytes = bytes.len(), "catch-up made no progress");
                    return;
                }
                Err(e) => {
                    error!(shard = self.id, %at, error = %e, "catch-up stopped");
                    return;
                }
            }
            self.dispatch.moved.set();
            if self.dispatch.at() < self.marks.readable() {
                yield_to_io().await;
            }
        }
    }

    /// Adds a record that the catch-up has read to the key index, its queue and its light queues. Returns its entry, or
    /// `None` if its topic is unknown or was deleted since. `hashes` is only a reusable buffer.
    fn dispatch_from_log(
        &self,
        d: &dispatch::Dispatch<'_>,
        has_light_queues: bool,
        hashes: &mut Vec<u32>,
        woken: &mut Vec<QueueKey>,
    ) -> Option<Entry> {
        let topics = self.topics.borrow().clone();
        // Queues are found by name here, so the records of a deleted topic would enter its successor's.
        let is_deleted = self.has_state_log.get() && d.phy.0 < self.generations.borrow().topic(d.topic).phy;
        if is_deleted {
            return None;
        }
        let topic = topics.stored(d.topic)?;
        hashes.clear();
        if self.index.is_some() {
            record::index_key_hashes(d.topic, d.properties, d.sys_flag, |h| hashes.push(h));
        }
        let e = entry_of(d, topic.id, 0, 0);
        self.index_one(&e, hashes);
        self.dispatch_one(&e, Some(d.properties), woken);
        if has_light_queues {
            dispatch::for_each_light_queue(d, |light| {
                let has_expired = predates_recreation(&self.dispatch.lite_starts.borrow(), light.topic, light.phy);
                if has_expired {
                    return;
                }
                let Some(topic) = topics.stored(light.topic) else { return };
                self.dispatch_one(&entry_of(&light, topic.id, 0, 0), Some(light.properties), woken);
            });
        }
        Some(e)
    }
}

/// Lite topics that expired on the master, each with the commit log offset at which the recreated topic starts.
pub type LiteStartOffsets = HashMap<Arc<str>, PhyOffset>;

/// Whether the record at log offset `phy` was stored before the lite topic `queue` expired and was recreated.
pub fn predates_recreation(starts: &LiteStartOffsets, queue: &str, phy: PhyOffset) -> bool {
    starts.get(queue).is_some_and(|begins| phy < *begins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "moved back from 20 to 19")]
    fn cursor_may_stay_or_grow_but_not_move_back() {
        let cursor = Cursor::new(PhyOffset(10), 0);
        for to in [10, 20, 19] {
            cursor.advance(to);
        }
    }
}
