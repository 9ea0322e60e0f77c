//! Removes entries and files of a consume queue: the expired ones, those past a truncation, or all.
//!
//! A *slot* is an entry's position in the queue. A file is named after its `start`, the position of its first byte in
//! the sequence of all entries. A *unit* is an entry's filter bitmap, in the files of the queue's `extension`.
//! The queue's `lock` is held while its files are changed. In its `state`:
//!
//! - `min..max` are the slots in use, and `min_offset..max_offset` their queue offsets. These differ only in a batch
//!   queue. The slots below `written` are in the files. `recent` and `units` hold the newest entries and their units.
//! - The next sync covers the files in `unsynced`, their directory if `names_unsynced` is set, and with `dir_made` also
//!   its ancestors. Once `failed` is set, every sync fails. Once `destroyed` is set, flushes write nothing.
use super::{ConsumeQueue, WRITE};
use crate::StoreError;
use crate::io::seeded::{Bug, bug};
use crate::io::{File, Io};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::{PhyOffset, QueueOffset};

impl<I: Io> ConsumeQueue<I> {
    /// Drops the entries that point below `log_min`, the commit log's new start: raises the queue's minimum offset and
    /// deletes the files before the last such entry. That entry shows the next start that no earlier file is missing.
    pub async fn trim(&self, log_min: PhyOffset) -> Result<(), StoreError> {
        let first_slot = self.partition(|entry| entry.phy < log_min).await?;
        let first = if first_slot < self.bounds().end { self.entry(first_slot).await? } else { None };
        // Raise the minimum before deleting files, so that no new read tries to open them.
        {
            let mut s = self.state.borrow_mut();
            s.min = s.min.max(first_slot).min(s.max);
            let min_offset = match self.form {
                QueueType::Plain => s.min,
                QueueType::Batch => first.map_or(s.max_offset, |e| e.base),
            };
            s.min_offset = s.min_offset.max(min_offset);
        }
        let _guard = self.lock.take().await;
        // The comparison below is strict, so that a file stays if it ends with the last expired entry.
        let expired_bytes = first_slot.min(self.state.borrow().written) * self.form.entry_bytes() as u64;
        let mut starts = self.file_starts().await?;
        starts.pop(); // The last file stays, because it records where the queue ends.
        for start in starts.into_iter().take_while(|start| start + self.file_bytes < expired_bytes) {
            self.remove_file(start).await?;
        }
        // Units are stored in the order of their entries, so those before the first entry's unit have expired too.
        if let Some(extension) = &self.extension
            && let Some(first) = first
            && first.unit != 0
        {
            extension.trim(first.unit).await?;
        }
        Ok(())
    }
    /// Truncates the queue to end at `max`, in memory and on disk, and zeroes the rest of the last file. For recovery
    /// only: no other operation may be in progress. The next `sync` also covers the directories, which a killed process
    /// may have left unsynced.
    pub(crate) async fn cut(&self, max: QueueOffset) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        let bounds = self.state.borrow().bounds();
        // The slot after the last entry that stays. Only a cut in the middle of a batch queue must search for it.
        let end = if bounds.max == max {
            bounds.end
        } else if self.form == QueueType::Plain || max.0 == 0 {
            max.0
        } else {
            self.slot_of(max.0).await?
        };
        {
            let mut s = self.state.borrow_mut();
            assert!(max.0 <= s.max_offset && end <= s.max, "cut at {max}, end {}", s.max_offset);
            let keep = (end.saturating_sub(s.recent_from())) as usize;
            s.recent.truncate(keep);
            s.units.retain(|(slot, _)| *slot < end);
            (s.max, s.max_offset) = (end, max.0);
            (s.min, s.min_offset) = (s.min.min(end), s.min_offset.min(max.0));
            s.written = s.written.min(end);
            s.forget_files();
            s.forget_totals_from(end);
            s.names_unsynced = true;
            s.dir_made = true;
        }
        if let Some(extension) = &self.extension {
            match end {
                0 => extension.clear().await?,
                _ => extension.forget(),
            }
        }
        let end_byte = end * self.form.entry_bytes() as u64;
        for start in self.file_starts().await?.into_iter().rev() {
            if start >= end_byte {
                self.remove_file(start).await?;
                continue;
            }
            if start + self.file_bytes > end_byte && !bug(Bug::QueueTailKept) {
                let file = self.io.open(&self.path(start), WRITE).await.map_err(|e| self.failed("open", start, e))?;
                // Punch a hole instead of truncating and extending. After a crash, a file of the wrong size is treated
                // as corrupt and fully rebuilt.
                file.punch_hole(end_byte - start, self.file_bytes).await.map_err(|e| self.failed("zero", start, e))?;
                self.state.borrow_mut().mark_unsynced(start);
            }
            break;
        }
        Ok(())
    }
    /// Destroys `former`, the queue that previously used this directory. Once the future is first polled, this queue's
    /// flushes wait for it. If it fails, later syncs return `Poisoned`, because the files may still hold entries of
    /// `former`.
    pub async fn replace_former(&self, former: &Self) -> Result<(), StoreError> {
        let _guard = self.lock.take().await;
        former.destroy().await.inspect_err(|_| self.state.borrow_mut().failed = true)
    }
    /// Deletes all of the queue's files, when its topic is deleted. Entries appended afterwards are never written.
    pub async fn destroy(&self) -> Result<(), StoreError> {
        self.state.borrow_mut().destroyed = true;
        let _guard = self.lock.take().await;
        for start in self.file_starts().await? {
            self.remove_file(start).await?;
        }
        if let Some(extension) = &self.extension {
            extension.destroy().await?;
        }
        // All checksum files of a topic are in one directory, so the path of any of them leads to it.
        if let Some(dir) = self.sums_path(0).as_deref().and_then(Path::parent) {
            let _ = self.io.remove_dir(dir).await; // It may be missing, or still serve the topic's other queues.
        }
        {
            let mut s = self.state.borrow_mut();
            s.forget_files();
            s.recent = VecDeque::new();
            s.units = VecDeque::new();
            (s.min, s.min_offset) = (s.max, s.max_offset);
            s.written = s.max;
            s.unsynced.clear();
            s.names_unsynced = false;
        }
        // Remove the queue's directory, and the topic's if that is empty then.
        let mut dirs = self.dir.ancestors();
        for _ in 0..2 {
            let dir = dirs.next().expect("a queue lies two directories deep");
            match self.io.remove_dir(dir).await {
                Ok(()) => {}
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) if e.kind() == ErrorKind::DirectoryNotEmpty => break,
                Err(source) => return Err(StoreError::File { op: "remove", path: dir.to_owned(), source }),
            }
        }
        let parent = dirs.next().expect("a queue lies below the store");
        match self.io.sync_dir(parent).await {
            Err(e) if e.kind() != ErrorKind::NotFound => {
                Err(StoreError::File { op: "sync", path: parent.to_owned(), source: e })
            }
            _ => Ok(()),
        }
    }
    async fn remove_file(&self, start: u64) -> Result<(), StoreError> {
        self.io.remove(&self.path(start)).await.map_err(|e| self.failed("remove", start, e))?;
        if let Some(path) = self.sums_path(start) {
            let _ = self.io.remove(&path).await; // It may be missing, and stale checksums do no harm.
        }
        let mut s = self.state.borrow_mut();
        s.names_unsynced = true;
        s.unsynced.retain(|u| *u != start);
        if s.reader.as_ref().is_some_and(|(held, _)| *held == start) {
            s.reader = None;
        }
        if s.writer.as_ref().is_some_and(|(held, _)| *held == start) {
            s.writer = None;
        }
        Ok(())
    }
}
