//! The medians of each load on each side, and their ratios to the first side's: the table of `bench group`, and that of
//! `sweep --loads`.
use super::metric::Metric;
use super::record::{Record, Series};
use super::sample::Sample;
use serde::Serialize;
use uringmq_bench_report::markdown;
use uringmq_bench_report::numbers::median_of;
use uringmq_bench_report::pauses::mark_of_rounds;

/// The load whose median latency is one replicated append.
pub(crate) const ROUND: &str = "round";

/// A figure that a load does not measure is `None`. The field names are those of the JSON output.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Figures {
    msg_per_s: Option<f64>,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// For a load that ends at the receipt, `p50_ms` divided by that of [`ROUND`] on the same servers.
    p50_in_rounds: Option<f64>,
    /// The CPU time of all servers per message.
    cpu_us: Option<f64>,
}

type Figure = fn(&Figures) -> Option<f64>;

/// Each column's heading, figure and number of decimals.
const COLUMNS: [(&str, Figure, usize); 5] = [
    ("msg/s", |figures| figures.msg_per_s, 0),
    ("p50 ms", |figures| figures.p50_ms, 2),
    ("p99 ms", |figures| figures.p99_ms, 2),
    ("p50 in rounds", |figures| figures.p50_in_rounds, 2),
    ("CPU µs per message", |figures| figures.cpu_us, 1),
];

impl Figures {
    fn of(series: &Series, record: &Record) -> Figures {
        let has_rounds = series.to_result().ends_at_receipt;
        Figures {
            msg_per_s: series.median(Metric::MsgPerS),
            p50_ms: series.median(Metric::P50),
            p99_ms: series.median(Metric::P99),
            p50_in_rounds: if has_rounds { p50_in_rounds(series, record) } else { None },
            cpu_us: series.median(Metric::Cpu),
        }
    }

    fn divided_by(&self, other: &Figures) -> Figures {
        let [msg_per_s, p50_ms, p99_ms, p50_in_rounds, cpu_us] =
            COLUMNS.map(|(_, figure, _)| quotient(figure(self), figure(other)));
        Figures { msg_per_s, p50_ms, p99_ms, p50_in_rounds, cpu_us }
    }
}

fn p50_in_rounds(series: &Series, record: &Record) -> Option<f64> {
    let ratio = |(own, round): (&Sample, &Sample)| quotient(own.get(Metric::P50), round.get(Metric::P50));
    median_of(&Vec::from_iter(series.samples.iter().zip(&record.keyed(ROUND)?.samples).filter_map(ratio)))
}

fn quotient(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    let quotient = dividend? / divisor?;
    quotient.is_finite().then_some(quotient)
}

/// One load on one side.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Line {
    load: String,
    /// Each preset has its own name for this field.
    #[serde(skip)]
    pub side: String,
    #[serde(flatten)]
    medians: Figures,
    /// The medians divided by those of the first side; `None` for the first itself.
    ratios: Option<Figures>,
    assignments: Option<usize>,
    rounds: usize,
    paused_rounds: usize,
}

/// Returns a line for each of the jobs with these keys, on each side.
pub(crate) fn lines(keys: &[&str], records: &[&Record]) -> Vec<Line> {
    let mut lines = Vec::new();
    for key in keys {
        let mut first = None;
        for record in records {
            let Some(series) = record.keyed(key) else { continue };
            let medians = Figures::of(series, record);
            lines.push(Line {
                load: (*key).to_owned(),
                side: record.name.clone(),
                medians,
                ratios: first.as_ref().map(|first| medians.divided_by(first)),
                assignments: series.samples.iter().filter_map(|sample| sample.assignments).min(),
                rounds: series.samples.len(),
                paused_rounds: series.paused_rounds(),
            });
            first.get_or_insert(medians);
        }
    }
    lines
}

/// `side` is the heading of the column that names the sides.
pub(crate) fn markdown(side: &str, lines: &[Line]) -> String {
    let mut heads = vec!["load", side];
    heads.extend(COLUMNS.map(|(heading, ..)| heading));
    let mut rows = Vec::new();
    for line in lines {
        let figures = COLUMNS.map(|(_, figure, decimals)| {
            let ratio = line.ratios.as_ref().and_then(figure);
            match (figure(&line.medians), ratio) {
                (Some(value), Some(ratio)) => format!("{value:.decimals$} ({ratio:.2}x)"),
                (Some(value), None) => format!("{value:.decimals$}"),
                (None, _) => "-".to_owned(),
            }
        });
        let mark = mark_of_rounds(line.paused_rounds, line.rounds);
        let mut cells = vec![format!("{}{mark}", line.load), line.side.clone()];
        cells.extend(figures);
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

#[cfg(test)]
mod tests {
    use super::super::job::Job;
    use super::super::rounds::Rounds;
    use super::*;

    fn add(record: &mut Record, load: &str, metric: Metric, values: [f64; 3]) {
        for value in values {
            record.add(&Job::example(load), Sample::of_figure(metric, value, None));
        }
    }

    fn rows(keys: &[&str], records: &[&Record]) -> Vec<String> {
        markdown("binary", &lines(keys, records)).lines().skip(2).map(markdown::unpadded).collect()
    }

    #[test]
    fn later_sides_are_compared_with_the_first_by_their_medians() {
        let records =
            [("a", [900.0, 100.0, 90.0]), ("b", [400.0, 1.0, 500.0]), ("c", [50.0; 3])].map(|(name, rates)| {
                let mut record = Record::new(name.to_owned(), Rounds::exactly(3));
                add(&mut record, "pop", Metric::MsgPerS, rates);
                record
            });
        assert_eq!(
            rows(&["pop"], &records.each_ref()),
            [
                "| pop | a | 100 | - | - | - | - |",
                "| pop | b | 400 (4.00x) | - | - | - | - |",
                "| pop | c | 50 (0.50x) | - | - | - | - |"
            ]
        );
    }

    #[test]
    fn a_receipt_is_divided_by_the_append_on_the_same_servers() {
        let mut record = Record::new("a".to_owned(), Rounds::exactly(3));
        add(&mut record, ROUND, Metric::P50, [1.0, 2.0, 4.0]);
        add(&mut record, "e2e", Metric::P50, [3.0, 8.0, 4.0]);
        let wanted = ["| round | a | - | 2.00 | - | - | - |", "| e2e | a | - | 4.00 | - | 3.00 | - |"];
        assert_eq!(rows(&[ROUND, "e2e"], &[&record]), wanted);
    }
}
