//! The state of one ordered batch, and its stored form, Apache's [`OrderInfo`]. `order.rs` keeps one for each queue and
//! group.
//!
//! An ordered pop takes a batch of messages, and the queue is blocked until all are acknowledged or visible again.
//! After a failure the messages are delivered one by one, and the others stay in the batch as *withheld*. The *attempt
//! id* identifies a client's request: a pop that repeats it gets the same batch, and counts no failure.
use crate::pop::attempt_id::AttemptId;
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::body::pop::OrderInfo;

/// The maximum batch size: each message needs one bit of the `u64` acknowledgement mask.
pub(super) const OFFSETS_MAX: usize = 64;
/// The time in `visible_ms` that marks a withheld message. Any other broker reads it as "visible".
pub(super) const WITHHELD_MS: i64 = 0;

/// The batch delivered by a group's last ordered pop of a queue. If the previous batch failed or had out-of-order
/// acknowledgements, its remaining messages are included too. The unacknowledged ones among them are "withheld".
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct OrderedBatch {
    pub attempt: AttemptId,
    pub pop_ms: i64,
    /// The steady time of the pop. Persisted as the time of the last consumption, which Apache's broker also sets at
    /// the pop.
    pub popped_ms: i64,
    pub invisible_ms: i64,
    pub offsets: Vec<i64>,
    /// Bit i is set if the message at `offsets[i]` is acknowledged.
    pub acked: u64,
    /// The number of earlier deliveries of each message, by queue offset.
    pub counts: BTreeMap<i64, i32>,
    /// The steady time at which a message becomes visible again, by queue offset, unless `invisible_ms` applies.
    pub visible_ms: BTreeMap<i64, i64>,
    /// The queue offsets of messages whose invisible time the consumer has set itself. The gRPC gateway's automatic
    /// renewal must not override that time. Not persisted.
    pub unrenewable: BTreeSet<i64>,
    /// Offsets for which this pop does not count as a delivery attempt. Persisted as part of `counts`.
    pub uncounted: BTreeSet<i64>,
    /// Offsets that were spared an attempt when their consumer died. Not persisted, so a restart grants one more.
    pub spared: BTreeSet<i64>,
}

impl OrderedBatch {
    pub(crate) fn of(info: &OrderInfo) -> Self {
        let first = info.offsets.first().copied().unwrap_or(0);
        // The stored form has the first offset, and then each other's distance from it.
        let rest = info.offsets.iter().skip(1).map(|offset| first.saturating_add(*offset));
        let popped_ms = if info.last_ms == 0 { info.pop_ms } else { info.last_ms };
        OrderedBatch {
            attempt: AttemptId::new(&info.attempt),
            popped_ms,
            pop_ms: info.pop_ms,
            invisible_ms: info.invisible_ms,
            offsets: info.offsets.first().copied().into_iter().chain(rest).collect(),
            acked: info.acked as u64,
            counts: info.counts.0.clone(),
            visible_ms: shifted(&info.visible_ms.0, popped_ms.saturating_sub(info.pop_ms)).collect(),
            ..OrderedBatch::default()
        }
    }

    pub(crate) fn stored(&self) -> OrderInfo {
        let first = self.offsets.first().copied().unwrap_or(0);
        let rest = self.offsets.iter().skip(1).map(|offset| offset - first);
        // The stored form counts this pop for every offset, so an uncounted offset is stored with one delivery fewer.
        // That is -1 if it had no earlier delivery.
        let mut counts = self.counts.clone();
        for offset in self.uncounted.iter().filter(|offset| self.offsets.contains(offset)) {
            counts.insert(*offset, self.attempts(*offset) - 1);
        }
        OrderInfo {
            attempt: self.attempt.as_str().to_owned(),
            acked: self.acked as i64,
            invisible_ms: self.invisible_ms,
            last_ms: self.popped_ms,
            offsets: self.offsets.first().copied().into_iter().chain(rest).collect(),
            counts: counts.into_iter().collect(),
            visible_ms: shifted(&self.visible_ms, self.pop_ms.saturating_sub(self.popped_ms)).collect(),
            pop_ms: self.pop_ms,
        }
    }

    fn is_acked(&self, index: usize) -> bool {
        index < OFFSETS_MAX && self.acked >> index & 1 != 0
    }

    /// Yields `(offset, is_acked)`, starting at the first unacknowledged message.
    pub(crate) fn rest(&self) -> impl Iterator<Item = (i64, bool)> {
        let all = self.offsets.iter().enumerate().map(|(index, offset)| (*offset, self.is_acked(index)));
        all.skip_while(|(_, acked)| *acked)
    }

    pub(crate) fn has_acked_ahead(&self) -> bool {
        self.rest().any(|(_, acked)| acked)
    }

    /// The number of delivery attempts of a message, including this pop.
    fn attempts(&self, offset: i64) -> i32 {
        let counts_now = self.offsets.contains(&offset) && !self.uncounted.contains(&offset);
        self.counts.get(&offset).copied().unwrap_or(0).saturating_add(counts_now.into()).max(0)
    }

    fn is_withheld(&self, offset: i64) -> bool {
        self.visible_ms.get(&offset) == Some(&WITHHELD_MS)
    }

    fn unacked(&self) -> impl Iterator<Item = i64> {
        self.rest().filter_map(|(offset, acked)| (!acked).then_some(offset))
    }

    /// The unacknowledged offsets that this pop delivered.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = i64> {
        self.unacked().filter(|offset| !self.is_withheld(*offset))
    }

    /// The number of failed attempts of a message, as the next pop sees it. `attempt` is that pop's attempt id.
    pub(crate) fn failures(&self, offset: i64, attempt: Option<&str>) -> i32 {
        if !self.attempt.matches(attempt) && self.offsets.contains(&offset) && offset == self.next() {
            self.attempts(offset)
        } else {
            self.counts.get(&offset).copied().unwrap_or(0).max(0)
        }
    }

    /// Whether a message from the offset `from` on has failed, or is withheld because an earlier one has.
    pub(crate) fn has_failed(&self, attempt: Option<&str>, from: i64) -> bool {
        let mut rest = self.unacked().filter(|offset| *offset >= from);
        rest.any(|offset| self.is_withheld(offset) || self.failures(offset, attempt) > 0)
    }

    /// If this batch redelivers part of `before`, merges in the rest of `before`, so that its out-of-order
    /// acknowledgements are kept and its other messages follow one by one.
    pub(crate) fn inherit(&mut self, before: &OrderedBatch) {
        let Some(first) = self.offsets.first().copied().filter(|first| *first >= before.next()) else { return };
        self.spared.extend(before.spared.range(first..));
        let attempt = Some(self.attempt.as_str());
        if !before.has_acked_ahead() && !before.has_failed(attempt, first) {
            return;
        }
        let mut all: BTreeMap<i64, bool> = self.offsets.iter().map(|offset| (*offset, false)).collect();
        let left_out = before.rest().filter(|(offset, _)| *offset > first && !self.offsets.contains(offset));
        for (offset, acked) in left_out.take(OFFSETS_MAX.saturating_sub(all.len())) {
            all.insert(offset, acked);
            if !acked {
                self.visible_ms.insert(offset, WITHHELD_MS);
                self.counts.insert(offset, before.failures(offset, attempt));
                self.uncounted.insert(offset);
            }
        }
        self.acked = all.values().rev().fold(0, |bits, acked| (bits << 1) | u64::from(*acked));
        self.offsets = all.into_keys().collect();
    }

    /// The time by which all unacknowledged messages are visible again, or `None` if all are acknowledged.
    pub(crate) fn blocked_to_ms(&self) -> Option<i64> {
        self.unacked().map(|offset| self.visible_at_ms(offset)).max()
    }

    pub(crate) fn visible_at_ms(&self, offset: i64) -> i64 {
        self.visible_ms.get(&offset).copied().unwrap_or(self.popped_ms.saturating_add(self.invisible_ms))
    }

    /// The first unacknowledged offset, or the offset after the batch if all are acknowledged.
    pub(crate) fn next(&self) -> i64 {
        let left = self.offsets.iter().enumerate().find(|(index, _)| !self.is_acked(*index));
        left.map_or_else(|| self.offsets.last().map_or(0, |last| last + 1), |(_, offset)| *offset)
    }
}

/// Converts times between the steady clock and the wall clock, in which they are stored.
fn shifted(times: &BTreeMap<i64, i64>, by_ms: i64) -> impl Iterator<Item = (i64, i64)> {
    times.iter().map(move |(offset, ms)| (*offset, if *ms == WITHHELD_MS { *ms } else { ms.saturating_add(by_ms) }))
}
