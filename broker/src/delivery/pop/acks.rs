//! Stores the acknowledgements of unordered pops. Runs on the queues' owner. Most clients send one request for each
//! message, so those of one checkpoint share a record if they arrive together, or while its previous record is in
//! flight.
//!
//! [`add`] removes the messages' leases at once, and returns a [`Record`], for whose result each request waits. A task
//! of that record then stores it, and puts the leases back if the write fails. A [`Grant`] identifies the checkpoint.
use crate::control::confirm::check_receipt;
use crate::delivery::pop::lease::{Grant, Lease};
use crate::delivery::pop::{Pop, log, take, wake};
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::wake::WaitQueue;
use uringmq_broker_shard::appends::{Gathered, Receipt};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::command::Response;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::{spawn_unboxed, timeout};

/// The longest wait for the previous record. Without a limit, an acknowledgement would take two rounds over a slow
/// link.
const LINGER: Duration = Duration::from_millis(1);
/// A record with this many offsets takes no more. Only repeated acknowledgements can reach that.
const OFFSETS_ENOUGH: usize = 256;

/// Acknowledged messages of one checkpoint, with the leases that they had. Those are restored if the write fails.
pub(super) struct Acknowledged {
    pub grant: Arc<Grant>,
    pub offsets: Vec<i64>,
    pub leases: Vec<Lease>,
}

/// One record of acknowledgements, from its first request until it has a result.
pub(super) struct Record {
    /// `None` once the record has gone to the writer.
    open: RefCell<Option<Acknowledged>>,
    /// An error is kept as a response, of which each request can have a copy.
    outcome: OnceCell<Result<(), Response>>,
    waiting: WaitQueue,
}

impl Record {
    fn new(acked: Acknowledged) -> Self {
        Record { open: RefCell::new(Some(acked)), outcome: OnceCell::new(), waiting: WaitQueue::default() }
    }

    /// Adds `more` to this record, or returns it if it cannot join.
    fn merge(&self, more: Acknowledged) -> Option<Acknowledged> {
        match &mut *self.open.borrow_mut() {
            Some(acked) if acked.grant == more.grant && acked.offsets.len() < OFFSETS_ENOUGH => {
                acked.offsets.extend(more.offsets);
                acked.leases.extend(more.leases);
                None
            }
            _ => Some(more),
        }
    }

    async fn ended(&self) {
        self.waiting.waiter().until(|| self.outcome.get().is_some()).await;
    }

    pub(crate) async fn stored(&self) -> Result<(), BrokerError> {
        self.ended().await;
        match self.outcome.get() {
            Some(Err(error)) => Err(BrokerError::refused(error.code, error.remark.clone().unwrap_or_default())),
            _ => Ok(()),
        }
    }
}

/// A checkpoint's queue, group, start offset and pop time.
type CheckPointId = (QueueKey, Arc<str>, i64, i64);

/// The newest record of each checkpoint, while it has no result.
#[derive(Default)]
pub(super) struct Records(RefCell<HashMap<CheckPointId, Rc<Record>>>);

impl Records {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

/// Removes the leases of `acked`, and returns the record that will store it.
pub(super) fn add(pop: &'static Pop, key: QueueKey, mut acked: Acknowledged) -> Rc<Record> {
    for lease in &acked.leases {
        pop.leases.remove(key, lease);
    }
    let id = (key, acked.grant.group.clone(), acked.grant.start_offset, acked.grant.pop_ms);
    let previous = pop.acks.0.borrow().get(&id).cloned();
    if let Some(previous) = &previous {
        match previous.merge(acked) {
            Some(unmerged) => acked = unmerged,
            None => return previous.clone(),
        }
    }
    let record = Rc::new(Record::new(acked));
    pop.acks.0.borrow_mut().insert(id.clone(), record.clone());
    spawn_unboxed(store(pop, id, record.clone(), previous)).detach();
    record
}

async fn store(pop: &Pop, id: CheckPointId, record: Rc<Record>, previous: Option<Rc<Record>>) {
    // Further acknowledgements join the record during this wait.
    match previous {
        Some(previous) => drop(timeout(LINGER, previous.ended()).await),
        None => future::yield_now().await,
    }
    let acked = record.open.take().expect("only this task closes the record");
    let (key, ..) = id;
    let outcome = apply(pop, key, acked).await.map_err(|error| responses::of_error(&error));
    let mut records = pop.acks.0.borrow_mut();
    if records.get(&id).is_some_and(|newest| Rc::ptr_eq(newest, &record)) {
        records.remove(&id);
    }
    drop(records);
    record.outcome.get_or_init(|| outcome);
    record.waiting.wake_all();
}

async fn apply(pop: &Pop, key: QueueKey, acked: Acknowledged) -> Result<(), BrokerError> {
    let Acknowledged { grant, offsets, leases } = acked;
    let receipt = write(pop, &grant, &offsets).await.inspect_err(|_| {
        for lease in leases {
            pop.leases.put(key, lease);
        }
    })?;
    pop.note_acked(offsets.len());
    // Wake the long polls if this takes the group below its in-flight threshold.
    let was_full = take::pop_full_to_ms(pop, key, &grant.group).is_some();
    pop.in_flight.settle(key, &grant.group, &offsets);
    if was_full && take::pop_full_to_ms(pop, key, &grant.group).is_none() {
        wake::notify_queue_changed(&pop.shard, key);
    }
    check_receipt(&pop.shard, receipt)
}

async fn write(pop: &Pop, grant: &Grant, offsets: &[i64]) -> Result<Receipt, BrokerError> {
    let gathered = gather(pop, grant, offsets)?;
    pop.shard.push_appends_together().await;
    Ok(gathered.stored().await?)
}

/// Adds a record for exactly these offsets to the append group. The caller must call `push_appends`.
pub(super) fn gather(pop: &Pop, grant: &Grant, offsets: &[i64]) -> Result<Gathered, BrokerError> {
    let delay_ms = grant.route().delay_ms(&pop.shard, grant.visible_ms());
    log::gather_ack_after(pop, grant.revive_queue, &grant.key(), offsets, delay_ms)
}
