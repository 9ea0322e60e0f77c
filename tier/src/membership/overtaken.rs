//! Notices that a twin of a master's store has changed the tier. Either of the two may be the original, so the one that
//! comes second keeps its own state of the manifest, and waits for an operator.
use super::{Membership, Part};
use crate::manifest::state::{Claim, State};

pub(super) const OVERTAKEN: &str = "it has changes that this store did not make (if they are a clone's, stop that clone, \
    and run `uringmq admin tier takeover --yes` here within the grace period)";

impl Membership {
    /// Whether the step from `known` to `new` shows a twin to the master with the claim `own`.
    pub fn is_overtaken(&self, own: &Claim, known: &State, new: &State) -> bool {
        let Some(record) = self.record.load_full().filter(|_| self.objection(known).is_none()) else { return false };
        let was_writer = matches!(record.part, Part::Writer(_));
        // A kill can have kept an earlier run from saving its last commit.
        let unsaved = u64::from(known.claim.writer != own.writer);
        if new.claim.writer == own.writer || new.number <= known.number + unsaved {
            return false;
        }
        if [record.claim_number, known.claim_number].contains(&new.claim_number) {
            return was_writer && self.proven_claim().is_none();
        }
        // Controllers give each master an epoch of its own. A slave without them may have missed its master's restart.
        let is_other_election = own.epoch > 0 && new.claim.epoch > 0 && own.epoch != new.claim.epoch;
        (was_writer || own.epoch > 0) && !is_other_election
    }

    pub fn was_overtaken(&self) -> bool {
        self.record.load().as_ref().is_some_and(|record| record.part == Part::Overtaken)
    }
}
