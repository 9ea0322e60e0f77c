//! Remembers the last usable content of the files that people edit. A process that executes itself again goes on with
//! that content, so a file that has become invalid in the meantime cannot stop it. These calls block.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "callers run it outside the shards")]
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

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
    ATTEMPT.with_borrow_mut(|attempt| {
        let Some(Attempt { inherited, read }) = attempt else { return std::fs::read(path) };
        let known = read.get(path.as_os_str()).or(inherited.get(path.as_os_str()));
        let bytes = known.cloned().map_or_else(|| std::fs::read(path), Ok)?;
        read.insert(path.into(), bytes.clone());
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
