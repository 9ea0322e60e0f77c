//! The body of `GET_BROKER_REPORT`: one broker's topics, groups and load at one moment. Times are ms since the epoch.
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uringmq_proto::body::stats::HaRuntimeInfo;
use uringmq_proto::names;

/// The maximum number of rows per table, so that the response fits in one frame.
const ROWS_MAX: usize = 20_000;

/// The request field by which a client accepts a report of only the topics and groups that its user has rights on.
/// Without it, a user who lacks rights on the cluster is refused, so no tool takes a part for the whole.
pub const ACCEPTS_RESTRICTED: &str = "acceptsRestricted";
/// The response field that is `true` if rows may be missing for that reason.
pub const RESTRICTED: &str = "restricted";

/// Whether a topic is a built-in system topic, or is named after this broker or its cluster.
pub fn is_system_topic(topic: &str, cluster: &str, broker: &str) -> bool {
    names::is_system_topic(topic)
        || [cluster, broker].contains(&topic)
        || topic.strip_prefix(cluster) == Some(names::REPLY_TOPIC_SUFFIX)
}

/// Selects what a report covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only the broker's own status and configuration warnings.
    Node,
    /// Every topic and group, without queues and members.
    All,
    Topic(String),
    Group(String),
}

impl Scope {
    pub fn has_topic(&self, name: &str) -> bool {
        !matches!(self, Scope::Topic(only) if only != name)
    }

    pub fn has_group(&self, name: &str) -> bool {
        !matches!(self, Scope::Group(only) if only != name)
    }
}

macro_rules! parts {
    ($($(#[$about:meta])* $name:ident { $($(#[$note:meta])* $field:ident: $kind:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Default, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name { $($(#[$note])* pub $field: $kind,)* }
    )*};
}

parts! {
    Report {
        node: Node,
        /// Sorted by messages in the last day, busiest first.
        topics: Vec<Topic>,
        /// Sorted by lag, largest first.
        subscriptions: Vec<Subscription>,
        /// Sorted by member count, largest first.
        groups: Vec<Group>,
        /// The number of rows dropped because of the row limit.
        omitted: usize,
    }
    Node {
        cluster: String,
        name: String,
        id: i64,
        address: String,
        role: String,
        version: String,
        /// The broker's current time. `None` for an Apache broker.
        now_time: Option<i64>,
        start_time: i64,
        sent: Traffic,
        delivered: Traffic,
        disks: Vec<Disk>,
        cores: Vec<Core>,
        /// The overall send latency in the last minute, followed by each stage's latency since startup.
        latencies: Vec<Latency>,
        replication: HaRuntimeInfo,
        /// Why `/readyz` fails, or `None` if the broker is ready.
        unready: Option<String>,
        open_files_limit: Option<u64>,
        /// Warnings about configuration keys that have no effect.
        ignored_keys: Vec<String>,
    }
    #[derive(Copy)]
    Traffic {
        /// The number of messages since the broker started.
        messages: u64,
        bytes: u64,
        /// Messages per second over the last minute.
        rate: f64,
        /// Messages in the last day.
        day: u64,
    }
    Disk {
        path: String,
        total_bytes: u64,
        /// The used fraction of the disk, from 0 to 1.
        used: f64,
    }
    Core {
        cpu_seconds: f64,
        connections: usize,
        is_writer: bool,
    }
    Latency {
        name: String,
        count: u64,
        /// p50, p99, p99.9 and the maximum.
        micros: [f64; 4],
    }
    Topic {
        name: Arc<str>,
        is_system: bool,
        /// The topic's `message.type` attribute, in lower case.
        message_type: Arc<str>,
        read_queues: i32,
        perm: i32,
        /// The number of messages that the topic's queues currently retain.
        stored: u64,
        /// `None` if the broker does not report it, or is still measuring. A report on one group leaves it out.
        usage: Option<Usage>,
        put: Traffic,
        commits: u64,
        rollbacks: u64,
        /// Three time series, for the last minute, hour and day, of (interval start, messages per second). Filled only
        /// in a report scoped to this topic.
        history: Vec<Vec<(i64, f64)>>,
    }
    /// Where the messages of some queues are.
    #[derive(Copy, Debug, PartialEq, Eq)]
    Usage {
        /// The size of their records on the broker's disk, in the commit log or in kept files.
        disk_bytes: u64,
        /// The store time of the oldest of those.
        disk_oldest_time: Option<i64>,
        /// The number of older messages that only the tier has.
        tier_messages: u64,
    }
    /// One consumer group's progress on one topic.
    Subscription {
        group: Arc<str>,
        topic: Arc<str>,
        /// The number of stored messages not yet consumed. `None` if the broker has no meaningful offsets, as with
        /// broadcasting.
        lag: Option<u64>,
        /// The part of the lag that was pulled or popped.
        in_flight: u64,
        /// The age of the oldest unconsumed message, if known.
        age_ms: Option<i64>,
        got: Traffic,
        sent_back: u64,
        queues: Vec<Queue>,
    }
    Queue {
        id: u32,
        end: u64,
        /// The effective consumer offset: `end` minus the lag, even if popped messages are acknowledged out of order.
        committed: u64,
        in_flight: u64,
        age_ms: Option<i64>,
        /// The time since the last pull or pop, or `None` if there has been none since startup.
        idle_ms: Option<i64>,
        /// The id of the client that last pulled the queue, if it is still a group member.
        puller: Option<Arc<str>>,
        lock: Option<Lock>,
    }
    Lock {
        holder: String,
        expires_in_ms: i64,
    }
    Group {
        name: Arc<str>,
        is_system: bool,
        is_disabled: bool,
        forbidden_topics: Vec<String>,
        /// `push`, `pull`, `pop` or `broadcast`; empty without members.
        mode: String,
        member_count: usize,
        members: Vec<Member>,
    }
    Member {
        id: Arc<str>,
        address: String,
        language: String,
        version: i32,
        /// The subscriptions in the member's last heartbeat, as display text.
        subscribes: Arc<str>,
        #[serde(skip)]
        connection: u64,
    }
}

/// Shows a size in binary units, such as `3.2 GiB`.
pub fn show_bytes(bytes: u64) -> String {
    let power = bytes.checked_ilog(1024).unwrap_or(0) as usize;
    let value = bytes as f64 / 1024f64.powi(power as i32);
    let decimals = usize::from(power > 0 && value < 10.0);
    format!("{value:.decimals$} {}", ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power])
}

impl Usage {
    /// The sum is unknown if a part is.
    pub fn sum(one: Option<Usage>, other: Option<Usage>) -> Option<Usage> {
        let (one, other) = one.zip(other)?;
        Some(Usage {
            disk_bytes: one.disk_bytes + other.disk_bytes,
            disk_oldest_time: one.disk_oldest_time.into_iter().chain(other.disk_oldest_time).min(),
            tier_messages: one.tier_messages + other.tier_messages,
        })
    }
}

impl Queue {
    pub fn lag(&self) -> u64 {
        self.end.saturating_sub(self.committed)
    }
}

impl Subscription {
    /// Computes `lag`, `in_flight` and `age_ms` from the queues.
    pub fn add_up(&mut self) {
        self.lag = Some(self.queues.iter().map(Queue::lag).sum());
        self.in_flight = self.queues.iter().map(|queue| queue.in_flight).sum();
        self.age_ms =
            self.queues.iter().filter_map(|queue| queue.age_ms).max().or(self.lag.filter(|lag| *lag == 0).map(|_| 0));
    }
}

impl Group {
    pub(crate) fn members_differ(&self) -> bool {
        self.members.windows(2).any(|pair| pair[0].subscribes != pair[1].subscribes)
    }
}

impl Report {
    pub fn encode(mut self, scope: &Scope) -> Vec<u8> {
        let lengths = [self.topics.len(), self.subscriptions.len(), self.groups.len()];
        self.omitted = lengths.iter().map(|length| length.saturating_sub(ROWS_MAX)).sum();
        self.topics.truncate(ROWS_MAX);
        self.subscriptions.truncate(ROWS_MAX);
        self.groups.truncate(ROWS_MAX);
        if *scope == Scope::All {
            self.subscriptions.iter_mut().for_each(|row| row.queues.clear());
            self.groups.iter_mut().for_each(|group| group.members.clear());
        }
        serde_json::to_vec(&self).expect("plain fields")
    }

    pub fn decode(body: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_in_binary_units() {
        let shown = [0, 1023, 1536, 10 << 20, 3 << 40, u64::MAX].map(show_bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1.5 KiB", "10 MiB", "3.0 TiB", "16 EiB"]);
    }

    #[test]
    fn a_sum_of_usages_has_the_oldest_time_and_needs_every_part() {
        let usage = |disk_bytes, disk_oldest_time| Some(Usage { disk_bytes, disk_oldest_time, tier_messages: 0 });
        assert_eq!(Usage::sum(usage(1, Some(20)), usage(2, Some(10))), usage(3, Some(10)));
        assert_eq!(Usage::sum(usage(0, None), usage(2, Some(10))), usage(2, Some(10)));
        assert_eq!(Usage::sum(usage(1, Some(20)), None), None);
    }

    #[test]
    fn a_report_without_usage_has_none() {
        let report = Report::decode(br#"{"topics":[{"name":"T","stored":5}]}"#).unwrap();
        assert_eq!((report.topics[0].stored, report.topics[0].usage), (5, None));
    }
}
