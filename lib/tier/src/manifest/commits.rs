//! Reads and appends the commits in the bucket. `commit/NUMBER` is one commit, and `state/NUMBER` the state after it.
//! The state is stored periodically, so that a reader has to apply only the later commits.
use super::change::{Change, Commit};
use super::state::State;
use crate::bucket::{Bucket, PROBE};
use crate::error::{Result, TierError, blocking};
use crate::format::section::{self, Decode};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(crate) const COMMITS: &str = "commit";
pub(crate) const STATES: &str = "state";
const GETS_AT_ONCE: usize = 8;
/// Commit numbers come in *series* of this length, and a restore continues in the next one. The bucket may lack its
/// last commits, whose numbers must stay free in case they are put back.
pub(crate) const SERIES: u64 = 1_000_000_000;

pub(crate) fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{number:020}")
}

/// The numbers in `folder` from `first` on, in ascending order.
pub(crate) async fn numbers(bucket: &Bucket, folder: &str, first: u64) -> Result<Vec<u64>> {
    let after = first.checked_sub(1).map(|number| format!("{number:020}"));
    let names: Vec<String> = bucket.list(folder, after.as_deref()).try_collect().await?;
    let mut numbers = Vec::from_iter(names.iter().filter_map(|name| name.parse::<u64>().ok()));
    numbers.sort_unstable();
    Ok(numbers)
}

/// The checksum that a stored section ends with.
pub(crate) fn crc_of(stored: &[u8]) -> u32 {
    stored.last_chunk().copied().map_or(0, u32::from_be_bytes)
}

pub(crate) async fn read(bucket: &Bucket, number: u64) -> Result<(Commit, u32)> {
    let name = name(COMMITS, number);
    let stored = bucket.get(&name).await?;
    let commit = section::open(&stored).and_then(|raw| section::parse(&raw)).map_err(|what| what.of(&name))?;
    Ok((commit, crc_of(&stored)))
}

/// Streams commits in order, each with its checksum. Skips the numbers that restores have left free.
pub(crate) fn read_all(bucket: &Bucket, wanted: RangeInclusive<u64>) -> BoxStream<'_, Result<(Commit, u32)>> {
    let (first, last) = wanted.into_inner();
    let read_series = move |series: u64| async move {
        let from = first.max(series * SERIES + 1);
        let mut to = last;
        if series < last / SERIES {
            // Only a listing shows where an earlier series ends.
            to = numbers(bucket, COMMITS, from).await?.into_iter().rfind(|of| of / SERIES == series).unwrap_or(0);
        }
        Result::Ok(stream::iter(from..=to).map(move |number| read(bucket, number)).buffered(GETS_AT_ONCE).boxed())
    };
    stream::iter(first / SERIES..=last / SERIES).then(read_series).try_flatten().boxed()
}

pub(crate) fn advance(state: &mut State, commit: &Commit, crc: u32) -> Result<()> {
    state.advance(commit, crc).map_err(|what| what.of(&name(COMMITS, commit.number)))
}

/// Reads the state that was stored after the commit `number`.
pub(crate) async fn stored_state(bucket: &Bucket, number: u64) -> Result<State> {
    if number == 0 {
        return Ok(State::default());
    }
    let name = name(STATES, number);
    section::open(&bucket.get(&name).await?).and_then(State::decode).map_err(|what| what.of(&name))
}

/// Returns the state after the bucket's last commit, or `None` if `known` is already that state.
pub(crate) async fn newer_state(bucket: &Bucket, known: &State) -> Result<Option<State>> {
    let last = numbers(bucket, COMMITS, known.number).await?.last().copied().unwrap_or(0);
    match last.cmp(&known.number) {
        std::cmp::Ordering::Less => return Err(TierError::LostCommit(known.number)),
        std::cmp::Ordering::Equal => return Ok(None),
        std::cmp::Ordering::Greater => {}
    }
    // Start from the stored state if it is newer than `known`. The commits before it may have been deleted, or
    // recreated with other contents by a stale writer.
    let (newest, crc) = read(bucket, last).await?;
    let mut state = if newest.base > known.number { stored_state(bucket, newest.base).await? } else { known.clone() };
    let mut commits = read_all(bucket, state.number + 1..=last - 1);
    while let Some((commit, crc)) = commits.try_next().await? {
        advance(&mut state, &commit, crc)?;
    }
    advance(&mut state, &newest, crc)?;
    Ok(Some(state))
}

/// Appends a commit to `state`, and returns the new state.
///
/// # Errors
/// [`TierError::Conflict`] if the bucket already has a commit after `state`. The commit may have been created even if
/// an error is returned.
pub(crate) async fn append(bucket: &Bucket, state: Arc<State>, base: u64, changes: Vec<Change>) -> Result<State> {
    let number = state.number + 1;
    let prepare = move || {
        let commit = Commit { number, previous_crc: state.crc, base: base.max(state.base), changes };
        let stored = Bytes::from(section::seal_value(&commit));
        let mut next = State::clone(&state);
        advance(&mut next, &commit, crc_of(&stored)).map(|()| (stored, next))
    };
    let ((stored, next), name) = (blocking(prepare).await??, name(COMMITS, number));
    match bucket.create(&name, stored.clone()).await {
        // The existing commit is identical, so an earlier attempt succeeded and only its response was lost.
        Err(TierError::Conflict) if bucket.get(&name).await? == stored => {}
        outcome => outcome?,
    }
    // Check that this is the last commit. Old commits are deleted, so a writer that was paused for a long time can
    // succeed in creating a number that was used before.
    let around = numbers(bucket, COMMITS, number - 1).await?;
    if let Some(next) = around.iter().find(|other| **other > number) {
        if next / SERIES > number / SERIES {
            // A restore has replaced this writer, and `--at` must not take the commit for the state of its time.
            bucket.delete(&[name]).await?;
        }
        return Err(TierError::Conflict);
    }
    if number > 1 && !around.contains(&(number - 1)) {
        // The bucket has lost the previous commit. Delete the new one, which would hide that loss from the next reader.
        bucket.delete(&[name]).await?;
        return Err(TierError::LostCommit(number - 1));
    }
    Ok(next)
}

pub(crate) async fn store_state(bucket: &Bucket, state: Arc<State>) -> Result<()> {
    let name = name(STATES, state.number);
    bucket.put(&name, blocking(move || section::seal_value(&*state)).await?.into()).await
}

/// Checks that the server refuses to create an object twice.
pub(crate) async fn probe_fencing(bucket: &Bucket) -> Result<()> {
    for _ in 0..2 {
        match bucket.create(PROBE, Bytes::from_static(b"conditional writes\n")).await {
            Err(TierError::Conflict) => return Ok(()),
            outcome => outcome?,
        }
    }
    Err(TierError::NoFencing)
}
