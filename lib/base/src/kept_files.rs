//! Remembers the last usable content of the files that people edit. A process that executes itself again goes on with
//! that content, so a file that has become invalid in the meantime cannot stop it. These calls block.
//!
//! An *attempt* is one call of [`load`] or [`reload`]. It collects what [`read`] returns on its thread, and only a
//! successful attempt adds that to [`in_use`]. The broker passes that content to its next process's [`inherit`].
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "callers run it outside the shards")]
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

/// The largest file that is read. It has room for an ACL file with the most users that a broker takes.
const FILE_BYTES_MAX: u64 = 16 << 20;

type Contents = BTreeMap<OsString, Vec<u8>>;

struct Attempt {
    /// Content that is used instead of the files.
    inherited: Contents,
    read: Contents,
}

static INHERITED: Mutex<Contents> = Mutex::new(Contents::new());
static IN_USE: Mutex<Contents> = Mutex::new(Contents::new());

thread_local! {
    static ATTEMPT: RefCell<Option<Attempt>> = const { RefCell::new(None) };
}

fn locked(contents: &Mutex<Contents>) -> MutexGuard<'_, Contents> {
    contents.lock().expect("a panic ends the process")
}

/// Reads a file. Inside [`load`] and [`reload`], all reads of one path return the same content.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    recall(path.as_os_str(), || read_current(path))
}

/// Reads a file as it is now, without remembering it. A file that is too large is refused unread, and a pipe or a
/// device as soon as it has given too much.
pub fn read_current(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    check_size(file.metadata()?.len())?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    check_size(bytes.len() as u64)?;
    Ok(bytes)
}

pub(crate) fn check_size(bytes: u64) -> io::Result<()> {
    if bytes > FILE_BYTES_MAX {
        let why = format!("it is larger than the limit of {} MiB", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

/// Returns the files that `find` locates, which are remembered like content. So a file that appears or vanishes cannot
/// change the next process's start either. `place` identifies the search, and `find` must not call [`read`].
pub fn list<E>(place: &Path, find: impl FnOnce() -> Result<Vec<PathBuf>, E>) -> Result<Vec<PathBuf>, E> {
    // No path contains a zero byte, so the key is not that of a file.
    let terminated = |path: &Path| [path.as_os_str().as_bytes(), b"\0"].concat();
    let encoded = || find().map(|paths| paths.iter().flat_map(|path| terminated(path)).collect());
    let names = recall(OsStr::from_bytes(&terminated(place)), encoded)?;
    let names = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(|name| OsStr::from_bytes(name).into()).collect())
}

fn recall<E>(key: &OsStr, fetch: impl FnOnce() -> Result<Vec<u8>, E>) -> Result<Vec<u8>, E> {
    ATTEMPT.with_borrow_mut(|attempt| {
        let Some(Attempt { inherited, read }) = attempt else { return fetch() };
        let bytes = read.get(key).or(inherited.get(key)).cloned().map_or_else(fetch, Ok)?;
        read.insert(key.into(), bytes.clone());
        Ok(bytes)
    })
}

/// Runs a step of the start, in which [`read`] prefers inherited content. If it succeeds, what it has read is in use.
pub fn load<T, E>(step: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let inherited = locked(&INHERITED).clone();
    attempt(inherited, step)
}

/// As [`load`], but reads the files as they are now.
pub fn reload<T, E>(step: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    attempt(Contents::new(), step)
}

fn attempt<T, E>(inherited: Contents, step: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let outer = ATTEMPT.replace(Some(Attempt { inherited, read: Contents::new() }));
    let outcome = step();
    let attempt = ATTEMPT.replace(outer).expect("set above");
    if outcome.is_ok() {
        locked(&IN_USE).extend(attempt.read);
    }
    outcome
}

/// The path and content of each file in use, for the next process. It includes private keys and passwords.
pub fn in_use() -> Vec<(OsString, Vec<u8>)> {
    locked(&IN_USE).clone().into_iter().collect()
}

/// Takes over what [`in_use`] returned in the previous process.
pub fn inherit(files: Vec<(OsString, Vec<u8>)>) {
    locked(&INHERITED).extend(files);
}
