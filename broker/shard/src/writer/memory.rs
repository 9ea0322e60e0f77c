//! The writer for `asyncFlushAck=MEMORY`. Records are acknowledged once they are in the shared-memory
//! [ring](uringmq_store::commit_log::ring), and [`WriteBehind`] writes them to disk in large chunks. An append group
//! that starts a segment or is too large bypasses the ring, and is acknowledged after its own disk write.
use super::commit::announce;
use super::{PendingBatch, await_checkpoint, next_offsets, refused_now, sync};
use crate::Log;
use crate::Shard;
use crate::stages::Stage;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{error, warn};
use uringmq_base::wake::Event;
use uringmq_base::wake::Progress;
use uringmq_runtime::{spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::commit_log::Written;

/// A disk write starts when this many bytes are pending, or when the oldest pending record has waited for [`LINGER`].
const PIECE_BYTES: u64 = 384 * 1024;
const LINGER: Duration = Duration::from_millis(2);

/// The commit log, shared with the write-behind task. Holds `None` during a write that bypasses the ring, and after the
/// log is closed.
pub(super) type SharedLog = Rc<RefCell<Option<Log>>>;

/// Writes records from the shared-memory ring to the commit log files in the background.
pub(super) struct WriteBehind {
    log: SharedLog,
    /// The arrival time of the oldest record that no disk write covers yet.
    since: Cell<Option<Instant>>,
    /// A task is waiting for the next disk write, so that write starts at once instead of waiting for more records.
    awaited: Cell<bool>,
    wake: Event,
    /// Counts completed writes, including failed ones.
    writes: Progress,
}

impl WriteBehind {
    pub(super) fn start(shard: &Rc<Shard>, log: SharedLog) -> &WriteBehind {
        let (since, awaited) = Default::default();
        let new = WriteBehind { log, since, awaited, wake: Event::default(), writes: Progress::default() };
        let behind = shard.writer().begin_write_behind(new);
        let shard = shard.clone();
        spawn_local(async move { shard.writer().behind.get().expect("set above").run(&shard).await }).detach();
        behind
    }

    fn with_log<T>(&self, job: impl FnOnce(&mut Log) -> T) -> T {
        job(self.log.borrow_mut().as_mut().expect("the log is taken only while the ring is empty"))
    }

    fn unwritten(&self) -> u64 {
        self.log.borrow().as_ref().map_or(0, Log::unwritten)
    }

    /// Copies the records buffered in `log` into the ring, and schedules their disk write.
    pub(super) fn keep(&self, log: &mut Log) -> Option<Written> {
        let kept = log.keep_in_ring()?;
        let is_first = self.since.get().is_none();
        if is_first {
            self.since.set(Some(Instant::now()));
        }
        if is_first || log.unwritten() >= PIECE_BYTES {
            self.wake.set();
        }
        Some(kept)
    }

    async fn run(&self, shard: &Shard) {
        loop {
            self.await_due().await;
            let written = self.write(shard).await;
            if let Err(e) = &written {
                let bytes = self.unwritten();
                error!(error = %e, bytes, "writes are stopped; acknowledged messages stay in the ring, and the next start writes them");
                shard.on_disk.failed.store(true, Ordering::Release);
                shard.on_disk.watch.record_failure();
            }
            self.writes.increment();
            if written.is_err() {
                return;
            }
        }
    }

    async fn await_due(&self) {
        let since = loop {
            match self.since.get() {
                Some(since) => break since,
                None => self.wake.wait().await,
            }
        };
        let enough = async {
            while !self.awaited.get() && self.unwritten() < PIECE_BYTES {
                self.wake.wait().await;
            }
        };
        timeout(LINGER.saturating_sub(since.elapsed()), enough).await;
    }

    async fn write(&self, shard: &Shard) -> Result<(), StoreError> {
        let writer = shard.writer();
        if let Some((op, at)) = writer.keeper.poisoned() {
            return Err(StoreError::Poisoned { op, at });
        }
        self.since.set(None);
        self.awaited.set(false);
        let begun = Instant::now();
        let _pending = shard.on_disk.watch.begin();
        let outcome = self.with_log(|log| log.start(None, false)).run().await;
        let Written { from, to, .. } = self.with_log(|log| log.complete_write(outcome))?;
        shard.waited_for_disk(Stage::Write, begun);
        shard.on_disk.to.store(to.0, Ordering::Release);
        writer.grown(shard, from, to);
        Ok(())
    }

    /// Triggers a write, and waits until one completes. Call only while the ring has unwritten data.
    async fn await_write(&self, shard: &Shard) -> Result<(), StoreError> {
        if shard.on_disk.failed.load(Ordering::Acquire) {
            let (op, at) = shard.writer().keeper.poisoned().expect("a failed write of the ring stops the log");
            return Err(StoreError::Poisoned { op, at });
        }
        self.awaited.set(true);
        self.wake.set();
        self.writes.changed().await;
        Ok(())
    }

    /// Waits until all data that is currently in the ring is written to the log files.
    pub(super) async fn drain(&self, shard: &Shard) -> Result<(), StoreError> {
        let on_disk = || shard.on_disk.to.load(Ordering::Acquire);
        let end = on_disk() + self.unwritten();
        while on_disk() < end {
            self.await_write(shard).await?;
        }
        Ok(())
    }

    /// Waits until the ring has space for `bytes`. Returns false if even the empty ring cannot accept them.
    pub(super) async fn await_room(&self, shard: &Shard, bytes: usize) -> Result<bool, StoreError> {
        while !self.with_log(|log| log.ring_takes(bytes)) {
            if self.unwritten() == 0 {
                return Ok(false);
            }
            self.await_write(shard).await?;
        }
        Ok(true)
    }

    /// Makes the log durable and removes the ring. After a failure the ring stays for the next start.
    pub(super) async fn close(&self, shard: &Rc<Shard>) {
        let removed = async {
            sync(shard).await?;
            // A start on a full disk has none.
            if !self.with_log(|log| log.has_ring()) {
                return Ok(());
            }
            let ring = self.with_log(Log::detach_ring).expect("the ring was synced");
            ring.remove(&shard.io, &shard.config().store_root).await
        };
        if let Err(e) = removed.await {
            warn!(error = %e, "the ring is kept for the next start");
        }
    }
}

/// The writer loop of a master with `asyncFlushAck=MEMORY`. Returns after a stop request, once every append has its
/// result.
pub async fn run(shard: Rc<Shard>, log: Log) {
    let writer = shard.writer();
    let behind = WriteBehind::start(&shard, Rc::new(RefCell::new(Some(log))));
    loop {
        behind.with_log(|log| acknowledge_arrived(&shard, behind, log));
        let left = writer.inbox.first_bytes();
        match left {
            // Bypass the shared-memory ring if it cannot take these records. That includes a failed write of the ring
            // to disk, after which the commit log rejects them with an error.
            Some(bytes) if !behind.await_room(&shard, bytes).await.unwrap_or(false) => {
                write_alone(&shard, behind).await
            }
            Some(_) => {}
            None if writer.stopping.get() => break,
            None => writer.ready.wait().await,
        }
    }
    behind.close(&shard).await;
    writer.held.give_up(&shard);
    writer.stopped.set();
}

/// Moves append groups from the inbox into the ring while they fit, and acknowledges them.
fn acknowledge_arrived(shard: &Rc<Shard>, behind: &WriteBehind, log: &mut Log) {
    let writer = shard.writer();
    next_offsets::update(shard, writer, log);
    let mut waiting = PendingBatch::new();
    let refused = refused_now(shard);
    while let Some(group) = writer.inbox.pop_if(|bytes| log.ring_takes(bytes)) {
        waiting.place(shard, log, *group, refused);
    }
    if !waiting.refused.is_empty() {
        waiting.answer_refused(shard);
    }
    if let Some(kept) = behind.keep(log) {
        announce(shard, waiting, kept);
    }
}

/// Writes the inbox's first group directly to disk, bypassing the ring. The ring must be drained or have failed.
async fn write_alone(shard: &Rc<Shard>, behind: &WriteBehind) {
    let writer = shard.writer();
    await_checkpoint(shard, writer).await;
    let group = writer.inbox.pop().expect("only this task takes groups");
    let mut waiting = PendingBatch::new();
    behind.with_log(|log| waiting.place(shard, log, *group, refused_now(shard)));
    waiting.answer_refused(shard);
    if waiting.placed.is_empty() {
        return;
    }
    let mut log = behind.log.take().expect("only this task takes it out");
    let _pending = shard.on_disk.watch.begin();
    let written = log.write(false).await;
    behind.log.replace(Some(log));
    match written {
        Ok(written) => {
            shard.on_disk.to.store(written.to.0, Ordering::Release);
            announce(shard, waiting, written);
            writer.grown(shard, written.from, written.to);
            writer.tail_moved.set();
        }
        Err(e) => waiting.fail(shard, &e, |_| true),
    }
}
