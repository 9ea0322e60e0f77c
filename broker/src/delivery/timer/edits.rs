//! The changes to a timer's properties when it is stored again: in the timer topic, or at last in its real topic.
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::timer::carried::{LEVEL, ORDER};
use uringmq_broker_rules::timer::skew::{Now, slot_of};
use uringmq_broker_rules::timer::times::{Times, times_of};
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::Record;

/// Like [`Now::push_skew`], for a copy.
pub(crate) fn set_skew(edits: &mut Edits, now: Now) {
    if now.skew_ms == 0 {
        edits.remove(&[prop::TIMER_SKEW_MS]);
    } else {
        edits.set(prop::TIMER_SKEW_MS, &now.skew_ms.to_string());
    }
}

/// Gives a copy these times: the same date, or for a duration the same steady slot, where its recall finds it.
///
/// A record's properties have a size limit, which the producer may have used up. If the exact time does not fit
/// within that limit, it is left out, and the copy is due at the end of its slot.
pub(super) fn write_times(edits: &mut Edits, times: &Times, now: Now, precision_ms: i64) {
    if let Some(wall) = times.restated(now, precision_ms) {
        edits.set(prop::TIMER_OUT_MS, &wall.out_ms.to_string());
        edits.set_if_it_fits(prop::TIMER_DELIVER_MS, &wall.due_ms.to_string());
    }
    set_skew(edits, now);
}

/// The edits for a timer that is stored in the timer topic again.
pub(super) fn rolled_edits(record: &Record<'_>, now: Now, precision_ms: i64) -> Edits {
    let property = |name| message::property(record.properties, name);
    let rolls: u64 = property(prop::TIMER_ROLL_TIMES).and_then(|text| text.parse().ok()).unwrap_or(0);
    // The copy loses only the properties that every copy loses, such as the old record's checksum.
    let mut edits = Edits::removing(&[]);
    // Both callers have already read this record's times, and skip a record that has none. So this does not fail.
    if let Ok(times) = times_of(record, precision_ms) {
        write_times(&mut edits, &times, now, precision_ms);
    }
    edits.set_if_it_fits(prop::TIMER_ROLL_TIMES, &rolls.saturating_add(1).to_string());
    edits.keep_if_they_fit(&[ORDER]);
    edits
}

/// Moves a timer to the slot of the steady time `until_ms`. The time that its producer requested stays as it is.
pub(super) fn held_edits(until_ms: i64, now: Now, precision_ms: i64) -> Edits {
    let mut edits = Edits::removing(&[]);
    edits.set(prop::TIMER_OUT_MS, &now.wall_slot(slot_of(until_ms, precision_ms), precision_ms).to_string());
    set_skew(&mut edits, now);
    edits
}

/// A delivered timer message has its original properties, plus its enqueue and dequeue times.
pub(super) fn delivered_edits(properties: &str, enqueued_ms: i64, now_ms: i64) -> Edits {
    let mut edits = Edits::removing(&[ORDER, prop::TIMER_SKEW_MS]);
    if let Some(level) = message::property(properties, LEVEL) {
        // Retention turned this delay-level message into a timer. Restore the properties of a delay-level message.
        edits.remove(&[LEVEL, prop::TIMER_DELIVER_MS, prop::TIMER_OUT_MS, prop::TIMER_ROLL_TIMES]);
        edits.set(prop::DELAY, level);
    } else {
        edits.set_if_it_fits(prop::TIMER_ENQUEUE_MS, &enqueued_ms.to_string());
        edits.set_if_it_fits(prop::TIMER_DEQUEUE_MS, &now_ms.to_string());
    }
    edits
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing;
    use uringmq_broker_rules::timer::request::TimerProperties;
    use uringmq_proto::names;
    use uringmq_proto::record::{self, Found};

    #[test]
    fn a_delivered_message_keeps_its_properties_and_gains_timestamps() {
        let before = "TAGS\u{1}a\u{2}TIMER_DELAY_SEC\u{1}5\u{2}TIMER_ENQUEUE_MS\u{1}7\u{2}REAL_TOPIC\u{1}T\u{2}";
        let after = "TAGS\u{1}a\u{2}TIMER_DELAY_SEC\u{1}5\u{2}REAL_TOPIC\u{1}T\u{2}TIMER_ENQUEUE_MS\u{1}1000\u{2}\
                     TIMER_DEQUEUE_MS\u{1}6001\u{2}";
        assert_eq!(delivered_edits(before, 1000, 6001).apply(before), after);
    }

    #[test]
    fn a_rolled_message_carries_its_exact_due_time() {
        let rolled = |properties: &str| {
            let mut bytes = testing::record(names::WHEEL_TIMER_TOPIC, properties);
            record::patch(&mut bytes, 0, 0, 4250);
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
            rolled_edits(&record, Now { wall_ms: 0, skew_ms: 0 }, 1000).apply(properties)
        };
        let before = "TIMER_DELAY_SEC\u{1}5\u{2}TIMER_OUT_MS\u{1}9000\u{2}";
        let once = rolled(before);
        assert_eq!(once, format!("{before}TIMER_DELIVER_MS\u{1}9250\u{2}TIMER_ROLL_TIMES\u{1}1\u{2}"));
        let twice = rolled(&once);
        assert!(twice.contains("TIMER_DELIVER_MS\u{1}9250\u{2}TIMER_ROLL_TIMES\u{1}2\u{2}"), "{twice}");
        assert_eq!(TimerProperties::of(&twice).due_ms(9000, 8000, true, 1000), 9250);
    }

    /// The start of a slot for each of the precisions below.
    const AT: i64 = 1_800_000_003_000;

    fn read(properties: &str, precision_ms: i64) -> Times {
        let bytes = testing::record(names::WHEEL_TIMER_TOPIC, properties);
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
        times_of(&record, precision_ms).unwrap()
    }

    #[test]
    fn copies_keep_a_duration_and_follow_a_date_through_any_steps() {
        for precision_ms in [100, 1000, 3000] {
            let mut date = format!("TIMER_OUT_MS\u{1}{AT}\u{2}TIMER_DELIVER_MS\u{1}{}\u{2}", AT + 70);
            let mut duration = format!("{date}TIMER_DELAY_SEC\u{1}5\u{2}TIMER_ROLL_TIMES\u{1}1\u{2}");
            for skew_ms in [499, -501, 5000, -3_600_321, 31_536_000_777, -1, 0] {
                let [of_duration, of_date] = [&mut duration, &mut date].map(|text| {
                    let mut edits = Edits::removing(&[]);
                    write_times(&mut edits, &read(text, precision_ms), Now { wall_ms: 0, skew_ms }, precision_ms);
                    *text = edits.apply(text);
                    read(text, precision_ms)
                });
                assert_eq!((of_duration.out_ms, of_duration.due_ms), (AT, AT + 70), "{duration}");
                // A date is never early on the wall clock. It is latest with the skew 499, which rounds to 0: the slot
                // stays at `AT`, so the timer is due at the steady time `AT + 1`, or the wall time `AT + 500`.
                assert!((AT + 70..=AT + 500).contains(&(of_date.due_ms + skew_ms)), "{date}");
            }
        }
    }
}
