//! Settings, errors, memory budgets and message conversion. Nothing here does I/O.
pub mod budget;
pub mod check;
pub mod fault;
pub mod incoming;
pub mod outgoing;
pub mod peer;
pub mod settings;

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks a mutex, ignoring poisoning. Blocking is acceptable because no such lock is held across an await or taken by a
/// broker shard.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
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
