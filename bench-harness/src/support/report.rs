//! A round's measurements and their output: a progress line on a terminal, one line per round, optional JSON, and
//! median and spread.
use crate::support::error::BenchError;
use crate::support::hlog::Hlog;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::time::Duration;
use uringmq_bench_report::numbers::{Curve, median};
use uringmq_bench_report::pauses::{Pauses, mark_of_rounds};
use uringmq_proto::codes::response;

/// Counts of one round; latencies in nanoseconds.
#[derive(Clone)]
pub(crate) struct Tally {
    pub(crate) latency: Histogram<u64>,
    pub(crate) msgs: u64,
    pub(crate) bytes: u64,
    /// Requests by response code.
    pub(crate) codes: BTreeMap<i32, u64>,
    /// Requests that got no response or, in an end-to-end load, messages that never reached a consumer.
    pub(crate) missing: u64,
    /// The generator's own largest delay behind its send schedule.
    pub(crate) late_ns: u64,
    /// That delay for each request of an open loop.
    pub(crate) lateness: Histogram<u64>,
    /// Message totals for the whole round; `None` for loads that do not send.
    pub(crate) totals: Option<Totals>,
    pub(crate) pauses: Pauses,
}

/// The messages of a whole round, including its warm-up and the responses after its end.
#[derive(Serialize, Clone, Copy, Debug, PartialEq)]
pub(crate) struct Totals {
    pub(crate) acknowledged: u64,
    /// Messages that were rejected or got no response.
    pub(crate) refused: u64,
}

/// The percentiles of a round's JSON line.
const PERCENTILES: [f64; 11] = [50.0, 75.0, 90.0, 95.0, 98.0, 99.0, 99.5, 99.8, 99.9, 99.95, 99.99];
const LATENCY_MAX_NS: u64 = 600_000_000_000;

impl Default for Tally {
    fn default() -> Self {
        let histogram = |digits| Histogram::new_with_bounds(1, LATENCY_MAX_NS, digits).expect("the bounds are valid");
        Tally {
            latency: histogram(3),
            lateness: histogram(2),
            msgs: 0,
            bytes: 0,
            codes: BTreeMap::new(),
            missing: 0,
            late_ns: 0,
            totals: None,
            pauses: Pauses::default(),
        }
    }
}

impl Tally {
    pub(crate) fn took(&mut self, ns: u64) {
        self.latency.saturating_record(ns.max(1));
    }

    pub(crate) fn was_late(&mut self, ns: u64) {
        self.late_ns = self.late_ns.max(ns);
        self.lateness.saturating_record(ns.max(1));
    }

    pub(crate) fn curve(&self) -> Curve {
        PERCENTILES.map(|at| (at, self.latency.value_at_percentile(at) as f64 / 1e6)).to_vec()
    }

    pub(crate) fn errors(&self) -> u64 {
        self.codes.iter().filter(|(code, _)| **code != response::SUCCESS).map(|(_, count)| count).sum::<u64>()
            + self.missing
    }

    pub(crate) fn metrics(&self, over: Duration) -> Metrics {
        let ms = |quantile: f64| self.latency.value_at_quantile(quantile) as f64 / 1e6;
        let secs = over.as_secs_f64().max(1e-9);
        Metrics {
            msg_per_s: self.msgs as f64 / secs,
            mb_per_s: self.bytes as f64 / secs / 1e6,
            p50_ms: ms(0.5),
            p99_ms: ms(0.99),
            p999_ms: ms(0.999),
            p9999_ms: ms(0.9999),
            max_ms: self.latency.max() as f64 / 1e6,
        }
    }
}

#[derive(Serialize, Clone, Copy, Debug, PartialEq)]
pub(crate) struct Metrics {
    pub(crate) msg_per_s: f64,
    pub(crate) mb_per_s: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) p9999_ms: f64,
    pub(crate) max_ms: f64,
}

impl Metrics {
    fn fields(&self) -> [f64; 7] {
        [self.msg_per_s, self.mb_per_s, self.p50_ms, self.p99_ms, self.p999_ms, self.p9999_ms, self.max_ms]
    }

    /// Aggregates each metric separately over all rounds. `choose` gets the metric's values in ascending order.
    fn of_each(rounds: &[Metrics], choose: impl Fn(&[f64]) -> f64) -> Metrics {
        let field = |at: usize| {
            let mut values: Vec<f64> = rounds.iter().map(|round| round.fields()[at]).collect();
            values.sort_by(f64::total_cmp);
            choose(&values)
        };
        Metrics {
            msg_per_s: field(0),
            mb_per_s: field(1),
            p50_ms: field(2),
            p99_ms: field(3),
            p999_ms: field(4),
            p9999_ms: field(5),
            max_ms: field(6),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct RoundLine<'a> {
    kind: &'a str,
    round: u32,
    msgs: u64,
    errors: u64,
    secs: f64,
    #[serde(flatten)]
    metrics: Metrics,
    generator_late_ms: f64,
    #[serde(flatten)]
    pauses: Pauses,
    codes: &'a BTreeMap<i32, u64>,
    #[serde(flatten)]
    totals: Option<Totals>,
    percentiles_ms: Curve,
}

impl<'a> RoundLine<'a> {
    pub(crate) fn new(kind: &'a str, round: u32, tally: &'a Tally, over: Duration) -> Self {
        RoundLine {
            kind,
            round,
            msgs: tally.msgs,
            errors: tally.errors(),
            secs: over.as_secs_f64(),
            metrics: tally.metrics(over),
            generator_late_ms: tally.late_ns as f64 / 1e6,
            pauses: tally.pauses,
            codes: &tally.codes,
            totals: tally.totals,
            percentiles_ms: tally.curve(),
        }
    }
}

#[derive(Serialize)]
struct StagesLine<'a> {
    kind: &'a str,
    stages_us: BTreeMap<&'a str, &'a str>,
}

#[derive(Serialize)]
struct SummaryLine<'a> {
    kind: &'a str,
    rounds: usize,
    paused_rounds: usize,
    errors: u64,
    median: Metrics,
    min: Metrics,
    max: Metrics,
}

/// Prints each round's results as it ends, and a summary after the last.
pub(crate) struct Report {
    kind: &'static str,
    json: bool,
    terminal: bool,
    rounds: Vec<Metrics>,
    paused_rounds: usize,
    errors: u64,
    hlog: RefCell<Option<Hlog>>,
}

/// The name of a round's measured phase, which follows the warm-up.
pub(crate) const MEASURING: &str = "measuring";

impl Report {
    /// Creates a report. If `hlog` is given, latencies are also written to that HdrHistogram log.
    pub(crate) fn new(kind: &'static str, json: bool, hlog: Option<&Path>) -> Result<Self, BenchError> {
        let terminal = !json && std::io::stderr().is_terminal();
        let hlog = RefCell::new(hlog.map(|path| Hlog::create(path, kind)).transpose()?);
        Ok(Report { kind, json, terminal, rounds: Vec::new(), paused_rounds: 0, errors: 0, hlog })
    }

    /// Updates the latency log and, on a terminal, the progress line. `over` is the time since the phase began.
    pub(crate) fn progress(&self, phase: &str, tally: &Tally, over: Duration) {
        if let Some(hlog) = &mut *self.hlog.borrow_mut()
            && phase == MEASURING
        {
            hlog.log_if_due(&tally.latency, over);
        }
        if self.terminal {
            let metrics = tally.metrics(over);
            eprint!(
                "\r\x1b[K{} {phase} {:5.1} s  {:>9.0} msg/s  p50 {:.3} p99 {:.3} ms  errors {}",
                self.kind,
                over.as_secs_f64(),
                metrics.msg_per_s,
                metrics.p50_ms,
                metrics.p99_ms,
                tally.errors(),
            );
            let _ = std::io::stderr().flush();
        }
    }

    pub(crate) fn round(&mut self, tally: &Tally, over: Duration) {
        let metrics = tally.metrics(over);
        if let Some(hlog) = self.hlog.get_mut() {
            hlog.end_round(&tally.latency, over, tally.pauses);
        }
        self.rounds.push(metrics);
        self.paused_rounds += usize::from(tally.pauses.any());
        self.errors += tally.errors();
        let line = RoundLine::new(self.kind, self.rounds.len() as u32, tally, over);
        if self.json {
            return print_json(&line);
        }
        if self.terminal {
            eprint!("\r\x1b[K");
        }
        println!(
            "{} round {}: {} messages in {:.2} s: {}; errors {} codes {:?}{}",
            self.kind,
            line.round,
            line.msgs,
            line.secs,
            text(&metrics),
            line.errors,
            tally.codes,
            tally.pauses.mark()
        );
        if tally.late_ns > 1_000_000 {
            println!("  (the generator itself was up to {:.1} ms late)", line.generator_late_ms);
        }
    }

    /// Prints the broker's latency statistics for each pipeline stage.
    pub(crate) fn stages(&self, stages: &[(String, String)]) {
        if self.json {
            let stages: BTreeMap<&str, &str> =
                stages.iter().map(|(name, summary)| (name.as_str(), summary.as_str())).collect();
            return print_json(&StagesLine { kind: self.kind, stages_us: stages });
        }
        if stages.is_empty() {
            println!("  this broker does not report stage latencies");
        }
        for (name, summary) in stages {
            println!("  {name:<9} {summary}");
        }
    }

    /// Prints the median and spread if there was more than one round, and finishes the latency log.
    pub(crate) fn end(self) -> Result<(), BenchError> {
        if self.rounds.len() > 1 {
            self.summary();
        }
        self.hlog.into_inner().map_or(Ok(()), Hlog::finish)
    }

    fn summary(&self) {
        let line = SummaryLine {
            kind: self.kind,
            rounds: self.rounds.len(),
            paused_rounds: self.paused_rounds,
            errors: self.errors,
            median: Metrics::of_each(&self.rounds, median),
            min: Metrics::of_each(&self.rounds, |sorted| sorted[0]),
            max: Metrics::of_each(&self.rounds, |sorted| sorted[sorted.len() - 1]),
        };
        if self.json {
            return print_json(&line);
        }
        let mark = mark_of_rounds(line.paused_rounds, line.rounds);
        println!("{} median of {}: {}{mark}", self.kind, line.rounds, text(&line.median));
        println!("{} smallest: {}", self.kind, text(&line.min));
        println!("{} largest: {}", self.kind, text(&line.max));
    }
}

fn text(metrics: &Metrics) -> String {
    format!(
        "{:.0} msg/s {:.1} MB/s, ms: p50 {:.3} p99 {:.3} p99.9 {:.3} p99.99 {:.3} max {:.3}",
        metrics.msg_per_s,
        metrics.mb_per_s,
        metrics.p50_ms,
        metrics.p99_ms,
        metrics.p999_ms,
        metrics.p9999_ms,
        metrics.max_ms
    )
}

pub(crate) fn print_json(line: &impl Serialize) {
    println!("{}", serde_json::to_string(line).expect("plain numbers and text"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_come_from_counts_and_latencies() {
        let mut tally = Tally::default();
        (1..=1000).for_each(|ms| tally.took(ms * 1_000_000));
        (tally.msgs, tally.bytes, tally.missing) = (1000, 2_000_000, 3);
        tally.codes.extend([(0, 990), (2, 10)]);
        assert_eq!(tally.errors(), 13);
        let metrics = tally.metrics(Duration::from_secs(2));
        assert_eq!((metrics.msg_per_s, metrics.mb_per_s), (500.0, 1.0));
        for (got, want) in
            [(metrics.p50_ms, 500.0), (metrics.p99_ms, 990.0), (metrics.p999_ms, 999.0), (metrics.max_ms, 1000.0)]
        {
            assert!((got - want).abs() / want < 0.002, "{got} for {want}");
        }
        tally.took(u64::MAX);
        assert!(tally.metrics(Duration::from_secs(2)).max_ms >= 600_000.0, "the longest is kept, not dropped");
    }

    #[test]
    fn each_metric_has_its_own_median() {
        let metrics = |n: f64| Metrics {
            msg_per_s: n,
            mb_per_s: -n,
            p50_ms: n * n,
            p99_ms: 0.0,
            p999_ms: 0.0,
            p9999_ms: 0.0,
            max_ms: 100.0 - n,
        };
        let all = [metrics(3.0), metrics(-1.0), metrics(2.0)];
        let middle = Metrics::of_each(&all, median);
        assert_eq!((middle.msg_per_s, middle.mb_per_s, middle.p50_ms, middle.max_ms), (2.0, -2.0, 4.0, 98.0));
        assert_eq!(median(&[1.0, 2.0, 4.0, 9.0]), 3.0);
    }
}
