//! Short waits for conditions that several tasks or threads contribute to.
use futures_lite::future;
use glommio::timer::sleep;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_millis(2);

/// Returns false if `limit` passes first.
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

/// Drops `work` and returns `None` if `limit` passes first.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let timeout = async {
        sleep(limit).await;
        None
    };
    future::or(async { Some(work.await) }, timeout).await
}
