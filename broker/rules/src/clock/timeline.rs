//! What a store knows about time: where its steady time stands, and the steps of the wall clocks.
//!
//! Steady time is the time since the machine's boot plus an origin. A reboot loses that origin, and
//! [`Timeline::anchor`] estimates a new one from the wall clock. There are two histories of [steps](super::eras): `own`
//! for this machine's clock, and `log` for the clocks of the masters that wrote the commit log. A master adds its steps
//! to both.
//!
//! The caller, [`super::Clock`], passes in all readings, so nothing here reads a clock.
use super::eras::{Era, Eras};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A smaller difference between two clocks is ignored.
pub(super) const STEP_MIN_MS: i64 = 20;
pub(super) const NS_PER_MS: i64 = 1_000_000;
/// How long before a crash a step may have happened that was not saved.
const UNSAVED_MS: i64 = 10_000;
const DOWNTIMES_MAX: usize = 64;
/// Stands for the present while steady time may be unknown, so that no reading lies in the future.
const FAR_FUTURE_MS: i64 = i64::MAX / 2;

/// The machine's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub boot_ns: i64,
    pub wall_ns: i64,
}

/// The end of the commit log at a start.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub phy: u64,
    pub last_store_ms: i64,
    /// When the checkpoint was last written. Unlike store times, it does not stay ahead after a broker without steady
    /// time saw a wrong clock.
    pub checkpoint_ms: i64,
    /// The steps that concern the records below this offset were saved.
    pub saved_phy: u64,
}

/// The steps of the clocks that wrote the commit log. A master passes them on to its slaves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSteps {
    /// Identifies the steady time that the steps refer to. `None` on a slave whose master has not shared one.
    id: Option<u32>,
    pub(super) eras: Eras,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// Counts the changes, to tell the newer of two saved copies.
    pub version: u64,
    /// The end of the log at a clean stop. If it has grown since, another program has run on the store.
    pub(super) stopped_phy: Option<u64>,
    boot_id: Option<String>,
    /// The steady time at which the boot `boot_id` began.
    origin_ns: i64,
    /// A steady time that is known to have passed. No start continues below it.
    reached_ms: i64,
    /// The last reboots in steady time, oldest first. Only the wall clock has measured them, and it may have been
    /// ahead, so they bring no message closer to its expiry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    downtimes: Vec<Range<i64>>,
    is_master: bool,
    /// The steps of this machine's clock, which dates the files.
    pub(super) own: Eras,
    pub(super) log: LogSteps,
}

impl Timeline {
    /// Continues a saved timeline. Within one boot, the machine knows how much time has passed.
    pub(super) fn resume(saved: Option<Self>, boot_id: Option<String>, now: Sample, end: LogEnd) -> Self {
        let mut timeline = saved.unwrap_or_default();
        timeline.version += 1;
        timeline.own.lower_to(end.phy);
        timeline.log.eras.lower_to(end.phy);
        let is_same_boot = boot_id.is_some() && timeline.boot_id == boot_id;
        if !is_same_boot || timeline.steady_ms(now.boot_ns) < timeline.reached_ms {
            timeline.boot_id = boot_id;
            timeline.anchor(now, end);
        } else if end.saved_phy < end.phy
            && let Some(skew_ms) = timeline.new_skew_ms(now)
        {
            // The newest records may be from before or after the step.
            let noticed_ms = timeline.steady_ms(now.boot_ns);
            let after_ms = noticed_ms.min(end.last_store_ms - skew_ms) - UNSAVED_MS;
            timeline.step(Era { phy: end.saved_phy, skew_ms, after_ms, noticed_ms });
            timeline.step(Era { phy: end.phy, skew_ms, after_ms: noticed_ms, noticed_ms });
        }
        timeline.observe(now, end.phy, timeline.steady_ms(now.boot_ns));
        let has_other_program_run = timeline.stopped_phy.take().is_some_and(|phy| phy < end.phy);
        if has_other_program_run {
            // That program wrote wall times wherever this one has steady times.
            let skew_ms = timeline.own.skew_ms();
            let mut eras = timeline.log.eras.clone();
            eras.shift(skew_ms);
            timeline.follow(LogSteps { id: None, eras }, skew_ms);
        }
        timeline
    }

    /// The steady time at which the log's last record was stored.
    fn last_record_ms(&self, end: LogEnd) -> i64 {
        self.log.eras.steady_of(end.last_store_ms, end.phy.saturating_sub(1), || FAR_FUTURE_MS)
    }

    /// Sets steady time after a reboot, by the shortest downtime that explains the wall clock. The reboot may have
    /// undone a step back, and time never runs backward.
    fn anchor(&mut self, now: Sample, end: LogEnd) {
        let is_new = self.reached_ms == 0;
        let checkpoint_ms = self.own.steady_of(end.checkpoint_ms, end.phy, || FAR_FUTURE_MS);
        let seen_ms = self.last_record_ms(end).min(checkpoint_ms).max(self.reached_ms);
        let skew_max_ms = now.wall_ns / NS_PER_MS - seen_ms;
        let possible = self.own.skew_ms()..skew_max_ms + STEP_MIN_MS;
        let skew_ms = self.own.skews_ms().filter(|skew_ms| possible.contains(skew_ms)).max().unwrap_or(skew_max_ms);
        self.origin_ns = now.wall_ns - now.boot_ns - skew_ms * NS_PER_MS;
        self.reached_ms = self.steady_ms(now.boot_ns);
        if !is_new && seen_ms < self.reached_ms {
            self.downtimes.drain(..self.downtimes.len().saturating_sub(DOWNTIMES_MAX - 1));
            self.downtimes.push(seen_ms..self.reached_ms);
        }
        if skew_ms != self.own.skew_ms() {
            self.own.push(Era { phy: end.phy, skew_ms, after_ms: self.reached_ms, noticed_ms: self.reached_ms });
        }
    }

    pub(super) fn take_role(&mut self, is_master: bool, now: Sample, end: LogEnd) {
        self.is_master = is_master;
        if is_master {
            self.log.id.get_or_insert_with(|| fastrand::u32(..));
        }
        let ahead_ms = self.last_record_ms(end).saturating_sub(self.steady_ms(now.boot_ns));
        let is_log_ahead = ahead_ms >= STEP_MIN_MS;
        if is_master && is_log_ahead {
            self.log.eras.record_overrun(ahead_ms);
        }
        self.continue_log(now, end.phy, is_log_ahead);
    }

    /// On a master, records that its own clock writes the log from `phy` on. That begins an era if the log has another
    /// skew, or if its last store time lies in the future.
    fn continue_log(&mut self, now: Sample, phy: u64, is_log_ahead: bool) {
        let skew_ms = self.own.skew_ms();
        if self.is_master && (is_log_ahead || skew_ms != self.log.eras.skew_ms()) {
            let noticed_ms = self.steady_ms(now.boot_ns);
            self.log.eras.push(Era { phy, skew_ms, after_ms: noticed_ms, noticed_ms });
        }
    }

    pub(super) fn steady_ms(&self, boot_ns: i64) -> i64 {
        (self.origin_ns + boot_ns) / NS_PER_MS
    }

    pub(super) fn downtime_since(&self, then_ms: i64) -> i64 {
        self.downtimes.iter().map(|down| (down.end - down.start.max(then_ms)).max(0)).sum()
    }

    /// How far before `now_ms` the last `age_ms` outside of downtimes begin.
    pub(super) fn with_downtime(&self, age_ms: i64, now_ms: i64) -> i64 {
        self.downtimes.iter().rev().fold(age_ms, |age_ms, down| {
            if now_ms - down.end < age_ms { age_ms.saturating_add(down.end - down.start) } else { age_ms }
        })
    }

    /// Wall time minus steady time, if the wall clock has stepped.
    pub(super) fn new_skew_ms(&self, now: Sample) -> Option<i64> {
        let skew_ms = (now.wall_ns - now.boot_ns - self.origin_ns + NS_PER_MS / 2).div_euclid(NS_PER_MS);
        ((skew_ms - self.own.skew_ms()).abs() >= STEP_MIN_MS).then_some(skew_ms)
    }

    /// Records a step, if there was one since the steady time `after_ms`. The log ends at `phy`.
    pub(super) fn observe(&mut self, now: Sample, phy: u64, after_ms: i64) {
        if let Some(skew_ms) = self.new_skew_ms(now) {
            self.step(Era { phy, skew_ms, after_ms, noticed_ms: self.steady_ms(now.boot_ns) });
        }
    }

    fn step(&mut self, era: Era) {
        if self.is_master {
            self.log.eras.push(era);
        } else if self.log.id.is_none() {
            // Nothing is known of the master's clock, so take the step for a correction toward it.
            self.log.eras.shift(self.own.skew_ms() - era.skew_ms);
        }
        self.own.push(era);
        self.reached_ms = era.noticed_ms;
    }

    /// Adopts the master's steps and its steady time, which is ahead by `lead_ms`.
    pub(super) fn follow(&mut self, steps: LogSteps, lead_ms: i64) {
        self.origin_ns += lead_ms * NS_PER_MS;
        self.reached_ms += lead_ms;
        for down in &mut self.downtimes {
            *down = down.start + lead_ms..down.end + lead_ms;
        }
        self.own.shift(lead_ms);
        self.log = steps;
    }

    /// Merges steps from the state log. The log ends at `phy`.
    pub(super) fn apply(&mut self, mut steps: LogSteps, now: Sample, phy: u64) {
        if steps.id == self.log.id {
            steps.eras.extend(&self.log.eras);
            self.log = steps;
            let is_log_ahead = false; // only a start checks that
            self.continue_log(now, phy, is_log_ahead);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    fn at(boot_ms: i64, wall_ms: i64) -> Sample {
        Sample { boot_ns: boot_ms * NS_PER_MS, wall_ns: wall_ms * NS_PER_MS }
    }

    fn start(saved: Option<Timeline>, boot_id: &str, now: Sample, end: LogEnd, is_master: bool) -> Timeline {
        let mut timeline = Timeline::resume(saved, Some(boot_id.into()), now, end);
        timeline.take_role(is_master, now, end);
        timeline
    }

    fn fresh(wall_ms: i64, is_master: bool) -> Timeline {
        start(
            None,
            "first",
            at(0, wall_ms),
            LogEnd { phy: 0, last_store_ms: 0, checkpoint_ms: 0, saved_phy: 0 },
            is_master,
        )
    }

    fn age_ms(timeline: &Timeline, now: Sample, store_ms: i64, phy: u64) -> i64 {
        let now_ms = timeline.steady_ms(now.boot_ns);
        now_ms - timeline.log.eras.steady_of(store_ms, phy, || now_ms)
    }

    #[test]
    fn a_step_that_a_crash_left_unsaved_changes_no_age() {
        for error_ms in [HOUR, -HOUR] {
            let now = at(9000, T + 9000 + error_ms);
            let end = LogEnd { phy: 300, last_store_ms: T + 2000 + error_ms, checkpoint_ms: T, saved_phy: 0 };
            let timeline = start(Some(fresh(T, true)), "first", now, end, true);
            assert_eq!(age_ms(&timeline, now, T + 1000, 100), 8000);
            assert_eq!(age_ms(&timeline, now, end.last_store_ms, 200), 7000);
        }
    }

    #[test]
    fn after_a_reboot_the_wall_clock_counts_unless_it_went_back() {
        let end = LogEnd { phy: 300, last_store_ms: T + 2000, checkpoint_ms: T + 2500, saved_phy: 300 };
        for saved in [None, Some(fresh(T, true))] {
            for (wall_ms, age) in [(T + HOUR, HOUR - 1000), (5, 1000)] {
                let now = at(5, wall_ms);
                let timeline = start(saved.clone(), "second", now, end, true);
                assert_eq!(age_ms(&timeline, now, T + 1000, 100), age);
                assert_eq!(age_ms(&timeline, at(12, 0), wall_ms, 300), 7);
            }
        }
    }

    #[test]
    fn reboots_do_not_count_toward_expiry() {
        let mut timeline = fresh(T, true);
        assert_eq!(timeline.downtimes, []);
        for (boot_id, stop_h, start_h) in [("second", 2, 100), ("third", 103, 110)] {
            let last_ms = T + stop_h * HOUR;
            let end = LogEnd { phy: 300, last_store_ms: last_ms, checkpoint_ms: last_ms, saved_phy: 300 };
            timeline = start(Some(timeline), boot_id, at(5, T + start_h * HOUR), end, true);
        }
        for lead_h in [0, -30] {
            timeline.follow(LogSteps::default(), lead_h * HOUR);
            let hour = |hours: i64| T + (lead_h + hours) * HOUR;
            assert_eq!([1, 50, 101, 110].map(|then| timeline.downtime_since(hour(then)) / HOUR), [105, 57, 7, 0]);
            assert_eq!([0, 1, 2, 5].map(|age| timeline.with_downtime(age * HOUR, hour(111)) / HOUR), [0, 1, 9, 110]);
        }
    }

    #[test]
    fn a_reboot_that_corrects_the_clock_is_no_downtime() {
        let mut timeline = fresh(T, true);
        timeline.observe(at(3000, T + 3000 - 240 * HOUR), 300, T + 2900);
        let end = LogEnd { phy: 300, last_store_ms: T + 2000, checkpoint_ms: T + 4000 - 240 * HOUR, saved_phy: 300 };
        let now = at(5, T + 60_000);
        assert_eq!(age_ms(&start(Some(timeline), "second", now, end, true), now, T + 1000, 100), 59_000);
    }

    #[test]
    fn store_times_that_an_earlier_release_left_ahead_age_nothing() {
        let end = LogEnd { phy: 300, last_store_ms: T + 240 * HOUR, checkpoint_ms: T + 2000, saved_phy: 300 };
        let timeline = start(None, "first", at(5, T + 9000), end, true);
        let records = [(T + 1000, 100), (end.last_store_ms, 200)];
        assert_eq!(records.map(|(store_ms, phy)| age_ms(&timeline, at(12, 0), store_ms, phy)), [8007, 7]);
        assert_eq!(timeline.log.eras.highest_from(0, T + 9007), end.last_store_ms);
    }

    #[test]
    fn steady_time_returns_to_wall_time_once_another_program_has_written() {
        let mut timeline = fresh(T, true);
        timeline.observe(at(3000, T + 3000 + HOUR), 200, T + 2900);
        timeline.stopped_phy = Some(300);
        let now = at(9000, T + 9000 + HOUR);
        for (phy, skew_ms) in [(300, HOUR), (400, 0)] {
            let end = LogEnd { phy, last_store_ms: T + 4000 + HOUR, checkpoint_ms: T + 5000 + HOUR, saved_phy: phy };
            let resumed = start(Some(timeline.clone()), "first", now, end, true);
            assert_eq!((resumed.own.skew_ms(), age_ms(&resumed, now, T + 1000, 100)), (skew_ms, 8000));
        }
    }

    #[test]
    fn a_promoted_slave_keeps_the_ages_whatever_the_two_clocks_did() {
        let (mut master, mut slave) = (fresh(T, true), fresh(T + 5 * HOUR, false));
        slave.follow(master.log.clone(), -5 * HOUR);
        master.observe(at(1500, T + 1500 - HOUR), 200, T + 1400);
        let now = at(9000, T + 9000 + 5 * HOUR);
        let end = LogEnd { phy: 300, last_store_ms: T + 2000 - HOUR, checkpoint_ms: T, saved_phy: 300 };
        let mut promoted = start(Some(slave), "first", now, end, true);
        promoted.apply(master.log, now, 300);
        let records = [(T + 1000, 100), (end.last_store_ms, 200), (T + 9000 + 5 * HOUR, 300)];
        assert_eq!(records.map(|(store_ms, phy)| age_ms(&promoted, now, store_ms, phy)), [8000, 7000, 0]);
    }
}
