//! Starts the timer service of a master: opens its files, finds where enqueuing resumes, and spawns the tasks.
use super::{CHECK_FILE, Timers, checkpoint, damage, files_of, fire, follow, is_in_use, load, path, queue_of};
use crate::control::table_file;
use crate::delivery::system_queue;
use std::collections::HashSet;
use tracing::{info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::timer::resume::{SavedOffsets, first_read_ms, resume_offset};
use uringmq_broker_rules::timer::slots::{Layout, MasterProgress};
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queue_info::{Wanted, bounds, facts_of};
use uringmq_broker_shard::{Io, Shard};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;
use uringmq_store::recovery::open::Opened;
use uringmq_store::timer::seal::Seal;
use uringmq_store::timer::timer_check::{self, TimerCheck};
use uringmq_store::timer::timer_log::{Unit, Window};
use uringmq_store::timer::{self as files, TimerFiles, TimerStore, floor_ms};

/// The layout of the timer files: the configured one, unless existing files use another. Call before the shards start.
pub(crate) async fn stored_files(io: &Io, config: &BrokerConfig, clean: bool) -> Result<TimerFiles, StoreError> {
    files::stored_layout(io, &files_of(config), &table_file::path(&config.store_root, CHECK_FILE), clean).await
}

/// After a truncation of the commit log, removes the truncated messages from the timer files too. Call before the
/// shards start.
pub(crate) async fn cut(io: &Io, files: &TimerFiles, opened: &Opened) -> Result<(), StoreError> {
    let queue = opened.queues.iter().find(|queue| queue.topic == names::WHEEL_TIMER_TOPIC && queue.queue == 0);
    let queue_end = queue.map_or(0, |queue| queue.bounds.max.0);
    files::cut(io, files, &table_file::path(&files.root, CHECK_FILE), opened.end, queue_end).await
}

/// Loads the timer files, reconciles them with the commit log, and starts the timer tasks, which run until shutdown
/// begins. `log_end` is where the commit log ended when the store was opened. Call on shard 0, after every shard has
/// loaded its queues. Does nothing if timers are not in use.
pub(crate) async fn start(timers: &'static Timers, log_end: PhyOffset) -> Result<(), StoreError> {
    let shard = &timers.shard;
    shard.assert_shard_zero();
    let config = shard.config();
    if !is_in_use(shard) {
        return Ok(());
    }
    damage::discard_if_damaged(timers).await?;
    let check = timer_check::read(&shard.io, &path(shard, CHECK_FILE)).await?;
    checkpoint::load_counts(timers).await?;
    let files = files_of(&config);
    let has_check = check.is_some();
    let check = check.unwrap_or_default();
    let seal = Seal::read(&shard.io, &path(shard, CHECK_FILE)).await?;
    let store = files::resume(shard.io.clone(), &files, &check, seal.as_ref(), log_end, shard.steady_ms()).await?;
    let read_ms = if has_check { store.read_ms } else { unsaved_read_ms(timers, &store).await? };
    let saved = SavedOffsets { own: check.queue_offset, master: check.master_queue_offset };
    let store = timers.open(store);
    let waiting = store.wheel.total();
    timers.cursor.start(read_ms);
    timers.resumed.start(saved, read_ms, store.walked);
    timers.checkpoint.start(TimerCheck { read_ms, ..check });
    timers.search.resume_at(store.wheel.first().unwrap_or(store.log.end()));
    let queue_end = resume_queue(timers, saved).await?;
    timers.carried.start(store.last.map(|(_, unit)| unit.phy));
    checkpoint::load_carried(timers, log_end).await?;
    checkpoint::load_stops(timers, &check).await?;
    let progress = MasterProgress { enqueued_to: check.master_queue_offset, done_ms: check.read_ms };
    timers.sampler.start(progress, timers.delivered.next_list(), Layout::of(&shard.config()));
    timers.unsettled.start(store.log.end(), queue_end);
    timers.carried.prove_replaced_before(PhyOffset(timers.unsettled.current().replaced_to));
    // A damaged timer log does not fail the start. It pauses deliveries until a restart replaces it.
    if let Err(error) = look_back(timers).await
        && !timers.is_damaged()
    {
        return Err(error);
    }
    let walked = timers.resumed.walked();
    info!(
        from = timers.cursor.enqueued_to(),
        read_ms,
        waiting,
        walked,
        known = timers.resumed.enqueued_count(),
        "timer state loaded"
    );
    let (_, key) = queue_of(shard)?;
    shard.run_on_all(move |s| async move { s.dispatch.watch(key) }).await;
    spawn_local(follow::run(timers)).detach();
    spawn_local(load::run(timers)).detach();
    spawn_local(fire::run(timers)).detach();
    spawn_local(checkpoint::save_periodically(timers)).detach();
    Ok(())
}

/// The slot at which delivery begins if there is no `timercheck`. `store.read_ms` is then the oldest that the wheel has.
async fn unsaved_read_ms(timers: &Timers, store: &TimerStore<Io>) -> Result<i64, StoreError> {
    let shard = &timers.shard;
    let wanted = Wanted { first: true, ..Wanted::default() };
    let queue = facts_of(shard, [queue_of(shard)?.1].into(), None, wanted).await?.pop();
    let first_stored_ms = queue.and_then(|(_, facts)| facts.first_ms).map(|ms| shard.clock.steady_of_reading(ms));
    let first_slot_ms = store.wheel.next_from(0).map(|(slot_ms, _)| slot_ms);
    let read_ms = first_read_ms(first_slot_ms, first_stored_ms, store.read_ms..=shard.steady_ms());
    Ok(floor_ms(read_ms, store.wheel.precision_ms()))
}

/// Sets the timer queue offset at which enqueuing resumes. Returns the end of the queue.
async fn resume_queue(timers: &Timers, saved: SavedOffsets) -> Result<u64, StoreError> {
    let shard = &timers.shard;
    let after_last = match &timers.store().last {
        Some((_, unit)) => offset_after(shard, unit).await,
        None => None,
    };
    let wanted = resume_offset(saved, after_last);
    let (owner, key) = queue_of(shard)?;
    let (min, max) = shard.run_on(owner, move |owner| async move { bounds(&owner, key) }).await.ok_or_else(stopping)?;
    let offset = wanted.clamp(min, max);
    if offset != wanted {
        warn!(noted = wanted, used = offset, min, max, "timer queue offset was out of range; corrected");
    }
    timers.cursor.resume_at(offset, max);
    Ok(max)
}

/// The timer queue offset after the message of this unit, if its record can be read.
async fn offset_after(shard: &Shard, unit: &Unit) -> Option<u64> {
    let mut bytes = Vec::new();
    shard.read_record(unit.phy, unit.bytes, &mut bytes).await.ok()?;
    match record::parse(&bytes, false) {
        Ok(Found::Record(record)) if record.topic == names::WHEEL_TIMER_TOPIC => {
            u64::try_from(record.queue_offset).ok().map(|offset| offset + 1)
        }
        _ => None,
    }
}

/// Scans the timer log backward for the messages at or after the resume offset. They are already on the wheel, and must
/// not be enqueued twice.
async fn look_back(timers: &Timers) -> Result<(), StoreError> {
    let log = &timers.store().log;
    let mut known = HashSet::new();
    let ahead = system_queue::step(&timers.shard, queue_of(&timers.shard)?.1, timers.cursor.enqueued_to())
        .await?
        .into_entries();
    if let Some(first) = ahead.first().map(|entry| entry.phy) {
        let mut window = Window::default();
        let mut next = timers.store().last;
        while let Some((at, unit)) = next.filter(|(_, unit)| unit.phy >= first) {
            known.insert(unit.phy);
            next = match log.before(at) {
                Some(before) => log.unit(before, &mut window).await?.map(|unit| (before, unit)),
                None => None,
            };
        }
    }
    timers.resumed.found_enqueued(known);
    Ok(())
}
