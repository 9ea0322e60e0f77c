//! Message properties, sysFlag, message ids and client batches.
//!
//! A property string is a sequence of `name 0x01 value 0x02`, where the last 0x02 is optional. The broker does not
//! re-encode it. It only looks up, appends or removes properties.
//!
//! Each item of a client batch body has this layout (big-endian):
//!
//! | bytes | field                                              |
//! | ----- | -------------------------------------------------- |
//! | 4     | size of the item, this field included              |
//! | 4     | magic, ignored                                     |
//! | 4     | body CRC, ignored                                  |
//! | 4     | flag                                               |
//! | 4 + n | body length, body                                  |
//! | 2 + n | properties length (signed), properties             |
pub mod prop;

use chrono::{DateTime, Datelike, Months, NaiveTime};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use thiserror::Error;

pub mod sys_flag {
    pub const COMPRESSED: i32 = 0x1;
    pub const MULTI_TAGS: i32 = 0x2;
    pub const TRANSACTION_MASK: i32 = 0xC;
    pub const TRANSACTION_NONE: i32 = 0;
    pub const TRANSACTION_PREPARED: i32 = 0x4;
    pub const TRANSACTION_COMMIT: i32 = 0x8;
    pub const TRANSACTION_ROLLBACK: i32 = 0xC;
    pub const BORN_HOST_V6: i32 = 0x10;
    pub const STORE_HOST_V6: i32 = 0x20;
    pub const NEED_UNWRAP: i32 = 0x40;
    pub const INNER_BATCH: i32 = 0x80;
    /// The bits that only the broker sets. They are cleared from the sysFlag of a client's request.
    pub const OF_BROKER: i32 = BORN_HOST_V6 | STORE_HOST_V6 | TRANSACTION_MASK;
}

/// The value of [`prop::DEDUP_STAMP`] on a copy. It is not empty, because clients drop empty properties.
pub const DEDUP_COPY: &str = "copy";

/// The separator between a property's name and its value.
pub const NAME_END: char = '\u{1}';
/// The terminator after a property's value.
pub const VALUE_END: char = '\u{2}';

fn split_property(item: &str) -> Option<(&str, &str)> {
    let at = item.bytes().position(|byte| byte == 1)?; // Names are too short for `memchr` to pay off.
    let (name, value) = (&item[..at], &item[at + 1..]);
    (!name.is_empty() && !value.is_empty()).then_some((name, value))
}

/// Iterates over the `name 0x01 value 0x02` pairs without allocating. Entries with an empty name or value are skipped.
pub fn properties(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let ends = memchr::memchr_iter(VALUE_END as u8, text.as_bytes()).chain([text.len()]);
    let mut start = 0;
    ends.filter_map(move |end| split_property(&text[std::mem::replace(&mut start, end + 1)..end]))
}

/// The value of one property (the last one given wins, as in Java's map).
pub fn property<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    // Search for the name's last byte followed by the separator, which is faster than splitting every property.
    let bytes = text.as_bytes();
    let mut limit = text.len();
    let ending = [*name.as_bytes().last()?, NAME_END as u8];
    let mut name_ends = std::iter::from_fn(|| rfind_pair(&bytes[..limit], ending).inspect(|at| limit = *at));
    name_ends.find_map(|at| {
        let start = at.checked_sub(name.len()).filter(|start| *start == 0 || bytes[start - 1] == VALUE_END as u8)?;
        let end = memchr::memchr(VALUE_END as u8, &bytes[start..]).map_or(bytes.len(), |length| start + length);
        split_property(&text[start..end]).filter(|(found, _)| *found == name).map(|(_, value)| value)
    })
}

/// Finds the last occurrence of `pair`, and returns the index of its second byte. It tests 16 positions at a time,
/// which the compiler vectorizes.
fn rfind_pair(mut bytes: &[u8], pair: [u8; 2]) -> Option<usize> {
    while let Some(last) = bytes.last_chunk::<17>()
        && !(0..16).fold(false, |found, at| found | ((last[at] == pair[0]) & (last[at + 1] == pair[1])))
    {
        bytes = &bytes[..bytes.len() - 16];
    }
    bytes.windows(2).rposition(|two| two == pair).map(|at| at + 1)
}

/// Parses an integer property. Returns `None` if it is absent, and `Err` with the raw value if it is not an integer.
/// The caller can then reject or ignore a value such as `4x`, and never acts on its numeric prefix.
pub fn number_property<'a>(text: &'a str, name: &str) -> Option<Result<i64, &'a str>> {
    property(text, name).map(|value| value.parse().map_err(|_| value))
}

/// Appends one property to an encoded property string, first adding the final 0x02 if the string lacks it.
pub fn push_property(text: &mut String, name: &str, value: &str) {
    if !text.is_empty() && !text.ends_with(VALUE_END) {
        text.push(VALUE_END);
    }
    text.push_str(name);
    text.push(NAME_END);
    text.push_str(value);
    text.push(VALUE_END);
}

/// Copies `text` without the properties named in `drop`. Malformed entries are dropped too.
pub fn without(text: &str, drop: &[&str]) -> String {
    with_only(text, |name| !drop.contains(&name))
}

/// Copies those properties of `text` whose name `is_kept`. Malformed entries are dropped.
pub fn with_only(text: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let mut out = String::with_capacity(text.len() + 1);
    for (name, value) in properties(text) {
        if is_kept(name) {
            push_property(&mut out, name, value);
        }
    }
    out
}

/// Java's `String.hashCode`, over UTF-16 units. `seed` continues an earlier hash: hash(a+b) = hash(b, seed = hash(a)).
pub fn java_hash(text: &str, seed: i32) -> i32 {
    let add = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit as i32);
    // Hash four characters per step, to shorten the chain of dependent multiplications.
    let (fours, rest) = text.as_bytes().as_chunks::<4>();
    let (mut hash, mut bits) = (seed, 0);
    for four in fours {
        let [a, b, c, d] = four.map(i32::from);
        hash = hash.wrapping_mul(31i32.pow(4)).wrapping_add(a * 31i32.pow(3) + b * 31i32.pow(2) + c * 31 + d);
        bits |= u32::from_ne_bytes(*four);
    }
    for byte in rest {
        (hash, bits) = (add(hash, (*byte).into()), bits | u32::from(*byte));
    }
    let is_ascii = bits & 0x8080_8080 == 0;
    if is_ascii { hash } else { text.encode_utf16().fold(seed, add) }
}

/// Returns the tags code of a consume queue entry: the sign-extended Java hash of `TAGS`, or 0 if there is no tag.
pub fn tags_code(tags: Option<&str>) -> i64 {
    match tags {
        Some(t) if !t.is_empty() => java_hash(t, 0) as i64,
        _ => 0,
    }
}

/// Returns the eight upper-case hex digits of a number, computed in parallel within one 64-bit word.
fn hex_of(number: u32) -> [u8; 8] {
    const EACH: u64 = 0x0101_0101_0101_0101;
    let halves = (u64::from(number) << 16 | u64::from(number)) & 0x0000_FFFF_0000_FFFF;
    let bytes = (halves << 8 | halves) & 0x00FF_00FF_00FF_00FF;
    let digits = (bytes << 4 | bytes) & (15 * EACH);
    let letters = ((digits + 6 * EACH) >> 4) & EACH;
    (digits + u64::from(b'0') * EACH + letters * u64::from(b'A' - b'9' - 1)).to_be_bytes()
}

fn push_digits(out: &mut String, digits: &[u8]) {
    out.extend(digits.iter().copied().map(char::from));
}

/// Calls `push` with each 32-bit word of an address.
fn ip_words(ip: IpAddr, mut push: impl FnMut(u32)) {
    match ip.to_canonical() {
        IpAddr::V4(ip) => push(ip.to_bits()),
        IpAddr::V6(ip) => ip.octets().as_chunks().0.iter().for_each(|four| push(u32::from_be_bytes(*four))),
    }
}

fn offset_id_words(store_host: SocketAddr, phy: u64, mut push: impl FnMut(u32)) {
    ip_words(store_host.ip(), &mut push);
    [store_host.port().into(), (phy >> 32) as u32, phy as u32].into_iter().for_each(push);
}

/// Like [`write_offset_id`], but appends to a byte buffer such as an outgoing frame.
pub fn push_offset_id(out: &mut Vec<u8>, store_host: SocketAddr, phy: u64) {
    offset_id_words(store_host, phy, |word| out.extend_from_slice(&hex_of(word)));
}

/// Appends an offset message id to `out`: the store host, port and commit log offset in upper-case hex. It has 32
/// characters for IPv4 and 56 for IPv6.
pub fn write_offset_id(out: &mut String, store_host: SocketAddr, phy: u64) {
    out.reserve(56);
    offset_id_words(store_host, phy, |word| push_digits(out, &hex_of(word)));
}

/// The host and commit-log offset of an offset message id; `None` for text of another shape or a port above 65535.
pub fn parse_offset_id(id: &str) -> Option<(SocketAddr, u64)> {
    let mut bytes = [0u8; 28];
    let count = id.len() / 2;
    if id.len() != 32 && id.len() != 56 {
        return None;
    }
    for (byte, pair) in bytes.iter_mut().zip(id.as_bytes().as_chunks::<2>().0) {
        let digit = |d: u8| (d as char).to_digit(16);
        *byte = (digit(pair[0])? << 4 | digit(pair[1])?) as u8;
    }
    let (host, tail) = bytes[..count].split_at(count - 12);
    let ip = match host.first_chunk::<16>() {
        Some(v6) => IpAddr::V6(Ipv6Addr::from(*v6)),
        None => IpAddr::V4(Ipv4Addr::from(*host.first_chunk::<4>()?)),
    };
    let port = u32::from_be_bytes(*tail.first_chunk()?).try_into().ok()?;
    Some((SocketAddr::new(ip, port), u64::from_be_bytes(*tail.last_chunk()?)))
}

/// Generates a `UNIQ_KEY` in the client's format for messages that arrive without one. A key has the IP address, the
/// low 16 bits of the process id, a 4-byte generator id, the milliseconds since the start of the UTC month, and a
/// counter. With IPv4 that is 32 hex characters.
pub struct UniqKeys {
    prefix: String,
    month_start_ms: i64,
    month_end_ms: i64,
    counter: u16,
}

impl UniqKeys {
    /// `ip` is this host's address. `maker` is the generator id, which must be unique within the process.
    pub fn new(ip: IpAddr, pid: u32, maker: u32) -> Self {
        let mut prefix = String::with_capacity(44);
        ip_words(ip, |word| push_digits(&mut prefix, &hex_of(word)));
        push_digits(&mut prefix, &hex_of(pid)[4..]);
        push_digits(&mut prefix, &hex_of(maker));
        UniqKeys { prefix, month_start_ms: 0, month_end_ms: 0, counter: 0 }
    }

    /// Returns the next key. Keys are unique as long as one generator produces at most 65536 per millisecond.
    pub fn next(&mut self, now_ms: i64) -> String {
        if !(self.month_start_ms..self.month_end_ms).contains(&now_ms) {
            (self.month_start_ms, self.month_end_ms) = month_of(now_ms);
        }
        let mut key = String::with_capacity(self.prefix.len() + 12);
        key.push_str(&self.prefix);
        push_digits(&mut key, &hex_of((now_ms - self.month_start_ms) as u32));
        push_digits(&mut key, &hex_of(self.counter.into())[4..]);
        self.counter = self.counter.wrapping_add(1);
        key
    }
}

/// First millisecond of the UTC month of `now_ms`, and of the next.
fn month_of(now_ms: i64) -> (i64, i64) {
    let today = DateTime::from_timestamp_millis(now_ms).unwrap_or_default().date_naive();
    let first = today.with_day(1).expect("every month has a first day").and_time(NaiveTime::MIN).and_utc();
    let next = first.checked_add_months(Months::new(1));
    (first.timestamp_millis(), next.map_or(i64::MAX, |next| next.timestamp_millis()))
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum BatchError {
    #[error("batch item {item} at byte {at}: {what}")]
    Item { item: usize, at: usize, what: &'static str },
}

/// One message of a client batch body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchItem<'a> {
    pub flag: i32,
    pub body: &'a [u8],
    pub properties: &'a str,
}

/// The items of a client batch in order; the first broken one ends the iteration with an error. An empty body has no
/// items.
pub fn batch_items(body: &[u8]) -> impl Iterator<Item = Result<BatchItem<'_>, BatchError>> {
    let (mut at, mut item) = (0, 0);
    std::iter::from_fn(move || {
        if at >= body.len() {
            return None;
        }
        match batch_item(&body[at..]) {
            Ok((found, bytes)) => {
                at += bytes;
                item += 1;
                Some(Ok(found))
            }
            Err(what) => {
                let error = BatchError::Item { item, at, what };
                at = body.len();
                Some(Err(error))
            }
        }
    })
}

/// The size of a batch item's fixed fields: size, magic, CRC, flag and body length.
const BATCH_HEAD_BYTES: usize = 20;

fn batch_item(buf: &[u8]) -> Result<(BatchItem<'_>, usize), &'static str> {
    let word = |at: usize| buf.get(at..at + 4).and_then(|b| b.first_chunk()).map(|b| i32::from_be_bytes(*b));
    let (Some(size), Some(flag), Some(body_bytes)) = (word(0), word(12), word(16)) else { return Err("cut short") };
    let size = usize::try_from(size).map_err(|_| "negative size")?;
    let item = buf.get(..size).ok_or("size reaches beyond the batch")?;
    let rest = item.get(BATCH_HEAD_BYTES..).ok_or("size is smaller than an item")?;
    let body_bytes = usize::try_from(body_bytes).map_err(|_| "negative body length")?;
    let (body, rest) = rest.split_at_checked(body_bytes).ok_or("body reaches beyond the item")?;
    let (length, properties) = rest.split_first_chunk::<2>().ok_or("item ends before the properties length")?;
    let length = usize::try_from(i16::from_be_bytes(*length)).map_err(|_| "negative properties length")?;
    if properties.len() != length {
        return Err("size is not the sum of its parts");
    }
    let properties = std::str::from_utf8(properties).map_err(|_| "properties are not UTF-8")?;
    Ok((BatchItem { flag, body, properties }, size))
}

/// Appends one item to a batch body, encoded as a producer does.
///
/// # Panics
/// Panics if the body or the properties overflow their length field (2 GiB and 32767 bytes).
pub fn push_batch_item(out: &mut Vec<u8>, item: &BatchItem<'_>) {
    let body_bytes = i32::try_from(item.body.len()).expect("a batch body below 2 GiB");
    let properties_bytes = i16::try_from(item.properties.len()).expect("properties below 32 KiB");
    let size = BATCH_HEAD_BYTES + item.body.len() + 2 + item.properties.len();
    out.extend_from_slice(&(size as u32).to_be_bytes());
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(&item.flag.to_be_bytes());
    out.extend_from_slice(&body_bytes.to_be_bytes());
    out.extend_from_slice(item.body);
    out.extend_from_slice(&properties_bytes.to_be_bytes());
    out.extend_from_slice(item.properties.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_is_found_at_every_distance_from_both_ends() {
        for (before, behind) in (0..40).flat_map(|before| (0..40).map(move |behind| (before, behind))) {
            let text = format!("{}\u{2}A\u{1}1\u{2}BA\u{1}{}", "x".repeat(before), "A".repeat(behind));
            assert_eq!(
                [property(&text, "A"), property(&text[before + 1..], "A"), property(&text, "B")],
                [Some("1"), Some("1"), None]
            );
        }
    }

    #[test]
    fn a_lookup_agrees_with_the_list_for_every_short_text() {
        for number in 0..4usize.pow(8) {
            let text =
                String::from_iter((0..8).map(|place| ['a', 'é', NAME_END, VALUE_END][number >> (2 * place) & 3]));
            for name in ["", "a", "é", "aa", "a\u{1}a", "a\u{2}a"] {
                let listed = properties(&text).filter(|(found, _)| *found == name).last();
                assert_eq!(property(&text, name), listed.map(|(_, value)| value), "{name:?} in {text:?}");
            }
        }
    }

    #[test]
    fn properties_read_as_java_reads_them() {
        let text = "TAGS\u{1}A\u{2}KEYS\u{1}k1 k2\u{2}\u{1}x\u{2}E\u{1}\u{2}none\u{2}TAGS\u{1}B\u{1}C";
        let all: Vec<_> = properties(text).collect();
        assert_eq!(all, [("TAGS", "A"), ("KEYS", "k1 k2"), ("TAGS", "B\u{1}C")]);
        assert_eq!(property(text, "TAGS"), Some("B\u{1}C"));
        assert_eq!(property(text, "E"), None);
        assert_eq!(property("", "TAGS"), None);
    }

    /// A numeric property with other characters in it must be reported as invalid, not parsed in part.
    #[test]
    fn number_properties_are_whole_or_refused() {
        let delay = |value: &str| {
            number_property(&format!("DELAY\u{1}{value}\u{2}"), prop::DELAY).map(|n| n.map_err(str::to_owned))
        };
        assert_eq!(delay("4"), Some(Ok(4)));
        assert_eq!(delay("-1"), Some(Ok(-1)));
        assert_eq!(delay("99999999999"), Some(Ok(99_999_999_999)));
        assert_eq!(delay(""), None);
        for wrong in ["4x", "4Pinpoint", " 4", "1e3", "9223372036854775808", "4\u{1}5"] {
            assert_eq!(delay(wrong), Some(Err(wrong.to_owned())));
        }
        // 0x02 always ends a value, but only the first 0x01 of a property ends its name.
        let text = "DELAY\u{1}4\u{2}x\u{2}A\u{1}B\u{1}C\u{2}";
        assert_eq!(number_property(text, prop::DELAY), Some(Ok(4)));
        assert_eq!(property(text, "A"), Some("B\u{1}C"));
    }

    /// A property that the broker appends must not merge with a client's last value that lacks its separator.
    #[test]
    fn adding_and_removing_a_property_keeps_the_others() {
        for text in ["A\u{1}1\u{2}TAGS\u{1}t", "A\u{1}1\u{2}TAGS\u{1}t\u{2}"] {
            let mut more = text.to_owned();
            push_property(&mut more, "MSG_REGION", "r");
            assert_eq!(more, "A\u{1}1\u{2}TAGS\u{1}t\u{2}MSG_REGION\u{1}r\u{2}");
            assert_eq!(without(&more, &["A", "MSG_REGION"]), "TAGS\u{1}t\u{2}");
        }
        let mut fresh = String::new();
        push_property(&mut fresh, "a", "b");
        assert_eq!(fresh, "a\u{1}b\u{2}");
    }

    /// The expected values are those of Java's `String.hashCode`.
    #[test]
    fn hashes_match_java() {
        for (text, hash) in [("TagA", 2598919), ("a", 97), ("order-cancelled", 441731474), ("中文", 646394), ("", 0)]
        {
            assert_eq!(tags_code(Some(text)), hash, "{text}");
        }
        assert_eq!(java_hash("polygenelubricants", 0), i32::MIN);
        assert_eq!(tags_code(Some("polygenelubricants")), i32::MIN as i64);
        assert_eq!(tags_code(None), 0);
        assert_eq!(java_hash("中文", java_hash("order-", 0)), java_hash("order-中文", 0));
        assert_eq!(java_hash("\u{1F600}", 0), 0xD83D * 31 + 0xDE00);
    }

    /// An offset message id is the store host and the physical offset in hexadecimal.
    #[test]
    fn offset_ids_round_trip() {
        for (host, phy, id) in [
            ("10.0.0.1:10911", 1024, "0A00000100002A9F0000000000000400"),
            ("10.0.0.9:10911", 1000, "0A00000900002A9F00000000000003E8"),
            ("[2001:db8::1]:80", u64::MAX, "20010DB800000000000000000000000100000050FFFFFFFFFFFFFFFF"),
            ("[fe80::1234:5678:9abc:def0]:65535", 0, "FE80000000000000123456789ABCDEF00000FFFF0000000000000000"),
            ("10.171.205.239:10911", 0x0123_4567_89AB_CDEF, "0AABCDEF00002A9F0123456789ABCDEF"),
            ("[::ffff:1.2.3.4]:0", 0xFEDC_BA98_7654_3210, "0102030400000000FEDCBA9876543210"),
        ] {
            let host: SocketAddr = host.parse().unwrap();
            let mut text = String::new();
            write_offset_id(&mut text, host, phy);
            assert_eq!(text, id);
            let mut frame = Vec::new();
            push_offset_id(&mut frame, host, phy);
            assert_eq!(frame, id.as_bytes());
            let host = SocketAddr::new(host.ip().to_canonical(), host.port());
            assert_eq!(parse_offset_id(id), Some((host, phy)));
            assert_eq!(parse_offset_id(&id.to_lowercase()), Some((host, phy)));
        }
        for bad in ["", "0A", "0A00000100012A9F0000000000000400", "0A00000100002A9F000000000000040G", &"é".repeat(16)]
        {
            assert_eq!(parse_offset_id(bad), None, "{bad}");
        }
    }

    #[test]
    fn uniq_keys_have_the_client_format() {
        let mut keys = UniqKeys::new("10.0.0.1".parse().unwrap(), 0x1_0002, 3);
        // 14 November 2023 22:13:20 UTC is 13 d 22:13:20 into its month.
        let into_month = (13 * 86_400 + 22 * 3600 + 13 * 60 + 20) * 1000u32;
        assert_eq!(keys.next(1_700_000_000_000), format!("0A000001000200000003{into_month:08X}0000"));
        assert_eq!(keys.next(1_700_000_000_001), format!("0A000001000200000003{:08X}0001", into_month + 1));
        assert_eq!(UniqKeys::new("::1".parse().unwrap(), 1, 1).next(0).len(), 56);
    }

    #[test]
    fn months_begin_where_the_calendar_says() {
        const DAY: i64 = 86_400_000;
        // Days since 1970 of: 1 Feb 2024 and 1 Mar 2024 (leap), 1 Feb and 1 Mar 2023, 1 Dec 2023 and 1 Jan 2024, 1 Feb
        // and 1 Mar 2100.
        for (first, next) in
            [(19754, 19783), (19389, 19417), (19692, 19723), (47513, 47541), (0, 31), (-31, 0), (10988, 11017)]
        {
            for now in [first * DAY, first * DAY + 12_345, next * DAY - 1] {
                assert_eq!(month_of(now), (first * DAY, next * DAY));
            }
        }
    }

    fn batch(items: &[BatchItem<'_>]) -> Vec<u8> {
        let mut out = Vec::new();
        for item in items {
            push_batch_item(&mut out, item);
        }
        out
    }

    /// The properties of batch items must be returned unchanged, with or without the trailing 0x02.
    #[test]
    fn batch_items_round_trip() {
        let items = [
            BatchItem { flag: 1, body: b"one", properties: "TAGS\u{1}A\u{2}" },
            BatchItem { flag: -1, body: b"", properties: "" },
            BatchItem { flag: 0, body: &[0; 300], properties: "KEYS\u{1}k\u{2}TAGS\u{1}A" },
        ];
        let found: Result<Vec<_>, _> = batch_items(&batch(&items)).map(|i| i.map(|i| (i.flag, i.body.len()))).collect();
        assert_eq!(found.unwrap(), [(1, 3), (-1, 0), (0, 300)]);
        let body = batch(&items);
        let all: Vec<_> = batch_items(&body).map(Result::unwrap).collect();
        assert_eq!(all, items);
        assert_eq!(property(all[2].properties, prop::TAGS), Some("A"));
        assert_eq!(batch_items(b"").count(), 0);
    }

    #[test]
    fn a_broken_item_is_named_and_ends_the_batch() {
        let good = BatchItem { flag: 0, body: b"body", properties: "a\u{1}b\u{2}" };
        let whole = batch(&[good, good, good]);
        let size = whole.len() / 3;
        let broken = |at: usize, bytes: &[u8]| {
            let mut body = whole.clone();
            body[size + at..size + at + bytes.len()].copy_from_slice(bytes);
            let mut items = batch_items(&body);
            assert!(items.next().unwrap().is_ok());
            let BatchError::Item { item, at, what } = items.next().unwrap().unwrap_err();
            assert_eq!((item, at), (1, size));
            assert!(items.next().is_none());
            what
        };
        assert_eq!(broken(0, &[255; 4]), "negative size");
        assert_eq!(broken(0, &[127, 0, 0, 0]), "size reaches beyond the batch");
        assert_eq!(broken(0, &[0, 0, 0, 0]), "size is smaller than an item");
        assert_eq!(broken(0, &(size as u32 - 1).to_be_bytes()), "size is not the sum of its parts");
        assert_eq!(broken(0, &(size as u32 + 1).to_be_bytes()), "size is not the sum of its parts");
        assert_eq!(broken(16, &[255; 4]), "negative body length");
        assert_eq!(broken(16, &[127, 255, 255, 255]), "body reaches beyond the item");
        assert_eq!(broken(16, &[0, 0, 0, 10]), "item ends before the properties length");
        assert_eq!(broken(24, &[255, 255]), "negative properties length");
        assert_eq!(broken(26, &[255]), "properties are not UTF-8");
        for cut in 1..size {
            assert!(batch_items(&whole[..cut]).next().unwrap().is_err(), "cut at {cut}");
        }
    }
}
