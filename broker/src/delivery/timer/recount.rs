//! Recounts the pending timers per topic and per slot after startup, while the broker serves requests. Also
//! reports where they are in the commit log, for the replicated progress.
use super::{Timers, carried, unsettled};
use crate::base::pace::{OFFSET_ROWS, yield_periodically};
use crate::shard::Shard;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;
use tracing::warn;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::timer_log::{Unit, Window};
use uringmq_store::timer_wheel::Slot;

/// Starts the recount in the background. Call only when every unit of the timer log has been added to the wheel.
pub(super) fn start(shard: &Rc<Shard>) {
    let timers = shard.get::<Timers>();
    let chains = BinaryHeap::from(timers.store().wheel.newest_units());
    let end = timers.store().log.end();
    timers.counts.begin();
    let shard = shard.clone();
    spawn_local(async move {
        if let Err(e) = recount(&shard, chains, end).await {
            warn!(error = %e, "failed to read the timer log; pending timer messages are not counted");
        }
        shard.get::<Timers>().recounted.set(true);
    })
    .detach();
}

/// Counts the pending timers before the timer log position `end`. `chains` holds the next unit of each slot. Following
/// them together reads the log backward once, and skips the parts that have only finished timers.
async fn recount(shard: &Shard, mut chains: BinaryHeap<u64>, end: u64) -> Result<(), StoreError> {
    let timers = shard.get::<Timers>();
    let (mut by_hash, mut by_slot) = (BTreeMap::<i32, (i64, Unit)>::new(), BTreeMap::<i64, i32>::new());
    let store = timers.store();
    let mut window = Window::default();
    while let Some(at) = chains.pop()
        && let Some(unit) = store.log.unit(at, &mut window).await?
        && !carried::is_replaced(shard, unit.phy)
    {
        if shard.stopping.is_closed() {
            return Ok(()); // keep the saved counts, plus the changes since startup
        }
        if unit.slot_ms() >= store.read_ms {
            *by_slot.entry(unit.slot_ms()).or_default() += if unit.deletes() { -1 } else { 1 };
            if !unit.deletes() {
                by_hash.entry(unit.topic_hash).or_insert((0, unit)).0 += 1;
            }
            if at < timers.unsettled.recounted_to.get() {
                unsettled::add(shard, unit.phy, unit.bytes, unit.slot_ms());
            }
            chains.extend(unit.prev.filter(|prev| *prev < at));
        }
    }
    timers.unsettled.is_complete.set(true);
    // Correct the slots' counts. After a crash or a failover, a timer that was copied out of an expiring segment may be
    // counted twice, as the original and as the copy.
    for (row, (slot_ms, num)) in by_slot.into_iter().enumerate() {
        yield_periodically(row, OFFSET_ROWS).await;
        if let Some(slot) = store.wheel.get(slot_ms).filter(|slot| slot.last < end && slot.num != num) {
            store.wheel.put(slot_ms, Slot { num, ..slot });
        }
    }
    let mut counted = BTreeMap::new();
    for (hash, (count, unit)) in by_hash {
        let topic = match timers.counts.topic_of(hash) {
            Some(topic) => Some(topic),
            None => real_topic(shard, &unit).await,
        };
        if let Some(topic) = topic {
            counted.insert(topic, count);
        }
    }
    timers.counts.finish(&counted, shard.now_ms());
    Ok(())
}

async fn real_topic(shard: &Shard, unit: &Unit) -> Option<String> {
    let mut bytes = Vec::new();
    shard.read_record(unit.phy, unit.bytes, &mut bytes).await.ok()?;
    match record::parse(&bytes, false) {
        Ok(Found::Record(record)) => message::property(record.properties, prop::REAL_TOPIC).map(str::to_owned),
        _ => None,
    }
}
