//! Reads earlier states of the manifest, for `store restore --at` and for a takeover, and deletes the commits that none
//! needs. The states from the commit `Timeline::horizon` on still have all their objects.
//!
//! A *stamp* is the first change of a master's commit. It has the commit's time, and the objects that the commit drops.
use super::change::Change;
use super::commits::{self, COMMITS, STATES};
use super::state::State;
use super::timeline::Stamp;
use crate::bucket::Bucket;
use crate::error::{Result, TierError};
use chrono::{Local, TimeZone};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use std::ops::RangeInclusive;

/// Streams the stamps of commits, each with the commit's number. Skips commits that have none or are lost.
pub(crate) fn stamps(bucket: &Bucket, numbers: RangeInclusive<u64>) -> BoxStream<'_, Result<(u64, Stamp)>> {
    let stamps = commits::read_all(bucket, numbers).map(|read| match read {
        Ok((commit, _)) => match commit.changes.into_iter().next() {
            Some(Change::Stamped(stamp)) => Some(Ok((commit.number, stamp))),
            _ => None,
        },
        Err(error) => (!error.is_loss()).then_some(Err(error)),
    });
    stamps.filter_map(std::future::ready).boxed()
}

/// The newest stored state at or before the commit `number`.
pub(crate) async fn base_of(bucket: &Bucket, number: u64) -> Result<u64> {
    Ok(commits::numbers(bucket, STATES, 0).await?.into_iter().rfind(|base| *base <= number).unwrap_or(0))
}

pub(crate) async fn state_after(bucket: &Bucket, number: u64) -> Result<State> {
    let mut state = commits::stored_state(bucket, base_of(bucket, number).await?).await?;
    let mut later = commits::read_all(bucket, state.number + 1..=number);
    while let Some((commit, crc)) = later.try_next().await? {
        commits::advance(&mut state, &commit, crc)?;
    }
    Ok(state)
}

/// The state that a master committed last at or before a wall time. Reads every commit of the grace period, because a
/// clock may have stepped.
pub(crate) async fn state_at(bucket: &Bucket, current: &State, wall_ms: i64) -> Result<State> {
    // The wall time and the number of each commit. Format 1 has no stamps.
    let mut times = Vec::<(i64, u64)>::new();
    if current.timeline.has_begun() {
        let all = stamps(bucket, current.timeline.horizon.max(1)..=current.number);
        times = all.map_ok(|(number, stamp)| (stamp.timeline.wall_ms, number)).try_collect().await?;
    }
    if let Some((_, number)) = times.iter().filter(|(ms, _)| *ms <= wall_ms).max() {
        return state_after(bucket, *number).await;
    }
    let why = match times.iter().min().and_then(|(ms, _)| Local.timestamp_millis_opt(*ms).single()) {
        Some(time) => format!(
            "the tier has no state of that time: the earliest within the grace period is of {} (--at {})",
            time.format("%Y-%m-%d %H:%M:%S%.3f"),
            time.timestamp_millis()
        ),
        None => "the tier has no earlier states, because an earlier release wrote it".to_owned(),
    };
    Err(TierError::Refused(why.into()))
}

/// Deletes the commits and stored states that no state from the commit `number` on needs.
pub(crate) async fn delete_before(bucket: &Bucket, number: u64) -> Result<()> {
    let base = base_of(bucket, number).await?;
    for folder in [COMMITS, STATES] {
        let old = commits::numbers(bucket, folder, 0).await?.into_iter().filter(|number| *number < base);
        bucket.delete(&Vec::from_iter(old.map(|number| commits::name(folder, number)))).await?;
    }
    Ok(())
}
