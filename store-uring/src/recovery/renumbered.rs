//! Recovers queues whose topic was deleted and recreated. Recovery detects this when a queue's offsets go backwards in
//! the commit log.
use super::Recovery;
use crate::StoreError;
use crate::io::Io;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::QueueOffset;

impl<I: Io> Recovery<'_, I> {
    /// Handles a scanned record whose queue offset `at` went backwards. The record is held back, since it may be just a
    /// duplicate. The topic counts as recreated if the queue's next record continues from it, or if `at` is 0 and no
    /// record follows. The new records then replace the old entries.
    pub(super) async fn renumber(&mut self, i: usize, at: u64, entry: Entry) -> Result<(), StoreError> {
        let q = &mut self.queues[i];
        let continues = q.renumbered.last().is_some_and(|(last, entry)| last + entry.count as u64 == at);
        if !continues {
            self.drop_renumbered(i);
            self.queues[i].renumbered.push((at, entry));
            return Ok(());
        }
        q.renumbered.push((at, entry));
        self.accept_renumbered(i).await
    }

    async fn accept_renumbered(&mut self, i: usize) -> Result<(), StoreError> {
        let records = std::mem::take(&mut self.queues[i].renumbered);
        let Some((first, entry)) = records.first().copied() else { return Ok(()) };
        let q = &self.queues[i];
        self.report.note(format!(
            "{}: queue offsets restart from {first} at the record at {}; entries {first}..{} are dropped",
            q.found.name(),
            entry.phy,
            q.max
        ));
        self.open_queue(i).await?;
        if first <= self.queues[i].bounds.min.0 {
            self.restart(i, first).await?;
        } else {
            let q = &mut self.queues[i];
            q.open.as_ref().expect("opened above").cut(QueueOffset(first)).await?;
            q.max = first;
        }
        for (at, entry) in records {
            self.append(i, at, entry).await?;
        }
        Ok(())
    }

    pub(super) fn drop_renumbered(&mut self, i: usize) {
        let q = &mut self.queues[i];
        for (at, entry) in std::mem::take(&mut q.renumbered) {
            let text = format!(
                "{}: record at {} has duplicate queue offset {at}; not added to any queue",
                q.found.name(),
                entry.phy
            );
            self.report.note(text);
        }
    }

    pub(super) async fn settle_renumbered(&mut self) -> Result<(), StoreError> {
        for i in 0..self.queues.len() {
            match self.queues[i].renumbered.first() {
                Some((0, _)) => self.accept_renumbered(i).await?,
                Some(_) => self.drop_renumbered(i),
                None => {}
            }
        }
        Ok(())
    }
}
