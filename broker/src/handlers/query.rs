//! Message lookup by offset id (`VIEW_MESSAGE_BY_ID`) and by key (`QUERY_MESSAGE`), and listing of consume queue
//! entries (`QUERY_CONSUME_QUEUE`).
//!
//! An *offset id* holds a record's position in the commit log. The *key index* maps the hash of a topic and a key to
//! such positions, so each record that it finds must still be compared. What has left the log is searched in the tier.
//! No index covers the *kept* messages, which have left the log but not the disk, so a query by key says that it may
//! have missed some.
use crate::access::Sender;
use crate::delivery::append;
use crate::delivery::pop::source;
use crate::handlers::Services;
use crate::handlers::request::Request;
use crate::handlers::stats::subscription_data;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::metadata::snapshot::Subscription;
use uringmq_broker_rules::placement;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::queue_info::queue_key;
use uringmq_proto::body::on_call::{QUERY_IS_PARTIAL, QUERY_LIMIT};
use uringmq_proto::body::stats::{ConsumeQueueData, QueryConsumeQueueBody};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::{QueryMessage, ViewMessage};
use uringmq_proto::headers::topic::QueryConsumeQueue;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_security::acl::Actions;
use uringmq_store::StoreError;
use uringmq_tier::{KeyQuery, Tier};

/// The maximum total size of the messages in one response, well below the frame limit. One message is returned whatever
/// its size.
const ANSWER_BYTES_MAX: usize = 12 << 20;
/// The key index truncates timestamps to seconds, so an entry may appear up to this much older.
const INDEX_STEP_MS: i64 = 1000;
/// The maximum number of entries that one `QUERY_CONSUME_QUEUE` returns.
const ENTRIES_MAX: u64 = 1000;

/// Handles `VIEW_MESSAGE_BY_ID` on the connection's shard. The commit log has no index of record boundaries, so the
/// record's own physical offset must match the requested offset.
pub(crate) async fn view_message(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = ViewMessage::decode(req.cmd)?;
    let _reserved = shard.reserve_response(req.origin, shard.config().message_bytes_max).await?;
    // Replicas compare their logs with this request, so they must also see dropped records and those of deleted topics.
    // They name no topic, and send `GET_GROUP_IDENTITY` before they take a record for absent.
    let compares_logs = h.topic.is_none() && shard.conns.get(req.origin.conn).is_some_and(|conn| conn.is_of_replica());
    let mut found = if compares_logs && h.offset >= shard.marks.min().0 as i64 {
        read_for(services, &req.sender(), h.offset).await?
    } else {
        look_up(services, &req.sender(), h.offset).await?
    };
    let has_left_log = found.is_none() && (0..shard.marks.min().0 as i64).contains(&h.offset);
    if has_left_log && let Some(topic) = h.topic.and_then(|name| shard.topic(name)) {
        let kept = source::find_expired(services.pop, Some(&topic), h.offset as u64).await?;
        found = kept.filter(|bytes| exists(shard, bytes));
    }
    match found {
        Some(bytes) => {
            req.sender().check(services.access, |judge| judge.record(None, &bytes, Actions::SUB | Actions::GET))?;
            Ok(Response::ok().body(bytes))
        }
        None => {
            let mut remark = format!("can not find message by the offset, {}", h.offset);
            if has_left_log && h.topic.is_none() {
                remark += "; a message that is kept beyond the commit log is found only with its topic";
            }
            Err(BrokerError::refused(code::SYSTEM_ERROR, remark))
        }
    }
}

/// Reads the record at a commit log offset like [`read_for`], but also looks in tiered storage, and returns `None` for
/// a message that has expired, was dropped, or whose topic was deleted.
pub(super) async fn look_up(services: &Services, sender: &Sender, offset: i64) -> Result<Option<Vec<u8>>, StoreError> {
    let shard = &services.shard;
    let is_expired = || (0..shard.marks.min().0 as i64).contains(&offset);
    let mut found = if is_expired() { None } else { read_for(services, sender, offset).await? };
    // Check the expiry again after the read, because a cache may still hold an expired record. A record from tiered
    // storage needs no forgery check: the tier knows where records begin, so the offset cannot point into a message
    // body.
    if is_expired() {
        found = shard.tiered_at(PhyOffset(offset as u64)).await?;
    }
    Ok(found.filter(|bytes| exists(shard, bytes)))
}

fn exists(shard: &Shard, bytes: &[u8]) -> bool {
    matches!(record::parse(bytes, false), Ok(Found::Record(record)) if !is_deleted(shard, &record))
}

fn is_deleted(shard: &Shard, record: &Record<'_>) -> bool {
    // Timer, delayed and half messages are stored in a system topic, so check whether their real topic was deleted.
    let is_waiting = names::is_system_topic(record.topic);
    let real = if is_waiting { message::property(record.properties, prop::REAL_TOPIC) } else { None };
    append::is_deleted(shard, real.unwrap_or(record.topic), record) || append::is_dropped(shard, record)
}

/// Like [`read_at`], for an untrusted offset from a client. Returns `None` if the record may be forged, that is,
/// embedded in the body of another message.
pub(super) async fn read_for(services: &Services, sender: &Sender, offset: i64) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(bytes) = read_at(&services.shard, offset).await? else { return Ok(None) };
    Ok(sender.may_trust(services.access, &bytes).await?.then_some(bytes))
}

/// The stored bytes of the record that begins at a commit-log offset; `None` when none does.
pub(crate) async fn read_at(shard: &Shard, offset: i64) -> Result<Option<Vec<u8>>, StoreError> {
    let Ok(phy) = u64::try_from(offset) else { return Ok(None) };
    let Some(bytes) = shard.stored_record(PhyOffset(phy), 0).await? else { return Ok(None) };
    match record::parse(&bytes, false) {
        Ok(Found::Record(record)) if record.phy_offset == offset => Ok(Some(bytes)),
        _ => Ok(None),
    }
}

/// The message property that a key query matches. The letters below are values of the header field `indexType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// `K`, the default: a word of `KEYS`, or the unique key. As in Apache, the index does not distinguish them.
    Key,
    /// `U`: the unique key.
    Unique,
    /// `T`: the whole value of the `TAGS` property.
    Tag,
}

impl KeyKind {
    fn of(index_type: Option<&str>, unique: bool) -> Result<Self, BrokerError> {
        match index_type {
            _ if unique => Ok(KeyKind::Unique),
            None | Some("K") => Ok(KeyKind::Key),
            Some("U") => Ok(KeyKind::Unique),
            Some("T") => Ok(KeyKind::Tag),
            Some(other) => Err(BrokerError::refused(
                code::INVALID_PARAMETER,
                format!("header field indexType must be K, U or T: '{other}'"),
            )),
        }
    }

    fn hash(self, topic: &str, key: &str) -> u32 {
        match self {
            KeyKind::Key | KeyKind::Unique => record::index_hash(topic, key),
            KeyKind::Tag => record::index_hash(topic, &format!("T#{key}")),
        }
    }

    /// Whether the record really has this topic and key. The index matches only hashes, which can collide.
    pub(super) fn matches(self, record: &Record<'_>, topic: &str, key: &str) -> bool {
        let has = |name| message::property(record.properties, name);
        let unique = || has(prop::UNIQ_KEY) == Some(key);
        record.topic == topic
            && match self {
                KeyKind::Unique => unique(),
                KeyKind::Tag => has(prop::TAGS) == Some(key),
                KeyKind::Key => unique() || has(prop::KEYS).is_some_and(|keys| keys.split(' ').any(|word| word == key)),
            }
    }
}

/// Returns the result limit: `max_num`, or `default` for a unique key query, clamped to `0..=cap`.
fn wanted(max_num: i32, kind: KeyKind, cap: u32, default: u32) -> usize {
    let asked = if kind == KeyKind::Unique { default } else { max_num.max(0) as u32 };
    asked.min(cap) as usize
}

/// `QUERY_MESSAGE`: finds messages by key. Runs on the control shard.
pub(crate) async fn query_message(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = QueryMessage::decode(req.cmd)?;
    let kind = KeyKind::of(h.index_type, h.unique_key)?;
    let config = shard.config();
    let most = wanted(h.max_num, kind, config.query_count_max, config.query_count_default);
    let _reserved = shard.reserve_response(req.origin, ANSWER_BYTES_MAX / 2).await?;
    // A cache or the log may still hold records that have expired or were deleted.
    let begins = shard.generations.borrow().topic(h.topic).phy;
    let topic = h.topic.to_owned();
    let key = h.key.to_owned();
    let cut = shard.generations.borrow().dropped_before(h.topic);
    let first = shard.marks.min().max(PhyOffset(begins.max(cut)));
    let range = (h.begin_timestamp_ms, h.end_timestamp_ms);
    let search = move |indexer: Rc<Shard>| async move {
        indexer.caught_up().await;
        let found = find(&indexer, kind, &topic, &key, most, first, range).await;
        found.map(|found| (found, indexer.index.as_ref().map(|index| index.last()).unwrap_or_default()))
    };
    let (mut found, (last_ms, last_phy)) =
        shard.run_on(placement::indexer(shard.shards), search).await.ok_or_else(stopping)??;
    add_tiered(shard, &h, kind, (begins, most), &mut found).await?;
    let body = found.concat();
    let is_for_tool = req.cmd.ext.get(QUERY_LIMIT).is_some();
    let is_partial = (body.is_empty() || is_for_tool) && has_kept(shard, h.topic).await;
    // As in the Apache broker, an empty result reports 0 for the index's last update.
    let (answer, last_ms, last_phy) = if body.is_empty() {
        let mut remark = "can not find message, maybe time range not correct".to_owned();
        if is_partial {
            remark += "; the topic keeps messages beyond the commit log, which only `uringmq admin find` searches";
        }
        (Response::err(code::QUERY_NOT_FOUND, remark), 0, PhyOffset(0))
    } else {
        (Response::ok().body(body), last_ms, last_phy)
    };
    let answer = if is_for_tool { answer.with(QUERY_LIMIT, most as u64) } else { answer };
    let answer = if is_for_tool && is_partial { answer.with(QUERY_IS_PARTIAL, true) } else { answer };
    Ok(answer.with("indexLastUpdateTimestamp", last_ms).with("indexLastUpdatePhyoffset", last_phy.0))
}

/// Whether the topic has kept messages that are older than the commit log.
async fn has_kept(shard: &Rc<Shard>, topic: &str) -> bool {
    let Some(id) = shard.topic(topic).map(|topic| topic.id) else { return false };
    let on_owner = move |owner: Rc<Shard>| {
        std::future::ready(owner.queues_of(id).any(|queue| queue.local_min() < queue.cq.min().0))
    };
    shard.run_on_all(on_owner).await.contains(&true)
}

/// Adds older matches from tiered storage to the local matches in `found`, up to `most` in total. Records before the
/// commit log offset `begins` count only if their topic was brought back after its deletion. Fails only if the search of
/// the tier ended early and there is no match at all.
async fn add_tiered(
    shard: &Shard,
    h: &QueryMessage<'_>,
    kind: KeyKind,
    (begins, most): (u64, usize),
    found: &mut Vec<Vec<u8>>,
) -> Result<(), BrokerError> {
    let offset_of = |bytes: &Vec<u8>| source::log_offset(bytes).unwrap_or(0);
    // The local search has covered the log from `searched_from` on. Retention may have moved that past some matches.
    let searched_from = shard.marks.min().0.max(begins);
    let end = found.first().map_or(searched_from, |oldest| offset_of(oldest).min(searched_from));
    let generations = shard.generations.borrow().clone();
    let log = generations.history_begins(h.topic).max(generations.dropped_before(h.topic))..end;
    // A unique key identifies one message, so stop at the first match. Otherwise the search could go on through a year
    // of tiered messages.
    let count_max = if kind == KeyKind::Unique { most.min(1) } else { most }.saturating_sub(found.len());
    let bytes_max = (ANSWER_BYTES_MAX / 2).saturating_sub(found.iter().map(Vec::len).sum());
    let is_wanted = |tier: &&Tier| count_max > 0 && bytes_max > 0 && !log.is_empty() && tier.hours(h.topic).is_some();
    let Some(tier) = shard.tier().filter(is_wanted) else { return Ok(()) };
    let topic = h.topic.to_owned();
    let key = h.key.to_owned();
    let store_ms = h.begin_timestamp_ms..=h.end_timestamp_ms;
    // A restore copies the messages of light queues into the log, where they have other commit log offsets.
    let place = |record: &Record<'_>| (record.queue_id, record.queue_offset);
    let local = Vec::from_iter(found.iter().filter_map(|bytes| match record::parse(bytes, false) {
        Ok(Found::Record(record)) => Some(place(&record)),
        _ => None,
    }));
    let hash = kind.hash(&topic, &key);
    let matches = Box::new(move |record: &Record<'_>| {
        kind.matches(record, &topic, &key) && !local.contains(&place(record)) && !generations.has_dropped(record)
    });
    let tiered = tier.find_key(KeyQuery { hash, store_ms, log, count_max, bytes_max, matches }).await;
    found.splice(0..0, tiered.records.into_iter().rev());
    while found.len() > 1 && found.iter().map(Vec::len).sum::<usize>() > ANSWER_BYTES_MAX {
        found.remove(0);
    }
    if !found.is_empty() {
        return Ok(());
    }
    let Some((reached_ms, cause)) = tiered.unfinished else { return Ok(()) };
    let remark =
        format!("[TIER]no match back to the store time {reached_ms}; ask again with that as the end time ({cause})");
    Err(BrokerError::refused(if cause.is_transient() { code::SYSTEM_BUSY } else { code::SYSTEM_ERROR }, remark))
}

/// The newest `most` records with this key, from the log offset `first` on, whose store time is in the range. Returns
/// them in log order, as far as they fit into a response.
async fn find(
    shard: &Shard,
    kind: KeyKind,
    topic: &str,
    key: &str,
    most: usize,
    first: PhyOffset,
    (begin_ms, end_ms): (i64, i64),
) -> Result<Vec<Vec<u8>>, StoreError> {
    if most == 0 || key.is_empty() {
        return Ok(Vec::new());
    }
    let Some(index) = &shard.index else { return Ok(Vec::new()) };
    let hash = kind.hash(topic, key);
    // The index assumes that store times ascend. If the clock was set back they do not, so the range is widened by that
    // much, and `read_match` applies the exact one.
    let setback_ms = shard.clock.setback_ms();
    let from_ms = begin_ms.saturating_sub(INDEX_STEP_MS + setback_ms);
    let to_ms = end_ms.saturating_add(setback_ms);
    // The index can return false matches (coarse times, hash collisions, repeated keys), so widen the query until there
    // are enough results or no more candidates.
    let mut candidates = most.saturating_mul(2);
    loop {
        let mut offsets = index.query(hash, candidates, from_ms, to_ms).await?;
        let has_all_candidates = offsets.len() < candidates;
        let (mut found, mut count, mut kept_bytes) = (VecDeque::new(), 0, 0);
        offsets.sort_by(|a, b| b.cmp(a));
        offsets.dedup();
        offsets.retain(|phy| *phy >= first);
        for phy in offsets {
            if count == most {
                break;
            }
            if let Some(bytes) = read_match(shard, phy, kind, topic, key, (begin_ms, end_ms)).await? {
                count += 1;
                kept_bytes += bytes.len();
                found.push_front(bytes);
                // If the matches do not fit, the oldest are kept. The dropped ones still count towards `most`.
                while kept_bytes > ANSWER_BYTES_MAX && found.len() > 1 {
                    kept_bytes -= found.pop_back().map_or(0, |newest| newest.len());
                }
            }
        }
        if has_all_candidates || count == most {
            return Ok(found.into());
        }
        candidates = candidates.saturating_mul(4);
    }
}

async fn read_match(
    shard: &Shard,
    phy: PhyOffset,
    kind: KeyKind,
    topic: &str,
    key: &str,
    (begin_ms, end_ms): (i64, i64),
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut bytes = Vec::new();
    match shard.read_record(phy, 0, &mut bytes).await {
        Ok(()) => {}
        Err(StoreError::OutOfRange(_)) => return Ok(None),
        Err(StoreError::Corrupt { at, what }) => {
            warn!(%at, what, "skipped corrupt record in a key query");
            return Ok(None);
        }
        Err(e) => return Err(e),
    }
    match record::parse(&bytes, false) {
        Ok(Found::Record(r)) if (begin_ms..=end_ms).contains(&r.store_timestamp_ms) && kind.matches(&r, topic, key) => {
            Ok((!is_deleted(shard, &r)).then_some(bytes))
        }
        _ => Ok(None),
    }
}

/// Handles `QUERY_CONSUME_QUEUE` on the queue's owner shard.
pub(crate) async fn query_consume_queue(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = QueryConsumeQueue::decode(req.cmd)?;
    let queue = queue_key(shard, h.topic, h.queue_id).and_then(|key| shard.queues.get(key));
    let range = queue.as_ref().map_or(0..0, |queue| queue.cq.min().0.max(queue.min())..queue.cq.max().0);
    if shard.topic(h.topic).is_none() {
        let remark = format!("{}@{} is not exist!", h.queue_id, h.topic);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    let index = u64::try_from(h.index).ok().filter(|index| range.contains(index));
    let (Some(queue), Some(index)) = (queue, index) else {
        let remark = format!("Index {} of {}-{} is not exist!", h.index, h.topic, h.queue_id);
        return Ok(Response { remark: Some(remark.into()), ..Response::ok() });
    };
    let count = u64::try_from(h.count).unwrap_or(0).min(ENTRIES_MAX).min(range.end - index) as usize;
    let mut entries = Vec::with_capacity(count);
    while entries.len() < count {
        let had = entries.len();
        let from = entries.last().map_or(index, Entry::end);
        queue.cq.read(QueueOffset(from), count - had, &mut entries).await?;
        if entries.len() == had {
            break; // retention removed the entries during the read
        }
    }
    let group = h.consumer_group.and_then(|group| shard.groups.borrow().get(group).cloned());
    let online = group.as_ref().and_then(|group| group.online.as_ref());
    let subscription = online.and_then(|online| online.subscriptions.get(h.topic));
    let filters = shard.group_filters.borrow().clone();
    let filter = h.consumer_group.and_then(|group| filters.get(h.topic, group));
    let mut queue_data: Vec<ConsumeQueueData> = entries.iter().map(|entry| entry_data(entry, subscription)).collect();
    queue
        .cq
        .units(&entries, |index, stored_ms, map| {
            let data = &mut queue_data[index];
            data.eval &= !filter.is_some_and(|filter| filter.excludes(stored_ms, map));
            add_extension_data(data, stored_ms, map);
        })
        .await?;
    let body = QueryConsumeQueueBody {
        subscription_data: subscription.map(|s| subscription_data(h.topic, s)),
        // The requested group's filter. A missing filter is shown as the text `null`, as Java prints it.
        filter_data: h.consumer_group.map(|group| match (subscription, filter) {
            (Some(_), Some(filter)) => String::from_utf8_lossy(&fastjson::to_vec(&filter.data)).into_owned(),
            (Some(_), None) => "null".to_owned(),
            (None, _) => format!("{group}@{} is not online!", h.topic),
        }),
        max_queue_index: range.end as i64,
        min_queue_index: range.start as i64,
        queue_data,
    };
    Ok(Response::ok().body(fastjson::to_vec(&body)))
}

fn entry_data(entry: &Entry, subscription: Option<&Arc<Subscription>>) -> ConsumeQueueData {
    ConsumeQueueData {
        physic_offset: entry.phy.0 as i64,
        physic_size: entry.bytes as i32,
        tags_code: entry.tags_code,
        eval: subscription.is_some_and(|s| entry.tags().is_none_or(|tags_code| s.matches(tags_code))),
        msg: entry.tags().is_none().then(|| format!("Cq extend not exist!addr:{}", entry.unit)),
        ..ConsumeQueueData::default()
    }
}

/// Adds an entry's consume queue extension data in Apache's format. The bitmap appears both as signed bytes and as
/// bits, highest first, eight bytes per line (checked against `BitsArray.toString` of 5.5.0).
fn add_extension_data(data: &mut ConsumeQueueData, stored_ms: i64, map: &[u8]) {
    let signed: Vec<String> = map.iter().map(|byte| (*byte as i8).to_string()).collect();
    let bytes = if map.is_empty() { String::new() } else { format!("\"filterBitMap\":[{}],", signed.join(",")) };
    let size = map.len() + 20;
    let tags_code = data.tags_code;
    let text = format!("{{{bytes}\"msgStoreTime\":{stored_ms},\"size\":{size},\"tagsCode\":{tags_code}}}");
    data.extend_data_json = Some(text);
    if !map.is_empty() {
        let lines = map.iter().enumerate().rev();
        let bits = lines.map(|(at, byte)| format!("{byte:08b}{}", if at % 8 == 0 { "\n" } else { "" }));
        data.bit_map = Some(bits.collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing::record;

    #[test]
    fn extension_data_has_apaches_format() {
        let mut data = ConsumeQueueData { tags_code: 97, ..ConsumeQueueData::default() };
        add_extension_data(&mut data, 1234, &[1, 2, 255, 0]);
        let text = r#"{"filterBitMap":[1,2,-1,0],"msgStoreTime":1234,"size":24,"tagsCode":97}"#;
        assert_eq!(data.extend_data_json.as_deref(), Some(text));
        assert_eq!(data.bit_map.as_deref(), Some("00000000111111110000001000000001\n"));
        let mut data = ConsumeQueueData { tags_code: 97, ..ConsumeQueueData::default() };
        add_extension_data(&mut data, 1234, &[]);
        let text = r#"{"msgStoreTime":1234,"size":20,"tagsCode":97}"#;
        assert_eq!((data.extend_data_json.as_deref(), data.bit_map), (Some(text), None));
    }

    fn matches(kind: KeyKind, bytes: &[u8], topic: &str, key: &str) -> bool {
        match record::parse(bytes, true) {
            Ok(Found::Record(r)) => kind.matches(&r, topic, key),
            other => panic!("{other:?}"),
        }
    }

    /// `Aa` and `BB` have the same Java hash code, so a query must not match by hash alone.
    #[test]
    fn equal_hashes_do_not_match() {
        let first = record("AaTopic", "KEYS\u{1}Aa\u{2}");
        assert_eq!(KeyKind::Key.hash("AaTopic", "BB"), KeyKind::Key.hash("AaTopic", "Aa"));
        assert_eq!(KeyKind::Key.hash("BBTopic", "Aa"), KeyKind::Key.hash("AaTopic", "Aa"));
        assert!(matches(KeyKind::Key, &first, "AaTopic", "Aa"));
        assert!(!matches(KeyKind::Key, &first, "AaTopic", "BB"));
        assert!(!matches(KeyKind::Key, &first, "BBTopic", "Aa"));
    }

    /// Each space-separated word of `KEYS` is a key, even with extra spaces or repeats.
    #[test]
    fn each_index_type_matches_its_own_properties() {
        let bytes = record("T", "KEYS\u{1} k1  k2 k1 \u{2}UNIQ_KEY\u{1}u1\u{2}TAGS\u{1}a || b\u{2}");
        for (kind, key, want) in [
            (KeyKind::Key, "k1", true),
            (KeyKind::Key, "k2", true),
            (KeyKind::Key, "u1", true),
            (KeyKind::Key, "k1 k2", false),
            (KeyKind::Key, "k", false),
            (KeyKind::Unique, "u1", true),
            (KeyKind::Unique, "k1", false),
            (KeyKind::Tag, "a || b", true),
            (KeyKind::Tag, "a", false),
        ] {
            assert_eq!(matches(kind, &bytes, "T", key), want, "{kind:?} {key}");
        }
        assert_eq!(KeyKind::Tag.hash("Norm", "TagA"), 1_472_600_413, "Apache's index hash");
        assert_eq!(KeyKind::Key.hash("TopicTest", "key1"), 1_655_984_460, "Apache's index hash");
    }

    #[test]
    fn the_unique_key_flag_overrides_the_index_type() {
        for (index_type, unique, want) in [
            (None, false, KeyKind::Key),
            (None, true, KeyKind::Unique),
            (Some("K"), false, KeyKind::Key),
            (Some("U"), false, KeyKind::Unique),
            (Some("K"), true, KeyKind::Unique),
            (Some("T"), false, KeyKind::Tag),
        ] {
            assert_eq!(KeyKind::of(index_type, unique).expect("a kind"), want, "{index_type:?} {unique}");
        }
        assert!(KeyKind::of(Some("X"), false).is_err());
    }

    /// An extreme `maxNum` is clamped instead of failing the query.
    #[test]
    fn the_result_limit_is_clamped_between_zero_and_the_cap() {
        for (asked, want) in [(-1, 0), (i32::MIN, 0), (0, 0), (1, 1), (64, 64), (65, 64), (i32::MAX, 64)] {
            assert_eq!(wanted(asked, KeyKind::Key, 64, 32), want);
            assert_eq!(wanted(asked, KeyKind::Unique, 64, 32), 32);
        }
    }
}
