//! Delivers due timer messages, as one task on shard 0. It takes them in order from `Timers::near`, the slots that are
//! loaded into memory, and stores each again under its real topic.
//!
//! Two kinds return to the timer topic instead: a timer that *rolls*, because it was due beyond the wheel's window, and
//! one that is *held*, because its topic's deletion can still be undone. A *recalled* timer, which its producer has
//! cancelled, is dropped.
use super::edits::{delivered_edits, held_edits, rolled_edits};
use super::{CurrentSlot, RETRY_MS, Timers, dates, log_failure, log_skip, put, sleep, sleep_or, sweep};
use crate::delivery::append::{self, CopyOf, NewCopy, NotStored, To};
use crate::delivery::delivered::{self, Delivery};
use std::time::Duration;
use uringmq_broker_rules::timer::cursor::Firing;
use uringmq_broker_rules::timer::near::Waiting;
use uringmq_broker_rules::timer::times::{Times, times_of};
use uringmq_broker_rules::timer::totals::Step;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::measures::Event;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{until_tick, yield_to_io};
use uringmq_store::StoreError;

/// The limits of one delivery batch. The first message is always included, whatever its size.
const BATCH: usize = 512;
const BATCH_BYTES: usize = 1 << 20;
/// How often the next due time is checked against the clock, in case it steps or the machine is suspended.
const CLOCK_CHECK_MS: i64 = 100;
/// Slots follow the skew only in whole seconds, so a smaller step of the wall clock may leave dates in their slots.
/// Their delivery then waits for the difference.
const SMALL_STEP_MS: i64 = 1000;

pub(crate) async fn run(timers: &Timers) {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        dates::follow_clock(timers).await;
        if shard.config.borrow().timer_stop_dequeue {
            sleep(shard, CLOCK_CHECK_MS).await;
            continue;
        }
        let now_ms = shard.steady_ms();
        timers.carried.observe_skew(shard.skew_ms());
        let next = timers.near.borrow().next_in_order();
        let to_ms = timers.deliverable_to(now_ms);
        let mut due = timers.near.borrow_mut().take_due(to_ms, BATCH, BATCH_BYTES);
        if due.is_empty() {
            let pause = match next.map(|next| next.due_ms.saturating_sub(now_ms)) {
                Some(wait_ms) => Duration::from_millis(wait_ms.clamp(1, CLOCK_CHECK_MS) as u64),
                None => until_tick(Duration::from_millis(CLOCK_CHECK_MS as u64)),
            };
            sleep_or(shard, pause, &timers.due).await;
            continue;
        }
        for (_, replaced) in due.extract_if(.., |(phy, _)| timers.is_replaced(*phy)) {
            timers.near.borrow_mut().finish(replaced.slot_ms, None);
        }
        if due.is_empty() {
            yield_to_io().await;
        }
        timers.cursor.begin_firing(Firing { first: next.expect("a timer was due"), to_ms });
        if !deliver(timers, due).await {
            return;
        }
        timers.cursor.end_firing();
        sweep(timers, CurrentSlot::Open);
    }
}

/// Delivers a batch, retrying until every message is stored, recalled or skipped. Returns false if shutdown begins
/// first.
async fn deliver(timers: &Timers, mut batch: Vec<(PhyOffset, Waiting)>) -> bool {
    while !batch.is_empty() {
        let failed = try_deliver(timers, &mut batch).await;
        let Some(e) = failed else { break };
        if timers.shard.stopping.is_closed() {
            return false;
        }
        log_failure(timers, &e, "failed to store due timer messages");
        sleep(&timers.shard, RETRY_MS).await;
    }
    assert!(batch.is_empty(), "a due timer stays undelivered only after an error");
    true
}

/// Makes one attempt to deliver `batch` in order: reads the records that are not in memory, submits the copies to the
/// writer, and waits for the results. Removes finished messages from `batch`, and returns the first error, if any.
async fn try_deliver(timers: &Timers, batch: &mut Vec<(PhyOffset, Waiting)>) -> Option<StoreError> {
    let shard = &timers.shard;
    let reads = take_records(shard, batch).await;
    assert_eq!(reads.len(), batch.len(), "every due timer has a record or a read error");
    let _delivery = Delivery::begin(timers.delivered);
    let mut failed = None;
    let mut due = Vec::with_capacity(batch.len());
    let mut to_retry = Vec::new();
    let mut latest_date_ms = 0;
    for ((phy, waiting), read) in std::mem::take(batch).into_iter().zip(reads) {
        let bytes = match read {
            Ok(Some(bytes)) => bytes,
            Err(e) => {
                failed = failed.or(Some(e));
                to_retry.push((phy, waiting));
                continue;
            }
            Ok(None) => {
                skip(timers, phy, &waiting, None, "record is missing or corrupt");
                continue;
            }
        };
        let Some(times) = finish_unless_pending(timers, phy, &bytes, &waiting) else {
            delivered::record_finished(timers.delivered, phy);
            continue;
        };
        if !waiting.rolls
            && let Some(date) = times.date
        {
            latest_date_ms = latest_date_ms.max(date.due_ms);
        }
        due.push((phy, waiting, bytes));
    }
    await_wall_time(shard, latest_date_ms).await;
    let rolls = due.iter().any(|(_, waiting, _)| waiting.rolls);
    let encoder = append::encoder(shard, due.iter().map(|(.., bytes)| &**bytes), rolls);
    let storing = append::store_batch(&timers.shards, encoder, due, |timers, (_, waiting, bytes)| {
        due_copy(timers, bytes, waiting)
    });
    let copies = match storing.await {
        Ok(copies) => copies,
        Err(stopping) => return Some(stopping),
    };
    for ((phy, waiting, bytes), copy) in copies {
        match copy {
            Ok(stored) => finish_stored(timers, phy, &waiting, &bytes, &stored),
            Err(NotStored::Obsolete(why)) => {
                delivered::record_finished(timers.delivered, phy);
                skip(timers, phy, &waiting, counted_topic(&bytes), why);
            }
            Err(NotStored::Later(e)) => {
                failed = failed.or(Some(e));
                to_retry.push((phy, Waiting { record: Some(bytes), ..waiting }));
            }
        }
    }
    *batch = to_retry;
    failed
}

/// Keeps a timer for a date from being early on the wall clock. Waits at most [`SMALL_STEP_MS`].
async fn await_wall_time(shard: &Shard, wall_ms: i64) {
    let early_ms = wall_ms - put::now(shard).wall_ms;
    if early_ms > 0 {
        sleep(shard, early_ms.min(SMALL_STEP_MS)).await;
    }
}

/// Marks the timer at `phy` as finished, because its copy is stored.
fn finish_stored(timers: &Timers, phy: PhyOffset, waiting: &Waiting, bytes: &[u8], copy: &append::Stored) {
    delivered::record_finished(timers.delivered, phy);
    timers.saves.cover(copy.receipt.phy);
    timers.totals.count(if copy.waits_again { Step::Rolled } else { Step::Delivered });
    let topic = counted_topic(bytes);
    if !copy.waits_again {
        timers.shard.count_timer(Event::TimerDelivered, topic);
    }
    timers.near.borrow_mut().finish(waiting.slot_ms, topic);
}

/// Returns the record of each timer: the one in memory, which it takes out of `batch`, or else one from the log.
async fn take_records(shard: &Shard, batch: &mut [(PhyOffset, Waiting)]) -> Vec<Result<Option<Box<[u8]>>, StoreError>> {
    let missing =
        batch.iter().filter(|(_, waiting)| waiting.record.is_none()).map(|(phy, waiting)| (*phy, waiting.bytes));
    let mut reads = shard.stored_records(missing).await.into_iter().map(|read| Ok(read?.map(Into::into)));
    batch
        .iter_mut()
        .filter_map(|(_, waiting)| match waiting.record.take() {
            Some(record) => Some(Ok(Some(record))),
            None => reads.next(),
        })
        .collect()
}

fn skip(timers: &Timers, phy: PhyOffset, waiting: &Waiting, topic: Option<&str>, why: &'static str) {
    log_skip(timers, phy, why);
    timers.near.borrow_mut().finish(waiting.slot_ms, topic);
}

/// The topic whose pending count includes this record. Returns `None` for a rolled recall, since recalls are not
/// counted.
fn counted_topic(bytes: &[u8]) -> Option<&str> {
    let Ok(Found::Record(record)) = record::parse(bytes, false) else { return None };
    let property = |name| message::property(record.properties, name);
    let is_recall = property(prop::TIMER_DEL_UNIQKEY).is_some();
    if is_recall { None } else { property(prop::REAL_TOPIC) }
}

/// Returns the times of a message that still has to be delivered. If it was recalled, was already delivered or is not a
/// valid timer, marks it as finished.
fn finish_unless_pending(timers: &Timers, phy: PhyOffset, bytes: &[u8], waiting: &Waiting) -> Option<Times> {
    let give_up = |why| {
        skip(timers, phy, waiting, counted_topic(bytes), why);
        None
    };
    let Ok(Found::Record(record)) = record::parse(bytes, false) else {
        return give_up("entry does not point to a record");
    };
    // Verify that this is a timer record: a different record may have been stored at the same commit log offset.
    let times = match times_of(&record, timers.store().wheel.precision_ms()) {
        Ok(times) => times,
        Err(why) => return give_up(why),
    };
    // A timer that rolls is handled at the start of its earlier slot. Its own due time is still far away.
    let due_ms = if waiting.rolls { waiting.slot_ms } else { times.due_ms };
    if timers.was_done(&record, waiting.slot_ms, due_ms) {
        timers.near.borrow_mut().finish(waiting.slot_ms, counted_topic(bytes));
        return None;
    }
    let property = |name| message::property(record.properties, name).unwrap_or_default();
    let topic = property(prop::REAL_TOPIC);
    let is_recalled =
        !waiting.rolls && timers.near.borrow().is_deleted(waiting.slot_ms, topic, property(prop::UNIQ_KEY));
    if is_recalled {
        timers.totals.count(Step::Recalled);
        timers.near.borrow_mut().finish(waiting.slot_ms, Some(topic));
        return None;
    }
    Some(times)
}

/// Builds the record that follows a due timer: a copy in the timer topic if it rolls or is held, or else the message in
/// its real topic.
fn due_copy<'a>(timers: &'a Timers, bytes: &'a [u8], waiting: &Waiting) -> Result<NewCopy<'a>, NotStored> {
    let shard = &timers.shard;
    let record = append::parse(bytes)?;
    let now = put::now(shard);
    let (to, edits) = if waiting.rolls {
        let precision_ms = timers.store().wheel.precision_ms();
        (To::Wait(names::WHEEL_TIMER_TOPIC, 0), rolled_edits(&record, now, precision_ms))
    } else if let Some(until_ms) = append::held_until(shard, &record) {
        (To::Wait(names::WHEEL_TIMER_TOPIC, 0), held_edits(until_ms, now, shard.config.borrow().timer_precision_ms))
    } else {
        (To::Real, delivered_edits(record.properties, waiting.write_ms + now.skew_ms, now.wall_ms))
    };
    let copy = NewCopy::new(timers.copies, CopyOf::Waiting(record, names::WHEEL_TIMER_TOPIC), to, edits)?;
    Ok(copy.linked(delivered::link_to(shard, &record)))
}
