//! Finds segments that were deleted, truncated or rolled back, and gives them files into which a replica's copy can be
//! written.
//!
//! A *blank record* is padding up to the end of a segment. It has only a head of 8 bytes: its length and a magic
//! number. A full segment ends with one. Segments are written from front to back, also when they are filled again,
//! so that record shows that one is complete.
//!
//! The broker's `replication/whole_log/` decides which segments to fill, and fetches the bytes. This module only
//! handles the files. Afterwards, `order_rebuild` makes the next recovery add the new records to the queues.
//!
//! Throughout, `start` is the log offset of a segment, and a parameter `at` is any log offset.
use crate::commit_log::known_dirs;
use crate::commit_log::places::{SegmentDirs, name};
use crate::commit_log::retention::SpaceLimits;
use crate::commit_log::segment::{self, store_error};
use crate::io::{ALIGN, Access, File, Io, Metadata, Open, is_unreadable, write_all};
use crate::recovery::log_scan::{READ_BYTES, segment_files};
use crate::state::checkpoint;
use crate::{StoreConfig, StoreError};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{BLANK_BYTES_MIN, MAGIC_BLANK};
use uringmq_proto::types::PhyOffset;

const BLOCK: u64 = ALIGN as u64;

/// The segment files of a log. Each is named by the log offset at which it starts.
pub struct SegmentFiles<I: Io> {
    io: I,
    config: StoreConfig,
    places: SegmentDirs,
}

impl<I: Io> SegmentFiles<I> {
    pub fn new(io: I, config: &StoreConfig) -> Self {
        SegmentFiles { io, config: config.clone(), places: SegmentDirs::of(config) }
    }

    pub fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes
    }

    pub fn start_of(&self, at: u64) -> u64 {
        at - at % self.segment_bytes()
    }

    /// Returns the size of each file. Fails if a directory of the log is missing or not mounted.
    pub async fn list(&self) -> Result<BTreeMap<u64, u64>, StoreError> {
        let dirs = &self.config.log_dirs;
        known_dirs::verify(&self.io, &self.config.root, dirs).await?;
        let files = segment_files(&self.io, dirs, &mut Vec::new()).await?;
        Ok(files.into_iter().map(|(start, _, bytes)| (start, bytes)).collect())
    }

    pub async fn metadata(&self, start: u64) -> Result<Option<Metadata>, StoreError> {
        let found = if_present(self.places.find(&self.io, start).await).map_err(|e| store_error("stat", start, e))?;
        Ok(found.map(|(_, metadata)| metadata))
    }

    /// Reads at most 512 KiB of one segment. What is missing reads as zeros.
    pub async fn read(&self, at: u64, bytes: usize) -> Result<Vec<u8>, StoreError> {
        let start = self.start_of(at);
        let skipped = at % BLOCK;
        let read = async {
            let (_, file) = self.places.open(&self.io, start, Open { access: Access::Read, direct: true }).await?;
            let blocks = file.read_at(at - skipped - start, (skipped as usize + bytes).next_multiple_of(ALIGN)).await?;
            Ok(blocks.as_ref().get(skipped as usize..).unwrap_or_default().to_vec())
        };
        let mut found = if_present(read.await).map_err(|e| store_error("read", at, e))?.unwrap_or_default();
        found.resize(bytes, 0);
        Ok(found)
    }

    /// Like `read`, but returns `None` for a media error. That is damage, and no sign that anything is missing.
    async fn read_if_readable(&self, at: u64, bytes: usize) -> Result<Option<Vec<u8>>, StoreError> {
        match self.read(at, bytes).await {
            Err(StoreError::Io { source, .. }) if is_unreadable(&source) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Whether any of the 8 bytes from `at` on was written. Unreadable bytes count as written.
    pub async fn has_data_at(&self, at: u64) -> Result<bool, StoreError> {
        Ok(self.read_if_readable(at, BLANK_BYTES_MIN).await?.is_none_or(|head| head != [0; BLANK_BYTES_MIN]))
    }

    /// Whether the segment is a single blank record, which stands in for a lost segment.
    pub async fn is_blank(&self, start: u64) -> Result<bool, StoreError> {
        let head = self.read_if_readable(start, BLANK_BYTES_MIN).await?;
        Ok(head.is_some_and(|head| head == blank_head(self.segment_bytes())))
    }

    /// Whether the segment has records, and the blank record that follows the last of them.
    pub async fn is_closed(&self, start: u64) -> Result<bool, StoreError> {
        let end = start + self.segment_bytes();
        let lowest = end.saturating_sub(LARGE_FRAME_BYTES_MAX as u64).max(start);
        // Search backwards in growing pieces. The blank record is usually short, and never longer than a record.
        let mut to = end;
        let mut step = 2 * BLOCK;
        loop {
            let from = to.saturating_sub(step).max(lowest);
            // An unreadable part is damage, and no sign of missing records.
            let Some(piece) = self.read_if_readable(from, (to - from) as usize).await? else { return Ok(true) };
            if let Some(at) = find_closing_blank(&piece, end - from) {
                let follows_a_record = from + at as u64 > start;
                return Ok(follows_a_record);
            }
            // After the first piece, rule out a blank segment, which saves searching its zeros.
            if from == lowest || (to == end && self.is_blank(start).await?) {
                return Ok(false);
            }
            // The pieces overlap, because the head of the record may lie across their border.
            to = from + BLOCK;
            step = (step * 8).min(READ_BYTES);
        }
    }

    /// Gives a missing or truncated segment its full length. The added zeros take no disk space.
    pub async fn restore_length(&self, start: u64, limits: SpaceLimits) -> Result<(), StoreError> {
        let restored = match self.metadata(start).await? {
            Some(found) if found.bytes >= self.segment_bytes() => Ok(()),
            Some(_) => async { self.lengthen(&self.open(start).await?).await }.await,
            None => self.create(&SegmentDirs::make(&self.io, &self.config.log_dirs).await?, start, limits).await,
        };
        restored.map_err(|e| store_error("restore", start, e))
    }

    /// Creates an empty segment outside the log's directory and then moves it in, so that no crash leaves a short file.
    async fn create(&self, places: &SegmentDirs, start: u64, limits: SpaceLimits) -> io::Result<()> {
        let place = places.choose(&self.io, start, self.segment_bytes(), limits).await?[0];
        let scratch = place.scratch.join(format!("{}.lost", name(start)));
        self.lengthen(&self.io.open(&scratch, Open { access: Access::Create, direct: true }).await?).await?;
        self.io.rename(&scratch, &place.segment(start)).await?;
        self.io.sync_dir(&place.log).await
    }

    async fn lengthen(&self, file: &I::File) -> io::Result<()> {
        file.set_len(self.segment_bytes()).await?;
        file.sync().await
    }

    async fn open(&self, start: u64) -> io::Result<I::File> {
        Ok(self.places.open(&self.io, start, Open { access: Access::Write, direct: true }).await?.1)
    }

    /// Writes whole blocks of one segment, in order. Each 512 KiB are durable before the next are written.
    pub async fn write(&self, at: u64, blocks: &[u8]) -> Result<(), StoreError> {
        let start = self.start_of(at);
        let written = async {
            let file = self.open(start).await?;
            for (within, piece) in (at - start..).step_by(READ_BYTES as usize).zip(blocks.chunks(READ_BYTES as usize)) {
                let mut buffer = file.buffer_unzeroed(piece.len());
                buffer.as_mut().copy_from_slice(piece);
                write_all(&file, within, buffer).await.0?;
                file.datasync().await?;
            }
            Ok(())
        };
        written.await.map_err(|e| store_error("refill", at, e))
    }

    /// Sets the time by which retention judges the segment's age.
    pub async fn set_modified(&self, start: u64, ms: i64) -> Result<(), StoreError> {
        let set = async { self.io.set_modified(&self.places.find(&self.io, start).await?.0.segment(start), ms).await };
        set.await.map_err(|e| store_error("set the time of", start, e))
    }

    /// Makes a lost segment blank if its file has only zeros, so that slaves and Apache's broker can read past it. It
    /// then expires with the segment before it.
    pub async fn make_blank_if_empty(&self, start: u64) -> Result<(), StoreError> {
        for at in (start..start + self.segment_bytes()).step_by(READ_BYTES as usize) {
            if !self.read(at, READ_BYTES as usize).await?.chunks(ALIGN).all(is_zero) {
                return Ok(());
            }
        }
        let mut block = [0; ALIGN];
        block[..BLANK_BYTES_MIN].copy_from_slice(&blank_head(self.segment_bytes()));
        self.write(start, &block).await?;
        // With the oldest possible time, the segment never holds up retention.
        self.set_modified(start, 0).await
    }

    /// Deletes a segment that was allocated ahead and never used.
    pub async fn remove_unused(&self, start: u64) -> Result<(), StoreError> {
        let places = SegmentDirs::make(&self.io, &self.config.log_dirs).await?;
        segment::free(&self.io, segment::move_to_scratch(&self.io, &places, start).await?).await
    }

    /// Makes the next recovery rebuild the queues and the index from the segment at `start` on, or from earlier. It
    /// will skip a gap before `synced`, instead of ending the log there. The store must be closed.
    pub async fn order_rebuild(&self, start: u64, synced: u64) -> Result<(), StoreError> {
        let root = &self.config.root;
        checkpoint::mark_running(&self.io, root).await?;
        // Leave the checkpoint as an interrupted recovery would. The scan begins at `logics_phy`, and takes the log for
        // synced up to `lowered_from`. That field counts only while `logics_ms` is 0.
        let mut lowered = checkpoint::read_or_nothing(&self.io, root).await?;
        lowered.lowered_from = lowered.lowered_from.max(lowered.logics_phy).max(PhyOffset(synced));
        lowered.logics_phy = lowered.logics_phy.min(PhyOffset(start));
        lowered.logics_ms = 0;
        checkpoint::write(&self.io, root, &lowered).await
    }
}

fn if_present<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    outcome.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

fn is_zero(block: &[u8]) -> bool {
    *block == [0; ALIGN][..block.len()]
}

/// The head of a blank record of `bytes`: that length, and the magic number.
fn blank_head(bytes: u64) -> [u8; BLANK_BYTES_MIN] {
    (bytes << 32 | u64::from(MAGIC_BLANK)).to_be_bytes()
}

/// Finds the blank record that reaches the end of the segment, which is `rest` bytes after the start of `piece`.
/// Apache's broker may leave any bytes in its padding.
fn find_closing_blank(piece: &[u8], rest: u64) -> Option<usize> {
    // A head is never all zeros, so skip the blocks of zeros at the end.
    let used = (piece.chunks(ALIGN).rposition(|block| !is_zero(block))? + 1) * ALIGN;
    let mut heads = piece[..used.min(piece.len())].windows(BLANK_BYTES_MIN).enumerate();
    heads.rfind(|(at, head)| **head == blank_head(rest - *at as u64)).map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_blank_record_that_reaches_the_end_closes_a_segment() {
        for (at, padding) in [(1, 0), (ALIGN - 3, 0), (3 * ALIGN - 8, 0), (100, 7)] {
            let mut piece = vec![padding; 3 * ALIGN];
            assert_eq!(find_closing_blank(&piece, 3 * BLOCK), None);
            piece[at..at + 8].copy_from_slice(&blank_head(3 * BLOCK - at as u64));
            assert_eq!(find_closing_blank(&piece, 3 * BLOCK), Some(at));
            assert_eq!(find_closing_blank(&piece, 4 * BLOCK), None);
        }
    }
}
