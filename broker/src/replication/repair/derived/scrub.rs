//! Reads all consume queues, compacted files, index files and the timer log, at the scrub's rate.
use super::compacted_files;
use crate::delivery::timer;
use crate::replication::repair::Repair;
use crate::replication::repair::scrub_schedule::{self, SLEEP_MAX};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::findings::DERIVED_SCRUB;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::queues::Queue;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::io::ALIGN;

/// Scrubs periodically until shutdown begins. It does not wait for the commit log's scrub, which can take days.
pub(super) async fn run(repair: &Repair) {
    scrub_schedule::repeat(&repair.shard, async || {
        let is_on = rate(&repair.shard).is_some();
        if is_on {
            pass(repair).await;
        }
        is_on
    })
    .await;
}

async fn pass(repair: &Repair) {
    let shard = &repair.shard;
    let mut outcomes = shard.run_on_all(scrub_shard).await;
    outcomes.push(timer::damage::scrub(repair.timers, async |bytes| pace(shard, bytes).await).await);
    compacted_files::report_losses(shard).await;
    match outcomes.into_iter().find_map(Result::err) {
        _ if rate(shard).is_none() => {}
        Some(error) => shard.findings.set(DERIVED_SCRUB, Level::Fault, error.to_string()),
        None => {
            let text = "the last scrub read the consume queues, the key index, and the compacted and timer files";
            shard.findings.set(DERIVED_SCRUB, Level::Fine, text);
        }
    }
}

/// Bytes per second, or `None` if the scrub must end.
fn rate(shard: &Shard) -> Option<f64> {
    Some(shard.config().scrub_bytes_per_s as f64).filter(|rate| *rate > 0.0 && !shard.stopping.is_closed())
}

async fn pace(shard: &Shard, bytes: u64) -> Result<(), StoreError> {
    let seconds = bytes.max(ALIGN as u64) as f64 / rate(shard).ok_or_else(stopping)?;
    shard.sleep(Duration::from_secs_f64(seconds).min(SLEEP_MAX)).await;
    Ok(())
}

/// Tries all of the shard's files, and returns the first error.
async fn scrub_shard(shard: Rc<Shard>) -> Result<(), StoreError> {
    let mut outcome = Ok(());
    for queue in shard.queues.all() {
        rate(&shard).ok_or_else(stopping)?;
        outcome = outcome.and(scrub_queue(&shard, &queue).await);
        yield_to_io().await;
    }
    if let Some(index) = &shard.index
        && let Some(path) = index.scrub(async |bytes| pace(&shard, bytes).await).await?
    {
        let what = "damaged, so queries by key may miss messages; restart the broker to rebuild it".into();
        return Err(StoreError::Refused { path, what });
    }
    outcome
}

async fn scrub_queue(shard: &Shard, queue: &Queue) -> Result<(), StoreError> {
    let mut slot = 0;
    let end = queue.cq.bounds().end;
    while slot < end
        && let Some((next, bytes)) = queue.cq.scrub(slot).await?
    {
        pace(shard, bytes).await?;
        slot = next;
    }
    let (Some(compacted), mut offset) = (queue.kept(), 0) else { return Ok(()) };
    while let Some((next, bytes)) = compacted.scrub(offset).await? {
        shard.report_compacted(queue);
        pace(shard, bytes).await?;
        offset = next;
    }
    Ok(())
}
