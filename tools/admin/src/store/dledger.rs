//! Reads the log of a broker in DLedger mode (`enableDLegerCommitLog`, Apache 4.5 and later), where each record is the
//! body of a DLedger entry. Such a store is supported only for exporting its messages. The layout follows files written
//! by DLedger 0.3.2.
//!
//! Entries are contiguous and big-endian:
//!
//! | at | bytes | field |
//! | -- | ----- | ----- |
//! | 0  | 4     | magic |
//! | 4  | 4     | entry size including this header; for magic -1, the bytes left in the file |
//! | 8  | 8     | index |
//! | 16 | 8     | term |
//! | 24 | 8     | position at which this entry starts |
//! | 32 | 4     | channel |
//! | 36 | 4     | chain CRC |
//! | 40 | 4     | body CRC; not set by brokers |
//! | 44 | 4     | body size |
//! | 48 | n     | body: a record whose physical offset equals its own position |
//!
//! The magic is 1 for a message, 2 for a no-op (a new leader's first entry), 3 for a membership change, and -1 for
//! padding to the end of the file.
use super::ToolError;
use super::bar::Bar;
use super::files::{SegmentFile, SegmentFiles, names, read_at};
use std::fs::File;
use std::path::{Path, PathBuf};
use uringmq_proto::record::{self, Found, Record, RecordError};

const HEAD_BYTES: usize = 48;
const POSITION_AT: usize = 24;
const BLANK_BYTES_MIN: usize = 8;
const BLANK: i32 = -1;
const MESSAGE: i32 = 1;
const MAGICS: std::ops::RangeInclusive<i32> = 1..=3;
const READ_BYTES: usize = 1 << 20;

/// An item found while scanning a DLedger log.
pub(crate) enum ScanItem<'a> {
    Record(Record<'a>),
    /// A damaged range from `at` to `to`, where the next intact entry or the next file starts.
    Bad {
        at: u64,
        to: u64,
        what: &'static str,
    },
}

/// Finds the DLedger data directories at `root`. `root` may be a broker's store (with a directory like
/// `dledger-n0/data` for each replica that ran there), one replica's directory, or a `data` directory itself.
///
/// # Errors
/// Fails if a directory cannot be listed.
pub(crate) fn data_dirs(root: &Path) -> Result<Vec<PathBuf>, ToolError> {
    let replicas = names(root)?.into_iter().filter(|name| name.starts_with("dledger-"));
    let mut dirs: Vec<PathBuf> = replicas.map(|name| root.join(name).join("data")).filter(|dir| dir.is_dir()).collect();
    if dirs.is_empty() && root.join("data").is_dir() && root.join("index").is_dir() {
        dirs.push(root.join("data"));
    }
    if dirs.is_empty()
        && root.file_name().is_some_and(|name| name == "data")
        && !SegmentFiles::list(root)?.parts.is_empty()
    {
        dirs.push(root.to_owned());
    }
    Ok(dirs)
}

/// Passes every record and damaged range to `take`, in log order, until `take` returns false. If the broker was killed,
/// the last records may be uncommitted and unacknowledged.
///
/// # Errors
/// Fails if a file cannot be read or `take` fails.
pub(crate) fn walk(dir: &Path, mut take: impl FnMut(ScanItem<'_>) -> Result<bool, ToolError>) -> Result<(), ToolError> {
    let log = SegmentFiles::list(dir)?;
    let mut bar = Bar::new("DLedger log", log.first(), log.end());
    for (n, part) in log.parts.iter().enumerate() {
        let last = n + 1 == log.parts.len();
        let mut window = Window::open(&log, *part)?;
        let mut at = part.start;
        while at < part.end() {
            bar.at(at);
            let goes_on = match window.probe(at)? {
                Probe::Record(bytes) => {
                    let record = window.record(at, bytes)?;
                    at += bytes as u64;
                    take(ScanItem::Record(record))?
                }
                Probe::Other(bytes) => {
                    at += bytes as u64;
                    true
                }
                Probe::Bad(what) => {
                    let to = window.find_next(at)?;
                    if to.is_none() && last {
                        return Ok(());
                    }
                    let bad = ScanItem::Bad { at, to: to.unwrap_or(part.end()), what };
                    at = to.unwrap_or(part.end());
                    take(bad)?
                }
            };
            if !goes_on {
                return Ok(());
            }
        }
    }
    Ok(())
}

enum Probe {
    /// An entry that holds a record, with the entry's size in bytes.
    Record(usize),
    /// An entry without a record, or end-of-file padding, with its size in bytes.
    Other(usize),
    Bad(&'static str),
}

/// An open log file with a read buffer.
struct Window {
    part: SegmentFile,
    path: PathBuf,
    file: File,
    buf: Vec<u8>,
    buf_at: u64,
}

impl Window {
    fn open(log: &SegmentFiles, part: SegmentFile) -> Result<Self, ToolError> {
        let (path, file) = log.open(part)?;
        Ok(Window { part, path, file, buf: Vec::new(), buf_at: part.start })
    }

    /// Returns the bytes from offset `at` on: at least `need` bytes, or all up to the end of the file.
    fn load(&mut self, at: u64, need: usize) -> Result<&[u8], ToolError> {
        let rest = (self.part.end() - at) as usize;
        let end = at + need.min(rest) as u64;
        if at < self.buf_at || end > self.buf_at + self.buf.len() as u64 {
            self.buf.resize(need.max(READ_BYTES).min(rest), 0);
            let from = at - self.part.start;
            let read = read_at(&mut self.file, from, &mut self.buf).map_err(ToolError::io("read", &self.path))?;
            self.buf.truncate(read);
            self.buf_at = at;
        }
        Ok(&self.buf[(at - self.buf_at) as usize..])
    }

    fn probe(&mut self, at: u64) -> Result<Probe, ToolError> {
        let rest = (self.part.end() - at) as usize;
        let head = self.load(at, HEAD_BYTES)?;
        if head.len() < BLANK_BYTES_MIN {
            return Ok(Probe::Bad("incomplete entry"));
        }
        let number = |at: usize| i32::from_be_bytes(head[at..at + 4].try_into().expect("4 bytes"));
        let (magic, bytes) = (number(0), number(4) as u32 as usize);
        if magic == BLANK {
            return Ok(if bytes == rest {
                Probe::Other(rest)
            } else {
                Probe::Bad("padding does not end at the end of the file")
            });
        }
        if !MAGICS.contains(&magic) || head.len() < HEAD_BYTES {
            return Ok(Probe::Bad("no entry"));
        }
        if position(head) != at {
            return Ok(Probe::Bad("entry position mismatch"));
        }
        let body_bytes = number(HEAD_BYTES - 4) as u32 as usize;
        if bytes != body_bytes.saturating_add(HEAD_BYTES) || bytes > rest {
            return Ok(Probe::Bad("impossible size"));
        }
        if magic != MESSAGE {
            return Ok(Probe::Other(bytes));
        }
        let Some(body) = self.load(at, bytes)?.get(HEAD_BYTES..bytes) else {
            return Ok(Probe::Bad("entry extends past the end of the file"));
        };
        Ok(match record::parse(body, true) {
            Ok(Found::Record(r)) if r.bytes == body_bytes && r.phy_offset as u64 == at + HEAD_BYTES as u64 => {
                Probe::Record(bytes)
            }
            Ok(Found::Record(_)) => Probe::Bad("record offset mismatch"),
            Ok(Found::Blank { .. }) => Probe::Bad("entry contains no record"),
            Err(RecordError::Short { .. }) => Probe::Bad("record is longer than its entry"),
            Err(RecordError::Bad(what)) => Probe::Bad(what),
            Err(RecordError::Crc { .. }) => Probe::Bad("body CRC"),
        })
    }

    /// Returns the record in the entry at `at`, which `probe` must have validated.
    fn record(&mut self, at: u64, bytes: usize) -> Result<Record<'_>, ToolError> {
        let body = &self.load(at, bytes)?[HEAD_BYTES..bytes];
        match record::parse(body, false) {
            Ok(Found::Record(record)) => Ok(record),
            other => panic!("the validated record at {at} cannot be parsed: {other:?}"),
        }
    }

    /// Finds the next intact entry after `at` in this file, by searching for a header that contains its own position.
    fn find_next(&mut self, at: u64) -> Result<Option<u64>, ToolError> {
        let mut from = at + 1;
        while from + HEAD_BYTES as u64 <= self.part.end() {
            let bytes = self.load(from, HEAD_BYTES)?;
            if bytes.len() < HEAD_BYTES {
                return Ok(None); // The file was truncated after it was listed.
            }
            let starts = bytes.len() - HEAD_BYTES + 1;
            let Some(n) = (0..starts).find(|n| position(&bytes[*n..]) == from + *n as u64) else {
                from += starts as u64;
                continue;
            };
            from += n as u64;
            if !matches!(self.probe(from)?, Probe::Bad(_)) {
                return Ok(Some(from));
            }
            from += 1;
        }
        Ok(None)
    }
}

fn position(head: &[u8]) -> u64 {
    u64::from_be_bytes(head[POSITION_AT..POSITION_AT + 8].try_into().expect("8 bytes"))
}
