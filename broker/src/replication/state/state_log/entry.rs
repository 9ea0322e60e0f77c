//! The format of the state log. The bodies of its records form a stream of lines, each an [`Entry`] in JSON.
use crate::delivery::delivered::Finished;
use crate::delivery::timer::progress::TimerProgress;
use crate::delivery::timer::unsettled::UnsettledTimers;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use tracing::error;
use uringmq_broker_rules::clock::LogSteps;
use uringmq_broker_rules::config::group::table::Table as SettingsTable;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::offsets::logged::LoggedOffset;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::body::mapping::TopicQueueMappingDetail;
use uringmq_proto::body::pop::{OrderInfo, SetMessageRequestMode};
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_proto::{fastjson, names};
use uringmq_runtime::yield_to_io;
use uringmq_store::derived::dispatch::Dispatch;

/// The value of `prepared_transaction_offset` in every genuine state log record. A client of an Apache master could
/// send to the state log's topic, but cannot set this field.
const AUTHENTIC_MARK: i64 = i64::MIN;
/// The message flag of a record whose body continues a JSON line from the previous record.
const CONTINUES: i32 = 1;
/// The properties of a record that announces a change of users or policies. Their secrets stay out of the log, so a
/// slave fetches them from its master before it stores such a record.
const USERS_CHANGED: &str = "USERS_CHANGED\u{1}true\u{2}";
const BODY_BYTES_MAX: usize = 48 << 10;
/// The most rows in one entry. A shard processes an entry without yielding.
pub(super) const PAGE_ROWS: usize = 128;
/// The approximate size of an encoded row.
const ROW_BYTES: usize = 200;

/// Topic, queue id, group, and the group's value for that queue. In every kind of row, `None` means deletion.
pub(super) type QueueRow<V> = (Arc<str>, u32, Arc<str>, Option<V>);
pub(super) type TopicRow = (TopicConfig, Option<TopicQueueMappingDetail>);
/// A group, its configuration, and the topics that it may not read.
pub(super) type GroupRow = (Arc<str>, Option<SubscriptionGroupConfig>, Vec<String>);
/// A message request mode, keyed by topic and group.
pub(super) type ModeRow = ((String, String), Option<SetMessageRequestMode>);
/// The client id that holds a queue lock, keyed by group and queue.
pub(super) type LockRow = ((Arc<str>, MessageQueue), Option<String>);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Entry {
    /// Starts a snapshot of all metadata.
    SnapshotBegins(SnapshotHead),
    SnapshotEnds,
    /// Changes to the generations table, which records topic and group deletions and recent offset resets.
    Generations(Generations),
    /// Deletes topics, their messages before the given log offset, and their consumer offsets and ordered pop state.
    TopicsDeleted(Vec<Arc<str>>, u64),
    /// The steps of the masters' wall clocks, by which a replica converts store times to steady time.
    ClockSteps(LogSteps),
    /// The id of the broker group.
    GroupId(RandomId),
    /// The values of the keys that belong to the group.
    Settings(SettingsTable),
    Topics(Vec<TopicRow>),
    Groups(Vec<GroupRow>),
    Modes(Vec<ModeRow>),
    Locks(Vec<LockRow>),
    Offsets(Vec<QueueRow<LoggedOffset>>),
    OrderedPops(Vec<QueueRow<OrderInfo>>),
    Finished(Finished),
    Progress(Progress),
    /// A no-op, written when a record is needed although no row has changed.
    Barrier,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SnapshotHead {
    /// The last deletion of each topic and group.
    #[serde(flatten)]
    pub generations: Generations,
    /// Whether the master knows that it has lost no row. `None` in a snapshot without this field.
    pub is_complete: Option<bool>,
}

/// What a search can tell about a record without decoding its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Landmark {
    /// Only a master with slaves writes such a record, and it begins each snapshot with one.
    ForSlaves,
    SnapshotBegins,
    SnapshotEnds,
}

pub(super) fn landmarks(record: &Record<'_>) -> Vec<Landmark> {
    if record.prepared_transaction_offset != AUTHENTIC_MARK || record.flag == CONTINUES {
        return Vec::new();
    }
    let of_line = |line: &[u8]| match line {
        br#""snapshotEnds""# => Some(Landmark::SnapshotEnds),
        _ => line.starts_with(br#"{"snapshotBegins""#).then_some(Landmark::SnapshotBegins),
    };
    let for_slaves = record.properties.starts_with(USERS_CHANGED).then_some(Landmark::ForSlaves);
    for_slaves.into_iter().chain(record.body.split(|byte| *byte == b'\n').filter_map(of_line)).collect()
}

/// The delivery progress of delayed messages, timers and transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    /// The next offset of each delay level.
    pub delays: Vec<(u32, u64)>,
    pub timers: Option<TimerProgress>,
    #[serde(default, skip_serializing_if = "UnsettledTimers::is_unknown")]
    pub unsettled: Arc<UnsettledTimers>,
    /// Set in an entry that leaves out `unsettled`, which can be large, because the previous entry has the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_unsettled: bool,
    /// The state log queue offset from which a new master reads [`Entry::Finished`] entries. They name the messages
    /// that were delivered ahead of this progress, and must not be delivered again.
    pub lists_from: u64,
    /// The commit log offset up to which `Finished` entries cover all deliveries. A new master scans the log from here
    /// to find the rest.
    pub listed_to: u64,
}

pub(super) fn queue(shard: &Shard) -> Option<QueueKey> {
    shard.topics.borrow().stored(names::STATE_LOG_TOPIC).map(|topic| QueueKey { topic: topic.id, queue: 0 })
}

pub(crate) fn names_users(record: &Dispatch<'_>) -> bool {
    record.topic == names::STATE_LOG_TOPIC && record.properties == USERS_CHANGED
}

/// Encoded entries that wait to be written.
#[derive(Default)]
pub(super) struct Lines {
    lines: VecDeque<Vec<u8>>,
    /// How many bytes of the first line are already written.
    written: usize,
    pub names_users: bool,
}

impl Lines {
    pub(crate) fn push(&mut self, entry: &Entry) {
        let mut line = fastjson::to_vec_strict(entry);
        line.push(b'\n');
        self.lines.push_back(line);
    }

    /// Adds rows as entries of up to `PAGE_ROWS` each, yielding to other tasks in between.
    pub(crate) async fn push_rows<R>(&mut self, mut rows: impl Iterator<Item = R>, entry: impl Fn(Vec<R>) -> Entry) {
        loop {
            let page: Vec<R> = rows.by_ref().take(PAGE_ROWS).collect();
            let count = page.len();
            if count > 0 {
                self.push(&entry(page));
            }
            if count < PAGE_ROWS {
                return;
            }
            yield_to_io().await;
        }
    }

    pub(crate) fn append(&mut self, mut other: Lines) {
        self.lines.append(&mut other.lines);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The body of the next record: whole lines, or a part of one that is too long.
    pub(crate) fn next_body(&self, segment_bytes: u64) -> Vec<u8> {
        let limit = BODY_BYTES_MAX.min(segment_bytes as usize / 2);
        let first = &self.lines[0][self.written..];
        let mut body = first[..first.len().min(limit)].to_vec();
        for line in self.lines.iter().skip(1).take_while(|_| self.written == 0) {
            if body.len() + line.len() > limit {
                break;
            }
            body.extend_from_slice(line);
        }
        body
    }

    pub(crate) fn message<'a>(&self, shard: &Shard, topic: &'a Arc<Topic>, body: &'a [u8]) -> NewMessage<'a> {
        let properties = if self.names_users { USERS_CHANGED } else { "" };
        NewMessage {
            flag: if self.written > 0 { CONTINUES } else { 0 },
            prepared_transaction_offset: AUTHENTIC_MARK,
            ..NewMessage::own(shard, topic, properties, body)
        }
    }

    /// Consumes `bytes` of the pending lines, after a record with a body of that length was stored.
    pub(crate) fn advance(&mut self, bytes: usize) {
        (self.written, self.names_users) = (self.written + bytes, false);
        while let Some(length) = self.lines.front().map(Vec::len).filter(|length| *length <= self.written) {
            self.written -= length;
            self.lines.pop_front();
        }
    }
}

/// Reassembles entries from the bodies of consecutive records.
#[derive(Default)]
pub(super) struct Decoder {
    partial: Vec<u8>,
}

impl Decoder {
    pub(crate) fn is_inside_line(&self) -> bool {
        !self.partial.is_empty()
    }

    /// Decodes one state log record, and returns the entries that it completes. An entry can span several records.
    pub(crate) async fn decode(&mut self, record: &Record<'_>) -> Vec<Entry> {
        if record.prepared_transaction_offset != AUTHENTIC_MARK {
            return Vec::new();
        }
        let text = self.whole_lines(record.flag == CONTINUES, record.body);
        run_off_shard(text.len() / ROW_BYTES, move || parse(&text)).await
    }

    /// Returns the lines that `body` completes. A line whose start or end is missing is dropped: its master stopped
    /// while writing it.
    fn whole_lines(&mut self, continues: bool, body: &[u8]) -> Vec<u8> {
        if !continues {
            self.partial.clear();
        } else if self.partial.is_empty() {
            return Vec::new();
        }
        self.partial.extend_from_slice(body);
        if body.ends_with(b"\n") { std::mem::take(&mut self.partial) } else { Vec::new() }
    }
}

fn parse(text: &[u8]) -> Vec<Entry> {
    let entry = |line| {
        serde_json::from_slice(line)
            .inspect_err(|error| error!(%error, "skipped an unknown entry of the state log"))
            .ok()
    };
    text.split_inclusive(|byte| *byte == b'\n').filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(names: &[&str]) -> Vec<(bool, Vec<u8>)> {
        let (mut lines, mut records) = (Lines::default(), Vec::new());
        for name in names {
            lines.push(&Entry::TopicsDeleted(vec![(*name).into()], 7));
        }
        while !lines.is_empty() {
            let body = lines.next_body(200);
            assert!((1..=100).contains(&body.len()));
            records.push((lines.written > 0, body.clone()));
            lines.advance(body.len());
        }
        records
    }

    fn names(records: &[(bool, Vec<u8>)]) -> Vec<String> {
        let mut decoder = Decoder::default();
        let entries = records.iter().flat_map(|(continues, body)| parse(&decoder.whole_lines(*continues, body)));
        let name = |entry| match entry {
            Entry::TopicsDeleted(names, 7) => names[0].to_string(),
            other => panic!("{other:?}"),
        };
        entries.map(name).collect()
    }

    #[test]
    fn short_entries_share_a_record_and_a_long_one_spans_several() {
        let all = ["a", "b\nc", &"x".repeat(250), "d"];
        assert_eq!(records(&all).len(), 5);
        assert_eq!(names(&records(&all)), all);
    }

    #[test]
    fn a_line_without_its_start_or_end_hides_no_other() {
        let all = records(&["a", &"x".repeat(250), "b"]);
        assert_eq!(names(&all[2..]), ["b"]);
        assert_eq!(names(&[&all[..3], &records(&["c"])].concat()), ["a", "c"]);
    }
}
