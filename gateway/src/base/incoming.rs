//! Validates a gRPC producer's message and converts it to the form that the broker stores.
use super::check;
use super::fault::{Fault, Outcome, refuse};
use super::settings::Broker;
use crate::api::{Code, Encoding, Message, MessageType, SystemProperties, Timestamp, now_ms};
use bytes::Bytes;
use std::io::ErrorKind;
use std::net::SocketAddr;
use uringmq_proto::compressed;
use uringmq_proto::message::{self, prop, push_property, sys_flag};

const PROPERTIES_MAX: usize = 128;
const PROPERTIES_BYTES_MAX: usize = 16 * 1024;
const GROUP_BYTES_MAX: usize = 63;
/// The maximum length of each of the message id, born host and trace context.
const FIELD_BYTES_MAX: usize = 1024;
const RECOVERY_MS_MAX: i64 = 3_600_000;

/// The reserved properties that Apache's proxy lets a producer set.
const SETTABLE: [&str; 6] = [
    prop::SHARDING_KEY,
    prop::TRACE_CONTEXT,
    prop::CHECK_IMMUNITY_TIME_IN_SECONDS,
    prop::TRANSACTION_ID,
    prop::TRANSACTION_CHECK_TIMES,
    prop::INNER_MULTI_DISPATCH,
];

/// Whether `key` is a system property of brokers or client libraries rather than a user property.
pub(crate) fn is_reserved(key: &str) -> bool {
    const OF_CLIENTS: &[&str] = &[
        "BUYER_ID",
        "TRANSFER_FLAG",
        "CORRECTION_FLAG",
        "MQ2_FLAG",
        "CONSUME_START_TIME",
        "MIN_OFFSET",
        "MAX_OFFSET",
        "POP_CK_OFFSET",
        "DUP_INFO",
        "EXTEND_UNIQ_INFO",
        "INSTANCE_ID",
        "TTL",
        "ARRIVE_TIME",
    ];
    // Fast path: most user properties start with a lower-case letter, and reserved properties do not.
    key.starts_with(|first: char| !first.is_ascii_lowercase())
        && (prop::ALL.contains(&key) || OF_CLIENTS.contains(&key))
}

/// Derives a message's type from its encoded properties.
pub(crate) fn type_of(properties: &str) -> MessageType {
    const BY_RANK: [MessageType; 6] = [
        MessageType::Transaction,
        MessageType::Delay,
        MessageType::Fifo,
        MessageType::Priority,
        MessageType::Lite,
        MessageType::Normal,
    ];
    let rank = |(name, _)| match name {
        prop::TRAN_MSG => 0,
        prop::DELAY | prop::TIMER_DELIVER_MS | prop::TIMER_DELAY_SEC | prop::TIMER_DELAY_MS => 1,
        prop::SHARDING_KEY => 2,
        prop::PRIORITY => 3,
        prop::LITE_TOPIC => 4,
        _ => 5,
    };
    BY_RANK[message::properties(properties).map(rank).min().unwrap_or(5)]
}

pub(crate) struct Incoming<'a> {
    pub id: &'a str,
    pub kind: MessageType,
    /// The message group or lite topic. Messages with the same key go to the same queue.
    pub sharding_key: Option<&'a str>,
    pub born_ms: i64,
    pub properties: String,
    pub body: Bytes,
}

impl<'a> Incoming<'a> {
    pub(crate) fn read(message: &'a Message, topic: &str, peer: SocketAddr, broker: &dyn Broker) -> Outcome<Self> {
        let Some(system) = message.system_properties.as_ref().filter(|system| !system.message_id.is_empty()) else {
            return refuse(Code::IllegalMessageId, "message_id is empty");
        };
        let mut properties = String::with_capacity(256);
        let to = &mut properties;
        push_user_properties(message, system, to)?;
        push_property(
            to,
            prop::UNIQ_KEY,
            text("message_id", &system.message_id, FIELD_BYTES_MAX, Code::IllegalMessageId)?,
        );
        push_property(to, prop::PGROUP, topic);
        let born_ms = system.born_timestamp.as_ref().map_or_else(now_ms, Timestamp::ms);
        push_property(to, prop::BORN_TIMESTAMP, &born_ms.to_string());
        match system.born_host.trim() {
            "" => push_property(to, prop::BORN_HOST, &peer.to_string()),
            host => push_property(to, prop::BORN_HOST, text("born_host", host, FIELD_BYTES_MAX, Code::BadRequest)?),
        }
        if let Some(context) = given(&system.trace_context) {
            push_property(to, prop::TRACE_CONTEXT, text("trace_context", context, FIELD_BYTES_MAX, Code::BadRequest)?);
        }
        let sharding_key = push_order(system, to)?;
        push_times(system, broker.delay_max_ms(), to)?;
        check_start_time(message, broker)?;
        let body = plain_body(message, system, broker.message_bytes_max())?;
        Ok(Incoming { id: &system.message_id, kind: type_of(&properties), sharding_key, born_ms, properties, body })
    }

    pub(crate) fn sys_flag(&self) -> i32 {
        if self.kind == MessageType::Transaction { sys_flag::TRANSACTION_PREPARED } else { 0 }
    }
}

fn given(field: &Option<String>) -> Option<&str> {
    field.as_deref().filter(|text| !text.is_empty())
}

/// Validates a text that will be stored in the properties. Control characters are rejected because they include the
/// property separators and could inject another property.
fn text<'a>(field: &str, text: &'a str, bytes_max: usize, code: Code) -> Outcome<&'a str> {
    match text {
        _ if text.len() > bytes_max => refuse(code, format!("{field} has {} bytes, limit {bytes_max}", text.len())),
        _ if text.trim().is_empty() => refuse(code, format!("{field} is blank")),
        _ if text.contains(char::is_control) => refuse(code, format!("{field} has a control character")),
        _ => Ok(text),
    }
}

/// Validates the user properties, tag and keys, and appends them to `to`.
fn push_user_properties(message: &Message, system: &SystemProperties, to: &mut String) -> Outcome<()> {
    let users = &message.user_properties;
    let tag = given(&system.tag);
    if users.len() > PROPERTIES_MAX {
        let why = format!("the message has {} user properties, limit {PROPERTIES_MAX}", users.len());
        return refuse(Code::MessagePropertiesTooLarge, why);
    }
    let texts = users.keys().chain(users.values()).chain(&system.keys).chain(&system.tag);
    let bytes: usize = texts.map(String::len).sum();
    if bytes > PROPERTIES_BYTES_MAX {
        let why = format!("user properties, tag and keys have {bytes} bytes, limit {PROPERTIES_BYTES_MAX}");
        return refuse(Code::MessagePropertiesTooLarge, why);
    }
    for (key, value) in users {
        let code = Code::IllegalMessagePropertyKey;
        if is_reserved(text("the key of a user property", key, usize::MAX, code)?) && !SETTABLE.contains(&&**key) {
            return refuse(code, format!("property is used by system: {key}"));
        }
        if value.contains(char::is_control) {
            return refuse(code, format!("the user property {key} has a control character"));
        }
        if !value.is_empty() {
            push_property(to, key, value);
        }
    }
    if let Some(tag) = tag {
        if text("tag", tag, usize::MAX, Code::IllegalMessageTag)?.contains('|') {
            return refuse(Code::IllegalMessageTag, "tag has the character '|'");
        }
        push_property(to, prop::TAGS, tag);
    }
    system.keys.iter().try_for_each(|key| text("a key", key, usize::MAX, Code::IllegalMessageKey).map(drop))?;
    if !system.keys.is_empty() {
        push_property(to, prop::KEYS, &system.keys.join(" "));
    }
    Ok(())
}

/// Appends the properties that select the queue: message group, lite topic and priority. Returns the sharding key.
fn push_order<'a>(system: &'a SystemProperties, to: &mut String) -> Outcome<Option<&'a str>> {
    let group = given(&system.message_group);
    let lite = check::optional_lite_topic(&system.lite_topic)?;
    if let Some(group) = group {
        push_property(
            to,
            prop::SHARDING_KEY,
            text("message_group", group, GROUP_BYTES_MAX, Code::IllegalMessageGroup)?,
        );
    }
    if let Some(lite) = lite {
        push_property(to, prop::LITE_TOPIC, lite);
    }
    match system.priority {
        Some(priority @ ..0) => return refuse(Code::BadRequest, format!("priority is {priority}, not 0 or more")),
        Some(priority) => push_property(to, prop::PRIORITY, &priority.to_string()),
        None => {}
    }
    Ok(group.or(lite))
}

fn check_delay(field: &str, at_ms: i64, delay_max_ms: i64) -> Outcome<()> {
    let delay_ms = at_ms.saturating_sub(now_ms());
    if delay_ms > delay_max_ms {
        let why = format!("{field} is {delay_ms} ms ahead, limit {delay_max_ms} (timerMaxDelaySec)");
        return refuse(Code::IllegalDeliveryTime, why);
    }
    Ok(())
}

/// Validates the user property `__STARTDELIVERTIME`, which the broker obeys. It does not change the message's type:
/// the client knows nothing of it, and would refuse to send the message to a DELAY topic.
fn check_start_time(message: &Message, broker: &dyn Broker) -> Outcome<()> {
    const NAME: &str = prop::START_DELIVER_TIME;
    let Some(text) = message.user_properties.get(NAME).filter(|text| !text.is_empty()) else { return Ok(()) };
    match text.parse() {
        Ok(at_ms) => check_delay(NAME, at_ms, broker.delay_max_ms()),
        Err(_) => refuse(Code::IllegalDeliveryTime, format!("{NAME} is '{text:.40}', not a Unix time in ms")),
    }
}

/// Validates and appends the delivery time and the transaction properties.
fn push_times(system: &SystemProperties, delay_max_ms: i64, to: &mut String) -> Outcome<()> {
    if let Some(at_ms) = system.delivery_timestamp.as_ref().map(Timestamp::ms) {
        check_delay("delivery_timestamp", at_ms, delay_max_ms)?;
        push_property(to, prop::TIMER_DELIVER_MS, &at_ms.to_string());
    }
    if system.message_type() != MessageType::Transaction {
        return Ok(());
    }
    push_property(to, prop::TRAN_MSG, "true");
    match system.orphaned_transaction_recovery_duration.as_ref().map(|duration| duration.ms()) {
        None => {}
        Some(ms @ 0..=RECOVERY_MS_MAX) => {
            push_property(to, prop::CHECK_IMMUNITY_TIME_IN_SECONDS, &(ms / 1000).to_string());
        }
        Some(ms) => {
            let why = format!("orphaned_transaction_recovery_duration is {ms} ms, not 0 to {RECOVERY_MS_MAX}");
            return refuse(Code::BadRequest, why);
        }
    }
    Ok(())
}

/// Returns the body after checking its size. A gzip body is decompressed, because remoting consumers cannot read gzip.
fn plain_body(message: &Message, system: &SystemProperties, bytes_max: usize) -> Outcome<Bytes> {
    let body = match system.body_encoding() {
        Encoding::Gzip => match compressed::inflate(0, &message.body, bytes_max) {
            Ok(body) => body.into(),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => return Err(too_large(bytes_max)),
            Err(error) => return refuse(Code::MessageCorrupted, format!("the body is not valid gzip: {error}")),
        },
        Encoding::Identity | Encoding::Unspecified => message.body.clone(),
    };
    match body.len() {
        0 => refuse(Code::MessageBodyEmpty, "the body is empty"),
        bytes if bytes > bytes_max => Err(too_large(bytes_max)),
        _ => Ok(body),
    }
}

/// The maximum request size. A `SendMessage` request may be larger by `maxMessageSize`.
pub(crate) const REQUEST_BYTES_MAX: usize = 512 * 1024;

pub(crate) fn too_large(bytes_max: usize) -> Fault {
    Fault::new(Code::MessageBodyTooLarge, format!("the body has more than {bytes_max} bytes (maxMessageSize)"))
}
