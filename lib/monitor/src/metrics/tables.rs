//! Derives metric samples from a broker's report.
use super::{Metrics, Value, names as m};
use crate::report::{Report, Subscription};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use uringmq_proto::names::{DLQ_PREFIX, RETRY_PREFIX, retried_topic};

/// Groups the subscriptions that have the same metric labels, in report order, and returns each set with its `topic`
/// label. As in the Apache broker, POP retry topics are labelled with the original topic, so its v1 and v2 retry topics
/// are merged.
fn by_labels(report: &Report) -> Vec<(&str, Vec<&Subscription>)> {
    let mut all = Vec::<(&str, Vec<_>)>::new();
    let mut retries = HashMap::new();
    for row in &report.subscriptions {
        let retried = retried_topic(&row.group, &row.topic);
        let index = retried.map_or(all.len(), |topic| *retries.entry((&row.group, topic)).or_insert(all.len()));
        match all.get_mut(index) {
            Some((_, rows)) => rows.push(row),
            None => all.push((retried.unwrap_or(&row.topic), vec![row])),
        }
    }
    all
}

/// What a scrape adds to a report's row for one group on one topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct BacklogDetails {
    /// The messages that the group's filter skips, of those in flight and of the others.
    pub unwanted_in_flight: u64,
    pub unwanted_ready: u64,
    /// The age of the oldest message that was not yet pulled or popped, if there is one and it was read.
    pub ready_age_ms: Option<u64>,
}

/// The lag of some rows, as the metrics show it.
#[derive(Clone, Copy, Default)]
struct Backlog {
    in_flight: u64,
    ready: u64,
    ready_age_ms: Option<u64>,
}

impl Metrics {
    /// Adds the details of one queue. Call before [`Metrics::add_report`].
    pub fn add_backlog_details(&mut self, group: Arc<str>, topic: Arc<str>, queue: BacklogDetails) {
        let sum = self.backlogs.entry((group, topic)).or_default();
        sum.unwanted_in_flight += queue.unwanted_in_flight;
        sum.unwanted_ready += queue.unwanted_ready;
        sum.ready_age_ms = sum.ready_age_ms.max(queue.ready_age_ms);
    }

    /// Returns `None` if none of the rows has a lag.
    fn backlog_of(&self, rows: &[&Subscription]) -> Option<Backlog> {
        let mut sum = None;
        for row in rows {
            let Some(lag) = row.lag else { continue };
            let details = self.backlogs.get(&(row.group.clone(), row.topic.clone())).copied().unwrap_or_default();
            let sum: &mut Backlog = sum.get_or_insert_default();
            sum.in_flight += row.in_flight.saturating_sub(details.unwanted_in_flight);
            sum.ready += (lag - row.in_flight).saturating_sub(details.unwanted_ready);
            sum.ready_age_ms = sum.ready_age_ms.max(details.ready_age_ms);
        }
        sum.map(|sum| if sum.ready == 0 { Backlog { ready_age_ms: Some(0), ..sum } } else { sum })
    }

    /// The largest topics come first, so that the series limit keeps those.
    fn add_usage(&mut self, report: &Report) {
        let mut topics = Vec::from_iter(report.topics.iter().filter_map(|topic| Some((topic, topic.usage?))));
        topics.sort_by_key(|(_, usage)| Reverse(usage.disk_bytes));
        for (topic, usage) in topics {
            let labels: Arc<[_]> = Arc::new([topic.name.clone(), topic.is_system.to_string().into()]);
            for (metric, value) in [
                (m::TOPIC_BYTES, Some(usage.disk_bytes as f64)),
                (m::TOPIC_OLDEST, usage.disk_oldest_time.map(|ms| ms as f64 / 1e3)),
                (m::TOPIC_IN_TIER, (usage.tier_messages > 0).then_some(usage.tier_messages as f64)),
            ] {
                if let Some(value) = value {
                    self.push(metric, labels.clone(), Value::Number(value));
                }
            }
        }
    }

    /// Adds the report's samples in report order, so that the series limit keeps the busiest topics and largest lags.
    pub fn add_report(&mut self, report: &Report) {
        let words = ["false", "true"].map(Arc::<str>::from);
        let word = |flag: bool| words[usize::from(flag)].clone();
        let dead_letters = self.samples.get(m::DEAD_LETTERS.name).into_iter().flatten();
        let groups_with_dead_letters: HashSet<Arc<str>> = dead_letters.map(|(labels, _)| labels[0].clone()).collect();
        for topic in &report.topics {
            let labels: Arc<[_]> = Arc::new([topic.name.clone(), topic.message_type.clone(), word(topic.is_system)]);
            // Export zero values too, so that Prometheus sees a topic's first messages as an increase.
            self.push(m::MESSAGES_IN, labels.clone(), Value::Number(topic.put.messages as f64));
            self.push(m::BYTES_IN, labels, Value::Number(topic.put.bytes as f64));
            if topic.commits + topic.rollbacks > 0 {
                self.add(m::COMMITS, &[&topic.name], topic.commits as f64);
                self.add(m::ROLLBACKS, &[&topic.name], topic.rollbacks as f64);
            }
            if let Some(group) = topic.name.strip_prefix(DLQ_PREFIX)
                && !groups_with_dead_letters.contains(group)
            {
                self.add(m::DEAD_LETTERS, &[group], topic.put.messages as f64);
            }
        }
        self.add_usage(report);
        let system_topics: HashSet<&str> =
            report.topics.iter().filter(|row| row.is_system).map(|row| &*row.name).collect();
        let system_groups: HashSet<&str> =
            report.groups.iter().filter(|row| row.is_system).map(|row| &*row.name).collect();
        for (topic, rows) in by_labels(report) {
            let group = &rows[0].group;
            let is_retry = rows[0].topic.starts_with(RETRY_PREFIX);
            let is_system = system_topics.contains(topic) || system_groups.contains(&**group);
            let labels: Arc<[Arc<str>]> = Arc::new([topic.into(), group.clone(), word(is_retry), word(is_system)]);
            let sum = |of: fn(&Subscription) -> Option<u64>| rows.iter().copied().filter_map(of).reduce(|a, b| a + b);
            let backlog = self.backlog_of(&rows);
            for (metric, value) in [
                (m::MESSAGES_OUT, sum(|row| Some(row.got.messages))),
                (m::BYTES_OUT, sum(|row| Some(row.got.bytes))),
                (m::SENT_BACK, sum(|row| Some(row.sent_back)).filter(|count| *count > 0)),
                (m::LAG, backlog.map(|backlog| backlog.in_flight + backlog.ready)),
                (m::IN_FLIGHT, backlog.map(|backlog| backlog.in_flight)),
                (m::READY_MESSAGES, backlog.map(|backlog| backlog.ready)),
                (m::READY_AGE, backlog.and_then(|backlog| backlog.ready_age_ms)),
                (m::LAG_AGE, rows.iter().filter_map(|row| row.age_ms).max().map(|age| age as u64)),
            ] {
                if let Some(value) = value {
                    self.push(metric, labels.clone(), Value::Number(value as f64));
                }
            }
        }
        for row in &report.subscriptions {
            for queue in &row.queues {
                let labels = [row.topic.clone(), row.group.clone(), queue.id.to_string().into()];
                self.push(m::QUEUE_LAG, Arc::new(labels), Value::Number(queue.lag() as f64));
            }
        }
        for group in &report.groups {
            let mut kinds: BTreeMap<(&str, i32), usize> = BTreeMap::new();
            group.members.iter().for_each(|member| *kinds.entry((&member.language, member.version)).or_default() += 1);
            for ((language, version), count) in kinds {
                let language = language.to_lowercase();
                let version = version.to_string();
                self.add(
                    m::CONSUMERS,
                    &[&group.name, &language, &version, &group.mode, "remoting", &word(group.is_system)],
                    count as f64,
                );
            }
        }
        for disk in &report.node.disks {
            self.add(m::DISK_SIZE, &[&disk.path], disk.total_bytes as f64);
            self.add(m::DISK_USED, &[&disk.path], disk.used);
        }
        for (id, core) in report.node.cores.iter().enumerate() {
            self.add(m::CORE_CPU, &[&id.to_string()], core.cpu_seconds);
            self.add(m::CORE_CONNECTIONS, &[&id.to_string()], core.connections as f64);
        }
        let (is_master, slaves) = (report.node.replication.master, &report.node.replication.ha_connection_info);
        self.set(m::MASTER, is_master.into());
        if is_master {
            self.set(m::SLAVES, slaves.len() as f64);
            self.set(m::SYNCED_REPLICAS, (report.node.replication.in_sync_slave_nums + 1).into());
            self.set(m::SLAVE_LAG, slaves.iter().map(|slave| slave.diff).max().unwrap_or(0).max(0) as f64);
        }
    }
}
