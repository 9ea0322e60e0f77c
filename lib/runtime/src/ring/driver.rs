//! The *driver*: the glommio task that submits the requests of a shard's own ring, and puts the thread to sleep.
//!
//! The thread can sleep in two places. While it sleeps in the ring, glommio polls none of its own I/O. So the driver
//! leaves the sleep to glommio while an operation is marked by [`on_glommio`], and in any case once every
//! `GLOMMIO_INTERVAL`.
//!
//! glommio does not say whether other tasks are runnable. So this crate wraps each task that it spawns in [`Tracked`],
//! which sets `has_work` whenever the task is woken or polled. The three tasks of this file, the watchdog's, and those
//! that an embedding program spawns through glommio are *untracked*.
//!
//! The fields of [`Ring`] that this file uses:
//!
//! - `has_work`: a task may be runnable. Only [`run_tasks`] clears it, and the thread does not sleep while it is set.
//! - `yielded`: the tasks that wait in `yield_to_io`. They wait for no event, only for the next `wake_ready`.
//! - `timers`: the wakers of this crate's timers, by due time. The `Timer` in this file is glommio's, and is not there.
//! - `on_glommio`: the number of marked operations.
//! - `parked`: the driver's waker during a sleep in glommio. `mark_work` sets `has_work`, and wakes it.
//! - `remote`: a queue of wakers from other threads, and one eventfd for each place to sleep.
//!
//! Another thread first queues its waker, and then writes to an eventfd only if a sleep is *announced*. So the driver
//! must first announce, then look at that queue again, and only then sleep. A waker from before the announcement is
//! found in the queue, and a later one writes to the eventfd. In any other order, a wake-up can be lost.
use super::request::Request;
use super::state::{CURRENT, Ring};
use super::tracked::Tracked;
use futures_lite::future::{or, poll_once, yield_now};
use glommio::io::BufferedFile;
use glommio::timer::Timer;
use io_uring::IoUring;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tracing::warn;

/// The longest delay of glommio's unmarked work: closing dropped files, and the I/O of a program that embeds a broker.
const GLOMMIO_INTERVAL: Duration = Duration::from_millis(20);
/// The most rounds of the task queue between two polls for I/O, so that tasks which keep waking cannot starve it.
const ROUNDS_MAX: usize = 32;
/// The longest sleep in glommio.
const PARK_MAX: Duration = Duration::from_secs(1);

/// Runs the main task of a glommio executor with a ring, if the kernel provides one. An idle thread polls for `spin`
/// before it sleeps.
pub(crate) async fn run<F: Future>(uring: io::Result<IoUring>, spin: Duration, work: impl FnOnce() -> F) -> F::Output {
    let created =
        uring.and_then(Ring::new).and_then(|ring| Ok((ring.remote.glommio_event.try_clone()?, Rc::new(ring))));
    let (glommio_event, ring) = match created {
        Ok(created) => created,
        Err(error) => {
            warn!(%error, "cannot create a shard's own ring, which needs Linux 5.19; requests take more CPU time");
            if !spin.is_zero() {
                warn!("without its own ring, a shard follows spinBeforeParkUs only if it is pinned to a core");
            }
            return work().await;
        }
    };
    CURRENT.set(Some(ring.clone()));
    let tasks = [
        glommio::spawn_local(watch_ring_event(ring.clone())),
        glommio::spawn_local(watch_glommio_event(ring.clone(), glommio_event)),
        glommio::spawn_local(drive(ring, spin)),
    ];
    let result = Tracked::new(work()).await;
    CURRENT.take();
    drop(tasks);
    result
}

/// Awaits an operation of glommio's, and has glommio poll for it without delay.
pub async fn on_glommio<T>(operation: impl Future<Output = T>) -> T {
    struct Mark(Rc<Ring>);
    impl Drop for Mark {
        fn drop(&mut self) {
            self.0.on_glommio.update(|count| count - 1);
        }
    }
    let _mark = Ring::current().inspect(|ring| ring.on_glommio.update(|count| count + 1)).map(Mark);
    operation.await
}

/// Keeps a poll on the eventfd that ends a sleep in the ring. The poll reports every write, also while the counter is
/// above zero, so the eventfd is never read.
async fn watch_ring_event(ring: Rc<Ring>) {
    loop {
        let poll = Request::poll_multishot(ring.clone(), ring.remote.ring_event.as_raw_fd(), libc::POLLIN);
        while !poll.is_finished() {
            let _ = poll.result().await; // An error ends the poll, which is then started again.
        }
    }
}

/// Keeps a read, in glommio's rings, on the eventfd that ends a sleep in glommio. Wakes the driver after each.
async fn watch_glommio_event(ring: Rc<Ring>, event: OwnedFd) {
    // SAFETY: `into_raw_fd` gives up the only ownership of the descriptor, and the glommio file takes it over.
    let event = unsafe { BufferedFile::from_raw_fd(event.into_raw_fd()) };
    loop {
        let _ = event.read_at(0, size_of::<u64>()).await; // An error only wakes the driver without cause.
        ring.mark_work();
    }
}

/// The event loop: runs the tasks, submits their requests, sleeps if it may, and wakes the tasks that can go on.
async fn drive(ring: Rc<Ring>, spin: Duration) {
    let mut glommio_due = Instant::now();
    // For `spin` after the last work, the loop polls without sleeping.
    let mut spin_end = glommio_due;
    loop {
        let had_work = ring.has_work.get();
        run_tasks(&ring).await;
        let now = Instant::now();
        if had_work {
            spin_end = now + spin;
        }
        let may_sleep = !ring.has_work.get() && ring.yielded.borrow().is_empty() && now >= spin_end;
        let is_glommios_turn = ring.on_glommio.get() > 0 || now >= glommio_due;
        if may_sleep && !is_glommios_turn {
            sleep_in_ring(&ring, until_next_timer(&ring, now).min(glommio_due - now));
        } else {
            ring.submit();
        }
        if is_glommios_turn {
            let has_slept = may_sleep && sleep_in_glommio(&ring).await;
            if !has_slept {
                poll_glommio().await;
            }
            glommio_due = Instant::now() + GLOMMIO_INTERVAL;
            // glommio may have woken untracked tasks. They do not set `has_work`, so `run_tasks` might not yield.
            yield_now().await;
        }
        ring.wake_ready(Instant::now());
    }
}

/// Yields until no tracked task is runnable, at most `ROUNDS_MAX` times. glommio runs its queue first in, first out, so
/// one yield is a *round* in which every runnable task runs once. If `has_work` stays clear in a round, none is left.
async fn run_tasks(ring: &Ring) {
    for _ in 0..ROUNDS_MAX {
        if !ring.has_work.replace(false) {
            break;
        }
        yield_now().await;
    }
}

/// `Duration::MAX` if there is no timer.
fn until_next_timer(ring: &Ring, now: Instant) -> Duration {
    ring.timers.borrow().first_key_value().map_or(Duration::MAX, |((due, _), _)| due.saturating_duration_since(now))
}

/// Submits, and blocks until a request completes or another thread wakes a task, at most for `limit`.
fn sleep_in_ring(ring: &Ring, limit: Duration) {
    // Announce, look again, sleep: see the module's comment. A waiting completion ends this sleep by itself.
    ring.remote.announce_sleep(&ring.remote.ring_event);
    ring.wake_remotely_woken();
    if ring.has_work.get() || limit.is_zero() {
        ring.submit();
    } else {
        ring.submit_and_sleep(limit);
    }
    ring.remote.announce_awake();
}

/// Lets glommio sleep until there is work. Returns false at once if there is some already.
async fn sleep_in_glommio(ring: &Ring) -> bool {
    // glommio does not watch the ring. So for this sleep, the kernel writes to `glommio_event`, the ring's registered
    // eventfd, at each completion. Earlier completions and wakers have written nothing, so `wake_ready` comes last.
    ring.uring.borrow_mut().completion().enable_eventfd();
    ring.remote.announce_sleep(&ring.remote.glommio_event);
    let now = Instant::now();
    ring.wake_ready(now);
    let is_idle = !ring.has_work.get();
    if is_idle {
        let limit = until_next_timer(ring, now).min(PARK_MAX);
        let work = poll_fn(|cx| {
            if ring.has_work.get() {
                return Poll::Ready(now); // The value is unused; `or` needs the timer's type.
            }
            ring.parked.set(Some(cx.waker().clone()));
            Poll::Pending
        });
        // As in `poll_glommio`, but only a second guard: an executor with a ring always has the watchdog.
        let _backstop = registered_timer(limit + PARK_MAX).await;
        // Once the driver waits too, glommio has no runnable task, and sleeps.
        or(work, Timer::new(limit)).await;
        ring.parked.take();
    }
    ring.remote.announce_awake();
    ring.uring.borrow_mut().completion().disable_eventfd();
    is_idle
}

/// Yields until glommio has polled its rings. A plain yield does no I/O: while any task is runnable, glommio neither
/// submits nor takes completions until it is preempted, which can take 100 ms.
pub(crate) async fn poll_glommio() {
    // glommio wakes the tasks of due timers when it polls its rings, so a due timer gives the wake-up that is wanted.
    // Awaiting one would return at once, though. So a later timer is registered, and is then made due, but not polled.
    let mut wakes_at_next_poll = registered_timer(PARK_MAX).await;
    wakes_at_next_poll.reset(Duration::ZERO);
    // If the host stalls the thread just after that poll, glommio can go to sleep although this task is runnable
    // (`watchdog.rs`). A timer that is still pending limits that sleep.
    let _backstop = registered_timer(PARK_MAX).await;
    until_woken().await;
}

/// Returns a timer that will wake this task after `duration` unless it is dropped, without being awaited.
async fn registered_timer(duration: Duration) -> Timer {
    // The first poll registers the task's waker, unless the timer is already due. That happens if the thread has been
    // stalled for all of `duration`, and a new timer is then needed.
    let mut timer = Timer::new(duration);
    while poll_once(&mut timer).await.is_some() {
        timer = Timer::new(duration);
    }
    timer
}

/// Suspends the task once. The caller has arranged its wake-up.
pub(crate) async fn until_woken() {
    let mut is_first_poll = true;
    poll_fn(|_| if std::mem::take(&mut is_first_poll) { Poll::Pending } else { Poll::Ready(()) }).await;
}
