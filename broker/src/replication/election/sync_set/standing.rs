//! Derives what this broker's heartbeats say about its ability to lead. The controller compares the members, so a
//! master is replaced only for a cause that its successor does not share.
use super::switch;
use crate::replication::election::Election;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::standing::Standing;

const STUTTER: &str = "stutter";

/// Updates the standing, and has a change sent at once. Call it several times a second.
pub(super) fn publish(election: &Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let now = Instant::now();
    let (replicas, fitness) = (&switch.replicas, &switch.fitness);
    let stutters = fitness.stutters(now);
    if stutters {
        shard.findings.set(STUTTER, Level::Warning, "this broker keeps pausing; check its CPU limit and its host");
    } else {
        shard.findings.clear(STUTTER);
    }
    let is_disk_full = shard.marks.disk_full.load(Ordering::Relaxed) != 0;
    let mut standing = Standing {
        awaits_all: shard.config.borrow().all_in_sync(),
        is_incomplete: shard.findings.missing().is_some(),
        is_impaired: is_disk_full || stutters,
        unreached: replicas.reach.unreached(),
        ..Standing::default()
    };
    if !shard.is_slave() {
        standing.wants_relief = fitness.wants_relief(standing.is_fit(), now);
        standing.led_epoch = if replicas.is_taking_over() { 0 } else { replicas.view_at_start.epoch };
        standing.qualifying = switch.sync_set().qualifying().clone();
    }
    let before = replicas.standing.load_full();
    if standing.wants_relief && !before.wants_relief {
        warn!(is_disk_full, stutters, missing = shard.findings.missing(), "asking the controller for a fitter master");
    }
    if standing != *before {
        replicas.standing.store(Arc::new(standing));
        replicas.look();
    }
}
