//! Controller mode: a slave may join the SyncStateSet only when it could serve as master. A master judges by the log
//! offset alone, so the slave first connects as a learner, which no master of any version adds to the set. It
//! reconnects as a candidate once it has the log, the data that predates the log, and the metadata, and no finding
//! says that it is incomplete.
use crate::replication::election::Election;
use crate::replication::election::sync_set::{observe_log, switch};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;
use uringmq_broker_shard::writer::sync_log;
use uringmq_runtime::sleep;

const POLL: Duration = Duration::from_millis(10);

/// On the replication shard: resolves when this slave could replace a master whose log ended at `master_end`.
pub(crate) async fn until_able_to_lead(election: &Election, master_end: u64) {
    let shard = &election.shard;
    let switch = switch(election);
    while shard.marks.written.load(Ordering::Acquire) < master_end || switch.replica_state.get().lacks_older_data {
        sleep(POLL).await;
    }
    // Have `tables.rs` sync and save all metadata now. It wakes on `topics.adopted`, and calls `copy_saved`.
    let ticket = switch.copy_tickets.request();
    election.control.run(|control| async move { control.topics.adopted.set() }).await;
    switch.copy_tickets.until_saved(ticket).await;
    // Check `lacks_older_data` again: the metadata sync may have restored a deleted topic, whose data from before this
    // log must then be copied too. Also sync the log to disk, so that a power cut cannot shorten it after `unverified`
    // is cleared.
    while switch.replica_state.get().lacks_older_data
        || (shard.marks.durable().0 < master_end && sync_log(shard).await.is_err())
    {
        sleep(POLL).await;
    }
    switch.replica_state.change(|replica_state| replica_state.unverified = false);
    while shard.findings.missing().is_some() {
        sleep(POLL).await;
    }
    observe_log(election);
    switch.replicas.look();
    info!("this replica has the master's log and tables, and may join the SyncStateSet");
}

/// Before a slave joins the SyncStateSet, it requests that all metadata be synced from the master and saved. Returns
/// the sequence number of that request if one is pending. Pass it to `copy_saved` when the sync is done.
pub(crate) async fn wanted_copy(election: &Election) -> Option<u64> {
    if !election.shard.config().controller_mode {
        return None;
    }
    let wanted = |election: &'static Election| async move { switch(election).copy_tickets.pending() };
    election.shards.run_on(election.shard.ha_shard, wanted).await?
}

pub(crate) async fn copy_saved(election: &Election, ticket: u64) {
    election
        .shards
        .run_on(
            election.shard.ha_shard,
            move |election| async move { switch(election).copy_tickets.note_saved(ticket) },
        )
        .await;
}

/// Whether this slave must still copy the data that predates its log (queue end offsets and compacted messages) before
/// it may join the SyncStateSet. [`older_data_copied`] ends the wait.
pub(crate) async fn awaits_older_data(election: &Election) -> bool {
    let lacks = |election: &'static Election| async move { switch(election).replica_state.get().lacks_older_data };
    let config = election.shard.config();
    config.controller_mode
        && !config.learner
        && election.shards.run_on(election.shard.ha_shard, lacks).await == Some(true)
}

pub(crate) async fn older_data_copied(election: &Election) {
    let clear = |election: &'static Election| async move {
        switch(election).replica_state.change(|replica_state| replica_state.lacks_older_data = false)
    };
    election.shards.run_on(election.shard.ha_shard, clear).await;
}

/// Records that this slave has rebuilt queues from its log, so they lack the data that predates the log.
pub(crate) async fn older_data_lost(election: &Election) {
    let shard = &election.shard;
    if shard.config().controller_mode && shard.is_slave() {
        let set = |election: &'static Election| async move {
            switch(election).replica_state.change(|replica_state| replica_state.lacks_older_data = true)
        };
        election.shards.run_on(shard.ha_shard, set).await;
    }
}
