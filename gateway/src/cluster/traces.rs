//! Collects the traces of gRPC messages, which remoting clients would send themselves. A call appends a record to the
//! open *batch* and goes on. `traces/writer.rs` stores each batch as one message of the trace topic.
//!
//! The batches have a fixed limit. They are not charged to a budget, because they would then make calls fail.
pub(crate) mod record;
mod writer;

use crate::base::lock;
use crate::base::settings::{Broker, Tracing};
use record::{RECORD_BYTES_MAX, Record};
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::Notify;

/// The ids of a batch are shorter than its body, and so fit in a message's properties.
const BATCH_BYTES_MAX: usize = 32 * 1024;
/// New records are dropped while this many batches wait.
const BATCHES_MAX: usize = 256;

#[derive(Default)]
struct Batch {
    body: String,
    /// The id in each record, followed by a space.
    ids: String,
    records: u64,
}

#[derive(Default)]
struct Pending {
    /// The latest settings with which tracing was on.
    settings: Tracing,
    /// The size from which the open batch takes no further record.
    batch_bytes_enough: usize,
    open: Batch,
    sealed: VecDeque<Batch>,
    /// The records that were lost since the last warning.
    dropped: u64,
}

impl Pending {
    /// Returns whether the record has filled a batch.
    fn add(&mut self, record: &Record<'_>) -> bool {
        // A consumer of the trace topic would otherwise feed itself.
        if record.topic == self.settings.topic || record.id.is_empty() {
            return false;
        }
        if self.sealed.len() >= BATCHES_MAX {
            self.dropped += 1;
            return false;
        }
        record.write(&self.settings.region, &mut self.open.body);
        record::push_id(&mut self.open.ids, record.id);
        self.open.ids.push(' ');
        self.open.records += 1;
        let is_full = self.open.body.len() >= self.batch_bytes_enough;
        if is_full {
            self.seal();
        }
        is_full
    }

    fn seal(&mut self) {
        if self.open.records > 0 {
            self.open.body.shrink_to_fit();
            self.sealed.push_back(std::mem::take(&mut self.open));
        }
    }
}

#[derive(Default)]
pub(crate) struct Traces {
    is_on: AtomicBool,
    pending: Mutex<Pending>,
    has_full_batch: Notify,
    /// Held while batches are on their way to a broker, so that a stop can wait for them.
    writing: tokio::sync::Mutex<()>,
}

impl Traces {
    /// Reads the broker's current settings.
    pub(super) fn configure(&self, broker: &dyn Broker) {
        let settings = broker.tracing();
        let is_on = settings.is_some();
        if let Some(settings) = settings {
            let mut pending = lock(&self.pending);
            pending.settings = settings;
            pending.batch_bytes_enough =
                broker.message_bytes_max().min(BATCH_BYTES_MAX).saturating_sub(RECORD_BYTES_MAX);
        }
        self.is_on.store(is_on, Relaxed);
    }

    /// Callers ask this before they gather the values of a record.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    pub(crate) fn add(&self, record: &Record<'_>) {
        let has_filled_batch = lock(&self.pending).add(record);
        if has_filled_batch {
            self.has_full_batch.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use record::Event;

    fn pending(batch_bytes_enough: usize) -> Pending {
        let settings = Tracing { topic: "traces".to_owned(), region: "r".to_owned() };
        Pending { settings, batch_bytes_enough, ..Pending::default() }
    }

    fn record<'a>(topic: &'a str, id: &'a str) -> Record<'a> {
        Record { time_ms: 1, topic, group: "g", id, event: Event::Recalled { is_success: true } }
    }

    #[test]
    fn records_beyond_the_limit_are_counted_and_dropped() {
        let mut pending = pending(1);
        for _ in 0..BATCHES_MAX + 5 {
            pending.add(&record("t", "ID"));
        }
        assert_eq!((pending.sealed.len(), pending.open.records, pending.dropped), (BATCHES_MAX, 0, 5));
    }

    #[test]
    fn the_longest_ids_of_a_batch_fit_in_its_properties() {
        let mut pending = pending(BATCH_BYTES_MAX - RECORD_BYTES_MAX);
        let id = "x".repeat(1024);
        assert!((0..1000).any(|_| pending.add(&record("t", &id))));
        let batch = &pending.sealed[0];
        assert!(batch.body.len() <= BATCH_BYTES_MAX && batch.ids.len() < 28_000, "{}", batch.ids.len());
    }

    #[test]
    fn the_trace_topic_and_a_message_without_an_id_are_not_traced() {
        let mut pending = pending(BATCH_BYTES_MAX);
        for (topic, id) in [("traces", "A"), ("t", ""), ("t", "B")] {
            pending.add(&record(topic, id));
        }
        assert_eq!(pending.open.ids, "B ");
    }
}
