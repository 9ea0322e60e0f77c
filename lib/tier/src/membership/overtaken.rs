//! Notices that a *twin* of a master's store has changed the tier: another store with the same history, because one was
//! copied from the other. Either may be the original, so the one that comes second, the *overtaken* one, keeps its own
//! state of the manifest, and waits for an operator. `Replica::install` asks before it accepts another writer's
//! commits.
use super::{Membership, Part};
use crate::manifest::state::{Claim, State};

pub(super) const OVERTAKEN: &str = "it has changes that this store did not make (if they are a clone's, stop that clone, \
    and run `uringmq admin tier takeover --yes` here within the grace period)";

impl Membership {
    /// Whether the step from `known` to `new` shows a twin to the master with the claim `own`.
    pub(crate) fn is_overtaken(&self, own: &Claim, known: &State, new: &State) -> bool {
        let Some(record) = self.record.load_full() else { return false };
        if self.objection(known).is_some() {
            return false;
        }
        let was_writer = matches!(record.part, Part::Writer(_));
        // If `known` is from before this process, a kill can have kept the last commit from being saved.
        let unsaved_commits = if known.claim.writer == own.writer { 0 } else { 1 };
        if new.claim.writer == own.writer || new.number <= known.number + unsaved_commits {
            return false;
        }
        // More commits under a known claim are normal for a former slave. A writer has seen all its own, unless this
        // store is a copy from before the last ones.
        if [record.claim_number, known.claim_number].contains(&new.claim_number) {
            return was_writer && self.proven_claim().is_none();
        }
        // The claim is new. Controllers give each master an epoch of its own, so another epoch means a failover. A
        // slave without controllers may have missed its master's restart.
        let is_other_election = own.epoch > 0 && new.claim.epoch > 0 && own.epoch != new.claim.epoch;
        (was_writer || own.epoch > 0) && !is_other_election
    }

    pub(crate) fn was_overtaken(&self) -> bool {
        self.record.load().as_ref().is_some_and(|record| record.part == Part::Overtaken)
    }
}
