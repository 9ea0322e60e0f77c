//! Deferred deletion. Each commit names the objects that it drops, in its *stamp*. They are deleted one grace period
//! later, so that a restore can still return to the states before. Deletion follows the commits as they leave that
//! period, so the manifest's state needs no list of the objects.
//!
//! The period runs on the manifest's *elapsed time*, which counts only while a master runs (`manifest/timeline.rs`).
//! This module advances that clock and finds what is due; `upkeep.rs` commits and deletes.
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::object::ObjectId;
use crate::host::Clocks;
use crate::manifest::history;
use crate::manifest::state::State;
use crate::manifest::timeline::{STAMP_EVERY_MS, Timeline};
use futures_util::TryStreamExt;
use std::time::Instant;
use tokio::task::JoinSet;
use uringmq_base::units::HOUR_MS;

/// A batch ends at this many commits or objects, so that uploads are not delayed for long.
const BATCH_COMMITS: usize = 64;
pub(super) const BATCH_OBJECTS: usize = 2000;
/// Deletion runs at most this often in a grace period, because it needs a commit of its own.
const BATCHES_PER_PERIOD: i64 = 144;
/// The shortest interval at which an idle master commits its elapsed time.
const FIRST_STAMP_MS: i64 = 60_000;

/// The broker's steady time and the manifest's elapsed time at this writer's claim.
#[derive(Clone, Copy)]
struct ClaimTime {
    steady_ms: i64,
    elapsed_ms: i64,
}

/// A writer's progress in time and in deletion. The next commit makes it durable.
#[derive(Default)]
pub(crate) struct Garbage {
    claimed: Option<ClaimTime>,
    /// The oldest commit to whose state a restore may return. This and `deleted_to` go into the next [`Timeline`].
    pub(super) horizon: u64,
    /// The objects that the commits up to this one dropped are deleted.
    pub(super) deleted_to: u64,
    /// The state's `older_base` when old commits were last deleted.
    pub(super) cleaned_at: u64,
    /// The elapsed time of the first commit after `deleted_to`, if it is known.
    pub(super) next_ms: Option<i64>,
    /// When a deletion last failed, unless one has succeeded since.
    pub(super) failed: Option<Instant>,
    /// The search for objects that the manifest does not refer to.
    pub(super) listing: JoinSet<Result<Vec<ObjectId>>>,
    /// Whether the last such search began after the current purge had dropped all its objects. A purge needs one to
    /// end.
    pub(super) has_begun_final_listing: bool,
}

/// The objects that the commits up to the number `to` dropped, and that are due for deletion.
pub(super) struct Batch {
    pub to: u64,
    pub names: Vec<String>,
    /// The last commit that dropped one of them, or 0 if there are none.
    pub last_drop: u64,
    /// The elapsed time of the commit after `to`, if it is known.
    pub next_ms: Option<i64>,
}

impl Garbage {
    /// The timeline that a commit after `state` would have now.
    pub(super) fn timeline(&mut self, state: &State, now: Clocks) -> Timeline {
        let mut timeline = state.timeline;
        if !timeline.has_begun() {
            // Format 1 deleted objects at once, so no earlier state is whole.
            timeline.horizon = state.number;
            timeline.deleted_to = state.number;
            timeline.wall_ms = state.last_record.map_or(now.wall_ms, |last| last.store_ms);
        }
        // The first call after a claim pairs the two clocks. From then on, the elapsed time follows the steady one.
        let claimed =
            *self.claimed.get_or_insert(ClaimTime { steady_ms: now.steady_ms, elapsed_ms: timeline.elapsed_ms });
        timeline.advance(now.wall_ms, claimed.elapsed_ms.saturating_add(now.steady_ms - claimed.steady_ms));
        timeline.horizon = timeline.horizon.max(self.horizon);
        timeline.deleted_to = timeline.deleted_to.max(self.deleted_to);
        timeline
    }

    /// Whether the elapsed time needs a commit. The interval grows with the uptime, so that time also passes for a
    /// broker that restarts often.
    pub(super) fn is_stamp_due(&self, saved: &Timeline, now: &Timeline) -> bool {
        let uptime_ms = self.claimed.map_or(0, |claimed| saved.elapsed_ms - claimed.elapsed_ms);
        now.elapsed_ms - saved.elapsed_ms >= uptime_ms.clamp(FIRST_STAMP_MS, STAMP_EVERY_MS)
    }

    /// Reads the next commits, up to `last`, that have left the grace period.
    pub(super) async fn due(&self, bucket: &Bucket, now: &Timeline, last: u64, grace_hours: u32) -> Result<Batch> {
        let mut batch = Batch { to: now.deleted_to, names: Vec::new(), last_drop: 0, next_ms: None };
        // Read no commit until the next one is overdue by `delay_ms`, so that a batch has several. If its time is not
        // known, it counts as made when the manifest's clock began.
        let delay_ms = STAMP_EVERY_MS.min(i64::from(grace_hours) * HOUR_MS / BATCHES_PER_PERIOD);
        if self.next_ms.unwrap_or(0) + delay_ms > now.ago(grace_hours) {
            return Ok(Batch { next_ms: self.next_ms, ..batch });
        }
        let mut stamps = history::stamps(bucket, now.deleted_to + 1..=last);
        for _ in 0..BATCH_COMMITS {
            let Some((number, stamp)) = stamps.try_next().await? else { break };
            if stamp.timeline.elapsed_ms > now.ago(grace_hours) || batch.names.len() >= BATCH_OBJECTS {
                batch.next_ms = Some(stamp.timeline.elapsed_ms);
                break;
            }
            batch.to = number;
            // A rewind to an earlier state can bring dropped objects back into use. Those that stay unused are dropped
            // again by the search for orphans.
            if number >= now.rewound && !stamp.dropped.is_empty() {
                batch.last_drop = number;
                batch.names.extend(stamp.dropped);
            }
        }
        // The search for orphans drops objects a second time, and MinIO's response to a repeated name is invalid.
        batch.names.sort_unstable();
        batch.names.dedup();
        Ok(batch)
    }
}
