//! A thread that takes the place of glommio's preemption timer.
//!
//! glommio goes to sleep with runnable tasks if that timer fires before it has run the first of them, as when the host
//! stalls the thread. With no other event it never wakes. So the timer is set to a day, and this thread wakes a
//! latency-sensitive task of each executor instead. That makes a busy executor poll for I/O, and wakes one that sleeps.
#![expect(clippy::disallowed_types, reason = "an executor takes the lock only when it starts and when it ends")]
use crate::until_tick;
use glommio::channels::local_channel;
use glommio::{Latency, Shares};
use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

/// The setting for glommio's own timer.
pub(crate) const PREEMPTION_TIMER: Duration = Duration::from_secs(24 * 3600);
/// The default of that timer.
const INTERVAL: Duration = Duration::from_millis(100);

struct Watched {
    has_thread: bool,
    executors: Vec<(ThreadId, Waker)>,
}

static WATCHED: Mutex<Watched> = Mutex::new(Watched { has_thread: false, executors: Vec::new() });

fn watched() -> MutexGuard<'static, Watched> {
    // No change to the list can be left half done.
    WATCHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts the process's watchdog thread, unless it runs already.
pub(crate) fn start() -> io::Result<()> {
    let mut watched = watched();
    if !watched.has_thread {
        thread::Builder::new().name("watchdog".to_owned()).spawn(wake_periodically)?;
        watched.has_thread = true;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "runs on a thread of its own")]
fn wake_periodically() {
    loop {
        thread::sleep(until_tick(INTERVAL));
        watched().executors.iter().for_each(|(_, waker)| waker.wake_by_ref());
    }
}

/// Keeps the calling executor watched until it is dropped.
pub(crate) struct Registration {
    _task: glommio::Task<()>,
}

impl Registration {
    /// Spawns the task that the watchdog wakes, which does nothing else.
    pub(crate) async fn new() -> Self {
        let queue =
            glommio::executor().create_task_queue(Shares::default(), Latency::Matters(PREEMPTION_TIMER), "watchdog");
        let (sender, receiver) = local_channel::new_bounded(1);
        let idle = async move {
            let _ = sender.try_send(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
            std::future::pending().await
        };
        let task = glommio::spawn_local_into(idle, queue).expect("the queue was just created");
        let waker = receiver.recv().await.expect("the task sends before anything else");
        watched().executors.push((thread::current().id(), waker));
        Registration { _task: task }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let this = thread::current().id();
        watched().executors.retain(|(thread, _)| *thread != this);
    }
}
