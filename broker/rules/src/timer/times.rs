//! Converts the wall times in a timer's properties to the steady time on which the wheel runs. Each record states the
//! skew with which it was written, so its slot depends on nothing else, and all replicas agree on it.
//!
//! The *skew* is wall time minus steady time, and changes only when the wall clock steps. A timer for a duration keeps
//! its steady times through a step, and one for a *date* keeps its wall times. `out_ms` is the start of a timer's slot,
//! as in `TIMER_OUT_MS`, and `due_ms` is the exact time of its delivery.
//!
//! A slot is `precision_ms` wide. It has the timers that are due after its start, up to and including its end. Due
//! times are converted with the exact skew. Slots are converted with the skew rounded to whole seconds, and then
//! rounded to a slot's start: down by `steady_slot`, and up by its inverse, `wall_slot`.
//!
//! A *copy* is a timer that is stored in the timer topic again, because it rolls or is carried. Carrying adds two
//! properties. `LEVEL` has the delay level of a delayed message that became a timer. `ORDER` has the log offset of the
//! first record, which orders the timers of one millisecond.
use super::carried::{LEVEL, ORDER};
use super::put::{Now, TimerProperties, steady_slot};
use crate::delivery::append::Edits;
use uringmq_broker_rules::config::TIMER_PRECISION_MAX_MS;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::Record;

/// A timer's times. Those here are steady times; only `date` has wall times.
#[derive(Clone, Copy)]
pub(super) struct Times {
    /// The start of the timer's slot.
    pub out_ms: i64,
    /// The exact time of its delivery.
    pub due_ms: i64,
    /// The store time of its record.
    pub stored_ms: i64,
    /// The skew with which the times above were converted: the record's, unless `with_skew` has moved a date.
    pub skew_ms: i64,
    /// `None` for a timer that waits for a duration.
    pub date: Option<Date>,
}

/// A timer's slot and due time in wall time. [`Times`] keeps them only for a timer that waits for a date.
#[derive(Clone, Copy)]
pub(super) struct Date {
    pub out_ms: i64,
    pub due_ms: i64,
}

impl Date {
    fn steady(self, skew_ms: i64, stored_ms: i64, precision_ms: i64) -> Times {
        let out_ms = steady_slot(self.out_ms, skew_ms, precision_ms);
        // The slot moves by the rounded skew and the due time by the exact one, so the due time can fall up to 500 ms
        // before the slot. A timer is due only after its slot's start, so it then waits that much longer.
        let due_ms = self.due_ms.saturating_sub(skew_ms).max(out_ms.saturating_add(1));
        Times { out_ms, due_ms, stored_ms, skew_ms, date: Some(self) }
    }
}

impl Times {
    /// The times that a copy would have if it were stored with this skew. A date gets new steady times. Those of a
    /// duration do not depend on the skew, so it is returned unchanged, including its `skew_ms`.
    pub(crate) fn with_skew(self, skew_ms: i64, precision_ms: i64) -> Times {
        self.date.map_or(self, |date| date.steady(skew_ms, self.stored_ms, precision_ms))
    }

    /// Gives a copy these times: the same date, or for a duration the same steady slot, where its recall finds it.
    ///
    /// A record's properties have a size limit, which the producer may have used up. If the exact time does not fit
    /// within that limit, it is left out, and the copy is due at the end of its slot.
    pub(crate) fn write(&self, edits: &mut Edits, now: Now, precision_ms: i64) {
        if self.date.is_none() {
            edits.set(prop::TIMER_OUT_MS, &now.wall_slot(self.out_ms, precision_ms).to_string());
            edits.set_if_it_fits(prop::TIMER_DELIVER_MS, &self.due_ms.saturating_add(now.skew_ms).to_string());
        }
        now.set_skew(edits);
    }
}

/// An upper bound on the distance between a timer's slot and its due time.
///
/// The slot's width accounts for one `precision_ms`, and rounding to a slot's start for the other. Rounding the skew
/// adds up to 500 ms when a record is read, and again when its copy is written.
pub(super) fn spread_ms(precision_ms: i64) -> i64 {
    2 * precision_ms + 1000
}

/// Returns the times of a timer record, or the reason why it is not a valid timer.
pub(super) fn times_of(record: &Record<'_>, precision_ms: i64) -> Result<Times, &'static str> {
    if record.topic != names::WHEEL_TIMER_TOPIC {
        return Err("record belongs to a different topic");
    }
    let mut requested = TimerProperties::default();
    let (mut out_ms, mut deliver_ms) = (None, None::<i64>);
    let (mut rolled, mut is_level, mut is_pop) = (false, false, false);
    let mut skew_ms = 0;
    for (name, value) in message::properties(record.properties) {
        requested.take(name, value);
        match name {
            prop::TIMER_OUT_MS => out_ms = value.parse().ok(),
            prop::TIMER_DELIVER_MS => deliver_ms = value.parse().ok(),
            prop::TIMER_ROLL_TIMES => rolled = true,
            prop::REAL_TOPIC => is_pop = value.starts_with(names::REVIVE_LOG_PREFIX),
            LEVEL => is_level = true,
            prop::TIMER_SKEW_MS => skew_ms = value.parse().unwrap_or(0),
            _ => {}
        }
    }
    // The Apache broker stores a client batch with timer properties in the timer topic without `TIMER_OUT_MS`.
    let out_ms: i64 = out_ms.ok_or("TIMER_OUT_MS is missing")?;
    // Only in a copy can `TIMER_DELIVER_MS` be the exact time that `Times::write` gave it. Elsewhere it is the
    // producer's, and a delay overrides it. After a clock step the exact time can lie beside its slot, but within the
    // spread, and the broker that stored it may have had the widest slots. A value farther away is stale, for example
    // because the timer was held and got a later slot. In all those other cases, `requested.due_ms` gives the time.
    let near =
        out_ms.saturating_sub(spread_ms(precision_ms))..=out_ms.saturating_add(spread_ms(TIMER_PRECISION_MAX_MS));
    let is_near = |ms: &i64| near.contains(ms);
    let of_copy = deliver_ms.filter(|ms| (rolled || is_level) && is_near(ms));
    let due_ms = of_copy.unwrap_or_else(|| requested.due_ms(out_ms, record.store_timestamp_ms, rolled, precision_ms));
    let stored_ms = record.store_timestamp_ms.saturating_sub(skew_ms);
    let mut times = Date { out_ms, due_ms }.steady(skew_ms, stored_ms, precision_ms);
    // A POP checkpoint or acknowledgement can wait as a timer for the revive topic, until about the end of its
    // invisible time. Such times and delay levels are durations too, although their records name a date.
    if requested.is_relative() || is_level || is_pop {
        times.date = None;
    }
    Ok(times)
}

/// The edits for a timer that is stored in the timer topic again.
pub(super) fn rolled_edits(record: &Record<'_>, now: Now, precision_ms: i64) -> Edits {
    let property = |name| message::property(record.properties, name);
    let rolls: u64 = property(prop::TIMER_ROLL_TIMES).and_then(|text| text.parse().ok()).unwrap_or(0);
    // The copy loses only the properties that every copy loses, such as the old record's checksum.
    let mut edits = Edits::removing(&[]);
    // Both callers have already read this record's times, and skip a record that has none. So this does not fail.
    if let Ok(times) = times_of(record, precision_ms) {
        times.write(&mut edits, now, precision_ms);
    }
    edits.set_if_it_fits(prop::TIMER_ROLL_TIMES, &rolls.saturating_add(1).to_string());
    edits.keep_if_they_fit(&[ORDER]);
    edits
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing;
    use uringmq_proto::record::{self, Found};

    /// The start of a slot for each of the precisions below.
    const AT: i64 = 1_800_000_003_000;

    fn read(properties: &str, precision_ms: i64) -> Times {
        let bytes = testing::record(names::WHEEL_TIMER_TOPIC, properties);
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
        times_of(&record, precision_ms).unwrap()
    }

    #[test]
    fn a_timer_that_was_stored_with_wider_slots_is_not_early() {
        let date = format!("TIMER_OUT_MS\u{1}{AT}\u{2}TIMER_DELIVER_MS\u{1}{}\u{2}", AT + 2967);
        let copy = format!("{date}TIMER_DELAY_SEC\u{1}5\u{2}TIMER_ROLL_TIMES\u{1}1\u{2}");
        for times in [read(&date, 100), read(&copy, 100)] {
            assert_eq!((times.out_ms, times.due_ms), (AT, AT + 2967));
        }
    }

    #[test]
    fn copies_keep_a_duration_and_follow_a_date_through_any_steps() {
        for precision_ms in [100, 1000, 3000] {
            let mut date = format!("TIMER_OUT_MS\u{1}{AT}\u{2}TIMER_DELIVER_MS\u{1}{}\u{2}", AT + 70);
            let mut duration = format!("{date}TIMER_DELAY_SEC\u{1}5\u{2}TIMER_ROLL_TIMES\u{1}1\u{2}");
            for skew_ms in [499, -501, 5000, -3_600_321, 31_536_000_777, -1, 0] {
                let [of_duration, of_date] = [&mut duration, &mut date].map(|text| {
                    let mut edits = Edits::removing(&[]);
                    read(text, precision_ms).write(&mut edits, Now { wall_ms: 0, skew_ms }, precision_ms);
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
