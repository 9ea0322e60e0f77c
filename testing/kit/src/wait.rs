//! Polls for a condition until a deadline.
use std::time::{Duration, Instant};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// Sleeps between two polls. Busy polling would take CPU time from the server that the test is waiting for.
pub fn pause() {
    std::thread::sleep(POLL_INTERVAL);
}

/// Sleeps for a tenth of the time since `begun`, within limits. A short wait then ends promptly, and a long one needs
/// few polls.
fn back_off(begun: Instant, least: Duration) {
    std::thread::sleep((begun.elapsed() / 10).clamp(least, POLL_INTERVAL_MAX));
}

/// Polls until `holds` returns true. Returns false if the deadline passes first.
#[must_use]
pub fn eventually(holds: impl FnMut() -> bool) -> bool {
    within(TIMEOUT, holds)
}

/// Like [`eventually`], with another timeout.
#[must_use]
pub fn within(timeout: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !holds() {
        if begun.elapsed() >= timeout {
            return false;
        }
        back_off(begun, POLL_INTERVAL);
    }
    true
}

/// The timeout for conditions that involve several servers, such as an election.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(90);
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls until `find` returns something. Panics with `what` if the deadline passes first.
pub fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(begun.elapsed() < CLUSTER_TIMEOUT, "{what}: not within {CLUSTER_TIMEOUT:?}");
        back_off(begun, CLUSTER_POLL_INTERVAL);
    }
}

/// Like [`until`], for a condition.
pub fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    until(what, || holds().then_some(()));
}

/// How long `stays` polls. Many background tasks have a longer period, such as a slave's reconnection after 1 s.
const WATCH: Duration = Duration::from_millis(700);
const WATCH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether `holds` is true at every poll for [`WATCH`], and once after it. A slow machine cannot make this false.
///
/// Use it only if what could break the condition reacts to an event, or has a period well below `WATCH` under the
/// test's settings. Otherwise shorten that period, or wait for the task's next run with [`stays_until`].
#[must_use]
pub fn stays(mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < WATCH {
        if !holds() {
            return false;
        }
        std::thread::sleep(WATCH_POLL_INTERVAL);
    }
    holds()
}

/// Whether `holds` is true at every poll until `has_run` is, and once after that. `has_run` shows that the task which
/// could break the condition has had its chance. Panics with `what` if the deadline passes first.
#[must_use]
pub fn stays_until(what: &str, mut has_run: impl FnMut() -> bool, mut holds: impl FnMut() -> bool) -> bool {
    until(what, || {
        let is_last_poll = has_run();
        if !holds() {
            return Some(false);
        }
        is_last_poll.then_some(true)
    })
}
