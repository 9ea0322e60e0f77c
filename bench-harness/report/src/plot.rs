//! Draws the charts of the reports as SVG.
use plotters::coord::Shift;
use plotters::prelude::*;
use std::error::Error;
use std::ops::Range;

/// The chart palette, with one colour per series.
pub const COLOURS: [RGBColor; 6] = [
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

fn svg(size: (u32, u32), draw: impl FnOnce(&Area<'_>) -> Result<(), Box<dyn Error>>) -> String {
    let mut out = String::new();
    let area = SVGBackend::with_string(&mut out, size).into_drawing_area();
    draw(&area).and_then(|()| Ok(area.present()?)).expect("drawing into a string does not fail");
    drop(area);
    out
}

/// The labels of an axis of percentiles, which [`percentile_position`] spaces evenly.
pub const PERCENTILE_LABELS: [&str; 5] = ["p50", "p90", "p99", "p99.9", "p99.99"];

/// Maps a percentile to its axis: p50 is at 0, p90 at 1, and each further nine adds 1.
pub fn percentile_position(percentile: f64) -> f64 {
    let (nines, median) = (-(1.0 - percentile.clamp(50.0, 99.99) / 100.0).log10(), 2f64.log10());
    if nines < 1.0 { (nines - median) / (1.0 - median) } else { nines }
}

/// An axis whose ticks are at the positions 0, 1, 2 and so on.
pub(crate) struct Scale {
    labels: Vec<String>,
    /// The value at each tick of a numeric axis.
    values: Vec<f64>,
}

impl Scale {
    pub(crate) fn labelled(labels: &[&str]) -> Scale {
        Scale { labels: labels.iter().map(|label| (*label).to_owned()).collect(), values: Vec::new() }
    }

    /// A nearly logarithmic axis, with ticks at 1, 2 and 5 times the powers of ten from a thousandth to ten million.
    pub(crate) fn covering(values: impl Iterator<Item = f64>) -> Scale {
        let (low, high) = values.fold((f64::MAX, 0.0f64), |(low, high), value| (low.min(value), high.max(value)));
        let all =
            Vec::from_iter((0..=10).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power) / 1e3)));
        let first = all.partition_point(|tick| *tick <= low).saturating_sub(1).min(all.len() - 2);
        let last = all.partition_point(|tick| *tick < high).clamp(first + 1, all.len() - 1);
        let label = |tick: &f64| match tick {
            1e6.. => format!("{}M", tick / 1e6),
            1e3.. => format!("{}k", tick / 1e3),
            _ => tick.to_string(),
        };
        Scale { labels: all[first..=last].iter().map(label).collect(), values: all[first..=last].to_vec() }
    }

    pub(crate) fn length(&self) -> f64 {
        (self.labels.len() - 1) as f64
    }

    /// The position of a value on a numeric axis.
    pub(crate) fn position(&self, value: f64) -> f64 {
        let value = value.clamp(self.values[0], self.values[self.values.len() - 1]);
        let above = self.values.partition_point(|tick| *tick < value).max(1);
        let (low, high) = (self.values[above - 1], self.values[above]);
        (above - 1) as f64 + (value / low).ln() / (high / low).ln()
    }

    /// Slightly more than all ticks, or rounding would drop the labels at both ends.
    fn range(&self) -> Range<f64> {
        -0.01..self.length() + 0.01
    }

    fn label_at(&self, position: f64) -> String {
        self.labels.get(position.round() as usize).cloned().unwrap_or_default()
    }
}

pub(crate) struct Line {
    pub(crate) colour: RGBColor,
    pub(crate) is_dashed: bool,
    /// Positions on the two scales.
    pub(crate) points: Vec<(f64, f64)>,
}

/// Renders an SVG chart without a title or a legend.
pub(crate) fn lines(x: &Scale, y: &Scale, all: &[Line]) -> String {
    const LABELS_MAX: usize = 9;
    svg((440, 260), |area| {
        let mut frame = ChartBuilder::on(area);
        frame.margin_top(12).margin_right(28).x_label_area_size(30).y_label_area_size(52);
        let mut chart = frame.build_cartesian_2d(x.range(), y.range())?;
        chart
            .configure_mesh()
            .max_light_lines(0)
            .bold_line_style(BLACK.mix(0.1))
            .label_style((FONT.0, 15))
            .x_labels(x.labels.len().min(LABELS_MAX))
            .y_labels(y.labels.len().min(LABELS_MAX))
            .x_label_formatter(&|position| x.label_at(*position))
            .y_label_formatter(&|position| y.label_at(*position))
            .draw()?;
        for Line { colour, is_dashed, points } in all {
            let style = colour.stroke_width(2);
            if *is_dashed {
                chart.draw_series(DashedLineSeries::new(points.clone(), 6, 4, style))?;
            } else {
                chart.draw_series(LineSeries::new(points.clone(), style.filled()).point_size(2))?;
            }
        }
        Ok(())
    })
}

/// A line's colour, its name in the legend, and its (x, latency in ms) points.
pub type NamedLine = (RGBColor, String, Vec<(f64, f64)>);

/// Renders latencies on a logarithmic y axis as a standalone file, with a legend, and a white background for dark pages.
/// `labels` name x = 0, 1 and so on.
pub fn named_latencies(title: &str, size: (u32, u32), labels: &[&str], lines: Vec<NamedLine>) -> String {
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

fn frame<'a, 'b>(area: &'a Area<'b>, title: &str) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(title, FONT).margin(10).margin_right(30).x_label_area_size(25).y_label_area_size(45);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_lie_at_their_labels() {
        for (x, label) in PERCENTILE_LABELS.iter().enumerate() {
            assert!((percentile_position(label[1..].parse().unwrap()) - x as f64).abs() < 1e-6, "{label}");
        }
    }

    #[test]
    fn a_scale_covers_its_values_with_round_ticks() {
        let labels = |values: &[f64]| Scale::covering(values.iter().copied()).labels.join(" ");
        assert_eq!(
            [labels(&[0.07, 0.5]), labels(&[1000.0]), labels(&[6e5, 1.1e6])],
            ["0.05 0.1 0.2 0.5", "1k 2k", "500k 1M 2M"]
        );
        let scale = Scale::covering([1.0, 10.0].into_iter());
        assert_eq!([0.0, 2.0, 10.0, 99.0].map(|value| scale.position(value)), [0.0, 1.0, 3.0, 3.0]);
    }
}
