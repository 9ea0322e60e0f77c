//! What makes two messages the same. The connection's shard reads a send's properties into an [`Identity`], and stores
//! their hashes as the property `DEDUP_STAMP`. A [`DedupStamp`] has two parts: the [`Name`], under which the writer looks
//! for an earlier message, and the details, which must be equal too. [`is_resend`] makes the final comparison.
//!
//! Consumers receive the stamp with the message. So a send that already has one forwards a message on purpose, and is
//! not a resend ([`Identity::is_copy`]).
//!
//! Stamps are stored, so the hashes must not change between releases.
use std::net::{IpAddr, SocketAddr};
use uringmq_proto::message::{self, NAME_END, VALUE_END, prop};
use uringmq_proto::record::Record;

/// The bytes that a stamp adds to a record's properties, with the two separators.
pub(crate) const STAMP_BYTES: usize = prop::DEDUP_STAMP.len() + 2 + LETTERS;
/// The same with the `DEDUP_OF` of a message that has a key.
pub const STAMPS_BYTES_MAX: usize = STAMP_BYTES + prop::DEDUP_OF.len() + 2 + KEY_HASH_DIGITS;
const KEY_HASH_DIGITS: usize = 8;
/// How much the delays of two attempts may differ, where each names a date. Some clients round dates to seconds.
const SAME_DELAY_WITHIN_MS: u64 = 1500;
/// Replaces the stamp on a copy that the broker makes, such as a delivered timer. The table ignores such a record.
pub const OWN_COPY: &str = "broker";
/// The length of a stamp's value: two 64-bit hashes, at four bits for each letter.
const LETTERS: usize = 32;
/// Multiplying a byte by this repeats it in all eight bytes of a word.
const EACH_BYTE: u64 = 0x0101_0101_0101_0101;
const LOW_NIBBLES: u64 = 0x0f * EACH_BYTE;
/// The bit of a [`Name`] that is set for a key.
const KEY_BIT: u64 = 1;

/// The hash of a topic with either a `DEDUP_KEY`, or a sender and a message id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Name(pub u64);

impl Name {
    pub fn is_key(self) -> bool {
        self.0 & KEY_BIT != 0
    }

    /// The name under which a recall with this `TIMER_DEL_UNIQKEY` is remembered.
    pub(crate) fn of_recall(delete_key: &str) -> Self {
        Name(hash(&[b"recall", delete_key.as_bytes()]) & !KEY_BIT)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupStamp {
    pub name: Name,
    /// The hash of what else must be equal, apart from the body.
    pub details: u64,
}

impl DedupStamp {
    /// Adds something that must be equal too, or absent in both messages.
    pub fn with_detail(self, name: &str, value: Option<&str>) -> Self {
        let Some(value) = value else { return self };
        DedupStamp { details: hash(&[&self.details.to_le_bytes(), name.as_bytes(), value.as_bytes()]), ..self }
    }

    /// Appends the property. Each letter from `a` to `p` stands for four bits. The first eight letters are the low
    /// halves of the name's bytes, the next eight their high halves, and the details follow likewise.
    pub fn push(self, properties: &mut String) {
        let words = [self.name.0, self.name.0 >> 4, self.details, self.details >> 4];
        let letters = words.map(|word| ((word & LOW_NIBBLES) + u64::from(b'a') * EACH_BYTE).to_le_bytes());
        let value = std::str::from_utf8(letters.as_flattened()).expect("ASCII letters");
        message::push_property(properties, prop::DEDUP_STAMP, value);
    }

    /// Returns `None` for any other value, such as that of a copy.
    pub fn parse(value: &str) -> Option<Self> {
        Self::of_letters(value.as_bytes().try_into().ok()?)
    }

    /// Returns an encoded record's stamp if that is its last property, as it usually is. Earlier fields cannot pass for
    /// one, because the length of such short properties has a zero byte.
    pub fn at_end(record: &[u8]) -> Option<Self> {
        let (before, letters) = record.strip_suffix(&[VALUE_END as u8])?.split_last_chunk()?;
        let others = before.strip_suffix(&[NAME_END as u8])?.strip_suffix(prop::DEDUP_STAMP.as_bytes())?;
        if !others.ends_with(&[VALUE_END as u8]) {
            return None; // no other property ends there, so this may be the tail of a longer name
        }
        Self::of_letters(letters)
    }

    fn of_letters(letters: &[u8; LETTERS]) -> Option<Self> {
        let digits = letters.map(|letter| letter.wrapping_sub(b'a'));
        let [name_low, name_high, details_low, details_high] =
            std::array::from_fn(|at| u64::from_le_bytes(digits.as_chunks().0[at]));
        let has_other_letters = (name_low | name_high | details_low | details_high) & !LOW_NIBBLES != 0;
        if has_other_letters {
            return None;
        }
        Some(DedupStamp { name: Name(name_low | (name_high << 4)), details: details_low | (details_high << 4) })
    }

    pub fn find(properties: &str) -> Option<Self> {
        message::property(properties, prop::DEDUP_STAMP).and_then(DedupStamp::parse)
    }
}

/// The properties that identify a message, found in one pass.
#[derive(Default)]
pub struct Identity<'a> {
    /// The `DEDUP_STAMP` that the message already has.
    inherited: Option<&'a str>,
    /// Its `DEDUP_OF`.
    inherited_key_hash: Option<&'a str>,
    key: Option<&'a str>,
    id: Option<&'a str>,
    born_host: Option<&'a str>,
    /// The light queues, or the queue of the lite topic.
    lights: &'a str,
    tags: &'a str,
    /// Whether the message has a timer property or a delay level.
    is_timed: bool,
    message_group: Option<&'a str>,
    /// The sum of the other properties' hashes, which does not depend on their order.
    others: u64,
}

impl<'a> Identity<'a> {
    pub fn of(properties: &'a str) -> Self {
        let mut found = Identity::default();
        for (name, value) in message::properties(properties) {
            match name {
                prop::DEDUP_STAMP => found.inherited = Some(value),
                prop::DEDUP_OF => found.inherited_key_hash = Some(value),
                prop::DEDUP_KEY => found.key = Some(value).filter(|key| !key.trim().is_empty()),
                prop::UNIQ_KEY => found.id = Some(value),
                prop::BORN_HOST => found.born_host = Some(value),
                prop::INNER_MULTI_DISPATCH => found.lights = value,
                prop::SHARDING_KEY => found.message_group = Some(value),
                prop::TAGS => found.tags = value,
                // These may differ between the attempts of one send.
                prop::WAIT | prop::BORN_TIMESTAMP | prop::TRANSACTION_ID => {}
                _ if is_for_tracing(name) => {}
                _ => {
                    found.is_timed |= matches!(
                        name,
                        prop::DELAY | prop::TIMER_DELAY_SEC | prop::TIMER_DELAY_MS | prop::TIMER_DELIVER_MS
                    );
                    found.others = found.others.wrapping_add(hash(&[name.as_bytes(), value.as_bytes()]));
                }
            }
        }
        found
    }

    pub fn has_stamp(&self) -> bool {
        self.inherited.is_some() || self.inherited_key_hash.is_some()
    }

    /// Whether the message is sent again on purpose, and so must be stored. A service that copies the properties of a
    /// received message and sets its own key sends a new message.
    pub fn is_copy(&self) -> bool {
        let Some(inherited) = self.inherited else { return false };
        if self.key.is_none() {
            return true;
        }
        match (self.inherited_key_hash, DedupStamp::parse(inherited)) {
            (Some(former_key_hash), _) => former_key_hash == self.key_hash(),
            // Without that hash, the key is surely new only if the stamp was made from an id, or is the broker's.
            (None, Some(stamp)) => stamp.name.is_key(),
            (None, None) => inherited != OWN_COPY,
        }
    }

    /// Appends the `DEDUP_OF`, by which a later send of this message shows whether its key is new.
    pub fn push_key_hash(&self, properties: &mut String) {
        message::push_property(properties, prop::DEDUP_OF, &self.key_hash());
    }

    fn key_hash(&self) -> String {
        format!("{:0KEY_HASH_DIGITS$x}", hash(&[self.key.unwrap_or_default().as_bytes()]) as u32)
    }

    /// Returns `None` for a message that has neither a key nor an id. The same key in other light queues is another
    /// name. With a key, fewer details count, because the application may have built its message again.
    pub fn stamp(&self, topic: &str, client: IpAddr, flag: i32) -> Option<DedupStamp> {
        let in_group = |stamp: DedupStamp| stamp.with_detail(prop::SHARDING_KEY, self.message_group);
        if let Some(key) = self.key {
            let name = Name(hash(&[topic, self.lights, key].map(str::as_bytes)) | KEY_BIT);
            let stamp = DedupStamp { name, details: hash(&[self.tags.as_bytes()]) };
            return Some(in_group(stamp).with_detail(prop::DELAY, self.is_timed.then_some("")));
        }
        let name = self.name_by_id(topic, client)?;
        let details = hash(&[self.tags.as_bytes(), self.lights.as_bytes(), &flag.to_le_bytes()]);
        Some(in_group(DedupStamp { name, details: details.wrapping_add(self.others) }))
    }

    pub(crate) fn name_by_id(&self, topic: &str, client: IpAddr) -> Option<Name> {
        Some(Name(mix(hash(&[topic, self.id?].map(str::as_bytes)) ^ self.sender(client)) & !KEY_BIT))
    }

    /// Hashes the sender without its port, which changes when a client connects again.
    fn sender(&self, client: IpAddr) -> u64 {
        let of_ip = |ip: IpAddr| match ip.to_canonical() {
            IpAddr::V4(ip) => hash(&[&ip.octets()]),
            IpAddr::V6(ip) => hash(&[&ip.octets()]),
        };
        let Some(host) = self.born_host else { return of_ip(client) };
        let ip = host.parse().map(|address: SocketAddr| address.ip()).or_else(|_| host.parse());
        ip.map_or_else(|_| hash(&[b"name", host.as_bytes()]), of_ip)
    }
}

/// Tracers give each attempt a new span. These are the names of RocketMQ, W3C, Zipkin, Jaeger and SkyWalking.
fn is_for_tracing(name: &str) -> bool {
    matches!(name, prop::TRACE_CONTEXT | "traceparent" | "tracestate" | "baggage" | "b3" | "uber-trace-id" | "sw8")
        || name.starts_with("X-B3-")
        || name.starts_with("sw8-")
}

/// Whether `later` repeats `first`. The key or id, the tag, the delay and the body are compared byte for byte.
pub(super) fn is_resend(later: &Record<'_>, first: &Record<'_>) -> bool {
    let Some(stamp) = DedupStamp::find(later.properties) else { return false };
    let named_by = if stamp.name.is_key() { prop::DEDUP_KEY } else { prop::UNIQ_KEY };
    let is_equal = |name| message::property(later.properties, name) == message::property(first.properties, name);
    later.body == first.body
        && [prop::DEDUP_STAMP, named_by, prop::TAGS, prop::DELAY, prop::TIMER_DELAY_SEC, prop::TIMER_DELAY_MS]
            .into_iter()
            .all(is_equal)
        && (is_equal(prop::TIMER_DELIVER_MS) || are_dates_of_one_delay(later, first))
}

/// An application that retries with a new message may compute its date again, from the same delay.
fn are_dates_of_one_delay(one: &Record<'_>, other: &Record<'_>) -> bool {
    let delay_ms = |record: &Record<'_>| {
        let date_ms = message::number_property(record.properties, prop::TIMER_DELIVER_MS)?.ok()?;
        Some(date_ms.saturating_sub(record.born_timestamp_ms))
    };
    delay_ms(one).zip(delay_ms(other)).is_some_and(|(one, other)| one.abs_diff(other) <= SAME_DELAY_WITHIN_MS)
}

/// Scrambles a word by a folded multiplication. The constants are the fractions of pi and of the golden ratio.
fn mix(word: u64) -> u64 {
    let product = u128::from(word ^ 0x243F_6A88_85A3_08D3) * 0x9E37_79B9_7F4A_7C15;
    product as u64 ^ (product >> 64) as u64
}

/// Adds `bytes` and their length to a hash.
fn absorb(state: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let begun = mix(state ^ bytes.len() as u64);
    let state = words.iter().fold(begun, |state, word| mix(state ^ u64::from_le_bytes(*word)));
    mix(state ^ rest.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)))
}

/// The last round keeps the sums of similar properties' hashes apart.
fn hash(parts: &[&[u8]]) -> u64 {
    mix(parts.iter().fold(0, |state, part| absorb(state, part)))
}
