//! Completes a batch once it would survive a crash of the process: passes it to replication, makes it visible to
//! consumers, and acknowledges it.
use super::marks;
use super::{PendingBatch, notify_all};
use crate::Shard;
use crate::committed::Committed;
use crate::mesh::Msg;
use std::sync::atomic::Ordering;
use std::time::Instant;
use uringmq_store::commit_log::Written;
use uringmq_store::io::glommio::OpKind;

/// A batch that is written, but still waits for a sync or for the SyncStateSet.
pub(super) struct Unsynced {
    pub(super) waiting: PendingBatch,
    pub(super) written: Written,
    pub(super) since: Instant,
    /// The batch's queue entries and record buffers for the shards, if they were already collected for replication.
    committed: Option<Committed>,
}

/// Publishes and acknowledges a written batch without waiting for a sync, for `ASYNC_FLUSH`.
pub(super) fn announce(shard: &Shard, mut waiting: PendingBatch, written: Written) {
    if shard.config.borrow().confirms() {
        return Unsynced::begin(shard, waiting, written).commit(shard, OpKind::Acked);
    }
    let slaves = shard.config.borrow().awaits_slaves(shard.marks.in_sync()).then_some(written.to);
    // Advance the watermarks and send the batch to the shards before acknowledging, because the client may read its
    // message immediately, on any shard. A pull needs the batch's queue entries. With `asyncFlushAck=MEMORY` it also
    // needs the batch's buffers, since the record may not be in the log files yet.
    marks::advance_written(&shard.marks, written.to);
    marks::advance_readable(&shard.marks, written.to);
    notify_all(shard, waiting.committed(shard, written.from, written.to));
    waiting.acknowledge(shard, OpKind::Acked, None, |run| slaves.is_none() || !run.wait_durable);
    if slaves.is_some() {
        waiting.acknowledge(shard, OpKind::Acked, slaves, |run| run.wait_durable);
    }
}

impl Unsynced {
    /// Acknowledges the broker's own messages that need only be written, and passes the batch to replication, which
    /// runs in parallel with the sync. `commit` handles the other messages.
    pub(super) fn begin(shard: &Shard, mut waiting: PendingBatch, written: Written) -> Self {
        let marks = &shard.marks;
        let since = Instant::now();
        marks::advance_written(marks, written.to);
        waiting.acknowledge(shard, OpKind::Acked, None, |run| !run.wait_durable);
        let slaves = marks.slaves.load(Ordering::Relaxed) > 0;
        let confirms = shard.config.borrow().confirms();
        let committed = (slaves || confirms).then(|| waiting.committed(shard, written.from, written.to));
        if slaves && let Some(early) = &committed {
            shard.mesh.push(shard.ha_shard, Msg::Written(early.spans.iter().cloned().collect()));
        }
        Unsynced { waiting, written, since, committed }
    }

    /// Call once the batch is as durable as the flush mode requires. Makes it readable and acknowledges it, or holds it
    /// until the required replicas have it.
    pub(super) fn commit(self, shard: &Shard, kind: OpKind) {
        let Unsynced { mut waiting, written: Written { from, to, .. }, committed, .. } = self;
        let mut committed = committed.unwrap_or_else(|| waiting.committed(shard, from, to));
        committed.since = Instant::now();
        if shard.config.borrow().confirms() {
            let writer = shard.writer();
            writer.unconfirmed.hold(committed);
            waiting.acknowledge(shard, kind, Some(to), |run| run.wait_durable);
            return writer.release(shard);
        }
        marks::advance_readable(&shard.marks, to);
        let slaves = shard.config.borrow().awaits_slaves(shard.marks.in_sync()).then_some(to);
        notify_all(shard, committed);
        waiting.acknowledge(shard, kind, slaves, |run| run.wait_durable);
    }
}
