//! Keeps the newest part of the commit log in memory. All shards share the writer's own buffers, so the memory budget
//! is spent once per process.
//!
//! The cache has a budget of its own, for consumers that keep up. Beyond that it keeps *recent* records, for consumers
//! that fall behind, in the memory that the host has to spare (`spare_memory.rs`).
//!
//! Invariant: the spans ascend by log offset and never overlap, which the binary search in `rest` relies on. They may
//! have gaps, for example after a missed batch, so an offset above `first` is not always cached.
use crate::committed::Span;
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_proto::types::PhyOffset;

/// How long a record counts as recent. That covers a consumer's restart, and keeps a lightly loaded broker small.
const RECENT_MS: i64 = 10 * 60_000;
/// Spare memory holds no further spans once there are this many, because every shard has its own list of them.
const SPANS_MAX: usize = 1 << 18;
/// The memory of a shard's list of that many spans.
pub(crate) const LIST_BYTES_MAX: usize = 2 * SPANS_MAX * size_of::<Span>();

pub struct TailCache {
    spans: VecDeque<Span>,
    bytes: usize,
    bytes_max: usize,
    spare_bytes: usize,
    /// Where the cache ended at each call of `age` within [`RECENT_MS`], with the time of that call.
    ends: VecDeque<(i64, PhyOffset)>,
    recent_from: PhyOffset,
    /// The index of the span that was found last. A pull's next record is often in it too.
    last_found: Cell<usize>,
}

/// Returns the span's part of its buffer's allocation, including unused capacity.
fn allocated_bytes(span: &Span) -> usize {
    span.bytes as usize * span.buffer.capacity() / span.buffer.len().max(1)
}

impl TailCache {
    pub fn new(bytes_max: usize) -> Self {
        TailCache {
            spans: VecDeque::new(),
            bytes: 0,
            bytes_max,
            spare_bytes: 0,
            ends: VecDeque::new(),
            recent_from: PhyOffset(0),
            last_found: Cell::new(0),
        }
    }

    /// The memory of the cached records.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets how much memory recent records may take beyond the cache's own budget.
    pub(crate) fn set_spare(&mut self, bytes: usize) {
        self.spare_bytes = bytes;
    }

    /// Call this every few seconds, so that records stop being recent.
    pub(crate) fn age(&mut self, now_ms: i64) {
        self.ends.push_back((now_ms, self.end()));
        while let Some((_, end)) = self.ends.pop_front_if(|(then_ms, _)| now_ms - *then_ms >= RECENT_MS) {
            self.recent_from = end;
        }
    }

    fn end(&self) -> PhyOffset {
        self.spans.back().map_or(PhyOffset(0), |last| last.phy + u64::from(last.bytes))
    }

    /// Appends a span, and makes room for it with `evict`. Ignores a span that begins before the end of the newest one,
    /// because the replication shard can get a batch twice: when it is written, and when it is readable.
    pub fn push(&mut self, span: Span, freed: impl FnMut(Vec<u8>)) {
        if span.phy < self.end() {
            return;
        }
        let bytes = allocated_bytes(&span);
        self.bytes += bytes;
        self.spans.push_back(span);
        self.evict(bytes, freed);
    }

    /// Whether the oldest span has to go. The newest one always stays.
    pub(crate) fn has_excess(&self) -> bool {
        if self.spans.len() < 2 || self.bytes <= self.bytes_max {
            return false;
        }
        let is_recent = self.spans[0].phy >= self.recent_from;
        !is_recent || self.bytes - self.bytes_max > self.spare_bytes || self.spans.len() > SPANS_MAX
    }

    /// Drops the oldest spans while there is an excess, but stops once it has dropped `enough_bytes`. Passes each
    /// buffer with no other reference to `freed`.
    pub(crate) fn evict(&mut self, enough_bytes: usize, mut freed: impl FnMut(Vec<u8>)) {
        let left_bytes = self.bytes.saturating_sub(enough_bytes);
        while self.bytes > left_bytes && self.has_excess() {
            let old = self.spans.pop_front().expect("an excess needs two spans");
            self.bytes -= allocated_bytes(&old);
            if let Ok(buffer) = Arc::try_unwrap(old.buffer) {
                freed(buffer);
            }
        }
    }

    /// Returns the record at log offset `phy`, if it is fully cached. `bytes` is its size; pass 0 to read the size from
    /// the record.
    pub fn get(&self, phy: PhyOffset, bytes: u32) -> Option<&[u8]> {
        let rest = self.rest(phy)?;
        let bytes = match bytes {
            0 => u32::from_be_bytes(*rest.first_chunk()?),
            given => given,
        };
        rest.get(..bytes as usize)
    }

    /// Returns the records at `positions` if all are cached. Neighbours in one span share a slice.
    pub(crate) fn get_all(&self, positions: &[(PhyOffset, u32, u32)]) -> Option<SmallVec<&[u8], 32>> {
        let mut slices = SmallVec::new();
        for run in positions.chunk_by(|one, next| one.0 + u64::from(one.1) == next.0) {
            let (mut at, mut left) = (run[0].0, run.iter().map(|(_, bytes, _)| *bytes as usize).sum::<usize>());
            while left > 0 {
                let rest = self.rest(at)?;
                let taken = left.min(rest.len());
                slices.push(&rest[..taken]);
                at = at + taken as u64;
                left -= taken;
            }
        }
        Some(slices)
    }

    /// Returns the cached bytes from log offset `phy` to the end of the span that contains it.
    pub fn rest(&self, phy: PhyOffset) -> Option<&[u8]> {
        let rest_of = |index: usize| {
            let span = self.spans.get(index)?;
            let skipped = phy.0.checked_sub(span.phy.0).filter(|skipped| *skipped < u64::from(span.bytes))?;
            Some(&span.buffer[span.at as usize + skipped as usize..(span.at + span.bytes) as usize])
        };
        if phy < self.first()? {
            return None;
        }
        rest_of(self.last_found.get()).or_else(|| {
            self.last_found.set(self.spans.partition_point(|span| span.phy <= phy) - 1);
            rest_of(self.last_found.get())
        })
    }

    pub fn first(&self) -> Option<PhyOffset> {
        self.spans.front().map(|s| s.phy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(phy: u64, bytes: &[u8]) -> Span {
        Span { phy: PhyOffset(phy), at: 0, bytes: bytes.len() as u32, buffer: Arc::new(bytes.to_vec()) }
    }

    #[test]
    fn finds_records_within_spans_only() {
        let mut cache = TailCache::new(100);
        cache.push(span(10, b"abcdef"), |_| {});
        cache.push(span(20, b"ghij"), |_| {});
        assert_eq!(cache.get(PhyOffset(12), 3), Some(&b"cde"[..]));
        assert_eq!(cache.get(PhyOffset(14), 3), None, "reaches over the span's end");
        assert_eq!(cache.get(PhyOffset(17), 1), None, "between two spans");
        assert_eq!(cache.get(PhyOffset(9), 1), None);
        assert_eq!(cache.get(PhyOffset(20), 4), Some(&b"ghij"[..]));
        assert_eq!((cache.rest(PhyOffset(13)), cache.rest(PhyOffset(16))), (Some(&b"def"[..]), None));
        assert_eq!((cache.rest(PhyOffset(23)), cache.rest(PhyOffset(24))), (Some(&b"j"[..]), None));
    }

    #[test]
    fn unused_capacity_counts_against_the_budget() {
        let mut cache = TailCache::new(24);
        for n in 0..5 {
            let mut buffer = b"abcdefgh".to_vec();
            buffer.truncate(6);
            cache.push(Span { phy: PhyOffset(n * 6), at: 0, bytes: 6, buffer: Arc::new(buffer) }, |_| {});
        }
        assert_eq!(cache.first(), Some(PhyOffset(12)));
    }

    #[test]
    fn the_budget_evicts_the_oldest_and_gives_buffers_back() {
        let mut cache = TailCache::new(8);
        let mut freed = 0;
        for n in 0..5 {
            cache.push(span(n * 4, b"wxyz"), |b| freed += b.len());
        }
        assert_eq!(cache.first(), Some(PhyOffset(12)));
        assert_eq!(freed, 12);
    }

    /// A cache with a budget of 8 bytes and `spare` more, after spans of 4 bytes up to the offset `end`.
    fn filled(spare: usize, end: u64) -> TailCache {
        let mut cache = TailCache::new(8);
        cache.set_spare(spare);
        (0..end).step_by(4).for_each(|at| cache.push(span(at, b"wxyz"), drop));
        cache
    }

    #[test]
    fn spare_memory_is_used_and_given_back_in_steps() {
        let mut cache = filled(20, 40);
        assert_eq!((cache.first(), cache.has_excess()), (Some(PhyOffset(12)), false));
        cache.set_spare(0);
        cache.push(span(40, b"wxyz"), drop);
        assert_eq!(cache.bytes(), 28, "a push makes room only for itself");
        let steps = [(); 4].map(|()| {
            cache.evict(8, drop);
            (cache.bytes(), cache.has_excess())
        });
        assert_eq!(steps, [(20, true), (12, true), (8, false), (8, false)]);
    }

    #[test]
    fn only_recent_records_stay_in_spare_memory() {
        let mut cache = filled(100, 12);
        cache.age(0);
        (12..32).step_by(4).for_each(|at| cache.push(span(at, b"wxyz"), drop));
        let firsts = [RECENT_MS - 1, RECENT_MS, 2 * RECENT_MS].map(|now_ms| {
            cache.age(now_ms);
            cache.evict(usize::MAX, drop);
            cache.first().unwrap().0
        });
        assert_eq!(firsts, [0, 12, 24]);
    }

    #[test]
    fn spare_memory_holds_a_bounded_number_of_spans() {
        assert_eq!(filled(usize::MAX, 4 * (SPANS_MAX as u64 + 10)).first(), Some(PhyOffset(40)));
    }

    #[test]
    fn neighbours_share_a_slice_and_one_missing_record_is_a_miss() {
        let mut cache = TailCache::new(100);
        for (phy, bytes) in [(10, &b"abcdef"[..]), (16, b"gh"), (20, b"ij")] {
            cache.push(span(phy, bytes), drop);
        }
        let get = |offsets: &[u64]| {
            let positions = Vec::from_iter(offsets.iter().map(|at| (PhyOffset(*at), 2, 0)));
            cache.get_all(&positions).map(|slices| slices.join(&b' '))
        };
        assert_eq!(get(&[10, 12, 14, 16, 20]).unwrap(), b"abcdef gh ij");
        assert_eq!(get(&[20, 10, 14]).unwrap(), b"ij ab ef");
        assert_eq!([get(&[16, 18]), get(&[8, 10]), get(&[20, 22])], [None, None, None]);
    }
}
