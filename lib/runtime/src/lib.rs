//! The single-threaded executor that shards, the NameServer and the tools run on. It has two back ends: glommio on
//! io_uring, and tokio's local runtime on epoll, with a thread pool for file I/O.
//!
//! Both give tasks glommio's behaviour. A spawned task runs at once up to its first wait, which keeps requests in
//! order, and a dropped task is cancelled. Every function here uses the back end of the calling thread.
//!
//! glommio does not promise to run a new task at once, nor tokio to poll I/O during a yield. So the versions of both
//! are pinned, and this crate's tests check those two properties.
//!
//! glommio schedules the tasks, but the hot I/O goes through an io_uring of the shard's own (`ring/`): the sockets'
//! polls and small sends, the timers, and the reads, writes and syncs of files.
//!
//! - glommio still opens and allocates files. Wrap such a call in `ring::on_glommio`, or it waits up to 20 ms for
//!   glommio's next turn.
//! - Blocking calls run in order on an unpinned thread, and own their descriptors. One that may take seconds gets its
//!   own thread (`blocking.rs`).
//! - A watchdog thread wakes each executor every 100 ms. It replaces glommio's preemption timer, which can leave an
//!   executor asleep with runnable tasks.
//! - `spawn_local` boxes its future and result, so that the code of tasks is compiled once. A task that starts for each
//!   request uses `spawn_unboxed`.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod blocking;
mod erased;
mod executor;
pub mod limits;
pub mod locked_memory;
pub mod net;
mod probe;
pub mod ring;
mod selection;
mod task;
mod timer;
mod watchdog;

pub use executor::{Executor, ExecutorThread};
/// A semaphore for the tasks of one thread. It uses no I/O, so it works on both back ends.
pub use glommio::sync::Semaphore;
pub use probe::Unavailable;
pub(crate) use probe::check_io_uring;
pub use selection::{Selection, configure_tools};
pub use task::{Background, JoinHandle, Task, spawn_local, spawn_unboxed};
pub use timer::{Timer, sleep, timeout, until_tick, yield_if_needed, yield_to_io};

use std::cell::Cell;

/// The kernel interface that an executor uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backend {
    #[default]
    IoUring,
    Epoll,
}

thread_local! {
    /// The back end of this thread. An epoll executor sets it when it starts.
    static CURRENT: Cell<Backend> = const { Cell::new(Backend::IoUring) };
}

impl Backend {
    /// The back end of the executor on this thread.
    #[inline]
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// The name used in the configuration, in metrics and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Backend::IoUring => "io_uring",
            Backend::Epoll => "epoll",
        }
    }
}

#[cfg(test)]
mod tests;
