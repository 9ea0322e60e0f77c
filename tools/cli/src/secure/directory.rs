//! The files of an existing security directory. Each is replaced at once, so a command can be repeated after a crash.
use super::SecureError;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use uringmq_base::text_file;
use uringmq_security::write_private;

pub(crate) struct Directory {
    path: PathBuf,
    /// Keeps a second command out.
    _lock: File,
}

impl Directory {
    pub(crate) fn open(path: &Path) -> Result<Self, SecureError> {
        let lock = File::open(path).map_err(|cause| SecureError::File { path: path.to_owned(), cause })?;
        lock.try_lock().map_err(|cause| SecureError::File { path: path.to_owned(), cause: cause.into() })?;
        Ok(Directory { path: path.to_owned(), _lock: lock })
    }

    pub(crate) fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.path_of(name).exists()
    }

    pub(crate) fn read(&self, name: &str) -> Result<String, SecureError> {
        self.with_file(name, text_file::read)
    }

    /// An existing file keeps its owner and mode, because servers may read it in place.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), SecureError> {
        self.with_file(name, |path| {
            let Ok(path) = fs::canonicalize(path) else { return write_private(path, text.as_bytes()) };
            let old = fs::metadata(&path)?;
            let draft = path.with_file_name(format!(".{name}.draft"));
            write_private(&draft, text.as_bytes())?;
            chown(&draft, Some(old.uid()), Some(old.gid()))?;
            fs::set_permissions(&draft, old.permissions())?;
            rename_durably(&draft, &path)
        })
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), SecureError> {
        self.with_file(to, |path| rename_durably(&self.path_of(from), path))
    }

    fn with_file<T>(&self, name: &str, work: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, SecureError> {
        let path = self.path_of(name);
        work(&path).map_err(|cause| SecureError::File { path, cause })
    }
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.with_file_name("."))?.sync_all()
}
