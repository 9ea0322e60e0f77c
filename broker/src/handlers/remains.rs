//! Records a topic's configuration and offsets at its deletion, for `admin tier undelete`, and forgets deletions
//! that are no longer needed. Runs on shard 0.
//!
//! That record is a topic's [remains](uringmq_broker_rules::metadata::generations::remains). `lifecycle.rs` collects
//! them before a deletion, and stores them together with it.
use crate::control::{deletions_file, generations};
use crate::delivery::pop;
use crate::handlers::Services;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::generations::remains::Remains;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::names;
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_store::StoreError;

/// Describes the topics that are about to be deleted, if the broker has a tier. Their waiting messages are held from
/// now on.
pub(super) async fn collect(services: &Services, topics: &[Arc<str>]) -> Vec<Remains> {
    let shard = &services.shard;
    let control = services.control.local();
    let mut all = Vec::new();
    let tiered = topics.iter().filter(|name| shard.tier().is_some() && !names::is_light_queue(name));
    let tiered = Vec::from_iter(tiered.filter_map(|name| shard.topic(name)));
    if !tiered.is_empty() {
        let deleting = tiered.iter().map(|topic| topic.name.clone()).collect();
        generations::change(control, move |table| table.set_deleting(deleting)).await;
    }
    for topic in tiered {
        let id = topic.id;
        let offsets =
            services.shards.run_on_all(move |services| async move { unacknowledged(services, id) }).await.concat();
        let kept = shard.run_on_all(move |owner| async move { kept_offsets(&owner, id) }).await.concat();
        let table = shard.generations.borrow();
        let mut log = table.earlier_parts(&topic.name).to_vec();
        log.push(table.topic(&topic.name).phy..u64::MAX); // `add_remains` sets the end
        let mapping = control.mappings.borrow().get(&topic.name).and_then(|of| serde_json::to_string(of).ok());
        let modes = control.modes.borrow().table().message_request_mode_map.get(&*topic.name).cloned();
        let modes = modes.unwrap_or_default().into_values().collect();
        let dropped = table.dropped(&topic.name).cloned();
        all.push(Remains { log, config: topic.config.clone(), mapping, modes, offsets, dropped, kept });
    }
    all
}

fn kept_offsets(owner: &Shard, topic: TopicId) -> Vec<(u32, Range<u64>)> {
    let mut all = Vec::new();
    for queue in owner.queues_of(topic).filter(|queue| !queue.compacts()) {
        if let Some(kept) = queue.kept_offsets().filter(|kept| kept.end > queue.floor()) {
            all.push((queue.key.queue, queue.local_min()..kept.end));
        }
    }
    all
}

/// A deletion voids the pops in flight, so a group must resume at the oldest of them.
fn unacknowledged(services: &Services, topic: TopicId) -> Vec<(Arc<str>, u32, i64)> {
    let mut offsets = services.shard.offsets.of_topic(topic);
    for (group, queue, offset) in &mut offsets {
        if let Some(oldest) = pop::unacked(services.pop, QueueKey { topic, queue: *queue }, group).oldest {
            *offset = (oldest as i64).min(*offset);
        }
    }
    offsets
}

/// Removes the remains whose grace period is over.
pub(super) async fn remove_final(services: &Services) {
    let shard = &services.shard;
    let Some(tier) = shard.tier() else { return };
    let table = shard.generations.borrow().clone();
    let mut over = Vec::new();
    for (index, (name, remains)) in table.all_remains().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if tier.is_final(name, remains.at()) {
            over.push((name.clone(), remains.at()));
        }
    }
    if over.is_empty() {
        return;
    }
    let log_end = generations::next(shard).phy;
    let edit = move |table: &mut Generations| {
        for (name, at) in &over {
            table.remove_remains(name, *at, log_end);
        }
    };
    generations::change(services.control.local(), edit).await;
}

/// Forgets expired deletions until shutdown begins.
pub(crate) async fn forget_periodically(services: &Services) {
    let shard = &services.shard;
    const PAUSE_MIN: Duration = Duration::from_secs(2);
    /// A pass reads every row, so its share of a core stays the same if the pause grows with them.
    const PAUSE_PER_ROW: Duration = Duration::from_micros(500);
    let pause = || {
        let rows = shard.generations.borrow().count() + deletions_file::count(services.control.local());
        PAUSE_MIN.max(PAUSE_PER_ROW * rows as u32)
    };
    shard.sleep(pause()).await;
    shard.every(Task::ForgetDeletions, pause, async || forget_expired(services).await).await;
}

async fn forget_expired(services: &Services) -> Result<(), StoreError> {
    if !services.shard.is_slave() {
        remove_final(services).await;
    }
    generations::forget_expired(services.control.local()).await;
    deletions_file::forget_expired(services.control.local()).await
}
