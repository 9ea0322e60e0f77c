//! Retention policy. Decides which closed segments may be deleted (by age at the configured hours, by log size, by disk
//! usage or by force) and when writes must be rejected, and estimates when the disk will be full. The limits given in
//! bytes are UringMQ additions.
use crate::io::Space;
use std::collections::VecDeque;
use uringmq_proto::types::PhyOffset;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// `fileReservedTime` in ms.
    pub reserved_ms: i64,
    /// `deleteWhen`: hours of the local day.
    pub hours: Vec<u8>,
    /// `diskMaxUsedSpaceRatio`, `diskSpaceCleanForciblyRatio`, `diskSpaceWarningLevelRatio`, clamped, in per cent.
    pub max_used_percent: u8,
    pub force_percent: u8,
    pub full_percent: u8,
    /// `diskRefuseEarlyRatio`: the disk usage, in percent, above which writes to `diskRefuseEarlyTopics` are rejected.
    pub early_percent: u8,
    /// `diskCleanForciblyFreeBytes` and `diskFullFreeBytes`: the free space below which segments are force-deleted and
    /// writes are rejected, respectively. 0 disables a threshold.
    pub force_free_bytes: u64,
    pub full_free_bytes: u64,
    /// `commitLogBytesMax`: the log size above which the oldest segments are deleted. 0 means no limit.
    pub log_bytes_max: u64,
    pub force_enabled: bool,
    /// `deleteFileBatchMax`: the maximum number of segments deleted in one pass.
    pub files_max: usize,
}

/// The inputs to a retention decision.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// Start and mtime (ms) of closed segments, oldest first.
    pub closed: &'a [(PhyOffset, i64)],
    pub segment_bytes: u64,
    pub now_ms: i64,
    pub local_hour: u8,
    /// Total and free space of the log's disk. With several disks, the least full one ([`Policy::roomiest`]).
    pub space: Space,
    /// Whether creating a segment failed for lack of space. With forced deletion enabled, the oldest segment is then
    /// deleted.
    pub no_space: bool,
    /// Whether an operator requested deletion with `DELETE_EXPIRED_COMMITLOG`.
    pub manual: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Decision {
    /// How many of the oldest closed segments to remove now.
    pub remove: usize,
    /// Whether the deletion is forced by low disk space, in which case another pass may be needed immediately.
    pub forced: bool,
    /// Whether the disk is full. Writes must be rejected until usage falls, unless `forced` is set, since that deletion
    /// may free enough space.
    pub over: bool,
    /// Whether to reject writes to the topics in `diskRefuseEarlyTopics`.
    pub early: bool,
}

/// The thresholds that a disk must meet to count as having enough free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceLimits {
    pub used_percent_max: u8,
    pub free_bytes_min: u64,
}

impl SpaceLimits {
    pub const ANY: SpaceLimits = SpaceLimits { used_percent_max: 100, free_bytes_min: 0 };

    pub fn is_in(&self, space: Space) -> bool {
        space.used_percent() <= self.used_percent_max && space.free_bytes >= self.free_bytes_min
    }
}

impl Policy {
    /// Returns the thresholds within which a disk triggers neither forced deletion nor rejection of writes.
    pub fn space_limits(&self) -> SpaceLimits {
        SpaceLimits {
            used_percent_max: self.force_percent.min(self.full_percent),
            free_bytes_min: self.force_free_bytes.max(self.full_free_bytes),
        }
    }

    fn is_full(&self, space: Space) -> bool {
        space.used_percent() > self.full_percent || space.free_bytes < self.full_free_bytes
    }

    /// Returns the least full of the log's writable disks. Retention uses it, so a limit applies only once all disks
    /// have reached it.
    pub fn roomiest(&self, disks: impl IntoIterator<Item = Space>) -> Option<Space> {
        disks
            .into_iter()
            .min_by_key(|space| (self.is_full(*space), !self.space_limits().is_in(*space), space.used_percent()))
    }

    /// Returns the disk usage, in bytes, above which writes are rejected.
    pub fn full_at(&self, space: Space) -> u64 {
        let by_ratio = (space.total_bytes as u128 * self.full_percent as u128 / 100) as u64;
        by_ratio.min(space.total_bytes.saturating_sub(self.full_free_bytes))
    }
}

impl Space {
    /// Returns the disk usage as a percentage, rounded up.
    pub fn used_percent(&self) -> u8 {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        (used as u128 * 100).div_ceil(self.total_bytes.max(1) as u128).min(100) as u8
    }
}

/// Decides how many segments to delete and whether to reject writes.
///
/// Expired segments are deleted at the configured hours, when usage exceeds `max_used_percent`, or on request. With
/// `force_enabled`, unexpired segments are deleted too when the disk is over `force_percent`, full or out of space.
/// Segments in excess of `log_bytes_max` are always deleted. Deletion goes oldest first and never skips a segment.
pub fn decide(policy: &Policy, now: &Situation<'_>) -> Decision {
    let used = now.space.used_percent();
    let free = now.space.free_bytes;
    let full = policy.is_full(now.space);
    let short = full || now.no_space || used > policy.force_percent || free < policy.force_free_bytes;
    let force = policy.force_enabled && short;
    let due = force || now.manual || used > policy.max_used_percent || policy.hours.contains(&now.local_hour);
    let expired = |modified_ms: i64| now.now_ms >= modified_ms.saturating_add(policy.reserved_ms);
    let by_age = now.closed.iter().take_while(|(_, modified_ms)| due && (force || expired(*modified_ms))).count();
    // If a segment could not be created although no threshold is exceeded, deleting one segment is enough.
    let lacks_one = now.no_space && used <= policy.force_percent && free >= policy.force_free_bytes && !full;
    let by_age = if lacks_one { by_age.min(1) } else { by_age };
    let remove = by_age.max(beyond_size(policy, now)).min(policy.files_max);
    let forced = force && remove > 0;
    Decision { remove, forced, over: full, early: full || used > policy.early_percent }
}

/// Returns how many closed segments must be deleted to meet `log_bytes_max`. The active segment counts toward the
/// limit.
fn beyond_size(policy: &Policy, now: &Situation<'_>) -> usize {
    if policy.log_bytes_max == 0 {
        return 0;
    }
    let stay = (policy.log_bytes_max / now.segment_bytes.max(1)).saturating_sub(1);
    now.closed.len().saturating_sub(usize::try_from(stay).unwrap_or(usize::MAX))
}

/// Estimates how fast the disk is filling, from usage samples of the last hour.
#[derive(Debug, Default)]
pub struct FillRate {
    /// Pairs of timestamp (ms) and used bytes, oldest first.
    samples: VecDeque<(i64, u64)>,
}

/// Samples older than this are discarded.
const WINDOW_MS: i64 = 3_600_000;
/// No estimate is given until the samples span at least this long.
const SPAN_MIN_MS: i64 = 300_000;
const SAMPLES_MAX: usize = 512;

impl FillRate {
    pub fn sample(&mut self, now_ms: i64, used_bytes: u64) {
        if self.samples.back().is_some_and(|(last, _)| now_ms < *last) {
            self.samples.clear(); // the clock was set back
        }
        let apart = WINDOW_MS / SAMPLES_MAX as i64;
        match self.samples.len().checked_sub(2).map(|before| self.samples[before].0) {
            Some(before) if now_ms - before < apart => {
                self.samples.pop_back(); // Replace the newest sample, to bound the number of samples.
            }
            _ => {}
        }
        self.samples.push_back((now_ms, used_bytes));
        while self.samples.front().is_some_and(|(at, _)| now_ms - at > WINDOW_MS) {
            self.samples.pop_front();
        }
    }

    /// Returns the hours until usage reaches `limit_bytes` at the current rate, or `None` if usage is not growing or
    /// the samples span too little time.
    pub fn hours_to(&self, limit_bytes: u64) -> Option<f64> {
        let ((from_ms, from), (to_ms, to)) = (*self.samples.front()?, *self.samples.back()?);
        let span_ms = to_ms - from_ms;
        let grown = to.checked_sub(from)?;
        if span_ms < SPAN_MIN_MS || grown == 0 {
            return None;
        }
        let left = limit_bytes.saturating_sub(to) as f64;
        Some(left / (grown as f64 / (span_ms as f64 / 3_600_000.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const NOW_MS: i64 = 1_000 * HOUR_MS;

    fn policy() -> Policy {
        Policy {
            reserved_ms: 72 * HOUR_MS,
            hours: vec![4, 23],
            max_used_percent: 75,
            force_percent: 85,
            full_percent: 90,
            early_percent: 80,
            force_free_bytes: 0,
            full_free_bytes: 0,
            log_bytes_max: 0,
            force_enabled: true,
            files_max: 10,
        }
    }

    #[test]
    fn blocks_reserved_for_root_are_neither_used_nor_free() {
        let space = Space::of_blocks(4096, 1000, 500, 100);
        assert_eq!(space, Space { total_bytes: 600 * 4096, free_bytes: 100 * 4096 });
        assert_eq!(space.used_percent(), 84, "500 of 600, rounded up");
        assert_eq!(Space::of_blocks(4096, 1000, 450, 400).used_percent(), 58);
        assert_eq!(Space::of_blocks(4096, 1000, 1000, 800).used_percent(), 0);
        assert_eq!(Space::of_blocks(4096, 1000, 200, 0).used_percent(), 100);
    }

    /// Closed segments of these ages in hours.
    fn closed(ages: &[i64]) -> Vec<(PhyOffset, i64)> {
        ages.iter().enumerate().map(|(index, age)| (PhyOffset(index as u64 * 4096), NOW_MS - age * HOUR_MS)).collect()
    }

    fn situation<'a>(closed: &'a [(PhyOffset, i64)], hour: u8, used: u8) -> Situation<'a> {
        let space = Space { total_bytes: 1000, free_bytes: 1000 - used as u64 * 10 };
        Situation {
            closed,
            segment_bytes: 4096,
            now_ms: NOW_MS,
            local_hour: hour,
            space,
            no_space: false,
            manual: false,
        }
    }

    fn removed(policy: &Policy, ages: &[i64], hour: u8, used: u8, manual: bool) -> (usize, bool) {
        let closed = closed(ages);
        let decision = decide(policy, &Situation { manual, ..situation(&closed, hour, used) });
        (decision.remove, decision.over && !decision.forced)
    }

    #[test]
    fn expired_segments_are_deleted_only_at_the_configured_hours() {
        assert_eq!(removed(&policy(), &[100, 72, 71], 4, 10, false), (2, false));
        assert_eq!(removed(&policy(), &[100, 72, 71], 23, 10, false), (2, false));
        assert_eq!(removed(&policy(), &[100, 72, 71], 5, 10, false), (0, false));
    }

    #[test]
    fn deletion_stops_at_the_first_unexpired_segment() {
        assert_eq!(removed(&policy(), &[100, 1, 100], 4, 10, false), (1, false));
        assert_eq!(removed(&policy(), &[1, 100], 4, 10, false), (0, false));
    }

    #[test]
    fn high_disk_usage_or_a_request_deletes_at_any_hour() {
        assert_eq!(removed(&policy(), &[100, 1], 5, 75, false), (0, false));
        assert_eq!(removed(&policy(), &[100, 1], 5, 76, false), (1, false));
        assert_eq!(removed(&policy(), &[100, 1], 5, 10, true), (1, false));
    }

    #[test]
    fn forced_deletion_removes_unexpired_segments_unless_disabled() {
        assert_eq!(removed(&policy(), &[3, 2, 1], 5, 85, false), (0, false));
        assert_eq!(removed(&policy(), &[3, 2, 1], 5, 86, false), (3, false));
        assert_eq!(removed(&policy(), &[3, 2, 1], 5, 91, false), (3, false), "first it is cleaned");
        assert_eq!(removed(&policy(), &[], 5, 91, false), (0, true), "nothing left to clean");
        let gentle = Policy { force_enabled: false, ..policy() };
        assert_eq!(removed(&gentle, &[100, 2, 1], 5, 91, false), (1, true));
        // Forced deletion also applies when `force_percent` is below `max_used_percent`.
        let eager = Policy { max_used_percent: 95, force_percent: 30, ..policy() };
        assert_eq!(removed(&eager, &[3, 2], 5, 31, false), (2, false));
    }

    #[test]
    fn one_pass_deletes_at_most_files_max_segments() {
        assert_eq!(removed(&policy(), &[100; 25], 4, 10, false), (10, false));
        assert_eq!(removed(&policy(), &[], 4, 99, true), (0, true));
    }

    #[test]
    fn free_byte_thresholds_apply_in_addition_to_the_ratios() {
        let closed = closed(&[3, 2]);
        let watched = Policy { force_free_bytes: 300, full_free_bytes: 100, ..policy() };
        for (used, forced) in [(70, false), (71, true), (90, true)] {
            let decision = decide(&watched, &situation(&closed, 5, used));
            assert_eq!((decision.forced, decision.over), (forced, false), "{used}");
            assert_eq!(decision.remove, 2 * usize::from(forced), "{used}");
        }
        let gentle = Policy { force_enabled: false, full_percent: 95, ..watched };
        for (used, full) in [(90, false), (91, true)] {
            assert_eq!(decide(&gentle, &situation(&closed, 5, used)).over, full, "{used}");
        }
    }

    #[test]
    fn a_disk_with_enough_free_bytes_is_preferred_despite_higher_usage() {
        let (small, large) = (Space { total_bytes: 100, free_bytes: 90 }, Space { total_bytes: 1000, free_bytes: 400 });
        assert_eq!(policy().roomiest([large, small]), Some(small));
        assert_eq!(Policy { force_free_bytes: 100, ..policy() }.roomiest([small, large]), Some(large));
        let limited = Policy { force_free_bytes: 500, full_free_bytes: 100, ..policy() };
        assert_eq!(limited.roomiest([small, large]), Some(large));
    }

    #[test]
    fn no_space_forces_deletion_and_early_refusal_has_its_own_ratio() {
        let closed = closed(&[3, 2]);
        let short = Situation { no_space: true, ..situation(&closed, 5, 10) };
        assert_eq!(decide(&policy(), &short), Decision { remove: 1, forced: true, over: false, early: false });
        let gentle = Policy { force_enabled: false, ..policy() };
        assert_eq!(decide(&gentle, &short), Decision::default());
        assert_eq!([80, 81].map(|used| decide(&policy(), &situation(&closed, 5, used)).early), [false, true]);
    }

    #[test]
    fn a_log_that_is_too_large_loses_its_oldest_segments_at_any_hour() {
        let closed = closed(&[3, 2, 1]);
        for (segments, gone) in [(0, 3), (1, 3), (2, 2), (3, 1), (4, 0), (5, 0)] {
            let limited = Policy { log_bytes_max: segments * 4096 + 1, ..policy() };
            let decision = decide(&limited, &situation(&closed, 5, 10));
            assert_eq!(decision, Decision { remove: gone, ..Decision::default() }, "{segments}");
        }
    }

    #[test]
    fn time_until_full_is_estimated_from_the_last_hour() {
        let mut rate = FillRate::default();
        assert_eq!(rate.hours_to(1000), None);
        rate.sample(0, 100);
        rate.sample(299_999, 101);
        assert_eq!(rate.hours_to(1000), None, "too early to tell");
        rate.sample(1_800_000, 200);
        assert_eq!(rate.hours_to(1000), Some(4.0));
        assert_eq!(rate.hours_to(150), Some(0.0));
        rate.sample(3_600_001, 200);
        assert!(rate.hours_to(1000).is_some_and(|hours| (7.0..8.0).contains(&hours)), "{rate:?}");
        rate.sample(9_000_000, 150);
        assert_eq!(rate.hours_to(1000), None, "it does not fill");
        for n in 0..100_000 {
            rate.sample(9_000_000 + n * 10, 150);
        }
        assert!(rate.samples.len() <= SAMPLES_MAX + 2, "{}", rate.samples.len());
        rate.sample(5, 1);
        assert_eq!(rate.samples.len(), 1);
    }
}
