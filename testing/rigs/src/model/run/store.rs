//! The operations of the model rig that fill and expire the log, and the audit that finds where messages were stored.
//!
//! An *audit* reads the queue entries that the model has not seen yet, and reports them to it. The model learns of
//! stored messages in no other way, so an audit must precede each check that needs them.
use super::{ROUND, Run, Stop};
use crate::model::clients::{Outgoing, Queue};
use crate::model::ops::{Decision, Group, QUEUES_MAX, SendKind, Topic, Verdict};
use crate::model::reference::{Fault, Moment, Promise, Symptom};
use crate::model::subject::{DELAY_LEVEL_MS, SEGMENT_BYTES};
use crate::model::time::steady_ms;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;

/// The delays of the timer messages of one send. The one with delay 0 is already due when it arrives.
const TIMERS_MS: [i64; 4] = [3000, 1500, 0, 300];

impl Run<'_> {
    /// Creates the messages of one send, and adds them to the model.
    pub(super) fn compose(
        &mut self,
        topic: Topic,
        kind: SendKind,
        count: u32,
        first_queue: u32,
    ) -> Result<Vec<Outgoing>, Stop> {
        // No client sends a batch to a lite topic.
        let kind = if (topic, kind) == (Topic::Chat, SendKind::Batch) { SendKind::Grpc } else { kind };
        let queues = self.model.log.readable_queues(topic);
        let mut messages = Vec::new();
        if kind.is_grpc() {
            self.producer.await_route(topic, queues)?;
        }
        for nth in 0..count {
            let queue = (first_queue + if kind == SendKind::Batch { 0 } else { nth }) % queues;
            let timer_ms = TIMERS_MS[nth as usize % TIMERS_MS.len()];
            let promise = match kind {
                SendKind::Timer | SendKind::GrpcTimer => Promise::Due(steady_ms() + timer_ms),
                SendKind::DelayLevel => Promise::Due(steady_ms() + DELAY_LEVEL_MS),
                SendKind::OneWay => Promise::Due(0),
                SendKind::Half | SendKind::GrpcHalf => Promise::Withheld("its transaction is open"),
                SendKind::Plain | SendKind::Batch | SendKind::Grpc | SendKind::GrpcFifo => Promise::Visible,
            };
            let id = self.model.log.send(topic, (!kind.is_grpc() || topic == Topic::Chat).then_some(queue), promise);
            self.model.log.sent_at(id, steady_ms());
            if kind.is_timer() {
                self.model.log.dated(id);
            }
            if kind.is_timer() || kind.is_half() || kind == SendKind::DelayLevel {
                self.model.log.waits_in_broker(id);
            }
            if let Promise::Due(due_ms) = promise {
                self.horizon_ms = self.horizon_ms.max(due_ms);
            }
            let date_ms = now_ms() + self.model.log.clock_error_s() * 1000 + timer_ms;
            messages.push(Outgoing { id, key: id, topic, queue, kind, date_ms });
        }
        Ok(messages)
    }

    pub(super) fn send(&mut self, messages: &[Outgoing]) -> Result<(), Stop> {
        let Outgoing { topic, kind, .. } = messages[0];
        self.remember(messages);
        self.producer.send(messages)?;
        if kind == SendKind::OneWay {
            // One-way sends get no response, so poll the queues until the messages are stored.
            return self.eventually(|run| {
                run.audit(topic)?;
                Ok(run.model.log.check_stored(|id, _| id >= messages[0].id))
            });
        }
        self.audit(topic)?;
        Ok(self.model.log.check_stored(|_, promise| promise == Promise::Visible)?)
    }

    /// Commits or rolls back the oldest open transaction. Returns whether there was one.
    pub(super) fn decide(&mut self, decision: Decision) -> Result<bool, Stop> {
        let decided = self.producer.decide(decision)?;
        Ok(decided.inspect(|(id, taken)| self.model.log.decide(*id, *taken != Decision::Rollback)).is_some())
    }

    pub(super) fn recall(&mut self) -> Result<(), Stop> {
        if let Some(id) = self.producer.recall()? {
            self.model.log.recalled(id, steady_ms());
            self.last_sent.retain(|message| message.id != id);
        }
        Ok(())
    }

    /// Reads a topic's new queue entries and checks them against the model. Uses the admin connection, not the
    /// producer's.
    pub(super) fn audit(&mut self, topic: Topic) -> Result<(), Stop> {
        for id in 0..QUEUES_MAX {
            let queue = Queue::of(topic, id);
            let known = self.model.log.bounds(topic, id).end;
            let end = self.admin.max_offset(&queue)?;
            if end < known {
                let details = format!("the end of queue {id} of {topic} went back from {known} to {end}");
                return Err(Symptom::WrongOffset.because(details).into());
            }
            for offset in known..end {
                let entry = self.entry_even_if_dropped(&queue, offset)?;
                self.trace(format_args!("  message {} is in {topic}, queue {id}, offset {offset}", entry.id));
                self.model.stored(topic, id, entry, steady_ms())?;
            }
        }
        if self.model.log.is_limited(topic) {
            self.model.apply_limits(topic, steady_ms());
        }
        Ok(())
    }

    pub(super) fn audit_dead_letters(&mut self, group: Group) -> Result<(), Stop> {
        let queue = Queue::dead_letters(group);
        let end = self.admin.max_offset(&queue)?;
        for offset in self.model.dead_letter_count(group)..end {
            let entry = self.admin.entry(&queue, offset)?;
            self.trace(format_args!("  message {} is a dead letter of {group}", entry.id));
            self.model.dead_lettered(group, entry)?;
        }
        Ok(())
    }

    pub(super) fn audit_all(&mut self) -> Result<(), Stop> {
        self.model.log.topics().into_iter().try_for_each(|topic| self.audit(topic))?;
        Group::ALL.iter().try_for_each(|group| self.audit_dead_letters(*group))
    }

    pub(super) fn expire(&mut self) -> Result<(), Stop> {
        let Some((start, closed_ms)) = self.rolled.take() else { return Ok(()) };
        self.audit_all()?;
        self.last_sent.clear();
        self.model.expired(start, closed_ms);
        let age =
            |run: &Self| run.subject.age_segments(start).map_err(BenchError::io("changing the time of a segment"));
        // A retry in an ordered batch may keep its segment. It is acknowledged once the broker has had time to meet it.
        let holders = self.members.iter().filter(|(_, member)| member.holds_ordered_retry());
        for id in Vec::from_iter(holders.map(|(id, _)| *id)) {
            age(self)?;
            std::thread::sleep(2 * ROUND);
            self.settle(id, &[Verdict::Ack])?;
        }
        // The past of an aged store has dozens of segments, so the patience applies to each of them.
        for segment in (0..self.aged_to).step_by(SEGMENT_BYTES as usize) {
            self.eventually(|run| {
                if run.admin.log_start()? >= segment {
                    return Ok(Ok(()));
                }
                age(run)?;
                run.compare_starts(start)
            })?;
        }
        self.eventually(|run| {
            age(run)?;
            run.compare_starts(start)
        })?;
        self.check_reads()
    }

    fn compare_starts(&mut self, log_start: u64) -> Result<Result<(), Fault>, Stop> {
        let found = self.admin.log_start()?;
        if found != log_start {
            return Ok(Err(Symptom::NotExpired.because(format!("the log begins at {found}, not at {log_start}"))));
        }
        self.compare_queue_starts(Moment::Expiry)
    }
}
