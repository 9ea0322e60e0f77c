//! The lite topic queries of `mqadmin`, and `TRIGGER_LITE_DISPATCH`. Runs on the control shard.
use crate::control::persist;
use crate::delivery::lite::{check_bound, find_group, find_parent, invalid, is_lite, look_again};
use crate::handlers::Services;
use crate::handlers::balance::queues_of_route;
use crate::handlers::client::json_answer;
use crate::handlers::request::{Answer, Request};
use crate::handlers::stats::lag;
use hashbrown::HashSet;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::queue_info::{Facts, Wanted, facts_of, queue_key};
use uringmq_proto::body::lite::{
    BrokerLiteInfo, LiteClientInfo, LiteGroupInfo, LiteLag, LiteTopicInfo, ParentTopicInfo,
};
use uringmq_proto::body::stats::OffsetWrapper;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::lite::{GetLiteClientInfo, GetLiteGroupInfo, GetLiteTopicInfo, TriggerLiteDispatch};
use uringmq_proto::headers::topic::TopicOnly;
use uringmq_proto::names::{self, perm};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, sharding};

/// The maximum number of lite topics in one list of a response.
const LISTED_MAX: usize = 10_000;

/// Validates the list size requested in the header `field`, and caps it at `LISTED_MAX`.
fn listed(field: &str, asked: i32) -> Result<usize, BrokerError> {
    match usize::try_from(asked) {
        Ok(count @ 1..) => Ok(count.min(LISTED_MAX)),
        _ => Err(BrokerError::refused(code::SYSTEM_ERROR, format!("{field} is {asked}, not 1 or more"))),
    }
}

/// Topics and light queues that have, or had, a message.
async fn written(shard: &Rc<Shard>) -> HashSet<Arc<str>> {
    let names = shard.run_on_all(|s| async move {
        s.queues.all().iter().filter(|q| q.cq.max().0 > 0).map(|q| q.topic.name.clone()).collect::<Vec<_>>()
    });
    names.await.into_iter().flatten().collect()
}

fn groups_by_parent(services: &Services) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, group) in services.control.local().groups.borrow().all() {
        if let Some(parent) = attributes::lite_parent(&group.attributes) {
            all.entry(parent.to_owned()).or_default().insert(name.to_string());
        }
    }
    all
}

fn parent_of(services: &Services, group: &str) -> Result<String, BrokerError> {
    let parent = attributes::lite_parent(&find_group(services.lite, group)?.config.attributes).map(str::to_owned);
    parent.ok_or_else(|| invalid(format!("group[{group}] has no lite.bind.topic")))
}

/// Returns the offsets and store times of one lite topic's queue. A missing lite topic is reported as empty.
async fn facts(shard: &Rc<Shard>, queue: &str, group: Option<&str>, wanted: Wanted) -> Result<Facts, BrokerError> {
    let mut all = facts_of(shard, queue_key(shard, queue, 0).into_iter().collect(), group, wanted).await?;
    Ok(all.pop().map(|(_, facts)| facts).unwrap_or_default())
}

/// Handles `GET_BROKER_LITE_INFO`.
pub(crate) async fn broker_info(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let written = written(&services.shard).await;
    let offset_table_size =
        persist::with_offsets_table(services.control.local(), |table| table.offset_table.len()).await;
    let orders = services.pop.shards.run_on_all(|pop| async move { pop.orders.count(|key| is_lite(&pop.shard, key)) });
    let order_info_count = orders.await.into_iter().sum();
    let (event_map_size, lite_subscription_count) = services.lite.registry().counts();
    let topics = services.control.local().topics.borrow();
    let parents = topics.all().filter(|topic| attributes::is_lite(&topic.config));
    Ok(Response::ok().body(fastjson::to_vec(&BrokerLiteInfo {
        cq_table_size: written.len(),
        current_lmq_num: written.iter().filter(|name| names::is_light_queue(name)).count(),
        event_map_size,
        group_meta: groups_by_parent(services),
        lite_subscription_count,
        max_lmq_num: services.shard.config().lmq_queues_max,
        offset_table_size,
        order_info_count,
        store_type: "default".to_owned(),
        topic_meta: parents.map(|topic| (topic.name.to_string(), attributes::lite_minutes(&topic.config))).collect(),
    })))
}

/// Handles `GET_PARENT_TOPIC_INFO`.
pub(crate) async fn parent_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = TopicOnly::decode(req.cmd)?;
    let parent = find_parent(&services.shard, h.topic)?;
    let written = written(&services.shard).await;
    Ok(Response::ok().body(fastjson::to_vec(&ParentTopicInfo {
        groups: groups_by_parent(services).remove(h.topic).unwrap_or_default(),
        lite_topic_count: written.iter().filter_map(|name| names::lite_parts(name)).filter(|p| p.0 == h.topic).count(),
        lmq_num: written.iter().filter(|name| names::is_light_queue(name)).count(),
        topic: h.topic.to_owned(),
        ttl: attributes::lite_minutes(&parent.config),
    })))
}

/// Handles `GET_LITE_TOPIC_INFO`.
pub(crate) async fn topic_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GetLiteTopicInfo::decode(req.cmd)?;
    find_parent(shard, h.parent_topic)?;
    let queue = names::lite_queue(h.parent_topic, h.lite_topic);
    let facts = facts(shard, &queue, None, Wanted { last: true, ..Wanted::default() }).await?;
    let route = services.control.local().registration.route(h.parent_topic).await;
    let writable = route.map(|route| queues_of_route(h.parent_topic, &route, perm::WRITE)).unwrap_or_default();
    let home = writable.get(sharding::queue_of(h.lite_topic, writable.len()));
    Ok(Response::ok().body(fastjson::to_vec(&LiteTopicInfo {
        lite_topic: h.lite_topic.to_owned(),
        parent_topic: h.parent_topic.to_owned(),
        sharding_to_broker: home.is_none_or(|queue| queue.broker_name == shard.config().broker_name),
        subscriber: services.lite.registry().subscribers(&queue),
        topic_offset: facts.topic_offset(),
    })))
}

/// Handles `GET_LITE_CLIENT_INFO`.
pub(crate) fn client_info(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let h = GetLiteClientInfo::decode(req.cmd)?;
    let most = listed("maxCount", h.max_count)?;
    find_parent(shard, h.parent_topic)?;
    find_group(services.lite, h.group)?;
    check_bound(shard, h.group, h.parent_topic)?;
    let mut registry = services.lite.registry();
    let client = registry.members_mut(h.parent_topic, h.group).and_then(|members| members.client(h.client_id));
    Ok(json_answer(&LiteClientInfo {
        client_id: h.client_id.to_owned(),
        group: h.group.to_owned(),
        last_access_time: client.map_or(-1, |client| client.heard_ms + shard.skew_ms()),
        last_consume_time: 0,
        lite_topic_count: client.map_or(-1, |client| client.queues.len() as i64),
        lite_topic_set: client.map(|client| client.queues.iter().take(most).map(ToString::to_string).collect()),
        parent_topic: h.parent_topic.to_owned(),
    }))
}

/// Handles `GET_LITE_GROUP_INFO`.
pub(crate) async fn group_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = GetLiteGroupInfo::decode(req.cmd)?;
    let mut info = LiteGroupInfo {
        earliest_unconsumed_timestamp: -1,
        group: h.group.to_owned(),
        lite_topic: h.lite_topic.map(str::to_owned),
        parent_topic: parent_of(services, h.group)?,
        ..LiteGroupInfo::default()
    };
    match h.lite_topic {
        Some(lite) => add_one_lag(&services.shard, lite, &mut info).await?,
        None => add_top_lags(services, listed("topK", h.top_k)?, &mut info).await?,
    }
    Ok(Response::ok().body(fastjson::to_vec(&info)))
}

async fn add_one_lag(shard: &Rc<Shard>, lite: &str, info: &mut LiteGroupInfo) -> Result<(), BrokerError> {
    let wanted = Wanted { before: true, at: true, ..Wanted::default() };
    let facts = facts(shard, &names::lite_queue(&info.parent_topic, lite), Some(&info.group), wanted).await?;
    if facts.max == 0 {
        info.total_lag_count = -1;
    } else if facts.committed.is_some() {
        let offsets = OffsetWrapper { pull_offset: 0, ..lag(&facts) };
        info.total_lag_count = offsets.broker_offset - offsets.consumer_offset;
        info.earliest_unconsumed_timestamp = facts.at_ms.unwrap_or(-1);
        info.lite_topic_offset_wrapper = Some(offsets);
    }
    Ok(())
}

/// Adds the `most` largest lags among the lite topics on which the group has an offset. The ranking by age stays empty
/// unless `liteLagLatencyCollectEnable` is on.
async fn add_top_lags(services: &Services, most: usize, info: &mut LiteGroupInfo) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let key_of = |queue: &Arc<Topic>| QueueKey { topic: queue.id, queue: 0 };
    let keys = services.control.local().topics.borrow().lites_of(&info.parent_topic).map(key_of).collect();
    let all = facts_of(shard, keys, Some(&info.group), Wanted { at: true, ..Wanted::default() }).await?;
    let topics = shard.topics.borrow();
    let lags = all.iter().filter_map(|(key, facts)| {
        Some(LiteLag {
            earliest_unconsumed_timestamp: facts.at_ms.unwrap_or(-1),
            lag_count: facts.max as i64 - facts.committed?.max(facts.min as i64),
            lite_topic: names::lite_parts(&topics.by_id(key.topic)?.name)?.1.to_owned(),
        })
    });
    let mut lags: Vec<LiteLag> = lags.filter(|lag| lag.lag_count > 0).collect();
    info.total_lag_count = lags.iter().map(|lag| lag.lag_count).sum();
    lags.sort_by_key(|lag| Reverse(lag.lag_count));
    info.lag_count_top_k = Some(lags.iter().take(most).cloned().collect());
    lags.sort_by_key(|lag| lag.earliest_unconsumed_timestamp);
    lags.truncate(if shard.config().lite_lag_by_age { most } else { 0 });
    info.earliest_unconsumed_timestamp = lags.first().map_or(-1, |lag| lag.earliest_unconsumed_timestamp);
    info.lag_timestamp_top_k = Some(lags);
    Ok(())
}

/// Handles `TRIGGER_LITE_DISPATCH`.
pub(crate) fn trigger_dispatch(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = TriggerLiteDispatch::decode(req.cmd)?;
    look_again(services.lite, &parent_of(services, h.group)?, h.group, h.client_id);
    Ok(Response::ok().into())
}
