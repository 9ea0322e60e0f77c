//! Waits with a timeout, by polling a condition that depends on several tasks or threads.
use std::time::{Duration, Instant};
use uringmq_runtime::sleep;

const PERIOD: Duration = Duration::from_millis(2);

/// Polls until `holds` returns true. Returns false if `limit` elapses first.
pub async fn until(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !holds() {
        if begun.elapsed() >= limit {
            return false;
        }
        sleep(PERIOD).await;
    }
    true
}
