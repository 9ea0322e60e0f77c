//! Finds a record of a queue: first its span, then its pack, then its block.
//!
//! Each span's summary has a *row* for the queue, with its end offset and last store time so far, and the packs of that
//! span that have its records. These ends ascend from span to span, so a binary search finds the span. The row in the
//! manifest does the same for the open span. A pack's *directory* then says at which offset each of its blocks ends.
use super::admission::{Admission, Reader};
use crate::cache::Cache;
use crate::error::Result;
use crate::format::block::Block;
use crate::format::pack::{Directory, PackRef};
use crate::format::row::{QueueId, Row, Target};
use crate::format::section::Section;
use crate::format::summary::{RowPage, Summary};
use crate::manifest::state::{Span, State};
use crate::manifest::undo::alias;
use std::sync::Arc;

/// A queue's messages in the tier, as of one state of the manifest.
#[derive(Clone)]
pub(crate) struct History {
    pub cache: Arc<Cache>,
    pub state: Arc<State>,
    pub queue: QueueId,
    pub row: Row,
    /// Set for a sequential reader, whose blocks are held in the cache.
    pub admitted: Option<(Arc<Admission>, Arc<Reader>)>,
}

/// The packs of one span that have records of the queue.
pub(crate) struct Packs {
    pub packs: Vec<PackRef>,
    /// The queue offset after the last of those records.
    pub end: u64,
}

pub(crate) struct Position {
    /// The record's pack, and the queue's later packs in that span.
    pub rest: Packs,
    pub directory: Arc<Directory>,
    pub block_index: usize,
    pub block: Arc<Block>,
    pub slot: usize,
}

/// A binary search for the first index that satisfies a condition. It tries the first two indexes before it bisects,
/// because a sequential reader's next record is usually at one of them.
struct Bisection {
    low: usize,
    high: usize,
}

impl Bisection {
    fn next(&self) -> Option<usize> {
        (self.low < self.high).then(|| if self.low < 2 { self.low } else { self.low.midpoint(self.high) })
    }

    fn narrow(&mut self, tried: usize, holds: bool) {
        if holds { self.high = tried } else { self.low = tried + 1 }
    }
}

/// The row that `queue` had at the end of `span`. Returns `None` if it had none, or if `begins` differs, which means
/// that the row belongs to a deleted queue of the same name.
pub(crate) async fn row_in(cache: &Arc<Cache>, span: &Span, queue: &QueueId, begins: u64) -> Result<Option<Row>> {
    let summary = cache.root::<Summary>(span.summary).await?;
    let row_of = async |name: QueueId| -> Result<Option<Row>> {
        let Some(page) = summary.page_of(&name) else { return Ok(None) };
        Ok(cache.load::<RowPage>(span.summary.id, page).await?.get(&name).filter(|row| row.begins == begins))
    };
    // A summary that was written while the topic was deleted has the row under an alias.
    match row_of(queue.clone()).await? {
        None => row_of(alias(queue, begins)).await,
        found => Ok(found),
    }
}

/// The index of the first of `spans` in which the queue's row satisfies `holds`, and that row. Once a row does, so must
/// those of all later spans. If none does, the index is the number of spans.
pub(crate) async fn first_span(
    cache: &Arc<Cache>,
    spans: &[Span],
    (queue, begins): (&QueueId, u64),
    holds: impl Fn(&Row) -> bool,
) -> Result<(usize, Option<Row>)> {
    let mut search = Bisection { low: 0, high: spans.len() };
    let mut found = None;
    while let Some(index) = search.next() {
        let row = row_in(cache, &spans[index], queue, begins).await?.filter(&holds);
        search.narrow(index, row.is_some());
        found = row.or(found);
    }
    Ok((search.low, found))
}

impl History {
    pub(crate) fn of(cache: Arc<Cache>, state: Arc<State>, queue: QueueId) -> Option<Self> {
        let row = state.row(&queue.topic, queue.queue).filter(|row| !row.is_empty())?;
        Some(History { cache, state, queue, row, admitted: None })
    }

    /// Finds the span with the queue's first record at or after `target`, and returns the queue's packs in that span.
    /// The caller guarantees that this record is not before the commit log offset `from`.
    pub(crate) async fn packs(&self, target: Target, from: u64) -> Result<Option<Packs>> {
        if !target.is_reached(self.row.end, self.row.last_ms) {
            return Ok(None);
        }
        let expired_to = self.state.topics.get(&self.queue.topic).map_or(0, |topic| topic.expired_to);
        let mut spans = self.state.spans_after(from.max(self.row.begins).max(expired_to));
        if let Target::StoreMs(ms) = target {
            spans = &spans[spans.partition_point(|span| span.last_ms < ms)..];
        }
        let reaches = |row: &Row| row.end > self.row.min && target.is_reached(row.end, row.last_ms);
        let (index, found) = first_span(&self.cache, spans, (&self.queue, self.row.begins), reaches).await?;
        let own = |row: Row, all: &[PackRef]| Packs {
            packs: row.packs.select(all).filter(|pack| pack.log_end > from).copied().collect(),
            end: row.end,
        };
        Ok(Some(match found {
            Some(row) => own(row, &self.cache.root::<Summary>(spans[index].summary).await?.packs),
            None => own(self.row, &self.state.open),
        }))
    }

    /// Finds the queue's first record at or after `target`. The caller guarantees that this record is not before the
    /// commit log offset `from`.
    pub(crate) async fn seek(&self, target: Target, from: u64) -> Result<Option<Position>> {
        let Some(mut rest) = self.packs(target, from).await? else { return Ok(None) };
        let mut search = Bisection { low: 0, high: rest.packs.len() };
        let mut loss = None;
        while let Some(index) = search.next() {
            match self.reaches(&rest.packs[index], target, index == 0).await {
                // Continue the search without a missing or damaged pack, so that the other packs stay readable.
                Err(error) if error.is_loss() => {
                    rest.packs.remove(index);
                    search.high -= 1;
                    loss = Some(error);
                }
                reaches => search.narrow(index, reaches?),
            }
        }
        rest.packs.drain(..search.low);
        let found = self.seek_in_first(rest, target).await?;
        // After a loss, only the record that has the wanted offset is a safe result. Any later one could make the
        // reader skip records of the lost pack.
        let is_exact = |found: &Position| match target {
            Target::Offset(offset) => found.block.slots[found.slot].offset <= offset,
            Target::StoreMs(_) => false,
        };
        match loss {
            Some(error) if !found.as_ref().is_some_and(is_exact) => Err(error),
            _ => Ok(found),
        }
    }

    async fn seek_in_first(&self, rest: Packs, target: Target) -> Result<Option<Position>> {
        let Some(pack) = rest.packs.first() else { return Ok(None) };
        let directory = self.cache.root::<Directory>(pack.object).await?;
        let Some(block_index) = directory.blocks_from(&self.queue, target).next() else { return Ok(None) };
        let block = self.block(pack, directory.blocks[block_index].section, true).await?;
        Ok(self.slot_in(&block, target).map(|slot| Position { rest, directory, block_index, block, slot }))
    }

    /// `is_next` says that the reader probably continues in this block, and does not only search it.
    async fn block(&self, pack: &PackRef, section: Section, is_next: bool) -> Result<Arc<Block>> {
        match &self.admitted {
            Some((admission, reader)) if is_next => admission.demand(reader, pack.object.id, section).await,
            _ => self.cache.load(pack.object.id, section).await,
        }
    }

    /// Whether `pack` has a record of the queue at or after `target`. `is_next` is as for [`History::block`].
    async fn reaches(&self, pack: &PackRef, target: Target, is_next: bool) -> Result<bool> {
        if matches!(target, Target::StoreMs(ms) if pack.last_ms < ms) {
            return Ok(false);
        }
        let directory = self.cache.root::<Directory>(pack.object).await?;
        let Some(block) = directory.blocks[directory.blocks_from(&self.queue, target)].first() else {
            return Ok(false);
        };
        // The directory knows only a block's last record. If that is another queue's, the block must be read.
        Ok(directory.ends_with(block, &self.queue)
            || self.slot_in(&*self.block(pack, block.section, is_next).await?, target).is_some())
    }

    fn slot_in(&self, block: &Block, target: Target) -> Option<usize> {
        block
            .slots_of(&self.queue)
            .find(|slot| target.is_reached(block.slots[*slot].end(), block.slots[*slot].store_ms))
    }
}
