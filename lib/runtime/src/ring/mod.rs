//! A shard's own io_uring, for its sockets, its timers, and the reads, writes and syncs of its files.
//!
//! glommio enters the kernel about nine times for each sleep, to renew its timers and link its three rings. So a busy
//! shard sleeps in this ring instead, with one call that also submits. glommio still schedules the tasks, and opens and
//! allocates files. An executor without such a ring uses glommio for everything.
//!
//! The public items are for the store. They are not a stable interface.
pub(crate) mod deadline;
pub(crate) mod driver;
mod request;
pub(crate) mod socket;
pub(crate) mod state;
pub(crate) mod tracked;

pub use driver::on_glommio;
pub use request::perform;

/// Whether this thread's executor has a ring of its own.
pub fn is_present() -> bool {
    state::Ring::current().is_some()
}
