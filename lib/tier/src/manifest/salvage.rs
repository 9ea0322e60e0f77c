//! Reads and continues a manifest that has lost a commit or a stored state.
//!
//! A state is computed from a stored state, its *base*, and the commits after that, so one lost object hides all later
//! commits up to the next base. A restore then takes the newest state that it can compute (`restorable.rs`). A master
//! has its own copy of the state, and uploads that as a new base (`write/losses.rs`).
use super::change::{Change, Commit};
use super::commits::{self, COMMITS, SERIES, STATES};
use super::state::State;
use crate::bucket::Bucket;
use crate::error::{Result, TierError};
use crate::format::section;
use futures_util::TryStreamExt;
use std::sync::Arc;

/// Turns the loss of an object into `None`.
pub(crate) fn unless_lost<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.is_loss() => Ok(None),
        read => read.map(Some),
    }
}

/// Reads the manifest from the bucket alone, and checks that it reaches the commit `number`. Returns what is lost.
pub(crate) async fn find_loss(bucket: &Bucket, number: u64) -> Result<Option<TierError>> {
    match commits::newer_state(bucket, &State::default()).await {
        Err(error) if error.is_loss() => Ok(Some(error)),
        state => {
            let reached = state?.map_or(0, |state| state.number);
            if reached >= number {
                return Ok(None);
            }
            Ok(Some(TierError::Missing(commits::name(COMMITS, number).into())))
        }
    }
}

/// Yields the states that can still be computed from the bucket, newest first. The last is the empty state.
pub(crate) struct Readable<'b> {
    bucket: &'b Bucket,
    /// The highest number of a commit or a stored state in the bucket.
    pub last: u64,
    /// The stored states that have not been tried, in ascending order.
    bases: Vec<u64>,
    /// The stored state that is being used, and those of the commits after it that have not been yielded.
    base: Option<State>,
    commits: Vec<(Commit, u32)>,
    /// The highest number that is still to come.
    end: u64,
}

impl<'b> Readable<'b> {
    pub(crate) async fn of(bucket: &'b Bucket) -> Result<Self> {
        let mut bases = [vec![0], commits::numbers(bucket, STATES, 1).await?].concat();
        let committed = commits::numbers(bucket, COMMITS, 0).await?.pop().unwrap_or(0);
        // A restore that was interrupted has stored a state, but not the commit after it.
        bases.retain(|base| *base <= committed || !base.is_multiple_of(SERIES));
        let last = committed.max(bases[bases.len() - 1]);
        Ok(Readable { bucket, last, bases, base: None, commits: Vec::new(), end: last })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<State>> {
        loop {
            // Commits cannot be taken back, so each call applies one fewer to the base.
            if let Some(mut state) = self.base.clone() {
                self.commits.iter().try_for_each(|(commit, crc)| commits::advance(&mut state, commit, *crc))?;
                if self.commits.pop().is_none() {
                    self.base = None;
                }
                self.end = state.number.saturating_sub(1);
                return Ok(Some(state));
            }
            let Some(number) = self.bases.pop() else { return Ok(None) };
            self.load(number).await?;
        }
    }

    /// Reads a stored state, and the commits after it up to the first that is lost.
    async fn load(&mut self, number: u64) -> Result<()> {
        self.base = unless_lost(commits::stored_state(self.bucket, number).await)?;
        let Some(mut state) = self.base.clone() else { return Ok(()) };
        let mut later = commits::read_all(self.bucket, number + 1..=self.end);
        while let Some((commit, crc)) = unless_lost(later.try_next().await)?.flatten()
            && commits::advance(&mut state, &commit, crc).is_ok()
        {
            self.commits.push((commit, crc));
        }
        Ok(())
    }
}

/// Stores `state` and appends a commit that is based on it, so that readers need nothing older. The caller has
/// checked that the bucket has no commit after `state`.
pub(crate) async fn rebase(bucket: &Bucket, mut state: State, changes: Vec<Change>) -> Result<State> {
    commits::store_state(bucket, Arc::new(state.clone())).await?;
    let commit = Commit { number: state.number + 1, previous_crc: state.crc, base: state.number, changes };
    let stored = section::seal_value(&commit);
    commits::advance(&mut state, &commit, commits::crc_of(&stored))?;
    bucket.create(&commits::name(COMMITS, commit.number), stored.into()).await?;
    Ok(state)
}
