//! How a master adds a replica to the SyncStateSet and removes members, with the controller's approval
//! (`CONTROLLER_ALTER_SYNC_STATE_SET`). One change runs at a time. A new member is proposed only once it has everything
//! that was acknowledged before acknowledgements began to wait for it.
use super::{ack_of, replication, standing, switch};
use crate::replication::election::Election;
use crate::replication::election::controller::AlterError;
use crate::replication::peers::connected_slave::ConnectedSlave;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_broker_rules::replication::sync_set::Candidate;
use uringmq_broker_shard::base::poll;
use uringmq_runtime::{sleep, spawn_local, timeout};

/// How long a joining replica has to catch up before the attempt is abandoned. Also the pause after a failed proposal.
const JOIN_WAIT: Duration = Duration::from_secs(3);

/// Asks the controller to remove the members `late`, however few remain. Waits for a change that is in progress.
pub(crate) async fn leave(election: &Election, late: BTreeSet<i64>) {
    if poll::until(JOIN_WAIT, || switch(election).try_begin_change()).await {
        propose_removal(election, late).await;
        switch(election).end_change();
    }
}

/// Returns whether the controller has removed the members `late`.
pub(super) async fn propose_removal(election: &Election, late: BTreeSet<i64>) -> bool {
    let switch = switch(election);
    let without = switch.removal(&late);
    // Acknowledgements keep waiting for the lagging members until the controller approves.
    match switch.replicas.alter(without).await {
        Ok(view) => {
            // `Ok` does not mean that the change was applied: the controller may have refused it, for example after an
            // election. So check the returned set.
            let is_removed = view.epoch == switch.replicas.view_at_start.epoch && view.set.is_disjoint(&late);
            if is_removed && late.is_subset(&switch.replicas.removed.load()) {
                info!(ids = ?late, set = ?view.set, "took the replicas of removed nodes out of the SyncStateSet");
            } else if is_removed {
                info!(?late, set = ?view.set, "removed lagging replicas from the SyncStateSet");
            }
            switch.apply_view(election, view);
            replication(election).update_replicated();
            is_removed
        }
        Err(e) => {
            warn!(?late, error = %e, "failed to remove lagging replicas from the SyncStateSet");
            false
        }
    }
}

/// Considers the replicas whose last report came at a time when they could not join.
pub(super) fn consider_all(election: &'static Election) {
    let slaves = replication(election).slaves.all().clone();
    for slave in slaves.iter().filter(|slave| slave.has_reported()) {
        consider(election, slave);
    }
}

/// Handles a replica's offset report: if it has caught up and is not a member, starts adding it to the SyncStateSet.
pub(crate) fn consider(election: &'static Election, slave: &ConnectedSlave) {
    let shard = &election.shard;
    let switch = switch(election);
    let Some(id) = slave.id() else { return };
    let is_member = switch.sync_set().is_member(id);
    // A lagging member that could not be removed may have caught up.
    if is_member && (shard.marks.in_sync() as usize) < switch.view().set.len() {
        switch.count_in_sync(shard);
    }
    if !slave.is_learner() && switch.note_qualified(id) {
        standing::publish(election);
    }
    if slave.is_learner() || is_member || switch.is_changing() {
        return;
    }
    let candidate = Candidate {
        id,
        follows: slave.has_reported() && slave.confirmed(shard) >= switch.epoch_start(),
        is_needed: shard.config.borrow().too_few(shard.marks.in_sync()),
    };
    if !switch.sync_set().may_join(candidate, Instant::now()) {
        return;
    }
    switch.begin_change();
    spawn_local(async move {
        join(election, id).await;
        switch.end_change();
    })
    .detach();
}

/// Adds a replica in three steps: acknowledgements begin to wait for it, it catches up with those that did not, and the
/// controller is asked. So it is never a member without every acknowledged message. The caller has begun a change.
async fn join(election: &Election, id: i64) {
    let shard = &election.shard;
    let switch = switch(election);
    switch.begin_join(id);
    switch.renew_lease(shard);
    replication(election).update_replicated();
    // Read the log's end on the writer's shard. Every later acknowledgement waits for the joining replica too, so the
    // replica has all acknowledged messages once it reaches this offset.
    let floor = shard.run_on(shard.writer_shard, |s| async move { s.marks.written.load(Ordering::Acquire) });
    let Some(floor) = floor.await else { return };
    let has_all = async {
        while ack_of(election, id).is_some_and(|acked| acked < floor) {
            if switch.sync_set().is_slow(id) {
                return false;
            }
            switch.reported.wait().await;
        }
        ack_of(election, id).is_some()
    };
    let has_all = timeout(JOIN_WAIT, has_all).await.unwrap_or(false);
    // A newer set that settles an earlier proposal of this replica also ends the wait for it. Messages beyond `floor`
    // may then have been acknowledged without it, so it must start again.
    let is_awaited = switch.sync_set().awaited().contains(&id);
    if !has_all || !is_awaited {
        switch.abandon_join(id);
        debug!(id, "a replica fell behind before it was proposed for the SyncStateSet");
        replication(election).update_replicated();
        return;
    }
    let with = switch.propose_join(shard, id);
    match switch.replicas.alter(with).await {
        Ok(view) => {
            // `Ok` is also returned for a refused change, so check the returned set.
            if view.epoch == switch.replicas.view_at_start.epoch && view.set.contains(&id) {
                info!(id, set = ?view.set, "added a caught-up replica to the SyncStateSet");
            }
            switch.end_join(id);
            switch.apply_view(election, view);
        }
        Err(AlterError::NotMade(e)) => {
            warn!(id, error = e, "failed to add a caught-up replica to the SyncStateSet");
            switch.end_join(id);
            replication(election).update_replicated();
            sleep(JOIN_WAIT).await;
        }
        // The replica may still become a member. Acknowledgements wait for it until a newer set shows the outcome, and
        // a later report proposes it again.
        Err(AlterError::Unknown(e)) => {
            warn!(id, error = e, "outcome of adding a replica to the SyncStateSet is unknown");
            sleep(JOIN_WAIT).await;
        }
        Err(AlterError::Stopping) => return,
    }
    replication(election).update_replicated();
}
