//! How far the timer queue has been enqueued and the wheel has been read, and what keeps deliveries from going further.
use super::near::Rank;
use super::skew::floor_ms;
use std::cell::Cell;

/// The *replay* enqueues what the timer queue held at the start. Nothing is delivered meanwhile, because a later record
/// may recall or replace an earlier one.
#[derive(Clone, Copy, Default)]
enum Replay {
    #[default]
    NotBegun,
    EndUnknown,
    Until {
        queue_end: u64,
    },
    /// No timer from before the start is delivered before `resumed_from_ms`.
    Ended {
        resumed_from_ms: i64,
    },
}

/// Pauses the deliveries that are due from `from_ms` on, while carried timers are not on the wheel.
#[derive(Clone, Copy, Default)]
enum Hold {
    #[default]
    Free,
    /// The copies are being stored.
    Storing { from_ms: i64 },
    /// They are stored, before the timer queue offset `queue_end`.
    Stored { from_ms: i64, queue_end: u64 },
}

/// The batch that is being delivered.
#[derive(Clone, Copy)]
pub struct Firing {
    pub first: Rank,
    /// None of its timers is due later.
    pub to_ms: i64,
}

#[derive(Default)]
pub struct Cursor {
    enqueued_to: Cell<u64>,
    read_ms: Cell<i64>,
    replay: Cell<Replay>,
    hold: Cell<Hold>,
    firing: Cell<Option<Firing>>,
    /// The earliest slot of the timers being written to the timer log. They are not on the wheel yet, so `read_ms` must
    /// not pass this slot.
    writing_from_ms: Cell<Option<i64>>,
    /// The read time, sampled when every stored timer was on the wheel. Once the wheel has been read past this time,
    /// all earlier timers are known to be delivered, and the sample moves to `delivered_to_ms`.
    caught_up_ms: Cell<Option<i64>>,
    delivered_to_ms: Cell<Option<i64>>,
}

impl Cursor {
    /// The timer queue offset of the next message to put on the wheel.
    pub fn enqueued_to(&self) -> u64 {
        self.enqueued_to.get()
    }

    pub fn move_to(&self, queue_offset: u64) {
        self.enqueued_to.set(queue_offset);
    }

    /// The read time: no slot before it has a pending message.
    pub fn read_ms(&self) -> i64 {
        self.read_ms.get()
    }

    /// Begins the replay, for a wheel with this read time.
    pub fn start(&self, read_ms: i64) {
        self.read_ms.set(read_ms);
        self.replay.set(Replay::EndUnknown);
    }

    /// Sets the part of the timer queue that the replay enqueues.
    pub fn resume_at(&self, queue_offset: u64, queue_end: u64) {
        self.move_to(queue_offset);
        self.replay.set(Replay::Until { queue_end });
    }

    pub fn is_replaying(&self) -> bool {
        matches!(self.replay.get(), Replay::EndUnknown | Replay::Until { .. })
    }

    /// Whether the replay has reached its end, and awaits [`Cursor::end_replay`].
    pub fn has_replayed_all(&self) -> bool {
        matches!(self.replay.get(), Replay::Until { queue_end } if self.enqueued_to() >= queue_end)
    }

    /// Ends the replay. `first_slot_ms` is the first slot on the wheel.
    pub fn end_replay(&self, first_slot_ms: Option<i64>) {
        let resumed_from_ms = match first_slot_ms {
            // The first open slot also takes all timers that are overdue.
            Some(slot_ms) if slot_ms <= self.read_ms() => i64::MIN,
            Some(slot_ms) => slot_ms,
            None => i64::MAX,
        };
        self.replay.set(Replay::Ended { resumed_from_ms });
    }

    /// Ends the replay because an operator has stopped enqueuing. Nothing is known of the rest, so any timer may wait.
    pub fn abandon_replay(&self) {
        self.replay.set(Replay::Ended { resumed_from_ms: i64::MIN });
    }

    /// A lower bound on the times of the timers that the start found waiting. `None` until the replay has ended.
    pub fn resumed_from_ms(&self) -> Option<i64> {
        match self.replay.get() {
            Replay::Ended { resumed_from_ms } => Some(resumed_from_ms),
            _ => None,
        }
    }

    /// Pauses the deliveries that are due from `from_ms` on. Call before carried timers are stored.
    pub fn hold(&self, from_ms: i64) {
        self.hold.set(Hold::Storing { from_ms });
    }

    /// Lets the pause from `from_ms` on end once the timer queue is enqueued up to `queue_end`.
    pub fn hold_until(&self, from_ms: i64, queue_end: u64) {
        self.hold.set(Hold::Stored { from_ms, queue_end });
    }

    /// The due time from which deliveries are paused because the wheel is incomplete: during the replay, or until
    /// carried timers are enqueued.
    pub fn held_from(&self) -> Option<i64> {
        if self.is_replaying() {
            return Some(i64::MIN);
        }
        match self.hold.get() {
            Hold::Storing { from_ms } => Some(from_ms),
            Hold::Stored { from_ms, queue_end } if self.enqueued_to() < queue_end => Some(from_ms),
            Hold::Stored { .. } | Hold::Free => None,
        }
    }

    pub fn firing(&self) -> Option<Firing> {
        self.firing.get()
    }

    pub fn begin_firing(&self, batch: Firing) {
        self.firing.set(Some(batch));
    }

    pub fn end_firing(&self) {
        self.firing.set(None);
    }

    /// The earliest slot that accepts new timers. This is normally the read time, but at most the slot after the
    /// current one.
    pub fn earliest_slot(&self, now_ms: i64, precision_ms: i64) -> i64 {
        self.read_ms().min(floor_ms(now_ms, precision_ms).saturating_add(precision_ms))
    }

    /// Keeps the read time from passing this slot, until [`Cursor::end_writing`].
    pub fn keep_open(&self, slot_ms: i64) {
        let from_ms = self.writing_from_ms.get().map_or(slot_ms, |from_ms| from_ms.min(slot_ms));
        self.writing_from_ms.set(Some(from_ms));
    }

    pub fn is_kept_open(&self, slot_ms: i64) -> bool {
        self.writing_from_ms.get().is_some_and(|from_ms| from_ms <= slot_ms)
    }

    /// Call once the timers that were being written are on the wheel.
    pub fn end_writing(&self) {
        self.writing_from_ms.set(None);
    }

    /// The time before which finished slots may leave the wheel. The slots before `passed_ms` are in the past, and
    /// deliveries are paused from `paused_from_ms` on.
    pub fn sweep_limit(&self, passed_ms: i64, paused_from_ms: Option<i64>, precision_ms: i64) -> i64 {
        let paused_slot_ms = paused_from_ms.map(|from_ms| floor_ms(from_ms.max(self.read_ms()), precision_ms));
        [self.writing_from_ms.get(), paused_slot_ms].into_iter().flatten().fold(passed_ms, i64::min)
    }

    /// Moves the read time to `limit_ms`, or to the first slot that is still on the wheel, if that is earlier.
    pub fn swept(&self, limit_ms: i64, first_slot_ms: Option<i64>) {
        self.read_ms.set(first_slot_ms.map_or(limit_ms, |slot_ms| limit_ms.min(slot_ms)));
    }

    /// Returns a time such that every timer stored and due before it has been delivered, or `None` until one is known.
    /// `queue_end` is the end of the timer queue, if that has every stored timer.
    ///
    /// An overdue timer goes into the slot of the current read time, or an earlier one. So if the whole queue was
    /// enqueued at some read time, all overdue timers have been delivered once that slot is finished.
    pub fn advance_delivered_to(&self, queue_end: Option<u64>) -> Option<i64> {
        if let Some(caught_up_ms) = self.caught_up_ms.get()
            && self.read_ms() > caught_up_ms
        {
            self.delivered_to_ms.set(Some(caught_up_ms));
            self.caught_up_ms.set(None);
        }
        let is_caught_up =
            self.writing_from_ms.get().is_none() && queue_end.is_some_and(|end| self.enqueued_to() >= end);
        if is_caught_up && self.caught_up_ms.get().is_none() {
            self.caught_up_ms.set(Some(self.read_ms()));
        }
        self.delivered_to_ms.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_to(read_ms: i64) -> Cursor {
        let cursor = Cursor::default();
        cursor.swept(read_ms, None);
        cursor
    }

    #[test]
    fn nothing_is_delivered_until_the_replay_ends() {
        let cursor = Cursor::default();
        cursor.start(5000);
        assert_eq!((cursor.held_from(), cursor.has_replayed_all()), (Some(i64::MIN), false));
        cursor.resume_at(3, 4);
        assert_eq!((cursor.resumed_from_ms(), cursor.has_replayed_all()), (None, false));
        cursor.move_to(4);
        assert!(cursor.has_replayed_all());
        cursor.end_replay(None);
        assert_eq!((cursor.held_from(), cursor.has_replayed_all()), (None, false));
    }

    #[test]
    fn the_replay_bounds_the_times_of_the_timers_that_it_found() {
        let cursor = read_to(5000);
        for (first_slot_ms, want) in [(None, i64::MAX), (Some(6000), 6000), (Some(5000), i64::MIN)] {
            cursor.end_replay(first_slot_ms);
            assert_eq!(cursor.resumed_from_ms(), Some(want));
        }
        let abandoned = read_to(5000);
        abandoned.abandon_replay();
        assert_eq!(abandoned.resumed_from_ms(), Some(i64::MIN));
    }

    #[test]
    fn a_hold_lasts_until_the_copies_are_enqueued() {
        let cursor = Cursor::default();
        cursor.hold(7000);
        cursor.move_to(8);
        assert_eq!(cursor.held_from(), Some(7000));
        cursor.hold_until(7000, 9);
        assert_eq!(cursor.held_from(), Some(7000));
        cursor.move_to(9);
        assert_eq!(cursor.held_from(), None);
    }

    #[test]
    fn a_sweep_stops_at_a_slot_that_is_written_or_paused() {
        for (written, paused_from_ms, want) in [
            (vec![], None, 9000),
            (vec![7000, 8000], None, 7000),
            (vec![], Some(6500), 6000),
            (vec![], Some(i64::MIN), 5000),
            (vec![20_000], Some(30_000), 9000),
        ] {
            let cursor = read_to(5000);
            for slot_ms in &written {
                cursor.keep_open(*slot_ms);
            }
            assert_eq!(cursor.sweep_limit(9000, paused_from_ms, 1000), want, "{written:?} {paused_from_ms:?}");
        }
    }

    #[test]
    fn new_timers_go_no_further_than_the_next_slot() {
        assert_eq!([9500, 4500, 1500].map(|now_ms| read_to(5000).earliest_slot(now_ms, 1000)), [5000, 5000, 2000]);
    }

    #[test]
    fn timers_count_as_delivered_once_the_slot_of_catching_up_is_finished() {
        let cursor = Cursor::default();
        cursor.move_to(3);
        for (read_ms, queue_end, want) in [
            (1000, None, None),
            (2000, Some(4), None),
            (3000, Some(3), None),
            (3000, Some(3), None),
            (4000, Some(4), Some(3000)),
            (5000, Some(4), Some(3000)),
        ] {
            cursor.swept(9000, Some(read_ms));
            assert_eq!(cursor.advance_delivered_to(queue_end), want, "{read_ms}");
        }
    }
}
