//! The first steps of an elected master: it waits until it can serve, and then removes the members that do not follow
//! it yet. [`uringmq_broker_rules::replication::take_over`] has the terms and the decision.
use super::changes::{consider_all, propose_removal};
use super::{ack_of, replication, standing, switch};
use crate::replication::election::Election;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::replication::resign::Unfollowed;
use uringmq_broker_rules::replication::take_over::Winner;
use uringmq_broker_shard::base::poll;

/// How often a master that waits for members asks the controller which of them are alive.
const LOOK_INTERVAL: Duration = Duration::from_millis(300);

/// Returns when this master has taken over, or shutdown begins.
pub(super) async fn run(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let config = shard.config();
    if !switch.replicas.is_taking_over() {
        return;
    }
    // No replica joins meanwhile.
    switch.begin_change();
    let mut unfollowed = Unfollowed::default();
    loop {
        let is_ready = poll::until(LOOK_INTERVAL, || config.monitor.watch.has_started() && can_serve(election)).await;
        if shard.stopping.is_closed() || switch.sync_set().is_replaced() {
            switch.end_change();
            return;
        }
        let absent = absent_members(election);
        if is_ready && (absent.is_empty() || propose_removal(election, absent).await) {
            break;
        }
        resign_if_unfollowed(election, &mut unfollowed).await;
        switch.replicas.look();
        if is_ready {
            shard.sleep(LOOK_INTERVAL).await;
        }
    }
    switch.end_change();
    switch.replicas.taking_over.store(false, Ordering::Release);
    switch.count_in_sync(shard);
    replication(election).update_replicated();
    standing::publish(election);
    info!(set = ?switch.view().set, "took over as master");
    consider_all(election);
}

fn can_serve(election: &Election) -> bool {
    let switch = switch(election);
    let config = election.shard.config.borrow();
    let slaves = replication(election).slaves.all();
    let candidates = slaves.iter().filter(|slave| !slave.is_learner()).filter_map(|slave| slave.id());
    let winner = Winner {
        id: switch.replicas.id,
        members: switch.view().set.clone(),
        absent: absent_members(election),
        dead: BTreeSet::clone(&switch.replicas.dead.load()),
        candidates: candidates.filter(|id| follows(election, *id)).collect(),
        is_incomplete: election.shard.findings.missing().is_some(),
        waited: switch.time_in_role(),
        members_min: config.min_in_sync_replicas as usize,
        copies_awaited: if config.all_in_sync() { 1 } else { config.in_sync_replicas as usize },
    };
    winner.can_serve()
}

/// Offers to resign if members run but none connects, as when this broker's replication port is closed. The controller
/// waits much longer for a winner, because it cannot tell that from a slow start.
async fn resign_if_unfollowed(election: &Election, unfollowed: &mut Unfollowed) {
    let switch = switch(election);
    let config = election.shard.config();
    let runs_elsewhere = !switch.replicas.reach.responding().is_disjoint(&switch.view().set);
    let has_slave = replication(election).slaves.all().iter().any(|slave| slave.id().is_some());
    let is_unfollowed = config.all_in_sync() && config.monitor.watch.has_started() && runs_elsewhere && !has_slave;
    let heartbeat_timeout = Duration::from_millis(config.controller_heartbeat_timeout_ms);
    if unfollowed.should_resign(is_unfollowed, heartbeat_timeout, Instant::now()) {
        warn!("members of the SyncStateSet run, but none connects to this new master; offering to resign");
        switch.replicas.resign().await;
    }
}

fn absent_members(election: &Election) -> BTreeSet<i64> {
    let mut members = switch(election).sync_set().other_members();
    members.retain(|id| !follows(election, *id));
    members
}

/// Whether a replica is connected, and has all that this master brought into its epoch.
fn follows(election: &Election, id: i64) -> bool {
    ack_of(election, id).is_some_and(|acked| acked >= switch(election).epoch_start())
}
