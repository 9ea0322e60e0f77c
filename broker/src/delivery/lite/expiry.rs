//! Removes inactive clients and idle lite topics. A lite topic is idle if its last message, consumed or not, is older
//! than the parent topic's `lite.topic.expiration`. Runs on shard 0.
//!
//! A send that is in progress must not be lost when its lite topic expires. So before the deletion, every shard blocks
//! new sends to the idle topics, and reports those that it sent to recently. The reported topics are kept. A blocked
//! send waits on shard 0 until the deletion is over, and then recreates the topic.
use crate::control::making::{self, Deleting};
use crate::delivery::lite::Lite;
use crate::delivery::pop;
use hashbrown::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_rules::copies::light_queues::MINUTE_MS;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::dispatch::LiteStartOffsets;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::{Wanted, facts_of};
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_runtime::spawn_local;

/// Deletes the lite topics that expired on the master. `lives` maps each topic to a commit log offset: messages from
/// there on belong to a recreated topic of the same name, and are kept. Call on shard 0 of a slave.
pub(crate) async fn follow(lite: &Lite, lives: LiteStartOffsets) {
    // Every shard remembers the offsets, until the log no longer has a record of the deleted topic.
    let next_starts = lives.clone();
    let record = move |s: Rc<Shard>| {
        s.dispatch.add_lite_starts(next_starts.clone(), s.marks.min());
        std::future::ready(())
    };
    lite.shard.run_on_all(record).await;
    lite.control.local().deletions.await_none().await;
    let gone: Vec<Arc<str>> = lives.keys().cloned().collect();
    delete_on_slave(lite, &gone, |queue| lives.get(queue).copied()).await;
}

/// Deletes lite topics that were deleted or expired on the master. `next_life` returns the commit log offset from which
/// messages belong to a recreated topic of the same name; see [`making::finish_deletion`]. Call on shard 0 of a slave.
pub(crate) async fn delete_on_slave(lite: &Lite, gone: &[Arc<str>], next_life: impl Fn(&str) -> Option<PhyOffset>) {
    let control = lite.control.local();
    let deleting = control.deletions.begin();
    making::record_deletions(control, gone, |name| next_life(name).map_or(0, |phy| phy.0)).await;
    control.topics.delete(gone.iter().map(|name| &**name));

    if let Err(e) = delete(lite, &deleting, gone, next_life).await {
        warn!(error = %e, "failed to delete a lite topic that the master has deleted");
    }
}

/// Removes the lite topics in `gone` with their messages in flight. `deleted_at` is that of [`making::finish_deletion`].
async fn delete(
    lite: &Lite,
    deleting: &Deleting,
    gone: &[Arc<str>],
    deleted_at: impl Fn(&str) -> Option<PhyOffset>,
) -> Result<(), BrokerError> {
    let purged = making::purge(lite.control.local(), deleting, gone, None, deleted_at, |_| {}).await;
    pop::forget_lite_orders(lite.pop).await?;
    purged
}

/// Starts the tasks that expire clients and lite topics. They run until shutdown begins.
pub(crate) fn start(lite: &'static Lite) {
    lite.shard.assert_shard_zero();
    spawn_local(drop_inactive_clients(lite)).detach();
    if lite.shard.config().light_queues() {
        spawn_local(expire_periodically(lite)).detach();
    }
}

async fn drop_inactive_clients(lite: &Lite) {
    let shard = &lite.shard;
    while !shard.stopping.is_closed() {
        let config = shard.config();
        lite.registry().drop_silent(shard.steady_ms().saturating_sub(config.lite_client_expiry_ms));
        shard.sleep(Duration::from_millis(config.lite_client_check_ms)).await;
    }
}

async fn expire_periodically(lite: &Lite) {
    let shard = &lite.shard;
    // Expire nothing for `minLiteTTl` after startup, because clients could not send or read while the broker was down.
    // The setting may change during this wait.
    let started = std::time::Instant::now();
    while !shard.stopping.is_closed() {
        let config = shard.config();
        let Some(left) = Duration::from_millis(config.lite_life_ms_min.max(0) as u64).checked_sub(started.elapsed())
        else {
            break;
        };
        shard.sleep(left.min(Duration::from_millis(config.lite_expiry_check_ms))).await;
    }
    let pause = || Duration::from_millis(shard.config().lite_expiry_check_ms);
    shard.every(Task::ExpireLiteTopics, pause, async || expire(lite).await).await;
}

/// Deletes the lite topics that are idle now. A slave does so too, by the records that it has.
async fn expire(lite: &Lite) -> Result<(), BrokerError> {
    let shard = &lite.shard;
    let control = lite.control.local();
    shard.take_quiet_hints(); // brings `shard.dispatch`, this shard's position in the log, up to date
    let begun_ms = shard.steady_ms();
    // A slave cannot block its master's sends. A record that arrives after this offset belongs to a recreated topic.
    let recreated_from = shard.is_slave().then(|| shard.dispatch.at());
    // A slave measures idle time only up to its last replicated record, because the master may have newer messages.
    let known_ms = if shard.is_slave() {
        let (last_phy, last_store_ms) = shard.dispatch.last();
        begun_ms.min(shard.steady_of(last_store_ms, last_phy))
    } else {
        begun_ms
    };
    let mut idle = find_idle(lite, known_ms).await?;
    // The deletion begins before sends are blocked, so that a blocked send finds it and waits for it. `close_all` runs
    // even without an idle topic, because it also makes the shards forget their old sends.
    let deleting = (!idle.is_empty()).then(|| control.deletions.begin());
    let used = close_all(lite, idle.iter().map(|queue| queue.id).collect(), begun_ms).await?;
    let Some(deleting) = deleting else { return Ok(()) };
    idle.retain(|queue| !used.contains(&queue.id) && shard.topics.borrow().by_id(queue.id).is_some());
    let gone: Vec<Arc<str>> = idle.iter().map(|queue| queue.name.clone()).collect();
    let mut purged = Ok(());
    if !gone.is_empty() {
        purged = delete(lite, &deleting, &gone, |_| recreated_from).await;
        info!(count = gone.len(), "lite topics expired");
    }
    // Unblock all sends, even if the deletion has failed.
    close_all(lite, HashSet::new(), begun_ms).await?;
    purged
}

/// Blocks sends to `queues` on every shard, and unblocks all others (`RecentSends::close`). Returns those of `queues`
/// that any shard sent to recently.
async fn close_all(lite: &Lite, queues: HashSet<TopicId>, now_ms: i64) -> Result<HashSet<TopicId>, BrokerError> {
    let queues = Arc::new(queues);
    let used = lite
        .light_queues
        .shards
        .run_on_all(move |light_queues| std::future::ready(light_queues.close(queues.clone(), now_ms)))
        .await;
    if used.len() == usize::from(lite.shard.shards) {
        Ok(used.into_iter().flatten().collect())
    } else {
        Err(stopping().into())
    }
}

/// Finds the lite topics to expire: those whose last message is too old, and empty ones without subscribers.
async fn find_idle(lite: &Lite, now_ms: i64) -> Result<Vec<Arc<Topic>>, BrokerError> {
    let shard = &lite.shard;
    let mut expirable = HashMap::new();
    {
        let topics = lite.control.local().topics.borrow();
        let ttl_min_ms = shard.config().lite_life_ms_min;
        for parent in topics.all().filter(|topic| attributes::is_lite(&topic.config)) {
            let ttl_ms = i64::from(attributes::lite_minutes(&parent.config)) * MINUTE_MS;
            if ttl_ms > 0 {
                // The time for which the machine was down does not count as idle.
                let ttl_ms = shard.clock.with_downtime(ttl_ms.max(ttl_min_ms));
                expirable.extend(topics.lites_of(&parent.name).map(|q| (q.id, (q.clone(), ttl_ms))));
            }
        }
    }
    let keys = expirable.keys().map(|id| QueueKey { topic: *id, queue: 0 }).collect();
    let all = facts_of(shard, keys, None, Wanted { last: true, ..Wanted::default() }).await?;
    let idle = all.into_iter().filter_map(|(key, facts)| {
        let (queue, ttl_ms) = expirable.remove(&key.topic)?;
        let idle = match facts.last_ms {
            Some(last_ms) => now_ms - shard.clock.steady_of_reading(last_ms) > ttl_ms,
            None => facts.min == facts.max && lite.registry().subscribers(&queue.name).is_empty(),
        };
        idle.then_some(queue)
    });
    Ok(idle.collect())
}
