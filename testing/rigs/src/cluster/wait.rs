//! Polling helpers for the main thread of the cluster rig, which injects the faults. Each wait has a timeout, and fails
//! on SIGINT or SIGTERM.
use super::history::{ClusterState, History};
use super::layout::BROKERS;
use std::thread;
use std::time::{Duration, Instant};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;
use uringmq_bench::support::process::check_interrupt;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest wait for all brokers to be in sync and serving, apart from the time for copying the log.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// An empty replica copies the whole log before it joins, while the load continues on the same cores.
const COPY_BYTES_PER_S_MIN: u64 = 4 << 20;

/// Returns whether `holds` became true in time.
pub(super) fn until(most: Duration, mut holds: impl FnMut() -> bool) -> Result<bool, BenchError> {
    let deadline = Instant::now() + most;
    while !holds() {
        check_interrupt()?;
        if Instant::now() > deadline {
            return Ok(false);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(true)
}

/// Waits until `holds` is true. Fails with a violation that names `what` after [`RECOVERY_TIMEOUT`].
pub(super) fn require(what: &str, holds: impl FnMut() -> bool) -> Result<(), BenchError> {
    require_within(RECOVERY_TIMEOUT, what, holds)
}

/// The longest wait for a replica to join the SyncStateSet.
pub(super) fn join_timeout(history: &History, is_empty: bool) -> Duration {
    let bytes = if is_empty { history.live().acknowledged_phy } else { 0 };
    RECOVERY_TIMEOUT + Duration::from_secs(bytes / COPY_BYTES_PER_S_MIN)
}

pub(super) fn require_within(most: Duration, what: &str, holds: impl FnMut() -> bool) -> Result<(), BenchError> {
    let late = || BenchError::Wrong(format!("timed out after {most:?} waiting for {what}"));
    until(most, holds)?.then_some(()).ok_or_else(late)
}

pub(super) fn sleep(time: Duration) -> Result<(), BenchError> {
    until(time, || false).map(drop)
}

/// Waits until a new send is acknowledged.
pub(super) fn served(history: &History) -> Result<(), BenchError> {
    let begun = now_ms();
    require("the group to serve", || history.live().served_by(begun).is_some())
}

/// Waits until all brokers are in the SyncStateSet and a new send is acknowledged.
pub(super) fn recovered(history: &History) -> Result<(), BenchError> {
    recovered_within(RECOVERY_TIMEOUT, history)
}

pub(super) fn recovered_within(most: Duration, history: &History) -> Result<(), BenchError> {
    let begun = now_ms();
    let is_healthy = |live: ClusterState| {
        live.in_sync == BROKERS && live.master.is_some() && live.acknowledged.is_some_and(|(at, _)| at >= begun)
    };
    require_within(most, "the group to recover", || is_healthy(history.live()))?;
    // Check again after a pause: the send may have succeeded only because the SyncStateSet just shrank, which the
    // clients see with a delay.
    sleep(Duration::from_millis(300))?;
    require("the group to recover", || is_healthy(history.live()))
}
