//! How a master becomes the tier's only writer. It commits a *claim* to the manifest, which *fences* the last writer:
//! that one's next commit fails. The danger is a *clone* (or twin): a copy of a store, which has the group's id and the
//! same log up to the time of the copy. There are three ways to a claim:
//!
//! | Function | Started by | If the commit log has *diverged*: it lacks something that the tier has |
//! | --- | --- | --- |
//! | `claim_tier` | the master itself | Fails |
//! | `rewind` | `uringmq admin tier rewind` | Drops that from the tier |
//! | `take_over` | `uringmq admin tier takeover` | The same, and works for a store that would be refused |
//!
//! `eligibility.rs` decides whether a store is refused. A takeover, like a restore, begins a new *term*, in which all
//! stores of earlier terms are refused.
//!
//! `Writer::claim` is what this master commits; its random `writer` identifies this run. `Writer::namer` allocates
//! object ids under the number of that commit, and `namer.claim` is 0 until this writer has had the claim once.
//! `replica.membership` is the store's file `tierMember`, which says whose claim the store was last part of.
use super::rewind;
use super::snapshots::Snapshots;
use super::writer::{LastRun, Writer};
use crate::error::{Result, TierError};
use crate::format::object::Namer;
use crate::heartbeat;
use crate::host::Progress;
use crate::log_files::Agreement;
use crate::loss::Loss;
use crate::manifest::change::Change;
use crate::manifest::owner::Owner;
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::State;
use crate::manifest::{commits, history};
use crate::membership::{OWNER_RAN, Part, holder, not_owner};
use crate::replica::LogOf;
use futures_util::StreamExt;
use std::sync::atomic::Ordering;
use tracing::{info, warn};

const FORCED_ATTEMPTS_MAX: usize = 5;

/// How far an operator's command may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// Change nothing.
    DryRun,
    /// Refuse if the last master runs.
    IfStopped,
    Forced,
}

impl Writer {
    /// Claims the tier, unless this writer already has. Fails if the tier belongs to another store, if another writer
    /// has fenced this one, or if the commit log has diverged from the tier.
    pub(crate) async fn claim_tier(&mut self) -> Result<()> {
        let progress = self.host.progress().await?;
        // Compare with the saved state first, so that retention works while the bucket is down.
        let known = self.state();
        let had_diverged = self.has_diverged(progress).await?;
        self.replica.measure_lag(&progress).await?;
        self.replica.refresh().await?;
        let has_diverged = self.has_diverged(progress).await?;
        let state = self.state();
        if !self.has_claim() {
            if has_diverged && !had_diverged && state.claim_number != known.claim_number {
                // A new claim has uploaded records that this log lacks. That may be a failover, or a clone whose
                // controllers were cloned too. Keep the state from before, so that a takeover can return to it.
                self.replica.keep_own(known).await?;
            }
            self.check_store(&progress, has_diverged).await?;
            // A writer that has lost its claim never claims again, nor does the master of an older epoch.
            let had_claim = self.namer.claim > 0;
            let has_older_epoch = self.claim.epoch > 0 && self.claim.epoch < state.claim.epoch;
            if had_claim || has_older_epoch {
                return Err(TierError::Fenced(holder(&state)));
            }
            self.check_succession(&progress).await?;
            if has_diverged {
                return Err(TierError::Diverged(state.log_end));
            }
            self.commit_claim(&state, None, state.owner.term).await?;
        }
        let state = self.state();
        // The claim is new. It may also be from an operator's command, or from an attempt whose response was lost.
        if self.has_claim() && self.namer.claim != state.claim_number {
            info!(commit = state.claim_number, from = state.log_end, "claimed the tier");
            self.namer = Namer { claim: state.claim_number, serial: 0 };
            self.snapshots = Snapshots::default();
            self.replica.record_part(state, self.replica.membership.as_writer()).await?;
            self.replica.set_refusal(None);
            self.replica.is_writer.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn has_claim(&self) -> bool {
        self.state().claim.writer == self.claim.writer
    }

    async fn has_diverged(&self, progress: Progress) -> Result<bool> {
        let agreement = self.replica.compare_log(progress, LogOf::Master).await?;
        Ok(matches!(agreement, Agreement::EndsEarlier | Agreement::Differs))
    }

    fn refuse(&self, refusal: TierError) -> Result<()> {
        self.replica.set_refusal(Some(refusal.clone()));
        Err(refusal)
    }

    /// Fails if this store does not belong to the group that owns the tier.
    async fn check_store(&self, progress: &Progress, has_diverged: bool) -> Result<()> {
        let Some(group) = self.host.group_id() else { return Ok(()) };
        let mut objection = self.replica.objection(Some(group), progress.log_min..progress.log_end).await?;
        if objection.is_none() && has_diverged {
            objection = self.replica.objection_to_rewind(&self.state());
        }
        objection.map_or(Ok(()), |refusal| self.refuse(refusal))
    }

    /// Passes at once after a restart in place, a promotion or an election. Any other store could be on a copied
    /// volume, so it passes only if the last master has stopped.
    async fn check_succession(&mut self, progress: &Progress) -> Result<()> {
        let state = self.state();
        let is_elected = state.claim.epoch > 0 && self.claim.epoch > state.claim.epoch;
        // The claim that this store made or replicated from, if the store has certainly not been copied since.
        let proven = self.replica.membership.proven_claim();
        let is_successor = proven.is_some_and(|number| number == state.claim_number || is_elected);
        if is_successor || !self.is_last_master_running(progress).await? {
            self.replica.set_refusal(None);
            return Ok(());
        }
        // This may be a clone, which would find the owner stopped during its next restart. So the store records that
        // it is refused. An elected master does not, because it only has to wait for the deposed one to stop.
        if !is_elected {
            self.replica.record_part(state.clone(), Part::Outsider).await?;
        }
        self.refuse(not_owner(&state, OWNER_RAN))
    }

    async fn is_last_master_running(&mut self, progress: &Progress) -> Result<bool> {
        let address = self.state().claim.address.clone();
        if self.host.group_id().is_none() || address.is_empty() {
            return Ok(false);
        }
        // The request finds a master that cannot reach the bucket, or that is idle and has no heartbeat.
        Ok(heartbeat::is_writer_running(self.replica.bucket(), &self.state(), progress.period, &mut self.silence)
            .await?
            || self.host.is_uploading(Some(address)).await)
    }

    /// Claims the tier if its state is still `checked`, and replaces its contents with `kept`, if given.
    async fn commit_claim(&mut self, checked: &State, kept: Option<State>, term: u64) -> Result<()> {
        commits::probe_fencing(self.replica.bucket()).await?;
        if self.state().number != checked.number {
            return Err(TierError::Conflict);
        }
        let owner = Owner { group: self.host.group_id().or(checked.owner.group), term };
        let mut changes = Vec::from_iter(kept.map(|kept| Change::Rewound(Box::new(kept))));
        changes.extend([Change::Claimed(self.claim.clone()), Change::Owned(owner)]);
        self.last_snapshot = LastRun::default();
        self.last_listing = LastRun::default();
        self.commit(changes, Vec::new()).await
    }

    /// Drops the rounds that the commit log lacks. Only a store that could otherwise claim the tier may do that.
    pub(crate) async fn rewind(&mut self, consent: Consent) -> Result<Loss> {
        self.replica.refresh().await?;
        if self.has_claim() {
            return Ok(Loss::default());
        }
        let progress = self.host.progress().await?;
        let current = self.state();
        self.check_store(&progress, self.has_diverged(progress).await?).await?;
        self.check_succession(&progress).await?;
        let kept = rewind::earlier_state(&self.replica, &current, progress).await?;
        let loss = Loss::between(&current, &kept);
        if consent != Consent::DryRun {
            self.commit_claim(&current, Some(kept), current.owner.term).await?;
            warn!(dropped_bytes = loss.dropped_bytes, %loss, "rewound the tier on an operator's request");
        }
        Ok(loss)
    }

    /// Makes this store the owner, whatever it is, and drops what does not lead up to its commit log.
    pub(crate) async fn take_over(&mut self, consent: Consent) -> Result<Loss> {
        // A forced takeover races with the commits of a master that still runs.
        for _ in 1..FORCED_ATTEMPTS_MAX {
            match self.try_take_over(consent).await {
                Err(TierError::Conflict) if consent == Consent::Forced => {}
                outcome => return outcome,
            }
        }
        self.try_take_over(consent).await
    }

    async fn try_take_over(&mut self, consent: Consent) -> Result<Loss> {
        self.replica.refresh().await?;
        if self.has_claim() {
            return Ok(Loss::default());
        }
        let progress = self.host.progress().await?;
        let is_last_master_running = consent != Consent::Forced && self.is_last_master_running(&progress).await?;
        let current = self.state();
        if is_last_master_running && consent == Consent::IfStopped {
            let text =
                format!("the tier's master at {} is running, and a takeover would end its backup", holder(&current));
            return Err(TierError::Refused(text.into()));
        }
        let kept = self.shared_state(&current).await?;
        let loss = Loss { is_last_master_running, ..Loss::between(&current, kept.as_ref().unwrap_or(&current)) };
        if consent != Consent::DryRun {
            self.commit_claim(&current, kept, current.owner.term + 1).await?;
            warn!(from = %holder(&current), %loss, "took the tier over on an operator's request");
        }
        Ok(loss)
    }

    /// The group's last state before a restore or a takeover replaced this store, if that is within the grace period.
    async fn state_before_replacement(&self, current: &State) -> Result<Option<State>> {
        let term = self.replica.membership.record.load_full().map(|record| record.term);
        let Some(term) = term.filter(|term| *term < current.owner.term) else { return Ok(None) };
        let bucket = self.replica.bucket();
        let mut later = commits::read_all(bucket, current.timeline.horizon + 1..=current.number);
        while let Some(read) = later.next().await {
            let Some((commit, _)) = unless_lost(read)? else { continue };
            if commit.changes.iter().any(|change| matches!(change, Change::Owned(owner) if owner.term > term)) {
                let state = unless_lost(history::state_after(bucket, commit.number - 1).await)?;
                return Ok(state.filter(|state| state.owner == Owner { group: self.host.group_id(), term }));
            }
        }
        Ok(None)
    }

    /// The state that this store continues, or `None` if that is `current`. A state has all its objects if its commit
    /// is not before the timeline's `horizon`.
    async fn shared_state(&self, current: &State) -> Result<Option<State>> {
        let progress = self.host.progress().await?;
        // First choice: the state that this store kept when a clone changed the tier, if it still has all its objects.
        let mut saved = None;
        if let Some(own) = self.replica.own_state.load_full().filter(|own| own.log_end >= progress.log_min)
            && rewind::agrees(&self.replica, progress, own.log_end, own.last_record).await?
        {
            saved = Some(State::clone(&own));
        }
        if saved.as_ref().is_some_and(|own| own.number >= current.timeline.horizon) {
            return Ok(saved);
        }
        // Second choice: the state from before another store replaced this one.
        if let Some(own) = self.state_before_replacement(current).await?
            && rewind::agrees(&self.replica, progress, own.log_end, own.last_record).await?
        {
            return Ok(Some(own));
        }
        // A store of another group shares nothing with the tier.
        let log = progress.log_min..progress.log_end;
        if current.owner.group.is_some() && !self.replica.is_related(self.host.group_id(), &log).await? {
            return Ok(Some(State::default()));
        }
        // Otherwise keep the tier as it is, less the rounds that this log lacks.
        if !self.has_diverged(progress).await? {
            return Ok(None);
        }
        match rewind::earlier_state(&self.replica, current, progress).await {
            // The clone may have deleted some objects of that state. They are then reported as lost.
            Err(TierError::NoRewind(_)) if saved.is_some() => Ok(saved),
            earlier => earlier.map(Some),
        }
    }
}
