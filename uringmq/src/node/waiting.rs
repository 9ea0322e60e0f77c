//! Repeats a step of the start until it succeeds, and logs what it waits for.
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_shard::base::stop_signal::StopHandle;

pub(super) const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_millis(250);
/// The longest pause after a slow attempt. On a busy host, polling would take the time that the servers need to start.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
const FIRST_WARNING: Duration = Duration::from_secs(3);
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Why a step has not succeeded.
pub(super) enum Setback {
    /// The step may succeed later.
    Wait(String),
    /// The node must exit.
    Fail(String),
    /// The node was removed from its group. The text says so.
    Removed(String),
    /// Shutdown was requested.
    Stop,
}

pub(super) type Step<T> = Result<T, Setback>;

pub(super) fn fail(why: impl ToString) -> Setback {
    Setback::Fail(why.to_string())
}

/// Repeats `attempt` for as long as it returns [`Setback::Wait`].
pub(super) fn until<T>(stop: &StopHandle, mut attempt: impl FnMut() -> Step<T>) -> Step<T> {
    let begun = Instant::now();
    let mut next_warning = begun + FIRST_WARNING;
    while !stop.requested() {
        let attempted = Instant::now();
        let why = match attempt() {
            Err(Setback::Wait(why)) => why,
            outcome => return outcome,
        };
        if Instant::now() >= next_warning {
            warn!("not ready: {why}");
            next_warning = Instant::now() + WARN_EVERY;
        }
        let backoff = (attempted.elapsed() * 4).min(BACKOFF_MAX);
        let poll = (begun.elapsed() / 10).clamp(POLL_MIN, POLL_MAX);
        std::thread::sleep(poll.max(backoff));
    }
    Err(Setback::Stop)
}
