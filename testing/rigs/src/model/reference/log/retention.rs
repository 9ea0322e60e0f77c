//! Part of the reference model of the model rig: where each queue may begin, after expiry, limits and purges.
//!
//! A message that outlives its segment is *kept*, until it is *released*. A purge or a limit *drops* it, with its
//! retries. The broker releases messages and applies limits in the background, so the model knows only a range for a
//! queue's first offset ([`Start`]). The run reports each first offset that it reads, which narrows that range.
use super::Log;
use crate::model::counts::Counted;
use crate::model::ops::{Attribute, QUEUES_MAX, Topic};
use crate::model::reference::events::*;

/// How much older than `max.age` a message must be before the model asks for its removal.
const AGE_SLACK_MS: i64 = 1000;

/// What has become of a message, and so of its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model::reference) enum Fate {
    Intact,
    MayBeDropped(Counted),
    Dropped(Counted),
}

impl Fate {
    /// The retries of a new copy are not dropped with those of an earlier one, but look the same.
    pub(super) fn with_new_copy(self) -> Fate {
        match self {
            Fate::Dropped(cause) => Fate::MayBeDropped(cause),
            other => other,
        }
    }
}

/// What is known of a queue's first offset. No field ever falls, and `dropped <= gone <= safe`.
#[derive(Clone, Copy, Default)]
pub(super) struct Start {
    dropped: u64,
    /// No message below this offset may be read again.
    pub(super) gone: u64,
    /// Every message from this offset on must be readable.
    safe: u64,
    /// The end of the messages that were kept.
    kept_to: u64,
}

/// A topic's attributes.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Terms {
    is_reserved: bool,
    age_max_ms: Option<i64>,
    bytes_max: Option<u64>,
}

impl Terms {
    fn with(self, attribute: Attribute) -> Terms {
        match attribute {
            Attribute::ReserveYear | Attribute::ReserveHour => Terms { is_reserved: true, ..self },
            Attribute::NoReserve => Terms { is_reserved: false, ..self },
            Attribute::MaxAgeSeconds => Terms { age_max_ms: Some(3000), ..self },
            Attribute::MaxAgeMinutes => Terms { age_max_ms: Some(30 * 60_000), ..self },
            Attribute::NoMaxAge => Terms { age_max_ms: None, ..self },
            Attribute::MaxBytes => Terms { bytes_max: Some(2048), ..self },
            Attribute::NoMaxBytes => Terms { bytes_max: None, ..self },
        }
    }
}

impl Log {
    pub(super) fn start_of(&self, topic: Topic, queue: u32) -> Start {
        self.topics.get(&topic).map_or_else(Start::default, |queues| queues.starts[queue as usize])
    }

    fn start_mut(&mut self, topic: Topic, queue: u32) -> &mut Start {
        &mut self.topics.get_mut(&topic).expect("the topic exists").starts[queue as usize]
    }

    fn terms(&self, topic: Topic) -> Terms {
        self.topics.get(&topic).map_or_else(Terms::default, |queues| queues.terms)
    }

    /// The offset from which every message must be readable.
    pub(crate) fn safe_from(&self, topic: Topic, queue: u32) -> u64 {
        self.start_of(topic, queue).safe
    }

    /// A tier holds every message for longer than a run, except those of lite topics.
    fn is_tiered(&self, topic: Topic) -> bool {
        self.has_tier && topic != Topic::Chat
    }

    pub(crate) fn is_limited(&self, topic: Topic) -> bool {
        let terms = self.terms(topic);
        terms.age_max_ms.is_some() || terms.bytes_max.is_some()
    }

    pub(crate) fn has_terms(&self) -> bool {
        self.topics.values().any(|queues| queues.terms != Terms::default())
    }

    /// Whether any message is kept, or was dropped.
    pub(crate) fn has_kept_or_dropped(&self) -> bool {
        let mut starts = self.topics.values().flat_map(|queues| &queues.starts);
        starts.any(|start| start.dropped > 0 || start.kept_to > start.gone)
    }

    pub(crate) fn is_kept(&self, delivery: &Delivery) -> bool {
        let Source::Queue(Position { queue, offset }) = delivery.source else { return false };
        offset < self.start_of(delivery.topic, queue).kept_to
    }

    pub(in crate::model::reference) fn fate(&self, id: Id) -> Fate {
        self.messages[id].fate
    }

    /// The broker refuses to remove an attribute that is not set.
    pub(crate) fn is_changed_by(&self, topic: Topic, attribute: Attribute) -> bool {
        self.terms(topic).with(attribute) != self.terms(topic)
    }

    pub(in crate::model::reference) fn set(&mut self, topic: Topic, attribute: Attribute) {
        let terms = self.terms(topic).with(attribute);
        self.topics.get_mut(&topic).expect("the topic exists").terms = terms;
    }

    /// The entries of all queues that may be readable, in the order of the log.
    pub(crate) fn readable(&self, topic: Topic) -> Vec<Entry> {
        let of_queue = |queue| &self.entries(topic, queue)[self.start_of(topic, queue).gone as usize..];
        let mut all = Vec::from_iter((0..QUEUES_MAX).flat_map(of_queue).copied());
        all.sort_by_key(|entry| entry.log_offset);
        all
    }

    /// The newest message of the queue that is known to be dropped.
    pub(crate) fn last_dropped(&self, topic: Topic, queue: u32) -> Option<Entry> {
        self.entries(topic, queue)[..self.start_of(topic, queue).dropped as usize].last().copied()
    }

    /// Allows the messages to leave that have left the log, unless something keeps them. A group needs them from
    /// `owed_from` on.
    pub(in crate::model::reference) fn allow_release(&mut self, topic: Topic, queue: u32, owed_from: Option<u64>) {
        if self.is_tiered(topic) || self.terms(topic).is_reserved {
            return;
        }
        let in_log_from = self.on_disk(topic, queue).start;
        let needed_from = if self.keeps_owed { owed_from.unwrap_or(u64::MAX).min(in_log_from) } else { in_log_from };
        let start = self.start_mut(topic, queue);
        start.safe = start.safe.max(needed_from);
    }

    /// Counts the messages that the last expiry must have kept. `group_cause` applies unless the topic is reserved.
    pub(in crate::model::reference) fn count_kept(&mut self, topic: Topic, queue: u32, group_cause: Counted) {
        let Start { safe, kept_to, .. } = self.start_of(topic, queue);
        let kept = safe.max(kept_to)..self.on_disk(topic, queue).start;
        if kept.is_empty() || self.is_tiered(topic) {
            return;
        }
        self.start_mut(topic, queue).kept_to = kept.end;
        let cause = if self.terms(topic).is_reserved { Counted::KeptByReserveTime } else { group_cause };
        self.counts.add(cause, kept.count());
    }

    /// The number of the queue's messages up to and including the record at `last`.
    fn offset_after(&self, topic: Topic, queue: u32, last: Option<&Entry>) -> u64 {
        let is_included = |entry: &Entry| last.is_some_and(|last| entry.log_offset <= last.log_offset);
        self.entries(topic, queue).partition_point(is_included) as u64
    }

    /// Allows the broker to drop the topic's messages up to and including `last`.
    fn allow_drop(&mut self, topic: Topic, last: Option<&Entry>, cause: Counted) {
        for queue in 0..QUEUES_MAX {
            let end = self.offset_after(topic, queue, last);
            let start = self.start_mut(topic, queue);
            start.safe = start.safe.max(end);
            for entry in &self.topics[&topic].entries[queue as usize][..end as usize] {
                let fate = &mut self.messages[entry.id].fate;
                if *fate == Fate::Intact {
                    *fate = Fate::MayBeDropped(cause);
                }
            }
        }
    }

    /// Records that the queue's messages below `end` are dropped, which `allow_drop` has allowed.
    fn dropped(&mut self, topic: Topic, queue: u32, end: u64) {
        let start = self.start_mut(topic, queue);
        let newly = start.dropped.min(end) as usize..end as usize;
        start.dropped = start.dropped.max(end);
        start.gone = start.gone.max(end);
        let queues = &self.topics[&topic];
        for entry in &queues.entries[queue as usize][newly] {
            let mut left =
                queues.entries.iter().zip(&queues.starts).flat_map(|(all, start)| &all[start.dropped as usize..]);
            let has_other_copy = left.any(|other| other.id == entry.id);
            if let Fate::MayBeDropped(cause) = self.messages[entry.id].fate
                && !has_other_copy
            {
                self.messages[entry.id].fate = Fate::Dropped(cause);
                self.counts.add(cause, 1);
            }
        }
    }

    fn all_entries(&self, topic: Topic) -> Vec<Entry> {
        let mut all = Vec::from_iter((0..QUEUES_MAX).flat_map(|queue| self.entries(topic, queue)).copied());
        all.sort_by_key(|entry| entry.log_offset);
        all
    }

    /// Records an acknowledged purge. `known` are the entries that were readable before the request, and the others
    /// have raced with it.
    pub(in crate::model::reference) fn purged(&mut self, topic: Topic, known: &[Entry], before_ms: Option<i64>) {
        let is_selected = |entry: &&Entry| before_ms.is_none_or(|before_ms| entry.date_ms < before_ms);
        let all = self.all_entries(topic);
        self.allow_drop(topic, all.iter().rfind(is_selected), Counted::DroppedByPurge);
        // If the clock was set back to that date or an earlier one, what came before is older, whatever date it bears.
        let is_set_back = |[earlier, later]: &&[Entry; 2]| {
            earlier.date_ms > later.date_ms && before_ms.is_some_and(|before_ms| later.date_ms <= before_ms)
        };
        if let Some([earlier, _]) = all.array_windows().rfind(is_set_back) {
            self.allow_drop(topic, Some(earlier), Counted::DroppedByPurge);
        }
        // After a step of the clock a date is ambiguous, and the broker takes its earliest meaning.
        if before_ms.is_some() && self.has_clock_stepped {
            return;
        }
        let last = known.iter().take_while(is_selected).last();
        for queue in 0..QUEUES_MAX {
            self.dropped(topic, queue, self.offset_after(topic, queue, last));
        }
    }

    /// Allows the broker to drop what exceeds the topic's limits by now. Ages are durations, whatever the wall clock.
    pub(in crate::model::reference) fn apply_limits(&mut self, topic: Topic, now_ms: i64) {
        let terms = self.terms(topic);
        let all = self.all_entries(topic);
        if let Some(age_max_ms) = terms.age_max_ms {
            let may_be_old =
                |entry: &&Entry| self.messages[entry.id].arrived_ms.start + age_max_ms <= now_ms + CLOCK_SLACK_MS;
            self.allow_drop(topic, all.iter().take_while(may_be_old).last(), Counted::DroppedByAge);
        }
        if let Some(mut bytes_max) = terms.bytes_max {
            // The broker only estimates the size of what a tier alone has.
            if self.is_tiered(topic) && all.first().is_some_and(|oldest| oldest.log_offset < self.start) {
                bytes_max = 0;
            }
            let mut bytes = 0;
            let newest_beyond = all.iter().rfind(|entry| {
                bytes += entry.bytes;
                bytes > bytes_max
            });
            self.allow_drop(topic, newest_beyond, Counted::DroppedByBytes);
        }
    }

    /// Checks and records the first offset that the broker has reported for a queue.
    pub(in crate::model::reference) fn began_at(&mut self, topic: Topic, queue: u32, found: u64) -> Result<(), Fault> {
        let Start { gone, safe, kept_to, .. } = self.start_of(topic, queue);
        let begins = format!("queue {queue} of {topic} begins at {found}");
        if found > safe {
            return Err(Symptom::Lost.because(format!("{begins}, but must have its messages from {safe} on")));
        }
        if found < gone {
            return Err(Symptom::Returned.because(format!("{begins}, but its messages below {gone} were gone")));
        }
        let expired_to = if self.is_tiered(topic) { 0 } else { self.on_disk(topic, queue).start };
        if found > expired_to {
            self.dropped(topic, queue, found);
        } else {
            self.counts.add(Counted::Released, found.min(kept_to).saturating_sub(gone) as usize);
        }
        self.start_mut(topic, queue).gone = found;
        Ok(())
    }

    /// Fails while a topic exceeds its limits, or while a queue has kept messages of which nobody can need any.
    /// Kept messages leave a file at a time, so one that `may_be_owed` excuses all of its queue.
    pub(in crate::model::reference) fn check_left(
        &self,
        topic: Topic,
        now_ms: i64,
        may_be_owed: impl Fn(Id) -> bool,
    ) -> Result<(), Fault> {
        let stays = |why: String| Err(Symptom::NotExpired.because(format!("{topic} {why}")));
        let terms = self.terms(topic);
        let readable = self.readable(topic);
        let age_ms = |entry: &Entry| now_ms - self.messages[entry.id].arrived_ms.end;
        if let Some(old) =
            readable.iter().find(|entry| terms.age_max_ms.is_some_and(|most| age_ms(entry) > most + AGE_SLACK_MS))
        {
            return stays(format!("still has message {}, which is older than its max.age", old.id));
        }
        let counts_kept = !self.is_tiered(topic);
        let counted = readable.iter().filter(|entry| counts_kept || entry.log_offset >= self.start);
        let bytes: u64 = counted.map(|entry| entry.bytes).sum();
        if terms.bytes_max.is_some_and(|most| bytes > most) {
            return stays(format!("has {bytes} bytes, more than its max.bytes"));
        }
        if self.is_tiered(topic) || terms.is_reserved {
            return Ok(());
        }
        for queue in 0..QUEUES_MAX {
            let kept = self.start_of(topic, queue).gone..self.on_disk(topic, queue).start;
            // With a written retention, what `reserve.time` has kept may stay while it is young and unconsumed.
            let heeds_groups = self.keeps_owed || kept.start < self.start_of(topic, queue).kept_to;
            let is_needed = |offset: u64| heeds_groups && may_be_owed(self.entries(topic, queue)[offset as usize].id);
            if !kept.is_empty() && !kept.clone().any(is_needed) {
                return stays(format!(
                    "still has the offsets {kept:?} of queue {queue}, which are neither owed nor reserved"
                ));
            }
        }
        Ok(())
    }

    /// Checks the offsets and ids that pulls have found in a queue, from offset 0 to at least `end`.
    pub(crate) fn check_replay(&self, topic: Topic, queue: u32, end: u64, found: &[(u64, Id)]) -> Result<(), Fault> {
        let Start { gone, safe, .. } = self.start_of(topic, queue);
        let entries = self.entries(topic, queue);
        let wrong = |symptom: Symptom, what: String| {
            Err(symptom.because(format!("a replay of queue {queue} of {topic} {what}")))
        };
        for &(offset, id) in found {
            if offset < gone {
                return wrong(Symptom::Returned, format!("has offset {offset}, but those below {gone} were gone"));
            }
            if entries.get(offset as usize).is_none_or(|entry| entry.id != id) {
                return wrong(Symptom::WronglyStored, format!("has message {id} at offset {offset}"));
            }
        }
        match (safe..end).find(|offset| found.iter().all(|(at, _)| at != offset)) {
            Some(offset) => wrong(Symptom::Lost, format!("lacks offset {offset}")),
            None => Ok(()),
        }
    }

    /// Fails if a message that a `query` has found was dropped.
    pub(crate) fn check_found(&self, query: &str, id: Id) -> Result<(), Fault> {
        match self.messages.get(id).map(|message| message.fate) {
            Some(Fate::Dropped(_)) => Err(Symptom::Returned.because(format!("{query} finds the dropped message {id}"))),
            _ => Ok(()),
        }
    }
}
