//! Tracks the open checkpoints of one revive queue: those that still have unacknowledged messages. No I/O.
//!
//! The reader passes in the queue's records in order, and the table names a checkpoint by its offset in that queue. An
//! acknowledgement finds its checkpoint by their common [`Key`]. A record comes by one of two [`Route`]s: directly, or
//! after a wait as a timer. A checkpoint is *closed* once all its messages are acknowledged or revived.
use crate::pop::record::{self, Key, Route, Terms};
use hashbrown::{HashMap, HashSet};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::body::pop::{AckBody, CheckPoint};

/// The maximum number of checkpoints revived in one batch.
const BATCH: usize = 32;
/// The maximum number of checkpoints copied out of an expiring segment in one batch.
const COPIES_MAX: usize = 256;
/// How long an acknowledgement is kept if its checkpoint has not arrived.
const EARLY_ACK_KEPT_MS: i64 = 5000;
const EARLY_ACKS_MAX: usize = 10_000;

/// The queue offset and commit log offset of a revive topic record, and whether it came directly or through the timer
/// service.
#[derive(Clone, Copy)]
pub struct Position {
    pub queue_offset: u64,
    pub log_offset: u64,
    pub route: Route,
}

/// A checkpoint that still has unacknowledged messages.
#[derive(Clone)]
pub struct Open {
    pub check_point: CheckPoint,
    pub terms: Terms,
    pub key: Key,
    /// The queue offsets of the unacknowledged messages.
    pub left: Vec<i64>,
}

impl Open {
    /// The steady time at which the checkpoint's messages become visible again.
    pub fn visible_ms(&self) -> i64 {
        self.terms.popped_ms.saturating_add(self.check_point.invisible_ms)
    }
}

/// An acknowledgement whose checkpoint is not open. That may still come, or may already be closed.
struct EarlyAck {
    arrived_ms: i64,
    key: Key,
    offsets: Vec<i64>,
}

/// Matches the checkpoints of one revive queue with their acknowledgements, in memory.
#[derive(Default)]
pub struct Table {
    /// The checkpoints that still have unacknowledged messages, by revive queue offset.
    open: BTreeMap<u64, Open>,
    /// Has exactly the checkpoints in `open`, as does `by_time`.
    by_key: HashMap<Key, Position>,
    /// `(due time in ms, revive queue offset)` of each open checkpoint.
    by_time: BTreeSet<(i64, u64)>,
    /// The new due time, in ms, of each checkpoint whose revival was postponed, by revive queue offset.
    postponed: HashMap<u64, i64>,
    /// The revive queue offsets of checkpoints copied out of an expiring segment. They entered the table when they were
    /// stored, so the reader skips them when it gets there.
    relocated: HashSet<u64>,
    early_acks: Vec<EarlyAck>,
    /// The checkpoints whose messages were all recently acknowledged or revived, so that duplicates are ignored. Kept
    /// only just after startup, while the timer service may redeliver them.
    settled: Option<HashSet<Key>>,
}

impl Table {
    /// Ignores the checkpoints with these keys, and any timer that is closed from now on, if they come again.
    pub fn expect_repeats(&mut self, settled: HashSet<Key>) {
        self.settled = Some(settled);
    }

    pub fn expects_repeats(&self) -> bool {
        self.settled.is_some()
    }

    /// Call once the timer service has caught up, and so redelivers no more.
    pub fn end_repeats(&mut self) {
        self.settled = None;
    }

    /// The open checkpoint at `queue_offset`, which [`Table::due`] has listed.
    pub fn at(&self, queue_offset: u64) -> &Open {
        &self.open[&queue_offset]
    }

    /// The queue offset of the first open checkpoint, from which a restart must read.
    pub fn first_open(&self) -> Option<u64> {
        self.open.first_key_value().map(|(queue_offset, _)| *queue_offset)
    }

    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    pub fn into_open(self) -> impl Iterator<Item = Open> {
        self.open.into_values()
    }

    /// Adds a checkpoint, unless it is a duplicate of one that is open or was recently closed.
    pub fn open(&mut self, position: Position, check_point: CheckPoint, terms: Terms) {
        if self.relocated.remove(&position.queue_offset) {
            return;
        }
        let key = Key::of_check_point(&check_point);
        if self.by_key.contains_key(&key) || self.settled.as_ref().is_some_and(|settled| settled.contains(&key)) {
            return;
        }
        let left: Vec<i64> = check_point.offsets().collect();
        // Only a checkpoint that has waited as a timer can be overtaken by its acknowledgements.
        let early = match position.route {
            Route::Direct => Vec::new(),
            Route::Timers => self.early_acks.extract_if(.., |ack| ack.key == key).flat_map(|ack| ack.offsets).collect(),
        };
        self.insert(position, Open { check_point, terms, key, left });
        self.settle(position.queue_offset, &early);
    }

    fn insert(&mut self, position: Position, open: Open) {
        self.by_key.insert(open.key.clone(), position);
        self.by_time.insert((open.visible_ms(), position.queue_offset));
        self.open.insert(position.queue_offset, open);
    }

    fn remove(&mut self, queue_offset: u64) -> Option<(Position, Open)> {
        let open = self.open.remove(&queue_offset)?;
        let due_ms = self.postponed.remove(&queue_offset).unwrap_or(open.visible_ms());
        self.by_time.remove(&(due_ms, queue_offset));
        Some((self.by_key.remove(&open.key)?, open))
    }

    /// Returns a batch of open checkpoints stored before `log_offset`, with their queue offsets. Each lists only its
    /// unacknowledged messages.
    pub fn stored_before(&self, log_offset: u64) -> Vec<(u64, CheckPoint, Terms)> {
        let rest = |Open { check_point, left, .. }: &Open| {
            let diffs = left.iter().map(|offset| (offset - check_point.start_offset) as i32).collect();
            CheckPoint { diffs, count: left.len() as i32, ..check_point.clone() }
        };
        // Log offsets ascend with queue offsets, so these are the first checkpoints.
        let first = self.open.iter().take_while(|(_, open)| self.by_key[&open.key].log_offset < log_offset);
        first.take(COPIES_MAX).map(|(queue_offset, open)| (*queue_offset, rest(open), open.terms)).collect()
    }

    /// Moves the checkpoint at the queue offset `from` to the position of its new copy.
    pub fn relocate(&mut self, from: u64, to: Position) {
        self.relocated.insert(to.queue_offset);
        if let Some((_, open)) = self.remove(from) {
            self.insert(to, open);
        }
    }

    /// Makes a checkpoint due again at `due_ms`, so that it does not hold up the revival of later checkpoints.
    pub fn postpone(&mut self, queue_offset: u64, due_ms: i64) {
        if let Some(open) = self.open.get(&queue_offset) {
            let old_due_ms = self.postponed.insert(queue_offset, due_ms).unwrap_or(open.visible_ms());
            self.by_time.remove(&(old_due_ms, queue_offset));
            self.by_time.insert((due_ms, queue_offset));
        }
    }

    pub fn ack(&mut self, ack: &AckBody, now_ms: i64) {
        let offsets = record::offsets_of(ack);
        let key = Key::of_ack(ack);
        match self.by_key.get(&key) {
            Some(position) => self.settle(position.queue_offset, offsets),
            None if self.early_acks.len() < EARLY_ACKS_MAX => {
                self.early_acks.push(EarlyAck { arrived_ms: now_ms, key, offsets: offsets.to_vec() })
            }
            None => {}
        }
    }

    /// Marks messages of the checkpoint at `queue_offset` as acknowledged, and closes it if none remain.
    fn settle(&mut self, queue_offset: u64, offsets: &[i64]) {
        let Some(open) = self.open.get_mut(&queue_offset) else { return };
        open.left.retain(|offset| !offsets.contains(offset));
        if open.left.is_empty() {
            self.close(queue_offset);
        }
    }

    /// Removes a checkpoint. One that came as a timer may be delivered again, so its key goes to `settled`.
    pub fn close(&mut self, queue_offset: u64) {
        if let Some((Position { route: Route::Timers, .. }, open)) = self.remove(queue_offset)
            && let Some(settled) = &mut self.settled
        {
            settled.insert(open.key);
        }
    }

    /// The queue offsets of the next batch of checkpoints whose messages are visible again by `now_ms`.
    pub fn due(&self, now_ms: i64) -> Vec<u64> {
        self.by_time.range(..=(now_ms, u64::MAX)).take(BATCH).map(|(_, queue_offset)| *queue_offset).collect()
    }

    /// Whether there is no work until the revive queue gets a new entry.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.early_acks.is_empty() && self.settled.is_none()
    }

    pub fn forget_early_acks(&mut self) {
        self.early_acks.clear();
    }

    pub fn forget_old_early_acks(&mut self, now_ms: i64) {
        self.early_acks.retain(|ack| now_ms - ack.arrived_ms < EARLY_ACK_KEPT_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use record::Entry;

    impl Table {
        fn take(&mut self, at: Position, entry: Entry, now_ms: i64) {
            match entry {
                Entry::CheckPoint(c) => self.open(at, c.clone(), Terms { popped_ms: c.pop_ms, spares: false }),
                Entry::Ack(ack) => self.ack(&ack, now_ms),
            }
        }
    }

    fn at(queue_offset: u64) -> Position {
        Position { queue_offset, log_offset: queue_offset, route: Route::Timers }
    }

    fn check_point(start: i64, count: i32, pop_ms: i64) -> CheckPoint {
        CheckPoint {
            topic: "T".into(),
            group: "g".into(),
            broker_name: "b".into(),
            start_offset: start,
            count,
            diffs: (0..count).collect(),
            pop_ms,
            invisible_ms: 10,
            ..CheckPoint::default()
        }
    }

    fn ack(c: &CheckPoint, offsets: &[i64]) -> Entry {
        Entry::Ack(AckBody {
            offset: offsets[0],
            offsets: if offsets.len() > 1 { offsets.to_vec() } else { Vec::new() },
            topic: c.topic.clone(),
            group: c.group.clone(),
            broker_name: c.broker_name.clone(),
            start_offset: c.start_offset,
            pop_ms: c.pop_ms,
            queue_id: c.queue_id,
        })
    }

    #[test]
    fn acknowledged_messages_are_not_revived() {
        let mut table = Table::default();
        let (first, second) = (check_point(0, 3, 100), check_point(3, 1, 101));
        table.take(at(0), Entry::CheckPoint(first.clone()), 0);
        table.take(at(1), Entry::CheckPoint(second.clone()), 0);
        table.take(at(2), ack(&first, &[1]), 0);
        table.take(at(3), ack(&second, &[9]), 0);
        assert_eq!((table.due(109), table.due(110), table.due(111)), (vec![], vec![0], vec![0, 1]));
        assert_eq!(table.open[&0].left, [0, 2]);
        table.take(at(4), ack(&first, &[0, 2]), 0);
        assert_eq!(table.due(111), [1]);
        table.close(1);
        assert!(table.open.is_empty() && table.by_key.is_empty());
    }

    #[test]
    fn an_acknowledgement_may_come_before_its_check_point() {
        let mut table = Table::default();
        let c = check_point(0, 2, 100);
        table.take(at(0), ack(&c, &[0]), 0);
        table.take(at(1), Entry::CheckPoint(c.clone()), 0);
        assert_eq!((table.open[&1].left.as_slice(), table.early_acks.len()), ([1i64].as_slice(), 0));
        table.take(at(2), ack(&check_point(7, 1, 1), &[7]), 0);
        table.forget_old_early_acks(EARLY_ACK_KEPT_MS - 1);
        assert_eq!(table.early_acks.len(), 1);
        table.forget_old_early_acks(EARLY_ACK_KEPT_MS);
        assert!(table.early_acks.is_empty());
    }

    #[test]
    fn a_checkpoint_redelivered_by_the_timer_service_is_ignored() {
        let mut table = Table { settled: Some(HashSet::new()), ..Table::default() };
        let c = check_point(0, 1, 100);
        table.take(at(0), Entry::CheckPoint(c.clone()), 0);
        table.take(at(1), Entry::CheckPoint(c.clone()), 0);
        assert_eq!(table.open.len(), 1);
        table.take(at(2), ack(&c, &[0]), 0);
        table.take(at(3), Entry::CheckPoint(c.clone()), 0);
        assert!(table.open.is_empty());
    }

    #[test]
    fn a_copied_checkpoint_lists_only_unacknowledged_messages_and_replaces_the_original() {
        let (mut table, c) = (Table::default(), check_point(10, 3, 100));
        table.take(at(0), Entry::CheckPoint(c.clone()), 0);
        table.take(at(1), ack(&c, &[11]), 0);
        let copies = table.stored_before(1);
        assert_eq!(Vec::from_iter(copies[0].1.offsets()), [10, 12]);
        table.relocate(copies[0].0, at(3));
        assert_eq!((table.stored_before(1).len(), table.due(110)), (0, vec![3]));
        table.take(at(2), ack(&c, &[10, 12]), 0);
        table.take(at(3), Entry::CheckPoint(copies[0].1.clone()), 0);
        assert!(table.is_idle());
    }

    #[test]
    fn a_postponed_checkpoint_holds_the_saved_offset_but_not_later_revivals() {
        let mut table = Table::default();
        table.take(at(4), Entry::CheckPoint(check_point(0, 1, 100)), 0);
        table.take(at(5), Entry::CheckPoint(check_point(1, 1, 101)), 0);
        table.postpone(4, 500);
        assert_eq!((table.due(499), table.due(500)), (vec![5], vec![5, 4]));
        table.close(5);
        assert_eq!(table.first_open(), Some(4));
        table.close(4);
        assert_eq!((table.first_open(), table.due(500)), (None, vec![]));
    }
}
