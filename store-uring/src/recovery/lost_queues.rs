//! Detects consume queues that lost files, using the inventory, the queue ends saved at a clean shutdown, the
//! checkpoint and the start of the log. Determines where the log scan must begin in order to rebuild them.
//!
//! The *inventory* lists every queue's bounds as of the last checkpoint (`derived/inventory.rs`). Recovery first calls
//! `compare_queue_ends`, which only marks queues as damaged, and later `include_damaged_queues`. The scan that follows
//! rebuilds the entries (`rebuild.rs`).
//!
//! `i` is an index into `Recovery::queues`. Each queue has these fields, which start as what its files show:
//!
//! - `max` is its next offset, and `last_phy` the log offset in its last trusted entry. A rebuild resumes from there.
//! - `found.damage` says why it needs a rebuild. `found.tail` makes recovery truncate its files at `max`.
//! - `found.lacks_front` is set if its files begin after entry 0, and nothing shows that the earlier entries expired.
//!   `found.min_phy` is the log offset in its first unexpired entry, and `found.listed` its summary in the inventory.
//!
//! In `Recovery`, `clean` says that the last stop was clean, and `next_scan.from` is where the scan will begin.
//! `checkpoint.logics_phy` is the last record whose entry is known to be synced, or 0. `listing` is `Complete` if the
//! inventory has every queue that had an entry then.
mod listed;
pub(super) mod recreated;

use super::long_scan::{Ends, Reporter, Scan};
use super::open::Progress;
use super::{Listing, Queue, Recovery};
use crate::StoreError;
use crate::derived::dispatch::{self, Dispatch};
use crate::io::Io;
use crate::recovery::log_scan::{At, Cursor};
use crate::recovery::queue_scan::QueueFound;
use crate::state::queue_ends;
use uringmq_proto::queue_entry::{Bounds, QueueType};
use uringmq_proto::types::PhyOffset;

impl<I: Io> Queue<I> {
    /// Schedules a rebuild from the last entry on.
    fn mark_short(&mut self) {
        self.found.damage.get_or_insert("entries are missing at its end");
        if self.last_phy.is_some() {
            self.found.tail = true;
        }
    }

    /// Schedules a rebuild of the whole queue.
    fn forget_entries(&mut self, why: &'static str) {
        self.found.damage = Some(why);
        self.found.tail = true;
        self.found.lacks_front = false;
        self.bounds = Bounds::default();
        (self.max, self.last_phy) = (0, None);
    }
}

impl<I: Io> Recovery<'_, I> {
    /// Returns the index of a queue, which is added if it has no files.
    fn queue_named(&mut self, topic: &str, queue: u32) -> usize {
        self.index_of(topic, queue).unwrap_or_else(|| {
            let has_batch_record = false;
            let form = self.form_of(topic, has_batch_record);
            self.add_queue(QueueFound { form, topic: topic.to_owned(), queue, ..QueueFound::default() })
        })
    }

    /// Marks a queue as damaged if its files do not end as the last checkpoint or clean shutdown left them.
    pub(super) async fn compare_queue_ends(&mut self) -> Result<(), StoreError> {
        self.compare_inventory().await?;
        let saved_ends = match queue_ends::read(&self.io, &self.config.root, &self.checkpoint).await? {
            Some(saved_ends) if self.clean => saved_ends,
            _ => return Ok(()),
        };
        for (topic, queues) in saved_ends {
            for (queue, saved_max) in queues {
                let i = self.queue_named(&topic, queue);
                if self.had_no_entries(i) {
                    continue;
                }
                let q = &mut self.queues[i];
                if q.max < saved_max && q.found.damage.is_none() {
                    q.mark_short();
                }
            }
        }
        Ok(())
    }

    /// Whether the inventory shows that queue `i` had no entry at the checkpoint. Its offsets need not begin at 0: an
    /// undeleted queue continues after its messages in the tier, and has no files until its next message.
    pub(super) fn had_no_entries(&self, i: usize) -> bool {
        let q = &self.queues[i];
        self.listing == Listing::Complete && q.found.listed.is_none() && q.last_phy.is_none()
    }

    /// Moves the start of the scan back as far as the damaged queues need.
    pub(super) async fn include_damaged_queues(
        &mut self,
        progress: &mut impl FnMut(Progress),
    ) -> Result<(), StoreError> {
        let min = self.segments.min();
        self.accept_recreated_queues().await?;
        for i in self.queues_missing_oldest_entries(progress).await? {
            self.queues[i].forget_entries("its oldest entries are missing");
        }
        for i in 0..self.queues.len() {
            let q = &self.queues[i];
            if let Some(damage) = q.found.damage {
                let good_to = q.last_phy.unwrap_or(min).max(min);
                self.scan_from(good_to, format!("{}: {damage}; rebuilding from log offset {good_to}", q.found.name()));
            }
        }
        if let Some(loss) = self.loss_of_unlisted_queues().await? {
            self.scan_from(min, format!("{loss}; rebuilding all queues"));
        }
        Ok(())
    }

    /// Without a complete inventory, looks for a sign that whole queues were lost, and describes it. The queue of the
    /// last checkpointed record was synced, so it must exist. Other lost queues may have no recent records.
    async fn loss_of_unlisted_queues(&self) -> Result<Option<String>, StoreError> {
        let last_synced = self.checkpoint.logics_phy.0;
        let has_record = last_synced > 0 && (self.segments.min()..self.segments.limit()).contains(&last_synced);
        // After a clean stop or with a complete inventory, `compare_queue_ends` has a list of queues to go by.
        if self.clean || self.listing == Listing::Complete || !has_record {
            return Ok(None);
        }
        for form in QueueType::ALL {
            // A topic of batch queues may never have had a message, so it counts only if the inventory is lost too.
            let is_configured = self.config.topic_forms.values().any(|configured| *configured == form);
            let expected = form == QueueType::Plain || (is_configured && self.listing == Listing::Missing);
            if expected && self.queues.iter().all(|q| q.found.form != form) {
                return Ok(Some(format!("{}: no queue is left", form.dir())));
            }
        }
        let mut cursor = Cursor::new(self.io.clone(), self.segments, last_synced);
        let At::Record(_) = cursor.look().await? else { return Ok(None) };
        let d = dispatch::of_record(&cursor.record(), PhyOffset(cursor.at()), &self.config.delay_levels_ms);
        if !d.queued || self.is_of_deleted_topic(&d) || self.index_of(d.topic, d.queue).is_some() {
            return Ok(None);
        }
        let dir = self.form_of(d.topic, d.count.is_some()).dir();
        Ok(Some(format!("{dir}/{}/{}: missing, though it was synced", d.topic, d.queue)))
    }

    /// Of the queues that lack their oldest files, returns those for which the log still has a record below their
    /// minimum offset. Searches the log up to their first entries, or up to the start of the scan if they have none.
    async fn queues_missing_oldest_entries(
        &self,
        progress: &mut impl FnMut(Progress),
    ) -> Result<Vec<usize>, StoreError> {
        // The log offset up to which a queue may have records that its files lack; 0 if it can have none.
        let front_to = |i: usize| {
            let found = &self.queues[i].found;
            if found.lacks_front && !self.had_no_entries(i) { found.min_phy.unwrap_or(self.next_scan.from) } else { 0 }
        };
        let mut incomplete = Vec::new();
        let Some(furthest) = (0..self.queues.len()).max_by_key(|i| front_to(*i)) else { return Ok(incomplete) };
        let to = front_to(furthest).min(self.segments.limit());
        let cause = format!("{}: its oldest files are missing or damaged", self.queues[furthest].found.name());
        let scan = Scan { from: self.segments.min(), cause };
        let mut cursor = Cursor::new(self.io.clone(), self.segments, scan.from);
        let mut reporter = Reporter::begin(&self.io, scan, Ends { at_least: to, at_most: to }, progress);
        while cursor.at() < to {
            reporter.reached(cursor.at());
            let bytes = match cursor.look().await? {
                At::Record(bytes) => bytes,
                At::Bad(_) if cursor.find_next().await? => continue,
                At::Bad(_) | At::End => break,
            };
            let phy = cursor.at();
            let d = dispatch::of_record(&cursor.record(), PhyOffset(phy), &self.config.delay_levels_ms);
            let mut check_record = |d: Dispatch<'_>| {
                if let Some(i) = self.index_of(d.topic, d.queue) {
                    let lacks_entry = d.queued && phy < front_to(i) && d.queue_offset < self.queues[i].bounds.min.0;
                    if lacks_entry && !self.is_of_deleted_topic(&d) && !incomplete.contains(&i) {
                        incomplete.push(i);
                    }
                }
            };
            check_record(d);
            if self.config.light_queues {
                dispatch::for_each_light_queue(&d, check_record);
            }
            cursor.pass(bytes);
        }
        Ok(incomplete)
    }
}
