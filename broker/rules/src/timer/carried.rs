//! Before retention deletes a segment, the pending timers in it are copied to the end of the commit log. This module
//! tracks which originals were replaced in this way, and pauses deliveries until the copies are on the wheel.
//! A step of the wall clock replaces timers in the same way: see [`super::dates`].
//!
//! Timers are copied in log order, and each copy holds the offset of its original. The newest copy therefore proves
//! that every timer up to its original is no longer pending or has a copy. This holds for any prefix of the log, so
//! neither a crash nor a failover delivers both an original and its copy.
use super::put::shift_ms;
use super::{Timers, queue_of};
use crate::control::table_file::{self, TableFile};
use crate::delivery::system_queue;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_proto::{fastjson, message};
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The property in which a copied timer keeps the commit log offset of the original record. It orders messages that are
/// due in the same millisecond.
pub(super) const ORDER: &str = "CARRIED_ORDER";
/// The property that keeps the level of a delayed message that was turned into a timer. If the level stayed in `DELAY`,
/// the Apache broker would delay the message again.
pub(in crate::delivery) const LEVEL: &str = "CARRIED_DELAY";
const FILE: &str = store_files::TIMERS_CARRIED.name();

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saved {
    /// The timer queue offset of the newest timer copied out of an expiring segment. The original's offset is read from
    /// that record instead of being saved here, because the original is valid again if a truncation removes the copy.
    newest_copy: u64,
    #[serde(default)]
    skew_ms: i64,
    #[serde(default)]
    misplaced_to: u64,
    #[serde(default)]
    lag: Lag,
}

/// Up to the slot `until_ms`, a timer's `TIMER_OUT_MS` can be `ms` before its slot, because the clock was set back.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Lag {
    ms: i64,
    until_ms: i64,
}

#[derive(Default)]
pub(super) struct Carried {
    /// Timer records before this commit log offset must not be delivered: each is no longer pending, or was replaced by
    /// a copy when its segment expired.
    replaced_to: Cell<u64>,
    /// The part of `replaced_to` that a copy in the log proves, and that therefore holds on every replica.
    pub proven_to: Cell<u64>,
    /// See [`Saved::newest_copy`].
    newest_copy: Cell<u64>,
    /// The latest skew of the clock: wall time minus steady time. The timers from `misplaced_to` on are in the right
    /// slots for it.
    pub skew_ms: Cell<i64>,
    /// Before this commit log offset, a timer for a date may be in the wrong slot, because the clock has stepped.
    misplaced_to: Cell<u64>,
    /// Every enqueued timer that waits for a date is before this commit log offset.
    dates_to: Cell<u64>,
    lag: Cell<Lag>,
    /// Held while timers are copied, which retention and a clock step can ask for at the same time.
    pub copying: AsyncLock,
    file: TableFile,
    /// Pauses deliveries while timers copied out of an expiring segment are enqueued:
    /// `(timer queue offset, time in ms)`. Until all records before the offset are on the wheel, nothing due at or
    /// after the time is delivered or counted as delivered.
    pub hold: Cell<(u64, i64)>,
    /// Where retention's search for pending timers resumes: a timer log offset on a master, or a timer queue offset on
    /// a slave.
    pub searched_to: Cell<u64>,
}

impl Carried {
    /// The commit log offset before which timers must be copied because the wall clock has stepped, if any.
    pub(crate) fn misplaced_to(&self) -> Option<PhyOffset> {
        (self.misplaced_to.get() > self.replaced_to.get()).then(|| PhyOffset(self.misplaced_to.get()))
    }

    /// Call with the clock's present skew. Slots move by the skew in whole seconds (`shift_ms`), so only a change of
    /// that value misplaces the dates that are on the wheel.
    pub(crate) fn observe_skew(&self, skew_ms: i64) {
        if shift_ms(skew_ms) != shift_ms(self.skew_ms.get()) {
            self.misplace_before(self.dates_to.get());
        }
        self.skew_ms.set(skew_ms);
    }

    /// Call for each timer that waits for a date, with the skew in its record.
    pub(crate) fn observe_date(&self, phy: PhyOffset, skew_ms: i64) {
        self.dates_to.set(self.dates_to.get().max(phy.0 + 1));
        if shift_ms(skew_ms) != shift_ms(self.skew_ms.get()) {
            self.misplace_before(phy.0 + 1);
        }
    }

    /// How far the `TIMER_OUT_MS` of a timer from the slot `read_ms` on can be before its slot.
    pub(crate) fn lag_ms(&self, read_ms: i64) -> i64 {
        if read_ms <= self.lag.get().until_ms { self.lag.get().ms } else { 0 }
    }

    /// Call for each timer, with the skew in its record.
    pub(crate) fn observe_lag(&self, skew_ms: i64, slot_ms: i64, read_ms: i64) {
        if shift_ms(skew_ms) < 0 {
            let ms = self.lag_ms(read_ms).max(shift_ms(skew_ms).saturating_neg());
            self.lag.set(Lag { ms, until_ms: self.lag.get().until_ms.max(slot_ms) });
            self.file.mark_changed();
        }
    }

    fn misplace_before(&self, end: u64) {
        self.misplaced_to.set(self.misplaced_to.get().max(end));
        self.file.mark_changed();
    }

    pub(crate) fn replace_before(&self, end: PhyOffset) {
        self.replaced_to.set(self.replaced_to.get().max(end.0));
    }

    pub(crate) fn prove_replaced_before(&self, end: PhyOffset) {
        self.replace_before(end);
        self.proven_to.set(self.proven_to.get().max(end.0));
    }

    /// If `record` was copied out of an expiring segment, marks its original and all earlier timers as replaced, so
    /// that they are not delivered. Call for each timer queue record, in order.
    pub(crate) fn observe(&self, record: &Record<'_>) {
        if let Some(source) = source_of(record) {
            self.prove_replaced_before(source + 1);
            self.newest_copy.set(record.queue_offset as u64);
            self.file.mark_changed();
        }
    }
}

/// Encodes the commit log offset of a timer that is copied out of an expiring segment. The copy holds the value in its
/// prepared transaction offset field, which, unlike a property, a client cannot set.
pub(super) fn encode_source(source: PhyOffset) -> i64 {
    !(source.0 as i64)
}

/// The commit log offset of the timer that retention has replaced with `record`, if any.
pub(crate) fn source_of(record: &Record<'_>) -> Option<PhyOffset> {
    let source = !record.prepared_transaction_offset;
    (0..record.phy_offset).contains(&source).then_some(PhyOffset(source as u64))
}

/// The commit log offset at which the message was first stored, which breaks ties between equal due times. See
/// [`ORDER`].
pub(super) fn order_of(record: &Record<'_>) -> u64 {
    message::property(record.properties, ORDER).and_then(|text| text.parse().ok()).unwrap_or(record.phy_offset as u64)
}

/// Whether the timer record at `phy` must be ignored, because a copy has replaced it or its segment was deleted.
pub(super) fn is_replaced(timers: &Timers, phy: PhyOffset) -> bool {
    phy.0 < timers.carried.replaced_to.get() || phy < timers.shard.marks.min()
}

/// At startup, restores the offset up to which retention has replaced timers with copies, by rereading the newest copy.
pub(super) async fn load(timers: &Timers, log_end: PhyOffset) -> Result<(), StoreError> {
    let shard = &timers.shard;
    timers.carried.dates_to.set(timers.store().last.map_or(0, |(_, unit)| unit.phy.0 + 1));
    let parse = |text: &[u8]| fastjson::from_slice::<Saved>(text);
    let Some(saved) = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await? else {
        return Ok(());
    };
    timers.carried.lag.set(saved.lag);
    timers.carried.skew_ms.set(saved.skew_ms);
    timers.carried.misplaced_to.set(saved.misplaced_to.min(log_end.0));
    let entries = system_queue::step(shard, queue_of(shard)?.1, saved.newest_copy).await?.into_entries();
    if let Some(entry) = entries.first().filter(|entry| !entry.is_hole())
        && let Some(bytes) = shard.stored_record(entry.phy, entry.bytes).await?
        && let Ok(Found::Record(record)) = record::parse(&bytes, false)
    {
        timers.carried.observe(&record);
    }
    Ok(())
}

/// Saves the queue offset of the newest timer copied out of an expiring segment. Call before saving the timer queue's
/// progress: a restart reads only the records after that point, and would not see the copy.
pub(super) async fn save(timers: &Timers) -> Result<(), StoreError> {
    let carried = &timers.carried;
    let text = async {
        Ok(fastjson::to_vec(&Saved {
            newest_copy: carried.newest_copy.get(),
            skew_ms: carried.skew_ms.get(),
            misplaced_to: carried.misplaced_to.get(),
            lag: carried.lag.get(),
        }))
    };
    carried.file.save(&timers.control, FILE, text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_3_is_read() {
        assert_eq!(fastjson::from_slice::<Saved>(br#"{"newestCopy":7}"#).unwrap().newest_copy, 7);
    }
}
