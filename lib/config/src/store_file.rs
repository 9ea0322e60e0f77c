//! Reads the small files of a store outside the shards, as the configuration does for the group's settings.
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};
use std::path::Path;
use uringmq_base::store_reads;
use uringmq_proto::small_file::{Chosen, choose};
use uringmq_proto::store_files::StoreFile;

/// The blocking calls. They know no `.bak` or `.sum` file, so they do not suit a table.
pub trait ReadBlocking {
    /// Reads the copy at `path`. Fails if it is missing or damaged.
    fn read_copy<T: DeserializeOwned>(&self, path: &Path) -> io::Result<T>;

    /// Reads both copies. If both are usable, `prefers_second` decides. A copy that cannot be read counts as damaged.
    fn read_newer<T: DeserializeOwned>(
        &self,
        root: &Path,
        prefers_second: impl FnOnce(&T, &T) -> bool,
    ) -> Option<Chosen<T>>;

    /// For a *marker*, a file that says something by merely existing. Either copy counts, whatever it holds.
    fn exists(&self, root: &Path) -> bool;
}

#[expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
impl ReadBlocking for StoreFile {
    fn read_copy<T: DeserializeOwned>(&self, path: &Path) -> io::Result<T> {
        self.decode(&store_reads::read(path)?)
    }

    fn read_newer<T: DeserializeOwned>(
        &self,
        root: &Path,
        prefers_second: impl FnOnce(&T, &T) -> bool,
    ) -> Option<Chosen<T>> {
        let read = |copy: &str| {
            let path = root.join(copy);
            if_usable(&path, self.read_copy::<T>(&path))
        };
        choose(read(self.relative), self.second.and_then(read), prefers_second)
    }

    fn exists(&self, root: &Path) -> bool {
        self.copies(root).iter().any(|path| path.exists())
    }
}

/// A missing file is normal. Any other failure is logged, and the file is then treated as missing.
pub fn if_usable<T>(path: &Path, read: io::Result<T>) -> Option<T> {
    if let Err(error) = &read
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "ignoring a damaged file");
    }
    read.ok()
}
