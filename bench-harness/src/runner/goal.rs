//! `--p99` of `bench ramp` and `bench sweep`: whether an open loop meets a goal for its latency.
use uringmq_bench_report::result::{LoadResult, P99};
use uringmq_config::typed::{InputError, Unit};

/// One slow round may be the host's noise, but one whose p99 is this many times the goal is a stall that users would see.
const WORST_ROUND_FACTOR_MAX: f64 = 10.0;

/// Returns the goal in ms.
pub(crate) fn parse(text: &str) -> Result<f64, InputError> {
    Unit::MILLISECONDS.fractional(text, &(0.001..=10_000.0))
}

pub(crate) fn holds(load: &LoadResult, goal_ms: f64) -> bool {
    let has_stalled = worst_p99_ms(load) > Some(goal_ms * WORST_ROUND_FACTOR_MAX);
    load.failed == 0 && !has_stalled && load.median(P99).is_some_and(|ms| ms <= goal_ms)
}

pub(crate) fn worst_p99_ms(load: &LoadResult) -> Option<f64> {
    load.figure(P99)?.rounds.iter().copied().reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_holds_by_its_median_round_unless_a_round_stalls_or_a_message_fails() {
        for (p99_rounds, failed, wanted) in [
            (&[1.0, 2.0, 9.0][..], 0, true),
            (&[1.0, 2.1, 9.0], 0, false),
            (&[5000.0, 1.0, 1.0], 0, false),
            (&[1.0], 1, false),
            (&[], 0, false),
        ] {
            let mut load = LoadResult { failed, ..LoadResult::open(4000.0) };
            for ms in p99_rounds {
                load.record(P99, "ms", None, *ms);
            }
            assert_eq!(holds(&load, 2.0), wanted, "{p99_rounds:?}");
        }
    }
}
