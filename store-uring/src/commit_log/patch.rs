//! Reads and overwrites written parts of the commit log without any check or cache, for repairs.
use crate::commit_log::batch::{align_down, align_up};
use crate::commit_log::places::SegmentDirs;
use crate::commit_log::segment::store_error;
use crate::io::{ALIGN, Access, File, Io, Open, blocks, is_unreadable, write_all};
use crate::{StoreConfig, StoreError};
use std::ops::Range;

/// Fill byte for blocks that the device cannot read. It parses neither as a record nor as the end of the log.
pub(crate) const UNREADABLE: u8 = 0xFF;

pub struct Patcher<I: Io> {
    io: I,
    places: SegmentDirs,
    segment_bytes: u64,
}

impl<I: Io> Patcher<I> {
    pub fn new(io: I, config: &StoreConfig) -> Self {
        Patcher { io, places: SegmentDirs::of(config), segment_bytes: config.segment_bytes }
    }

    /// The bytes of a range within one segment, and the log offsets of its unreadable blocks.
    pub async fn read(&self, range: Range<u64>) -> Result<(Vec<u8>, Vec<u64>), StoreError> {
        let segment = range.start - range.start % self.segment_bytes;
        let failed = |e| store_error("read", range.start, e);
        let how = Open { access: Access::Read, direct: true };
        let (_, file) = self.places.open(&self.io, segment, how).await.map_err(failed)?;
        let from = align_down(range.start);
        let mut bytes = Vec::new();
        let mut unreadable = Vec::new();
        let mut step = blocks::BLOCK_BYTES;
        while let Some(at) = Some(from + bytes.len() as u64).filter(|at| *at < range.end) {
            match file.read_at(at - segment, step.min((align_up(range.end) - at) as usize)).await {
                Ok(read) if read.as_ref().len() < ALIGN => {
                    return Err(failed(std::io::ErrorKind::UnexpectedEof.into()));
                }
                Ok(read) => bytes.extend_from_slice(read.as_ref()),
                Err(e) if !is_unreadable(&e) => return Err(failed(e)),
                Err(_) if step > ALIGN => step = ALIGN,
                Err(_) => {
                    unreadable.push(at);
                    bytes.resize(bytes.len() + ALIGN, UNREADABLE);
                }
            }
        }
        bytes.truncate((range.end - from) as usize);
        bytes.drain(..(range.start - from) as usize);
        Ok((bytes, unreadable))
    }

    /// Overwrites whole blocks of one segment and syncs them. The blocks must lie before the append position. The
    /// segment's modification time is preserved for retention.
    pub async fn write(&self, blocks: &[(u64, &[u8])]) -> Result<(), StoreError> {
        let Some(&(first, _)) = blocks.first() else { return Ok(()) };
        let segment = first - first % self.segment_bytes;
        let written = async {
            let (place, file) =
                self.places.open(&self.io, segment, Open { access: Access::Write, direct: true }).await?;
            let modified_ms = self.io.metadata(&place.segment(segment)).await?.modified_ms;
            for (at, block) in blocks {
                let mut buffer = file.buffer(ALIGN);
                buffer.as_mut().copy_from_slice(block);
                write_all(&file, at - segment, buffer).await.0?;
            }
            file.datasync().await?;
            self.io.set_modified(&place.segment(segment), modified_ms).await
        };
        written.await.map_err(|e| store_error("repair", first, e))
    }
}
