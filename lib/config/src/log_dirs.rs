//! The list of the commit log's directories. The segments of all of them form one log.
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files::COMMIT_LOG;

/// The commit log directories, without duplicates and with the writable ones first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirs {
    all: Vec<PathBuf>,
    writable: usize,
}

impl LogDirs {
    /// A directory that is in both lists is read-only, as for the Apache broker.
    pub fn new(writable: impl IntoIterator<Item = PathBuf>, read_only: impl IntoIterator<Item = PathBuf>) -> LogDirs {
        let read_only: Vec<PathBuf> = read_only.into_iter().collect();
        let mut all: Vec<PathBuf> = Vec::new();
        for dir in writable.into_iter().filter(|dir| !read_only.contains(dir)).chain(read_only.iter().cloned()) {
            if !all.contains(&dir) {
                all.push(dir);
            }
        }
        LogDirs { writable: all.iter().filter(|dir| !read_only.contains(dir)).count(), all }
    }

    /// A log in one directory.
    pub fn single(dir: PathBuf) -> LogDirs {
        LogDirs { all: vec![dir], writable: 1 }
    }

    /// Parses the comma-separated values of `storePathCommitLog` and `readOnlyCommitLogStorePaths`.
    pub fn parse(writable: &Path, read_only: &Path) -> LogDirs {
        LogDirs::new(split(writable), split(read_only))
    }

    /// The directories after the store has moved from the root `from` to `to`. Only the default directory moves with
    /// it.
    pub fn moved(&self, from: &Path, to: &Path) -> LogDirs {
        let moved = |dir: &PathBuf| if *dir == COMMIT_LOG.path(from) { COMMIT_LOG.path(to) } else { dir.clone() };
        LogDirs::new(self.writable().iter().map(moved), self.read_only().iter().map(moved))
    }

    pub fn all(&self) -> &[PathBuf] {
        &self.all
    }

    /// The directories that get new segments.
    pub fn writable(&self) -> &[PathBuf] {
        &self.all[..self.writable]
    }

    /// The directories that get no new segments. Their existing segments are still read and expired, and the active
    /// segment is still appended to if it is in one of them.
    pub fn read_only(&self) -> &[PathBuf] {
        &self.all[self.writable..]
    }

    pub fn first(&self) -> &Path {
        self.all.first().map_or(Path::new(""), PathBuf::as_path)
    }

    pub fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    /// Finds a log directory that lies inside a scratch directory (`<log>-next` or `<log>/next`). That is unsafe,
    /// because startup empties scratch directories. Returns the nested directory and `<log>`.
    pub fn clash(&self) -> Option<(&Path, &Path)> {
        self.all.iter().find_map(|owner| {
            let scratch_dirs = scratch_dirs(owner);
            let within = self.all.iter().find(|dir| scratch_dirs.iter().any(|scratch| dir.starts_with(scratch)))?;
            Some((within.as_path(), owner.as_path()))
        })
    }
}

impl fmt::Display for LogDirs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.all.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(","))
    }
}

/// Returns the two possible locations of the scratch directory, which holds segments while they are created or deleted:
/// the sibling `<log>-next` and the child `<log>/next`.
pub fn scratch_dirs(log: &Path) -> [PathBuf; 2] {
    let mut beside = log.file_name().unwrap_or_default().to_owned();
    beside.push("-next");
    [log.with_file_name(beside), log.join("next")]
}

fn split(list: &Path) -> impl Iterator<Item = PathBuf> {
    let dirs = list.as_os_str().as_bytes().split(|byte| *byte == b',');
    dirs.filter(|dir| !dir.is_empty()).map(|dir| OsStr::from_bytes(dir).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(writable: &str, read_only: &str) -> LogDirs {
        LogDirs::parse(Path::new(writable), Path::new(read_only))
    }

    #[test]
    fn a_directory_counts_once_and_read_only_wins() {
        let dirs = parse("/a,/b,/a/,,/c,", "/b,/d");
        assert_eq!(dirs.writable(), [Path::new("/a"), Path::new("/c")]);
        assert_eq!(dirs.read_only(), [Path::new("/b"), Path::new("/d")]);
        assert_eq!(dirs.to_string(), "/a,/c,/b,/d");
    }
}
