//! Makes a change of state wait for the replicas, as a send does. `replication/state_log` writes the records.
use crate::base::error::{BrokerError, stopping};
use crate::control::Control;
use crate::metadata::generations::Generations;
use crate::shard::Shard;
use crate::shard::appends::Receipt;
use crate::writer::replicated::{Unreplicated, await_replicated};
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_base::wake::{Event, Progress};
use uringmq_proto::codes::response as code;

/// If the log takes no records, a snapshot replaces more events than this.
const EVENTS_MAX: usize = 4096;

/// A change that cannot be read from a table afterwards.
pub(crate) enum StateEvent {
    Generations(Generations),
    /// These topics were deleted, with their messages before a log offset.
    TopicsDeleted(Vec<Arc<str>>, u64),
}

/// The requests to the task that writes the state log. On shard 0.
#[derive(Default)]
pub(crate) struct LogQueue {
    pub is_running: Cell<bool>,
    pub events: RefCell<Vec<StateEvent>>,
    pub wants_snapshot: Cell<bool>,
    /// A record is to be written even if nothing has changed. Its confirmation proves that this broker still leads.
    pub wants_record: Cell<bool>,
    pub users_changed: Cell<bool>,
    pub bell: Event,
    /// The last ticket that was issued, and the last that was served.
    pub wanted: Cell<u64>,
    pub served: Progress,
    /// The last round could not write its records.
    pub is_failing: Cell<bool>,
    /// The log offset that the replicas must reach to have the last record.
    pub logged_to: Cell<u64>,
}

impl LogQueue {
    /// Has all changes so far logged soon.
    pub fn wake(&self) -> u64 {
        self.wanted.set(self.wanted.get() + 1);
        self.bell.set();
        self.wanted.get()
    }

    /// Waits until all changes so far are in the log, or have failed to get there.
    pub async fn flush(&self) {
        if self.is_running.get() {
            self.served.reached(self.wake()).await;
        }
    }

    pub(super) fn push(&self, event: StateEvent) {
        let mut events = self.events.borrow_mut();
        if events.len() >= EVENTS_MAX {
            self.wants_snapshot.set(true);
        } else if self.is_running.get() {
            events.push(event);
        }
        self.wake();
    }
}

fn not_replicated(why: impl Display) -> BrokerError {
    let remark = format!("applied on this broker, but not replicated, so a failover may undo it: {why}");
    BrokerError::refused(code::FLUSH_SLAVE_TIMEOUT, remark)
}

/// The error for a deletion that took effect, but could not be saved.
pub(crate) fn unsaved(shard: &Shard, error: BrokerError) -> BrokerError {
    if shard.logs_state() { not_replicated(error) } else { error }
}

/// Whether [`confirm`] may wait or fail.
pub(crate) fn is_needed(shard: &Shard) -> bool {
    shard.logs_state() || !shard.holds_lease()
}

/// Waits until all changes so far, on every shard, are as safe as a message that got SEND_OK. On any shard.
pub(crate) async fn confirm(shard: &Rc<Shard>) -> Result<(), BrokerError> {
    if shard.logs_state() {
        shard.run_on(0, flush_and_wait).await.ok_or_else(stopping)?.map_err(not_replicated)?;
    }
    if shard.holds_lease() { Ok(()) } else { Err(not_replicated(Unreplicated::NoLease)) }
}

async fn flush_and_wait(shard: Rc<Shard>) -> Result<(), Unreplicated> {
    let queue = &shard.get::<Control>().log_queue;
    queue.flush().await;
    if queue.is_failing.get() || !queue.is_running.get() {
        return Err(Unreplicated::NotWritten);
    }
    await_replicated(&shard, queue.logged_to.get()).await
}

/// As [`confirm`], for a change that is a record of its own, stored with `wait_durable`.
pub(crate) fn check_receipt(shard: &Shard, receipt: Receipt) -> Result<(), BrokerError> {
    if receipt.replicated || !shard.logs_state() { Ok(()) } else { Err(not_replicated(Unreplicated::Timeout)) }
}
