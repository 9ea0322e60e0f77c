//! Batches the acknowledgements that a client sends at about the same time. Clients make one call per message, and the
//! broker would store one record for each. In a batch, all acknowledgements of one pop need only one request and one
//! record.
use super::Client;
use super::expiry::{self, Acknowledged};
use crate::base::fault::{Fault, Outcome};
use crate::base::lock;
use crate::cluster::link::Request;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use uringmq_proto::body::pop::{BatchAck, BatchAckRequest};
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;
use uringmq_proto::receipt::{ORDER_REVIVE_QUEUE, Receipt};

pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(10);
/// Bounds the linear searches in `add`: both the number of open batches examined and the number of pops per batch.
const SEARCHED_MAX: usize = 64;

/// The pending acknowledgements for one broker, topic and group.
struct Batch {
    broker: String,
    topic: String,
    group: String,
    /// Each pop with a bitmap of its acknowledged offsets, relative to the pop's start offset.
    pops: Vec<(BatchAck, u128)>,
    waiting: Vec<(Acknowledged, oneshot::Sender<Outcome<()>>)>,
}

#[derive(Default)]
pub(crate) struct Acks {
    open: Mutex<Vec<Batch>>,
}

/// Returns the message's bit in its pop's bitmap, or `None` if it cannot be batched because it is ordered or out of the
/// bitmap's range.
pub(crate) fn bit_of(receipt: &Receipt<'_>) -> Option<u128> {
    if receipt.revive_queue == ORDER_REVIVE_QUEUE {
        return None;
    }
    let distance = u32::try_from(receipt.queue_offset.checked_sub(receipt.start_offset)?).ok()?;
    1u128.checked_shl(distance)
}

/// Adds an acknowledgement to a batch. The receiver yields the result once the broker has responded to the batch.
pub(crate) fn add(
    client: &Arc<Client>,
    topic: &str,
    group: &str,
    receipt: &Receipt<'_>,
    bit: u128,
) -> oneshot::Receiver<Outcome<()>> {
    let ((sender, receiver), mut open) = (oneshot::channel(), lock(&client.acks.open));
    // `flush` takes all batches, so one is scheduled exactly while the list is not empty.
    if open.is_empty() {
        tokio::spawn(flush(client.clone()));
    }
    let fits = |batch: &Batch| {
        batch.broker == receipt.broker_name
            && batch.topic == topic
            && batch.group == group
            && batch.pops.len() < SEARCHED_MAX
    };
    let known = (0..open.len()).rev().take(SEARCHED_MAX).find(|index| fits(&open[*index]));
    let batch_index = known.unwrap_or_else(|| {
        let (broker, topic, group) = (receipt.broker_name.to_owned(), topic.to_owned(), group.to_owned());
        open.push(Batch { broker, topic, group, pops: Vec::new(), waiting: Vec::new() });
        open.len() - 1
    });
    let batch = &mut open[batch_index];
    let is_same = |pop: &BatchAck| {
        (pop.start_offset, pop.pop_ms, pop.invisible_ms, pop.queue_id, pop.revive_queue_id, &*pop.retry)
            == (
                receipt.start_offset,
                receipt.pop_ms,
                receipt.invisible_ms,
                receipt.queue_id,
                receipt.revive_queue,
                receipt.source.retry_flag(),
            )
    };
    let pop_index = batch.pops.iter().rposition(|(pop, _)| is_same(pop)).unwrap_or_else(|| {
        let pop = BatchAck {
            bit_set: String::new(),
            consumer_group: group.to_owned(),
            invisible_ms: receipt.invisible_ms,
            pop_ms: receipt.pop_ms,
            queue_id: receipt.queue_id,
            retry: receipt.source.retry_flag().to_owned(),
            revive_queue_id: receipt.revive_queue,
            start_offset: receipt.start_offset,
            topic: topic.to_owned(),
        };
        batch.pops.push((pop, 0));
        batch.pops.len() - 1
    });
    batch.pops[pop_index].1 |= bit;
    batch.waiting.push((Acknowledged::new(pop_index, receipt), sender));
    receiver
}

/// Sends the open batches. It uses no timer, but yields once so that calls that have already arrived can join.
async fn flush(client: Arc<Client>) {
    tokio::task::yield_now().await;
    let batches = std::mem::take(&mut *lock(&client.acks.open));
    futures_util::future::join_all(batches.into_iter().map(|batch| store(&client, batch))).await;
}

async fn store(client: &Client, batch: Batch) {
    let acks = batch.pops.into_iter().map(|(pop, bits)| pop.with_bits(&bits.to_le_bytes())).collect();
    let body = fastjson::to_vec(&BatchAckRequest { acks, broker_name: batch.broker.clone() });
    let ext = [expiry::strict()];
    let request = Request { body: &body, ..Request::new(request::BATCH_ACK_MESSAGE, &ext, SETTLE_MAX) };
    let response = client.ask_master(&batch.topic, &batch.broker, request).await;
    for (message, waiting) in batch.waiting {
        let outcome = response.as_ref().map_err(Fault::clone).and_then(|response| message.check(response));
        let _ = waiting.send(outcome); // Cannot fail, because calls are never cancelled.
    }
}
