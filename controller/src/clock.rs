//! The controller's running time. It leaves out pauses of this process, so that no peer counts as silent for a time in
//! which the controller could not have heard it.
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior, interval_at};

/// The most that the time between two readings counts for.
const GAP_MAX: Duration = Duration::from_millis(400);
const READ_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Clock {
    started: Instant,
    /// The last reading, and when it was taken.
    last: Mutex<(Duration, Instant)>,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let started = Instant::now();
        Clock { started, last: Mutex::new((Duration::ZERO, started)) }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.read_at(Instant::now())
    }

    fn read_at(&self, now: Instant) -> i64 {
        let (running, read) = &mut *self.last.lock().expect("a panic ends the process");
        *running += now.saturating_duration_since(*read).min(GAP_MAX);
        *read = now.max(*read);
        running.as_millis() as i64
    }

    /// Ticks at multiples of `period` after the start. The loops that use this share their wake-ups, which are
    /// most of an idle controller's CPU time.
    pub(crate) fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at((self.started + period).into(), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Reads the clock often enough that an idle time does not pass for a pause.
    pub(crate) async fn keep_running(&self) {
        let mut ticks = self.ticks(READ_INTERVAL);
        loop {
            ticks.tick().await;
            self.now_ms();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_for_little() {
        let clock = Clock::start();
        let begun = clock.started;
        let readings = [100, 300, 60_300, 60_299, 60_400].map(|ms| clock.read_at(begun + Duration::from_millis(ms)));
        assert_eq!(readings, [100, 300, 700, 700, 800]);
    }
}
