//! What a slave knows of timers. It has no wheel, only the timer queue and a copy of its master's progress and counts.
use super::{CHECK_FILE, Timers, checkpoint, is_in_use, path, queue_of};
use crate::delivery::carry::{Expiring, Mode, Tally};
use crate::delivery::system_queue;
use std::cell::Cell;
use uringmq_broker_rules::timer::slots::{Layout, MasterProgress};
use uringmq_broker_rules::timer::times::times_of;
use uringmq_proto::body::timer::TimerMetrics;
use uringmq_proto::record::{self, Found};
use uringmq_store::StoreError;
use uringmq_store::timer::timer_check::{self, TimerCheck};

#[derive(Default)]
pub(super) struct Copied {
    check: Cell<Option<TimerCheck>>,
    /// Whether `check` has yet to be written to `timercheck`.
    is_unsaved: Cell<bool>,
    /// The timer queue offset at which retention's search for pending timers resumes.
    searched_to: Cell<u64>,
}

impl Copied {
    /// The progress that the master has reported since this start, if any.
    pub(super) fn check(&self) -> Option<TimerCheck> {
        self.check.get()
    }
}

/// The master's last known progress, from memory or from `timercheck`.
async fn known_check(timers: &Timers) -> Result<TimerCheck, StoreError> {
    match timers.copied.check() {
        Some(check) => Ok(check),
        None => Ok(timer_check::read(&timers.shard.io, &path(&timers.shard, CHECK_FILE)).await?.unwrap_or_default()),
    }
}

pub(super) async fn master_progress(timers: &Timers) -> Result<MasterProgress, StoreError> {
    let check = known_check(timers).await?;
    Ok(MasterProgress { enqueued_to: check.master_queue_offset, done_ms: check.read_ms })
}

/// On a slave, saves the master's timer progress and pending counts, so that a promotion does not repeat the master's
/// deliveries. Does nothing if the timer service runs on this broker.
pub(crate) async fn copy(
    timers: &Timers,
    theirs: &TimerCheck,
    waiting: Option<TimerMetrics>,
) -> Result<(), StoreError> {
    if timers.store.get().is_some() {
        return Ok(());
    }
    copy_unsaved(timers, theirs).await?;
    save_copied(timers).await?;
    copy_counts(timers, waiting).await
}

/// Adopts and saves the master's counts of pending timers.
pub(crate) async fn copy_counts(timers: &Timers, waiting: Option<TimerMetrics>) -> Result<(), StoreError> {
    if let Some(waiting) = waiting.filter(|waiting| *waiting != timers.counts.table()) {
        checkpoint::save_counts(timers, &waiting).await?;
        timers.counts.load(waiting);
    }
    Ok(())
}

/// Adopts the master's timer progress in memory. `save_copied` persists it.
pub(crate) async fn copy_unsaved(timers: &Timers, theirs: &TimerCheck) -> Result<(), StoreError> {
    let before = known_check(timers).await?;
    let next = TimerCheck {
        read_ms: theirs.read_ms,
        master_queue_offset: theirs.master_queue_offset,
        version: theirs.version,
        ..before
    };
    if next != before {
        timers.copied.is_unsaved.set(true);
    }
    timers.copied.check.set(Some(next));
    Ok(())
}

pub(crate) async fn save_copied(timers: &Timers) -> Result<(), StoreError> {
    let copied = &timers.copied;
    let Some(check) = copied.check() else { return Ok(()) };
    if !copied.is_unsaved.get() {
        return Ok(());
    }
    copied.is_unsaved.set(false);
    let saved = timer_check::write(&timers.shard.io, &path(&timers.shard, CHECK_FILE), &check).await;
    saved.inspect_err(|_| copied.is_unsaved.set(true))
}

/// Counts the pending timers in the segment. A slave has no wheel, so it reads the records and compares them with its
/// master's progress. Unless the disk is full, it stops at the first pending timer, where the next call resumes.
pub(super) async fn count_pending(timers: &Timers, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    let shard = &timers.shard;
    if !is_in_use(shard) {
        return Ok(());
    }
    let layout = Layout::of(&shard.config());
    let master = master_progress(timers).await?;
    let key = queue_of(shard)?.1;
    let searched_to = &timers.copied.searched_to;
    loop {
        let (first, entries) = system_queue::step_below(shard, key, searched_to.get(), segment.end).await?;
        if entries.is_empty() {
            return Ok(());
        }
        for (offset, entry) in (first..).zip(entries) {
            if !entry.is_hole()
                && entry.phy >= shard.marks.min()
                && let Some(bytes) = shard.stored_record(entry.phy, entry.bytes).await?
                && let Ok(Found::Record(record)) = record::parse(&bytes, false)
                && let Ok(times) = times_of(&record, layout.precision_ms)
                && !master.has_delivered(layout, record.queue_offset, &times)
            {
                tally.left += 1;
                if segment.mode != Mode::Drop {
                    return Ok(());
                }
            }
            searched_to.set(offset + 1);
        }
    }
}
