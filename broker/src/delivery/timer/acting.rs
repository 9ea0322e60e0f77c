//! Timer messages on a slave that acts for its dead master. The slave has no timer wheel. It derives the pending
//! messages from the timer queue and the progress that the master last reported, by the same rule as a slave that is
//! promoted to master.
//!
//! `replication/acting/` calls [`each`] to list them, and sends them to another master when they are due. A *recall* is
//! a record of the timer queue that cancels a timer of the same slot; [`Recalls`] matches the two.
use super::{Timers, queue_of, slave};
use crate::delivery::{append, system_queue};
use uringmq_broker_rules::config::TIMER_PRECISION_MAX_MS;
use uringmq_broker_rules::timer::carried;
use uringmq_broker_rules::timer::near::Near;
use uringmq_broker_rules::timer::slots::Layout;
use uringmq_broker_rules::timer::times::{Times, spread_ms, times_of};
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::Record;
use uringmq_store::StoreError;

/// Whether a record of the timer queue is still pending, as a message or as a recall. Times are steady.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waits {
    /// The master has delivered the record, its destination was deleted, or it has no valid delivery time.
    No,
    Message {
        due_ms: i64,
    },
    /// A recall, which is due before any message of the same wheel slot.
    Recall {
        due_ms: i64,
    },
}

/// Calls `each` with the queue offset, entry, record and state of every timer queue record that no later copy has
/// replaced.
pub(crate) async fn each(
    timers: &Timers,
    mut each: impl FnMut(u64, &Entry, &Record<'_>, Waits),
) -> Result<(), StoreError> {
    let shard = &timers.shard;
    let layout = Layout::of(&shard.config());
    let master = slave::master_progress(timers).await?;
    let key = queue_of(shard)?.1;
    // A carried timer names its original. Timers are carried in log order, so the highest original in the queue is the
    // last of those that are replaced. A first pass finds it.
    let mut last_replaced = None;
    let find_last_replaced = |_, _: &Entry, record: &Record<'_>| {
        last_replaced = last_replaced.max(carried::source_of(record));
    };
    system_queue::each_record(timers.escape, key, 0, find_last_replaced).await?;
    // The wall clock may have stepped since a timer for a date was stored, which changes its steady times.
    let skew_ms = shard.skew_ms();
    let present = |times: Times| times.with_skew(skew_ms, layout.precision_ms);
    let walked = system_queue::each_record(timers.escape, key, 0, |offset, entry, record| {
        if last_replaced.is_some_and(|last| entry.phy <= last) {
            return;
        }
        let is_recall = message::property(record.properties, prop::TIMER_DEL_UNIQKEY).is_some();
        let waits = match times_of(record, layout.precision_ms) {
            Ok(times) if master.has_delivered(layout, record.queue_offset, &times) => Waits::No,
            Ok(_) if append::is_orphan(shard, record) => Waits::No,
            Ok(times) if is_recall => Waits::Recall { due_ms: present(times).out_ms },
            Ok(times) => Waits::Message { due_ms: present(times).due_ms },
            Err(_) => Waits::No,
        };
        each(offset, entry, record, waits);
    });
    walked.await.map(drop)
}

/// The recalls that apply to the wheel slots being delivered.
pub(crate) struct Recalls {
    /// Holds only the keys of the recalled messages, by the start of their slot (`out_ms`).
    near: Near,
    precision_ms: i64,
    /// Wall time minus steady time.
    skew_ms: i64,
}

impl Recalls {
    pub(crate) fn new(precision_ms: i64, skew_ms: i64) -> Self {
        Recalls { near: Near::default(), precision_ms, skew_ms }
    }

    fn times(&self, record: &Record<'_>) -> Result<Times, &'static str> {
        Ok(times_of(record, self.precision_ms)?.with_skew(self.skew_ms, self.precision_ms))
    }

    /// Registers a recall that has become due.
    pub(crate) fn note(&mut self, recall: &Record<'_>) {
        let key = message::property(recall.properties, prop::TIMER_DEL_UNIQKEY);
        let (Ok(times), Some(key)) = (self.times(recall), key) else { return };
        if !self.near.has(times.out_ms) {
            let is_loading = false;
            self.near.begin(times.out_ms, is_loading);
        }
        self.near.delete(times.out_ms, key);
    }

    /// Whether a registered recall cancels this message.
    pub(crate) fn is_recalled(&self, record: &Record<'_>) -> bool {
        let property = |name| message::property(record.properties, name).unwrap_or_default();
        self.times(record)
            .is_ok_and(|times| self.near.is_deleted(times.out_ms, property(prop::REAL_TOPIC), property(prop::UNIQ_KEY)))
    }

    /// Drops the recalls of earlier slots. Call once all messages due before `due_ms` have been processed.
    pub(crate) fn forget_before(&mut self, due_ms: i64) {
        // A timer can be due this long after its slot's start, so the recalls of those slots are still needed.
        self.near.sweep(due_ms.saturating_sub(spread_ms(TIMER_PRECISION_MAX_MS)));
    }
}
