//! Gives a slave the end offsets of the queues that have no message in its log. As a master it would otherwise number
//! their messages from 0 again, below the offsets of their consumers. Runs on shard 0.

use crate::replication::peers::agree::MasterLogClient;
use crate::replication::peers::calls::{self, CopyError, SyncError};
use crate::replication::state::TableSync;
use futures_util::future::join_all;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::metadata::topics::queues_of;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::writer::checkpoint::write_checkpoint;
use uringmq_proto::codes::request;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_remoting::connection::{CallError, Conn};
use uringmq_runtime::sleep;
use uringmq_store::StoreError;

/// The most `GET_MAX_OFFSET` requests in flight at once.
const AT_ONCE: usize = 32;
const POLL: Duration = Duration::from_millis(10);

/// Copies the missing end offsets from the master. They are durable when this returns. `has_begun` tells a retry that
/// some may be in memory only.
pub(super) async fn copy(
    table_sync: &TableSync,
    master: &MasterLogClient<'_>,
    has_begun: &mut bool,
) -> Result<(), CopyError> {
    let shard = &table_sync.shard;
    // If this log is empty, wait for data first. Only then is its start offset known, and a log that starts at 0 lacks
    // nothing.
    if shard.marks.written.load(Ordering::Acquire) == 0 {
        await_log(shard, master).await?;
    }
    if shard.marks.min().0 == 0 {
        return Ok(());
    }
    let conn = master.conn();
    if shard.config().light_queues() {
        add_light_queues(table_sync, &conn).await?;
    }
    let mut ends = Vec::new();
    for keys in all_queues(shard).await.chunks(AT_ONCE) {
        for end in join_all(keys.iter().map(|key| missing_end(shard, &conn, *key))).await {
            ends.extend(end?);
        }
    }
    *has_begun |= !ends.is_empty();
    if !*has_begun {
        return Ok(());
    }
    let log_end = await_log(shard, master).await?;
    // Let dispatch proceed past the master's confirm offset. Waiting could deadlock, because that offset may not
    // advance until this replica joins the SyncStateSet. As after startup, the slave then serves no reads until its
    // master has confirmed all dispatched records.
    let release = move |s: Rc<Shard>| async move {
        while s.marks.readable() < log_end && !s.stopping.is_closed() {
            s.writer().unconfirmed.release(&s, u64::MAX);
            sleep(POLL).await;
        }
    };
    shard.run_on(shard.writer_shard, release).await;
    for &(key, end) in &ends {
        shard
            .run_on(shard.owner(key), move |owner| continue_at(owner, key, end, log_end))
            .await
            .ok_or_else(stopping)??;
    }
    write_checkpoint(shard).await?;
    info!(queues = ends.len(), "copied the end offsets of idle queues from the master");
    Ok(())
}

/// Waits until this log reaches the present end of the master's, and returns that end.
async fn await_log(shard: &Shard, master: &MasterLogClient<'_>) -> Result<PhyOffset, SyncError> {
    let end = master.bounds().await?.max;
    let conn = master.conn();
    while shard.marks.written.load(Ordering::Acquire) < end {
        if !conn.is_open() {
            return Err(CallError::Closed(conn.peer()).into());
        }
        sleep(POLL).await;
    }
    Ok(PhyOffset(end))
}

/// Creates the light queues named in the master's consumer offsets. No table lists light queues, and only those with
/// consumers need their end offsets.
async fn add_light_queues(table_sync: &TableSync, conn: &Conn) -> Result<(), SyncError> {
    let (offsets, _) = calls::offsets(conn, calls::TIMEOUT).await?;
    for (index, (name, ..)) in offsets.rows().enumerate() {
        yield_periodically(index, AT_ONCE).await;
        table_sync.control.local().topics.restore_light_queues(names::split_topic_group(name).map(|(topic, _)| topic));
    }
    table_sync.shard.barrier().await;
    Ok(())
}

async fn all_queues(shard: &Shard) -> Vec<QueueKey> {
    let mut keys = Vec::new();
    for (index, topic) in shard.each_topic().enumerate() {
        keys.extend((0..queues_of(&topic.config) as u32).map(|queue| QueueKey { topic: topic.id, queue }));
        yield_periodically(index, OFFSET_ROWS).await;
    }
    keys
}

/// Returns the master's end offset for a queue that has had messages there but none on this slave.
async fn missing_end(shard: &Rc<Shard>, conn: &Conn, key: QueueKey) -> Result<Option<(QueueKey, u64)>, SyncError> {
    let own = shard.run_on(shard.owner(key), move |owner| async move { bounds(&owner, key).1 }).await;
    let topic = shard.topics.borrow().by_id(key.topic).map(|topic| topic.name.clone());
    let (Some(0), Some(topic)) = (own, topic) else { return Ok(None) };
    // For a static topic, `lo=false` asks for the physical queue's offset instead of the logical queue's.
    let ext = [("topic", (&*topic).into()), ("queueId", i64::from(key.queue).into()), ("lo", false.into())];
    let code = request::GET_MAX_OFFSET;
    let end = calls::offset_field(&calls::call(conn, code, &ext).await?, code, "offset")?;
    Ok((end > 0).then_some((key, end)))
}

/// Makes the queue continue at offset `end`, unless the log up to `log_end` has one of its messages. Runs on the
/// queue's owner shard.
async fn continue_at(owner: Rc<Shard>, key: QueueKey, end: u64, log_end: PhyOffset) -> Result<(), StoreError> {
    while owner.dispatch.at() < log_end {
        if owner.stopping.is_closed() {
            return Err(stopping());
        }
        sleep(POLL).await;
        owner.take_quiet_hints();
    }
    let Some(queue) = owner.queues.get_or_make(key, &owner.topics.borrow()) else { return Ok(()) };
    let last = QueueOffset(end - 1);
    if !queue.cq.begin_at(last) {
        return Ok(());
    }
    // The queue's files need an entry to persist the offset. Recovery writes the same placeholder for an expired queue.
    queue.cq.append(last, Entry::hole(PhyOffset(0)));
    let flushed = queue.cq.flush().await;
    queue.cq.trim(owner.marks.min()).await?;
    queue.cq.close_idle();
    flushed
}
