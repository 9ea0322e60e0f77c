//! Writes files that hold secrets, and reports errors in such files without quoting their contents.
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};
use uringmq_base::atomic_file::AtomicFile;

/// Replaces the file durably with one that only its owner can read. After a crash it has its old or its new content.
/// Blocking.
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Resolve symbolic links, so that the target is replaced and the link is kept.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    AtomicFile::new(path, path.with_extension("new")).private().create_dir()?.write(bytes)?;
    Ok(())
}

/// Like [`write_private`], but also works on a full disk, by using the space reserved by [`reserve_for`].
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub(crate) fn write_reserved(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match write_private(path, bytes) {
        Err(full) if matches!(full.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            let opened = open_reserve(path).and_then(|(file, reserve)| Ok((file, reserve, fs::canonicalize(path)?)));
            let (mut file, reserve, path) = opened.map_err(|_| full)?;
            file.write_all(bytes)?;
            file.set_len(bytes.len() as u64)?;
            file.sync_all()?;
            fs::rename(reserve, &path)?;
            fs::File::open(path.with_file_name(""))?.sync_all()
        }
        written => written,
    }
}

/// Appends to an existing file durably. Blocking.
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub(crate) fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = fs::File::options().append(true).open(path)?;
    let end = file.metadata()?.len();
    let written = file.write_all(bytes).and_then(|()| file.sync_data());
    if written.is_err() {
        // A full disk may have taken some of the bytes.
        file.set_len(end)?;
    }
    written
}

/// Differs after a file is replaced or written to. The time alone may be too coarse for that.
#[derive(PartialEq)]
pub(crate) struct Stamp {
    inode: u64,
    bytes: u64,
    modified: SystemTime,
}

impl Stamp {
    #[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        Some(Stamp { inode: metadata.ino(), bytes: metadata.len(), modified: metadata.modified().ok()? })
    }
}

/// Reserves disk space for rewriting `path`, in a sibling `.reserve` file that is at least as large.
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub(crate) fn reserve_for(path: &Path) -> io::Result<()> {
    const BLOCK_BYTES: u64 = 4096;
    let ((file, _), bytes) = (open_reserve(path)?, fs::metadata(path)?.len());
    let reserved = file.metadata()?.len();
    if reserved < bytes {
        file.write_all_at(&vec![0; (bytes.next_multiple_of(BLOCK_BYTES) - reserved) as usize], reserved)?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
fn open_reserve(path: &Path) -> io::Result<(fs::File, PathBuf)> {
    let reserve = fs::canonicalize(path)?.with_extension("reserve");
    Ok((fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(&reserve)?, reserve))
}

/// A character that breaks YAML, but looks like an ASCII space or colon, or like nothing. Text that is copied from a
/// web page has such characters, and so have files that were concatenated.
#[derive(Debug, thiserror::Error)]
#[error("line {line} has U+{code:04X}, which YAML does not take for a space or colon")]
pub struct Lookalike {
    line: usize,
    code: u32,
}

impl Lookalike {
    /// Returns the first lookalike character outside comments.
    pub(crate) fn find(yaml: &str) -> Option<Self> {
        yaml.lines().zip(1..).find_map(|(text, line)| {
            let found = text
                .chars()
                .take_while(|c| *c != '#')
                .find(|c| matches!(c, '\u{a0}' | '\u{3000}' | '\u{feff}' | '\u{ff1a}'));
            found.map(|c| Lookalike { line, code: c.into() })
        })
    }
}
