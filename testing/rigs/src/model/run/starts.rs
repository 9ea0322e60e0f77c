//! Checks for the model rig that a broker's start does not read more as its store grows. An *aged* store gets a long
//! past before the first operation ([`crate::model::ageing`]). What each later start has read is compared with a
//! [`Bound`] that is far below that past.
//!
//! `Run::aged_to` is the log offset at which the past ends, or 0. `Run::starts` tallies the starts of all sequences.
use super::{Run, Stop};
use crate::model::ageing::{Filler, has_expired_queue_file};
use crate::model::reference::{Fault, Symptom};
use crate::model::subject::{AGED_QUEUE_FILE_BYTES, SEGMENT_BYTES};
use crate::starts::{Bound, Objection};
use uringmq_bench::support::error::BenchError;

/// What any start may read, besides the log after the checkpoint.
///
/// A master scans up to 4 MiB behind the last logged progress of its deliveries. The rest is for a few dozen queues,
/// and for the few segments with what a sequence leaves open.
const ALLOWANCE_BYTES: u64 = 6 << 20;
/// The length of the past that no start needs. A start that reads it is well over the allowance.
const SETTLED_BYTES: u64 = 3 * ALLOWANCE_BYTES;

impl Run<'_> {
    /// Runs before the first operation.
    pub(super) fn age_store(&mut self) -> Result<(), Stop> {
        self.trace("ageing the store");
        let mut filler = Filler::connect(self.addresses.broker, None)?;
        filler.write_busy_queues(AGED_QUEUE_FILE_BYTES)?;
        // Begin a new segment, and backdate those before it until retention has deleted them and a queue file with
        // them.
        let log_start = self.producer.roll()?;
        self.eventually(|run| {
            run.subject.age_segments(log_start).map_err(BenchError::io("changing the time of a segment"))?;
            if has_expired_queue_file(&run.subject.store()) {
                return Ok(Ok(()));
            }
            Ok(Err(Symptom::NotExpired.because("an expired queue still has its first file".to_owned())))
        })?;
        self.aged_to = filler.write_settled_log(SETTLED_BYTES)?;
        Ok(())
    }

    /// Fails if the last start has read too much, or has not logged how much.
    pub(super) fn judge_start(&self) -> Result<(), Fault> {
        let start = self.subject.last_start();
        self.trace(format_args!("  {start:?}"));
        // A start may also scan for the ids of `dedup.window`, but the topics of the past have none.
        let dedup_from = self.storage.deduplicates.then_some(self.aged_to);
        let bound = Bound { allowance_bytes: ALLOWANCE_BYTES, segment_bytes: SEGMENT_BYTES, dedup_from };
        match self.starts.lock().expect("nobody panics holding it").judge(&start, &bound) {
            Err(breach @ Objection::Breach { .. }) => Err(Symptom::LongStart.because(breach.to_string())),
            Err(unmeasured @ Objection::Unmeasured) => Err(Symptom::Unmeasured.because(unmeasured.to_string())),
            Ok(()) => Ok(()),
        }
    }
}
