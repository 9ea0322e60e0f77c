//! Opens and recovers the timer's files (log, wheel and checkpoint) at startup. Used by the timer service on shard 0.
//!
//! The log has a *unit* for each timer message, and the wheel a *slot* for each step of time, which points to that
//! time's last unit. A *seal* describes both as of the checkpoint, so that damage is noticed (`timer/seal.rs`).
//!
//! The step is the wheel's *precision*, and a slot's *key* is its time divided by that. `at` is a unit's position in
//! the timer log. The checkpoint, `check`, says that this log is synced up to `log_at`, and that the slots before
//! `read_ms` are processed. The wheel can be rebuilt from the timer log, so removing its file is how a rebuild is
//! ordered.
pub mod seal;
pub mod timer_check;
pub mod timer_log;
pub mod timer_wheel;

use crate::io::Io;
use crate::timer::seal::Seal;
use crate::timer::timer_check::TimerCheck;
use crate::timer::timer_log::{TimerLog, UNIT_BYTES, Unit};
use crate::timer::timer_wheel::{Pages, SLOTS_TOTAL, Wheel, each_slot};
use crate::{StoreError, file_failed};
use std::path::{Path, PathBuf};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

/// Safety margin, in slots. After a long downtime, timer processing resumes at most the wheel's span minus this margin
/// in the past.
const MARGIN_SLOTS: i64 = 60;

/// The location and layout of the timer's files.
#[derive(Clone, Debug)]
pub struct TimerFiles {
    /// `storePathRootDir`.
    pub root: PathBuf,
    /// `mappedFileSizeTimerLog`.
    pub log_file_bytes: u64,
    /// `timerPrecisionMs`.
    pub precision_ms: i64,
}

pub struct TimerStore<I: Io> {
    pub log: TimerLog<I>,
    pub wheel: Wheel<I>,
    /// The position and contents of the newest timer log unit.
    pub last: Option<(u64, Unit)>,
    /// The time, in ms, before which all wheel slots have been processed.
    pub read_ms: i64,
    /// Number of timer log units scanned during recovery, normally only those after the timer checkpoint.
    pub walked: u64,
}

/// Rounds a time down to a multiple of `precision_ms`.
pub fn floor_ms(ms: i64, precision_ms: i64) -> i64 {
    ms - ms.rem_euclid(precision_ms)
}

/// Opens the timer log and wheel, and makes them consistent with each other and with the commit log, which ends at
/// `log_end`. The wheel's own clock shows `now_ms`. Keeps every unprocessed slot, however long the downtime. If `seal`
/// covers `check`, reads only the parts of the wheel that are in use.
pub async fn resume<I: Io>(
    io: I,
    files: &TimerFiles,
    check: &TimerCheck,
    seal: Option<&Seal>,
    log_end: PhyOffset,
    now_ms: i64,
) -> Result<TimerStore<I>, StoreError> {
    let from_ms = if check.read_ms > 0 { now_ms.min(check.read_ms) } else { now_ms };
    open_at(io, files, check, seal.filter(|seal| seal.covers(check)), log_end, from_ms).await
}

async fn open_at<I: Io>(
    io: I,
    files: &TimerFiles,
    check: &TimerCheck,
    seal: Option<&Seal>,
    log_end: PhyOffset,
    now_ms: i64,
) -> Result<TimerStore<I>, StoreError> {
    let now_ms = floor_ms(now_ms, files.precision_ms);
    let oldest_ms = now_ms - (SLOTS_TOTAL - MARGIN_SLOTS) * files.precision_ms;
    // `read_ms` is the time up to which wheel slots were processed. If it is in the future, the clock was set back:
    // clamp it, or timers due before it would never fire. Allow one slot ahead, because a clean shutdown saves the end
    // of the current slot.
    let read_ms = floor_ms(check.read_ms, files.precision_ms).clamp(oldest_ms, now_ms + files.precision_ms);
    let log = TimerLog::open(io.clone(), store_files::TIMER_LOG.path(&files.root), files.log_file_bytes).await?;
    let pages = seal.map_or(Pages::ALL, |seal| seal.pages_from(read_ms, files.precision_ms));
    let wheel =
        Wheel::open(io, store_files::TIMER_WHEEL.path(&files.root), files.precision_ms, read_ms, &pages).await?;
    // A negative position can only be damage, and proves nothing to be synced.
    let flushed = u64::try_from(check.log_at).unwrap_or(0);
    let lost = |unit: &Unit| is_lost(unit, log_end);
    // Timer log units before the checkpoint are already in the saved wheel, and need no scan unless their messages were
    // lost. They are in commit log order, so checking the last one is enough.
    let covered =
        if wheel.is_missing() { None } else { log.found_before(flushed).await?.filter(|(_, unit)| !lost(unit)) };
    let (mut last, mut walked) = (covered, 0);
    // Gets each scanned unit. The timer log ends before the first one that it rejects.
    let mut keep = |at: u64, unit: &Unit| {
        walked += 1;
        if lost(unit) {
            return false;
        }
        last = Some((at, *unit));
        add_to_wheel(&wheel, at, unit, read_ms);
        true
    };
    match (covered, wheel.is_missing()) {
        (Some(_), _) => log.recover_from(flushed, &mut keep).await?,
        (None, true) => log.recover(log.first(), &mut keep).await?,
        // No valid unit ends at the checkpoint's position, so begin a file earlier.
        (None, false) => log.recover(flushed.saturating_sub(log.file_bytes()), &mut keep).await?,
    }
    // A slot that points past the end of the timer log is dropped, and built again from the units that remain.
    if let Some(first) = wheel.drop_beyond(log.end()) {
        log.recover(first, &mut keep).await?;
    }
    // A rebuilt wheel needs the slot of the last unit even if it is processed, for `has_precision`.
    if wheel.is_missing()
        && let Some((at, unit)) = last
        && unit.slot_ms() < read_ms
        && unit.slot_ms() % files.precision_ms == 0
    {
        wheel.add_processed(unit.slot_ms(), at);
    }
    Ok(TimerStore { log, wheel, last, read_ms, walked })
}

/// A timer log unit is invalid if its message was lost from the end of the commit log, since a new message will reuse
/// that offset.
fn is_lost(unit: &Unit, log_end: PhyOffset) -> bool {
    unit.phy.0.saturating_add(unit.bytes.into()) > log_end.0
}

/// Whether the wheel has the checkpoint's last unit, or else the first unit, where the precision of `files` puts it.
/// That proves the precision without a search of the whole wheel.
async fn has_precision<I: Io>(io: &I, files: &TimerFiles, check: &TimerCheck) -> Result<bool, StoreError> {
    let log = TimerLog::open(io.clone(), store_files::TIMER_LOG.path(&files.root), files.log_file_bytes).await?;
    let end = (check.log_at as u64).max(UNIT_BYTES as u64);
    let Some((at, unit)) = log.found_before(end).await? else { return Ok(false) };
    let wanted = unit.slot_ms() / files.precision_ms;
    let mut pages = Pages::NONE;
    pages.add(wanted..wanted + 1);
    let mut is_found = false;
    each_slot(io, &store_files::TIMER_WHEEL.path(&files.root), &pages, |key, slot| {
        is_found |= key == wanted && slot.last >= at
    })
    .await?;
    Ok(is_found)
}

/// Returns the layout to open the files with, so that a changed setting cannot hide existing timers. An existing timer
/// log keeps its file size. The wheel keeps its precision unless the last shutdown was `clean` and no timer is pending;
/// it is then deleted, to be recreated with the new precision.
pub async fn stored_layout<I: Io>(
    io: &I,
    wanted: &TimerFiles,
    check_path: &Path,
    clean: bool,
) -> Result<TimerFiles, StoreError> {
    let mut files = wanted.clone();
    files.log_file_bytes = stored_log_file_bytes(io, wanted, check_path).await?;
    let wheel = store_files::TIMER_WHEEL.path(&files.root);
    if io.metadata(&wheel).await.is_ok_and(|found| ![0, timer_wheel::FILE_BYTES].contains(&found.bytes)) {
        tracing::warn!("{} has the wrong size; rebuilding it from the timer log", wheel.display());
        remove_wheel(io, &files).await?;
    }
    // Usually the precision is unchanged, which one slot can prove. If that fails for any reason, search the wheel.
    if let Ok(check) = timer_check::read(io, check_path).await.map(Option::unwrap_or_default)
        && matches!(has_precision(io, &files, &check).await, Ok(true))
    {
        // A kill came before the first checkpoint with a unit. Rebuilding the wheel costs less than searching it.
        if check.log_at == 0 {
            remove_wheel(io, &files).await?;
        }
        return Ok(files);
    }
    let Some(StoredWheel { precision_ms: stored_ms, last_key }) = search_wheel(io, &files).await? else {
        return Ok(files);
    };
    if stored_ms == files.precision_ms {
        return Ok(files);
    }
    let read_ms = timer_check::read(io, check_path).await?.unwrap_or_default().read_ms;
    let are_all_slots_processed = last_key.saturating_mul(stored_ms) < floor_ms(read_ms, files.precision_ms);
    if clean && are_all_slots_processed {
        tracing::info!("timerPrecisionMs changes from {stored_ms} to {}", files.precision_ms);
        io.remove(&wheel).await.map_err(|e| file_failed("remove", &wheel, e))?;
        io.sync_dir(&files.root).await.map_err(|e| file_failed("sync", &files.root, e))?;
    } else {
        tracing::warn!(
            "timerPrecisionMs stays {stored_ms} until a clean stop with no timer pending in {}",
            wheel.display()
        );
        files.precision_ms = stored_ms;
    }
    Ok(files)
}

/// Returns the size of the timer log's existing files, or the wanted size if it has none that is not empty.
async fn stored_log_file_bytes<I: Io>(io: &I, wanted: &TimerFiles, check_path: &Path) -> Result<u64, StoreError> {
    let dir = store_files::TIMER_LOG.path(&wanted.root);
    // A file may have been truncated, so its size counts only without a seal.
    let sealed_bytes = Seal::read(io, check_path).await?.map(|seal| seal.log_file_bytes).filter(|bytes| *bytes > 0);
    // Ignore errors here; `TimerLog::open` reports them.
    let names = io.list(&dir).await.unwrap_or_default();
    if let Some(first) = names.iter().find(|name| crate::commit_log::segment::parse_name(name).is_some())
        && let Ok(found) = io.metadata(&dir.join(first)).await
        && let bytes = sealed_bytes.unwrap_or(found.bytes)
        && ![0, wanted.log_file_bytes].contains(&bytes)
    {
        tracing::warn!("mappedFileSizeTimerLog is ignored: the files in {} have {bytes} bytes", dir.display());
        return Ok(bytes);
    }
    Ok(wanted.log_file_bytes)
}

/// What a search of the whole wheel file has found.
struct StoredWheel {
    precision_ms: i64,
    /// The key of the latest slot.
    last_key: i64,
}

/// Finds the precision with which the wheel was written. No file records it, but a slot has its key, and each of its
/// units has its time. Returns `None` if the wheel is empty, or if its newest unit is missing or does not fit its slot.
async fn search_wheel<I: Io>(io: &I, files: &TimerFiles) -> Result<Option<StoredWheel>, StoreError> {
    // The position of the newest unit that a slot points to, and the key of that slot.
    let mut newest = None;
    let mut last_key = 0;
    let has_file = each_slot(io, &store_files::TIMER_WHEEL.path(&files.root), &Pages::ALL, |key, slot| {
        newest = newest.max(Some((slot.last, key)));
        last_key = last_key.max(key);
    })
    .await?;
    if has_file {
        tracing::info!("searched the whole timer wheel for its precision");
    }
    let Some((at, key)) = newest else { return Ok(None) };
    let log = TimerLog::open(io.clone(), store_files::TIMER_LOG.path(&files.root), files.log_file_bytes).await?;
    let found = log.found_before(at + UNIT_BYTES as u64).await?.filter(|(found_at, _)| *found_at == at);
    let slot_ms = found.map(|(_, unit)| unit.slot_ms()).filter(|ms| *ms > 0 && ms % key == 0);
    Ok(slot_ms.map(|slot_ms| StoredWheel { precision_ms: slot_ms / key, last_key }))
}

/// Compares the files with the `seal` that covers `check`, and returns false if the timer log is damaged. A wheel that
/// differs is removed, to be rebuilt from the timer log.
pub async fn verify<I: Io>(io: &I, files: &TimerFiles, check: &TimerCheck, seal: &Seal) -> Result<bool, StoreError> {
    let log = TimerLog::open(io.clone(), store_files::TIMER_LOG.path(&files.root), files.log_file_bytes).await?;
    if !seal.fits_wheel(io, &store_files::TIMER_WHEEL.path(&files.root), &log, files.precision_ms).await? {
        tracing::info!("the timer wheel differs from its checkpoint; rebuilding it from the timer log");
        remove_wheel(io, files).await?;
    }
    seal.fits_log(&log, check).await
}

/// Durably removes the timers of truncated messages, so that none points to a new record at the same offset. The commit
/// log now ends at `log_end`, and the timer topic's queue at `queue_end`. The wheel is rebuilt from the timer log. Does
/// nothing if no truncated message has reached these files.
pub async fn cut<I: Io>(
    io: &I,
    files: &TimerFiles,
    check_path: &Path,
    log_end: PhyOffset,
    queue_end: u64,
) -> Result<(), StoreError> {
    let Some(check) = timer_check::read(io, check_path).await? else { return remove_wheel(io, files).await };
    let queue_end = i64::try_from(queue_end).unwrap_or(i64::MAX);
    if check.queue_offset.max(check.master_queue_offset) <= queue_end
        && keeps_all_units(io, files, &check, log_end).await?
    {
        return Ok(());
    }
    remove_wheel(io, files).await?;
    // Opening the files without a wheel scans the whole timer log, and ends it before the first lost message.
    let whole = TimerCheck { log_at: 0, ..check };
    let store = open_at(io.clone(), files, &whole, None, log_end, check.read_ms.max(0)).await?;
    store.log.sync().await?;
    store.wheel.flush().await?;
    let next = TimerCheck {
        log_at: store.log.end() as i64,
        queue_offset: check.queue_offset.min(queue_end),
        master_queue_offset: check.master_queue_offset.min(queue_end),
        ..check
    };
    timer_check::write(io, check_path, &next).await
}

/// Whether the timer log is known to have no unit beyond `log_end`. Reads it from the checkpoint on.
async fn keeps_all_units<I: Io>(
    io: &I,
    files: &TimerFiles,
    check: &TimerCheck,
    log_end: PhyOffset,
) -> Result<bool, StoreError> {
    let log = TimerLog::open(io.clone(), store_files::TIMER_LOG.path(&files.root), files.log_file_bytes).await?;
    let Some((_, mut last)) = log.found_before(check.log_at as u64).await? else { return Ok(false) };
    let keep = |_, unit: &Unit| {
        last = *unit;
        true
    };
    log.recover_from(check.log_at as u64, keep).await?;
    Ok(!is_lost(&last, log_end))
}

async fn remove_wheel<I: Io>(io: &I, files: &TimerFiles) -> Result<(), StoreError> {
    let wheel = store_files::TIMER_WHEEL.path(&files.root);
    match io.remove(&wheel).await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|e| file_failed("remove", &wheel, e)),
    }
}

/// Durably removes the wheel and the timer log, for a broker that will enqueue its timers again.
pub async fn discard<I: Io>(io: &I, files: &TimerFiles) -> Result<(), StoreError> {
    remove_wheel(io, files).await?;
    let dir = store_files::TIMER_LOG.path(&files.root);
    let removed = async {
        for name in io.list(&dir).await? {
            io.remove(&dir.join(name)).await?;
        }
        io.sync_dir(&dir).await?;
        io.sync_dir(&files.root).await
    };
    match removed.await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|e| file_failed("empty", &dir, e)),
    }
}

fn add_to_wheel<I: Io>(wheel: &Wheel<I>, at: u64, unit: &Unit, read_ms: i64) {
    if unit.slot_ms() >= read_ms {
        // A slot counts its messages, and a unit that deletes a timer cancels one.
        wheel.add(unit.slot_ms(), at, if unit.deletes() { -1 } else { 1 });
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};
    use crate::timer::timer_log::PLAIN;
    use crate::timer::timer_log::Window;

    const NOW: i64 = 1_800_000_000_500;
    const CHECK: &str = "/s/timercheck";
    const EVERYTHING: PhyOffset = PhyOffset(u64::MAX);

    fn files() -> TimerFiles {
        TimerFiles { root: "/s".into(), log_file_bytes: 20 * 52 + 16, precision_ms: 1000 }
    }
    fn disk(seed: u64) -> SimIo {
        let io = SimIo::new(seed, Faults::none());
        io.plant_dir(Path::new("/s"));
        io.set_now_ms(NOW);
        io
    }
    fn start(io: &SimIo, check: TimerCheck, log_end: PhyOffset) -> TimerStore<SimIo> {
        block_on(open_at(io.clone(), &files(), &check, None, log_end, io.now_ms())).unwrap()
    }
    /// Adds a timer for message `n`, due in `in_s` seconds.
    fn add(store: &TimerStore<SimIo>, n: u64, in_s: i64) {
        let write_ms = floor_ms(NOW, 1000);
        let prev = store.wheel.get(write_ms + in_s * 1000).map(|slot| slot.last);
        let delay_ms = in_s as i32 * 1000;
        let unit = Unit { prev, magic: PLAIN, write_ms, delay_ms, phy: PhyOffset(n * 100), bytes: 100, topic_hash: 0 };
        let at = store.log.append(&unit);
        block_on(store.log.write()).unwrap();
        store.wheel.add(unit.slot_ms(), at, 1);
    }
    /// Returns the pending timers: each slot's delay in seconds and its message numbers, newest first.
    fn pending(store: &TimerStore<SimIo>) -> Vec<(i64, Vec<u64>)> {
        let (mut all, mut from) = (Vec::new(), 0);
        while let Some((time, slot)) = store.wheel.next_from(from) {
            let mut chain = Vec::new();
            let mut at = Some(slot.last);
            let mut window = Window::default();
            while let Some(place) = at {
                let unit = block_on(store.log.unit(place, &mut window)).unwrap().expect("a whole chain");
                assert_eq!(unit.slot_ms(), time);
                chain.push(unit.phy.0 / 100);
                at = unit.prev;
            }
            assert_eq!(slot.num as usize, chain.len());
            all.push(((time - floor_ms(NOW, 1000)) / 1000, chain));
            from = time + 1000;
        }
        all
    }

    #[test]
    fn timers_missing_from_the_wheel_file_are_recovered_from_the_timer_log() {
        let io = disk(1);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        assert_eq!((store.last, store.wheel.is_empty()), (None, true));
        for n in 0..100 {
            add(&store, n, n as i64 % 7);
            if n == 40 {
                block_on(store.wheel.flush()).unwrap();
            }
        }
        let want = pending(&store);
        assert_eq!(want.iter().map(|(_, chain)| chain.len()).sum::<usize>(), 100);
        let later = io.after_kill();
        let again = start(&later, TimerCheck::default(), EVERYTHING);
        assert_eq!(pending(&again), want);
        assert_eq!(again.last.map(|(_, unit)| unit.phy.0), Some(9900));
        // With a flushed wheel, recovery from the checkpoint's `log_at` finds all timers.
        let check = TimerCheck { log_at: again.log.end() as i64, ..TimerCheck::default() };
        block_on(again.wheel.flush()).unwrap();
        assert_eq!(pending(&start(&later.after_kill(), check, EVERYTHING)), want);
    }

    #[test]
    fn timers_of_lost_messages_are_removed_from_the_wheel() {
        let io = disk(2);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        (0..30).for_each(|n| add(&store, n, n as i64 % 3));
        block_on(store.wheel.flush()).unwrap();
        // The commit log ends in the middle of message 24.
        let later = io.after_kill();
        let again = start(&later, TimerCheck::default(), PhyOffset(2450));
        let all: Vec<u64> = pending(&again).into_iter().flat_map(|(_, chain)| chain).collect();
        assert_eq!((all.len(), all.iter().max()), (24, Some(&23)));
        add(&again, 24, 1);
        assert_eq!(pending(&start(&later.after_kill(), TimerCheck::default(), EVERYTHING)), pending(&again));
    }

    #[test]
    fn after_a_failed_sync_all_later_syncs_fail() {
        let io = disk(3);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        add(&store, 0, 1);
        io.set_faults(Faults { sync_error_at: Some(io.counts().syncs), ..Faults::none() });
        assert!(block_on(store.log.sync()).is_err());
        assert!(block_on(store.log.sync()).unwrap_err().to_string().contains("an earlier sync failed"));
    }

    /// Startup scans only the units after the timer checkpoint, however many timers are pending, and loses none.
    #[test]
    fn startup_scans_only_the_units_after_the_checkpoint() {
        let io = disk(4);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        (0..500).for_each(|n| add(&store, n, n as i64 % 11));
        block_on(store.log.sync()).unwrap();
        block_on(store.wheel.flush()).unwrap();
        let check = TimerCheck { log_at: store.log.end() as i64, ..TimerCheck::default() };
        let again = start(&io.after_kill(), check, EVERYTHING);
        assert_eq!((again.walked, pending(&again), again.log.end()), (0, pending(&store), store.log.end()));
        assert_eq!(again.last.map(|(_, unit)| unit.phy.0), Some(49_900));
        (500..507).for_each(|n| add(&store, n, n as i64 % 11));
        let again = start(&io.after_kill(), check, EVERYTHING);
        assert_eq!((again.walked, pending(&again)), (7, pending(&store)));
        assert_eq!(again.last.map(|(_, unit)| unit.phy.0), Some(50_600));
        // If the commit log also lost the records of checkpointed units, those units are scanned too.
        let cut = start(&io.after_kill(), check, PhyOffset(49_850));
        assert_eq!(cut.last.map(|(_, unit)| unit.phy.0), Some(49_700));
        assert!(pending(&cut).iter().all(|(_, chain)| chain.iter().all(|n| *n <= 497)));
        // Without the wheel file, the whole timer log is scanned.
        let bare = io.after_kill();
        block_on(bare.remove(Path::new("/s/timerwheel"))).unwrap();
        let again = start(&bare, check, EVERYTHING);
        assert_eq!((again.walked, pending(&again)), (507, pending(&store)));
        // A checkpoint position that is not on a unit boundary is not trusted.
        let odd = TimerCheck { log_at: check.log_at - 7, ..check };
        assert_eq!(pending(&start(&io.after_kill(), odd, EVERYTHING)), pending(&store));
    }

    /// Saves the files as the timer service does, with the slots before `done_s` seconds processed but not yet durably.
    fn save_sealed(io: &SimIo, store: &TimerStore<SimIo>, done_s: i64) -> TimerCheck {
        let check =
            TimerCheck { read_ms: floor_ms(NOW, 1000), log_at: store.log.end() as i64, ..TimerCheck::default() };
        let seal = Seal::of(&store.log, &store.wheel, check.read_ms + done_s * 1000);
        block_on(store.wheel.flush()).unwrap();
        block_on(Seal::write(io, Path::new(CHECK), &check, Some(seal))).unwrap();
        check
    }
    fn start_sealed(io: &SimIo, check: TimerCheck) -> TimerStore<SimIo> {
        let seal = block_on(Seal::read(io, Path::new(CHECK))).unwrap();
        block_on(resume(io.after_kill(), &files(), &check, seal.as_ref(), EVERYTHING, NOW)).unwrap()
    }

    #[test]
    fn a_start_by_the_sealed_pages_finds_every_slot() {
        let io = disk(5);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        let delays_s = [1000, 3000, 5000, 170_000, 600_000];
        (0..4).for_each(|n| add(&store, n, delays_s[n as usize]));
        for processed_s in [1000, 5000] {
            store.wheel.remove(NOW + processed_s * 1000);
        }
        let check = save_sealed(&io, &store, 3000);
        add(&store, 4, delays_s[4]);
        block_on(store.wheel.flush()).unwrap();
        assert_eq!(Vec::from_iter(pending(&start_sealed(&io, check)).iter().map(|(delay_s, _)| *delay_s)), delays_s);
    }

    #[test]
    fn a_wheel_without_a_checkpoint_is_rebuilt_only_with_its_own_precision() {
        for (precision_ms, is_rebuilt) in [(1000, true), (100, false)] {
            let io = disk(7);
            let store = start(&io, TimerCheck::default(), EVERYTHING);
            add(&store, 0, 50);
            block_on(store.wheel.flush()).unwrap();
            let (io, wanted) = (io.after_kill(), TimerFiles { precision_ms, ..files() });
            assert_eq!(block_on(stored_layout(&io, &wanted, Path::new(CHECK), false)).unwrap().precision_ms, 1000);
            let again = start(&io, TimerCheck::default(), EVERYTHING);
            assert_eq!((again.wheel.is_missing(), pending(&again)), (is_rebuilt, vec![(50, vec![0])]));
        }
    }

    #[test]
    fn a_kill_during_the_first_flush_causes_no_search_of_the_wheel() {
        for operation in 0..100 {
            let io = disk(8);
            let store = start(&io, TimerCheck::default(), EVERYTHING);
            // The first unit is in the slot that is written last.
            (0..3).for_each(|n| add(&store, n, 50 - 10 * n as i64));
            io.set_faults(Faults::crash_at(io.operations() + operation));
            let is_flushed = block_on(store.wheel.flush()).is_ok();
            let io = io.after_kill();
            block_on(stored_layout(&io, &files(), Path::new(CHECK), false)).unwrap();
            assert!(io.counts().reads < 10, "{} reads after operation {operation}", io.counts().reads);
            let again = start(&io, TimerCheck::default(), EVERYTHING);
            assert_eq!(pending(&again), [(30, vec![2]), (40, vec![1]), (50, vec![0])]);
            if is_flushed {
                return assert!(operation > 3);
            }
        }
        panic!("the flush never finished");
    }

    #[test]
    fn pages_of_an_earlier_seal_are_ignored() {
        let io = disk(6);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        save_sealed(&io, &store, 0);
        let earlier = io.contents(Path::new(CHECK)).unwrap();
        add(&store, 0, 100_000);
        let check = save_sealed(&io, &store, 0);
        // A broker that does not know the pages writes only the first 120 bytes.
        io.plant(Path::new(CHECK), &[&io.contents(Path::new(CHECK)).unwrap()[..120], &earlier[120..]].concat());
        assert_eq!(pending(&start_sealed(&io, check)), [(100_000, vec![0])]);
    }

    #[test]
    fn truncation_rebuilds_the_wheel_only_if_it_removes_a_timer() {
        let io = disk(7);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        (0..500).for_each(|n| add(&store, n, 5));
        save_sealed(&io, &store, 0);
        add(&store, 500, 5);
        let reads_of_cut = |log_end| {
            let before = io.counts().reads;
            block_on(cut(&io, &files(), Path::new(CHECK), PhyOffset(log_end), 500)).unwrap();
            io.counts().reads - before
        };
        assert!(reads_of_cut(50_100) < 5);
        assert!(reads_of_cut(50_000) > 25);
    }

    #[test]
    fn processed_slots_are_not_loaded_again() {
        let io = disk(3);
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        (0..10).for_each(|n| add(&store, n, n as i64));
        block_on(store.wheel.flush()).unwrap();
        let read = |read_ms| TimerCheck { read_ms, ..TimerCheck::default() };
        let later = io.after_kill();
        later.set_now_ms(NOW + 5000);
        let left = pending(&start(&later, read(floor_ms(NOW, 1000) + 4000), EVERYTHING));
        assert_eq!(left.iter().map(|(slot, _)| *slot).collect::<Vec<_>>(), [4, 5, 6, 7, 8, 9]);
        for (saved, want) in [(0, NOW - 604_740_500), (NOW + 1_000_000, NOW + 500), (i64::MAX, NOW + 500)] {
            assert_eq!(start(&io.after_kill(), read(saved), EVERYTHING).read_ms, want, "{saved}");
        }
    }

    /// After a power failure at any operation, the wheel's chains are intact and cover every unit left in the timer
    /// log.
    #[test]
    fn a_crash_anywhere_leaves_whole_chains() {
        let work = |io: &SimIo| -> Result<u64, StoreError> {
            let store = block_on(open_at(io.clone(), &files(), &TimerCheck::default(), None, EVERYTHING, io.now_ms()))?;
            let mut synced = 0;
            for n in 0..50u64 {
                let slot_ms = floor_ms(NOW, 1000) + (n as i64 % 4) * 1000;
                let prev = store.wheel.get(slot_ms).map(|slot| slot.last);
                let write_ms = floor_ms(NOW, 1000);
                let delay_ms = (slot_ms - write_ms) as i32;
                let phy = PhyOffset(n * 100);
                let bytes = 100;
                let at = store.log.append(&Unit { prev, magic: PLAIN, write_ms, delay_ms, phy, bytes, topic_hash: 0 });
                let written = block_on(store.log.write());
                store.wheel.add(slot_ms, at, 1);
                written.and_then(|()| if n % 9 == 8 { block_on(store.log.sync()) } else { Ok(()) })?;
                if n % 9 == 8 {
                    block_on(store.wheel.flush())?;
                    synced = n + 1;
                }
            }
            Ok(synced)
        };
        for seed in 0..6 {
            let fault_free = disk(seed);
            work(&fault_free).unwrap();
            for crash_at in 0..fault_free.operations() {
                let io = disk(seed);
                io.set_faults(Faults::crash_at(crash_at));
                assert!(work(&io).is_err());
                let after = io.after_crash();
                let found = start(&after, TimerCheck::default(), EVERYTHING);
                let all: usize = pending(&found).iter().map(|(_, chain)| chain.len()).sum();
                assert_eq!(all as u64, found.last.map_or(0, |(_, unit)| unit.phy.0 / 100 + 1), "{seed} {crash_at}");
            }
        }
    }

    #[test]
    fn truncation_removes_the_timers_of_truncated_messages() {
        let io = disk(9);
        let path = Path::new("/s/timercheck");
        // Truncation also succeeds on a store that never ran timers.
        block_on(cut(&io, &files(), path, PhyOffset(0), 0)).unwrap();
        let store = start(&io, TimerCheck::default(), EVERYTHING);
        (0..60).for_each(|n| add(&store, n, 5 + n as i64 % 7));
        let want = pending(&store);
        let kept_to = store.log.end() as i64;
        (60..90).for_each(|n| add(&store, n, 5 + n as i64 % 9));
        block_on(store.wheel.flush()).unwrap();
        let queue_offset = 90;
        let log_at = store.log.end() as i64;
        let check = TimerCheck { log_at, queue_offset, master_queue_offset: queue_offset, ..TimerCheck::default() };
        block_on(timer_check::write(&io, path, &check)).unwrap();
        for _ in 0..2 {
            block_on(cut(&io, &files(), path, PhyOffset(6000), 60)).unwrap();
        }
        let check = block_on(timer_check::read(&io, path)).unwrap().unwrap();
        assert_eq!((check.queue_offset, check.master_queue_offset, check.log_at), (60, 60, kept_to));
        // The removed timers stay gone even after new records reuse their commit log offsets.
        let store = start(&io.after_crash(), check, EVERYTHING);
        assert_eq!(pending(&store), want);
        assert_eq!(store.last.map(|(_, unit)| unit.phy.0), Some(5900));
    }
}
