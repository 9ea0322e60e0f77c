//! One slave's progress through its master's log.
use std::time::Instant;

/// Tells when a slave last had the whole log. Under steady load a slave may never report the present end, so it is
/// measured against an earlier one, the *goal*.
#[derive(Clone, Copy)]
pub struct CatchUp {
    goal: u64,
    /// When the master's log ended at `goal`.
    sampled: Instant,
}

impl CatchUp {
    pub fn new(now: Instant) -> Self {
        CatchUp { goal: 0, sampled: now }
    }

    /// Returns the latest time for which the slave is known to have everything that the master had then, or `None` if
    /// that time has not advanced. A report that reaches the goal also sets the next one, to `written`.
    pub fn report(&mut self, acked: u64, written: u64, now: Instant) -> Option<Instant> {
        if acked < self.goal {
            return None;
        }
        let caught_up = if acked >= written { now } else { self.sampled };
        *self = CatchUp { goal: written, sampled: now };
        Some(caught_up)
    }
}

/// Returns the log offset to start sending from, given the slave's report `asked`. An empty slave starts at the last
/// segment.
pub fn start_of(asked: u64, written: u64, segment_bytes: u64) -> u64 {
    if asked > 0 { asked } else { written - written % segment_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_slave_that_trails_the_log_is_caught_up_as_of_its_last_goal() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut catch_up = CatchUp::new(start);
        assert_eq!(catch_up.report(0, 100, at(1)), Some(at(0)));
        assert_eq!(catch_up.report(99, 200, at(2)), None);
        assert_eq!(catch_up.report(100, 300, at(3)), Some(at(1)));
        assert_eq!(catch_up.report(400, 400, at(4)), Some(at(4)));
    }

    #[test]
    fn an_empty_slave_begins_at_the_last_segment() {
        assert_eq!((start_of(0, 100, 128), start_of(0, 300, 128), start_of(0, 256, 128)), (0, 256, 256));
        assert_eq!((start_of(7, 300, 128), start_of(900, 300, 128)), (7, 900));
    }
}
