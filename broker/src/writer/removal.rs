//! Removes the segments that retention has decided on, once nothing needs them any more.
use super::marks;
use crate::config::BrokerConfig;
use crate::shard::Shard;
use crate::writer::Writer;
use crate::writer::checkpoint::write_checkpoint;
use crate::writer::compaction;
use glommio::timer::sleep;
use std::rc::Rc;
use std::time::Duration;
use tracing::{debug, error, info, warn};
use uringmq_proto::types::PhyOffset;
use uringmq_store::retention::Decision;
use uringmq_store::{StoreError, checkpoint};

/// Removes what was decided on, one by one; how many went. A segment stays until the checkpoint is past it (by force, one is written), and
/// until its messages of compaction topics are kept.
pub(super) async fn remove_oldest(
    shard: &Rc<Shard>,
    config: &BrokerConfig,
    decision: &Decision,
) -> Result<usize, StoreError> {
    let keeper = &shard.get::<Writer>().keeper;
    let (mut removed, mut asked) = (0, !decision.forced);
    while removed < decision.remove {
        let synced = checkpoint::read(&shard.io, &config.store_root).await?.logics_phy;
        let before = keeper.min();
        let next = PhyOffset((before.0 / config.segment_bytes + 1) * config.segment_bytes);
        if next <= synced
            && let Err(e) = compaction::keep_below(shard, next).await
        {
            if !shard.doors.is_closed() {
                error!(error = %e, "failed to keep the messages of compaction topics; the oldest segment is not deleted");
            }
            break;
        }
        let min = keeper.remove_oldest(synced).await?;
        if min > before {
            marks::advance_min(&shard.marks, min);
            info!(%min, forced = decision.forced, "removed the oldest segment");
            removed += 1;
            sleep(Duration::from_millis(config.delete_pause_ms)).await;
        } else if !std::mem::replace(&mut asked, true) {
            let written = shard.run_on(0, |s| async move { write_checkpoint(&s).await }).await;
            if let Err(e) = written.unwrap_or(Ok(())) {
                warn!(error = %e, "failed to write checkpoint; cannot delete the oldest segment to free disk space");
            }
        } else {
            debug!(%min, %synced, "deferring deletion of the oldest segment until the next checkpoint");
            break;
        }
    }
    Ok(removed)
}
