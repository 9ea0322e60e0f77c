//! Writes the compacted files of an *undeleted* topic: one that was deleted, and then restored from the tier. They
//! count as missing until then, so no consumer skips their messages, and each replica goes on by itself after a restart
//! or a failover. Runs on shard 0.
use crate::replication::peers::calls::CopyError;
use crate::replication::repair::compacted::add_records;
use crate::replication::repair::undeleted;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::metadata::generations::remains::Undeleted;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{stopping, tier_failed};
use uringmq_proto::codes::request;
use uringmq_proto::types::QueueKey;
use uringmq_tier::{CompactedPiece, TierError};

const RETRY: Duration = Duration::from_secs(2);

/// Fetches what is missing. Returns the undeletes of which the tier has nothing more.
pub(super) async fn fetch_all(shard: &Rc<Shard>) -> Vec<Arc<Undeleted>> {
    let table = shard.generations.borrow().clone();
    let mut exhausted = Vec::new();
    for (name, of) in table.undeleted_compacted() {
        if undeleted::lacks_files(shard, name).await {
            match fetch(shard, name, of).await {
                Ok(()) => exhausted.push(of.clone()),
                Err(error) => {
                    warn!(topic = %name, %error, "failed to fetch an undeleted compaction topic; retrying");
                    shard.sleep(RETRY).await;
                }
            }
        }
    }
    exhausted
}

async fn fetch(shard: &Rc<Shard>, name: &Arc<str>, of: &Arc<Undeleted>) -> Result<(), CopyError> {
    let Some(tier) = shard.tier() else { return Ok(()) };
    let Some(topic) = shard.topics.borrow().stored(name).map(|topic| topic.id) else { return Ok(()) };
    tier.read_up_to(of.commit).await.map_err(tier_failed)?;
    let pieces = tier.read_deleted(name.clone(), of.log.clone());
    loop {
        let piece = match pieces.next().await {
            Ok(Some(piece)) if shard.generations.borrow().undeleted(name) == Some(of) => piece,
            // The tier has no more, or the topic was deleted again meanwhile.
            Ok(_) | Err(TierError::Refused(_)) => return Ok(()),
            Err(error) => return Err(tier_failed(error).into()),
        };
        let key = QueueKey { topic, queue: piece.queue };
        shard.run_on(shard.owner(key), move |owner| store(owner, key, piece)).await.ok_or_else(stopping)??;
    }
}

/// Writes the part of `piece` that the queue lacks. If the tier has a gap before it, that is recorded as a loss.
async fn store(owner: Rc<Shard>, key: QueueKey, piece: CompactedPiece) -> Result<(), CopyError> {
    let Some(queue) = owner.queues.get(key) else { return Ok(()) };
    let files = owner.queues.kept_files(&queue);
    while let Some(missing) = files.damaged().filter(|missing| missing.start < piece.offsets.end) {
        if missing.start < piece.offsets.start {
            files.record_loss(&(missing.start..piece.offsets.start.min(missing.end))).await?;
        }
        let mut draft = files.replacement(&missing).await?;
        add_records(&mut draft, &missing, request::UNDELETE_TOPIC, &piece.records).await?;
        if missing.end <= piece.offsets.end {
            files.replace_damaged(&missing, draft).await?;
        } else {
            files.add(draft, piece.offsets.end).await?;
            files.expect_all_below(missing.end);
        }
        owner.queues.compaction_due.set();
        info!(topic = %queue.topic.name, queue = key.queue, from = missing.start, "fetched a compacted file from the tier");
    }
    Ok(())
}
