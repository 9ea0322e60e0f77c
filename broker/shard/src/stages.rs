//! Measures the time that messages spend in each stage. Each shard keeps one histogram per stage, and the histograms
//! are merged on request (`GET_BROKER_RUNTIME_INFO`, `bench --stages`). Samples are recorded per group or batch, never
//! per message, which is cheap enough to leave always on.
use crate::Shard;
use hdrhistogram::Histogram;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The stages of a send, in the order that a message passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the first record of an `AppendGroup` until the group is sent to the writer. This is the time to process the
    /// remaining requests from the same socket read.
    Gather,
    /// From sending an `AppendGroup` until the writer's shard receives it.
    ToWriter,
    /// From the writer receiving an `AppendGroup` until its write starts, which is the wait for the previous write.
    Wait,
    /// One write of the log.
    Write,
    /// One sync of the log under SYNC_FLUSH. Includes the write if both are a single I/O request.
    Sync,
    /// From the writer sending acknowledgements until the connection's shard receives them.
    Back,
    /// From receiving the acknowledgements until the responses are in the connections' buffers.
    Answer,
    /// From a batch becoming readable until its consume queue entries are built, on each shard.
    Dispatch,
    /// From a batch becoming readable until the held pulls get their responses, on each shard.
    Wake,
}

/// The names of the [`Stage`]s, and then that of the wait for slaves, which sorts into its place after the sync.
const NAMES: [&str; 10] = [
    "1-gather",
    "2-toWriter",
    "3-wait",
    "4-write",
    "5-sync",
    "6-back",
    "7-answer",
    "8-dispatch",
    "9-wake",
    "5r-replicate",
];
/// The histograms' upper bound. Longer durations are clamped to it.
const LONGEST_NS: u64 = 60_000_000_000;

/// One shard's histograms, in nanoseconds, with two significant digits.
pub struct Stages(RefCell<Vec<Histogram<u32>>>);

impl Default for Stages {
    fn default() -> Self {
        Stages(RefCell::new(empty()))
    }
}

fn empty() -> Vec<Histogram<u32>> {
    let one = || Histogram::new_with_bounds(100, LONGEST_NS, 2).expect("the bounds are valid");
    NAMES.iter().map(|_| one()).collect()
}

impl Stages {
    pub fn took(&self, stage: Stage, took: Duration) {
        self.record(stage as usize, took);
    }

    /// Records the time from a batch's local write or sync until enough slaves have confirmed it.
    pub(crate) fn waited_for_slaves(&self, took: Duration) {
        self.record(NAMES.len() - 1, took);
    }

    fn record(&self, index: usize, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(LONGEST_NS);
        self.0.borrow_mut()[index].saturating_record(ns);
    }

    pub fn since(&self, stage: Stage, from: Instant) {
        self.took(stage, from.elapsed());
    }

    fn read(&self, reset: bool) -> Vec<Histogram<u32>> {
        let mut all = self.0.borrow_mut();
        let read = all.clone();
        if reset {
            all.iter_mut().for_each(Histogram::reset);
        }
        read
    }
}

/// Returns each stage's name and its histogram summed over all shards. With `reset`, also clears the shards'
/// histograms.
pub async fn gathered(shard: &Rc<Shard>, reset: bool) -> Vec<(&'static str, Histogram<u32>)> {
    let mut sums = empty();
    for mine in shard.run_on_all(move |shard| async move { shard.stages.read(reset) }).await {
        for (sum, mine) in sums.iter_mut().zip(mine) {
            sum.add(mine).expect("the same bounds");
        }
    }
    let mut named = Vec::from_iter(NAMES.into_iter().zip(sums));
    named.sort_by_key(|(name, _)| *name);
    named
}

/// Formats a histogram's count and percentiles as one line, in microseconds.
pub fn format_percentiles(histogram: &Histogram<u32>) -> String {
    let us = |ns: u64| ns as f64 / 1e3;
    let at = |quantile| us(histogram.value_at_quantile(quantile));
    format!(
        "count={} p50={:.1} p99={:.1} p99.9={:.1} max={:.1}",
        histogram.len(),
        at(0.5),
        at(0.99),
        at(0.999),
        us(histogram.max())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_is_formatted_in_microseconds_and_can_be_reset() {
        let stages = Stages::default();
        (1..=1000).for_each(|us| stages.took(Stage::Write, Duration::from_micros(us)));
        stages.took(Stage::Sync, Duration::MAX);
        let read = stages.read(true);
        let line = format_percentiles(&read[Stage::Write as usize]);
        assert!(line.starts_with("count=1000 p50=50") && line.contains(" p99=99"), "{line}");
        assert_eq!(read[Stage::Sync as usize].len(), 1);
        assert!(stages.read(false).iter().all(Histogram::is_empty));
    }
}
