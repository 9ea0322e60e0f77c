//! Detects consume queues that lost files, using the inventory, the queue ends saved at a clean shutdown, the
//! checkpoint and the start of the log. Determines where the log scan must begin in order to rebuild them.
mod listed;

use super::{Queue, Recovery};
use crate::StoreError;
use crate::derived::consume_queue::{Bounds, QueueType};
use crate::derived::dispatch::{self, Dispatch};
use crate::io::Io;
use crate::recovery::log_scan::{At, Cursor};
use crate::recovery::queue_scan::QueueFound;
use crate::state::queue_ends;
use uringmq_proto::types::PhyOffset;

impl<I: Io> Queue<I> {
    /// Schedules a rebuild from the last entry on.
    fn mark_short(&mut self) {
        self.found.damage.get_or_insert("entries are missing at its end");
        self.found.tail |= self.last_phy.is_some();
    }

    /// Schedules a rebuild of the whole queue.
    fn forget_entries(&mut self, why: &'static str) {
        self.found.damage = Some(why);
        self.found.tail = true;
        self.bounds = Bounds::default();
        (self.max, self.last_phy) = (0, None);
    }
}

impl<I: Io> Recovery<'_, I> {
    /// Returns the index of a queue, which is added if it has no files.
    fn queue_named(&mut self, topic: &str, queue: u32) -> usize {
        let known = self.by_name.get(topic).and_then(|queues| queues.get(&queue)).copied();
        known.unwrap_or_else(|| {
            let form = self.form_of(topic, false);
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
            for (queue, max) in queues {
                let i = self.queue_named(&topic, queue);
                let q = &mut self.queues[i];
                if q.max < max && q.found.damage.is_none() {
                    q.mark_short();
                }
            }
        }
        Ok(())
    }

    /// Returns the log offset from which to scan in order to rebuild the damaged queues, at most `at`.
    pub(super) async fn damaged_queues(&mut self, at: u64) -> Result<u64, StoreError> {
        let min = self.segments.min();
        let mut from = at;
        let mut notes = Vec::new();
        for q in &self.queues {
            if let Some(damage) = q.found.damage {
                let good_to = q.last_phy.unwrap_or(min).max(min);
                notes.push(format!("{}: {damage}; rebuilding from log offset {good_to}", q.found.name()));
                from = from.min(good_to);
            }
        }
        // A queue whose first file does not start at offset 0 may have lost older files. To find out, search the log
        // for records of that queue before its first entry, or before `at` if it has no valid entry.
        let front_to = |q: &Queue<I>| if q.found.later_start { q.found.min_phy.unwrap_or(at) } else { 0 };
        let to = self.queues.iter().map(front_to).filter(|to| *to > min).max();
        if let Some(to) = to {
            let lost = self.queues_missing_oldest_entries(min, to.min(self.segments.limit()), front_to).await?;
            for i in lost {
                let q = &mut self.queues[i];
                notes.push(format!("{}: its oldest entries are missing; rebuilding it", q.found.name()));
                from = min;
                q.forget_entries("oldest entries are missing");
            }
        }
        for note in notes {
            self.report.note(note);
        }
        Ok(from)
    }

    /// Whether the consume queue of the last checkpointed record exists. That queue was synced, so its absence means
    /// that queue files were lost. The caller then scans the whole log, because other lost queues may have no recent
    /// records.
    pub(super) async fn has_queue_of_last_synced(&mut self) -> Result<bool, StoreError> {
        let known = self.checkpoint.logics_phy.0;
        if self.clean || known == 0 || known < self.segments.min() || known >= self.segments.limit() {
            return Ok(true);
        }
        for form in QueueType::ALL {
            let expected = form == QueueType::Plain || self.config.topic_forms.values().any(|of| *of == form);
            if expected && self.queues.iter().all(|q| q.found.form != form) {
                self.report.note(format!("{}: no queue is left; rebuilding all queues", form.dir()));
                return Ok(false);
            }
        }
        let mut cursor = Cursor::new(self.io.clone(), self.segments, known);
        let At::Record(_) = cursor.look().await? else { return Ok(true) };
        let d = dispatch::of_record(&cursor.record(), PhyOffset(cursor.at()), &self.config.delay_levels_ms);
        if !d.queued
            || self.is_of_deleted_topic(&d)
            || self.by_name.get(d.topic).is_some_and(|q| q.contains_key(&d.queue))
        {
            return Ok(true);
        }
        let dir = self.form_of(d.topic, d.count.is_some()).dir();
        self.report
            .note(format!("{dir}/{}/{}: missing, though it was synced; rebuilding all queues", d.topic, d.queue));
        Ok(false)
    }

    /// Scans the log range `from..to` and returns the indexes of the queues that lost their oldest entries. Such a
    /// queue has a record before log offset `front_to(queue)` whose queue offset is below the queue's minimum.
    async fn queues_missing_oldest_entries(
        &self,
        from: u64,
        to: u64,
        front_to: impl Fn(&Queue<I>) -> u64,
    ) -> Result<Vec<usize>, StoreError> {
        let mut lost = Vec::new();
        let mut cursor = Cursor::new(self.io.clone(), self.segments, from);
        while cursor.at() < to {
            let bytes = match cursor.look().await? {
                At::Record(bytes) => bytes,
                At::Bad(_) if cursor.find_next().await? => continue,
                At::Bad(_) | At::End => break,
            };
            let at = cursor.at();
            let d = dispatch::of_record(&cursor.record(), PhyOffset(at), &self.config.delay_levels_ms);
            let mut look = |d: Dispatch<'_>| {
                if let Some(&i) = self.by_name.get(d.topic).and_then(|queues| queues.get(&d.queue)) {
                    let q = &self.queues[i];
                    let before = d.queued && at < front_to(q) && d.queue_offset < q.bounds.min.0;
                    if before && !self.is_of_deleted_topic(&d) && !lost.contains(&i) {
                        lost.push(i);
                    }
                }
            };
            look(d);
            if self.config.light_queues {
                dispatch::for_each_light_queue(&d, look);
            }
            cursor.pass(bytes);
        }
        Ok(lost)
    }
}
