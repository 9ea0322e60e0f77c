//! The records of the revive topic: checkpoints, and acknowledgements of the messages they list. The format is
//! Apache's, checked against 5.5.0. See [`Route`] for how they get there.
use uringmq_proto::body::pop::{AckBody, CheckPoint};
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::Record;
use uringmq_proto::{fastjson, names};

pub const CHECK_POINT_TAG: &str = "ck";
pub const ACK_TAG: &str = "ack";
const BATCH_ACK_TAG: &str = "bAck";
/// The tag of a UringMQ-specific record that preserves an in-flight message from an expiring segment. The body is the
/// message's whole record. The Apache broker ignores this tag.
pub const CARRIED_TAG: &str = "carried";
/// A UringMQ-specific property that holds a popped message's lease as JSON, so that startup can restore the lease. Set
/// on copies of in-flight messages from expiring segments, and on checkpoints that change the invisible time.
pub(super) const LEASE_PROPERTY: &str = "POP_LEASE";
/// The UringMQ-specific property that holds [`Terms::popped_ms`].
const POPPED_PROPERTY: &str = "POP_STEADY_MS";
/// The UringMQ-specific property that holds [`Terms::spares`].
const SPARES_PROPERTY: &str = "POP_SPARES";
/// The timer service delivers a checkpoint to the revive topic this long before its messages become visible again.
const LEAD_MS: i64 = 1000;
/// The value of the `ao` (ack offset) field in a batch acknowledgement.
const BATCH_ACK_OFFSET: i64 = -1;

/// The longest invisible time for which a checkpoint is written straight to the revive topic instead of waiting as a
/// timer message. A checkpoint that stays there for long has two costs: a restart rereads the revive queue from the
/// first unacknowledged checkpoint, and an Apache broker on this store would revive nothing behind it until it is due.
pub(super) const DIRECT_MS_MAX: i64 = 120_000;

/// How a POP checkpoint or acknowledgement reaches the revive topic. An acknowledgement may bypass the timer service
/// only if its checkpoint did, because one that arrives long before its checkpoint is discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Written to the revive topic immediately. The record's delivery time is the current time, because the Apache
    /// broker's revive service uses delivery times as its clock.
    Direct,
    /// Sent as a timer message. A checkpoint is due one second before its messages become visible again, and an
    /// acknowledgement when they become visible.
    Timers,
}

impl Route {
    pub fn of(record: &Record<'_>) -> Self {
        if message::property(record.properties, prop::TIMER_OUT_MS).is_some() { Route::Timers } else { Route::Direct }
    }

    /// The delay of a record that must be in the revive topic by the steady time `due_ms`. It is negative if that time
    /// has passed.
    pub fn delay_ms(self, due_ms: i64, now_ms: i64) -> i64 {
        let left_ms = due_ms.saturating_sub(now_ms);
        match self {
            Route::Direct => left_ms.min(0),
            Route::Timers => left_ms,
        }
    }

    /// The delay of a checkpoint whose messages become visible again at the steady time `visible_ms`.
    pub fn check_point_delay_ms(self, visible_ms: i64, now_ms: i64) -> i64 {
        self.delay_ms(visible_ms.saturating_sub(LEAD_MS), now_ms)
    }
}

/// The facts about a checkpoint for which Apache's format has no field. They are properties of its record.
#[derive(Clone, Copy)]
pub struct Terms {
    /// The steady time of the pop.
    pub popped_ms: i64,
    /// Whether the consumer died, and so may not have tried the messages. Their revival then does not count as an
    /// attempt, but only once for each message (`retried.rs`).
    pub spares: bool,
}

impl Terms {
    /// `estimate` gives the steady time of a pop whose record does not state it, as with Apache's broker.
    pub fn read(record: &Record<'_>, estimate: impl FnOnce() -> i64) -> Self {
        let property = |name| message::property(record.properties, name);
        let popped_ms = recorded_pop_ms(record).unwrap_or_else(estimate);
        Terms { popped_ms, spares: property(SPARES_PROPERTY).is_some() }
    }

    pub fn write(self, properties: &mut String) {
        message::push_property(properties, POPPED_PROPERTY, &self.popped_ms.to_string());
        if self.spares {
            message::push_property(properties, SPARES_PROPERTY, "true");
        }
    }
}

/// The steady time of the pop that a checkpoint's record holds. Those of Apache's broker hold none.
pub fn recorded_pop_ms(record: &Record<'_>) -> Option<i64> {
    message::property(record.properties, POPPED_PROPERTY)?.parse().ok()
}

/// A decoded record of the revive topic.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    CheckPoint(CheckPoint),
    Ack(AckBody),
}

impl Entry {
    /// Decodes a record. Returns `None` unless it is a valid checkpoint or acknowledgement.
    pub fn read(properties: &str, body: &[u8]) -> Option<Self> {
        match message::property(properties, prop::TAGS)? {
            CHECK_POINT_TAG => fastjson::from_slice(body).ok().map(Entry::CheckPoint),
            ACK_TAG | BATCH_ACK_TAG => fastjson::from_slice(body).ok().map(Entry::Ack),
            _ => None,
        }
    }
}

pub fn offsets_of(ack: &AckBody) -> &[i64] {
    if ack.offsets.is_empty() { std::slice::from_ref(&ack.offset) } else { &ack.offsets }
}

/// Whether `tags_code` is the hash of one of the tags used in the revive topic.
pub fn is_own_tag(tags_code: i64) -> bool {
    [CHECK_POINT_TAG, ACK_TAG, BATCH_ACK_TAG, CARRIED_TAG].iter().any(|tag| message::tags_code(Some(tag)) == tags_code)
}

/// Whether the entry's record has [`CARRIED_TAG`].
pub fn is_carried(entry: &QueueEntry) -> bool {
    entry.tags_code == message::tags_code(Some(CARRIED_TAG))
}

/// The id of the revive queue that a record is destined for. Returns `None` for a user's timer message. Also returns
/// `None` for a copy made by the timer service or by retention, so that a scan sees each POP record only once.
pub fn queue_of_original(record: &Record<'_>) -> Option<i32> {
    let property = |name| message::property(record.properties, name);
    // Retention's copy of a timer names its source by a negative number.
    let is_copy = property(prop::TIMER_ROLL_TIMES).is_some() || record.prepared_transaction_offset < 0;
    if is_copy {
        return None;
    }
    if record.topic.starts_with(names::REVIVE_LOG_PREFIX) {
        return match Route::of(record) {
            Route::Direct => Some(record.queue_id),
            Route::Timers => None, // its original is in the timer topic
        };
    }
    if !property(prop::REAL_TOPIC)?.starts_with(names::REVIVE_LOG_PREFIX) {
        return None;
    }
    property(prop::REAL_QID)?.parse().ok()
}

/// The fields by which acknowledgements are matched to their checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    pub topic: String,
    pub queue_id: i32,
    pub start_offset: i64,
    pub group: String,
    pub pop_ms: i64,
    pub broker_name: String,
}

impl Key {
    pub fn of_check_point(c: &CheckPoint) -> Self {
        Key {
            topic: c.topic.clone(),
            queue_id: c.queue_id,
            start_offset: c.start_offset,
            group: c.group.clone(),
            pop_ms: c.pop_ms,
            broker_name: c.broker_name.clone(),
        }
    }

    pub(super) fn of_ack(a: &AckBody) -> Self {
        Key {
            topic: a.topic.clone(),
            queue_id: a.queue_id,
            start_offset: a.start_offset,
            group: a.group.clone(),
            pop_ms: a.pop_ms,
            broker_name: a.broker_name.clone(),
        }
    }

    /// The `UNIQ_KEY` property of the checkpoint.
    pub fn check_point_id(&self) -> String {
        self.id(self.start_offset, CHECK_POINT_TAG)
    }

    /// The `UNIQ_KEY` property of a record about the message at `offset`.
    pub fn id(&self, offset: i64, tag: &str) -> String {
        let Key { topic, queue_id, group, pop_ms, broker_name, .. } = self;
        format!("{topic}@{queue_id}@{offset}@{group}@{pop_ms}@{broker_name}@{tag}")
    }

    /// Builds the body and tag of the record that acknowledges these offsets of the checkpoint.
    pub fn ack(&self, offsets: &[i64]) -> (AckBody, &'static str) {
        let one = |offset, offsets| AckBody {
            offset,
            offsets,
            broker_name: self.broker_name.clone(),
            group: self.group.clone(),
            pop_ms: self.pop_ms,
            queue_id: self.queue_id,
            start_offset: self.start_offset,
            topic: self.topic.clone(),
        };
        match offsets {
            [offset] => (one(*offset, Vec::new()), ACK_TAG),
            several => (one(BATCH_ACK_OFFSET, several.to_vec()), BATCH_ACK_TAG),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pop::parsed;
    use crate::testing;

    fn key() -> Key {
        Key { topic: "T".into(), queue_id: 1, start_offset: 5, group: "g".into(), pop_ms: 7, broker_name: "b".into() }
    }

    #[test]
    fn acknowledgements_have_apaches_tags_and_unique_keys() {
        let (one, tag) = key().ack(&[6]);
        assert_eq!((one.offset, tag, key().id(one.offset, ACK_TAG)), (6, "ack", "T@1@6@g@7@b@ack".to_owned()));
        let (several, tag) = key().ack(&[6, 8]);
        assert_eq!((several.offset, several.offsets.as_slice(), tag), (-1, [6, 8].as_slice(), "bAck"));
        assert_eq!(key().id(several.offset, ACK_TAG), "T@1@-1@g@7@b@ack");
        assert_eq!((Key::of_ack(&one), Key::of_ack(&several)), (key(), key()));
    }

    #[test]
    fn records_are_decoded_according_to_their_tag() {
        let properties = |tag: &str| format!("TAGS\u{1}{tag}\u{2}");
        let ack = fastjson::to_vec(&key().ack(&[6, 8]).0);
        assert_eq!(Entry::read(&properties("bAck"), &ack), Some(Entry::Ack(key().ack(&[6, 8]).0)));
        assert!(matches!(Entry::read(&properties("ck"), b"{\"t\":\"T\"}"), Some(Entry::CheckPoint(_))));
        for (tag, body) in [("ck", "x"), ("ack", ""), ("other", "{}")] {
            assert_eq!(Entry::read(&properties(tag), body.as_bytes()), None, "{tag}");
        }
        assert_eq!(Entry::read("", b"{}"), None);
    }

    #[test]
    fn only_a_timer_waits_for_its_due_time() {
        let now_ms = 10_000;
        // The route, the end of the invisible time, and the delays of a checkpoint and of an acknowledgement.
        for (route, visible_ms, delays) in [
            (Route::Timers, 15_000, (4000, 5000)),
            (Route::Timers, 10_400, (-600, 400)),
            (Route::Direct, 15_000, (0, 0)),
            (Route::Direct, 9000, (-2000, -1000)),
        ] {
            assert_eq!((route.check_point_delay_ms(visible_ms, now_ms), route.delay_ms(visible_ms, now_ms)), delays);
        }
    }

    #[test]
    fn terms_are_estimated_only_if_the_record_lacks_them() {
        let read = |properties: &str| {
            let bytes = testing::record("T", properties);
            let terms = Terms::read(&parsed(&bytes), || 99);
            (terms.popped_ms, terms.spares)
        };
        for spares in [false, true] {
            let mut properties = String::new();
            Terms { popped_ms: 7, spares }.write(&mut properties);
            assert_eq!(read(&properties), (7, spares));
        }
        assert_eq!(read(""), (99, false));
    }

    #[test]
    fn a_scan_sees_each_record_once() {
        let revive = names::revive_topic("c");
        let timers = names::WHEEL_TIMER_TOPIC;
        let waiting = [(prop::REAL_TOPIC, revive.as_str()), (prop::REAL_QID, "3")];
        for (case, topic, properties, queue) in [
            ("direct", revive.as_str(), vec![], Some(0)),
            ("waiting as a timer", timers, waiting.to_vec(), Some(3)),
            ("delivered timer", revive.as_str(), vec![(prop::TIMER_OUT_MS, "1")], None),
            ("rolled timer", timers, vec![waiting[0], waiting[1], (prop::TIMER_ROLL_TIMES, "1")], None),
            ("a user's timer", timers, vec![(prop::REAL_TOPIC, "T"), waiting[1]], None),
        ] {
            let mut text = String::new();
            for (name, value) in properties {
                message::push_property(&mut text, name, value);
            }
            let bytes = testing::record(topic, &text);
            let record = parsed(&bytes);
            assert_eq!(queue_of_original(&record), queue, "{case}");
            assert_eq!(queue_of_original(&Record { prepared_transaction_offset: -5, ..record }), None, "{case}");
        }
    }
}
