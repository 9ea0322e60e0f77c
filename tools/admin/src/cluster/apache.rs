//! Builds a report from standard admin requests, for a broker that lacks `GET_BROKER_REPORT`. Such a report has no
//! queue locks, last pull times or message ages.
//!
//! `reports.rs` calls [`report`] when a broker refuses that request, as Apache's does. It takes a request for each
//! topic and group, where UringMQ needs one in all.
use super::{Broker, Cluster, Outcome, none_if_code};
use std::collections::BTreeMap;
use uringmq_monitor::report::{
    Disk, Group, Member, Node, Queue, Report, Scope, Subscription, Topic, Traffic, is_system_topic,
};
use uringmq_proto::body::stats::{
    BrokerConsumeStats, BrokerStatsData, ConsumeStats, ConsumerConnection, OffsetWrapper,
};
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::codes::{request, response};
use uringmq_proto::names;

pub(super) fn report(cluster: &Cluster, broker: &Broker, scope: &Scope) -> Outcome<Report> {
    let mut report = Report { node: node(cluster, broker)?, ..Report::default() };
    if *scope == Scope::Node {
        return Ok(report);
    }
    for (name, stats) in consume_stats(cluster, broker, scope)? {
        let mut by_topic: BTreeMap<&str, Vec<Queue>> = BTreeMap::new();
        for (queue, offsets) in stats.iter().flat_map(|stats| stats.offset_table.iter()) {
            if scope.has_topic(&queue.topic) {
                by_topic.entry(&queue.topic).or_default().push(queue_row(queue.queue_id, offsets));
            }
        }
        let group = group(cluster, broker, &name)?;
        for (topic, queues) in by_topic {
            let got = traffic(cluster, broker, "GROUP_GET_NUMS", &format!("{topic}@{name}"))?;
            let mut row =
                Subscription { group: group.name.clone(), topic: topic.into(), got, queues, ..Subscription::default() };
            row.add_up();
            report.subscriptions.push(row);
        }
        report.groups.push(group);
    }
    let table: TopicConfigSerializeWrapper = cluster.get(&broker.address, request::GET_ALL_TOPIC_CONFIG, &[])?;
    for (name, config) in table.topic_config_table.iter().filter(|(name, _)| scope.has_topic(name)) {
        let is_wanted = match scope {
            Scope::Group(_) => report.subscriptions.iter().any(|row| *row.topic == **name),
            _ => true,
        };
        if is_wanted {
            report.topics.push(Topic {
                name: name.as_str().into(),
                is_system: is_system_topic(name, &broker.cluster, &broker.name),
                read_queues: config.read_queue_nums,
                perm: config.perm,
                put: traffic(cluster, broker, "TOPIC_PUT_NUMS", name)?,
                ..Topic::default()
            });
        }
    }
    Ok(report)
}

/// A group's progress in one queue. A negative offset means that there is none.
fn queue_row(id: i32, offsets: &OffsetWrapper) -> Queue {
    let end = offsets.broker_offset.max(0) as u64;
    let committed = offsets.consumer_offset.max(0) as u64;
    let pulled = (offsets.pull_offset.max(0) as u64).min(end);
    Queue { id: id as u32, end, committed, in_flight: pulled.saturating_sub(committed), ..Queue::default() }
}

fn node(cluster: &Cluster, broker: &Broker) -> Outcome<Node> {
    let info = cluster.runtime_info(&broker.address)?;
    let text = |key: &str| info.get(key).map_or("", String::as_str);
    // A rate has several numbers, for ever longer periods. The first is the most recent.
    let number = |key: &str| text(key).split(' ').next().and_then(|first| first.parse::<f64>().ok()).unwrap_or(0.0);
    let counter = |total, rate| Traffic { messages: number(total) as u64, rate: number(rate), ..Traffic::default() };
    // Only the state of replication depends on this request. A broker that fails it still gets a report, which then
    // lists no slaves.
    let replication = cluster.get(&broker.address, request::GET_BROKER_HA_STATUS, &[]).unwrap_or_default();
    Ok(Node {
        cluster: broker.cluster.clone(),
        name: broker.name.clone(),
        id: broker.id,
        address: broker.address.clone(),
        role: if broker.is_master() { "MASTER" } else { "SLAVE" }.to_owned(),
        version: text("brokerVersionDesc").to_owned(),
        start_time: number("bootTimestamp") as i64,
        sent: counter("msgPutTotalTodayNow", "putTps"),
        delivered: counter("msgGetTotalTodayNow", "getTransferredTps"),
        disks: vec![Disk { path: "the commit log".to_owned(), used: number("commitLogDiskRatio"), ..Disk::default() }],
        replication,
        ..Node::default()
    })
}

/// The offsets of the groups in `scope`, by group name.
fn consume_stats(cluster: &Cluster, broker: &Broker, scope: &Scope) -> Outcome<Vec<(String, Vec<ConsumeStats>)>> {
    if let Scope::Group(group) = scope {
        let stats: ConsumeStats =
            cluster.get(&broker.address, request::GET_CONSUME_STATS, &[("consumerGroup", group.as_str().into())])?;
        if stats.offset_table.is_empty() {
            return Ok(Vec::new());
        }
        return Ok(vec![(group.clone(), vec![stats])]);
    }
    let all: BrokerConsumeStats =
        cluster.get(&broker.address, request::GET_BROKER_CONSUME_STATS, &[("isOrder", false.into())])?;
    Ok(all.consume_stats_list.into_iter().flatten().collect())
}

fn group(cluster: &Cluster, broker: &Broker, name: &str) -> Outcome<Group> {
    let asked = cluster.get::<ConsumerConnection>(
        &broker.address,
        request::GET_CONSUMER_CONNECTION_LIST,
        &[("consumerGroup", name.into())],
    );
    let connections =
        none_if_code(response::CONSUMER_NOT_ONLINE, asked)?.map(|online| online.connection_set).unwrap_or_default();
    let members = Vec::from_iter(connections.into_iter().map(|client| Member {
        id: client.client_id.into(),
        address: client.client_addr,
        language: client.language,
        version: client.version,
        ..Member::default()
    }));
    let is_system = names::is_system_group(name);
    Ok(Group { name: name.into(), is_system, member_count: members.len(), members, ..Group::default() })
}

/// Fetches one statistics series. The Apache broker reports no running total, so the last day's sum is used instead. It
/// responds with `SYSTEM_ERROR` for a series without traffic, which is treated as zero.
pub(super) fn traffic(cluster: &Cluster, broker: &Broker, name: &str, key: &str) -> Outcome<Traffic> {
    let asked = cluster.get::<BrokerStatsData>(
        &broker.address,
        request::VIEW_BROKER_STATS_DATA,
        &[("statsName", name.into()), ("statsKey", key.into())],
    );
    let data = none_if_code(response::SYSTEM_ERROR, asked)?.unwrap_or_default();
    // Apache samples the day's sum only once an hour, and the hour's every ten minutes. So for a new series, the sum of
    // a shorter period can be the larger one.
    let day = data.stats_day.sum.max(data.stats_hour.sum).max(data.stats_minute.sum).max(0) as u64;
    Ok(Traffic { messages: day, bytes: 0, rate: data.stats_minute.tps, day })
}
