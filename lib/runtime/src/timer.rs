//! Timers, and yields to other tasks and to I/O.
use crate::Backend;
use crate::ring::deadline::Deadline;
use crate::ring::driver::{poll_glommio, until_woken};
use crate::ring::state::Ring;
use futures_lite::future::or;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A future that completes a fixed time after its creation. On epoll, the time is rounded up to whole milliseconds.
pub struct Timer(Kind);

enum Kind {
    Ring(Deadline),
    IoUring(glommio::timer::Timer),
    Epoll(Pin<Box<tokio::time::Sleep>>),
    /// A timer with a zero duration on epoll. It is ready at once, whereas tokio's timer would wait until its next
    /// tick.
    Elapsed,
}

impl Timer {
    #[inline]
    pub fn new(duration: Duration) -> Self {
        if let Some(ring) = Ring::current() {
            return Timer(Kind::Ring(Deadline::after(ring, duration)));
        }
        Timer(match Backend::current() {
            Backend::IoUring => Kind::IoUring(glommio::timer::Timer::new(duration)),
            Backend::Epoll if duration.is_zero() => Kind::Elapsed,
            Backend::Epoll => Kind::Epoll(Box::pin(tokio::time::sleep(duration))),
        })
    }
}

impl Future for Timer {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Kind::Ring(deadline) => deadline.poll(cx),
            Kind::IoUring(timer) => Pin::new(timer).poll(cx).map(drop),
            Kind::Epoll(timer) => timer.as_mut().poll(cx),
            Kind::Elapsed => Poll::Ready(()),
        }
    }
}

/// Waits for `duration`, counted from the first poll.
pub async fn sleep(duration: Duration) {
    Timer::new(duration).await;
}

/// The pause of a loop that looks for work every `period`: the time until the process's clock reaches a multiple of it.
/// Such loops then share their wake-ups, which are most of an idle server's CPU time. The pause is at most `period`, but
/// can be much shorter, so it does not suit a loop that measures time in rounds.
pub fn until_tick(period: Duration) -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    until_multiple(ORIGIN.elapsed(), period)
}

fn until_multiple(time: Duration, period: Duration) -> Duration {
    period - Duration::from_nanos(time.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0) as u64)
}

/// Awaits `work` with a timeout. Drops it and returns `None` if `limit` elapses first.
pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let elapsed = async {
        sleep(limit).await;
        None
    };
    or(async { Some(work.await) }, elapsed).await
}

/// One in this many calls of [`yield_if_needed`] on a thread yields.
pub(crate) const STEPS_PER_YIELD: u32 = 32;

/// Calls [`yield_to_io`] every few steps. It is cheap enough for every iteration of a loop.
pub async fn yield_if_needed() {
    thread_local! {
        static STEPS: Cell<u32> = const { Cell::new(0) };
    }
    STEPS.set((STEPS.get() + 1) % STEPS_PER_YIELD);
    if STEPS.get() == 0 {
        yield_to_io().await;
    }
}

/// Yields until the executor has submitted pending I/O and woken the tasks whose I/O is complete. Call it in loops that
/// might otherwise never suspend. It returns early if another future of the same task is woken first, and on epoll if
/// it is the first wait of a new task.
pub async fn yield_to_io() {
    if Backend::current() == Backend::Epoll {
        return tokio::task::yield_now().await;
    }
    let Some(ring) = Ring::current() else { return poll_glommio().await };
    ring.wake_after_io(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
    until_woken().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_wake_at_multiples_of_their_periods() {
        for (time_ms, period_ms, pause_ms) in [(1930, 100, 70), (1930, 500, 70), (2000, 100, 100), (1930, 0, 0)] {
            let [time, period, pause] = [time_ms, period_ms, pause_ms].map(Duration::from_millis);
            assert_eq!(until_multiple(time, period), pause, "{time:?}, {period:?}");
        }
    }
}
