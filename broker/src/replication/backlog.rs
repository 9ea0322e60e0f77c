//! Reads the data that a slave is missing and that is not in the tail cache. The log is read sequentially with direct I/O, and the next
//! read is in flight while the previous one is sent. Nothing is cached or copied here. Used by [`super::master`]; does no socket I/O.
use crate::replication::pace::Precedence;
use crate::shard::Shard;
use crate::{Io, LogReader};
use glommio::task::JoinHandle;
use glommio::timer::sleep;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::log_reader::Stretch;

/// One read: a write of the log may have to wait for it.
const READ_BYTES: usize = 512 * 1024;

pub(super) struct Backlog {
    reader: Rc<LogReader>,
    ahead: Option<Read>,
    precedence: Precedence,
    gave_way: bool,
}

/// Runs to its end also when it is dropped.
struct Read {
    from: PhyOffset,
    task: JoinHandle<Result<Stretch<Io>, StoreError>>,
}

impl Backlog {
    pub(super) fn new(shard: &Shard) -> Self {
        Backlog {
            reader: Rc::new(LogReader::new(shard.io.clone(), &shard.config().to_store_config())),
            ahead: None,
            gave_way: false,
            precedence: Precedence::new(shard.marks.written.load(Ordering::Acquire), Instant::now()),
        }
    }

    /// The next bytes from `at` on, within one segment and below `written`. Errors: those of [`LogReader::read_stretch`].
    pub(super) async fn read(
        &mut self,
        shard: &Shard,
        at: PhyOffset,
        written: PhyOffset,
    ) -> Result<Stretch<Io>, StoreError> {
        let begun = Instant::now();
        self.reader.trim(shard.marks.min());
        let read = self.ahead.take().filter(|read| read.from == at).unwrap_or_else(|| self.start(at, written));
        let stretch = read.task.await.expect("nobody cancels it")?;
        let next = PhyOffset(at.0 + stretch.bytes().len() as u64);
        // The log's newest bytes may be in the tail cache by the time they are wanted.
        if next.0 + READ_BYTES as u64 <= written.0 {
            match self.gives_way(shard, at, written) {
                true => {
                    if !std::mem::replace(&mut self.gave_way, true) {
                        tracing::info!("reads for a lagging slave give way to producers (haProducersFirst)");
                    }
                    sleep(Precedence::rest(begun.elapsed())).await;
                }
                false => self.ahead = Some(self.start(next, written)),
            }
        }
        Ok(stretch)
    }

    /// Lets go of what was read ahead, and so of its buffer, which is of the same memory as the writer's.
    pub(super) fn forget(&mut self) {
        self.ahead = None;
    }

    fn start(&self, from: PhyOffset, written: PhyOffset) -> Read {
        let (reader, to) = (self.reader.clone(), self.reader.stretch_end(from, READ_BYTES, written));
        Read { from, task: glommio::spawn_local(async move { reader.read_stretch(from, to).await }).detach() }
    }

    /// `haProducersFirst`; but not when the producers wait for these very bytes.
    fn gives_way(&mut self, shard: &Shard, at: PhyOffset, written: PhyOffset) -> bool {
        let (marks, config) = (&shard.marks, shard.config.borrow());
        let awaited = config.awaits_slaves(marks.in_sync()) && marks.replicated.load(Ordering::Acquire) <= at.0;
        self.precedence.gives_way(READ_BYTES, written.0, Instant::now()) && config.ha_producers_first && !awaited
    }
}
