//! `--plot`: draws latency by percentile at 10,000 msg/s as a standalone SVG file, with one line for each side.
use super::table::Measured;
use uringmq_bench_report::pauses::mark_of_rounds;
use uringmq_bench_report::plot::{self, COLOURS, PERCENTILE_LABELS, percentile_position};

/// The load that is plotted.
pub(super) const LOAD: &str = "open-10k";
const SIZE: (u32, u32) = (720, 400);
/// Server names in the order of [`COLOURS`], so that each has the same colour in every plot and the null server is
/// grey.
const SIDES: [&str; COLOURS.len()] = ["apache", "uringmq", "null", "writing", "memory", "rust"];

/// Renders the plot. Returns `None` if no server completed the load.
pub(super) fn svg(measured: &Measured<'_>) -> Option<String> {
    let mut lines = Vec::new();
    for record in measured.records {
        let Some(at) = SIDES.iter().position(|known| *known == record.name) else { continue };
        let Some(series) = record.keyed(LOAD) else { continue };
        let points = series.to_result().median_curve().into_iter().map(|(at, ms)| (percentile_position(at), ms));
        let name = measured.title(&record.name) + &mark_of_rounds(series.paused_rounds(), series.counted().len());
        lines.push((COLOURS[at], name, points.collect()));
    }
    let caption = "Send latency in ms at 10,000 msg/s of 1 KiB";
    (!lines.is_empty()).then(|| plot::named_latencies(caption, SIZE, &PERCENTILE_LABELS, lines))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{args, records};
    use super::*;
    use crate::runner::job::Job;
    use crate::runner::sample::Sample;

    #[test]
    fn the_plot_names_each_side_that_was_measured() {
        let args = args("");
        let mut records = records(&args, ["apache", "uringmq", "memory", "null"]);
        assert_eq!(svg(&Measured { args: &args, records: &records }), None);
        for (record, ms) in records.iter_mut().zip([0.8, 0.36, 0.21]) {
            let curve = vec![(50.0, ms), (90.0, ms * 2.0), (99.0, ms * 9.0), (99.99, ms * 30.0)];
            record.add(&Job::example(LOAD), Sample { curve, ..Sample::default() });
        }
        let svg = svg(&Measured { args: &args, records: &records }).unwrap();
        assert!(svg.starts_with("<svg") && svg.contains("xmlns="), "{svg}");
        for text in ["Apache 5.5.0", "UringMQ", "ack from memory"].iter().chain(&PERCENTILE_LABELS) {
            assert!(svg.contains(&format!("{text}\n</text>")), "{text}: {svg}");
        }
        assert!(!svg.contains("null server"));
    }
}
