//! The consumer side of the reference model of the model rig: the deliveries that one group still expects.
//!
//! A [`GroupState`] is also called the group's *account*. It lists the deliveries that the broker must or may still
//! make, and a received message must match one of them. The consumer then holds a [`Lease`] on it, which it *settles*
//! by a [`Verdict`], such as an acknowledgement or a retry. Where a race or a kill allows two outcomes, the delivery
//! becomes optional.
//!
//! A delivery comes from a position in a queue, or is a *retry*, which comes from one of the group's retry topics. A
//! message that a consumer holds stays in the list, as the delivery that follows if it is never acknowledged. Leases
//! are numbered in the order of the deliveries, by their *serial*. Times are on the run's own clock.
use super::attempts::Attempts;
use super::events::*;
use super::fairness::Fairness;
use super::log::{Fate, Log};
use crate::model::ops::{Filter, Group, Mode, Offsets, QUEUES_MAX, Topic, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// A pending delivery: one that the broker must or may still make to the group.
struct PendingDelivery {
    delivery: Delivery,
    /// Whether the delivery is required. After a race, such as a late acknowledgement, it is optional and may happen at
    /// most once.
    is_required: bool,
    /// The end of the invisible time or of a retry's delay; 0 if it may come at any time, or is held by a pull.
    not_before_ms: i64,
    /// The serial number of the lease whose acknowledgement cancels this delivery.
    lease: Option<usize>,
    /// Whether this retry may be in the pull consumers' retry topic, where it behaves like an ordinary message.
    may_be_pulled: bool,
}

impl PendingDelivery {
    fn new(delivery: Delivery, is_required: bool) -> Self {
        PendingDelivery { delivery, is_required, not_before_ms: 0, lease: None, may_be_pulled: false }
    }

    fn is_retry(&self) -> bool {
        self.delivery.source == Source::Retry
    }

    fn may_be_due(&self, now_ms: i64) -> bool {
        self.not_before_ms <= now_ms + CLOCK_SLACK_MS
    }

    /// Ends the lease, so that the delivery may come at once.
    fn release(&mut self) {
        self.lease = None;
        self.not_before_ms = 0;
    }
}

fn offset_in(delivery: &Delivery, topic: Topic, queue: u32) -> Option<u64> {
    match delivery.source {
        Source::Queue(position) if delivery.topic == topic && position.queue == queue => Some(position.offset),
        _ => None,
    }
}

pub(crate) struct GroupState {
    group: Group,
    /// The group's consumption mode, or `None` while the group does not exist.
    mode: Option<Mode>,
    /// The topics that the group has begun to consume.
    topics: BTreeSet<Topic>,
    expected: Vec<PendingDelivery>,
    attempts: Attempts,
    pub(super) fairness: Fairness,
    has_had_several_members: bool,
    /// The retries that may come twice, because a kill may have interrupted their revival or renewal.
    repeatable: BTreeSet<Delivery>,
    /// Whether the group has had pull consumers since it was created, and so may have their retry topic.
    has_pulled: bool,
    /// The deliveries that were settled since the last clean stop, with their times, if the broker remembers that only
    /// in an offset or in the state of an ordered queue. Without a state log, a kill can undo the recent ones.
    unsaved: BTreeMap<Delivery, i64>,
    /// For each message, how many more dead letters must and may appear.
    dead_letters: BTreeMap<Id, (u32, u32)>,
    /// The messages of which a client has sent its own copy as a retry. No drop can reach that copy.
    copied: BTreeSet<Id>,
    /// How many retries were dropped with their messages. They count in the lag until the group passes them.
    dropped_retries: usize,
}

impl GroupState {
    pub(super) fn new(group: Group) -> Self {
        GroupState {
            group,
            mode: None,
            topics: BTreeSet::new(),
            expected: Vec::new(),
            attempts: Attempts::default(),
            fairness: Fairness::default(),
            has_had_several_members: false,
            repeatable: BTreeSet::new(),
            has_pulled: false,
            unsaved: BTreeMap::new(),
            dead_letters: BTreeMap::new(),
            copied: BTreeSet::new(),
            dropped_retries: 0,
        }
    }

    /// Returns the existing topics that the group consumes.
    pub(crate) fn topics(&self, log: &Log) -> Vec<Topic> {
        log.topics().into_iter().filter(|topic| self.topics.contains(topic)).collect()
    }

    pub(crate) fn deliveries(&self) -> usize {
        self.attempts.total()
    }

    fn fault<T>(&self, symptom: Symptom, details: String) -> Result<T, Fault> {
        Err(symptom.because(format!("{} {details}", self.group)))
    }

    fn make_optional(&mut self, selects: impl Fn(&PendingDelivery) -> bool) {
        self.expected.iter_mut().for_each(|entry| entry.is_required &= !selects(entry));
    }

    fn forbid_repeats(&mut self, selects: impl Fn(&Delivery) -> bool) {
        self.repeatable.retain(|delivery| !selects(delivery));
        self.unsaved.retain(|delivery, _| !selects(delivery));
    }

    /// Ends the leases on messages still in their original queue, making them deliverable at once. Retries are
    /// unaffected.
    fn release_queues(&mut self) {
        self.expected.iter_mut().filter(|entry| !entry.is_retry()).for_each(PendingDelivery::release);
    }

    pub(crate) fn member_joined(&mut self) {
        self.has_had_several_members = true;
        self.fairness.restart();
    }

    /// Records that the holder of a lease is gone. A pulled message goes to the queue's next owner, and the gateway
    /// releases that of a push consumer. Any other stays invisible.
    pub(crate) fn abandoned(&mut self, lease: &Lease) {
        if self.mode.is_some_and(|mode| mode == Mode::Pull || mode.is_push()) {
            self.release(lease);
        }
    }

    /// Records that the response with this lease was lost. It may come again at once if the client repeats its request.
    pub(crate) fn lost(&mut self, lease: &Lease) {
        if self.mode.is_some_and(|mode| mode == Mode::Pull || mode.repeats_attempt_id()) {
            self.release(lease);
        }
    }

    /// Records that the receive after a lost lease has ended. If that was in time, the gateway knows that a push
    /// consumer has not made the attempt.
    pub(crate) fn repeated(&mut self, lost: &Lease, responded_ms: i64) {
        if self.mode.is_some_and(Mode::is_push) && !lost.may_have_ended(responded_ms) {
            self.attempts.discount(lost.serial);
        }
    }

    fn release(&mut self, lease: &Lease) {
        self.expected.iter_mut().filter(|entry| entry.lease == Some(lease.serial)).for_each(PendingDelivery::release);
    }

    pub(crate) fn set_mode(&mut self, mode: Mode) {
        if self.mode.is_some_and(Mode::is_ordered) && !mode.is_ordered() {
            self.expected.iter_mut().for_each(PendingDelivery::release);
        }
        self.release_queues();
        self.fairness.restart();
        self.mode = Some(mode);
        if mode == Mode::Pull {
            self.has_pulled = true;
            self.expected.iter_mut().for_each(|entry| entry.may_be_pulled = entry.is_retry());
        }
    }

    /// Records the group's deletion. Kept offsets mark only the first unacknowledged message of each queue, so later
    /// messages may be redelivered.
    pub(crate) fn delete(&mut self, log: &Log, offsets: Offsets) {
        (self.mode, self.has_pulled) = (None, false);
        let ends = |delivery: &Delivery| offsets == Offsets::Clean || delivery.source == Source::Retry;
        self.expected.retain(|entry| !ends(&entry.delivery));
        self.forbid_repeats(ends);
        self.release_queues();
        self.topics.retain(|_| offsets == Offsets::Keep);
        self.forget_acks_out_of_order(log);
    }

    /// An offset cannot say that a message was acknowledged while an earlier one was not. So each acknowledged message
    /// after a queue's first owed one may come again.
    fn forget_acks_out_of_order(&mut self, log: &Log) {
        for (topic, queue) in self.topics.iter().flat_map(|topic| (0..QUEUES_MAX).map(|queue| (*topic, queue))) {
            let owed =
                BTreeSet::from_iter(self.expected.iter().filter_map(|entry| offset_in(&entry.delivery, topic, queue)));
            let is_gap = |offset: &u64| owed.first().is_some_and(|first| first < offset) && !owed.contains(offset);
            let gaps = log.bounds(topic, queue).filter(is_gap);
            self.expected
                .extend(gaps.map(|offset| PendingDelivery::new(log.at(topic, Position { queue, offset }), false)));
        }
    }

    /// Records the group's first receive from `topic`, which sets its start offsets. The group must get all later
    /// messages, and all of each readable queue that still has offset 0 on disk. Other existing messages are optional,
    /// because the start depends on the client.
    pub(crate) fn subscribe(&mut self, log: &Log, topic: Topic) {
        if !self.topics.insert(topic) {
            return;
        }
        for queue in 0..QUEUES_MAX {
            let bounds = log.bounds(topic, queue);
            let is_whole = log.on_disk(topic, queue).start == 0 && log.safe_from(topic, queue) == 0;
            let is_required = is_whole && queue < log.readable_queues(topic);
            self.expected.extend(
                bounds.map(|offset| PendingDelivery::new(log.at(topic, Position { queue, offset }), is_required)),
            );
        }
    }

    pub(super) fn stored(&mut self, delivery: Delivery) {
        if self.topics.contains(&delivery.topic) {
            self.expected.push(PendingDelivery::new(delivery, true));
        }
    }

    pub(super) fn topic_deleted(&mut self, topic: Topic, now_ms: i64) {
        // A retry that was due may already be in the pull consumers' retry topic, which outlives the deleted one.
        let has_left = |entry: &PendingDelivery| entry.may_be_pulled && entry.may_be_due(now_ms);
        self.expected.retain(|entry| entry.delivery.topic != topic || has_left(entry));
        self.make_optional(|entry| entry.delivery.topic == topic);
        self.unsaved.retain(|delivery, _| delivery.topic != topic || delivery.source == Source::Retry);
        let has_pulled = self.has_pulled;
        self.forbid_repeats(|delivery| delivery.topic == topic && !has_pulled);
    }

    /// Records an offset reset: the group must receive the queue again from `to`. A pending retry of one of those
    /// messages becomes optional, since it may merge with the redelivery.
    pub(crate) fn reset(&mut self, log: &Log, topic: Topic, to: Position) {
        self.expected.retain(|entry| offset_in(&entry.delivery, topic, to.queue).is_none());
        self.unsaved.retain(|delivery, _| offset_in(delivery, topic, to.queue).is_none());
        for offset in to.offset..log.bounds(topic, to.queue).end {
            let delivery = log.at(topic, Position { offset, ..to });
            self.make_optional(|entry| entry.is_retry() && entry.delivery.id == delivery.id);
            self.expected.push(PendingDelivery::new(delivery, true));
        }
    }

    /// Drops the topic's pending retries, because a reset to the end also discards messages that were popped but not
    /// acknowledged.
    pub(crate) fn skip_retries(&mut self, topic: Topic) {
        let is_skipped = |delivery: &Delivery| delivery.topic == topic && delivery.source == Source::Retry;
        self.expected.retain(|entry| !is_skipped(&entry.delivery) || entry.may_be_pulled);
        self.make_optional(|entry| is_skipped(&entry.delivery));
        if !self.has_pulled {
            self.forbid_repeats(is_skipped);
        }
    }

    /// Records an expiry. Retries that were still waiting in the broker at `closed_ms`, when the last expired segment
    /// was closed, must survive. With a tier, or without `fileReservedTime`, all retries must.
    pub(super) fn expired(&mut self, log: &Log, closed_ms: i64) {
        if !log.has_tier && !log.keeps_owed {
            self.make_optional(|entry| entry.may_be_pulled && entry.may_be_due(closed_ms));
        }
    }

    pub(super) fn reads(&self, topic: Topic) -> bool {
        self.mode.is_some() && self.topics.contains(&topic)
    }

    /// A lite group is bound to its parent topic, so it may be owed all of that before its first receive.
    pub(super) fn awaits(&self, topic: Topic) -> bool {
        self.mode == Some(Mode::Lite) && self.group.can_read(topic) && !self.topics.contains(&topic)
    }

    /// The first offset of the queue that the broker must keep for this group. A deleted group needs none.
    pub(super) fn first_owed(&self, topic: Topic, queue: u32) -> Option<u64> {
        let required = self.expected.iter().filter(|entry| entry.is_required && self.mode.is_some());
        required.filter_map(|entry| offset_in(&entry.delivery, topic, queue)).min()
    }

    /// Whether the broker may still see the message as unconsumed. Once a group `is_drained`, it has also passed what
    /// was optional.
    pub(super) fn may_be_owed(&self, id: Id, is_drained: bool) -> bool {
        !(is_drained && self.mode.is_some()) && self.expected.iter().any(|entry| entry.delivery.id == id)
    }

    fn is_gone(&self, log: &Log, delivery: &Delivery) -> bool {
        match delivery.source {
            Source::Queue(position) => position.offset < log.bounds(delivery.topic, position.queue).start,
            Source::Retry => matches!(log.fate(delivery.id), Fate::Dropped(_)) && !self.copied.contains(&delivery.id),
        }
    }

    /// Removes the deliveries of messages that are gone, and makes those optional whose messages may be. Returns how
    /// many retries it has removed.
    pub(super) fn follow_retention(&mut self, log: &Log) -> usize {
        let (gone, left): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.expected).into_iter().partition(|entry| self.is_gone(log, &entry.delivery));
        self.expected = left;
        self.make_optional(|entry| match entry.delivery.source {
            Source::Queue(position) => position.offset < log.safe_from(entry.delivery.topic, position.queue),
            Source::Retry => log.fate(entry.delivery.id) != Fate::Intact,
        });
        let retries = gone.iter().filter(|entry| entry.is_retry()).count();
        self.dropped_retries += retries;
        retries
    }

    /// Records a kill. Reviving or renewing a popped message stores its successor and ends the former lease in separate
    /// steps, so a kill in between leaves both. The gateway may be renewing a push consumer's message at any time.
    pub(super) fn killed(&mut self, now_ms: i64) {
        let is_renewed = self.mode == Some(Mode::GrpcPush);
        let moving = self.expected.iter().filter(|entry| entry.is_retry() && (is_renewed || entry.may_be_due(now_ms)));
        self.repeatable.extend(moving.map(|entry| entry.delivery));
    }

    pub(super) fn state_saved(&mut self) {
        self.unsaved.clear();
    }

    /// Commits and ordered pops since the last save may be undone. Other pops are in the log, and stay as they are.
    pub(super) fn unsaved_state_lost(&mut self, now_ms: i64) {
        let is_ordered = self.mode.is_some_and(Mode::is_ordered);
        if is_ordered {
            let blocking = &self.fairness.blocking;
            let held = self.expected.iter_mut().filter(|entry| blocking.contains(&entry.delivery));
            held.for_each(PendingDelivery::release);
        }
        for (delivery, settled_ms) in std::mem::take(&mut self.unsaved) {
            if now_ms - settled_ms >= UNSAVED_MS_MAX {
                continue;
            }
            self.fairness.blocking.extend(is_ordered.then_some(delivery));
            if delivery.source == Source::Retry {
                // Both its delivery from a delay level and the offset in the retry topic may be undone.
                self.repeatable.insert(delivery);
            } else {
                self.expected.push(PendingDelivery::new(delivery, false));
            }
        }
    }

    /// Records a settlement that has ended a delivery.
    fn await_save(&mut self, delivery: Delivery, settled_ms: i64) {
        let is_by_offset = self.mode.is_some_and(|mode| mode == Mode::Pull || mode.is_ordered());
        if is_by_offset || (self.has_pulled && delivery.source == Source::Retry) {
            self.unsaved.insert(delivery, settled_ms);
        }
    }

    /// Checks and records the messages of one response, and returns their leases.
    pub(crate) fn received(&mut self, log: &Log, received: &Received<'_>) -> Result<Vec<Lease>, Fault> {
        self.apply_filter(received)?;
        let leases = self.grant_leases(log, received)?;
        self.check_fairness(log, received)?;
        Ok(leases)
    }

    /// Members share their offsets, so a receive may skip for the whole group what its own filter rejects. The filter
    /// of a member that does not receive has no effect. Retries are not filtered.
    fn apply_filter(&mut self, received: &Received<'_>) -> Result<(), Fault> {
        let &Received { topic, filter, batch, responded_ms, .. } = received;
        let is_rejected = |delivery: &Delivery| {
            let is_filtered = delivery.topic == topic && delivery.source != Source::Retry;
            is_filtered && !filter.accepts(tag_of(delivery.id))
        };
        if let Some(delivery) = batch.iter().find(|delivery| is_rejected(delivery)) {
            let details = format!("received {delivery} with tag {} at a member on {filter}", tag_of(delivery.id));
            return self.fault(Symptom::Misdelivered, details);
        }
        self.make_optional(|entry| is_rejected(&entry.delivery) && entry.may_be_due(responded_ms));
        Ok(())
    }

    fn check_fairness(&mut self, log: &Log, received: &Received<'_>) -> Result<(), Fault> {
        // A pull names its queue, and a lite topic may be waiting for another member.
        if self.mode == Some(Mode::Pull) || (self.mode == Some(Mode::Lite) && self.has_had_several_members) {
            return Ok(());
        }
        let topic = received.topic;
        let waiting =
            Vec::from_iter(self.expected.iter().filter(|entry| entry.is_required).map(|entry| entry.delivery));
        let Some((queue, count)) = self.fairness.served(topic, log.readable_queues(topic), received.batch, &waiting)
        else {
            return Ok(());
        };
        self.fault(Symptom::Starved, format!("was served {count} times from {topic}, but never from its queue {queue}"))
    }

    fn grant_leases(&mut self, log: &Log, received: &Received<'_>) -> Result<Vec<Lease>, Fault> {
        let &Received { batch, until_ms, responded_ms, .. } = received;
        let first_serial = self.attempts.total();
        let mut leases = Vec::new();
        let is_pull = self.mode == Some(Mode::Pull);
        let is_ordered = self.mode.is_some_and(Mode::is_ordered);
        for (nth, &delivery) in batch.iter().enumerate() {
            let mut entry = self.take_expected(log, delivery, responded_ms)?;
            // An ordered consumer may have earlier messages open only in this same batch; others under any lease.
            self.check_order(delivery, if is_ordered { first_serial } else { 0 })?;
            let lease = Lease { serial: first_serial + nth, delivery, until_ms };
            (entry.lease, entry.not_before_ms) = (Some(lease.serial), until_ms.unwrap_or(0));
            entry.may_be_pulled = is_pull && entry.is_retry();
            // A popped message comes again as a retry. A pulled or an ordered one comes again from where it is.
            if !is_pull && !is_ordered {
                entry.delivery.source = Source::Retry;
            }
            self.fairness.blocking.extend(is_ordered.then_some(delivery));
            self.attempts.record(delivery, if is_ordered { &batch[..nth] } else { &[] });
            self.expected.push(entry);
            leases.push(lease);
        }
        Ok(leases)
    }

    /// Removes the pending delivery that matches `delivery`, or fails if none is due. Copies of a message are
    /// indistinguishable, so this picks the match that leaves the weakest requirement on the broker.
    fn take_expected(&mut self, log: &Log, delivery: Delivery, now_ms: i64) -> Result<PendingDelivery, Fault> {
        let wrong = |symptom, why: &str| self.fault(symptom, format!("received {delivery}, {why}"));
        let Some(topic) = log.topic_of(delivery.id) else { return wrong(Symptom::Misdelivered, "which nobody sent") };
        // A message that a pull consumer holds has a lease without an end, and must not come again meanwhile.
        let is_pulled = |entry: &PendingDelivery| {
            self.mode == Some(Mode::Pull) && entry.lease.is_some() && entry.not_before_ms == 0
        };
        let owed =
            || self.expected.iter().enumerate().filter(|(_, entry)| entry.delivery == delivery && !is_pulled(entry));
        let due = owed().filter(|(_, entry)| entry.may_be_due(now_ms));
        match due.min_by_key(|(_, entry)| (!entry.is_required, entry.not_before_ms)) {
            Some((index, _)) => Ok(self.expected.remove(index)),
            None if self.is_gone(log, &delivery) => wrong(Symptom::Returned, "which was dropped or has expired"),
            None if self.repeatable.contains(&delivery) => Ok(PendingDelivery::new(delivery, false)),
            None if topic != delivery.topic => wrong(Symptom::Misdelivered, &format!("which was sent to {topic}")),
            None if log.is_deleted(delivery.id) => wrong(Symptom::Resurrected, "which was deleted with its topic"),
            None if owed().next().is_some() => wrong(Symptom::Early, "which should still be invisible"),
            None if self.attempts.was_delivered(delivery.id) => wrong(Symptom::Repeated, "which it is no longer owed"),
            None => wrong(Symptom::Misdelivered, "which it is not owed"),
        }
    }

    /// Checks that no earlier message of the queue was passed over: each one still required must have a lease with a
    /// serial of at least `first_serial`.
    fn check_order(&self, delivery: Delivery, first_serial: usize) -> Result<(), Fault> {
        let Source::Queue(Position { queue, offset }) = delivery.source else { return Ok(()) };
        let is_earlier =
            |entry: &&PendingDelivery| offset_in(&entry.delivery, delivery.topic, queue).is_some_and(|at| at < offset);
        let mut earlier = self.expected.iter().filter(is_earlier);
        match earlier.find(|entry| entry.is_required && entry.lease.is_none_or(|serial| serial < first_serial)) {
            Some(entry) => {
                let symptom = if entry.lease.is_some() { Symptom::OutOfOrder } else { Symptom::Skipped };
                self.fault(symptom, format!("received {delivery}, but is still owed {}", entry.delivery))
            }
            None => Ok(()),
        }
    }

    /// Records a consumer's verdict on `lease`, and the broker's response. Fails if the broker refused one that was
    /// *binding*: in time, and for a required delivery.
    pub(crate) fn settled(&mut self, log: &Log, lease: &mut Lease, settlement: &Settlement) -> Result<(), Fault> {
        let (&Settlement { verdict, again_ms, responded_ms, .. }, id) = (settlement, lease.delivery.id);
        let is_late = lease.may_have_ended(responded_ms);
        // A lease that may have ended no longer decides the fate of its delivery.
        let index =
            if is_late { None } else { self.expected.iter().position(|entry| entry.lease == Some(lease.serial)) };
        let is_binding = index.is_some_and(|index| self.expected[index].is_required);
        self.copied.extend(settlement.is_copied.then_some(id));
        if verdict == Verdict::DeadLetter && !self.is_gone(log, &Delivery { source: Source::Retry, ..lease.delivery }) {
            let (must, may) = self.dead_letters.entry(id).or_default();
            (*must, *may) = (*must + u32::from(is_binding), *may + 1);
        }
        match (&settlement.refusal, verdict, index) {
            (Some(why), ..) if is_binding => {
                return self.fault(Symptom::Refused, format!("could not {verdict} {}: {why}", lease.delivery));
            }
            (Some(_), ..) | (_, Verdict::Ignore, _) => {}
            (_, Verdict::Ack | Verdict::DeadLetter, Some(index)) => {
                self.expected.remove(index);
                self.fairness.blocking.remove(&lease.delivery);
                self.await_save(lease.delivery, responded_ms);
            }
            // A request with a stale handle may acknowledge a later delivery of the same message, or have no effect.
            (_, Verdict::Ack | Verdict::DeadLetter, None) => self.make_optional(|entry| entry.delivery.id == id),
            // Only `Fail` and `Extend` are left. A pull consumer sends the message back, and it becomes a retry.
            _ if lease.until_ms.is_none() => {
                self.expected.retain(|entry| entry.lease != Some(lease.serial));
                self.await_save(lease.delivery, responded_ms);
                let retry =
                    PendingDelivery::new(Delivery { source: Source::Retry, ..lease.delivery }, !log.is_deleted(id));
                self.expected.push(PendingDelivery { not_before_ms: again_ms, may_be_pulled: true, ..retry });
            }
            // A popping consumer changes the invisible time.
            (_, _, Some(index)) => {
                self.expected[index].not_before_ms = again_ms;
                lease.until_ms = Some(again_ms);
            }
            // With a stale handle, that may have affected any delivery of the message, which may then come earlier.
            (_, _, None) => {
                for entry in self.expected.iter_mut().filter(|entry| entry.delivery.id == id) {
                    entry.not_before_ms = entry.not_before_ms.min(again_ms);
                }
            }
        }
        Ok(())
    }

    /// Records that a message appeared in the group's dead-letter topic, and fails if nothing justifies that.
    pub(crate) fn dead_lettered(&mut self, id: Id) -> Result<(), Fault> {
        if let Some((must, may @ 1..)) = self.dead_letters.get_mut(&id) {
            (*must, *may) = (must.saturating_sub(1), *may - 1);
            return Ok(());
        }
        if let Some(objection) = self.attempts.objection(id) {
            return self.fault(Symptom::DeadLetters, format!("has a dead letter of message {id}, {objection}"));
        }
        let mut open = self.expected.iter().map(|entry| &entry.delivery).chain(&self.repeatable);
        if !open.any(|delivery| delivery.id == id) {
            return self.fault(Symptom::DeadLetters, format!("has a dead letter of message {id}, which was settled"));
        }
        self.make_optional(|entry| entry.delivery.id == id);
        Ok(())
    }

    /// Fails if a required retry, delivery from a readable queue, or dead letter is outstanding.
    pub(crate) fn check_drained(&self, log: &Log) -> Result<(), Fault> {
        let is_reachable = |entry: &&PendingDelivery| match entry.delivery.source {
            Source::Queue(position) => position.queue < log.readable_queues(entry.delivery.topic),
            Source::Retry => true,
        };
        if let Some(entry) = self.expected.iter().filter(is_reachable).find(|entry| entry.is_required) {
            return self.fault(Symptom::NotDelivered, format!("is still owed {}", entry.delivery));
        }
        match self.dead_letters.iter().find(|(_, (must, _))| *must > 0) {
            Some((id, _)) => self.fault(Symptom::DeadLetters, format!("lacks the dead letter of message {id}")),
            None => Ok(()),
        }
    }

    /// Members with different filters lose messages, so the broker's `conflicts` must name each by its client id.
    pub(crate) fn check_conflicts(&self, members: &[(&str, Filter)], conflicts: &str) -> Result<(), Fault> {
        let disagree = members.windows(2).any(|pair| pair[0].1 != pair[1].1);
        let Some((id, filter)) = members.iter().find(|(id, _)| disagree && !conflicts.contains(id)) else {
            return Ok(());
        };
        self.fault(Symptom::Unreported, format!("has members that disagree, but no report names {id} on {filter}"))
    }

    /// Checks the `reported` lag against the number of pending deliveries. Duplicates after a kill may add to the lag,
    /// unless the group `is_drained`.
    pub(crate) fn check_lag(&self, reported: usize, is_drained: bool) -> Result<(), Fault> {
        let least = self.expected.iter().filter(|entry| entry.is_required).count();
        let most = if is_drained { least } else { self.expected.len() + self.dropped_retries };
        let may_have_duplicates = !is_drained && !self.repeatable.is_empty();
        if reported >= least && (reported <= most || may_have_duplicates) {
            return Ok(());
        }
        let owed = if least == most { least.to_string() } else { format!("{least} to {most}") };
        self.fault(Symptom::WrongLag, format!("has a reported lag of {reported}, but is owed {owed}"))
    }
}
