//! Chooses the rates of a ramp. The rate doubles until one is missed. The gap between the highest rate that held and
//! the lowest that was missed is then halved a few times.

/// Three halvings narrow a factor of two to about 9 %.
const REFINEMENTS: usize = 3;

pub(super) struct Search {
    first: f64,
    last: f64,
    pub highest_held: Option<f64>,
    pub lowest_missed: Option<f64>,
    refinements: usize,
}

impl Search {
    pub(crate) fn new(first: f64, last: f64) -> Search {
        Search { first, last, highest_held: None, lowest_missed: None, refinements: 0 }
    }

    pub(crate) fn next_rate(&self) -> Option<f64> {
        match (self.highest_held, self.lowest_missed) {
            (None, None) => Some(self.first),
            (None, Some(_)) => None,
            (Some(held), None) => (held < self.last).then(|| (2.0 * held).min(self.last)),
            (Some(held), Some(missed)) => {
                let between = two_digits((held * missed).sqrt());
                (self.refinements < REFINEMENTS && held < between && between < missed).then_some(between)
            }
        }
    }

    pub(crate) fn record(&mut self, rate: f64, has_held: bool) {
        self.refinements += usize::from(self.lowest_missed.is_some());
        if has_held {
            self.highest_held = Some(rate);
        } else {
            self.lowest_missed = Some(rate);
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
        let (mut search, mut tried) = (Search::new(1000.0, last), Vec::new());
        while let Some(rate) = search.next_rate() {
            search.record(rate, rate <= capacity);
            tried.push(rate);
            assert!(tried.len() < 30, "{tried:?}");
        }
        (tried, search.highest_held)
    }

    #[test]
    fn the_rate_doubles_until_a_miss_and_then_closes_in() {
        assert_eq!(search(1e6, 5000.0), (vec![1000.0, 2000.0, 4000.0, 8000.0, 5700.0, 4800.0, 5200.0], Some(4800.0)));
    }

    #[test]
    fn the_search_ends_at_the_last_rate_or_if_the_first_is_missed() {
        assert_eq!(search(3000.0, 1e9), (vec![1000.0, 2000.0, 3000.0], Some(3000.0)));
        assert_eq!(search(3000.0, 10.0), (vec![1000.0], None));
        assert_eq!(search(1010.0, 1000.0), (vec![1000.0, 1010.0], Some(1000.0)));
    }
}
