//! Verifies the whole log now and then, so that damage is reported early, and repaired while good copies exist.
use super::copies;
use super::queue_fronts::QueueFronts;
use super::repair::{self, Start, WINDOW_BYTES};
use crate::replication::repair::Repair;
use crate::replication::repair::scrub_schedule::{self, SLEEP_MAX};
use std::ops::Range;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::findings::Level;
use uringmq_proto::types::PhyOffset;

/// Retention removes a file before the start of the log moves, so a failed read counts as damage only after this time.
const EXPIRY_WAIT: Duration = Duration::from_secs(1);

/// Scrubs the log periodically until shutdown begins.
pub(super) async fn run(repair: &Repair) {
    scrub_schedule::repeat(&repair.shard, async || {
        repair.shard.config().scrub_bytes_per_s > 0 && pass(repair).await.is_some()
    })
    .await;
}

/// Scrubs the whole log once; `None` if interrupted. Starts at a random segment, so that frequent restarts do not
/// always leave out the same part.
async fn pass(repair: &Repair) -> Option<()> {
    let shard = &repair.shard;
    let healing = repair.healing();
    let min = shard.marks.min().0;
    let end = shard.settled_end().0;
    let chosen = fastrand::u64(min..=end.max(min));
    let before = healing.repaired.get();
    let first = chosen - chosen % shard.config().segment_bytes;
    let mut fronts = QueueFronts::default();
    let unsealed = scrub(repair, first..end, &mut fronts).await? + scrub(repair, min..first, &mut fronts).await?;
    fronts.finish(shard);
    let repaired = healing.repaired.get() - before;
    let unrepaired = healing.damage.count();
    info!(from = min, to = end, repaired, unrepaired, "scrubbed the commit log");
    let text = format!(
        "the last scrub read the commit log from {min} to {end}; {unsealed} records have a checksum of their body only"
    );
    shard.findings.set("logScrub", Level::Fine, text);
    Some(())
}

/// Returns the number of records that have a checksum of their body only, or `None` if interrupted.
async fn scrub(repair: &Repair, range: Range<u64>, fronts: &mut QueueFronts) -> Option<u64> {
    let shard = &repair.shard;
    let (mut next, mut unsealed) = (range.start, 0);
    loop {
        let at = next.max(shard.marks.min().0);
        if at >= range.end {
            return Some(unsealed);
        }
        let rate = shard.config().scrub_bytes_per_s;
        if rate == 0 || shard.stopping.is_closed() {
            return None;
        }
        match repair::window(repair, at, Start::Known, WINDOW_BYTES).await {
            Ok(outcome) => {
                fronts.check(shard, PhyOffset(at), outcome.intact_records()).await;
                next = outcome.next;
                unsealed += outcome.unsealed;
            }
            Err(error) => {
                shard.sleep(EXPIRY_WAIT).await;
                if at >= shard.marks.min().0 {
                    warn!(at, %error, "failed to scrub a commit log segment");
                    repair.healing().damage.add(&shard.findings, &[at]);
                }
                next = copies::segment_end(shard, at);
                continue;
            }
        }
        repair.healing().count_scrubbed(next - at);
        shard.sleep(Duration::from_secs_f64((next - at) as f64 / rate as f64).min(SLEEP_MAX)).await;
    }
}
