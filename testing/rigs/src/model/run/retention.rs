//! The operations of the model rig that change a topic's retention or purge it, and the checks of what has stayed and
//! what has left.
//!
//! A limit may drop a message at any moment. So a response is judged only after an audit of its topic, which tells the
//! model how far the limits may have gone by then.
use super::{Run, Stop};
use crate::model::clients::{Queue, entry_of};
use crate::model::ops::{Attribute, Group, Purge, QUEUES_MAX, Topic};
use crate::model::reference::{Entry, Fault, Moment, Symptom};
use crate::model::time::steady_ms;
use std::fs;
use std::path::Path;
use uringmq_bench::support::error::BenchError;
use uringmq_proto::record::{self, Found};

impl Run<'_> {
    pub(super) fn set(&mut self, topic: Topic, attribute: Attribute) -> Result<(), Stop> {
        self.last_sent.retain(|message| message.topic != topic);
        self.admin.put_topic(topic, self.model.log.readable_queues(topic), self.storage, Some(attribute))?;
        self.model.rotation_restarted();
        // A limit that is removed has held until now.
        self.follow_limits(topic)?;
        self.model.set(topic, attribute);
        self.eventually(|run| run.compare_queue_starts(Moment::Any))
    }

    pub(super) fn purge(&mut self, topic: Topic, purge: Purge) -> Result<(), Stop> {
        self.last_sent.retain(|message| message.topic != topic);
        self.audit(topic)?;
        let known = self.model.log.readable(topic);
        let before_ms = match (purge, known.get(known.len() / 2)) {
            (Purge::All, _) => None,
            (Purge::OlderHalf, Some(middle)) => Some(middle.date_ms),
            (Purge::OlderHalf, None) => return Ok(()),
        };
        self.admin.purge_topic(topic, before_ms)?;
        // Timers and dead letters may have arrived during the request.
        self.audit_all()?;
        self.model.purged(topic, &known, before_ms);
        self.check_reads()
    }

    /// Tells the model how far the topic's limits may have gone, if it has any.
    pub(super) fn follow_limits(&mut self, topic: Topic) -> Result<(), Stop> {
        if self.model.log.is_limited(topic) { self.audit(topic) } else { Ok(()) }
    }

    /// Reads the first offset of each queue, and checks it against the model.
    pub(super) fn read_starts(&mut self, topic: Topic) -> Result<(), Stop> {
        let starts = (0..QUEUES_MAX).map(|queue| self.admin.min_offset(&Queue::of(topic, queue)));
        let starts = starts.collect::<Result<Vec<_>, _>>()?;
        self.audit_all()?;
        self.trace(format_args!("  the queues of {topic} begin at {starts:?}"));
        Ok((0..).zip(starts).try_for_each(|(queue, start)| self.model.began_at(topic, queue, start))?)
    }

    /// The inner result is an error while messages that must leave are still there.
    pub(super) fn compare_queue_starts(&mut self, moment: Moment) -> Result<Result<(), Fault>, Stop> {
        let now_ms = steady_ms();
        self.model.log.topics().into_iter().try_for_each(|topic| self.read_starts(topic))?;
        Ok(self.model.check_left(now_ms, moment))
    }

    /// Reads every queue in every way. All that must stay is found, and nothing that is gone.
    pub(super) fn check_reads(&mut self) -> Result<(), Stop> {
        if !self.removes_messages {
            return Ok(());
        }
        for topic in self.model.log.topics() {
            self.read_starts(topic)?;
            (0..self.model.log.readable_queues(topic)).try_for_each(|queue| self.check_reads_of(topic, queue))?;
        }
        for &group in Group::ALL {
            if self.model.dead_letter_count(group) > 0 {
                let found = self.admin.replay(&Queue::dead_letters(group))?;
                self.model.check_dead_letters(group, &found)?;
            }
        }
        Ok(())
    }

    fn check_reads_of(&mut self, topic: Topic, id: u32) -> Result<(), Stop> {
        let queue = Queue::of(topic, id);
        let bounds = self.model.log.bounds(topic, id);
        if bounds.end == 0 {
            return Ok(());
        }
        let found = self.admin.replay(&queue)?;
        let earliest = self.admin.search_earliest(&queue)?;
        self.audit(topic)?;
        self.model.log.check_replay(topic, id, bounds.end, &found)?;
        let allowed = bounds.start..=self.model.log.safe_from(topic, id);
        if !allowed.contains(&earliest) {
            let details = format!("a search by time in queue {id} of {topic} finds offset {earliest}, not {allowed:?}");
            return Err(Symptom::WrongOffset.because(details).into());
        }
        let Some(dropped) = self.model.log.last_dropped(topic, id) else { return Ok(()) };
        for (query, found) in ["a query by id", "a query by key"].into_iter().zip(self.admin.look_up(topic, dropped)?) {
            found.into_iter().try_for_each(|id| self.model.log.check_found(query, id))?;
        }
        Ok(())
    }

    /// Reads a queue entry. The broker hides one that it has dropped before the audit came, so that is taken from the
    /// files of the log. The next check of the queue's start judges whether it was rightly dropped.
    pub(super) fn entry_even_if_dropped(&mut self, queue: &Queue, offset: u64) -> Result<Entry, Stop> {
        match self.admin.entry(queue, offset) {
            Err(_) if offset < self.admin.min_offset(queue)? => {}
            outcome => return Ok(outcome?),
        }
        let mut found = None;
        // With `asyncFlushAck=MEMORY` the files follow a little later.
        self.eventually(|run| {
            let newest = newest_in_log(&run.subject.store().join("commitlog"), queue, offset)?;
            found = newest.filter(|entry| !run.model.log.is_deleted(entry.id));
            let missing = || Symptom::Lost.because(format!("the log has no record of the dropped offset {offset}"));
            Ok(found.map(drop).ok_or_else(missing))
        })?;
        Ok(found.expect("the wait has ended"))
    }
}

/// Finds the newest record in the segments of `dir` that has this place. An older one belongs to a deleted topic.
fn newest_in_log(dir: &Path, queue: &Queue, offset: u64) -> Result<Option<Entry>, BenchError> {
    let listed = fs::read_dir(dir).map_err(BenchError::io("listing the log"))?;
    let mut segments = Vec::from_iter(listed.flatten().map(|file| file.path()));
    segments.sort();
    for segment in segments.iter().rev() {
        let Ok(bytes) = fs::read(segment) else { continue }; // It has just expired.
        let mut rest = &bytes[..];
        let mut newest = None;
        while let Ok(Found::Record(record)) = record::parse(rest, true) {
            rest = &rest[record.bytes..];
            if queue.has(&record, offset) {
                newest = Some(entry_of(&record)?);
            }
        }
        if newest.is_some() {
            return Ok(newest);
        }
    }
    Ok(None)
}
