//! Compares the whole log with the other replicas' now and then, so that damage is repaired while good copies exist.
use super::repair::{self, WINDOW_BYTES};
use super::{Healing, copies, fresh_start};
use crate::shard::Shard;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::{info, warn};

const FIRST_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The longest sleep, which bounds how late a configuration change or a new peer is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// Scrubs the log periodically until shutdown begins.
pub(crate) async fn run(shard: Rc<Shard>) {
    Healing::of(&shard).is_running.set(true);
    Healing::of(&shard).logs_set_aside.set(fresh_start::count(&shard).await);
    let (mut since, mut pause_max) = (Instant::now(), FIRST_PAUSE_MAX);
    while !shard.stopping.is_closed() {
        let pause = Duration::from_secs(shard.config().scrub_interval_s.max(1)).min(pause_max);
        shard.sleep(pause.min(SLEEP_MAX)).await;
        let is_replicated =
            shard.master_is_there() || shard.marks.slaves.load(std::sync::atomic::Ordering::Relaxed) > 0;
        if since.elapsed() >= pause && is_replicated && pass(&shard).await.is_some() {
            (since, pause_max) = (Instant::now(), Duration::MAX);
        }
    }
}

/// Scrubs the whole log once; `None` if interrupted. Starts at a random segment, so that frequent restarts do not
/// always leave out the same part.
async fn pass(shard: &Rc<Shard>) -> Option<()> {
    let (healing, min, end) = (Healing::of(shard), shard.marks.min().0, shard.settled_end().0);
    let (chosen, before) = (fastrand::u64(min..=end.max(min)), (healing.repaired.get(), healing.unrepaired.get()));
    let first = chosen - chosen % shard.config().segment_bytes;
    scrub(shard, first..end).await?;
    scrub(shard, min..first).await?;
    let (repaired, unrepaired) = (healing.repaired.get() - before.0, healing.unrepaired.get() - before.1);
    info!(from = min, to = end, repaired, unrepaired, "scrubbed the commit log");
    Some(())
}

async fn scrub(shard: &Rc<Shard>, range: Range<u64>) -> Option<()> {
    let mut next = range.start;
    while let Some(at) = Some(next.max(shard.marks.min().0)).filter(|at| *at < range.end) {
        let rate = Some(shard.config().scrub_bytes_per_s).filter(|rate| *rate > 0 && !shard.stopping.is_closed())?;
        match repair::window(shard, at, WINDOW_BYTES).await {
            Ok(outcome) if outcome.has_copy() => next = outcome.next,
            Ok(_) => return None,
            Err(error) => {
                if at >= shard.marks.min().0 {
                    warn!(at, %error, "failed to scrub a commit log segment");
                }
                next = copies::segment_end(shard, at);
                continue;
            }
        }
        Healing::of(shard).scrubbed_bytes.update(|bytes| bytes + next - at);
        shard.sleep(Duration::from_secs_f64((next - at) as f64 / rate as f64).min(SLEEP_MAX)).await;
    }
    Some(())
}
