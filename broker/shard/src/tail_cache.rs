//! Keeps the newest part of the commit log in memory for pulls near the tail. All shards share the writer's own
//! buffers, so the memory budget is spent once per process.
//!
//! Invariant: the spans ascend by log offset and never overlap, which the binary searches in `get` and `rest` rely on.
//! They may have gaps, for example after a missed batch, so an offset above `first` is not always cached.
use crate::committed::Span;
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_proto::types::PhyOffset;

pub struct TailCache {
    spans: VecDeque<Span>,
    bytes: usize,
    bytes_max: usize,
}

/// Returns the span's part of its buffer's allocation, including unused capacity.
fn allocated_bytes(span: &Span) -> usize {
    span.bytes as usize * span.buffer.capacity() / span.buffer.len().max(1)
}

impl TailCache {
    pub fn new(bytes_max: usize) -> Self {
        TailCache { spans: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Appends a span, and evicts the oldest spans while over budget. Passes each evicted buffer with no other
    /// reference to `freed`. Ignores a span that begins before the end of the newest one, because the replication
    /// shard can get a batch twice: when it is written, and when it is readable.
    pub fn push(&mut self, span: Span, mut freed: impl FnMut(Vec<u8>)) {
        if self.spans.back().is_some_and(|last| span.phy < last.phy + last.bytes as u64) {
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
        if phy < self.first()? {
            return None;
        }
        let index = self.spans.partition_point(|s| s.phy <= phy).checked_sub(1)?;
        let span = &self.spans[index];
        let from = (phy.0 - span.phy.0) as usize;
        let held = &span.buffer[span.at as usize..(span.at + span.bytes) as usize];
        let rest = held.get(from..)?;
        let bytes = match bytes {
            0 => u32::from_be_bytes(rest.get(..4)?.try_into().expect("4 bytes")),
            given => given,
        };
        rest.get(..bytes as usize)
    }

    /// Returns the cached bytes from log offset `phy` to the end of the span that contains it.
    pub fn rest(&self, phy: PhyOffset) -> Option<&[u8]> {
        let span = &self.spans[self.spans.partition_point(|s| s.phy <= phy).checked_sub(1)?];
        let held = &span.buffer[span.at as usize..(span.at + span.bytes) as usize];
        held.get((phy.0 - span.phy.0) as usize..).filter(|rest| !rest.is_empty())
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
}
