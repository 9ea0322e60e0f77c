//! Tells a recreated queue from a damaged one. A slave replaces a queue's files as soon as its offsets restart at 0,
//! which can be before it has recorded the topic's deletion. After a kill, only that first record explains the loss.
//!
//! A queue is *recreated* if its topic was deleted and created again. Taking it for damaged would move the start of the
//! scan, `next_scan.from`, back into the old part of the log. So recovery first looks for a record with queue offset 0
//! in the part that it scans anyway.
//!
//! `i` is an index into `Recovery::queues`. A queue's `found` is what its files show: `damage` and `lacks_front` are
//! signs of lost entries, `listed` is its summary in the inventory, and `tail` makes recovery truncate the files at
//! `max`, the next offset. The scan skips the queue's records up to the log offset `last_phy`.
use crate::StoreError;
use crate::derived::dispatch::{self, Dispatch};
use crate::io::Io;
use crate::recovery::log_scan::{At, Cursor};
use crate::recovery::queue_scan::QueueFound;
use crate::recovery::{Queue, Recovery};
use std::collections::HashMap;
use uringmq_proto::queue_entry::Bounds;
use uringmq_proto::types::PhyOffset;

/// The log offset of the last record with queue offset 0, by topic and queue id.
pub(in crate::recovery) type FirstRecords = HashMap<(String, u32), u64>;

impl<I: Io> Queue<I> {
    /// Empties the queue, and makes the scan skip its records before the log offset `first`.
    fn begin_again_at(&mut self, first: u64) {
        let QueueFound { form, topic, queue, bad_files, .. } = std::mem::take(&mut self.found);
        self.found = QueueFound { form, topic, queue, bad_files, tail: true, ..QueueFound::default() };
        self.bounds = Bounds::default();
        self.max = 0;
        self.last_phy = Some(first - 1);
    }
}

impl<I: Io> Recovery<'_, I> {
    /// Clears the damage of the queues that differ from the inventory only because they were recreated after the
    /// checkpoint.
    pub(super) async fn accept_recreated_queues(&mut self) -> Result<(), StoreError> {
        for i in 0..self.queues.len() {
            let found = &self.queues[i].found;
            if let Some(listed) = found.listed
                && (found.damage.is_some() || found.lacks_front)
            {
                self.accept_if_recreated(i, listed.last_phy).await?;
            }
        }
        Ok(())
    }

    /// Empties queue `i` if its offsets restart after the log offset `after`, and returns whether they do. Only the
    /// first call reads the log, from the start of the scan on.
    pub(in crate::recovery) async fn accept_if_recreated(&mut self, i: usize, after: u64) -> Result<bool, StoreError> {
        // No truncation is ordered, and no earlier recovery was interrupted.
        let is_plain_kill = !self.clean && self.ordered_end().is_none() && !self.was_interrupted();
        let scans_whole_log = self.next_scan.from == self.segments.min();
        // Recovery opens a queue when it first changes it.
        let is_being_rebuilt = self.queues[i].open.is_some();
        if !is_plain_kill || scans_whole_log || is_being_rebuilt {
            return Ok(false);
        }
        if self.first_records.is_none() {
            self.first_records = Some(self.find_first_records().await?);
        }
        let q = &mut self.queues[i];
        match self.first_records.as_ref().and_then(|all| all.get(&(q.found.topic.clone(), q.found.queue))) {
            Some(&first) if first > after => {
                q.begin_again_at(first);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Reads from the start of the scan up to the first record that is not intact.
    async fn find_first_records(&self) -> Result<FirstRecords, StoreError> {
        let mut firsts = FirstRecords::new();
        let mut add = |d: Dispatch<'_>| {
            if d.queued && d.queue_offset == 0 && !self.is_of_deleted_topic(&d) {
                firsts.insert((d.topic.to_owned(), d.queue), d.phy.0);
            }
        };
        let mut cursor = Cursor::new(self.io.clone(), self.segments, self.next_scan.from);
        while let At::Record(bytes) = cursor.look().await?
            && !cursor.is_torn()
        {
            let d = dispatch::of_record(&cursor.record(), PhyOffset(cursor.at()), &self.config.delay_levels_ms);
            add(d);
            if self.config.light_queues {
                dispatch::for_each_light_queue(&d, &mut add);
            }
            cursor.pass(bytes);
        }
        Ok(firsts)
    }
}
