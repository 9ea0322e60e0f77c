//! Decodes stored messages for display, and looks them up by id or key.
//!
//! A message has two ids. The *producer's id* (`UNIQ_KEY`) is kept by every retry and copy, and the broker's key index
//! finds it. The *offset id* names one record, by its broker's address and its position in the commit log.
use super::inflation::BodyLimit;
use super::{Broker, Cluster, Outcome, none_if_code};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::Encoding;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use uringmq_proto::body::on_call::{QUERY_IS_PARTIAL, QUERY_LIMIT};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::{QueryMessage, ViewMessage};
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found};

#[derive(Clone)]
pub struct Message {
    pub broker: String,
    pub topic: String,
    pub queue: i32,
    pub offset: i64,
    /// The record's offset in its broker's commit log.
    pub(super) position: u64,
    pub(super) record_bytes: usize,
    pub(super) flag: i32,
    pub(super) sys_flag: i32,
    pub(super) born_ms: i64,
    pub(super) born_host: SocketAddr,
    pub stored_ms: i64,
    pub(super) store_host: SocketAddr,
    pub(super) reconsume_times: i32,
    pub(super) properties: String,
    /// The body as stored, which may be compressed.
    pub(super) stored_body: Vec<u8>,
    pub(super) body_limit: Arc<BodyLimit>,
}

/// A message as it is shown to operators.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageView {
    pub id: String,
    pub offset_id: String,
    pub topic: String,
    /// For a timer, delayed or half message, the topic that it was sent to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub real_topic: Option<String>,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    pub tags: Option<String>,
    pub keys: Option<String>,
    pub born_time: i64,
    pub born_host: String,
    pub store_time: i64,
    pub reconsume_times: i32,
    /// The properties, in their stored order.
    pub properties: Map<String, Value>,
    pub body_bytes: usize,
    #[serde(flatten)]
    pub body: Body,
}

#[derive(Serialize)]
pub enum Body {
    #[serde(rename = "body")]
    Text(String),
    #[serde(rename = "bodyBase64")]
    Base64(String),
}

/// The message property that a lookup matches: `KEYS`, `UNIQ_KEY` or `TAGS`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Index {
    Keys,
    Id,
    Tags,
}

/// The default of `maxMsgsNumBatch`, for a broker that does not name its limit.
const QUERY_LIMIT_DEFAULT: i32 = 64;

/// The most messages with one id that a lookup asks a broker for. Retries and resends keep the id.
pub(super) const COPIES_MAX: i32 = 32;

/// An inclusive range of store times, in ms since the epoch.
pub type Span = (i64, i64);
pub(crate) const ALWAYS: Span = (0, i64::MAX);

impl Message {
    /// Decodes the records in a response body. A batch that is stored as one record is split into its messages.
    pub(super) fn all(broker: &str, mut bytes: &[u8], body_limit: &Arc<BodyLimit>) -> Outcome<Vec<Message>> {
        let mut all = Vec::new();
        while !bytes.is_empty() {
            let Ok(Found::Record(record)) = record::parse(bytes, false) else {
                return Err(format!("{broker} sent a damaged message").into());
            };
            bytes = &bytes[record.bytes..];
            let whole = Message {
                broker: broker.to_owned(),
                topic: record.topic.to_owned(),
                queue: record.queue_id,
                offset: record.queue_offset,
                position: record.phy_offset as u64,
                record_bytes: record.bytes,
                flag: record.flag,
                sys_flag: record.sys_flag,
                born_ms: record.born_timestamp_ms,
                born_host: record.born_host,
                stored_ms: record.store_timestamp_ms,
                store_host: record.store_host,
                reconsume_times: record.reconsume_times,
                properties: record.properties.to_owned(),
                stored_body: record.body.to_vec(),
                body_limit: body_limit.clone(),
            };
            match whole.items() {
                Some(items) => all.extend(items),
                None => all.push(whole),
            }
        }
        Ok(all)
    }

    /// Splits a stored batch into its messages. Returns `None` if this is not a batch, or the batch is malformed.
    pub(super) fn items(&self) -> Option<Vec<Message>> {
        if self.sys_flag & sys_flag::NEED_UNWRAP == 0 {
            return None;
        }
        let body = self.body();
        let head = Message { sys_flag: 0, stored_body: Vec::new(), ..self.clone() };
        let item = |(item, offset): (Result<message::BatchItem<'_>, _>, i64)| {
            let item = item.ok()?;
            Some(Message {
                offset,
                flag: item.flag,
                properties: item.properties.to_owned(),
                stored_body: item.body.to_vec(),
                ..head.clone()
            })
        };
        message::batch_items(&body).zip(self.offset..).map(item).collect()
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        message::property(&self.properties, name)
    }

    /// For a timer, delayed or half message, which is stored in a system topic, returns the topic that it was sent to.
    pub fn real_topic(&self) -> Option<&str> {
        if names::is_system_topic(&self.topic) { self.property(prop::REAL_TOPIC) } else { None }
    }

    pub fn offset_id(&self) -> String {
        let mut id = String::new();
        message::write_offset_id(&mut id, self.store_host, self.position);
        id
    }

    /// Returns the producer-assigned id (`UNIQ_KEY`), or the offset id if the message has none.
    pub fn id(&self) -> String {
        self.property(prop::UNIQ_KEY).map_or_else(|| self.offset_id(), str::to_owned)
    }

    /// Returns the decompressed body, or the stored bytes if it is damaged or exceeds the client's [`BodyLimit`].
    pub fn body(&self) -> Cow<'_, [u8]> {
        let stored = self.stored_body.as_slice();
        if self.sys_flag & sys_flag::COMPRESSED == 0 {
            return Cow::Borrowed(stored);
        }
        self.body_limit.inflate(self.sys_flag, stored).map_or(Cow::Borrowed(stored), Cow::Owned)
    }

    /// Returns the message as JSON, with the body truncated to `body_bytes_max`. The body is in the field `body` if it
    /// is UTF-8, and otherwise in `bodyBase64`.
    pub(crate) fn to_json(&self, body_bytes_max: usize) -> Value {
        json!(self.view(body_bytes_max))
    }

    pub fn view(&self, body_bytes_max: usize) -> MessageView {
        self.view_in(None, body_bytes_max)
    }

    /// As [`Message::view`], for a body that may be text in `charset`.
    pub fn view_in(&self, charset: Option<&'static Encoding>, body_bytes_max: usize) -> MessageView {
        let bytes = self.body();
        let text = charset.and_then(|charset| charset.decode_without_bom_handling_and_without_replacement(&bytes));
        let body = text.as_deref().map_or(&*bytes, str::as_bytes);
        let shown = &body[..body.len().min(body_bytes_max)];
        let properties = message::properties(&self.properties).map(|(name, value)| (name.to_owned(), value.into()));
        MessageView {
            id: self.id(),
            offset_id: self.offset_id(),
            topic: self.topic.clone(),
            real_topic: self.real_topic().map(str::to_owned),
            broker: self.broker.clone(),
            queue: self.queue,
            offset: self.offset,
            tags: self.property(prop::TAGS).map(str::to_owned),
            keys: self.property(prop::KEYS).map(str::to_owned),
            born_time: self.born_ms,
            born_host: self.born_host.to_string(),
            store_time: self.stored_ms,
            reconsume_times: self.reconsume_times,
            properties: properties.collect(),
            body_bytes: bytes.len(),
            body: match std::str::from_utf8(body) {
                Ok(_) => Body::Text(shown.utf8_chunks().next().map_or("", |chunk| chunk.valid()).to_owned()),
                Err(_) => Body::Base64(STANDARD.encode(shown)),
            },
        }
    }
}

/// Sorts the results of several searches, oldest first, and drops the messages that more than one has found.
pub fn sort_without_repeats(found: &mut Vec<Message>) {
    let place = |it: &Message| (it.stored_ms, it.broker.clone(), it.position, it.offset);
    found.sort_by_key(place);
    found.dedup_by_key(|message| place(message));
}

/// The response of the brokers' key indexes.
pub(super) struct Matches {
    pub oldest_first: Vec<Message>,
    /// Whether a broker has returned as many as it ever does.
    pub may_be_cut: bool,
}

/// The text, and its other case if it looks like a message id. Logs and other tools change the case of hex digits.
pub(super) fn id_spellings(text: &str) -> Vec<String> {
    const ID_DIGITS_MIN: usize = 32;
    let mut all = vec![text.to_owned()];
    if text.len() >= ID_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        all.extend([text.to_ascii_uppercase(), text.to_ascii_lowercase()].into_iter().filter(|other| other != text));
    }
    all
}

impl Cluster {
    /// Queries each broker's key index for its newest `most` matches. The result is sorted oldest first.
    /// `brokers` has the form of `Cluster::holders`, but the numbers of queues are not used.
    pub fn find_by_key(
        &self,
        brokers: &[(Broker, i32)],
        topic: &str,
        (index, key): (Index, &str),
        span: Span,
        most: i32,
    ) -> Outcome<Vec<Message>> {
        Ok(self.query_index(brokers, topic, (index, key), span, most)?.oldest_first)
    }

    pub(super) fn query_index(
        &self,
        brokers: &[(Broker, i32)],
        topic: &str,
        (index, key): (Index, &str),
        span: Span,
        most: i32,
    ) -> Outcome<Matches> {
        let header = QueryMessage {
            topic,
            key,
            max_num: most,
            begin_timestamp_ms: span.0,
            end_timestamp_ms: span.1,
            unique_key: index == Index::Id,
            index_type: Some(match index {
                Index::Keys => "K",
                Index::Id => "U",
                Index::Tags => "T",
            }),
            last_key: None,
        };
        // Filter out hash collisions, because the Apache broker compares only hashes.
        let matches = |found: &Message| match index {
            Index::Id => found.id() == key,
            Index::Tags => found.property(prop::TAGS) == Some(key),
            Index::Keys => found.has_key(key),
        };
        let mut found = Vec::new();
        let mut unsearched = Vec::new();
        let mut may_be_cut = false;
        for (broker, _) in brokers {
            let mut ext = super::no_aliases(header.ext());
            ext.push((QUERY_LIMIT, true.into()));
            let answer = self.call(&broker.address, request::QUERY_MESSAGE, &ext, b"")?;
            if ![response::SUCCESS, response::QUERY_NOT_FOUND].contains(&answer.code) {
                return Err(self.refusal(&broker.address, &answer));
            }
            if answer.get(QUERY_IS_PARTIAL).is_some() {
                unsearched.push(&broker.name);
            }
            if answer.code == response::QUERY_NOT_FOUND {
                continue;
            }
            let messages = Message::all(&broker.name, &answer.body, &self.body_limit)?;
            let limit = super::number(&answer, QUERY_LIMIT).unwrap_or(most.min(QUERY_LIMIT_DEFAULT).into());
            let is_at_limit = messages.len() as i64 >= limit;
            may_be_cut |= is_at_limit;
            if index != Index::Id && is_at_limit {
                self.warn(format!(
                    "broker {} returned only its newest {limit} matches, and may have more; uringmq admin find reads all",
                    broker.name
                ));
            }
            found.extend(messages.into_iter().filter(matches));
        }
        if index != Index::Id || found.is_empty() {
            for broker in unsearched {
                self.warn(format!(
                    "broker {broker} keeps messages of topic {topic} that are too old for its key index; \
                     uringmq admin find reads all"
                ));
            }
        }
        found.sort_by_key(|message| (message.stored_ms, message.position));
        Ok(Matches { oldest_first: found, may_be_cut })
    }

    /// Returns up to `most` messages of one broker with this producer's id, whatever their age, oldest first.
    pub(super) fn find_by_producer_id(
        &self,
        broker: &Broker,
        topic: &str,
        id: &str,
        most: i32,
    ) -> Outcome<Vec<Message>> {
        let unused_queue_count = 0;
        self.find_by_key(&[(broker.clone(), unused_queue_count)], topic, (Index::Id, id), ALWAYS, most)
    }

    /// Looks up a message by offset id or producer-assigned id. Only the topic's brokers are queried, never the address
    /// inside an offset id: the id is untrusted input, and after a failover the message is served from another address.
    /// A timer, delayed or half message is found while it waits.
    pub fn find_by_id(&self, topic: &str, via: Option<&str>, id: &str) -> Outcome<Vec<Message>> {
        let holders = self.holders(topic, via)?;
        for (broker, _) in &holders {
            if let Some(found) = self.view_message(broker, topic, id)? {
                return Ok(found);
            }
        }
        let mut found = Vec::new();
        for id in id_spellings(id) {
            found = self.find_by_key(&holders, topic, (Index::Id, &id), ALWAYS, COPIES_MAX)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        for (broker, waiting) in self.find_waiting(&holders, topic, id)? {
            found.extend(self.view_message(&broker, topic, &waiting.offset_id)?.into_iter().flatten());
        }
        Ok(found)
    }

    /// Returns the messages of the record with this offset id, if the broker has it.
    pub(super) fn view_message(&self, broker: &Broker, topic: &str, id: &str) -> Outcome<Option<Vec<Message>>> {
        let Some((_, position)) = message::parse_offset_id(id) else { return Ok(None) };
        let header = ViewMessage { offset: position as i64, topic: Some(topic) };
        // A broker responds with `SYSTEM_ERROR` if no record begins at that position. The id may be another broker's,
        // so a record that is found must have this very id.
        let answer = none_if_code(
            response::SYSTEM_ERROR,
            self.ok(&broker.address, request::VIEW_MESSAGE_BY_ID, &header.ext(), b""),
        )?;
        let found = answer.and_then(|answer| Message::all(&broker.name, &answer.body, &self.body_limit).ok());
        Ok(found.filter(|found| found.first().is_some_and(|message| message.offset_id().eq_ignore_ascii_case(id))))
    }
}
