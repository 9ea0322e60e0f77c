//! Appends replicated data to a slave's commit log. The master's bytes are written unchanged, with the same direct
//! writes that a master uses, and the shards are notified as for any batch. [`crate::replication::slave`] passes in one
//! chunk of whole records at a time.
use super::marks;
use crate::Log;
use crate::config::FlushDiskType;
use crate::shard::Shard;
use crate::shard::committed::{Committed, Entry, Span};
use crate::shard::mesh::Msg;
use crate::writer::memory::{SharedLog, WriteBehind};
use crate::writer::unconfirmed::bound;
use crate::writer::{Writer, await_checkpoint, notify_all, sync};
use smallvec::smallvec;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::spawn_unboxed;
use uringmq_store::StoreError;
use uringmq_store::turn::AsyncLock;

pub struct Copier {
    /// Holds `None` while a chunk is being written, and after the copier is closed.
    log: SharedLog,
    lock: AsyncLock,
}

impl Copier {
    pub fn new(log: Log) -> Self {
        Copier { log: Rc::new(RefCell::new(Some(log))), lock: AsyncLock::default() }
    }

    /// Waits for any append in progress, then returns the log's end offset. Returns `None` if the copier is closed.
    pub async fn end(&self) -> Option<PhyOffset> {
        let _turn = self.lock.take().await;
        self.log.borrow().as_ref().map(|log| log.written() + log.unwritten())
    }

    /// Enables write-behind: a chunk is confirmed to the master as soon as it is in the shared-memory ring.
    pub(crate) fn use_ring(&self, shard: &Rc<Shard>) {
        WriteBehind::start(shard, self.log.clone());
    }

    /// Like `close`, but first writes out and removes the shared-memory ring.
    pub(super) async fn finish(&self, shard: &Rc<Shard>) {
        let _turn = self.lock.take().await;
        if let Some(behind) = shard.get::<Writer>().behind.get() {
            behind.close(shard).await;
        }
        self.log.take();
    }

    /// Waits for any append in progress, and makes all later appends fail.
    pub async fn close(&self) {
        let _turn = self.lock.take().await;
        self.log.take();
    }

    /// Appends a replicated chunk, and returns the log's new end offset. The data is then written or in the
    /// shared-memory ring, and durable under `SYNC_FLUSH`. An empty log starts at the offset of its first chunk.
    ///
    /// Fails with `OutOfRange` if the chunk does not start at the log's end. After a write error, no part of the chunk
    /// counts as appended.
    async fn append(&self, shard: &Rc<Shard>, piece: Piece) -> Result<PhyOffset, StoreError> {
        assert!(shard.is_slave(), "only a slave copies another log");
        let _turn = self.lock.take().await;
        if self.log.borrow().is_none() {
            return Err(StoreError::Poisoned { op: "append while stopping", at: piece.at });
        }
        if shard.get::<Writer>().is_reserve_spent.get() {
            return Err(StoreError::DiskFull);
        }
        let to = match self.keep_in_ring(shard, &piece).await? {
            Some(to) => to,
            None => {
                let mut log = self.log.take().expect("the log is open and this task has the lock");
                let written = write(shard, &mut log, &piece).await;
                self.log.replace(Some(log));
                written?
            }
        };
        announce(shard, piece, to).await?;
        Ok(to)
    }

    /// Copies a chunk into the shared-memory ring, and returns the log's new end offset. Returns `None` if there is no
    /// ring, or if the chunk must bypass it.
    async fn keep_in_ring(&self, shard: &Shard, piece: &Piece) -> Result<Option<PhyOffset>, StoreError> {
        let Some(behind) = shard.get::<Writer>().behind.get() else { return Ok(None) };
        if !behind.await_room(shard, piece.bytes.len()).await? {
            return Ok(None);
        }
        let mut log = self.log.borrow_mut();
        let log = log.as_mut().expect("the log is open and this task has the lock");
        log.place_copy(piece.at, &piece.bytes)?;
        Ok(Some(behind.keep(log).map_or(piece.at, |kept| kept.to)))
    }
}

async fn write(shard: &Rc<Shard>, log: &mut Log, piece: &Piece) -> Result<PhyOffset, StoreError> {
    let _pending = shard.on_disk.watch.begin();
    let (marks, from) = (&shard.marks, piece.at);
    if log.written() == PhyOffset(0) && from != PhyOffset(0) {
        log.start_at(from).await?;
        marks::start_at(marks, from);
        shard.on_disk.to.fetch_max(from.0, Ordering::AcqRel);
    }
    log.place_copy(from, &piece.bytes)?;
    let to = log.write(false).await?.to;
    shard.on_disk.to.fetch_max(to.0, Ordering::AcqRel);
    shard.get::<Writer>().grown(shard, from, to);
    Ok(to)
}

/// Publishes an appended chunk to the shards, after syncing it under `SYNC_FLUSH`. If it needs the master's
/// confirmation, it is held until then.
async fn announce(shard: &Rc<Shard>, piece: Piece, to: PhyOffset) -> Result<(), StoreError> {
    let (marks, writer) = (&shard.marks, shard.get::<Writer>());
    let Piece { at: from, bytes, entries, hashes } = piece;
    marks::advance_written(marks, to);
    if shard.config().flush_disk_type == FlushDiskType::SyncFlush {
        sync(shard).await?;
    }
    let spans = smallvec![Span { phy: from, at: 0, bytes: bytes.len() as u32, buffer: Arc::new(bytes) }];
    let committed = Committed { since: Instant::now(), from, to, spans, entries, hashes };
    if shard.config().confirms() {
        writer.unconfirmed.hold(committed);
        writer.unconfirmed.release(shard, bound(shard));
    } else {
        marks::advance_readable(marks, to);
        notify_all(shard, committed);
    }
    await_checkpoint(shard, writer).await;
    Ok(())
}

/// Sends a chunk to the writer shard, from any shard. The returned channel yields the result. The append completes even
/// if the receiver is dropped.
pub fn submit(shard: &Rc<Shard>, piece: Piece) -> flume::Receiver<Result<PhyOffset, StoreError>> {
    let (done, answer) = flume::bounded(1);
    let job = move |shard: Rc<Shard>| {
        spawn_unboxed(async move {
            let copier = shard.try_get::<Writer>().and_then(|writer| writer.copier.as_ref());
            let copier = copier.expect("chunks are sent only to a slave's writer");
            // Sending fails only if the replication connection has already closed.
            let _ = done.send(copier.append(&shard, piece).await);
        })
        .detach();
    };
    shard.mesh.push(shard.writer_shard, Msg::Run(Box::new(job)));
    answer
}

/// A chunk of the master's commit log that starts at the offset `at`. It holds validated whole records, and
/// end-of-segment blanks with all their padding.
pub struct Piece {
    pub at: PhyOffset,
    pub bytes: Vec<u8>,
    pub entries: Vec<Entry>,
    /// The hashes of the entries' index keys.
    pub hashes: Vec<u32>,
}
