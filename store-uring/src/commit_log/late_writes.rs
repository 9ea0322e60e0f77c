//! Waits for direct writes that outlive the process that submitted them.
//!
//! The kernel does not wait for a killed process's io_uring writes. They can still be in flight after the process has
//! exited, its locks are released and its exit status is available. On a slow disk they land seconds later and
//! overwrite whatever the next process has written there. Measured: `fio`, killed while its writes were throttled, kept
//! changing its file for seven seconds.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start")]
use crate::StoreError;
use crate::commit_log::segment::parse_name;
use std::fs::OpenOptions;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uringmq_config::log_dirs::scratch_dirs;

/// Number of newest segments in which a killed process may still have writes in flight. It appends to the active
/// segment and writes zeros to the next one or two.
const WRITTEN_SEGMENTS_MAX: usize = 4;
/// A wait of at least this long is logged.
const LOGGED_WAIT_MIN: Duration = Duration::from_millis(100);

/// Blocks until no write by an earlier process to this log's segments is in flight. Call it after taking the store lock
/// and before reading the log. File contents, sizes and modification times are unchanged.
///
/// # Errors
/// `File` if a directory cannot be listed. A file that cannot be waited on (read-only, or no `fallocate` support) is
/// skipped; the code that later uses the file reports any problem.
pub fn wait(commit_log_dir: &Path) -> Result<(), StoreError> {
    let begun = Instant::now();
    let mut files = segments_of(commit_log_dir)?;
    files.drain(..files.len().saturating_sub(WRITTEN_SEGMENTS_MAX));
    for scratch in scratch_dirs(commit_log_dir) {
        files.extend(segments_of(&scratch)?);
    }
    for path in files {
        if let Err(e) = wait_for(&path) {
            tracing::debug!(file = %path.display(), error = %e, "failed to wait for late writes; skipping this file");
        }
    }
    if begun.elapsed() >= LOGGED_WAIT_MIN {
        let ms = begun.elapsed().as_millis() as u64;
        tracing::warn!(ms, "waited for in-flight writes of the previous process that used this store");
    }
    Ok(())
}

/// Lists the segments in a directory, oldest first. A missing directory gives an empty list.
fn segments_of(dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let listed = std::fs::read_dir(dir).and_then(|names| names.map(|name| Ok(name?.path())).collect());
    let mut files: Vec<PathBuf> = match listed {
        Ok(files) => files,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(StoreError::File { op: "list", path: dir.to_owned(), source }),
    };
    files.retain(|path| parse_name(path).is_some());
    files.sort();
    Ok(files)
}

/// Waits for all direct I/O on the file by calling `fallocate`, which on ext4 and XFS drains direct I/O first. Nothing
/// is allocated, because a segment's first block already exists. The call updates the modification time, which
/// retention relies on, so the old time is restored.
fn wait_for(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let before = file.metadata()?;
    // SAFETY: the descriptor is open for the whole call, which takes no pointers.
    if unsafe { libc::fallocate(file.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, 0, 1) } != 0 {
        return Err(io::Error::last_os_error());
    }
    file.set_modified(before.modified()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn waiting_changes_neither_contents_nor_modification_times() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().to_owned();
        let log = dir.join("commitlog");
        wait(&log).unwrap();
        assert!(!log.exists(), "nothing is made");
        std::fs::create_dir_all(log.join("next")).unwrap();
        std::fs::create_dir_all(dir.join("commitlog-next")).unwrap();
        let old = SystemTime::UNIX_EPOCH + Duration::from_millis(1_700_000_000_123);
        let places = [
            "commitlog/00000000000000000000",
            "commitlog/next/00000000000000008192",
            "commitlog-next/00000000000000016384",
        ];
        for place in places {
            let file = std::fs::File::create_new(dir.join(place)).unwrap();
            io::Write::write_all(&mut &file, &[7; 8192]).unwrap();
            file.set_modified(old).unwrap();
        }
        wait(&log).unwrap();
        for place in places {
            assert_eq!(std::fs::read(dir.join(place)).unwrap(), [7; 8192]);
            assert_eq!(std::fs::metadata(dir.join(place)).unwrap().modified().unwrap(), old);
        }
        assert_eq!(segments_of(&log).unwrap(), [dir.join(places[0])], "directories and the guard are no segments");
    }
}
