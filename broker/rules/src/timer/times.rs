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
use super::carried::LEVEL;
use super::request::TimerProperties;
use super::skew::{Now, steady_slot};
use crate::config::TIMER_PRECISION_MAX_MS;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::Record;

/// A timer's times. Those here are steady times; only `date` has wall times.
#[derive(Clone, Copy)]
pub struct Times {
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
pub struct Date {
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
    pub fn with_skew(self, skew_ms: i64, precision_ms: i64) -> Times {
        self.date.map_or(self, |date| date.steady(skew_ms, self.stored_ms, precision_ms))
    }

    /// The wall times that a copy must state to keep the steady slot of a duration, where its recall finds it. `None`
    /// for a date, whose copy keeps the wall times that it has.
    pub fn restated(&self, now: Now, precision_ms: i64) -> Option<Date> {
        if self.date.is_some() {
            return None;
        }
        Some(Date { out_ms: now.wall_slot(self.out_ms, precision_ms), due_ms: self.due_ms.saturating_add(now.skew_ms) })
    }
}

/// An upper bound on the distance between a timer's slot and its due time.
///
/// The slot's width accounts for one `precision_ms`, and rounding to a slot's start for the other. Rounding the skew
/// adds up to 500 ms when a record is read, and again when its copy is written.
pub fn spread_ms(precision_ms: i64) -> i64 {
    2 * precision_ms + 1000
}

/// Returns the times of a timer record, or the reason why it is not a valid timer.
pub fn times_of(record: &Record<'_>, precision_ms: i64) -> Result<Times, &'static str> {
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
    // Only in a copy can `TIMER_DELIVER_MS` be the exact time that `Times::restated` gave it. Elsewhere it is the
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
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

    fn times(topic: &str, pairs: &[(&str, &str)]) -> Result<(i64, i64), &'static str> {
        let mut text = String::new();
        for (name, value) in pairs {
            message::push_property(&mut text, name, value);
        }
        let mut bytes = testing::record(topic, &text);
        record::patch(&mut bytes, 0, 0, 4250);
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
        times_of(&record, 1000).map(|times| (times.out_ms, times.due_ms))
    }

    #[test]
    fn a_timer_record_needs_the_timer_topic_and_a_valid_slot_time() {
        let timer = names::WHEEL_TIMER_TOPIC;
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000"), ("TIMER_DELAY_SEC", "5")]), Ok((9000, 9250)));
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000"), ("TIMER_DELIVER_MS", "9001")]), Ok((9000, 9001)));
        assert_eq!(times(timer, &[("TIMER_OUT_MS", "9000")]), Ok((9000, 10_000)));
        assert!(times(timer, &[("TIMER_DELAY_SEC", "5")]).is_err());
        assert!(times(timer, &[("TIMER_OUT_MS", "soon")]).is_err());
        assert!(times("T", &[("TIMER_OUT_MS", "9000")]).is_err());
    }
}
