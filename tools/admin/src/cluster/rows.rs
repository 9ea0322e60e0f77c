//! The rows that the console and `uringmq admin` show, added up over the reports of the brokers. Fields whose names end
//! in `time` are milliseconds since the epoch.
use super::findings;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::report::{Group, Node, Report, Scope, Subscription, Topic, Traffic, Usage};
use uringmq_proto::names::dlq_topic;

fn add(sum: &mut Traffic, more: Traffic) {
    *sum = Traffic {
        messages: sum.messages + more.messages,
        bytes: sum.bytes + more.bytes,
        rate: sum.rate + more.rate,
        day: sum.day + more.day,
    };
}

pub fn merged_topics(reports: &[Report]) -> BTreeMap<&str, Topic> {
    let mut all: BTreeMap<&str, Topic> = BTreeMap::new();
    for topic in reports.iter().flat_map(|report| &report.topics) {
        let sum = all.entry(&topic.name).or_insert_with(|| Topic { usage: Some(Usage::default()), ..Topic::default() });
        add(&mut sum.put, topic.put);
        sum.usage = Usage::sum(sum.usage, topic.usage);
        (sum.read_queues, sum.stored, sum.is_system) =
            (sum.read_queues + topic.read_queues, sum.stored + topic.stored, topic.is_system);
    }
    all
}

/// Sums the subscriptions of all brokers by group and topic. Per-queue details are dropped.
pub fn merged_subscriptions(reports: &[Report]) -> BTreeMap<(&str, &str), Subscription> {
    let mut all: BTreeMap<_, Subscription> = BTreeMap::new();
    for row in reports.iter().flat_map(|report| &report.subscriptions) {
        absorb(all.entry((&*row.group, &*row.topic)).or_default(), row);
    }
    all
}

fn absorb(sum: &mut Subscription, row: &Subscription) {
    add(&mut sum.got, row.got);
    sum.sent_back += row.sent_back;
    sum.lag = sum.lag.into_iter().chain(row.lag).reduce(u64::saturating_add);
    (sum.in_flight, sum.age_ms) = (sum.in_flight + row.in_flight, sum.age_ms.max(row.age_ms));
}

/// Returns each group as reported by the broker that has most of its members.
fn merged_groups(reports: &[Report]) -> BTreeMap<&str, &Group> {
    let mut all: BTreeMap<&str, &Group> = BTreeMap::new();
    for group in reports.iter().flat_map(|report| &report.groups) {
        let known = all.entry(&group.name).or_insert(group);
        if group.member_count > known.member_count {
            *known = group;
        }
    }
    all
}

#[derive(Serialize)]
pub struct TopicRow {
    #[serde(flatten)]
    pub load: TopicLoad,
    pub system: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicLoad {
    pub topic: String,
    pub queues: i32,
    pub stored: u64,
    /// On the disk of one replica of each broker group. `None` unless each of them reports it.
    pub disk_bytes: Option<u64>,
    pub disk_oldest_time: Option<i64>,
    /// The part of `stored` that only the tier has, if any.
    pub tier_messages: Option<u64>,
    pub in_total: u64,
    pub in_rate: f64,
    pub out_total: u64,
    pub out_rate: f64,
    pub lag: Option<u64>,
}

pub fn topics(reports: &[Report]) -> Vec<TopicRow> {
    let mut readers: BTreeMap<&str, Subscription> = BTreeMap::new();
    for ((_, topic), row) in &merged_subscriptions(reports) {
        absorb(readers.entry(topic).or_default(), row);
    }
    let row = |(name, topic): (&str, Topic)| {
        let read = readers.remove(name).unwrap_or_default();
        let load = TopicLoad {
            topic: name.to_owned(),
            queues: topic.read_queues,
            stored: topic.stored,
            disk_bytes: topic.usage.map(|usage| usage.disk_bytes),
            disk_oldest_time: topic.usage.and_then(|usage| usage.disk_oldest_time),
            tier_messages: topic.usage.map(|usage| usage.tier_messages).filter(|count| *count > 0),
            in_total: topic.put.messages,
            in_rate: topic.put.rate,
            out_total: read.got.messages,
            out_rate: read.got.rate,
            lag: read.lag,
        };
        TopicRow { load, system: topic.is_system }
    };
    merged_topics(reports).into_iter().map(row).collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupRow {
    pub group: String,
    pub members: usize,
    pub mode: String,
    pub lag: Option<u64>,
    pub oldest_ms: Option<i64>,
    pub out_total: u64,
    pub out_rate: f64,
    pub failed_total: u64,
    pub dead_letters: u64,
    pub system: bool,
}

pub fn groups(reports: &[Report]) -> Vec<GroupRow> {
    let (mut sums, topics) = (BTreeMap::<&str, Subscription>::new(), merged_topics(reports));
    for ((group, _), row) in &merged_subscriptions(reports) {
        absorb(sums.entry(group).or_default(), row);
    }
    let row = |(name, group): (&str, &Group)| {
        let sum = sums.remove(name).unwrap_or_default();
        GroupRow {
            group: name.to_owned(),
            members: group.member_count,
            mode: group.mode.clone(),
            lag: sum.lag,
            oldest_ms: sum.age_ms,
            out_total: sum.got.messages,
            out_rate: sum.got.rate,
            failed_total: sum.sent_back,
            dead_letters: topics.get(&*dlq_topic(name)).map_or(0, |topic| topic.stored),
            system: group.is_system,
        }
    };
    merged_groups(reports).into_iter().map(row).collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LagRow {
    pub group: String,
    pub topic: String,
    pub lag: Option<u64>,
    pub in_flight: u64,
    pub oldest_ms: Option<i64>,
    pub out_total: u64,
    pub out_rate: f64,
    pub failed_total: u64,
    pub members: usize,
}

/// Returns a row for each group and topic, the largest lag first. A system group is left out unless `scope` names it.
pub fn lags(reports: &[Report], scope: &Scope) -> Vec<LagRow> {
    let groups = merged_groups(reports);
    let row = |((name, topic), row): ((&str, &str), Subscription)| {
        let group = groups.get(name).filter(|group| !group.is_system || matches!(scope, Scope::Group(_)))?;
        Some(LagRow {
            group: name.to_owned(),
            topic: topic.to_owned(),
            lag: row.lag,
            in_flight: row.in_flight,
            oldest_ms: row.age_ms,
            out_total: row.got.messages,
            out_rate: row.got.rate,
            failed_total: row.sent_back,
            members: group.member_count,
        })
    };
    let mut rows = Vec::from_iter(merged_subscriptions(reports).into_iter().filter_map(row));
    rows.sort_by_key(|row| Reverse(row.lag));
    rows
}

/// A replica. If it has not responded, the optional fields are `None` and `state` gives the reason.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerRow {
    pub cluster: String,
    pub broker: String,
    pub id: i64,
    pub address: String,
    pub role: Option<String>,
    pub version: Option<String>,
    pub in_rate: Option<f64>,
    pub out_rate: Option<f64>,
    pub disk_percent: Option<f64>,
    pub slaves: Option<usize>,
    pub slave_lag_bytes: Option<i64>,
    pub start_time: Option<i64>,
    pub state: String,
}

pub fn has_responded(node: &Node) -> bool {
    !node.version.is_empty()
}

pub fn broker(node: &Node) -> BrokerRow {
    let slaves = &node.replication.ha_connection_info;
    let known = has_responded(node).then_some(node);
    BrokerRow {
        cluster: node.cluster.clone(),
        broker: node.name.clone(),
        id: node.id,
        address: node.address.clone(),
        role: known.map(|node| node.role.clone()),
        version: known.map(|node| node.version.clone()),
        in_rate: known.map(|node| node.sent.rate),
        out_rate: known.map(|node| node.delivered.rate),
        disk_percent: node.disks.iter().map(|disk| disk.used * 100.0).reduce(f64::max),
        slaves: known.map(|_| slaves.len()),
        slave_lag_bytes: slaves.iter().map(|slave| slave.diff).max(),
        start_time: known.map(|node| node.start_time),
        state: node.unready.as_deref().unwrap_or("ready").to_owned(),
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Failures {
    /// Failed deliveries per second, over the last minute.
    pub failed_rate: f64,
    /// The failed deliveries as a percentage of all deliveries.
    pub failed_percent: f64,
    /// Messages that wait for a retry, or are being retried.
    pub retrying: u64,
    pub dead_letters: u64,
    pub not_redriven: u64,
}

/// The oldest message of a queue that was delivered and is not consumed.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocking {
    pub topic: String,
    pub broker: String,
    pub queue: u32,
    pub offset: i64,
    pub id: String,
    pub age_ms: Option<i64>,
}

/// The details of one consumer group, including the diagnosed causes of its lag.
#[derive(Serialize)]
pub struct GroupDetails {
    pub topics: Vec<LagRow>,
    pub queues: Vec<QueueRow>,
    pub members: Vec<MemberRow>,
    pub failures: Option<Failures>,
    pub blocking: Vec<Blocking>,
    pub findings: Vec<findings::Finding>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueRow {
    pub topic: Arc<str>,
    pub broker: String,
    pub queue: u32,
    pub end: u64,
    pub committed: u64,
    pub lag: u64,
    pub in_flight: u64,
    pub oldest_ms: Option<i64>,
    pub last_pull_ms: Option<i64>,
    pub pulled_by: Option<Arc<str>>,
    pub locked_by: Option<String>,
}

#[derive(Serialize)]
pub struct MemberRow {
    pub client: Arc<str>,
    pub address: String,
    pub language: String,
    pub subscribes: Arc<str>,
}

/// Builds the details of the group `name` from reports that were fetched with that group as their scope. Returns `None`
/// if no broker knows the group.
pub(crate) fn group_details(reports: &[Report], conflicts: Vec<Conflict>, name: &str) -> Option<GroupDetails> {
    let group = *merged_groups(reports).get(name)?;
    let mut queues = Vec::new();
    for report in reports {
        for subscription in &report.subscriptions {
            queues.extend(subscription.queues.iter().map(|queue| QueueRow {
                topic: subscription.topic.clone(),
                broker: report.node.name.clone(),
                queue: queue.id,
                end: queue.end,
                committed: queue.committed,
                lag: queue.lag(),
                in_flight: queue.in_flight,
                oldest_ms: queue.age_ms,
                last_pull_ms: queue.idle_ms,
                pulled_by: queue.puller.clone(),
                locked_by: queue.lock.as_ref().map(|lock| lock.holder.clone()),
            }));
        }
    }
    let members = group.members.iter().map(|member| MemberRow {
        client: member.id.clone(),
        address: member.address.clone(),
        language: member.language.clone(),
        subscribes: member.subscribes.clone(),
    });
    let mut seen = BTreeSet::new();
    let of_members =
        conflicts.iter().map(|it| findings::Finding { remedy: findings::remedy(it.kind), cause: it.text.clone() });
    let of_report = |report: &Report| {
        let limits = |it: &Conflict| it.kind == Kind::RateLimit && it.broker.as_ref() == Some(&report.node.name);
        findings::of(report, conflicts.iter().any(limits))
    };
    let all = of_members.chain(reports.iter().flat_map(of_report));
    let findings = all.filter(|finding| seen.insert(finding.cause.clone())).collect();
    Some(GroupDetails {
        topics: lags(reports, &Scope::Group(name.to_owned())),
        queues,
        members: members.collect(),
        failures: None,
        blocking: Vec::new(),
        findings,
    })
}
