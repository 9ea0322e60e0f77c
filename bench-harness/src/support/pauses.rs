//! Detects pauses of the whole machine, such as those of a hypervisor's CPU quota, which leave no steal time. A thread
//! that only sleeps notices them by waking late. Its waits for a core are subtracted, so a busy machine has no pauses.
use procfs::FromRead;
use procfs::process::Schedstat;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};
use uringmq_bench_report::pauses::{PAUSE_MIN, Pauses};

const SLEEP: Duration = Duration::from_millis(2);

/// The thread that watches for pauses. It ends when this value is dropped.
pub(crate) struct PauseWatch {
    running: flume::Sender<()>,
    found: flume::Receiver<Pauses>,
}

impl PauseWatch {
    pub(crate) fn start() -> PauseWatch {
        Self::after(Duration::ZERO)
    }

    /// Ignores the pauses that end within `warmup` from now.
    pub(crate) fn after(warmup: Duration) -> PauseWatch {
        let from = Instant::now() + warmup;
        let (running, ended) = flume::bounded(1);
        let (result, found) = flume::bounded(1);
        std::thread::spawn(move || result.send(watch(from, &ended)));
        PauseWatch { running, found }
    }

    pub(crate) async fn end(self) -> Pauses {
        drop(self.running);
        self.found.recv_async().await.expect("the thread does not panic")
    }
}

fn watch(from: Instant, ended: &flume::Receiver<()>) -> Pauses {
    // The file stays open, because it is read 1,000 times a second beside the load that is measured.
    let schedstat = File::open("/proc/thread-self/schedstat").ok();
    let queued = || schedstat.as_ref().and_then(time_in_run_queue).unwrap_or_default();
    let read = || Reading { queued_before: queued(), at: Instant::now(), queued_after: queued() };
    let mut pauses = Pauses::default();
    let mut last = read();
    loop {
        let has_ended = ended.recv_timeout(SLEEP) == Err(flume::RecvTimeoutError::Disconnected);
        let now = read();
        if now.at > from {
            pauses = pauses.and(last.pause_until(&now));
        }
        if has_ended {
            return pauses;
        }
        last = now;
    }
}

/// How long the thread has waited for a core since it started.
fn time_in_run_queue(schedstat: &File) -> Option<Duration> {
    let mut text = [0; 64];
    let length = schedstat.read_at(&mut text, 0).ok()?;
    Some(Duration::from_nanos(Schedstat::from_read(&text[..length]).ok()?.run_delay))
}

/// The time in the run queue is read on both sides of the clock, because the thread can be preempted in between.
struct Reading {
    queued_before: Duration,
    at: Instant,
    queued_after: Duration,
}

impl Reading {
    fn pause_until(&self, later: &Reading) -> Pauses {
        let queued = later.queued_after.saturating_sub(self.queued_before);
        let unexplained = (later.at - self.at).saturating_sub(SLEEP + queued);
        if unexplained >= PAUSE_MIN { Pauses::one(unexplained) } else { Pauses::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_wake_up_is_a_pause_unless_the_thread_waited_for_a_core() {
        let ms = Duration::from_millis;
        let first = Reading { queued_before: ms(100), at: Instant::now(), queued_after: ms(100) };
        let pause = |late, queued: u64| {
            let at = first.at + SLEEP + ms(late);
            first.pause_until(&Reading { at, queued_after: ms(100 + queued), ..first })
        };
        assert_eq!(pause(4, 0).and(pause(50, 48)).mark(), "");
        assert_eq!(pause(50, 20).and(pause(5, 0)).mark(), " [machine pauses: 2, in all 35 ms, longest 30 ms]");
    }
}
