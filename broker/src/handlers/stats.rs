//! Topic and group statistics for operators. Querying an unknown topic or queue never creates it.
mod admin_state;
mod ages;
mod backlog;
mod backlog_details;
mod by_topic;
mod consume_stats;
pub(crate) mod disk_outlook;
mod expired;
pub(crate) mod expiring;
mod forecast;
mod holders;
mod lag_history;
mod lite_lags;
mod members;
pub(crate) mod metrics;
pub(crate) mod old_dead_letters;
pub(crate) mod position;
pub(crate) mod report;
mod samples;
mod selection;
mod survey;
mod topic_usage;
pub(crate) mod traffic_history;
mod visible;
mod waiting_metrics;

pub(crate) use admin_state::{AdminState, sample};
pub(crate) use expired::{count_dropped, report_expired, report_released, unconsumed_below};
pub(crate) use expiring::unconsumed_expiry;
pub(crate) use traffic_history::totals;

use crate::delivery::dedup;
use crate::handlers::Services;
use crate::handlers::request::Request;
use backlog::is_unsubscribed;
use consume_stats::{GROUPS_PER_STEP, Reading};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use traffic_history::{DAY, HOUR, MINUTE};
use uringmq_broker_rules::metadata::snapshot::{Group, Subscription, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::queue_info::{Facts, Wanted, facts_of};
use uringmq_broker_shard::queue_info::{groups_of_topic, tier_deadline, topics_of_group};
use uringmq_broker_shard::traffic::Series;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::heartbeat::SubscriptionData;
use uringmq_proto::body::on_call::{GROUP_LAG, TOPIC_RESENDS};
use uringmq_proto::body::stats::{
    BrokerConsumeStats, BrokerStatsData, BrokerStatsItem, ConsumeStats, ConsumeTimeSpan, ConsumeTimeSpanBody,
    GroupList, OffsetWrapper, QuerySubscriptionBody, TopicList, TopicStatsTable, WITH_USAGE,
};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::{
    GetBrokerConsumeStats, GetConsumeStats, GroupOnly, TopicAndGroup, ViewBrokerStats,
};
use uringmq_proto::headers::topic::TopicOnly;
use uringmq_proto::names::split_topic_group;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// Collects offsets and store times for queues `0..queues` of a topic from their owner shards, in queue order.
async fn gather(
    shard: &Rc<Shard>,
    topic: &Topic,
    queues: i32,
    group: Option<&str>,
    wanted: Wanted,
) -> Result<Vec<Facts>, StoreError> {
    let keys = (0..queues.max(0) as u32).map(|queue| QueueKey { topic: topic.id, queue }).collect();
    Ok(facts_of(shard, keys, group, wanted).await?.into_iter().map(|(_, facts)| facts).collect())
}

fn message_queue(broker: &str, topic: &Topic, queue: u32) -> MessageQueue {
    MessageQueue { broker_name: broker.to_owned(), queue_id: queue as i32, topic: topic.name.to_string() }
}

fn find_topic(shard: &Shard, name: &str) -> Result<Arc<Topic>, BrokerError> {
    shard.topic(name).ok_or_else(|| BrokerError::NoTopic(name.to_owned()))
}

/// Handles `GET_TOPIC_STATS_INFO`. Only UringMQ's tools send [`WITH_USAGE`], so mqadmin gets no field that is new to it.
pub(crate) async fn topic_stats(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = TopicOnly::decode(req.cmd)?;
    let topic = find_topic(shard, h.topic)?;
    let wants_usage = req.cmd.ext.get(WITH_USAGE) == Some("true");
    let mut queues = topic.config.read_queue_nums.max(topic.config.write_queue_nums);
    if wants_usage {
        // The queues that a resize has removed still take space.
        let id = topic.id;
        let last_filled = move |owner: Rc<Shard>| async move {
            owner.queues_of(id).filter(|queue| queue.min() < queue.cq.max().0).map(|queue| queue.key.queue).max()
        };
        let filled = shard.run_on_all(last_filled).await.into_iter().flatten();
        queues = filled.map(|id| id as i32 + 1).fold(queues, i32::max);
    }
    let until = tier_deadline();
    let all = gather(shard, &topic, queues, None, Wanted { last: true, ..Wanted::default() }).await?;
    let mut usage = Vec::new();
    if wants_usage {
        let (id, queues) = (topic.id, all.len() as u32);
        let rows = services.shards.run_on_all(move |services| topic_usage::own_rows(services, id, queues, until));
        usage.extend(rows.await.into_iter().flatten());
    }
    let broker = shard.config().broker_name.clone();
    let rows = all.iter().map(|facts| (message_queue(&broker, &topic, facts.queue), facts.topic_offset()));
    let topic_put_tps = traffic_history::rate(services, Series::Put(topic.id)).await;
    let body = TopicStatsTable { offset_table: rows.collect(), topic_put_tps, usage };
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

/// Builds one queue's row of `GET_CONSUME_STATS`. A committed offset beyond the queue's end, left by a deleted topic of
/// the same name, is clamped so that lag is never negative. Expired messages do not count as lag.
pub(crate) fn lag(facts: &Facts) -> OffsetWrapper {
    let broker_offset = facts.max as i64;
    let consumer_offset = facts.committed.unwrap_or(0).max(facts.min as i64).min(broker_offset);
    OffsetWrapper {
        broker_offset,
        consumer_offset,
        last_timestamp: facts.before_ms.unwrap_or(0),
        pull_offset: facts.pulled.unwrap_or(0).min(broker_offset).max(consumer_offset),
    }
}

fn find_group(shard: &Shard, name: &str) -> Option<Arc<Group>> {
    shard.groups.borrow().get(name).cloned()
}

/// Returns the topics that a group has offsets on, subscribes to, or consumed before they were recreated.
async fn topics_of(shard: &Rc<Shard>, group: &str) -> Vec<Arc<Topic>> {
    let topics = shard.topics.borrow().clone();
    let with_offsets = topics_of_group(shard, group).await;
    let mut names: BTreeSet<Arc<str>> =
        with_offsets.iter().filter_map(|id| Some(topics.by_id(*id)?.name.clone())).collect();
    if let Some(found) = find_group(shard, group)
        // Members that broadcast keep their offsets themselves, so rows for them would show a lag that only grows.
        && let Some(online) = found.online.as_ref().filter(|online| !online.broadcasting)
    {
        names.extend(online.subscriptions.keys().filter(|name| !backlog::is_lite_parent(&found, name)).cloned());
    }
    names.extend(shard.generations.borrow().formerly_consumed_by(group).cloned());
    names.iter().filter_map(|name| topics.get(name).cloned()).collect()
}

/// Handles `GET_CONSUME_STATS`.
pub(crate) async fn consume_stats(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GetConsumeStats::decode(req.cmd)?;
    let listed = h.topic_list.map(|list| list.split(';').map(str::trim).filter(|t| !t.is_empty()).collect::<Vec<_>>());
    let topics: Vec<Arc<Topic>> = match (&listed, h.topic) {
        (Some(names), _) => names.iter().filter_map(|name| shard.topic(name)).collect(),
        (None, Some(name)) => shard.topic(name).into_iter().collect(),
        (None, None) => topics_of(shard, h.consumer_group).await,
    };
    let group = find_group(shard, h.consumer_group);
    let name = Arc::<str>::from(h.consumer_group);
    let wanted = topics.into_iter().filter(|topic| listed.is_some() || !is_unsubscribed(group.as_deref(), &topic.name));
    let readings = wanted.map(|topic| Reading { group: name.clone(), topic }).collect();
    let mut stats = ConsumeStats::default();
    for of_topic in consume_stats::collect(services, readings, tier_deadline()).await? {
        stats.offset_table.extend(of_topic.offset_table.0);
        stats.consume_tps += of_topic.consume_tps;
    }
    Ok(Response::ok().body(fastjson::to_vec(&stats)))
}

/// Handles `GET_BROKER_CONSUME_STATS`.
pub(crate) async fn broker_consume_stats(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GetBrokerConsumeStats::decode(req.cmd)?;
    let mut body = BrokerConsumeStats { broker_addr: broker_addr(shard), ..BrokerConsumeStats::default() };
    let mut names = Vec::from_iter(shard.groups.borrow().by_name.keys().cloned());
    names.sort_unstable();
    let until = tier_deadline();
    for step in names.chunks(GROUPS_PER_STEP) {
        let mut readings = consume_stats::readings_of(shard, step.into()).await;
        readings.retain(|reading| !h.is_order || reading.topic.config.order);
        let collected = consume_stats::collect(services, readings[..].into(), until).await?;
        let mut by_group = BTreeMap::<Arc<str>, Vec<ConsumeStats>>::new();
        for (reading, stats) in readings.into_iter().zip(collected) {
            for row in stats.offset_table.values() {
                body.total_diff = body.total_diff.saturating_add(row.broker_offset - row.consumer_offset);
                body.total_inflight_diff =
                    body.total_inflight_diff.saturating_add(row.pull_offset - row.consumer_offset);
            }
            by_group.entry(reading.group).or_default().push(stats);
        }
        for name in step {
            let per_topic = by_group.remove(name).unwrap_or_default();
            body.consume_stats_list.push(BTreeMap::from([(name.to_string(), per_topic)]));
        }
        yield_to_io().await;
    }
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

/// This broker's client address: `brokerIP1` and the listening port.
pub(crate) fn broker_addr(shard: &Shard) -> String {
    shard.address()
}

/// Builds one queue's row of `QUERY_CONSUME_TIME_SPAN`.
fn time_span(queue: MessageQueue, facts: &Facts, now_ms: i64) -> ConsumeTimeSpan {
    const UNKNOWN: i64 = -1;
    let consumed = facts.committed.unwrap_or(0);
    let first_ms = facts.first_ms.unwrap_or(UNKNOWN);
    let behind = consumed < facts.max as i64;
    ConsumeTimeSpan {
        message_queue: queue,
        min_time_stamp: first_ms,
        max_time_stamp: facts.last_ms.unwrap_or(UNKNOWN),
        consume_time_stamp: if consumed > 0 { facts.before_ms.unwrap_or(UNKNOWN) } else { first_ms },
        delay_time: match facts.at_ms {
            Some(at_ms) if behind => (now_ms - at_ms).max(0),
            _ => 0,
        },
    }
}

/// Handles `QUERY_CONSUME_TIME_SPAN`.
pub(crate) async fn consume_time_span(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = TopicAndGroup::decode(req.cmd)?;
    let topic = find_topic(shard, h.topic)?;
    let wanted = Wanted { first: true, last: true, before: true, at: true };
    let all = gather(shard, &topic, topic.config.write_queue_nums, Some(h.group), wanted).await?;
    let broker = shard.config().broker_name.clone();
    let now_ms = shard.now_ms();
    let spans = all.iter().map(|facts| time_span(message_queue(&broker, &topic, facts.queue), facts, now_ms));
    Ok(Response::ok().body(fastjson::to_vec(&ConsumeTimeSpanBody { consume_time_span_set: spans.collect() })))
}

/// Handles `QUERY_TOPIC_CONSUME_BY_WHO`: lists the groups that subscribe to the topic or have offsets on it.
pub(crate) async fn consumed_by_whom(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = TopicOnly::decode(req.cmd)?;
    let groups = shard.groups.borrow().clone();
    let subscribes =
        |group: &&Arc<Group>| group.online.as_ref().is_some_and(|online| online.subscriptions.contains_key(h.topic));
    let mut names: BTreeSet<Arc<str>> = groups.by_name.values().filter(subscribes).map(|g| g.name.clone()).collect();
    if let Some(topic) = shard.topic(h.topic) {
        names.extend(groups_of_topic(shard, topic.id).await);
    }
    let group_list = names.iter().map(|name| name.to_string()).collect();
    Ok(Response::ok().body(fastjson::to_vec(&GroupList { group_list })))
}

/// Handles `QUERY_TOPICS_BY_CONSUMER`: lists the topics that a group has offsets on.
pub(crate) async fn topics_by_consumer(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GroupOnly::decode(req.cmd)?;
    let ids = topics_of_group(shard, h.group).await;
    let topics = shard.topics.borrow().clone();
    let mut topic_list: Vec<String> = ids.iter().filter_map(|id| Some(topics.by_id(*id)?.name.to_string())).collect();
    topic_list.sort_unstable();
    let body = TopicList { broker_addr: Some(broker_addr(shard)), topic_list };
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

/// Handles `QUERY_SUBSCRIPTION_BY_CONSUMER`: returns an online group's subscription to a topic.
pub(crate) async fn subscription_by_consumer(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = TopicAndGroup::decode(req.cmd)?;
    let group = find_group(&services.shard, h.group);
    let online = group.as_ref().and_then(|group| group.online.as_ref());
    let subscription = online.and_then(|online| online.subscriptions.get(h.topic));
    let body = QuerySubscriptionBody {
        group: h.group.to_owned(),
        subscription_data: subscription.map(|subscription| subscription_data(h.topic, subscription)),
        topic: h.topic.to_owned(),
    };
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

/// Converts a subscription to the wire format used in heartbeats.
pub(crate) fn subscription_data(topic: &str, subscription: &Subscription) -> SubscriptionData {
    let tags = subscription.expression.split("||").map(str::trim).filter(|tag| !tag.is_empty());
    SubscriptionData {
        class_filter_mode: false,
        code_set: subscription.codes.clone(),
        expression_type: subscription.expression_type.clone(),
        sub_string: subscription.expression.clone(),
        sub_version: subscription.version,
        tags_set: if subscription.codes.is_empty() { Vec::new() } else { tags.map(str::to_owned).collect() },
        topic: topic.to_owned(),
    }
}

/// Handles `VIEW_BROKER_STATS_DATA` on shard 0: returns counts for the last minute, hour and day. A name or key without
/// traffic gets a "not exist" error, which tools expect.
pub(crate) async fn broker_stats(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = ViewBrokerStats::decode(req.cmd)?;
    let history = &services.admin.history;
    history.collect(&services.shard).await;
    let data = series_named(&services.shard, h.stats_name, h.stats_key).and_then(|series| {
        let item = |window| {
            let (count, seconds) = history.within(&series, window)?;
            let sum = if h.stats_name.ends_with("_SIZE") { count.bytes } else { count.messages };
            let avgpt = sum as f64 / count.requests.max(1) as f64;
            Some(BrokerStatsItem { avgpt, sum: sum as i64, tps: sum as f64 / seconds })
        };
        Some(BrokerStatsData { stats_minute: item(MINUTE)?, stats_hour: item(HOUR)?, stats_day: item(DAY)? })
    });
    match data {
        Some(data) => Ok(Response::ok().body(fastjson::to_vec(&data))),
        None => {
            let remark = format!("The stats <{}> <{}> not exist", h.stats_name, h.stats_key);
            Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
        }
    }
}

/// Handles `GET_TRAFFIC_HISTORY` on shard 0: returns one series of `VIEW_BROKER_STATS_DATA` as three lists of
/// `(start in ms, messages per second)`, for the last minute, hour and day. The lag of a `group` or of a
/// `topic@group` is one such list, and a topic's dropped resends are only a total.
pub(crate) async fn traffic_history(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = ViewBrokerStats::decode(req.cmd)?;
    let history = &services.admin.history;
    let chart = match h.stats_name {
        // Not a `Series`: only the writer shard knows the resends, and it keeps a total but no times.
        TOPIC_RESENDS => return Ok(Response::ok().with("total", dedup::report::duplicates(shard, h.stats_key).await)),
        GROUP_LAG => {
            let subject = match split_topic_group(h.stats_key) {
                Some((topic, group)) => shard.topic(topic).map(|topic| (group.into(), Some(topic.id))),
                None => Some((h.stats_key.into(), None)),
            };
            Vec::from_iter(subject.map(|subject| history.lags.of(&subject, shard.skew_ms())))
        }
        name => {
            history.collect(shard).await;
            series_named(shard, name, h.stats_key)
                .map(|series| history.chart(&series, shard.now_ms()))
                .unwrap_or_default()
        }
    };
    Ok(Response::ok().body(serde_json::to_vec(&chart).expect("numbers serialize to JSON")))
}

fn series_named(shard: &Shard, name: &str, key: &str) -> Option<Series> {
    let pair = || split_topic_group(key).and_then(|(topic, group)| Some((shard.topic(topic)?.id, Arc::from(group))));
    let is_cluster = key == shard.config.borrow().cluster_name;
    match name {
        "BROKER_PUT_NUMS" if is_cluster => Some(Series::Sent),
        "BROKER_GET_NUMS" if is_cluster => Some(Series::Delivered),
        "TOPIC_PUT_NUMS" | "TOPIC_PUT_SIZE" => Some(Series::Put(shard.topic(key)?.id)),
        "GROUP_GET_NUMS" | "GROUP_GET_SIZE" => pair().map(|(topic, group)| Series::Get(topic, group)),
        "SNDBCK_PUT_NUMS" => pair().map(|(topic, group)| Series::SendBack(topic, group)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::TopicId;

    /// An offset left by a deleted topic of the same name may lie beyond the queue's end.
    #[test]
    fn lag_is_never_negative() {
        let facts = |committed, pulled| Facts { min: 0, max: 10, committed, pulled, ..Facts::default() };
        let row = |committed, pulled| {
            let row = lag(&facts(committed, pulled));
            (row.broker_offset, row.consumer_offset, row.pull_offset)
        };
        assert_eq!(row(None, None), (10, 0, 0));
        assert_eq!(row(Some(4), Some(7)), (10, 4, 7));
        assert_eq!(row(Some(4), Some(2)), (10, 4, 4));
        assert_eq!(row(Some(1000), Some(1000)), (10, 10, 10));
    }

    #[test]
    fn a_time_span_reports_store_times_or_minus_one_if_unknown() {
        let queue = MessageQueue::default();
        let empty = time_span(queue.clone(), &Facts::default(), 100);
        assert_eq!((empty.min_time_stamp, empty.max_time_stamp, empty.consume_time_stamp), (-1, -1, -1));
        assert_eq!(empty.delay_time, 0);
        let facts = Facts {
            max: 5,
            committed: Some(2),
            first_ms: Some(10),
            last_ms: Some(50),
            before_ms: Some(20),
            at_ms: Some(30),
            ..Facts::default()
        };
        let span = time_span(queue.clone(), &facts, 100);
        assert_eq!((span.consume_time_stamp, span.delay_time), (20, 70));
        let fresh = time_span(queue.clone(), &Facts { committed: None, at_ms: Some(10), ..facts }, 100);
        assert_eq!((fresh.consume_time_stamp, fresh.delay_time), (10, 90));
        let done = time_span(queue, &Facts { committed: Some(5), at_ms: None, ..facts }, 100);
        assert_eq!(done.delay_time, 0);
    }

    #[test]
    fn subscriptions_are_reported_in_heartbeat_format() {
        let all = subscription_data("T", &Subscription::everything());
        assert_eq!((all.sub_string.as_str(), all.tags_set.len(), all.topic.as_str()), ("*", 0, "T"));
        let tags = Subscription {
            version: 7,
            expression: "a || b".to_owned(),
            codes: vec![97, 98],
            all: false,
            ..Subscription::everything()
        };
        let shown = subscription_data("T", &tags);
        assert_eq!(
            (shown.tags_set, shown.code_set, shown.sub_version),
            (vec!["a".to_owned(), "b".to_owned()], vec![97, 98], 7)
        );
    }

    #[test]
    fn a_group_online_with_only_other_topics_counts_as_unsubscribed() {
        let group = |topics: &[&str]| Group {
            name: "g".into(),
            config: Default::default(),
            online: Some(uringmq_broker_rules::metadata::snapshot::OnlineGroup {
                from_where: Default::default(),
                broadcasting: false,
                subscriptions: topics.iter().map(|t| ((*t).into(), Arc::new(Subscription::everything()))).collect(),
            }),
            forbidden: Vec::new(),
        };
        assert!(!is_unsubscribed(None, "T"));
        assert!(!is_unsubscribed(Some(&group(&[])), "T") && !is_unsubscribed(Some(&group(&["T"])), "T"));
        assert!(is_unsubscribed(Some(&group(&["U"])), "T"));
        assert_eq!(
            message_queue("b", &Topic { id: TopicId(0), name: "T".into(), config: Default::default() }, 3).queue_id,
            3
        );
    }
}
