//! Computes the manifest's state without the rounds that the local commit log lacks, as after an unclean election.
//!
//! Commits cannot be taken back, so this replays them from a stored state, and stops adding rounds at the first that
//! the log lacks. The bucket keeps at least two stored states: after the commits `State::base` and `State::older_base`.
//!
//! The result must not refer to deleted objects. The *horizon* is the last commit whose dropped objects may have been
//! deleted, so what the commits up to it dropped stays dropped. In tier format 1, that holds for every commit.
use crate::error::{Result, TierError, blocking};
use crate::host::Progress;
use crate::log_files::Agreement;
use crate::manifest::change::Change;
use crate::manifest::commits;
use crate::manifest::state::{Fingerprint, State};
use crate::replica::Replica;
use futures_util::TryStreamExt;

/// Whether the local commit log continues a tier that ends at `log_end`, with the record `last`.
pub(super) async fn agrees(
    replica: &Replica,
    progress: Progress,
    log_end: u64,
    last: Option<Fingerprint>,
) -> Result<bool> {
    let log = replica.log.clone();
    let agreement = blocking(move || log.compare(&progress, log_end, last)).await??;
    Ok(matches!(agreement, Agreement::Continues | Agreement::BeginsLater))
}

/// Returns the state to rewind to, by replaying the commits that the bucket still has. From the first round that the
/// commit log lacks, it applies only the changes that drop objects, and only if those may already be deleted.
pub(crate) async fn earlier_state(replica: &Replica, current: &State, progress: Progress) -> Result<State> {
    match replay(replica, current.older_base, current, progress).await {
        // A manifest that has lost an object is repaired by storing a new state, so the commits from there are whole.
        Err(error) if error.is_loss() => replay(replica, current.base, current, progress).await,
        state => state,
    }
}

async fn replay(replica: &Replica, base: u64, current: &State, progress: Progress) -> Result<State> {
    let mut state = commits::stored_state(replica.bucket(), base).await?;
    // Whether the commit log has all that the replayed changes have uploaded.
    let mut is_shared = agrees(replica, progress, state.log_end, state.last_record).await?;
    // Whether that was so at any point. If not, the logs differ from before `base`.
    let mut has_shared_part = is_shared;
    let mut commits = commits::read_all(replica.bucket(), base + 1..=current.number);
    while let Some((commit, _)) = commits.try_next().await? {
        for change in &commit.changes {
            is_shared = match change {
                Change::Uploaded(round) if is_shared => {
                    agrees(replica, progress, round.log_end, round.last_record).await?
                }
                Change::Skipped(to) | Change::Restored(to) if is_shared => agrees(replica, progress, *to, None).await?,
                Change::Rewound(earlier) => agrees(replica, progress, earlier.log_end, earlier.last_record).await?,
                _ => is_shared,
            };
            has_shared_part |= is_shared;
            // The objects that a commit after the horizon dropped are still in the bucket, so it can be left out.
            if !is_shared && current.timeline.has_begun() && commit.number > current.timeline.horizon {
                continue;
            }
            let drops_objects =
                matches!(change, Change::Snapshot(_) | Change::Deleted(..) | Change::Expired(_) | Change::Swept { .. });
            if is_shared || drops_objects || matches!(change, Change::Undo(_)) {
                state.apply(change).map_err(|what| what.of("that holds the manifest"))?;
            }
            // This snapshot is of the other log, and the one that it replaced may be deleted.
            if !is_shared && matches!(change, Change::Snapshot(_)) {
                state.snapshot = None;
            }
        }
    }
    let why = "the log differs further back than the manifest remembers; set tieredStoreUrl to a new prefix";
    if has_shared_part { Ok(state) } else { Err(TierError::NoRewind(why)) }
}
