//! Records at a clean shutdown how far delivery got within unfinished slots, so that the next start repeats no
//! delivery. `timercheck` records only whole slots.
use super::carried::order_of;
use super::near::Rank;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use uringmq_proto::record::Record;

/// How far timer delivery had got at one clean shutdown. A timer was delivered if its timer queue offset, slot and rank
/// all precede these fields.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stop {
    pub queue_offset: i64,
    /// The first slot that was not fully loaded.
    pub slot_ms: i64,
    /// The first undelivered message.
    pub next: Rank,
}

#[derive(Serialize, Deserialize)]
pub struct Saved {
    /// Identifies the `timercheck` that was saved together with `stops`. If that file has changed since, by a log
    /// truncation or by replication from a master, `stops` is ignored.
    pub check: [i64; 4],
    pub stops: Vec<Stop>,
}

/// How far delivery had got at earlier shutdowns. There are several entries if the broker stopped again before it
/// finished the slots left from the previous shutdown.
#[derive(Default)]
pub struct Stops(RefCell<Vec<Stop>>);

impl Stops {
    /// Adopts the saved stops, if they belong to the `timercheck` with the identity `check`.
    pub fn restore(&self, saved: Saved, check: [i64; 4]) {
        if saved.check == check {
            self.0.replace(saved.stops);
        }
    }

    /// Whether this timer was delivered before an earlier shutdown.
    pub fn covers(&self, record: &Record<'_>, slot_ms: i64, due_ms: i64) -> bool {
        self.0.borrow().iter().any(|stop| {
            slot_ms < stop.slot_ms
                && record.queue_offset < stop.queue_offset
                && Rank { due_ms, order: order_of(record) } < stop.next
        })
    }

    /// The stops to save: the earlier ones and `latest`, except those that the saved read time covers.
    pub fn to_save(&self, latest: Option<Stop>, read_ms: i64) -> Vec<Stop> {
        self.0.borrow().iter().copied().chain(latest).filter(|stop| stop.slot_ms > read_ms).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timer::with_record;
    use uringmq_proto::fastjson;

    const FORMAT_3: &[u8] = br#"{"check":[1,2,3,4],"stops":[{"queueOffset":5,"slotMs":6,"next":[7,8]}]}"#;

    fn restored(check: [i64; 4]) -> Stops {
        let stops = Stops::default();
        stops.restore(fastjson::from_slice(FORMAT_3).unwrap(), check);
        stops
    }

    #[test]
    fn format_3_is_read_and_written() {
        let saved: Saved = fastjson::from_slice(FORMAT_3).unwrap();
        let stop = saved.stops[0];
        assert_eq!((saved.check, stop.queue_offset, stop.slot_ms), ([1, 2, 3, 4], 5, 6));
        assert_eq!(stop.next, Rank { due_ms: 7, order: 8 });
        assert_eq!(fastjson::to_vec(&saved), FORMAT_3);
    }

    #[test]
    fn a_stop_covers_only_timers_that_precede_it_in_every_way() {
        let stops = restored([1, 2, 3, 4]);
        for (offset, slot_ms, due_ms, phy, want) in [
            (4, 5, 7, 7, true),
            (4, 5, 6, 99, true),
            (5, 5, 7, 7, false),
            (4, 6, 7, 7, false),
            (4, 5, 7, 8, false),
            (4, 5, 8, 0, false),
        ] {
            let found = with_record(offset, phy, "", |timer| stops.covers(&timer, slot_ms, due_ms));
            assert_eq!(found, want, "{offset} {slot_ms} {due_ms} {phy}");
        }
    }

    #[test]
    fn a_stop_is_kept_while_its_checkpoint_stands_and_its_slots_are_unfinished() {
        assert_eq!([5, 6].map(|read_ms| restored([1, 2, 3, 4]).to_save(None, read_ms).len()), [1, 0]);
        assert!(restored([1, 2, 3, 5]).to_save(None, 5).is_empty());
    }
}
