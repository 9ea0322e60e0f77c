//! The stored message record: layout, encoding, patching and validation. The commit log and pull responses use the same
//! big-endian format.
//!
//! B and S are 8 or 20 bytes: an IPv4 or IPv6 address plus an i32 port. Bits 4 and 5 of sysFlag select the size.
//!
//! | at       | bytes  | field                        | set by                                           |
//! | -------- | ------ | ---------------------------- | ------------------------------------------------ |
//! | 0        | 4      | total size                   | shard                                            |
//! | 4        | 4      | magic (V1, V2)               | shard; V2 only for topics above 127 bytes        |
//! | 8        | 4      | body CRC-32, lower 31 bits   | shard                                            |
//! | 12       | 4      | queue id                     | shard                                            |
//! | 16       | 4      | flag                         | client                                           |
//! | 20       | 8      | queue offset                 | writer                                           |
//! | 28       | 8      | physical offset              | writer                                           |
//! | 36       | 4      | sysFlag                      | client, host bits by the shard                   |
//! | 40       | 8      | born timestamp, ms           | client                                           |
//! | 48       | B      | born host                    | shard                                            |
//! | 48+B     | 8      | store timestamp, ms          | writer                                           |
//! | 56+B     | S      | store host                   | shard                                            |
//! | 56+B+S   | 4      | reconsume times              | client                                           |
//! | 60+B+S   | 8      | prepared transaction offset  | shard                                            |
//! | 68+B+S   | 4 + n  | body length, body            | client                                           |
//! | ...      | 1 + n  | topic length (2 in V2), topic| client                                           |
//! | ...      | 2 + n  | properties length, properties| client, then shard                               |
//!
//! The *head* is all that precedes the body. A property is a name, the byte 0x01, a value and the *separator* 0x02.
//!
//! A blank record ends a segment. It consists of the size up to the end of the segment, a magic number and padding.
//!
//! The properties may begin with the *seal*, UringMQ's checksum of the whole record (`record/seal.rs`), and end with
//! Apache's checksum `__CRC32#` (`record/prop_crc.rs`).
//!
//! A record is built in steps. A shard calls [`encode`] or [`encode_with`]. The writer then calls [`finish`] if it adds
//! properties, and last [`patch`], which completes the checksums.
mod prop_crc;
mod seal;

pub use seal::SEAL_BYTES;

use crate::message::{java_hash, prop, properties, sys_flag};
use prop_crc::PROP_CRC_BYTES;
use seal::{Layout, Verdict};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use thiserror::Error;

pub const MAGIC_V1: u32 = 0xDAA3_20A7;
pub const MAGIC_V2: u32 = 0xDAA3_20AB;
pub const MAGIC_BLANK: u32 = 0xCBD4_3194;
/// Smallest record: V1, IPv4 hosts, everything else empty.
pub const RECORD_BYTES_MIN: usize = 91;
pub const PROPERTIES_BYTES_MAX: usize = 32767;
/// The size of a blank record's header. The last 8 bytes of a segment are reserved for it, so no message extends into
/// them.
pub const BLANK_BYTES_MIN: usize = 8;

/// The fields of a record to encode. The writer adds the queue offset, physical offset and store time later.
#[derive(Clone, Copy, Debug)]
pub struct NewRecord<'a> {
    pub topic: &'a str,
    pub queue_id: u32,
    pub flag: i32,
    /// The IPv6 bits are set by `encode` from the hosts.
    pub sys_flag: i32,
    pub born_timestamp_ms: i64,
    pub born_host: SocketAddr,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    pub body: &'a [u8],
    /// The message's encoded properties. `more_properties`, which the broker adds and which may be empty, is appended
    /// unchanged, with a 0x02 separator in between if this string lacks one.
    pub properties: &'a str,
    pub more_properties: &'a str,
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum EncodeError {
    #[error("topic of {bytes} bytes, limit {max}")]
    Topic { bytes: usize, max: usize },
    #[error("properties of {bytes} bytes, limit {PROPERTIES_BYTES_MAX}")]
    Properties { bytes: usize },
}

/// The checksums of a record. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checksums {
    Body,
    /// A checksum of every byte, which clients and the Apache broker ignore.
    Seal,
    /// Apache's property `__CRC32#`.
    SealAndProperty,
}

impl Checksums {
    /// The bytes that they add to properties that end with a separator.
    pub fn bytes(self) -> usize {
        match self {
            Checksums::Body => 0,
            Checksums::Seal => SEAL_BYTES,
            Checksums::SealAndProperty => SEAL_BYTES + PROP_CRC_BYTES,
        }
    }
}

/// Longest topic of a V1 record; Java reads the length byte as signed.
const TOPIC_V1_BYTES_MAX: usize = 127;
/// The maximum topic length in any record version.
pub(crate) const TOPIC_BYTES_MAX: usize = 255;

const MAGIC_AT: usize = 4;
const QUEUE_OFFSET_AT: usize = 20;
const PHY_OFFSET_AT: usize = 28;
const SYS_FLAG_AT: usize = 36;
const BORN_HOST_AT: usize = 48;
/// How much longer an IPv6 host is than an IPv4 host.
const IPV6_EXTRA_BYTES: usize = 12;
/// `0x02`, which ends a property.
const SEPARATOR: u8 = 2;
/// The bits of a CRC that the Apache broker stores.
const CRC_MASK: u32 = 0x7FFF_FFFF;

/// Appends the record to `out` with its body CRC, and returns its size. The queue offset, physical offset and store
/// time are left zero. Uses the V2 format only for topics longer than 127 bytes. On an error, `out` is unchanged.
pub fn encode(out: &mut Vec<u8>, r: &NewRecord<'_>) -> Result<usize, EncodeError> {
    let start = out.len();
    encode_with(out, r, Checksums::Body, usize::MAX)?;
    Ok(out.len() - start)
}

/// Like [`encode`], with as many of the `wanted` checksums as fit into the properties and into a record of `bytes_max`.
/// Returns those. The record is valid only after [`patch`].
pub fn encode_with(
    out: &mut Vec<u8>,
    r: &NewRecord<'_>,
    wanted: Checksums,
    bytes_max: usize,
) -> Result<Checksums, EncodeError> {
    if r.topic.len() > TOPIC_BYTES_MAX {
        return Err(EncodeError::Topic { bytes: r.topic.len(), max: TOPIC_BYTES_MAX });
    }
    let properties = r.properties.as_bytes();
    let needs_separator =
        !properties.is_empty() && !r.more_properties.is_empty() && properties.last() != Some(&SEPARATOR);
    let properties_bytes = properties.len() + needs_separator as usize + r.more_properties.len();
    if properties_bytes > PROPERTIES_BYTES_MAX {
        return Err(EncodeError::Properties { bytes: properties_bytes });
    }
    let (born_ip, store_ip) = (r.born_host.ip().to_canonical(), r.store_host.ip().to_canonical());
    let mut sys_flag = r.sys_flag & !(sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6);
    sys_flag |= if born_ip.is_ipv6() { sys_flag::BORN_HOST_V6 } else { 0 };
    sys_flag |= if store_ip.is_ipv6() { sys_flag::STORE_HOST_V6 } else { 0 };
    let is_v2 = r.topic.len() > TOPIC_V1_BYTES_MAX;
    let ipv6_bytes = IPV6_EXTRA_BYTES * (born_ip.is_ipv6() as usize + store_ip.is_ipv6() as usize);
    // In V2, the length of the topic takes one more byte.
    let bytes = RECORD_BYTES_MIN + ipv6_bytes + is_v2 as usize + r.body.len() + r.topic.len() + properties_bytes;

    let free_bytes = bytes_max.saturating_sub(bytes).min(PROPERTIES_BYTES_MAX - properties_bytes);
    // `__CRC32#` must follow a separator, which the last property may lack.
    let is_unterminated =
        r.more_properties.as_bytes().last().or(properties.last()).is_some_and(|last| *last != SEPARATOR);
    let added = |level: Checksums| level.bytes() + usize::from(is_unterminated && level == Checksums::SealAndProperty);
    // Try the wanted level, then the seal alone. The body's CRC is in the head, and always fits.
    let fitting = [wanted, wanted.min(Checksums::Seal)].into_iter().find(|level| added(*level) <= free_bytes);
    let checksums = fitting.unwrap_or(Checksums::Body);
    let (bytes, properties_bytes) = (bytes + added(checksums), properties_bytes + added(checksums));
    let body_crc = crc32fast::hash(r.body);

    out.reserve(bytes);
    let start = out.len();
    put(out, (bytes as u32).to_be_bytes());
    put(out, if is_v2 { MAGIC_V2 } else { MAGIC_V1 }.to_be_bytes());
    put(out, (body_crc & CRC_MASK).to_be_bytes());
    put(out, r.queue_id.to_be_bytes());
    put(out, r.flag.to_be_bytes());
    put(out, [0; 16]); // queue offset and physical offset
    put(out, sys_flag.to_be_bytes());
    put(out, r.born_timestamp_ms.to_be_bytes());
    put_host(out, born_ip, r.born_host.port());
    put(out, [0; 8]); // store timestamp
    put_host(out, store_ip, r.store_host.port());
    put(out, r.reconsume_times.to_be_bytes());
    put(out, r.prepared_transaction_offset.to_be_bytes());
    put(out, (r.body.len() as u32).to_be_bytes());
    let body_start = out.len() - start;
    out.extend_from_slice(r.body);
    if is_v2 {
        put(out, (r.topic.len() as u16).to_be_bytes());
    } else {
        put(out, [r.topic.len() as u8]);
    }
    out.extend_from_slice(r.topic.as_bytes());
    put(out, (properties_bytes as u16).to_be_bytes());
    if checksums >= Checksums::Seal {
        put(out, [0; SEAL_BYTES]);
    }
    out.extend_from_slice(properties);
    if needs_separator {
        put(out, [SEPARATOR]);
    }
    out.extend_from_slice(r.more_properties.as_bytes());
    if checksums == Checksums::SealAndProperty {
        if is_unterminated {
            put(out, [SEPARATOR]);
        }
        out.extend_from_slice(prop_crc::PLACEHOLDER);
    }
    assert_eq!(out.len() - start, bytes, "the size field must equal the bytes written");
    if checksums >= Checksums::Seal {
        let parts =
            Layout { body: body_start, body_end: body_start + r.body.len(), properties: bytes - properties_bytes };
        seal::begin(&mut out[start..], parts, body_crc);
    }
    Ok(checksums)
}

fn put<const N: usize>(out: &mut Vec<u8>, bytes: [u8; N]) {
    out.extend_from_slice(&bytes);
}

fn put_host(out: &mut Vec<u8>, ip: IpAddr, port: u16) {
    match ip {
        IpAddr::V4(ip) => put(out, ip.octets()),
        IpAddr::V6(ip) => put(out, ip.octets()),
    }
    put(out, (port as u32).to_be_bytes());
}

/// CRC-32 (zip polynomial) of a stored body, its top bit cleared.
pub fn body_crc(body: &[u8]) -> u32 {
    crc32fast::hash(body) & CRC_MASK
}

/// Fills in the fields of an encoded record that the writer assigns: queue offset, physical offset and store time.
/// Completes its checksums.
///
/// # Panics
/// Panics if `record` is shorter than the smallest record. It must come from [`encode`].
pub fn patch(record: &mut [u8], queue_offset: u64, phy_offset: u64, store_timestamp_ms: i64) {
    assert!(record.len() >= RECORD_BYTES_MIN, "an encoded record");
    let store_at = store_timestamp_at(record).expect("the length was just checked");
    record[QUEUE_OFFSET_AT..QUEUE_OFFSET_AT + 8].copy_from_slice(&queue_offset.to_be_bytes());
    record[PHY_OFFSET_AT..PHY_OFFSET_AT + 8].copy_from_slice(&phy_offset.to_be_bytes());
    record[store_at..store_at + 8].copy_from_slice(&store_timestamp_ms.to_be_bytes());
    if let Some(record) = stated_bytes(record).and_then(|bytes| record.get_mut(..bytes))
        && let Some(at) = layout(record)
    {
        seal::complete(record, at, phy_offset);
    }
}

/// Replaces a placeholder with `text`, the final properties that only the writer can compute. The placeholder is the
/// last `reserved` bytes of the properties passed to [`encode`]. Returns the record's new size, which may be smaller.
///
/// # Panics
/// Panics if `record` is not a whole record, or `text` is longer than `reserved`.
pub fn finish(record: &mut [u8], reserved: usize, text: &str) -> usize {
    assert!(text.len() <= reserved && reserved < record.len(), "{} bytes for {}", reserved, text.len());
    let parts = layout(record).expect("an encoded record");
    let placeholder_end = record.len() - prop_crc::bytes_in(&record[parts.properties..]);
    let placeholder_start = placeholder_end - reserved;
    let unused = reserved - text.len();
    record[placeholder_start..placeholder_start + text.len()].copy_from_slice(text.as_bytes());
    // Only `__CRC32#` can follow the placeholder. It moves up, and the two lengths shrink.
    record.copy_within(placeholder_end.., placeholder_end - unused);
    let bytes = record.len() - unused;
    record[..4].copy_from_slice(&(bytes as u32).to_be_bytes());
    let properties_length_at = parts.properties - 2;
    let length = u16::from_be_bytes([record[properties_length_at], record[properties_length_at + 1]]);
    let length = length.checked_sub(unused as u16).expect("the reserved bytes are properties");
    record[properties_length_at..properties_length_at + 2].copy_from_slice(&length.to_be_bytes());
    seal::begin_again(&mut record[..bytes], parts);
    bytes
}

/// Finds the parts of a record. Returns `None` if its lengths lead beyond `record`.
#[inline]
fn layout(record: &[u8]) -> Option<Layout> {
    let number = |at: usize| Some(u32::from_be_bytes(*record.get(at..)?.first_chunk()?));
    let store_host = host_bytes(number(SYS_FLAG_AT)? as i32 & sys_flag::STORE_HOST_V6 != 0);
    // Skip the store time, the store host, the reconsume times and the prepared transaction offset.
    let length_at = store_timestamp_at(record)? + 8 + store_host + 4 + 8;
    let body = length_at + 4;
    let body_end = body + number(length_at)? as usize;
    let [first, second] = *record.get(body_end..)?.first_chunk()?;
    let topic = match number(MAGIC_AT)? {
        MAGIC_V2 => 2 + usize::from(u16::from_be_bytes([first, second])),
        _ => 1 + usize::from(first),
    };
    let properties = body_end + topic + size_of::<u16>();
    (properties <= record.len()).then_some(Layout { body, body_end, properties })
}

/// Whether a record, given without following bytes, has a seal of its own. If not, [`parse`] verifies only its body.
pub fn is_sealed(record: &[u8]) -> bool {
    let Some(seal) = layout(record).and_then(|at| record[at.properties..].first_chunk()) else { return false };
    stated_offset(record).is_some_and(|phy_offset| seal::is_own(seal, phy_offset))
}

/// Whether the `__CRC32#` at the end of a record is right; `None` if it has none there. In a record without a seal, a
/// wrong value may have been copied from another record.
pub fn prop_crc_matches(record: &[u8]) -> Option<bool> {
    (prop_crc::bytes_in(&record[layout(record)?.properties..]) > 0).then(|| prop_crc::matches(record))
}

/// Whether `forceVerifyPropCRC` rejects a record that [`parse`] accepts.
pub fn fails_prop_crc(record: &[u8]) -> bool {
    !is_sealed(record) && prop_crc_matches(record) == Some(false)
}

fn store_timestamp_at(record: &[u8]) -> Option<usize> {
    let sys_flag = i32::from_be_bytes(*record.get(SYS_FLAG_AT..)?.first_chunk()?);
    Some(BORN_HOST_AT + host_bytes(sys_flag & sys_flag::BORN_HOST_V6 != 0))
}

fn host_bytes(v6: bool) -> usize {
    if v6 { 20 } else { 8 }
}

/// A parsed record, borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub bytes: usize,
    pub body_crc: u32,
    pub queue_id: i32,
    pub flag: i32,
    pub queue_offset: i64,
    pub phy_offset: i64,
    pub sys_flag: i32,
    pub born_timestamp_ms: i64,
    pub born_host: SocketAddr,
    pub store_timestamp_ms: i64,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    pub body: &'a [u8],
    pub topic: &'a str,
    /// The encoded properties, without the seal.
    pub properties: &'a str,
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum RecordError {
    /// The input is truncated. `wants` is the record's stated size, or 8 if even its size and magic are incomplete.
    #[error("record cut short: has {has}, wants {wants}")]
    Short { has: usize, wants: usize },
    #[error("not a record: {0}")]
    Bad(&'static str),
    #[error("body CRC {found:#x}, stored {stored:#x}")]
    Crc { found: u32, stored: u32 },
}

/// The result of parsing: a message record, or the blank record that ends a segment.
#[derive(Debug, PartialEq, Eq)]
pub enum Found<'a> {
    Record(Record<'a>),
    /// Padding that fills the remaining `bytes` of the segment.
    Blank {
        bytes: usize,
    },
}

/// A cursor over a record's fields. Each read is checked against the record's stated size.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let (array, rest) = self.0.split_first_chunk::<N>().ok_or(RecordError::Bad("fields exceed the record size"))?;
        self.0 = rest;
        Ok(*array)
    }
    fn i32(&mut self) -> Result<i32, RecordError> {
        Ok(i32::from_be_bytes(self.array()?))
    }
    fn i64(&mut self) -> Result<i64, RecordError> {
        Ok(i64::from_be_bytes(self.array()?))
    }
    /// Reads an address and a port. Only the low 16 bits of the port field are used, since Java sets no others.
    fn host(&mut self, v6: bool) -> Result<SocketAddr, RecordError> {
        let ip = if v6 {
            IpAddr::V6(Ipv6Addr::from(self.array::<16>()?))
        } else {
            IpAddr::V4(Ipv4Addr::from(self.array::<4>()?))
        };
        Ok(SocketAddr::new(ip, self.i32()? as u16))
    }
    fn bytes(&mut self, bytes: impl TryInto<usize>, what: &'static str) -> Result<&'a [u8], RecordError> {
        let bytes = bytes.try_into().ok().and_then(|bytes| self.0.split_at_checked(bytes));
        let (taken, rest) = bytes.ok_or(RecordError::Bad(what))?;
        self.0 = rest;
        Ok(taken)
    }
}

/// Parses one record. With `check_crc`, it verifies the seal, or without one the CRC of a non-empty body. A reader of
/// the log must also compare `phy_offset` with the record's position. The field lengths must add up exactly to the
/// total size. Never panics or allocates.
///
/// `Short` reports a record's size only if its size and magic are plausible, but that size may still exceed any
/// segment. Properties with invalid UTF-8, as in some clients' batches, are truncated at the first invalid byte.
#[inline]
pub fn parse(buf: &[u8], check_crc: bool) -> Result<Found<'_>, RecordError> {
    let Some(size_and_magic) = buf.first_chunk::<BLANK_BYTES_MIN>() else {
        return Err(RecordError::Short { has: buf.len(), wants: BLANK_BYTES_MIN });
    };
    let [s0, s1, s2, s3, m0, m1, m2, m3] = *size_and_magic;
    let bytes = usize::try_from(i32::from_be_bytes([s0, s1, s2, s3])).map_err(|_| RecordError::Bad("negative size"))?;
    let magic = u32::from_be_bytes([m0, m1, m2, m3]);
    match magic {
        MAGIC_BLANK if bytes >= BLANK_BYTES_MIN => return Ok(Found::Blank { bytes }),
        MAGIC_V1 | MAGIC_V2 if bytes >= RECORD_BYTES_MIN => {}
        MAGIC_BLANK | MAGIC_V1 | MAGIC_V2 => return Err(RecordError::Bad("size is too small")),
        _ => return Err(RecordError::Bad("unknown magic")),
    }
    let whole = buf.get(..bytes).ok_or(RecordError::Short { has: buf.len(), wants: bytes })?;
    let mut f = Fields(&whole[BLANK_BYTES_MIN..]);
    let body_crc = u32::from_be_bytes(f.array()?);
    let queue_id = f.i32()?;
    let flag = f.i32()?;
    let queue_offset = f.i64()?;
    let phy_offset = f.i64()?;
    let sys_flag = f.i32()?;
    let born_timestamp_ms = f.i64()?;
    let born_host = f.host(sys_flag & sys_flag::BORN_HOST_V6 != 0)?;
    let store_timestamp_ms = f.i64()?;
    let store_host = f.host(sys_flag & sys_flag::STORE_HOST_V6 != 0)?;
    let reconsume_times = f.i32()?;
    let prepared_transaction_offset = f.i64()?;
    let length = f.i32()?;
    let body = f.bytes(length, "body length")?;
    let body_end = bytes - f.0.len();
    // Java reads the lengths as signed. A negative one makes `Fields::bytes` fail.
    let topic_bytes = if magic == MAGIC_V1 { f.array::<1>()?[0] as i8 as i16 } else { i16::from_be_bytes(f.array()?) };
    let topic = f.bytes(topic_bytes, "topic length")?;
    let topic = std::str::from_utf8(topic).map_err(|_| RecordError::Bad("topic is not UTF-8"))?;
    let length = i16::from_be_bytes(f.array()?);
    let properties = f.bytes(length, "properties length")?;
    if !f.0.is_empty() {
        return Err(RecordError::Bad("size is not the sum of its parts"));
    }
    let at = Layout { body: body_end - body.len(), body_end, properties: bytes - properties.len() };
    let verdict = if check_crc { seal::verify(whole, at, phy_offset as u64) } else { Verdict::Intact };
    // An intact seal covers the body too. With a damaged one, a wrong body CRC is the more precise error.
    if verdict != Verdict::Intact && !body.is_empty() {
        let found = self::body_crc(body);
        if found != body_crc {
            return Err(RecordError::Crc { found, stored: body_crc });
        }
    }
    if verdict == Verdict::Damaged {
        return Err(RecordError::Bad("record checksum"));
    }
    Ok(Found::Record(Record {
        bytes,
        body_crc,
        queue_id,
        flag,
        queue_offset,
        phy_offset,
        sys_flag,
        born_timestamp_ms,
        born_host,
        store_timestamp_ms,
        store_host,
        reconsume_times,
        prepared_transaction_offset,
        body,
        topic,
        properties: utf8_prefix(seal::strip(properties)),
    }))
}

/// Like [`parse`], for a record that still awaits [`patch`].
///
/// # Panics
/// Panics unless `buf` begins with a record from [`encode`] or [`encode_with`].
#[inline]
pub fn parse_encoded(buf: &[u8]) -> Record<'_> {
    let Ok(Found::Record(record)) = parse(buf, false) else { panic!("not an encoded record") };
    let unsealed = layout(buf).and_then(|at| seal::strip_pending(&buf[at.properties..record.bytes]));
    Record { properties: unsealed.map_or(record.properties, utf8_prefix), ..record }
}

fn utf8_prefix(bytes: &[u8]) -> &str {
    match std::str::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => {
            std::str::from_utf8(&bytes[..error.valid_up_to()]).expect("the bytes before `valid_up_to` are UTF-8")
        }
    }
}

/// Reads the store time of an encoded record without parsing the rest, for searches by time. The record's first 84
/// bytes are enough. Returns `None` if `record` is too short for the field.
pub fn store_timestamp_ms(record: &[u8]) -> Option<i64> {
    let at = store_timestamp_at(record)?;
    Some(i64::from_be_bytes(*record.get(at..)?.first_chunk()?))
}

/// Calls `each` with the hash of every index key of a record, computed as in Apache's index: the absolute value of the
/// Java hash, with `i32::MIN` mapped to 0. The keys are `topic#key` for `UNIQ_KEY` and each word of `KEYS`, and
/// `topic#T#tags` for the tag. A rollback record has no keys.
pub fn index_key_hashes(topic: &str, properties: &str, sys_flag: i32, each: impl FnMut(u32)) {
    if sys_flag & sys_flag::TRANSACTION_MASK == sys_flag::TRANSACTION_ROLLBACK {
        return;
    }
    let (mut uniq_key, mut keys, mut tags) = (None, None, None);
    for (name, value) in self::properties(properties) {
        match name {
            prop::UNIQ_KEY => uniq_key = Some(value),
            prop::KEYS => keys = Some(value),
            prop::TAGS => tags = Some(value),
            _ => {}
        }
    }
    index_hashes(topic, uniq_key, keys, tags, each);
}

/// Like [`index_key_hashes`], for property values that the caller has already extracted. Empty values count as absent.
pub fn index_hashes(
    topic: &str,
    uniq_key: Option<&str>,
    keys: Option<&str>,
    tags: Option<&str>,
    mut each: impl FnMut(u32),
) {
    if uniq_key.or(keys).or(tags).is_none() {
        return;
    }
    let topic_hash = java_hash("#", java_hash(topic, 0));
    let pieces = keys.into_iter().flat_map(|keys| keys.split(' '));
    for key in uniq_key.into_iter().chain(pieces).filter(|key| !key.is_empty()) {
        each(positive(java_hash(key, topic_hash)));
    }
    if let Some(tags) = tags.filter(|tags| !tags.is_empty()) {
        each(positive(java_hash(tags, java_hash("T#", topic_hash))));
    }
}

/// Hash of one index key string `topic#key` (or `topic#T#tag`, for the key `T#tag`).
pub fn index_hash(topic: &str, key: &str) -> u32 {
    positive(java_hash(key, java_hash("#", java_hash(topic, 0))))
}

/// Like Java's `Math.abs`, but maps `i32::MIN`, whose result would be negative, to 0.
fn positive(hash: i32) -> u32 {
    hash.checked_abs().unwrap_or(0) as u32
}

/// Returns a record's total size field, or `None` if `bytes` does not start with a size and a message magic number.
pub fn stated_bytes(bytes: &[u8]) -> Option<usize> {
    let size_and_magic = u64::from_be_bytes(*bytes.first_chunk()?);
    let (size, magic) = ((size_and_magic >> 32) as usize, size_and_magic as u32);
    matches!(magic, MAGIC_V1 | MAGIC_V2).then_some(size)
}

/// Returns the first position at which [`stated_bytes`] finds a record's head. After damage, the log continues at the
/// first such position whose record is intact and states its own offset. A head can begin in the last 7 bytes unseen.
pub fn find_head(bytes: &[u8]) -> Option<usize> {
    // Both magic numbers begin with this byte. The search skips the size field, so a position in the searched slice is
    // that of the record's start in `bytes`.
    let [first, ..] = MAGIC_V1.to_be_bytes();
    memchr::memchr_iter(first, bytes.get(size_of::<u32>()..)?).find(|at| stated_bytes(&bytes[*at..]).is_some())
}

/// Returns a record's physical offset field, or `None` if `bytes` is too short.
pub fn stated_offset(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(*bytes.get(PHY_OFFSET_AT..)?.first_chunk()?))
}

/// Whether `bytes` begins with the head of the record at `phy_offset`. The rest of it may be damaged or missing.
pub fn begins_at(bytes: &[u8], phy_offset: u64) -> bool {
    stated_bytes(bytes).is_some() && stated_offset(bytes) == Some(phy_offset)
}

/// Whether the lengths within a record, which may be incomplete, contradict its size field.
pub fn has_wrong_size(bytes: &[u8]) -> bool {
    let (Some(stated), Some(Layout { properties, .. })) = (stated_bytes(bytes), layout(bytes)) else { return false };
    let properties_bytes = u16::from_be_bytes([bytes[properties - 2], bytes[properties - 1]]);
    stated != properties + usize::from(properties_bytes)
}

/// Whether `bytes` is only the beginning of a record, as far as one can tell.
pub fn is_incomplete(bytes: &[u8]) -> bool {
    matches!(parse(bytes, false), Err(RecordError::Short { .. })) && !has_wrong_size(bytes)
}

#[cfg(test)]
mod checksum_tests;
#[cfg(test)]
mod tests;
