//! Settings, errors, memory and the forms of messages; no I/O.
pub mod budget;
pub mod check;
pub mod fault;
pub mod incoming;
pub mod outgoing;
pub mod peer;
pub mod settings;

use futures_util::FutureExt;
use std::sync::{Mutex, MutexGuard};
use tokio::task::JoinHandle;

/// No lock of this crate is held across an await, or by a shard.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// As [`tokio::spawn`], which is compiled again for each type of future. This erases the type, for one more allocation.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(task.boxed())
}
