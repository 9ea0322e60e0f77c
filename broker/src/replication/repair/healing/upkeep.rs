//! Starts the background tasks of repairs, and retries the places that could not be repaired.
use super::repair::{self, REFUSED_RECORD, Start, WINDOW_BYTES};
use super::{fresh_start, scrub};
use crate::replication::repair::Repair;
use std::time::Duration;
use tracing::debug;
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_runtime::spawn_local;
use uringmq_store::recovery::open::Opened;

pub(crate) const LOST_END: &str = "damagedLogEnd";
const RETRY_PERIOD: Duration = Duration::from_secs(5);
const PLACES_PER_RETRY: usize = 8;

/// Takes over the damage that recovery has met.
pub(crate) fn adopt(repair: &Repair, opened: &Opened) {
    let shard = &repair.shard;
    let damaged = Vec::from_iter(opened.report.damaged.iter().map(|(from, _)| *from));
    repair.healing().damage.add(&shard.findings, &damaged);
    // A clean stop leaves no interrupted write. A slave fetches the end of its log again.
    if opened.clean
        && !shard.is_slave()
        && let Some(at) = opened.report.cut_at
    {
        report_lost_end(&shard.findings, at);
    }
}

pub(crate) fn report_lost_end(findings: &Findings, at: u64) {
    let text = format!(
        "the commit log was damaged or lost from offset {at} on, and this start truncated it there; see \
         config/repairReport.json, check the disk or the restored files, and restart the broker"
    );
    findings.set(LOST_END, Level::Fault, text);
}

/// Runs until shutdown begins.
pub(crate) async fn run(repair: &'static Repair) {
    let shard = &repair.shard;
    let healing = repair.healing();
    healing.begin();

    spawn_local(scrub::run(repair)).detach();
    healing.record_logs_set_aside(fresh_start::count(shard).await);
    while !shard.stopping.is_closed() {
        healing.damage.expire(&shard.findings, shard.marks.min().0);
        for at in healing.damage.sample(PLACES_PER_RETRY) {
            if let Err(error) = repair::window(repair, at, Start::Known, WINDOW_BYTES).await {
                debug!(at, %error, "failed to repair the commit log");
            }
        }
        if healing.refused.get().is_some_and(|at| at < shard.files_end()) {
            shard.findings.clear(REFUSED_RECORD);
        }
        shard.sleep(RETRY_PERIOD).await;
    }
}
