//! The operations of a group and its consumer.
use super::{Run, Stop};
use crate::model::clients::{self, Consumer, Handle, Queue, Receive};
use crate::model::ops::{BATCH_MAX, Group, Hold, Mode, Offsets, QUEUES_MAX, ResetTo, Topic, Verdict};
use crate::model::reference::{Fault, Lease, Position, Source, Symptom};
use crate::model::subject::{Addresses, INVISIBLE_MS};
use crate::support::error::BenchError;
use crate::support::peer::now_ms;

/// An invisible time that outlasts the sequence.
const LONG_HOLD_MS: i64 = 3_600_000;
/// The long invisible time of ordered consumers. It is kept small because, after a kill, an ordered queue may stay
/// blocked for this long even though its batch was acknowledged.
const LONG_ORDERED_HOLD_MS: i64 = 6000;
/// Maximum number of receives from one topic in one pass of a drain.
const RECEIVES_MAX: usize = 16;

/// The only consumer of a group.
pub(super) struct Member {
    consumer: Box<dyn Consumer>,
    mode: Mode,
    held: Vec<(Lease, Handle)>,
}

impl Member {
    pub(super) fn holds_messages(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        self.consumer.reconnect(addresses)
    }

    /// Handles a topic deletion or an offset reset. A pull consumer drops the messages that it holds from the topic's
    /// queues; other consumers keep their stale handles.
    pub(super) fn forget(&mut self, topic: Topic) {
        self.consumer.forget(topic);
        if self.mode == Mode::Pull {
            self.held.retain(|(lease, _)| lease.delivery.topic != topic || lease.delivery.source == Source::Retry);
        }
    }
}

impl Run<'_> {
    fn member(&mut self, group: Group) -> &mut Member {
        self.members.get_mut(&group).expect("operations on a missing group are skipped")
    }

    /// Keeps the consumer subscribed to the group's topics, and to `more`.
    fn heartbeat(&mut self, group: Group, more: Option<Topic>) -> Result<(), BenchError> {
        let mut topics = self.topics_of(group);
        topics.extend(more.filter(|topic| !topics.contains(topic)));
        self.member(group).consumer.subscribe(&topics)
    }

    pub(super) fn put_group(&mut self, group: Group, mode: Mode) -> Result<(), Stop> {
        if self.members.contains_key(&group) {
            self.settle(group, &[Verdict::Fail])?;
            self.member(group).consumer.leave()?;
        }
        self.admin.put_group(group, mode)?;
        self.model.update(group, |account, _| account.set_mode(mode));
        let consumer = clients::consumer(self.addresses, group, mode)?;
        self.members.insert(group, Member { consumer, mode, held: Vec::new() });
        Ok(())
    }

    pub(super) fn delete_group(&mut self, group: Group, offsets: Offsets) -> Result<(), Stop> {
        self.member(group).consumer.leave()?;
        self.members.remove(&group);
        self.admin.delete_group(group, offsets)?;
        self.model.update(group, |account, log| account.delete(log, offsets));
        Ok(())
    }

    /// Receives up to `most` messages, checks them against the model, and returns their number.
    pub(super) fn receive(&mut self, group: Group, topic: Topic, most: u32, hold: Hold) -> Result<usize, Stop> {
        self.heartbeat(group, Some(topic))?;
        let (mode, queues) = (self.member(group).mode, self.model.log.readable_queues(topic));
        let invisible_ms = match hold {
            Hold::Long if mode.is_ordered() => LONG_ORDERED_HOLD_MS,
            Hold::Long if mode != Mode::GrpcPush => LONG_HOLD_MS,
            _ => INVISIBLE_MS,
        };
        let until_ms = (mode != Mode::Pull).then(|| now_ms() + invisible_ms);
        let handles = self.member(group).consumer.receive(&Receive { topic, queues, most, invisible_ms })?;
        let (responded_ms, batch) = (now_ms(), Vec::from_iter(handles.iter().map(|handle| handle.delivery)));
        if !batch.is_empty() || !self.topics_of(group).contains(&topic) {
            self.audit(topic)?;
        }
        self.audit_dead_letters(group)?;
        batch.iter().for_each(|delivery| self.trace(format_args!("  {group} receives {delivery}")));
        let leases = self.model.update(group, |account, log| {
            account.subscribe(log, topic);
            account.received(log, &batch, until_ms, responded_ms)
        })?;
        self.member(group).held.extend(leases.into_iter().zip(handles));
        if !batch.is_empty() && invisible_ms < LONG_HOLD_MS {
            self.horizon_ms = self.horizon_ms.max(until_ms.unwrap_or(0));
        }
        Ok(batch.len())
    }

    pub(super) fn settle(&mut self, group: Group, verdicts: &[Verdict]) -> Result<(), Stop> {
        let held = std::mem::take(&mut self.member(group).held);
        if !held.is_empty() {
            self.heartbeat(group, None)?;
        }
        for ((mut lease, mut handle), verdict) in held.into_iter().zip(verdicts.iter().cycle()) {
            let settlement = self.member(group).consumer.settle(&mut handle, *verdict)?;
            let response = settlement.refusal.as_deref().unwrap_or("done");
            self.trace(format_args!("  {group}: {} {}: {response}", settlement.verdict, lease.delivery));
            self.model.update(group, |account, log| account.settled(log, &mut lease, &settlement))?;
            if matches!(settlement.verdict, Verdict::Fail | Verdict::Extend) {
                self.horizon_ms = self.horizon_ms.max(settlement.again_ms);
            }
            // An ignored message with a long invisible time would not be redelivered during the run, so keep it for a
            // later verdict.
            let is_kept = settlement.verdict == Verdict::Ignore && lease.until_ms > Some(self.horizon_ms);
            if is_kept || settlement.verdict == Verdict::Extend {
                self.member(group).held.push((lease, handle));
            }
        }
        Ok(())
    }

    /// Receives and acknowledges all currently available messages. The inner result is an error if the model expects
    /// more.
    pub(super) fn drain(&mut self, group: Group) -> Result<Result<(), Fault>, Stop> {
        self.settle(group, &[Verdict::Ack])?;
        for topic in self.topics_of(group) {
            for _ in 0..RECEIVES_MAX {
                if self.receive(group, topic, BATCH_MAX, Hold::Short)? == 0 {
                    break;
                }
                self.settle(group, &[Verdict::Ack])?;
            }
        }
        Ok(self.model.account(group).check_drained(&self.model.log))
    }

    pub(super) fn compare_lag(&mut self, group: Group, is_drained: bool) -> Result<Result<(), Fault>, Stop> {
        self.heartbeat(group, None)?;
        self.topics_of(group).into_iter().try_for_each(|topic| self.audit(topic))?;
        Ok(self.model.account(group).check_lag(self.admin.lag(group)?, is_drained))
    }

    pub(super) fn reset(&mut self, group: Group, topic: Topic, to: ResetTo) -> Result<(), Stop> {
        let target = |run: &Self, queue| {
            let bounds = run.model.log.bounds(topic, queue);
            match to {
                ResetTo::Start => bounds.start,
                ResetTo::Middle => bounds.start.midpoint(bounds.end),
                ResetTo::End => bounds.end,
            }
        };
        self.audit(topic)?;
        let used = |run: &Self| Vec::from_iter((0..QUEUES_MAX).filter(|id| run.model.log.bounds(topic, *id).end > 0));
        let targets = Vec::from_iter((0..QUEUES_MAX).map(|queue| target(self, queue)));
        if to == ResetTo::Middle || topic == Topic::Chat {
            for queue in used(self) {
                self.admin.reset_to_offset(group, &Queue::of(topic, queue), targets[queue as usize])?;
            }
        } else {
            self.admin.reset_to_time(group, topic, if to == ResetTo::End { -1 } else { 0 })?;
            // A timer message may have been appended during the request, moving a queue's end.
            self.audit(topic)?;
        }
        let mut positions = Vec::new();
        for queue in used(self) {
            let (offset, least) =
                (self.admin.consumer_offset(group, &Queue::of(topic, queue))?, targets[queue as usize]);
            if !(least..=target(self, queue)).contains(&offset) {
                let details = format!("{group} was reset to {offset} in queue {queue} of {topic}, not to {least}");
                return Err(Symptom::WrongOffset.because(details).into());
            }
            positions.push(Position { queue, offset });
        }
        self.member(group).forget(topic);
        self.model.update(group, |account, log| {
            positions.into_iter().for_each(|position| account.reset(log, topic, position));
            if to == ResetTo::End {
                account.skip_retries(topic);
            }
        });
        Ok(())
    }
}
