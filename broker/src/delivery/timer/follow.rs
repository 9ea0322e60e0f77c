//! Enqueues timer messages: consumes the timer topic's queue and adds each message to the slot for its delivery time,
//! in the timer log and on the wheel.
//!
//! Each timer gets a *unit* in the timer log. One that is due beyond the roll window *rolls*: it gets an earlier slot,
//! in which it is stored in the timer topic again. After a failover or a restore, the queue still has timers that the
//! previous master delivered; its progress and [`unsettled`] say which to skip.
use super::near::{LEAD_MS, LEAD_MS_MAX, Waiting};
use super::times::{Times, times_of};
use super::{carried, count, log_failure, log_skip, queue_of, recount, sleep, sleep_or, unsettled};
use crate::delivery::carry::batch_len;
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer::Timers;
use std::collections::HashMap;
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::measures::{Event, Measure};
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_store::StoreError;
use uringmq_store::timer::floor_ms;
use uringmq_store::timer::timer_log::{DELETE, PLAIN, ROLL, Unit};

/// The assumed maximum lag between a master storing a timer message and putting it on the wheel.
pub(super) const LATE_MS: i64 = 10_000;
/// How often the timer queue is polled when no notification arrives.
const IDLE_MS: i64 = 500;

pub(crate) async fn run(timers: &'static Timers) {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        let stopped = shard.config.borrow().timer_stop_enqueue;
        // The *replay* enqueues what the queue held at the start, and nothing is delivered before it ends. It also ends
        // if an operator has stopped enqueuing. Then nothing is known of the rest, so any timer may still wait.
        if timers.replay_to.get().is_some_and(|end| stopped || timers.queue_offset.get() >= end) {
            timers.replay_to.set(None);
            timers.resumed_from_ms.set(Some(if stopped { i64::MIN } else { first_due_ms(timers) }));
            recount::start(timers);
            timers.slot.set();
        }
        if stopped {
            sleep(shard, IDLE_MS).await;
            continue;
        }
        match step(timers).await {
            Ok(true) => {}
            Ok(false) => sleep_or(shard, IDLE_MS, &timers.arrived).await,
            Err(_) if shard.stopping.is_closed() => return,
            Err(e) => {
                log_failure(timers, &e, "failed to enqueue timer messages");
                sleep(shard, super::RETRY_MS).await;
            }
        }
    }
}

/// A lower bound on the times of the timers on the wheel. The first open slot also takes all that are overdue.
fn first_due_ms(timers: &Timers) -> i64 {
    match timers.store().wheel.next_from(0) {
        Some((slot_ms, _)) if slot_ms <= timers.read_ms.get() => i64::MIN,
        Some((slot_ms, _)) => slot_ms,
        None => i64::MAX,
    }
}

/// Puts the next batch of the timer queue on the wheel. Returns false if the queue has no new entries.
async fn step(timers: &Timers) -> Result<bool, StoreError> {
    let shard = &timers.shard;
    let from = timers.queue_offset.get();
    let fetched = match system_queue::step(shard, queue_of(shard)?.1, from).await? {
        Step::Entries(entries) => entries,
        Step::Outside(corrected) => {
            warn!(from, corrected, "timer queue offset was out of range; corrected");
            timers.queue_offset.set(corrected);
            return Ok(true);
        }
    };
    let unsettled = unsettled::current(timers);
    let is_settled = |at: u64, entry: &Entry| !entry.is_hole() && unsettled.is_settled(at, entry.phy);
    let mut rest = fetched.as_slice();
    while !rest.is_empty() {
        let (chunk, later) = rest.split_at(batch_len(rest.iter().map(|entry| entry.bytes)));
        rest = later;
        let wanted = (timers.queue_offset.get()..).zip(chunk).filter(|(at, entry)| !is_settled(*at, entry));
        let entries = Vec::from_iter(wanted.map(|(_, entry)| *entry));
        let reads = system_queue::records_of(shard, &entries).await;
        // A restart treats the slots before the read time in `timercheck` as delivered, so a timer added to such a slot
        // would be lost. Save a lower read time first. The saved time can be ahead after a clean shutdown.
        while earliest_slot(timers) < timers.saved.get().read_ms {
            super::sweep(timers, super::CurrentSlot::Open);
            super::save(timers, false).await?;
        }
        let mut batch = Batch::new(timers);
        for (entry, bytes) in entries.iter().zip(reads) {
            match bytes? {
                Some(bytes) => batch.take(entry, &bytes),
                None => skip_unreadable(timers, entry),
            }
        }
        batch.write().await?;
        if timers.paused_from().is_some() {
            timers.due.set();
        }
        timers.queue_offset.set(timers.queue_offset.get() + chunk.len() as u64);
        if shard.stopping.is_closed() {
            return Err(stopping());
        }
    }
    let Some(last) = fetched.last() else { return Ok(false) };
    let next = timers.queue_offset.get();
    // Within a stretch of finished timers, jump to where one may wait again.
    if is_settled(next - 1, last) {
        timers.queue_offset.set(match unsettled.next_from(last.phy) {
            Some(phy) => system_queue::skip_below(shard, queue_of(shard)?.1, next..unsettled.enqueued, phy).await?,
            None => unsettled.enqueued,
        });
    }
    Ok(true)
}

/// Another replica may have the record intact, so it stays unsettled for as long as the timers on the wheel.
fn skip_unreadable(timers: &Timers, entry: &Entry) {
    log_skip(timers, entry.phy, "record is missing or corrupt");
    if !entry.is_hole()
        && let Some(last_ms) = timers.store().wheel.last_ms()
    {
        unsettled::add(timers, entry.phy, entry.bytes, last_ms);
    }
}

/// The time of the earliest wheel slot that accepts new timers. This is normally `read_ms`, the first slot that is not
/// fully delivered, but at most the slot after the current one.
fn earliest_slot(timers: &Timers) -> i64 {
    let precision_ms = timers.store().wheel.precision_ms();
    timers.read_ms.get().min(floor_ms(timers.shard.steady_ms(), precision_ms).saturating_add(precision_ms))
}

/// Chooses the wheel slot for a timer that is enqueued at `write_ms`, and returns whether the timer rolls there. The
/// slot is `out_ms`, unless that was already read or lies beyond the roll window. The slots before `read_ms` count as
/// read, and `window_ms` is how far ahead the wheel reaches. All times are steady times.
fn slot_for(out_ms: i64, write_ms: i64, read_ms: i64, window_ms: i64, precision_ms: i64) -> (i64, bool) {
    let ahead_ms = out_ms.saturating_sub(write_ms);
    if ahead_ms < window_ms {
        return (out_ms.max(read_ms), false);
    }
    // A timer just beyond the window advances by only half a window, so that it does not roll shortly before it is due.
    let step_ms = if ahead_ms - window_ms < window_ms / 3 { floor_ms(window_ms / 2, precision_ms) } else { window_ms };
    (write_ms + step_ms, true)
}

/// The slot that a record gets if it is enqueued at its store time, and whether it rolls there. This depends only on
/// the record and the settings, so all replicas agree on it.
pub(super) fn own_slot(times: &Times, precision_ms: i64, window_ms: i64) -> (i64, bool) {
    let slot = |ms| floor_ms(ms, precision_ms);
    slot_for(slot(times.out_ms), slot(times.stored_ms), i64::MIN, window_ms, precision_ms)
}

/// An upper bound on the slot that a master chose for a message stored at `stored_ms`. A message that was due soon may
/// have been enqueued up to `LATE_MS` late, on a later slot.
fn latest_master_slot(out_ms: i64, stored_ms: i64, window_ms: i64, precision_ms: i64) -> i64 {
    slot_for(out_ms, stored_ms, stored_ms.saturating_add(LATE_MS), window_ms, precision_ms).0
}

/// Whether the master's progress shows that it has delivered this timer record. The master has put all timer queue
/// offsets before `enqueued_to` on its wheel, and delivered all slots before `done_ms`.
pub(super) fn master_delivered(
    config: &BrokerConfig,
    (enqueued_to, done_ms): (i64, i64),
    record: &Record<'_>,
    times: &Times,
) -> bool {
    let precision_ms = config.timer_precision_ms;
    let slot = |ms| floor_ms(ms, precision_ms);
    let window_ms = config.timer_roll_window_slots.saturating_mul(precision_ms);
    record.queue_offset < enqueued_to
        && latest_master_slot(slot(times.out_ms), slot(times.stored_ms), window_ms, precision_ms) < done_ms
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
    at: u64,
    unit: Unit,
    slot_ms: i64,
    due_ms: i64,
    order: u64,
    topic: String,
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
    fn take(&mut self, entry: &Entry, bytes: &[u8]) {
        let timers = self.timers;
        let store = timers.store();
        let precision_ms = store.wheel.precision_ms();
        let Ok(Found::Record(record)) = record::parse(bytes, false) else {
            return log_skip(self.timers, entry.phy, "entry does not point to a record");
        };
        timers.carried.observe(&record);
        let times = match times_of(&record, precision_ms) {
            Ok(times) => times,
            Err(why) => return log_skip(self.timers, entry.phy, why),
        };
        timers.carried.observe_lag(times.skew_ms, times.out_ms, timers.saved.get().read_ms);
        if times.date.is_some() {
            timers.carried.observe_skew(self.timers.shard.skew_ms());
            timers.carried.observe_date(entry.phy, times.skew_ms);
        }
        if timers.known.borrow_mut().remove(&entry.phy) {
            return; // already on the wheel since before the restart
        }
        let window_ms = self.timers.shard.config.borrow().timer_roll_window_slots.saturating_mul(precision_ms);
        let out_ms = times.out_ms;
        // The progress from the state log is exact. Without it, there is only the `timercheck` that a slave has copied
        // from its master, in `timers.inherited`. That is zero, and so covers nothing, unless this broker was promoted.
        let was_delivered = match timers.sampler.inherited.get() {
            Some(_) => timers.was_finished(&record, &times),
            None => master_delivered(&self.timers.shard.config.borrow(), timers.inherited.get(), &record, &times),
        };
        if was_delivered {
            return; // already delivered, according to the previous master's progress
        }
        let earliest_ms = earliest_slot(self.timers);
        let (slot_ms, rolls) = match own_slot(&times, precision_ms, window_ms) {
            // Roll the timer no later than `own_ms`, the slot that replicas compute from its store time. Once the
            // replicated progress passes that slot, a new master would assume that the timer has rolled, and skip it.
            (own_ms, true) if out_ms > self.write_ms => (own_ms.min(self.write_ms + window_ms).max(earliest_ms), true),
            _ => slot_for(out_ms, self.write_ms, earliest_ms, window_ms, precision_ms),
        };
        // After weeks of downtime, the distance to an overdue slot does not fit into a unit.
        let write_ms = if slot_ms - self.write_ms < i32::MIN.into() { slot_ms } else { self.write_ms };
        let Ok(delay_ms) = i32::try_from(slot_ms - write_ms) else {
            return log_skip(self.timers, entry.phy, "delivery time is too far away");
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
        let first = timers.writing_from_ms.get().map_or(slot_ms, |from| from.min(slot_ms));
        timers.writing_from_ms.set(Some(first));
        let at = store.log.append(&unit);
        self.ends.insert(slot_ms, at);
        let due_ms = if rolls { slot_ms } else { times.due_ms };
        if delete_key.is_none()
            && property(prop::TIMER_ROLL_TIMES).is_none()
            && let Some(id) = self.timers.shard.topic_id(topic)
        {
            let delay_ms = times.due_ms.saturating_sub(times.stored_ms).max(0);
            self.timers.shard.measure(Measure::DelaySeconds, id, delay_ms as u64 / 1000);
        }
        let topic = topic.to_owned();
        let delete_key = delete_key.map(str::to_owned);
        let order = carried::order_of(&record);
        self.pending.push(PendingUnit { at, unit, slot_ms, due_ms, order, topic, delete_key, record: bytes.into() });
    }

    /// Writes the units to the timer log, then adds them to the wheel.
    async fn write(self) -> Result<(), StoreError> {
        let timers = self.timers;
        let written = self.write_units().await;
        for pending in self.pending {
            add_to_wheel(self.timers, pending);
        }
        timers.writing_from_ms.set(None);
        written
    }

    /// Retries until the write succeeds or shutdown begins, because the queue offset must not advance past unwritten
    /// units.
    async fn write_units(&self) -> Result<(), StoreError> {
        while let Err(e) = self.timers.store().log.write().await {
            log_failure(self.timers, &e, "failed to write the timer log");
            sleep(&self.timers.shard, super::RETRY_MS).await;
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
    let is_kept_open = timers.writing_from_ms.get().is_some_and(|from_ms| from_ms <= pending.slot_ms);
    assert!(is_kept_open, "a slot is kept open until its new timers are on the wheel");
    let is_new_slot = wheel.get(pending.slot_ms).is_none();
    wheel.add(pending.slot_ms, pending.at, if unit.deletes() { -1 } else { 1 });
    unsettled::add(timers, unit.phy, unit.bytes, pending.slot_ms);
    count(&timers.enqueued);
    shard.count_timer(Event::TimerEnqueued, Some(&pending.topic));
    if !unit.deletes() {
        timers.counts.add(&pending.topic, 1, shard.now_ms());
    }
    // `near` holds the slots that are loaded into memory, and must get each new timer of those. A slot that this timer
    // has created, and that is due soon, needs no loading and goes there at once.
    let mut near = timers.near.borrow_mut();
    if !near.has(pending.slot_ms) {
        let ahead_ms = pending.slot_ms - shard.steady_ms();
        if !is_new_slot || ahead_ms > LEAD_MS || timers.replay_to.get().is_some() {
            // Leave the timer to the loading task, and wake that task if the slot is due soon.
            if ahead_ms <= LEAD_MS_MAX {
                timers.slot.set();
            }
            return;
        }
        near.begin(pending.slot_ms, false);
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

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing;
    use uringmq_proto::names;

    fn times(topic: &str, pairs: &[(&str, &str)]) -> Result<(i64, i64), &'static str> {
        let mut text = String::new();
        for (name, value) in pairs {
            message::push_property(&mut text, name, value);
        }
        let mut bytes = testing::record(topic, &text);
        record::patch(&mut bytes, 0, 0, 4250);
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
        times_of(&record, 1000).map(|times| (times.out_ms, times.due_ms))
    }

    #[test]
    fn a_timer_record_needs_the_timer_topic_and_a_valid_slot_time() {
        let timer = names::WHEEL_TIMER_TOPIC;
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000"), ("TIMER_DELAY_SEC", "5")]), Ok((9000, 9250)));
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000"), ("TIMER_DELIVER_MS", "9001")]), Ok((9000, 9001)));
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000")]), Ok((9000, 10_000)));
        assert!(times(timer, &[("TIMER_DELAY_SEC", "5")]).is_err());
        assert!(times(timer, &[("TIMER_OUT_MS", "soon")]).is_err());
        assert!(times("T", &[("TIMER_OUT_MS", "9000")]).is_err());
    }

    #[test]
    fn the_masters_latest_slot_follows_from_the_store_time() {
        let window = 172_800_000;
        assert_eq!(latest_master_slot(90_000, 50_000, window, 1000), 90_000);
        assert_eq!(
            latest_master_slot(52_000, 50_000, window, 1000),
            50_000 + LATE_MS,
            "it may have been enqueued late"
        );
        assert_eq!(latest_master_slot(50_000 + 2 * window, 50_000, window, 1000), 50_000 + window, "it rolled");
    }

    #[test]
    fn a_timer_gets_its_own_slot_or_rolls_if_beyond_the_window() {
        let window = 172_800_000;
        assert_eq!(slot_for(9000, 5000, 5000, window, 1000), (9000, false));
        assert_eq!(slot_for(4000, 5000, 5000, window, 1000), (5000, false), "its slot was read");
        assert_eq!(slot_for(5000 + window - 1000, 5000, 5000, window, 1000), (5000 + window - 1000, false));
        assert_eq!(slot_for(5000 + window, 5000, 5000, window, 1000), (5000 + window / 2, true));
        assert_eq!(slot_for(5000 + window + window / 3, 5000, 5000, window, 1000), (5000 + window, true));
        assert_eq!(slot_for(i64::MAX, 5000, 5000, window, 1000), (5000 + window, true));
    }

    #[test]
    fn half_of_an_odd_window_ends_at_the_start_of_a_slot() {
        assert_eq!(slot_for(14_000, 5000, 5000, 9000, 1000), (9000, true));
        assert_eq!(slot_for(5300, 5000, 5000, 300, 100), (5100, true));
    }
}
