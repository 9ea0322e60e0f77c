//! The store's `lock` file: an open-file-description write lock on byte 0, so that UringMQ and the Apache broker
//! exclude each other. Java's `FileChannel.tryLock(0, 1, false)` takes a POSIX record lock, and the two kinds of lock
//! conflict.
//!
//! The Apache broker takes the lock only after it has loaded and recovered the store. If another broker is running on
//! that store, it has by then deleted the preallocated segment, rolled back the index and written to the queues. To
//! stop it earlier, [`StoreLock::guard`] places a symlink to one of this process's descriptors in the commit log
//! directory. While the process lives, the Apache broker sees a file of the wrong length and stops. Once the process
//! exits or is killed, the link dangles and the Apache broker removes it as an empty last file.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start and after they stop")]
use crate::StoreError;
use nix::sys::resource::{Resource, getrlimit};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use uringmq_proto::store_files;

/// Name of the symlink in the commit log directory that makes an Apache broker refuse the store while UringMQ has it
/// open. It sorts after every segment name, and appears in the Apache broker's error.
pub const GUARD: &str = "uringmq-has-this-store-open";
/// Upper bound for `n` in `/proc/<pid>/fd/<n>`, the target of the `GUARD` symlink. The link must dangle once this
/// process ends, so `n` is chosen high: a later process with the same pid is unlikely to have it open.
const GUARD_FD_MAX: u64 = 16_384;

/// A lock on the store, released on drop.
#[derive(Debug)]
pub struct StoreLock {
    file: File,
    guard: Option<(PathBuf, OwnedFd)>,
    log_dirs: Vec<File>,
}

impl StoreLock {
    /// Also locks the commit log's directories, which a store with another root may name too. Skips those that are
    /// missing, or whose filesystem has no such locks. Blocking.
    pub fn include(&mut self, log_dirs: &[PathBuf]) -> Result<(), StoreError> {
        for path in log_dirs {
            let Ok(dir) = File::open(path) else { continue };
            if let Err(TryLockError::WouldBlock) = dir.try_lock() {
                let what = "another process has this commit log open; each store needs its own storePathCommitLog";
                return Err(StoreError::Refused { path: path.clone(), what: what.to_owned() });
            }
            self.log_dirs.push(dir);
        }
        Ok(())
    }

    /// Creates the guard symlink, which makes an Apache broker reject the store before modifying it. Blocking.
    /// Effective only against processes that can see this one's descriptors: the same user, in the same container.
    pub(crate) fn guard(&mut self, commit_log_dir: &Path) -> Result<(), StoreError> {
        let path = commit_log_dir.join(GUARD);
        let failed = |op| {
            let path = path.clone();
            move |source| StoreError::File { op, path, source }
        };
        std::fs::create_dir_all(commit_log_dir).map_err(failed("create directory of"))?;
        let fd = self.high_descriptor().map_err(failed("duplicate a descriptor for"))?;
        match std::fs::remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed("remove")(e)),
            _ => {}
        }
        let target = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        std::os::unix::fs::symlink(target, &path).map_err(failed("link"))?;
        self.guard = Some((path, fd));
        Ok(())
    }

    /// Like [`StoreLock::guard`], for a log in several directories. Creates the symlink only in the first, and deletes
    /// stale links from the others, because the Apache broker cleans up one dangling link but fails to start if there
    /// are two.
    pub fn guard_all(&mut self, dirs: &[PathBuf]) -> Result<(), StoreError> {
        let Some((first, others)) = dirs.split_first() else { return Ok(()) };
        for path in others.iter().map(|dir| dir.join(GUARD)) {
            match std::fs::remove_file(&path) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(crate::file_failed("remove", &path, e)),
                _ => {}
            }
        }
        self.guard(first)
    }

    fn high_descriptor(&self) -> io::Result<OwnedFd> {
        let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let from = limit.clamp(2, GUARD_FD_MAX) * 3 / 4 + std::process::id() as u64 % 61;
        // SAFETY: the descriptor is open while `self.file` lives.
        let fd = unsafe { libc::fcntl(self.file.as_raw_fd(), libc::F_DUPFD_CLOEXEC, from.min(limit - 1) as i32) };
        if fd == -1 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: `fcntl` just created this descriptor, and nothing else owns it.
        Ok(unsafe { OwnedFd::from_raw_fd(fd) })
    }
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        if let Some((path, _)) = &self.guard {
            // Failure is harmless, because the symlink dangles once the descriptor is closed.
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Takes the store's exclusive lock. Uses blocking I/O, so call it before any shard runs. Fails with `Refused` if
/// another process holds the lock, naming its pid if known.
pub fn lock(root: &Path) -> Result<StoreLock, StoreError> {
    let path = store_files::LOCK.path(root);
    let failed = |op| {
        let path = path.clone();
        move |source| StoreError::File { op, path, source }
    };
    std::fs::create_dir_all(root).map_err(failed("create directory of"))?;
    let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let mut file = open.map_err(failed("open"))?;
    if let Err(e) = set_lock(&file, libc::F_WRLCK) {
        return Err(match e.raw_os_error() {
            Some(libc::EAGAIN | libc::EACCES) => {
                refused(&path, &file, "stop it, or start this one on another storePathRootDir")
            }
            _ => failed("lock")(e),
        });
    }
    if file.metadata().map_err(failed("stat"))?.len() == 0 {
        file.write_all(b"lock").map_err(failed("write"))?;
    }
    Ok(StoreLock { file, guard: None, log_dirs: Vec::new() })
}

/// Takes a shared lock for read-only tools, which conflicts only with a broker's lock. Writes nothing. Returns `None`
/// if the store has no lock file, meaning that no broker is running on it.
pub fn lock_to_read(root: &Path) -> Result<Option<StoreLock>, StoreError> {
    let path = store_files::LOCK.path(root);
    let failed = |op| {
        let path = path.clone();
        move |source| StoreError::File { op, path, source }
    };
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(failed("open")(e)),
    };
    match set_lock(&file, libc::F_RDLCK) {
        Ok(()) => Ok(Some(StoreLock { file, guard: None, log_dirs: Vec::new() })),
        Err(e) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => {
            Err(refused(&path, &file, "stop it first"))
        }
        Err(e) => Err(failed("lock")(e)),
    }
}

/// Describes a lock of type `kind` (`F_RDLCK` or `F_WRLCK`) on the file's first byte.
fn first_byte(kind: libc::c_int) -> libc::flock {
    // SAFETY: all-zero is a valid flock (it has integers only).
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind as i16;
    lock.l_whence = libc::SEEK_SET as i16;
    lock.l_len = 1;
    lock
}

fn set_lock(file: &File, kind: libc::c_int) -> io::Result<()> {
    let lock = first_byte(kind);
    // SAFETY: the descriptor is open while `file` lives, the pointer is valid through the call.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &lock) } == -1 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Builds the error for a store that is already locked. The holder's pid is available for Apache's POSIX record lock,
/// but not for UringMQ's open-file-description lock.
fn refused(path: &Path, file: &File, remedy: &str) -> StoreError {
    let mut lock = first_byte(libc::F_WRLCK);
    // SAFETY: the descriptor is open while `file` lives, and the call writes only to `lock`.
    let asked = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_GETLK, &mut lock) };
    let holder = if asked == 0 && lock.l_type != libc::F_UNLCK as i16 && lock.l_pid > 0 {
        format!("process {}", lock.l_pid)
    } else {
        "another process".to_owned()
    };
    let what = format!("{holder} has this store open; {remedy}");
    StoreError::Refused { path: path.to_owned(), what }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_holder_at_a_time() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        let held = lock(&dir).unwrap();
        let refused = lock(&dir).unwrap_err().to_string();
        assert!(refused.contains("another process has this store open"), "{refused}");
        drop(held);
        lock(&dir).unwrap();
        assert_eq!(std::fs::read(dir.join("lock")).unwrap(), b"lock");
    }

    /// Mimics Java's `File.length`, which returns 0 for a dangling symlink.
    fn java_length(path: &Path) -> u64 {
        std::fs::metadata(path).map_or(0, |meta| meta.len())
    }

    #[test]
    fn the_guard_has_a_wrong_length_while_it_is_held_and_none_afterwards() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        let log = dir.join("commitlog");
        let path = log.join(GUARD);
        let mut held = lock(&dir).unwrap();
        held.guard(&log).unwrap();
        assert_eq!(java_length(&path), 4);
        assert!(GUARD > "99999999999999999999", "it is the last of the directory");
        drop(held);
        assert!(std::fs::symlink_metadata(&path).is_err(), "removed at a clean end");
        // Simulate the guard of a killed broker: a link to a pid that does not exist.
        std::os::unix::fs::symlink("/proc/4294967295/fd/9000", &path).unwrap();
        assert_eq!(java_length(&path), 0);
        let mut held = lock(&dir).unwrap();
        held.guard(&log).unwrap();
        assert_eq!(java_length(&path), 4, "a stale one is replaced");
        drop(held);
    }

    #[test]
    fn readers_share_the_lock_and_write_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        std::fs::create_dir_all(&dir).unwrap();
        assert!(lock_to_read(&dir).unwrap().is_none());
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
        let broker = lock(&dir).unwrap();
        let refused = lock_to_read(&dir).unwrap_err().to_string();
        assert!(refused.ends_with("another process has this store open; stop it first"), "{refused}");
        drop(broker);
        let readers = (lock_to_read(&dir).unwrap(), lock_to_read(&dir).unwrap());
        assert!(readers.0.is_some() && readers.1.is_some());
        lock(&dir).unwrap_err();
        drop(readers);
        lock(&dir).unwrap();
    }

    #[test]
    fn a_posix_record_lock_is_detected_and_its_holder_named() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        std::fs::create_dir_all(&dir).unwrap();
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(dir.join("lock")).unwrap();
        let record = first_byte(libc::F_WRLCK);
        // SAFETY: the descriptor is open, the pointer valid through the call. A record lock of this process excludes
        // open-file-description locks of the same process too.
        assert_eq!(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLK, &record) }, 0);
        let refused = lock(&dir).unwrap_err().to_string();
        assert!(refused.contains(&format!("process {}", std::process::id())), "{refused}");
    }
}
