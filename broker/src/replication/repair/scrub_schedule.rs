//! When the scrubs of the commit log and of the derived files run. A scrub reads all files of its kind, to find damage
//! before a consumer does.
use std::time::{Duration, Instant};
use uringmq_broker_shard::Shard;

/// The first scrub comes after at most this time, so that a broker which often restarts is scrubbed too.
const FIRST_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The longest sleep, which bounds how late a configuration change is noticed.
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(10);

/// Runs `pass` every `scrubIntervalSeconds` until shutdown begins. One that returns false stays due.
pub(super) async fn repeat(shard: &Shard, pass: impl AsyncFn() -> bool) {
    let mut since = Instant::now();
    let mut pause_max = FIRST_PAUSE_MAX;
    while !shard.stopping.is_closed() {
        let pause = Duration::from_secs(shard.config().scrub_interval_s.max(1)).min(pause_max);
        shard.sleep(pause.min(SLEEP_MAX)).await;
        if since.elapsed() >= pause && pass().await {
            since = Instant::now();
            pause_max = Duration::MAX;
        }
    }
}
