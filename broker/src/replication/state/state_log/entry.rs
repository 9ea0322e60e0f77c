//! The entries of the state log, which are a stored format. Each is a line of JSON, and [`Lines`] puts those in
//! records.
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tracing::error;
use uringmq_broker_rules::clock::LogSteps;
use uringmq_broker_rules::config::group::table::Table as SettingsTable;
use uringmq_broker_rules::copies::deliveries::Finished;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::state_log::lines::{AUTHENTIC_MARK, Assembler, Lines, NextRecord, USERS_CHANGED};
use uringmq_broker_rules::state_log::start::DeliveryProgress;
use uringmq_broker_rules::timer::progress::TimerProgress;
use uringmq_broker_rules::timer::unsettled::UnsettledTimers;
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
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;
use uringmq_store::derived::dispatch::Dispatch;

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

impl DeliveryProgress for Progress {
    fn listed_to(&self) -> u64 {
        self.listed_to
    }

    fn forget_settled_timers(&mut self) {
        self.unsettled = Arc::default();
    }
}

pub(super) fn queue(shard: &Shard) -> Option<QueueKey> {
    shard.topics.borrow().stored(names::STATE_LOG_TOPIC).map(|topic| QueueKey { topic: topic.id, queue: 0 })
}

pub(crate) fn names_users(record: &Dispatch<'_>) -> bool {
    record.topic == names::STATE_LOG_TOPIC && record.properties == USERS_CHANGED
}

/// Adds rows as entries of up to `PAGE_ROWS` each, yielding to other tasks in between.
pub(super) async fn push_rows<R>(
    lines: &mut Lines,
    mut rows: impl Iterator<Item = R>,
    entry: impl Fn(Vec<R>) -> Entry,
) {
    loop {
        let page: Vec<R> = rows.by_ref().take(PAGE_ROWS).collect();
        let count = page.len();
        if count > 0 {
            lines.push(&entry(page));
        }
        if count < PAGE_ROWS {
            return;
        }
        yield_to_io().await;
    }
}

pub(super) fn message<'a>(shard: &Shard, topic: &'a Arc<Topic>, record: &'a NextRecord) -> NewMessage<'a> {
    NewMessage {
        flag: record.flag,
        prepared_transaction_offset: AUTHENTIC_MARK,
        ..NewMessage::own(shard, topic, record.properties, &record.body)
    }
}

/// Returns the entries that `record` completes. An entry can span several records.
pub(super) async fn decode(assembler: &mut Assembler, record: &Record<'_>) -> Vec<Entry> {
    let text = assembler.whole_lines(record);
    run_off_shard(text.len() / ROW_BYTES, move || parse(&text)).await
}

fn parse(text: &[u8]) -> Vec<Entry> {
    let entry = |line| {
        serde_json::from_slice(line)
            .inspect_err(|error| error!(%error, "skipped an unknown entry of the state log"))
            .ok()
    };
    text.split_inclusive(|byte| *byte == b'\n').filter_map(entry).collect()
}
