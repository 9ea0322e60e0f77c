//! Delivers a shutdown request from a signal or a caller to all threads. The handle is created once and cloned for each
//! core. Each receiver implements its own shutdown.
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Set when graceful shutdown has finished and only the runtime's own threads remain.
static DONE: AtomicBool = AtomicBool::new(false);

pub fn note_done() {
    DONE.store(true, Ordering::SeqCst);
}

/// Whether a panic on the current thread can be ignored: shutdown has finished, and this is one of the runtime's
/// unnamed threads for blocking calls. Such a thread panics if its call outlives the executor that submitted it.
pub fn can_ignore_panic() -> bool {
    DONE.load(Ordering::SeqCst) && std::thread::current().name().is_none()
}

/// Requests or awaits the shutdown of the process. All clones share the same state.
#[derive(Clone, Debug)]
pub struct StopHandle {
    requested: Arc<AtomicBool>,
    again: Arc<AtomicBool>,
    signals: Arc<Signals>,
    /// Whether the receiver has work that the requester should wait for.
    pub is_busy: Arc<AtomicBool>,
    /// Holds the only sender of `wake_rx`. Dropping it wakes all waiters; a token that they pass on can be missed.
    wake_tx: flume::Receiver<flume::Sender<()>>,
    wake_rx: flume::Receiver<()>,
}

/// The state that a handle shares with its signal thread, if it has one.
#[derive(Debug, Default)]
struct Signals {
    /// A signal has asked for the shutdown, which overrides a restart.
    has_arrived: AtomicBool,
    must_end: AtomicBool,
    /// Disconnects when the thread has ended.
    thread: OnceLock<flume::Receiver<()>>,
}

impl Default for StopHandle {
    fn default() -> Self {
        Self::new()
    }
}

impl StopHandle {
    pub fn new() -> Self {
        let (sender, wake_rx) = flume::unbounded();
        let (holder, wake_tx) = flume::bounded(1);
        holder.try_send(sender).expect("the channel is empty");
        let (requested, again, signals, is_busy) = Default::default();
        StopHandle { requested, again, signals, is_busy, wake_tx, wake_rx }
    }

    /// Requests a graceful shutdown. Returns true if this is the first request.
    pub fn request(&self) -> bool {
        let first = !self.requested.swap(true, Ordering::SeqCst);
        if first {
            drop(self.wake_tx.try_recv());
        }
        first
    }

    /// Requests a graceful shutdown followed by a restart. Does nothing if a shutdown was already requested.
    pub fn request_restart(&self) {
        if !self.requested.swap(true, Ordering::SeqCst) {
            self.again.store(true, Ordering::SeqCst);
            drop(self.wake_tx.try_recv());
        }
    }

    /// Whether the server should restart after the shutdown.
    pub fn should_restart(&self) -> bool {
        self.again.load(Ordering::SeqCst) && !self.signals.has_arrived.load(Ordering::SeqCst)
    }

    /// The final answer of [`Self::should_restart`]. It ends the signal thread first, so that a later signal stays
    /// pending until the restarted program takes it.
    #[expect(clippy::disallowed_methods, reason = "runs after the shards stop")]
    pub fn commits_to_restart(&self) -> bool {
        if let Some(thread) = self.signals.thread.get()
            && self.should_restart()
        {
            self.signals.must_end.store(true, Ordering::SeqCst);
            if kill(Pid::this(), Signal::SIGHUP).is_ok() {
                let _ = thread.recv();
            }
        }
        self.should_restart()
    }

    pub fn requested(&self) -> bool {
        self.requested.load(Ordering::SeqCst)
    }

    /// Resolves once a shutdown has been requested. Works on any executor, with any number of waiters.
    pub async fn wait(&self) {
        if !self.requested() {
            let _ = self.wake_rx.recv_async().await;
        }
    }
}

/// Handles SIGTERM and SIGINT. The first signal requests a graceful shutdown through `stop`; a later one exits
/// immediately with status 128 + signal. Call this on the main thread before spawning any other, so that every thread
/// inherits the blocked mask and only the signal thread receives the signals.
///
/// SIGHUP is ignored: it would end the process, and systemd would count that as a clean exit and not restart it.
pub fn on_signals(stop: StopHandle) -> io::Result<()> {
    let set = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    set.thread_block()?;
    let (running, thread) = flume::bounded(0);
    stop.signals.thread.get_or_init(|| thread);
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        wait_for_signals(&set, &stop);
        drop(running);
    })?;
    Ok(())
}

/// Signals within this interval count as one, because `timeout` and some supervisors signal the process and then its
/// process group.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(300);

fn wait_for_signals(set: &SigSet, stop: &StopHandle) {
    let mut first = Instant::now();
    loop {
        let Ok(signal) = set.wait().map(|signal| signal as i32) else { continue };
        if signal == libc::SIGHUP && stop.signals.must_end.load(Ordering::SeqCst) {
            return;
        } else if signal == libc::SIGHUP {
            tracing::info!("ignoring SIGHUP; send SIGTERM to shut down");
        } else if !stop.signals.has_arrived.swap(true, Ordering::SeqCst) {
            // Log before requesting the shutdown, because an idle server may exit immediately.
            first = Instant::now();
            tracing::info!(signal, "shutting down gracefully; a second signal exits immediately");
            stop.request();
        } else if first.elapsed() > SIGNAL_DEBOUNCE {
            tracing::warn!(signal, "received a second signal; exiting immediately");
            // SAFETY: ends the process without running destructors, which is what the second signal asks for.
            unsafe { libc::_exit(128 + signal) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once, zip};

    #[test]
    fn all_waiters_wake_and_later_ones_do_not_wait() {
        let stop = StopHandle::new();
        assert!(!stop.requested());
        let waiter = stop.clone();
        assert_eq!(block_on(poll_once(waiter.wait())), None);
        let others: Vec<_> = (0..3)
            .map(|_| {
                let stop = stop.clone();
                std::thread::spawn(move || block_on(stop.wait()))
            })
            .collect();
        assert!(stop.request());
        assert!(!waiter.request(), "only the first request is the first");
        block_on(zip(stop.wait(), waiter.wait()));
        for other in others {
            other.join().unwrap();
        }
        assert_eq!(block_on(poll_once(stop.clone().wait())), Some(()));
        assert!(!stop.should_restart());
    }

    #[test]
    fn panics_are_ignored_only_on_unnamed_threads_after_shutdown() {
        let nameless = || std::thread::spawn(can_ignore_panic).join().unwrap();
        let named =
            || std::thread::Builder::new().name("shard-0".into()).spawn(can_ignore_panic).unwrap().join().unwrap();
        assert!(!nameless() && !named());
        note_done();
        assert!(nameless() && !named());
    }

    #[test]
    fn a_restart_request_stops_but_does_not_override_an_earlier_shutdown() {
        let (over, plain) = (StopHandle::new(), StopHandle::new());
        over.request_restart();
        block_on(over.wait());
        assert!(over.requested() && over.should_restart() && !over.request());
        plain.request();
        plain.request_restart();
        assert!(plain.requested() && !plain.should_restart());
    }
}
