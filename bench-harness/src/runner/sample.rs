//! What one run of a job has measured.
use super::load::Load;
use super::metric::Metric;
use super::rounds::Noise;
use crate::support::error::BenchError;
use crate::support::report::Tally;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::time::Duration;
use uringmq_bench_report::numbers::{Curve, rounded};
use uringmq_bench_report::result::{DiskWait, StageTime};
use uringmq_proto::codes::response;

#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    pub figures: BTreeMap<Metric, f64>,
    /// Empty if the sample has no latencies.
    pub curve: Curve,
    pub stages: Vec<StageTime>,
    pub waits_for: DiskWait,
    /// `None` for a figure that does not depend on timing.
    pub noise: Option<Noise>,
    /// The messages that were acknowledged or consumed, the warm-up included.
    pub messages: u64,
    /// The bytes that a consumer got.
    pub bytes: u64,
    /// The messages that were rejected or got no response, the warm-up included.
    pub refused: u64,
    /// The acknowledged messages that did not reach a consumer.
    pub missing: u64,
    /// The messages of the measured period that were refused or are missing.
    pub failed: u64,
    /// The response codes with which those were refused.
    pub codes: BTreeSet<i32>,
    /// The number of assignments that a push consumer got.
    pub assignments: Option<usize>,
}

impl Sample {
    pub(crate) fn of_figure(metric: Metric, value: f64, noise: Option<Noise>) -> Sample {
        Sample { figures: [(metric, value)].into(), noise, ..Sample::default() }
    }

    /// Converts a generator's counts, whose measured period lasted for `over`.
    pub(super) fn of(load: &Load, tally: &Tally, over: Duration) -> Sample {
        let metrics = tally.metrics(over);
        let mut sample = Sample {
            noise: Some(Noise { steal: 0.0, pauses: tally.pauses }),
            messages: tally.totals.map_or(tally.msgs, |totals| totals.acknowledged),
            bytes: tally.bytes,
            refused: tally.totals.map_or(tally.errors(), |totals| totals.refused),
            missing: if load.ends_at_receipt() { tally.missing } else { 0 },
            failed: tally.errors(),
            codes: tally.codes.keys().copied().filter(|code| *code != response::SUCCESS).collect(),
            ..Sample::default()
        };
        sample.set(Metric::MsgPerS, metrics.msg_per_s);
        // Refusals are fast, so a round without an acknowledged message has no latency.
        if !load.sends() || tally.msgs == 0 {
            return sample;
        }
        sample.curve = tally.curve();
        sample.set(Metric::P50, metrics.p50_ms);
        sample.set(Metric::P99, metrics.p99_ms);
        sample.set(Metric::P999, metrics.p999_ms);
        if !tally.lateness.is_empty() {
            sample.set(Metric::Lateness, tally.lateness.value_at_quantile(0.99) as f64 / 1e6);
        }
        sample
    }

    pub(crate) fn get(&self, metric: Metric) -> Option<f64> {
        self.figures.get(&metric).copied()
    }

    /// Ignores the result of a division by zero.
    pub(crate) fn set(&mut self, metric: Metric, value: f64) {
        if value.is_finite() {
            self.figures.insert(metric, value);
        }
    }

    pub(crate) fn stage(&self, key: &str) -> Option<&StageTime> {
        self.stages.iter().find(|stage| stage.key == key)
    }

    pub(crate) fn steal(&self) -> f64 {
        self.noise.map_or(0.0, |noise| noise.steal)
    }

    pub(crate) fn has_paused(&self) -> bool {
        self.noise.is_some_and(|noise| noise.pauses.any())
    }

    pub(crate) fn refused_percent(&self) -> f64 {
        self.refused as f64 * 100.0 / (self.messages + self.refused).max(1) as f64
    }

    pub(crate) fn check_none_missing(&self) -> Result<(), BenchError> {
        crate::load::e2e::check_none_missing(self.missing)
    }
}

/// A line of progress, from which the spread between rounds can be seen.
impl Display for Sample {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for (metric, value) in self.figures.iter().filter(|(metric, _)| **metric != Metric::Lateness) {
            parts.push(format!("{} {} {}", metric.figure(), rounded(*value), metric.unit()));
        }
        parts.extend(self.assignments.map(|count| format!("assignments {count}")));
        if self.steal() >= 1.0 {
            parts.push(format!("steal time {:.1} %", self.steal()));
        }
        write!(f, "{}{}", parts.join(", "), self.noise.map_or_else(String::new, |noise| noise.pauses.mark()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{SEND, named};
    use super::*;
    use crate::support::report::Totals;

    const OVER: Duration = Duration::from_secs(2);

    #[test]
    fn figures_are_of_the_measured_period_and_counts_of_the_warm_up_too() {
        let totals = Some(Totals { acknowledged: 150, refused: 50 });
        let mut tally = Tally { msgs: 100, totals, codes: [(0, 100), (2, 7)].into(), ..Tally::default() };
        tally.took(2000);
        let sample = Sample::of(&SEND, &tally, OVER);
        assert_eq!([Metric::MsgPerS, Metric::P50].map(|metric| sample.get(metric)), [Some(50.0), Some(0.002)]);
        assert_eq!((sample.messages, sample.refused_percent(), sample.failed), (150, 25.0, 7));
        assert_eq!(sample.codes, [2].into());
    }

    #[test]
    fn a_drain_and_a_period_without_messages_have_no_latency() {
        let drained = Sample::of(&named("drain"), &Tally { msgs: 100, ..Tally::default() }, OVER);
        assert_eq!((drained.messages, drained.get(Metric::P50)), (100, None));
        assert_eq!(Sample::of(&SEND, &Tally::default(), OVER).get(Metric::P50), None);
    }
}
