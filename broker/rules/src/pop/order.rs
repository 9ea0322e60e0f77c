//! Ordered pop state for the queues that this shard owns: the last batch delivered from each queue, its attempt id, and
//! which of its messages are acknowledged. While any message of the batch is neither acknowledged nor visible again,
//! the queue delivers only to a pop that repeats the attempt id. In-memory state that does not access the queue;
//! persisted as `consumerOrderInfo.json`. Checked against Apache's broker 5.5.0.
//!
//! A consumer works through a batch in order, so only the first unacknowledged message can be known to have failed.
//! That message alone is charged with an attempt, and the rest of the batch is then delivered one by one.
//!
//! An *attempt id* identifies a client's request, which it repeats after a lost response; parameters call it `attempt`.
//! A *delivery attempt* is what counts toward a message's limit of retries. `pop_ms` is a pop's wall time, by which a
//! receipt handle names its batch. `popped_ms` and all deadlines are steady times.
mod batch;

use crate::metadata::snapshot::TopicTable;
use crate::placement::{self, ShardId};
use crate::pop::attempt_id::AttemptId;
use crate::unlogged::Unlogged;
use batch::{OFFSETS_MAX, OrderedBatch, WITHHELD_MS};
use hashbrown::{HashMap, HashSet};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_base::units::HOUR_MS;
use uringmq_proto::body::pop::{OrderInfo, OrderInfoTable};
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;

/// The state of an ordered pop is dropped this long after the pop. It is kept if messages were acknowledged out of
/// order, because the group's offset does not record those acknowledgements.
const KEPT_MS: i64 = 24 * HOUR_MS;

/// What the last batch of a queue requires of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextBatch {
    Any,
    /// The pop repeats the attempt id, and gets this many unacknowledged records again.
    Repeated(usize),
    /// A message of the last batch has failed, so the pop gets only one.
    Single,
}

/// The result of acknowledging a message of an ordered pop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acked {
    /// The group's offset can advance to `offset`. `all` means that the whole batch is acknowledged, which unblocks the
    /// queue.
    Next { offset: i64, all: bool },
    /// The acknowledgement does not belong to the last pop, and was ignored.
    Stale,
    /// The offset is not in the last pop's batch.
    Unknown,
}

/// The batch that an ordered pop delivers from one queue.
pub struct Delivery<'a> {
    pub attempt: Option<&'a str>,
    pub pop_ms: i64,
    pub popped_ms: i64,
    pub invisible_ms: i64,
    pub offsets: Vec<i64>,
}

/// How often the messages of a batch were delivered before.
pub struct Redeliveries {
    /// Lists only the messages that were.
    pub by_offset: BTreeMap<i64, i32>,
    /// The minimum over the batch, which is 0 if any message is new.
    pub least: i32,
}

#[derive(Default)]
pub struct Orders {
    batches: RefCell<HashMap<(QueueKey, Arc<str>), OrderedBatch>>,
    /// Whether a batch has changed since [`Orders::export`].
    dirty: Cell<bool>,
    /// The batches whose changes are not in the state log yet.
    unlogged: RefCell<Unlogged<(QueueKey, Arc<str>)>>,
}

impl Orders {
    /// The steady time until which the queue is blocked for a pop with this attempt id, if it is blocked.
    pub fn blocked_to_ms(&self, key: QueueKey, group: &Arc<str>, attempt: Option<&str>, now_ms: i64) -> Option<i64> {
        let batches = self.batches.borrow();
        let last = batches.get(&(key, group.clone()))?;
        if last.attempt.matches(attempt) {
            return None;
        }
        last.blocked_to_ms().filter(|until| *until > now_ms)
    }

    /// How a pop with this attempt id, which reads from the offset `from`, must limit its batch.
    pub fn next_batch(&self, key: QueueKey, group: &Arc<str>, attempt: Option<&str>, from: i64) -> NextBatch {
        let batches = self.batches.borrow();
        let Some(last) = batches.get(&(key, group.clone())) else { return NextBatch::Any };
        match last.in_flight().filter(|offset| *offset >= from).count() {
            held @ 1.. if last.attempt.matches(attempt) => NextBatch::Repeated(held),
            _ if last.has_failed(attempt, from) => NextBatch::Single,
            _ => NextBatch::Any,
        }
    }

    /// Replaces the queue's batch with the one that an ordered pop delivers.
    pub fn give(&self, key: QueueKey, group: &Arc<str>, delivery: Delivery<'_>) -> Redeliveries {
        let Delivery { attempt, pop_ms, popped_ms, invisible_ms, offsets } = delivery;
        let mut batches = self.batches.borrow_mut();
        let last = batches.entry((key, group.clone())).or_default();
        let counts = offsets.iter().map(|offset| (*offset, last.failures(*offset, attempt)));
        let counts: BTreeMap<i64, i32> = counts.filter(|(_, count)| *count > 0).collect();
        let are_all_redelivered = counts.len() == offsets.len();
        let least = if are_all_redelivered { counts.values().copied().min().unwrap_or(0) } else { 0 };
        let mut next = OrderedBatch {
            attempt: AttemptId::new(attempt.unwrap_or_default()),
            pop_ms,
            popped_ms,
            invisible_ms,
            offsets,
            counts: counts.clone(),
            ..OrderedBatch::default()
        };
        next.inherit(last);
        *last = next;
        self.changed(key, group);
        Redeliveries { by_offset: counts, least }
    }

    /// Acknowledges a message of the pop at `pop_ms`. If the queue has no batch, this accepts any offset, so the caller
    /// must then check the offset itself.
    pub fn ack(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> Acked {
        let mut batches = self.batches.borrow_mut();
        let Some(last) = batches.get_mut(&(key, group.clone())) else {
            return Acked::Next { offset: offset.saturating_add(1), all: true };
        };
        if last.pop_ms != pop_ms {
            return Acked::Stale;
        }
        let Some(index) = last.offsets.iter().position(|known| *known == offset).filter(|index| *index < OFFSETS_MAX)
        else {
            return Acked::Unknown;
        };
        last.acked |= 1 << index;
        self.changed(key, group);
        Acked::Next { offset: last.next(), all: last.blocked_to_ms().is_none() }
    }

    /// Counts the batch's messages below `floor` as acknowledged, because they were dropped and must block nothing.
    /// If that changes any, returns the offset to which the group's must advance, as after an acknowledgement.
    pub fn drop_before(&self, key: QueueKey, group: &Arc<str>, floor: i64) -> Option<i64> {
        let mut batches = self.batches.borrow_mut();
        let last = batches.get_mut(&(key, group.clone()))?;
        let offsets = last.offsets.iter().take(OFFSETS_MAX).enumerate();
        let acked = offsets.filter(|(_, offset)| **offset < floor).fold(last.acked, |bits, (at, _)| bits | (1 << at));
        if acked == last.acked {
            return None;
        }
        last.acked = acked;
        self.changed(key, group);
        Some(last.next())
    }

    /// Sets the time at which one message becomes visible again. Returns false unless `pop_ms` and `offset` match the
    /// last pop.
    pub(super) fn change(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64, visible_ms: i64) -> bool {
        let mut batches = self.batches.borrow_mut();
        let last = batches.get_mut(&(key, group.clone()));
        let Some(last) = last.filter(|last| last.pop_ms == pop_ms && last.offsets.contains(&offset)) else {
            return false;
        };
        last.visible_ms.insert(offset, visible_ms);
        self.changed(key, group);
        true
    }

    /// Stops the gRPC gateway's automatic extension of a message's invisible time, because the consumer has set that
    /// time itself. With `is_uncounted`, the last pop does not count as a delivery attempt of the message.
    pub(super) fn end_renewals(&self, key: QueueKey, group: &Arc<str>, offset: i64, is_uncounted: bool) {
        if let Some(last) = self.batches.borrow_mut().get_mut(&(key, group.clone())) {
            last.unrenewable.insert(offset);
            if is_uncounted {
                last.uncounted.insert(offset);
            }
        }
    }

    /// Records that a message is spared an attempt. Returns false if it has been spared one before.
    pub(super) fn spare(&self, key: QueueKey, group: &Arc<str>, offset: i64) -> bool {
        self.batches.borrow_mut().get_mut(&(key, group.clone())).is_some_and(|last| last.spared.insert(offset))
    }

    /// When a message of the pop at `pop_ms` becomes visible again. Returns `None` if that is not the last pop, or the
    /// message is acknowledged or may no longer be renewed.
    pub(super) fn renewed_to_ms(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> Option<i64> {
        let batches = self.batches.borrow();
        let last = batches.get(&(key, group.clone())).filter(|last| last.pop_ms == pop_ms)?;
        let is_unacked = last.rest().any(|(other, is_acked)| other == offset && !is_acked);
        let is_renewed = is_unacked && !last.unrenewable.contains(&offset);
        is_renewed.then(|| last.visible_at_ms(offset))
    }

    /// The offsets that are acknowledged while an earlier one is not. No pop or pull delivers them again.
    pub fn acked_ahead(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
        self.offsets(key, group, |last| last.rest().filter_map(|(offset, acked)| acked.then_some(offset)).collect())
    }

    pub fn unacked(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
        self.offsets(key, group, |last| last.in_flight().collect())
    }

    fn offsets(&self, key: QueueKey, group: &Arc<str>, select: fn(&OrderedBatch) -> Vec<i64>) -> Vec<i64> {
        let batches = self.batches.borrow();
        if batches.is_empty() {
            return Vec::new();
        }
        batches.get(&(key, group.clone())).map(select).unwrap_or_default()
    }

    /// Keeps only the batches for which `keeps(queue, group, popped_ms)` is true.
    pub fn retain(&self, keeps: impl Fn(QueueKey, &str, i64) -> bool) {
        for ((key, group), _) in
            self.batches.borrow_mut().extract_if(|(key, group), last| !keeps(*key, group, last.popped_ms))
        {
            self.changed(key, &group);
        }
    }

    /// Makes the whole batch popped at `pop_ms` visible again at `visible_ms`, without counting a delivery attempt.
    pub fn suspend(&self, key: QueueKey, group: &Arc<str>, pop_ms: i64, visible_ms: i64) {
        let mut batches = self.batches.borrow_mut();
        if let Some(last) = batches.get_mut(&(key, group.clone())).filter(|last| last.pop_ms == pop_ms) {
            last.uncounted.extend(&last.offsets);
            last.unrenewable.extend(&last.offsets);
            // Drop the messages' own deadlines. Keep the marks of those that are withheld, and so were not delivered.
            last.visible_ms.retain(|_, ms| *ms == WITHHELD_MS);
            last.invisible_ms = visible_ms.saturating_sub(last.popped_ms);
            self.changed(key, group);
        }
    }

    /// Whether the group's last ordered pop of this queue is still tracked.
    pub fn knows(&self, key: QueueKey, group: &Arc<str>) -> bool {
        self.batches.borrow().contains_key(&(key, group.clone()))
    }

    /// The number of `(queue, group)` pairs with a tracked ordered pop, among the queues for which `counts` is true.
    pub fn count(&self, counts: impl Fn(QueueKey) -> bool) -> usize {
        self.batches.borrow().keys().filter(|(key, _)| counts(*key)).count()
    }

    /// Drops the group's batch and so unblocks the queue, for example after an offset reset.
    pub fn forget(&self, key: QueueKey, group: &Arc<str>) {
        if self.batches.borrow_mut().remove(&(key, group.clone())).is_some() {
            self.changed(key, group);
        }
    }

    fn changed(&self, key: QueueKey, group: &Arc<str>) {
        self.dirty.set(true);
        self.unlogged.borrow_mut().add(|| (key, group.clone()));
    }

    /// Starts to record which batches change, for the state log.
    pub fn track_changes(&self) {
        self.unlogged.borrow_mut().track([]);
    }

    /// The batches that have changed since the last call.
    pub fn take_unlogged(&self) -> HashSet<(QueueKey, Arc<str>)> {
        self.unlogged.borrow_mut().take()
    }

    /// Ends a replica's reading of a snapshot: drops the batches that the snapshot has not listed since
    /// [`Orders::track_all`].
    pub fn forget_unlogged(&self) {
        let unlogged = self.unlogged.borrow_mut().finish();
        for (key, group) in &unlogged {
            self.forget(*key, group);
        }
    }

    /// Marks every batch as changed, for a snapshot in the state log.
    pub fn track_all(&self) {
        self.unlogged.borrow_mut().track(self.batches.borrow().keys().cloned());
    }

    /// The batch as a row of the state log, or `None` if it was removed.
    pub fn logged(&self, key: QueueKey, group: &Arc<str>) -> Option<OrderInfo> {
        self.batches.borrow().get(&(key, group.clone())).map(OrderedBatch::stored)
    }

    /// Applies a row of the state log: replaces the group's batch, or removes it if `info` is `None`.
    pub fn apply(&self, key: QueueKey, group: &Arc<str>, info: Option<OrderInfo>) {
        let mut batches = self.batches.borrow_mut();
        let row = (key, group.clone());
        self.unlogged.borrow_mut().remove(&row);
        batches.remove(&row);
        batches.extend(info.map(|info| (row, OrderedBatch::of(&info))));
        self.dirty.set(true);
    }

    pub fn dirty(&self) -> bool {
        self.dirty.get()
    }

    /// Returns the batches to persist as `(topic@group, queue id, info)`, and clears the dirty flag. First drops old
    /// batches and those of deleted topics.
    pub fn export(&self, topics: &TopicTable, now_ms: i64) -> Vec<(String, u32, OrderInfo)> {
        self.dirty.set(false);
        let mut batches = self.batches.borrow_mut();
        let is_needed = |last: &OrderedBatch| now_ms - last.popped_ms < KEPT_MS || last.has_acked_ahead();
        batches.retain(|(key, _), last| topics.by_id(key.topic).is_some() && is_needed(last));
        let row = |((key, group), last): (&(QueueKey, Arc<str>), &OrderedBatch)| {
            let name = &topics.by_id(key.topic)?.name;
            // Lite topics can be very numerous, so their fully acknowledged batches are not saved.
            let is_saved = names::lite_parts(name).is_none() || last.blocked_to_ms().is_some();
            is_saved.then(|| (format!("{name}@{group}"), key.queue, last.stored()))
        };
        batches.iter().filter_map(row).collect()
    }

    /// Loads the saved rows whose queues the shard `me` owns.
    pub fn import(&self, me: ShardId, shards: u16, topics: &TopicTable, table: &OrderInfoTable) {
        let mut batches = self.batches.borrow_mut();
        for (name, queues) in &table.table {
            let Some((topic, group)) = names::split_topic_group(name) else { continue };
            let Some(topic) = topics.get(topic) else { continue };
            for (queue, info) in queues.iter() {
                let Ok(queue) = u32::try_from(*queue) else { continue };
                let key = QueueKey { topic: topic.id, queue };
                if placement::owner(key, shards) != me {
                    continue;
                }
                batches.insert((key, group.into()), OrderedBatch::of(info));
            }
        }
    }
}

#[cfg(test)]
mod tests;
