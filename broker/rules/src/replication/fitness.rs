//! A broker is *unfit* if it lacks data that a peer may have, if its disk is full, or if it *stutters*: it is paused
//! most of the time. An unfit master asks for *relief*, which is the election of a fit member.
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long a master must be unfit before it asks for relief. Most repairs take less time than a handover.
const UNFIT_MIN: Duration = Duration::from_secs(2);
/// A longer time between two updates is a pause of this broker. One pause counts for at most `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// A broker stutters once its pauses exceed its running time by this much.
const PAUSED_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Fitness {
    updated: Cell<Option<Instant>>,
    paused: Cell<Duration>,
    unfit_since: Cell<Option<Instant>>,
}

impl Fitness {
    /// Whether this broker is paused most of the time, though never long enough for its heartbeats to time out.
    /// Call it several times a second.
    pub fn stutters(&self, now: Instant) -> bool {
        let gap = self.updated.get().map_or(Duration::ZERO, |before| now - before);
        self.updated.set(Some(now));
        let paused = if gap > PAUSE_MIN {
            self.paused.get() + gap.min(PAUSE_MAX)
        } else {
            self.paused.get().saturating_sub(gap)
        };
        self.paused.set(paused.min(2 * PAUSED_MAX));
        paused > PAUSED_MAX
    }

    /// Records whether a master is fit now, and returns whether it has been unfit long enough to ask for relief.
    pub fn wants_relief(&self, is_fit: bool, now: Instant) -> bool {
        if is_fit {
            self.unfit_since.set(None);
            return false;
        }
        let since = self.unfit_since.get().unwrap_or(now);
        self.unfit_since.set(Some(since));
        now - since >= UNFIT_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_pauses_are_a_stutter_and_running_ends_it() {
        let (fitness, mut now) = (Fitness::default(), Instant::now());
        let mut after = |ms| {
            now += Duration::from_millis(ms);
            fitness.stutters(now)
        };
        assert_eq!([0, 600_000, 300, 4700, 300].map(&mut after), [false; 5]);
        assert_eq!([4700, 900, 900].map(&mut after), [true, true, false]);
    }

    #[test]
    fn a_master_wants_relief_after_two_unfit_seconds_in_a_row() {
        let (fitness, start) = (Fitness::default(), Instant::now());
        for (at_ms, is_fit, wants_relief) in [
            (0, false, false),
            (1500, true, false),
            (1600, false, false),
            (3599, false, false),
            (3600, false, true),
            (3700, true, false),
        ] {
            assert_eq!(
                fitness.wants_relief(is_fit, start + Duration::from_millis(at_ms)),
                wants_relief,
                "at {at_ms} ms"
            );
        }
    }
}
