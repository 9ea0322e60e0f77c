//! How a retry differs from the message that was popped: its count of attempts and its properties.
//!
//! A revival normally counts as a failed attempt. It does not if the checkpoint is `suspended`, because no application
//! has tried the message. If the consumer died, the message is *spared* the attempt, but only once, so that one that
//! crashes its consumers still becomes a dead letter. `POP_SPARED` on the retry records that.
use super::Open;
use crate::delivery::append::Edits;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;

/// Longer properties may leave no room for `POP_SPARED`, so that their message would be spared forever.
const MARKED_PROPERTIES_BYTES_MAX: usize = 31_000;

/// Whether this revival is the one that spares the message an attempt.
fn is_spared(record: &Record<'_>, open: &Open) -> bool {
    let can_be_marked = record.properties.len() <= MARKED_PROPERTIES_BYTES_MAX;
    open.terms.spares
        && can_be_marked
        && message::property(record.properties, prop::POP_SPARED) != Some(&open.check_point.group)
}

pub(super) fn retry_count(record: &Record<'_>, open: &Open) -> i32 {
    let is_attempt = !open.check_point.suspended && !is_spared(record, open);
    record.reconsume_times.saturating_add(is_attempt.into())
}

/// A retry has the properties of its message, plus the consumer group and the time of the first pop.
pub(super) fn retry_edits(record: &Record<'_>, open: &Open) -> Edits {
    let c = &open.check_point;
    let was_tried = record.reconsume_times > 0;
    let first = if was_tried { message::property(record.properties, prop::FIRST_POP_TIME) } else { None };
    let mut edits = Edits::removing(&[prop::POP_CK]);
    edits.set(prop::FIRST_POP_TIME, first.unwrap_or(&c.pop_ms.to_string()));
    edits.set(prop::ORIGIN_GROUP, &c.group);
    edits.keep_if_they_fit(&[prop::ORIGIN_GROUP, prop::FIRST_POP_TIME]);
    if is_spared(record, open) {
        edits.set(prop::POP_SPARED, &c.group);
    }
    edits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::pop::log::{Key, Terms};
    use uringmq_broker_rules::testing;
    use uringmq_proto::body::pop::CheckPoint;
    use uringmq_proto::record::{self, Found};

    #[test]
    fn a_retry_carries_its_group_and_first_pop_time() {
        let c = CheckPoint { group: "g".into(), pop_ms: 100, ..CheckPoint::default() };
        let terms = Terms { popped_ms: 100, spares: false };
        let open = Open { key: Key::of_check_point(&c), check_point: c, terms, left: Vec::new() };
        let text = |times, properties: &str| {
            let bytes = testing::record("T", properties);
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
            retry_edits(&Record { reconsume_times: times, ..record }, &open).apply(properties)
        };
        let once = text(0, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}7\u{2}");
        assert_eq!(once, "TAGS\u{1}a\u{2}1ST_POP_TIME\u{1}100\u{2}ORIGIN_GROUP\u{1}g\u{2}");
        let again = text(1, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}POP_CK\u{1}x\u{2}");
        assert_eq!(again, "1ST_POP_TIME\u{1}7\u{2}ORIGIN_GROUP\u{1}g\u{2}");
    }
}
