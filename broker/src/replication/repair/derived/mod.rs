//! Scrubs the files that are derived from the commit log, and makes the repairs that their readers cannot. Runs on
//! shard 0.
//!
//! A *scrub* reads those files from time to time, to find damage. Consume queues are repaired by their readers. A
//! damaged timer log takes a restart, and a compacted file takes another replica or the tier.
mod compacted_files;
mod from_tier;
mod scrub;

pub(crate) use compacted_files::read_for_peer;

use crate::replication::repair::Repair;
use std::time::{Duration, Instant};
use tracing::error;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_runtime::{spawn_local, until_tick};

const POLL: Duration = Duration::from_millis(500);

/// Repairs the damage that reads and scrubs report, until shutdown begins.
pub(crate) async fn run(repair: &'static Repair) {
    let shard = &repair.shard;
    spawn_local(scrub::run(repair)).detach();
    compacted_files::report_losses(shard).await;
    // When no compacted file was last known to be damaged.
    let mut complete_at = Instant::now();
    while !shard.stopping.is_closed() {
        if repair.timers.is_damaged() {
            error!("the timer log is damaged; restarting to rebuild it from the commit log");
            repair.replication.run(|replication| async move { replication.stop.request_restart() }).await;
            return;
        }
        match shard.findings.level(Shard::COMPACTED_FILES) {
            Some(Level::Incomplete) => compacted_files::repair(repair, complete_at.elapsed()).await,
            _ => complete_at = Instant::now(),
        }
        shard.sleep(until_tick(POLL)).await;
    }
}
