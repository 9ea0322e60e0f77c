//! The file that backs the Raft log. It records every vote and log change in order, and each change is synced before it
//! takes effect. This module handles frames and contains no Raft logic.
//!
//! | at | bytes | field                                              |
//! | -- | ----- | -------------------------------------------------- |
//! | 0  | 4     | magic `UQR1`                                       |
//! | 4  | 4     | bytes of the payload, big-endian                   |
//! | 8  | 4     | CRC-32 of the length field and the payload         |
//! | 12 | n     | JSON of a [`Record`]                               |
//!
//! Each frame is written and synced before the next one starts. Only the last frame can therefore be torn, and since it
//! was never acknowledged, it is truncated. A bad frame followed by a good one means corruption. So does a bad last
//! frame that the file `raft.mark` covers.
use super::{Entry, LogId, Vote};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use thiserror::Error;
use uringmq_base::atomic_file::{AtomicFile, FailedStep};

const MAGIC: &[u8; 4] = b"UQR1";
const HEAD_BYTES: usize = 12;
pub(super) const NAME: &str = "raft.log";
pub(super) const UNREADABLE_RECORD: &str = "unreadable record, possibly from another version";

/// Why the files of a controller cannot be used.
#[derive(Debug, Error)]
pub enum DiskError {
    #[error("{op} {path}: {source}")]
    Io { op: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{path} is damaged at byte {at}: {why}; start this controller with an empty directory: it \
         copies the log of its peers or, if it has none, learns the groups from their brokers"
    )]
    Damaged { path: PathBuf, at: usize, why: String },
    #[error("{path} is in use by another controller")]
    InUse { path: PathBuf },
}

pub(crate) fn io_error(op: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    let path = path.to_owned();
    move |source| DiskError::Io { op, path, source }
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        io::Error::other(error)
    }
}

/// One change of the Raft vote or log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Vote(Vote),
    Append(Vec<Entry>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to and including this one, because a snapshot covers them.
    Purge(LogId),
}

/// Appends the frame of `value`.
pub(crate) fn frame(out: &mut Vec<u8>, value: &impl Serialize) {
    let payload = serde_json::to_vec(value).expect("serializable as JSON");
    let length = u32::try_from(payload.len()).expect("requests are bounded by frames of 16 MiB").to_be_bytes();
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&length);
    out.extend_from_slice(&crc(&length, &payload).to_be_bytes());
    out.extend_from_slice(&payload);
}

fn crc(length: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(length);
    hasher.update(payload);
    hasher.finalize()
}

/// The payload at the start of `bytes`, or what is wrong with it.
pub(crate) fn payload(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let head = bytes.get(..HEAD_BYTES).ok_or("truncated frame header")?;
    if &head[..4] != MAGIC {
        return Err("bad frame magic");
    }
    let word = |at: usize| u32::from_be_bytes(head[at..at + 4].try_into().expect("four bytes"));
    let payload = bytes[HEAD_BYTES..].get(..word(4) as usize).ok_or("truncated frame")?;
    if crc(&head[4..8], payload) == word(8) { Ok(payload) } else { Err("frame checksum mismatch") }
}

/// An open journal. After a failed write it refuses further writes, because the file's contents are unknown.
#[derive(Debug)]
pub struct Journal {
    file: File,
    path: PathBuf,
    broken: bool,
}

/// The contents of the journal when it was opened.
#[derive(Debug)]
pub struct Found {
    pub records: Vec<Record>,
    /// The number of bytes of a torn last frame that were truncated.
    pub cut: usize,
}

impl Journal {
    /// Opens or creates the journal in `dir`. Blocking.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the file is damaged before its last frame.
    pub fn open(dir: &Path) -> Result<(Journal, Found), DiskError> {
        let path = dir.join(NAME);
        let bytes = read_if_exists(&path)?.unwrap_or_default();
        let (records, good) = scan(&path, &bytes)?;
        let open = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        let mut file = open.map_err(io_error("open", &path))?;
        if good < bytes.len() {
            file.set_len(good as u64).map_err(io_error("truncate", &path))?;
        }
        // A previous process may have written frames without syncing them. Make them durable before Raft relies on
        // them.
        file.sync_all().map_err(io_error("sync", &path))?;
        sync_dir(dir)?;
        file.seek(SeekFrom::Start(good as u64)).map_err(io_error("seek", &path))?;
        Ok((Journal { file, path, broken: false }, Found { records, cut: bytes.len() - good }))
    }

    /// Appends a record and syncs it. Blocking.
    pub fn append(&mut self, record: &Record) -> Result<(), DiskError> {
        let mut bytes = Vec::new();
        frame(&mut bytes, record);
        self.check_usable()?;
        let wrote = self.file.write_all(&bytes).and_then(|()| self.file.sync_data());
        self.broken = wrote.is_err();
        wrote.map_err(io_error("append to", &self.path))
    }

    /// Durably replaces the journal's contents with `records`. A crash leaves either the old or the new contents.
    /// Blocking.
    pub(crate) fn rewrite(&mut self, records: &[Record]) -> Result<(), DiskError> {
        let mut bytes = Vec::new();
        for record in records {
            frame(&mut bytes, record);
        }
        self.check_usable()?;
        self.broken = true;
        self.file = replace(&self.path, &bytes)?;
        self.broken = false;
        Ok(())
    }

    fn check_usable(&self) -> Result<(), DiskError> {
        let refused = || io::Error::other("an earlier write failed");
        if self.broken { Err(io_error("append to", &self.path)(refused())) } else { Ok(()) }
    }
}

pub(super) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// Reads the complete records of the journal in `dir`, without modifying it. Blocking.
pub(super) fn read(dir: &Path) -> Result<Vec<Record>, DiskError> {
    let path = dir.join(NAME);
    Ok(scan(&path, &read_if_exists(&path)?.unwrap_or_default())?.0)
}

/// Decodes the records in `bytes`. Also returns the length of the valid prefix.
fn scan(path: &Path, bytes: &[u8]) -> Result<(Vec<Record>, usize), DiskError> {
    let (mut records, mut at) = (Vec::new(), 0);
    while at < bytes.len() {
        match payload(&bytes[at..]) {
            Ok(payload) => {
                let unreadable = |error: serde_json::Error| DiskError::Damaged {
                    path: path.to_owned(),
                    at,
                    why: format!("{UNREADABLE_RECORD}: {error}"),
                };
                records.push(serde_json::from_slice(payload).map_err(unreadable)?);
                at += HEAD_BYTES + payload.len();
            }
            Err(why) => {
                let valid_frame_follows = (at + 1..bytes.len()).any(|later| payload(&bytes[later..]).is_ok());
                if valid_frame_follows {
                    return Err(DiskError::Damaged { path: path.to_owned(), at, why: why.to_owned() });
                }
                break;
            }
        }
    }
    Ok((records, at))
}

/// Atomically and durably replaces the file at `path` with `bytes`. Returns the new file, open and positioned at its
/// end.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<File, DiskError> {
    let replaced = AtomicFile::new(path, path.with_extension("tmp")).write(bytes);
    replaced.map_err(|FailedStep { op, path, source }| DiskError::Io { op, path, source })
}

pub(crate) fn sync_dir(dir: &Path) -> Result<(), DiskError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error("sync", dir))
}

/// Creates `dir` if needed, and locks it against other controllers until the returned file is dropped.
pub(crate) fn lock(dir: &Path) -> Result<File, DiskError> {
    let absolute = std::path::absolute(dir).map_err(io_error("create", dir))?;
    let missing = absolute.ancestors().take_while(|dir| !dir.exists()).count();
    fs::create_dir_all(dir).map_err(io_error("create", dir))?;
    // A new directory survives a power failure only once its parent is synced.
    absolute.ancestors().skip(1).take(missing).try_for_each(sync_dir)?;
    let path = dir.join("lock");
    let open = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = open.map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(DiskError::InUse { path: dir.to_owned() }),
        Err(fs::TryLockError::Error(error)) => Err(io_error("lock", &path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn numbers(records: &[Record]) -> Vec<u64> {
        let number = |record: &Record| match record {
            Record::Truncate(index) => *index,
            other => panic!("{other:?}"),
        };
        records.iter().map(number).collect()
    }

    fn written(dir: &Path, count: u64) -> Vec<u8> {
        let (mut journal, _) = Journal::open(dir).unwrap();
        for n in 0..count {
            journal.append(&Record::Truncate(n)).unwrap();
        }
        fs::read(dir.join(NAME)).unwrap()
    }

    #[test]
    fn a_tail_cut_at_any_byte_loses_only_its_last_record() {
        let dir = TempDir::new().unwrap();
        let whole = written(dir.path(), 3);
        let one = whole.len() / 3;
        for cut in 0..whole.len() {
            fs::write(dir.path().join(NAME), &whole[..cut]).unwrap();
            let (mut journal, found) = Journal::open(dir.path()).unwrap();
            assert_eq!(numbers(&found.records), (0..(cut / one) as u64).collect::<Vec<_>>(), "cut at {cut}");
            assert_eq!(found.cut, cut % one);
            journal.append(&Record::Truncate(9)).unwrap();
            drop(journal);
            let again = numbers(&Journal::open(dir.path()).unwrap().1.records);
            assert_eq!(again.last(), Some(&9), "cut at {cut}");
            assert_eq!(again.len(), cut / one + 1);
        }
    }

    #[test]
    fn damage_before_the_last_frame_is_reported_and_never_skipped() {
        let dir = TempDir::new().unwrap();
        let whole = written(dir.path(), 3);
        let one = whole.len() / 3;
        for at in 0..whole.len() {
            let mut bad = whole.clone();
            bad[at] ^= 0x10;
            fs::write(dir.path().join(NAME), &bad).unwrap();
            match Journal::open(dir.path()) {
                Ok((_, found)) => {
                    assert!(at >= 2 * one, "byte {at} of {one}-byte frames");
                    assert_eq!(numbers(&found.records), [0, 1]);
                }
                Err(error) => {
                    assert!(at < 2 * one, "byte {at}: {error}");
                    assert!(error.to_string().contains("damaged at byte"), "{error}");
                    assert_eq!(fs::read(dir.path().join(NAME)).unwrap(), bad, "a start that refuses changes nothing");
                }
            }
        }
    }

    #[test]
    fn a_rewrite_replaces_all_and_is_appended_to() {
        let dir = TempDir::new().unwrap();
        written(dir.path(), 5);
        let (mut journal, _) = Journal::open(dir.path()).unwrap();
        journal.rewrite(&[Record::Truncate(40), Record::Truncate(41)]).unwrap();
        journal.append(&Record::Truncate(42)).unwrap();
        assert_eq!(numbers(&Journal::open(dir.path()).unwrap().1.records), [40, 41, 42]);
    }

    #[test]
    fn only_one_controller_can_lock_a_directory() {
        let dir = TempDir::new().unwrap();
        let held = lock(dir.path()).unwrap();
        assert!(matches!(lock(dir.path()), Err(DiskError::InUse { .. })));
        drop(held);
        assert!(lock(dir.path()).is_ok());
    }
}
