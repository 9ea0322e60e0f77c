//! The pending work of the *logger*, the task that writes the state log (`replication/state/state_log/logger.rs`).
//!
//! Code that needs its change in the log takes a *ticket*, and waits until the logger has served it. A round of the
//! logger serves the tickets from before it began, even if its write fails.
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use uringmq_base::wake::{Event, Progress};
use uringmq_broker_rules::metadata::generations::Generations;

/// The maximum number of events queued for the state log. Further events are dropped, and a snapshot of all replicated
/// state is requested instead.
const EVENTS_MAX: usize = 4096;

/// A change that must be queued for the state log, because it cannot be derived from the current tables.
pub(crate) enum StateEvent {
    Generations(Generations),
    /// The deleted topics, and the commit log offset before which their messages count as deleted.
    TopicsDeleted(Vec<Arc<str>>, u64),
}

/// What the logger's next round must write, besides the changed rows.
#[derive(Default)]
pub(crate) struct Requested {
    pub events: Vec<StateEvent>,
    pub snapshot: bool,
    /// A record even if nothing has changed. Its replication proves that this broker is still the master.
    pub record: bool,
    /// The notice that users or policies have changed.
    pub users_notice: bool,
}

#[derive(Default)]
pub(crate) struct LogQueue {
    is_running: Cell<bool>,
    requested: RefCell<Requested>,
    wakeup: Event,
    /// The latest ticket that was taken, and the latest that was served.
    taken: Cell<u64>,
    served: Progress,
    /// Whether the last round failed to write.
    is_failing: Cell<bool>,
    logged_to: Cell<u64>,
}

impl LogQueue {
    /// Wakes the logger to write all changes so far. Returns a ticket.
    pub(crate) fn wake(&self) -> u64 {
        self.taken.set(self.taken.get() + 1);
        self.wakeup.set();
        self.taken.get()
    }

    /// Waits until all state changes so far have been appended to the state log, or the append has failed.
    pub(crate) async fn flush(&self) {
        if self.is_running.get() {
            self.served.reached(self.wake()).await;
        }
    }

    pub(super) fn push(&self, event: StateEvent) {
        let mut requested = self.requested.borrow_mut();
        if requested.events.len() >= EVENTS_MAX {
            requested.snapshot = true;
        } else if self.is_running.get() {
            requested.events.push(event);
        }
        self.wake();
    }

    pub(crate) fn request_snapshot(&self) {
        self.requested.borrow_mut().snapshot = true;
    }

    pub(crate) fn request_record(&self) {
        self.requested.borrow_mut().record = true;
    }

    pub(crate) fn request_users_notice(&self) {
        self.requested.borrow_mut().users_notice = true;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_running.get()
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.get()
    }

    pub(crate) fn is_writable(&self) -> bool {
        self.is_running() && !self.is_failing()
    }

    /// The commit log offset that the replicas must reach to have the last record of the state log.
    pub(crate) fn logged_to(&self) -> u64 {
        self.logged_to.get()
    }
}

/// The logger's side.
impl LogQueue {
    pub(crate) fn open(&self) {
        self.is_running.set(true);
    }

    /// Ends the logger, and every wait for it.
    pub(crate) fn close(&self) {
        self.is_running.set(false);
        self.served.raise(u64::MAX);
    }

    pub(crate) async fn woken(&self) {
        self.wakeup.wait().await;
    }

    pub(crate) fn last_ticket(&self) -> u64 {
        self.taken.get()
    }

    pub(crate) fn is_served(&self, ticket: u64) -> bool {
        ticket <= self.served.at()
    }

    pub(crate) fn take_requested(&self) -> Requested {
        self.requested.take()
    }

    pub(crate) fn record_logged_to(&self, phy: u64) {
        self.logged_to.set(phy);
    }

    pub(crate) fn end_round(&self, ticket: u64, has_failed: bool) {
        self.is_failing.set(has_failed);
        self.served.raise(ticket);
    }
}
