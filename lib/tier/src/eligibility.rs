//! Decides whether a store belongs to the group that owns the tier. It needs no request to the bucket.
//!
//! The evidence is the group id in the manifest, the store's own record of its part (`membership.rs`), and whether its
//! commit log has the tier's last record. An *objection* is a reason against the store. Once it is set as the
//! *refusal*, the store neither reads nor changes the tier. A master checks before its claim (`write/claim.rs`), and a
//! slave all the time ([`follow_writer`]).
use crate::error::{Result, TierError, blocking};
use crate::host::Host;
use crate::log_files::LogBuffer;
use crate::manifest::state::State;
use crate::membership::{Part, REPLACED, holder, not_owner};
use crate::replica::Replica;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use uringmq_proto::body::identity::RandomId;

const SLAVE_PERIOD: Duration = Duration::from_millis(500);

impl Replica {
    /// Whether the tier's last record is in this part of the commit log. A record holds its store host and time, so two
    /// groups never share one.
    async fn has_last_record(&self, state: &State, log: &Range<u64>) -> Result<bool> {
        let Some(last) = state.last_record.filter(|last| log.contains(&last.phy)) else { return Ok(false) };
        let files = self.log.clone();
        blocking(move || {
            let mut buffer = LogBuffer::default();
            let read = files.read(last.phy..last.phy + u64::from(last.bytes), &mut buffer);
            read.is_ok() && crc32fast::hash(buffer.bytes()) == last.crc
        })
        .await
    }

    /// Why a store with this group id and commit log may not use the tier, if it may not.
    pub(crate) async fn objection(&self, group: Option<RandomId>, log: Range<u64>) -> Result<Option<TierError>> {
        let state = self.state();
        if state.number > 0
            && let Some(why) = self.membership.objection(&state)
        {
            return Ok(Some(not_owner(&state, why)));
        }
        let was_member = self.membership.record.load().is_some();
        if self.is_related(group, &log).await? {
            return Ok(None);
        }
        // A former member gets the benefit of the doubt, unless both ids are known and so differ.
        let are_ids_known = state.owner.group.is_some() && group.is_some();
        if was_member && !are_ids_known {
            return Ok(None);
        }
        Ok(Some(match state.owner.group {
            Some(_) => TierError::Foreign(holder(&state)),
            None => not_owner(&state, "this commit log lacks its last record"),
        }))
    }

    /// Whether the tier's messages, if any, are known to be this group's.
    pub(crate) async fn is_related(&self, group: Option<RandomId>, log: &Range<u64>) -> Result<bool> {
        let state = self.state();
        let has_id = group.is_some() && group == state.owner.group;
        let is_new_slave = group.is_none() && log.end == 0;
        // As after a restore in tier format 1, which records no owner.
        let adjoins = state.owner.group.is_none() && log.start == state.log_end;
        Ok(has_id || is_new_slave || adjoins || state.log_end == 0 || self.has_last_record(&state, log).await?)
    }

    /// The refusal for a diverged store that cannot show that it has been a member since the last restore or takeover.
    pub(crate) fn objection_to_rewind(&self, state: &State) -> Option<TierError> {
        (state.owner.term > 0 && self.membership.record.load().is_none()).then(|| not_owner(state, REPLACED))
    }

    pub(crate) fn set_refusal(&self, refusal: Option<TierError>) {
        self.membership.refusal.store(refusal.map(Arc::new));
    }

    /// Records this store's part in the claim of `state`. A full disk must not stop uploads, so a failure is only
    /// logged.
    pub(crate) async fn record_part(self: &Arc<Self>, state: Arc<State>, part: Part) -> Result<()> {
        let replica = self.clone();
        if let Err(error) = blocking(move || replica.membership.save(&state, part)).await? {
            warn!(%error, "failed to record the store's part in the tier; its next claim may wait or be refused");
        }
        Ok(())
    }
}

/// A slave's task, until the broker stops. A store that replicates from the writer is a member, wherever it came from.
pub(crate) async fn follow_writer(replica: Arc<Replica>, host: Arc<dyn Host>) -> Result<()> {
    // Records from this commit log offset on have arrived by replication, and are newer than the present claim.
    let mut new_from = host.progress().await?.log_end;
    let mut claim_number = 0;
    loop {
        let progress = host.progress().await?;
        let state = replica.state();
        if claim_number != state.claim_number {
            claim_number = state.claim_number;
            new_from = new_from.max(state.log_end);
        }
        // A slave may be unable to query its master. A record that it has received, and that the writer has then
        // uploaded, proves the same.
        let replicated = new_from..progress.log_end;
        if replica.membership.proven_claim() != Some(state.claim_number)
            && (replica.has_last_record(&state, &replicated).await? || host.is_uploading(None).await)
        {
            replica.record_part(state, replica.membership.as_member()).await?;
        }
        replica.set_refusal(replica.objection(host.group_id(), progress.log_min..progress.log_end).await?);
        tokio::time::sleep(SLAVE_PERIOD).await;
    }
}
