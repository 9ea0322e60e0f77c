//! Decides whether the rounds of two sides differ by more than their spread explains.
//!
//! Timings scatter by factors, so this is Student's t-test on their logarithms. Two sides are compared in many figures,
//! each of which could differ by chance, so the figures share one allowance for false alarms (Bonferroni's correction).
use statrs::distribution::{ContinuousCDF, StudentsT};

/// Two equal sides are reported as different, in any figure, once in this many comparisons.
pub(super) const FALSE_ALARM_ONE_IN: u32 = 50;
/// A smaller ratio never counts, however closely the rounds agree.
pub(super) const RATIO_MIN: f64 = 1.05;
/// The same for two runs. A host drifts between them, which the rounds of neither show.
pub(super) const RATIO_MIN_BETWEEN_RUNS: f64 = 1.2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Test {
    /// The geometric mean of the second side's rounds, divided by the first's.
    ratio: f64,
    /// The factor, either way, up to which the sides count as equal.
    pub noise: f64,
}

impl Test {
    /// `figures` is the number of figures in which the two sides are compared. Returns `None` unless both sides have
    /// two rounds, and all values are positive.
    pub(crate) fn of(first: &[f64], second: &[f64], figures: usize, ratio_min: f64) -> Option<Test> {
        let (first, second) = (Logarithms::of(first)?, Logarithms::of(second)?);
        let freedom = first.count + second.count - 2.0;
        let variance = (first.squares + second.squares) / freedom;
        let standard_error = (variance * (1.0 / first.count + 1.0 / second.count)).sqrt();
        let chance = 1.0 / f64::from(FALSE_ALARM_ONE_IN) / figures as f64;
        let t = StudentsT::new(0.0, 1.0, freedom).ok()?.inverse_cdf(1.0 - chance / 2.0);
        Some(Test { ratio: (second.mean - first.mean).exp(), noise: (t * standard_error).exp().max(ratio_min) })
    }

    pub(crate) fn differs(self) -> bool {
        self.ratio.max(1.0 / self.ratio) > self.noise
    }

    pub(crate) fn is_higher(self) -> bool {
        self.ratio > 1.0
    }
}

struct Logarithms {
    count: f64,
    mean: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
}

impl Logarithms {
    fn of(values: &[f64]) -> Option<Logarithms> {
        if values.len() < 2 || values.iter().any(|value| *value <= 0.0) {
            return None;
        }
        let count = values.len() as f64;
        let mean = values.iter().map(|value| value.ln()).sum::<f64>() / count;
        Some(Logarithms { count, mean, squares: values.iter().map(|value| (value.ln() - mean).powi(2)).sum() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differs(first: &[f64], second: &[f64]) -> Option<bool> {
        Test::of(first, second, 6, RATIO_MIN).map(Test::differs)
    }

    #[test]
    fn a_difference_counts_only_beyond_the_spread_of_the_rounds() {
        assert_eq!(differs(&[0.20, 0.22, 0.19], &[1.21, 1.30, 1.18]), Some(true));
        assert_eq!(differs(&[1.21, 1.30, 1.18], &[0.20, 0.22, 0.19]), Some(true));
        assert_eq!(differs(&[1.0, 3.0, 2.0], &[3.1, 8.0, 4.0]), Some(false));
        assert_eq!(differs(&[100.0; 3], &[104.0; 3]), Some(false));
    }

    #[test]
    fn one_round_or_a_zero_cannot_be_judged() {
        assert_eq!([differs(&[1.0], &[9.0, 9.0]), differs(&[0.0, 1.0], &[9.0, 9.0])], [None, None]);
    }

    #[test]
    fn the_threshold_is_that_of_the_t_table() {
        // The standard error is 1 with two degrees of freedom, for which the table has 6.965 at 1 % on each side.
        let rounds = [-0.5f64.sqrt(), 0.5f64.sqrt()].map(f64::exp);
        let noise = Test::of(&rounds, &rounds, 1, RATIO_MIN).unwrap().noise;
        assert!((noise.ln() - 6.965).abs() < 0.001, "{noise}");
    }

    #[test]
    fn equal_sides_seldom_differ_even_with_heavy_tails() {
        let mut random = fastrand::Rng::with_seed(1);
        // One round in ten is five times as slow.
        let mut rounds =
            || [(); 3].map(|()| (1.0 + random.f64() + random.f64()) * if random.u8(..10) == 0 { 5.0 } else { 1.0 });
        let alarms = (0..500).filter(|_| (0..6).any(|_| differs(&rounds(), &rounds()) == Some(true))).count();
        assert!((1..=20).contains(&alarms), "{alarms}");
    }
}
