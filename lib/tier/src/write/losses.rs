//! The writer's handling of objects that the bucket has lost, which means that they are missing or damaged.
//!
//! Reads, patrols (`verify/patrol.rs`) and verifications add them to `Replica::lost`. This module reports that list,
//! commits it for the next master, and repairs the manifest itself. Other objects are replaced elsewhere: a snapshot
//! and its compacted files by the next snapshot, and the rest by `rewrite/repair.rs`.
use super::writer::Writer;
use crate::error::{Result, TierError};
use crate::host::Progress;
use crate::lost::{FINDING, describe};
use crate::manifest::change::Change;
use crate::manifest::commits::{self, COMMITS};
use crate::manifest::salvage::{self, Readable, unless_lost};
use crate::manifest::state::State;
use crate::verify::walk;
use std::sync::atomic::Ordering;
use tracing::warn;

impl Writer {
    /// Runs in each of the writer's steps.
    pub(crate) async fn follow_losses(&mut self, progress: &Progress) -> Result<()> {
        let state = self.state();
        // After a new claim, adopt the last master's list.
        if self.losses_compared < state.claim_number {
            state.lost.iter().for_each(|object| self.replica.lost.add(*object));
        }
        self.patrols.start_if_due(&self.replica, progress.period);
        if self.replica.lost.includes_manifest.load(Ordering::Relaxed) {
            self.repair_manifest().await?;
        }
        let mut lost = self.replica.lost.objects();
        if lost == state.lost && self.losses_compared == state.number {
            return Ok(());
        }
        for object in lost.iter().copied() {
            if !self.replica.needs(object).await? {
                self.replica.lost.remove(object);
            }
        }
        lost = self.replica.lost.objects();
        self.host.report(FINDING, describe(&lost));
        if lost != state.lost {
            self.commit(vec![Change::Lost(lost)], Vec::new()).await?;
        }
        self.losses_compared = state.number;
        Ok(())
    }

    /// Writes this broker's copy of the manifest into a bucket that has lost a part of it.
    pub(crate) async fn repair_manifest(&mut self) -> Result<()> {
        let known = self.state();
        if !commits::numbers(self.replica.bucket(), COMMITS, known.number + 1).await?.is_empty() {
            return Err(TierError::Conflict);
        }
        self.replica.membership.check()?;
        if self.replica.membership.objection(&known).is_some() || !self.is_same_tier(&known).await? {
            return Err(TierError::LostCommit(known.number));
        }
        self.replica.install(salvage::rebase(self.replica.bucket(), State::clone(&known), Vec::new()).await?).await?;
        self.replica.lost.includes_manifest.store(false, Ordering::Relaxed);
        // Other objects may have been lost with it.
        self.patrols.begun = None;
        warn!(commit = known.number, "the tier had lost a part of its manifest; uploaded it again");
        Ok(())
    }

    /// Whether the bucket still holds the tier that `known` describes. An empty one may be a directory that is not
    /// mounted, and one with another claim has been given to another store.
    async fn is_same_tier(&self, known: &State) -> Result<bool> {
        let bucket = self.replica.bucket();
        let found = Readable::of(bucket).await?.next().await?.unwrap_or_default();
        if found.claim_number >= known.claim_number {
            return Ok(found.claim == known.claim);
        }
        if unless_lost(commits::read(bucket, known.number).await)?.is_some_and(|(_, crc)| crc == known.crc) {
            return Ok(true);
        }
        let Some(snapshot) = &known.snapshot else { return Ok(false) };
        Ok(unless_lost(walk(bucket, snapshot.object, |_| Ok(())).await)?.is_some())
    }
}
