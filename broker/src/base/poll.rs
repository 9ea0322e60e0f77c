//! Waits with a timeout: for a future, or by polling a condition that depends on several tasks or threads.
use futures_lite::future;
use glommio::timer::sleep;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(2);

/// Polls until `holds` returns true. Returns false if `limit` elapses first.
pub(crate) async fn until(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !holds() {
        if begun.elapsed() >= limit {
            return false;
        }
        sleep(PERIOD).await;
    }
    true
}

/// Awaits `work` with a timeout. Drops it and returns `None` if `limit` elapses first.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let timeout = async {
        sleep(limit).await;
        None
    };
    future::or(async { Some(work.await) }, timeout).await
}
