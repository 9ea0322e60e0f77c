//! Uploads the rest of the commit log and a last snapshot when a master exits.
use crate::tiering::Tiering;
use futures_lite::future;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_shard::writer::sync_log;
use uringmq_runtime::sleep;
use uringmq_tier::TierError;

/// The stop waits this long for a bucket that takes no object.
const STALL_MAX: Duration = Duration::from_secs(10);
/// With `STALL_MAX`, this is half of the time that the packaged services allow for a stop.
const UPLOAD_MAX: Duration = Duration::from_secs(50);
/// The whole wait after a handover. The successor uploads the rest, unless it is being stopped too.
const AFTER_HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// Call on shard 0, once the commit log is closed and dispatched, and before the tables are saved for the last time.
pub(crate) async fn upload_rest(tiering: &Tiering) {
    let shard = &tiering.shard;
    let Some(tier) = shard.tier() else { return };
    if shard.is_slave() {
        return;
    }
    // Only synced records are uploaded.
    if let Err(error) = sync_log(shard).await {
        warn!(%error, "failed to sync the commit log; its end is not uploaded to the tier");
        return;
    }
    let has_successor = tiering.replicas.as_ref().is_some_and(|replicas| replicas.other_master().is_some());
    // The traffic does not depend on the arguments, which describe the log and the time.
    let uploaded_bytes = || tier.status(0, 0, 0).traffic.uploaded_bytes;
    let timed_out = async {
        let begun = Instant::now();
        loop {
            let before = uploaded_bytes();
            sleep(if has_successor { AFTER_HAND_OVER_MAX } else { STALL_MAX }).await;
            if has_successor || uploaded_bytes() == before || begun.elapsed() > UPLOAD_MAX {
                return Err(TierError::Unavailable(format!("not finished after {:.0?}", begun.elapsed()).into()));
            }
        }
    };
    match future::or(tier.finish(), timed_out).await {
        Ok(()) => {}
        Err(TierError::Fenced(_)) if has_successor => {
            info!("the next master uploads the rest of the commit log to the tier")
        }
        Err(error) => warn!(%error, "failed to finish the uploads to the tier; keep this store until a master has"),
    }
}
