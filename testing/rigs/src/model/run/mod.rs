//! Runs one sequence of the model rig: performs each operation with the clients, and reports to the model what they
//! saw.
//!
//! The child modules add the operations to [`Run`], by subject. A check that may come true later, such as the delivery
//! of a timer, returns two results. The outer error ends the sequence at once. The inner one says what is still
//! missing, and counts only if [`Run::eventually`] runs out of patience.
//!
//! A *member* is one consumer of a group. It holds what it has received until it *settles* it, for example by an
//! acknowledgement. An *audit* reads the broker's new queue entries, which is how the model learns what was stored. To
//! *drain* a group is to receive and acknowledge all that it is owed. The *subject* is the broker under test.
mod arrivals;
mod consume;
mod members;
mod resend;
mod retention;
mod starts;
mod store;

use super::clients::{Admin, Outgoing, Producer, is_timeout};
use super::counts::{Counted, Counts};
use super::ops::{Decision, Group, MemberId, Op, QUEUES_MAX, Sequence, Storage, Topic};
use super::reference::{Fault, Model, Moment, Symptom};
use super::subject::{Addresses, Subject};
use super::time::steady_ms;
use crate::starts::Tally;
use members::Member;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::check_interrupt;

/// The polling interval when waiting for a condition.
const ROUND: Duration = Duration::from_millis(500);
/// How long to keep watching for wrong deliveries after the last due time. Reviving a popped message takes up to 2 s.
const AFTERMATH_MS: i64 = 2500;
/// How long a clean restart may reserve messages for a push consumer that never returns.
const RESERVED_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) struct Options {
    /// How long to wait for an expected event after it is due.
    pub(super) patience: Duration,
    pub(super) traces: bool,
}

enum Stop {
    Fault(Fault),
    /// A request failed, so the model no longer knows the broker's state.
    Request(BenchError),
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Stop::Fault(fault)
    }
}

impl From<BenchError> for Stop {
    fn from(error: BenchError) -> Self {
        Stop::Request(error)
    }
}

fn crashed(error: BenchError) -> Fault {
    Symptom::Crashed.because(error.to_string())
}

pub(super) struct Failure {
    pub(super) fault: Fault,
    /// The operations up to the fault, without those that were skipped.
    pub(super) sequence: Sequence,
}

pub(super) struct Passed {
    pub(super) deliveries: usize,
    pub(super) counts: Counts,
}

pub(super) type Outcome = Result<Passed, Failure>;

struct Run<'a> {
    subject: &'a mut dyn Subject,
    storage: Storage,
    options: Options,
    begun: Instant,
    model: Model,
    addresses: Addresses,
    admin: Admin,
    producer: Producer,
    members: BTreeMap<MemberId, Member>,
    /// The groups that get a second member at some time, which may subscribe to other topics or tags.
    joined: Vec<Group>,
    /// The new segment's start offset and the time of the last `Op::Roll`. Cleared by `Op::Expire`.
    rolled: Option<(u64, i64)>,
    /// When the last timer, delay or short invisible time ends.
    horizon_ms: i64,
    has_restarted: bool,
    /// Whether a push consumer has ended while it held messages.
    has_orphans: bool,
    /// Whether the sequence expires or drops messages.
    removes_messages: bool,
    /// The messages of the last send whose resend the broker must recognise.
    last_sent: Vec<Outgoing>,
    /// The log offset at which the past of an aged store ends.
    aged_to: u64,
    starts: &'a Mutex<Tally>,
}

/// Runs a sequence against `subject`. Returns an error only if the first start or connection fails, after a signal, or
/// for a file that the table of a store's files lacks; other violations are part of the outcome.
pub(super) fn run(
    subject: &mut dyn Subject,
    sequence: &Sequence,
    options: Options,
    starts: &Mutex<Tally>,
) -> Result<Outcome, BenchError> {
    check_interrupt()?;
    if sequence.ops.iter().any(|op| matches!(op, Op::Clock(_))) {
        subject.install_clock();
    }
    let addresses = subject.start(sequence.shards, sequence.storage)?;
    let mut run = Run {
        subject,
        storage: sequence.storage,
        options,
        begun: Instant::now(),
        model: Model::of(sequence.storage),
        addresses,
        admin: Admin::connect(addresses)?,
        producer: Producer::connect(addresses)?,
        members: BTreeMap::new(),
        joined: Vec::from_iter(sequence.ops.iter().filter_map(|op| match op {
            Op::Join(member, _) => Some(member.group),
            _ => None,
        })),
        rolled: None,
        horizon_ms: 0,
        has_restarted: false,
        has_orphans: false,
        removes_messages: sequence.ops.iter().any(|op| matches!(op, Op::Expire | Op::Set(..) | Op::Purge(..))),
        last_sent: Vec::new(),
        aged_to: 0,
        starts,
    };
    let mut performed = Vec::new();
    let aged = if sequence.storage.is_aged { run.age_store() } else { Ok(()) };
    let step = |op: &Op| {
        if !run.applies(op) {
            run.trace(format_args!("skipped, because it has nothing to act on: {op}"));
            return Ok(());
        }
        performed.push(op.clone());
        run.perform(op)
    };
    let steps = aged.and_then(|()| sequence.ops.iter().try_for_each(step));
    let Err(stop) = steps.and_then(|()| run.finish()) else {
        if let Some(violation) = run.subject.unlisted_files()? {
            return Err(BenchError::Wrong(violation));
        }
        let deliveries = Group::ALL.iter().map(|group| run.model.account(*group).deliveries()).sum();
        return Ok(Ok(Passed { deliveries, counts: run.model.log.counts }));
    };
    check_interrupt()?;
    let fault = match stop {
        Stop::Fault(fault) => fault,
        Stop::Request(error) => match run.subject.crash() {
            Some(output) => Symptom::Crashed.because(output),
            None if is_timeout(&error) => Symptom::TimedOut.because(error.to_string()),
            None => Symptom::Refused.because(error.to_string()),
        },
    };
    Ok(Err(Failure { fault, sequence: Sequence { ops: performed, ..*sequence } }))
}

impl Run<'_> {
    fn trace(&self, event: impl Display) {
        if self.options.traces {
            println!("{:7.3} {event}", self.begun.elapsed().as_secs_f64());
        }
    }

    fn topics_of(&self, group: Group) -> Vec<Topic> {
        self.model.account(group).topics(&self.model.log)
    }

    /// Whether the operation has something to act on. Others are skipped, so that any part of a sequence can run.
    fn applies(&self, op: &Op) -> bool {
        let has_topic = |topic| self.model.log.readable_queues(topic) > 0;
        let has_group = |group| !self.members_of(group).is_empty();
        let has_member = |id| self.members.contains_key(&id);
        match *op {
            Op::Topic(Topic::Chat, _) | Op::Group(Group::Readers, ..) if !self.storage.has_light_queues => false,
            Op::DeleteTopic(topic) | Op::Send { topic, .. } | Op::SendAgain(topic) => has_topic(topic),
            Op::Purge(topic, _) => has_topic(topic),
            Op::Set(topic, attribute) => has_topic(topic) && self.model.log.is_changed_by(topic, attribute),
            // A send cannot create the parent of lite topics.
            Op::SendAndClose(topic) => topic != Topic::Chat || has_topic(topic),
            Op::Group(group, mode, filter) => group.can_have(mode) && group.can_use(filter),
            Op::DeleteGroup(group, _) => has_group(group),
            Op::Join(id, filter) => has_group(id.group) && !has_member(id) && id.group.can_use(filter),
            Op::Exit(id, _) => has_member(id) && self.members_of(id.group).len() > 1,
            Op::Receive(id, topic, ..) | Op::Lose(id, topic, _) => {
                has_member(id) && has_topic(topic) && id.group.can_read(topic)
            }
            Op::Work(id, _) => has_member(id),
            Op::Settle(id, _) => self.members.get(&id).is_some_and(Member::holds_messages),
            Op::Drain(group) | Op::Lag(group) => has_group(group) && !self.topics_of(group).is_empty(),
            Op::Reset(group, topic, _) => has_group(group) && self.topics_of(group).contains(&topic),
            Op::Resend => !self.last_sent.is_empty(),
            Op::Reuse => self.can_reuse(),
            Op::Expire => self.rolled.is_some(),
            Op::Clock(_) => self.subject.has_clock(),
            Op::Decide(_) | Op::DecideAgain | Op::Recall => true,
            Op::Topic(..) | Op::Roll | Op::Restart(_) | Op::Kill(_) | Op::Wait(_) => true,
        }
    }

    fn perform(&mut self, op: &Op) -> Result<(), Stop> {
        check_interrupt()?;
        self.trace(op);
        // Serve transaction checks only before some operations, so that some responses arrive after their transaction
        // has ended.
        if matches!(op, Op::Send { .. } | Op::Topic(..)) {
            self.producer.serve_checks()?;
        }
        match *op {
            Op::Topic(topic, queues) => {
                self.model.log.put_topic(topic, queues);
                self.model.rotation_restarted();
                self.admin.put_topic(topic, self.model.log.readable_queues(topic), self.storage, None)?;
            }
            Op::DeleteTopic(topic) => {
                self.admin.delete_topic(topic)?;
                self.last_sent.retain(|message| message.topic != topic);
                self.model.topic_deleted(topic, steady_ms());
                self.members.values_mut().for_each(|member| member.forget(topic));
            }
            Op::Set(topic, attribute) => self.set(topic, attribute)?,
            Op::Purge(topic, purge) => self.purge(topic, purge)?,
            Op::Group(group, mode, filter) => self.put_group(group, mode, filter)?,
            Op::Join(id, filter) => self.join(id, filter)?,
            Op::Exit(id, exit) => self.exit(id, exit)?,
            Op::DeleteGroup(group, offsets) => self.delete_group(group, offsets)?,
            Op::Send { topic, kind, count, queue } => {
                let messages = self.compose(topic, kind, count, queue)?;
                self.send(&messages)?;
            }
            Op::Resend => self.resend()?,
            Op::Reuse => self.reuse()?,
            Op::SendAndClose(topic) => self.send_and_close(topic)?,
            Op::SendAgain(topic) => self.send_again(topic)?,
            Op::Decide(decision) => drop(self.decide(decision)?),
            Op::DecideAgain => self.producer.decide_again()?,
            Op::Recall => self.recall()?,
            Op::Receive(id, topic, most, hold) => drop(self.receive(id, topic, most, hold)?),
            Op::Lose(id, topic, most) => self.lose(id, topic, most)?,
            Op::Work(id, rounds) => self.work(id, rounds)?,
            Op::Settle(id, ref verdicts) => self.settle(id, verdicts)?,
            Op::Drain(group) => self.eventually(|run| run.drain(group))?,
            Op::Reset(group, topic, to) => self.reset(group, topic, to)?,
            Op::Lag(group) => self.eventually(|run| run.compare_report(group, false))?,
            Op::Roll => self.rolled = Some((self.producer.roll()?, steady_ms())),
            Op::Expire => self.expire()?,
            Op::Restart(shards) => {
                if !self.storage.has_state_log {
                    self.settle_fifo_push_members()?;
                }
                self.subject.stop().map_err(crashed)?;
                self.has_restarted = true;
                self.model.state_saved();
                self.start(shards)?;
            }
            Op::Kill(shards) => {
                self.subject.kill();
                self.model.log.counts.add(Counted::Kill, self.model.log.has_kept_or_dropped().into());
                self.model.killed(steady_ms());
                if !self.storage.has_state_log {
                    self.model.unsaved_state_lost(steady_ms());
                }
                self.start(shards)?;
            }
            Op::Clock(error_s) => self.step_clock(error_s)?,
            Op::Wait(ms) => sleep(Duration::from_millis(ms.into())),
        }
        Ok(())
    }

    fn step_clock(&mut self, error_s: i64) -> Result<(), BenchError> {
        self.subject.step_clock(error_s).map_err(BenchError::io("stepping the clock"))?;
        self.model.log.clock_stepped(error_s, steady_ms());
        self.model.log.counts.add(Counted::ClockStep, self.model.log.has_terms().into());
        Ok(())
    }

    fn start(&mut self, shards: u32) -> Result<(), Stop> {
        self.model.rotation_restarted();
        self.addresses = self.subject.start(shards, self.storage).map_err(crashed)?;
        self.judge_start()?;
        self.admin = Admin::connect(self.addresses)?;
        self.producer.reconnect(self.addresses)?;
        self.members.values_mut().try_for_each(|member| member.reconnect(self.addresses))?;
        self.audit_all()?;
        self.check_reads()
    }

    /// Repeats `check` until its inner result is `Ok`. The timeout is counted in completed polls rather than elapsed
    /// time, so it grows with the machine's load.
    fn eventually(&mut self, mut check: impl FnMut(&mut Self) -> Result<Result<(), Fault>, Stop>) -> Result<(), Stop> {
        let until_due = Duration::from_millis((self.horizon_ms - steady_ms()).max(0) as u64);
        // The gateway saves what its push consumers hold at a clean stop, and keeps it for them after the start.
        let reserved = if self.has_restarted && self.has_orphans { RESERVED_MAX } else { Duration::ZERO };
        for _ in 0..(until_due + reserved + self.options.patience).div_duration_f64(ROUND) as u64 {
            let Err(fault) = check(self)? else { return Ok(()) };
            self.trace(format_args!("  waiting, because of {fault}"));
            sleep(ROUND);
            check_interrupt()?;
            self.producer.serve_checks()?;
        }
        Ok(check(self)??)
    }

    /// Runs the final checks of every sequence: all expected messages arrive, every lag returns to 0, and then nothing
    /// else arrives. What nobody needs any more leaves.
    fn finish(&mut self) -> Result<(), Stop> {
        self.trace("the end: commit, restore queues and drain");
        while self.decide(Decision::Commit)? {}
        self.model.log.topics().into_iter().try_for_each(|topic| self.perform(&Op::Topic(topic, QUEUES_MAX)))?;
        let groups = Vec::from_iter(Group::ALL.iter().copied().filter(|group| self.applies(&Op::Drain(*group))));
        let check = |run: &mut Self| {
            run.audit_all()?;
            let mut state = run.model.log.check_stored(|_, _| true);
            for &group in &groups {
                state = state.and(run.drain(group)?);
                if state.is_ok() {
                    state = run.compare_report(group, true)?;
                }
            }
            Ok(state)
        };
        self.eventually(check)?;
        // A step back of the clock rightly postpones the timers for a date, so step forward to make them due. That is
        // done only now, because it would also end any other wait that the step back has wrongly lengthened.
        if let Some(error_s) = self.model.log.error_for_postponed_s() {
            self.perform(&Op::Clock(error_s))?;
        }
        sleep(Duration::from_millis((self.horizon_ms + AFTERMATH_MS - steady_ms()).max(0) as u64));
        self.eventually(|run| match check(run)? {
            Ok(()) => run.compare_queue_starts(Moment::Drained),
            missing => Ok(missing),
        })?;
        self.check_reads()
    }
}
