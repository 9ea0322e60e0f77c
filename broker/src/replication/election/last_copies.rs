//! Keeps a planned stop of a master from losing messages that it has acknowledged but not yet replicated. Runs on the
//! replication shard, once the master acknowledges nothing new.
use super::sync_set::changes::leave;
use super::sync_set::{ack_of, switch};
use crate::replication::election::Election;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{error, warn};
use uringmq_broker_shard::base::poll;
use uringmq_runtime::{spawn_local, timeout};

/// How long a stop waits for slaves that are connected but behind. Supervisors usually allow 30 s or more.
const COPY_MAX: Duration = Duration::from_secs(8);
const CONTROLLER_MAX: Duration = Duration::from_secs(3);

/// Without a controller: waits until the slaves have the whole log, because an operator may promote any of them.
pub(crate) async fn await_slaves(election: &Election) {
    let slaves = &election.replication.local().slaves;
    let end = election.shard.marks.written.load(Ordering::Acquire);
    let least = || slaves.all().iter().filter(|it| it.has_reported()).map(|it| it.confirmed(&election.shard)).min();
    if !poll::until(COPY_MAX, || least().is_none_or(|copied| copied >= end)).await {
        warn!(copied = least(), end, "a slave lacks the end of this log; do not promote it");
    }
}

fn other_members(election: &Election) -> BTreeSet<i64> {
    switch(election).sync_set().other_members()
}

/// The other members of the SyncStateSet that are connected and have the log up to `end`.
pub(crate) fn holders(election: &Election, end: u64) -> BTreeSet<i64> {
    other_members(election).into_iter().filter(|id| ack_of(election, *id) >= Some(end)).collect()
}

/// Waits until a member of the SyncStateSet has the log up to `end`, and removes those that lack it, so that they
/// cannot be elected. If none has it, the group waits for this broker's return.
pub(crate) async fn keep_only_holders(election: &'static Election, end: u64) {
    if election.shard.config().all_in_sync() {
        return; // every member has all that was acknowledged
    }
    let most = || other_members(election).into_iter().filter_map(|id| ack_of(election, id)).max();
    poll::until(COPY_MAX, || most().is_none_or(|copied| copied >= end)).await;
    let behind = || &other_members(election) - &holders(election, end);
    // A second attempt is needed if another change of the set overtakes the first.
    for _ in 0..2 {
        let late = behind();
        if late.is_empty() {
            return;
        }
        // The task is detached, so that a timeout does not cancel a change halfway.
        let removal = spawn_local(async move { leave(election, late).await }).detach();
        if timeout(CONTROLLER_MAX, removal).await.is_none() {
            break;
        }
    }
    if !behind().is_empty() {
        error!(members = ?behind(), "members that may lack the end of this log can be elected; start this broker first");
    }
}
