//! Invalidates earlier pops when their topic or group is deleted, or an operator skips the group's backlog.
use crate::delivery::pop::lease::Grant;
use crate::delivery::pop::log::{Entry, Terms};
use crate::delivery::pop::{Pop, order_file};
use crate::metadata::generations::Ended;
use crate::shard::Shard;
use std::rc::Rc;
use uringmq_proto::body::pop::CheckPoint;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// Whether, after this pop, its topic or group was deleted or an operator skipped the group's backlog. Its receipt
/// handles then have no effect, and its messages are not revived.
pub(super) fn is_void(shard: &Shard, key: QueueKey, grant: &Grant) -> bool {
    shard.topics.borrow().by_id(key.topic).is_none()
        || grant.popped_ms() < shard.generations.borrow().void_before_ms(&grant.topic, &grant.group)
}

/// Like [`is_void`], for a checkpoint. A void one must not be copied to the end of the log: the deletion can be
/// forgotten once the log has passed it, and the copy would then revive messages of a new topic with the same name.
pub(super) fn is_check_point_void(shard: &Shard, c: &CheckPoint, terms: Terms) -> bool {
    let generations = shard.generations.borrow();
    let needs_no_group = !shard.config.borrow().pop_revive_needs_group && shard.groups.borrow().get(&c.group).is_none();
    let void_before_ms =
        if needs_no_group { generations.topic(&c.topic).ms } else { generations.void_before_ms(&c.topic, &c.group) };
    terms.popped_ms < void_before_ms
}

/// Whether this record, which waits for a revive queue, is a [void](is_check_point_void) checkpoint.
pub(crate) fn is_void_record(shard: &Shard, record: &Record<'_>) -> bool {
    matches!(
        Entry::read(record.properties, record.body),
        Some(Entry::CheckPoint(c)) if is_check_point_void(shard, &c, Terms::of(shard, record, &c))
    )
}

/// Drops the in-flight state of the ordered and unordered pops that `ended`, a deletion or a backlog skip, invalidates.
/// Call on shard 0, after every shard has seen the change.
pub(crate) async fn forget(shard: &Rc<Shard>, ended: &Ended) -> Result<(), StoreError> {
    let ended = ended.clone();
    shard.run_on_all(move |owner| forget_own(owner, ended.clone())).await;
    order_file::save(shard).await
}

async fn forget_own(owner: Rc<Shard>, ended: Ended) {
    let pop = owner.get::<Pop>();
    match &ended {
        Ended::Topics => {}
        Ended::Group(group) => pop.orders.retain(|_, of, _| of != &**group),
        Ended::Skipped { group, topics } => pop.orders.retain(|key, of, popped_ms| {
            of != &**group || !topics.contains(&key.topic) || !super::was_moved(&owner, key, of, popped_ms)
        }),
    }
    let mut pages = pop.leases.pages();
    while let Some(page) = pages.next_page().await {
        for (key, lease) in page.iter().filter(|(key, lease)| is_void(&owner, *key, &lease.grant)) {
            pop.leases.remove(*key, lease);
            pop.in_flight.settle(*key, &lease.grant.group, &[lease.offset]);
        }
    }
}
