//! POP consumption: the broker leases individual messages for a limited time instead of assigning queues to consumers. Popped messages are
//! recorded by a checkpoint in the revive topic before they are returned. A message that is not acknowledged in time is stored again in the
//! group's retry topic for that topic. Checked against Apache's broker 5.5.0; see known faults O01, O02, O05, O07.
//!
//! - [`ask`]: on the connection's shard, chooses the queues and their order, and builds the response.
//! - [`take`]: on a queue's owner, runs one pop per group at a time, stores the checkpoint and advances the group's offset.
//! - [`in_flight`]: on a queue's owner, counts each group's unacknowledged messages.
//! - [`order`]: on a queue's owner, tracks ordered pops; [`order_file`] persists them.
//! - [`park`]: on the connection's shard, holds pops that wait for messages.
//! - [`log`]: the records of the revive topic, which are timer messages and are delivered when due.
//! - [`revive`]: consumes the revive topic, each queue on its owner.
//! - [`recover`]: restores the groups' offsets after a crash.
//!
//! Differences from Apache's broker:
//!
//! - An acknowledgement that names a retried message by its original topic applies to the retry topic as well.
//! - An invalid revive queue, invisible time or message count is rejected.
//! - A revived message is acknowledged in the revive topic, so a restart does not revive it twice.
pub mod ask;
pub mod in_flight;
pub mod log;
pub mod order;
mod order_file;
pub mod park;
pub mod recover;
pub mod revive;
pub mod take;

use crate::base::quiet::Quiet;
use crate::control::table_file::TableFile;
use crate::shard::Shard;
use crate::shard::components::{Component, Slot};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use in_flight::InFlight;
use order::Orders;
use park::Parked;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_proto::types::QueueKey;

pub use order_file::{load as load_orders, save as save_orders, save_periodically as save_orders_periodically};

/// The group whose offsets say how far the revive topic is read.
pub const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// One shard's part.
#[derive(Default)]
pub struct Pop {
    /// Queues of this shard that are being popped, by group; whether somebody waits for the end of it.
    busy: RefCell<HashMap<(QueueKey, Arc<str>), bool>>,
    parked: Parked,
    /// Ordered pops of this shard's queues.
    pub orders: Orders,
    /// What groups have in hand of this shard's queues.
    pub in_flight: InFlight,
    order_file: TableFile,
    /// Spreads check points over the revive queues, and pops over queues.
    turn: Cell<u32>,
    failures: Quiet,
    popped: Cell<u64>,
    acked: Cell<u64>,
    revived: Cell<u64>,
}

impl Component for Pop {
    const SLOT: Slot = Slot::Pop;
}

fn count(cell: &Cell<u64>, more: usize) {
    cell.set(cell.get() + more as u64);
}

impl Pop {
    fn next_turn(&self) -> u32 {
        let turn = self.turn.get();
        self.turn.set(turn.wrapping_add(1));
        turn
    }

    pub fn note_acked(&self, messages: usize) {
        count(&self.acked, messages);
    }

    /// Whether the queue is being popped for the group; then those who wait for the queue are rung at the end of it.
    fn wait_if_busy(&self, key: QueueKey, group: &Arc<str>) -> bool {
        self.busy.borrow_mut().get_mut(&(key, group.clone())).is_some_and(|awaited| {
            *awaited = true;
            true
        })
    }
}

/// Held by the one who pops a queue for a group.
pub struct Busy {
    shard: Rc<Shard>,
    held: (QueueKey, Arc<str>),
}

impl Busy {
    /// On the queue's owner; `None` while another has it.
    fn take(shard: &Rc<Shard>, key: QueueKey, group: &Arc<str>) -> Option<Self> {
        let held = (key, group.clone());
        match shard.get::<Pop>().busy.borrow_mut().entry(held.clone()) {
            Entry::Occupied(_) => None,
            Entry::Vacant(free) => {
                free.insert(false);
                Some(Busy { shard: shard.clone(), held })
            }
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let awaited = self.shard.get::<Pop>().busy.borrow_mut().remove(&self.held);
        if awaited == Some(true) {
            park::ring_pollers(&self.shard, self.held.0);
        }
    }
}

/// Logged once at a stop.
pub fn log_totals(shard: &Shard) {
    let pop = shard.get::<Pop>();
    if pop.popped.get() + pop.acked.get() + pop.revived.get() > 0 {
        info!(
            shard = shard.id,
            popped = pop.popped.get(),
            acked = pop.acked.get(),
            revived = pop.revived.get(),
            "pop totals since startup"
        );
    }
}
