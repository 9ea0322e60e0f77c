//! The line of each combination in a sweep's table and JSON.
use super::{Jobs, SweepArgs};
use crate::runner::goal;
use crate::runner::job::Job;
use crate::runner::metric::Metric;
use crate::runner::record::Record;
use crate::runner::summary;
use serde::Serialize;
use uringmq_bench_report::markdown;
use uringmq_bench_report::numbers::grouped;
use uringmq_bench_report::pauses::mark_of_rounds;

/// The median results of one combination over all rounds.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Point {
    conf: String,
    /// Throughput in the closed loop.
    msg_per_s: f64,
    /// Median latency in the first open loop, which also yields the percentiles below.
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    /// Requests of all loads that were refused or never answered, in all rounds.
    refused: u64,
    /// Rounds in which the machine paused during any load.
    paused_rounds: usize,
    #[serde(skip)]
    finished_rounds: usize,
    /// Whether the point is on the Pareto front of throughput and p99.9 latency.
    front: bool,
    /// With `--p99`.
    #[serde(flatten)]
    held: Option<Held>,
    /// The results of `--loads`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    loads: Vec<summary::Line>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Held {
    goal_p99_ms: f64,
    /// The highest `--rate` that met the goal.
    highest_held_per_s: Option<f64>,
}

/// The number of rounds that a combination has finished.
pub(super) fn rounds(record: &Record) -> usize {
    record.series.first().map_or(0, |series| series.samples.len())
}

impl Point {
    /// `further` has the lines of all combinations.
    pub(super) fn of(record: &Record, jobs: &Jobs, goal_ms: Option<f64>, further: &[summary::Line]) -> Point {
        let series = |job: &Job| record.keyed(&job.key).expect("a round records all its jobs");
        let of_open = |metric| series(&jobs.open[0]).median(metric).unwrap_or_default();
        let has_paused = |round: &usize| record.series.iter().any(|series| series.samples[*round].has_paused());
        let held = |goal_p99_ms| {
            let holding = jobs.open.iter().filter(|job| goal::holds(&series(job).to_result(), goal_p99_ms));
            Held {
                goal_p99_ms,
                highest_held_per_s: holding.filter_map(|job| job.load.offered_per_s()).reduce(f64::max),
            }
        };
        Point {
            conf: record.name.clone(),
            msg_per_s: series(&jobs.closed).median(Metric::MsgPerS).unwrap_or_default(),
            p50_ms: of_open(Metric::P50),
            p99_ms: of_open(Metric::P99),
            p999_ms: of_open(Metric::P999),
            refused: record.series.iter().flat_map(|series| &series.samples).map(|sample| sample.failed).sum(),
            paused_rounds: (0..rounds(record)).filter(has_paused).count(),
            finished_rounds: rounds(record),
            front: false,
            held: goal_ms.map(held),
            loads: further.iter().filter(|line| line.side == record.name).cloned().collect(),
        }
    }

    fn highest_held_per_s(&self) -> Option<f64> {
        self.held?.highest_held_per_s
    }
}

pub(super) fn mark_front(points: &mut [Point]) {
    let beats = |a: &Point, b: &Point| {
        let (no_worse, better) =
            (a.msg_per_s >= b.msg_per_s && a.p999_ms <= b.p999_ms, a.msg_per_s > b.msg_per_s || a.p999_ms < b.p999_ms);
        a.refused == 0 && no_worse && better
    };
    // Refusals are fast, so a combination that has them does not compete.
    let is_on_front = |point: &Point| point.refused == 0 && !points.iter().any(|other| beats(other, point));
    let front = Vec::from_iter(points.iter().map(is_on_front));
    points.iter_mut().zip(front).for_each(|(point, front)| point.front = front);
}

/// Names the combinations that meet the goal at the highest rate.
pub(super) fn conclusion(points: &[Point], goal_ms: f64) -> String {
    let Some(highest) = points.iter().filter_map(Point::highest_held_per_s).reduce(f64::max) else {
        return format!("No combination held a p99 of {goal_ms} ms at any --rate.");
    };
    let best = points.iter().filter(|point| point.highest_held_per_s() == Some(highest));
    let names = Vec::from_iter(best.map(|point| format!("“{}”", point.conf))).join(", ");
    format!("The highest --rate that held a p99 of {goal_ms} ms is {} msg/s, with {names}.", grouped(highest))
}

pub(super) fn table(args: &SweepArgs, points: &[Point]) -> String {
    let closed = format!("closed {} x {}, msg/s", args.conns, args.inflight);
    let open = format!("open {:.0}/s: p50 ms", args.rate[0]);
    let mut heads =
        ["configuration", &closed, &open, "p99 ms", "p99.9 ms", "refused", "front"].map(str::to_owned).to_vec();
    heads.extend(args.p99.map(|goal_ms| format!("holds a p99 of {goal_ms} ms at msg/s")));
    let latency = |ms: f64| if ms > 0.0 { format!("{ms:.3}") } else { "-".to_owned() };
    let rate = |held: Held| held.highest_held_per_s.map_or_else(|| "none".to_owned(), |rate| rate.to_string());
    let mut rows = Vec::new();
    for point in points {
        let label = point.conf.clone() + &mark_of_rounds(point.paused_rounds, point.finished_rounds);
        let front = if point.front { "*" } else { "" };
        let mut cells = vec![label, format!("{:.0}", point.msg_per_s)];
        cells.extend([point.p50_ms, point.p99_ms, point.p999_ms].map(latency));
        cells.extend([point.refused.to_string(), front.to_owned()]);
        cells.extend(point.held.map(rate));
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

#[cfg(test)]
mod tests {
    use super::super::tests::args;
    use super::*;
    use crate::runner::rounds::Rounds;
    use crate::runner::sample::Sample;

    fn at(msg_per_s: f64, p999_ms: f64) -> Point {
        Point { msg_per_s, p999_ms, ..Point::default() }
    }

    #[test]
    fn the_goal_names_the_highest_rate_that_each_combination_holds() {
        let args = args("--set a=1 --rate 2000,100,500 --p99 2");
        let jobs = args.jobs().unwrap();
        let points = [("a=1", [9.0, 1.0, 2.0]), ("a=2", [9.0, 1.0, 3.0]), ("a=3", [9.0; 3])].map(|(name, p99s_ms)| {
            let mut record = Record::new(name.to_owned(), Rounds::exactly(1));
            for (job, ms) in jobs.open.iter().zip(p99s_ms) {
                record.add(job, Sample::of_figure(Metric::P99, ms, None));
            }
            record.add(&jobs.closed, Sample::default());
            Point::of(&record, &jobs, args.p99, &[])
        });
        assert_eq!(points.each_ref().map(Point::highest_held_per_s), [Some(500.0), Some(100.0), None]);
        assert_eq!(conclusion(&points, 2.0), "The highest --rate that held a p99 of 2 ms is 500 msg/s, with “a=1”.");
        assert!(conclusion(&points[2..], 2.0).starts_with("No combination held"));
        assert!(markdown::unpadded(&table(&args, &points)).ends_with("| none |\n"));
    }

    #[test]
    fn the_pareto_front_holds_the_unbeaten_points() {
        let mut points =
            [at(100.0, 5.0), at(200.0, 9.0), at(150.0, 9.0), at(90.0, 5.0), at(300.0, 50.0), at(100.0, 5.0)];
        mark_front(&mut points);
        assert_eq!(points.each_ref().map(|p| p.front), [true, true, false, false, true, true]);
        let mut with_refusals = [at(1.0, 1.0), Point { refused: 1, ..at(2.0, 0.0) }];
        mark_front(&mut with_refusals);
        assert_eq!(with_refusals.map(|p| p.front), [true, false]);
    }
}
