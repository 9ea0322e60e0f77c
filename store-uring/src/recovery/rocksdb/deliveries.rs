//! The rules for Apache's engines that hold messages back: popped messages, timers and transactions.
use super::database::Database;
use super::if_present;
use crate::timer::timer_check::TimerCheck;
use chrono::DateTime;
use std::path::Path;
use std::{fs, io};
use uringmq_proto::{names, store_files};

/// The default of `timerRocksDBPrecisionMs`.
const TIMER_STEP_MS: i64 = 1000;

/// `popConsumerKVServiceEnable`: each message in flight has a key.
pub(super) fn pops(_: &Path, database: &Database) -> io::Result<Option<String>> {
    let mut count = 0_u64;
    database.visit("popState", |_, _| count += 1)?;
    Ok((count > 0).then(|| {
        format!(
            "popped messages in flight: {count}. Start the Apache broker with popConsumerKVServiceInit=true and \
             popConsumerKVServiceEnable=false, run `mqadmin exportPopRecord -n NAMESRV -b BROKER`, and stop it"
        )
    }))
}

/// `timerRocksDBEnable`: the engine takes messages from the timer queue in place of the wheel. So the wheel must have
/// passed them, or it would deliver them again, and then the engine must have delivered them all.
pub(super) fn timers(root: &Path, database: &Database) -> io::Result<Option<String>> {
    const FAMILY: &str = "timer";
    const SCANNED_TO: &[u8] = b"sys_topic_scan_offset_checkpoint";
    const LAST_STEP: &[u8] = b"timeline_checkpoint";
    const REMEDY: &str =
        "Start the Apache broker with timerRocksDBEnable=true, timerRocksDBStopScan=true and timerStopEnqueue=false";
    let mut engine = TimerEngine::default();
    database.visit(FAMILY, |key, value| match key {
        SCANNED_TO => engine.scanned_to = leading_number(value),
        LAST_STEP => engine.last_step_ms = leading_number(value),
        _ => engine.last_due_ms = engine.last_due_ms.max(leading_number(key)),
    })?;
    let saved = if_present(fs::read(store_files::TIMER_CHECK.path(root)))?;
    let wheel = TimerCheck::decode(&saved.unwrap_or_default());
    if let Some(due_ms) = engine.waits_until_ms(wheel.read_ms) {
        let due = DateTime::from_timestamp_millis(due_ms.saturating_add(TIMER_STEP_MS)).unwrap_or_default();
        let due = due.format("%F %T UTC");
        return Ok(Some(format!("timer messages are waiting. {REMEDY}, and stop it after {due}")));
    }
    let taken = engine.scanned_to.unwrap_or(0).saturating_sub(wheel.queue_offset);
    Ok((taken > 0).then(|| format!("timer messages that would be delivered again: {taken}. {REMEDY}, and stop it")))
}

#[derive(Default)]
struct TimerEngine {
    /// The next offset of the timer queue that the engine would take.
    scanned_to: Option<i64>,
    /// The start of the last step in which it delivered a timer.
    last_step_ms: Option<i64>,
    /// The latest due time among its keys. A key outlives its delivery.
    last_due_ms: Option<i64>,
}

impl TimerEngine {
    /// The due time of the last timer, unless that is delivered. The broker ran until `stopped_ms` at least, which
    /// bounds the last step if steps are shorter than the default.
    fn waits_until_ms(&self, stopped_ms: i64) -> Option<i64> {
        let due_ms = self.last_due_ms?;
        let Some(step_ms) = self.last_step_ms else { return Some(due_ms) };
        let is_delivered = due_ms <= step_ms || due_ms < step_ms.saturating_add(TIMER_STEP_MS).min(stopped_ms);
        (!is_delivered).then_some(due_ms)
    }
}

fn leading_number(bytes: &[u8]) -> Option<i64> {
    bytes.first_chunk().copied().map(i64::from_be_bytes)
}

/// `transRocksDBEnable`: each open transaction has a key. Its half message is in a topic that UringMQ does not check.
pub(super) fn transactions(root: &Path, database: &Database) -> io::Result<Option<String>> {
    const PROGRESS: &[u8] = b"lastOffsetPy";
    const REMEDY: &str =
        "Start the Apache broker with transRocksDBEnable=true and transWriteOriginTransHalfEnable=true";
    let mut count = 0_u64;
    database.visit("trans", |key, _| count += u64::from(key != PROGRESS))?;
    if count > 0 {
        return Ok(Some(format!(
            "open transactions: {count}. {REMEDY}, and stop it when their producers have ended them"
        )));
    }
    // The engine buffers its writes, and recovers them from the commit log. Only UringMQ leaves a second marker.
    let markers = Vec::from_iter(store_files::ABORT.copies(root).iter().map(|marker| marker.exists()));
    let was_used = store_files::QUEUES.path(root).join(names::ROCKSDB_TRANS_HALF_TOPIC).exists();
    Ok((was_used && markers == [true, false]).then(|| {
        format!("transactions may be open, because the Apache broker did not stop cleanly. {REMEDY}, and stop it")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_waits_until_its_step_is_done() {
        for (last_due_ms, last_step_ms, stopped_ms, is_waiting, why) in [
            (None, None, 9000, false, "the engine was never used"),
            (None, Some(5000), 9000, false, "the delivered keys are deleted"),
            (Some(5000), None, 9000, true, "overdue, but no step has delivered anything"),
            (Some(5000), Some(5000), 0, false, "the last step began with it"),
            (Some(5900), Some(5000), 9000, false, "within the last step"),
            (Some(5900), Some(5000), 5200, true, "the last step may have been shorter"),
            (Some(6000), Some(5000), 9000, true, "in the next step"),
        ] {
            let engine = TimerEngine { scanned_to: None, last_step_ms, last_due_ms };
            assert_eq!(engine.waits_until_ms(stopped_ms).is_some(), is_waiting, "{why}");
        }
    }
}
