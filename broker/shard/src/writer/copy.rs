//! Appends replicated data to a slave's commit log. The master's bytes are written unchanged, with the same direct
//! writes that a master uses, and the shards are notified as for any batch.
//! [`uringmq_broker::replication::log_copy::slave`] passes in chunks of whole records, and [`pipeline`] writes them.
mod pipeline;

use super::marks;
use crate::Log;
use crate::Shard;
use crate::committed::{Committed, Entry, Span};
use crate::writer::memory::{SharedLog, WriteBehind};
use crate::writer::unconfirmed::bound;
use crate::writer::{await_checkpoint, notify_all, sync};
use pipeline::Pipeline;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::FlushDiskType;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::spawn_unboxed;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

pub struct Copier {
    /// Holds `None` while chunks are being written, and after the copier is closed.
    log: SharedLog,
    lock: AsyncLock,
    /// The chunks that wait for the log, in its order. The replication link limits their size.
    inbox: RefCell<VecDeque<Job>>,
    /// Tells a running pipeline that the inbox has a new chunk.
    arrived: Event,
    /// Whether a task is appending the chunks of the inbox, or waits for the lock to do so. That task clears it right
    /// after it finds the inbox empty, with no await in between, so no chunk is left without a task.
    is_draining: Cell<bool>,
}

/// A chunk, and the channel for its result.
struct Job {
    piece: Piece,
    done: flume::Sender<Result<PhyOffset, StoreError>>,
}

impl Job {
    /// Publishes the chunk if it was appended, and reports the result.
    async fn finish(self, shard: &Rc<Shard>, appended: Result<(), StoreError>) {
        let end = self.piece.end();
        let outcome = match appended {
            Ok(()) => announce(shard, self.piece).await.map(|()| end),
            Err(error) => Err(error),
        };
        let _ = self.done.send(outcome); // fails only if the replication connection has already closed
    }
}

impl Copier {
    pub fn new(log: Log) -> Self {
        Copier {
            log: Rc::new(RefCell::new(Some(log))),
            lock: AsyncLock::default(),
            inbox: RefCell::default(),
            arrived: Event::default(),
            is_draining: Cell::new(false),
        }
    }

    fn of(shard: &Shard) -> &Self {
        let copier = shard.writer.as_ref().and_then(|writer| writer.copier.as_ref());
        copier.expect("chunks are sent only to a slave's writer")
    }

    /// Waits for all submitted chunks, then returns the log's end offset. Returns `None` if the copier is closed.
    pub async fn end(&self) -> Option<PhyOffset> {
        let _turn = self.lock.take().await;
        self.log.borrow().as_ref().map(|log| log.written() + log.unwritten())
    }

    /// Enables write-behind: a chunk is confirmed to the master as soon as it is in the shared-memory ring.
    pub fn use_ring(&self, shard: &Rc<Shard>) {
        WriteBehind::start(shard, self.log.clone());
    }

    /// Like `close`, but first writes out and removes the shared-memory ring.
    pub(super) async fn finish(&self, shard: &Rc<Shard>) {
        let _turn = self.lock.take().await;
        if let Some(behind) = shard.writer().behind.get() {
            behind.close(shard).await;
        }
        self.log.take();
    }

    /// Appends the chunks in the inbox, including those that arrive meanwhile.
    async fn drain(&self, shard: &Rc<Shard>) {
        assert!(shard.is_slave(), "only a slave copies another log");
        let _turn = self.lock.take().await;
        while let Some(job) = self.next_job() {
            match self.keep_in_ring(shard, &job.piece).await {
                Ok(true) => {
                    marks::advance_written(&shard.marks, job.piece.end());
                    job.finish(shard, Ok(())).await;
                }
                Ok(false) => {
                    let mut log = self.log.take().expect("the log is open and this task has the lock");
                    Pipeline::new(shard, self, &mut log).run(job).await;
                    self.log.replace(Some(log));
                }
                Err(error) => job.finish(shard, Err(error)).await,
            }
        }
        self.is_draining.set(false);
    }

    fn next_job(&self) -> Option<Job> {
        self.inbox.borrow_mut().pop_front()
    }

    /// Copies a chunk into the shared-memory ring. Returns false if there is no ring, or if the chunk must bypass it.
    async fn keep_in_ring(&self, shard: &Shard, piece: &Piece) -> Result<bool, StoreError> {
        if self.log.borrow().is_none() {
            return Err(StoreError::Poisoned { op: "append while stopping", at: piece.at });
        }
        let Some(behind) = shard.writer().behind.get() else { return Ok(false) };
        check_space(shard)?;
        if !behind.await_room(shard, piece.bytes.len()).await? {
            return Ok(false);
        }
        let mut log = self.log.borrow_mut();
        let log = log.as_mut().expect("the log is open and this task has the lock");
        log.place_copy(piece.at, &piece.bytes)?;
        behind.keep(log);
        Ok(true)
    }
}

fn check_space(shard: &Shard) -> Result<(), StoreError> {
    if shard.writer().is_reserve_spent.get() { Err(StoreError::DiskFull) } else { Ok(()) }
}

fn is_sync_flush(shard: &Shard) -> bool {
    shard.config.borrow().flush_disk_type == FlushDiskType::SyncFlush
}

/// Publishes an appended chunk to the shards, once it is durable under `SYNC_FLUSH`. If it needs the master's
/// confirmation, it is held until then.
async fn announce(shard: &Rc<Shard>, piece: Piece) -> Result<(), StoreError> {
    let (marks, writer) = (&shard.marks, shard.writer());
    let to = piece.end();
    let Piece { at: from, bytes, entries, hashes } = piece;
    if is_sync_flush(shard) && marks.durable() < to {
        sync(shard).await?;
    }
    let spans = SmallVec::from([Span { phy: from, at: 0, bytes: bytes.len() as u32, buffer: Arc::new(bytes) }]);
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

/// Sends a chunk to the writer shard, from any shard. An empty log starts at the offset of its first chunk. The append
/// completes even if the receiver is dropped, and further chunks may be submitted meanwhile.
///
/// The returned channel yields the chunk's end offset once it is written or in the shared-memory ring, and durable
/// under `SYNC_FLUSH`. It yields `OutOfRange` if the chunk does not continue the log. After a write error, the log may
/// end at any record of the chunk.
pub fn submit(shard: &Rc<Shard>, piece: Piece) -> flume::Receiver<Result<PhyOffset, StoreError>> {
    let (done, answer) = flume::bounded(1);
    let job = move |shard: Rc<Shard>| {
        let copier = Copier::of(&shard);
        copier.inbox.borrow_mut().push_back(Job { piece, done });
        if copier.is_draining.replace(true) {
            copier.arrived.set();
            return;
        }
        spawn_unboxed(async move { Copier::of(&shard).drain(&shard).await }).detach();
    };
    shard.post(shard.writer_shard, job);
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

impl Piece {
    pub fn end(&self) -> PhyOffset {
        self.at + self.bytes.len() as u64
    }
}
