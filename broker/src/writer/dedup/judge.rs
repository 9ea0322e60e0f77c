//! Finds the entry that a record makes in the table, and the items of a send that may be resends.
use super::index::Entry;
use super::stamp::{self, Identity, Name, Stamp};
use super::table::Table;
use crate::metadata::snapshot::TopicTable;
use crate::shard::appends::AppendGroup;
use hashbrown::HashMap;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Record};

/// The content of an entry whose record has no stamp. Such a record is never a resend.
const UNSTAMPED: u32 = 0;

/// What an item of a send seems to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspect {
    /// A record in the log, which has yet to be compared.
    Record(Entry),
    /// An earlier item of the same batch. This is certain.
    Item(usize),
}

/// The records of the group's `n`th run.
pub(super) fn records(group: &AppendGroup, n: usize) -> impl Iterator<Item = Record<'_>> {
    let run = &group.runs[n];
    let mut rest = &group.bytes[run.at as usize..];
    (0..run.record_count).map(move |_| {
        let record = record::parse_encoded(rest);
        rest = &rest[record.bytes..];
        record
    })
}

/// The topic to which a record was sent. Half messages are judged at their commit, so they keep their system topic.
pub(super) fn real_topic<'a>(record: &Record<'a>) -> &'a str {
    let waits = matches!(record.topic, names::WHEEL_TIMER_TOPIC | names::SCHEDULE_TOPIC);
    waits.then(|| message::property(record.properties, prop::REAL_TOPIC)).flatten().unwrap_or(record.topic)
}

/// Returns a record's entry, without its offset and time. A message without a stamp is the latest of its name too. It
/// is a copy that a client sent, or had no room for a stamp, or was stored by a broker that checks nothing.
pub(crate) fn entry_of(table: &Table, topics: &TopicTable, record: &Record<'_>) -> Option<Entry> {
    let property = |name| message::property(record.properties, name);
    let open = |name| {
        let id = topics.get(name)?.id;
        table.windows.get(&id).filter(|window| window.length_ms > 0).map(|window| (id, window))
    };
    let topic_name = real_topic(record);
    if record.topic == names::WHEEL_TIMER_TOPIC
        && let Some(recalled) = property(prop::TIMER_DEL_UNIQKEY)
    {
        let with_topic = recalled.split_once('+').filter(|(name, _)| topics.get(name).is_some());
        let (topic_name, id) = with_topic.unwrap_or((topic_name, recalled));
        let (topic, _) = open(topic_name)?;
        return Some(Entry { topic, name: Name::of_recall(id), content: UNSTAMPED, ..Entry::default() });
    }
    let (topic, window) = open(topic_name)?;
    let value = property(prop::DEDUP_STAMP);
    let (name, content) = match value.and_then(Stamp::parse) {
        Some(stamp) => (stamp.name, (stamp.details as u32 ^ record.body_crc).max(UNSTAMPED + 1)),
        None if value == Some(stamp::OWN_COPY) => return None,
        None => {
            (Identity::of(record.properties).stamp(topic_name, record.born_host.ip(), record.flag)?.name, UNSTAMPED)
        }
    };
    (window.by_id || name.is_key()).then_some(Entry { topic, name, content, ..Entry::default() })
}

/// Returns the positions of the items that seem to repeat the latest message of their name, with that message.
/// `records` is called only if a batch has one name twice.
pub(super) fn suspects<'a>(
    table: &Table,
    entries: &[Option<Entry>],
    records: impl FnOnce() -> Vec<Record<'a>>,
    now_ms: impl Fn() -> i64,
) -> Vec<(usize, Suspect)> {
    let records = std::cell::LazyCell::new(records);
    let mut items = (entries.len() > 1).then(|| HashMap::with_capacity(entries.len()));
    let mut found = Vec::new();
    for (at, entry) in entries.iter().enumerate() {
        let Some(entry) = entry else { continue };
        let suspect = match items.as_mut().and_then(|items| items.insert(entry.name, at)) {
            Some(earlier) => stamp::is_resend(&records[at], &records[earlier]).then_some(Suspect::Item(earlier)),
            None => {
                let latest = table.latest(entry.topic, entry.name, &now_ms);
                latest
                    .filter(|latest| latest.content == entry.content && entry.content != UNSTAMPED)
                    .map(Suspect::Record)
            }
        };
        found.extend(suspect.map(|suspect| (at, suspect)));
    }
    found
}
