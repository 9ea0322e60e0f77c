//! Puts the records that recovery scans into the consume queues and the key index. [`Recovery::dispatch_record`] has
//! the rules.
//!
//! In this file, `i` is an index into `Recovery::queues`, `at` is a queue offset, and `phy` is a commit log offset. A
//! *hole* is a placeholder entry for an offset without a record. The *inventory* lists each queue's bounds as of the
//! last checkpoint. Records whose offsets go back are collected by `renumbered.rs`.
//!
//! A queue's `max` is its next offset, and `last_phy` the log offset in its last trusted entry. `found` is what its
//! files showed before the scan, and `open` is set once recovery changes them. `waiting` is set while its records are
//! skipped, until a scan from an earlier offset. The current scan began at `walk_from`.
use super::{QUEUES_PER_FLUSH, Queue, Recovery};
use crate::StoreError;
use crate::derived;
use crate::derived::consume_queue::{Appended, ConsumeQueue, file_start};
use crate::derived::dispatch::Dispatch;
use crate::io::Io;
use crate::recovery::queue_scan::QueueFound;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::{BATCH_COUNT_MAX, Bounds, Entry, QueueType};
use uringmq_proto::record;
use uringmq_proto::types::{PhyOffset, QueueOffset};

/// The largest gap in queue offsets that is filled with placeholder entries. A larger jump is treated as a corrupt
/// offset.
const HOLES_MAX: u64 = 1_000_000;

impl<I: Io> Recovery<'_, I> {
    /// Adds one scanned record to the key index and its consume queue. A record at or before the queue's last commit
    /// log offset already has its entry. Otherwise, a queue offset equal to the queue's end is appended, a lower one
    /// suggests that the topic was recreated, and a higher one means that entries are missing.
    pub(super) async fn dispatch_record(&mut self, d: Dispatch<'_>) -> Result<(), StoreError> {
        if let Some(index) = &self.index
            && d.phy.0 >= self.index_from
        {
            record::index_key_hashes(d.topic, d.properties, d.sys_flag, |hash| {
                index.put(hash, d.phy, d.store_timestamp_ms);
            });
            self.index_from = d.phy.0 + 1;
        }
        if !d.queued || self.is_of_deleted_topic(&d) {
            return Ok(());
        }
        let Some(i) = self.position(&d) else { return Ok(()) };
        let q = &self.queues[i];
        if q.waiting || q.last_phy.is_some_and(|last| d.phy.0 <= last) {
            return Ok(());
        }
        let entry = d.entry(q.found.form);
        // If the previous record restarted at queue offset 0 and this one follows it, the topic was recreated. Do not
        // append it to the old queue, even if that happens to end at the same offset.
        let is_recreated = matches!(q.renumbered[..], [(0, first)] if first.count as u64 == d.queue_offset);
        if d.queue_offset == q.max && !is_recreated {
            self.drop_renumbered(i);
            return self.append(i, d.queue_offset, entry).await;
        }
        if d.queue_offset < q.max && q.last_phy.is_none() {
            // Without a valid entry, the queue's end came only from a file name, and earlier files may be lost. Trust
            // the record instead.
            return self.restart_with(i, d.queue_offset, entry).await;
        }
        if d.queue_offset < q.max {
            return self.renumber(i, d.queue_offset, entry).await;
        }
        if let Some((held_offset, held)) = q.renumbered.last()
            && held_offset + held.count as u64 == d.queue_offset
        {
            return self.renumber(i, d.queue_offset, entry).await;
        }
        self.gap(i, d.queue_offset, entry).await
    }

    pub(super) fn is_of_deleted_topic(&self, d: &Dispatch<'_>) -> bool {
        self.deleted.get(d.topic).is_some_and(|below| d.phy.0 < *below)
    }

    /// Returns the index of the record's queue, which is added if it is new, or `None` for an unusable topic name.
    fn position(&mut self, d: &Dispatch<'_>) -> Option<usize> {
        if let Some(i) = self.index_of(d.topic, d.queue) {
            return Some(i);
        }
        let name_ok = !d.topic.is_empty() && d.topic != "." && d.topic != ".." && !d.topic.contains(['/', '\0']);
        if !name_ok || d.topic.len() > 255 {
            self.report
                .note(format!("record at {}: topic is not a valid directory name; not added to any queue", d.phy));
            return None;
        }
        let form = self.form_of(d.topic, d.count.is_some());
        Some(self.add_queue(QueueFound { form, topic: d.topic.to_owned(), queue: d.queue, ..QueueFound::default() }))
    }

    pub(super) async fn append(&mut self, i: usize, at: u64, entry: Entry) -> Result<(), StoreError> {
        self.open_queue(i).await?;
        let q = &mut self.queues[i];
        let open = q.open.as_ref().expect("opened above");
        let appended = open.append(QueueOffset(at), entry);
        assert_eq!(appended, Appended::Done, "queue {}/{} at {at}", q.found.topic, q.found.queue);
        if !entry.is_hole() {
            // `expired_to` is the queue offset below which, according to the damaged files, all records have expired.
            // This record still exists, so a higher value came from a deleted topic of the same name.
            q.found.expired_to = q.found.expired_to.min(at);
        }
        q.max = at + entry.count as u64;
        q.last_phy = Some(entry.phy.0);
        self.report.queue_entries_rebuilt += 1;
        Ok(())
    }

    /// Handles a record whose queue offset `at` is past the queue's end: requests a rescan from earlier in the log,
    /// restarts the queue at `at`, or fills the gap with holes.
    async fn gap(&mut self, i: usize, at: u64, entry: Entry) -> Result<(), StoreError> {
        let min = self.segments.min();
        let q = &self.queues[i];
        let name = q.found.name();
        // The missing records lie after the queue's last record, or anywhere in the log if that one has expired.
        let known_to = q.last_phy.filter(|last| *last >= min);
        let reach = known_to.unwrap_or(min);
        if reach < self.walk_from && !self.had_no_entries(i) {
            if self.accept_if_recreated(i, entry.phy.0).await? {
                return Ok(());
            }
            self.queues[i].waiting = true;
            self.scan_from(reach, format!("{name}: entries before {at} are missing; rescanning the log from {reach}"));
            return Ok(());
        }
        if known_to.is_none() && !self.restart_before_damage(i, at).await? {
            // All earlier records of this queue have expired, so the queue starts here.
            return self.restart_with(i, at, entry).await;
        }
        let max = self.queues[i].max;
        if at - max > HOLES_MAX {
            self.report.note(format!(
                "{name}: record at {} has queue offset {at}, expected {max}; not added to any queue",
                entry.phy
            ));
            return Ok(());
        }
        self.append_holes(i, at).await?;
        self.append(i, at, entry).await
    }

    /// Fills queue `i` with holes up to the offset `to`. The broker looks for their records whenever they are read.
    async fn append_holes(&mut self, i: usize, to: u64) -> Result<(), StoreError> {
        let q = &self.queues[i];
        let mut hole = q.max;
        let phy = PhyOffset(q.last_phy.unwrap_or(0).max(self.segments.min()));
        let most = if q.found.form == QueueType::Plain { 1 } else { BATCH_COUNT_MAX as u64 };
        self.report.note(format!("{}: no record in the log for offsets {hole}..{to}", q.found.name()));
        while hole < to {
            let count = most.min(to - hole);
            self.append(i, hole, Entry { count: count as u16, ..Entry::hole(phy) }).await?;
            hole += count;
        }
        Ok(())
    }

    /// Handles a queue of which the scan has found no record before the offset `at`. If the scan has passed damage,
    /// and the inventory lists earlier offsets, restarts the queue at the first of them and returns true.
    async fn restart_before_damage(&mut self, i: usize, at: u64) -> Result<bool, StoreError> {
        let found = &self.queues[i].found;
        let first = found.listed.map_or(at, |listed| listed.bounds.min.0.max(found.expired_to));
        let is_hidden = !self.report.damaged.is_empty() && first < at && at - first <= HOLES_MAX;
        if is_hidden {
            self.restart(i, first).await?;
        }
        Ok(is_hidden)
    }

    /// Keeps the offsets of the last records of queue `i`, if the scan has skipped them as damaged.
    pub(super) async fn keep_damaged_end(&mut self, i: usize) -> Result<(), StoreError> {
        let q = &self.queues[i];
        let Some(listed) = q.found.listed else { return Ok(()) };
        let end = listed.bounds.max.0;
        if q.max >= end || !self.report.damaged.iter().any(|(_, to)| listed.last_phy < *to) {
            return Ok(());
        }
        let has_records = q.last_phy.is_some_and(|last| last >= self.segments.min());
        if has_records || self.restart_before_damage(i, end).await? {
            self.append_holes(i, end).await?;
        }
        Ok(())
    }

    /// Recreates queue `i` with `entry` as its first entry. Syncs the log first, because once the old files are
    /// deleted, only this record preserves the queue's offset.
    async fn restart_with(&mut self, i: usize, at: u64, entry: Entry) -> Result<(), StoreError> {
        if !self.log_synced {
            self.log_synced = true;
            self.segments.sync(&self.io, self.walk_from, self.segments.limit()).await?;
        }
        self.restart(i, at).await?;
        self.append(i, at, entry).await
    }

    /// Deletes the files of queue `i` and recreates it empty, with `at` as its next offset.
    pub(super) async fn restart(&mut self, i: usize, at: u64) -> Result<(), StoreError> {
        if let Some(open) = self.queues[i].open.take() {
            open.destroy().await?;
        } else {
            self.remove_files(i).await?;
        }
        let q = &mut self.queues[i];
        let QueueFound { form, topic, queue, .. } = &q.found;
        q.bounds = Bounds::empty(*form, QueueOffset(at));
        q.open = Some(self.config.queue(self.io.clone(), *form, topic, *queue, q.bounds, &[]));
        (q.max, q.last_phy, q.found.tail) = (at, None, false);
        Ok(())
    }

    pub(super) fn dir(&self, i: usize) -> PathBuf {
        let found = &self.queues[i].found;
        self.config.queue_dir(found.form, &found.topic, found.queue)
    }

    /// Opens queue `i` for modification, after deleting its damaged files and truncating any data past its end.
    pub(super) async fn open_queue(&mut self, i: usize) -> Result<(), StoreError> {
        if self.queues[i].open.is_some() {
            return Ok(());
        }
        let q = &mut self.queues[i];
        let needs_cut = q.found.tail || !self.clean;
        if needs_cut {
            // The cut removes the files past the end, the newest first. The order matters, because a queue without
            // entries takes its offset from the name of its oldest file.
            let end_byte = q.bounds.end * q.found.form.entry_bytes() as u64;
            let start_of = |path: &PathBuf| file_start(Path::new(path.file_name()?));
            q.found.bad_files.retain(|path| start_of(path).is_none_or(|start| start < end_byte));
        }
        self.remove_bad_files(i).await?;
        let q = &mut self.queues[i];
        let io = self.io.clone();
        let open = self.config.queue(io, q.found.form, &q.found.topic, q.found.queue, q.bounds, &[]);
        if needs_cut {
            open.cut(QueueOffset(q.max)).await?;
            q.found.tail = false;
        }
        q.open = Some(open);
        Ok(())
    }

    /// Deletes the damaged files of queue `i`, the newest first.
    async fn remove_bad_files(&mut self, i: usize) -> Result<(), StoreError> {
        let bad = std::mem::take(&mut self.queues[i].found.bad_files);
        for path in bad.iter().rev() {
            let removed = self.io.remove(path).await;
            removed.map_err(|source| StoreError::File { op: "remove", path: path.clone(), source })?;
        }
        if !bad.is_empty() {
            let dir = self.dir(i);
            let synced = self.io.sync_dir(&dir).await;
            synced.map_err(|source| StoreError::File { op: "sync", path: dir, source })?;
        }
        Ok(())
    }

    /// Deletes all files of queue `i`, so that it can restart at any offset.
    async fn remove_files(&mut self, i: usize) -> Result<(), StoreError> {
        self.remove_bad_files(i).await?;
        let (io, q) = (self.io.clone(), &self.queues[i]);
        let bounds = Bounds { min: QueueOffset(0), first: 0, ..q.bounds };
        let all = self.config.queue(io, q.found.form, &q.found.topic, q.found.queue, bounds, &[]);
        all.cut(QueueOffset(0)).await
    }

    pub(super) async fn flush(&mut self) -> Result<(), StoreError> {
        if self.full {
            return Ok(());
        }
        match self.flush_all().await {
            Err(e) if e.is_no_space() => {
                self.report.note(format!("{e}; keeping rebuilt entries in memory until disk space is free"));
                self.full = true;
                Ok(())
            }
            flushed => flushed,
        }
    }

    async fn flush_all(&mut self) -> Result<(), StoreError> {
        let dirty = |q: &Queue<I>| q.open.as_ref().is_some_and(ConsumeQueue::dirty);
        let dirty: Vec<usize> = (0..self.queues.len()).filter(|i| dirty(&self.queues[*i])).collect();
        for (n, piece) in dirty.chunks(QUEUES_PER_FLUSH).enumerate() {
            let open: Vec<_> = piece.iter().filter_map(|i| self.queues[*i].open.as_ref()).collect();
            derived::flush_queues(&open, 1, open.len()).await?;
            for queue in &open {
                queue.close_idle();
            }
            if self.progress_due() {
                tracing::info!(
                    written = n * QUEUES_PER_FLUSH + piece.len(),
                    of = dirty.len(),
                    "writing rebuilt consume queues"
                );
            }
        }
        match &self.index {
            Some(index) => index.flush().await,
            None => Ok(()),
        }
    }
}
