//! The manifest's own clock, on which the *grace period* runs: the time for which a removal can be undone, and for
//! which a dropped object stays in the bucket. Its *elapsed time* adds up the steady time for which masters have run,
//! so no wall clock can make it advance. `write/garbage.rs` advances it with each commit.
use serde::{Deserialize, Serialize};
use uringmq_base::units::HOUR_MS;

/// An idle master commits at least this often, so that a restart loses little elapsed time.
pub(crate) const STAMP_EVERY_MS: i64 = 10 * 60_000;
/// The wall clock has jumped if it gains this much on the elapsed time between two commits.
const JUMP_MS: i64 = STAMP_EVERY_MS * 3 / 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// The wall time of the last commit by a master; 0 in format 1.
    pub wall_ms: i64,
    pub elapsed_ms: i64,
    /// The elapsed time at the wall clock's last forward jump. A long downtime looks the same.
    pub jumped_ms: Option<i64>,
    /// The oldest commit whose state has all its objects. It advances before any of them is deleted.
    pub horizon: u64,
    /// The objects that the commits up to this one dropped are deleted.
    pub deleted_to: u64,
    /// The last commit that returned to an earlier state. Objects that were dropped before it may be in use again.
    pub rewound: u64,
}

/// The first change of every commit by a master.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub timeline: Timeline,
    /// The objects to delete when the grace period of this commit has passed.
    pub dropped: Vec<String>,
}

impl Timeline {
    /// False until a master has made a commit in tier format 2.
    pub(crate) fn has_begun(&self) -> bool {
        self.wall_ms != 0
    }

    pub(crate) fn advance(&mut self, wall_ms: i64, elapsed_ms: i64) {
        let passed_ms = elapsed_ms.saturating_sub(self.elapsed_ms).max(0);
        self.elapsed_ms += passed_ms;
        if wall_ms.saturating_sub(self.wall_ms) > passed_ms + JUMP_MS {
            self.jumped_ms = Some(self.elapsed_ms);
        }
        self.wall_ms = wall_ms;
    }

    /// The elapsed time `hours` ago.
    pub(crate) fn ago(&self, hours: u32) -> i64 {
        self.elapsed_ms.saturating_sub(i64::from(hours) * HOUR_MS)
    }

    /// Whether the wall clock's last jump is a grace period ago. Until then, expiry ignores the wall clock.
    pub(crate) fn trusts_wall_clock(&self, grace_hours: u32) -> bool {
        self.jumped_ms.is_none_or(|jumped_ms| jumped_ms <= self.ago(grace_hours))
    }
}
