//! Counts what has happened to timers since startup.
use std::cell::Cell;

/// Rates are averages over at least this long.
const SAMPLE_MS: i64 = 10_000;

#[derive(Clone, Copy)]
pub enum Step {
    Enqueued,
    Delivered,
    Recalled,
    Rolled,
    /// The record was undeliverable.
    Skipped,
}

/// Messages per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    pub enqueued: f64,
    pub delivered: f64,
}

/// The counts at the start of a sampling period.
#[derive(Clone, Copy, Default)]
struct Sample {
    at_ms: i64,
    enqueued: u64,
    delivered: u64,
}

#[derive(Default)]
pub struct Totals {
    /// Indexed by [`Step`].
    counts: [Cell<u64>; 5],
    sample: Cell<Sample>,
    rates: Cell<Rates>,
}

impl Totals {
    pub fn count(&self, step: Step) {
        self.counts[step as usize].update(|count| count + 1);
    }

    pub fn of(&self, step: Step) -> u64 {
        self.counts[step as usize].get()
    }

    /// The sum of all counts. If it is unchanged, the service has been idle.
    pub fn work(&self) -> u64 {
        self.counts.iter().map(Cell::get).sum()
    }

    /// The rates of the last sampling period.
    pub fn rates(&self) -> Rates {
        self.rates.get()
    }

    /// Ends the sampling period if it is long enough.
    pub fn sample(&self, now_ms: i64) {
        let before = self.sample.get();
        let period_ms = now_ms - before.at_ms;
        if (0..SAMPLE_MS).contains(&period_ms) {
            return;
        }
        let now = Sample { at_ms: now_ms, enqueued: self.of(Step::Enqueued), delivered: self.of(Step::Delivered) };
        let is_measured = period_ms > 0 && before.at_ms > 0;
        let rate = |count: u64| if is_measured { count as f64 * 1000.0 / period_ms as f64 } else { 0.0 };
        self.rates.set(Rates {
            enqueued: rate(now.enqueued - before.enqueued),
            delivered: rate(now.delivered - before.delivered),
        });
        self.sample.set(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_whole_periods_after_the_first_sample() {
        let totals = Totals::default();
        totals.count(Step::Enqueued);
        totals.sample(50_000);
        for step in [Step::Enqueued, Step::Enqueued, Step::Delivered, Step::Recalled, Step::Rolled, Step::Skipped] {
            totals.count(step);
        }
        totals.sample(59_999);
        assert_eq!(totals.rates(), Rates::default());
        totals.sample(60_000);
        assert_eq!(totals.rates(), Rates { enqueued: 0.2, delivered: 0.1 });
        assert_eq!(totals.work(), 7);
    }
}
