//! Applies topic deletions, group deletions and offset resets to all affected state. All of them go through this
//! module, on shard 0.
//!
//! Table entries are removed here. Pending records in the commit log, such as timer messages and POP checkpoints,
//! cannot be removed, so a new [generation](uringmq_broker_rules::metadata::generations) marks them as obsolete. Both
//! changes are durable before the response.
//!
//! A group that pops has a *POP retry topic* for each topic that it consumes. The name joins those of the group and the
//! topic, so two groups can [share](is_shared) one. A shared retry topic is not deleted; the group only [`skip`]s it.
//!
//! A deletion is identified by its name and log offset. It is recorded before a queue file is removed, or a start would
//! rebuild the queue, and it is remembered for as long as a stored record can refer to it. A starting master finishes
//! an interrupted deletion or undelete.
use crate::control::making::{self, Deleting};
use crate::control::{deletions_file, generations, persist, resets};
use crate::delivery::lite;
use crate::delivery::pop;
use crate::handlers::Services;
use crate::handlers::remains;
use crate::replication::state::state_log;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::{Ended, Generations};
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::queue_info::groups_of_topic;
use uringmq_broker_shard::time_search::time_target;
use uringmq_proto::codes::response as code;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// The reset timestamp that means the end of the queue.
const END: i64 = -1;
/// The most names in one request that deletes a list.
const LISTED_MAX: usize = 10_000;

/// Checks the names in a request that deletes a list. `what` names one of them, as in Apache's remarks.
pub(super) fn check_list(what: &str, listed: &[String]) -> Result<(), BrokerError> {
    let problem = match listed.len() {
        0 => "list is blank".to_owned(),
        count if count > LISTED_MAX => format!("list has {count} names, limit {LISTED_MAX}"),
        _ if listed.iter().any(|name| name.trim().is_empty()) => "is blank".to_owned(),
        _ => return Ok(()),
    };
    Err(BrokerError::refused(code::INVALID_PARAMETER, format!("The specified {what} {problem}.")))
}

/// Lets other work run before the next deletion of a list. Fails if the broker is stopping.
pub(super) async fn pause_in_list(shard: &Shard) -> Result<(), BrokerError> {
    yield_to_io().await;
    if shard.stopping.is_closed() { Err(stopping().into()) } else { Ok(()) }
}

/// Deletes a topic with its lite topics and POP retries. Returns the names of the deleted topics.
pub(super) async fn delete_topic(services: &Services, name: &str) -> Result<Vec<Arc<str>>, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    let deleting = control.deletions.begin_alone(name).await;
    let consumers = match shard.topic(name) {
        Some(topic) => groups_of_topic(shard, topic.id).await,
        None => Vec::new(),
    };
    let mut to_delete = vec![Arc::<str>::from(name)];
    let mut shared_retries = Vec::new();
    let losing_retries = if shard.config().clear_retry_topic_with_topic { &consumers[..] } else { &[] };
    for group in losing_retries {
        for retry in pop_retry_topics(shard, name, group) {
            if is_shared(shard, &retry.name, group) {
                shared_retries.push((retry, group));
            } else {
                to_delete.push(retry.name.clone());
            }
        }
    }
    to_delete.extend(control.topics.borrow().lites_of(name).map(|queue| queue.name.clone()));
    services.lite.registry().retain(|parent, _| parent != name);
    let removed = remove_topics(services, &deleting, &to_delete, consumers.clone()).await;
    if removed.as_ref().is_ok_and(Vec::is_empty) {
        // The topic is gone already. This request may repeat one that deleted it but failed to save that.
        control.changes_saved().await?;
        deletions_file::save(control).await?;
        return removed;
    }
    // Finish the in-memory cleanup even if a save fails.
    let mut done = control.forget(|topic, _| topic == name).await;
    let changes_other_offsets = !shared_retries.is_empty();
    for (retry, group) in shared_retries {
        done = done.and(skip(services, group, None, vec![retry], END).await);
    }
    pop::forget(services.pop, &Ended::Topics).await?;
    save_deletion(services, changes_other_offsets).await?;
    done.and(removed)
}

/// Saves the generations. The offsets of deleted topics need no save (`control/obsolete_offsets.rs`), so offsets are
/// saved only if the deletion `changes_other_offsets`.
///
/// `making::purge` has saved the generations before it removed the queues, but it only logs a failure, and does not run
/// for a group without retry topics. This save fails the request, and writes nothing if that one has saved everything.
async fn save_deletion(services: &Services, changes_other_offsets: bool) -> Result<(), StoreError> {
    let control = services.control.local();
    if changes_other_offsets { persist::save_changed_offsets(control).await } else { generations::save(control).await }
}

/// Deletes a group with its retries; its dead letters stay. Returns whether it existed.
pub(super) async fn delete_group(services: &Services, name: &str, with_offsets: bool) -> Result<bool, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    let group = Arc::<str>::from(name);
    let deleting = control.deletions.begin_alone(name).await;
    // Record the cutoff that invalidates the group's pops and retries before deleting the group. A running consumer
    // recreates the group immediately, and a later cutoff would invalidate its new pops too.
    let is_known = control.groups.borrow().get(name).is_some();
    if is_known {
        let group = group.clone();
        let next = generations::next(shard);
        generations::change(control, move |table| table.end_group(group, next)).await;
    }
    let existed = control.groups.delete(name);
    let ticket = existed.then(|| control.groups_changed(std::slice::from_ref(&group)));
    control.cold_thresholds.remove(name);
    lite::forget_group(services.lite, name).await;
    // The offsets of unknown topics are not in the state log.
    let has_unlogged_offsets = with_offsets && shard.offsets.has_unknown_of(name);
    if with_offsets {
        remove_offsets(services, name).await;
    }
    let retries = control.topics.borrow().retry_topics_of(name);
    let (shared, own): (Vec<_>, Vec<_>) = retries.into_iter().partition(|retry| is_shared(shard, &retry.name, name));
    let own: Vec<_> = own.iter().map(|retry| retry.name.clone()).collect();
    let changes_other_offsets = with_offsets || !shared.is_empty();
    // All three steps run even if a save fails in one. The first error is returned at the end.
    let steps = [
        control.forget(|_, group| group == name).await,
        remove_topics(services, &deleting, &own, Vec::new()).await.map(drop),
        skip(services, &group, None, shared, END).await,
    ];
    pop::forget(services.pop, &Ended::Group(group)).await?;
    if has_unlogged_offsets {
        persist::save_offsets(control).await?;
    }
    save_deletion(services, changes_other_offsets).await?;
    match ticket {
        Some(ticket) => control.groups_saved(ticket).await?,
        None => control.changes_saved().await?,
    }
    steps.into_iter().collect::<Result<(), _>>().map(|()| existed)
}

/// Forgets a group's offsets on every queue.
pub(super) async fn remove_offsets(services: &Services, group: &str) {
    resets::record(services.control.local(), None, group);
    let group: Arc<str> = group.into();
    if services.shard.generations.borrow().formerly_consumed_by(&group).next().is_some() {
        let former_consumer = group.clone();
        generations::change(services.control.local(), move |table| table.remove_former_consumer(&former_consumer))
            .await;
    }
    let remove = move |owner: Rc<Shard>| {
        owner.offsets.remove_group(&group);
        async {}
    };
    services.shard.run_on_all(remove).await;
}

/// Deletes the topics in `names`, skipping unknown names. Returns the names of the deleted topics. `former_consumers`
/// are the groups that consumed the first. They are remembered, so that they read a new topic of that name from its
/// start. The topics' *remains* are what an undelete needs: their settings and offsets (`remains.rs`).
async fn remove_topics(
    services: &Services,
    deleting: &Deleting,
    names: &[Arc<str>],
    former_consumers: Vec<Arc<str>>,
) -> Result<Vec<Arc<str>>, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    let remains = remains::collect(services, names).await;
    // `with_intent` saves these first, so that a start can finish an interrupted deletion.
    let for_restart = remains.clone();
    let deletion = async {
        // A topic that is being created is not published yet.
        let find = |name: &Arc<str>| control.topics.borrow().get(name).or(shard.topics.borrow().stored(name)).cloned();
        let gone = Vec::from_iter(names.iter().filter_map(find));
        // `reserve.time=0` keeps a topic out of the tier. That must outlast its configuration.
        let opted_out = gone.iter().filter(|topic| attributes::reserve_hours(&topic.config) == Some(0));
        let opted_out = Vec::from_iter(opted_out.map(|topic| topic.name.clone()));
        let gone: Vec<Arc<str>> = gone.iter().map(|topic| topic.name.clone()).collect();
        if gone.is_empty() {
            return Ok(gone);
        }
        for name in &gone {
            control.topics.unlist(name);
        }
        let were_static = control.mappings.remove(&gone);
        let change = control.topics_removed(&gone);
        let unmapped = if were_static { control.mappings.publish_and_save().await } else { Ok(()) };
        let consumed = names[0].clone();
        let remember = move |table: &mut Generations| {
            table.add_former_consumers(&consumed, former_consumers);
            for name in opted_out {
                table.keep_opt_out(name);
            }
            for remains in remains {
                table.add_remains(remains);
            }
        };
        let at_log_end = |_: &str| None;
        let purged = making::purge(control, deleting, &gone, Some(change), at_log_end, remember).await;
        purged.and(unmapped).map(|()| gone)
    };
    state_log::with_intent(services.state_log, names, for_restart, deletion).await
}

/// Returns a group's existing POP retry topics for `topic`, in both the V1 and V2 name formats.
fn pop_retry_topics(shard: &Shard, topic: &str, group: &str) -> Vec<Arc<Topic>> {
    [false, true].into_iter().filter_map(|v2| shard.topic(&names::pop_retry_topic(group, topic, v2))).collect()
}

/// Whether another group may use the same retry topic as `group`. For example, `%RETRY%shop_eu_orders` belongs to group
/// `shop` on topic `eu_orders`, to `shop_eu` on `orders`, and to a pull consumer group `shop_eu_orders`.
fn is_shared(shard: &Shard, retry: &str, group: &str) -> bool {
    let rest = retry.strip_prefix(names::RETRY_PREFIX).unwrap_or(retry);
    let is_other = |name: &str| name != group && shard.groups.borrow().get(name).is_some();
    let splits_into_group_and_topic =
        |separator: usize| is_other(&rest[..separator]) && shard.topic(&rest[separator + 1..]).is_some();
    is_other(rest) || rest.match_indices('_').any(|(separator, _)| splits_into_group_and_topic(separator))
}

/// Drops a group's unacknowledged pops and POP retries of `topic` from before `time_ms`, or all of them if it is
/// negative. The caller then resets the offsets of the topic itself.
pub(super) async fn skip_retries(
    services: &Services,
    topic: &Arc<Topic>,
    group: &Arc<str>,
    time_ms: i64,
) -> Result<(), BrokerError> {
    let origin = Some(topic).filter(|topic| generations::is_tracked(&topic.name));
    skip(services, group, origin, pop_retry_topics(&services.shard, &topic.name, group), time_ms).await
}

/// Cancels the redelivery of messages that the group popped before `time_ms` from the topic `origin` or the retry
/// topics `retries`. Also advances its offsets in `retries` to that time. A negative time means now.
async fn skip(
    services: &Services,
    group: &Arc<str>,
    origin: Option<&Arc<Topic>>,
    retries: Vec<Arc<Topic>>,
    time_ms: i64,
) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let voided: Vec<Arc<Topic>> = retries.iter().chain(origin).cloned().collect();
    if voided.is_empty() {
        return Ok(());
    }
    let ended = Ended::Skipped { group: group.clone(), topics: voided.iter().map(|topic| topic.id).collect() };
    let name = group.clone();
    // The cutoff is a steady time. It must not lie ahead, or it would cancel the pops that follow the skip too.
    let next_ms = generations::next(shard).ms;
    let before_ms = if time_ms < 0 { next_ms } else { shard.clock.steady_of_date(time_ms).min(next_ms) };
    let void = move |table: &mut Generations| {
        for topic in &voided {
            table.record_skip(topic.name.clone(), name.clone(), before_ms);
        }
    };
    generations::change(services.control.local(), void).await;
    for retry in retries {
        resets::record(services.control.local(), Some(&retry.name), group);
        for queue in 0..retry.config.read_queue_nums.max(0) as u32 {
            let (key, group) = (QueueKey { topic: retry.id, queue }, group.clone());
            let moved = shard.run_on(shard.owner(key), move |owner| move_forward(owner, key, group, time_ms));
            moved.await.ok_or_else(stopping)??;
        }
    }
    Ok(pop::forget(services.pop, &ended).await?)
}

async fn move_forward(owner: Rc<Shard>, key: QueueKey, group: Arc<str>, time_ms: i64) -> Result<(), StoreError> {
    owner.caught_up().await;
    let target = time_target(&owner, key, time_ms).await? as i64;
    if owner.offsets.get(key, &group).unwrap_or(0) < target {
        owner.offsets.reset(key, &group, target);
    }
    Ok(())
}

/// Persists the offsets that an operator has just set for `group` on `topics`, so that after a restart neither earlier
/// POP checkpoints nor a slave's older copy undo them.
pub(super) async fn settle_reset(
    services: &Services,
    mut topics: Vec<Arc<str>>,
    group: Arc<str>,
) -> Result<(), BrokerError> {
    match &topics[..] {
        [] => return Ok(()),
        [topic] => resets::record(services.control.local(), Some(topic), &group),
        _ => resets::record(services.control.local(), None, &group),
    }
    topics.retain(|topic| generations::is_tracked(topic));
    let before_ms = generations::next(&services.shard).ms;
    let record = move |table: &mut Generations| {
        for topic in topics {
            table.record_move(topic, group.clone(), before_ms);
        }
    };
    generations::change(services.control.local(), record).await;
    Ok(persist::save_changed_offsets(services.control.local()).await?)
}
