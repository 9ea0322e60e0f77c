//! Writes the report as a self-contained HTML file. It has the latency percentiles of every send load as lines on a
//! logarithmic scale, throughputs as bars, and the table.
use super::table::{Measured, title};
use super::{CompareArgs, loads};
use crate::support::plot::{self, COLOURS, Series};
use crate::support::report::escaped;
use plotters::style::RGBColor;
use std::fmt::Write;

const PERCENTILES: [&str; 5] = ["50", "99", "99.9", "99.99", "max"];
const SIZE: (u32, u32) = (420, 220);

pub(super) fn page(args: &CompareArgs, measured: &Measured, sides: &[&'static str], table: &str) -> String {
    let mut out = String::from(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>UringMQ beside Apache RocketMQ</title><style>body{font:15px sans-serif;\
         max-width:1000px;margin:2em auto}table{border-collapse:collapse}td,th{border:1px solid #ccc;padding:3px 8px}svg{margin:8px}\
         text{font:11px sans-serif}</style><h1>UringMQ beside Apache RocketMQ</h1><p>",
    );
    for (side, RGBColor(red, green, blue)) in sides.iter().zip(COLOURS) {
        let side = escaped(&title(args, sides, side));
        push(&mut out, format_args!("<span style=\"color:rgb({red},{green},{blue})\">&#9632; {side}</span> "));
    }
    out += "</p><h2>Latency by percentile, ms</h2>";
    let plotted = |key| sides.iter().map(|side| measured.plotted(key, side)).collect::<Vec<_>>();
    let caption = |sends: &loads::Sends| sends.rows[0].load.to_owned() + &measured.pause_mark(sends.key, sides);
    for sends in loads::SENDS {
        let lines = plotted(sends.key);
        if lines.iter().any(Option::is_some) {
            latency_plot(&mut out, &caption(sends), &lines);
        }
    }
    out += "<h2>Throughput, msg/s</h2>";
    for sends in loads::SENDS.iter().filter(|s| !s.how.contains(&"--rate")) {
        let lines = plotted(sends.key);
        if lines.iter().any(Option::is_some) {
            throughput_plot(&mut out, &caption(sends), &lines, sides);
        }
    }
    out += "<h2>All figures</h2><table>";
    for line in table.lines().filter(|line| line.starts_with('|') && !line.starts_with("| ---")) {
        let cells = line.trim_matches('|').split('|').map(|cell| format!("<td>{}</td>", escaped(cell.trim())));
        push(&mut out, format_args!("<tr>{}</tr>", cells.collect::<String>()));
    }
    let how = table.lines().rev().find(|line| !line.is_empty()).unwrap_or_default();
    push(&mut out, format_args!("</table><p>{}</p></html>\n", escaped(how)));
    out
}

fn push(out: &mut String, what: std::fmt::Arguments<'_>) {
    out.write_fmt(what).expect("writing to a String cannot fail");
}

fn latency_plot(out: &mut String, title: &str, lines: &[Option<[f64; 6]>]) {
    let series = lines.iter().zip(COLOURS).filter_map(|(values, colour)| {
        let line = values.as_ref()?[..PERCENTILES.len()].iter().enumerate().map(|(at, ms)| (at as f64, *ms)).collect();
        Some(Series { colour, line, marks: Vec::new() })
    });
    let label = |at: &f64| PERCENTILES[at.round() as usize].to_owned();
    *out += &plot::latencies(title, SIZE, 0.0..(PERCENTILES.len() - 1) as f64, &label, &series.collect::<Vec<_>>());
}

fn throughput_plot(out: &mut String, title: &str, lines: &[Option<[f64; 6]>], sides: &[&str]) {
    let measured = lines.iter().zip(sides).zip(COLOURS);
    let bars = measured.filter_map(|((values, side), colour)| Some((colour, (*side).to_owned(), values.as_ref()?[5])));
    *out += &plot::bars(title, SIZE, &bars.collect::<Vec<_>>());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plot_has_a_line_for_each_side_that_was_measured() {
        let mut out = String::new();
        let line = Some([0.1, 1.0, 10.0, 20.0, 400.0, 5000.0]);
        latency_plot(&mut out, "a < b", &[line, None, line]);
        assert_eq!(out.matches("stroke-width=\"2\"").count(), 2);
        assert!(
            out.contains("a &lt; b") && out.contains(">\n1000\n</text>") && out.contains(">\n0.1\n</text>"),
            "{out}"
        );
        let mut bars = String::new();
        throughput_plot(&mut bars, "t", &[line, None], &["apache", "uringmq"]);
        assert_eq!((bars.matches("<rect").count(), bars.contains("apache 5000\n</text>")), (1, true));
    }
}
