//! Delivers this broker's [audit records](uringmq_proto::audit): to their topic, or on a slave to the master.
//! Runs on shard 0.
//!
//! A change never fails for its record: deleting a topic must work on a full disk. Each record is logged at once, and
//! one that cannot be stored waits in memory for further attempts.
use crate::control::Control;
use crate::control::dial::Dialer;
use crate::control::identity::OwnGroup;
use crate::control::trail_topic::{BATCH_MAX, Wait, store};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tracing::{info, warn};
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_proto::audit::{self, ATTEMPTS_MAX, Limits, RELAY_TIMEOUT, RETRY_PAUSE, Record, WAITING_MAX};
use uringmq_proto::codes::request;
use uringmq_remoting::client::NoService;
use uringmq_remoting::connection::Conns;
use uringmq_runtime::{spawn_local, timeout};

/// The longest time that a response waits for its records.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Trail {
    limits: RefCell<Limits>,
    /// The number of records that are being stored or relayed.
    waiting: Cell<usize>,
}

/// Adds records of this broker's own requests, in the background.
pub(crate) fn add(control: &'static Control, records: Vec<Record>) {
    spawn_local(add_and_wait(control, records, Wait::ForDisk)).detach();
}

/// As [`add`], but a master returns only after the first attempt, or after [`WAIT_MAX`]. A slave does not wait, because
/// its master may be waiting for it, and the change may be what lets it replicate again.
pub(crate) async fn add_and_wait(control: &'static Control, records: Vec<Record>, wait: Wait) {
    let (shard, trail) = (&control.shard, &control.trail);
    let mut admitted = Vec::new();
    for (index, record) in records.into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        if let Some(record) = trail.limits.borrow_mut().admit(record, shard.steady_ms()) {
            info!(record = %record.to_json(), "audit");
            admitted.push(record);
        }
    }
    let count = admitted.len();
    if trail.waiting.get() >= WAITING_MAX {
        return warn!(count, "too many audit records are waiting; these are only in this log");
    }
    trail.waiting.update(|waiting| waiting + count);
    let (attempted, first_attempt) = flume::bounded::<()>(0);
    spawn_local(async move {
        deliver(control, admitted, wait, attempted).await;
        trail.waiting.update(|waiting| waiting - count);
    })
    .detach();
    if !shard.is_slave() {
        timeout(WAIT_MAX, first_attempt.recv_async()).await;
    }
}

/// Drops `attempted` after the first attempt.
async fn deliver(control: &Control, records: Vec<Record>, wait: Wait, attempted: flume::Sender<()>) {
    let shard = &control.shard;
    let mut left = &records[..];
    let mut outcome = deliver_from(control, &mut left, wait).await;
    drop(attempted);
    for _ in 1..ATTEMPTS_MAX {
        if outcome.is_ok() || shard.stopping.is_closed() {
            break;
        }
        shard.sleep(RETRY_PAUSE).await;
        outcome = deliver_from(control, &mut left, Wait::ForDisk).await;
    }
    if let Err(error) = outcome {
        warn!(count = left.len(), error, "failed to store audit records; they are only in this log");
    }
}

/// Removes the delivered records from `left`.
async fn deliver_from(control: &Control, left: &mut &[Record], wait: Wait) -> Result<(), String> {
    while !left.is_empty() {
        let (batch, rest) = left.split_at(left.len().min(BATCH_MAX));
        if control.shard.is_slave() {
            relay(control, batch).await?;
        } else {
            store(control, batch, wait).await.map_err(|error| error.to_string())?;
        }
        *left = rest;
    }
    Ok(())
}

async fn relay(control: &Control, records: &[Record]) -> Result<(), String> {
    let (shard, conns) = (&control.shard, Rc::new(Conns::default()));
    let master = control.registration.master().ok_or("no master is known")?;
    let config = shard.config();
    conns.secure(&config.transport);
    let relayed = async {
        let dialer = Dialer { conns: &conns, service: Rc::new(NoService), timeout: RELAY_TIMEOUT };
        let dialed = dialer.replica(&master.broker, &OwnGroup::of(&config), &shard.findings, RELAY_TIMEOUT).await;
        let conn = dialed.map_err(|error| error.to_string())?.conn;
        let body = serde_json::to_vec(records).expect("texts and numbers");
        let answer = conn.call(request::RELAY_AUDIT_RECORDS, &[], &body, RELAY_TIMEOUT).await;
        let answer = answer.map_err(|error| error.to_string())?;
        if audit::is_worth_repeating(answer.code) { Err(answer.remark.unwrap_or_default()) } else { Ok(()) }
    };
    let outcome = relayed.await;
    conns.close_all("asked");
    outcome
}
