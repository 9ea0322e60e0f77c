//! Keeps a planned stop of a master from losing messages that it has acknowledged but not yet replicated. Runs on the
//! replication shard, once the master acknowledges nothing new.
use super::sync_set::{ack_of, leave, switch};
use crate::base::poll;
use crate::replication::Replication;
use crate::shard::Shard;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{error, warn};
use uringmq_runtime::{spawn_local, timeout};

/// How long a stop waits for slaves that are connected but behind. Supervisors usually allow 30 s or more.
const COPY_MAX: Duration = Duration::from_secs(8);
const CONTROLLER_MAX: Duration = Duration::from_secs(3);

/// Without a controller: waits until the slaves have the whole log, because an operator may promote any of them.
pub(crate) async fn await_slaves(shard: Rc<Shard>) {
    let slaves = &shard.get::<Replication>().slaves;
    let end = shard.marks.written.load(Ordering::Acquire);
    let least = || slaves.borrow().iter().filter(|it| it.next.get().is_some()).map(|it| it.confirmed(&shard)).min();
    if !poll::until(COPY_MAX, || least().is_none_or(|copied| copied >= end)).await {
        warn!(copied = least(), end, "a slave lacks the end of this log; do not promote it");
    }
}

fn other_members(shard: &Shard) -> BTreeSet<i64> {
    &switch(shard).view.borrow().set - &BTreeSet::from([switch(shard).replicas.id])
}

/// The other members of the SyncStateSet that are connected and have the log up to `end`.
pub(crate) fn holders(shard: &Shard, end: u64) -> BTreeSet<i64> {
    other_members(shard).into_iter().filter(|id| ack_of(shard, *id) >= Some(end)).collect()
}

/// Waits until a member of the SyncStateSet has the log up to `end`, and removes those that lack it, so that they
/// cannot be elected. If none has it, the group waits for this broker's return.
pub(crate) async fn keep_only_holders(shard: Rc<Shard>, end: u64) {
    if shard.config().all_in_sync() {
        return; // every member has all that was acknowledged
    }
    let most = || other_members(&shard).into_iter().filter_map(|id| ack_of(&shard, id)).max();
    poll::until(COPY_MAX, || most().is_none_or(|copied| copied >= end)).await;
    let behind = || &other_members(&shard) - &holders(&shard, end);
    // A second attempt is needed if another change of the set overtakes the first.
    for _ in 0..2 {
        let master = shard.clone();
        let late = behind();
        if late.is_empty() {
            return;
        }
        // The task is detached, so that a timeout does not cancel a change halfway.
        let removal = spawn_local(async move { leave(&master, late).await }).detach();
        if timeout(CONTROLLER_MAX, removal).await.is_none() {
            break;
        }
    }
    if !behind().is_empty() {
        error!(members = ?behind(), "members that may lack the end of this log can be elected; start this broker first");
    }
}
