//! Settings, errors, memory and the forms of messages; no I/O.
pub mod budget;
pub mod check;
pub mod fault;
pub mod incoming;
pub mod outgoing;
pub mod peer;
pub mod settings;

use std::sync::{Mutex, MutexGuard};

/// No lock of this crate is held across an await, or by a shard.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
