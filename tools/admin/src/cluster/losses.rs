//! Counts what the deletion of a topic or a group would lose. A count that cannot be read is `None`, never 0.
use super::waiting::{Query, Waiting};
use super::{Broker, Cluster, Outcome, none_if_code};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use uringmq_monitor::report::Report;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::stats::{ConsumeStats, GroupList, OffsetWrapper, TopicStatsTable};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::GetBrokerReport;
use uringmq_proto::names;

/// Limits the search for waiting messages, so that millions of timers do not hold up a deletion.
const WAITING_PAGES_MAX: usize = 64;

pub fn show_count(count: Option<u64>) -> String {
    count.map_or("unknown".to_owned(), |count| count.to_string())
}

/// The number of messages from one queue offset up to another.
pub(super) fn between(from: i64, to: i64) -> u64 {
    to.saturating_sub(from).max(0) as u64
}

#[derive(Serialize)]
pub struct TopicLoss {
    pub messages: Option<u64>,
    /// Timer, delayed and half messages.
    pub waiting: Option<u64>,
    /// The lag of each group that consumes the topic, with its POP retries.
    pub unconsumed: Option<BTreeMap<String, u64>>,
}

impl fmt::Display for TopicLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stored messages: {}, waiting: {}", show_count(self.messages), show_count(self.waiting))?;
        let Some(lags) = &self.unconsumed else { return f.write_str(", unconsumed: unknown") };
        lags.iter().try_for_each(|(group, lag)| write!(f, ", unconsumed by {group}: {lag}"))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupLoss {
    /// The group's lag. These messages stay in their topics.
    pub unconsumed: Option<u64>,
    /// Retries that are due, or that wait for their delay.
    pub retries: Option<u64>,
    /// All stored dead letters, including those that were redriven.
    pub dead_letters: Option<u64>,
}

impl fmt::Display for GroupLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [unconsumed, retries, dead_letters] = [self.unconsumed, self.retries, self.dead_letters].map(show_count);
        write!(f, "unconsumed messages: {unconsumed}, retries: {retries}, dead letters: {dead_letters}")
    }
}

type Progress = Vec<(MessageQueue, OffsetWrapper)>;

fn lag(progress: &Progress, counts: impl Fn(&str) -> bool) -> u64 {
    let rows = progress.iter().filter(|(queue, _)| counts(&queue.topic));
    rows.map(|(_, row)| between(row.consumer_offset, row.broker_offset)).sum()
}

impl Cluster {
    pub fn topic_loss(&self, masters: &[Broker], topic: &str) -> TopicLoss {
        TopicLoss {
            messages: self.count_stored(masters, topic),
            waiting: self.count_waiting(masters, topic),
            unconsumed: self.counted(self.lags_on(masters, topic)),
        }
    }

    pub fn group_loss(&self, masters: &[Broker], group: &str) -> GroupLoss {
        let lags = self.counted(self.lags_of(masters, group));
        let delayed = self.count_waiting(masters, &names::retry_topic(group));
        GroupLoss {
            unconsumed: lags.map(|(unconsumed, _)| unconsumed),
            retries: lags.zip(delayed).map(|((_, due), delayed)| due + delayed),
            dead_letters: self.count_stored(masters, &names::dlq_topic(group)),
        }
    }

    /// Turns the failure to read a count into a warning.
    pub(super) fn counted<T>(&self, count: Outcome<T>) -> Option<T> {
        if let Err(failure) = &count {
            // A refusal names the group or topic, which this user may not see.
            let is_refused = failure.code == Some(response::NO_PERMISSION);
            let why = if is_refused {
                "this user has no permission to Get every topic and group involved"
            } else {
                &failure.text
            };
            self.warn(format!("some messages could not be counted: {why}"));
        }
        count.ok()
    }

    /// Returns a group's position in each queue of `topic`, or of all its topics. Unacknowledged pops count as
    /// unconsumed.
    pub(super) fn progress(&self, broker: &Broker, group: &str, topic: Option<&str>) -> Outcome<Progress> {
        let mut ext = vec![("consumerGroup", group.into())];
        if let Some(topic) = topic {
            // Only `topicList` covers a topic that no member subscribes to, but older Apache brokers lack it.
            ext.extend([("topic", topic.into()), ("topicList", topic.into())]);
        }
        let stats: ConsumeStats = self.get(&broker.address, request::GET_CONSUME_STATS, &ext)?;
        Ok(stats.offset_table.0.into_iter().collect())
    }

    /// As [`Cluster::progress`], for the POP retry topics of `topic`.
    pub(super) fn retry_progress(&self, broker: &Broker, group: &str, topic: &str) -> Outcome<Progress> {
        let of_format = |v2| self.progress(broker, group, Some(&names::pop_retry_topic(group, topic, v2)));
        Ok([of_format(false)?, of_format(true)?].concat())
    }

    fn lags_on(&self, masters: &[Broker], topic: &str) -> Outcome<BTreeMap<String, u64>> {
        let mut lags = BTreeMap::new();
        for master in masters {
            let groups: GroupList =
                self.get(&master.address, request::QUERY_TOPIC_CONSUME_BY_WHO, &[("topic", topic.into())])?;
            for group in groups.group_list {
                let mut progress = self.progress(master, &group, Some(topic))?;
                progress.extend(self.retry_progress(master, &group, topic)?);
                *lags.entry(group).or_default() += lag(&progress, |_| true);
            }
        }
        Ok(lags)
    }

    /// Returns a group's lag on ordinary topics, and on its retry topics.
    fn lags_of(&self, masters: &[Broker], group: &str) -> Outcome<(u64, u64)> {
        let is_retry = |topic: &str| topic.starts_with(names::RETRY_PREFIX);
        let mut all = Progress::new();
        for master in masters {
            let mut queues = HashMap::<_, _>::from_iter(self.progress(master, group, None)?);
            // The group has no offsets on a retry topic before it first reads that topic.
            let topics = BTreeSet::from_iter(queues.keys().map(|queue| queue.topic.clone()));
            for topic in topics.iter().filter(|topic| !is_retry(topic) && !names::is_light_queue(topic)) {
                queues.extend(self.retry_progress(master, group, topic)?);
            }
            queues.extend(self.progress(master, group, Some(&names::retry_topic(group)))?);
            all.extend(queues);
        }
        Ok((lag(&all, |topic| !is_retry(topic)), lag(&all, is_retry)))
    }

    fn count_stored(&self, masters: &[Broker], topic: &str) -> Option<u64> {
        let on = |master: &Broker| -> Outcome<u64> {
            let stats =
                self.get::<TopicStatsTable>(&master.address, request::GET_TOPIC_STATS_INFO, &[("topic", topic.into())]);
            let Some(stats) = none_if_code(response::TOPIC_NOT_EXIST, stats)? else { return Ok(0) };
            let listed = stats.offset_table.values().map(|queue| between(queue.min_offset, queue.max_offset)).sum();
            // Only UringMQ's report also covers the queues that were removed from the topic.
            let header = GetBrokerReport { topic: Some(topic), consumer_group: None, node_only: false };
            let response = self.ok(&master.address, request::GET_BROKER_REPORT, &header.ext(), b"").ok();
            let report = response.and_then(|response| Report::decode(&response.body).ok()).unwrap_or_default();
            Ok(report.topics.iter().filter(|row| *row.name == *topic).map(|row| row.stored).fold(listed, u64::max))
        };
        self.counted(masters.iter().map(on).sum())
    }

    fn count_waiting(&self, masters: &[Broker], topic: &str) -> Option<u64> {
        let query = Query { listed_max: 0, pages_max: WAITING_PAGES_MAX, ..Query::of(topic) };
        let mut all = Waiting::default();
        for master in masters {
            let is_supported =
                self.counted(none_if_code(response::TOPIC_NOT_EXIST, self.add_waiting(master, query, &mut all)))?;
            if is_supported == Some(false) || all.is_partial {
                return None;
            }
        }
        Some((all.timers + all.delayed + all.halves) as u64)
    }
}
