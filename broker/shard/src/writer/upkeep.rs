//! Background tasks on the writer's core: preparing and warming the next segment, the periodic sync for `ASYNC_FLUSH`,
//! and retention.
mod disks;
mod shortage;

use crate::Shard;
use crate::base::store_settings::StoreSettings;
use crate::writer::removal::remove_oldest;
use chrono::{Local, TimeZone, Timelike};
use disks::Disks;
use futures_lite::future;
use shortage::Shortage;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{error, info, warn};
use uringmq_broker_rules::config::CleanForcibly;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::{sleep, timeout};
use uringmq_store::StoreError;
use uringmq_store::commit_log::retention::{self, Policy, Situation};
use uringmq_store::io::Space;

/// How soon a failed segment preparation (for example, on a full disk) is retried, unless the log grows first.
const RETRY_MS: u64 = 1000;
/// After this long without appends, the log counts as idle, and the disk is free for warming (zeroing) the space ahead
/// of the tail.
const IDLE_AFTER: Duration = Duration::from_millis(100);
/// Caps the pause between two steps of segment warming. Each pause is as long as the previous step took, which leaves
/// half of the disk's time for appends.
const WARM_PAUSE_MAX: Duration = Duration::from_millis(10);

/// Once producers are refused, the rest of the disk is a reserve for consuming. Its last part is left to the tables,
/// the consume queues and the checkpoint.
const UNUSED_PERCENT: u64 = 2;
const UNUSED_BYTES_MAX: u64 = 1 << 30;

/// Spaces out syncs, so that their fixed cost takes only a small share of the disk's time.
struct Spacing {
    shortest: Duration,
    syncs: u64,
}

impl Spacing {
    /// The minimum interval between the starts of two syncs, as a multiple of the shortest sync so far.
    const TIMES: u32 = 4;
    /// One in this many syncs follows the previous one without a pause, so that it has little to flush and measures the
    /// fixed cost. Otherwise a broker that is busy from startup, such as a slave catching up, would see only long
    /// syncs, and each long pause would make the next sync long too.
    const PROBE_EVERY: u64 = 16;

    /// `interval` is the upper bound on the spacing between syncs.
    fn new(interval: Duration) -> Self {
        Spacing { shortest: interval / Self::TIMES, syncs: 0 }
    }

    /// Records the duration of a sync, and returns the pause before the next one.
    fn after(&mut self, took: Duration) -> Duration {
        let probes = self.syncs.is_multiple_of(Self::PROBE_EVERY);
        (self.shortest, self.syncs) = (self.shortest.min(took), self.syncs + 1);
        if probes { Duration::ZERO } else { (self.shortest * Self::TIMES).saturating_sub(took) }
    }
}

fn writer(shard: &Rc<Shard>) -> &crate::writer::Writer {
    shard.writer()
}

/// Prepares the next commit log segment, and warms (zeroes) the space ahead of the tail, until shutdown.
pub async fn keep_segments(shard: Rc<Shard>) {
    let mut failing = false;
    writer(&shard).keeper.set_space_limits(shard.config().retention_policy().space_limits());
    while !shard.gate.is_closed() {
        let begun = Instant::now();
        match writer(&shard).keeper.step().await {
            Ok(true) => {
                sleep(begun.elapsed().min(WARM_PAUSE_MAX)).await;
                continue;
            }
            Ok(false) => failing = false,
            Err(e) => {
                if e.is_no_space() && shard.config().clean_forcibly != CleanForcibly::Never {
                    writer(&shard).record_no_space();
                    writer(&shard).space_short.set();
                }
                if !failing {
                    failing = true;
                    warn!(error = %e, "failed to prepare the next commit log segment; retrying every second");
                }
            }
        }
        let keeper = &writer(&shard).keeper;
        let before = writer(&shard).keeper.written();
        let pause = if failing || keeper.is_idle() { Duration::from_millis(RETRY_MS) } else { IDLE_AFTER };
        let has_moved = timeout(pause, writer(&shard).tail_moved.wait()).await.is_some();
        if !has_moved && keeper.written() == before {
            keeper.mark_idle();
        }
    }
}

/// Under `ASYNC_FLUSH`, syncs the log every `flushIntervalCommitLog`, or sooner once it has grown by
/// `flushBytesCommitLog`.
pub async fn sync_periodically(shard: Rc<Shard>) {
    let pause = Duration::from_millis(shard.config().flush_interval_ms.max(10));
    let mut spacing = Spacing::new(pause);
    while !shard.gate.is_closed() {
        future::or(sleep(pause), async {
            while !writer(&shard).wants_sync(&shard) {
                writer(&shard).sync_due.wait().await;
            }
        })
        .await;
        let begun = Instant::now();
        let needed = writer(&shard).keeper.written() > writer(&shard).keeper.durable();
        if let Err(e) = super::sync_written(&shard).await {
            error!(error = %e, "failed to sync the commit log; writes are stopped, stored messages remain readable");
            return;
        }
        if needed {
            sleep(spacing.after(begun.elapsed())).await;
        }
    }
}

/// The retention task: deletes old segments, and blocks writes while the disk is nearly full. Runs periodically, and
/// immediately when there is no space for a new segment.
pub async fn retain(shard: Rc<Shard>) {
    let mut disks = Disks::default();
    loop {
        let pause = Duration::from_millis(shard.config().clean_interval_ms.max(100));
        timeout(pause, writer(&shard).space_short.wait()).await;
        let mut manual = false;
        loop {
            if shard.gate.is_closed() {
                return;
            }
            manual |= writer(&shard).take_cleaning_request();
            match retain_once(&shard, manual, &mut disks).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(e) => warn!(error = %e, "retention failed; trying again at the next interval"),
            }
            break;
        }
    }
}

/// Runs retention once. Returns true if it should run again immediately, because segments were deleted and more may
/// have to follow.
async fn retain_once(shard: &Rc<Shard>, manual: bool, disks: &mut Disks) -> Result<bool, StoreError> {
    let config = shard.config();
    let keeper = &writer(shard).keeper;
    let policy = config.retention_policy();
    keeper.set_space_limits(policy.space_limits());
    let space = disks.measure(shard, &config.log_dirs(), &policy).await?;
    let closed = closed_segments(shard).await?;
    let situation = Situation {
        closed: &closed,
        segment_bytes: config.segment_bytes,
        now_ms: shard.steady_ms(),
        local_hour: local_hour(shard.now_ms()),
        space,
        no_space: writer(shard).take_no_space(),
        manual,
    };
    let decision = retention::decide(&policy, &situation);
    let deletes_anything = config.clean_forcibly == CleanForcibly::Always;
    if !deletes_anything {
        // Moving messages out of a segment takes a while, and may free nothing.
        publish_space(shard, &policy, space, decision.over, decision.early);
    }
    let shortage = Shortage::measure(shard, &config, &situation).await;
    let pays = shortage.as_ref().is_some_and(Shortage::early_deletion_pays);
    let removed = remove_oldest(shard, &config, &situation, &decision, pays).await?;
    if removed.segments > 0 {
        writer(shard).tail_moved.set(); // retry creating the next segment, which may fit now
    }
    shortage::refuse_fillers(shard, shortage, &removed).await;
    let forced = decision.forced && removed.segments > 0;
    if deletes_anything {
        publish_space(shard, &policy, space, decision.over && !forced, decision.early);
    }
    Ok(removed.is_unfinished || (forced && (decision.over || !deletes_anything)))
}

/// The start of each closed segment and the steady time from which its retention counts, oldest first. Call on the
/// writer's shard.
pub async fn closed_segments(shard: &Rc<Shard>) -> Result<Vec<(PhyOffset, i64)>, StoreError> {
    let mut closed = writer(shard).keeper.closed_segments().await?;
    let segment_bytes = shard.config().segment_bytes;
    for (start, modified_ms) in &mut closed {
        *modified_ms = shard.clock.steady_of_file(*modified_ms, *start + segment_bytes);
        *modified_ms += shard.clock.downtime_since(*modified_ms);
    }
    Ok(closed)
}

/// Publishes whether all sends (`full`) or those to `diskRefuseEarlyTopics` (`early`) are rejected, and logs any
/// change.
fn publish_space(shard: &Rc<Shard>, policy: &Policy, space: Space, full: bool, early: bool) {
    let used = space.used_percent();
    let free = space.free_bytes;
    let marks = &shard.marks;
    let was_full = marks.disk_full.swap(full as u64, Ordering::Relaxed) != 0;
    if full != was_full {
        if full {
            warn!(
                dirs = %shard.config().commit_log_dir.display(),
                used,
                free,
                limit = policy.full_percent,
                limit_free = policy.full_free_bytes,
                "disk nearly full: writes are refused until disk usage drops"
            );
        } else {
            info!(used, free, "disk usage dropped: writes are accepted again");
        }
    }
    let is_spent = full && free < (space.total_bytes / 100 * UNUSED_PERCENT).min(UNUSED_BYTES_MAX);
    let was_spent = writer(shard).set_reserve_spent(is_spent);
    if is_spent && !was_spent {
        error!(used, free, "disk full: pops, retries and the delivery of waiting messages stop too");
    }
    let was_early = marks.disk_early.swap(early as u64, Ordering::Relaxed) != 0;
    if early != was_early && !shard.config().disk_early_topics.0.is_empty() {
        if early {
            warn!(used, limit = policy.early_percent, "disk filling up: diskRefuseEarlyTopics are refused");
        } else {
            info!(used, "disk usage dropped: diskRefuseEarlyTopics are accepted again");
        }
    }
}

/// The hour of `now_ms` in the local time zone, from 0 to 23.
pub fn local_hour(now_ms: i64) -> u8 {
    Local.timestamp_millis_opt(now_ms).single().map_or(0, |now| now.hour() as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates 200 syncs, and returns `(duration, following pause)` in ms for the last 100. A sync takes `fixed_ms`
    /// plus half of the preceding pause, during which the log grew.
    fn under_load(fixed_ms: f64) -> Vec<(f64, f64)> {
        let (mut spacing, mut rest_ms) = (Spacing::new(Duration::from_millis(500)), 100.0);
        let sync = |_| {
            let took_ms = fixed_ms + rest_ms / 2.0;
            rest_ms = spacing.after(Duration::from_secs_f64(took_ms / 1e3)).as_secs_f64() * 1e3;
            (took_ms, rest_ms)
        };
        (0..200).map(sync).collect::<Vec<_>>().split_off(100)
    }

    #[test]
    fn syncs_become_short_also_when_the_first_were_long() {
        assert!(under_load(0.3).iter().all(|(took_ms, _)| *took_ms < 1.0), "{:?}", under_load(0.3));
    }

    #[test]
    fn slow_syncs_take_a_small_share_of_the_disks_time() {
        let all_ms: f64 = under_load(8.0).iter().map(|(took_ms, rest_ms)| took_ms + rest_ms).sum();
        assert!(100.0 * 8.0 / all_ms < 0.3, "{all_ms}");
    }
}
