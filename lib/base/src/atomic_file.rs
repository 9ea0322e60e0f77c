//! Replaces a file durably, so that a crash leaves either its old or its new content. These calls block; a shard uses
//! the store's `json_table`, whose I/O is asynchronous and can be simulated.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A builder for one atomic replacement of a file.
pub struct AtomicFile<'a> {
    path: &'a Path,
    temporary: PathBuf,
    backup: Option<PathBuf>,
    mode: u32,
}

/// The step of a replacement that failed, and the file that it worked on.
#[derive(Debug)]
pub struct FailedStep {
    pub op: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

impl From<FailedStep> for io::Error {
    fn from(step: FailedStep) -> Self {
        step.source
    }
}

impl<'a> AtomicFile<'a> {
    /// `temporary` must be in the directory of `path`.
    pub fn new(path: &'a Path, temporary: PathBuf) -> Self {
        AtomicFile { path, temporary, backup: None, mode: 0o666 }
    }

    /// Makes the new file accessible to its owner only (mode 0600).
    pub fn private(self) -> Self {
        AtomicFile { mode: 0o600, ..self }
    }

    /// Makes `write` rename the old file to `backup` first. After a crash between the two renames, only the backup
    /// holds the old content.
    pub fn with_backup(self, backup: PathBuf) -> Self {
        AtomicFile { backup: Some(backup), ..self }
    }

    /// Creates the file's directory if it is missing.
    pub fn create_dir(self) -> io::Result<Self> {
        fs::create_dir_all(self.dir()).map(|()| self)
    }

    /// Replaces the file with `bytes`, and syncs the file and its directory. Returns the new file, open for writing at
    /// its end.
    pub fn write(&self, bytes: &[u8]) -> Result<File, FailedStep> {
        let temporary = &self.temporary;
        // A temporary file left by a crash would keep its old mode. If it cannot be removed, `create_new` fails below.
        let _ = fs::remove_file(temporary);
        let created = File::options().write(true).create_new(true).mode(self.mode).open(temporary);
        let mut file = created.map_err(failed("create", temporary))?;
        file.write_all(bytes).and_then(|()| file.sync_all()).map_err(failed("write", temporary))?;
        if let Some(backup) = &self.backup
            && let Err(error) = fs::rename(self.path, backup)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(failed("rename to", backup)(error));
        }
        fs::rename(temporary, self.path).map_err(failed("rename to", self.path))?;
        File::open(self.dir()).and_then(|dir| dir.sync_all()).map_err(failed("sync", self.dir()))?;
        Ok(file)
    }

    fn dir(&self) -> &Path {
        self.path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }
}

fn failed(op: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FailedStep {
    move |source| FailedStep { op, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_private_file_does_not_inherit_the_mode_of_a_leftover() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary, backup] = ["a", "a.tmp", "a.bak"].map(|name| dir.path().join(name));
        fs::write(&path, "old").unwrap();
        fs::write(&temporary, "leftover").unwrap();
        AtomicFile::new(&path, temporary.clone()).private().with_backup(backup.clone()).write(b"new").unwrap();
        assert_eq!([&path, &backup].map(|file| fs::read_to_string(file).unwrap()), ["new", "old"]);
        assert_eq!((path.metadata().unwrap().permissions().mode() & 0o777, temporary.exists()), (0o600, false));
    }

    #[test]
    fn a_failure_names_its_step_and_keeps_the_old_content() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary] = ["a", "a.tmp"].map(|name| dir.path().join(name));
        fs::write(&path, "old").unwrap();
        fs::create_dir(&temporary).unwrap();
        let step = AtomicFile::new(&path, temporary.clone()).write(b"new").unwrap_err();
        assert_eq!((step.op, step.path), ("create", temporary));
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
    }
}
