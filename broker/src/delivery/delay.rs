//! Delay levels. Delayed messages wait in the schedule topic, one queue per level, and are stored again under their
//! real topic when due. Runs on shard 0 of a master or an acting slave, with one task per level. Entries are fetched in
//! batches from the shards that own the queues. A master sends the copies to the writer like any other message; an
//! acting slave sends them to another master.
//!
//! No failure stops a level: an entry that cannot be turned into a message is skipped and counted, and a copy that
//! cannot be stored now is retried. A level's offset advances only past completed entries, so a restart redelivers at
//! most one batch.
//!
//! Once a level has been read to its end, nothing in it can be due until its delay has passed. An empty queue is
//! therefore polled rarely. Otherwise the task sleeps until the exact millisecond at which the first waiting message is
//! due.
pub(crate) mod carry;
pub(crate) mod due;
mod level;

use crate::control::Control;
use crate::control::table_file::{self, TableFile};
use crate::delivery::append::Copies;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use crate::delivery::timer::Timers;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::delay::activity::Activity;
use uringmq_broker_rules::delay::offsets::{LevelOffsets, Progress, master_offset, slave_offset};
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_proto::body::offset::DelayOffsetTable;
use uringmq_proto::message::prop;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, names, store_files};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;

/// The delay assumed for a level that is no longer configured. It exceeds any real delay, so the level's messages are
/// delivered at the times in their queue entries.
const REMOVED_LEVEL_MS: u64 = i64::MAX as u64;
/// Caps the number of levels found on disk, so that a stray queue directory with a large number does not start a task
/// for every level below it.
const STORED_LEVELS_MAX: usize = 4096;

/// The delivery progress of all delay levels. Lives on shard 0.
pub(crate) struct Delay {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Delay>,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    delivered: &'static Delivered,
    timers: &'static Timers,
    offsets: RefCell<LevelOffsets>,
    file: TableFile,
    activity: Activity,
    /// The delay offsets replicated through the state log. At startup they replace those in `delayOffset.json`.
    logged: RefCell<Option<DelayOffsetTable>>,
    /// The end of the commit log at startup. Later messages were stored with the present delays.
    started_at: Cell<u64>,
}

impl Delay {
    pub(crate) fn new(
        shards: Sharded<Delay>,
        control: Remote<Control>,
        escape: &'static Escape,
        copies: &'static Copies,
        delivered: &'static Delivered,
        timers: &'static Timers,
    ) -> Self {
        Delay {
            shard: shards.shard().clone(),
            shards,
            control,
            escape,
            copies,
            delivered,
            timers,
            offsets: Default::default(),
            file: Default::default(),
            activity: Default::default(),
            logged: Default::default(),
            started_at: Default::default(),
        }
    }

    /// Returns `(level, next offset)` for each level used so far.
    pub(crate) fn progress(&self) -> Vec<(u32, u64)> {
        self.offsets.borrow().used()
    }

    /// The number of undeliverable entries skipped since startup.
    pub(crate) fn skipped(&self) -> u64 {
        self.activity.skipped()
    }

    /// The number of messages delivered since startup.
    pub(crate) fn delivered(&self) -> u64 {
        self.activity.delivered()
    }

    /// Whether [`start`] has loaded the levels' offsets.
    pub(crate) fn is_loaded(&self) -> bool {
        self.level_count() > 0
    }

    pub(crate) fn level_count(&self) -> u32 {
        self.offsets.borrow().count() as u32
    }

    pub(crate) fn offset(&self, level: usize) -> u64 {
        self.offsets.borrow().offset(level)
    }

    fn advance(&self, level: usize, offset: u64) {
        let version_step = self.shard.config.borrow().delay_offset_version_step;
        self.offsets.borrow_mut().advance(level, offset, version_step, self.shard.now_ms());
        self.file.mark_changed();
    }

    /// On a slave, adopts the master's delay offsets. The next periodic save persists them.
    pub(crate) fn copy(&self, table: &DelayOffsetTable) {
        if self.offsets.borrow_mut().copy(table) {
            self.file.mark_changed();
        }
    }

    /// Adopts `(level, offset)` pairs from the state log. May be called before `start`.
    pub(crate) fn copy_levels(&self, levels: &[(u32, u64)]) {
        let table = self.offsets.borrow().table_of(levels);
        if self.is_loaded() { self.copy(&table) } else { *self.logged.borrow_mut() = Some(table) }
    }
}

/// The delay offsets as JSON, for `delayOffset.json` and the `GET_ALL_DELAY_OFFSET` response.
pub(crate) fn table_text(delay: &Delay) -> Vec<u8> {
    fastjson::to_vec_pretty(&delay.offsets.borrow().table())
}

const FILE: &str = store_files::DELAY_OFFSETS.name();

/// Writes `delayOffset.json` if an offset has changed since the last save, or if the file was changed externally. Does
/// nothing until [`start`] has read the file.
pub(crate) async fn save(delay: &Delay) -> Result<(), StoreError> {
    delay.shard.assert_shard_zero();
    if !delay.is_loaded() {
        return Ok(());
    }
    delay.file.save(&delay.control, FILE, async { Ok(table_text(delay)) }).await.map(drop)
}

/// Loads the delay offsets. Call on shard 0, after every shard has loaded its queues.
/// `handed_over` maps each level to the offset that acting slaves reached.
pub(crate) async fn load(delay: &Delay, handed_over: &BTreeMap<u32, u64>) -> Result<LevelDelays, StoreError> {
    let shard = &delay.shard;
    shard.assert_shard_zero();
    let config = shard.config();
    let parse = |text: &[u8]| fastjson::from_slice::<DelayOffsetTable>(text);
    let mut stored = table_file::load(&shard.io, &config, FILE, parse).await?.unwrap_or_default();
    if let Some(logged) = delay.logged.take() {
        stored.offset_table = logged.offset_table;
        delay.file.mark_changed();
    }
    delay.file.note(shard, FILE).await;
    delay.started_at.set(shard.marks.written.load(Ordering::Acquire));
    let mut delays_ms = config.delay_levels.ms.clone();
    delays_ms.resize(delays_ms.len().max(last_stored_level(shard).await), REMOVED_LEVEL_MS);
    let mut levels = Vec::with_capacity(delays_ms.len());
    for level in 1..=delays_ms.len() {
        let (min, max) = bounds_of(shard, level).await?;
        let (number, own) = (level as i32, &stored.offset_table);
        let found = own.get(&number).copied().max(handed_over.get(&(level as u32)).map(|offset| *offset as i64));
        if found != own.get(&number).copied() {
            info!(level, own = own.get(&number), used = found, "using the delay offset reached by an acting slave");
            delay.file.mark_changed();
        }
        let offset = if shard.is_slave() { slave_offset(found, max) } else { master_offset(found, min..max) };
        if let Some(found) = found
            && i64::try_from(offset) != Ok(found)
        {
            warn!(level, stored = found, used = offset, min, max, "delay offset was out of range; corrected");
            delay.file.mark_changed();
        }
        levels.push(Progress { offset, used: found.is_some() });
    }
    delay.offsets.replace(LevelOffsets::new(levels, stored.data_version));
    Ok(LevelDelays(delays_ms))
}

/// The delay of each level that is configured or still has messages, in milliseconds.
pub(crate) struct LevelDelays(Vec<u64>);

/// Starts the task of each level, on a master or on a slave that may act for one.
pub(crate) fn start(delay: &'static Delay, delays: &LevelDelays) {
    for (number, delay_ms) in (1..).zip(&delays.0) {
        spawn_local(level::run(delay, number, *delay_ms as i64)).detach();
    }
}

/// The highest level that has a queue, which `messageDelayLevel` may no longer list.
async fn last_stored_level(shard: &Rc<Shard>) -> usize {
    let last = shard.run_on_all(|s| async move {
        let queues = s.queues.all();
        queues
            .iter()
            .filter(|queue| &*queue.topic.name == names::SCHEDULE_TOPIC)
            .map(|queue| queue.key.queue as usize + 1)
            .max()
    });
    last.await.into_iter().flatten().max().unwrap_or(0).min(STORED_LEVELS_MAX)
}

/// The owning shard and key of a level's queue. Level n uses queue n - 1 of the schedule topic.
fn queue_of(shard: &Shard, level: usize) -> Option<(ShardId, QueueKey)> {
    let key = QueueKey { topic: shard.topic(names::SCHEDULE_TOPIC)?.id, queue: level as u32 - 1 };
    Some((shard.owner(key), key))
}

/// The minimum and (exclusive) maximum offset of a level's queue.
pub(crate) async fn bounds_of(shard: &Rc<Shard>, level: usize) -> Result<(u64, u64), StoreError> {
    let Some((owner, key)) = queue_of(shard, level) else { return Ok((0, 0)) };
    shard
        .run_on(owner, move |s| async move { uringmq_broker_shard::queue_info::bounds(&s, key) })
        .await
        .ok_or_else(stopping)
}

/// Delays a copy by `level`, clamped to `1..=top`. Returns its queue id in the schedule topic.
pub(crate) fn set_level(edits: &mut Edits, level: i32, top: usize) -> u32 {
    let level = level.clamp(1, top.max(1) as i32);
    edits.remove(&[prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::TIMER_DELIVER_MS]);
    edits.set(prop::DELAY, &level.to_string());
    level as u32 - 1
}

/// Logs how many delayed messages were delivered and skipped. Called once at shutdown.
pub(crate) fn log_totals(delay: &Delay) {
    if delay.delivered() + delay.skipped() > 0 {
        info!(delivered = delay.delivered(), skipped = delay.skipped(), "delayed message totals since startup");
    }
}

/// Saves the delay offsets periodically until shutdown.
pub(crate) async fn save_periodically(delay: &Delay) {
    let period = Duration::from_millis(delay.shard.config().flush_delay_offset_ms.max(1));
    delay.shard.every(Task::Save(FILE), || period, async || save(delay).await).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use uringmq_broker_rules::copies::destination::destination;
    use uringmq_broker_rules::metadata::snapshot::Topic;
    use uringmq_broker_rules::testing;
    use uringmq_proto::body::topic::TopicConfig;
    use uringmq_proto::message;
    use uringmq_proto::record::{self, Found};
    use uringmq_proto::types::TopicId;

    fn topic(reads: i32, writes: i32) -> Arc<Topic> {
        let config = TopicConfig { read_queue_nums: reads, write_queue_nums: writes, ..TopicConfig::default() };
        Arc::new(Topic { id: TopicId(1), name: "T".into(), config })
    }

    fn real_queue(stored_under: &str, properties: &str) -> Result<u32, &'static str> {
        let bytes = testing::record(stored_under, properties);
        let Ok(Found::Record(record)) = record::parse(&bytes, true) else { panic!("just encoded") };
        destination(&record, names::SCHEDULE_TOPIC, |name| (name != "gone").then(|| topic(4, 4)))
            .map(|(_, queue)| queue)
    }

    /// A malformed record in the schedule topic must be recognized as undeliverable, so that it does not stall its
    /// level.
    #[test]
    fn records_without_a_valid_destination_are_undeliverable() {
        let text = |pairs: &[(&str, &str)]| {
            let mut text = String::new();
            for (name, value) in pairs {
                message::push_property(&mut text, name, value);
            }
            text
        };
        let schedule = names::SCHEDULE_TOPIC;
        assert_eq!(real_queue(schedule, &text(&[("DELAY", "1"), ("REAL_TOPIC", "T"), ("REAL_QID", "3")])), Ok(3));
        let forged = text(&[("REAL_TOPIC", "U"), ("REAL_TOPIC", "T"), ("REAL_QID", "x"), ("REAL_QID", "2")]);
        assert_eq!(real_queue(schedule, &forged), Ok(2), "the last values, the broker's, win");
        assert_eq!(real_queue(schedule, &text(&[("REAL_TOPIC", "T"), ("REAL_QID", "9")])), Ok(1), "the topic shrank");
        for bad in [
            text(&[]),
            text(&[("REAL_TOPIC", "T")]),
            text(&[("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "abc")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "-1")]),
            text(&[("REAL_TOPIC", "T"), ("REAL_QID", "2147483648")]),
            text(&[("REAL_TOPIC", "gone"), ("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", names::TRANS_HALF_TOPIC), ("REAL_QID", "0")]),
            text(&[("REAL_TOPIC", schedule), ("REAL_QID", "0")]),
        ] {
            assert!(real_queue(schedule, &bad).is_err(), "{bad:?}");
        }
        assert!(real_queue("T", &text(&[("REAL_TOPIC", "T"), ("REAL_QID", "0")])).is_err());
    }

    #[test]
    fn a_level_is_clamped_and_replaces_other_delays() {
        let mut edits = Edits::removing(&[]);
        assert_eq!(set_level(&mut edits, 99, 18), 17);
        let before = "TAGS\u{1}a\u{2}DELAY\u{1}99\u{2}TIMER_DELAY_SEC\u{1}5\u{2}";
        assert_eq!(edits.apply(before), "TAGS\u{1}a\u{2}DELAY\u{1}18\u{2}");
        assert_eq!(set_level(&mut Edits::removing(&[]), 3, 18), 2);
    }
}
