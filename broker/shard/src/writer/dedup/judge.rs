//! Finds the [`Entry`] that a record makes in the table of recent messages, and the items of a send that may be
//! resends. The writer calls [`entries`] and [`suspects`] for each send, and a start calls [`entry_of_stored`] for each
//! record that it scans. No I/O. [`super`] defines the terms.
//!
//! An entry's *name* says which messages can be the same, and its *content* is a hash of what must then be equal. Every
//! record replaces the entry of its name, even one that can never be a resend itself: a send is compared only with the
//! latest message of its name.
use super::index::Entry;
use super::stamp::{self, DedupStamp, Identity, Name};
use super::table::{RECALLS, Table, Window};
use crate::appends::AppendGroup;
use hashbrown::HashMap;
use uringmq_broker_rules::metadata::snapshot::TopicTable;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Record};
use uringmq_proto::types::TopicId;

/// In a record, the body's CRC follows the size and the magic number.
const BODY_CRC_AT: usize = 8;
/// The content of an entry whose record has no stamp. Such a record is never a resend.
const UNSTAMPED: u32 = 0;
/// A property that remoting consumers add to the messages that they pull.
const PULLED: &str = "MAX_OFFSET";

/// What an item of a send seems to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspect {
    /// A record in the log, which has yet to be compared.
    Record(Entry),
    /// An earlier item of the same batch. This is certain.
    Item(usize),
}

fn encoded_records(group: &AppendGroup, n: usize) -> impl Iterator<Item = &[u8]> {
    let run = &group.runs[n];
    let mut rest = &group.bytes[run.at as usize..];
    let lens = &group.lens[run.first_record as usize..][..run.record_count as usize];
    lens.iter().map(move |bytes| rest.split_off(..*bytes as usize).expect("the group has the run's bytes"))
}

/// The records of the group's `n`th run.
pub(super) fn records(group: &AppendGroup, n: usize) -> impl Iterator<Item = Record<'_>> {
    encoded_records(group, n).map(record::parse_encoded)
}

/// The entries of those records. A stamped message that goes straight to its topic is not parsed.
pub(super) fn entries(
    table: &Table,
    topics: &TopicTable,
    group: &AppendGroup,
    n: usize,
) -> impl Iterator<Item = Option<Entry>> {
    let topic = group.runs[n].key.topic;
    let window = table.windows.get(&topic).filter(|window| window.length_ms > 0 && !holds_waiting(&window.topic));
    encoded_records(group, n).map(move |bytes| {
        let Some((window, stamp)) = window.zip(DedupStamp::at_end(bytes)) else {
            return entry_of(table, topics, &record::parse_encoded(bytes));
        };
        let body_crc = u32::from_be_bytes(*bytes[BODY_CRC_AT..].first_chunk()?);
        entry_in(window, topic, (stamp.name, content(stamp, body_crc)))
    })
}

/// Whether this is the system topic of timers or of delayed messages. Those are judged under their real topic.
fn holds_waiting(topic: &str) -> bool {
    matches!(topic, names::WHEEL_TIMER_TOPIC | names::SCHEDULE_TOPIC)
}

/// The topic to which a record was sent. Half messages are judged at their commit, so they keep their system topic.
pub(super) fn real_topic<'a>(record: &Record<'a>) -> &'a str {
    if !holds_waiting(record.topic) {
        return record.topic;
    }
    message::property(record.properties, prop::REAL_TOPIC).unwrap_or(record.topic)
}

/// Returns a new record's entry, without its offset and time. A message without a stamp is the latest of its name too.
/// It is a copy that a client sent, or had no room for a stamp.
fn entry_of(table: &Table, topics: &TopicTable, record: &Record<'_>) -> Option<Entry> {
    entry_with(table, topics, record, || match DedupStamp::find(record.properties) {
        Some(stamp) => Some((stamp.name, content(stamp, record.body_crc))),
        None => Some((name_of(record)?, UNSTAMPED)),
    })
}

/// As [`entry_of`], for a record in the log. A master that checks nothing may have stored it, and left the stamp on a
/// message that a client forwarded, or on its own copy of one that `has_waited`. Such a stamp counts as none.
pub fn entry_of_stored(
    table: &Table,
    topics: &TopicTable,
    record: &Record<'_>,
    has_waited: impl Fn() -> bool,
) -> Option<Entry> {
    entry_with(table, topics, record, || {
        let value = message::property(record.properties, prop::DEDUP_STAMP);
        // The broker's own copy makes no entry. The same copy does if a client has pulled it and sent it again.
        if value == Some(stamp::OWN_COPY) && has_waited() && message::property(record.properties, PULLED).is_none() {
            return None;
        }
        let name = name_of(record)?;
        let own = value.and_then(DedupStamp::parse).filter(|stamp| stamp.name == name && !has_waited());
        Some((name, own.map_or(UNSTAMPED, |stamp| content(stamp, record.body_crc))))
    })
}

/// `identify` returns the name and the content. It is called only for a message to a topic with a window.
fn entry_with(
    table: &Table,
    topics: &TopicTable,
    record: &Record<'_>,
    identify: impl FnOnce() -> Option<(Name, u32)>,
) -> Option<Entry> {
    if record.topic == names::WHEEL_TIMER_TOPIC
        && let Some(delete_key) = message::property(record.properties, prop::TIMER_DEL_UNIQKEY)
    {
        let recall = Entry {
            topic: RECALLS,
            name: Name::of_recall(delete_key),
            content: timer_slot(record),
            ..Entry::default()
        };
        return table.windows.contains_key(&RECALLS).then_some(recall);
    }
    let topic = topics.get(real_topic(record))?.id;
    let window = table.windows.get(&topic).filter(|window| window.length_ms > 0)?;
    entry_in(window, topic, identify()?)
}

/// Returns `None` for a name from an id, if the topic checks only keys.
fn entry_in(window: &Window, topic: TopicId, (name, content): (Name, u32)) -> Option<Entry> {
    (window.by_id || name.is_key()).then_some(Entry { topic, name, content, ..Entry::default() })
}

/// A message with a key is also the latest with its id. Returns the entry that says so, given the one for its key.
pub fn entry_by_id(entry: &Entry, record: &Record<'_>) -> Option<Entry> {
    if !entry.name.is_key() {
        return None;
    }
    let name = Identity::of(record.properties).name_by_id(real_topic(record), record.born_host.ip())?;
    Some(Entry { name, content: UNSTAMPED, ..*entry })
}

fn name_of(record: &Record<'_>) -> Option<Name> {
    Some(Identity::of(record.properties).stamp(real_topic(record), record.born_host.ip(), record.flag)?.name)
}

/// The [`Entry::content`] of a stamped record. It is never [`UNSTAMPED`].
fn content(stamp: DedupStamp, body_crc: u32) -> u32 {
    (stamp.details as u32 ^ body_crc).max(UNSTAMPED + 1)
}

/// The low bits of the slot time of a timer or a recall.
pub(super) fn timer_slot(record: &Record<'_>) -> u32 {
    message::number_property(record.properties, prop::TIMER_OUT_MS).and_then(Result::ok).unwrap_or(0) as u32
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
    // The position of each name's latest item so far. A single message needs no map.
    let mut latest_items = (entries.len() > 1).then(|| HashMap::with_capacity(entries.len()));
    let mut found = Vec::new();
    for (item, entry) in entries.iter().enumerate() {
        let Some(entry) = entry.filter(|entry| entry.topic != RECALLS) else { continue };
        let suspect = match latest_items.as_mut().and_then(|items| items.insert(entry.name, item)) {
            Some(earlier) => stamp::is_resend(&records[item], &records[earlier]).then_some(Suspect::Item(earlier)),
            None => {
                let latest = table.latest(entry.topic, entry.name, &now_ms);
                latest
                    .filter(|latest| latest.content == entry.content && entry.content != UNSTAMPED)
                    .map(Suspect::Record)
            }
        };
        found.extend(suspect.map(|suspect| (item, suspect)));
    }
    found
}
