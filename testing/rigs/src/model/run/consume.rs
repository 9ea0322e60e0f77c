//! The operations of the model rig that receive and settle messages, and those on a group's offsets.
//!
//! A member of a group keeps what it has received until an operation *settles* it by a [`Verdict`], such as an
//! acknowledgement or a retry. So other operations, such as a kill, can come between the two.
use super::{Run, Stop};
use crate::model::clients::{Handle, Queue, Receive, attempt_id};
use crate::model::counts::Counted;
use crate::model::ops::{BATCH_MAX, Filter, Group, Hold, MemberId, Mode, QUEUES_MAX, ResetTo, Topic, Verdict};
use crate::model::reference::{Fault, Lease, Position, Received, Symptom};
use crate::model::subject::INVISIBLE_MS;
use crate::model::time::steady_ms;

/// An invisible time that outlasts the sequence.
const LONG_HOLD_MS: i64 = 3_600_000;
/// Maximum number of receives from one topic in one pass of a drain.
const RECEIVES_MAX: usize = 16;

impl Run<'_> {
    pub(super) fn outlasts_run(&self, lease: &Lease) -> bool {
        lease.until_ms > Some(self.horizon_ms)
    }

    fn request_for(&self, id: MemberId, topic: Topic, most: u32, hold: Hold) -> Receive {
        let mode = self.members[&id].mode;
        // A kill that undoes an acknowledgement leaves an ordered queue with its saved holder, until that time is over.
        let may_stay_held = mode.is_ordered() && !self.storage.has_state_log;
        let is_long = hold == Hold::Long && !mode.is_push() && !may_stay_held;
        let others = self.members.iter().filter(|(other, _)| other.group == id.group && **other != id);
        Receive {
            topic,
            queues: self.model.log.readable_queues(topic),
            most,
            invisible_ms: if is_long { LONG_HOLD_MS } else { INVISIBLE_MS },
            attempt_id: attempt_id(),
            held_by_others: others.flat_map(|(_, other)| &other.held).map(|(lease, _)| lease.delivery).collect(),
        }
    }

    /// Makes one receive, and checks its response against the model.
    fn fetch(&mut self, id: MemberId, request: &Receive) -> Result<Vec<(Lease, Handle)>, Stop> {
        let &Receive { topic, invisible_ms, .. } = request;
        self.heartbeat(id, Some(topic))?;
        let member = self.member(id);
        let filter = member.filter;
        let until_ms = (member.mode != Mode::Pull).then(|| steady_ms() + invisible_ms);
        let handles = member.consumer.receive(request)?;
        let responded_ms = steady_ms();
        let batch = &Vec::from_iter(handles.iter().map(|handle| handle.delivery));
        // The model must know every message that this receive has returned or may have skipped.
        if !batch.is_empty() || filter != Filter::All || !self.topics_of(id.group).contains(&topic) {
            self.audit(topic)?;
        } else {
            self.follow_limits(topic)?;
        }
        self.audit_dead_letters(id.group)?;
        for delivery in batch {
            self.trace(format_args!("  {id} receives {delivery}"));
            self.model.log.counts.add(Counted::KeptDelivery, self.model.log.is_kept(delivery).into());
        }
        let leases = self.model.update(id.group, |account, log| {
            account.subscribe(log, topic);
            account.received(log, &Received { topic, filter, batch, until_ms, responded_ms })
        })?;
        if !batch.is_empty() && invisible_ms < LONG_HOLD_MS {
            self.horizon_ms = self.horizon_ms.max(until_ms.unwrap_or(0));
        }
        Ok(leases.into_iter().zip(handles).collect())
    }

    /// Receives and holds up to `most` messages, and returns their number.
    pub(super) fn receive(&mut self, id: MemberId, topic: Topic, most: u32, hold: Hold) -> Result<usize, Stop> {
        let fetched = self.fetch(id, &self.request_for(id, topic, most, hold))?;
        let count = fetched.len();
        self.member(id).held.extend(fetched);
        Ok(count)
    }

    /// Only the model sees the first response. The client receives again, as it would after its timeout.
    pub(super) fn lose(&mut self, id: MemberId, topic: Topic, most: u32) -> Result<(), Stop> {
        let mut request = self.request_for(id, topic, most, Hold::Short);
        let lost = self.fetch(id, &request)?;
        self.trace("  the response is lost");
        for (lease, handle) in &lost {
            self.member(id).consumer.lose(handle)?;
            self.model.update(id.group, |account, _| account.lost(lease));
        }
        if !self.member(id).mode.repeats_attempt_id() {
            request.attempt_id = attempt_id();
        }
        let fetched = self.fetch(id, &request)?;
        self.member(id).held.extend(fetched);
        for (lease, _) in &lost {
            self.model.update(id.group, |account, _| account.repeated(lease, steady_ms()));
        }
        Ok(())
    }

    pub(super) fn work(&mut self, id: MemberId, rounds: u32) -> Result<(), Stop> {
        for topic in self.topics_of(id.group).repeat(rounds as usize) {
            self.receive(id, topic, 1, Hold::Short)?;
            self.settle(id, &[Verdict::Ack])?;
        }
        Ok(())
    }

    pub(super) fn settle_all(&mut self, group: Group, verdict: Verdict) -> Result<(), Stop> {
        self.members_of(group).into_iter().try_for_each(|id| self.settle(id, &[verdict]))
    }

    pub(super) fn settle(&mut self, id: MemberId, verdicts: &[Verdict]) -> Result<(), Stop> {
        let held = std::mem::take(&mut self.member(id).held);
        if !held.is_empty() {
            self.heartbeat(id, None)?;
        }
        for ((mut lease, mut handle), verdict) in held.into_iter().zip(verdicts.iter().cycle()) {
            let settlement = self.member(id).consumer.settle(&mut handle, *verdict)?;
            self.follow_limits(lease.delivery.topic)?;
            let response = settlement.refusal.as_deref().unwrap_or("done");
            self.trace(format_args!("  {id}: {} {}: {response}", settlement.verdict, lease.delivery));
            self.model.update(id.group, |account, log| account.settled(log, &mut lease, &settlement))?;
            if matches!(settlement.verdict, Verdict::Fail | Verdict::Extend) {
                self.horizon_ms = self.horizon_ms.max(settlement.again_ms);
            }
            // An ignored message with a long invisible time would not be redelivered during the run, so keep it for a
            // later verdict.
            let is_kept = settlement.verdict == Verdict::Ignore && self.outlasts_run(&lease);
            if is_kept || settlement.verdict == Verdict::Extend {
                self.member(id).held.push((lease, handle));
            }
        }
        Ok(())
    }

    /// Receives and acknowledges all currently available messages. The inner result is an error if the model expects
    /// more.
    pub(super) fn drain(&mut self, group: Group) -> Result<Result<(), Fault>, Stop> {
        self.settle_all(group, Verdict::Ack)?;
        for id in self.members_of(group) {
            self.topics_of(group).into_iter().try_for_each(|topic| self.drain_topic(id, topic))?;
        }
        Ok(self.model.account(group).check_drained(&self.model.log))
    }

    fn drain_topic(&mut self, id: MemberId, topic: Topic) -> Result<(), Stop> {
        for _ in 0..RECEIVES_MAX {
            if self.receive(id, topic, BATCH_MAX, Hold::Short)? == 0 {
                break;
            }
            self.settle(id, &[Verdict::Ack])?;
        }
        Ok(())
    }

    pub(super) fn compare_report(&mut self, group: Group, is_drained: bool) -> Result<Result<(), Fault>, Stop> {
        self.members_of(group).into_iter().try_for_each(|id| self.heartbeat(id, None))?;
        self.topics_of(group).into_iter().try_for_each(|topic| self.audit(topic))?;
        let lag = self.model.account(group).check_lag(self.admin.lag(group)?, is_drained);
        Ok(lag.and(self.compare_conflicts(group)?))
    }

    /// The broker refuses an offset that a limit has just dropped. The reset then follows the queue's start.
    fn reset_to_offset(&mut self, group: Group, topic: Topic, queue: u32, offset: u64) -> Result<(), Stop> {
        let Err(error) = self.admin.reset_to_offset(group, &Queue::of(topic, queue), offset) else { return Ok(()) };
        self.read_starts(topic)?;
        let start = self.model.log.bounds(topic, queue).start;
        if start <= offset {
            return Err(error.into());
        }
        self.reset_to_offset(group, topic, queue, self.model.log.safe_from(topic, queue))
    }

    pub(super) fn reset(&mut self, group: Group, topic: Topic, to: ResetTo) -> Result<(), Stop> {
        // The offsets that the reset may choose. A queue's start moves while messages are released or dropped.
        let target = |run: &Self, queue| {
            let bounds = run.model.log.bounds(topic, queue);
            let safe = run.model.log.safe_from(topic, queue);
            match to {
                ResetTo::Start => bounds.start..=safe,
                ResetTo::Middle => safe.midpoint(bounds.end)..=safe.midpoint(bounds.end),
                ResetTo::End => bounds.end..=bounds.end,
            }
        };
        self.audit(topic)?;
        let used = |run: &Self| Vec::from_iter((0..QUEUES_MAX).filter(|id| run.model.log.bounds(topic, *id).end > 0));
        let targets = Vec::from_iter((0..QUEUES_MAX).map(|queue| target(self, queue)));
        if to == ResetTo::Middle || topic == Topic::Chat {
            for queue in used(self) {
                self.reset_to_offset(group, topic, queue, *targets[queue as usize].end())?;
            }
        } else {
            self.admin.reset_to_time(group, topic, if to == ResetTo::End { -1 } else { 0 })?;
            // A timer message may have been appended during the request, moving a queue's end.
            self.audit(topic)?;
        }
        let mut positions = Vec::new();
        for queue in used(self) {
            let offset = self.admin.consumer_offset(group, &Queue::of(topic, queue))?;
            self.follow_limits(topic)?;
            let allowed = *targets[queue as usize].start()..=*target(self, queue).end();
            if !allowed.contains(&offset) {
                let details = format!("{group} was reset to {offset} in queue {queue} of {topic}, not to {allowed:?}");
                return Err(Symptom::WrongOffset.because(details).into());
            }
            positions.push(Position { queue, offset });
        }
        self.members_of(group).into_iter().for_each(|id| self.member(id).forget(topic));
        self.model.update(group, |account, log| {
            for position in positions {
                account.reset(log, topic, position);
            }
            if to == ResetTo::End {
                account.skip_retries(topic);
            }
        });
        Ok(())
    }
}
