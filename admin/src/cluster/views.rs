//! The tables that the console and `uringmq admin` show, added up over the brokers. Members that end in `Time` are ms since the epoch.
use super::messages::Message;
use super::{Cluster, Outcome, findings};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_monitor::report::{Group, Node, Report, Scope, Subscription, Topic, Traffic};
use uringmq_proto::names::dlq_topic;

fn add(sum: &mut Traffic, more: Traffic) {
    *sum = Traffic {
        messages: sum.messages + more.messages,
        bytes: sum.bytes + more.bytes,
        rate: sum.rate + more.rate,
        day: sum.day + more.day,
    };
}

pub(crate) fn merged_topics(reports: &[Report]) -> BTreeMap<&str, Topic> {
    let mut all: BTreeMap<&str, Topic> = BTreeMap::new();
    for topic in reports.iter().flat_map(|report| &report.topics) {
        let sum = all.entry(&topic.name).or_default();
        add(&mut sum.put, topic.put);
        (sum.read_queues, sum.stored, sum.is_system) =
            (sum.read_queues + topic.read_queues, sum.stored + topic.stored, topic.is_system);
    }
    all
}

/// By group and topic, without queues.
pub(crate) fn merged_subscriptions(reports: &[Report]) -> BTreeMap<(&str, &str), Subscription> {
    let mut all: BTreeMap<_, Subscription> = BTreeMap::new();
    for row in reports.iter().flat_map(|report| &report.subscriptions) {
        absorb(all.entry((&*row.group, &*row.topic)).or_default(), row);
    }
    all
}

fn absorb(sum: &mut Subscription, row: &Subscription) {
    add(&mut sum.got, row.got);
    sum.lag = sum.lag.into_iter().chain(row.lag).reduce(u64::saturating_add);
    (sum.in_flight, sum.age_ms) = (sum.in_flight + row.in_flight, sum.age_ms.max(row.age_ms));
}

/// Each as the broker with most of its members sees it.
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

pub fn topics(reports: &[Report]) -> Vec<Value> {
    let mut readers: BTreeMap<&str, Subscription> = BTreeMap::new();
    merged_subscriptions(reports).iter().for_each(|((_, topic), row)| absorb(readers.entry(topic).or_default(), row));
    let row = |(name, topic): (&str, Topic)| {
        let read = readers.remove(name).unwrap_or_default();
        json!({
            "topic": name, "queues": topic.read_queues, "stored": topic.stored, "inTotal": topic.put.messages, "inRate": topic.put.rate,
            "outTotal": read.got.messages, "outRate": read.got.rate, "lag": read.lag, "system": topic.is_system,
        })
    };
    merged_topics(reports).into_iter().map(row).collect()
}

pub fn groups(reports: &[Report]) -> Vec<Value> {
    let (mut sums, topics) = (BTreeMap::<&str, Subscription>::new(), merged_topics(reports));
    merged_subscriptions(reports).iter().for_each(|((group, _), row)| absorb(sums.entry(group).or_default(), row));
    let row = |(name, group): (&str, &Group)| {
        let sum = sums.remove(name).unwrap_or_default();
        json!({
            "group": name, "members": group.member_count, "mode": group.mode, "lag": sum.lag, "oldestMs": sum.age_ms, "outTotal": sum.got.messages,
            "outRate": sum.got.rate, "deadLetters": topics.get(&*dlq_topic(name)).map_or(0, |topic| topic.stored), "system": group.is_system,
        })
    };
    merged_groups(reports).into_iter().map(row).collect()
}

/// Groups on topics, the largest lag first. The broker's own groups are left out, unless one is asked for.
pub fn lags(reports: &[Report], scope: &Scope) -> Vec<Value> {
    let groups = merged_groups(reports);
    let row = |((name, topic), row): ((&str, &str), Subscription)| {
        let group = groups.get(name).filter(|group| !group.is_system || matches!(scope, Scope::Group(_)))?;
        Some(json!({
            "group": name, "topic": topic, "lag": row.lag, "inFlight": row.in_flight, "oldestMs": row.age_ms, "outTotal": row.got.messages,
            "outRate": row.got.rate, "members": group.member_count,
        }))
    };
    let mut rows = Vec::from_iter(merged_subscriptions(reports).into_iter().filter_map(row));
    rows.sort_by_key(|row| -row["lag"].as_i64().unwrap_or(-1));
    rows
}

pub(crate) fn has_responded(node: &Node) -> bool {
    !node.version.is_empty()
}

pub fn node(node: &Node) -> Value {
    let (slaves, known) = (&node.replication.ha_connection_info, has_responded(node).then_some(node));
    json!({
        "cluster": node.cluster, "broker": node.name, "id": node.id, "address": node.address,
        "role": known.map(|node| &node.role), "version": known.map(|node| &node.version),
        "inRate": known.map(|node| node.sent.rate), "outRate": known.map(|node| node.delivered.rate),
        "diskPercent": node.disks.iter().map(|disk| disk.used * 100.0).reduce(f64::max),
        "slaves": known.map(|_| slaves.len()), "slaveLagBytes": slaves.iter().map(|slave| slave.diff).max(), "startTime": known.map(|node| node.start_time),
        "state": node.unready.as_deref().unwrap_or("ready"),
    })
}

impl Cluster {
    /// Every replica. One that cannot be asked has its reason as its state.
    pub fn nodes(&self) -> Outcome<Vec<Node>> {
        let node = |broker: super::Broker| match self.report(&broker, &Scope::Node) {
            Ok(report) => report.node,
            Err(failure) => Node {
                cluster: broker.cluster,
                name: broker.name,
                id: broker.id,
                address: broker.address,
                unready: Some(failure.text),
                ..Node::default()
            },
        };
        Ok(self.brokers()?.into_iter().map(node).collect())
    }

    /// One group, and why it is behind.
    pub fn group_view(&self, name: &str, topic: Option<&str>) -> Outcome<Value> {
        let scope = Scope::Group(name.to_owned());
        let mut reports = self.reports(&scope)?;
        reports
            .iter_mut()
            .for_each(|report| report.subscriptions.retain(|row| topic.is_none_or(|topic| *row.topic == *topic)));
        let group = *merged_groups(&reports).get(name).ok_or_else(|| format!("group {name} does not exist"))?;
        let mut queues = Vec::new();
        for report in &reports {
            for (row, queue) in
                report.subscriptions.iter().flat_map(|row| row.queues.iter().map(move |queue| (row, queue)))
            {
                queues.push(json!({
                    "topic": &*row.topic, "broker": report.node.name, "queue": queue.id, "end": queue.end, "committed": queue.committed, "lag": queue.lag(),
                    "inFlight": queue.in_flight, "oldestMs": queue.age_ms, "lastPullMs": queue.idle_ms, "pulledBy": queue.puller.as_deref(),
                    "lockedBy": queue.lock.as_ref().map(|lock| &lock.holder),
                }));
            }
        }
        let members = group.members.iter().map(|member| json!({"client": &*member.id, "address": member.address, "language": member.language, "subscribes": &*member.subscribes}));
        let mut seen = BTreeSet::new();
        let found = reports.iter().flat_map(findings::of).filter(|finding| seen.insert(finding.cause.clone()));
        let found = Vec::from_iter(found.map(|finding| json!({"cause": finding.cause, "remedy": finding.remedy})));
        Ok(
            json!({"topics": lags(&reports, &scope), "queues": queues, "members": Vec::from_iter(members), "findings": found}),
        )
    }

    /// One topic, with its rates on each broker.
    pub fn topic_view(&self, name: &str) -> Outcome<Value> {
        let scope = Scope::Topic(name.to_owned());
        let reports = self.reports(&scope)?;
        let total = topics(&reports).pop().ok_or_else(|| format!("topic {name} does not exist"))?;
        let broker = |report: &Report| {
            let topic = report.topics.first()?;
            Some(json!({
                "broker": report.node.name, "queues": topic.read_queues, "perm": topic.perm, "stored": topic.stored, "inRate": topic.put.rate,
                "history": topic.history,
            }))
        };
        Ok(
            json!({"total": total, "brokers": Vec::from_iter(reports.iter().filter_map(broker)), "groups": lags(&reports, &scope)}),
        )
    }

    /// Whether each group's offset has passed a message. A group's filter may have skipped it.
    pub fn progress_of(&self, message: &Message) -> Outcome<Vec<Value>> {
        let reports = self.reports(&Scope::Topic(message.topic.clone()))?;
        let rows =
            reports.iter().filter(|report| report.node.name == message.broker).flat_map(|report| &report.subscriptions);
        let state = |row: &Subscription| {
            let queue = row.queues.iter().find(|queue| queue.id as i32 == message.queue)?;
            let state = match message.offset - queue.committed as i64 {
                ..0 => "committed",
                ahead if ahead < queue.in_flight as i64 => "pulled",
                _ => "waiting",
            };
            Some(json!({"group": &*row.group, "state": state}))
        };
        Ok(rows.filter_map(state).collect())
    }
}
