//! Polls for a condition until a deadline.
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Between two polls. Polling without it takes the processor from the server that is being waited for.
pub fn pause() {
    std::thread::sleep(POLL_INTERVAL);
}

/// Polls until `holds` returns true. Returns false if the deadline passes first.
#[must_use]
pub fn eventually(mut holds: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        if Instant::now() >= deadline {
            return false;
        }
        pause();
    }
    true
}
