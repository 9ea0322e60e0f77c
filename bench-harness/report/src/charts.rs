//! The report's charts. An SVG has no text but the numbers on its axes. Titles and legends are HTML, which wraps, so no
//! name can be cut off or cover another.
use crate::numbers::{Curve, latency_at, rounded};
use crate::plot::{self, COLOURS, Line, PERCENTILE_LABELS, Scale, percentile_position};
use crate::result::{DiskWait, LoadResult, P50, P99, RATE};
use crate::view::{Panel, Row, View};
use maud::{Markup, PreEscaped, html};
use plotters::style::RGBColor;

const GREY: RGBColor = COLOURS[2];
const BLACK: RGBColor = RGBColor(0x20, 0x20, 0x20);
/// More lines cannot be told apart, so further ones get further charts.
const LINE_COLOURS: [RGBColor; 5] = [COLOURS[1], COLOURS[0], COLOURS[4], COLOURS[3], COLOURS[5]];

/// A name, and points of (x, latency in ms).
type Named = (String, Vec<(f64, f64)>);

/// Latency by percentile, with a line for each row.
pub(super) fn by_percentile(panel: &Panel<'_>, repeats_first: bool) -> Vec<Markup> {
    let points =
        |curve: &Curve| Vec::from_iter(curve.iter().map(|(percentile, ms)| (percentile_position(*percentile), *ms)));
    let lines = panel.rows.iter().map(|row| (row.name.to_owned(), points(&row.load.median_curve())));
    let floors = floors(&panel.rows).into_iter().map(|(name, curve)| (name, points(curve)));
    let x = Scale::labelled(&PERCENTILE_LABELS);
    figures("Latency in ms by percentile", &x, lines.collect(), floors.collect(), repeats_first)
}

/// The floors of the rows. With two runs, those of the later one.
fn floors<'v>(rows: &[Row<'v>]) -> Vec<(String, &'v Curve)> {
    let of = |(wait, name): (DiskWait, &str)| {
        let floor = rows.iter().rev().filter(|row| row.load.waits_for == wait).find_map(Row::floor)?;
        Some((name.to_owned(), &floor.percentiles_ms))
    };
    [(DiskWait::Write, "floor: one write"), (DiskWait::Sync, "floor: one sync")].into_iter().filter_map(of).collect()
}

/// The p99 and the p50 by load, with a line for each entry.
pub(super) fn by_load(view: &View<'_>) -> Vec<Markup> {
    let rate_of = |load: &LoadResult| load.offered_per_s.or(load.median(RATE));
    let mut rows = Vec::new();
    for entry in &view.entries {
        let loads = entry.side.loads.iter().filter(|load| load.is_on_load_curve);
        rows.extend(loads.map(|load| Row { name: &entry.name, entry, load }));
    }
    let x = Scale::covering(rows.iter().filter_map(|row| rate_of(row.load)));
    let across = |ms: f64| vec![(0.0, ms), (x.length(), ms)];
    let has_closed_loop = rows.iter().any(|row| row.load.offered_per_s.is_none());
    let remark = if has_closed_loop { ". One point is a closed loop, which hides stalls" } else { "" };
    let mut charts = Vec::new();
    for (figure, percentile) in [(P99, 99.0), (P50, 50.0)] {
        let line = |rows: &[Row<'_>]| {
            let point = |row: &Row<'_>| Some((x.position(rate_of(row.load)?), row.load.median(figure)?));
            let mut points = Vec::from_iter(rows.iter().filter_map(point));
            points.sort_by(|a, b| a.0.total_cmp(&b.0));
            (rows[0].name.to_owned(), points)
        };
        let lines = rows.chunk_by(|a, b| std::ptr::eq(a.entry, b.entry)).map(line).collect();
        let level = |(name, curve): (String, &Curve)| Some((name, across(latency_at(curve, percentile)?)));
        let mut limits = Vec::from_iter(floors(&rows).into_iter().filter_map(level));
        if let (P99, Some(goal)) = (figure, view.runs.last().and_then(|(_, run)| run.goal_p99_ms)) {
            limits.push((format!("goal: {} ms", rounded(goal)), across(goal)));
        }
        let caption = format!("{figure} in ms by rate in msg/s{remark}");
        charts.extend(figures(&caption, &x, lines, limits, view.runs.len() == 1));
    }
    charts
}

/// Draws `lines` in as many charts as their number needs, all with the same axes and the dashed `limits`. With
/// `repeats_first`, each chart has the first line, with which the others are compared.
fn figures(caption: &str, x: &Scale, mut lines: Vec<Named>, limits: Vec<Named>, repeats_first: bool) -> Vec<Markup> {
    lines.retain(|(_, points)| !points.is_empty());
    let y = Scale::covering(lines.iter().chain(&limits).flat_map(|(_, points)| points.iter().map(|(_, ms)| *ms)));
    let (repeated, others) = lines.split_at(usize::from(repeats_first && lines.len() > 1));
    let mut charts = Vec::new();
    // An even number keeps a side's lines from before and after together.
    for group in others.chunks(LINE_COLOURS.len() - 1) {
        let solid = repeated.iter().chain(group).zip(LINE_COLOURS).map(|(line, colour)| (line, colour, false));
        let dashed = limits.iter().zip([GREY, BLACK, COLOURS[3]]).map(|(line, colour)| (line, colour, true));
        let (mut drawn, mut legend) = (Vec::new(), Vec::new());
        for ((name, points), colour, is_dashed) in solid.chain(dashed) {
            drawn.push(Line {
                colour,
                is_dashed,
                points: points.iter().map(|(x, ms)| (*x, y.position(*ms))).collect(),
            });
            let (RGBColor(red, green, blue), style) = (colour, if is_dashed { "dashed" } else { "solid" });
            let sample = format!("border-top:3px {style} rgb({red},{green},{blue})");
            legend.push(html! { li { i style=(sample) {} span { (name) } } });
        }
        charts.push(html! {
            figure {
                figcaption { (caption) }
                (PreEscaped(plot::lines(x, &y, &drawn)))
                ul { @for entry in &legend { (entry) } }
            }
        });
    }
    charts
}
