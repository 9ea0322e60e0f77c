//! The report's tables of results. Each cell repeats its column's name, which shows only on a narrow screen, where a
//! row becomes a block.
use crate::numbers::{latency_at, median_of, rounded};
use crate::result::{Figure, P50, P99, P999, RATE};
use crate::stages::{STAGES, split};
use crate::view::{Comparison, Judgement, Panel, Row, View};
use maud::{Markup, html};

pub(super) struct TableRow {
    pub(super) name: String,
    pub(super) cells: Vec<Markup>,
}

/// `heads` has one entry for each cell of a row. The column of the rows' names has no head.
pub(super) fn table(heads: &[impl AsRef<str>], rows: impl IntoIterator<Item = TableRow>) -> Markup {
    html! {
        table {
            thead {
                tr {
                    th {}
                    @for head in heads { th { (head.as_ref()) } }
                }
            }
            tbody {
                @for row in rows {
                    tr {
                        th { (row.name) }
                        @for (head, cell) in heads.iter().zip(&row.cells) {
                            td { span.head { (head.as_ref()) } (cell) }
                        }
                    }
                }
            }
        }
    }
}

/// Each figure's median, with its rounds, its floor and its verdict.
pub(super) fn figures(view: &View<'_>, panel: &Panel<'_>) -> Markup {
    let mut columns = Vec::<&Figure>::new();
    for figure in panel.rows.iter().flat_map(|row| &row.load.figures) {
        if columns.iter().all(|column| column.name != figure.name) {
            columns.push(figure);
        }
    }
    let heads = Vec::from_iter(columns.iter().map(|column| format!("{} in {}", column.name, column.unit)));
    let row_of = |row: &Row<'_>| {
        let comparisons = view.comparisons(row.entry);
        let cell = |column: &&Figure| {
            let Some(figure) = row.load.figure(&column.name) else { return html! { "-" } };
            let all =
                panel.rows.iter().filter_map(|row| row.load.figure(&column.name)).flat_map(|figure| &figure.rounds);
            let comparison = comparisons.iter().find(|it| std::ptr::eq(it.figures[1], figure));
            let judgement = comparison.and_then(Comparison::judgement);
            html! {
                (median(figure, judgement))
                (spread(figure, all.copied()))
                @if let Some(floor) = beside_floor(row, figure) { small { (floor) } }
            }
        };
        let paused = match row.load.paused_rounds {
            0 => String::new(),
            paused => format!(" [{paused} of {} paused]", row.load.rounds()),
        };
        TableRow { name: format!("{}{paused}", row.name), cells: columns.iter().map(cell).collect() }
    };
    table(&heads, panel.rows.iter().map(row_of))
}

fn median(figure: &Figure, judgement: Option<Judgement>) -> Markup {
    let number = median_of(&figure.rounds).map_or_else(|| "-".to_owned(), rounded);
    match judgement.map(Judgement::word) {
        Some(word) => html! { b class=(word) { (number) " " (word) } },
        None => html! { b { (number) } },
    }
}

/// A dot for each round, on a logarithmic scale that the whole `column` shares, and the range in numbers.
fn spread(figure: &Figure, column: impl Iterator<Item = f64>) -> Markup {
    let (low, high) = bounds(column.filter(|value| *value > 0.0));
    // A scale of at least a factor of two keeps small differences small.
    let width = (high / low).max(2.0).ln();
    let percent_of = |value: f64| {
        let share = 0.5 + (value / (low * high).sqrt()).ln() / width;
        if share.is_finite() { 100.0 * share } else { 0.0 }
    };
    let (least, most) = bounds(figure.rounds.iter().copied());
    html! {
        span.rounds {
            @for value in &figure.rounds { i style=(format!("left:{:.0}%", percent_of(*value))) {} }
        }
        @if figure.rounds.len() > 1 { small { (rounded(least)) " to " (rounded(most)) } }
    }
}

fn bounds(values: impl Iterator<Item = f64>) -> (f64, f64) {
    values.fold((f64::MAX, 0.0), |(low, high), value| (low.min(value), high.max(value)))
}

fn beside_floor(row: &Row<'_>, figure: &Figure) -> Option<String> {
    let percentile = match figure.name.as_str() {
        P50 => 50.0,
        P99 => 99.0,
        P999 => 99.9,
        RATE if row.load.is_on_load_curve && !row.entry.side.is_yardstick => {
            return Some(format!("disk allows {}", rounded(row.entry.run.floor.as_ref()?.msg_per_s())));
        }
        _ => return None,
    };
    Some(format!("floor {}", rounded(latency_at(&row.floor()?.percentiles_ms, percentile)?)))
}

/// The broker's time in each stage, and the rest of the latency. Returns `None` if no row has any stage.
pub(super) fn stages(panel: &Panel<'_>) -> Option<Markup> {
    let rows = Vec::from_iter(panel.rows.iter().filter(|row| !row.load.stages.is_empty()));
    let occurs = |key: &str| rows.iter().any(|row| row.load.stages.contains_key(key));
    let first = rows.first()?;
    let shown = Vec::from_iter(STAGES.iter().filter(|stage| occurs(stage.key) && stage.delays(first.load)));
    let columns_ms = |row: &Row<'_>, figure: &str| {
        let mut columns = Vec::from_iter(shown.iter().map(|stage| stage.median_ms(row.load, figure)));
        columns.push(split(row.load, figure).map(|split| split.outside_ms));
        columns
    };
    let (_, longest_ms) = bounds(rows.iter().flat_map(|row| columns_ms(row, P50)).flatten());
    let cell = |(p50_ms, p99_ms): (Option<f64>, Option<f64>)| {
        let Some(p50_ms) = p50_ms else { return html! { "-" } };
        let percent = 100.0 * p50_ms / longest_ms.max(f64::MIN_POSITIVE);
        html! {
            b { (rounded(p50_ms * 1e3)) }
            span.bar style=(format!("width:{percent:.0}%")) {}
            @if let Some(p99_ms) = p99_ms { small { "p99 " (rounded(p99_ms * 1e3)) } }
        }
    };
    let row_of = |row: &&Row<'_>| {
        let cells = columns_ms(row, P50).into_iter().zip(columns_ms(row, P99)).map(cell);
        TableRow { name: row.name.to_owned(), cells: cells.collect() }
    };
    let heads = Vec::from_iter(shown.iter().map(|stage| stage.name).chain(["outside the broker"]));
    Some(table(&heads, rows.iter().map(row_of)))
}
