//! Handles `LITE_SUBSCRIPTION_CTL`, and sends `NOTIFY_UNSUBSCRIBE_LITE` to a client that loses an exclusive lite topic.
//! Runs on the control shard.
use crate::control::confirm;
use crate::delivery::lite::{find_group, invalid, look_again, queue_name};
use crate::delivery::pop::notify_queue_changed;
use crate::handlers::Services;
use crate::handlers::client::body;
use crate::handlers::request::Request;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes::LiteRules;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::queue_info::{bounds, queue_key};
use uringmq_proto::body::lite::{Action, OffsetOption, SubscriptionChange, SubscriptionChanges};
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::{Response, Value};
use uringmq_proto::names;
use uringmq_proto::types::ConnId;
use uringmq_runtime::yield_to_io;

const CLIENT_ID_BYTES_MAX: usize = 255;
/// The maximum number of changes per request. Requests run one at a time, so a long request would delay the others.
const CHANGES_MAX: usize = 1024;

type Queues = BTreeSet<Arc<str>>;

/// Handles `LITE_SUBSCRIPTION_CTL`. Applies the changes in order and stops at the first error. A change without a
/// client, group or topic is skipped.
pub(crate) async fn change_subscriptions(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let changes: SubscriptionChanges = if req.cmd.body.is_empty() { Default::default() } else { body(req)? };
    if changes.subscription_set.is_empty() {
        return Err(BrokerError::refused(code::ILLEGAL_OPERATION, "the request body has no subscriptionSet"));
    }
    if changes.subscription_set.len() > CHANGES_MAX {
        return Err(invalid(format!(
            "subscriptionSet has {} changes, limit {CHANGES_MAX}",
            changes.subscription_set.len()
        )));
    }
    let turn = services.lite.subscribing.take().await;
    for change in &changes.subscription_set {
        yield_to_io().await; // each change may scan all groups
        if [&change.client_id, &change.group, &change.topic].iter().any(|name| name.trim().is_empty()) {
            continue;
        }
        match change.action.ok_or_else(|| BrokerError::Body("action is missing".into()))? {
            Action::PartialAdd => add(services, change, req.origin.conn).await?,
            Action::PartialRemove => remove(services, change).await?,
            Action::CompleteAdd => replace(services, change, req.origin.conn)?,
            Action::CompleteRemove => {
                let mut registry = services.lite.registry();
                if let Some(members) = registry.members_mut(&change.topic, &change.group) {
                    members.leave(&change.client_id);
                }
                registry.retain(|_, _| true); // drops the groups that have no client left
            }
        }
    }
    drop(turn);
    let may_reset_offsets =
        |change: &SubscriptionChange| matches!(change.action, Some(Action::PartialAdd | Action::PartialRemove));
    if changes.subscription_set.iter().any(may_reset_offsets) {
        confirm::confirm(&services.control).await?;
    }
    Ok(Response::ok())
}

fn queues_of(change: &SubscriptionChange) -> Result<Queues, BrokerError> {
    let named = |lite: &String| queue_name(&change.topic, lite, ("liteTopicSet", code::INVALID_PARAMETER));
    change.lite_topic_set.iter().map(|lite| named(lite).map(Arc::from)).collect()
}

/// Validates the topic name, the client id and the group's `consumeEnable`. Returns the group's lite subscription
/// settings.
fn admit(services: &Services, change: &SubscriptionChange) -> Result<LiteRules, BrokerError> {
    names::check_topic(&change.topic).map_err(|e| invalid(e.to_string()))?;
    if change.client_id.len() > CLIENT_ID_BYTES_MAX {
        return Err(invalid(format!("clientId has {} bytes, limit {CLIENT_ID_BYTES_MAX}", change.client_id.len())));
    }
    let group = find_group(services.lite, &change.group).ok().filter(|group| group.config.consume_enable);
    group.map(|group| LiteRules::of(&group.config.attributes)).ok_or_else(|| {
        let remark = format!("group[{}] is unknown or has consumeEnable=false", change.group);
        BrokerError::refused(code::ILLEGAL_OPERATION, remark)
    })
}

/// Fails if the change would raise the number of clients or subscriptions above `maxLiteSubscriptionCount`.
fn check_quota(services: &Services, change: &SubscriptionChange, queues: &Queues) -> Result<(), BrokerError> {
    let max = services.shard.config.borrow().lite_subscriptions_max;
    let mut registry = services.lite.registry();
    let (clients, subscriptions) = registry.counts();
    let client = registry.members_mut(&change.topic, &change.group).and_then(|all| all.client(&change.client_id));
    let more = match (client, change.action) {
        (None, _) => queues.len(),
        (Some(client), Some(Action::CompleteAdd)) if !change.keeps_unlisted => {
            queues.len().saturating_sub(client.queues.len())
        }
        (Some(client), _) => queues.difference(&client.queues).count(),
    };
    for (what, now, more) in [("subscriptions", subscriptions, more), ("clients", clients, client.is_none().into())] {
        if more > 0 && now + more > max {
            let remark =
                format!("request would result in {} lite {what}, limit {max} (maxLiteSubscriptionCount)", now + more);
            return Err(BrokerError::refused(code::LITE_SUBSCRIPTION_QUOTA_EXCEEDED, remark));
        }
    }
    Ok(())
}

/// Adds subscriptions. Offsets are reset after the previous subscriber is evicted and before the new one is registered,
/// so that neither pops from the other's offset.
async fn add(services: &Services, change: &SubscriptionChange, conn: ConnId) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let rules = admit(services, change)?;
    let queues = queues_of(change)?;
    if rules.wildcard {
        let remark = format!("group[{}] has lite.sub.wildcard: it takes COMPLETE_ADD only", change.group);
        return Err(BrokerError::refused(code::ILLEGAL_OPERATION, remark));
    }
    if let Some(OffsetOption::Offset(value @ ..0) | OffsetOption::TailN(value @ ..0)) = change.offset_option {
        return Err(invalid(format!("offsetOption's value is {value}, not 0 or more")));
    }
    check_quota(services, change, &queues)?;
    // A lite topic that does not exist yet is created if the option would give the group an offset in it.
    let (committed, end) = (None, 0);
    let sets_offset = change.offset_option.is_some_and(|option| selected_offset(option, committed, end).is_some());
    if sets_offset && shard.config().light_queues() && shard.topic(&change.topic).is_some() {
        services.control.local().deletions.await_none().await;
        services.control.local().topics.create_light_queues(queues.iter().map(|queue| &**queue))?;
    }
    for queue in &queues {
        if rules.exclusive {
            let has_evicted = evict(services, change, queue);
            if has_evicted && rules.reset_on_eviction {
                seek(shard, &change.group, queue, OffsetOption::MIN).await?;
            }
        }
        if let Some(option) = change.offset_option {
            seek(shard, &change.group, queue, option).await?;
        }
    }
    register(services, change, conn, &queues, rules);
    Ok(())
}

fn replace(services: &Services, change: &SubscriptionChange, conn: ConnId) -> Result<(), BrokerError> {
    let rules = admit(services, change)?;
    let mut queues = if rules.wildcard { Queues::new() } else { queues_of(change)? };
    if rules.exclusive {
        remove_lost(services, change, conn, &mut queues);
    }
    check_quota(services, change, &queues)?;
    if !change.keeps_unlisted {
        services.lite.registry().members_or_new(&change.topic, &change.group).keep_only(&change.client_id, &queues);
    }
    register(services, change, conn, &queues, rules);
    services.lite.registry().members_or_new(&change.topic, &change.group).mark_listed(&change.client_id);
    Ok(())
}

/// Removes from a full list the queues that the client has lost to another. It may have missed the notice, and gets it
/// again.
fn remove_lost(services: &Services, change: &SubscriptionChange, conn: ConnId, queues: &mut Queues) {
    let evicted = BTreeSet::from_iter(change.evicted_set.iter().map(String::as_str));
    let mut registry = services.lite.registry();
    let members = registry.members_or_new(&change.topic, &change.group);
    queues.retain(|queue| {
        let (_, lite) = names::lite_parts(queue).unwrap_or_default();
        let is_kept = members.may_list(&change.client_id, queue, evicted.contains(lite));
        if !is_kept {
            notify_eviction(services, &change.group, lite, &change.client_id, conn);
        }
        is_kept
    });
}

/// Registers the client and its subscriptions to `queues`, and wakes its waiting pops.
fn register(services: &Services, change: &SubscriptionChange, conn: ConnId, queues: &Queues, rules: LiteRules) {
    let id: Arc<str> = change.client_id.as_str().into();
    let wildcard_changed = {
        let mut registry = services.lite.registry();
        let members = registry.members_or_new(&change.topic, &change.group);
        members.join(&id, conn, services.shard.steady_ms());
        for queue in queues {
            members.add(&id, queue);
        }
        members.set_wildcard(rules.wildcard)
    };
    if wildcard_changed {
        look_again(services.lite, &change.topic, &change.group, None);
    } else {
        services.lite.waiters.wake(&change.group, Some(&id));
    }
}

async fn remove(services: &Services, change: &SubscriptionChange) -> Result<(), BrokerError> {
    let mut queues = queues_of(change)?;
    match services.lite.registry().members_mut(&change.topic, &change.group) {
        Some(members) => queues.retain(|queue| members.remove(&change.client_id, queue)),
        None => return Ok(()),
    }
    if LiteRules::of(&find_group(services.lite, &change.group)?.config.attributes).reset_on_leaving {
        for queue in &queues {
            seek(&services.shard, &change.group, queue, OffsetOption::MIN).await?;
        }
    }
    Ok(())
}

/// Unsubscribes the group's other clients from `queue` and notifies them. Returns whether there were any.
fn evict(services: &Services, change: &SubscriptionChange, queue: &str) -> bool {
    let mut registry = services.lite.registry();
    let Some(members) = registry.members_mut(&change.topic, &change.group) else { return false };
    let evicted = members.evict_others(&change.client_id, queue);
    let (_, lite) = names::lite_parts(queue).unwrap_or_default();
    for (id, conn) in &evicted {
        notify_eviction(services, &change.group, lite, id, *conn);
    }
    !evicted.is_empty()
}

fn notify_eviction(services: &Services, group: &str, lite: &str, client_id: &str, conn: ConnId) {
    let ext = [("liteTopic", lite), ("consumerGroup", group), ("clientId", client_id)];
    let ext = ext.map(|(name, value)| (name, Value::from(value.to_owned())));
    services.shard.push_oneway(conn, request::NOTIFY_UNSUBSCRIBE_LITE, ext.into(), Vec::new());
}

/// Returns the offset that `option` selects, given the group's offset `now` and the queue's max offset `end`. `None`
/// means no change.
fn selected_offset(option: OffsetOption, now: Option<i64>, end: i64) -> Option<i64> {
    let to = match option {
        OffsetOption::MIN => 0,
        OffsetOption::MAX => end,
        OffsetOption::Offset(offset) => offset,
        OffsetOption::TailN(count) => now?.saturating_sub(count).max(0),
        OffsetOption::Policy(_) | OffsetOption::Timestamp(_) => return None,
    };
    (now != Some(to)).then_some(to)
}

/// Resets the group's offset on the queue's owner.
async fn seek(shard: &Rc<Shard>, group: &str, queue: &str, option: OffsetOption) -> Result<(), BrokerError> {
    let Some(key) = queue_key(shard, queue, 0) else { return Ok(()) };
    let group = group.to_owned();
    let done = shard.run_on(shard.owner(key), move |owner| async move {
        owner.caught_up().await;
        if let Some(to) = selected_offset(option, owner.offsets.get(key, &group), bounds(&owner, key).1 as i64) {
            owner.offsets.reset(key, &group, to);
            notify_queue_changed(&owner, key);
        }
    });
    Ok(done.await.ok_or_else(stopping)?)
}
