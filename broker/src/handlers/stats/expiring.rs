//! Finds the messages that retention will remove within `unconsumedExpiryWarningHours` and that a group has not
//! consumed. Runs on shard 0 of a master, whether or not metrics are exported.
//!
//! Each check first predicts which segments will go in that time (`forecast.rs`). Each shard then compares those with
//! the groups' offsets in its queues, and does the same for its kept files. The result is logged, and kept for the metrics and `doctor`.
use super::backlog::topic_at_risk;
use super::forecast::{Cause, Removal, RetentionForecast};
use crate::handlers::Services;
use chrono::{Local, TimeZone, Timelike};
use hashbrown::HashMap;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::config::CleanForcibly;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::{entry_at, first_from};
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::writer::upkeep::closed_segments;
use uringmq_config::log_dirs::LogDirs;
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::commit_log::places;
use uringmq_store::commit_log::retention::{FillRate, Policy};
use uringmq_store::derived::compaction::Stored;
use uringmq_store::io::Space;

/// The period of the expiry check, as a multiple of `cleanResourceInterval`.
const INTERVALS: u64 = 6;
/// Segments closed more recently than this are ignored, because even a group without lag may still be reading them.
const CLOSED_MIN_MS: i64 = 30_000;
/// The maximum number of topic and group pairs reported. Pairs that will lose messages soonest take priority.
const PAIRS_MAX: usize = 500;
const WARNINGS_PER_CHECK: usize = 10;
const WARN_AGAIN: Duration = Duration::from_secs(3600);

/// A topic and a group.
type Pair = (Arc<str>, Arc<str>);

/// A group's unconsumed messages on one topic that are about to expire.
#[derive(Clone, Copy)]
struct Risk {
    /// When and why the first of these messages will be removed.
    removal: Removal,
    messages: u64,
}

/// The expiring messages by topic and group. Grows to twice [`PAIRS_MAX`] entries before it is pruned.
#[derive(Default)]
pub(super) struct Risks(HashMap<Pair, Risk>);

impl Risks {
    fn add(&mut self, pair: Pair, risk: Risk) {
        let known = self.0.entry(pair).or_insert(Risk { messages: 0, ..risk });
        *known = Risk { removal: known.removal.min(risk.removal), messages: known.messages + risk.messages };
        if self.0.len() >= 2 * PAIRS_MAX {
            self.0 = self.first().into_iter().collect();
        }
    }

    /// Returns up to `PAIRS_MAX` entries, ordered by earliest removal.
    fn first(&self) -> Vec<(Pair, Risk)> {
        let mut all = Vec::from_iter(&self.0);
        all.sort_unstable_by_key(|(pair, risk)| (risk.removal, *pair));
        all.into_iter().take(PAIRS_MAX).map(|(pair, risk)| (pair.clone(), *risk)).collect()
    }

    pub(crate) fn add_metrics(&self, out: &mut Metrics) {
        for ((topic, group), Risk { removal, messages }) in self.first() {
            out.add(m::EXPIRING, &[&topic, &group], messages as f64);
            out.add(m::EXPIRES_IN, &[&topic, &group, removal.cause.name()], (removal.in_ms / 1000) as f64);
        }
    }
}

/// Describes the earliest expected loss of unconsumed messages, for the runtime info. Must run on shard 0.
pub(crate) fn unconsumed_expiry(services: &Services) -> Option<String> {
    let all = services.admin.expiring().first();
    let ((topic, group), Risk { removal, messages }) = all.first()?;
    let minutes = removal.in_ms / 60_000;
    let cause = removal.cause.name();
    let others = all.len() - 1;
    let more = if others > 0 { format!("; other groups or topics affected: {others}") } else { String::new() };
    Some(format!(
        "{group} has not consumed {messages} messages of {topic} that expire by {cause}, the first in {minutes} min{more}"
    ))
}

/// Periodically checks for unconsumed messages that are about to expire, until shutdown.
pub(crate) async fn watch(services: &Services) {
    let shard = &services.shard;
    let mut growth = Growth::default();
    let mut warned = HashMap::new();
    let pause = || Duration::from_millis(shard.config().clean_interval_ms.max(100).saturating_mul(INTERVALS));
    let publish_risks = async || {
        check(shard, &mut growth).await.map(|risks| {
            warn_of(&risks, &mut warned);
            services.admin.set_expiring(risks);
        })
    };
    shard.every(Task::CheckExpiringMessages, pause, publish_risks).await;
}

/// `warned` has the time and the cause of each pair's last warning. Within `WARN_AGAIN`, a pair is logged again only
/// for a more pressing cause.
fn warn_of(risks: &Risks, warned: &mut HashMap<Pair, (Instant, Cause)>) {
    warned.retain(|_, (at, _)| at.elapsed() < WARN_AGAIN);
    let is_new = |(pair, risk): &(Pair, Risk)| warned.get(pair).is_none_or(|(_, cause)| *cause < risk.removal.cause);
    let new = Vec::from_iter(risks.first().into_iter().filter(is_new));
    for ((topic, group), Risk { removal, messages }) in new.into_iter().take(WARNINGS_PER_CHECK) {
        let minutes = removal.in_ms / 60_000;
        let cause = removal.cause.name();
        warn!(%group, %topic, messages, minutes, cause, "unconsumed messages are about to expire");
        warned.insert((topic, group), (Instant::now(), removal.cause));
    }
}

/// The growth rates of the commit log and of disk usage.
#[derive(Default)]
struct Growth {
    log: FillRate,
    disk: FillRate,
}

/// Adds a sample, and returns the growth in bytes per hour.
fn rate_with(samples: &mut FillRate, now_ms: i64, bytes: u64) -> f64 {
    samples.sample(now_ms, bytes);
    // The rate is the inverse of the time that one more byte takes.
    samples.hours_to(bytes + 1).map_or(0.0, f64::recip)
}

/// The segments that will be deleted within `unconsumedExpiryWarningHours`, keyed by end offset.
type ExpiringSegments = BTreeMap<u64, Removal>;

async fn check(shard: &Rc<Shard>, growth: &mut Growth) -> Result<Risks, StoreError> {
    let segments = Arc::new(expiring_segments(shard, growth).await?);
    let mut risks = Risks::default();
    let config = shard.config();
    let kept_files_expire = config.expiry_warning_hours > 0 && !config.file_reserved.keeps_owed();
    if !segments.is_empty() || kept_files_expire {
        for part in shard.run_on_all(move |owner| risks_on(owner, segments.clone())).await {
            part?.0.into_iter().for_each(|(pair, risk)| risks.add(pair, risk));
            yield_to_io().await;
        }
    }
    Ok(risks)
}

async fn expiring_segments(shard: &Rc<Shard>, growth: &mut Growth) -> Result<ExpiringSegments, StoreError> {
    let config = shard.config();
    let mut segments = ExpiringSegments::new();
    if config.expiry_warning_hours == 0 {
        return Ok(segments);
    }
    // If no disk is available, retention logs that itself and removes nothing.
    let Some(space) = writable_space(shard, &config.log_dirs()).await else { return Ok(segments) };
    let closed = |writer: Rc<Shard>| async move { closed_segments(&writer).await };
    let closed = shard.run_on(shard.writer_shard, closed).await.transpose()?.unwrap_or_default();
    let now_ms = shard.steady_ms();
    let log = (shard.marks.min().0, shard.marks.readable().0);
    let clock = Local.timestamp_millis_opt(shard.now_ms()).single().map_or(0, |now| now.num_seconds_from_midnight());
    let prediction = RetentionForecast {
        // Only `cleanFileForciblyEnable=true` deletes unconsumed messages early.
        policy: Policy { force_enabled: config.clean_forcibly == CleanForcibly::Always, ..config.retention_policy() },
        keeps_owed: config.file_reserved.keeps_owed(),
        segment_bytes: config.segment_bytes,
        now_ms,
        clock_ms: i64::from(clock) * 1000,
        log,
        space,
        log_rate: rate_with(&mut growth.log, now_ms, log.1),
        disk_rate: rate_with(&mut growth.disk, now_ms, space.total_bytes.saturating_sub(space.free_bytes)),
    };
    let limit_ms = i64::from(config.expiry_warning_hours) * HOUR_MS;
    let mut earliest_ms = 0;
    for (index, (start, modified_ms)) in closed.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let is_near = |removal: &Removal| removal.in_ms < limit_ms && now_ms - modified_ms >= CLOSED_MIN_MS;
        let Some(removal) = prediction.removal((start, modified_ms)).filter(is_near) else { break };
        // Segments are deleted in order, so none is removed before an older segment.
        earliest_ms = removal.in_ms.max(earliest_ms);
        segments.insert(start.0 + config.segment_bytes, Removal { in_ms: earliest_ms, ..removal });
    }
    Ok(segments)
}

/// Returns the combined space of all writable commit log directories, because new segments go wherever there is free
/// space.
async fn writable_space(shard: &Shard, dirs: &LogDirs) -> Option<Space> {
    let spaces = places::spaces(&shard.io, dirs).await.into_iter().take(dirs.writable().len()).flatten();
    spaces.reduce(|a, b| Space { total_bytes: a.total_bytes + b.total_bytes, free_bytes: a.free_bytes + b.free_bytes })
}

/// Finds the unconsumed messages of this shard's queues that lie in `segments`, or in kept files that go as soon.
async fn risks_on(owner: Rc<Shard>, segments: Arc<ExpiringSegments>) -> Result<Risks, StoreError> {
    let mut risks = Risks::default();
    // For each queue that was searched, the offset of its first message after the expiring segments.
    let mut first_safe_offsets = HashMap::<QueueKey, u64>::new();
    let end_of_expiring = segments.last_key_value().map_or(0, |(end, _)| *end);
    for index in 0.. {
        yield_periodically(index, STATISTICS_ROWS).await;
        let Some((row, _)) = owner.offsets.metrics_row(index) else { break };
        let (Some(queue), Some(committed)) = (owner.queues.get(row.key), row.committed) else { continue };
        let kept_end = queue.kept_offsets().map_or(0, |kept| kept.end);
        if committed < kept_end
            && let Some(topic) = topic_at_risk(&owner, row.key, &row.group)
            && !names::is_light_queue(&topic)
            && let Some(risk) = kept_risk(&owner, &queue, committed, &segments).await?
        {
            risks.add((topic, row.group.clone()), risk);
        }
        let first_unconsumed = committed.max(queue.cq.min().0).max(queue.floor()).max(kept_end);
        let known_first_safe = first_safe_offsets.get(&row.key).copied();
        let is_past_expiring = first_unconsumed >= known_first_safe.unwrap_or(queue.cq.max().0);
        // No segment is deleted before the tier has it, so a group that reads within the tier's range loses nothing.
        let is_in_tier = queue.tier_row().is_some_and(|tiered| !tiered.is_empty() && tiered.min <= first_unconsumed);
        if segments.is_empty() || is_past_expiring || is_in_tier {
            continue;
        }
        let Some(topic) = topic_at_risk(&owner, row.key, &row.group) else { continue };
        let is_reserved = reserve_hours(&owner, &topic) > owner.config.borrow().file_reserved.hours();
        if is_reserved || names::is_light_queue(&topic) {
            continue;
        }
        let Some(entry) = entry_at(&queue, first_unconsumed).await? else { continue };
        // The first segment that ends after the start of the record is the one that holds it.
        let Some((_, removal)) = segments.range(entry.phy.0 + 1..).next() else { continue };
        let first_safe = match known_first_safe {
            Some(offset) => offset,
            None => first_from(&queue, first_unconsumed, end_of_expiring).await?,
        };
        first_safe_offsets.insert(row.key, first_safe);
        risks.add((topic, row.group), Risk { removal: *removal, messages: first_safe - first_unconsumed });
    }
    Ok(risks)
}

/// The topic's `reserve.time`, or 0.
fn reserve_hours(shard: &Shard, topic: &str) -> u32 {
    shard.topic(topic).and_then(|topic| attributes::reserve_hours(&topic.config)).unwrap_or(0)
}

/// Finds the kept messages from the offset `committed` on that are about to go.
///
/// A kept file goes when its last message is older than both a written `fileReservedTime` and the topic's `reserve.time`.
/// Only the latter holds it when a segment goes with its unconsumed messages, because that segment is younger.
async fn kept_risk(
    owner: &Shard,
    queue: &Queue,
    committed: u64,
    segments: &ExpiringSegments,
) -> Result<Option<Risk>, StoreError> {
    let (Some(kept), Some(offsets)) = (queue.kept(), queue.kept_offsets()) else { return Ok(None) };
    let config = owner.config();
    let first = committed.max(offsets.start).max(queue.floor());
    let tiered_from = queue.tier_row().filter(|row| !row.is_empty()).map_or(u64::MAX, |row| row.min);
    let end = offsets.end.min(tiered_from);
    let next_segment = segments.values().next();
    let can_go = next_segment.is_some() || !config.file_reserved.keeps_owed();
    // Damage has its own finding.
    if first >= end || !can_go || kept.damaged().is_some() {
        return Ok(None);
    }
    let reserve_hours = reserve_hours(owner, &queue.topic.name);
    let until_aged = |stored: Stored, hours: u32| {
        let age_ms = owner.clock.with_downtime(i64::from(hours) * HOUR_MS);
        (owner.steady_of(stored.ms, stored.phy).saturating_add(age_ms) - owner.steady_ms()).max(0)
    };
    let removal_of = |last: Stored| {
        let in_ms = until_aged(last, reserve_hours.max(config.file_reserved.hours()));
        let by_age = (!config.file_reserved.keeps_owed()).then_some(Removal { in_ms, cause: Cause::Age });
        let with_segment = next_segment.filter(|removal| until_aged(last, reserve_hours) <= removal.in_ms);
        let limit_ms = i64::from(config.expiry_warning_hours) * HOUR_MS;
        by_age.into_iter().chain(with_segment.copied()).min().filter(|removal| removal.in_ms < limit_ms)
    };
    let first_safe = kept.first_young(|last| removal_of(last).is_some()).await?.unwrap_or(end).min(end);
    if first >= first_safe {
        return Ok(None);
    }
    // The file that holds the first unconsumed message is the first that does not end before it.
    let mut entries = Vec::new();
    kept.entries(first, 1, &mut entries).await?;
    let Some(entry) = entries.first() else { return Ok(None) };
    let holding = Cell::new(None);
    let ends_before = |last: Stored| {
        holding.set(Some(last));
        last.phy < entry.phy
    };
    kept.first_young(ends_before).await?;
    Ok(holding.get().and_then(removal_of).map(|removal| Risk { removal, messages: first_safe - first }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pairs_that_lose_messages_first_are_kept() {
        let mut risks = Risks::default();
        for in_ms in (0..5 * PAIRS_MAX as i64).rev().chain([0]) {
            let risk = Risk { removal: Removal { in_ms, cause: Cause::Age }, messages: 3 };
            risks.add(("T".into(), in_ms.to_string().into()), risk);
            assert!(risks.0.len() < 2 * PAIRS_MAX);
        }
        let first = risks.first();
        assert!(first.iter().map(|(_, risk)| risk.removal.in_ms).eq(0..PAIRS_MAX as i64));
        assert_eq!((first[0].1.messages, first[1].1.messages), (6, 3));
    }

    #[test]
    fn a_warning_is_repeated_early_only_for_a_more_pressing_cause() {
        let (mut warned, pair): (_, Pair) = (HashMap::new(), ("T".into(), "g".into()));
        let last = [Cause::Age, Cause::Size, Cause::Age].map(|cause| {
            let risk = Risk { removal: Removal { in_ms: 0, cause }, messages: 1 };
            warn_of(&Risks([(pair.clone(), risk)].into()), &mut warned);
            warned[&pair].1
        });
        assert_eq!(last, [Cause::Age, Cause::Size, Cause::Size]);
    }

    #[test]
    fn growth_is_known_after_some_minutes() {
        let mut samples = FillRate::default();
        assert_eq!(rate_with(&mut samples, 0, 1000), 0.0);
        assert_eq!(rate_with(&mut samples, HOUR_MS / 2, 1512), 1024.0);
    }
}
