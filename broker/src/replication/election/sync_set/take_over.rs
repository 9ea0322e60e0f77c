//! The first steps of an elected master. It inherits the SyncStateSet, so the controller can elect another member as
//! long as it has not shown that it can serve. Then it removes the members that do not follow it yet.
//!
//! A member *follows* once it has this master's log up to the start of its epoch; any other is *absent*. A member is
//! *dead* if the controller gets no heartbeats from it.
//!
//! In `switch`, the state of controller mode, `view` has the controller's latest epoch and set, and `replicas.first`
//! those that elected this broker. `altering` lets one task at a time change the set, and `started` is when this role
//! began. `replicas.look()` has the controller polled at once, which also updates `replicas.dead`.
use super::{CUT_OFF_SECONDS, ack_of, propose_removal, replication, standing, switch};
use crate::replication::election::Election;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_shard::base::poll;

/// How often a master that waits for members asks the controller which of them are alive.
const LOOK_INTERVAL: Duration = Duration::from_millis(300);
/// How long an incomplete winner waits to be healed or replaced before it serves.
const RELIEF_MAX: Duration = Duration::from_secs(5);
/// How long a winner keeps dead members without which no send can succeed. They may only be out of the leading
/// controller's hearing, and by then that controller has given way. Once they are removed, nobody else can be elected.
const NEEDED_MEMBERS_WAIT: Duration = Duration::from_secs(10);

/// Returns when this master has taken over, or shutdown begins.
pub(super) async fn run(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let config = shard.config();
    if !switch.replicas.is_taking_over() {
        return;
    }
    // No replica joins meanwhile.
    switch.altering.set(true);
    let mut unfollowed_since = None;
    loop {
        let is_ready = poll::until(LOOK_INTERVAL, || config.monitor.watch.has_started() && can_serve(election)).await;
        if shard.stopping.is_closed() || switch.view.borrow().epoch != switch.replicas.first.epoch {
            switch.altering.set(false);
            return;
        }
        let absent = absent_members(election);
        if is_ready && (absent.is_empty() || propose_removal(election, absent).await) {
            break;
        }
        resign_if_unfollowed(election, &mut unfollowed_since).await;
        switch.replicas.look();
        if is_ready {
            shard.sleep(LOOK_INTERVAL).await;
        }
    }
    switch.altering.set(false);
    switch.replicas.taking_over.store(false, Ordering::Release);
    switch.count_in_sync(shard);
    replication(election).update_replicated();
    standing::publish(election);
    info!(set = ?switch.view.borrow().set, "took over as master");
    super::consider_all(election);
}

/// Whether enough replicas follow for sends to succeed, or no other member is left that could do better.
fn can_serve(election: &Election) -> bool {
    let switch = switch(election);
    let config = election.shard.config.borrow();
    let absent = absent_members(election);
    let members = &switch.view.borrow().set;
    let dead = switch.replicas.dead.load();
    let has_successor = members.iter().any(|id| *id != switch.replicas.id && !dead.contains(id));
    let is_incomplete = election.shard.findings.missing().is_some();
    if has_successor && is_incomplete && switch.started.elapsed() < RELIEF_MAX {
        return false;
    }
    let slaves = replication(election).slaves.borrow();
    let candidates = slaves.iter().filter(|slave| !slave.learner.get()).filter_map(|slave| slave.replica.get());
    let mut copies = members - &absent;
    copies.extend(candidates.filter(|id| follows(election, *id)));
    let awaited = if config.all_in_sync() { 1 } else { config.in_sync_replicas };
    if copies.len() >= config.min_in_sync_replicas.max(awaited) as usize {
        return true;
    }
    if !absent.is_subset(&dead) {
        return false; // a live member may still connect
    }
    let needs_absent = !absent.is_empty() && copies.len() < config.min_in_sync_replicas as usize;
    !needs_absent || switch.started.elapsed() >= NEEDED_MEMBERS_WAIT
}

/// Offers to resign if members run but none connects, as when this broker's replication port is closed. The controller
/// waits much longer for a winner, because it cannot tell that from a slow start.
async fn resign_if_unfollowed(election: &Election, since: &mut Option<Instant>) {
    let switch = switch(election);
    let config = election.shard.config();
    let runs_elsewhere = !switch.replicas.reach.responding().is_disjoint(&switch.view.borrow().set);
    let has_slave = replication(election).slaves.borrow().iter().any(|slave| slave.replica.get().is_some());
    if !config.all_in_sync() || !config.monitor.watch.has_started() || !runs_elsewhere || has_slave {
        *since = None;
        return;
    }
    let limit = Duration::from_millis(config.controller_heartbeat_timeout_ms);
    if since.get_or_insert_with(Instant::now).elapsed() >= limit.max(Duration::from_secs(CUT_OFF_SECONDS.into())) {
        warn!("members of the SyncStateSet run, but none connects to this new master; offering to resign");
        switch.replicas.resign().await;
        *since = None;
    }
}

fn absent_members(election: &Election) -> BTreeSet<i64> {
    let mut members = switch(election).view.borrow().set.clone();
    members.retain(|id| *id != switch(election).replicas.id && !follows(election, *id));
    members
}

/// Whether a replica is connected, and has all that this master brought into its epoch.
fn follows(election: &Election, id: i64) -> bool {
    ack_of(election, id).is_some_and(|acked| acked >= switch(election).epoch_start())
}
