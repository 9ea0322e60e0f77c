//! Turns the samples of `bench group` into medians and ratios, and formats them.
use super::sample::{Figure, Figures, Sample, quotient};
use crate::support::markdown;
use crate::support::pauses::mark_of_rounds;
use crate::support::report::median;
use serde::Serialize;
use std::path::PathBuf;

/// Each column's heading, figure and number of decimals.
const COLUMNS: [(&str, Figure, usize); 5] = [
    ("msg/s", |figures| figures.msg_per_s, 0),
    ("p50 ms", |figures| figures.p50_ms, 2),
    ("p99 ms", |figures| figures.p99_ms, 2),
    ("p50 in rounds", |figures| figures.p50_in_rounds, 2),
    ("CPU µs per message", |figures| figures.cpu_us, 1),
];

/// A row of the table, and a line of `--json`.
#[derive(Debug, Serialize)]
pub(super) struct Line {
    load: String,
    binary: String,
    #[serde(flatten)]
    medians: Figures,
    /// The medians divided by those of the first binary; `None` for the first itself.
    ratios: Option<Figures>,
    assignments: Option<usize>,
    rounds: usize,
    paused_rounds: usize,
}

/// Summarizes one load. `samples` has the rounds of each binary.
pub(super) fn lines_of(load: &str, binaries: &[PathBuf], samples: &[Vec<Sample>]) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    for (binary, rounds) in binaries.iter().zip(samples) {
        let medians = Figures::each(|figure| median_of(rounds, figure));
        let ratios_to = |first: &Line| Figures::each(|figure| quotient(figure(&medians), figure(&first.medians)));
        let ratios = lines.first().map(ratios_to);
        lines.push(Line {
            load: load.to_owned(),
            binary: binary.display().to_string(),
            medians,
            ratios,
            assignments: rounds.iter().filter_map(|sample| sample.assignments).min(),
            rounds: rounds.len(),
            paused_rounds: rounds.iter().filter(|sample| sample.pauses.any()).count(),
        });
    }
    lines
}

fn median_of(rounds: &[Sample], figure: Figure) -> Option<f64> {
    let mut values: Vec<f64> = rounds.iter().map(|sample| figure(&sample.figures)).collect::<Option<_>>()?;
    values.sort_by(f64::total_cmp);
    Some(median(&values))
}

pub(super) fn markdown(lines: &[Line]) -> String {
    let mut heads = vec!["load", "binary"];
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
        let mut cells = vec![format!("{}{mark}", line.load), line.binary.clone()];
        cells.extend(figures);
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

/// Describes a single sample, so that the spread between rounds can be seen.
pub(super) fn progress(sample: &Sample) -> String {
    let mut parts = Vec::new();
    for (heading, figure, decimals) in COLUMNS {
        if let Some(value) = figure(&sample.figures) {
            parts.push(format!("{heading} {value:.decimals$}"));
        }
    }
    if let Some(count) = sample.assignments {
        parts.push(format!("assignments {count}"));
    }
    parts.join(", ") + &sample.pauses.mark()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(rates: [f64; 3]) -> Vec<Sample> {
        let figures = |rate| Figures { msg_per_s: Some(rate), ..Figures::default() };
        rates.map(|rate| Sample { figures: figures(rate), ..Sample::default() }).to_vec()
    }

    #[test]
    fn later_binaries_are_compared_with_the_first_by_their_medians() {
        let samples = [rounds([900.0, 100.0, 90.0]), rounds([400.0, 1.0, 500.0]), rounds([50.0; 3])];
        let table = markdown(&lines_of("pop", &["a".into(), "b".into(), "c".into()], &samples));
        assert_eq!(
            Vec::from_iter(table.lines().skip(2).map(markdown::unpadded)),
            [
                "| pop | a | 100 | - | - | - | - |",
                "| pop | b | 400 (4.00x) | - | - | - | - |",
                "| pop | c | 50 (0.50x) | - | - | - | - |"
            ]
        );
    }
}
