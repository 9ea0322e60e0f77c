//! POP consumption: the broker leases individual messages for a limited time instead of assigning queues to consumers.
//! Popped messages are recorded by a checkpoint in the revive topic before they are returned. A message that is not
//! acknowledged in time is stored again in the group's retry topic for that topic. Checked against Apache's broker
//! 5.5.0.
//!
//! - [`ask`]: on the connection's shard, chooses the queues and their order, and builds the response; see also
//!   [`rotation`], [`attempt_id`] and [`rests`].
//! - [`take`]: on a queue's owner, finds the messages. [`pending`] stores their checkpoint, and [`cursor`] advances the
//!   group's offset afterwards.
//! - [`lease`]: on a queue's owner, tracks the unacknowledged messages of unordered pops; [`lease_file`] persists them.
//! - [`in_flight`]: on a queue's owner, enforces `popInflightMessageThreshold`.
//! - [`settle`]: on a queue's owner, applies acknowledgements and changes of the invisible time; [`acks`] merges and
//!   stores the former.
//! - [`release`]: gives back messages whose response was never written.
//! - [`order`]: on a queue's owner, tracks ordered pops; [`order_file`] persists them.
//! - [`park`]: on the connection's shard, holds pops that wait for messages; [`wake`] signals them.
//! - [`pause`]: ends pops before their connection closes or the broker stops serving.
//! - [`log`]: encodes the records of the revive topic, and routes them directly or through the timer service.
//! - [`revive`]: consumes the revive topic, each queue on its owner; [`progress`] stores the offsets reached.
//! - [`recover`]: restores the groups' offsets after a crash.
//! - [`retry`]: names and creates retry topics; [`handover`] and [`relocate`] move retries to the topic that their
//!   group reads.
//! - [`carry`]: copies messages out of an expiring segment; [`source`] locates the copies.
//! - [`ended`]: drops the state of deleted topics and groups.
//!
//! A pop has two times. `pop_ms` is the wall-clock `popTime` that clients and Apache's broker read, and here it only
//! identifies the pop. `popped_ms` is the same moment in steady time, on which every deadline and cutoff is based.
//!
//! Differences from Apache's broker:
//!
//! - An acknowledgement that names a retried message by its original topic applies to the retry topic as well.
//! - An invalid revive queue, invisible time or message count is rejected.
//! - A revived message is acknowledged in the revive topic, so a restart does not revive it twice.
mod acks;
pub(crate) mod ask;
mod attempt_id;
pub(crate) mod carry;
mod cursor;
mod ended;
pub(crate) mod handover;
pub(crate) mod in_flight;
pub(crate) mod lease;
pub(crate) mod lease_file;
pub(crate) mod log;
pub(crate) mod order;
mod order_file;
pub(crate) mod park;
pub(crate) mod pause;
mod pending;
pub(crate) mod progress;
pub(crate) mod recover;
pub(crate) mod release;
mod relocate;
mod rests;
pub(crate) mod retry;
pub(crate) mod revive;
mod rotation;
pub(crate) mod settle;
pub(crate) mod source;
pub(crate) mod take;
pub(crate) mod wake;

use crate::control::Control;
use crate::control::table_file::TableFile;
use crate::delivery::append::Copies;
use crate::delivery::escape::Escape;
use crate::delivery::timer::Timers;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use in_flight::InFlight;
use order::Orders;
use park::Parked;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::types::QueueKey;

pub(crate) use ended::forget;
pub(crate) use order_file::{load as load_orders, save as save_orders, save_periodically as save_orders_periodically};

/// The consumer group whose offsets record how far the revive topic has been processed.
pub(crate) const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";

/// The POP state of one shard.
pub(crate) struct Pop {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Pop>,
    control: Remote<Control>,
    escape: &'static Escape,
    copies: &'static Copies,
    timers: &'static Timers,
    /// The `(queue, group)` pairs that a pop is reading. The value is true if a long poll must be woken when that read
    /// ends.
    busy: RefCell<HashMap<(QueueKey, Arc<str>), bool>>,
    cursors: cursor::Cursors,
    chain: pending::Chain,
    acks: acks::Records,
    parked: Parked,
    pause: pause::Pause,
    /// The ordered pop state of this shard's queues.
    pub(crate) orders: Orders,
    /// Each group's in-flight messages on this shard's queues, for `popInflightMessageThreshold`.
    pub(crate) in_flight: InFlight,
    order_file: TableFile,
    leases: lease::Leases,
    lease_file: lease_file::LeaseFile,
    readers: handover::Readers,
    rests: rests::RemainingCache,
    /// While retention waits to delete a segment, the commit log offset at which that segment ends; otherwise 0. The
    /// revive queue readers store earlier checkpoints again if these still have unacknowledged messages.
    carry_before: Cell<u64>,
    rotations: rotation::Rotations,
    /// A round-robin counter that spreads checkpoints over the revive queues.
    revive_turn: Cell<u32>,
    failures: SharedLogLimiter,
    popped: Cell<u64>,
    acked: Cell<u64>,
    revived: Cell<u64>,
}

impl Pop {
    pub(crate) fn new(
        shards: Sharded<Pop>,
        control: Remote<Control>,
        escape: &'static Escape,
        copies: &'static Copies,
        timers: &'static Timers,
    ) -> Self {
        Pop {
            shard: shards.shard().clone(),
            shards,
            control,
            escape,
            copies,
            timers,
            busy: Default::default(),
            cursors: Default::default(),
            chain: Default::default(),
            acks: Default::default(),
            parked: Default::default(),
            pause: Default::default(),
            orders: Default::default(),
            in_flight: Default::default(),
            order_file: Default::default(),
            leases: Default::default(),
            lease_file: Default::default(),
            readers: Default::default(),
            rests: Default::default(),
            carry_before: Default::default(),
            rotations: Default::default(),
            revive_turn: Default::default(),
            failures: Default::default(),
            popped: Default::default(),
            acked: Default::default(),
            revived: Default::default(),
        }
    }
}

fn count(cell: &Cell<u64>, more: usize) {
    cell.set(cell.get() + more as u64);
}

impl Pop {
    fn next_revive_queue(&self, queues: u32) -> i32 {
        let turn = self.revive_turn.get();
        self.revive_turn.set(turn.wrapping_add(1));
        (turn % queues.max(1)) as i32
    }

    /// Whether acknowledgements are in flight, or wait to join an append group.
    pub(crate) fn is_storing_acks(&self) -> bool {
        !self.acks.is_empty()
    }

    pub(crate) fn note_acked(&self, messages: usize) {
        count(&self.acked, messages);
    }

    /// Whether a pop of the group is reading the queue. If so, the queue's long polls will be woken when that read
    /// ends.
    fn wait_if_busy(&self, key: QueueKey, group: &Arc<str>) -> bool {
        let mut busy = self.busy.borrow_mut();
        let Some(awaited) = busy.get_mut(&(key, group.clone())) else { return false };
        *awaited = true;
        true
    }
}

/// A group's POP acknowledgement state on one queue, which its consumer offset alone does not show.
pub(crate) struct Unacked {
    /// Deliveries by unordered pops that are neither acknowledged nor revived.
    pub below: u64,
    /// The lowest queue offset among the deliveries counted in `below`.
    pub oldest: Option<u64>,
    /// Unacknowledged messages of an ordered pop, from the group's offset on.
    pub ordered: u64,
    /// Messages above the group's offset that were acknowledged out of order.
    pub acked_ahead: u64,
}

/// Returns the group's acknowledgement state on a queue. Call on the queue's owner.
pub(crate) fn unacked(pop: &Pop, key: QueueKey, group: &Arc<str>) -> Unacked {
    let ahead = |offsets: Vec<i64>| {
        if offsets.is_empty() || pop.shard.offsets.reset_waits(key, group) {
            0
        } else {
            let committed = pop.shard.offsets.get(key, group).unwrap_or(0);
            offsets.iter().filter(|offset| **offset >= committed).count() as u64
        }
    };
    Unacked {
        below: pop.leases.count(key, group),
        oldest: pop.leases.first_from(key, group, 0).map(|offset| offset as u64),
        ordered: ahead(pop.orders.unacked(key, group)),
        acked_ahead: ahead(pop.orders.acked_ahead(key, group)),
    }
}

/// Whether a popped message is acknowledged. Returns `None` if no lease or ordered pop tracks the message; the caller
/// must then compare `offset` with the group's consumer offset. Call on the queue's owner.
pub(crate) fn is_acked(pop: &Pop, key: QueueKey, group: &Arc<str>, offset: i64) -> Option<bool> {
    if pop.leases.first_from(key, group, offset) == Some(offset) || pop.orders.unacked(key, group).contains(&offset) {
        return Some(false);
    }
    pop.orders.acked_ahead(key, group).contains(&offset).then_some(true)
}

/// Where the group's next pop reads: at its offset, or behind its pops in flight. Call on the queue's owner.
fn position(pop: &Pop, key: QueueKey, group: &Arc<str>) -> Option<i64> {
    pop.cursors.position(&pop.shard.offsets, key, group)
}

/// Whether the group's offset was reset, or the topic or group was deleted, after the pop at `popped_ms`. Such a pop
/// must not affect the group's offset.
fn was_moved(shard: &Shard, key: QueueKey, group: &str, popped_ms: i64) -> bool {
    let (topics, generations) = (shard.topics.borrow(), shard.generations.borrow());
    topics.by_id(key.topic).is_none_or(|topic| popped_ms < generations.moved_before_ms(&topic.name, group))
}

/// A lock guard that lets one pop of a group at a time read a queue.
pub(crate) struct Busy {
    pop: &'static Pop,
    held: (QueueKey, Arc<str>),
}

impl Busy {
    /// Tries to take the lock, and returns `None` if it is held. Call on the queue's owner.
    fn take(pop: &'static Pop, key: QueueKey, group: &Arc<str>) -> Option<Self> {
        let held = (key, group.clone());
        match pop.busy.borrow_mut().entry(held.clone()) {
            Entry::Occupied(_) => None,
            Entry::Vacant(free) => {
                free.insert(false);
                Some(Busy { pop, held })
            }
        }
    }

    /// Like `take`, for a reader that goes by the group's offset. Also returns `None` while unordered pops are in
    /// flight.
    fn take_alone(pop: &'static Pop, key: QueueKey, group: &Arc<str>) -> Option<Self> {
        if pop.cursors.has_pops_in_flight(&pop.shard.offsets, key, group) {
            return None;
        }
        Busy::take(pop, key, group)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let awaited = self.pop.busy.borrow_mut().remove(&self.held);
        if awaited == Some(true) {
            wake::notify_queue_changed(&self.pop.shard, self.held.0);
        }
    }
}

/// Logs this shard's POP totals. Called once at shutdown.
pub(crate) fn log_totals(pop: &Pop) {
    if pop.popped.get() + pop.acked.get() + pop.revived.get() > 0 {
        info!(
            shard = pop.shard.id,
            popped = pop.popped.get(),
            acked = pop.acked.get(),
            revived = pop.revived.get(),
            "pop totals since startup"
        );
    }
}
