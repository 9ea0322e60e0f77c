//! Decides where the copy of a waiting message goes, and how much room it has there.
use crate::metadata::snapshot::Topic;
use std::sync::Arc;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{BLANK_BYTES_MIN, PROPERTIES_BYTES_MAX, RECORD_BYTES_MIN, Record};

/// How much longer a record's born host or store host is with an IPv6 address than with an IPv4 address.
const IPV6_EXTRA_BYTES: usize = 12;
/// A due message waits again for as long as its topic has been deleted, within these limits. So it follows an early
/// undelete soon, and is copied at most 33 times in a day.
const WAIT_MS_MIN: i64 = 10_000;
const WAIT_MS_MAX: i64 = 3_600_000;

/// Returns the real topic and queue of a message that waits in the system topic `waits_in`, or the reason why it can
/// never be delivered. The properties can stay unchanged: a leftover `DELAY` does not delay the message again, because
/// only send requests are checked for it.
pub fn destination(
    record: &Record<'_>,
    waits_in: &str,
    topic: impl FnOnce(&str) -> Option<Arc<Topic>>,
) -> Result<(Arc<Topic>, u32), &'static str> {
    let name = real_topic(record, waits_in)?;
    let queue = real_queue(record).ok_or("REAL_QID is not a valid queue id")?;
    let topic = topic(name).ok_or("REAL_TOPIC does not exist")?;
    let queue = readable_queue(queue, topic.config.read_queue_nums, topic.config.write_queue_nums);
    Ok((topic, queue))
}

/// Returns the `REAL_TOPIC` of a message that waits in the system topic `waits_in`, or the reason why it can never be
/// delivered.
pub fn real_topic<'r>(record: &Record<'r>, waits_in: &str) -> Result<&'r str, &'static str> {
    if record.topic != waits_in {
        return Err("record belongs to a different topic");
    }
    let name = message::property(record.properties, prop::REAL_TOPIC).ok_or("REAL_TOPIC is missing")?;
    if names::is_send_forbidden(name) { Err("REAL_TOPIC does not accept messages") } else { Ok(name) }
}

fn real_queue(record: &Record<'_>) -> Option<u32> {
    let queue: u32 = message::property(record.properties, prop::REAL_QID)?.parse().ok()?;
    (queue <= i32::MAX as u32).then_some(queue)
}

/// Returns `queue` if the topic still has it, and otherwise maps it to a readable queue. The topic may have shrunk
/// while the message waited.
fn readable_queue(queue: u32, read_queues: i32, write_queues: i32) -> u32 {
    let queues = read_queues.max(write_queues).max(1) as u32;
    if queue < queues { queue } else { queue % read_queues.max(1) as u32 }
}

/// The most bytes of properties with which a copy fits into a record, and the record into a segment. `maxMessageSize`
/// applies only to sends.
pub fn properties_room(copy: &Record<'_>, segment_bytes: usize) -> usize {
    let ipv6_hosts = [copy.born_host, copy.store_host].iter().filter(|host| host.is_ipv6()).count();
    // A long name has a second byte for its length.
    let topic_bytes = copy.topic.len() + usize::from(copy.topic.len() > names::PLAIN_TOPIC_BYTES_MAX);
    let record_bytes = RECORD_BYTES_MIN + IPV6_EXTRA_BYTES * ipv6_hosts + topic_bytes + copy.body.len();
    // Every segment ends with a blank record.
    let others = record_bytes + BLANK_BYTES_MIN;
    segment_bytes.saturating_sub(others).min(PROPERTIES_BYTES_MAX)
}

/// The steady time until which a due message waits again, while the deletion of its topic can still be undone.
pub fn next_due_while_held(deleted_ms: i64, now_ms: i64) -> i64 {
    now_ms + now_ms.saturating_sub(deleted_ms).clamp(WAIT_MS_MIN, WAIT_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use uringmq_proto::record::{self, Found, NewRecord};

    fn parsed(bytes: &[u8]) -> Record<'_> {
        let Ok(Found::Record(record)) = record::parse(bytes, false) else { panic!("a record") };
        record
    }

    #[test]
    fn a_message_without_a_valid_destination_is_refused_with_the_reason() {
        for (topic, properties, why) in [
            ("other", "REAL_TOPIC=T,REAL_QID=0", "record belongs to a different topic"),
            ("waits", "REAL_QID=0", "REAL_TOPIC is missing"),
            ("waits", "REAL_TOPIC=SCHEDULE_TOPIC_XXXX,REAL_QID=0", "REAL_TOPIC does not accept messages"),
            ("waits", "REAL_TOPIC=T", "REAL_QID is not a valid queue id"),
            ("waits", "REAL_TOPIC=T,REAL_QID=-1", "REAL_QID is not a valid queue id"),
            ("waits", "REAL_TOPIC=T,REAL_QID=2147483648", "REAL_QID is not a valid queue id"),
            ("waits", "REAL_TOPIC=T,REAL_QID=2147483647", "REAL_TOPIC does not exist"),
        ] {
            let bytes = testing::record(topic, &properties.replace('=', "\u{1}").replace(',', "\u{2}"));
            assert_eq!(destination(&parsed(&bytes), "waits", |_| None).err(), Some(why), "{properties}");
        }
    }

    #[test]
    fn a_message_for_a_removed_queue_goes_to_a_readable_one() {
        for (queue, read_queues, write_queues, want) in
            [(3, 4, 4, 3), (5, 4, 4, 1), (5, 4, 8, 5), (9, 4, 8, 1), (5, 8, 4, 5), (5, 0, 0, 0)]
        {
            assert_eq!(readable_queue(queue, read_queues, write_queues), want, "{queue} of {read_queues}");
        }
    }

    #[test]
    fn properties_get_what_the_record_and_a_blank_leave_of_a_segment() {
        let long = "t".repeat(names::PLAIN_TOPIC_BYTES_MAX + 1);
        for (topic, host) in [("T", "127.0.0.1:1"), ("T", "[::1]:1"), (&long, "127.0.0.1:1")] {
            let host = host.parse().unwrap();
            let bare = NewRecord { born_host: host, store_host: host, ..testing::new_record(topic, "", b"body") };
            let mut bytes = Vec::new();
            record::encode(&mut bytes, &bare).unwrap();
            let copy = parsed(&bytes);
            assert_eq!(properties_room(&copy, bytes.len() + BLANK_BYTES_MIN + 100), 100, "{topic} at {host}");
            assert_eq!(properties_room(&copy, bytes.len()), 0);
            assert_eq!(properties_room(&copy, 1 << 30), PROPERTIES_BYTES_MAX);
        }
    }

    #[test]
    fn a_held_message_waits_as_long_as_its_topic_has_been_deleted() {
        let now_ms = 100_000_000;
        for (deleted_for_ms, wait_ms) in [(-5, 10_000), (0, 10_000), (60_000, 60_000), (86_400_000, 3_600_000)] {
            assert_eq!(next_due_while_held(now_ms - deleted_for_ms, now_ms), now_ms + wait_ms);
        }
    }
}
