//! Finds and replaces damaged runs. A *run* is an immutable file with the kept messages of a queue for
//! one range of queue offsets: its records, followed by an index of their blocks. Reads of a damaged or missing run
//! fail until it is replaced, so no reader skips its messages.
//!
//! The broker drives the repair. It fills a [`Draft`] from another copy (`replacement`) or from what is left of the run
//! (`salvage`), and passes it to `replace_damaged`. A run whose messages could not all be restored stays behind as
//! `<name>.damaged` (`record_loss`).
//!
//! The store's `runs` are sorted, and do not overlap. A run's `span` is its range of offsets and its file name; it
//! `is_new` until it has been compacted. Any read that meets damage sets the run's `is_damaged`.
use super::run::{self, Draft, Run, Span};
use super::{KeptFiles, names_in};
use crate::io::{Access, File, Io};
use crate::state::json_table;
use crate::{StoreError, file_failed};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use uringmq_proto::record::{self, Found};

const DAMAGED: &str = ".damaged";

impl<I: Io> KeptFiles<I> {
    /// Treats the offsets below `limit` that no file covers as damaged runs. A run covers its offsets even if
    /// compaction has removed their messages, so a gap means that a file was lost.
    pub fn expect_all_below(&self, limit: u64) {
        while let Some(gap) = self.gap_below(limit) {
            self.list(Run::unreadable(Span { from: gap.start, to: gap.end, is_new: true }));
        }
    }

    /// The queue offsets of the first run that is known to be damaged.
    pub fn damaged(&self) -> Option<Range<u64>> {
        self.runs.borrow().iter().find(|run| run.is_damaged.get()).map(|run| run.span.from..run.span.to)
    }

    /// The files that stand for lost messages.
    pub async fn losses(&self) -> Result<Vec<PathBuf>, StoreError> {
        let names = names_in(&self.io, &self.dir).await?;
        Ok(names.iter().filter(|name| name.ends_with(DAMAGED)).map(|name| self.dir.join(name)).collect())
    }

    /// Reads the next run at or after `offset`, so that [`KeptFiles::damaged`] knows its state. Returns the
    /// offset to continue at and the bytes read, or `None` after the last run.
    pub async fn scrub(&self, offset: u64) -> Result<Option<(u64, u64)>, StoreError> {
        let Some(run) = self.runs.borrow().iter().find(|run| run.span.to > offset).cloned() else { return Ok(None) };
        // If compaction replaces the run meanwhile, only the former run is marked.
        let read = async {
            let reader = self.reader(&run).await?;
            for index in 0..run.blocks() {
                reader.block(index).await?;
            }
            Run::open(&self.io, &self.dir, run.span).await.inspect_err(|e| run.mark_if_damage(e))
        };
        match read.await {
            Err(e) if !run.is_damaged.get() => Err(e),
            // Damage is no failure of the scrub: the run is marked now, and the scrub goes on with the next.
            _ => Ok(Some((run.span.to, run.bytes()))),
        }
    }

    fn run_of(&self, offsets: &Range<u64>) -> Option<Rc<Run>> {
        self.runs.borrow().iter().find(|run| (run.span.from..run.span.to) == *offsets).cloned()
    }

    /// Reads what is left of the run for `offsets`, with zeros for unreadable parts.
    async fn remains(&self, offsets: &Range<u64>) -> Result<Vec<u8>, StoreError> {
        let Some(path) = self.run_of(offsets).map(|run| self.dir.join(run.span.name())) else { return Ok(Vec::new()) };
        let file = match run::open(&self.io, &path, Access::Read).await {
            Err(e) if run::is_damage(&e) => return Ok(Vec::new()),
            opened => opened?,
        };
        let length = file.len().await.map_err(|e| file_failed("stat", &path, e))?;
        let mut bytes = Vec::new();
        for at in (0..length).step_by(run::BLOCK_BYTES) {
            bytes.extend(match run::read_at(&file, &path, at, run::BLOCK_BYTES).await {
                Err(e) if run::is_damage(&e) => vec![0; run::BLOCK_BYTES],
                read => read?,
            });
        }
        Ok(bytes)
    }

    /// Starts the replacement for the damaged run of `offsets`. Only one may be in progress.
    pub async fn replacement(&self, offsets: &Range<u64>) -> Result<Draft<I>, StoreError> {
        self.make_dir().await?;
        Draft::create(&self.io, self.dir.join(format!("repair{}", run::UNFINISHED)), self.shape.clone(), offsets.start)
            .await
    }

    /// Fills a replacement with the intact messages of the damaged run. Also returns whether these are all.
    pub async fn salvage(&self, offsets: &Range<u64>) -> Result<(Draft<I>, bool), StoreError> {
        let mut bytes = self.remains(offsets).await?;
        let mut draft = self.replacement(offsets).await?;
        // The result is `None` if the index, which has the blocks' checksums, is itself damaged.
        let has_wrong_block = run::correct_blocks(&mut bytes) == Some(false);
        let check_crc = true;
        // Search every position for a record. Up to `unbroken_to`, they follow each other without a gap.
        let mut at = 0;
        let mut unbroken_to = 0;
        while at < bytes.len() {
            match record::parse(&bytes[at..], check_crc) {
                Ok(Found::Record(record))
                    if let Some(offset) = draft.offset_of(&record)
                        && offsets.contains(&offset) =>
                {
                    let is_added = draft.push(offset, &bytes[at..]).await?;
                    if is_added && unbroken_to == at {
                        unbroken_to += record.bytes;
                    }
                    at += record.bytes;
                }
                _ => at += 1,
            }
        }
        // No message is lost if only the index follows those records. It may be damaged, so it is recognised by having
        // the size of their index, and by not beginning like a record.
        let rest = &bytes[unbroken_to..];
        let is_index = rest.len() == draft.index_bytes() && record::stated_bytes(rest).is_none();
        Ok((draft, is_index && !has_wrong_block))
    }

    /// Keeps the remains of the damaged run for `offsets`, as a lasting sign that messages were lost.
    pub async fn record_loss(&self, offsets: &Range<u64>) -> Result<(), StoreError> {
        let name = Span { from: offsets.start, to: offsets.end, is_new: false }.name() + DAMAGED;
        json_table::save_without_backup(&self.io, &self.dir.join(name), &self.remains(offsets).await?).await
    }

    /// Puts `draft` in the place of the damaged run for `offsets`.
    pub async fn replace_damaged(&self, offsets: &Range<u64>, draft: Draft<I>) -> Result<(), StoreError> {
        self.replace_damaged_to(offsets, draft, offsets.end).await
    }

    /// As [`KeptFiles::replace_damaged`], for a draft that ends at `to`. The offsets from there on count as missing, and
    /// what the damaged file still had of them is deleted.
    pub async fn replace_damaged_to(&self, offsets: &Range<u64>, draft: Draft<I>, to: u64) -> Result<(), StoreError> {
        // The messages may be from a copy that is less compacted, so the run must be compacted again.
        let is_new = true;
        let (name, run) = draft.finish(to, is_new).await?;
        let _editing = self.editing.take().await;
        match self.run_of(offsets) {
            Some(_) => self.replace(&name, run).await,
            // The damaged run has been replaced or released meanwhile.
            None => self.remove(&name).await,
        }
    }
}
