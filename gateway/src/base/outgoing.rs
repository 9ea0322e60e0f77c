//! Converts a stored message to the form that gRPC clients receive.
use super::incoming::{is_reserved, type_of};
use crate::api::{DeadLetterQueue, Digest, DigestType, Encoding, Message, Resource, SystemProperties, Timestamp};
use bytes::Bytes;
use md5::{Digest as _, Md5};
use uringmq_proto::command::language_name;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::{compressed, names};

/// A body that would be larger than this after decompression is sent to the client still compressed.
const INFLATED_BYTES_MAX: usize = 16 << 20;

/// The record at the start of `bytes`.
pub(crate) fn record_in(bytes: &[u8]) -> Option<Record<'_>> {
    match record::parse(bytes, false) {
        Ok(Found::Record(record)) => Some(record),
        _ => None,
    }
}

/// Converts `record`, which must have been parsed from `stored`, to a gRPC message. `topic` is the topic shown to the
/// client, which for a retried message is its original topic.
pub(crate) fn message_of(stored: &Bytes, record: &Record<'_>, topic: &str, language: u8) -> Message {
    let mut message = Message { topic: Resource::named(topic), ..Message::default() };
    let mut system = SystemProperties {
        message_type: type_of(record.properties).into(),
        born_timestamp: Some(Timestamp::of_ms(record.born_timestamp_ms)),
        store_timestamp: Some(Timestamp::of_ms(record.store_timestamp_ms)),
        store_host: record.store_host.to_string(),
        queue_id: record.queue_id,
        queue_offset: Some(record.queue_offset),
        delivery_attempt: Some(record.reconsume_times.saturating_add(1)),
        ..SystemProperties::default()
    };
    for (name, value) in message::properties(record.properties) {
        match name {
            prop::TAGS => system.tag = Some(value.to_owned()),
            prop::KEYS => system.keys = value.split(' ').filter(|key| !key.is_empty()).map(String::from).collect(),
            prop::UNIQ_KEY => system.message_id = value.to_owned(),
            prop::BORN_HOST => system.born_host = value.to_owned(),
            prop::SHARDING_KEY => system.message_group = Some(value.to_owned()),
            prop::LITE_TOPIC => system.lite_topic = Some(value.to_owned()),
            prop::TRACE_CONTEXT => system.trace_context = Some(value.to_owned()),
            prop::PRIORITY => system.priority = value.parse().ok(),
            prop::TIMER_DELIVER_MS => system.delivery_timestamp = value.parse().ok().map(Timestamp::of_ms),
            prop::TIMER_OUT_MS if system.delivery_timestamp.is_none() => {
                system.delivery_timestamp = value.parse().ok().map(Timestamp::of_ms);
            }
            _ if is_reserved(name) => {}
            _ => _ = message.user_properties.insert(name.to_owned(), value.to_owned()),
        }
    }
    if system.message_id.is_empty() {
        message::write_offset_id(&mut system.message_id, record.store_host, record.phy_offset as u64);
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host.ip().to_string();
    }
    if let Some(group) = topic.strip_prefix(names::DLQ_PREFIX) {
        system.dead_letter_queue = origin(record, group, &system.message_id);
    }
    let (body, encoding) = body_of(stored, record);
    system.body_digest = Some(digest_of(&body, language));
    system.body_encoding = encoding.into();
    Message { body, system_properties: Some(system), ..message }
}

/// Computes the body digest. The default is MD5, which Apache's proxy sends to all clients. Java and Rust clients also
/// accept the cheaper CRC32, but disagree on its leading zeros, so they get SHA-1 if the CRC starts with a zero.
fn digest_of(body: &[u8], language: u8) -> Digest {
    let (kind, checksum) = match matches!(language_name(language), "JAVA" | "RUST").then(|| crc32fast::hash(body)) {
        Some(crc @ 0x1000_0000..) => (DigestType::Crc32, upper_hex(&crc.to_be_bytes())),
        Some(_) => (DigestType::Sha1, upper_hex(&sha1::Sha1::digest(body))),
        None => (DigestType::Md5, upper_hex(&Md5::digest(body))),
    };
    Digest { kind: kind.into(), checksum }
}

fn upper_hex(digest: &[u8]) -> String {
    let mut digits = vec![0; 2 * digest.len()];
    hex::encode_to_slice(digest, &mut digits).expect("two digits a byte");
    digits.make_ascii_uppercase();
    String::from_utf8(digits).expect("digits are ASCII")
}

fn origin(record: &Record<'_>, group: &str, id: &str) -> Option<DeadLetterQueue> {
    let property = |name| message::property(record.properties, name);
    let topic = property(prop::DLQ_ORIGIN_TOPIC).or_else(|| property(prop::RETRY_TOPIC))?;
    // A popped message is dead-lettered from the group's POP retry topic, so recover the original topic from that name.
    let first = || topic.strip_prefix(names::RETRY_PREFIX)?.strip_prefix(group)?.strip_prefix(['_', '+']);
    let topic = first().unwrap_or(topic).to_owned();
    Some(DeadLetterQueue { topic, message_id: property(prop::DLQ_ORIGIN_MESSAGE_ID).unwrap_or(id).to_owned() })
}

/// Returns the body, decompressed if possible. The gRPC protocol has no encoding values for the compression formats of
/// remoting producers, and some clients cannot decode any of them.
fn body_of(stored: &Bytes, record: &Record<'_>) -> (Bytes, Encoding) {
    if record.sys_flag & sys_flag::COMPRESSED == 0 {
        return (stored.slice_ref(record.body), Encoding::Identity);
    }
    match compressed::inflate(record.sys_flag, record.body, INFLATED_BYTES_MAX) {
        Ok(body) => (body.into(), Encoding::Identity),
        Err(_) => (stored.slice_ref(record.body), Encoding::Gzip),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crc_with_a_leading_zero_is_not_sent() {
        let digest = digest_of(b"c", uringmq_proto::command::language_code("JAVA"));
        assert_eq!((digest.kind(), &*digest.checksum), (DigestType::Sha1, "84A516841BA77A5B4648DE2CD0DFCB30EA46DBB4"));
    }
}
