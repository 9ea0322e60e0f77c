//! Keeps the messages of compaction topics after their commit log segments are deleted. Each shard loads, fills and
//! compacts the files of its own queues.
use crate::Shard;
use crate::base::error::stopping;
use crate::queues::Queue;
use crate::{Io, KeptFiles};
use std::path::Path;
use std::rc::Rc;
use tracing::{error, info, warn};
use uringmq_broker_rules::metadata::attributes;
use uringmq_proto::queue_entry::{Entry, QueueType};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_runtime::{yield_if_needed, yield_to_io};
use uringmq_store::StoreError;
use uringmq_store::derived::compaction::{self, Draft};

/// The number of entries copied between two yields.
const STEP_ENTRIES: usize = 64;
/// A tombstone is kept this much longer than `fileReservedTime`, so that a consumer that has just read an older message
/// of its key still sees it.
const TOMBSTONE_HOURS: i64 = 24;

/// Loads the compacted files, and imports the Apache broker's compaction logs. Call at startup, after the shards have
/// loaded their queues and before the writer receives the queues' next offsets.
pub async fn load(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let root = shard.config().store_root.clone();
    let key_of =
        |name: &str, queue| shard.topics.borrow().stored(name).map(|topic| QueueKey { topic: topic.id, queue });
    for (name, id) in compaction::stored_queues(&shard.io, &root).await? {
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
    shard.run_on_all(|owner| async move { find_damage(&owner) }).await;
    Ok(())
}

/// Reports damaged files, and missing ones: a queue's files cover every offset that has left the commit log.
fn find_damage(shard: &Shard) {
    for queue in shard.queues.all() {
        if let Some(compacted) = queue.kept() {
            compacted.expect_all_below(queue.cq.min().0);
            shard.report_compacted(&queue);
        }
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
    warn!(path = %path.display(), "compacted messages belong to a deleted topic; their directory was renamed and can be removed");
    Ok(())
}

async fn import(shard: &Shard, key: QueueKey, root: &Path) -> Result<(), StoreError> {
    let Some(queue) = shard.queues.get(key).filter(|queue| compacts(shard, queue)) else { return Ok(()) };
    queue.cq.trim(shard.marks.min()).await?;
    let records = shard.queues.kept_files(&queue).import(root, &queue.topic.name, key.queue, queue.cq.min().0).await?;
    if records > 0 {
        info!(topic = %queue.topic.name, queue = key.queue, records, "took over messages from Apache's compaction log");
        shard.queues.compaction_due.set();
    }
    Ok(())
}

/// Whether the queue belongs to a compaction topic. Also consults the current topic table, because a slave may have
/// created the queue before it received the topic's configuration.
fn compacts(shard: &Shard, queue: &Queue) -> bool {
    queue.kept().is_some()
        || shard.topics.borrow().by_id(queue.key.topic).is_some_and(|topic| attributes::is_compaction(&topic.config))
}

/// Copies the compaction topics' messages before the log offset `below` into their compacted files, and syncs the
/// copies. All records before `below` must be dispatched.
pub(super) async fn keep_below(shard: &Rc<Shard>, below: PhyOffset) -> Result<(), StoreError> {
    let compacted = shard.run_on_all(move |owner| async move {
        for queue in owner.queues.all() {
            if compacts(&owner, &queue) {
                let compacted = owner.queues.kept_files(&queue);
                let copied = copy(&owner, &queue, compacted, below).await;
                owner.queues.compaction_due.set(); // even after an error: compaction may free disk space
                if !compacted.is_destroyed() {
                    copied?;
                }
            }
            yield_if_needed().await;
        }
        Ok(())
    });
    let compacted = compacted.await;
    if compacted.len() < usize::from(shard.shards) {
        return Err(stopping());
    }
    compacted.into_iter().collect()
}

async fn copy(shard: &Rc<Shard>, queue: &Queue, compacted: &KeptFiles, below: PhyOffset) -> Result<(), StoreError> {
    let mut at = compacted.end().max(queue.cq.min().0);
    let mut draft = None::<Draft<Io>>;
    let mut entries = Vec::<Entry>::new();
    let mut stored = Vec::new();
    loop {
        entries.clear();
        queue.cq.read(QueueOffset(at), STEP_ENTRIES, &mut entries).await?;
        entries.retain(|entry| entry.phy < below);
        for entry in &entries {
            let open = match &mut draft {
                Some(open) => open,
                None => draft.insert(compacted.draft(at).await?),
            };
            stored.clear();
            if shard.read_entry(entry, &mut stored).await? && !open.push(entry.base, &stored).await? {
                error!(at = %entry.phy, "skipped a record that does not match its queue entry");
            }
            shard.read_ahead();
            at = entry.end();
            if let Some(full) = draft.take_if(|open| open.is_full()) {
                compacted.add(full, at).await?;
            }
        }
        if entries.is_empty() {
            break;
        }
        yield_to_io().await;
    }
    match draft {
        Some(draft) => compacted.add(draft, at).await,
        None => Ok(()),
    }
}

/// Runs on each shard, and compacts its queues one at a time after their compacted files have grown.
pub async fn compact(shard: Rc<Shard>) {
    loop {
        shard.queues.compaction_due.wait().await;
        for queue in shard.queues.all() {
            while let Some(compacted) = queue.kept().filter(|compacted| compacted.wants_pass())
                && !shard.stopping.is_closed()
            {
                let (topic, id) = (&queue.topic.name, queue.key.queue);
                let hours = i64::from(shard.config().file_reserved_hours) + TOMBSTONE_HOURS;
                let tombstone_ms = shard.clock.with_downtime(hours * 3_600_000);
                match compacted.compact(shard.clock.cutoff_ms(tombstone_ms)).await {
                    Ok(removed_bytes) => info!(%topic, queue = id, removed_bytes, "compacted a queue"),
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
