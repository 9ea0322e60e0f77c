//! Settings, errors, memory budgets and message conversion. Nothing here does I/O.
pub(crate) mod budget;
pub(crate) mod check;
pub(crate) mod fault;
pub(crate) mod incoming;
pub(crate) mod namespace;
pub(crate) mod outgoing;
pub(crate) mod peer;
pub(crate) mod settings;

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks a mutex, ignoring poisoning. Blocking is acceptable because no such lock is held across an await or taken by a
/// broker shard.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes a read lock, ignoring poisoning. Tables that every call reads use an `RwLock`, so that threads do not wait for
/// each other.
pub(crate) fn read<T>(table: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    table.read().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn write<T>(table: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    table.write().unwrap_or_else(PoisonError::into_inner)
}
