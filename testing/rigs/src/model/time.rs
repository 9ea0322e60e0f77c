//! The clock by which a run of the model rig is judged. No step of a wall clock moves it.
use std::sync::LazyLock;
use std::time::Instant;

/// Milliseconds since the first call.
pub(super) fn steady_ms() -> i64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_millis() as i64
}
