//! What a store knows about time: where its steady time stands, and the steps of the wall clocks.
use super::eras::{Era, Eras};
use serde::{Deserialize, Serialize};

/// A smaller difference between two clocks is ignored.
pub(super) const STEP_MIN_MS: i64 = 20;
pub(super) const NS_PER_MS: i64 = 1_000_000;
/// How long before a crash a step may have happened that was not saved.
const UNSAVED_MS: i64 = 10_000;

/// The machine's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub boot_ns: i64,
    pub wall_ns: i64,
}

/// The end of the commit log at a start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    pub phy: u64,
    pub last_store_ms: i64,
    /// The steps that concern the records below this offset were saved.
    pub saved_phy: u64,
}

/// The steps of the clocks that wrote the commit log. A master passes them on to its slaves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogSteps {
    /// Identifies the steady time that the steps refer to. `None` on a slave whose master has not shared one.
    id: Option<u32>,
    pub(super) eras: Eras,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Timeline {
    boot_id: Option<String>,
    /// The steady time of that boot.
    origin_ns: i64,
    /// Steady time has been here.
    reached_ms: i64,
    is_master: bool,
    /// The steps of this machine's clock, which dates the files.
    pub(super) own: Eras,
    pub(super) log: LogSteps,
}

impl Timeline {
    /// Continues a saved timeline. Within one boot, the machine knows how much time has passed. Otherwise the wall
    /// clock is believed, unless it claims that time ran backward.
    pub(super) fn resume(saved: Option<Self>, boot_id: Option<String>, now: Sample, end: LogEnd) -> Self {
        let (own, log) = Default::default();
        let mut timeline =
            saved.unwrap_or(Timeline { boot_id: None, origin_ns: 0, reached_ms: 0, is_master: false, own, log });
        timeline.own.lower_to(end.phy);
        timeline.log.eras.lower_to(end.phy);
        let is_same_boot = boot_id.is_some() && timeline.boot_id == boot_id;
        if !is_same_boot || timeline.steady_ms(now.boot_ns) < timeline.reached_ms {
            timeline.boot_id = boot_id;
            timeline.origin_ns = now.wall_ns - now.boot_ns - timeline.own.skew_ms() * NS_PER_MS;
            timeline.catch_up(now, end);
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
        timeline
    }

    /// How far steady time is behind what the store has already seen.
    fn behind_ms(&self, now: Sample, end: LogEnd) -> Option<i64> {
        let last_ms = self.log.eras.steady_of(end.last_store_ms, end.phy.saturating_sub(1), || i64::MAX / 2);
        let behind_ms = last_ms.max(self.reached_ms) - self.steady_ms(now.boot_ns);
        // A damaged record can have any store time.
        (behind_ms >= STEP_MIN_MS && last_ms < i64::MAX / 2 / NS_PER_MS).then_some(behind_ms)
    }

    fn catch_up(&mut self, now: Sample, end: LogEnd) {
        self.origin_ns += self.behind_ms(now, end).unwrap_or(0) * NS_PER_MS;
        self.reached_ms = self.steady_ms(now.boot_ns);
        if let Some(skew_ms) = self.new_skew_ms(now) {
            self.own.push(Era { phy: end.phy, skew_ms, after_ms: self.reached_ms, noticed_ms: self.reached_ms });
        }
    }

    pub(super) fn take_role(&mut self, is_master: bool, now: Sample, end: LogEnd) {
        self.is_master = is_master;
        if is_master && self.log.id.is_none() {
            self.log.id = Some(fastrand::u32(..));
            self.catch_up(now, end);
        }
        self.continue_log(now, end.phy, self.behind_ms(now, end).is_some());
    }

    /// On a master, notes that its own clock writes the log from `phy` on.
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
        self.own.shift(lead_ms);
        self.log = steps;
    }

    /// Merges steps from the state log. The log ends at `phy`.
    pub(super) fn apply(&mut self, mut steps: LogSteps, now: Sample, phy: u64) {
        if steps.id == self.log.id {
            steps.eras.extend(&self.log.eras);
            self.log = steps;
            self.continue_log(now, phy, false);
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
        start(None, "first", at(0, wall_ms), LogEnd { phy: 0, last_store_ms: 0, saved_phy: 0 }, is_master)
    }

    fn age_ms(timeline: &Timeline, now: Sample, store_ms: i64, phy: u64) -> i64 {
        let now_ms = timeline.steady_ms(now.boot_ns);
        now_ms - timeline.log.eras.steady_of(store_ms, phy, || now_ms)
    }

    #[test]
    fn a_step_that_a_crash_left_unsaved_changes_no_age() {
        for error_ms in [HOUR, -HOUR] {
            let now = at(9000, T + 9000 + error_ms);
            let end = LogEnd { phy: 300, last_store_ms: T + 2000 + error_ms, saved_phy: 0 };
            let timeline = start(Some(fresh(T, true)), "first", now, end, true);
            assert_eq!(age_ms(&timeline, now, T + 1000, 100), 8000);
            assert_eq!(age_ms(&timeline, now, end.last_store_ms, 200), 7000);
        }
    }

    #[test]
    fn after_a_reboot_the_wall_clock_counts_unless_it_went_back() {
        let end = LogEnd { phy: 300, last_store_ms: T + 2000, saved_phy: 300 };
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
    fn a_promoted_slave_keeps_the_ages_whatever_the_two_clocks_did() {
        let (mut master, mut slave) = (fresh(T, true), fresh(T + 5 * HOUR, false));
        slave.follow(master.log.clone(), -5 * HOUR);
        master.observe(at(1500, T + 1500 - HOUR), 200, T + 1400);
        let now = at(9000, T + 9000 + 5 * HOUR);
        let end = LogEnd { phy: 300, last_store_ms: T + 2000 - HOUR, saved_phy: 300 };
        let mut promoted = start(Some(slave), "first", now, end, true);
        promoted.apply(master.log, now, 300);
        let records = [(T + 1000, 100), (end.last_store_ms, 200), (T + 9000 + 5 * HOUR, 300)];
        assert_eq!(records.map(|(store_ms, phy)| age_ms(&promoted, now, store_ms, phy)), [8000, 7000, 0]);
    }
}
