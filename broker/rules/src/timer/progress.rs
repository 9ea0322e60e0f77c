//! The timer delivery progress that a master replicates through the state log, so that a new master repeats no
//! delivery. A timer is "finished" once it is delivered, rolled, recalled or skipped. Brokers may put the same timer in
//! different wheel slots, so the progress refers to a slot computed from the record alone (`own_slot`).
use super::slots::{LATE_MS, Layout, MasterProgress};
use super::times::{Times, times_of};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use uringmq_proto::record::Record;

/// How long the replicated `done_ms` keeps advancing after the last timer activity. It must exceed [`LATE_MS`]: a
/// replica that reads `timercheck` counts a timer as delivered only once the progress is that far past its store time.
const SETTLE_MS: i64 = LATE_MS + 5000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimerProgress {
    /// No record before this timer queue offset still awaits delivery.
    pub first_waiting: u64,
    /// The master has put all records before this timer queue offset on its wheel. Such a record is no longer pending
    /// if the slot computed from it (`own_slot`) is before `done_ms`.
    pub enqueued: u64,
    pub done_ms: i64,
    /// The master's `timerPrecisionMs`. With the master's roll window, `window_ms`, it lets a replica compute the same
    /// wheel slot for a record as the master.
    precision_ms: i64,
    window_ms: i64,
    /// The offset in the state log's queue from which a new master must read the lists of delivered timers. The other
    /// fields already cover the timers in earlier lists.
    pub lists_from: u64,
}

impl TimerProgress {
    /// Whether the master has enqueued the timer and finished its slot.
    pub fn covers(&self, record: &Record<'_>, times: &Times) -> bool {
        (record.queue_offset as u64) < self.enqueued && self.layout().own_slot(times).slot_ms < self.done_ms
    }

    /// Whether the timer needs no delivery.
    pub fn is_finished(&self, record: &Record<'_>) -> bool {
        (record.queue_offset as u64) < self.first_waiting
            || times_of(record, self.layout().precision_ms).is_ok_and(|times| self.covers(record, &times))
    }

    fn layout(&self) -> Layout {
        Layout { precision_ms: self.precision_ms.max(1), window_ms: self.window_ms }
    }

    fn with_layout(self, layout: Layout) -> Self {
        TimerProgress { precision_ms: layout.precision_ms, window_ms: layout.window_ms, ..self }
    }
}

/// The state of the timer service at one moment.
#[derive(Clone, Copy)]
pub struct Observation {
    pub enqueued_to: u64,
    pub read_ms: i64,
    /// The slot of the present time.
    pub current_slot_ms: i64,
    /// The last slot on the wheel.
    pub last_slot_ms: Option<i64>,
    /// The offset that the next list of delivered timers gets in the state log's queue.
    pub next_list: u64,
    /// See [`super::totals::Totals::work`].
    pub work: u64,
}

/// A snapshot of how far the timer queue has been put on the wheel. It becomes part of the replicated progress once all
/// slots up to `until_ms` are delivered.
#[derive(Clone, Copy)]
struct Sample {
    enqueued: u64,
    until_ms: i64,
    lists_from: u64,
    work: u64,
}

#[derive(Default)]
pub struct Sampler {
    /// The progress in the state log at this start, from the previous master or from this broker.
    inherited: Cell<Option<TimerProgress>>,
    current: Cell<Option<TimerProgress>>,
    /// The sum of the timer activity counters as of the progress in `current`. Used to detect
    /// idleness.
    covered_work: Cell<Option<u64>>,
    /// The wheel's read time when timer activity was last seen, that is, when `covered_work` last changed.
    worked_ms: Cell<i64>,
    /// The snapshot that will next advance the progress's `enqueued`. It waits for the delivery of the slot that was
    /// current when it was taken, because overdue timers were put into that slot.
    overdue: Cell<Option<Sample>>,
    /// The snapshot that will next advance the progress's `first_waiting`. It waits for the delivery of every slot that
    /// held timers when it was taken.
    all: Cell<Option<Sample>>,
}

impl Sampler {
    /// Adopts the progress from the state log. Call before [`Sampler::start`].
    pub fn inherit(&self, progress: TimerProgress) {
        self.inherited.set(Some(progress));
    }

    pub fn inherited(&self) -> Option<TimerProgress> {
        self.inherited.get()
    }

    /// The progress to replicate, or `None` before [`Sampler::start`].
    pub fn current(&self) -> Option<TimerProgress> {
        self.current.get()
    }

    /// Sets the progress to replicate until [`Sampler::advance`] updates it: the one from the state log, or else one
    /// derived from the `saved` one of `timercheck`.
    pub fn start(&self, saved: MasterProgress, next_list: u64, layout: Layout) {
        let derived = TimerProgress {
            enqueued: saved.enqueued_to.max(0) as u64,
            done_ms: saved.done_ms.saturating_sub(LATE_MS).max(0),
            lists_from: next_list,
            ..TimerProgress::default()
        };
        self.current.set(Some(self.inherited().unwrap_or(derived.with_layout(layout))));
    }

    /// Updates the progress to replicate. Takes snapshots of the enqueue offset, and applies each once the slots that
    /// it waits for are delivered. The progress does not change while the service is idle.
    pub fn advance(&self, seen: Observation, layout: Layout) {
        let Some(mut progress) = self.current.get() else { return };
        let read_ms = seen.read_ms;
        let now = Sample {
            enqueued: seen.enqueued_to,
            until_ms: read_ms.max(seen.current_slot_ms),
            lists_from: seen.next_list,
            work: seen.work,
        };
        // Once all slots that a sample waits for are delivered, returns it and puts `next` in its place.
        let renew = |sample: &Cell<Option<Sample>>, next: Sample| match sample.get() {
            Some(waiting) if read_ms <= waiting.until_ms => None,
            _ => sample.replace(Some(next)),
        };
        if let Some(done) = renew(&self.all, Sample { until_ms: seen.last_slot_ms.unwrap_or(i64::MIN), ..now }) {
            progress.first_waiting = done.enqueued;
        }
        if let Some(done) = renew(&self.overdue, now) {
            if self.covered_work.get() != Some(done.work) {
                self.covered_work.set(Some(done.work));
                self.worked_ms.set(read_ms);
            }
            let worked_ms = self.worked_ms.get();
            let was_recently_active = worked_ms == read_ms || progress.done_ms < worked_ms + SETTLE_MS;
            if done.enqueued > 0 && was_recently_active {
                progress = TimerProgress { enqueued: done.enqueued, done_ms: read_ms, ..progress }.with_layout(layout);
            }
            progress.lists_from = done.lists_from;
        }
        self.current.set(Some(progress));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timer::with_record;

    const LAYOUT: Layout = Layout { precision_ms: 1000, window_ms: 100_000 };

    #[test]
    fn a_timer_is_finished_before_the_first_waiting_one_or_in_a_finished_slot() {
        let progress = TimerProgress { first_waiting: 2, enqueued: 5, done_ms: 10_000, ..TimerProgress::default() };
        let progress = progress.with_layout(LAYOUT);
        for (offset, out_ms, want) in [(1, 50_000, true), (2, 9000, true), (4, 10_000, false), (5, 9000, false)] {
            let found =
                with_record(offset, 0, &format!("TIMER_OUT_MS={out_ms},"), |timer| progress.is_finished(&timer));
            assert_eq!(found, want, "{offset} {out_ms}");
        }
    }

    #[test]
    fn the_state_log_overrides_the_saved_progress() {
        let saved = MasterProgress { enqueued_to: 4, done_ms: 50_000 };
        let sampler = Sampler::default();
        sampler.start(saved, 3, LAYOUT);
        let derived = sampler.current().unwrap();
        assert_eq!((derived.enqueued, derived.done_ms, derived.lists_from), (4, 50_000 - LATE_MS, 3));
        let logged = TimerProgress { enqueued: 9, ..derived };
        sampler.inherit(logged);
        sampler.start(saved, 3, LAYOUT);
        assert_eq!(sampler.current(), Some(logged));
    }

    #[test]
    fn the_progress_follows_finished_slots_and_rests_when_idle() {
        let sampler = Sampler::default();
        sampler.start(MasterProgress { enqueued_to: 0, done_ms: 0 }, 0, LAYOUT);
        for (read_ms, want, why) in [
            (1000, (0, 0, 0), "the first samples"),
            (1000, (0, 0, 0), "the current slot may have overdue timers"),
            (2000, (0, 3, 2000), "that slot is finished"),
            (5000, (0, 3, 5000), "the last slot is not"),
            (6000, (3, 3, 6000), "now it is"),
            (17_000, (3, 3, 17_000), "the progress has settled"),
            (30_000, (3, 3, 17_000), "and rests"),
        ] {
            let last_slot_ms = (read_ms <= 5000).then_some(5000);
            let seen =
                Observation { enqueued_to: 3, read_ms, current_slot_ms: read_ms, last_slot_ms, next_list: 0, work: 3 };
            sampler.advance(seen, LAYOUT);
            let progress = sampler.current().unwrap();
            assert_eq!((progress.first_waiting, progress.enqueued, progress.done_ms), want, "{why}");
        }
    }
}
