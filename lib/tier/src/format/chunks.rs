//! Reusable memory for the objects that are being built or uploaded. The allocator returns freed memory to the kernel
//! between two rounds, and faulting it in again would cost almost as much as compressing it.
use bytes::{Bytes, BytesMut};

const CHUNK_BYTES: usize = 256 << 10;

/// Collects a byte stream in chunks. A new chunk is allocated only while all others are in use, so the memory
/// never exceeds what was in use at one time.
pub(crate) struct Chunks {
    /// The bytes since the last [`Chunks::take`], without those in `open`.
    pieces: Vec<Bytes>,
    open: BytesMut,
    /// An empty handle to each full chunk. It can reclaim the chunk once all pieces of the chunk are dropped.
    full: Vec<BytesMut>,
}

impl Default for Chunks {
    fn default() -> Self {
        Chunks { pieces: Vec::new(), open: BytesMut::with_capacity(CHUNK_BYTES), full: Vec::new() }
    }
}

impl Chunks {
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.open.len() == self.open.capacity() {
                self.open_next();
            }
            let (now, later) = bytes.split_at(bytes.len().min(self.open.capacity() - self.open.len()));
            self.open.extend_from_slice(now);
            bytes = later;
        }
    }

    /// Returns the bytes that were appended since the last call.
    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        self.close_piece();
        std::mem::take(&mut self.pieces)
    }

    fn close_piece(&mut self) {
        if !self.open.is_empty() {
            self.pieces.push(self.open.split().freeze());
        }
    }

    fn open_next(&mut self) {
        self.close_piece();
        let free = self.full.iter_mut().position(|chunk| chunk.try_reclaim(CHUNK_BYTES));
        let next = free.map_or_else(|| BytesMut::with_capacity(CHUNK_BYTES), |index| self.full.swap_remove(index));
        self.full.push(std::mem::replace(&mut self.open, next));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_reused_only_after_their_pieces_are_dropped() {
        let mut chunks = Chunks::default();
        let mut object = |byte| {
            (0..10).for_each(|_| chunks.append(&vec![byte; 100_000]));
            chunks.take()
        };
        let mut uploading = object(0);
        for byte in 1..20 {
            let next = object(byte);
            assert!(uploading.concat() == vec![byte - 1; 1_000_000] && next.concat() == vec![byte; 1_000_000]);
            uploading = next;
        }
        assert!(chunks.full.len() <= 2_000_000 / CHUNK_BYTES + 2, "{} chunks", chunks.full.len());
    }
}
