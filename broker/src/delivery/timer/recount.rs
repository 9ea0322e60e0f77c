//! Recounts the pending timers per topic and per slot after startup, while the broker serves requests. Also
//! reports where they are in the commit log, for the replicated progress.
//!
//! The timer log has a *unit* for each timer. The wheel points to the newest unit of each slot, and each unit to the
//! previous one of its slot, which forms the slot's *chain*. A unit that `deletes` is a recall, which cancels a timer.
//! A unit has only a hash of its topic's name.
use super::Timers;
use std::collections::{BTreeMap, BinaryHeap};
use tracing::warn;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::timer::timer_log::{Unit, Window};
use uringmq_store::timer::timer_wheel::Slot;

/// Starts the recount in the background. Call only when every unit of the timer log has been added to the wheel.
pub(super) fn start(timers: &'static Timers) {
    let chains = BinaryHeap::from(timers.store().wheel.newest_units());
    let end = timers.store().log.end();
    timers.counts.begin();
    spawn_local(async move {
        if let Err(e) = recount(timers, chains, end).await {
            warn!(error = %e, "failed to read the timer log; pending timer messages are not counted");
        }
        // Set even after an error, because no timer is carried until then.
        timers.resumed.end_recount();
    })
    .detach();
}

/// For each topic hash, the number of pending timers and the unit of one of them.
type CountsByHash = BTreeMap<i32, (i64, Unit)>;

/// Counts the pending timers before the timer log position `end`. `chains` holds the next unit of each slot. Following
/// them together reads the log backward once, and skips the parts that have only finished timers.
async fn recount(timers: &Timers, mut chains: BinaryHeap<u64>, end: u64) -> Result<(), StoreError> {
    let store = timers.store();
    let mut by_hash = CountsByHash::new();
    let mut by_slot = BTreeMap::<i64, i32>::new();
    let mut window = Window::default();
    // Timers are replaced by copies in log order, so the first replaced one ends the walk: all older ones are too.
    while let Some(position) = chains.pop()
        && let Some(unit) = store.log.unit(position, &mut window).await?
        && !timers.is_replaced(unit.phy)
    {
        if timers.shard.stopping.is_closed() {
            return Ok(()); // keep the saved counts, plus the changes since startup
        }
        timers.seen_topics.add(unit.topic_hash);
        if unit.slot_ms() < store.read_ms {
            continue; // its slot was finished before this start
        }
        *by_slot.entry(unit.slot_ms()).or_default() += if unit.deletes() { -1 } else { 1 };
        if !unit.deletes() {
            by_hash.entry(unit.topic_hash).or_insert((0, unit)).0 += 1;
        }
        if timers.unsettled.awaits_recount(position) {
            timers.unsettled.add(unit.phy, unit.bytes, unit.slot_ms(), timers.cursor.read_ms());
        }
        // A link that does not point backward is damaged, and could form a loop.
        chains.extend(unit.prev.filter(|prev| *prev < position));
    }
    timers.unsettled.complete();
    timers.seen_topics.complete();
    correct_slots(timers, by_slot, end).await;
    let by_topic = name_topics(timers, by_hash).await;
    timers.counts.finish(&by_topic, timers.shard.now_ms());
    Ok(())
}

/// Corrects the slots' counts. After a crash or a failover, a timer that was copied out of an expiring segment may be
/// counted twice, as the original and as the copy. A slot that has units from `end` on keeps its count, because the
/// recount has not seen those.
async fn correct_slots(timers: &Timers, by_slot: BTreeMap<i64, i32>, end: u64) {
    let wheel = &timers.store().wheel;
    for (row, (slot_ms, num)) in by_slot.into_iter().enumerate() {
        yield_periodically(row, OFFSET_ROWS).await;
        if let Some(slot) = wheel.get(slot_ms).filter(|slot| slot.last < end && slot.num != num) {
            wheel.put(slot_ms, Slot { num, ..slot });
        }
    }
}

/// Finds each topic's name in the table of counts, or else in the record of one of its timers. The counts are only
/// statistics, so a topic whose record cannot be read is left out.
async fn name_topics(timers: &Timers, by_hash: CountsByHash) -> BTreeMap<String, i64> {
    let mut by_topic = BTreeMap::new();
    for (hash, (count, unit)) in by_hash {
        let topic = match timers.counts.topic_of(hash) {
            Some(topic) => Some(topic),
            None => real_topic(&timers.shard, &unit).await,
        };
        if let Some(topic) = topic {
            by_topic.insert(topic, count);
        }
    }
    by_topic
}

async fn real_topic(shard: &Shard, unit: &Unit) -> Option<String> {
    let mut bytes = Vec::new();
    shard.read_record(unit.phy, unit.bytes, &mut bytes).await.ok()?;
    match record::parse(&bytes, false) {
        Ok(Found::Record(record)) => message::property(record.properties, prop::REAL_TOPIC).map(str::to_owned),
        _ => None,
    }
}
