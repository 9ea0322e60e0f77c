//! Consumes the revive topic, each queue on the shard that owns it. A checkpoint opens a set of messages and acknowledgements settle them.
//! Messages still unacknowledged when their invisible time ends are stored again in the group's retry topic. See known faults O02, O05.
//!
//! A checkpoint is due once every acknowledgement due by that time has reached the queue and been read; the timer service reports its
//! progress for this purpose. A revived message is acknowledged in the same group of records as its copy, so rereading the queue after a
//! restart does not revive it again. After a crash the timer service redelivers some records; checkpoints that were settled shortly before
//! the restart are recognized by their keys.
pub mod acting;
mod copy;

use crate::base::error::{BrokerError, stopping};
use crate::delivery::carry::wait_until;
use crate::delivery::escape::Item;
use crate::delivery::pop::log::{self, Entry, Key};
use crate::delivery::pop::{Pop, progress};
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer;
use crate::metadata::snapshot::Topic;
use crate::shard::Shard;
use copy::Revival;
use futures_util::future::join_all;
use hashbrown::{HashMap, HashSet};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{error, info, warn};
use uringmq_proto::body::pop::{AckBody, CheckPoint};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;
use uringmq_store::consume_queue::Entry as QueueEntry;

/// Between two looks.
const ROUND: Duration = Duration::from_millis(100);
/// Check points revived together.
const BATCH: usize = 32;
/// An acknowledgement waits so long for its check point.
const ORPHAN_MS: i64 = 5000;
const ORPHANS_MAX: usize = 10_000;
/// How far back a start looks for check points that were settled.
const LOOK_BACK_MS: i64 = 30_000;
const LOOK_BACK_ENTRIES: u64 = 256;

/// Starts a task on every shard of a master with timers; each ends when its shard's doors close.
pub async fn start(shard: &Rc<Shard>) {
    let config = shard.config();
    if config.broker_id != 0 || !timer::is_in_use(shard) {
        return;
    }
    let spawn = |s: Rc<Shard>| async move {
        glommio::spawn_local(copy::sweep_periodically(s.clone())).detach();
        glommio::spawn_local(run(s)).detach();
    };
    shard.run_on_all(spawn).await;
}

/// A check point whose messages are not all settled.
#[derive(Clone)]
pub struct Open {
    check_point: CheckPoint,
    key: Key,
    /// Messages that are not acknowledged.
    left: Vec<i64>,
}

impl Open {
    /// Its name in the list of what an acting slave did.
    pub fn item(&self) -> Item {
        Item::Pop(self.key.check_point_id())
    }

    /// Where its messages are; `None` when nobody will pop them.
    fn queue(&self, shard: &Shard) -> Option<QueueKey> {
        let c = &self.check_point;
        let void_before_ms = match shard.groups.borrow().get(&c.group) {
            Some(_) => shard.generations.borrow().void_before_ms(&c.topic, &c.group),
            None if shard.config.borrow().pop_revive_needs_group => return None,
            None => shard.generations.borrow().topic(&c.topic).ms,
        };
        let topic = shard.topic(&c.topic).filter(|_| c.pop_ms >= void_before_ms)?;
        Some(QueueKey { topic: topic.id, queue: u32::try_from(c.queue_id).ok()? })
    }
}

/// What is known of one revive queue. Plain state; knows no files.
#[derive(Default)]
struct Table {
    /// By offset in the revive queue.
    open: BTreeMap<u64, Open>,
    by_key: HashMap<Key, u64>,
    /// Acknowledgements that came before their check point.
    orphans: Vec<(i64, Key, Vec<i64>)>,
    /// Check points settled lately, while the timers may bring them again.
    settled: Option<HashSet<Key>>,
}

impl Table {
    fn take(&mut self, at: u64, entry: Entry, now_ms: i64) {
        match entry {
            Entry::CheckPoint(check_point) => self.open(at, check_point),
            Entry::Ack(ack) => self.ack(&ack, now_ms),
        }
    }

    fn open(&mut self, at: u64, check_point: CheckPoint) {
        let key = Key::of_check_point(&check_point);
        if self.by_key.contains_key(&key) || self.settled.as_ref().is_some_and(|settled| settled.contains(&key)) {
            return;
        }
        let left: Vec<i64> = check_point.offsets().collect();
        self.by_key.insert(key.clone(), at);
        self.open.insert(at, Open { check_point, key: key.clone(), left });
        let early: Vec<Vec<i64>> =
            self.orphans.extract_if(.., |(_, of, _)| *of == key).map(|orphan| orphan.2).collect();
        self.settle(at, &early.concat());
    }

    fn ack(&mut self, ack: &AckBody, now_ms: i64) {
        let offsets = log::offsets_of(ack);
        let key = Key::of_ack(ack);
        match self.by_key.get(&key) {
            Some(at) => self.settle(*at, offsets),
            None if self.orphans.len() < ORPHANS_MAX => self.orphans.push((now_ms, key, offsets.to_vec())),
            None => {}
        }
    }

    /// These messages of a check point need nothing more.
    fn settle(&mut self, at: u64, offsets: &[i64]) {
        let Some(open) = self.open.get_mut(&at) else { return };
        open.left.retain(|offset| !offsets.contains(offset));
        if open.left.is_empty() {
            self.close(at);
        }
    }

    fn close(&mut self, at: u64) {
        if let Some(open) = self.open.remove(&at) {
            self.by_key.remove(&open.key);
            if let Some(settled) = &mut self.settled {
                settled.insert(open.key);
            }
        }
    }

    /// The first check points whose messages are visible again by `now_ms`.
    fn due(&self, now_ms: i64) -> Vec<u64> {
        let due = self.open.iter().filter(|(_, open)| open.check_point.visible_ms() <= now_ms);
        due.take(BATCH).map(|(at, _)| *at).collect()
    }

    /// Whether nothing can happen before the next entry.
    fn is_idle(&self) -> bool {
        self.open.is_empty() && self.orphans.is_empty() && self.settled.is_none()
    }

    fn forget_orphans(&mut self, now_ms: i64) {
        self.orphans.retain(|(since, ..)| (0..ORPHAN_MS).contains(&(now_ms - since)));
    }
}

/// Follows one revive queue.
struct Follower {
    shard: Rc<Shard>,
    key: QueueKey,
    queue: i32,
    /// The next entry to be read.
    next: u64,
    table: Table,
}

/// The queues of the revive topic, and of those that the broker had under earlier cluster names.
pub(super) fn queues(shard: &Shard) -> Vec<(Arc<Topic>, u32)> {
    let topics = shard.topics.borrow();
    let revive = topics.by_name.values().filter(|topic| topic.name.starts_with(names::REVIVE_LOG_PREFIX));
    revive
        .flat_map(|topic| (0..topic.config.read_queue_nums.max(0) as u32).map(|queue| (topic.clone(), queue)))
        .collect()
}

pub(super) fn queue_keys(shard: &Shard) -> Vec<QueueKey> {
    queues(shard).into_iter().map(|(topic, queue)| QueueKey { topic: topic.id, queue }).collect()
}

async fn run(shard: Rc<Shard>) {
    let mut followers: Vec<Follower> = Vec::new();
    for key in queue_keys(&shard).into_iter().filter(|key| shard.owner(*key) == shard.id) {
        match Follower::start(&shard, key).await {
            Ok(follower) => followers.push(follower),
            Err(e) => {
                error!(queue = key.queue, error = %e, "failed to read revive queue; its unacknowledged messages will not be redelivered")
            }
        }
    }
    while !shard.doors.is_closed() {
        let seen = shard.dispatch.batches.at();
        match round(&shard, &mut followers).await {
            Ok(()) if followers.iter().all(|follower| follower.table.is_idle()) => {
                shard.await_entries(seen, system_queue::IDLE_MAX).await;
            }
            Ok(()) => {}
            Err(e) => note_failure(&shard, &e),
        }
        shard.sleep(ROUND).await;
    }
}

fn note_failure(shard: &Shard, e: &BrokerError) {
    if let Some(times) = shard.get::<Pop>().failures.note(shard.now_ms()) {
        error!(error = %e, times, "failed to revive popped messages; retrying");
    }
}

/// Reads all queues to their ends and revives what is ripe.
async fn round(shard: &Rc<Shard>, followers: &mut [Follower]) -> Result<(), BrokerError> {
    for follower in followers.iter_mut() {
        follower.read().await?;
        follower.note_progress();
    }
    let now_ms = shard.now_ms();
    let starting = followers.iter().any(|follower| follower.table.settled.is_some());
    if !starting && followers.iter().all(|follower| follower.table.due(now_ms).is_empty()) {
        return Ok(());
    }
    let delivered = shard.run_on(0, |s| async move { timer::delivered_to(&s).await }).await;
    let Some(delivered_to) = delivered.ok_or_else(stopping)?? else { return Ok(()) };
    // An acknowledgement that the timers have delivered may still wait for the replicas, or for this shard.
    let written = shard.marks.written.load(Ordering::Acquire);
    let is_dispatched = || {
        shard.take_quiet_hints();
        shard.dispatch.at().0 >= written
    };
    if !wait_until(shard, is_dispatched).await {
        return Ok(());
    }
    for follower in followers {
        follower.read().await?;
        follower.table.settled = None;
        follower.revive(delivered_to).await?;
        follower.note_progress();
    }
    Ok(())
}

impl Follower {
    /// Where the last run got to, and what it had settled just before.
    async fn start(shard: &Rc<Shard>, key: QueueKey) -> Result<Self, StoreError> {
        let (min, max) = shard.queues.get(key).map_or((0, 0), |queue| (queue.cq.min().0, queue.cq.max().0));
        let next = progress::next(shard, key);
        let table = Table { settled: Some(HashSet::new()), ..Table::default() };
        let mut follower = Follower { shard: shard.clone(), key, queue: key.queue as i32, next, table };
        let known = follower.look_back(min).await?;
        if max > next || known > 0 {
            info!(queue = key.queue, from = next, to = max, known, "resuming revive queue");
        }
        Ok(follower)
    }

    /// Learns the keys of the check points before the first entry to be read.
    async fn look_back(&mut self, min: u64) -> Result<usize, StoreError> {
        let mut to = self.next;
        let mut limit_ms = None;
        let mut settled = HashSet::new();
        while to > min {
            let from = to.saturating_sub(LOOK_BACK_ENTRIES).max(min);
            let mut oldest_ms = i64::MAX;
            for entry in log::entries(&self.shard, self.key, from..to).await? {
                let Some(bytes) = self.shard.stored_record(entry.phy, entry.bytes).await? else { continue };
                let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
                oldest_ms = oldest_ms.min(record.store_timestamp_ms);
                limit_ms = limit_ms.max(Some(record.store_timestamp_ms - LOOK_BACK_MS));
                if let Some(Entry::CheckPoint(check_point)) = Entry::read(record.properties, record.body) {
                    settled.insert(Key::of_check_point(&check_point));
                }
            }
            if limit_ms.is_some_and(|limit| oldest_ms < limit) {
                break;
            }
            to = from;
        }
        let count = settled.len();
        self.table.settled = Some(settled);
        Ok(count)
    }

    /// Reads to the queue's end.
    async fn read(&mut self) -> Result<(), StoreError> {
        loop {
            let entries = match system_queue::step(&self.shard, self.key, self.next).await? {
                Step::Entries(entries) if entries.is_empty() => break,
                Step::Entries(entries) => entries,
                Step::Outside(corrected) => {
                    warn!(
                        queue = self.queue,
                        from = self.next,
                        corrected,
                        "revive queue offset was out of range; corrected"
                    );
                    self.next = corrected;
                    continue;
                }
            };
            for entry in &entries {
                self.read_one(entry).await?;
                self.next += 1;
            }
        }
        let now_ms = self.shard.now_ms();
        self.table.forget_orphans(now_ms);
        Ok(())
    }

    async fn read_one(&mut self, entry: &QueueEntry) -> Result<(), StoreError> {
        if entry.tags_code == message::tags_code(Some(log::CARRIED_TAG)) {
            return Ok(());
        }
        let bytes = match entry.is_hole() {
            true => None,
            false => self.shard.stored_record(entry.phy, entry.bytes).await?,
        };
        let record = bytes.as_deref().and_then(|bytes| match record::parse(bytes, false) {
            Ok(Found::Record(record)) => Entry::read(record.properties, record.body),
            _ => None,
        });
        match record {
            Some(entry) => self.table.take(self.next, entry, self.shard.now_ms()),
            None => warn!(queue = self.queue, offset = self.next, "skipped revive queue entry"),
        }
        Ok(())
    }

    /// The group's offset stands before the first check point that is not settled.
    fn note_progress(&self) {
        let at = self.table.open.first_key_value().map_or(self.next, |(at, _)| *at);
        progress::commit(&self.shard, self.key, at);
    }

    /// Revives the check points whose messages are visible again by `now_ms`.
    async fn revive(&mut self, now_ms: i64) -> Result<(), BrokerError> {
        loop {
            let due = self.table.due(now_ms);
            if due.is_empty() || self.shard.doors.is_closed() {
                return Ok(());
            }
            let (shard, mut revivals, mut outcome) = (&self.shard, Vec::new(), Ok(()));
            for at in due {
                match Revival::prepare(shard, self.table.open[&at].clone(), self.queue).await {
                    Ok(Some(revival)) => revivals.push(async move { revival.run(shard).await.map(|()| at) }),
                    Ok(None) => self.table.close(at),
                    Err(e) => outcome = Err(e),
                }
            }
            for revived in join_all(revivals).await {
                match revived {
                    Ok(at) => self.table.close(at),
                    Err(e) => outcome = Err(e),
                }
            }
            outcome?;
        }
    }
}

fn retried_times(record: &Record<'_>, c: &CheckPoint) -> i32 {
    record.reconsume_times.saturating_add(i32::from(!c.suspended))
}

/// The properties of a retried message: its own, the group that it is for, and when it was popped first.
fn retried_text(record: &Record<'_>, c: &CheckPoint) -> String {
    let first = message::property(record.properties, prop::FIRST_POP_TIME).filter(|_| record.reconsume_times > 0);
    let first = first.map_or_else(|| c.pop_ms.to_string(), str::to_owned);
    let mut text =
        message::without(record.properties, &[prop::FIRST_POP_TIME, prop::ORIGIN_GROUP, prop::POP_CK, prop::CRC32]);
    message::push_property(&mut text, prop::FIRST_POP_TIME, &first);
    message::push_property(&mut text, prop::ORIGIN_GROUP, &c.group);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::testing;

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
    fn what_is_acknowledged_needs_nothing() {
        let mut table = Table::default();
        let (first, second) = (check_point(0, 3, 100), check_point(3, 1, 101));
        table.take(0, Entry::CheckPoint(first.clone()), 0);
        table.take(1, Entry::CheckPoint(second.clone()), 0);
        table.take(2, ack(&first, &[1]), 0);
        table.take(3, ack(&second, &[9]), 0);
        assert_eq!((table.due(109), table.due(110), table.due(111)), (vec![], vec![0], vec![0, 1]));
        assert_eq!(table.open[&0].left, [0, 2]);
        table.take(4, ack(&first, &[0, 2]), 0);
        assert_eq!(table.due(111), [1]);
        table.close(1);
        assert!(table.open.is_empty() && table.by_key.is_empty());
    }

    #[test]
    fn an_acknowledgement_may_come_before_its_check_point() {
        let mut table = Table::default();
        let c = check_point(0, 2, 100);
        table.take(0, ack(&c, &[0]), 0);
        table.take(1, Entry::CheckPoint(c.clone()), 0);
        assert_eq!((table.open[&1].left.as_slice(), table.orphans.len()), ([1i64].as_slice(), 0));
        table.take(2, ack(&check_point(7, 1, 1), &[7]), 0);
        table.forget_orphans(ORPHAN_MS - 1);
        assert_eq!(table.orphans.len(), 1);
        table.forget_orphans(ORPHAN_MS);
        assert!(table.orphans.is_empty());
    }

    #[test]
    fn the_timers_may_bring_a_check_point_twice() {
        let mut table = Table { settled: Some(HashSet::new()), ..Table::default() };
        let c = check_point(0, 1, 100);
        table.take(0, Entry::CheckPoint(c.clone()), 0);
        table.take(1, Entry::CheckPoint(c.clone()), 0);
        assert_eq!(table.open.len(), 1);
        table.take(2, ack(&c, &[0]), 0);
        table.take(3, Entry::CheckPoint(c.clone()), 0);
        assert!(table.open.is_empty());
    }

    #[test]
    fn a_retry_says_for_whom_it_is_and_when_it_was_popped_first() {
        let c = check_point(0, 1, 100);
        let text = |times, properties: &str| {
            let bytes = testing::record("T", properties);
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
            retried_text(&Record { reconsume_times: times, ..record }, &c)
        };
        let once = text(0, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}7\u{2}");
        assert_eq!(once, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}100\u{2}ORIGIN_GROUP\u{1}g\u{2}");
        let again = text(1, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}POP_CK\u{1}x\u{2}");
        assert_eq!(again, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}");
    }
}
