//! Collects the topic, group and offset rows of a broker report from all shards. It copies only a few rows per event
//! loop iteration, so that the shards keep serving requests.
//!
//! The result is a [`Survey`]: raw rows, which another thread joins into a report. Shard 0 has the topics, the groups,
//! the traffic and the queue locks. Each queue's owner has its bounds and the groups' offsets. A *scrape* is a request
//! for the metrics, which needs further [`Details`].
use super::ages::Ages;
use super::backlog;
use super::backlog_details::Details;
use super::lite_lags::{self, LiteLags};
use super::selection::Selection;
use super::topic_usage::Meter;
use crate::handlers::Services;
use std::sync::Arc;
use uringmq_broker_rules::metadata::clients;
use uringmq_broker_rules::metadata::snapshot::{Group, Topic};
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::traffic::Series;
use uringmq_monitor::metrics::Metrics;
use uringmq_monitor::report::{self, Lock, Member, Scope, Usage};
use uringmq_monitor::survey::{ShardRows, Survey};
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::heartbeat::{ConsumeType, MessageModel};
use uringmq_proto::command::language_name;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;

/// Collects the topic, group and offset rows in `scope`. Call on shard 0, after [`TrafficHistory::collect`]. Light
/// queues are omitted, because there may be millions. For a `scrape`, also adds the details of the backlogs to it.
pub(super) async fn take(services: &Services, scope: &Scope, mut scrape: Option<&mut Metrics>) -> Survey {
    let shard = &services.shard;
    let mut survey = Survey::default();
    let history = &services.admin.history;
    if *scope == Scope::Node {
        return survey;
    }
    let config = shard.config();
    let normal = Arc::<str>::from("normal");
    let selection = Arc::new(Selection::of(services, scope).await);
    for (index, topic) in selection.topics(shard).enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if !backlog::is_reported(shard, &topic, scope) {
            continue;
        }
        let mut row = report::Topic {
            name: topic.name.clone(),
            is_system: report::is_system_topic(&topic.name, &config.cluster_name, &config.broker_name),
            message_type: topic
                .config
                .attributes
                .get("message.type")
                .map_or_else(|| normal.clone(), |kind| kind.to_lowercase().into()),
            read_queues: topic.config.read_queue_nums,
            perm: topic.config.perm,
            usage: has_usage(scope).then(Usage::default),
            ..report::Topic::default()
        };
        if matches!(scope, Scope::Topic(only) if **only == *topic.name) {
            row.history = history.chart(&Series::Put(topic.id), shard.now_ms());
        }
        survey.topics.push((topic.id, row));
    }
    for (index, series) in history.each_series().enumerate() {
        yield_periodically(index, OFFSET_ROWS).await;
        if selection.has_series(&series) {
            yield_periodically(survey.counts.len(), STATISTICS_ROWS).await;
            let traffic = history.traffic(&series);
            survey.counts.push((series, traffic));
        }
    }
    let asked = selection.clone();
    let mut lites = LiteLags::default();
    let is_scrape = scrape.is_some();
    let of_shards = services.shards.run_on_all(move |services| shard_rows(services, asked.clone(), is_scrape)).await;
    for (shard_rows, of_shard, details) in of_shards {
        survey.shards.push(shard_rows);
        if let Some(metrics) = &mut scrape {
            for (index, (group, topic, of_queue)) in details.rows.into_iter().enumerate() {
                yield_periodically(index, STATISTICS_ROWS).await;
                metrics.add_backlog_details(group, topic, of_queue);
            }
        }
        for (index, row) in of_shard.into_rows().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            lites.add(row);
        }
    }
    survey.report.subscriptions.extend(lites.into_rows());
    for (index, group) in selection.groups(shard, &survey).await.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        add_group(services, &group, &mut survey);
    }
    if let Scope::Group(group) = scope {
        let rows = survey.shards.iter().flat_map(|shard_rows| &shard_rows.bounds);
        for (index, (key, ..)) in rows.enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            survey.locks.extend(lock_on(services, group, *key));
        }
    }
    survey
}

fn has_usage(scope: &Scope) -> bool {
    matches!(scope, Scope::All | Scope::Topic(_))
}

fn add_group(services: &Services, group: &Group, survey: &mut Survey) {
    let mut row = report::Group {
        name: group.name.clone(),
        is_system: names::is_system_group(&group.name),
        is_disabled: !group.config.consume_enable,
        forbidden_topics: group.forbidden.clone(),
        ..report::Group::default()
    };
    if let Some(online) = services.control.local().clients.borrow().group(&group.name) {
        let mode = match (online.model, online.consume_type) {
            (MessageModel::Broadcasting, _) => "broadcast",
            (_, ConsumeType::Passively) => "push",
            (_, ConsumeType::Actively) => "pull",
            (_, ConsumeType::Pop) => "pop",
        };
        row.members.extend(online.subscribers().map(|clients::Member { client, subscriptions, .. }| Member {
            id: client.client_id.clone(),
            address: client.peer.to_string(),
            language: language_name(client.language).to_owned(),
            version: client.version,
            subscribes: subscriptions.terms.text.clone(),
            connection: client.conn.serial,
        }));
        (row.mode, row.member_count) = (mode.to_owned(), row.members.len());
        let topics = online.subscriptions.keys().filter(|name| !backlog::is_lite_parent(group, name));
        let topics = topics.filter_map(|name| services.shard.topic(name));
        survey.subscribed.extend(topics.map(|topic| (group.name.clone(), topic.id)));
    }
    survey.report.groups.push(row);
}

fn lock_on(services: &Services, group: &str, key: QueueKey) -> Option<(QueueKey, Lock)> {
    let shard = &services.shard;
    let locks = services.control.local().locks.borrow();
    let now_ms = shard.steady_ms();
    let topic = shard.topics.borrow().by_id(key.topic)?.name.to_string();
    let queue =
        MessageQueue { broker_name: shard.config.borrow().broker_name.clone(), queue_id: key.queue as i32, topic };
    locks.holder(group, &queue, now_ms).map(|(holder, expires_in_ms)| (key, Lock { holder, expires_in_ms }))
}

/// Copies the bounds and the usage of this shard's queues, and the groups' offsets in them. The offsets in lite topics are only added
/// up, in the [`LiteLags`].
async fn shard_rows(services: &Services, selection: Arc<Selection>, is_scrape: bool) -> (ShardRows, LiteLags, Details) {
    let shard = &services.shard;
    let scope = &selection.scope;
    shard.caught_up().await;
    let mut shard_rows = ShardRows::default();
    let mut steps = 0;
    let mut lites = LiteLags::default();
    let mut meter = Meter::new(services);
    for (index, topic) in selection.topics(shard).enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if !backlog::is_reported(shard, &topic, scope) {
            continue;
        }
        let mut usage = Some(Usage::default());
        for key in backlog::own_queues(shard, &topic) {
            yield_periodically(steps, STATISTICS_ROWS).await;
            steps += 1;
            let Some(queue) = shard.queues.get(key) else { continue };
            shard_rows.bounds.push((key, queue.min(), queue.cq.max().0));
            if has_usage(scope) {
                usage = Usage::sum(usage, meter.usage(&queue).await);
            }
        }
        if usage != Some(Usage::default()) {
            shard_rows.usage.push((topic.id, usage));
        }
        shard_rows.offsets.extend(backlog::implied_offsets(shard, &topic, scope, &mut steps).await);
    }
    meter.finish();
    let implied_rows = shard_rows.offsets.len();
    let mut ages = Ages::new(services);
    let mut details = Details::default();
    for (index, (mut row, cached_offset)) in selection.offsets(shard).enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let has_topic = |topic: &Arc<Topic>| backlog::is_surveyed(scope, &topic.name);
        let lite_parent = lite_lags::parent_of(shard, &row, scope);
        let is_wanted = lite_parent.is_some() || shard.topics.borrow().by_id(row.key.topic).is_some_and(has_topic);
        if is_wanted && scope.has_group(&row.group) {
            // The stored offsets overlook pops and expired messages, so the report gets the computed position.
            let position = backlog::position(services, row.key, &row.group).await;
            if row.committed.is_some() {
                row.committed = Some(position.consumed);
            }
            row.pulled = position.delivered;
            let stored_ms = ages.oldest_ms(&row, position.oldest, Some(cached_offset)).await;
            if is_scrape && lite_parent.is_none() {
                details.add(services, &row, &position, stored_ms, &mut ages).await;
            }
            // The report subtracts these steady times from the wall clock.
            let skew_ms = shard.skew_ms();
            row.oldest_ms = stored_ms.map(|steady_ms| steady_ms + skew_ms);
            row.last_pull = row.last_pull.map(|(steady_ms, serial)| (steady_ms + skew_ms, serial));
            match lite_parent {
                Some(parent) => lites.add_queue(shard, parent, row, &position),
                None => shard_rows.offsets.push(row),
            }
        }
    }
    // These come last, because their times are not cached and would use up the time for reads.
    for (index, row) in shard_rows.offsets[..implied_rows].iter_mut().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let stored_ms = ages.oldest_ms(row, 0, None).await;
        row.oldest_ms = stored_ms.map(|steady_ms| steady_ms + shard.skew_ms());
    }
    ages.finish();
    (shard_rows, lites, details)
}
