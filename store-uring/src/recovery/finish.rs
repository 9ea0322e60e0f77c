//! The last step of recovery: truncates the queues at the log's end, syncs the rebuilt entries and writes the
//! checkpoint.
use super::Recovery;
use crate::StoreError;
use crate::derived;
use crate::derived::consume_queue::ConsumeQueue;
use crate::io::Io;
use crate::recovery::open::{Opened, QueueState};
use crate::recovery::queue_scan::QueueFiles;
use crate::state::checkpoint;
use crate::state::deleted_topics;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::{PhyOffset, QueueOffset};

impl<I: Io> Recovery<'_, I> {
    pub(super) async fn finish(mut self, end: u64) -> Result<Opened, StoreError> {
        for i in 0..self.queues.len() {
            self.cut_at_log_end(i, end).await?;
            self.keep_damaged_end(i).await?;
        }
        self.save_kept_ends().await?;
        for i in 0..self.queues.len() {
            self.preserve_end_offset(i).await?;
            let q = &self.queues[i];
            if q.found.tail || !q.found.bad_files.is_empty() {
                self.report.queues_cut += q.found.tail as u64;
                self.open_queue(i).await?;
            }
        }
        deleted_topics::lower(&self.io, &self.config.root, &mut self.deleted, end).await?;
        self.flush().await?;
        let open: Vec<_> = self.queues.iter().filter_map(|q| q.open.as_ref()).collect();
        ConsumeQueue::sync_many(&self.io, &self.config.root, &open).await?;
        self.remove_kept_ends().await?;
        for q in &mut self.queues {
            if let Some(open) = q.open.take() {
                q.bounds = open.bounds();
                q.pending = open.pending();
                if q.found.expired_to > q.bounds.min.0 {
                    (q.bounds.min, q.bounds.first) = open.place_of(QueueOffset(q.found.expired_to)).await?;
                }
            }
        }
        self.commit_index().await?;
        self.segments.sync(&self.io, self.walk_from, end).await?;
        if !self.full {
            self.write_checkpoint().await?;
        }
        Ok(self.opened(end))
    }

    async fn commit_index(&mut self) -> Result<(), StoreError> {
        let (Some(index), Some((phy, ms)), false) = (&self.index, self.last_record, self.full) else { return Ok(()) };
        index.mark_indexed(PhyOffset(phy), ms);
        let (io, root, checkpoint) = (&self.io, &self.config.root, &mut self.checkpoint);
        let committed = async {
            let index_ms = index.prepare().await?;
            derived::commit_index(io, root, checkpoint, index, index_ms).await
        };
        match committed.await {
            Err(e) if e.is_no_space() => {
                self.report.note(format!("{e}; keeping rebuilt index keys in memory until disk space is free"));
                self.full = true;
                Ok(())
            }
            committed => committed,
        }
    }

    /// Keeps a rebuilt queue from restarting at offset 0 when all of its records have expired, by writing a placeholder
    /// entry just before its old end offset.
    async fn preserve_end_offset(&mut self, i: usize) -> Result<(), StoreError> {
        let q = &self.queues[i];
        let expired_to = q.found.expired_to;
        if !q.is_fully_expired() {
            return Ok(());
        }
        let cause = "its messages have expired, or are only in the tier";
        self.report.note(format!("{}: {cause}; continuing at offset {expired_to}", q.found.name()));
        self.restart(i, expired_to - 1).await?;
        self.append(i, expired_to - 1, Entry::hole(PhyOffset(0))).await?;
        self.queues[i].last_phy = None;
        Ok(())
    }

    /// Drops the entries of queue `i` that point to or past `end`, the commit log's end. Even entries covered by the
    /// checkpoint can do so if the log lost synced bytes.
    async fn cut_at_log_end(&mut self, i: usize, end: u64) -> Result<(), StoreError> {
        let q = &self.queues[i];
        if q.last_phy.is_none_or(|last| last < end) {
            return Ok(());
        }
        assert!(q.open.is_none(), "entries appended by the scan must lie below the log's end");
        let (form, from, to) = (q.found.form, q.bounds.first, q.bounds.end);
        let kind = (form, self.config.file_bytes_of(form));
        let mut files = QueueFiles::list(&self.io, self.dir(i), kind, &mut Vec::new()).await?;
        let (to, last_phy) = files.end_below(from, to, end).await?;
        let bounds = files.bounds(from, to).await?;
        let q = &mut self.queues[i];
        self.report.note(format!("{}: truncated to {} because the log ends at {end}", q.found.name(), bounds.max));
        (q.bounds, q.max, q.last_phy, q.found.tail) = (bounds, bounds.max.0, last_phy, true);
        Ok(())
    }

    async fn write_checkpoint(&mut self) -> Result<(), StoreError> {
        let before = self.checkpoint;
        if let Some((phy, ms)) = self.last_record {
            self.checkpoint.logics_phy = PhyOffset(phy);
            self.checkpoint.logics_ms = ms;
            self.checkpoint.physic_ms = ms;
        }
        if self.checkpoint != before {
            checkpoint::write(&self.io, &self.config.root, &self.checkpoint).await?;
        }
        Ok(())
    }

    pub(super) fn opened(self, end: u64) -> Opened {
        let queues = self.queues.into_iter().map(|q| QueueState {
            form: q.found.form,
            topic: q.found.topic,
            queue: q.found.queue,
            bounds: q.bounds,
            pending: q.pending,
        });
        Opened {
            min: PhyOffset(self.segments.min()),
            end: PhyOffset(end),
            clean: self.clean,
            queues: queues.collect(),
            last_store_timestamp_ms: self.last_record.map_or(0, |(_, ms)| ms),
            covered: self.checkpoint.logics_phy,
            index_behind: (self.full && self.index.is_some()).then_some(PhyOffset(self.keys_from)),
            report: self.report,
        }
    }
}
