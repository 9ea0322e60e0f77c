//! Tracks the parts of the commit log in which timers still wait, so that a new master or a restore skips the rest. One
//! offset cannot do that: a single timer that waits for two days would hold it back. In-memory state with no I/O.
//!
//! A timer is *settled* once it is known to be finished: delivered, rolled, recalled, skipped or replaced by a copy.
//! The [`Tracker`] covers every other timer with a [`Span`], and periodically sums those up as [`UnsettledTimers`],
//! which goes into the state log and the tier's snapshots. A span may cover too much, but never too little.
use super::cursor::Cursor;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use uringmq_proto::types::PhyOffset;

/// With this many spans, some are joined. The finished timers between those are then read again.
const SPANS_MAX: usize = 4096;
/// A smaller gap between two spans costs less to read than to describe and to skip.
const GAP_BYTES_MIN: u64 = 8 << 10;
/// [`UnsettledTimers`] is kept for this long for each of its ranges, which limits it to about 3 KB/s of the state log.
const KEPT_MS_PER_RANGE: i64 = 10;

/// Where timers may still wait. A finished timer stays finished, so an outdated value is still true. The default rules
/// out no timer.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnsettledTimers {
    /// Nothing is known of the timers from this queue offset on.
    pub enqueued: u64,
    /// The start and end offsets in the commit log, ascending, between which the earlier timers may wait.
    pub ranges: Vec<(u64, u64)>,
    /// Copies have replaced the timers before this commit log offset. A reader that skips a finished copy would
    /// otherwise deliver its original.
    pub replaced_to: u64,
}

impl UnsettledTimers {
    pub fn is_unknown(&self) -> bool {
        self.enqueued == 0
    }

    /// The first commit log offset from `phy` on that lies in a range.
    pub fn next_from(&self, phy: PhyOffset) -> Option<PhyOffset> {
        let (start, _) = self.ranges.get(self.ranges.partition_point(|(_, end)| *end <= phy.0))?;
        Some(phy.max(PhyOffset(*start)))
    }

    /// Whether the timer with these offsets is known to be finished.
    pub fn is_settled(&self, queue_offset: u64, phy: PhyOffset) -> bool {
        queue_offset < self.enqueued && self.next_from(phy) != Some(phy)
    }
}

#[derive(Default)]
pub struct Tracker {
    spans: RefCell<Spans>,
    /// The end of the timer log at the start. The recount adds the timers before it.
    recounted_to: Cell<u64>,
    /// Whether the recount has added them.
    is_complete: Cell<bool>,
    /// The value from the state log, until `spans` is complete.
    current: RefCell<Arc<UnsettledTimers>>,
    kept_to_ms: Cell<i64>,
}

impl Tracker {
    /// Where timers may still wait.
    pub fn current(&self) -> Arc<UnsettledTimers> {
        self.current.borrow().clone()
    }

    /// Adopts the value from the state log. Call before [`Tracker::start`].
    pub fn inherit(&self, logged: Arc<UnsettledTimers>) {
        self.current.replace(logged);
    }

    /// Call with the ends of the timer log and the timer queue, before a timer is enqueued.
    pub fn start(&self, timer_log_end: u64, queue_end: u64) {
        self.recounted_to.set(timer_log_end);
        // If damage has shortened the queue, new timers reuse offsets that count as settled.
        if self.current().enqueued > queue_end {
            self.current.take();
        }
    }

    /// Keeps the timer at `phy` unsettled until its slot is finished.
    pub fn add(&self, phy: PhyOffset, bytes: u32, slot_ms: i64, read_ms: i64) {
        self.spans.borrow_mut().add(Span::of(phy, bytes, slot_ms), read_ms);
    }

    /// Whether the recount must add the unit at this timer log position. Later ones were added when they were enqueued.
    pub fn awaits_recount(&self, position: u64) -> bool {
        position < self.recounted_to.get()
    }

    /// Call once the recount has added every timer from before the start.
    pub fn complete(&self) {
        self.is_complete.set(true);
    }

    /// Updates [`Tracker::current`]. Call when the wheel has no slot before the read time of `cursor`.
    pub fn advance(&self, cursor: &Cursor, replaced_to: u64, now_ms: i64) {
        self.spans.borrow_mut().settle(cursor.read_ms(), replaced_to);
        if !self.is_complete.get() || now_ms < self.kept_to_ms.get() {
            return;
        }
        let ranges = self.spans.borrow().ranges();
        self.kept_to_ms.set(now_ms + ranges.len() as i64 * KEPT_MS_PER_RANGE);
        self.current.replace(Arc::new(UnsettledTimers { enqueued: cursor.enqueued_to(), ranges, replaced_to }));
    }
}

/// A part of the commit log whose timers are all finished once the wheel has been read past `slot_ms`.
struct Span {
    log: Range<u64>,
    slot_ms: i64,
}

impl Span {
    fn of(phy: PhyOffset, bytes: u32, slot_ms: i64) -> Self {
        Span { log: phy.0..phy.0 + u64::from(bytes), slot_ms }
    }

    fn joined(&self, other: &Span) -> Span {
        let log = self.log.start.min(other.log.start)..self.log.end.max(other.log.end);
        Span { log, slot_ms: self.slot_ms.max(other.slot_ms) }
    }

    /// The bytes that the span keeps unsettled, times the time for which it does.
    fn weight(&self, now_ms: i64) -> i128 {
        i128::from(self.log.end - self.log.start) * i128::from(self.slot_ms.saturating_sub(now_ms).max(1))
    }
}

/// Covers the record of every timer on the wheel, in log order.
#[derive(Default)]
struct Spans(VecDeque<Span>);

impl Spans {
    fn add(&mut self, span: Span, now_ms: i64) {
        if self.0.back().is_none_or(|last| last.log.start <= span.log.start) {
            self.0.push_back(span);
        } else {
            self.0.insert(self.0.partition_point(|other| other.log.start < span.log.start), span);
        }
        if self.0.len() >= SPANS_MAX {
            self.join_cheapest(now_ms);
        }
    }

    /// Joins the neighbours that gain the least weight by it, which removes a sixth of the spans or more. Timers that
    /// are due at similar times are thus joined first, and a far one among them stays alone.
    fn join_cheapest(&mut self, now_ms: i64) {
        let gain = |(a, b): (&Span, &Span)| a.joined(b).weight(now_ms) - a.weight(now_ms) - b.weight(now_ms);
        let gains = Vec::from_iter(self.0.iter().zip(self.0.iter().skip(1)).map(gain));
        // A third of the pairs gain at most this.
        let limit = *gains.clone().select_nth_unstable(gains.len() / 3).1;
        let mut rest = std::mem::take(&mut self.0).into_iter().enumerate();
        while let Some((index, mut span)) = rest.next() {
            if gains.get(index).is_some_and(|gain| *gain <= limit)
                && let Some((_, next)) = rest.next()
            {
                span = span.joined(&next);
            }
            self.0.push_back(span);
        }
    }

    /// Forgets the timers of the slots before `read_ms`, and those that copies have replaced.
    fn settle(&mut self, read_ms: i64, replaced_to: u64) {
        self.0.retain(|span| span.slot_ms >= read_ms && span.log.end > replaced_to);
    }

    /// The value of [`UnsettledTimers::ranges`].
    fn ranges(&self) -> Vec<(u64, u64)> {
        let mut ranges: Vec<(u64, u64)> = Vec::new();
        for Span { log, .. } in &self.0 {
            match ranges.last_mut() {
                Some((_, end)) if log.start < *end + GAP_BYTES_MIN => *end = log.end.max(*end),
                _ => ranges.push((log.start, log.end)),
            }
        }
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u32 = 1000;

    fn phy(number: u64) -> PhyOffset {
        PhyOffset(number * u64::from(BYTES))
    }

    /// Adds the timers in the given order, and returns those that are unsettled at `read_ms`.
    fn unsettled(order: &[u64], slot_of: fn(u64) -> i64, read_ms: i64) -> Vec<u64> {
        let mut spans = Spans::default();
        for number in order {
            spans.add(Span::of(phy(*number), BYTES, slot_of(*number)), 0);
            assert!(spans.0.len() < SPANS_MAX);
        }
        spans.settle(read_ms, 0);
        let timers = UnsettledTimers { enqueued: order.len() as u64, ranges: spans.ranges(), replaced_to: 0 };
        (0..timers.enqueued).filter(|number| !timers.is_settled(*number, phy(*number))).collect()
    }

    #[test]
    fn far_timers_stay_apart_from_many_near_ones() {
        let slot_of = |number: u64| if number.is_multiple_of(100) { 172_800_000 } else { 1_800_000 + number as i64 };
        let far = Vec::from_iter((0..100_000).step_by(100));
        assert_eq!(unsettled(&Vec::from_iter(0..100_000), slot_of, 3_600_000), far);
    }

    #[test]
    fn no_waiting_timer_counts_as_settled_in_any_order_of_adding() {
        let slot_of = |number: u64| (number * number % 1009) as i64;
        for stride in [1, 7919, 19_999] {
            let found = unsettled(&Vec::from_iter((0..20_000).map(|n| n * stride % 20_000)), slot_of, 1000);
            let mut waiting = (0..20_000).filter(|number| slot_of(*number) >= 1000);
            assert!(waiting.all(|number| found.binary_search(&number).is_ok()), "{stride}");
        }
    }

    #[test]
    fn a_timer_that_was_not_enqueued_is_not_settled() {
        let timers = UnsettledTimers { enqueued: 5, ..UnsettledTimers::default() };
        assert_eq!([4, 5].map(|number| timers.is_settled(number, phy(number))), [true, false]);
    }

    #[test]
    fn the_inherited_value_stands_until_the_recount_is_complete() {
        let tracker = Tracker::default();
        tracker.inherit(Arc::new(UnsettledTimers { enqueued: 5, ..UnsettledTimers::default() }));
        tracker.start(0, 5);
        tracker.add(phy(6), BYTES, 9000, 0);
        let cursor = Cursor::default();
        cursor.move_to(7);
        tracker.advance(&cursor, 0, 1);
        assert_eq!(tracker.current().enqueued, 5);
        tracker.complete();
        tracker.advance(&cursor, 0, 1);
        assert_eq!(*tracker.current(), UnsettledTimers { enqueued: 7, ranges: vec![(6000, 7000)], replaced_to: 0 });
    }

    #[test]
    fn a_value_beyond_the_end_of_the_queue_is_dropped() {
        let tracker = Tracker::default();
        tracker.inherit(Arc::new(UnsettledTimers { enqueued: 5, ..UnsettledTimers::default() }));
        tracker.start(0, 4);
        assert!(tracker.current().is_unknown());
    }
}
