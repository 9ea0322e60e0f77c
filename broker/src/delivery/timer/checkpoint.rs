//! Saves and loads a master's progress: `timercheck`, and beside it the counts of pending timers, the record of carried
//! timers, and how far a clean shutdown got. [`uringmq_broker_rules::timer::saves`] decides when, and up to which time.
use super::{CHECK_FILE, CurrentSlot, Timers, path, progress, queue_of, reported_counts, sleep, sweep};
use crate::control::table_file::{self, TableFile};
use crate::delivery::system_queue;
use std::cell::{Cell, RefCell};
use tracing::warn;
use uringmq_broker_rules::timer::carried;
use uringmq_broker_rules::timer::stops::{self, Stop};
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::body::timer::TimerMetrics;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_proto::{fastjson, store_files};
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::json_table;
use uringmq_store::timer::seal::Seal;
use uringmq_store::timer::timer_check::TimerCheck;

const METRICS_FILE: &str = store_files::TIMER_METRICS.name();
const CARRIED_FILE: &str = store_files::TIMERS_CARRIED.name();
const STOPS_FILE: &str = store_files::TIMER_STOPS.name();

#[derive(Default)]
pub(super) struct Checkpoint {
    saved: Cell<TimerCheck>,
    saving: AsyncLock,
    metrics_file: TableFile,
    /// What `metrics_file` holds, once this start has saved it.
    saved_counts: RefCell<Option<TimerMetrics>>,
    carried_file: TableFile,
    stops_file: TableFile,
}

impl Checkpoint {
    /// Adopts the progress from which the service starts.
    pub(super) fn start(&self, check: TimerCheck) {
        self.saved.set(check);
    }

    /// The progress in `timercheck`.
    pub(super) fn saved(&self) -> TimerCheck {
        self.saved.get()
    }
}

pub(super) async fn save_periodically(timers: &Timers) {
    let shard = &timers.shard;
    while !shard.stopping.is_closed() {
        let period_ms = shard.config.borrow().timer_flush_ms.max(1) as i64;
        sleep(shard, period_ms).await;
        sweep(timers, CurrentSlot::Open);
        progress::advance(timers);
        timers.unsettled.advance(&timers.cursor, timers.carried.proven_to(), shard.steady_ms());
        timers.totals.sample(shard.steady_ms());
        let saved = save(timers, false).await;
        shard.report(Task::Save(CHECK_FILE), &saved);
        let retired = timers.store().log.retire(shard.marks.min()).await;
        shard.report(Task::RemoveTimerFiles, &retired);
    }
}

/// Syncs the timer log and wheel, and saves the progress. `last` marks the final save at shutdown, after the commit log
/// is fully synced.
pub(crate) async fn save(timers: &Timers, last: bool) -> Result<(), StoreError> {
    let shard = &timers.shard;
    shard.assert_shard_zero();
    let Some(store) = timers.store.get() else { return Ok(()) };
    let Timers { checkpoint, cursor, saves, .. } = timers;
    let _turn = checkpoint.saving.take().await;
    let now_ms = shard.steady_ms();
    let work = timers.totals.work();
    let before = checkpoint.saved();
    if last {
        sweep(timers, CurrentSlot::Closed);
        saves.propose(saves.candidate_at(cursor.read_ms()));
    } else if !saves.is_due(before.read_ms, cursor.read_ms(), work, now_ms) {
        return Ok(());
    }
    let read_ms = saves.next_read_ms(before.read_ms, cursor.read_ms(), shard.marks.durable());
    let queue_offset = cursor.enqueued_to() as i64;
    let log_at = store.log.end() as i64;
    // Each file must be on the disk before the one that refers to it: the timer log, the wheel, and then `timercheck`.
    store.log.write().await?;
    store.log.sync().await?;
    let seal = Seal::of(&store.log, &store.wheel, cursor.read_ms());
    store.wheel.flush().await?;
    save_carried(timers).await?;
    let changed = (read_ms, queue_offset) != (before.read_ms, before.queue_offset);
    let version = if changed { before.version.next(0, shard.now_ms()) } else { before.version };
    let check = TimerCheck { read_ms, log_at, queue_offset, master_queue_offset: queue_offset, version };
    Seal::write(&shard.io, &path(shard, CHECK_FILE), &check, Some(seal)).await?;
    checkpoint.saved.set(check);
    saves.saved(work, now_ms);
    if last {
        save_stops(timers, &check).await?;
    }
    if last || saves.are_counts_due(now_ms) {
        let counts = reported_counts(timers);
        let has_changed = checkpoint.saved_counts.borrow().as_ref() != Some(&counts);
        if last || has_changed {
            save_counts(timers, &counts).await?;
        }
        saves.counts_saved(now_ms);
    }
    Ok(())
}

/// Runs `sync`, a sync of the commit log, and then saves the delivery progress made before the sync. Retention calls
/// this before deleting a segment. Otherwise a restart could reread a slot whose recalls were in that segment, and
/// deliver recalled messages.
pub(crate) async fn save_after(
    timers: &Timers,
    sync: impl Future<Output = Result<(), StoreError>>,
) -> Result<(), StoreError> {
    let reached = timers.saves.candidate_at(timers.cursor.read_ms());
    sync.await?;
    if timers.totals.work() == 0 || timers.checkpoint.saved().read_ms >= reached.read_ms {
        return Ok(());
    }
    timers.saves.propose(reached);
    save(timers, false).await
}

pub(super) async fn load_counts(timers: &Timers) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let parse = |text: &[u8]| fastjson::from_slice::<TimerMetrics>(text).map_err(|e| e.to_string());
    match json_table::load(&shard.io, &path(shard, METRICS_FILE), parse).await {
        Ok(stored) => timers.counts.load(stored.unwrap_or_default()),
        Err(StoreError::Refused { path, what }) => {
            warn!(path = %path.display(), what, "ignoring invalid timer metrics file; counting starts from now");
        }
        Err(e) => return Err(e),
    }
    Ok(())
}

pub(super) async fn save_counts(timers: &Timers, metrics: &TimerMetrics) -> Result<(), StoreError> {
    let file = &timers.checkpoint.metrics_file;
    file.mark_changed();
    timers.checkpoint.saved_counts.take();
    file.save(&timers.control, METRICS_FILE, async { Ok(fastjson::to_vec(metrics)) }).await?;
    timers.checkpoint.saved_counts.replace(Some(metrics.clone()));
    Ok(())
}

/// At startup, restores the offset up to which retention has replaced timers with copies, by rereading the newest copy.
pub(super) async fn load_carried(timers: &Timers, log_end: PhyOffset) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let parse = |text: &[u8]| fastjson::from_slice::<carried::Saved>(text);
    let Some(saved) = table_file::load_if_readable(&shard.io, &shard.config(), CARRIED_FILE, parse).await? else {
        return Ok(());
    };
    timers.carried.restore(&saved, log_end);
    let entries = system_queue::step(shard, queue_of(shard)?.1, saved.newest_copy).await?.into_entries();
    if let Some(entry) = entries.first().filter(|entry| !entry.is_hole())
        && let Some(bytes) = shard.stored_record(entry.phy, entry.bytes).await?
        && let Ok(Found::Record(record)) = record::parse(&bytes, false)
    {
        timers.carried.observe(&record);
    }
    Ok(())
}

/// Saves the queue offset of the newest timer copied out of an expiring segment. Call before saving the timer queue's
/// progress: a restart reads only the records after that point, and would not see the copy.
async fn save_carried(timers: &Timers) -> Result<(), StoreError> {
    let file = &timers.checkpoint.carried_file;
    if timers.carried.take_changed() {
        file.mark_changed();
    }
    file.save(&timers.control, CARRIED_FILE, async { Ok(fastjson::to_vec(&timers.carried.saved())) }).await.map(drop)
}

/// The value of [`stops::Saved::check`].
fn identity(check: &TimerCheck) -> [i64; 4] {
    [check.read_ms, check.log_at, check.queue_offset, check.version.timestamp]
}

pub(super) async fn load_stops(timers: &Timers, check: &TimerCheck) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let parse = |text: &[u8]| fastjson::from_slice::<stops::Saved>(text);
    if let Some(saved) = table_file::load_if_readable(&shard.io, &shard.config(), STOPS_FILE, parse).await? {
        timers.stops.restore(saved, identity(check));
    }
    Ok(())
}

/// Saves how far delivery got within the partly delivered slots. Call at shutdown, after `check` is saved.
async fn save_stops(timers: &Timers, check: &TimerCheck) -> Result<(), StoreError> {
    let stops = timers.stops.to_save(present_stop(timers, check), check.read_ms);
    let file = &timers.checkpoint.stops_file;
    if !stops.is_empty() {
        file.mark_changed();
    }
    let text = async { Ok(fastjson::to_vec(&stops::Saved { check: identity(check), stops })) };
    file.save(&timers.control, STOPS_FILE, text).await.map(drop)
}

/// How far delivery has got. `None` if no loaded timer waits, or if a crash could still undo a delivery.
fn present_stop(timers: &Timers, check: &TimerCheck) -> Option<Stop> {
    if !timers.saves.are_copies_durable(timers.shard.marks.durable()) {
        return None;
    }
    let unfinished = timers.cursor.firing().map(|batch| batch.first);
    let next = unfinished.into_iter().chain(timers.near.borrow().next_in_order()).min()?;
    Some(Stop { queue_offset: check.queue_offset, slot_ms: timers.loaded_to(timers.shard.steady_ms()), next })
}
