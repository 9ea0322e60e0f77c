//! Reads the commit log's files with direct I/O where possible, so that an upload evicts nothing from the page cache
//! that consumers need. All calls block.
use crate::error::{Result, TierError};
use crate::host::{Progress, Settings};
use crate::manifest::state::Fingerprint;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

const ALIGN: usize = 4096;
/// The size of one disk read. It bounds how long an upload's read can delay a commit log write.
const READ_BYTES: usize = 512 << 10;

#[derive(Clone)]
pub(crate) struct LogFiles {
    dirs: Vec<PathBuf>,
    pub segment_bytes: u64,
    reads_direct: bool,
}

/// A range of the log in memory. Its allocation is reused.
#[derive(Default)]
pub(crate) struct LogBuffer {
    memory: Vec<u8>,
    used: Range<usize>,
}

impl LogBuffer {
    pub(crate) fn of(memory: Vec<u8>) -> Self {
        LogBuffer { used: 0..memory.len(), memory }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.memory[self.used.clone()]
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.used.clone()]
    }
}

/// The result of comparing the local commit log with the last offset and record that were uploaded to the tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Agreement {
    Continues,
    BeginsLater,
    EndsEarlier,
    Differs,
}

impl LogFiles {
    pub(crate) fn of(settings: &Settings) -> Self {
        let Settings { segment_bytes, reads_direct, .. } = *settings;
        LogFiles { dirs: settings.log_dirs.clone(), segment_bytes, reads_direct }
    }

    fn open(&self, start: u64) -> Result<(File, PathBuf)> {
        let name = format!("{start:020}");
        let flags = if self.reads_direct { libc::O_DIRECT } else { 0 };
        for path in self.dirs.iter().map(|dir| dir.join(&name)) {
            match File::options().read(true).custom_flags(flags).open(&path) {
                Ok(file) => return Ok((file, path)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(TierError::file("open", &path, &error)),
            }
        }
        Err(TierError::file("open the segment", name.as_ref(), &ErrorKind::NotFound.into()))
    }

    pub(crate) fn read(&self, range: Range<u64>, buffer: &mut LogBuffer) -> Result<()> {
        let from = range.start - range.start % ALIGN as u64;
        let to = range.end.next_multiple_of(ALIGN as u64);
        let needed = (to - from) as usize + ALIGN;
        if buffer.memory.len() < needed {
            buffer.memory = Vec::new(); // free it first, so that both never exist at once
            buffer.memory = vec![0; needed + ALIGN]; // a range of equal length can touch one more block
        }
        let padding = buffer.memory.as_ptr().align_offset(ALIGN);
        let place = |phy: u64| padding + (phy - from) as usize;
        let mut at = from;
        while at < to {
            let start = at - at % self.segment_bytes;
            let ((file, path), end) = (self.open(start)?, to.min(start + self.segment_bytes));
            while at < end {
                let piece = &mut buffer.memory[place(at)..place(end.min(at + READ_BYTES as u64))];
                match file.read_at(piece, at - start).map_err(|error| TierError::file("read", &path, &error))? {
                    0 => {
                        // A file can be shorter than a segment. The missing part reads as zeros, which do not parse as
                        // a record and so are never uploaded.
                        piece.fill(0);
                        at += piece.len() as u64;
                    }
                    bytes => at += bytes as u64,
                }
            }
        }
        buffer.used = place(range.start)..place(range.end);
        Ok(())
    }

    /// Compares the local commit log with a tier that ends at log offset `tier_end`, and whose last record is `last`.
    pub(crate) fn compare(&self, progress: &Progress, tier_end: u64, last: Option<Fingerprint>) -> Result<Agreement> {
        if progress.log_min > tier_end {
            return Ok(Agreement::BeginsLater);
        }
        if progress.log_end < tier_end {
            return Ok(Agreement::EndsEarlier);
        }
        let Some(last) = last.filter(|last| last.phy >= progress.log_min) else { return Ok(Agreement::Continues) };
        let mut buffer = LogBuffer::default();
        self.read(last.phy..last.phy + u64::from(last.bytes), &mut buffer)?;
        Ok(if crc32fast::hash(buffer.bytes()) == last.crc { Agreement::Continues } else { Agreement::Differs })
    }
}
