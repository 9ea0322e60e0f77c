//! Steady time, on which every duration runs. It advances with the machine's monotonic clock, continues across
//! restarts, and is common to the replicas of a group. It equals wall time until a wall clock steps.
//!
//! Records and receipt handles hold wall time, because clients and the Apache broker read them. The clock remembers
//! each step with its log offset, and so can tell the steady time of such a reading.
//!
//! A *step* is a jump of the wall clock against the monotonic one. The *skew* is wall time minus steady time, so only a
//! step changes it. The [`Timeline`] holds the steps: any reader of the wall clock that notices one swaps in a new
//! timeline, and `broker/shard/src/clock_file.rs` saves it.
mod eras;
mod timeline;

pub use timeline::{LogEnd, LogSteps, Timeline};

use arc_swap::{ArcSwap, Guard};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use timeline::{STEP_MIN_MS, Sample};
use tracing::warn;
use uringmq_proto::types::PhyOffset;

fn read_ns(clock: libc::clockid_t) -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a valid `timespec` that outlives the call.
    let failed = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(failed, 0, "Linux has clock {clock}");
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// Unlike `Instant`, this includes the time in which the machine was suspended.
fn boot_ns() -> i64 {
    read_ns(libc::CLOCK_BOOTTIME)
}

fn sample() -> Sample {
    Sample { boot_ns: boot_ns(), wall_ns: read_ns(libc::CLOCK_REALTIME) }
}

/// The quickest of several samples, because a pause between the two readings looks like a step.
fn exact_sample() -> Sample {
    const SAMPLES: usize = 8;
    (0..SAMPLES).map(|_| sample()).min_by_key(|taken| boot_ns().abs_diff(taken.boot_ns)).expect("several samples")
}

/// Where a step would be recorded. It has its own cache line, because the writer updates it often.
#[repr(align(64))]
struct Position {
    /// The records below this log offset have their store times.
    phy: AtomicU64,
    /// The steady time of the last [`Clock::check`]. A step that is not yet known happened after it.
    checked_ms: AtomicI64,
}

/// Shared by all shards.
pub struct Clock {
    timeline: ArcSwap<Timeline>,
    position: Position,
}

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "runs on the main thread")]
    pub fn start(saved: Option<Timeline>, end: LogEnd, is_master: bool) -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let skew_ms = saved.as_ref().map_or(0, |saved| saved.own.skew_ms());
        let now = exact_sample();
        let mut timeline = Timeline::resume(saved, boot_id.map(|id| id.trim().into()), now, end);
        timeline.take_role(is_master, now, end);
        report_step(timeline.own.skew_ms() - skew_ms);
        let position = Position { phy: end.phy.into(), checked_ms: timeline.steady_ms(now.boot_ns).into() };
        Clock { timeline: ArcSwap::from_pointee(timeline), position }
    }

    /// Swaps in an edited timeline, and returns the former one. `edit` also gets the log offset at which a step
    /// belongs. It runs again if another thread has swapped first.
    fn change(&self, edit: impl Fn(&mut Timeline, u64)) -> Arc<Timeline> {
        self.timeline.rcu(|former| {
            let mut timeline = Timeline::clone(former);
            edit(&mut timeline, self.position.phy.load(Ordering::Relaxed));
            if timeline != **former {
                timeline.version += 1;
            }
            timeline
        })
    }

    /// Reads the clocks, and returns the timeline with any step that the reading shows.
    fn observe(&self) -> (Guard<Arc<Timeline>>, Sample) {
        let timeline = self.timeline.load();
        let now = sample();
        if timeline.new_skew_ms(now).is_none() {
            return (timeline, now);
        }
        let after_ms = self.position.checked_ms.load(Ordering::Relaxed);
        let former = self.change(|timeline, phy| timeline.observe(exact_sample(), phy, after_ms));
        let timeline = self.timeline.load();
        report_step(timeline.own.skew_ms() - former.own.skew_ms());
        (timeline, sample())
    }

    /// Looks for a step, and returns the timeline for saving. Frequent calls narrow down when a step happened.
    pub fn check(&self) -> Arc<Timeline> {
        let (timeline, now) = self.observe();
        self.position.checked_ms.store(timeline.steady_ms(now.boot_ns), Ordering::Relaxed);
        timeline.clone()
    }

    /// Tells the clock that the records below `phy` have their store times, so that a later step does not apply to
    /// them.
    pub fn stamped_to(&self, phy: u64) {
        self.position.phy.fetch_max(phy, Ordering::Relaxed);
    }

    /// Records that a clean stop has ended the log at `phy`.
    pub fn stop(&self, phy: PhyOffset) {
        self.change(|timeline, _| timeline.stopped_phy = Some(phy.0));
    }

    /// The store time for the next records. It goes back only at a recorded step.
    pub fn store_ms(&self) -> i64 {
        let (timeline, now) = self.observe();
        timeline.steady_ms(now.boot_ns) + timeline.own.skew_ms()
    }

    pub fn steady_ms(&self) -> i64 {
        self.timeline.load().steady_ms(boot_ns())
    }

    pub fn skew_ms(&self) -> i64 {
        self.observe().0.own.skew_ms()
    }

    /// The steady time of a reading of the wall clock that is in the record at `phy`.
    pub fn steady_of(&self, reading_ms: i64, phy: PhyOffset) -> i64 {
        // The writer has looked for a step before it stored any record.
        self.timeline.load().log.eras.steady_of(reading_ms, phy.0, || self.steady_ms())
    }

    /// The steady time of a past reading of the wall clock that is in no record, or in one at an unknown position.
    pub fn steady_of_reading(&self, reading_ms: i64) -> i64 {
        self.observe().0.log.eras.steady_of(reading_ms, u64::MAX, || self.steady_ms())
    }

    /// The steady time of a date that a user gave.
    pub fn steady_of_date(&self, date_ms: i64) -> i64 {
        self.observe().0.log.eras.steady_of_date(date_ms, self.steady_ms())
    }

    /// As [`Self::steady_of_date`], for a deletion: a date that the clock has shown twice means the first time.
    pub fn earliest_of_date(&self, date_ms: i64) -> i64 {
        self.observe().0.log.eras.earliest_of_date(date_ms)
    }

    /// The steady time at which a file was modified, which was before the log grew beyond `phy`.
    pub fn steady_of_file(&self, modified_ms: i64, phy: PhyOffset) -> i64 {
        self.observe().0.own.steady_of(modified_ms, phy.0, || self.steady_ms())
    }

    /// The part of the steady time since `then_ms` that fell into reboots, and does not count toward expiry.
    pub fn downtime_since(&self, then_ms: i64) -> i64 {
        self.timeline.load().downtime_since(then_ms)
    }

    /// Extends an age at which something expires by the reboots within it.
    pub fn with_downtime(&self, age_ms: i64) -> i64 {
        self.timeline.load().with_downtime(age_ms, self.steady_ms())
    }

    /// Every record with a store time below the result is older than `age_ms`.
    pub fn cutoff_ms(&self, age_ms: i64) -> i64 {
        self.observe().0.log.eras.lowest_since(self.steady_ms() - age_ms)
    }

    /// No record from `phy` on has a store time above the result.
    pub fn highest_store_ms(&self, phy: PhyOffset) -> i64 {
        self.observe().0.log.eras.highest_from(phy.0, self.steady_ms())
    }

    /// How far a store time can be below that of an earlier record.
    pub fn setback_ms(&self) -> i64 {
        self.timeline.load().log.eras.setback_ms()
    }

    pub fn steps(&self) -> LogSteps {
        self.observe().0.log.clone()
    }

    /// The steps for the state log, if there are any.
    pub fn steps_to_log(&self) -> Option<LogSteps> {
        self.has_stepped().then(|| self.steps())
    }

    pub fn has_stepped(&self) -> bool {
        self.observe().0.log.eras.has_steps()
    }

    /// Merges the steps in a record of the state log.
    pub fn apply(&self, steps: &LogSteps) {
        self.change(|timeline, phy| timeline.apply(steps.clone(), sample(), phy));
    }

    /// Adopts the master's steps and its steady time, which was `master_ms` at some moment of this slave's `during`.
    /// Only this makes steady time jump, usually when a slave first joins.
    pub fn follow(&self, steps: &LogSteps, master_ms: i64, during: RangeInclusive<i64>) {
        let agrees = (during.start() - STEP_MIN_MS..=during.end() + STEP_MIN_MS).contains(&master_ms);
        // A slave that is slightly behind cuts no wait short when it takes over.
        let lead_ms = if agrees { 0 } else { master_ms - during.end() };
        self.change(|timeline, _| timeline.follow(steps.clone(), lead_ms));
        self.check();
    }
}

fn report_step(step_ms: i64) {
    if step_ms != 0 {
        warn!(step_ms, "the wall clock stepped; store times and delivery dates follow it, durations do not");
    }
}
