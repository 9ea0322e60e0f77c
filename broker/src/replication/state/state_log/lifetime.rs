//! The state log's steps in a broker's start and shutdown.
//!
//! A start calls [`recover`], [`begin`] and [`start`], in that order, and a shutdown [`hand_over`], [`close`] and
//! [`save`]. The [`Position`] says up to which record the saved tables reflect the state log, so a start replays from
//! there. [`verify`] moves it back if the files are not those that were saved with it.
use super::position::{self, Position};
use super::{StateLog, control_rows, deletion, doubt, entry, logger, progress, queue_rows, reader, verify};
use crate::control::{confirm, generations, persist, stamps};
use crate::replication::repair::{outdated, users};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::state_log::start::{Plan, Start};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_broker_shard::writer::sync_log;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::recovery::open::Opened;
use uringmq_store::state::json_table::Condition;

const UNSAVED: &str = "unsavedTables";
/// How long a stopping master waits for its slaves to get the last changes.
const HAND_OVER_MAX: Duration = Duration::from_millis(500);

/// Replays the state log over the loaded metadata. If a master has replayed it after a promotion or a crash, returns
/// the steady time of the last record, since changes after that time may be lost. Otherwise returns `None`.
pub(crate) async fn recover(state_log: &StateLog, opened: &Opened) -> Result<Option<i64>, StoreError> {
    let shard = &state_log.shard;
    let loaded = position::load(state_log).await?;
    unless_full(deletion::finish_unlogged(state_log).await)?;
    let start = survey(state_log, opened).await?;
    state_log.reader().set_opened_end(start.log_end);
    state_log.delivered.set_next_list(start.queue.end);
    let corrected = match &loaded {
        Some(loaded) => verify::corrected(state_log, loaded, &start).await?,
        None => None,
    };
    let is_corrected = corrected.is_some();
    let loaded = loaded.unwrap_or_default();
    let plan = start.plan(corrected.unwrap_or(loaded.position));
    let is_first_use = matches!(plan, Plan::FirstUse(_));
    let resumed = match plan {
        Plan::FirstUse(resumed) | Plan::Replay(resumed) => resumed,
        Plan::Unused(unused) => {
            amend_unless_full(state_log, |position| position.clone_from(&unused)).await?;
            return Ok(None);
        }
    };
    // The file needs new stamps unless those that it has were found to hold.
    if is_corrected || is_first_use || loaded.stamps.is_none() {
        unless_full(position::reset(state_log, resumed.clone()).await)?;
    } else {
        amend_unless_full(state_log, |position| position.clone_from(&resumed)).await?;
    }
    position::set_in_use(shard, true).await;
    confirm::set_replicated(shard, !resumed.is_alone()).await;
    control_rows::apply_locks(state_log, loaded.locks.iter().cloned());
    state_log.reader().seek(resumed.next());
    let replayed = reader::catch_up(state_log).await;
    state_log.position_mut().forget_edits();
    doubt::report(state_log);
    if replayed.is_ok() && !doubt::exists(state_log) {
        unless_full(deletion::restore_file(state_log).await)?;
    }
    if shard.is_slave() {
        return Ok(None); // on a slave, the reader task retries a failed replay
    }
    replayed?;
    state_log.reader().seek(None);
    control_rows::track_changes(state_log.control());
    queue_rows::track_changes(state_log).await;
    take_over(state_log, &resumed).await?;
    let was_interrupted = !resumed.is_master() || !opened.clean;
    if !was_interrupted || is_first_use {
        return Ok(None);
    }
    Ok(Some(state_log.position().logged_ms()))
}

/// Gathers what the rules need to know about this start.
async fn survey(state_log: &StateLog, opened: &Opened) -> Result<Start, StoreError> {
    let shard = &state_log.shard;
    let (first, end) = match entry::queue(shard) {
        Some(key) => shard
            .run_on(shard.owner(key), move |owner| async move { bounds(&owner, key) })
            .await
            .ok_or_else(stopping)?,
        None => (0, 0),
    };
    let config = shard.config();
    Ok(Start {
        queue: first..end,
        log_end: opened.end.0,
        was_clean: opened.clean,
        was_truncated: opened.report.ordered_cut.is_some(),
        lacks_topics: state_log.control().files.at_start(stamps::TOPICS) == Condition::Absent,
        is_slave: shard.is_slave(),
        controller_mode: config.controller_mode,
        replicate_state: config.replicate_state,
        steady_ms: shard.steady_ms(),
    })
}

/// Like `position::amend`, but ignores a full disk so that startup continues. The next save writes the change.
async fn amend_unless_full(state_log: &StateLog, edit: impl Fn(&mut Position)) -> Result<(), StoreError> {
    unless_full(position::amend(state_log, edit).await)
}

fn unless_full(saved: Result<(), StoreError>) -> Result<(), StoreError> {
    saved.or_else(|error| if error.is_no_space() { Ok(()) } else { Err(error) })
}

/// Prepares a starting master after the state log replay. Interrupted topic deletions are undone if it was promoted
/// from slave, and finished otherwise. Then restores the progress of delayed messages, timers and transactions.
async fn take_over(state_log: &StateLog, before_replay: &Position) -> Result<(), StoreError> {
    let is_promoted = !before_replay.is_master();
    let replayed = state_log.position().clone();
    if is_promoted {
        deletion::undo(state_log).await?;
    } else if !replayed.deleting().is_empty() {
        let topics = replayed.deleting().iter().cloned().collect();
        deletion::finish(state_log, topics, replayed.remains().to_vec()).await?;
    }
    // The queues of a topic that was unknown until the replay may have the wrong type (plain or batch). Rebuild them.
    let rebuild = |owner: Rc<Shard>| async move {
        if owner.queues.drop_changed(&owner.topics.borrow()) {
            owner.dispatch_again();
        }
    };
    state_log.shard.run_on_all(rebuild).await;
    outdated::await_dispatch(&state_log.shard).await?;
    generations::follow_clock(state_log.control()).await;
    if let Some(progress) = replayed.progress() {
        let has_advanced = before_replay.progress().is_none_or(|saved| saved.delays != progress.delays);
        // An operator's edit of the delay offsets stays, unless the replay has found later progress.
        if has_advanced || !before_replay.is_edited(stamps::DELAYS) {
            state_log.delay.copy_levels(&progress.delays);
        }
        progress::inherit(state_log, progress, is_promoted).await?;
    }
    Ok(())
}

/// Makes a master log its changes. Call it once the writer knows the queues' end offsets, and before any client is
/// served.
pub(crate) async fn begin(state_log: &'static StateLog) -> Result<(), StoreError> {
    if !state_log.shard.logs_state() {
        return Ok(());
    }
    state_log.control().locks.own_copies();
    if state_log.position().leads_with_snapshot() {
        state_log.control().log_queue.request_snapshot();
    }
    logger::start(state_log).await;
    amend_unless_full(state_log, Position::lead).await?;
    if !persist::offsets_follow_state_log(state_log.control()) {
        // The next start replays the log only if the offsets file has the mark.
        persist::save_and_report(state_log.control()).await;
    }
    Ok(())
}

/// Starts the periodic save and, on a slave, the reader. Call it once the delivery services have started.
pub(crate) fn start(state_log: &'static StateLog) {
    state_log.logger().record_services_started();
    state_log.control().log_queue.wake();
    if state_log.shard.is_slave() {
        spawn_local(reader::follow(state_log)).detach();
    } else if doubt::exists(state_log) {
        spawn_local(doubt::report_if_lasting(state_log)).detach();
    }
    spawn_local(users::restore(state_log.repair)).detach();
    spawn_local(save_periodically(state_log)).detach();
}

async fn save_periodically(state_log: &StateLog) {
    let shard = &state_log.shard;
    loop {
        shard.sleep(Duration::from_millis(shard.config().flush_consumer_offset_ms.max(1))).await;
        if shard.stopping.is_closed() {
            return;
        }
        if shard.has_state_log.get() {
            save(state_log).await;
        }
    }
}

/// Applies all readable records and saves the metadata, so that the next startup does not need those records.
pub(crate) async fn save(state_log: &StateLog) {
    let saved = async {
        reader::catch_up(state_log).await?;
        position::save(state_log).await
    };
    let Err(error) = saved.await else {
        state_log.shard.findings.clear(UNSAVED);
        return;
    };
    let remedy = "check the disk and the store's config directory; a restart replaces lost files";
    state_log.shard.findings.set(
        UNSAVED,
        Level::Fault,
        format!("failed to save the position in the state log: {error}; {remedy}"),
    );
    persist::save_and_report(state_log.control()).await;
}

/// Ensures that no replay undoes the changes that a master has saved in its files. That would happen if the log had an
/// earlier value of a row, but lost the latest in a power cut or had no space for it. Call it after `confirm`.
pub(crate) async fn make_durable(state_log: &StateLog) {
    let is_failing = state_log.control().log_queue.is_failing();
    if state_log.shard.logs_state() && (is_failing || sync_log(&state_log.shard).await.is_err()) {
        save(state_log).await;
    }
}

/// Waits briefly for the last changes to be replicated. Call it before a stopping master disconnects its slaves.
pub(crate) async fn hand_over(state_log: &StateLog) {
    if state_log.shard.marks.slaves.load(Ordering::Relaxed) > 0 {
        state_log.shard.timeout(HAND_OVER_MAX, confirm::confirm(&state_log.control)).await;
    }
}

/// Flushes the pending changes and stops logging. Call it before the writer stops.
pub(crate) async fn close(state_log: &StateLog) {
    let queue = &state_log.control().log_queue;
    queue.flush().await;
    queue.close();
}
