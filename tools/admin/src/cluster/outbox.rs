//! Sends many copies of messages at once, in order for each queue.
//!
//! A queue never has more than one request in flight, so its order depends neither on the order in which a broker runs
//! requests, nor on which of them fails. The requests of different queues are in flight together. A UringMQ broker
//! takes many messages in one `SEND_COPIES` request, all or none; other brokers get one message in each request.
//!
//! An import and a redrive use it: they get a *lane* for each target queue, push messages into the lanes, and flush.
use super::locating::is_unsupported;
use super::messages::Message;
use super::sending::{Envelope, Sender};
use super::{Broker, Cluster, Failure, Outcome};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_net::client::Request;
use uringmq_proto::body::bulk::push_copy;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, BatchItem, prop};
use uringmq_proto::record::PROPERTIES_BYTES_MAX;
use uringmq_proto::sharding;

/// Callers flush once they have gathered bodies of this size.
pub(super) const WINDOW_BYTES: usize = 2 << 20;
pub(super) const BATCH_MAX: usize = 1000;
pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;
/// Enough for what `push_copy` adds to a body and its properties.
const ITEM_HEAD_BYTES_MAX: usize = 40;
const IN_FLIGHT_MAX: usize = 64;
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const RATE_LIMIT_REMARK: &str = "[RATE_LIMIT]";
/// These remarks say that a broker is too busy, and has not stored the message.
const BUSY_REMARKS: [&str; 4] = [RATE_LIMIT_REMARK, "[OVERLOAD]", "[TIMEOUT_CLEAN_QUEUE]", "[PCBUSY_CLEAN_QUEUE]"];
/// `SEND_COPIES` refuses a message with one of these properties.
const SENT_ALONE: [&str; 6] = [
    prop::TIMER_DELIVER_MS,
    prop::START_DELIVER_TIME,
    prop::LITE_TOPIC,
    prop::INNER_MULTI_DISPATCH,
    prop::PRIORITY,
    prop::TIMER_DEL_UNIQKEY,
];

/// A broker name and a queue id.
pub(super) type QueueName = (String, i32);

/// A topic's writable queues, sorted by broker name and queue id. There is at least one.
pub(super) struct Writable {
    queues: Vec<(Broker, i32)>,
    /// Whether the topic does not exist, and the first send would create it.
    pub creates: bool,
}

impl Writable {
    pub(crate) fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// The queue with this broker name and id, if it is writable.
    pub(crate) fn exactly(&self, broker: &str, queue: i32) -> Option<&(Broker, i32)> {
        let found = self.queues.binary_search_by(|(master, id)| (master.name.as_str(), *id).cmp(&(broker, queue)));
        found.ok().map(|index| &self.queues[index])
    }

    /// The queue with this broker name and id, if it is writable. Otherwise another, which is always the same.
    pub(crate) fn like(&self, broker: &str, queue: i32) -> &(Broker, i32) {
        if let Some(own) = self.exactly(broker, queue) {
            return own;
        }
        // Hash the source broker's name to a target broker, and count queues from that broker's queue 0. This spreads
        // the source queues, and keeps the queue id if the target broker has enough queues.
        let starts = Vec::from_iter((0..self.queues.len()).filter(|index| self.queues[*index].1 == 0));
        let start = starts[message::java_hash(broker, 0).unsigned_abs() as usize % starts.len()];
        &self.queues[(start + queue.max(0) as usize) % self.queues.len()]
    }

    /// The queue that the gRPC gateway gives the message's group or lite topic, if it has one. The next message of that
    /// group goes there, even if the topic has other queues than when this one was first sent.
    pub(crate) fn of_group(&self, message: &Message) -> Option<&(Broker, i32)> {
        let key = message.property(prop::SHARDING_KEY).or(message.property(prop::LITE_TOPIC))?;
        Some(&self.queues[sharding::queue_of(key, self.queues.len())])
    }
}

struct Unsent<T> {
    label: T,
    envelope: Envelope,
    properties: String,
    body: Vec<u8>,
}

impl<T> Unsent<T> {
    fn may_share_request(&self) -> bool {
        !self.body.is_empty()
            && self.properties.len() <= PROPERTIES_BYTES_MAX
            && !message::properties(&self.properties).any(|(name, _)| SENT_ALONE.contains(&name))
    }
}

/// The messages that wait for one queue.
struct Lane<'a, T> {
    sender: Sender<'a>,
    unsent: VecDeque<Unsent<T>>,
    /// Halved when a batch is refused as illegal, until it fits the broker's limits or the cause is sent alone.
    batch_max: usize,
}

/// One request, with the first `count` messages of a lane.
struct Batch<'l> {
    count: usize,
    code: i32,
    header: SendMessage<'l>,
    body: Cow<'l, [u8]>,
}

impl<T> Lane<'_, T> {
    fn next_batch(&self, takes_copies: bool) -> Batch<'_> {
        let mut bytes = 0;
        let fits = |one: &&Unsent<T>| {
            bytes += one.body.len() + one.properties.len();
            takes_copies && bytes <= BATCH_BYTES_MAX && one.may_share_request()
        };
        let count = self.unsent.iter().take(self.batch_max).take_while(fits).count();
        if count <= 1 {
            let Unsent { envelope, properties, body, .. } = &self.unsent[0];
            // Only a batch can carry a tombstone, which has no body.
            if body.is_empty() {
                let code = request::SEND_BATCH_MESSAGE;
                let mut item = Vec::new();
                message::push_batch_item(&mut item, &BatchItem { flag: envelope.flag, body, properties });
                return Batch {
                    count: 1,
                    code,
                    header: self.sender.header(code, Envelope::born_at(envelope.born_ms), ""),
                    body: item.into(),
                };
            }
            let code = request::SEND_MESSAGE_V2;
            return Batch {
                count: 1,
                code,
                header: self.sender.header(code, *envelope, properties),
                body: body.into(),
            };
        }
        let mut items = Vec::with_capacity(bytes.min(BATCH_BYTES_MAX) + count * ITEM_HEAD_BYTES_MAX);
        for Unsent { envelope, properties, body, .. } in self.unsent.range(..count) {
            let item = BatchItem { flag: envelope.flag, body, properties };
            push_copy(&mut items, envelope.born_ms, envelope.sys_flag, &item);
        }
        let code = request::SEND_COPIES;
        Batch { count, code, header: self.sender.header(code, Envelope::default(), ""), body: items.into() }
    }
}

/// The outcome of a flush, by the labels of the messages.
pub(super) struct Flushed<T> {
    pub stored: Vec<T>,
    /// The first message of each failed request. If the failure has no code, that request may have been stored.
    pub failed: Vec<(T, Failure)>,
}

#[derive(Clone, Copy)]
pub(super) struct LaneId(usize);

/// `T` is the caller's label for a message.
pub(super) struct Outbox<'a, T> {
    cluster: &'a Cluster,
    routes: HashMap<String, Rc<Writable>>,
    lanes: Vec<Lane<'a, T>>,
    /// The lanes, by topic, broker name and queue id.
    lane_ids: HashMap<(String, String, i32), LaneId>,
    /// The addresses of the brokers that do not know `SEND_COPIES`.
    without_copies: HashSet<String>,
    /// When a broker last stored messages, or the present flush began.
    progressed: Instant,
    /// The number of messages in the last request that was stored.
    last_stored_count: usize,
}

impl<'a, T> Outbox<'a, T> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        Outbox {
            cluster,
            routes: HashMap::new(),
            lanes: Vec::new(),
            lane_ids: HashMap::new(),
            without_copies: HashSet::new(),
            progressed: Instant::now(),
            last_stored_count: 0,
        }
    }

    /// Looks a topic up only once, so that no change of its route moves a sequence of messages to another queue.
    pub(crate) fn writable(&mut self, topic: &str) -> Outcome<Rc<Writable>> {
        if !self.routes.contains_key(topic) {
            let mut queues = Vec::new();
            let first = Sender::choose(self.cluster, topic, "", |all| {
                queues = all;
                queues.first().cloned()
            })?;
            queues.sort_by(|a, b| (&a.0.name, a.1).cmp(&(&b.0.name, b.1)));
            self.routes.insert(topic.to_owned(), Rc::new(Writable { queues, creates: first.creates }));
        }
        Ok(self.routes[topic].clone())
    }

    pub(crate) fn lane(&mut self, topic: &str, broker: &Broker, queue: i32) -> LaneId {
        *self.lane_ids.entry((topic.to_owned(), broker.name.clone(), queue)).or_insert_with(|| {
            let sender = Sender::to_queue(self.cluster, topic, broker.clone(), queue);
            self.lanes.push(Lane { sender, unsent: VecDeque::new(), batch_max: BATCH_MAX });
            LaneId(self.lanes.len() - 1)
        })
    }

    pub(crate) fn sender(&self, lane: LaneId) -> &Sender<'a> {
        &self.lanes[lane.0].sender
    }

    pub(crate) fn push(&mut self, lane: LaneId, label: T, message: Message) {
        let lane = &mut self.lanes[lane.0];
        let properties = lane.sender.properties_of_copy(&message);
        lane.unsent.push_back(Unsent {
            label,
            envelope: Envelope::of_copy(&message),
            properties,
            body: message.stored_body,
        });
    }

    /// The labels of the messages that a failure has left waiting.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = &T> {
        self.lanes.iter().flat_map(|lane| &lane.unsent).map(|one| &one.label)
    }

    /// Sends until nothing waits or a request fails. Another flush continues after the failed messages.
    pub(crate) fn flush(&mut self) -> Flushed<T> {
        let mut flushed = Flushed { stored: Vec::new(), failed: Vec::new() };
        let mut by_address = BTreeMap::<String, Vec<usize>>::new();
        for (id, lane) in self.lanes.iter().enumerate().filter(|(_, lane)| !lane.unsent.is_empty()) {
            by_address.entry(lane.sender.broker.address.clone()).or_default().push(id);
        }
        self.progressed = Instant::now();
        for (address, mut ids) in by_address {
            while !ids.is_empty() && flushed.failed.is_empty() {
                self.send_round(&address, &ids[..ids.len().min(IN_FLIGHT_MAX)], &mut flushed);
                ids.retain(|id| !self.lanes[*id].unsent.is_empty());
            }
        }
        flushed
    }

    /// Sends the next batch of each of these lanes, and returns each batch's size and response.
    fn call(&self, address: &str, ids: &[usize]) -> Vec<(usize, Outcome<OwnedCommand>)> {
        let takes_copies = !self.without_copies.contains(address);
        let batches = Vec::from_iter(ids.iter().map(|id| self.lanes[*id].next_batch(takes_copies)));
        let fields = Vec::from_iter(batches.iter().map(|batch| batch.header.ext(batch.code)));
        let signer = self.cluster.credentials.as_ref();
        let requests = batches.iter().zip(&fields).map(|(batch, ext)| Request {
            code: batch.code,
            ext,
            body: &batch.body,
            signer,
        });
        let responses = self.cluster.call_all(address, &Vec::from_iter(requests));
        batches.iter().map(|batch| batch.count).zip(responses).collect()
    }

    /// Sends one request for each of these lanes. Messages that are to be tried again stay in their lane.
    fn send_round(&mut self, address: &str, ids: &[usize], flushed: &mut Flushed<T>) {
        let mut pause = Duration::ZERO;
        for (id, (count, answer)) in ids.iter().zip(self.call(address, ids)) {
            let sender = &self.lanes[*id].sender;
            let outcome = answer.and_then(|answer| sender.result_of(&answer, "")?.confirmed());
            match outcome {
                Ok(()) => {
                    flushed.stored.extend(self.lanes[*id].unsent.drain(..count).map(|one| one.label));
                    self.progressed = Instant::now();
                    self.last_stored_count = count;
                }
                Err(failure) if self.should_wait(&failure) => pause = BUSY_PAUSE,
                Err(failure) if count > 1 && is_unsupported(&failure) => {
                    self.without_copies.insert(address.to_owned());
                }
                Err(Failure { code: Some(response::MESSAGE_ILLEGAL), .. }) if count > 1 => {
                    self.lanes[*id].batch_max = count / 2;
                }
                Err(failure) => {
                    let lane = &mut self.lanes[*id];
                    lane.batch_max = BATCH_MAX;
                    flushed.failed.extend(lane.unsent.pop_front().map(|first| (first.label, failure)));
                }
            }
        }
        std::thread::sleep(pause);
    }

    /// Whether the broker is busy, and has not been so for too long. A rate limit lets a whole batch pass, and then
    /// refuses sends for up to a second for each of its messages.
    fn should_wait(&self, failure: &Failure) -> bool {
        let debt_s = if failure.text.contains(RATE_LIMIT_REMARK) { self.last_stored_count as u64 } else { 0 };
        failure.code == Some(response::SYSTEM_BUSY)
            && BUSY_REMARKS.iter().any(|remark| failure.text.contains(remark))
            && self.progressed.elapsed() < self.cluster.timeout.get() + Duration::from_secs(debt_s)
    }
}
