//! The queues that this shard owns. A [`Queue`] is one consume queue with the consumers that wait on it. Its offsets
//! can begin below the consume queue's, in kept files or in the tier: see [`Queue::min`].
//!
//! [`Queues`] is their table. For `long_polling.rs`, it also orders the deadlines of held pulls, and pools the *wake
//! lists*, in which dispatch collects the queues that have both new entries and waiting consumers.
//!
//! A queue enters the table by `adopt` at startup, and later by `get_or_make`. It leaves in one of four ways:
//!
//! | Method | Use it when | The queue is | Its files are | Its held pulls |
//! | --- | --- | --- | --- | --- |
//! | `replace_with_empty` | It restarts or is rebuilt | Replaced | Deleted in the background | Move over |
//! | `discard` | It has only deleted messages | Replaced, then removed if unused | Gone on return | Move over |
//! | `drop_deleted` | Its topic's id is gone | Removed | Deleted in the background | Are left to the caller |
//! | `drop_changed` | Its topic's type differs | Removed | Kept | Are left to the caller |
//!
//! So an `Rc<Queue>` that is kept across an await may be out of the table afterwards: see `Queues::is_stale`.
use crate::addresses::{Number, Numbers};
use crate::pull_messages::Held;
use crate::{ConsumeQueue, Io, KeptFiles};
use futures_lite::future;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;
use tracing::warn;
use uringmq_base::wake::Event;
use uringmq_base::wake::Progress;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::{Topic, TopicTable};
use uringmq_broker_rules::placement;
use uringmq_proto::names;
use uringmq_proto::queue_entry::{Bounds, Entry, QueueType};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset, TopicId};
use uringmq_runtime::spawn_local;
use uringmq_store::derived::consume_queue::Source;
use uringmq_store::recovery::open::QueueState;
use uringmq_store::{StoreConfig, StoreError};
use uringmq_tier::{Cursor, QueueId, Row, Tier};

/// Roughly how many actively written queues fit in a core's CPU cache.
const CACHED_QUEUES_MAX: usize = 256;
/// The `due_ms` of a queue for which no check is scheduled.
const NEVER_DUE: i64 = i64::MAX;

/// What a shard's queues need to find their history in the tier.
pub struct Tiering {
    pub tier: Arc<Tier>,
    pub generations: Rc<RefCell<Arc<Generations>>>,
}

pub struct Queue {
    pub key: QueueKey,
    pub topic: Arc<Topic>,
    pub cq: ConsumeQueue,
    /// This queue's records that start below this log offset are already dispatched.
    known_to: Cell<PhyOffset>,
    pub held: RefCell<Vec<Held>>,
    /// The shards on which pops wait for this queue. Each is notified once.
    pollers: RefCell<SmallVec<placement::ShardId, 2>>,
    /// For a lite topic: whether a notification for its subscribers is on its way to shard 0.
    pub lite_notice: Option<Arc<AtomicBool>>,
    /// Set for a compaction topic, and for any queue that has ever kept a message beyond its segment.
    kept: OnceCell<Box<KeptFiles>>,
    compacts: Cell<bool>,
    floor: Cell<u64>,
    /// When dropped messages were last cut out of a kept file.
    pub(super) cut_at: Cell<Option<Instant>>,
    /// The first offset that had to stay when that was last decided, or 0 before.
    pub(super) claimed_from: Cell<u64>,
    pub(crate) usage: crate::last_usage::LastUsage,
    pub(super) number: Number,
    tiering: Option<Rc<Tiering>>,
    /// The latest reads from the tier, oldest first.
    pub(super) cursors: RefCell<Vec<Cursor>>,
    is_in_wake_list: Cell<bool>,
    /// When this queue's held pulls are checked next.
    due_ms: Cell<i64>,
}

impl Queue {
    pub fn kept(&self) -> Option<&KeptFiles> {
        self.kept.get().map(|kept| &**kept)
    }

    /// The offsets that are read from the kept files. The commit log may still have the last of them.
    pub fn kept_offsets(&self) -> Option<Range<u64>> {
        let kept = self.kept()?;
        // In a compaction topic, a file without messages is one that compaction has emptied.
        if self.compacts() { Some(kept.start()?..kept.end()) } else { kept.offsets() }
    }

    /// Whether this is a queue of a compaction topic.
    pub fn compacts(&self) -> bool {
        self.compacts.get()
    }

    /// The offset below which a purge or a limit of the topic has dropped the messages.
    pub fn floor(&self) -> u64 {
        self.floor.get().min(self.cq.max().0)
    }

    #[inline]
    pub fn known_to(&self) -> PhyOffset {
        self.known_to.get()
    }

    #[inline]
    pub fn set_known_to(&self, phy: PhyOffset) {
        self.known_to.set(phy);
    }

    pub fn add_poller(&self, shard: placement::ShardId) {
        let mut pollers = self.pollers.borrow_mut();
        if !pollers.contains(&shard) {
            pollers.push(shard);
        }
    }

    #[inline]
    pub fn take_pollers(&self) -> SmallVec<placement::ShardId, 2> {
        self.pollers.take()
    }

    pub fn id(&self) -> QueueId {
        QueueId { topic: self.topic.name.clone(), queue: self.key.queue }
    }

    /// Returns this queue's row in the tier's manifest. A row of a deleted topic is hidden at once, although the tier
    /// drops it later.
    pub fn tier_row(&self) -> Option<Row> {
        let tiering = self.tiering.as_ref()?;
        if self.compacts() {
            return None;
        }
        let row = tiering.tier.row(&self.topic.name, self.key.queue)?;
        (!tiering.generations.borrow().is_deleted(&self.topic.name, row.begins)).then_some(row)
    }

    /// The first offset in the tier, if the tier has messages that this broker's disks no longer have.
    pub(crate) fn tier_min(&self) -> Option<u64> {
        let local_min = Some(self.local_min()).filter(|min| *min > self.floor())?;
        self.tier_row().filter(|row| !row.is_empty() && row.min < local_min).map(|row| row.min.max(self.floor()))
    }

    /// Returns the first readable offset.
    pub fn min(&self) -> u64 {
        self.tier_min().unwrap_or_else(|| self.local_min())
    }

    /// Returns the first readable offset on this broker's disks. Kept messages can put it below the consume queue's
    /// minimum.
    pub fn local_min(&self) -> u64 {
        let min = self.cq.min().0;
        self.kept_offsets().map_or(min, |kept| kept.start.min(min)).max(self.floor())
    }

    /// Releases the file descriptors and memory that were not used recently.
    pub(super) fn release_if_idle(&self) {
        self.cq.release_if_idle();
        if let Some(kept) = self.kept() {
            kept.release_cache();
        }
        self.cursors.borrow_mut().retain(Cursor::is_recent);
    }

    async fn destroy_kept(&self) -> Result<(), StoreError> {
        match self.kept() {
            Some(kept) => kept.destroy().await,
            None => Ok(()),
        }
    }

    /// Adds this queue to `woken` after new entries, at most once and only if a consumer may be waiting.
    pub fn add_to_wake_list(&self, woken: &mut Vec<QueueKey>) {
        if !self.is_in_wake_list.get() && (self.has_waiters() || self.lite_notice.is_some()) {
            self.is_in_wake_list.set(true);
            woken.push(self.key);
        }
    }

    /// Whether pulls or pops wait for this queue.
    fn has_waiters(&self) -> bool {
        !self.held.borrow().is_empty() || !self.pollers.borrow().is_empty()
    }

    /// Lets the next entry add this queue to a wake list again.
    pub(crate) fn mark_woken(&self) {
        self.is_in_wake_list.set(false);
    }
}

/// Gives a queue its view of the commit log.
type SourceOf = Box<dyn Fn(&Queue) -> Box<dyn Source>>;

pub struct Queues {
    io: Io,
    store: StoreConfig,
    table: RefCell<HashMap<QueueKey, Rc<Queue>>>,
    /// An upper bound on the queue ids of each topic; see [`Queues::width`]. Topics with only queue 0 are left out.
    widths: RefCell<HashMap<TopicId, u32>>,
    spare_wake_lists: RefCell<Vec<Vec<QueueKey>>>,
    /// Queues that (may) have held pulls.
    with_held_pulls: RefCell<HashSet<QueueKey>>,
    /// The queues with held pulls, ordered by their next check: time (ms), topic id, queue id.
    due: RefCell<BTreeSet<(i64, u32, u32)>>,
    /// The number of queues dropped by topic deletions. `removed` counts those whose files are deleted too.
    dropped: Cell<u64>,
    removed: Rc<Progress>,
    pub(super) numbers: Numbers,
    pub(super) tiering: Option<Rc<Tiering>>,
    /// Wakes this shard's compaction task, for example after messages were added to a queue's compacted files.
    pub compaction_due: Event,
    /// The queues that have, or may have, kept files.
    with_kept_files: RefCell<HashSet<QueueKey>>,
    keeping_rounds: Cell<u64>,
    /// The steady time until which nothing kept is released: see [`crate::keeping::pause_releases`].
    pub(super) releases_paused_until_ms: Cell<i64>,
    /// Each [`Queue::floor`] above 0, also of queues that do not exist yet.
    floors: RefCell<HashMap<QueueKey, u64>>,
    source_of: OnceCell<SourceOf>,
}

impl Queues {
    pub fn new(io: Io, store: StoreConfig, tiering: Option<Tiering>) -> Self {
        Queues {
            io,
            store,
            table: RefCell::default(),
            widths: RefCell::default(),
            spare_wake_lists: RefCell::default(),
            with_held_pulls: RefCell::default(),
            due: RefCell::default(),
            dropped: Cell::new(0),
            removed: Rc::default(),
            numbers: Numbers::default(),
            tiering: tiering.map(Rc::new),
            compaction_due: Event::default(),
            with_kept_files: RefCell::default(),
            keeping_rounds: Cell::new(0),
            releases_paused_until_ms: Cell::new(i64::MIN),
            floors: RefCell::default(),
            source_of: OnceCell::new(),
        }
    }

    /// Makes all present and future queues check their entries against the commit log.
    pub(super) fn check_against(&self, source_of: SourceOf) {
        let source_of = self.source_of.get_or_init(|| source_of);
        self.table.borrow().values().for_each(|queue| queue.cq.check_against(source_of(queue)));
    }

    /// Installs the recovered queues that this shard owns. `end` is the end offset of the recovered log.
    pub fn adopt(
        &self,
        states: &[QueueState],
        end: PhyOffset,
        topics: &TopicTable,
        me: placement::ShardId,
        shards: u16,
    ) {
        let mut table = self.table.borrow_mut();
        for s in states {
            let Some(topic) = topics.stored(&s.topic) else {
                warn!(topic = s.topic, "found queue files of an unknown topic; skipping them");
                continue;
            };
            let key = QueueKey { topic: topic.id, queue: s.queue };
            if placement::owner(key, shards) == me {
                let queue = self.make(key, topic.clone(), s.form, s.bounds, &s.pending);
                queue.known_to.set(end);
                table.insert(key, Rc::new(queue));
            }
        }
    }

    fn make(&self, key: QueueKey, topic: Arc<Topic>, form: QueueType, bounds: Bounds, pending: &[Entry]) -> Queue {
        if key.queue >= self.width(key.topic) {
            self.widths.borrow_mut().insert(key.topic, key.queue.saturating_add(1));
        }
        let cq = self.store.queue(self.io.clone(), form, &topic.name, key.queue, bounds, pending);
        let lite_notice = names::lite_parts(&topic.name).map(|_| Arc::default());
        let queue = Queue {
            key,
            topic,
            cq,
            lite_notice,
            known_to: Cell::new(PhyOffset(0)),
            held: RefCell::default(),
            pollers: RefCell::default(),
            kept: OnceCell::new(),
            compacts: Cell::new(false),
            floor: Cell::new(self.floors.borrow().get(&key).copied().unwrap_or(0)),
            cut_at: Cell::new(None),
            claimed_from: Cell::new(0),
            usage: Default::default(),
            number: Number::default(),
            tiering: self.tiering.clone(),
            cursors: RefCell::default(),
            is_in_wake_list: Cell::new(false),
            due_ms: Cell::new(NEVER_DUE),
        };
        if let Some(source_of) = self.source_of.get() {
            queue.cq.check_against(source_of(&queue));
        }
        self.set_compacts(&queue, attributes::is_compaction(&queue.topic.config));
        queue
    }

    /// Records whether the queue's topic is a compaction topic. A queue can be older than its topic's configuration, on
    /// a slave or after an undelete, so each change of that is followed.
    pub(super) fn set_compacts(&self, queue: &Queue, compacts: bool) {
        let compacted_before = queue.compacts.replace(compacts);
        if compacts && self.kept_files(queue).wants_pass() && !compacted_before {
            self.compaction_due.set();
        }
    }

    /// Sets [`Queue::floor`]. The queue need not exist yet.
    pub fn set_floor(&self, key: QueueKey, offset: u64) {
        if offset == 0 {
            self.floors.borrow_mut().remove(&key);
        } else {
            self.floors.borrow_mut().insert(key, offset);
        }
        if let Some(queue) = self.get(key) {
            queue.floor.set(offset);
        }
    }

    /// Returns an exclusive upper bound, at least 1, on this shard's queue ids for a topic. It covers queues that a
    /// resize has removed.
    pub fn width(&self, topic: TopicId) -> u32 {
        self.widths.borrow().get(&topic).copied().unwrap_or(1)
    }

    /// Returns the queue's kept files, of which there may be none yet.
    pub fn kept_files<'q>(&self, queue: &'q Queue) -> &'q KeptFiles {
        let create = || {
            self.with_kept_files.borrow_mut().insert(queue.key);
            KeptFiles::new(self.io.clone(), &self.store.root, &queue.topic.name, queue.key.queue, queue.cq.form())
        };
        queue.kept.get_or_init(|| Box::new(create()))
    }

    /// The queues for which [`Queue::kept`] is set.
    pub fn all_with_kept_files(&self) -> Vec<Rc<Queue>> {
        let mut keys = self.with_kept_files.borrow_mut();
        keys.retain(|key| self.get(*key).is_some_and(|queue| queue.kept().is_some()));
        keys.iter().filter_map(|key| self.get(*key)).collect()
    }

    /// How often this shard has moved the messages that must stay out of a segment. All shards count alike, and before
    /// the segment is deleted. A read that misses a record must look again if this has changed since it found its entry.
    pub fn keeping_rounds(&self) -> u64 {
        self.keeping_rounds.get()
    }

    pub fn end_keeping_round(&self) {
        self.keeping_rounds.update(|rounds| rounds + 1);
    }

    /// Returns an existing queue. Reads must never create one, or a query could bring a deleted topic back.
    pub fn get(&self, key: QueueKey) -> Option<Rc<Queue>> {
        self.table.borrow().get(&key).cloned()
    }

    /// Returns the queue, creating it if needed; `None` if the topic was deleted. Meant for dispatch and held pulls.
    pub fn get_or_make(&self, key: QueueKey, topics: &TopicTable) -> Option<Rc<Queue>> {
        if let Some(q) = self.table.borrow().get(&key) {
            return Some(q.clone());
        }
        let topic = topics.by_id(key.topic)?.clone();
        Some(self.put_empty(key, topic.form(), topic))
    }

    /// Loads queues that are about to get entries into the CPU cache, if this shard has more queues than fit there.
    pub fn prefetch(&self, keys: impl Iterator<Item = QueueKey>) {
        let table = self.table.borrow();
        if table.len() > CACHED_QUEUES_MAX {
            // Use separate passes, so that the memory loads within a pass are independent and can overlap.
            let queues: SmallVec<&Rc<Queue>, 256> = keys.filter_map(|key| table.get(&key)).collect();
            for queue in &queues {
                std::hint::black_box((Rc::strong_count(queue), queue.known_to.get(), queue.held.borrow().len()));
            }
            queues.iter().for_each(|queue| queue.cq.prefetch());
        }
    }

    fn put_empty(&self, key: QueueKey, form: QueueType, topic: Arc<Topic>) -> Rc<Queue> {
        let queue = Rc::new(self.make(key, topic, form, Bounds::empty(form, QueueOffset(0)), &[]));
        self.table.borrow_mut().insert(key, queue.clone());
        queue
    }

    /// Replaces `former` with an empty queue, and deletes its files in the background.
    pub fn replace_with_empty(&self, former: Rc<Queue>) -> Rc<Queue> {
        let key = former.key;
        let queue = self.put_empty(key, former.cq.form(), former.topic.clone());
        self.set_compacts(&queue, former.compacts());
        queue.held.swap(&former.held);
        queue.due_ms.swap(&former.due_ms);
        queue.pollers.swap(&former.pollers);
        self.numbers.forget(&former.number);
        let next = queue.clone();
        // A spawned task runs at once, up to its first wait. So `replace_former` blocks the new queue's flushes before
        // any can start, until the old files in the same directory are deleted.
        spawn_local(async move {
            let replace = next.cq.replace_former(&former.cq);
            if let (Err(e), _) | (_, Err(e)) = future::zip(replace, former.destroy_kept()).await {
                warn!(topic = %next.topic.name, queue = key.queue, error = %e, "failed to delete old queue files of a recreated topic");
            }
        })
        .detach();
        queue
    }

    /// Removes a queue of a deleted topic whose id stays in use. Only records from log offset `begins` on belong to the
    /// recreated topic.
    pub async fn discard(&self, former: Rc<Queue>, begins: PhyOffset) -> Result<(), StoreError> {
        // The replacement queue receives any entries that arrive while the old files are deleted.
        let next = self.replace_with_empty(former.clone());
        next.known_to.set(begins);
        former.cq.destroy().await?;
        if next.cq.max().0 == 0 && !next.has_waiters() && !self.is_stale(&next) {
            self.numbers.forget(&next.number);
            self.table.borrow_mut().remove(&next.key);
        }
        Ok(())
    }

    pub fn all(&self) -> Vec<Rc<Queue>> {
        self.table.borrow().values().cloned().collect()
    }

    /// Schedules a check of the queue's held pulls at `due_ms`, unless an earlier check is scheduled.
    pub(super) fn check_at(&self, queue: &Queue, due_ms: i64) {
        if due_ms < queue.due_ms.get() {
            let key = queue.key;
            let mut due = self.due.borrow_mut();
            let former_due_ms = queue.due_ms.replace(due_ms);
            due.remove(&(former_due_ms, key.topic.0, key.queue));
            due.insert((due_ms, key.topic.0, key.queue));
            self.with_held_pulls.borrow_mut().insert(key);
        }
    }

    pub(super) fn next_due_ms(&self) -> Option<i64> {
        self.due.borrow().first().map(|(due_ms, ..)| *due_ms)
    }

    /// Takes the next queue whose held pulls are due for a check. The caller must call `check_at` again if pulls
    /// remain.
    pub(super) fn take_due(&self, now_ms: i64) -> Option<Rc<Queue>> {
        while self.next_due_ms()? <= now_ms {
            let (_, topic, queue) = self.due.borrow_mut().pop_first()?;
            let key = QueueKey { topic: TopicId(topic), queue };
            self.with_held_pulls.borrow_mut().remove(&key);
            if let Some(queue) = self.get(key) {
                queue.due_ms.set(NEVER_DUE);
                return Some(queue);
            }
        }
        None
    }

    /// The queues with held pulls.
    pub fn all_with_held_pulls(&self) -> Vec<Rc<Queue>> {
        let holding = self.with_held_pulls.borrow();
        holding.iter().filter_map(|key| self.get(*key)).filter(|queue| !queue.held.borrow().is_empty()).collect()
    }

    /// Takes an empty wake list from the pool. `Shard::wake_held` gives it back.
    pub fn take_wake_list(&self) -> Vec<QueueKey> {
        self.spare_wake_lists.borrow_mut().pop().unwrap_or_default()
    }

    pub(crate) fn recycle_wake_list(&self, mut list: Vec<QueueKey>) {
        list.clear();
        self.spare_wake_lists.borrow_mut().push(list);
    }

    /// Drops the queues whose topic is not in `topics` any more and removes their files.
    pub fn drop_deleted(&self, topics: &TopicTable) -> Vec<Rc<Queue>> {
        let gone: Vec<Rc<Queue>> = {
            let mut table = self.table.borrow_mut();
            let keys: Vec<QueueKey> = table.keys().filter(|k| topics.by_id(k.topic).is_none()).copied().collect();
            keys.iter().filter_map(|k| table.remove(k)).collect()
        };
        self.floors.borrow_mut().retain(|key, _| topics.by_id(key.topic).is_some());
        self.dropped.set(self.dropped.get() + gone.len() as u64);
        for queue in gone.iter().cloned() {
            let removed = self.removed.clone();
            self.widths.borrow_mut().remove(&queue.key.topic);
            self.numbers.forget(&queue.number);
            spawn_local(async move {
                if let (Err(e), _) | (_, Err(e)) = future::zip(queue.cq.destroy(), queue.destroy_kept()).await {
                    warn!(
                        topic = %queue.topic.name, queue = queue.key.queue, error = %e,
                        "failed to delete queue files of a deleted topic"
                    );
                }
                removed.increment();
            })
            .detach();
        }
        gone
    }

    /// Drops the queues whose type (plain or batch) differs from their topic's, and returns whether there were any.
    /// That happens when a slave gets a topic's records before its configuration. The files stay, so that the next
    /// startup rebuilds the queues if this process does not.
    pub fn drop_changed(&self, topics: &TopicTable) -> bool {
        let has_changed =
            |queue: &Queue| topics.by_id(queue.key.topic).is_some_and(|topic| topic.form() != queue.cq.form());
        let dropped = Vec::from_iter(self.table.borrow_mut().extract_if(|_, queue| has_changed(queue)));
        for (_, queue) in &dropped {
            self.numbers.forget(&queue.number);
        }
        !dropped.is_empty()
    }

    /// Whether this `Queue` instance has been removed, or replaced by a new queue with the same key.
    pub(super) fn is_stale(&self, queue: &Rc<Queue>) -> bool {
        self.get(queue.key).is_none_or(|now| !Rc::ptr_eq(&now, queue))
    }

    /// Resolves when the files of all queues dropped so far are gone.
    pub async fn deleted(&self) {
        self.removed.reached(self.dropped.get()).await;
    }
}
