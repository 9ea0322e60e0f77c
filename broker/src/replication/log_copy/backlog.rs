//! Reads the data that a slave is missing and that is not in the tail cache. The log is read sequentially with direct
//! I/O, and the next read is in flight while the previous one is sent. Nothing is cached or copied here. Used by
//! [`super::master`]; does no socket I/O.
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use uringmq_broker_rules::replication::pace::ProducerPriority;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::{Io, LogReader};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{JoinHandle, sleep, spawn_local};
use uringmq_store::StoreError;
use uringmq_store::commit_log::log_reader::Stretch;

/// The size of one read. It is limited because a commit log write may have to wait behind the read.
const READ_BYTES: usize = 512 * 1024;

pub(super) struct Backlog {
    reader: Rc<LogReader>,
    ahead: Option<Read>,
    priority: ProducerPriority,
    has_throttled: bool,
}

/// A read in flight. Its task is detached, so dropping this does not cancel it.
struct Read {
    from: PhyOffset,
    task: JoinHandle<Result<Stretch<Io>, StoreError>>,
}

impl Backlog {
    pub(super) fn new(shard: &Shard) -> Self {
        Backlog {
            reader: Rc::new(LogReader::new(shard.io.clone(), &shard.config().to_store_config())),
            ahead: None,
            has_throttled: false,
            priority: ProducerPriority::new(shard.marks.written.load(Ordering::Acquire), Instant::now()),
        }
    }

    /// Reads the next bytes from log offset `at`, within one segment and below `written`. Fails as
    /// [`LogReader::read_stretch`] does.
    pub(super) async fn read(
        &mut self,
        shard: &Shard,
        at: PhyOffset,
        written: PhyOffset,
    ) -> Result<Stretch<Io>, StoreError> {
        let begun = Instant::now();
        self.reader.trim(shard.marks.min());
        let read = self.ahead.take().filter(|read| read.from == at).unwrap_or_else(|| self.start(at, written));
        let stretch = read.task.await.expect("never cancelled")?;
        let next = PhyOffset(at.0 + stretch.bytes().len() as u64);
        // Do not read ahead near the end of the log: the tail cache may have those bytes when they are needed.
        if next.0 + READ_BYTES as u64 <= written.0 {
            if self.must_pause(shard, at, written) {
                if !self.has_throttled {
                    self.has_throttled = true;
                    tracing::info!("reads for a lagging slave give way to producers (haProducersFirst)");
                }
                sleep(ProducerPriority::pause(begun.elapsed())).await;
            } else {
                self.ahead = Some(self.start(next, written));
            }
        }
        Ok(stretch)
    }

    /// Discards the read-ahead to free its buffer, which comes from the same memory as the writer's buffers.
    pub(super) fn forget(&mut self) {
        self.ahead = None;
    }

    fn start(&self, from: PhyOffset, written: PhyOffset) -> Read {
        let reader = self.reader.clone();
        let to = self.reader.stretch_end(from, READ_BYTES, written);
        Read { from, task: spawn_local(async move { reader.read_stretch(from, to).await }).detach() }
    }

    /// Whether to pause reading in favour of producers (`haProducersFirst`). Never pauses while sends wait for these
    /// bytes to be replicated.
    fn must_pause(&mut self, shard: &Shard, at: PhyOffset, written: PhyOffset) -> bool {
        let marks = &shard.marks;
        let config = shard.config.borrow();
        let awaited = config.awaits_slaves(marks.in_sync()) && marks.replicated.load(Ordering::Acquire) <= at.0;
        self.priority.must_pause(READ_BYTES, written.0, Instant::now()) && config.ha_producers_first && !awaited
    }
}
