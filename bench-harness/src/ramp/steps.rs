//! Says what a ramp has found at each rate, as a table, as JSON and in words.
use super::search::{Outcome, Search};
use crate::runner::goal::{holds, worst_p99_ms};
use crate::runner::record::Series;
use crate::support::error::BenchError;
use serde::Serialize;
use std::collections::BTreeSet;
use uringmq_bench_report::markdown;
use uringmq_bench_report::numbers::{grouped, rounded};
use uringmq_bench_report::pauses::mark_of_rounds;
use uringmq_bench_report::result::{CPU, LATENESS, LoadResult, P50, P99, P999};
use uringmq_bench_report::stages::{Split, split};

/// The rounds at one rate.
pub(super) struct Step {
    pub load: LoadResult,
    /// The response codes with which sends were refused.
    codes: BTreeSet<i32>,
}

/// The medians of the rounds at one rate.
#[derive(Serialize)]
pub(super) struct RateLine {
    offered_per_s: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    p999_ms: Option<f64>,
    cpu_us: Option<f64>,
    /// The highest of the rounds, not a median.
    worst_p99_ms: Option<f64>,
    /// The parts of `p50_ms` and `p99_ms` that no stage of the broker explains.
    outside_p50_ms: Option<f64>,
    outside_p99_ms: Option<f64>,
    failed: u64,
    paused_rounds: usize,
    held: bool,
}

impl Step {
    pub(super) fn of(series: &Series) -> Step {
        let codes = series.samples.iter().flat_map(|sample| &sample.codes).copied().collect();
        Step { load: series.to_result(), codes }
    }

    pub(super) fn rate(&self) -> f64 {
        self.load.offered_per_s.expect("a ramp runs open loops")
    }

    pub(super) fn outcome(&self, goal_ms: f64) -> Outcome {
        if holds(&self.load, goal_ms) {
            Outcome::Held
        } else if !self.codes.is_empty() && self.load.curves.is_empty() {
            Outcome::Rejected
        } else {
            Outcome::Missed
        }
    }

    pub(super) fn line(&self, goal_ms: f64) -> RateLine {
        let load = &self.load;
        let outside_ms = |figure| split(load, figure).map(|split| split.outside_ms);
        RateLine {
            offered_per_s: self.rate(),
            p50_ms: load.median(P50),
            p99_ms: load.median(P99),
            p999_ms: load.median(P999),
            cpu_us: load.median(CPU),
            worst_p99_ms: worst_p99_ms(load),
            outside_p50_ms: outside_ms(P50),
            outside_p99_ms: outside_ms(P99),
            failed: load.failed,
            paused_rounds: load.paused_rounds,
            held: holds(load, goal_ms),
        }
    }

    /// Says why the rate did not hold.
    fn miss(&self, goal_ms: f64) -> String {
        let rate = &self.load.name;
        let failed = grouped(self.load.failed as f64);
        if !self.codes.is_empty() {
            let hint = if self.outcome(goal_ms) == Outcome::Rejected {
                " Check that the broker is a master, that it accepts --size, and that the user may send."
            } else {
                ""
            };
            return format!("At {rate}, {failed} messages failed, with the response codes {:?}.{hint}", self.codes);
        }
        let p99_ms = match self.load.median(P99) {
            Some(p99_ms) if self.load.failed == 0 => p99_ms,
            _ => return format!("At {rate}, {failed} messages got no response, or did not arrive, in time."),
        };
        if p99_ms <= goal_ms {
            let worst_ms = worst_p99_ms(&self.load).unwrap_or(p99_ms);
            return format!("At {rate} one round stalled, with a p99 of {} ms.", rounded(worst_ms));
        }
        let mut text = format!("At {rate} the p99 was {} ms.", rounded(p99_ms));
        if let Some(Split { stages_ms, outside_ms }) = split(&self.load, P99) {
            text += &format!(
                " The broker's stages explain about {} ms of that. The other {} ms are outside the broker: in the \
                 network, the gRPC gateway, the client and waits for a core.",
                rounded(stages_ms.min(p99_ms)),
                rounded(outside_ms)
            );
        }
        if let Some(late_ms) = self.load.median(LATENESS).filter(|late_ms| *late_ms > goal_ms / 2.0) {
            text += &format!(
                " The generator itself was {} ms late at p99, so it may be the limit: give it a core or a host of its own.",
                rounded(late_ms)
            );
        }
        text
    }
}

pub(super) fn conclusion(goal_ms: f64, search: &Search, steps: &[Step], failure: Option<&BenchError>) -> String {
    let step_at = |rate: Option<f64>| steps.iter().find(|step| Some(step.rate()) == rate);
    let (held, missed) = (step_at(search.highest_held), step_at(search.lowest_missed));
    let mut sentences = Vec::from_iter(failure.map(|error| format!("The ramp ended early: {error}.")));
    match held {
        Some(Step { load, .. }) => {
            sentences.push(format!("The highest rate that held a p99 of {goal_ms} ms is {}.", load.name));
            let rounds = load.figure(P99).map_or(&[][..], |p99| &p99.rounds);
            let slow = rounds.iter().filter(|ms| **ms > goal_ms).count();
            if slow > 0 {
                sentences.push(format!("There, {slow} of {} rounds missed it, so leave a margin.", rounds.len()));
            }
        }
        None if steps.is_empty() => sentences.push("No rate was measured.".to_owned()),
        None => sentences.push(format!("No rate held a p99 of {goal_ms} ms.")),
    }
    match missed {
        Some(step) => sentences.push(step.miss(goal_ms)),
        None if failure.is_none() => sentences.push("That is --to, so the broker may hold more.".to_owned()),
        None => {}
    }
    if held.is_none() && failure.is_none() && missed.is_some_and(|step| step.codes.is_empty()) {
        sentences.push("Lower rates need more --secs. See what the host allows with `uringmq bench floor`.".to_owned());
    }
    sentences.join(" ")
}

pub(super) fn table(steps: &[Step], goal_ms: f64) -> String {
    let heads = [
        "msg/s",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "CPU µs a message",
        "worst round's p99 ms",
        "p99 outside the broker, ms",
        "failed",
        "goal",
    ];
    let shown = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), rounded);
    let mut rows = Vec::new();
    for step in steps {
        let line = step.line(goal_ms);
        let mut cells = vec![format!("{}{}", step.rate(), mark_of_rounds(line.paused_rounds, step.load.rounds()))];
        cells.extend(
            [line.p50_ms, line.p99_ms, line.p999_ms, line.cpu_us, line.worst_p99_ms, line.outside_p99_ms].map(shown),
        );
        cells.extend([line.failed.to_string(), if line.held { "held" } else { "missed" }.to_owned()]);
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_bench_report::result::StageTime;

    fn step(p99_rounds: &[f64]) -> Step {
        let mut load = LoadResult::open(4000.0);
        for ms in p99_rounds {
            load.record(P99, "ms", None, *ms);
        }
        Step { load, codes: BTreeSet::new() }
    }

    #[test]
    fn one_stalled_round_misses_the_goal() {
        let stalled = step(&[5000.0, 1.0, 1.0]);
        assert_eq!(stalled.outcome(2.0), Outcome::Missed);
        assert!(stalled.miss(2.0).contains("one round stalled, with a p99 of 5,000 ms"));
    }

    #[test]
    fn a_miss_blames_the_generator_only_if_that_was_late() {
        let mut missed = step(&[5.0]);
        assert_eq!(missed.miss(2.0), "At 4,000 msg/s the p99 was 5.00 ms.");
        missed.load.record(LATENESS, "ms", None, 1.5);
        assert!(missed.miss(2.0).contains("The generator itself was 1.50 ms late"));
    }

    #[test]
    fn a_miss_says_how_much_of_it_is_outside_the_broker() {
        let mut missed = step(&[482.0]);
        missed.load.record_stages(&[StageTime { key: "5-sync".to_owned(), count: 1, p50_ms: 1.0, p99_ms: 8.0 }]);
        let text = missed.miss(2.0);
        assert!(text.contains("explain about 8.00 ms of that. The other 474 ms are outside the broker"), "{text}");
        assert!(markdown::unpadded(&table(&[missed], 2.0)).contains("| 482 | 474 | 0 | missed |"));
    }

    #[test]
    fn a_rate_is_rejected_only_if_no_send_was_acknowledged() {
        let mut refused = Step { codes: [13].into(), ..step(&[]) };
        refused.load.failed = 100;
        assert_eq!(refused.outcome(2.0), Outcome::Rejected);
        refused.load.curves.push(vec![(50.0, 1.0)]);
        assert_eq!(refused.outcome(2.0), Outcome::Missed);
    }
}
