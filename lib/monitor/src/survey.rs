//! The raw rows that a broker's shards copy from their tables, and the joins that turn them into a [`Report`]. The cost
//! of the joins grows with the tables, so they never run on a shard.
use crate::report::{self, Group, Lock, Report, Scope, Subscription, Topic, Traffic, Usage};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use uringmq_proto::names::{is_retry_topic_of, retried_topic};
use uringmq_proto::types::{QueueKey, TopicId};

#[derive(Default)]
pub struct Survey {
    /// The partial report, with its node and groups already filled in.
    pub report: Report,
    pub topics: Vec<(TopicId, Topic)>,
    /// The current subscriptions, as (consumer group, topic).
    pub subscribed: Vec<(Arc<str>, TopicId)>,
    pub counts: Vec<(Series, Traffic)>,
    pub locks: Vec<(QueueKey, Lock)>,
    pub shards: Vec<ShardRows>,
}

/// Identifies a traffic counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Series {
    /// All messages that clients sent and the broker stored.
    Sent,
    /// All messages returned to pulls and pops.
    Delivered,
    /// Messages stored in a topic, whether by a client or by the broker itself.
    Put(TopicId),
    Get(TopicId, Arc<str>),
    SendBack(TopicId, Arc<str>),
    Commit(TopicId),
    Rollback(TopicId),
}

/// One shard's queues and offsets.
#[derive(Default)]
pub struct ShardRows {
    /// Each queue with its minimum and maximum offset.
    pub bounds: Vec<(QueueKey, u64, u64)>,
    pub offsets: Vec<Offset>,
    /// The sum for this shard's queues of each topic.
    pub usage: Vec<(TopicId, Option<Usage>)>,
}

pub struct Offset {
    pub key: QueueKey,
    pub group: Arc<str>,
    pub committed: Option<u64>,
    pub pulled: u64,
    /// The time in ms of the last pull or pop, and the serial number of the connection that sent it.
    pub last_pull: Option<(i64, u64)>,
    /// The store time of the first message that is not committed.
    pub oldest_ms: Option<i64>,
}

impl Series {
    pub fn topic(&self) -> Option<TopicId> {
        match self {
            Series::Sent | Series::Delivered => None,
            Series::Put(id) | Series::Commit(id) | Series::Rollback(id) => Some(*id),
            Series::Get(id, _) | Series::SendBack(id, _) => Some(*id),
        }
    }
}

/// The collected offsets and counters of one group on one topic.
#[derive(Default)]
struct GroupOnTopic<'a> {
    is_subscribed: bool,
    offsets: Vec<&'a Offset>,
    got: Traffic,
    sent_back: u64,
}

impl Survey {
    /// Returns the number of rows, as an estimate of the cost of [`Survey::into_report`].
    pub fn rows(&self) -> usize {
        let of_shards: usize =
            self.shards.iter().map(|shard_rows| shard_rows.bounds.len() + shard_rows.offsets.len()).sum();
        of_shards + self.topics.len() + self.report.groups.len()
    }

    /// Joins the rows into a report. A queue without lag is omitted if the scope is [`Scope::All`] or the queue is
    /// beyond the topic's `readQueueNums`.
    pub fn into_report(self, scope: &Scope) -> Report {
        let Survey { mut report, topics, subscribed, counts, locks, shards } = self;
        let mut topics: HashMap<TopicId, (Topic, Vec<_>)> =
            topics.into_iter().map(|(id, row)| (id, (row, Vec::new()))).collect();
        for &(key, min, max) in shards.iter().flat_map(|shard_rows| &shard_rows.bounds) {
            if let Some((topic, queues)) = topics.get_mut(&key.topic) {
                topic.stored += max.saturating_sub(min);
                queues.push((key, min, max));
            }
        }
        for (id, usage) in shards.iter().flat_map(|shard_rows| &shard_rows.usage) {
            if let Some((topic, _)) = topics.get_mut(id) {
                topic.usage = Usage::sum(topic.usage, *usage);
            }
        }
        let mut pairs: HashMap<(&Arc<str>, TopicId), GroupOnTopic<'_>> = HashMap::new();
        for (group, topic) in &subscribed {
            pairs.entry((group, *topic)).or_default().is_subscribed = true;
        }
        for offset in shards.iter().flat_map(|shard_rows| &shard_rows.offsets) {
            pairs.entry((&offset.group, offset.key.topic)).or_default().offsets.push(offset);
        }
        for (series, count) in &counts {
            match (series, series.topic().and_then(|id| topics.get_mut(&id))) {
                (Series::Put(_), Some((topic, _))) => topic.put = *count,
                (Series::Commit(_), Some((topic, _))) => topic.commits = count.messages,
                (Series::Rollback(_), Some((topic, _))) => topic.rollbacks = count.messages,
                (Series::Get(id, group), _) => pairs.entry((group, *id)).or_default().got = *count,
                (Series::SendBack(id, group), _) => pairs.entry((group, *id)).or_default().sent_back = count.messages,
                _ => {}
            }
        }
        let groups: HashMap<&str, &Group> = report.groups.iter().map(|group| (&*group.name, group)).collect();
        let locks: HashMap<QueueKey, Lock> = locks.into_iter().collect();
        let subscriptions: HashSet<(&str, &str)> =
            subscribed.iter().filter_map(|(group, id)| Some((&**group, &*topics.get(id)?.0.name))).collect();
        let now_ms = report.node.now_time.unwrap_or(0);
        // The broker has already computed the lag in the rows of lite groups.
        let mut summed: HashMap<_, _> =
            report.subscriptions.drain(..).map(|row| ((row.group.clone(), row.topic.clone()), row)).collect();
        for ((name, id), mut pair) in pairs.into_iter().filter(|((group, _), _)| scope.has_group(group)) {
            let Some((topic, queues)) = topics.get(&id) else { continue };
            // A POP retry topic inherits its original topic's scope and subscription.
            let retried = retried_topic(name, &topic.name);
            if !(scope.has_topic(&topic.name) || retried.is_some_and(|topic| scope.has_topic(topic))) {
                continue;
            }
            pair.is_subscribed |= retried.is_some_and(|topic| subscriptions.contains(&(&**name, topic)));
            // Messages in `%RETRY%group` are still delivered after a group switches to POP, so they still count as lag.
            pair.is_subscribed |= is_retry_topic_of(name, &topic.name) && !pair.offsets.is_empty();
            let (group, GroupOnTopic { got, sent_back, .. }) = (groups.get(&**name).copied(), &pair);
            let empty = || Subscription { group: name.clone(), topic: topic.name.clone(), ..Subscription::default() };
            let mut row = summed.remove(&(name.clone(), topic.name.clone())).unwrap_or_else(empty);
            (row.got, row.sent_back) = (*got, *sent_back);
            if row.lag.is_none() && pair.has_lag(group) {
                pair.offsets.sort_by_key(|offset| offset.key.queue);
                for &(key, min, end) in queues {
                    let queue = pair.queue(key.queue, (min, end), group, now_ms);
                    let is_readable = i64::from(key.queue) < i64::from(topic.read_queues);
                    if queue.lag() > 0 || (is_readable && *scope != Scope::All) {
                        row.queues.push(report::Queue { lock: locks.get(&key).cloned(), ..queue });
                    }
                }
                row.queues.sort_by_key(|queue| queue.id);
                row.add_up();
            }
            if row.lag.is_some() || row.got.messages + row.sent_back > 0 {
                report.subscriptions.push(row);
            }
        }
        report.subscriptions.extend(summed.into_values());
        if let Scope::Topic(_) = scope {
            let readers: HashSet<&str> = report.subscriptions.iter().map(|row| &*row.group).collect();
            report.groups.retain(|group| readers.contains(&*group.name));
        }
        let is_wanted = |topic: &Topic| match scope {
            Scope::Group(_) => report.subscriptions.iter().any(|row| row.topic == topic.name),
            _ => scope.has_topic(&topic.name),
        };
        report.topics = topics.into_values().map(|(topic, _)| topic).filter(is_wanted).collect();
        report.topics.sort_by(|a, b| (Reverse(a.put.day), &a.name).cmp(&(Reverse(b.put.day), &b.name)));
        report.subscriptions.sort_by(|a, b| (b.lag, &a.group, &a.topic).cmp(&(a.lag, &b.group, &b.topic)));
        report.groups.sort_by(|a, b| (b.member_count, &a.name).cmp(&(a.member_count, &b.name)));
        report
    }
}

impl GroupOnTopic<'_> {
    /// Whether to report a lag for this group and topic. Offsets on a topic that the group no longer subscribes to are
    /// ignored. If the members' subscriptions differ, the offsets count anyway.
    fn has_lag(&self, group: Option<&Group>) -> bool {
        let has_offsets = self.offsets.iter().any(|offset| offset.committed.is_some());
        match group.filter(|group| !group.members.is_empty()) {
            Some(group) if group.mode == "broadcast" => false,
            Some(group) => {
                self.is_subscribed
                    || (has_offsets && (group.members_differ() || group.members[0].subscribes.is_empty()))
            }
            None => has_offsets && group.is_some(),
        }
    }

    /// Builds one queue's row. An offset beyond the end gives no lag. An offset below `min` is kept, because the shard
    /// has already advanced it past any expired messages that will not be delivered.
    fn queue(&self, id: u32, (min, end): (u64, u64), group: Option<&Group>, now_ms: i64) -> report::Queue {
        let offset = self.offsets.binary_search_by_key(&id, |offset| offset.key.queue).ok().map(|at| self.offsets[at]);
        let committed = offset.and_then(|offset| offset.committed).unwrap_or(min).min(end);
        let last_pull = offset.and_then(|offset| offset.last_pull);
        let member = |(_, serial)| group?.members.iter().find(|member| member.connection == serial);
        report::Queue {
            id,
            end,
            committed,
            in_flight: offset.map_or(0, |offset| offset.pulled.min(end).saturating_sub(committed)),
            age_ms: offset.and_then(|offset| offset.oldest_ms).map(|stored_ms| (now_ms - stored_ms).max(0)),
            idle_ms: last_pull.map(|(at_ms, _)| (now_ms - at_ms).max(0)),
            puller: last_pull.and_then(member).map(|member| member.id.clone()),
            lock: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Member;

    /// Returns a group's lag on a queue of topic `T` with offsets 10 to 30. `members` lists the topic that each member
    /// subscribes to.
    fn lag(committed: Option<u64>, members: &[&str], mode: &str) -> Option<u64> {
        let key = QueueKey { topic: TopicId(1), queue: 0 };
        let mut survey = Survey::default();
        survey.topics.push((key.topic, Topic { name: "T".into(), read_queues: 1, ..Topic::default() }));
        survey.subscribed.extend(members.last().filter(|last| **last == "T").map(|_| ("g".into(), key.topic)));
        let members = members.iter().map(|text| Member { subscribes: (*text).into(), ..Member::default() }).collect();
        survey.report.groups.push(Group { name: "g".into(), mode: mode.to_owned(), members, ..Group::default() });
        let offset = Offset { key, group: "g".into(), committed, pulled: 0, last_pull: None, oldest_ms: None };
        survey.shards.push(ShardRows { bounds: vec![(key, 10, 30)], offsets: vec![offset], usage: Vec::new() });
        survey.into_report(&Scope::All).subscriptions.first()?.lag
    }

    #[test]
    fn lag_is_what_the_group_can_and_wants_to_consume() {
        assert_eq!([25, 3, 99].map(|committed| lag(Some(committed), &[], "")), [Some(5), Some(27), Some(0)]);
        assert_eq!(lag(None, &[], ""), None);
        assert_eq!(lag(None, &["T"], "push"), Some(20));
        assert_eq!(lag(Some(25), &["T"], "broadcast"), None);
        assert_eq!(lag(Some(25), &["U", "U"], "push"), None);
        assert_eq!(lag(Some(25), &["T", "U"], "push"), Some(5));
    }
}
