//! Records at a clean shutdown how far delivery got within unfinished slots, so that the next start repeats no
//! delivery. `timercheck` records only whole slots.
use super::times::times_of;
use super::{Timers, carried};
use crate::control::table_file::{self, TableFile};
use crate::delivery::escape::{self, Item};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use uringmq_proto::fastjson;
use uringmq_proto::record::Record;
use uringmq_proto::store_files;
use uringmq_store::StoreError;
use uringmq_store::timer::timer_check::TimerCheck;

const FILE: &str = store_files::TIMER_STOPS.name();

/// How far timer delivery had got at one clean shutdown. A timer was delivered if its timer queue offset, slot and due
/// time all precede these fields.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stop {
    queue_offset: i64,
    /// The first slot that was not fully loaded.
    slot_ms: i64,
    /// The due time and send order of the first undelivered message.
    next: (i64, u64),
}

#[derive(Serialize, Deserialize)]
struct Saved {
    /// Identifies the `timercheck` that was saved together with `stops`. If that file has changed since, by a log
    /// truncation or by replication from a master, `stops` is ignored.
    check: [i64; 4],
    stops: Vec<Stop>,
}

#[derive(Default)]
pub(super) struct Stops {
    /// How far delivery had got at earlier shutdowns. There are several entries if the broker stopped again before it
    /// finished the slots left from the previous shutdown.
    earlier: RefCell<Vec<Stop>>,
    /// The due time and send order of the first message in the batch that is being delivered.
    pub unfinished: Cell<Option<(i64, u64)>>,
    file: TableFile,
}

fn identity(check: &TimerCheck) -> [i64; 4] {
    [check.read_ms, check.log_at, check.queue_offset, check.version.timestamp]
}

/// Whether a timer on the wheel was delivered before this start: by this broker, by the previous master, or by a slave
/// that acted for this broker.
pub(super) fn was_done(timers: &Timers, record: &Record<'_>, slot_ms: i64, due_ms: i64) -> bool {
    let covers = |stop: &Stop| {
        slot_ms < stop.slot_ms
            && record.queue_offset < stop.queue_offset
            && (due_ms, carried::order_of(record)) < stop.next
    };
    let times = || times_of(record, timers.store().wheel.precision_ms());
    timers.stops.earlier.borrow().iter().any(covers)
        || (timers.shard.logs_state() && times().is_ok_and(|times| timers.was_finished(record, &times)))
        || escape::was_done(timers.escape, &Item::Timer(record.queue_offset as u64))
}

pub(super) async fn load(timers: &Timers, check: &TimerCheck) -> Result<(), StoreError> {
    let parse = |text: &[u8]| fastjson::from_slice::<Saved>(text);
    let saved = table_file::load_if_readable(&timers.shard.io, &timers.shard.config(), FILE, parse).await?;
    if let Some(saved) = saved.filter(|saved| saved.check == identity(check)) {
        timers.stops.earlier.replace(saved.stops);
    }
    Ok(())
}

/// Saves how far delivery got within the partly delivered slots. Call at shutdown, after `check` is saved.
pub(super) async fn save(timers: &Timers, check: &TimerCheck) -> Result<(), StoreError> {
    let now_ms = timers.shard.steady_ms();
    let mut stops = timers.stops.earlier.borrow().clone();
    let next = [timers.stops.unfinished.get(), timers.near.borrow().next_in_order()].into_iter().flatten().min();
    let are_deliveries_durable = timers.copied_to.get() <= timers.shard.marks.durable().0;
    if are_deliveries_durable && let Some(next) = next {
        stops.push(Stop { queue_offset: check.queue_offset, slot_ms: timers.loaded_to(now_ms), next });
    }
    stops.retain(|stop| stop.slot_ms > check.read_ms);
    if !stops.is_empty() {
        timers.stops.file.mark_changed();
    }
    let text = async { Ok(fastjson::to_vec(&Saved { check: identity(check), stops })) };
    timers.stops.file.save(&timers.control, FILE, text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_3_is_read() {
        let text = br#"{"check":[1,2,3,4],"stops":[{"queueOffset":5,"slotMs":6,"next":[7,8]}]}"#;
        let Saved { check, stops } = fastjson::from_slice(text).unwrap();
        assert_eq!((check, stops[0].queue_offset, stops[0].slot_ms, stops[0].next), ([1, 2, 3, 4], 5, 6, (7, 8)));
    }
}
