//! Turns UringMQ's targets into numbers and words, for the last columns of a comparison's table.
use super::rows::FIO;
use crate::runner::metric::{Goal, Metric};

/// Targets are bounded by what the null server achieves on this machine. A latency target is at least `FLOOR` times its
/// latency, and a throughput target at most `CEILING` times its throughput.
const FLOOR: f64 = 1.3;
const CEILING: f64 = 0.8;

impl Goal {
    /// Returns the numeric target for `load`, or `None` if there is none or it depends on a missing measurement.
    /// `of(load, side)` must return a median.
    pub(super) fn value(
        self,
        load: &'static str,
        metric: Metric,
        of: impl Fn(&'static str, &'static str) -> Option<f64>,
    ) -> Option<f64> {
        let stated = match self {
            Goal::Times(times) => of(load, "apache")? * times,
            Goal::Part(part) => of(load, "apache")? / part,
            Goal::AtMost(most) => most,
            Goal::Own(times, other, _) => of(other, "uringmq")? * times,
            Goal::Disk(share) => of(load, FIO)? * share,
            Goal::Text(_) | Goal::Nothing => return None,
        };
        Some(match (metric, of(load, "null")) {
            (Metric::MsgPerS, Some(null)) => stated.min(CEILING * null),
            (Metric::P50 | Metric::P99 | Metric::P999, Some(null)) => stated.max(FLOOR * null),
            _ => stated,
        })
    }

    pub(super) fn label(self, metric: Metric) -> String {
        match self {
            Goal::Times(times) => format!(">= {times}x"),
            Goal::Part(part) => format!("<= 1/{part}"),
            Goal::AtMost(0.0) => "none".to_owned(),
            Goal::AtMost(most) if metric.unit() == "x" => format!("<= {most}x"),
            Goal::AtMost(most) => format!("<= {most} {}", metric.unit()),
            Goal::Disk(share) => format!(">= {:.0} % of the disk's", share * 100.0),
            Goal::Text(text) | Goal::Own(_, _, text) => text.to_owned(),
            Goal::Nothing => "-".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Goal::{AtMost, Disk, Nothing, Own, Part, Text, Times};
    use Metric::{Amplification, Megabytes, MsgPerS, P50, P999, Refused};

    #[test]
    fn targets_are_bounded_by_the_null_servers_results() {
        let value = |wanted: Goal, metric, apache, null| {
            wanted.value("this", metric, |load, side| match (load, side) {
                ("this", "apache") => apache,
                ("this", "null") => null,
                ("this", "fio") => Some(500.0),
                ("other", "uringmq") => Some(7.0),
                _ => None,
            })
        };
        let times = |null| value(Times(8.0), MsgPerS, Some(10.0), null);
        assert_eq!((times(None), times(Some(1000.0)), times(Some(50.0))), (Some(80.0), Some(80.0), Some(40.0)));
        let part = |null| value(Part(10.0), P999, Some(30.0), null);
        assert_eq!((part(None), part(Some(1.0)), part(Some(10.0))), (Some(3.0), Some(3.0), Some(13.0)));
        assert_eq!(value(AtMost(60.0), Megabytes, None, Some(1.0)), Some(60.0));
        let alone = [Times(8.0), Nothing, Own(2.0, "other", ""), Disk(0.8)].map(|w| value(w, MsgPerS, None, None));
        assert_eq!(alone, [None, None, Some(14.0), Some(400.0)]);
        let label: Vec<String> =
            [Times(4.5), Part(10.0), AtMost(0.25), Text("as warm")].iter().map(|w| w.label(P50)).collect();
        assert_eq!(label, [">= 4.5x", "<= 1/10", "<= 0.25 ms", "as warm"]);
        assert_eq!((AtMost(2.3).label(Amplification), AtMost(0.0).label(Refused)), ("<= 2.3x".into(), "none".into()));
    }
}
