//! Formats the results as Markdown or JSON lines, and inserts the table into a README.
use super::CompareArgs;
use super::rows::{self, FIO};
use crate::runner::metric::Metric;
use crate::runner::record::{Record, Series};
use crate::runner::table::QUEUES;
use crate::support::error::BenchError;
use serde::Serialize;
use std::path::Path;
use uringmq_bench_report::markdown;
use uringmq_bench_report::numbers::median;
use uringmq_bench_report::pauses::mark_of_rounds;
use uringmq_bench_report::result::Better;

/// The records of a comparison, by the short names of its sides and the titles of its loads.
pub(super) struct Measured<'a> {
    pub args: &'a CompareArgs,
    pub records: &'a [Record],
}

impl<'a> Measured<'a> {
    pub(super) fn sides(&self) -> impl Iterator<Item = &'a str> {
        self.records.iter().map(|record| record.name.as_str())
    }

    fn has_memory_side(&self) -> bool {
        self.sides().any(|side| side == "memory")
    }

    pub(super) fn series(&self, title: &str, side: &str) -> Option<&'a Series> {
        self.records.iter().find(|record| record.name == side)?.titled(title)
    }

    pub(super) fn median(&self, title: &str, metric: Metric, side: &str) -> Option<f64> {
        self.series(title, side)?.median(metric)
    }

    /// The heading of a side's column.
    pub(super) fn title(&self, side: &str) -> String {
        match side {
            "apache" => format!("Apache {}", self.args.apache_version),
            "uringmq" => "UringMQ".to_owned(),
            "memory" => "UringMQ, ack from memory".to_owned(),
            "rust" => "rocketmq-rust".to_owned(),
            FIO => "the disk by fio".to_owned(),
            other => format!("{other} server"),
        }
    }

    /// The column heads of a table: `first` with the generator's name, and one for each of `sides`.
    pub(super) fn heads(&self, first: &str, sides: impl Iterator<Item = &'a str>) -> Vec<String> {
        let mut cells = vec![format!("{first} (generator: {})", self.args.generator_name())];
        cells.extend(sides.map(|side| self.title(side)));
        cells
    }

    /// Returns the notes below a table, each with a leading space: the number of undisturbed rounds, and an explanation
    /// of the acknowledgement modes.
    pub(super) fn notes(&self) -> String {
        let timed = || self.records.iter().flat_map(|record| &record.series).filter(|series| series.is_timed());
        let sum = |of: fn(&Series) -> usize| timed().map(of).sum::<usize>();
        let quiet = sum(Series::quiet_rounds);
        let counted = sum(|series| series.counted().len());
        let run = sum(|series| series.samples.len());
        let mut out = String::new();
        if run > 0 {
            let most = self.args.steal;
            out += &format!(
                " {quiet} of the {counted} counted rounds were quiet (at most {most} % steal time); {run} ran in all."
            );
        }
        let paused = sum(Series::paused_rounds);
        if paused > 0 {
            out += &format!(" The whole machine paused in {paused} of the counted rounds.");
        }
        if self.has_memory_side() {
            out += " To acknowledge from memory, UringMQ has ASYNC_FLUSH and asyncFlushAck=MEMORY.";
        }
        out
    }
}

/// Returns cell suffixes such as `[1 of 3 quiet]` if the result includes disturbed or paused rounds.
pub(super) fn disturbance(series: &Series) -> String {
    let (quiet, counted) = (series.quiet_rounds(), series.counted().len());
    let disturbed = if quiet < counted { format!(" [{quiet} of {counted} quiet]") } else { String::new() };
    disturbed + &mark_of_rounds(series.paused_rounds(), counted)
}

/// Renders the result table: one column per server, the ratio of UringMQ to Apache, UringMQ's target, and whether it
/// was met. A missed target is shown as the number that takes the machine's limits into account.
pub(super) fn markdown(measured: &Measured<'_>) -> String {
    let mut lines = Vec::new();
    for row in rows::all() {
        let of_load = |title: &str, side: &str| measured.median(title, row.metric, side);
        let of = |side| of_load(row.load, side);
        if measured.sides().all(|side| of(side).is_none()) {
            continue;
        }
        let ratio = match (of("apache"), of("uringmq")) {
            (Some(theirs), Some(mine)) => ratio(row.metric, theirs, mine),
            _ => "-".to_owned(),
        };
        let mut cells = vec![format!("{}{}", row.load, row.metric.label())];
        cells.extend(measured.sides().map(|side| match measured.series(row.load, side) {
            Some(series) if of(side).is_some() => cell(row.metric, &series.values(row.metric)) + &disturbance(series),
            _ => "-".to_owned(),
        }));
        let wanted = row.wanted.value(row.load, row.metric, of_load);
        let reached =
            of("uringmq").zip(wanted).map_or("-".to_owned(), |(mine, wanted)| reached(row.metric, mine, wanted));
        cells.extend([ratio, row.wanted.label(row.metric), reached]);
        lines.push(cells);
    }
    let mut heads = measured.heads("load", measured.sides());
    heads.extend(["ratio", "wanted", "reached"].map(str::to_owned));
    let mut out = markdown::table(&heads, lines);
    out += &format!(
        "\n1 KiB messages and {QUEUES} queues unless said, {} s a load, median of {} rounds that alternate (smallest - largest).{}",
        measured.args.secs,
        measured.args.rounds,
        measured.notes()
    );
    if measured.has_memory_side() {
        out += " The last three columns judge the default.";
    }
    out.push('\n');
    out
}

/// Median and spread of sorted values.
fn cell(metric: Metric, values: &[f64]) -> String {
    let middle = number(median(values));
    let unit = metric.unit();
    match values {
        [_] => format!("{middle} {unit}"),
        _ => format!("{middle} {unit} ({} - {})", number(values[0]), number(values[values.len() - 1])),
    }
}

fn ratio(metric: Metric, theirs: f64, mine: f64) -> String {
    match (theirs, mine) {
        (0.0, 0.0) => "equal".to_owned(),
        (_, 0.0) | (0.0, _) => "-".to_owned(),
        _ if metric.better() == Some(Better::Higher) => format!("{:.2}x", mine / theirs),
        _ => format!("1/{:.1}", theirs / mine),
    }
}

fn reached(metric: Metric, mine: f64, wanted: f64) -> String {
    let is_met = if metric.better() == Some(Better::Higher) { mine >= wanted } else { mine <= wanted };
    if is_met { "yes".to_owned() } else { format!("no: {} {}", number(wanted), metric.unit()) }
}

/// Formats a number, with fewer decimals the larger it is.
fn number(value: f64) -> String {
    match value {
        _ if value >= 1000.0 => format!("{value:.0}"),
        _ if value >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.3}"),
    }
}

#[derive(Serialize)]
struct JsonLine<'a> {
    load: &'a str,
    figure: String,
    unit: &'a str,
    side: &'a str,
    median: f64,
    /// The values of the counted rounds, sorted.
    rounds: &'a [f64],
    /// How many counted rounds were undisturbed; null for a metric that does not depend on timing.
    quiet_rounds: Option<usize>,
    /// In how many counted rounds the machine paused; null likewise.
    paused_rounds: Option<usize>,
    generator: &'a str,
}

pub(super) fn print_json(measured: &Measured<'_>) {
    for row in rows::all() {
        for side in measured.sides() {
            let Some(series) = measured.series(row.load, side) else { continue };
            let Some(median) = series.median(row.metric) else { continue };
            crate::support::report::print_json(&JsonLine {
                load: row.load,
                figure: format!("{:?}", row.metric),
                unit: row.metric.unit(),
                side,
                median,
                rounds: &series.values(row.metric),
                quiet_rounds: series.is_timed().then(|| series.quiet_rounds()),
                paused_rounds: series.is_timed().then(|| series.paused_rounds()),
                generator: measured.args.generator_name(),
            });
        }
    }
}

/// Replaces the text between the file's `<!-- MARK -->` and `<!-- end MARK -->` markers with `table`.
pub(super) fn put_into(path: &Path, mark: &str, table: &str) -> Result<(), BenchError> {
    std::fs::write(path, file_with(path, mark, table)?).map_err(BenchError::io(format!("writing {}", path.display())))
}

/// Returns the file's text with `table` in place of the text between its markers.
pub(super) fn file_with(path: &Path, mark: &str, table: &str) -> Result<String, BenchError> {
    let text = std::fs::read_to_string(path).map_err(BenchError::io(format!("reading {}", path.display())))?;
    let (begin, end) = (format!("<!-- {mark} -->"), format!("<!-- end {mark} -->"));
    replaced(&text, [&begin, &end], table)
        .ok_or_else(|| BenchError::Process(format!("{} has no lines {begin} and {end}", path.display())))
}

fn replaced(text: &str, [begin, end]: [&str; 2], table: &str) -> Option<String> {
    let (before, rest) = text.split_once(begin)?;
    let (_, after) = rest.split_once(end)?;
    Some(format!("{before}{begin}\n{table}{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{args, records};
    use super::*;
    use crate::runner::job::Job;
    use crate::runner::rounds::Noise;
    use crate::runner::sample::Sample;
    use std::time::Duration;
    use uringmq_bench_report::pauses::Pauses;

    #[test]
    fn a_paused_round_is_marked_but_not_repeated() {
        let args = args("--rounds 2");
        let mut records = records(&args, ["uringmq"]);
        for pauses in [Pauses::default(), Pauses::one(Duration::from_millis(9))] {
            let noise = Some(Noise { steal: 0.0, pauses });
            records[0].add(&Job::example("drain"), Sample::of_figure(Metric::MsgPerS, 10.0, noise));
        }
        assert!(!records[0].is_due("drain", 2));
        let table = markdown::unpadded(&markdown(&Measured { args: &args, records: &records }));
        assert!(table.contains("10.0) [1 of 2 paused] |") && table.contains("machine paused in 1 of"), "{table}");
    }

    #[test]
    fn disturbed_rounds_are_left_out_of_timed_metrics_only() {
        let args = args("--rounds 2 --rmqload gen");
        let mut records = records(&args, ["uringmq"]);
        let lost = rows::PAIRINGS[0].lost;
        for (value, steal) in [(10.0, 20.0), (30.0, 1.0), (50.0, 4.0), (70.0, 9.0)] {
            let sample = Sample::of_figure(Metric::MsgPerS, value, Some(Noise::of_steal(steal)));
            let curve = vec![(50.0, value), (99.0, value * 2.0)];
            records[0].add(&Job::example("one"), Sample { curve, ..sample });
            records[0].add_titled("pair-sync", lost.load, Sample::of_figure(lost.metric, value, None));
        }
        assert_eq!(records[0].series[0].to_result().median_curve(), [(50.0, 40.0), (99.0, 80.0)]);
        let table = markdown::unpadded(&markdown(&Measured { args: &args, records: &records }));
        for wanted in [
            "| load (generator: rmqload) | UringMQ | ratio | wanted | reached |\n|---",
            "| 40.0 msg/s (30.0 - 50.0) [1 of 2 quiet] |",
            "| 40.0 messages (10.0 - 70.0) |",
            "1 of the 2 counted rounds were quiet (at most 3 % steal time); 4 ran in all.\n",
        ] {
            assert!(table.contains(wanted), "{wanted}\n{table}");
        }
    }

    #[test]
    fn values_are_sorted_and_ratios_and_verdicts_formatted() {
        let [mut record] = records(&args(""), ["uringmq"]);
        for value in [400.0, 800.0, 500.0] {
            record.add(&Job::example("drain"), Sample::of_figure(Metric::MsgPerS, value, Some(Noise::of_steal(0.0))));
        }
        assert_eq!(record.series[0].values(Metric::MsgPerS), [400.0, 500.0, 800.0]);
        assert_eq!(ratio(Metric::MsgPerS, 200.0, 500.0), "2.50x");
        assert_eq!(ratio(Metric::P999, 20.0, 2.0), "1/10.0");
        let judged = |mine| reached(Metric::P99, mine, 1.0);
        assert_eq!((judged(0.9), judged(1.25)), ("yes".to_owned(), "no: 1.000 ms".to_owned()));
        assert_eq!(
            (reached(Metric::MsgPerS, 9.0, 10.0), reached(Metric::MsgPerS, 11.0, 10.0)),
            ("no: 10.0 msg/s".into(), "yes".into())
        );
        assert_eq!((ratio(Metric::Refused, 0.0, 0.0), ratio(Metric::Refused, 3.0, 0.0)), ("equal".into(), "-".into()));
    }

    #[test]
    fn only_what_is_between_the_marks_changes() {
        let marks @ [begin, end] = ["<!-- a -->", "<!-- end a -->"];
        let text = format!("a\n{begin}\nold\n{end}\nb\n");
        assert_eq!(replaced(&text, marks, "new\n").unwrap(), format!("a\n{begin}\nnew\n{end}\nb\n"));
        assert_eq!(replaced("a\n", marks, "new"), None);
    }
}
