//! Before retention deletes a segment, the pending timers in it are copied to the end of the commit log. This module
//! tracks which originals were replaced in this way.
//! A step of the wall clock replaces timers in the same way, because a timer for a date is then
//! *misplaced*: in the wrong slot.
//!
//! Timers are copied in log order, and each copy holds the offset of its original. The newest copy therefore proves
//! that every timer up to its original is no longer pending or has a copy. This holds for any prefix of the log, so
//! neither a crash nor a failover delivers both an original and its copy.
use super::skew::shift_ms;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use uringmq_proto::message;
use uringmq_proto::record::Record;
use uringmq_proto::types::PhyOffset;

/// The property in which a copied timer keeps the commit log offset of the original record. It orders messages that are
/// due in the same millisecond.
pub const ORDER: &str = "CARRIED_ORDER";
/// The property that keeps the level of a delayed message that was turned into a timer. If the level stayed in `DELAY`,
/// the Apache broker would delay the message again.
pub const LEVEL: &str = "CARRIED_DELAY";

/// The part of [`Carried`] that is kept in a file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Saved {
    /// The timer queue offset of the newest timer copied out of an expiring segment. The original's offset is read from
    /// that record instead of being saved here, because the original is valid again if a truncation removes the copy.
    pub newest_copy: u64,
    #[serde(default)]
    skew_ms: i64,
    #[serde(default)]
    misplaced_to: u64,
    #[serde(default)]
    lag: Lag,
}

/// Up to the slot `until_ms`, a timer's `TIMER_OUT_MS` can be `ms` before its slot, because the clock was set back.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Lag {
    ms: i64,
    until_ms: i64,
}

#[derive(Default)]
pub struct Carried {
    /// Timer records before this commit log offset must not be delivered: each is no longer pending, or was replaced by
    /// a copy when its segment expired.
    replaced_to: Cell<u64>,
    /// The part of `replaced_to` that a copy in the log proves, and that therefore holds on every replica.
    proven_to: Cell<u64>,
    /// See [`Saved::newest_copy`].
    newest_copy: Cell<u64>,
    /// The latest skew of the clock: wall time minus steady time. The timers from `misplaced_to` on are in the right
    /// slots for it.
    skew_ms: Cell<i64>,
    /// Before this commit log offset, a timer for a date may be in the wrong slot, because the clock has stepped.
    misplaced_to: Cell<u64>,
    /// Every enqueued timer that waits for a date is before this commit log offset.
    dates_to: Cell<u64>,
    lag: Cell<Lag>,
    /// Whether [`Carried::saved`] has changed since [`Carried::take_changed`].
    has_changed: Cell<bool>,
}

impl Carried {
    /// Call at startup with the record of the newest timer on the wheel, which may wait for a date.
    pub fn start(&self, newest: Option<PhyOffset>) {
        self.dates_to.set(newest.map_or(0, |phy| phy.0 + 1));
    }

    /// Adopts the saved state, for a commit log that ends at `log_end`. The caller must also [`Carried::observe`] the
    /// record at [`Saved::newest_copy`].
    pub fn restore(&self, saved: &Saved, log_end: PhyOffset) {
        self.lag.set(saved.lag);
        self.skew_ms.set(saved.skew_ms);
        self.misplaced_to.set(saved.misplaced_to.min(log_end.0));
    }

    pub fn saved(&self) -> Saved {
        Saved {
            newest_copy: self.newest_copy.get(),
            skew_ms: self.skew_ms.get(),
            misplaced_to: self.misplaced_to.get(),
            lag: self.lag.get(),
        }
    }

    /// Whether the state must be saved. Returns true once for each change.
    pub fn take_changed(&self) -> bool {
        self.has_changed.take()
    }

    pub fn skew_ms(&self) -> i64 {
        self.skew_ms.get()
    }

    pub fn proven_to(&self) -> u64 {
        self.proven_to.get()
    }

    /// Whether the timer record at `phy` must not be delivered, because it is finished or has a copy.
    pub fn is_replaced(&self, phy: PhyOffset) -> bool {
        phy.0 < self.replaced_to.get()
    }

    /// The commit log offset before which timers must be copied because the wall clock has stepped, if any.
    pub fn misplaced_to(&self) -> Option<PhyOffset> {
        (self.misplaced_to.get() > self.replaced_to.get()).then(|| PhyOffset(self.misplaced_to.get()))
    }

    /// Call with the clock's present skew. Slots move by the skew in whole seconds (`shift_ms`), so only a change of
    /// that value misplaces the dates that are on the wheel.
    pub fn observe_skew(&self, skew_ms: i64) {
        if shift_ms(skew_ms) != shift_ms(self.skew_ms.get()) {
            self.misplace_before(self.dates_to.get());
        }
        self.skew_ms.set(skew_ms);
    }

    /// Call for each timer that waits for a date, with the skew in its record.
    pub fn observe_date(&self, phy: PhyOffset, skew_ms: i64) {
        self.dates_to.set(self.dates_to.get().max(phy.0 + 1));
        if shift_ms(skew_ms) != shift_ms(self.skew_ms.get()) {
            self.misplace_before(phy.0 + 1);
        }
    }

    /// How far a slave that polls must be told an earlier read time than `read_ms`. It may take that time for steady or
    /// for wall time, so it must be before every waiting timer on both clocks.
    pub fn polled_lag_ms(&self, read_ms: i64) -> i64 {
        self.lag_ms(read_ms).max(-shift_ms(self.skew_ms.get()))
    }

    /// How far the `TIMER_OUT_MS` of a timer from the slot `read_ms` on can be before its slot.
    fn lag_ms(&self, read_ms: i64) -> i64 {
        if read_ms <= self.lag.get().until_ms { self.lag.get().ms } else { 0 }
    }

    /// Call for each timer, with the skew in its record.
    pub fn observe_lag(&self, skew_ms: i64, slot_ms: i64, read_ms: i64) {
        if shift_ms(skew_ms) < 0 {
            let ms = self.lag_ms(read_ms).max(shift_ms(skew_ms).saturating_neg());
            self.lag.set(Lag { ms, until_ms: self.lag.get().until_ms.max(slot_ms) });
            self.has_changed.set(true);
        }
    }

    fn misplace_before(&self, end: u64) {
        self.misplaced_to.set(self.misplaced_to.get().max(end));
        self.has_changed.set(true);
    }

    pub fn replace_before(&self, end: PhyOffset) {
        self.replaced_to.set(self.replaced_to.get().max(end.0));
    }

    pub fn prove_replaced_before(&self, end: PhyOffset) {
        self.replace_before(end);
        self.proven_to.set(self.proven_to.get().max(end.0));
    }

    /// If `record` was copied out of an expiring segment, marks its original and all earlier timers as replaced, so
    /// that they are not delivered. Call for each timer queue record, in order.
    pub fn observe(&self, record: &Record<'_>) {
        if let Some(source) = source_of(record) {
            self.prove_replaced_before(source + 1);
            self.newest_copy.set(record.queue_offset as u64);
            self.has_changed.set(true);
        }
    }
}

/// Encodes the commit log offset of a timer that is copied out of an expiring segment. The copy holds the value in its
/// prepared transaction offset field, which, unlike a property, a client cannot set.
pub fn encode_source(source: PhyOffset) -> i64 {
    !(source.0 as i64)
}

/// The commit log offset of the timer that retention has replaced with `record`, if any.
pub fn source_of(record: &Record<'_>) -> Option<PhyOffset> {
    let source = !record.prepared_transaction_offset;
    (0..record.phy_offset).contains(&source).then_some(PhyOffset(source as u64))
}

/// The commit log offset at which the message was first stored, which breaks ties between equal due times. See
/// [`ORDER`].
pub fn order_of(record: &Record<'_>) -> u64 {
    message::property(record.properties, ORDER).and_then(|text| text.parse().ok()).unwrap_or(record.phy_offset as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timer::with_record;
    use uringmq_proto::fastjson;

    #[test]
    fn format_3_is_read() {
        assert_eq!(fastjson::from_slice::<Saved>(br#"{"newestCopy":7}"#).unwrap().newest_copy, 7);
    }

    #[test]
    fn a_copy_replaces_its_original_and_all_earlier_timers() {
        let carried = Carried::default();
        with_record(3, 500, "", |plain| carried.observe(&plain));
        assert!(!carried.is_replaced(PhyOffset(0)) && !carried.take_changed());
        let link = encode_source(PhyOffset(200));
        with_record(4, 900, "", |copy| carried.observe(&Record { prepared_transaction_offset: link, ..copy }));
        assert_eq!([0, 200, 201].map(|phy| carried.is_replaced(PhyOffset(phy))), [true, true, false]);
        assert!(carried.take_changed() && !carried.take_changed());
        carried.replace_before(PhyOffset(300));
        assert_eq!((carried.proven_to(), carried.saved().newest_copy), (201, 4));
    }

    #[test]
    fn a_copy_keeps_the_order_of_its_original() {
        for (properties, want) in [("", 900), ("CARRIED_ORDER=200,", 200), ("CARRIED_ORDER=x,", 900)] {
            assert_eq!(with_record(0, 900, properties, |timer| order_of(&timer)), want, "{properties}");
        }
    }

    #[test]
    fn a_clock_step_misplaces_the_dates_until_they_are_copied() {
        for (skew_ms, want) in [(499, None), (-500, None), (500, Some(101)), (-60_000, Some(101))] {
            let carried = Carried::default();
            carried.observe_date(PhyOffset(100), 0);
            carried.observe_skew(skew_ms);
            assert_eq!(carried.misplaced_to(), want.map(PhyOffset), "{skew_ms}");
            carried.replace_before(PhyOffset(101));
            assert_eq!(carried.misplaced_to(), None);
        }
    }

    #[test]
    fn a_restart_misplaces_nothing_beyond_the_end_of_the_log() {
        let before = Carried::default();
        before.observe_date(PhyOffset(100), 5000);
        let after = Carried::default();
        after.restore(&before.saved(), PhyOffset(80));
        assert_eq!(after.misplaced_to(), Some(PhyOffset(80)));
    }

    #[test]
    fn a_polling_slave_lags_while_a_timer_of_a_clock_that_was_set_back_waits() {
        let carried = Carried::default();
        carried.observe_lag(-5000, 20_000, 0);
        assert_eq!([20_000, 21_000].map(|read_ms| carried.polled_lag_ms(read_ms)), [5000, 0]);
        carried.observe_skew(-8000);
        assert_eq!(carried.polled_lag_ms(21_000), 8000);
    }
}
