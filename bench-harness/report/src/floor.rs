//! The *floor*: what the disk and the machine allow without a broker, as `bench floor` measures it.
use crate::numbers::{Curve, grouped, latency_at, rounded};
use crate::pauses::Pauses;
use serde::{Deserialize, Serialize};

/// What a record of the load generator adds to its body.
pub const RECORD_OVERHEAD_BYTES: u32 = 210;

/// The field names are those of the JSON output and of saved results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Floor {
    pub dir: String,
    /// The body size for which the writes were sized.
    pub size: u32,
    /// One write at a time.
    pub write: Times,
    /// One write at a time, each with a sync.
    pub sync: Times,
    /// Large writes, several at a time.
    pub bytes_per_s: f64,
    /// The length of all measurements, during which `pauses` were counted.
    pub secs: f64,
    #[serde(flatten)]
    pub pauses: Pauses,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Times {
    pub per_s: f64,
    pub percentiles_ms: Curve,
}

impl Floor {
    /// The most messages that the disk takes in a second.
    pub fn msg_per_s(&self) -> f64 {
        self.bytes_per_s / (f64::from(self.size) + f64::from(RECORD_OVERHEAD_BYTES))
    }

    /// Says what was measured, and what it allows.
    pub fn sentences(&self) -> Vec<String> {
        let of = |what: &str, setting: &str, times: &Times| {
            let ms = |percentile| rounded(latency_at(&times.percentiles_ms, percentile).unwrap_or_default());
            format!(
                "{what} takes {} ms at p50, {} ms at p99 and {} ms at p99.9. Under {setting} a send takes at least \
                 that long, so a producer that waits for each response gets at most {} msg/s.",
                ms(50.0),
                ms(99.0),
                ms(99.9),
                grouped(times.per_s),
            )
        };
        vec![
            of("A write", "ASYNC_FLUSH", &self.write),
            of("A write with a sync", "SYNC_FLUSH, the default,", &self.sync),
            format!(
                "The disk of {} writes {} MB/s in a short burst, which allows at most {} msg/s of {} bytes.",
                self.dir,
                grouped(self.bytes_per_s / 1e6),
                grouped(self.msg_per_s()),
                grouped(self.size.into()),
            ),
            self.pauses.sentence(self.secs),
        ]
    }
}

#[cfg(test)]
impl Floor {
    /// A disk that writes in 0.1 ms and syncs in 0.5 ms, at 123.4 MB/s.
    pub(crate) fn example() -> Floor {
        let times = |ms: f64| Times {
            per_s: 1000.0 / ms,
            percentiles_ms: vec![(50.0, ms), (99.0, 2.0 * ms), (99.9, 4.0 * ms)],
        };
        let (write, sync, pauses) = (times(0.1), times(0.5), Pauses::one(std::time::Duration::from_millis(40)));
        Floor { dir: "log".to_owned(), size: 1024, write, sync, bytes_per_s: 123.4e6, secs: 8.0, pauses }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_say_what_the_times_allow() {
        let text = Floor::example().sentences().join("\n");
        for wanted in [
            "0.100 ms at p50, 0.200 ms at p99 and 0.400 ms at p99.9. Under ASYNC_FLUSH",
            "gets at most 10,000 msg/s",
            "gets at most 2,000 msg/s",
            "at most 100,000 msg/s of 1,024 bytes",
            "above p99.5",
        ] {
            assert!(text.contains(wanted), "{wanted}: {text}");
        }
    }
}
