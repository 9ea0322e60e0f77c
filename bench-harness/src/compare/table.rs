//! Formats the results as Markdown or JSON lines, and inserts the table into a README.
use super::loads::{self, FIO, Metric, Row};
use super::outcome::Outcome;
use super::rounds::{Noise, Rounds};
use super::{CompareArgs, QUEUES, generator};
use crate::experiment::result::ServerFacts;
use crate::support::error::BenchError;
use crate::support::markdown;
use crate::support::pauses::mark_of_rounds;
use crate::support::report::median;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

/// The value of a metric in one round.
struct Sample {
    value: f64,
    /// `None` for a metric that does not depend on timing.
    noise: Option<Noise>,
}

/// The samples of every metric and server, and the full results of every send load.
pub(super) struct Measured {
    pub(super) rounds: Rounds,
    metrics: BTreeMap<(&'static str, Metric, &'static str), Vec<Sample>>,
    /// The results of each round, keyed by load key and server name.
    outcomes: BTreeMap<(&'static str, &'static str), Vec<Outcome>>,
    servers: BTreeMap<&'static str, ServerFacts>,
}

/// Round counts for a metric that depends on timing.
#[derive(Clone, Copy, Default)]
struct RoundCounts {
    /// The number of counted rounds whose steal time was within the limit.
    quiet: usize,
    /// The number of counted rounds in which the machine paused.
    paused: usize,
    counted: usize,
    run: usize,
}

impl Measured {
    pub(super) fn new(rounds: Rounds) -> Measured {
        Measured { rounds, metrics: BTreeMap::new(), outcomes: BTreeMap::new(), servers: BTreeMap::new() }
    }

    pub(super) fn record(&mut self, row: Row, side: &'static str, value: f64, noise: Option<Noise>) {
        self.metrics.entry((row.load, row.metric, side)).or_default().push(Sample { value, noise });
    }

    pub(super) fn keep(&mut self, load: &'static str, side: &'static str, outcome: &Outcome) {
        self.outcomes.entry((load, side)).or_default().push(outcome.clone());
    }

    pub(super) fn keep_server(&mut self, side: &'static str, ask: impl FnOnce() -> ServerFacts) {
        self.servers.entry(side).or_insert_with(ask);
    }

    pub(super) fn server(&self, side: &'static str) -> ServerFacts {
        self.servers.get(side).cloned().unwrap_or_default()
    }

    pub(super) fn paused_rounds(&self, row: Row, side: &'static str) -> usize {
        self.quiet(row, side).unwrap_or_default().paused
    }

    fn samples(&self, row: Row, side: &'static str) -> &[Sample] {
        self.metrics.get(&(row.load, row.metric, side)).map_or(&[], Vec::as_slice)
    }

    fn noises(&self, row: Row, side: &'static str) -> impl Iterator<Item = Noise> {
        self.samples(row, side).iter().filter_map(|sample| sample.noise)
    }

    /// Whether the load with these rows must run in round `attempt`, as a regular round or to repeat a disturbed one.
    pub(super) fn is_due(&self, rows: &[Row], side: &'static str, attempt: u32) -> bool {
        let steals = |row| self.noises(row, side).map(|noise| noise.steal);
        self.rounds.is_due(attempt, []) || rows.iter().any(|row| self.rounds.is_due(attempt, steals(*row)))
    }

    /// Returns the sorted values of the counted rounds, or `None` if the row was not measured. For a metric that does
    /// not depend on timing, every round counts, so that no lost message is hidden.
    pub(super) fn values(&self, row: Row, side: &'static str) -> Option<Vec<f64>> {
        let all = self.samples(row, side);
        let counted = match all.first()?.noise {
            Some(_) => self.rounds.counted(all, |sample| sample.noise.map_or(0.0, |noise| noise.steal)),
            None => all.iter().collect(),
        };
        Some(sorted(counted.iter().map(|sample| sample.value)))
    }

    pub(super) fn median(&self, row: Row, side: &'static str) -> Option<f64> {
        self.values(row, side).map(|values| median(&values))
    }

    /// Returns a row's round counts, or `None` if it was not measured or does not depend on timing.
    fn quiet(&self, row: Row, side: &'static str) -> Option<RoundCounts> {
        let all: Vec<Noise> = self.noises(row, side).collect();
        let counted = self.rounds.counted(&all, |noise| noise.steal);
        let quiet = counted.iter().filter(|noise| self.rounds.is_quiet(noise.steal)).count();
        let paused = counted.iter().filter(|noise| noise.pauses.any()).count();
        (!all.is_empty()).then_some(RoundCounts { quiet, paused, counted: counted.len(), run: all.len() })
    }

    /// The suffix for a plot of a send load on these sides, such as `[1 of 3 paused]`.
    pub(super) fn pause_mark(&self, load: &'static str, sides: &[&'static str]) -> String {
        let rounds = Vec::from_iter(sides.iter().filter_map(|side| self.counted_outcomes(load, side)).flatten());
        mark_of_rounds(rounds.iter().filter(|round| round.pauses.any()).count(), rounds.len())
    }

    pub(super) fn counted_outcomes(&self, load: &'static str, side: &'static str) -> Option<Vec<&Outcome>> {
        Some(self.rounds.counted(self.outcomes.get(&(load, side))?, |outcome| outcome.steal))
    }

    /// Each percentile of a send load with its median latency in ms.
    pub(super) fn curve(&self, load: &'static str, side: &'static str) -> Option<Vec<(f64, f64)>> {
        let rounds = self.counted_outcomes(load, side)?;
        let ms = |at: usize| median(&sorted(rounds.iter().map(|round| round.percentiles_ms[at].1)));
        Some(rounds[0].percentiles_ms.iter().enumerate().map(|(at, (percentile, _))| (*percentile, ms(at))).collect())
    }

    /// Returns the median percentage of a send load's messages that were rejected.
    pub(super) fn refused_percent(&self, load: &'static str, side: &'static str) -> Option<f64> {
        Some(median(&sorted(self.counted_outcomes(load, side)?.into_iter().map(Outcome::refused_percent))))
    }
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

/// Returns the column title of `side`, which depends on the other `sides` in the table.
pub(super) fn title(args: &CompareArgs, sides: &[&str], side: &str) -> String {
    match side {
        "apache" => format!("Apache {}", args.apache_version),
        "uringmq" if sides.contains(&"memory") => "UringMQ, ack after write".to_owned(),
        "uringmq" => "UringMQ".to_owned(),
        "memory" => "UringMQ, ack from memory".to_owned(),
        "rust" => "rocketmq-rust".to_owned(),
        FIO => "the disk by fio".to_owned(),
        other => format!("{other} server"),
    }
}

/// The column heads of a table: `first` with the generator's name, one for each server, and those in `more`.
pub(super) fn heads(args: &CompareArgs, sides: &[&str], first: &str, more: &[&str]) -> Vec<String> {
    let mut cells = vec![format!("{first} (generator: {})", generator::name(args))];
    cells.extend(sides.iter().map(|side| title(args, sides, side)).chain(more.iter().map(ToString::to_string)));
    cells
}

/// Returns cell suffixes such as `[1 of 3 quiet]` if the result includes disturbed or paused rounds.
pub(super) fn disturbance(measured: &Measured, row: Row, side: &'static str) -> String {
    let RoundCounts { quiet, paused, counted, .. } = measured.quiet(row, side).unwrap_or_default();
    let disturbed = if quiet < counted { format!(" [{quiet} of {counted} quiet]") } else { String::new() };
    disturbed + &mark_of_rounds(paused, counted)
}

/// Returns the notes below a table, each with a leading space: the number of undisturbed rounds, and an explanation of
/// the acknowledgement modes.
pub(super) fn notes(measured: &Measured, sides: &[&'static str]) -> String {
    // Count each load once, because all its metrics come from the same rounds.
    let mut of_loads = BTreeMap::new();
    for row in loads::rows() {
        of_loads.extend(sides.iter().filter_map(|side| Some(((row.load, *side), measured.quiet(row, side)?))));
    }
    let sum = |of: fn(&RoundCounts) -> usize| of_loads.values().map(of).sum::<usize>();
    let (quiet, counted, run) = (sum(|q| q.quiet), sum(|q| q.counted), sum(|q| q.run));
    let mut out = String::new();
    if run > 0 {
        let most = measured.rounds.steal_max;
        out += &format!(
            " {quiet} of the {counted} counted rounds were quiet (at most {most} % steal time); {run} ran in all."
        );
    }
    let paused = sum(|q| q.paused);
    if paused > 0 {
        out += &format!(" The whole machine paused in {paused} of the counted rounds.");
    }
    if sides.contains(&"memory") {
        out += " Under ASYNC_FLUSH, UringMQ acknowledges after the write (asyncFlushAck=WRITE), or from memory with asyncFlushAck=MEMORY.";
    }
    out
}

/// Renders the result table: one column per server, the ratio of UringMQ to Apache, UringMQ's target, and whether it
/// was met. A missed target is shown as the number from [`loads::Goal::value`], which takes the machine's limits into
/// account.
pub(super) fn markdown(args: &CompareArgs, measured: &Measured, sides: &[&'static str]) -> String {
    let mut rows = Vec::new();
    for row in loads::rows() {
        if sides.iter().all(|side| measured.samples(row, side).is_empty()) {
            continue;
        }
        let of_load = |load, side| measured.median(Row { load, ..row }, side);
        let of = |side| of_load(row.load, side);
        let ratio = match (of("apache"), of("uringmq")) {
            (Some(theirs), Some(mine)) => ratio(row.metric, theirs, mine),
            _ => "-".to_owned(),
        };
        let mut cells = vec![format!("{}{}", row.load, row.metric.label())];
        cells.extend(sides.iter().map(|side| match measured.values(row, side) {
            Some(values) => cell(row.metric, &values) + &disturbance(measured, row, side),
            None => "-".to_owned(),
        }));
        let wanted = row.wanted.value(row.load, row.metric, of_load);
        let reached =
            of("uringmq").zip(wanted).map_or("-".to_owned(), |(mine, wanted)| reached(row.metric, mine, wanted));
        cells.extend([ratio, row.wanted.label(row.metric), reached]);
        rows.push(cells);
    }
    let mut out = markdown::table(&heads(args, sides, "load", &["ratio", "wanted", "reached"]), rows);
    out += &format!(
        "\n1 KiB messages and {QUEUES} queues unless said, {} s a load, median of {} rounds that alternate (smallest - largest).{}",
        args.secs,
        args.rounds,
        notes(measured, sides)
    );
    if sides.contains(&"memory") {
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
        _ if metric.more_is_better() => format!("{:.2}x", mine / theirs),
        _ => format!("1/{:.1}", theirs / mine),
    }
}

fn reached(metric: Metric, mine: f64, wanted: f64) -> String {
    let is_met = if metric.more_is_better() { mine >= wanted } else { mine <= wanted };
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

pub(super) fn print_json(args: &CompareArgs, measured: &Measured, sides: &[&'static str]) {
    for row in loads::rows() {
        for side in sides {
            let Some(rounds) = measured.values(row, side) else { continue };
            crate::support::report::print_json(&JsonLine {
                load: row.load,
                figure: format!("{:?}", row.metric),
                unit: row.metric.unit(),
                side,
                median: median(&rounds),
                rounds: &rounds,
                quiet_rounds: measured.quiet(row, side).map(|rounds| rounds.quiet),
                paused_rounds: measured.quiet(row, side).map(|rounds| rounds.paused),
                generator: generator::name(args),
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
    use super::super::tests::args;
    use super::*;
    use crate::support::pauses::Pauses;
    use std::time::Duration;

    #[test]
    fn a_paused_round_is_marked_but_not_repeated() {
        let args = args("--rounds 2");
        let mut measured = Measured::new(args.rounds());
        for pauses in [Pauses::default(), Pauses::one(Duration::from_millis(9))] {
            let outcome = Outcome { pauses, ..Outcome::default() };
            measured.record(loads::DRAIN, "uringmq", 10.0, Some(outcome.noise()));
            measured.keep("one", "uringmq", &outcome);
        }
        assert!(!measured.is_due(&[loads::DRAIN], "uringmq", 2));
        assert_eq!(measured.pause_mark("one", &["apache", "uringmq"]), " [1 of 2 paused]");
        let table = markdown::unpadded(&markdown(&args, &measured, &["uringmq"]));
        assert!(table.contains("10.0) [1 of 2 paused] |") && table.contains("machine paused in 1 of"), "{table}");
    }

    #[test]
    fn disturbed_rounds_are_left_out_of_timed_metrics_only() {
        let args = args("--rounds 2 --rmqload gen");
        let (mut measured, lost) = (Measured::new(args.rounds()), loads::PAIRINGS[0].lost);
        for (value, steal) in [(10.0, 20.0), (30.0, 1.0), (50.0, 4.0), (70.0, 9.0)] {
            measured.record(loads::DRAIN, "uringmq", value, Some(Noise::of_steal(steal)));
            measured.record(lost, "uringmq", value, None);
            let percentiles_ms = vec![(50.0, value), (99.0, value * 2.0)];
            measured.keep("one", "uringmq", &Outcome { percentiles_ms, steal, ..Outcome::default() });
        }
        assert_eq!(measured.curve("one", "uringmq").unwrap(), [(50.0, 40.0), (99.0, 80.0)]);
        let table = markdown::unpadded(&markdown(&args, &measured, &["uringmq"]));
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
        let mut measured = Measured::new(args("").rounds());
        let row = loads::DRAIN;
        for (side, values) in [("apache", [100.0, 300.0, 200.0]), ("uringmq", [400.0, 800.0, 500.0])] {
            for value in values {
                measured.record(row, side, value, Some(Noise::of_steal(0.0)));
            }
        }
        assert_eq!(measured.values(row, "uringmq").unwrap(), [400.0, 500.0, 800.0]);
        assert!(measured.values(row, "null").is_none());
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
