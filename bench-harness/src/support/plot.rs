//! Draws the charts of the reports as SVG.
use plotters::coord::Shift;
use plotters::prelude::*;
use std::error::Error;
use std::ops::Range;

/// The chart palette, with one colour per series.
pub(crate) const COLOURS: [RGBColor; 6] = [
    RGBColor(0xc0, 0x39, 0x2b),
    RGBColor(0x24, 0x71, 0xa3),
    RGBColor(0x7f, 0x8c, 0x8d),
    RGBColor(0xb9, 0x77, 0x0e),
    RGBColor(0x1e, 0x84, 0x49),
    RGBColor(0x7d, 0x3c, 0x98),
];
const FONT: (&str, i32) = ("sans-serif", 13);
/// Smaller latencies are clamped to this value, in ms, because a logarithmic axis has no zero.
const LATENCY_MIN: f64 = 0.001;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A data series of (x, latency in ms) points.
pub(crate) struct Series {
    pub(crate) colour: RGBColor,
    /// Points joined by a line, in this order.
    pub(crate) line: Vec<(f64, f64)>,
    /// Points drawn as labelled dots.
    pub(crate) marks: Vec<(f64, f64, String)>,
}

fn svg(size: (u32, u32), draw: impl FnOnce(&Area<'_>) -> Result<(), Box<dyn Error>>) -> String {
    let mut out = String::new();
    let area = SVGBackend::with_string(&mut out, size).into_drawing_area();
    draw(&area).and_then(|()| Ok(area.present()?)).expect("drawing into a string does not fail");
    drop(area);
    out
}

/// Renders an SVG chart of latencies on a logarithmic y axis. `label` formats the x values.
pub(crate) fn latencies(
    title: &str,
    size: (u32, u32),
    x: Range<f64>,
    label: &dyn Fn(&f64) -> String,
    all: &[Series],
) -> String {
    let values = all.iter().flat_map(|one| one.line.iter().map(|at| at.1).chain(one.marks.iter().map(|at| at.1)));
    let y = decades(values).log_scale();
    svg(size, |area| {
        let mut chart = frame(area, title).build_cartesian_2d(x, y)?;
        chart
            .configure_mesh()
            .max_light_lines(0)
            .x_labels(5)
            .x_label_formatter(label)
            .y_label_formatter(&f64::to_string)
            .draw()?;
        for Series { colour, line, marks } in all {
            let line = line.iter().map(|(x, ms)| (*x, ms.max(LATENCY_MIN)));
            chart.draw_series(LineSeries::new(line, colour.stroke_width(2)))?;
            chart.draw_series(marks.iter().map(|(x, ms, text)| {
                EmptyElement::at((*x, ms.max(LATENCY_MIN)))
                    + Circle::new((0, 0), 4, colour.filled())
                    + Text::new(text.clone(), (7, -12), FONT)
            }))?;
        }
        Ok(())
    })
}

/// A line's colour, its name in the legend, and its (x, latency in ms) points.
pub(crate) type NamedLine = (RGBColor, String, Vec<(f64, f64)>);

/// Like [`latencies`], but for a standalone file: adds a legend, and a white background for dark pages. `labels` name x
/// = 0, 1 and so on.
pub(crate) fn named_latencies(title: &str, size: (u32, u32), labels: &[&str], lines: Vec<NamedLine>) -> String {
    let y = decades(lines.iter().flat_map(|(_, _, points)| points.iter().map(|at| at.1))).log_scale();
    svg(size, |area| {
        area.fill(&WHITE)?;
        let mut chart = frame(area, title).build_cartesian_2d(0.0..(labels.len() - 1) as f64, y)?;
        chart
            .configure_mesh()
            .max_light_lines(0)
            .label_style(FONT)
            .x_labels(labels.len())
            .x_label_formatter(&|x| labels[x.round() as usize].to_owned())
            .y_label_formatter(&f64::to_string)
            .draw()?;
        for (colour, name, points) in lines {
            let style = colour.stroke_width(2);
            let points = points.into_iter().map(|(x, ms)| (x, ms.max(LATENCY_MIN)));
            let sample = move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style);
            chart.draw_series(LineSeries::new(points, style))?.label(name).legend(sample);
        }
        let mut legend = chart.configure_series_labels();
        legend.position(SeriesLabelPosition::UpperLeft).label_font(FONT).background_style(WHITE.mix(0.8)).draw()?;
        Ok(())
    })
}

/// Returns an axis range between powers of ten that covers all `values`.
fn decades(values: impl Iterator<Item = f64> + Clone) -> Range<f64> {
    let high = values.clone().fold(1.0, f64::max).log10().ceil();
    let low = values.fold(f64::MAX, f64::min).max(LATENCY_MIN).log10().floor().min(high - 1.0);
    // Widen the range slightly, or rounding would drop the labels at both ends.
    10f64.powf(low - 0.01)..10f64.powf(high + 0.01)
}

/// Renders an SVG chart of labelled horizontal bars, with the first at the top.
pub(crate) fn bars(title: &str, size: (u32, u32), bars: &[(RGBColor, String, f64)]) -> String {
    let most = bars.iter().map(|bar| bar.2).fold(1.0, f64::max);
    svg(size, |area| {
        let mut chart = frame(area, title).build_cartesian_2d(0.0..most * 1.5, 0.0..bars.len().max(1) as f64)?;
        for (row, (colour, name, value)) in bars.iter().rev().enumerate() {
            let row = row as f64;
            chart.draw_series([Rectangle::new([(0.0, row + 0.1), (*value, row + 0.9)], colour.filled())])?;
            chart.draw_series([Text::new(format!("{name} {value:.0}"), (value + most * 0.02, row + 0.6), FONT)])?;
        }
        Ok(())
    })
}

fn frame<'a, 'b>(area: &'a Area<'b>, title: &str) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(title, FONT).margin(10).margin_right(30).x_label_area_size(25).y_label_area_size(45);
    builder
}
