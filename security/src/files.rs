//! Writes files that hold secrets.
use std::path::Path;
use std::{fs, io};
use uringmq_base::atomic_file::AtomicFile;

/// Replaces the file durably with one that only its owner can read. After a crash it has its old or its new content. Blocking.
#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // A symbolic link stays one.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    AtomicFile::new(path, path.with_extension("new")).private().create_dir()?.write(bytes)?;
    Ok(())
}
