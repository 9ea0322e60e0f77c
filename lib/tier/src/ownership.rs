//! The broker's calls that concern who owns the tier. One broker group owns it, and only that group's master writes. A
//! store of another group, or a copy of a store, is refused (`eligibility.rs`) until an operator orders a takeover
//! (`write/claim.rs`).
use crate::error::Result;
use crate::loss::Loss;
use crate::manifest::state::State;
use crate::replica::{SAVED, decode_saved_state};
use crate::tier::Tier;
use crate::write::claim::Consent;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use uringmq_base::store_reads;
use uringmq_proto::body::identity::RandomId;

impl Tier {
    /// The place and the contents of the tier that the store at `root` has last read, unless that is empty or belongs
    /// to another group. Blocks.
    pub fn last_used(root: &Path, group: Option<RandomId>) -> Option<(String, Loss)> {
        let (place, state) = decode_saved_state(&store_reads::read(root.join(SAVED)).ok()?).ok()?;
        let is_own = state.owner.group.is_none() || state.owner.group == group;
        if !is_own || state.log_end == 0 {
            return None;
        }
        // The contents are what a return to the empty state would lose.
        Some((place, Loss::between(&state, &State::default())))
    }

    /// The tier's URL, followed by the cluster and broker names.
    pub fn place(&self) -> &str {
        &self.replica.place
    }

    /// The time for which the tier's masters had run at the last commit.
    pub fn elapsed_ms(&self) -> i64 {
        self.replica.with_state(|state| state.timeline.elapsed_ms)
    }

    pub fn is_writer(&self) -> bool {
        self.replica.is_writer.load(Ordering::Relaxed)
    }

    /// Keeps a foreign store or a clone from reading the tier. Call it before the broker serves. Blocks.
    ///
    /// # Errors
    /// Fails if the tier's threads have stopped.
    pub fn check_store(&self, group: Option<RandomId>, log: Range<u64>) -> Result<()> {
        self.replica.set_refusal(self.threads.block_on(self.replica.objection(group, log))?);
        Ok(())
    }

    /// Keeps the current state of the manifest for good. [`Tier::start`] then does nothing, so nothing is written.
    pub fn freeze(&self) {
        self.replica.pin(self.replica.state());
    }

    /// What [`Tier::rewind`] would drop.
    ///
    /// # Errors
    /// Fails if the rewind would.
    pub fn preview_rewind(&self) -> BoxFuture<'_, Result<Loss>> {
        self.on_writer(|writer| writer.rewind(Consent::DryRun).boxed())
    }

    /// Makes this master's store the tier's owner, and returns what that drops.
    ///
    /// # Errors
    /// Fails on a slave, or if the logs differ too far back.
    pub fn take_over(&self, consent: Consent) -> BoxFuture<'_, Result<Loss>> {
        self.on_writer(move |writer| writer.take_over(consent).boxed())
    }
}
