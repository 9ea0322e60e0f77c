//! The one task of a master that writes the state log. Each round logs all rows that have changed since the last.
//! Handlers wake it, and wait for it, through `control/log_queue.rs`.
use super::entry::{self, Entry, Progress, SnapshotHead};
use super::{StateLog, control_rows, doubt, identity_rows, progress, queue_rows};
use crate::control;
use crate::control::log_queue::StateEvent;
use crate::delivery::append;
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::error;
use uringmq_broker_rules::clock::LogSteps;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_rules::state_log::lines::Lines;
use uringmq_broker_rules::state_log::renewal::{Logs, Written};
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_proto::names;
use uringmq_proto::queue_entry::QueueType;
use uringmq_runtime::{sleep, spawn_local, timeout, until_tick};
use uringmq_store::StoreError;

/// How long offset commits are coalesced when no response waits for them.
const COALESCE: Duration = Duration::from_millis(80);
/// How often to check for new progress of delayed messages, timers and transactions.
const TICK: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Logger {
    /// Whether the delay, timer and transaction services have started, so that their progress can be logged.
    has_services: Cell<bool>,
    /// This master's newest snapshot.
    snapshot: Cell<Option<Written>>,
}

impl Logger {
    pub(super) fn record_services_started(&self) {
        self.has_services.set(true);
    }

    pub(super) fn has_services(&self) -> bool {
        self.has_services.get()
    }

    /// The queue offset of this master's newest snapshot, or 0 if it has written none.
    pub(super) fn snapshot_offset(&self) -> u64 {
        self.snapshot.get().map_or(0, |written| written.first())
    }
}

/// Starts the task, and waits until it has logged the changes so far.
pub(super) async fn start(state_log: &'static StateLog) {
    let queue = &state_log.control().log_queue;
    control::adopt_topics(state_log.control(), [(names::STATE_LOG_TOPIC.to_owned(), (1, QueueType::Plain))].into())
        .await;
    queue.open();
    state_log.shards.run_on_all(|state_log| async move { drop(spawn_local(watch_offsets(state_log)).detach()) }).await;
    spawn_local(run(state_log)).detach();
    queue.flush().await;
}

async fn watch_offsets(state_log: &StateLog) {
    while !state_log.shard.stopping.is_closed() {
        state_log.shard.offsets.changed.wait().await;
        sleep(COALESCE).await;
        state_log.control.run(|control| async move { control.log_queue.wake() }).await;
    }
}

/// The entries collected in one iteration of the logger, until they are written.
#[derive(Default)]
struct Round {
    lines: Lines,
    progress: Option<Progress>,
    /// The next record begins a snapshot.
    begins_snapshot: bool,
    /// The part of that snapshot that is in the log.
    snapshot: Option<Written>,
}

/// The last logged values of the state that is compared in each round, because nothing tracks its changes.
struct Logged {
    progress: Option<Progress>,
    clock_steps: Option<LogSteps>,
}

async fn run(state_log: &StateLog) {
    let queue = &state_log.control().log_queue;
    let failures = SharedLogLimiter::default();
    let mut round = Round::default();
    let progress = state_log.position().progress().cloned();
    let mut last = Logged { progress, clock_steps: state_log.shard.clock.steps_to_log() };
    while queue.is_running() {
        let ticket = queue.last_ticket();
        let written = async {
            // First retry the entries left by a failed write, to preserve the order.
            write(state_log, &mut round).await?;
            let was_woken = !queue.is_served(ticket) || queue.is_failing();
            round = collect(state_log, was_woken, &mut last).await;
            write(state_log, &mut round).await
        };
        let written = written.await;
        if let Err(error) = &written
            && let Some(times) = failures.note(state_log.shard.now_ms())
        {
            error!(%error, times, "failed to write the state log; retrying");
        }
        queue.end_round(ticket, written.is_err());
        timeout(until_tick(TICK), queue.woken()).await;
    }
}

/// Collects all changes that are not yet in the state log. Reads deletions first, then consumer offsets, then topics,
/// but writes the offsets after the topics. An offset therefore always follows any earlier deletion or creation of its
/// topic in the log. The queues' owners are asked for their rows only for a snapshot, or if `was_woken`.
async fn collect(state_log: &StateLog, was_woken: bool, last: &mut Logged) -> Round {
    let shard = &state_log.shard;
    let control = state_log.control();
    let mut lines = Lines::default();
    let requested = control.log_queue.take_requested();
    // Records without rows matter only to slaves.
    let is_followed = !state_log.position().is_alone();
    let is_complete = !doubt::exists(state_log);
    let is_snapshot = requested.snapshot || (is_followed && is_complete && is_snapshot_outdated(state_log));

    let names_users = (requested.users_notice || is_snapshot) && is_followed;
    let wants_record = requested.record && is_followed;
    let generations = shard.generations.borrow().clone();
    if let Some(steps) = shard.clock.steps_to_log()
        && (is_snapshot || last.clock_steps.as_ref() != Some(&steps))
    {
        lines.push(&Entry::ClockSteps(steps.clone()));
        last.clock_steps = Some(steps);
    }
    for event in requested.events {
        match event {
            StateEvent::Generations(patch) => lines.push(&Entry::Generations(patch)),
            StateEvent::TopicsDeleted(topics, begins) => lines.push(&Entry::TopicsDeleted(topics, begins)),
        }
    }
    if is_snapshot {
        let encode = run_off_shard(generations.count(), move || {
            let head = SnapshotHead { generations: Generations::clone(&generations), is_complete: Some(is_complete) };
            lines.push(&Entry::SnapshotBegins(head));
            lines
        });
        lines = encode.await;
        control_rows::track_all(control);
        queue_rows::track_all(state_log).await;
        last.progress = None;
    }
    let of_owners = if was_woken || is_snapshot { queue_rows::collect(state_log).await } else { Vec::new() };
    if let Some(table) = control::settings::take_unlogged(shard, is_snapshot) {
        lines.push(&Entry::Settings(table));
    }
    control_rows::collect(control, &mut lines).await;
    for part in of_owners {
        lines.append(part);
    }
    let mut progress = None;
    if state_log.logger().has_services() {
        progress = progress::collect(state_log, last.progress.as_ref(), &mut lines).await;
        last.progress = progress.clone().or(last.progress.take());
    }
    if is_snapshot {
        identity_rows::collect(shard, &mut lines);
        lines.push(&Entry::SnapshotEnds);
    } else if lines.is_empty() && (wants_record || names_users) {
        lines.push(&Entry::Barrier);
    }
    if names_users {
        lines.announce_users();
    }
    Round { lines, progress, begins_snapshot: is_snapshot, snapshot: None }
}

fn is_snapshot_outdated(state_log: &StateLog) -> bool {
    let Some(written) = state_log.logger().snapshot.get() else { return false };
    let shard = &state_log.shard;
    let config = shard.config();
    written.is_outdated(&Logs {
        next: state_log.position().next().unwrap_or(0),
        log_min: shard.marks.min().0,
        log_end: shard.marks.readable().0,
        segment_bytes: config.segment_bytes,
        scrub_interval_s: config.scrub_interval_s,
        steady_ms: shard.steady_ms(),
    })
}

/// Appends the round's entries one record at a time, so that no record is stored after a failed one.
async fn write(state_log: &StateLog, round: &mut Round) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let lines = &mut round.lines;
    let segment_bytes = shard.config().segment_bytes;
    while let Some(record) = lines.next_record(segment_bytes) {
        let topic = shard.topics.borrow().stored(names::STATE_LOG_TOPIC).cloned().ok_or_else(stopping)?;
        let receipt = append::store(state_log.copies, entry::message(shard, &topic, &record)).await?;
        lines.advance(&record);
        let at = receipt.queue_offset.0;
        if std::mem::take(&mut round.begins_snapshot) {
            round.snapshot = Some(Written::begin(at, receipt.phy.0, shard.steady_ms()));
        }
        if let Some(snapshot) = &mut round.snapshot {
            snapshot.add(at, record.body.len());
            state_log.logger().snapshot.set(Some(*snapshot));
        }
        if lines.is_empty() {
            let mut position = state_log.position_mut();
            let next = at + 1;
            position.advance_as_master(next, shard.steady_of(receipt.store_timestamp_ms, receipt.phy));
            if let Some(progress) = round.progress.take() {
                position.set_progress(progress);
            }
            state_log.delivered.set_next_list(next);
            state_log.control().log_queue.record_logged_to(shard.marks.written.load(Ordering::Acquire));
        }
    }
    Ok(())
}
