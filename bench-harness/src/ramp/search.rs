//! Chooses the rates of a ramp. If the first rate holds, it doubles until one is missed; otherwise it is halved until
//! one holds. The gap between the highest rate that held and the lowest that was missed is then halved a few times.
use crate::support::error::BenchError;
use std::ops::RangeInclusive;

/// Three halvings narrow a factor of two to about 9 %.
const REFINEMENTS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Held,
    Missed,
    /// Every send was refused. That is no overload, so a lower rate would not help.
    Rejected,
}

pub(super) struct Search {
    first: f64,
    allowed: RangeInclusive<f64>,
    pub highest_held: Option<f64>,
    pub lowest_missed: Option<f64>,
    refinements: usize,
}

impl Search {
    pub(super) fn new(first: f64, allowed: RangeInclusive<f64>) -> Search {
        Search { first, allowed, highest_held: None, lowest_missed: None, refinements: 0 }
    }

    /// Calls `try_rate` with each rate, until the search is over or a call fails.
    pub(super) fn run(
        &mut self,
        mut try_rate: impl FnMut(f64) -> Result<Outcome, BenchError>,
    ) -> Result<(), BenchError> {
        while let Some(rate) = self.next_rate() {
            let outcome = try_rate(rate)?;
            if self.highest_held.is_some() && self.lowest_missed.is_some() {
                self.refinements += 1;
            }
            match outcome {
                Outcome::Held => self.highest_held = Some(rate),
                Outcome::Missed | Outcome::Rejected => self.lowest_missed = Some(rate),
            }
            if outcome == Outcome::Rejected && self.highest_held.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn next_rate(&self) -> Option<f64> {
        let (lowest, highest) = (*self.allowed.start(), *self.allowed.end());
        match (self.highest_held, self.lowest_missed) {
            (None, None) => Some(self.first),
            (None, Some(missed)) => (missed > lowest).then(|| (missed / 2.0).floor().max(lowest)),
            (Some(held), None) => (held < highest).then(|| (2.0 * held).min(highest)),
            (Some(held), Some(missed)) => {
                let between = two_digits((held * missed).sqrt());
                (self.refinements < REFINEMENTS && held < between && between < missed).then_some(between)
            }
        }
    }
}

fn two_digits(rate: f64) -> f64 {
    let unit = 10f64.powf(rate.log10().floor() - 1.0).max(1.0);
    (rate / unit).round() * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rates that are tried on a broker that holds up to `capacity`, and the result.
    fn search(last: f64, capacity: f64) -> (Vec<f64>, Option<f64>) {
        search_with(last, |rate| if rate <= capacity { Outcome::Held } else { Outcome::Missed })
    }

    fn search_with(last: f64, outcome: impl Fn(f64) -> Outcome) -> (Vec<f64>, Option<f64>) {
        let mut search = Search::new(1000.0, 100.0..=last);
        let mut tried = Vec::new();
        let try_rate = |rate| {
            tried.push(rate);
            assert!(tried.len() < 30, "{tried:?}");
            Ok(outcome(rate))
        };
        search.run(try_rate).unwrap();
        (tried, search.highest_held)
    }

    #[test]
    fn after_a_first_miss_the_rate_is_halved_until_one_holds_and_then_closes_in() {
        assert_eq!(search(1e6, 310.0), (vec![1000.0, 500.0, 250.0, 350.0, 300.0, 320.0], Some(300.0)));
    }

    #[test]
    fn a_broker_that_refuses_everything_is_not_tried_at_lower_rates() {
        assert_eq!(search_with(1e6, |_| Outcome::Rejected), (vec![1000.0], None));
    }

    #[test]
    fn the_rate_doubles_until_a_miss_and_then_closes_in() {
        assert_eq!(search(1e6, 5000.0), (vec![1000.0, 2000.0, 4000.0, 8000.0, 5700.0, 4800.0, 5200.0], Some(4800.0)));
    }

    #[test]
    fn the_search_ends_at_the_highest_or_the_lowest_rate() {
        assert_eq!(search(3000.0, 1e9), (vec![1000.0, 2000.0, 3000.0], Some(3000.0)));
        assert_eq!(search(3000.0, 10.0), (vec![1000.0, 500.0, 250.0, 125.0, 100.0], None));
        assert_eq!(search(1010.0, 1000.0), (vec![1000.0, 1010.0], Some(1000.0)));
    }
}
