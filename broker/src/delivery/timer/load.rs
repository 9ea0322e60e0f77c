//! Loads the slots that are nearly due into memory (`Timers::near`), as one task on shard 0. A slot's timers are a
//! chain of *units* in the timer log, newest first. This reads the chain, and then the records, which determine the
//! delivery order. A unit that `deletes` is a recall, which cancels a timer of its slot.
use super::{RETRY_MS, Timers, log_failure, log_skip, sleep, sleep_or};
use futures_util::future::join_all;
use std::time::Duration;
use tracing::error;
use uringmq_broker_rules::timer::carried;
use uringmq_broker_rules::timer::near::{LEAD_MS, LEAD_MS_MAX, NEAR_MAX, Waiting};
use uringmq_broker_rules::timer::times::times_of;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found};
use uringmq_runtime::until_tick;
use uringmq_store::timer::timer_log::{Unit, Window};
use uringmq_store::timer::timer_wheel::Slot;

/// The assumed minimum loading rate, in messages per ms. It determines how early a large slot starts loading.
const LOAD_RATE_PER_MS: i64 = 10;
/// The number of records read per batch.
const READS: usize = 64;
const IDLE_MS: i64 = 500;
/// How often an overdue slot checks whether deliveries have made room in memory for more of its timers.
const ROOM_CHECK_MS: i64 = 10;

pub(crate) async fn run(timers: &Timers) {
    while !timers.shard.stopping.is_closed() {
        // The slots are not final during the replay at startup, or while dates are moved after a clock step.
        let is_paused = timers.cursor.is_replaying() || timers.carried.misplaced_to().is_some();
        let due = if is_paused { None } else { next(timers) };
        match due {
            Some((slot_ms, slot)) => load(timers, slot_ms, slot).await,
            None => sleep_or(&timers.shard, until_tick(Duration::from_millis(IDLE_MS as u64)), &timers.slot).await,
        }
    }
}

/// The earliest unloaded slot that should start loading now, with its time.
fn next(timers: &Timers) -> Option<(i64, Slot)> {
    let wheel = &timers.store().wheel;
    let near = timers.near.borrow();
    let now_ms = timers.shard.steady_ms();
    let mut from = 0;
    loop {
        let (slot_ms, slot) = wheel.next_from(from)?;
        if slot_ms > now_ms + LEAD_MS_MAX {
            return None;
        }
        let lead_ms = LEAD_MS_MAX.min(LEAD_MS + IDLE_MS + i64::from(slot.num.max(0)) / LOAD_RATE_PER_MS);
        if slot_ms <= now_ms + lead_ms && !near.has(slot_ms) {
            return Some((slot_ms, slot));
        }
        from = slot_ms + wheel.precision_ms();
    }
}

async fn load(timers: &Timers, slot_ms: i64, slot: Slot) {
    let shard = &timers.shard;
    assert!(!timers.near.borrow().has(slot_ms), "a timer slot is loaded only once");
    timers.near.borrow_mut().begin(slot_ms, true);
    let mut chain = Chain { window: Window::default(), next: Some(slot.last) };
    let mut knows_recalls = false;
    loop {
        let units = chain.take(timers, slot_ms).await;
        let reads = read_all(timers, &units).await;
        if !knows_recalls && reads.iter().flatten().any(|bytes| is_copy(bytes)) {
            load_recalls(timers, slot_ms, chain.next).await;
            knows_recalls = true;
        }
        // Shutdown interrupts failing reads, so their results may be incomplete. The slot stays marked as loading, and
        // is not saved as finished.
        if shard.stopping.is_closed() {
            return;
        }
        if units.is_empty() {
            break;
        }
        for (unit, bytes) in units.iter().zip(reads) {
            match bytes {
                _ if timers.is_replaced(unit.phy) => {}
                Some(bytes) => add(timers, slot_ms, unit, bytes),
                None => log_skip(timers, unit.phy, "record is missing or corrupt"),
            }
        }
        timers.due.set();
        let passed = slot_ms + timers.store().wheel.precision_ms() <= shard.steady_ms();
        // After a clock step, deliveries resume only when this slot is loaded and copied.
        while passed
            && timers.near.borrow().count() > NEAR_MAX
            && timers.carried.misplaced_to().is_none()
            && !shard.stopping.is_closed()
        {
            sleep(shard, ROOM_CHECK_MS).await;
        }
    }
    assert!(timers.near.borrow().is_loading(slot_ms), "a timer slot cannot finish while it loads");
    timers.near.borrow_mut().loaded(slot_ms);
    timers.due.set();
}

/// Whether the record replaces a timer that retention or a clock step has copied.
fn is_copy(bytes: &[u8]) -> bool {
    matches!(record::parse(bytes, false), Ok(Found::Record(record)) if carried::source_of(&record).is_some())
}

/// Loads the recalls among a slot's unread timer log units ahead of the messages. Units are read newest first, so a
/// recall normally comes before its message. But a message copied out of an expiring segment can be newer than its
/// recall, and a large slot is delivered while it loads, so the recall could come too late.
async fn load_recalls(timers: &Timers, slot_ms: i64, next: Option<u64>) {
    let mut chain = Chain { window: Window::default(), next };
    loop {
        let units = chain.take(timers, slot_ms).await;
        if units.is_empty() {
            return;
        }
        for unit in units.iter().filter(|unit| unit.deletes() && !unit.rolls()) {
            if let Some(bytes) = read(timers, unit).await {
                add(timers, slot_ms, unit, bytes);
            }
        }
    }
}

async fn read_all(timers: &Timers, units: &[Unit]) -> Vec<Option<Vec<u8>>> {
    let reads = timers.shard.stored_records(units.iter().map(|unit| (unit.phy, unit.bytes))).await;
    match reads.into_iter().collect() {
        Ok(all) => all,
        Err(_) => join_all(units.iter().map(|unit| read(timers, unit))).await,
    }
}

/// Reads a unit's commit log record, and retries I/O errors until shutdown begins. Returns `None` then, or if the
/// record is missing or corrupt.
async fn read(timers: &Timers, unit: &Unit) -> Option<Vec<u8>> {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        match shard.stored_record(unit.phy, unit.bytes).await {
            Ok(bytes) => return bytes,
            Err(e) => log_failure(timers, &e, "failed to read a timer message"),
        }
        sleep(shard, RETRY_MS).await;
    }
    None
}

fn add(timers: &Timers, slot_ms: i64, unit: &Unit, bytes: Vec<u8>) {
    let Ok(Found::Record(record)) = record::parse(&bytes, false) else {
        return log_skip(timers, unit.phy, "entry does not point to a record");
    };
    let times = match times_of(&record, timers.store().wheel.precision_ms()) {
        Ok(times) => times,
        Err(why) => return log_skip(timers, unit.phy, why),
    };
    let mut near = timers.near.borrow_mut();
    // A recall that rolls has not reached its timer's slot yet, so it cancels nothing here, and rolls like a timer.
    if unit.deletes() && !unit.rolls() {
        if let Some(key) = message::property(record.properties, prop::TIMER_DEL_UNIQKEY) {
            near.delete(slot_ms, key);
        }
        return;
    }
    // A timer that rolls is due beyond the wheel's reach. It is stored again at the start of this earlier slot.
    let due_ms = if unit.rolls() { slot_ms } else { times.due_ms };
    let order = carried::order_of(&record);
    let waiting = Waiting {
        slot_ms,
        bytes: unit.bytes,
        write_ms: unit.write_ms,
        rolls: unit.rolls(),
        record: Some(bytes.into()),
    };
    near.add(due_ms, order, unit.phy, waiting);
}

/// A cursor over a slot's linked list of timer log units.
struct Chain<F: uringmq_store::io::File> {
    window: Window<F>,
    next: Option<u64>,
}

impl<F: uringmq_store::io::File> Chain<F>
where
    uringmq_broker_shard::Io: uringmq_store::io::Io<File = F>,
{
    /// Reads the next batch of units, newest first. Returns an empty list at the end of the chain. Retries I/O errors
    /// until shutdown begins.
    async fn take(&mut self, timers: &Timers, slot_ms: i64) -> Vec<Unit> {
        let log = &timers.store().log;
        let precision_ms = timers.store().wheel.precision_ms();
        // A stored unit's time can be in the middle of its slot: a writer that did not round half of an odd
        // `timerRollWindowSlot` has left such units.
        let is_in_slot = |unit: &Unit| (slot_ms..slot_ms + precision_ms).contains(&unit.slot_ms());
        let mut units = Vec::with_capacity(READS);
        // Stop at a deleted timer log file: the commit log records of its units are deleted too.
        while let Some(at) = self.next.filter(|at| *at >= log.first())
            && units.len() < READS
            && !timers.shard.stopping.is_closed()
        {
            match log.unit(at, &mut self.window).await {
                // Retention has copied or deleted this timer. It works in log order, so the older units can be ignored
                // too.
                Ok(Some(unit)) if timers.is_replaced(unit.phy) => self.next = None,
                // A valid unit belongs to this slot and links backward.
                Ok(Some(unit)) if is_in_slot(&unit) && unit.prev.is_none_or(|prev| prev < at) => {
                    units.push(unit);
                    self.next = unit.prev;
                }
                Ok(_) => {
                    error!(at, slot_ms, "timer log entry is missing; skipping the slot's remaining messages");
                    self.next = None;
                }
                Err(e) => {
                    log_failure(timers, &e, "failed to read the timer log");
                    sleep(&timers.shard, RETRY_MS).await;
                }
            }
        }
        units
    }
}
