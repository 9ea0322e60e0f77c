//! Decides whether a replica may delete a segment that its retention has selected. Runs on shard 0.
//!
//! A slave needs a reason of its own, and its master must no longer have the segment. So neither its own full disk nor
//! the master's loss of a segment makes it delete one.
//!
//! Expiry calls [`permits`] for each segment, and [`release`] just before it deletes one. A replica with its *own
//! retention* expires its log by its own configuration, not the group's, and does not wait for its master.
use super::peers;
use crate::replication::repair::Repair;
use tracing::warn;
use uringmq_broker_rules::repair::forced_expiry::{FullMaster, Member, Verdict};
use uringmq_broker_shard::Shard;
use uringmq_proto::types::PhyOffset;

/// Whether the segment that ends at `end` may go. `is_forced` says that only a lack of space selects it.
pub(crate) async fn permits(repair: &Repair, end: PhyOffset, is_forced: bool) -> bool {
    let shard = &repair.shard;
    let state = repair.whole_log();
    state.set_kept_by_slaves(false);
    if state.is_fetching() {
        return false;
    }
    if shard.is_slave() {
        return shard.config().has_own_retention() || is_deleted_by_master(repair, end.0).await;
    }
    let is_alone = state.extent().peers.is_empty() && shard.marks.in_sync() <= 1;
    !is_forced || is_alone || permits_force(repair, end.0).await
}

async fn is_deleted_by_master(repair: &Repair, end: u64) -> bool {
    if end <= repair.whole_log().extent().expired {
        return true;
    }
    let Some(master) = repair.control.local().registration.master() else {
        return can_never_ask_master(&repair.shard);
    };
    peers::bounds(repair, &master).await.is_some_and(|log| log.min >= end)
}

/// Whether this slave knows its master only by `haMasterAddress`.
pub(crate) fn can_never_ask_master(shard: &Shard) -> bool {
    let config = shard.config();
    !config.controller_mode && config.namesrv_addr.0.is_empty() && !config.namesrv_by_address_server
}

/// Whether a master with peers may delete the segment for lack of space.
async fn permits_force(repair: &Repair, end: u64) -> bool {
    let poll = peers::poll(repair).await;
    let state = repair.whole_log();
    let config = repair.shard.config();
    if end <= state.extent().expired {
        return true;
    }
    let statuses = poll.peers.iter().map(|peer| peer.status).filter(|status| !status.has_own_retention);
    let members =
        Vec::from_iter(statuses.map(|status| Member { has_room: status.has_room, is_complete: status.is_complete }));
    let master = FullMaster {
        members: &members,
        awaited: poll.awaited,
        controller_mode: config.controller_mode,
        successors_min: config.min_in_sync_replicas.max(1) as usize,
        full_for: state.full_for(),
    };
    let verdict = master.verdict();
    if verdict != Verdict::DeleteInGroup {
        state.set_kept_by_slaves(true);
    }
    verdict != Verdict::AwaitSuccessor
}

/// Records that the permitted segment is deleted next. Returns false if it must stay, because a fetch has begun since.
pub(crate) async fn release(repair: &Repair, end: PhyOffset) -> bool {
    let state = repair.whole_log();
    if state.is_fetching() {
        return false;
    }
    state.release(end.0, repair.shard.config().has_own_retention());
    if let Err(error) = state.save(&repair.shard).await {
        warn!(%error, "failed to save the extent of the commit log; retrying");
    }
    true
}
