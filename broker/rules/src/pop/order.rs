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

use crate::delivery::pop::attempt_id::AttemptId;
use batch::{OFFSETS_MAX, OrderedBatch, WITHHELD_MS};
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::TopicTable;
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_broker_rules::unlogged::Unlogged;
use uringmq_proto::body::pop::{OrderInfo, OrderInfoTable};
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;

/// The state of an ordered pop is dropped this long after the pop. It is kept if messages were acknowledged out of
/// order, because the group's offset does not record those acknowledgements.
const KEPT_MS: i64 = 24 * 3_600_000;

/// What the last batch of a queue requires of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextBatch {
    Any,
    /// The pop repeats the attempt id, and gets this many unacknowledged records again.
    Repeated(usize),
    /// A message of the last batch has failed, so the pop gets only one.
    Single,
}

/// The result of acknowledging a message of an ordered pop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acked {
    /// The group's offset can advance to `offset`. `all` means that the whole batch is acknowledged, which unblocks the
    /// queue.
    Next { offset: i64, all: bool },
    /// The acknowledgement does not belong to the last pop, and was ignored.
    Stale,
    /// The offset is not in the last pop's batch.
    Unknown,
}

#[derive(Default)]
pub(crate) struct Orders {
    batches: RefCell<HashMap<(QueueKey, Arc<str>), OrderedBatch>>,
    /// Whether a batch has changed since [`Orders::export`].
    dirty: Cell<bool>,
    /// The batches whose changes are not in the state log yet. The state log empties it.
    pub(crate) unlogged: RefCell<Unlogged<(QueueKey, Arc<str>)>>,
}

impl Orders {
    /// The steady time until which the queue is blocked for a pop with this attempt id, if it is blocked.
    pub(crate) fn blocked_to_ms(
        &self,
        key: QueueKey,
        group: &Arc<str>,
        attempt: Option<&str>,
        now_ms: i64,
    ) -> Option<i64> {
        let batches = self.batches.borrow();
        let last = batches.get(&(key, group.clone()))?;
        if last.attempt.matches(attempt) {
            return None;
        }
        last.blocked_to_ms().filter(|until| *until > now_ms)
    }

    /// How a pop with this attempt id, which reads from the offset `from`, must limit its batch.
    pub(super) fn next_batch(&self, key: QueueKey, group: &Arc<str>, attempt: Option<&str>, from: i64) -> NextBatch {
        let batches = self.batches.borrow();
        let Some(last) = batches.get(&(key, group.clone())) else { return NextBatch::Any };
        match last.in_flight().filter(|offset| *offset >= from).count() {
            held @ 1.. if last.attempt.matches(attempt) => NextBatch::Repeated(held),
            _ if last.has_failed(attempt, from) => NextBatch::Single,
            _ => NextBatch::Any,
        }
    }

    /// Records the batch that an ordered pop delivers. Returns the number of earlier deliveries of each redelivered
    /// offset, and the minimum over the batch (0 if any message is new). `popped_ms` is the steady time of the pop.
    pub(super) fn give(
        &self,
        (key, group): (QueueKey, &Arc<str>),
        attempt: Option<&str>,
        (pop_ms, invisible_ms): (i64, i64),
        popped_ms: i64,
        offsets: Vec<i64>,
    ) -> (BTreeMap<i64, i32>, i32) {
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
        (counts, least)
    }

    /// Acknowledges a message of the pop at `pop_ms`. If the queue has no batch, this accepts any offset, so the caller
    /// must then check the offset itself.
    pub(crate) fn ack(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> Acked {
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

    /// Sets the time at which one message becomes visible again. Returns false unless `pop_ms` and `offset` match the
    /// last pop.
    pub(crate) fn change(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64, visible_ms: i64) -> bool {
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
    pub(crate) fn acked_ahead(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
        self.offsets(key, group, |last| last.rest().filter_map(|(offset, acked)| acked.then_some(offset)).collect())
    }

    pub(super) fn unacked(&self, key: QueueKey, group: &Arc<str>) -> Vec<i64> {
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
    pub(crate) fn retain(&self, keeps: impl Fn(QueueKey, &str, i64) -> bool) {
        for ((key, group), _) in
            self.batches.borrow_mut().extract_if(|(key, group), last| !keeps(*key, group, last.popped_ms))
        {
            self.changed(key, &group);
        }
    }

    /// Makes the whole batch popped at `pop_ms` visible again at `visible_ms`, without counting a delivery attempt.
    pub(crate) fn suspend(&self, key: QueueKey, group: &Arc<str>, pop_ms: i64, visible_ms: i64) {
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
    pub(crate) fn knows(&self, key: QueueKey, group: &Arc<str>) -> bool {
        self.batches.borrow().contains_key(&(key, group.clone()))
    }

    /// The number of `(queue, group)` pairs with a tracked ordered pop, among the queues for which `counts` is true.
    pub(crate) fn count(&self, counts: impl Fn(QueueKey) -> bool) -> usize {
        self.batches.borrow().keys().filter(|(key, _)| counts(*key)).count()
    }

    /// Drops the group's batch and so unblocks the queue, for example after an offset reset.
    pub(crate) fn forget(&self, key: QueueKey, group: &Arc<str>) {
        if self.batches.borrow_mut().remove(&(key, group.clone())).is_some() {
            self.changed(key, group);
        }
    }

    fn changed(&self, key: QueueKey, group: &Arc<str>) {
        self.dirty.set(true);
        self.unlogged.borrow_mut().add(|| (key, group.clone()));
    }

    /// Marks every batch as changed, for a snapshot in the state log.
    pub(crate) fn track_all(&self) {
        self.unlogged.borrow_mut().track(self.batches.borrow().keys().cloned());
    }

    /// The batch as a row of the state log, or `None` if it was removed.
    pub(crate) fn logged(&self, key: QueueKey, group: &Arc<str>) -> Option<OrderInfo> {
        self.batches.borrow().get(&(key, group.clone())).map(OrderedBatch::stored)
    }

    /// Applies a row of the state log: replaces the group's batch, or removes it if `info` is `None`.
    pub(crate) fn apply(&self, key: QueueKey, group: &Arc<str>, info: Option<OrderInfo>) {
        let mut batches = self.batches.borrow_mut();
        let row = (key, group.clone());
        self.unlogged.borrow_mut().remove(&row);
        batches.remove(&row);
        batches.extend(info.map(|info| (row, OrderedBatch::of(&info))));
        self.dirty.set(true);
    }

    pub(crate) fn dirty(&self) -> bool {
        self.dirty.get()
    }

    /// Returns the batches to persist as `(topic@group, queue id, info)`, and clears the dirty flag. First drops old
    /// batches and those of deleted topics.
    pub(crate) fn export(&self, topics: &TopicTable, now_ms: i64) -> Vec<(String, u32, OrderInfo)> {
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
    pub(crate) fn import(&self, me: ShardId, shards: u16, topics: &TopicTable, table: &OrderInfoTable) {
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
mod tests {
    use super::*;
    use uringmq_broker_rules::metadata::snapshot::Topic;
    use uringmq_proto::types::TopicId;

    const KEY: QueueKey = QueueKey { topic: TopicId(0), queue: 3 };

    fn group() -> Arc<str> {
        "g".into()
    }

    fn give(orders: &Orders, attempt: &str, pop_ms: i64, offsets: &[i64]) -> (Vec<(i64, i32)>, i32) {
        let (counts, least) = orders.give((KEY, &group()), Some(attempt), (pop_ms, 10), pop_ms, offsets.to_vec());
        (counts.into_iter().collect(), least)
    }

    #[test]
    fn an_unacknowledged_batch_blocks_the_queue_for_other_attempt_ids() {
        let orders = Orders::default();
        let blocked = |attempt: &str, now| orders.blocked_to_ms(KEY, &group(), Some(attempt), now);
        assert_eq!(blocked("a", 0), None);
        assert_eq!(give(&orders, "a", 100, &[0, 1]), (vec![], 0));
        assert_eq!((blocked("b", 109), blocked("b", 110), blocked("a", 101)), (Some(110), None, None));
        assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 101), Some(110));
        assert_eq!(orders.ack(KEY, &group(), 1, 100), Acked::Next { offset: 0, all: false });
        assert_eq!(blocked("b", 109), Some(110));
        assert_eq!(orders.ack(KEY, &group(), 0, 100), Acked::Next { offset: 2, all: true });
        assert_eq!(blocked("b", 101), None);
        assert_eq!(orders.ack(KEY, &group(), 0, 99), Acked::Stale);
        assert_eq!(orders.ack(KEY, &group(), 7, 100), Acked::Unknown);
    }

    #[test]
    fn redeliveries_are_counted_unless_the_attempt_id_repeats() {
        let orders = Orders::default();
        give(&orders, "a", 100, &[0, 1]);
        assert_eq!(give(&orders, "a", 101, &[0, 1]), (vec![], 0));
        assert_eq!(give(&orders, "b", 120, &[0, 1]), (vec![(0, 1)], 0), "only the first has failed");
        orders.ack(KEY, &group(), 0, 120);
        assert_eq!(give(&orders, "c", 140, &[1, 2]), (vec![(1, 1)], 0));
        assert_eq!(give(&orders, "", 160, &[1]), (vec![(1, 2)], 2));
        assert_eq!(give(&orders, "", 180, &[1]), (vec![(1, 3)], 3), "an empty attempt id never matches");
    }

    /// The state that a restart or a new master gets.
    fn reloaded(orders: &Orders) -> Orders {
        let after = Orders::default();
        after.apply(KEY, &group(), orders.logged(KEY, &group()));
        after
    }

    #[test]
    fn a_message_left_out_of_a_redelivery_gains_no_attempt_from_a_reload() {
        let orders = Orders::default();
        give(&orders, "a", 100, &[0, 1, 2]);
        orders.ack(KEY, &group(), 1, 100);
        assert_eq!(give(&orders, "b", 120, &[0]), (vec![(0, 1)], 1));
        assert_eq!(give(&reloaded(&reloaded(&orders)), "c", 140, &[0, 2]), (vec![(0, 2)], 0));
    }

    #[test]
    fn a_suspended_pop_stays_uncounted_after_a_reload() {
        let orders = Orders::default();
        give(&orders, "a", 100, &[0]);
        give(&orders, "b", 120, &[0, 1]);
        orders.suspend(KEY, &group(), 120, 125);
        assert_eq!(give(&reloaded(&orders), "c", 140, &[0, 1]), (vec![(0, 1)], 0));
    }

    #[test]
    fn a_change_of_invisible_time_applies_to_one_message() {
        let orders = Orders::default();
        give(&orders, "a", 100, &[0, 1]);
        assert!(orders.change(KEY, &group(), 1, 100, 150));
        assert!(!orders.change(KEY, &group(), 2, 100, 150) && !orders.change(KEY, &group(), 1, 99, 150));
        assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 120), Some(150));
        orders.ack(KEY, &group(), 1, 100);
        assert_eq!(orders.blocked_to_ms(KEY, &group(), None, 120), None);
    }

    #[test]
    fn batches_survive_export_and_import() {
        let mut topics = TopicTable::default();
        let topic = Arc::new(Topic { id: TopicId(0), name: "T".into(), config: Default::default() });
        topics.by_name.insert(topic.name.clone(), topic.clone());
        topics.by_id.push(Some(topic));
        let before = Orders::default();
        give(&before, "a", 100, &[5, 6, 8]);
        before.change(KEY, &group(), 6, 100, 999);
        before.ack(KEY, &group(), 5, 100);
        let rows = before.export(&topics, 101);
        assert_eq!((rows[0].0.as_str(), rows[0].1, rows[0].2.offsets.as_slice()), ("T@g", 3, [5, 1, 3].as_slice()));
        assert!(!before.dirty());
        let mut table = OrderInfoTable::default();
        for (name, queue, info) in rows {
            table.table.entry(name).or_default().insert(queue as i32, info);
        }
        let after = Orders::default();
        after.import(0, 1, &topics, &table);
        assert_eq!(*after.batches.borrow(), *before.batches.borrow());
        assert!(after.export(&topics, 100 + KEPT_MS).is_empty());
    }
}
