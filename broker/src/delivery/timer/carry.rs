//! Copies pending timers and recalls out of an expiring segment: stores them again in the timer topic, with the same
//! key and delivery time. Also turns the delayed messages of such a segment into timers.
//!
//! Retention calls [`carry`] on shard 0, and so does [`super::dates`] after a clock step. It finds the timers through
//! the *timer log*, which has a *unit* for each record that was put on the wheel, in commit log order. A unit that
//! `deletes` is a recall, which cancels a timer of its slot. One that `rolls` is due beyond the wheel's reach, and is
//! stored again when its slot is due.
//!
//! Timers must be copied in that order, because a single log offset says which originals are *replaced* and must not be
//! delivered ([`carried`]). Each batch takes these steps:
//! 1. A [`Hold`] pauses the deliveries from the batch's earliest due time on.
//! 2. The timers that still wait are copied, and each original is retired once its copy is stored.
//! 3. The timer service puts the copies on the wheel like new timers, which ends the pause.
use super::edits::{rolled_edits, write_times};
use super::{Timers, is_in_use, log_skip, put, queue_of, slave};
use crate::delivery::append::{self, NewCopy, NotStored, PendingCopy, To};
use crate::delivery::carry::{Expiring, Mode, Tally, batch_len, wait_until};
use crate::delivery::system_queue;
use std::cell::Cell;
use std::collections::BTreeMap;
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::timer::carried::{self, LEVEL, ORDER};
use uringmq_broker_rules::timer::skew::slot_of;
use uringmq_broker_rules::timer::times::{Times, times_of};
use uringmq_broker_shard::appends::Receipt;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names::{SCHEDULE_TOPIC, WHEEL_TIMER_TOPIC};
use uringmq_proto::record::{self, Found, Record};
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::timer::timer_log::Unit;

/// A master's search for the timers to carry.
#[derive(Default)]
pub(super) struct Search {
    /// Held while timers are copied, which retention and a clock step can ask for at the same time.
    copying: AsyncLock,
    /// The timer log position at which the search resumes.
    searched_to: Cell<u64>,
}

impl Search {
    pub(super) fn resume_at(&self, position: u64) {
        self.searched_to.set(position);
    }
}

/// Copies or counts, as `segment.mode` says, the timers that wait in the segment.
pub(crate) async fn carry(timers: &Timers, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    let Some(store) = timers.store.get() else { return slave::count_pending(timers, segment, tally).await };
    let _turn = timers.search.copying.take().await;
    let key = queue_of(&timers.shard)?.1;
    // A record that is not on the wheel yet has no unit, so it cannot be copied. It keeps the segment for now.
    let enqueued_to = timers.cursor.enqueued_to();
    let not_enqueued = system_queue::count_expiring(&timers.shard, key, enqueued_to, segment, |_| true).await?;
    tally.left += not_enqueued;
    if not_enqueued > 0 && segment.mode != Mode::Drop {
        return Ok(());
    }
    // These three are positions in the timer log, not in the commit log.
    let searched_to = &timers.search.searched_to;
    let mut from = searched_to.get();
    let timer_log_end = store.log.end();
    while from < timer_log_end && !store.wheel.is_empty() {
        let (mut units, next) = store.log.units_from(from).await?;
        let in_segment = units.iter().take_while(|(_, unit)| unit.phy < segment.end).count();
        let has_passed_segment = in_segment < units.len();
        from = if has_passed_segment { timer_log_end } else { next };
        units.truncate(in_segment);
        let Some(&(last_position, _)) = units.last() else { continue };
        units.retain(|(position, unit)| is_on_wheel(timers, *position, unit));
        let left = match segment.mode {
            Mode::Copy => copy_in_batches(timers, &units, tally).await?,
            Mode::Check => units.len() as u64,
            Mode::Drop => drop_undelivered(timers, &units),
        };
        tally.left += left;
        if left > 0 && segment.mode != Mode::Drop {
            return Ok(());
        }
        searched_to.set(last_position);
    }
    Ok(())
}

/// Replaces these timers with copies. Returns how many are left because the timer service was not ready.
async fn copy_in_batches(timers: &Timers, units: &[(u64, Unit)], tally: &mut Tally) -> Result<u64, StoreError> {
    let mut rest = units;
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(batch_len(rest.iter().map(|(_, unit)| unit.bytes)));
        let is_copied = try_copy(timers, batch, tally).await?;
        if !is_copied {
            break;
        }
        rest = later;
    }
    Ok(rest.len() as u64)
}

/// Whether the wheel still leads to the unit at this timer log position. A slot leaves the wheel when it is finished.
/// A later timer can create it again, but the slot's first unit then follows this one.
fn is_on_wheel(timers: &Timers, position: u64, unit: &Unit) -> bool {
    let slot = timers.store().wheel.get(unit.slot_ms());
    slot.is_some_and(|slot| slot.first <= position) && !timers.is_replaced(unit.phy)
}

/// Takes a timer log unit off the wheel. This also disables all earlier units, so any of them that must still be
/// delivered must already have been copied.
fn retire(timers: &Timers, unit: &Unit) {
    timers.carried.replace_before(unit.phy + 1);
    if let Some(mut slot) = timers.store().wheel.get(unit.slot_ms()) {
        // `num` is the slot's messages minus its recalls.
        slot.num = slot.num.saturating_add(if unit.deletes() { 1 } else { -1 });
        timers.store().wheel.put(unit.slot_ms(), slot);
    }
}

/// Drops these timer log units without delivering them, and returns their number.
fn drop_undelivered(timers: &Timers, units: &[(u64, Unit)]) -> u64 {
    let mut by_hash = BTreeMap::<i32, i64>::new();
    for (_, unit) in units {
        retire(timers, unit);
        *by_hash.entry(unit.topic_hash).or_default() += i64::from(!unit.deletes());
    }
    for (hash, count) in by_hash {
        if let Some(topic) = timers.counts.topic_of(hash) {
            timers.counts.add(&topic, -count, timers.shard.now_ms());
        }
    }
    units.len() as u64
}

/// A guard that pauses deliveries due at or after `from_ms` until the timers copied out of an expiring segment are on
/// the wheel. Otherwise a message could overtake an earlier one, or be delivered although it was recalled.
pub(crate) struct Hold<'s> {
    timers: &'s Timers,
    from_ms: i64,
    /// The timer queue offset after the last copy.
    queue_end: u64,
}

impl<'s> Hold<'s> {
    /// Waits until the start has counted the timers and the previous batch is on the wheel, then pauses deliveries.
    /// Returns `None` if the timer service cannot accept copies now.
    pub(crate) async fn begin(timers: &'s Timers, from_ms: i64) -> Option<Self> {
        let enqueues = timers.store.get().is_some() && !timers.shard.config.borrow().timer_stop_enqueue;
        if !enqueues {
            return None;
        }
        let is_ready = || timers.resumed.is_recounted() && timers.cursor.held_from().is_none();
        if !wait_until(&timers.shard, is_ready).await {
            return None;
        }
        timers.cursor.hold(from_ms);
        Some(Hold { timers, from_ms, queue_end: 0 })
    }

    /// Extends the pause until this stored copy is on the wheel. Call it for the copies in order.
    pub(crate) fn cover(&mut self, copy: &Receipt) {
        self.queue_end = copy.queue_offset.0 + 1;
        self.timers.saves.cover(copy.phy);
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.timers.cursor.hold_until(self.from_ms, self.queue_end);
        self.timers.due.set();
    }
}

/// A timer to be copied: its timer log unit and its commit log record.
struct StoredTimer<'r> {
    /// The unit's position in the timer log.
    position: u64,
    unit: Unit,
    record: Record<'r>,
    /// When the timer is delivered, or rolled to a later slot.
    due_ms: i64,
}

impl<'r> StoredTimer<'r> {
    fn of(timers: &Timers, (position, unit): (u64, Unit), bytes: &'r [u8]) -> Result<Self, &'static str> {
        let Ok(Found::Record(record)) = record::parse(bytes, false) else { return Err("record is missing or corrupt") };
        let times = times_of(&record, timers.store().wheel.precision_ms())?;
        Ok(StoredTimer { position, unit, record, due_ms: if unit.rolls() { unit.slot_ms() } else { times.due_ms } })
    }

    /// Whether the timer is still pending. Valid only while its slot is not loading and it is not being delivered.
    fn still_waits(&self, timers: &Timers) -> bool {
        let unit = &self.unit;
        let near = timers.near.borrow();
        // Once a slot is loaded, `near` has each of its messages until that is delivered. A recall that does not roll
        // is no such message, and is needed for as long as its slot is on the wheel.
        let is_deliverable = unit.rolls() || !unit.deletes();
        let is_done = near.has(unit.slot_ms())
            && is_deliverable
            && !near.contains(self.due_ms, carried::order_of(&self.record), unit.phy);
        !is_done && is_on_wheel(timers, self.position, unit)
    }

    /// Adds a copy of the timer to the append group. Returns `None` if it is already delivered, or undeliverable.
    fn gather(&self, timers: &Timers) -> Result<Option<PendingCopy>, StoreError> {
        let record = &self.record;
        if !self.unit.deletes() && timers.was_done(record, self.unit.slot_ms(), self.due_ms) {
            return Ok(None);
        }
        let mut edits = rolled_edits(record, put::now(&timers.shard), timers.store().wheel.precision_ms());
        edits.set_if_it_fits(ORDER, &carried::order_of(record).to_string());
        let source = append::CopyOf::Waiting(*record, WHEEL_TIMER_TOPIC);
        let copy = NewCopy::new(timers.copies, source, To::Wait(WHEEL_TIMER_TOPIC, 0), edits);
        if let Err(NotStored::Obsolete(why)) = &copy {
            log_skip(timers, self.unit.phy, why);
        }
        let link = carried::encode_source(self.unit.phy);
        append::unless_obsolete(copy)?.map(|copy| copy.linked(link).gather()).transpose()
    }
}

/// Replaces one batch of timers with copies at the end of the log. Returns false if the timer service is not ready.
async fn try_copy(timers: &Timers, units: &[(u64, Unit)], tally: &mut Tally) -> Result<bool, StoreError> {
    let shard = &timers.shard;
    let records = system_queue::read_in_order(shard, units.iter().map(|(_, unit)| (unit.phy, unit.bytes))).await?;
    let mut sources = Vec::with_capacity(units.len());
    for (&(position, unit), bytes) in units.iter().zip(&records) {
        match StoredTimer::of(timers, (position, unit), bytes) {
            Ok(source) => sources.push(source),
            Err(why) => log_skip(timers, unit.phy, why),
        }
    }
    let earliest_ms = sources.iter().map(|source| source.due_ms.min(source.unit.slot_ms())).min().unwrap_or(i64::MAX);
    // After a clock step, the copy of a timer for a date can be due before its original, so all deliveries pause.
    let from_ms = if timers.carried.misplaced_to().is_some() { i64::MIN } else { earliest_ms };
    // Nothing may await between this call and the last one of `still_waits`.
    let Some(mut hold) = pause_deliveries(timers, units, from_ms).await else { return Ok(false) };
    // A stored copy marks all earlier timers as replaced, so none may follow one that has failed. The batch therefore
    // ends at the first error, and goes to the writer in a submission of its own.
    shard.push_appends();
    let mut copies = Vec::with_capacity(sources.len());
    for source in sources.iter().filter(|source| source.still_waits(timers)) {
        copies.push((source, source.gather(timers)));
        if matches!(copies.last(), Some((_, Err(_)))) {
            break;
        }
    }
    shard.push_appends();
    for (source, copy) in copies {
        if let Some(copy) = copy? {
            hold.cover(&copy.stored().await?);
            tally.add_copy(source.record.bytes);
        }
        retire(timers, &source.unit);
        if !source.unit.deletes() {
            let topic = message::property(source.record.properties, prop::REAL_TOPIC).unwrap_or_default();
            timers.counts.add(topic, -1, shard.now_ms());
        }
    }
    Ok(true)
}

/// Pauses the deliveries from `from_ms` on, and waits until none of these timers is being loaded or delivered, as
/// [`StoredTimer::still_waits`] requires. Returns `None` if the timer service is not ready.
async fn pause_deliveries<'s>(timers: &'s Timers, units: &[(u64, Unit)], from_ms: i64) -> Option<Hold<'s>> {
    let is_loaded = || !units.iter().any(|(_, unit)| timers.near.borrow().is_loading(unit.slot_ms()));
    // Let these timers' slots finish loading before deliveries are paused. A large slot loads only as fast as its
    // messages are delivered, so it could not finish during the pause.
    if !wait_until(&timers.shard, is_loaded).await {
        return None;
    }
    let hold = Hold::begin(timers, from_ms).await?;
    // A batch of deliveries that began before the pause may include these timers.
    let none_is_firing = || timers.cursor.firing().is_none_or(|batch| batch.to_ms < from_ms);
    if !wait_until(&timers.shard, || is_loaded() && none_is_firing()).await {
        return None;
    }
    Some(hold)
}

/// Adds a record of the schedule topic to the append group, as a timer message for the steady time `due_ms`.
pub(crate) fn gather_delayed(timers: &Timers, stored: &[u8], due_ms: i64) -> Result<PendingCopy, NotStored> {
    let precision_ms = timers.store().wheel.precision_ms();
    // The copy must be durable, because the level's offset moves past the original as soon as the copy is acknowledged.
    Ok(delayed_as_timer(timers, append::parse(stored)?, due_ms, precision_ms)?.durable(true).gather()?)
}

/// Copies a record of the schedule topic to a timer message for the steady time `due_ms`. Runs on any shard.
pub(crate) fn delayed_as_timer<'a>(
    timers: &'a Timers,
    record: Record<'a>,
    due_ms: i64,
    precision_ms: i64,
) -> Result<NewCopy<'a>, NotStored> {
    let mut edits =
        Edits::removing(&[prop::DELAY, prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS, prop::TIMER_DEL_UNIQKEY]);
    // `write_times` takes only the slot and the due time from these, and converts them with the present skew. A delay
    // level is a duration, so there is no date.
    let times = Times {
        out_ms: slot_of(due_ms, precision_ms),
        due_ms,
        stored_ms: timers.shard.steady_ms(),
        skew_ms: 0,
        date: None,
    };
    edits.set(LEVEL, &(i64::from(record.queue_id) + 1).to_string());
    write_times(&mut edits, &times, put::now(&timers.shard), precision_ms);
    edits.set_if_it_fits(ORDER, &record.phy_offset.to_string());
    edits.keep_if_they_fit(&[prop::ORIGIN_MESSAGE_ID, prop::WAIT]);
    let source = append::CopyOf::Waiting(record, SCHEDULE_TOPIC);
    NewCopy::new(timers.copies, source, To::Wait(WHEEL_TIMER_TOPIC, 0), edits)
}

/// Whether delivering a delayed message that is due at `due_ms` could overtake an earlier one that retention turned
/// into a timer. False if an operator has stopped the timer service, so that delay levels keep running.
pub(crate) fn may_be_overtaken(timers: &Timers, due_ms: i64) -> bool {
    let shard = &timers.shard;
    let config = shard.config();
    if shard.is_slave() || config.timer_stop_enqueue || config.timer_stop_dequeue || !is_in_use(shard) {
        return false;
    }
    if timers.store.get().is_none() {
        return true; // the timer service has yet to start, so any timer may wait
    }
    // The wheel does not show which timers were delayed messages, so every timer that is due by `due_ms` counts.
    let firing_from_ms = timers.cursor.firing().map(|batch| batch.first.due_ms);
    let next_loaded_ms = timers.near.borrow().next_due();
    let is_paused_or_loading = timers.deliverable_to(shard.steady_ms()) < due_ms;
    is_paused_or_loading || [firing_from_ms, next_loaded_ms].into_iter().flatten().any(|first_ms| first_ms <= due_ms)
}
