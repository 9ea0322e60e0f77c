//! How a retry differs from the message that was popped: its count of attempts and its properties.
//!
//! A revival normally counts as a failed attempt. It does not if the checkpoint is `suspended`, because no application
//! has tried the message. If the consumer died, the message is *spared* the attempt, but only once, so that one that
//! crashes its consumers still becomes a dead letter. `POP_SPARED` on the retry records that.
use crate::pop::revive::Open;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, NewRecord, Record};

/// Longer properties may leave no room for `POP_SPARED`, so that their message would be spared forever.
const MARKED_PROPERTIES_BYTES_MAX: usize = 31_000;

/// Whether this revival is the one that spares the message an attempt.
pub fn is_spared(record: &Record<'_>, open: &Open) -> bool {
    let can_be_marked = record.properties.len() <= MARKED_PROPERTIES_BYTES_MAX;
    open.terms.spares
        && can_be_marked
        && message::property(record.properties, prop::POP_SPARED) != Some(&open.check_point.group)
}

pub fn retry_count(record: &Record<'_>, open: &Open) -> i32 {
    let is_attempt = !open.check_point.suspended && !is_spared(record, open);
    record.reconsume_times.saturating_add(is_attempt.into())
}

/// The original topic if `topic` is one of the group's POP retry topics, and otherwise `topic` itself.
pub fn first_topic<'t>(topic: &'t str, group: &str) -> &'t str {
    names::retried_topic(group, topic).unwrap_or(topic)
}

/// Appends a retry to a response's `body`, under the name of its original topic and with its receipt handle.
/// Returns false, and appends nothing, if the handle does not fit into the properties.
pub fn encode_retried(record: &Record<'_>, topic: &str, handle: &str, body: &mut Vec<u8>) -> bool {
    let mut properties = message::without(record.properties, &[prop::POP_CK, prop::CRC32]);
    message::push_property(&mut properties, prop::POP_CK, handle);
    let renamed = NewRecord {
        topic,
        queue_id: record.queue_id as u32,
        flag: record.flag,
        sys_flag: record.sys_flag,
        born_timestamp_ms: record.born_timestamp_ms,
        born_host: record.born_host,
        store_host: record.store_host,
        reconsume_times: record.reconsume_times,
        prepared_transaction_offset: record.prepared_transaction_offset,
        body: record.body,
        properties: &properties,
        more_properties: "",
    };
    let at = body.len();
    if record::encode(body, &renamed).is_err() {
        return false;
    }
    let (queue_offset, phy) = (record.queue_offset as u64, record.phy_offset as u64);
    record::patch(&mut body[at..], queue_offset, phy, record.store_timestamp_ms);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pop::parsed;
    use crate::pop::record::{Key, Terms};
    use crate::testing;
    use uringmq_proto::body::pop::CheckPoint;

    #[test]
    fn a_retried_message_has_its_original_topic_and_a_receipt_handle() {
        let mut stored = testing::record("%RETRY%g_T", "TAGS\u{1}a\u{2}POP_CK\u{1}old\u{2}");
        record::patch(&mut stored, 7, 1000, 5);
        let before = parsed(&stored);
        let mut body = b"before".to_vec();
        assert!(encode_retried(&before, "T", "7 1 2 3 1 b 0 7", &mut body));
        let after = parsed(&body[6..]);
        assert_eq!((after.topic, after.queue_offset, after.phy_offset, after.store_timestamp_ms), ("T", 7, 1000, 5));
        assert_eq!(after.properties, "TAGS\u{1}a\u{2}POP_CK\u{1}7 1 2 3 1 b 0 7\u{2}");
        assert_eq!(after.body, before.body);
    }

    #[test]
    fn pop_retry_topics_resolve_to_their_original_topic() {
        for topic in ["T_1", "%RETRY%g_a_T_1", "%RETRY%g_a+T_1"] {
            assert_eq!(first_topic(topic, "g_a"), "T_1");
        }
        assert_eq!(first_topic("%RETRY%g_a", "g_a"), "%RETRY%g_a");
    }

    #[test]
    fn a_revival_counts_unless_it_is_suspended_or_the_first_to_be_spared() {
        let spared_by = |group| format!("{}\u{1}{group}\u{2}", prop::POP_SPARED);
        let long = format!("a\u{1}{}\u{2}", "x".repeat(31_000));
        for (case, suspended, spares, properties, count) in [
            ("failed", false, false, String::new(), 1),
            ("never tried", true, false, String::new(), 0),
            ("its consumer died", false, true, String::new(), 0),
            ("its second consumer died", false, true, spared_by("g"), 1),
            ("spared only in another group", false, true, spared_by("h"), 0),
            ("no room for the property", false, true, long, 1),
        ] {
            let check_point = CheckPoint { group: "g".into(), suspended, ..CheckPoint::default() };
            let key = Key::of_check_point(&check_point);
            let open = Open { check_point, key, terms: Terms { popped_ms: 0, spares }, left: Vec::new() };
            assert_eq!(retry_count(&parsed(&testing::record("T", &properties)), &open), count, "{case}");
        }
    }
}
