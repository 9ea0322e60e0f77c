//! Tracks the messages of this shard's queues that an unordered pop has delivered, and that are neither acknowledged
//! nor revived. A lease lasts for one delivery, and links all its receipt handles to the current checkpoint.
//!
//! The table is an index of the revive topic's records. It is updated when a record joins an append group, or when an
//! acknowledgement waits to do so, so the table and the log see the changes of a lease in the same order. Leases may
//! be missing, at the table's size limit or after a start without `popLeases.json`. Their messages are still revived
//! from the checkpoints.
use crate::pop::record::{DIRECT_MS_MAX, Key, LEASE_PROPERTY, Route, Terms};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use serde::{Deserialize, Serialize};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::message;
use uringmq_proto::types::QueueKey;

/// The estimated memory use of one lease in the table.
pub const LEASE_BYTES: usize = 384;
/// Leases visited per event loop iteration during a scan of the table.
const PAGE: usize = 128;

/// The fields of a POP checkpoint, without its message offsets. A receipt handle identifies its checkpoint by them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    pub topic: Arc<str>,
    pub queue: u32,
    pub group: Arc<str>,
    pub broker: Arc<str>,
    pub start_offset: i64,
    pub pop_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
    /// `pop_ms` minus the steady time of the pop.
    #[serde(default)]
    pub skew_ms: i64,
    /// The checkpoint is known to have been written directly to the revive topic, so its acknowledgements can bypass
    /// the timer service too.
    #[serde(skip)]
    pub is_direct: bool,
}

impl Grant {
    pub fn of(c: &CheckPoint, revive_queue: i32) -> Self {
        Grant {
            topic: c.topic.as_str().into(),
            queue: c.queue_id as u32,
            group: c.group.as_str().into(),
            broker: c.broker_name.as_str().into(),
            start_offset: c.start_offset,
            pop_ms: c.pop_ms,
            invisible_ms: c.invisible_ms,
            revive_queue,
            skew_ms: 0,
            is_direct: false,
        }
    }

    /// Sets the steady time of the pop.
    pub fn popped_at(self, popped_ms: i64) -> Self {
        Grant { skew_ms: self.pop_ms.saturating_sub(popped_ms), ..self }
    }

    pub fn popped_ms(&self) -> i64 {
        self.pop_ms.saturating_sub(self.skew_ms)
    }

    /// The steady time at which the messages become visible again.
    pub fn visible_ms(&self) -> i64 {
        self.popped_ms().saturating_add(self.invisible_ms)
    }

    pub fn terms(&self) -> Terms {
        Terms { popped_ms: self.popped_ms(), spares: false }
    }

    pub fn route(&self) -> Route {
        if self.is_direct { Route::Direct } else { Route::Timers }
    }

    pub fn key(&self) -> Key {
        Key {
            topic: self.topic.to_string(),
            queue_id: self.queue as i32,
            start_offset: self.start_offset,
            group: self.group.to_string(),
            pop_ms: self.pop_ms,
            broker_name: self.broker.to_string(),
        }
    }

    pub fn check_point(&self, offsets: impl Iterator<Item = i64>) -> CheckPoint {
        let diffs: Vec<i32> = offsets.map(|offset| (offset - self.start_offset) as i32).collect();
        CheckPoint {
            broker_name: self.broker.to_string(),
            group: self.group.to_string(),
            count: diffs.len() as i32,
            diffs,
            invisible_ms: self.invisible_ms,
            pop_ms: self.pop_ms,
            queue_id: self.queue as i32,
            revive_ms: self.pop_ms.saturating_add(self.invisible_ms),
            start_offset: self.start_offset,
            topic: self.topic.to_string(),
            ..CheckPoint::default()
        }
    }
}

/// Locates a leased message that was copied out of an expiring segment. `from` is its original commit log offset, and
/// `to` is the offset of the record that wraps the copy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Carried {
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lease {
    pub offset: i64,
    /// The pop time at which this delivery began. It distinguishes the deliveries of one message, of which there may be
    /// several after an offset reset.
    pub first_ms: i64,
    /// The pop time in the consumer's newest receipt handle. Automatic renewals by a gateway do not change it.
    pub holder_ms: i64,
    pub grant: Arc<Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub carried: Option<Carried>,
    /// Whether the consumer has reported that this attempt failed. It is not stored; see `last_attempt.rs`.
    #[serde(skip)]
    pub is_refused: bool,
}

impl Lease {
    pub fn new(grant: &Arc<Grant>, offset: i64) -> Self {
        Lease {
            offset,
            first_ms: grant.pop_ms,
            holder_ms: grant.pop_ms,
            grant: grant.clone(),
            carried: None,
            is_refused: false,
        }
    }

    /// The property in which a record states this lease.
    pub fn property(&self) -> String {
        let mut text = String::new();
        message::push_property(&mut text, LEASE_PROPERTY, &serde_json::to_string(self).expect("a lease serializes"));
        text
    }

    fn id(&self, key: QueueKey) -> Id {
        (key, self.grant.group.clone(), self.offset, self.first_ms)
    }
}

/// Queue, group, offset and first pop time.
type Id = (QueueKey, Arc<str>, i64, i64);

fn ids(key: QueueKey, group: &Arc<str>, offsets: RangeInclusive<i64>) -> RangeInclusive<Id> {
    (key, group.clone(), *offsets.start(), i64::MIN)..=(key, group.clone(), *offsets.end(), i64::MAX)
}

/// The leases of one checkpoint, while their retries are written.
#[must_use]
pub struct Reviving {
    key: QueueKey,
    slot: usize,
}

#[derive(Default)]
pub struct Leases {
    all: RefCell<BTreeMap<Id, Lease>>,
    counts: RefCell<HashMap<(QueueKey, Arc<str>), u64>>,
    /// The in-flight messages that were copied out of expiring segments. Maps a message's original commit log offset to
    /// the offset of its newest copy and the number of leases on the message.
    carried: RefCell<HashMap<u64, (u64, usize)>>,
    /// The leases that revivals in progress have removed from `all`, one entry per checkpoint.
    reviving: RefCell<Slab<Vec<Lease>>>,
    limit: Cell<usize>,
    /// The table contains every lease that was popped after this steady time.
    complete_after_ms: Cell<i64>,
    started_ms: Cell<i64>,
    /// Whether `popLeases.json` is out of date.
    dirty: Cell<bool>,
}

impl Leases {
    pub fn start(&self, limit: usize, complete_after_ms: i64, now_ms: i64) {
        self.limit.set(limit);
        self.complete_after_ms.set(complete_after_ms);
        self.started_ms.set(now_ms);
    }

    pub fn is_dirty(&self) -> bool {
        self.dirty.get()
    }

    pub fn set_dirty(&self, is_dirty: bool) {
        self.dirty.set(is_dirty);
    }

    pub fn complete_after_ms(&self) -> i64 {
        self.complete_after_ms.get()
    }

    /// Whether the leases of a pop at `popped_ms` were all tracked from the start: it came after startup, and after
    /// the table was last full. Only then does a missing lease prove that the message need not be revived.
    pub fn has_tracked(&self, popped_ms: i64) -> bool {
        popped_ms > self.complete_after_ms.get().max(self.started_ms.get())
    }

    /// Whether a new POP checkpoint may be written straight to the revive topic instead of waiting as a timer message.
    /// Such a checkpoint occupies memory until it is acknowledged or revived, so their number is limited.
    pub fn allows_direct(&self, invisible_ms: i64) -> bool {
        invisible_ms <= DIRECT_MS_MAX && self.all.borrow().len() < self.limit.get() / 4
    }

    pub fn is_empty(&self) -> bool {
        self.all.borrow().is_empty()
    }

    /// Adds a lease, or replaces the lease of the same delivery. A full table drops the new lease, unless its message
    /// was copied out of an expiring segment: only the lease's `carried` field locates that copy. A replacement keeps
    /// that field.
    pub fn put(&self, key: QueueKey, mut lease: Lease) {
        let before = self.remove(key, &lease);
        lease.carried = lease.carried.or(before.and_then(|before| before.carried));
        self.dirty.set(true);
        let mut all = self.all.borrow_mut();
        if all.len() >= self.limit.get() && lease.carried.is_none() {
            self.complete_after_ms.set(self.complete_after_ms.get().max(lease.grant.popped_ms()));
            return;
        }
        *self.counts.borrow_mut().entry((key, lease.grant.group.clone())).or_default() += 1;
        if let Some(Carried { from, to }) = lease.carried {
            let mut carried = self.carried.borrow_mut();
            let (newest, leases) = carried.entry(from).or_default();
            *newest = to.max(*newest);
            *leases += 1;
        }
        let replaced = all.insert(lease.id(key), lease);
        assert!(replaced.is_none(), "a delivery's lease is counted only once");
    }

    /// Removes and returns the table's entry for the same delivery as `lease`.
    pub fn remove(&self, key: QueueKey, lease: &Lease) -> Option<Lease> {
        let removed = self.all.borrow_mut().remove(&lease.id(key))?;
        let (mut counts, mut carried) = (self.counts.borrow_mut(), self.carried.borrow_mut());
        let of_group = counts.entry((key, lease.grant.group.clone()));
        assert!(matches!(of_group, Entry::Occupied(_)), "every lease is counted for its queue and group");
        of_group.and_replace_entry_with(|_, count| (count > 1).then(|| count - 1));
        if let Some(Carried { from, .. }) = removed.carried {
            assert!(carried.contains_key(&from), "a message's copy stays known until its last lease ends");
            carried.entry(from).and_replace_entry_with(|_, (to, count)| (count > 1).then(|| (to, count - 1)));
        }
        assert!(counts.len().max(carried.len()) <= self.all.borrow().len(), "no count outlives its leases");
        self.dirty.set(true);
        Some(removed)
    }

    /// Removes `leases` while their retries are written. The result must be passed to [`Self::end_revival`].
    pub fn begin_revival(&self, key: QueueKey, leases: impl Iterator<Item = Lease>) -> Reviving {
        let removed = leases.filter_map(|lease| self.remove(key, &lease)).collect();
        let slot = self.reviving.borrow_mut().insert(removed);
        Reviving { key, slot }
    }

    /// Ends the leases of a revival, or puts them back if its retries were not stored.
    pub fn end_revival(&self, revival: Reviving, is_stored: bool) {
        let removed = self.reviving.borrow_mut().remove(revival.slot);
        self.dirty.set(true);
        if !is_stored {
            for lease in removed {
                self.put(revival.key, lease);
            }
        }
    }

    /// The leases whose retries are not stored yet. A snapshot must include them: if the broker stops before the write,
    /// it revives their checkpoints again, and only the lease locates a message whose segment has expired.
    pub fn reviving(&self) -> Vec<Lease> {
        self.reviving.borrow().iter().flat_map(|(_, leases)| leases).cloned().collect()
    }

    /// Returns the table's current entry for the same delivery as `lease`.
    pub fn current(&self, key: QueueKey, lease: &Lease) -> Option<Lease> {
        self.all.borrow().get(&lease.id(key)).cloned()
    }

    /// Finds the lease that issued a receipt handle with this pop time, even if the handle was renewed since.
    pub(super) fn of_handle(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> Option<Lease> {
        let all = self.all.borrow();
        let leases = all.range(ids(key, group, offset..=offset)).map(|(_, lease)| lease);
        let possible = leases.filter(|lease| (lease.first_ms..=lease.grant.pop_ms).contains(&pop_ms));
        possible.max_by_key(|lease| (lease.grant.pop_ms == pop_ms, lease.holder_ms == pop_ms)).cloned()
    }

    /// Finds the lease whose current checkpoint has this pop time.
    pub fn of_check_point(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> Option<Lease> {
        self.of_handle(key, group, offset, pop_ms).filter(|lease| lease.grant.pop_ms == pop_ms)
    }

    /// Whether a later checkpoint has replaced the one with this pop time since startup. A lease from before proves
    /// nothing, because a crash may have lost its checkpoint.
    pub fn was_renewed(&self, key: QueueKey, group: &Arc<str>, offset: i64, pop_ms: i64) -> bool {
        let lease = self.of_handle(key, group, offset, pop_ms);
        lease.is_some_and(|lease| lease.grant.pop_ms != pop_ms && self.has_tracked(lease.grant.popped_ms()))
    }

    /// The lowest leased queue offset at or after `from`.
    pub fn first_from(&self, key: QueueKey, group: &Arc<str>, from: i64) -> Option<i64> {
        self.all.borrow().range(ids(key, group, from..=i64::MAX)).next().map(|(_, lease)| lease.offset)
    }

    pub fn count(&self, key: QueueKey, group: &Arc<str>) -> u64 {
        self.counts.borrow().get(&(key, group.clone())).copied().unwrap_or(0)
    }

    /// As [`Self::count`], without the leases below the queue offset `from`. Its cost grows with those.
    pub fn count_from(&self, key: QueueKey, group: &Arc<str>, from: i64) -> u64 {
        self.count(key, group) - self.all.borrow().range(ids(key, group, i64::MIN..=from - 1)).count() as u64
    }

    /// Locates the copy of the leased message that was originally stored at the commit log offset `from`, if one was
    /// made.
    pub fn carried(&self, from: u64) -> Option<Carried> {
        self.carried.borrow().get(&from).map(|(to, _)| Carried { from, to: *to })
    }

    pub fn pages(&self) -> Pages<'_> {
        Pages { leases: self, after: Bound::Unbounded }
    }
}

/// A cursor over the lease table. The table may change between two pages.
pub struct Pages<'a> {
    leases: &'a Leases,
    after: Bound<Id>,
}

impl Pages<'_> {
    pub fn has_begun(&self) -> bool {
        self.after != Bound::Unbounded
    }

    pub fn next_page(&mut self) -> Option<Vec<(QueueKey, Lease)>> {
        let all = self.leases.all.borrow();
        let rest = all.range((self.after.clone(), Bound::Unbounded));
        let page: Vec<_> = rest.take(PAGE).map(|(id, lease)| (id.0, lease.clone())).collect();
        self.after = page.last().map(|(key, lease)| Bound::Excluded(lease.id(*key)))?;
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pop_whose_lease_did_not_fit_is_reported_as_untracked() {
        let lease = |offset, pop_ms| {
            Lease::new(&Arc::new(Grant::of(&CheckPoint { pop_ms, ..CheckPoint::default() }, 0)), offset)
        };
        let (leases, key) = (Leases::default(), QueueKey::default());
        leases.start(1, 0, 5);
        leases.put(key, lease(0, 10));
        leases.put(key, Lease { first_ms: 10, ..lease(0, 15) });
        assert!(leases.has_tracked(15) && !leases.has_tracked(5));
        leases.put(key, lease(1, 20));
        assert_eq!((leases.count(key, &"".into()), leases.has_tracked(20), leases.has_tracked(21)), (1, false, true));
    }

    #[test]
    fn only_a_renewal_since_startup_replaces_a_checkpoint() {
        let (leases, key) = (Leases::default(), QueueKey::default());
        leases.start(10, 0, 20);
        let replaces_the_first = |pop_ms| {
            let grant = Arc::new(Grant::of(&CheckPoint { pop_ms, ..CheckPoint::default() }, 0));
            leases.put(key, Lease { first_ms: 10, ..Lease::new(&grant, 0) });
            leases.was_renewed(key, &"".into(), 0, 10)
        };
        assert_eq!([10, 15, 25].map(replaces_the_first), [false, false, true]);
        assert!(!leases.was_renewed(key, &"".into(), 0, 25), "that is the current checkpoint");
    }

    #[test]
    fn a_lease_stays_in_snapshots_until_its_retry_is_stored() {
        let (leases, key) = (Leases::default(), QueueKey::default());
        let lease = Lease::new(&Arc::new(Grant::of(&CheckPoint::default(), 0)), 7);
        leases.start(10, 0, 0);
        leases.put(key, lease.clone());
        for (is_stored, left) in [(false, 1), (true, 0)] {
            let revival = leases.begin_revival(key, [lease.clone()].into_iter());
            assert!(leases.is_empty());
            assert_eq!(Vec::from_iter(leases.reviving().iter().map(|lease| lease.offset)), [7]);
            leases.end_revival(revival, is_stored);
            assert_eq!((leases.count(key, &"".into()), leases.reviving().len()), (left, 0));
        }
    }

    fn lease(offset: i64, pop_ms: i64) -> Lease {
        Lease::new(&Arc::new(Grant::of(&CheckPoint { pop_ms, ..CheckPoint::default() }, 0)), offset)
    }

    fn table(limit: usize) -> Leases {
        let leases = Leases::default();
        leases.start(limit, 0, 0);
        leases
    }

    #[test]
    fn checkpoints_are_direct_up_to_two_minutes_and_a_quarter_of_the_table() {
        let leases = table(8);
        assert!(leases.allows_direct(120_000) && !leases.allows_direct(120_001));
        leases.put(QueueKey::default(), lease(0, 10));
        assert!(leases.allows_direct(1));
        leases.put(QueueKey::default(), lease(1, 10));
        assert!(!leases.allows_direct(1));
    }

    #[test]
    fn the_copy_of_a_message_is_known_until_its_last_lease_ends() {
        let (leases, key) = (table(0), QueueKey::default());
        let copy = || leases.carried(5).map(|carried| carried.to);
        for (pop_ms, to) in [(10, 60), (20, 50)] {
            leases.put(key, Lease { carried: Some(Carried { from: 5, to }), ..lease(0, pop_ms) });
        }
        assert_eq!(copy(), Some(60), "a full table takes these leases, and names the newest copy");
        leases.put(key, lease(0, 20));
        leases.remove(key, &lease(0, 10));
        assert_eq!(copy(), Some(60), "the replacement has kept its copy");
        leases.remove(key, &lease(0, 20));
        assert_eq!(copy(), None);
    }

    #[test]
    fn a_scan_sees_each_lease_once_while_leases_end() {
        let (leases, key) = (table(1000), QueueKey::default());
        for offset in 0..300 {
            leases.put(key, lease(offset, 10));
        }
        let mut seen = Vec::new();
        let mut pages = leases.pages();
        while let Some(page) = pages.next_page() {
            seen.extend(page.iter().map(|(_, lease)| lease.offset));
            leases.remove(key, &page[page.len() - 1].1);
        }
        assert_eq!(seen, Vec::from_iter(0..300));
    }

    #[test]
    fn a_grant_names_its_pop_in_wall_time_and_expires_in_steady_time() {
        let stored = CheckPoint { start_offset: 4, pop_ms: 1000, invisible_ms: 30, ..CheckPoint::default() };
        let grant = Grant::of(&stored, 0).popped_at(200);
        assert_eq!((grant.popped_ms(), grant.visible_ms()), (200, 230));
        let again = grant.check_point([4, 7].into_iter());
        assert_eq!((again.pop_ms, again.revive_ms, again.diffs.as_slice()), (1000, 1030, [0, 3].as_slice()));
        assert_eq!(grant.key(), Key::of_check_point(&stored));
    }
}
