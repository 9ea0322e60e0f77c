//! The pauses of the whole machine during a measurement, and how results are marked with them.
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A shorter delay may come from the kernel, whose tick is often 4 ms.
pub const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The pauses during a measurement. The field names are those of the JSON output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Pauses {
    #[serde(rename = "pauses")]
    count: u64,
    paused_ms: f64,
    longest_pause_ms: f64,
}

impl Pauses {
    pub fn one(length: Duration) -> Pauses {
        let ms = length.as_secs_f64() * 1e3;
        Pauses { count: 1, paused_ms: ms, longest_pause_ms: ms }
    }

    pub fn and(self, other: Pauses) -> Pauses {
        Pauses {
            count: self.count + other.count,
            paused_ms: self.paused_ms + other.paused_ms,
            longest_pause_ms: self.longest_pause_ms.max(other.longest_pause_ms),
        }
    }

    pub fn any(self) -> bool {
        self.count > 0
    }

    /// Says what these pauses within `secs` mean for latency.
    pub fn sentence(self, secs: f64) -> String {
        let Pauses { count, paused_ms, longest_pause_ms } = self;
        if !self.any() {
            return format!("The machine did not pause for {} ms or more in {secs:.0} s.", PAUSE_MIN.as_millis());
        }
        let percentile = ((1000.0 - paused_ms / secs).floor() / 10.0).max(0.0);
        format!(
            "Pauses of the machine: {count} in {secs:.0} s, the longest of {longest_pause_ms:.0} ms. At any rate, latencies \
             above p{percentile} can show those pauses instead of the broker."
        )
    }

    /// The suffix for a round's line; empty without a pause.
    pub fn mark(self) -> String {
        let Pauses { count, paused_ms, longest_pause_ms } = self;
        if !self.any() {
            return String::new();
        }
        format!(" [machine pauses: {count}, in all {paused_ms:.0} ms, longest {longest_pause_ms:.0} ms]")
    }
}

/// The suffix for a result of several rounds; empty if none of them had a pause.
pub fn mark_of_rounds(paused: usize, rounds: usize) -> String {
    if paused == 0 { String::new() } else { format!(" [{paused} of {rounds} paused]") }
}
