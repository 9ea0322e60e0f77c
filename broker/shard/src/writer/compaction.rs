//! Loads the kept files at a start, and compacts those of compaction topics. Each shard does so for its own queues.
use super::kept_list;
use crate::KeptFiles;
use crate::Shard;
use crate::base::error::stopping;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{debug, error, info, warn};
use uringmq_base::units::HOUR_MS;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::{QueueKey, QueueOffset};
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;
use uringmq_store::derived::compaction;

/// A tombstone is kept this much longer than `fileReservedTime`, so that a consumer that has just read an older message
/// of its key still sees it.
const TOMBSTONE_HOURS: i64 = 24;

/// Loads the kept files, and imports the Apache broker's compaction logs. Call at startup, after the shards have
/// loaded their queues and before the writer receives the queues' next offsets.
pub async fn load(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let root = shard.config().store_root.clone();
    let key_of =
        |name: &str, queue| shard.topics.borrow().stored(name).map(|topic| QueueKey { topic: topic.id, queue });
    let stored = compaction::stored_queues(&shard.io, &root).await?;
    let has_no_directory = stored.is_empty();
    for (name, id) in stored {
        match key_of(&name, id) {
            Some(key) => {
                shard.run_on(shard.owner(key), move |owner| load_own(owner, key)).await.ok_or_else(stopping)??
            }
            None => set_aside(&KeptFiles::new(shard.io.clone(), &root, &name, id, QueueType::Plain)).await?,
        }
    }
    for (name, id) in compaction::apache_queues(&shard.io, &root).await? {
        if let Some(key) = key_of(&name, id) {
            let root = root.clone();
            let taken = shard.run_on(shard.owner(key), move |owner| async move { import(&owner, key, &root).await });
            taken.await.ok_or_else(stopping)??;
        }
    }
    let listed = kept_list::load(shard).await?;
    let keys: Arc<[QueueKey]> = listed.iter().filter_map(|(name, id)| key_of(name, *id)).collect();
    shard.run_on_all(move |owner| find_damage(owner, keys.clone())).await;
    let lacks_all = has_no_directory && shard.findings.level(Shard::COMPACTED_FILES).is_some();
    let can_follow_master = shard.is_slave() || shard.config().controller_mode;
    match listed.first() {
        Some((name, id)) if lacks_all && !can_follow_master => Err(all_missing(&root, name, *id)),
        _ => Ok(()),
    }
}

/// Without its files the broker would move consumers past their backlogs, and then release those when the files return.
fn all_missing(root: &Path, topic: &str, queue: u32) -> StoreError {
    let what = format!(
        "all kept messages are missing; if they are on another disk, mount it; if they are lost, create the directory \
         {topic}/{queue} in there to start without them"
    );
    StoreError::Refused { path: root.join(compaction::DIR), what }
}

/// Reports damaged files, and missing ones: a queue's files cover every offset that has left the commit log.
///
/// A directory without files proves no loss, because a kill or a full disk can interrupt the first one.
async fn find_damage(shard: Rc<Shard>, listed: Arc<[QueueKey]>) {
    let mut expected = shard.queues.all_with_kept_files();
    expected.retain(|queue| queue.compacts() || queue.kept().and_then(KeptFiles::start).is_some());
    expected.extend(listed.iter().filter_map(|key| shard.queues.get(*key)));
    for queue in expected {
        shard.queues.kept_files(&queue).expect_all_below(queue.cq.min().0);
    }
    for queue in shard.queues.all_with_kept_files() {
        shard.report_compacted(&queue);
    }
}

async fn load_own(shard: Rc<Shard>, key: QueueKey) -> Result<(), StoreError> {
    let Some(queue) = shard.queues.get_or_make(key, &shard.topics.borrow()) else { return Ok(()) };
    let compacted = shard.queues.kept_files(&queue);
    compacted.load().await?;
    // If the consume queue has no files, its offsets continue after the compacted messages.
    queue.cq.begin_at(QueueOffset(compacted.end()));
    if compacted.end() > queue.cq.max().0 {
        set_aside(compacted).await?;
    }
    shard.queues.compaction_due.set();
    Ok(())
}

async fn set_aside(compacted: &KeptFiles) -> Result<(), StoreError> {
    let path = compacted.set_aside().await?;
    warn!(path = %path.display(), "kept messages belong to a deleted topic; their directory was renamed and can be removed");
    Ok(())
}

async fn import(shard: &Shard, key: QueueKey, root: &Path) -> Result<(), StoreError> {
    let Some(queue) = shard.queues.get(key).filter(|queue| queue.compacts()) else { return Ok(()) };
    queue.cq.trim(shard.marks.min()).await?;
    let records = shard.queues.kept_files(&queue).import(root, &queue.topic.name, key.queue, queue.cq.min().0).await?;
    if records > 0 {
        info!(topic = %queue.topic.name, queue = key.queue, records, "took over messages from Apache's compaction log");
        shard.queues.compaction_due.set();
    }
    Ok(())
}

/// Runs on each shard, and compacts its queues one at a time after their compacted files have grown.
pub async fn compact(shard: Rc<Shard>) {
    loop {
        shard.queues.compaction_due.wait().await;
        for queue in shard.queues.all_with_kept_files() {
            while queue.compacts()
                && let Some(compacted) = queue.kept().filter(|compacted| compacted.wants_pass())
                && !shard.stopping.is_closed()
            {
                let (topic, id) = (&queue.topic.name, queue.key.queue);
                let hours = i64::from(shard.config().file_reserved.hours()) + TOMBSTONE_HOURS;
                let tombstone_ms = shard.clock.with_downtime(hours * HOUR_MS);
                match compacted.compact(shard.clock.cutoff_ms(tombstone_ms)).await {
                    Ok(removed_bytes) => debug!(%topic, queue = id, removed_bytes, "compacted a queue"),
                    Err(_) if compacted.is_destroyed() => break,
                    Err(e) => {
                        error!(%topic, queue = id, error = %e, "failed to compact a queue; it keeps its older messages");
                        shard.report_compacted(&queue);
                        break;
                    }
                }
            }
            yield_if_needed().await;
        }
    }
}
