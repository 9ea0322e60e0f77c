//! Decides how long the check scan may wait at half messages that it could only copy, such as those without a connected
//! producer.
//!
//! Waiting saves a copy of each on every pass. But the ended transactions behind them stay in memory meanwhile, and
//! every start reads them. So the scan moves on once there are too many.

/// The number of settled entries that may pile up for each half message that a pass would copy, and in all.
const SETTLED_BEHIND_EACH: usize = 128;
const SETTLED_BEHIND_MAX: usize = 65_536;

/// Counts the entries of the half queue from the scan's position on.
#[derive(Default)]
pub struct Lookahead {
    open: usize,
    settled: usize,
}

impl Lookahead {
    pub fn add_open(&mut self) {
        self.open += 1;
    }

    pub fn add_settled(&mut self) {
        self.settled += 1;
    }

    /// With no open half message before it, even one settled entry is worth a pass.
    pub fn is_worth_a_pass(&self) -> bool {
        self.settled > SETTLED_BEHIND_MAX.min(self.open * SETTLED_BEHIND_EACH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_runs_once_too_many_settled_entries_wait() {
        for (open, settled_max) in [(0, 0), (1, 128), (3, 384), (512, 65_536), (1000, 65_536)] {
            let mut ahead = Lookahead::default();
            for _ in 0..open {
                ahead.add_open();
            }
            for _ in 0..settled_max {
                ahead.add_settled();
            }
            assert!(!ahead.is_worth_a_pass(), "{open} open");
            ahead.add_settled();
            assert!(ahead.is_worth_a_pass(), "{open} open");
        }
    }
}
