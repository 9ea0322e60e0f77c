//! The aligned write buffer, and the tail block carried over to the next batch. Used by the appender; deals in offsets,
//! not file names.
//!
//! Direct writes cover whole 4 KiB blocks, but the log can end inside a block. That partial block stays in memory, and
//! the next batch rewrites it with the same leading bytes, so a torn sector cannot lose acknowledged data. The rest of
//! the last block is zeros, which recovery in both UringMQ and the Apache broker treats as the end of the log.
use crate::io::blocks::BLOCK_BYTES;
use crate::io::seeded::{Bug, bug};
use crate::io::{ALIGN, File};
use std::ops::Range;
use uringmq_proto::record::{BLANK_BYTES_MIN, MAGIC_BLANK};

pub(crate) const BLOCK: u64 = ALIGN as u64;

pub(crate) fn align_down(at: u64) -> u64 {
    at & !(BLOCK - 1)
}

pub(crate) fn align_up(at: u64) -> u64 {
    align_down(at + BLOCK - 1)
}

/// The part of a batch that falls in one segment. A single write stores `buf[..fill]` at commit log offset `from`.
pub(crate) struct Part<F: File> {
    /// Aligned offset in the log of the buffer's first byte.
    pub(crate) from: u64,
    /// Commit log offset of the end of the segment.
    pub(crate) segment_end: u64,
    /// `None` only while the buffer is being written.
    buf: Option<F::Buf>,
    fill: usize,
}

impl<F: File> Part<F> {
    fn new(file: &F, capacity: usize, from: u64, segment_end: u64, tail: &[u8]) -> Self {
        let mut buf = file.buffer_unzeroed(capacity);
        buf.as_mut()[..tail.len()].copy_from_slice(tail);
        Part { from, segment_end, buf: Some(buf), fill: tail.len() }
    }

    /// Returns the commit log offset of the next byte to be added.
    pub(crate) fn at(&self) -> u64 {
        self.from + self.fill as u64
    }

    /// Returns the commit log offset at which this part's write ends, including block padding.
    pub(crate) fn written_to(&self) -> u64 {
        align_up(self.at())
    }

    fn bytes(&self) -> &[u8] {
        let buf = self.buf.as_ref().expect("only missing during a write");
        &buf.as_ref()[..self.fill]
    }

    fn push(&mut self, file: &F, bytes: &[u8]) {
        let buf = self.buf.as_mut().expect("only missing during a write");
        let end = self.fill + bytes.len();
        // Keep one spare block, so that padding never has to grow the buffer.
        if end + ALIGN > buf.as_ref().len() {
            let capacity = (end + ALIGN).max(buf.as_ref().len() * 2).next_multiple_of(ALIGN);
            let mut larger = file.buffer_unzeroed(capacity);
            larger.as_mut()[..self.fill].copy_from_slice(&buf.as_ref()[..self.fill]);
            *buf = larger;
        }
        buf.as_mut()[self.fill..end].copy_from_slice(bytes);
        self.fill = end;
    }

    /// The buffer to write at `from`, padded with zeros to whole blocks.
    pub(crate) fn take_padded(&mut self, file: &F) -> F::Buf {
        let mut buf = self.buf.take().expect("only missing during a write");
        let padded = self.fill.next_multiple_of(ALIGN);
        if !bug(Bug::PaddingNotCleared) {
            buf.as_mut()[self.fill..padded].fill(0);
        }
        file.cut(buf, padded)
    }

    pub(crate) fn put_back(&mut self, buf: F::Buf) {
        self.buf = Some(buf);
    }
}

/// Records waiting for the next write, with one part per segment. There are several parts only when the log rolls.
pub(crate) struct Batch<F: File> {
    parts: Vec<Part<F>>,
    /// Number of bytes at the start of the buffer that repeat the previous write, because that write ended inside a 4
    /// KiB block.
    kept: usize,
    /// Number of record bytes added to this batch.
    placed: usize,
    /// The size of a new write buffer. By default it is a block of a huge page, which reaches the disk in one piece
    /// instead of one for each 4 KiB.
    capacity: usize,
    segment_bytes: u64,
}

impl<F: File> Batch<F> {
    /// Creates an empty batch for a log that ends at `end`. `tail` holds the bytes of the log's last partial block.
    pub(crate) fn new(file: &F, end: u64, tail: &[u8], segment_bytes: u64, batch_bytes_max: usize) -> Self {
        // Three extra blocks: for the log's last partial block, which is written again, for the zero padding, and for
        // the end-of-segment blank record.
        let capacity = (batch_bytes_max + 3 * ALIGN).next_multiple_of(ALIGN).min(BLOCK_BYTES);
        let segment_end = end - end % segment_bytes + segment_bytes;
        let part = Part::new(file, capacity, align_down(end), segment_end, tail);
        Batch { parts: vec![part], kept: tail.len(), placed: 0, capacity, segment_bytes }
    }

    pub(crate) fn placed(&self) -> usize {
        self.placed
    }

    pub(crate) fn parts_mut(&mut self) -> &mut [Part<F>] {
        &mut self.parts
    }

    pub(crate) fn parts(&self) -> &[Part<F>] {
        &self.parts
    }

    /// Returns the end offset that the log will have once the batch is written.
    pub(crate) fn end(&self) -> u64 {
        self.last().at()
    }

    fn last(&self) -> &Part<F> {
        self.parts.last().expect("a batch has at least one part")
    }

    /// Returns the commit log offset at which the next records, `bytes` long in total, will start. If they would leave
    /// fewer than 8 bytes in the segment, first closes it with a blank record and starts the next. The caller has
    /// checked that they fit an empty segment.
    pub(crate) fn make_room(&mut self, file: &F, bytes: usize) -> u64 {
        let last = self.parts.last_mut().expect("a batch has at least one part");
        let rest = last.segment_end - last.at();
        if (bytes + BLANK_BYTES_MIN) as u64 > rest {
            assert!(rest >= BLANK_BYTES_MIN as u64, "a record reached into the last 8 bytes of a segment");
            let mut blank = [0; BLANK_BYTES_MIN];
            blank[..4].copy_from_slice(&(rest as u32).to_be_bytes());
            blank[4..].copy_from_slice(&MAGIC_BLANK.to_be_bytes());
            last.push(file, &blank); // Only the header is needed: the rest of the segment is already zeroed.
            let from = last.segment_end;
            self.parts.push(Part::new(file, self.capacity, from, from + self.segment_bytes, &[]));
        }
        self.end()
    }

    pub(crate) fn push(&mut self, file: &F, records: &[u8]) {
        self.parts.last_mut().expect("a batch has at least one part").push(file, records);
        self.placed += records.len();
    }

    /// Appends raw bytes replicated from another log, continuing in the next segment whenever one fills up.
    pub(crate) fn push_copy(&mut self, file: &F, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let last = self.parts.last_mut().expect("a batch has at least one part");
            let rest = last.segment_end - last.at();
            if rest == 0 {
                let from = last.segment_end;
                self.parts.push(Part::new(file, self.capacity, from, from + self.segment_bytes, &[]));
                continue;
            }
            let (now, later) = bytes.split_at(bytes.len().min(rest as usize));
            last.push(file, now);
            self.placed += now.len();
            bytes = later;
        }
    }

    /// Returns the commit log offset at which this batch's new bytes begin. Buffered bytes before it repeat an earlier
    /// write.
    pub(crate) fn kept_to(&self) -> u64 {
        self.parts[0].from + self.kept as u64
    }

    /// Takes the buffered bytes, which must lie in one segment, for a pipelined write. The batch continues in a new
    /// buffer that starts with a copy of the last partial 4 KiB block. With `whole_blocks`, that block is left out of
    /// the returned part, so only the next write stores it.
    pub(crate) fn detach_part(&mut self, file: &F, whole_blocks: bool) -> Part<F> {
        let mut part = self.parts.pop().expect("a batch has at least one part");
        assert!(self.parts.is_empty(), "a batch that spans segments cannot be pipelined");
        let from = align_down(part.at());
        let rest = (from - part.from) as usize..part.fill;
        self.parts.push(Part::new(file, self.capacity, from, part.segment_end, &part.bytes()[rest.clone()]));
        (self.kept, self.placed) = if whole_blocks { (0, rest.len()) } else { (rest.len(), 0) };
        if whole_blocks {
            part.fill = rest.start;
        }
        part
    }

    /// Starts the next batch after a successful write. The last partial block stays in the buffer, because the next
    /// direct write must repeat it.
    pub(crate) fn advance(&mut self, file: &F) {
        let last = self.last();
        let from = align_down(last.at());
        let kept = last.at() - from;
        let begin = (from - last.from) as usize;
        self.begin_again(file, self.parts.len() - 1, begin..begin + kept as usize);
    }

    /// Discards the batch's records after a failed write, keeping only the bytes that were already in the log.
    pub(crate) fn rewind(&mut self, file: &F) {
        self.begin_again(file, 0, 0..self.kept);
    }

    /// Resets the batch to hold only `tail`, a byte range of `parts[part]` that lies within one block.
    fn begin_again(&mut self, file: &F, part: usize, tail: Range<usize>) {
        let old = &self.parts[part];
        let from = old.from + tail.start as u64;
        // Recomputed because `from` is in the next segment if replicated bytes exactly filled the old one.
        let segment_end = from - from % self.segment_bytes + self.segment_bytes;
        let mut block = [0; ALIGN];
        self.kept = tail.len();
        block[..tail.len()].copy_from_slice(&old.bytes()[tail]);
        self.placed = 0;
        self.parts.clear(); // Free the old buffers first, so that the new buffer can reuse their memory.
        self.parts.push(Part::new(file, self.capacity, from, segment_end, &block[..self.kept]));
    }

    /// Returns the buffered bytes from commit log offset `at` onward. The batch must not span segments.
    pub(crate) fn bytes_from(&self, at: u64) -> &[u8] {
        assert!(self.parts.len() == 1, "the batch must not span segments");
        &self.parts[0].bytes()[(at - self.parts[0].from) as usize..]
    }

    /// Returns the log's last partial block, without this batch's records.
    pub(crate) fn tail(&self) -> &[u8] {
        &self.parts[0].bytes()[..self.kept]
    }
}
