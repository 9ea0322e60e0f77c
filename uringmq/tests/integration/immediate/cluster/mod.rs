//! Probes of keys that concern more than one server: registration, replication, the NameServer and the controller.
mod controller;
mod namesrv;
mod reads;
mod registration;
mod replication;

use uringmq_kit::{pause, stays};

pub(crate) const KEYS: &[&[&str]] = &[reads::KEYS, registration::KEYS, replication::KEYS];
pub(crate) const NAMESRV_KEYS: &[&str] = namesrv::KEYS;
pub(crate) const CONTROLLER_KEYS: &[&str] = controller::KEYS;

/// Like `eventually`, but gives up after a few seconds. `holds` must send a request to the server: the limit is in
/// round trips, so it grows when the server is slow.
#[must_use]
pub(crate) fn soon(mut holds: impl FnMut() -> bool) -> bool {
    (0..1000).any(|_| {
        pause();
        holds()
    })
}

/// Whether a periodic task has stopped running. `is_ignored` creates new work for the task and reports whether it
/// [`stays`] undone. It gets several tries, numbered from 1, because a run that was already scheduled still happens.
#[must_use]
pub(crate) fn goes_idle(is_ignored: impl FnMut(i64) -> bool) -> bool {
    (1..=4).any(is_ignored)
}
