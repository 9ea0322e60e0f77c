//! Measures the bytes that each start of a broker reads, and judges them, for both rigs.
//!
//! A start ends when the broker accepts requests. A change of role is a start too, in the same process. The broker logs
//! how much it has read.
use std::fmt::{self, Display, Formatter};
use std::path::Path;
use uringmq_store::state::checkpoint::Checkpoint;

/// What every start prints last, whatever the level of its log.
const READY: &str = "uringmq ready";
const STORE_OPEN: &str = "store opened";
const ACCEPTING: &str = "broker is accepting requests";
const REPLICATING: &str = "replicating to slave";
const STOPPED: &str = "stopped clean";
const LEASES_REPLAYED: &str = "replayed POP records for the leases";
/// A start logs one of these if its timer wheel has another precision than the configured one.
const OTHER_PRECISION: [&str; 2] = ["timerPrecisionMs stays", "timerPrecisionMs changes"];

/// The checkpoint is at most five segments behind the open one. An older checkpoint must not raise the bound.
const UNCHECKPOINTED_SEGMENTS_MAX: u64 = 6;
/// Recovery scans the log behind the checkpoint, and the replay of the state log reads it again.
const UNCHECKPOINTED_PASSES: u64 = 2;
/// A master lists the ids for `dedup.window` after this much log, and a start scans what no list covers.
const UNLISTED_BYTES_MAX: u64 = 16 << 20;
/// A former slave has no snapshot of the POP leases, and replays at most this many records for them.
const LEASE_RECORDS_MAX: u64 = 20_000;
/// Those records lie among other messages, so each can cost a read of this size.
const PAGE_BYTES: u64 = 4096;
/// The fixed size of the timer wheel.
pub(crate) const TIMER_WHEEL_BYTES: u64 = 37 << 20;

/// How much a start may read. No part of it grows with the settled log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    /// For the tables, a few pages of each queue, the latest deliveries, and what the rig's clients have open.
    pub(crate) allowance_bytes: u64,
    pub(crate) segment_bytes: u64,
    /// The log offset from which topics may have `dedup.window`, if any do.
    pub(crate) dedup_from: Option<u64>,
}

impl Bound {
    fn bytes_for(&self, start: &Start) -> u64 {
        let log_after = |offset: u64| start.log_end.unwrap_or(0).saturating_sub(offset);
        let uncheckpointed = log_after(start.checkpoint).min(UNCHECKPOINTED_SEGMENTS_MAX * self.segment_bytes);
        let unlisted = self.dedup_from.map_or(0, log_after).min(UNLISTED_BYTES_MAX);
        let wheel = if start.has_other_precision { TIMER_WHEEL_BYTES } else { 0 };
        let leases = start.lease_records.min(LEASE_RECORDS_MAX) * PAGE_BYTES;
        self.allowance_bytes + UNCHECKPOINTED_PASSES * uncheckpointed + unlisted + wheel + leases + start.owed_bytes
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Start {
    /// The log offset that the checkpoint covered before the start.
    checkpoint: u64,
    log_end: Option<u64>,
    /// The broker's own count.
    counted_bytes: Option<u64>,
    /// The log that slaves asked for before the start ended. The broker's count includes what it has sent them.
    owed_bytes: u64,
    /// The POP records that were replayed to restore the leases.
    lease_records: u64,
    /// Whether `timerPrecisionMs` differs from that of the timer wheel, which the start then searches for timers.
    has_other_precision: bool,
}

/// Follows the output of one broker process.
pub(crate) struct Meter {
    current: Start,
}

impl Meter {
    /// Call this before the process starts. A missing checkpoint covers nothing.
    pub(crate) fn new(store: &Path) -> Meter {
        let checkpoint = Checkpoint::decode(&std::fs::read(store.join("checkpoint")).unwrap_or_default()).logics_phy.0;
        Meter { current: Start { checkpoint, ..Start::default() } }
    }

    /// Returns the starts that the process's new lines complete.
    pub(crate) fn follow(&mut self, new_lines: impl Iterator<Item = String>) -> Vec<Start> {
        let mut starts = Vec::new();
        for line in new_lines {
            if line.contains(STOPPED) {
                self.current = Start { checkpoint: u64::MAX, ..Start::default() };
            } else if line.contains(STORE_OPEN) {
                self.current.log_end = number_in(&line, "end");
            } else if line.contains(REPLICATING) && self.current.counted_bytes.is_none() {
                let offset = |name| number_in(&line, name).unwrap_or(0);
                self.current.owed_bytes += offset("written").saturating_sub(offset("start"));
            } else if line.contains(LEASES_REPLAYED) {
                self.current.lease_records = number_in(&line, "records").unwrap_or(0);
            } else if OTHER_PRECISION.iter().any(|text| line.contains(text)) {
                self.current.has_other_precision = true;
            } else if line.contains(ACCEPTING) {
                self.current.counted_bytes = number_in(&line, "read_bytes");
            } else if line.contains(READY) {
                starts.push(std::mem::take(&mut self.current));
            }
        }
        starts
    }
}

/// Reads a field of a log line, in the text or the JSON format.
fn number_in(line: &str, name: &str) -> Option<u64> {
    let (_, rest) = line.split_once(&format!(" {name}=")).or_else(|| line.split_once(&format!("\"{name}\":")))?;
    rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

/// The starts of a run, apart from those of an empty store.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    judged: usize,
    breaches: usize,
    unmeasured: usize,
    /// Starts after injected damage.
    pub(crate) exempt: usize,
    largest_bytes: u64,
    bound_of_largest_bytes: u64,
}

/// Why a start has not passed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("a start read {} KiB, but its bound is {} KiB", .bytes >> 10, .bound_bytes >> 10)]
    Breach { bytes: u64, bound_bytes: u64 },
    #[error("a start could not be measured: the broker must log '{ACCEPTING}' with read_bytes, at the level info")]
    Unmeasured,
}

impl Tally {
    pub(crate) fn judge(&mut self, start: &Start, bound: &Bound) -> Result<(), Objection> {
        if start.log_end == Some(0) {
            return Ok(());
        }
        let bound_bytes = bound.bytes_for(start);
        let (Some(_), Some(bytes @ 1..)) = (start.log_end, start.counted_bytes) else {
            self.unmeasured += 1;
            return Err(Objection::Unmeasured);
        };
        self.judged += 1;
        if bytes > self.largest_bytes {
            self.largest_bytes = bytes;
            self.bound_of_largest_bytes = bound_bytes;
        }
        if bytes > bound_bytes {
            self.breaches += 1;
            return Err(Objection::Breach { bytes, bound_bytes });
        }
        Ok(())
    }
}

impl Display for Tally {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Tally { judged, breaches, unmeasured, exempt, largest_bytes, bound_of_largest_bytes } = self;
        write!(f, "starts: {judged} judged, {breaches} over their bound, {unmeasured} not measured, {exempt} exempt")?;
        if *judged > 0 {
            write!(f, "; the largest read {} KiB of {} allowed", largest_bytes >> 10, bound_of_largest_bytes >> 10)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Bound = Bound { allowance_bytes: 1000, segment_bytes: 100, dedup_from: None };

    #[test]
    fn the_bound_does_not_grow_with_the_settled_log() {
        for end in [1 << 30, 1 << 40] {
            let start = |checkpoint| Start { checkpoint, log_end: Some(end), ..Start::default() };
            assert_eq!([u64::MAX, end - 50, 0].map(|at| BOUND.bytes_for(&start(at))), [1000, 1100, 2200]);
            let with_dedup = |from| Bound { dedup_from: Some(from), ..BOUND }.bytes_for(&start(end));
            assert_eq!([end - 7, 0].map(with_dedup), [1007, 1000 + UNLISTED_BYTES_MAX]);
        }
    }

    #[test]
    fn only_a_measured_start_within_its_bound_passes() {
        let mut tally = Tally::default();
        for (counted_bytes, expected) in [
            (Some(1000), Ok(())),
            (Some(1001), Err(Objection::Breach { bytes: 1001, bound_bytes: 1000 })),
            (None, Err(Objection::Unmeasured)),
            (Some(0), Err(Objection::Unmeasured)),
        ] {
            let start = Start { checkpoint: 9, log_end: Some(9), counted_bytes, ..Start::default() };
            assert_eq!(tally.judge(&start, &BOUND), expected);
        }
        assert!(tally.to_string().starts_with("starts: 2 judged, 1 over their bound, 2 not measured"), "{tally}");
    }

    #[test]
    fn only_a_start_with_another_precision_may_read_the_timer_wheel() {
        let mut meter = Meter::new(tempfile::tempdir().unwrap().path());
        let lines = ["timerPrecisionMs changes from 500 to 1000", READY, READY];
        let starts = meter.follow(lines.into_iter().map(str::to_owned));
        assert_eq!(Vec::from_iter(starts.iter().map(|start| BOUND.bytes_for(start))), [1000 + TIMER_WHEEL_BYTES, 1000]);
    }

    #[test]
    fn the_replay_of_leases_counts_up_to_its_limit() {
        let mut meter = Meter::new(tempfile::tempdir().unwrap().path());
        let lines = [3, 30_000].map(|count| [format!("{LEASES_REPLAYED} records={count}"), READY.to_owned()]);
        let starts = meter.follow(lines.into_iter().flatten());
        assert_eq!(Vec::from_iter(starts.iter().map(|start| BOUND.bytes_for(start) - 1000)), [12_288, 81_920_000]);
    }

    #[test]
    fn a_change_of_role_is_a_start_of_its_own() {
        let mut meter = Meter::new(tempfile::tempdir().unwrap().path());
        let outputs = [
            "store opened min=0 end=70 clean=false\nreplicating to slave asked=0 start=20 written=70",
            "broker is accepting requests ms=3 read_bytes=12\nuringmq ready: broker",
            "replicating to slave asked=0 start=0 written=75\nstopped clean",
            r#"{"message":"store opened","end":80}"#,
            "broker is accepting requests ms=3 read_bytes=30\nuringmq ready: broker",
        ];
        let starts = outputs.map(|text| meter.follow(text.lines().map(str::to_owned)));
        let none = Start::default();
        let first = Start { log_end: Some(70), counted_bytes: Some(12), owed_bytes: 50, ..none };
        let second = Start { checkpoint: u64::MAX, log_end: Some(80), counted_bytes: Some(30), ..none };
        assert_eq!(starts.concat(), [first, second]);
    }
}
