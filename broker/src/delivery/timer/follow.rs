//! Enqueues timer messages: consumes the timer topic's queue and adds each message to the slot for its delivery time,
//! in the timer log and on the wheel.
//!
//! Each timer gets a *unit* in the timer log. One that is due beyond the roll window *rolls*: it gets an earlier slot,
//! in which it is stored in the timer topic again. After a failover or a restore, the queue still has timers that the
//! previous master delivered; its progress and [`super::unsettled`] say which to skip.
use super::{
    CurrentSlot, RETRY_MS, Timers, checkpoint, log_failure, log_skip, queue_of, recount, sleep, sleep_or, sweep,
};
use crate::delivery::carry::batch_len;
use crate::delivery::system_queue::{self, Step};
use std::collections::HashMap;
use std::time::Duration;
use tracing::warn;
use uringmq_broker_rules::timer::carried;
use uringmq_broker_rules::timer::near::{LEAD_MS, LEAD_MS_MAX, Waiting};
use uringmq_broker_rules::timer::slots::{Layout, Placement};
use uringmq_broker_rules::timer::times::{Times, times_of};
use uringmq_broker_rules::timer::totals;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::measures::{Event, Measure};
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_runtime::until_tick;
use uringmq_store::StoreError;
use uringmq_store::timer::floor_ms;
use uringmq_store::timer::timer_log::{DELETE, PLAIN, ROLL, Unit};

/// How often the timer queue is polled when no notification arrives.
const IDLE_MS: i64 = 500;

pub(crate) async fn run(timers: &'static Timers) {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        let stopped = shard.config.borrow().timer_stop_enqueue;
        if timers.cursor.is_replaying() && (stopped || timers.cursor.has_replayed_all()) {
            if stopped {
                timers.cursor.abandon_replay();
            } else {
                timers.cursor.end_replay(timers.first_slot_ms());
            }
            recount::start(timers);
            timers.slot.set();
        }
        if stopped {
            sleep(shard, IDLE_MS).await;
            continue;
        }
        match enqueue_next(timers).await {
            Ok(true) => {}
            Ok(false) => sleep_or(shard, until_tick(Duration::from_millis(IDLE_MS as u64)), &timers.arrived).await,
            Err(_) if shard.stopping.is_closed() => return,
            Err(e) => {
                log_failure(timers, &e, "failed to enqueue timer messages");
                sleep(shard, RETRY_MS).await;
            }
        }
    }
}

/// Puts the next batch of the timer queue on the wheel. Returns false if the queue has no new entries.
async fn enqueue_next(timers: &Timers) -> Result<bool, StoreError> {
    let shard = &timers.shard;
    let from = timers.cursor.enqueued_to();
    let fetched = match system_queue::step(shard, queue_of(shard)?.1, from).await? {
        Step::Entries(entries) => entries,
        Step::Outside(corrected) => {
            warn!(from, corrected, "timer queue offset was out of range; corrected");
            timers.cursor.move_to(corrected);
            return Ok(true);
        }
    };
    let unsettled = timers.unsettled.current();
    let is_settled = |at: u64, entry: &Entry| !entry.is_hole() && unsettled.is_settled(at, entry.phy);
    let mut rest = fetched.as_slice();
    while !rest.is_empty() {
        let (chunk, later) = rest.split_at(batch_len(rest.iter().map(|entry| entry.bytes)));
        rest = later;
        let wanted = (timers.cursor.enqueued_to()..).zip(chunk).filter(|(at, entry)| !is_settled(*at, entry));
        let entries = Vec::from_iter(wanted.map(|(_, entry)| *entry));
        enqueue(timers, &entries).await?;
        if timers.paused_from().is_some() {
            timers.due.set();
        }
        timers.cursor.move_to(timers.cursor.enqueued_to() + chunk.len() as u64);
        if shard.stopping.is_closed() {
            return Err(stopping());
        }
    }
    let Some(last) = fetched.last() else { return Ok(false) };
    let next = timers.cursor.enqueued_to();
    // Within a stretch of finished timers, jump to where one may wait again.
    if is_settled(next - 1, last) {
        timers.cursor.move_to(match unsettled.next_from(last.phy) {
            Some(phy) => system_queue::skip_below(shard, queue_of(shard)?.1, next..unsettled.enqueued, phy).await?,
            None => unsettled.enqueued,
        });
    }
    Ok(true)
}

/// Reads the records of these entries, and puts their pending timers on the wheel.
async fn enqueue(timers: &Timers, entries: &[Entry]) -> Result<(), StoreError> {
    let reads = system_queue::records_of(&timers.shard, entries).await;
    // A restart treats the slots before the read time in `timercheck` as delivered, so a timer added to such a slot
    // would be lost. Save a lower read time first. The saved time can be ahead after a clean shutdown.
    while earliest_slot(timers) < timers.checkpoint.saved().read_ms {
        sweep(timers, CurrentSlot::Open);
        checkpoint::save(timers, false).await?;
    }
    let mut batch = Batch::new(timers);
    for (entry, bytes) in entries.iter().zip(reads) {
        match bytes? {
            Some(bytes) => batch.add_if_pending(entry, &bytes),
            None => skip_unreadable(timers, entry),
        }
    }
    batch.write().await
}

/// Another replica may have the record intact, so it stays unsettled for as long as the timers on the wheel.
fn skip_unreadable(timers: &Timers, entry: &Entry) {
    log_skip(timers, entry.phy, "record is missing or corrupt");
    if !entry.is_hole()
        && let Some(last_ms) = timers.store().wheel.last_ms()
    {
        timers.unsettled.add(entry.phy, entry.bytes, last_ms, timers.cursor.read_ms());
    }
}

fn earliest_slot(timers: &Timers) -> i64 {
    timers.cursor.earliest_slot(timers.shard.steady_ms(), timers.store().wheel.precision_ms())
}

/// Timer messages that are written to the timer log and added to the wheel together.
struct Batch<'s> {
    timers: &'s Timers,
    write_ms: i64,
    /// For each slot that the batch touches, the timer log offset of its newest unit.
    ends: HashMap<i64, u64>,
    pending: Vec<PendingUnit>,
}

struct PendingUnit {
    /// The unit's position in the timer log.
    at: u64,
    unit: Unit,
    slot_ms: i64,
    due_ms: i64,
    order: u64,
    topic: String,
    /// For a *recall*, which cancels a timer of its slot, the key of that timer.
    delete_key: Option<String>,
    record: Box<[u8]>,
}

impl<'s> Batch<'s> {
    fn new(timers: &'s Timers) -> Self {
        let write_ms = floor_ms(timers.shard.steady_ms(), timers.store().wheel.precision_ms());
        Batch { timers, write_ms, ends: HashMap::new(), pending: Vec::new() }
    }

    /// Appends a unit for this record to the timer log's buffer, unless the timer is invalid, finished or already on
    /// the wheel. `carried` must see those too, so it comes first: it tracks which timers were replaced by copies, and
    /// which are in the wrong slot after a clock step.
    fn add_if_pending(&mut self, entry: &Entry, bytes: &[u8]) {
        let timers = self.timers;
        let precision_ms = timers.store().wheel.precision_ms();
        let Ok(Found::Record(record)) = record::parse(bytes, false) else {
            return log_skip(timers, entry.phy, "entry does not point to a record");
        };
        timers.carried.observe(&record);
        let times = match times_of(&record, precision_ms) {
            Ok(times) => times,
            Err(why) => return log_skip(timers, entry.phy, why),
        };
        timers.carried.observe_lag(times.skew_ms, times.out_ms, timers.checkpoint.saved().read_ms);
        if times.date.is_some() {
            timers.carried.observe_skew(timers.shard.skew_ms());
            timers.carried.observe_date(entry.phy, times.skew_ms);
        }
        if timers.resumed.take_enqueued(entry.phy) {
            return; // already on the wheel since before the restart
        }
        let layout = Layout::of(&timers.shard.config.borrow());
        // The progress from the state log is exact. Without it, there is only the `timercheck` that a promoted slave
        // has copied from its master.
        let was_delivered = match timers.sampler.inherited() {
            Some(_) => timers.was_finished(&record, &times),
            None => timers.resumed.master_has_delivered(layout, record.queue_offset, &times),
        };
        if was_delivered {
            return;
        }
        let placement = layout.place(&times, self.write_ms, earliest_slot(timers));
        self.append_unit(entry, bytes, &record, &times, placement);
    }

    /// Appends the timer's unit to the timer log's buffer, and keeps it for [`Batch::write`]. `record` is the parsed
    /// form of `bytes`.
    fn append_unit(&mut self, entry: &Entry, bytes: &[u8], record: &Record<'_>, times: &Times, placement: Placement) {
        let timers = self.timers;
        let store = timers.store();
        let precision_ms = store.wheel.precision_ms();
        let Placement { slot_ms, rolls } = placement;
        // After weeks of downtime, the distance to an overdue slot does not fit into a unit.
        let write_ms = if slot_ms - self.write_ms < i32::MIN.into() { slot_ms } else { self.write_ms };
        let Ok(delay_ms) = i32::try_from(slot_ms - write_ms) else {
            return log_skip(timers, entry.phy, "delivery time is too far away");
        };
        assert_eq!(slot_ms % precision_ms, 0, "a timer's slot time is a multiple of the wheel's precision");
        let property = |name| message::property(record.properties, name);
        let topic = property(prop::REAL_TOPIC).unwrap_or_default();
        let delete_key = property(prop::TIMER_DEL_UNIQKEY);
        let mut magic = PLAIN;
        if rolls {
            magic |= ROLL;
        }
        if delete_key.is_some() {
            magic |= DELETE;
        }
        let prev = self.ends.get(&slot_ms).copied().or_else(|| store.wheel.get(slot_ms).map(|slot| slot.last));
        let unit = Unit {
            prev,
            magic,
            write_ms,
            delay_ms,
            phy: entry.phy,
            bytes: entry.bytes,
            topic_hash: message::java_hash(topic, 0),
        };
        timers.cursor.keep_open(slot_ms);
        let at = store.log.append(&unit);
        self.ends.insert(slot_ms, at);
        let due_ms = if rolls { slot_ms } else { times.due_ms };
        let is_new_message = delete_key.is_none() && property(prop::TIMER_ROLL_TIMES).is_none();
        if is_new_message && let Some(id) = timers.shard.topic_id(topic) {
            let requested_ms = times.due_ms.saturating_sub(times.stored_ms).max(0);
            timers.shard.measure(Measure::DelaySeconds, id, requested_ms as u64 / 1000);
        }
        let topic = topic.to_owned();
        let delete_key = delete_key.map(str::to_owned);
        let order = carried::order_of(record);
        self.pending.push(PendingUnit { at, unit, slot_ms, due_ms, order, topic, delete_key, record: bytes.into() });
    }

    /// Writes the units to the timer log, then adds them to the wheel.
    async fn write(self) -> Result<(), StoreError> {
        let timers = self.timers;
        let written = self.write_units().await;
        for pending in self.pending {
            add_to_wheel(timers, pending);
        }
        timers.cursor.end_writing();
        written
    }

    /// Retries until the write succeeds or shutdown begins, because the queue offset must not advance past unwritten
    /// units.
    async fn write_units(&self) -> Result<(), StoreError> {
        while let Err(e) = self.timers.store().log.write().await {
            log_failure(self.timers, &e, "failed to write the timer log");
            sleep(&self.timers.shard, RETRY_MS).await;
            if self.timers.shard.stopping.is_closed() {
                return Err(e);
            }
        }
        Ok(())
    }
}

fn add_to_wheel(timers: &Timers, pending: PendingUnit) {
    let shard = &timers.shard;
    let wheel = &timers.store().wheel;
    let unit = pending.unit;
    let is_kept_open = timers.cursor.is_kept_open(pending.slot_ms);
    assert!(is_kept_open, "a slot is kept open until its new timers are on the wheel");
    let is_new_slot = wheel.get(pending.slot_ms).is_none();
    wheel.add(pending.slot_ms, pending.at, if unit.deletes() { -1 } else { 1 });
    timers.unsettled.add(unit.phy, unit.bytes, pending.slot_ms, timers.cursor.read_ms());
    timers.seen_topics.add(unit.topic_hash);
    timers.totals.count(totals::Step::Enqueued);
    shard.count_timer(Event::TimerEnqueued, Some(&pending.topic));
    if !unit.deletes() {
        timers.counts.add(&pending.topic, 1, shard.now_ms());
    }
    add_to_near(timers, pending, is_new_slot);
}

/// `near` holds the slots that are loaded into memory, and must get each new timer of those. A slot that this timer has
/// created, and that is due soon, needs no loading and goes there at once.
fn add_to_near(timers: &Timers, pending: PendingUnit, is_new_slot: bool) {
    let unit = pending.unit;
    let mut near = timers.near.borrow_mut();
    if !near.has(pending.slot_ms) {
        let ahead_ms = pending.slot_ms - timers.shard.steady_ms();
        if !is_new_slot || ahead_ms > LEAD_MS || timers.cursor.is_replaying() {
            // Leave the timer to the loading task, and wake that task if the slot is due soon.
            if ahead_ms <= LEAD_MS_MAX {
                timers.slot.set();
            }
            return;
        }
        let is_loading = false;
        near.begin(pending.slot_ms, is_loading);
    }
    if !unit.rolls()
        && let Some(key) = &pending.delete_key
    {
        near.delete(pending.slot_ms, key);
        return;
    }
    let is_first_due = near.next_due().is_none_or(|due_ms| pending.due_ms < due_ms);
    let waiting = Waiting {
        slot_ms: pending.slot_ms,
        bytes: unit.bytes,
        write_ms: unit.write_ms,
        rolls: unit.rolls(),
        record: Some(pending.record),
    };
    near.add(pending.due_ms, pending.order, unit.phy, waiting);
    if is_first_due {
        timers.due.set();
    }
}
