//! Predicts when retention will remove each closed segment: by age, by `commitLogBytesMax`, or by disk usage at the
//! last hour's growth. Each `by_x` returns the ms until rule x removes the segment that begins at the log offset
//! `start`, or `None` if that rule never will.
use uringmq_base::units::HOUR_MS;
use uringmq_proto::types::PhyOffset;
use uringmq_store::commit_log::retention::Policy;
use uringmq_store::io::Space;

/// The rule that will remove a segment first. A later variant is more pressing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Age,
    Size,
    Disk,
}

impl Cause {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Age => "age",
            Cause::Size => "size",
            Cause::Disk => "disk",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Removal {
    pub in_ms: i64,
    pub cause: Cause,
}

pub(super) struct RetentionForecast {
    pub policy: Policy,
    /// Whether unconsumed messages outlive a segment that expires by age or size.
    pub keeps_owed: bool,
    pub segment_bytes: u64,
    /// The steady time, in which the ages of segments are given too.
    pub now_ms: i64,
    /// The local time, in ms since midnight.
    pub clock_ms: i64,
    /// The commit log's min and max offsets.
    pub log: (u64, u64),
    pub space: Space,
    /// The commit log's growth in bytes per hour; 0 if it is not growing or the rate is not known yet.
    pub log_rate: f64,
    pub disk_rate: f64,
}

impl RetentionForecast {
    /// Predicts the removal of a closed segment with its unconsumed messages, given its start offset and last write time.
    /// `None` if no rule will remove them.
    pub(crate) fn removal(&self, (start, modified_ms): (PhyOffset, i64)) -> Option<Removal> {
        let all = [
            (self.by_age(start.0, modified_ms), Cause::Age),
            (self.by_size(start.0), Cause::Size),
            (self.by_force(start.0), Cause::Disk),
        ];
        let losing = all.into_iter().filter(|(_, cause)| !self.keeps_owed || *cause == Cause::Disk);
        losing.filter_map(|(in_ms, cause)| Some(Removal { in_ms: in_ms?, cause })).min()
    }

    /// Returns the ms until removal by age. An expired segment stays until `deleteWhen`, or until usage exceeds
    /// `diskMaxUsedSpaceRatio`.
    fn by_age(&self, start: u64, modified_ms: i64) -> Option<i64> {
        let expires_in_ms = modified_ms.saturating_add(self.policy.reserved_ms).saturating_sub(self.now_ms).max(0);
        // The local time of the expiry, in ms since the last midnight.
        let expiry_clock_ms = self.clock_ms.checked_add(expires_in_ms)?;
        let is_delete_hour =
            |hours_later: &i64| self.policy.hours.contains(&(((expiry_clock_ms / HOUR_MS + hours_later) % 24) as u8));
        // A segment that expires within a `deleteWhen` hour goes at once. Any other waits for the start of one.
        let wait_ms = |hours_later: i64| (hours_later * HOUR_MS - expiry_clock_ms % HOUR_MS).max(0);
        let at_hour = (0..24).find(is_delete_hour).map(|hours| expires_in_ms.saturating_add(wait_ms(hours)));
        let at_usage = self.until_used(self.share(self.policy.max_used_percent), start);
        at_hour.into_iter().chain(at_usage.map(|in_ms| in_ms.max(expires_in_ms))).min()
    }

    /// `commitLogBytesMax` keeps a whole number of segments. A segment goes when the log has grown that far past its
    /// start.
    fn by_size(&self, start: u64) -> Option<i64> {
        if self.policy.log_bytes_max == 0 {
            return None;
        }
        let kept_segments = (self.policy.log_bytes_max / self.segment_bytes).max(1);
        let (_, log_end) = self.log;
        time_for(start.saturating_add(kept_segments * self.segment_bytes).saturating_sub(log_end), self.log_rate)
    }

    /// A disk that is nearly full makes retention delete unexpired segments, at the lowest of three limits.
    fn by_force(&self, start: u64) -> Option<i64> {
        let policy = &self.policy;
        if !policy.force_enabled {
            return None;
        }
        let by_free = self.space.total_bytes.saturating_sub(policy.force_free_bytes);
        self.until_used(self.share(policy.force_percent).min(by_free).min(policy.full_at(self.space)), start)
    }

    fn share(&self, percent: u8) -> u64 {
        (u128::from(self.space.total_bytes) * u128::from(percent) / 100) as u64
    }

    /// Returns the ms until disk usage reaches `limit` bytes. Assumes that the segments before `start` are deleted by
    /// then, except those in the same deletion batch.
    fn until_used(&self, limit: u64, start: u64) -> Option<i64> {
        let batch = self.segment_bytes.saturating_mul(self.policy.files_max.saturating_sub(1) as u64);
        let freed = start.saturating_sub(self.log.0).saturating_sub(batch);
        let used = self.space.total_bytes.saturating_sub(self.space.free_bytes);
        time_for(limit.saturating_add(freed).saturating_sub(used), self.log_rate.max(self.disk_rate))
    }
}

fn time_for(bytes: u64, bytes_an_hour: f64) -> Option<i64> {
    match bytes {
        0 => Some(0),
        _ => (bytes_an_hour > 0.0).then(|| (bytes as f64 / bytes_an_hour * HOUR_MS as f64).round() as i64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_shard::base::store_settings::StoreSettings;
    use uringmq_store::commit_log::retention::{Situation, decide};

    /// A test fixture: local time 01:30, 20 closed segments of 10 bytes each, and a half-full disk of 1000 bytes.
    fn forecast() -> RetentionForecast {
        RetentionForecast {
            policy: uringmq_broker_rules::config::BrokerConfig::default().retention_policy(),
            keeps_owed: false,
            segment_bytes: 10,
            now_ms: 0,
            clock_ms: HOUR_MS * 3 / 2,
            log: (0, 205),
            space: Space { total_bytes: 1000, free_bytes: 500 },
            log_rate: 0.0,
            disk_rate: 0.0,
        }
    }

    fn hours(forecast: &RetentionForecast, segment: u64, age_hours: i64) -> Option<(f64, Cause)> {
        let removal = forecast.removal((PhyOffset(segment * 10), -age_hours * HOUR_MS))?;
        Some((removal.in_ms as f64 / HOUR_MS as f64, removal.cause))
    }

    #[test]
    fn an_expired_segment_stays_until_delete_when_or_high_disk_usage() {
        let mut forecast = forecast();
        let by_age = [100, 69, 68].map(|age| hours(&forecast, 0, age).unwrap());
        assert_eq!(by_age, [2.5, 3.0, 26.5].map(|left| (left, Cause::Age)), "deleteWhen is 04");
        forecast.policy.hours.clear();
        assert_eq!(hours(&forecast, 0, 100), None);
        forecast.space.free_bytes = 200;
        assert_eq!(hours(&forecast, 0, 68), Some((4.0, Cause::Age)));
    }

    #[test]
    fn growth_removes_young_segments() {
        let mut forecast = RetentionForecast { log_rate: 50.0, ..forecast() };
        assert_eq!(
            [0, 9, 14].map(|at| hours(&forecast, at, 1).unwrap()),
            [7.0, 7.0, 8.0].map(|left| (left, Cause::Disk))
        );
        forecast.disk_rate = 350.0;
        assert_eq!(hours(&forecast, 0, 1), Some((1.0, Cause::Disk)));
        forecast.policy.force_enabled = false;
        assert_eq!(hours(&forecast, 0, 1), Some((71.0, Cause::Age)));
        forecast.policy.log_bytes_max = 305;
        assert_eq!(hours(&forecast, 3, 1), Some((2.5, Cause::Size)));
        forecast.keeps_owed = true;
        assert_eq!(hours(&forecast, 3, 1), None);
    }

    #[test]
    fn segments_forecast_as_due_now_are_those_that_retention_removes() {
        let closed = Vec::from_iter((0..20).map(|at| (PhyOffset(at * 10), (at as i64 - 75) * HOUR_MS)));
        for (free_bytes, log_bytes_max, removed) in [(500, 0, 0), (500, 155, 6), (200, 0, 4), (149, 0, 10)] {
            let mut forecast = forecast();
            (forecast.space.free_bytes, forecast.policy.log_bytes_max) = (free_bytes, log_bytes_max);
            let (space, no_space, manual) = (forecast.space, false, false);
            let now =
                Situation { closed: &closed, segment_bytes: 10, now_ms: 0, local_hour: 1, space, no_space, manual };
            let due = closed.iter().filter(|segment| forecast.removal(**segment).unwrap().in_ms == 0).count();
            assert_eq!((due, decide(&forecast.policy, &now).remove), (removed, removed));
        }
    }
}
