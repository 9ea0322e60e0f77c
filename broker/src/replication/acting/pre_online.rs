//! A starting master takes the consumer offsets that were committed at its slaves, like Apache's
//! `BrokerPreOnlineService`. It runs on shard 0 before the broker accepts connections, so no client reads an old
//! offset, and no slave copies one over its own.
use crate::control::offsets_file::stored_offsets_version;
use crate::control::peers::PeerError;
use crate::control::registration::{Master, slaves};
use crate::control::resets::Recent;
use crate::control::slave_commits::{self, Basis, Commit};
use crate::control::{REGISTRATION_WAIT_MAX, persist};
use crate::delivery::pop::REVIVE_GROUP;
use crate::delivery::pop::progress::REVIVE_NEXT_GROUP;
use crate::replication::acting::Acting;
use crate::replication::acting::hand_over::FIELD;
use crate::replication::peers::agree::{Bounds, MasterLogClient};
use crate::replication::peers::calls::{self, SyncError};
use crate::replication::repair::whole_log::rivals;
use crate::replication::state::polling;
use futures_util::future::join_all;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::entry_at;
use uringmq_proto::body::large::COMPRESSED;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_proto::{fastjson, names};
use uringmq_remoting::connection::Conn;
use uringmq_store::StoreError;

/// How long to wait for a slave's first response, and for a NameServer's if the configuration implies slaves.
const REPLY_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
enum SlaveOffsetsError {
    #[error("no response within {REPLY_WAIT:?}")]
    Silent,
    #[error("its commit log differs from this one at {0}, so its offsets name other messages")]
    Diverged(PhyOffset),
    #[error("{0}")]
    Slave(#[from] SyncError),
    #[error("{0}")]
    Peer(#[from] PeerError),
    #[error("{0}")]
    Store(#[from] StoreError),
}

/// A slave's log bounds and committed offsets, with the connections to that slave.
struct Fetched<'a> {
    slave: MasterLogClient<'a>,
    conn: Rc<Conn>,
    log: Bounds,
    commits: Arc<Vec<Commit>>,
}

/// A consumer offset from a slave that is to replace this master's offset.
struct Accepted {
    key: QueueKey,
    group: Arc<str>,
    offset: i64,
    /// The commit log offset of the last consumed message, used to check that master and slave have the same log.
    /// `None` if there is no such message, or either broker has deleted it.
    last: Option<PhyOffset>,
}

/// Merges the slaves' consumer offsets into this master's. A failure of that is only logged, because it just causes
/// redelivery. Fails if the group's master runs at another address, as when this store is a copy of its.
pub(crate) async fn meet_replicas(acting: &Acting) -> Result<(), StoreError> {
    let shard = &acting.shard;
    let config = shard.config();
    if config.controller_mode || config.skip_pre_online || shard.marks.readable().0 == 0 {
        return Ok(());
    }
    let expects_slaves = config.total_replicas > 1 || config.in_sync_replicas > 1 || config.slave_acting_master;
    let Some(found) =
        slaves::find(acting.control.local(), if expects_slaves { REPLY_WAIT } else { REGISTRATION_WAIT_MAX }).await
    else {
        warn!("no NameServer returned the slave list; starting without the consumer offsets of any slave");
        return Ok(());
    };
    let masters = found.iter().filter(|(id, _)| *id == 0).map(|(_, addr)| addr.clone());
    if let Some(what) = rivals::ask(acting.repair, masters.collect()).await {
        return Err(StoreError::Refused { path: config.store_root.clone(), what });
    }
    // The NameServers may still list this address from a time when it was a slave's.
    let slaves = found
        .into_iter()
        .filter(|(id, addr)| *id > 0 && !shard.has_address(addr))
        .map(|(_, broker)| Master { ha: String::new(), broker });
    let slaves = Vec::from_iter(slaves);
    for (slave, fetched) in slaves.iter().zip(join_all(slaves.iter().map(|slave| fetch(acting, slave))).await) {
        let addr = &slave.broker;
        match async { take(acting, fetched?).await }.await {
            Ok(taken) => info!(addr, taken, "took consumer offsets from a slave"),
            Err(why) => warn!(addr, %why, "failed to take a slave's consumer offsets; messages may be consumed again"),
        }
    }
    if !slaves.is_empty()
        && let Err(error) = persist::save_offsets(acting.control.local()).await
    {
        warn!(%error, "failed to save the consumer offsets of the slaves; retrying");
    }
    Ok(())
}

async fn fetch<'a>(acting: &'a Acting, at: &'a Master) -> Result<Fetched<'a>, SlaveOffsetsError> {
    let reached = async {
        let slave = MasterLogClient::connect(&acting.shard, at).await?;
        let log = slave.bounds().await?;
        Ok((
            log,
            slave,
            acting.control.local().peers.connect(&acting.shard.config().broker_name, &at.broker, REPLY_WAIT).await?,
        ))
    };
    let (log, slave, conn) =
        acting.shard.timeout(REPLY_WAIT, reached).await.unwrap_or(Err(SlaveOffsetsError::Silent))?;
    let code = request::GET_ALL_CONSUMER_OFFSET;
    let ext = [(FIELD, true.into()), (COMPRESSED, true.into())];
    let answer = calls::call(&conn, code, &ext).await?;
    let stored = stored_offsets_version(acting.control.local());
    let commits = run_off_shard(usize::MAX, move || commits_of(answer, stored)).await;
    Ok(Fetched { slave, conn, log, commits: Arc::new(commits?) })
}

/// Extracts the consumer offsets from a slave's response. A UringMQ slave returns only the offsets that were committed
/// there. An Apache slave returns its whole table: offsets of queues that consumers pulled at the slave are always
/// used, and the others only if the table's version is at least the master's (`stored`), as in the Apache broker.
fn commits_of(answer: OwnedCommand, stored: DataVersion) -> Result<Vec<Commit>, SyncError> {
    let code = request::GET_ALL_CONSUMER_OFFSET;
    let is_own = answer.get(FIELD).is_some();
    let text = calls::decompressed_body(code, answer)?;
    if is_own {
        return slave_commits::parse(&text).map_err(SyncError::body(code));
    }
    let table: ConsumerOffsetTable = fastjson::from_slice(&text).map_err(SyncError::body(code))?;
    let commit = |(name, queue, offset): (&str, u32, i64)| {
        let was_pulled = table.pull_offset_table.get(name).is_some_and(|queues| queues.contains_key(&(queue as i32)));
        let basis = if was_pulled { Basis::Pulled } else { (table.data_version >= stored).then_some(Basis::Listed)? };
        let (topic, group) = names::split_topic_group(name)?;
        Some(Commit { topic: topic.into(), group: group.into(), queue, offset, basis })
    };
    Ok(table.rows().filter_map(commit).collect())
}

/// Validates and applies one slave's offsets. Returns the number of changed offsets.
async fn take(acting: &Acting, fetched: Fetched<'_>) -> Result<usize, SlaveOffsetsError> {
    let shard = &acting.shard;
    let Fetched { slave, conn, log, commits } = fetched;
    let resets = acting.control.local().resets.recent();
    let parts = shard.run_on_all(move |owner| select(owner, commits.clone(), resets.clone(), log)).await;
    let mut accepted = Vec::from_iter(parts.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten());
    // The slave's offsets are valid here only if both logs hold the same messages. Comparing the newest consumed
    // message is enough, because logs that have diverged never match again.
    if let Some(newest) = accepted.iter().filter_map(|row| row.last).max()
        && let Some(record) = shard.stored_record(newest, 0).await?
        && !slave.has(newest.0, &record).await?
    {
        return Err(SlaveOffsetsError::Diverged(newest));
    }
    // Keep the offsets of a group that this master lacks only if the slave has the group, which was then created there.
    // A group that neither broker has was deleted.
    let is_known =
        |row: &Accepted| shard.groups.borrow().get(&row.group).is_some() || names::is_light_queue(&row.group);
    if !accepted.iter().all(is_known) {
        let theirs = polling::groups(&conn).await?.subscription_group_table;
        accepted.retain(|row| is_known(row) || theirs.contains_key(&*row.group));
    }
    let count = accepted.len();
    let accepted = Arc::new(accepted);
    let apply = move |owner: Rc<Shard>| {
        let own = accepted.iter().filter(|row| owner.owner(row.key) == owner.id);
        own.for_each(|row| owner.offsets.set(row.key, &row.group, row.offset));
        async {}
    };
    shard.run_on_all(apply).await;
    Ok(count)
}

/// Selects the commits that should replace the offsets of this shard's queues. `log` holds the bounds of the slave's
/// log.
async fn select(
    owner: Rc<Shard>,
    commits: Arc<Vec<Commit>>,
    resets: Recent,
    log: Bounds,
) -> Result<Vec<Accepted>, StoreError> {
    let mut accepted = Vec::new();
    for (index, commit) in commits.iter().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        let Some(queue) = commit.key_on(&owner).and_then(|key| owner.queues.get(key)) else { continue };
        // Skip the internal groups for transaction checks and POP revival, whose progress the master tracks itself.
        if commit.offset < 0 || [names::TRANS_CONSUMER, REVIVE_GROUP, REVIVE_NEXT_GROUP].contains(&&*commit.group) {
            continue;
        }
        // Clamp to the queue's end: a master that has lost the end of its log reuses those offsets for new messages.
        let offset = commit.offset.min(queue.cq.max().0 as i64);
        let at_master = owner.offsets.get(queue.key, &commit.group).unwrap_or(-1);
        if offset == at_master || !commit.replaces(at_master, resets.has(&commit.topic, &commit.group)) {
            continue;
        }
        let last = if offset > 0 { entry_at(&queue, offset as u64 - 1).await? } else { None };
        let last = last.map(|entry| entry.phy).filter(|phy| phy.0 >= log.min.max(owner.marks.min().0));
        // A message beyond the end of the slave's log cannot have been consumed there.
        if last.is_none_or(|phy| phy.0 < log.max) {
            accepted.push(Accepted { key: queue.key, group: commit.group.clone(), offset, last });
        }
    }
    Ok(accepted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_table_of_an_apache_slave_counts_only_where_it_was_pulled() {
        let bases = |stored_counter| {
            let body = r#"{"dataVersion":{"counter":5,"stateVersion":0,"timestamp":1},
                "offsetTable":{"T@g":{0:7,1:8},"odd":{0:1}},"pullOffsetTable":{"T@g":{1:9}}}"#;
            let answer = OwnedCommand { body: body.into(), ..OwnedCommand::default() };
            let commits = commits_of(answer, DataVersion { counter: stored_counter, state_version: 0, timestamp: 1 });
            Vec::from_iter(commits.unwrap().iter().map(|commit| (commit.offset, commit.basis)))
        };
        assert_eq!(bases(5), [(7, Basis::Listed), (8, Basis::Pulled)]);
        assert_eq!(bases(6), [(8, Basis::Pulled)]);
    }
}
