//! Keeps the newest part of the commit log in memory. All shards share the writer's own buffers, so the memory budget
//! is spent once per process.
//!
//! Behind its own spans, the cache has the *older* ones of a recent backlog (`backlog.rs`). The two lists may overlap.
//!
//! Invariant: the spans of each list ascend by log offset and never overlap, which the binary searches rely on. They may
//! have gaps, for example after a missed batch, so an offset above `first` is not always cached.
use crate::committed::Span;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_proto::types::PhyOffset;

pub struct TailCache {
    spans: VecDeque<Span>,
    bytes: usize,
    bytes_max: usize,
    older: Arc<[Span]>,
}

/// Returns the span's part of its buffer's allocation, including unused capacity.
fn allocated_bytes(span: &Span) -> usize {
    span.bytes as usize * span.buffer.capacity() / span.buffer.len().max(1)
}

impl TailCache {
    pub fn new(bytes_max: usize) -> Self {
        TailCache { spans: VecDeque::new(), bytes: 0, bytes_max, older: Arc::default() }
    }

    /// The memory of the cached records.
    pub fn bytes(&self) -> usize {
        self.bytes + self.older.iter().map(allocated_bytes).sum::<usize>()
    }

    pub(crate) fn set_older(&mut self, older: Arc<[Span]>) {
        self.older = older;
    }

    /// Appends a span, and evicts the oldest spans while over budget. Passes each evicted buffer with no other
    /// reference to `freed`. Ignores a span that begins before the end of the newest one, because the replication
    /// shard can get a batch twice: when it is written, and when it is readable.
    pub fn push(&mut self, span: Span, mut freed: impl FnMut(Vec<u8>)) {
        if span.phy < self.end() {
            return;
        }
        self.bytes += allocated_bytes(&span);
        self.spans.push_back(span);
        while self.bytes > self.bytes_max && self.spans.len() > 1 {
            let old = self.spans.pop_front().expect("more than one");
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
        let span = if phy < self.own_first() {
            self.older.get(self.older.partition_point(|span| span.phy <= phy).checked_sub(1)?)?
        } else {
            self.spans.get(self.spans.partition_point(|span| span.phy <= phy).checked_sub(1)?)?
        };
        span.as_slice().get((phy.0 - span.phy.0) as usize..).filter(|rest| !rest.is_empty())
    }

    pub fn first(&self) -> Option<PhyOffset> {
        self.older.first().into_iter().chain(self.spans.front()).map(|span| span.phy).min()
    }

    /// Where the cache's own spans begin, or 0 without any.
    pub(crate) fn own_first(&self) -> PhyOffset {
        self.spans.front().map_or(PhyOffset(0), |span| span.phy)
    }

    pub(crate) fn end(&self) -> PhyOffset {
        self.spans.back().map_or(PhyOffset(0), Span::end)
    }

    /// The cache's own spans that begin at or after `phy`.
    pub(crate) fn spans_from(&self, phy: PhyOffset) -> impl Iterator<Item = &Span> {
        self.spans.range(self.spans.partition_point(|span| span.phy < phy)..)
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

    #[test]
    fn older_spans_serve_what_the_own_ones_have_lost() {
        let mut cache = TailCache::new(4);
        cache.set_older([span(2, b"cd"), span(4, b"efgh")].into());
        cache.push(span(6, b"ghij"), drop);
        assert_eq!((cache.first(), cache.bytes()), (Some(PhyOffset(2)), 10));
        let found = [1, 2, 4, 6, 8].map(|at| cache.get(PhyOffset(at), 2).map(<[u8]>::to_vec).unwrap_or_default());
        assert_eq!(found.join(&b' '), b" cd ef gh ij");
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
