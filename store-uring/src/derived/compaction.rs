//! The *kept files* of a queue: its messages that must outlive their commit log segment. They are copied here before
//! the segment is deleted, and keep their queue offsets. They leave when they are released (`release.rs`) or, in a
//! compaction topic, when their key has a newer message here (`pass.rs`).
//!
//! `<root>/compacted/<topic>/<queue>/` holds runs: immutable files that cover disjoint ranges of queue offsets. Together
//! they cover all offsets that have left the log, so a gap shows a lost file. A new run is synced and renamed into place
//! before the runs that it replaces are deleted. Startup deletes each run that another covers.
mod apache;
mod damage;
mod pass;
mod release;
mod run;

#[cfg(test)]
mod tests;

use crate::io::Io;
use crate::io::turn::AsyncLock;
use crate::{StoreError, file_failed};
use run::{Block, Message, Reader, Run, Shape, Span};
pub use run::{Draft, RUN_BYTES, Stored, is_run, records_of, run_of};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io::ErrorKind::NotFound;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::store_files;

/// The directory of kept messages, relative to the store root.
pub const DIR: &str = store_files::COMPACTED.name();
/// One call of [`KeptFiles::entries`] reads about this much.
const SCAN_BYTES_ENOUGH: usize = 4 * run::BLOCK_BYTES;
/// The most that is read at once for a consumer that goes through a file.
const READ_AHEAD_BYTES: u64 = 5 * run::BLOCK_BYTES as u64;
/// The cached blocks hold a whole scan and the blocks ahead of it, so a consumer reads each block only once.
const CACHED_BYTES_MAX: usize = 2 * SCAN_BYTES_ENOUGH + READ_AHEAD_BYTES as usize;

/// The messages of one queue that outlive the commit log's retention.
pub struct KeptFiles<I: Io> {
    io: I,
    dir: PathBuf,
    shape: Shape,
    /// The queue's runs (immutable files that each hold a range of its messages), sorted by queue offset.
    runs: RefCell<Vec<Rc<Run>>>,
    /// Async lock held while reading a message file or changing `runs`, because compaction may replace a file under the
    /// same name.
    lock: AsyncLock,
    /// Async lock held throughout each operation that replaces runs. Reads, and additions at the end, go on meanwhile.
    editing: AsyncLock,
    /// Oldest first.
    cached: RefCell<VecDeque<Cached>>,
    destroyed: Cell<bool>,
}

/// A recently read block of messages: its file, its index in that file, and its contents.
type Cached = (Rc<Run>, usize, Rc<Block>);

/// Lists the topic and queue id of every queue that has a directory of kept messages in the store at `root`.
pub async fn stored_queues<I: Io>(io: &I, root: &Path) -> Result<Vec<(String, u32)>, StoreError> {
    queues_in(io, &root.join(DIR)).await
}

/// The queues for which an Apache broker has left a compaction log.
pub async fn apache_queues<I: Io>(io: &I, root: &Path) -> Result<Vec<(String, u32)>, StoreError> {
    queues_in(io, &root.join(apache::DIR)).await
}

async fn queues_in<I: Io>(io: &I, dir: &Path) -> Result<Vec<(String, u32)>, StoreError> {
    let mut queues = Vec::new();
    for topic in names_in(io, dir).await? {
        let ids = names_in(io, &dir.join(&topic)).await?;
        queues.extend(ids.iter().filter_map(|id| Some((topic.clone(), id.parse().ok()?))));
    }
    Ok(queues)
}

/// Lists the entry names in `dir`. The list is empty if `dir` is missing or is not a directory.
async fn names_in<I: Io>(io: &I, dir: &Path) -> Result<Vec<String>, StoreError> {
    match io.list(dir).await {
        Ok(paths) => Ok(paths.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()),
        Err(e) if matches!(e.kind(), NotFound | std::io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        Err(e) => Err(file_failed("list", dir, e)),
    }
}

impl<I: Io> KeptFiles<I> {
    /// Begins without files. Call [`KeptFiles::load`] to pick up its existing files.
    pub fn new(io: I, root: &Path, topic: &str, queue: u32, form: QueueType) -> Self {
        KeptFiles {
            io,
            dir: root.join(DIR).join(topic).join(queue.to_string()),
            shape: Shape::of(topic, form),
            runs: RefCell::default(),
            lock: AsyncLock::default(),
            editing: AsyncLock::default(),
            cached: RefCell::default(),
            destroyed: Cell::new(false),
        }
    }

    /// Loads the list of the queue's message files, and deletes half-written files and those that another has
    /// superseded. Must not run concurrently with any other method.
    pub async fn load(&self) -> Result<(), StoreError> {
        let names = names_in(&self.io, &self.dir).await?;
        if names.is_empty() {
            return Ok(());
        }
        // A killed process may not have synced its last rename. Make it durable before deleting the files that it
        // superseded.
        self.sync_dir().await?;
        let mut spans: Vec<_> = names.iter().filter_map(|name| Span::of_name(name)).collect();
        spans.sort_by_key(|span| (span.from, Reverse(span.to), span.is_new));
        let mut runs: Vec<Rc<Run>> = Vec::new();
        let mut spare: Vec<String> = names.into_iter().filter(|name| name.ends_with(run::UNFINISHED)).collect();
        for span in spans {
            if runs.last().is_some_and(|last| span.to <= last.span.to) {
                spare.push(span.name());
            } else {
                runs.push(Rc::new(match Run::open(&self.io, &self.dir, span).await {
                    Err(e) if run::is_damage(&e) => Run::unreadable(span),
                    opened => opened?,
                }));
            }
        }
        for name in spare {
            self.remove(&name).await?;
        }
        self.runs.replace(runs);
        Ok(())
    }

    /// Returns the lowest queue offset that the files cover, or `None` if there are none.
    pub fn start(&self) -> Option<u64> {
        self.runs.borrow().first().map(|run| run.span.from)
    }

    /// Returns the queue offset just after the last one that the files cover, or 0 if there are none.
    pub fn end(&self) -> u64 {
        self.runs.borrow().last().map_or(0, |run| run.span.to)
    }

    /// Returns the queue offsets from the first run that has messages to the end, or `None` if no run has any.
    pub fn offsets(&self) -> Option<Range<u64>> {
        let start = self.runs.borrow().iter().find(|run| run.blocks() > 0)?.span.from;
        Some(start..self.end())
    }

    /// Returns the size of the records at and after the queue offset `offset`. Reads at most one block.
    pub async fn bytes_from(&self, offset: u64) -> Result<u64, StoreError> {
        let Some((run, index)) = self.find(offset) else { return Ok(0) };
        let later: u64 = self.runs.borrow().iter().filter(|it| it.span.from >= run.span.to).map(|it| it.bytes()).sum();
        let with_whole_block = later + run.bytes_from_block(index);
        if offset <= run.block_start(index) || run.is_damaged.get() {
            return Ok(with_whole_block);
        }
        let block = self.block_from(offset).await?;
        let before = block.iter().flat_map(|block| block.entries()).filter(|entry| entry.end() <= offset);
        Ok(with_whole_block.saturating_sub(before.map(|entry| u64::from(entry.bytes)).sum()))
    }

    /// Returns the first range of queue offsets below `limit` that no file covers.
    pub fn gap_below(&self, limit: u64) -> Option<Range<u64>> {
        let mut gap = 0..limit;
        for run in self.runs.borrow().iter() {
            if run.span.from > gap.start {
                gap.end = run.span.from.min(limit);
                break;
            }
            gap.start = run.span.to;
        }
        (!gap.is_empty()).then_some(gap)
    }

    /// Appends up to `count` entries to `out`, starting with the first that contains queue offset `from` or a later
    /// one. It may stop early after the first. Each entry's `phy` is the record's original commit log offset.
    pub async fn entries(&self, mut from: u64, count: usize, out: &mut Vec<Entry>) -> Result<(), StoreError> {
        let wanted = out.len() + count;
        let mut read_bytes = 0;
        while out.len() < wanted
            && read_bytes < SCAN_BYTES_ENOUGH
            && let Some(block) = self.block_from(from).await?
        {
            out.extend(block.entries().filter(|entry| entry.end() > from).take(wanted - out.len()));
            read_bytes += block.bytes();
            from = block.end;
        }
        Ok(())
    }

    /// Appends the record whose first message has this offset to `out`; false if there is none.
    pub async fn record(&self, offset: u64, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let Some(block) = self.block_from(offset).await? else { return Ok(false) };
        let found = block.record(offset);
        out.extend_from_slice(found.unwrap_or_default());
        Ok(found.is_some())
    }

    /// Finds the first block that has a message at or after queue offset `offset`: its run, and its index in that.
    fn find(&self, offset: u64) -> Option<(Rc<Run>, usize)> {
        let runs = self.runs.borrow();
        let later = &runs[runs.partition_point(|run| run.span.to <= offset)..];
        later.iter().find_map(|run| Some((run.clone(), run.block_from(offset)?)))
    }

    /// Reads the block that [`KeptFiles::find`] finds.
    async fn block_from(&self, offset: u64) -> Result<Option<Rc<Block>>, StoreError> {
        if let Some(block) = self.find(offset).and_then(|(run, index)| self.cached_block(&run, index)) {
            return Ok(Some(block));
        }
        let _guard = self.lock.take().await;
        let Some((run, index)) = self.find(offset) else { return Ok(None) };
        if let Some(block) = self.cached_block(&run, index) {
            return Ok(Some(block));
        }
        let is_sequential = index > 0 && self.cached_block(&run, index - 1).is_some();
        let reader = self.reader(&run).await?;
        let block = self.cache(&run, index, reader.block(index).await?);
        // Opening the file costs as much as reading a block, so a consumer gets its next blocks too.
        let is_near = |next: &usize| run.bytes_from_block(index) - run.bytes_from_block(next + 1) <= READ_AHEAD_BYTES;
        for next in (index + 1..run.blocks()).take_while(|next| is_sequential && is_near(next)) {
            // The read that needs this block will report its failure.
            let Ok(ahead) = reader.block(next).await else { break };
            self.cache(&run, next, ahead);
        }
        Ok(Some(block))
    }

    fn cached_block(&self, run: &Rc<Run>, index: usize) -> Option<Rc<Block>> {
        let cached = self.cached.borrow();
        cached.iter().rev().find(|(of, at, _)| *at == index && Rc::ptr_eq(of, run)).map(|(.., block)| block.clone())
    }

    fn cache(&self, run: &Rc<Run>, index: usize, block: Block) -> Rc<Block> {
        let block = Rc::new(block);
        let mut cached = self.cached.borrow_mut();
        cached.push_back((run.clone(), index, block.clone()));
        while cached.iter().map(|(.., block)| block.bytes()).sum::<usize>() > CACHED_BYTES_MAX {
            cached.pop_front();
        }
        block
    }

    async fn reader<'r>(&self, run: &'r Run) -> Result<Reader<'r, I::File>, StoreError> {
        run.reader(&self.io, &self.dir, &self.shape).await
    }

    /// Frees the cached blocks.
    pub fn release_cache(&self) {
        self.cached.take();
    }

    /// Starts a temporary file for the messages from queue offset `from` onward. `add` makes it readable.
    pub async fn draft(&self, from: u64) -> Result<Draft<I>, StoreError> {
        if self.runs.borrow().is_empty() || self.damaged().is_some() {
            self.make_dir().await?;
        }
        Draft::create(&self.io, self.dir.join(format!("{from:020}{}", run::UNFINISHED)), self.shape.clone(), from).await
    }

    /// Writes the messages that `keeps` selects from the adjacent runs `group` into one that begins at `from`. Returns
    /// its temporary name too.
    async fn copy(
        &self,
        group: &[Rc<Run>],
        from: u64,
        keeps: impl Fn(&Message<'_>) -> bool,
    ) -> Result<(String, Run), StoreError> {
        let mut draft = self.draft(from).await?;
        for run in group {
            let reader = self.reader(run).await?;
            for index in 0..run.blocks() {
                for message in reader.block(index).await?.messages().filter(&keeps) {
                    draft.push(message.entry.base, message.stored).await?;
                }
            }
        }
        draft.finish(group.last().map_or(from, |last| last.span.to), false).await
    }

    async fn make_dir(&self) -> Result<(), StoreError> {
        self.io.create_dir(&self.dir).await.map_err(|e| file_failed("create", &self.dir, e))?;
        for parent in self.dir.ancestors().skip(1).take(3) {
            self.io.sync_dir(parent).await.map_err(|e| file_failed("sync", parent, e))?;
        }
        Ok(())
    }

    /// Finishes the temporary file `draft` and durably adds it to the queue, covering queue offsets up to `to`. Offsets
    /// in that range that the file lacks are treated as having no message.
    pub async fn add(&self, draft: Draft<I>, to: u64) -> Result<(), StoreError> {
        let (unfinished, run) = draft.finish(to, true).await?;
        let _guard = self.lock.take().await;
        let name = run.span.name();
        self.rename(&unfinished, &name).await?;
        if let Err(e) = self.sync_dir().await {
            self.remove(&name).await?;
            return Err(e);
        }
        self.list(run);
        Ok(())
    }

    /// Renames the file `name` to the final name of `run`, then deletes the older files whose queue offsets
    /// it covers.
    async fn replace(&self, name: &str, run: Run) -> Result<(), StoreError> {
        let new_name = run.span.name();
        let replaced = {
            let _guard = self.lock.take().await;
            self.rename(name, &new_name).await?;
            self.list(run)
        };
        self.remove_replaced(&replaced, &new_name).await
    }

    /// Makes the rename to `new_name` durable, and deletes the files that it has superseded.
    async fn remove_replaced(&self, replaced: &[Rc<Run>], new_name: &str) -> Result<(), StoreError> {
        self.sync_dir().await?;
        for old in replaced.iter().map(|old| old.span.name()).filter(|old| old != new_name) {
            self.remove(&old).await?;
        }
        Ok(())
    }

    /// Inserts the message file `run` into the in-memory list. Removes and returns the files whose queue offsets it
    /// overlaps from their start. If the last of them reaches further, the rest of its offsets count as missing.
    fn list(&self, run: Run) -> Vec<Rc<Run>> {
        let mut runs = self.runs.borrow_mut();
        let covered = runs.partition_point(|old| old.span.from < run.span.from)
            ..runs.partition_point(|old| old.span.from < run.span.to);
        let rest = runs[covered.clone()].last().map(|old| Span { from: run.span.to, to: old.span.to, is_new: true });
        let missing = rest.filter(|rest| rest.from < rest.to).map(Run::unreadable);
        runs.splice(covered, [run].into_iter().chain(missing).map(Rc::new)).collect()
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        if self.destroyed.get() {
            self.remove(from).await?;
            return Err(StoreError::Refused { path: self.dir.clone(), what: "the topic was deleted".into() });
        }
        let from = self.dir.join(from);
        self.io.rename(&from, &self.dir.join(to)).await.map_err(|e| file_failed("rename", &from, e))
    }

    async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let path = self.dir.join(name);
        match self.io.remove(&path).await {
            Err(e) if e.kind() != NotFound => Err(file_failed("remove", &path, e)),
            _ => Ok(()),
        }
    }

    async fn sync_dir(&self) -> Result<(), StoreError> {
        self.io.sync_dir(&self.dir).await.map_err(|e| file_failed("sync", &self.dir, e))
    }

    pub fn is_destroyed(&self) -> bool {
        self.destroyed.get()
    }

    /// Removes all files, because the topic is deleted. Nothing can be added afterwards.
    pub async fn destroy(&self) -> Result<(), StoreError> {
        self.destroyed.set(true);
        let _guard = self.lock.take().await;
        self.runs.take();
        let names = names_in(&self.io, &self.dir).await?;
        for name in &names {
            self.remove(name).await?;
        }
        if !names.is_empty() {
            self.sync_dir().await?;
        }
        for dir in self.dir.ancestors().take(2) {
            // Fails harmlessly for a topic directory that still has other queues.
            let _ = self.io.remove_dir(dir).await;
        }
        Ok(())
    }

    /// Renames the directory so that it is no longer read, and returns its new path. Must not run concurrently with any
    /// other method.
    pub async fn set_aside(&self) -> Result<PathBuf, StoreError> {
        let aside = self.dir.with_extension(format!("stale-{}", self.io.now_ms()));
        self.io.rename(&self.dir, &aside).await.map_err(|e| file_failed("rename", &self.dir, e))?;
        self.runs.take();
        Ok(aside)
    }
}
