//! POP consumption: the broker leases individual messages for a limited time instead of assigning queues to consumers.
//! Every gRPC consumer pops. Checked against Apache's broker 5.5.0. The tables and decisions are in the rules' `pop`.
//!
//! # Terms
//!
//! A consumer gets a *lease* on each message, which hides it from the group for the *invisible time*. A *receipt
//! handle* names that delivery, and the consumer returns it to acknowledge. Changing the invisible time gives a new
//! handle; the gateway *renews* the leases of a push consumer in that way.
//!
//! Before it responds, the broker stores a *checkpoint* that lists the messages. Checkpoints and acknowledgements are
//! records in the *revive queues*. When a lease ends without an acknowledgement, *revival* stores the message again in
//! the group's retry topic. An *ordered* pop has no checkpoint: it blocks its queue until its batch is acknowledged.
//!
//! # One pop and its acknowledgement
//!
//! 1. `handlers/pop.rs` checks the request and makes a `Job`, for which `park::start` spawns a task.
//! 2. [`ask`], on the connection's shard: `Job::take` orders the queues and visits their owners.
//! 3. [`take`], on each owner: `take_one` finds the messages. `take/claim.rs` gives them leases, and has [`log`] append
//!    their checkpoint.
//! 4. [`ask`] again: `Job::answer` waits until the checkpoints are stored, and `ask/response.rs` reads the messages
//!    into the response. A pop that has found none waits in [`park`], which repeats from step 2.
//! 5. `handlers/ack.rs` parses the receipt handle, and calls the queue's owner.
//! 6. [`settle`]: `acknowledge` ends the lease, and has [`log`] append the acknowledgement.
//! 7. [`revive`] later reads both records. It has work to do only if the second is missing.
//!
//! # Off that path
//!
//! - [`busy`] lets one pop of a group at a time read a queue.
//! - [`release`] gives back messages whose response was never written. [`pause`] ends pops before their connection
//!   closes or the broker stops serving.
//! - [`lease_file`], [`order_file`] and [`progress`] persist the state. [`recover`] restores offsets after a crash.
//! - [`retry`] names and creates retry topics. [`handover`] and [`relocate`] move retries to the topic that their group
//!   reads.
//! - [`carry`] copies messages out of an expiring segment, and [`source`] locates the copies.
//! - [`ended`] drops the state of deleted topics and groups. [`dropped`] passes the retries of dropped messages.
//!
//! # Rules
//!
//! - A queue's owner decides every acknowledgement, renewal and revival of its messages. Its table of leases is only an
//!   index: a popped message that it lacks is still revived from the log.
//! - A group's offset passes a popped message only once the checkpoint is stored, because otherwise nothing would
//!   revive it. Further pops meanwhile read from a cursor in memory.
//! - If a checkpoint cannot be stored, no later one of that queue is. A start resumes behind the highest, and would
//!   skip the gap.
//!
//! A pop has two times. `pop_ms` is the wall-clock `popTime` that clients and Apache's broker read, and here it only
//! identifies the pop. `popped_ms` is the same moment in steady time, on which every deadline and cutoff is based.
//!
//! # Differences from Apache's broker
//!
//! - An acknowledgement that names a retried message by its original topic applies to the retry topic as well.
//! - An invalid revive queue, invisible time or message count is rejected.
//! - A revived message is acknowledged in the revive topic, so a restart does not revive it twice.
pub(crate) mod ask;
mod busy;
pub(crate) mod carry;
pub(crate) mod dropped;
mod ended;
pub(crate) mod handover;
pub(crate) mod lease_file;
mod log;
mod order_file;
pub(crate) mod park;
pub(crate) mod pause;
pub(crate) mod progress;
pub(crate) mod recover;
pub(crate) mod release;
mod relocate;
pub(crate) mod retry;
pub(crate) mod revive;
pub(crate) mod settle;
pub(crate) mod source;
pub(crate) mod take;

use crate::control::Control;
use crate::control::table_file::TableFile;
use crate::delivery::append::Copies;
use crate::delivery::escape::Escape;
use crate::delivery::timer::Timers;
use park::Parked;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::pop::chain::Chain;
use uringmq_broker_rules::pop::cursor::{Cursors, GroupOffsets};
use uringmq_broker_rules::pop::in_flight::InFlight;
use uringmq_broker_rules::pop::last_attempt::Refused;
use uringmq_broker_rules::pop::lease::{Lease, Leases, Pages};
use uringmq_broker_rules::pop::order::Orders;
use uringmq_broker_rules::pop::remaining::RemainingCache;
use uringmq_broker_rules::pop::rotation::Rotations;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NotAppended;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::yield_to_io;

pub(crate) use ended::{forget, forget_lite_orders};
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
    busy: busy::BusyQueues,
    cursors: Cursors,
    chain: Chain<NotAppended>,
    acks: settle::AckRecords,
    parked: Parked,
    pause: pause::Pause,
    /// The ordered pop state of this shard's queues.
    pub(crate) orders: Orders,
    /// Each group's in-flight messages on this shard's queues, for `popInflightMessageThreshold`.
    pub(crate) in_flight: InFlight,
    order_file: TableFile,
    leases: Leases,
    lease_file: lease_file::LeaseFile,
    readers: handover::Readers,
    refused: Refused,
    remaining: RemainingCache,
    /// While retention waits to delete a segment, the commit log offset at which that segment ends; otherwise 0. The
    /// revive queue readers store earlier checkpoints again if these still have unacknowledged messages.
    carry_before: Cell<u64>,
    rotations: Rotations,
    /// A round-robin counter that spreads checkpoints over the revive queues.
    revive_turn: Cell<u32>,
    failures: SharedLogLimiter,
    totals: Totals,
}

/// The number of messages that this shard has handled since startup.
#[derive(Default)]
struct Totals {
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
            refused: Default::default(),
            remaining: Default::default(),
            carry_before: Default::default(),
            rotations: Default::default(),
            revive_turn: Default::default(),
            failures: Default::default(),
            totals: Default::default(),
        }
    }

    fn next_revive_queue(&self, queues: u32) -> i32 {
        let turn = self.revive_turn.get();
        self.revive_turn.set(turn.wrapping_add(1));
        (turn % queues.max(1)) as i32
    }

    /// Whether acknowledgements are in flight, or wait to join an append group.
    pub(crate) fn is_storing_acks(&self) -> bool {
        !self.acks.is_empty()
    }

    fn count_popped(&self, messages: usize) {
        self.totals.popped.set(self.totals.popped.get() + messages as u64);
    }

    fn count_acked(&self, messages: usize) {
        self.totals.acked.set(self.totals.acked.get() + messages as u64);
    }

    fn count_revived(&self, messages: usize) {
        self.totals.revived.set(self.totals.revived.get() + messages as u64);
    }
}

/// The cursors read and advance this shard's consumer offsets.
impl GroupOffsets for Pop {
    fn get(&self, key: QueueKey, group: &str) -> Option<i64> {
        self.shard.offsets.get(key, group)
    }

    fn reset_waits(&self, key: QueueKey, group: &str) -> bool {
        self.shard.offsets.reset_waits(key, group)
    }

    fn commit(&self, key: QueueKey, group: &str, offset: i64) {
        self.shard.offsets.commit(key, group, offset);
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

/// The offset below which a limit or a purge has dropped the queue's messages. Call on the queue's owner.
fn floor(pop: &Pop, key: QueueKey) -> i64 {
    pop.shard.queues.get(key).map_or(0, |queue| queue.floor() as i64)
}

/// Returns the group's acknowledgement state on a queue, without the dropped messages. Call on the queue's owner.
pub(crate) fn unacked(pop: &Pop, key: QueueKey, group: &Arc<str>) -> Unacked {
    let floor = floor(pop, key);
    let ahead = |offsets: Vec<i64>| {
        if offsets.is_empty() || pop.shard.offsets.reset_waits(key, group) {
            0
        } else {
            let committed = pop.shard.offsets.get(key, group).unwrap_or(0);
            offsets.iter().filter(|offset| **offset >= committed.max(floor)).count() as u64
        }
    };
    Unacked {
        below: pop.leases.count_from(key, group, floor),
        oldest: pop.leases.first_from(key, group, floor).map(|offset| offset as u64),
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
    pop.cursors.position(pop, key, group)
}

/// Whether the group's offset was reset, or the topic or group was deleted, after the pop at `popped_ms`. Such a pop
/// must not affect the group's offset.
fn was_moved(shard: &Shard, key: QueueKey, group: &str, popped_ms: i64) -> bool {
    let (topics, generations) = (shard.topics.borrow(), shard.generations.borrow());
    topics.by_id(key.topic).is_none_or(|topic| popped_ms < generations.moved_before_ms(&topic.name, group))
}

/// Signals a change of the queue to the requests that are long polling on it. Call on the queue's owner.
pub(crate) fn notify_queue_changed(shard: &Shard, key: QueueKey) {
    if let Some(queue) = shard.queues.get(key) {
        shard.events().queue_changed(&queue);
    }
}

/// The next page of a scan of the leases. Yields between pages, so that the shard keeps serving requests.
async fn next_leases(pages: &mut Pages<'_>) -> Option<Vec<(QueueKey, Lease)>> {
    if pages.has_begun() {
        yield_to_io().await;
    }
    pages.next_page()
}

/// Logs this shard's POP totals. Called once at shutdown.
pub(crate) fn log_totals(pop: &Pop) {
    let Totals { popped, acked, revived } = &pop.totals;
    if popped.get() + acked.get() + revived.get() > 0 {
        info!(
            shard = pop.shard.id,
            popped = popped.get(),
            acked = acked.get(),
            revived = revived.get(),
            "pop totals since startup"
        );
    }
}
