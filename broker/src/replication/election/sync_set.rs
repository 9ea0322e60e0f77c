//! The tasks of controller mode, on the replication shard. Every broker applies the controller's views, refreshes its
//! heartbeats and saves its replica state. A master also takes over (`take_over.rs`), and then watches its members and
//! changes the SyncStateSet ([`changes`]). [`uringmq_broker_rules::replication::sync_set`] has the set's terms and
//! rules.
//!
//! A *learner* is a slave that copies the log, but is never added to the set. `switch` is the [`ControllerModeState`],
//! named after Apache's auto-switch HA protocol. `replicas.look()` has the controller polled at once.
pub(crate) mod changes;
mod standing;
mod take_over;

use crate::replication::Replication;
use crate::replication::election::Election;
use crate::replication::election::controller::last_master::LastMaster;
use crate::replication::election::state::{ControllerModeState, limits};
use changes::{consider_all, propose_removal};
use futures_lite::future;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::replication::delays;
use uringmq_broker_rules::replication::resign::CutOff;
use uringmq_broker_shard::base::poll;
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::store_files;
use uringmq_runtime::{sleep, spawn_local, until_tick};

/// The pause after the controller has not removed lagging members.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);
/// How often the log offsets that heartbeats report are refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// How often the replica state is saved, if it has changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Updates the replica state and the heartbeat fields from the log's current offsets.
pub(super) fn observe_log(election: &Election) {
    switch(election).observe_offsets(&election.shard);
    standing::publish(election);
}

/// Periodically refreshes the heartbeat fields and the master's lease, until the broker stops.
pub(crate) async fn refresh_periodically(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    spawn_local(save_replica_state(election)).detach();
    let mut held_lease = true;
    while !shard.gate.is_closed() {
        observe_log(election);
        switch.renew_lease(shard);
        switch.poll_membership(shard);
        switch.note_removed();
        switch.replicas.replicas_min.store(shard.config.borrow().min_in_sync_replicas, Ordering::Relaxed);
        let holds_lease = shard.holds_lease();
        if held_lease && !holds_lease {
            warn!("this master's lease has ended; it acknowledges nothing");
        } else if !held_lease && holds_lease {
            info!("this master's lease was renewed");
        }
        held_lease = holds_lease;
        sleep(until_tick(REFRESH_INTERVAL)).await;
    }
}

/// Saves the replica state and the last master at startup, periodically, and when shutdown begins.
async fn save_replica_state(election: &Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let mut saved_master = None;
    loop {
        let is_last = shard.stopping.is_closed();
        observe_log(election);
        let mut saved = switch.replica_state.save(shard).await;
        let master = LastMaster::of(&switch.view(), switch.replicas.id, shard.address());
        if saved.is_ok()
            && let Some(master) = master
            && saved_master.as_ref() != Some(&master)
        {
            saved = master.save(shard).await;
            saved_master = saved.is_ok().then_some(master);
        }
        if is_last {
            if let Err(error) = saved {
                warn!(%error, "failed to save the replica's state at shutdown");
            }
            return;
        }
        shard.report(Task::Save(store_files::REPLICA_STATE.name()), &saved);
        shard.sleep(until_tick(SAVE_INTERVAL)).await;
    }
}

/// Applies the views that the agent receives from the controller, until shutdown begins.
pub(crate) async fn watch(election: &Election) {
    let shard = &election.shard;
    let switch = switch(election);
    switch.count_in_sync(shard);
    replication(election).update_replicated(); // lets a master that is the only member acknowledge at once
    let views = switch.replicas.views.clone();
    while !shard.stopping.is_closed() {
        let view = future::or(async { views.recv_async().await.ok() }, async {
            shard.stopping.closed().await;
            None
        });
        let Some(view) = view.await else { return };
        switch.apply_view(election, view);
        replication(election).update_replicated();
    }
}

/// On a master: takes over, then periodically removes lagging members from the SyncStateSet, and drops expired epochs.
pub(crate) async fn check(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let period = Duration::from_millis(shard.config().check_sync_state_set_ms);
    take_over::run(election).await;
    spawn_local(watch_delays(election)).detach();
    spawn_local(resign_if_cut_off(election)).detach();
    while !shard.stopping.is_closed() {
        future::or(shard.sleep(period), switch.departed.wait()).await;
        poll::until(period, || !switch.is_changing()).await;
        switch.count_in_sync(shard);
        let late = switch.sync_set().leaving(limits(shard), Instant::now());
        if !late.is_empty() && !shard.stopping.is_closed() && switch.try_begin_change() {
            let is_removed = propose_removal(election, late).await;
            switch.end_change();
            if !is_removed {
                shard.sleep(REMOVAL_RETRY).await;
            }
        }
        trim_epochs(election).await;
    }
}

/// Has members removed that keep acknowledgements waiting, early enough for the waiting sends to succeed.
async fn watch_delays(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    while !shard.stopping.is_closed() {
        shard.sleep(delays::SAMPLE).await;
        let config = shard.config();
        let mut awaited = switch.sync_set().awaited();
        // Acknowledgements wait for single members only with `allAckInSyncStateSet`.
        awaited.retain(|id| config.all_in_sync() && (config.shrink_on_disconnect || ack_of(election, *id).is_some()));
        switch.sample_delays(shard, &replication(election).slaves, &awaited);
        if awaited.iter().any(|id| switch.sync_set().is_slow(*id)) {
            switch.departed.set();
            switch.reported.set(); // ends the wait for a joining replica
        }
        consider_all(election);
    }
}

/// Offers to resign while too few members follow this master, because the others may still reach each other. Requires
/// `allAckInSyncStateSet`, since only then do they have every acknowledged message.
async fn resign_if_cut_off(election: &Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let mut cut_off = CutOff::default();
    while !shard.stopping.is_closed() {
        let config = shard.config();
        let members = switch.view().set.len() as u32;
        let stalled = switch.sync_set().stalled_members(limits(shard)) as u32;
        let following = shard.marks.in_sync().min(members - stalled);
        let is_cut_off = config.all_in_sync() && config.too_few(following) && !config.too_few(members);
        if cut_off.should_resign(is_cut_off) {
            warn!("too few members of the SyncStateSet follow this master; offering to resign");
            switch.replicas.resign().await;
        }
        shard.sleep(CutOff::CHECK_INTERVAL).await;
    }
}

/// Whether every connected member has the log up to `end`.
pub(crate) fn members_have(election: &Election, end: u64) -> bool {
    switch(election).view().set.iter().all(|id| ack_of(election, *id).is_none_or(|acked| acked >= end))
}

/// The offset up to which a replica has this log; `None` if it is not connected.
pub(super) fn ack_of(election: &Election, id: i64) -> Option<u64> {
    replication(election).slaves.ack_of(&election.shard, id)
}

/// Drops the epochs whose data retention has deleted, and saves the epoch file.
async fn trim_epochs(election: &Election) {
    switch(election).epochs.edit(|epochs| epochs.trim(election.shard.marks.min().0));
    if let Err(e) = switch(election).save_epochs(&election.shard).await {
        warn!(error = %e, "failed to save the epoch file");
    }
}

fn replication(election: &Election) -> &Replication {
    election.replication.local()
}

pub(crate) fn switch(election: &Election) -> &ControllerModeState {
    replication(election).switch.as_ref().expect("in controller mode")
}
