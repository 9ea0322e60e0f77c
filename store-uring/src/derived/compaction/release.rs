//! Releases the oldest kept messages of a queue, and merges its small runs.
//!
//! One *empty run*, from offset 0, stands for all released offsets. A release renames it, and that one step supersedes
//! the runs that it covers. So after a crash a release has happened wholly or not at all.
use super::KeptFiles;
use super::run::{RUN_BYTES, Run, Stored};
use crate::StoreError;
use crate::io::Io;
use std::rc::Rc;

/// A merge takes at least this many runs.
const MERGED_RUNS_MIN: usize = 16;

/// How many of the newest runs to merge, given the size of each, oldest first. The oldest of them is no larger than the
/// others together, so a message is rewritten only when its run at least doubles.
fn runs_to_merge(sizes: &[u64]) -> usize {
    let mut count = 0;
    let mut newer_bytes = 0;
    for (newer, bytes) in sizes.iter().rev().enumerate() {
        if newer_bytes + bytes > RUN_BYTES {
            break;
        }
        if *bytes <= newer_bytes {
            count = newer + 1;
        }
        newer_bytes += bytes;
    }
    if count >= MERGED_RUNS_MIN { count } else { 0 }
}

impl<I: Io> KeptFiles<I> {
    /// Deletes the runs that end at or before the queue offset `offset`.
    pub async fn release_below(&self, offset: u64) -> Result<(), StoreError> {
        // Most calls have nothing to do, and must not wait for a pass.
        if self.start_after_release(offset).is_none() {
            return Ok(());
        }
        let _editing = self.editing.take().await;
        match self.start_after_release(offset) {
            Some(start) => self.end_empty_run_at(start).await,
            None => Ok(()),
        }
    }

    /// Where the kept messages begin after a release below `offset`, or `None` if that would delete none.
    fn start_after_release(&self, offset: u64) -> Option<u64> {
        let runs = self.runs.borrow();
        let (released, rest) = runs.split_at(runs.partition_point(|run| run.span.to <= offset));
        if released.iter().all(|run| run.blocks() == 0) {
            return None;
        }
        let mut start = released.last()?.span.to;
        for empty in rest.iter().take_while(|run| run.blocks() == 0) {
            if empty.span.from == start {
                start = empty.span.to;
            }
        }
        Some(start)
    }

    /// Removes the messages below `offset` from the first run that has any, by writing that again with the same offsets.
    /// Returns whether there were any. Call [`KeptFiles::release_below`] first.
    pub async fn cut_below(&self, offset: u64) -> Result<bool, StoreError> {
        let _editing = self.editing.take().await;
        let Some((run, _)) = self.find(0) else { return Ok(false) };
        let mut first = Vec::new();
        self.entries(0, 1, &mut first).await?;
        // A record of several messages stays whole.
        if first.first().is_none_or(|entry| entry.end() > offset) {
            return Ok(false);
        }
        let (name, mut rest) =
            self.copy(std::slice::from_ref(&run), run.span.from, |message| message.entry.end() > offset).await?;
        rest.span.is_new = run.span.is_new;
        self.replace(&name, rest).await.map(|()| true)
    }

    /// Makes the kept messages begin at `offset`. If there are none, the next run must be added there. If they begin
    /// later, the offsets in between count as missing until a repair has fetched them. Never releases a message.
    pub async fn begin_at(&self, offset: u64) -> Result<(), StoreError> {
        let _editing = self.editing.take().await;
        match self.offsets() {
            Some(offsets) if offsets.start <= offset => Ok(()),
            Some(offsets) => {
                let outcome = self.end_empty_run_at(offset).await;
                self.expect_all_below(offsets.start);
                outcome
            }
            None if self.end() == offset => Ok(()),
            None => self.end_empty_run_at(offset).await,
        }
    }

    /// Returns the name of a file without messages that may be renamed: the present empty run, or a new draft.
    async fn empty_run_file(&self) -> Result<String, StoreError> {
        let first = self.runs.borrow().first().cloned();
        match first.filter(|run| run.span.from == 0 && run.blocks() == 0 && !run.is_damaged.get()) {
            Some(empty) => Ok(empty.span.name()),
            None => Ok(self.draft(0).await?.finish(0, false).await?.0),
        }
    }

    /// Puts one empty run that ends at `to` in place of all runs below `to`, and of the empty ones that follow them.
    async fn end_empty_run_at(&self, to: u64) -> Result<(), StoreError> {
        let empty = Run::empty(to);
        let name = empty.span.name();
        let file = self.empty_run_file().await?;
        let replaced = {
            let _guard = self.lock.take().await;
            if to == 0 {
                self.remove(&file).await?;
            } else {
                self.rename(&file, &name).await?;
            }
            let mut runs = self.runs.borrow_mut();
            let is_replaced = |run: &&Rc<Run>| run.span.from < to || run.blocks() == 0;
            let count = runs.iter().take_while(is_replaced).count();
            Vec::from_iter(runs.splice(..count, (to > 0).then(|| Rc::new(empty))))
        };
        self.remove_replaced(&replaced, &name).await
    }

    /// Returns the offset at which the first run begins whose last message is not old, or `None` if all are old. It
    /// reads one block of each run that it tests for the first time.
    pub async fn first_young(&self, is_old: impl Fn(Stored) -> bool) -> Result<Option<u64>, StoreError> {
        let mut offset = 0;
        while let Some((run, _)) = self.find(offset) {
            if run.last_stored.get().is_none() && !run.is_damaged.get() {
                let block = self.block_from(run.block_start(run.blocks() - 1)).await?;
                let last = block.as_ref().and_then(|block| block.messages().next_back());
                run.last_stored
                    .set(last.map(|last| Stored { ms: last.record.store_timestamp_ms, phy: last.entry.phy }));
            }
            if !run.last_stored.get().is_some_and(&is_old) {
                return Ok(Some(run.span.from));
            }
            offset = run.span.to;
        }
        Ok(None)
    }

    /// Merges the newest runs if they are many and small, as those of a queue with few messages in each segment.
    pub async fn merge_small(&self) -> Result<(), StoreError> {
        let _editing = self.editing.take().await;
        let Some(offsets) = self.offsets() else { return Ok(()) };
        if self.damaged().is_some() || self.gap_below(offsets.end).is_some() {
            return Ok(());
        }
        let runs = Vec::from_iter(self.runs.borrow().iter().filter(|run| run.span.from >= offsets.start).cloned());
        let count = runs_to_merge(&Vec::from_iter(runs.iter().map(|run| run.bytes())));
        let group = &runs[runs.len() - count..];
        let Some(first) = group.first() else { return Ok(()) };
        let (name, merged) = self.copy(group, first.span.from, |_| true).await?;
        self.replace(&name, merged).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_takes_many_small_runs_and_no_much_larger_one() {
        let after = |older: &[u64], small| runs_to_merge(&[older, &vec![10; small]].concat());
        assert_eq!([after(&[], 15), after(&[], 16)], [0, 16]);
        assert_eq!([after(&[161], 16), after(&[160], 16), after(&[320, 160], 16)], [16, 17, 18]);
        assert_eq!(after(&[RUN_BYTES], 16), 16);
        assert_eq!(runs_to_merge(&[RUN_BYTES / 8; 40]), 0, "such runs are large enough");
    }
}
