//! Invalidates earlier pops when their topic or group is deleted, or an operator skips the group's backlog.
use crate::delivery::pop::{Pop, next_leases, order_file};
use uringmq_broker_rules::metadata::generations::Ended;
use uringmq_broker_rules::pop::lease::Grant;
use uringmq_broker_shard::Shard;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// Whether, after this pop, its topic or group was deleted or an operator skipped the group's backlog. Its receipt
/// handles then have no effect, and its messages are not revived.
pub(super) fn is_void(shard: &Shard, key: QueueKey, grant: &Grant) -> bool {
    shard.topics.borrow().by_id(key.topic).is_none()
        || grant.popped_ms() < shard.generations.borrow().void_before_ms(&grant.topic, &grant.group)
}

/// Drops the in-flight state of the ordered and unordered pops that `ended`, a deletion or a backlog skip, invalidates.
/// Call on shard 0, after every shard has seen the change.
pub(crate) async fn forget(pop: &Pop, ended: &Ended) -> Result<(), StoreError> {
    let ended = ended.clone();
    pop.shards.run_on_all(move |pop| forget_own(pop, ended.clone())).await;
    order_file::save(pop).await
}

/// Drops the ordered pops of lite topics that have ended. Call on shard 0, after every shard has seen the change.
///
/// No generation records the end of a lite topic, so its ordered pops must leave their file before the name is used again.
pub(crate) async fn forget_lite_orders(pop: &Pop) -> Result<(), StoreError> {
    pop.shards.run_on_all(|pop| async move { forget_orders_of_deleted_topics(pop) }).await;
    order_file::save(pop).await
}

fn forget_orders_of_deleted_topics(pop: &Pop) {
    pop.orders.retain(|key, _, _| pop.shard.topics.borrow().by_id(key.topic).is_some());
}

async fn forget_own(pop: &Pop, ended: Ended) {
    match &ended {
        Ended::Topics => forget_orders_of_deleted_topics(pop),
        Ended::Group(group) => pop.orders.retain(|_, holder, _| holder != &**group),
        Ended::Skipped { group, topics } => pop.orders.retain(|key, holder, popped_ms| {
            let is_skipped = holder == &**group && topics.contains(&key.topic);
            !(is_skipped && super::was_moved(&pop.shard, key, holder, popped_ms))
        }),
    }
    let mut pages = pop.leases.pages();
    while let Some(page) = next_leases(&mut pages).await {
        for (key, lease) in page.iter().filter(|(key, lease)| is_void(&pop.shard, *key, &lease.grant)) {
            pop.leases.remove(*key, lease);
            pop.in_flight.settle(*key, &lease.grant.group, &[lease.offset]);
        }
    }
}
