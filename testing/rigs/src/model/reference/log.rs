//! The producers' side of the reference model of the model rig: which messages must appear in which topic, and where
//! they have appeared.
//!
//! Each sent message gets a [`Promise`]. The run reads every new queue entry from the broker, and reports it here,
//! where it must agree with the promise of its message.
//!
//! Times are on the run's own clock. The *error* of the broker's wall clock is how far the run has set it ahead. A
//! broker without a state log saves the progress of its timers, delays and transactions only now and then. After a
//! kill it may therefore store such a message in its topic again, which is a further *copy*.
mod retention;

pub(super) use retention::Fate;

use super::events::*;
use crate::model::counts::Counts;
use crate::model::ops::{QUEUES_MAX, Topic};
use retention::{Start, Terms};
use std::collections::BTreeMap;
use std::ops::Range;

/// The broker's guarantee about when a sent message appears in its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promise {
    /// The message must be visible to every later read.
    Visible,
    /// The message must appear, but not before this time. With 0 it may appear at any time.
    Due(i64),
    /// The message may or may not appear, because its recall raced with its delivery.
    Either,
    /// The message must not appear, for the given reason.
    Withheld(&'static str),
}

struct Message {
    topic: Topic,
    /// The expected queue. `None` if the gateway chooses the queue, if the message is resent, or if the queue is
    /// removed before the message is delivered.
    queue: Option<u32>,
    promise: Promise,
    is_stored: bool,
    is_deleted: bool,
    /// For a timer, the error of the broker's clock when its date was chosen.
    dated_at_error_s: Option<i64>,
    /// Whether it is a timer, a delayed or a half message, which the broker itself copies into its topic.
    waits_in_broker: bool,
    /// When its last copy was found, unless a clean stop has followed.
    unsaved_since_ms: Option<i64>,
    /// How many further copies kills have allowed.
    repeats_allowed: u32,
    /// Its time in the topic began at some moment in this range.
    arrived_ms: Range<i64>,
    fate: Fate,
}

#[derive(Default)]
struct Queues {
    readable: u32,
    entries: [Vec<Entry>; QUEUES_MAX as usize],
    starts: [Start; QUEUES_MAX as usize],
    terms: Terms,
}

#[derive(Default)]
pub(crate) struct Log {
    messages: Vec<Message>,
    topics: BTreeMap<Topic, Queues>,
    /// Records below this log offset have expired from the disk.
    pub(super) start: u64,
    pub(super) has_tier: bool,
    /// Whether backlogs and dead letters outlive their segments.
    pub(super) keeps_owed: bool,
    pub(crate) counts: Counts,
    has_clock_stepped: bool,
    /// How far the broker's wall clock is ahead.
    clock_error_s: i64,
}

impl Log {
    pub(crate) fn topics(&self) -> Vec<Topic> {
        self.topics.keys().copied().collect()
    }

    /// Returns the topic's number of readable queues, or 0 if it does not exist.
    pub(crate) fn readable_queues(&self, topic: Topic) -> u32 {
        self.topics.get(&topic).map_or(0, |queues| queues.readable)
    }

    pub(crate) fn put_topic(&mut self, topic: Topic, queues: u32) {
        let readable = if topic == Topic::Chat { QUEUES_MAX } else { queues };
        self.topics.entry(topic).or_default().readable = readable;
        for message in self.messages.iter_mut().filter(|message| message.topic == topic) {
            message.queue.take_if(|queue| *queue >= readable);
        }
    }

    pub(super) fn delete_topic(&mut self, topic: Topic) {
        self.topics.remove(&topic);
        self.messages.iter_mut().for_each(|message| message.is_deleted |= message.topic == topic);
    }

    pub(crate) fn entries(&self, topic: Topic, queue: u32) -> &[Entry] {
        self.topics.get(&topic).map_or(&[], |queues| &queues.entries[queue as usize])
    }

    /// The offsets of the messages that consumers may be able to read.
    pub(crate) fn bounds(&self, topic: Topic, queue: u32) -> Range<u64> {
        self.start_of(topic, queue).gone..self.entries(topic, queue).len() as u64
    }

    /// The offsets of the messages whose records have not expired from the broker's log.
    pub(crate) fn on_disk(&self, topic: Topic, queue: u32) -> Range<u64> {
        let entries = self.entries(topic, queue);
        entries.partition_point(|entry| entry.log_offset < self.start) as u64..entries.len() as u64
    }

    pub(super) fn at(&self, topic: Topic, position: Position) -> Delivery {
        let id = self.entries(topic, position.queue)[position.offset as usize].id;
        Delivery { id, topic, source: Source::Queue(position) }
    }

    pub(super) fn topic_of(&self, id: Id) -> Option<Topic> {
        self.messages.get(id).map(|message| message.topic)
    }

    pub(crate) fn is_deleted(&self, id: Id) -> bool {
        self.messages[id].is_deleted
    }

    pub(crate) fn send(&mut self, topic: Topic, queue: Option<u32>, promise: Promise) -> Id {
        self.messages.push(Message {
            topic,
            queue,
            promise,
            is_stored: false,
            is_deleted: false,
            dated_at_error_s: None,
            waits_in_broker: false,
            unsaved_since_ms: None,
            repeats_allowed: 0,
            arrived_ms: 0..0,
            fate: Fate::Intact,
        });
        self.messages.len() - 1
    }

    /// Records a time before which the broker cannot have stored the message.
    pub(crate) fn sent_at(&mut self, id: Id, now_ms: i64) {
        self.messages[id].arrived_ms.start = now_ms;
    }

    /// Records a resend to another queue. Of two halves, either may be the one that is delivered.
    pub(crate) fn resent(&mut self, id: Id) {
        self.messages[id].queue = None;
    }

    pub(crate) fn decide(&mut self, id: Id, commits: bool) {
        self.messages[id].promise = if commits { Promise::Due(0) } else { Promise::Withheld("it was rolled back") };
    }

    pub(crate) fn recalled(&mut self, id: Id, responded_ms: i64) {
        self.messages[id].promise = match self.messages[id].promise {
            Promise::Due(due_ms) if responded_ms + CLOCK_SLACK_MS < due_ms => Promise::Withheld("it was recalled"),
            _ => Promise::Either,
        };
    }

    /// Records that the message waits for a date on the broker's wall clock, and not for a duration.
    pub(crate) fn dated(&mut self, id: Id) {
        self.messages[id].dated_at_error_s = Some(self.clock_error_s);
    }

    pub(crate) fn waits_in_broker(&mut self, id: Id) {
        self.messages[id].waits_in_broker = true;
    }

    pub(super) fn state_saved(&mut self) {
        self.messages.iter_mut().for_each(|message| message.unsaved_since_ms = None);
    }

    /// The broker may repeat each copy since its last save once, also one that the model has not found yet.
    pub(super) fn unsaved_state_lost(&mut self, now_ms: i64) {
        for message in self.messages.iter_mut().filter(|message| message.waits_in_broker) {
            let may_be_unsaved = match message.promise {
                _ if message.repeats_allowed > 0 => true,
                _ if message.is_stored => message.unsaved_since_ms.is_some_and(|at_ms| now_ms - at_ms < UNSAVED_MS_MAX),
                Promise::Due(due_ms) => due_ms <= now_ms + CLOCK_SLACK_MS,
                promise => promise == Promise::Either,
            };
            message.repeats_allowed += u32::from(may_be_unsaved);
        }
    }

    pub(crate) fn clock_error_s(&self) -> i64 {
        self.clock_error_s
    }

    /// Records a step of the broker's wall clock. It moves the timers that were not due yet, and nothing else.
    pub(crate) fn clock_stepped(&mut self, error_s: i64, now_ms: i64) {
        let step_ms = (error_s - self.clock_error_s) * 1000;
        self.clock_error_s = error_s;
        self.has_clock_stepped = true;
        for message in self.messages.iter_mut().filter(|message| message.dated_at_error_s.is_some()) {
            if let Promise::Due(due_ms) = &mut message.promise
                && now_ms + CLOCK_SLACK_MS < *due_ms
            {
                *due_ms -= step_ms;
            }
        }
    }

    /// Whether the message is a timer whose date has moved away, because the clock was set back.
    fn is_postponed(&self, message: &Message) -> bool {
        !message.is_stored && message.dated_at_error_s.is_some_and(|error_s| error_s > self.clock_error_s)
    }

    /// If any timers are postponed, the least error of the clock with which none is.
    pub(crate) fn error_for_postponed_s(&self) -> Option<i64> {
        let postponed = self.messages.iter().filter(|message| self.is_postponed(message));
        postponed.filter_map(|message| message.dated_at_error_s).max()
    }

    /// Records the next entry of a queue. Fails if the promise of its message does not allow it there and now.
    pub(super) fn append(&mut self, topic: Topic, queue: u32, entry: Entry, now_ms: i64) -> Result<Delivery, Fault> {
        let source = Source::Queue(Position { queue, offset: self.bounds(topic, queue).end });
        let found = Delivery { id: entry.id, topic, source };
        let wrong = |symptom: Symptom, why: &str| Err(symptom.because(format!("{found} is stored, but {why}")));
        let belongs = |message: &&mut Message| message.topic == topic && message.queue.is_none_or(|own| own == queue);
        let Some(message) = self.messages.get_mut(entry.id).filter(belongs) else {
            return wrong(Symptom::WronglyStored, "it was not sent there");
        };
        match message.promise {
            _ if message.is_deleted => wrong(Symptom::Resurrected, "it was sent before the topic was deleted"),
            _ if message.is_stored && message.repeats_allowed == 0 => {
                wrong(Symptom::WronglyStored, "it was stored before")
            }
            Promise::Withheld(why) => wrong(Symptom::WronglyStored, why),
            Promise::Due(due_ms) if now_ms + CLOCK_SLACK_MS < due_ms => wrong(Symptom::Early, "it is not due"),
            _ => {
                if message.is_stored {
                    message.repeats_allowed -= 1;
                }
                message.is_stored = true;
                message.arrived_ms.end = now_ms;
                message.fate = message.fate.with_new_copy();
                message.unsaved_since_ms = Some(now_ms);
                self.topics.entry(topic).or_default().entries[queue as usize].push(entry);
                Ok(found)
            }
        }
    }

    /// Fails if a selected message must appear in its topic but has not.
    pub(crate) fn check_stored(&self, selects: impl Fn(Id, Promise) -> bool) -> Result<(), Fault> {
        for (id, message) in self.messages.iter().enumerate() {
            let symptom = match message.promise {
                promise if message.is_stored || message.is_deleted || !selects(id, promise) => continue,
                _ if self.is_postponed(message) => continue,
                Promise::Visible => Symptom::NotVisible,
                Promise::Due(_) => Symptom::NotStored,
                Promise::Either | Promise::Withheld(_) => continue,
            };
            return Err(symptom.because(format!("message {id} was accepted, but is not in {}", message.topic)));
        }
        Ok(())
    }
}
