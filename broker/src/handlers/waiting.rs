//! `GET_WAITING_MESSAGES` (UringMQ only): lists the timer, delayed and half messages of one real topic. They wait in
//! system queues that all topics share, so each request scans only a bounded part of those queues. The response
//! has a *cursor*, `SOURCE:OFFSET`, at which the next request continues.
use crate::delivery::delay::due;
use crate::delivery::system_queue::{self, Step};
use crate::delivery::{append, timer, transaction};
use crate::handlers::Services;
use crate::handlers::replicated;
use crate::handlers::request::Request;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_proto::body::on_call::{WaitingKind, WaitingMessage, WaitingPage};
use uringmq_proto::command::Response;
use uringmq_proto::headers::admin::GetWaitingMessages;
use uringmq_proto::headers::{Header, HeaderError};
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::QueueKey;
use uringmq_proto::{names, recall};
use uringmq_runtime::yield_to_io;

/// One request stops scanning after `SCANNED_MAX` queue entries or `READ_BYTES_MAX` bytes, and returns a cursor.
const SCANNED_MAX: usize = 4096;
const READ_BYTES_MAX: usize = 16 << 20;
const RESPONSE_BYTES: usize = 4 << 20;
/// Longer ids, keys and tags are truncated, so that a page fits into `RESPONSE_BYTES`.
const TEXT_BYTES_MAX: usize = 128;

/// The numbers by which a cursor names each [`WaitingQueue`]. They are scanned in this order, and the delay levels follow:
/// level `n` is `TIMERS + n`.
const HALVES: u32 = 0;
const DISCARDED: u32 = 1;
const TIMERS: u32 = 2;
const FIRST_DELAY_LEVEL: u32 = TIMERS + 1;

/// A system queue in which messages wait.
#[derive(Clone, Copy)]
enum WaitingQueue {
    Halves,
    /// The half messages that the broker has stopped checking.
    Discarded,
    Timers,
    DelayLevel(u32),
}

impl WaitingQueue {
    fn numbered(services: &Services, number: u32) -> Option<Self> {
        match number {
            HALVES => Some(WaitingQueue::Halves),
            DISCARDED => Some(WaitingQueue::Discarded),
            TIMERS => Some(WaitingQueue::Timers),
            _ => {
                let level = number - TIMERS;
                (level <= services.delay.level_count()).then_some(WaitingQueue::DelayLevel(level))
            }
        }
    }

    /// Returns the key of this system queue, and the first offset at which a message of `real_topic` may still be waiting.
    fn start(self, services: &Services, real_topic: &str) -> Option<(QueueKey, u64)> {
        let (topic, queue, first) = match self {
            WaitingQueue::Halves => (names::TRANS_HALF_TOPIC, 0, transaction::first_unchecked(services.transactions)),
            WaitingQueue::Discarded => (names::TRANS_CHECK_MAX_TIME_TOPIC, 0, 0),
            WaitingQueue::Timers => {
                (names::WHEEL_TIMER_TOPIC, 0, timer::pending::first_offset(services.timers, real_topic)?)
            }
            WaitingQueue::DelayLevel(level) => {
                (names::SCHEDULE_TOPIC, level - 1, services.delay.offset(level as usize))
            }
        };
        Some((QueueKey { topic: services.shard.topic(topic)?.id, queue }, first))
    }

    /// Builds the response row for `record`. Returns `None` if the message is no longer waiting.
    fn describe(self, services: &Services, entry: &Entry, record: &Record<'_>) -> Option<WaitingMessage> {
        let shard = &services.shard;
        let property = |name| message::property(record.properties, name);
        let text = |name| property(name).map(clip);
        let mut row = WaitingMessage::default();
        message::write_offset_id(&mut row.offset_id, record.store_host, record.phy_offset as u64);
        row.id = text(prop::UNIQ_KEY).unwrap_or_else(|| row.offset_id.clone());
        (row.tags, row.keys, row.born_time) = (text(prop::TAGS), text(prop::KEYS), record.born_timestamp_ms);
        match self {
            WaitingQueue::Halves if !transaction::is_open(services.transactions, entry.base) => return None,
            WaitingQueue::Halves | WaitingQueue::Discarded => {
                row.kind =
                    if matches!(self, WaitingQueue::Halves) { WaitingKind::Half } else { WaitingKind::Discarded };
                row.checks = property(prop::TRANSACTION_CHECK_TIMES).and_then(|text| text.parse().ok()).or(Some(0));
                row.producer_group = text(prop::PGROUP);
            }
            WaitingQueue::DelayLevel(level) => {
                row.kind = WaitingKind::Delayed;
                let due_ms = due::due_ms(shard, level as usize, entry, record.store_timestamp_ms);
                row.due_time = Some(due_ms.saturating_add(shard.skew_ms()));
            }
            WaitingQueue::Timers => {
                let (handle_ms, due_ms) = timer::pending::times(services.timers, record)?;
                // A recall cancels the timer that it names as `TOPIC+ID` or `ID`. The client matches the two.
                if let Some(key) = property(prop::TIMER_DEL_UNIQKEY) {
                    (row.kind, row.id) = (WaitingKind::Recall, clip(key.split_once('+').map_or(key, |(_, id)| id)));
                    return Some(row);
                }
                let topic = property(prop::REAL_TOPIC)?;
                let broker = &shard.config().broker_name;
                let id = property(prop::UNIQ_KEY).filter(|id| id.len() <= TEXT_BYTES_MAX);
                row.recall_handle = id.map(|id| recall::handle(topic, broker, handle_ms, id));
                row.due_time = Some(due_ms);
            }
        }
        Some(row)
    }
}

fn clip(text: &str) -> String {
    text.char_indices().take_while(|(at, _)| *at < TEXT_BYTES_MAX).map(|(_, character)| character).collect()
}

/// Handles `GET_WAITING_MESSAGES` on shard 0.
pub(crate) async fn waiting_messages(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = GetWaitingMessages::decode(req.cmd)?;
    replicated::refuse_on_slave(shard)?;
    let (mut number, mut offset) = match h.cursor {
        Some(cursor) => parse_cursor(cursor)?,
        None if h.delay_levels_only => (FIRST_DELAY_LEVEL, 0),
        None => (HALVES, 0),
    };
    let _reserved = shard.reserve_response(req.origin, RESPONSE_BYTES).await?;
    shard.run_on_all(|each| async move { each.caught_up().await }).await;
    let mut page = WaitingPage::default();
    let mut scanned = 0;
    let mut read_bytes = 0;
    while let Some(source) = WaitingQueue::numbered(services, number) {
        if shard.stopping.is_closed() {
            return Err(stopping().into());
        }
        if scanned >= SCANNED_MAX || read_bytes >= READ_BYTES_MAX {
            page.next = Some(format!("{number}:{offset}"));
            break;
        }
        let (from, entries) = next_entries(services, source, h.topic, offset).await?;
        if entries.is_empty() {
            number += 1;
            offset = 0;
        } else {
            offset = from + entries.len() as u64;
        }
        for (entry, bytes) in entries.iter().zip(system_queue::records_of(shard, &entries).await) {
            let bytes = bytes?.unwrap_or_default();
            scanned += 1;
            read_bytes += bytes.len();
            if let Ok(Found::Record(record)) = record::parse(&bytes, false)
                && message::property(record.properties, prop::REAL_TOPIC) == Some(h.topic)
                && !append::is_orphan(shard, &record)
            {
                let is_wanted = |row: &WaitingMessage| h.msg_id.is_none_or(|id| id == row.id || id == row.offset_id);
                page.messages.extend(source.describe(services, entry, &record).filter(is_wanted));
            }
        }
        yield_to_io().await;
    }
    Ok(Response::ok().body(serde_json::to_vec(&page).expect("a page serializes to JSON")))
}

fn parse_cursor(text: &str) -> Result<(u32, u64), HeaderError> {
    let parsed = text.split_once(':').and_then(|(source, offset)| source.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or_else(|| HeaderError::Bad { field: "cursor", want: "the `next` of a response", value: text.to_owned() })
}

/// Reads the next batch of entries at or after `offset` whose messages may still be waiting. Returns the queue offset
/// of the first entry, and the entries.
async fn next_entries(
    services: &Services,
    source: WaitingQueue,
    real_topic: &str,
    offset: u64,
) -> Result<(u64, Vec<Entry>), BrokerError> {
    let Some((key, first)) = source.start(services, real_topic) else { return Ok((0, Vec::new())) };
    let mut from = offset.max(first);
    let mut step = system_queue::step(&services.shard, key, from).await?;
    // If `from` has expired, go on at the start of the queue, which may move again meanwhile.
    while let Step::Outside(min) = step
        && min > from
    {
        (from, step) = (min, system_queue::step(&services.shard, key, min).await?);
    }
    let mut entries = step.into_entries();
    entries.truncate(crate::delivery::carry::batch_len(entries.iter().map(|entry| entry.bytes)));
    Ok((from, entries))
}
