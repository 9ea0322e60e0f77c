//! The stages of a send that a UringMQ broker times, for all benchmarks that name one.
//!
//! The broker reports each stage under its key (`broker/shard/src/stages.rs`). This crate does not link the broker,
//! and also measures other releases of it. Saved results hold the keys, so they must not change. A report leaves out
//! a stage that is missing here.
use crate::numbers::median_of;
use crate::result::{LoadResult, P50, P99};

pub struct Stage {
    pub key: &'static str,
    /// Its name in a report.
    pub name: &'static str,
    pub meaning: &'static str,
    /// Whether the response to a send waits for it. The receipt by a consumer waits for all stages.
    delays_response: bool,
}

pub const SYNC: Stage = Stage::of_send("5-sync", "sync", "syncing the log, with the write if they are one request");
pub const WAKE: Stage =
    Stage::of_receipt("9-wake", "wake", "responding to waiting pulls, which a send does not wait for");

/// In the order in which a message passes through them.
pub(super) const STAGES: [Stage; 10] = [
    Stage::of_send("1-gather", "gather", "parsing the other requests that arrived with it"),
    Stage::of_send("2-toWriter", "to writer", "the hop to the writer's core, with its wake-up"),
    Stage::of_send("3-wait", "wait", "waiting for earlier writes"),
    Stage::of_send("4-write", "write", "writing the log"),
    SYNC,
    Stage::of_send("5r-replicate", "replicate", "the further wait for slaves"),
    Stage::of_send("6-back", "back", "the hop back to the connection's core"),
    Stage::of_send("7-answer", "answer", "encoding the responses"),
    Stage::of_receipt("8-dispatch", "dispatch", "adding the message to its queue, which a send does not wait for"),
    WAKE,
];

impl Stage {
    const fn of_send(key: &'static str, name: &'static str, meaning: &'static str) -> Stage {
        Stage { key, name, meaning, delays_response: true }
    }

    const fn of_receipt(key: &'static str, name: &'static str, meaning: &'static str) -> Stage {
        Stage { key, name, meaning, delays_response: false }
    }

    /// Whether the latency of `load` includes this stage.
    pub(super) fn delays(&self, load: &LoadResult) -> bool {
        self.delays_response || load.ends_at_receipt
    }

    /// The median over the rounds of this stage's own `figure`, which is [`P50`] or [`P99`].
    pub(super) fn median_ms(&self, load: &LoadResult, figure: &str) -> Option<f64> {
        let times = load.stages.get(self.key)?;
        match figure {
            P50 => median_of(&times.p50_ms),
            P99 => median_of(&times.p99_ms),
            _ => None,
        }
    }
}

/// A latency, divided into the broker's stages and the rest. Percentiles add up only roughly.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Split {
    pub stages_ms: f64,
    /// The time in the network, the gRPC gateway, the client and waits for a core.
    pub outside_ms: f64,
}

/// Divides a load's [`P50`] or [`P99`]. Returns `None` if the broker reports no stages.
pub fn split(load: &LoadResult, figure: &str) -> Option<Split> {
    let delaying = STAGES.iter().filter(|stage| stage.delays(load));
    let stages_ms = delaying.filter_map(|stage| stage.median_ms(load, figure)).reduce(|sum, ms| sum + ms)?;
    Some(Split { stages_ms, outside_ms: (load.median(figure)? - stages_ms).max(0.0) })
}
