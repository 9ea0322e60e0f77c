//! Stores the batches of traces. It sends as the gateway itself, so a client's user needs no right on the trace topic.
use super::Batch;
use crate::api::{Code, now_ms};
use crate::base::fault::{Fault, Outcome};
use crate::base::lock;
use crate::cluster::Cluster;
use crate::cluster::link::Request;
use futures_util::future::join_all;
use hashbrown::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tracing::warn;
use uringmq_proto::codes::request;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{prop, push_property};

/// How long a record waits for its batch to fill.
const INTERVAL: Duration = Duration::from_secs(1);
const SEND_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a stop waits for a master that takes the last traces.
const FLUSH_MAX: Duration = Duration::from_secs(3);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const AT_ONCE: usize = 16;
/// The name with which the groups of Apache's trace producers begin.
const PRODUCER_GROUP: &str = "_INNER_TRACE_PRODUCER";
const ANY_QUEUE: i32 = -1;

impl Cluster {
    /// Stores traces for as long as the gateway runs.
    pub(crate) async fn write_traces(self: Arc<Self>) {
        let mut last_warning: Option<Instant> = None;
        let mut why = None;
        loop {
            if timeout(INTERVAL, self.traces.has_full_batch.notified()).await.is_err() {
                lock(&self.traces.pending).seal();
            }
            self.traces.configure(&*self.settings.broker);
            if let Err(fault) = self.store_batches().await {
                why = Some(fault.message);
                sleep(RETRY_PAUSE).await;
            }
            let mut pending = lock(&self.traces.pending);
            if !pending.sealed.is_empty() {
                self.traces.has_full_batch.notify_one();
            }
            if pending.dropped > 0 && last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
                let records = std::mem::take(&mut pending.dropped);
                let why = why.take().unwrap_or_else(|| "they come faster than the broker stores them".to_owned());
                warn!(records, why, "dropped traces of gRPC messages");
                last_warning = Some(Instant::now());
            }
        }
    }

    /// Stores all traces so far, because the gateway is stopping.
    pub(crate) async fn flush_traces(self: &Arc<Self>) {
        lock(&self.traces.pending).seal();
        let flush = async {
            loop {
                let outcome = self.store_batches().await;
                if lock(&self.traces.pending).sealed.is_empty() && self.traces.writing.try_lock().is_ok() {
                    return;
                }
                if outcome.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        if timeout(FLUSH_MAX, flush).await.is_err() || lock(&self.traces.pending).dropped > 0 {
            warn!("failed to store all traces of gRPC messages before stopping");
        }
    }

    /// Sends the oldest batches. One that a broker has certainly not stored, for a passing reason, waits again. After
    /// any other error it is dropped: a second copy would show its messages as sent or consumed twice.
    async fn store_batches(self: &Arc<Self>) -> Outcome<()> {
        let _writing = self.traces.writing.lock().await;
        let (topic, batches) = {
            let mut pending = lock(&self.traces.pending);
            let count = pending.sealed.len().min(AT_ONCE);
            if count == 0 {
                return Ok(());
            }
            (pending.settings.topic.clone(), Vec::from_iter(pending.sealed.drain(..count)))
        };
        let address = self.trace_broker(&topic).await;
        let outcomes = join_all(batches.iter().map(|batch| self.store_batch(&topic, &address, batch))).await;
        let mut pending = lock(&self.traces.pending);
        let mut result = Ok(());
        for (batch, outcome) in batches.into_iter().zip(outcomes).rev() {
            let Err(fault) = outcome else { continue };
            if fault.is_unsent || fault.code == Code::TooManyRequests {
                pending.sealed.push_front(batch);
            } else {
                pending.dropped += batch.records;
            }
            result = Err(fault);
        }
        result
    }

    /// The master of the gateway's own group, or else another that has the trace topic. Without a route, as when the
    /// NameServer has stopped first, the local broker is tried.
    async fn trace_broker(self: &Arc<Self>, topic: &str) -> String {
        let route = self.route(topic).await;
        let writers = route.iter().flat_map(|route| route.masters()).filter(|(group, _)| group.write_queues > 0);
        let best =
            writers.min_by_key(|(group, address)| (self.is_avoided(address), group.name != self.settings.broker_name));
        best.map_or(&*self.settings.address, |(_, address)| address).to_owned()
    }

    async fn store_batch(&self, topic: &str, address: &str, batch: &Batch) -> Outcome<()> {
        let properties = properties_of(batch);
        let header = SendMessage {
            producer_group: PRODUCER_GROUP,
            topic,
            // A topic is not its own template, so this creates none.
            default_topic: topic,
            default_topic_queue_nums: 1,
            queue_id: ANY_QUEUE,
            sys_flag: 0,
            born_timestamp_ms: now_ms(),
            flag: 0,
            properties: &properties,
            reconsume_times: 0,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: None,
        };
        let ext = header.ext(request::SEND_MESSAGE_V2);
        let request = Request { body: batch.body.as_bytes(), ..Request::new(request::SEND_MESSAGE_V2, &ext, SEND_MAX) };
        let stored = self.ask_as_gateway(address, request).await;
        stored.map(drop).inspect_err(|fault: &Fault| self.record_fault(topic, address, fault))
    }
}

/// Readers find a trace by the message's id among the keys. An id is listed once, or a query would find it twice.
fn properties_of(batch: &Batch) -> String {
    let mut seen = HashSet::with_capacity(batch.records as usize);
    let ids = Vec::from_iter(batch.ids.split_terminator(' ').filter(|id| seen.insert(*id)));
    let mut properties = String::new();
    push_property(&mut properties, prop::KEYS, &ids.join(" "));
    properties
}
