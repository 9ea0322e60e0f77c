//! Channels between shards. All messages are variants of one enum, and stay in order between each pair of shards. The
//! exception is batch announcements that must not wake the receiver ("quiet hints"), which have their own channels.
//! `push` never waits.
use crate::Shard;
use crate::append_messages::{AppendGroup, Appended};
use crate::committed::{Committed, Span};
use crate::origin::Origin;
use crate::pull_messages::{PullAsk, PullFound};
use futures_lite::future;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use uringmq_base::memory::Pool;
use uringmq_base::wake::Event;
use uringmq_broker_rules::placement::ShardId;
use uringmq_proto::command::Response;
use uringmq_runtime::{spawn_local, yield_to_io};

/// The capacity of each shard's inbox. Further messages wait in the sender's outbox, which stays small because each
/// stands for a request admitted at a socket.
const CHANNEL_MESSAGES: usize = 4096;
const JAM_MESSAGES: usize = 4 * CHANNEL_MESSAGES;
/// The most batch announcements queued for a sleeping shard. The writer wakes the shard before this limit is reached.
pub(crate) const QUIET_HINTS_MAX: usize = 2048;
/// The most messages handled before yielding to the core's other tasks.
const BATCH_MESSAGES: usize = 256;

/// A piece of work for another shard (slow paths only).
pub type Job = Box<dyn FnOnce(Rc<Shard>) + Send>;

/// A message between shards. Each variant says what happens if it is lost or late.
pub enum Msg {
    /// Records from a shard to the writer, which replies with `Appended`. Never lost while the process runs.
    Append(Box<AppendGroup>),
    /// The writer's acknowledgements, sent once per batch to each shard that appended to it.
    Appended(Box<Appended>),
    /// Announces a written batch to the shards that have work in it. Only a hint: a shard that misses it reads the log.
    Committed(Arc<Committed>),
    /// Passes a batch from the writer to the replication shard before it is synced. Only a hint: slaves are otherwise
    /// served from the log.
    Written(Box<[Span]>),
    /// Notifies the writer that slaves have confirmed more of the log. If this message is late, the waiting sends are
    /// completed by the next notification or by their timeouts.
    Replicated,
    /// A pull sent to the queue's owner shard, which replies with `PullFound`. The client's timeout covers a missing
    /// reply.
    Pull(Box<PullAsk>),
    PullFound(Box<PullFound>),
    /// A request sent to the shard that handles it. The client's timeout covers a missing response.
    Forward(Box<Forward>),
    /// A response, from the shard that handled the request to the shard of the connection.
    Respond(Box<(Origin, Response)>),
    /// A request to run again, because the metadata that it lacked has been created.
    Retry(Box<Forward>),
    /// A closure to run on the receiving shard. Used by [`Shard::run_on`], whose caller treats a lost job as shutdown.
    Run(Job),
}
const _: () = assert!(std::mem::size_of::<Msg>() <= 24); // kept small, because thousands are queued

impl Msg {
    /// Builds a message that runs `job` as a task on the receiving shard.
    pub fn task<Fut: Future<Output = ()> + 'static>(job: impl FnOnce(Rc<Shard>) -> Fut + Send + 'static) -> Self {
        Msg::Run(Box::new(move |shard| drop(spawn_local(job(shard)).detach())))
    }

    /// Returns the memory used by the request in this message, if it carries one.
    fn request_bytes(&self) -> Option<usize> {
        match self {
            Msg::Forward(forward) | Msg::Retry(forward) => Some(forward.frame.len() + size_of::<Forward>()),
            _ => None,
        }
    }
}

/// A request frame on its way to the shard that handles it.
pub struct Forward {
    pub frame: Vec<u8>,
    pub origin: Origin,
}

/// The channel ends of all shards, created before the shards start.
#[derive(Clone)]
pub struct Wires {
    senders: Vec<flume::Sender<Msg>>,
    receivers: Vec<flume::Receiver<Msg>>,
    quiet_senders: Vec<flume::Sender<Arc<Committed>>>,
    quiet_receivers: Vec<flume::Receiver<Arc<Committed>>>,
    work: Arc<Pool>,
    announced: Arc<AtomicU64>,
}

impl Wires {
    /// Requests in transit between shards are charged to the memory pool `work`.
    pub fn new(shards: u16, work: Arc<Pool>) -> Self {
        let (senders, receivers) = (0..shards).map(|_| flume::bounded(CHANNEL_MESSAGES)).unzip();
        let (quiet_senders, quiet_receivers) = (0..shards).map(|_| flume::bounded(QUIET_HINTS_MAX)).unzip();
        Wires { senders, receivers, quiet_senders, quiet_receivers, work, announced: Arc::default() }
    }

    /// A sender to a shard, for a thread that is not a shard.
    pub fn sender(&self, to: ShardId) -> flume::Sender<Msg> {
        self.senders[usize::from(to)].clone()
    }
}

/// One shard's end of the mesh.
pub struct Mesh {
    me: ShardId,
    senders: Vec<flume::Sender<Msg>>,
    receiver: flume::Receiver<Msg>,
    outboxes: Vec<Outbox>,
    local: RefCell<VecDeque<Msg>>,
    local_ready: Event,
    quiet_senders: Vec<flume::Sender<Arc<Committed>>>,
    quiet: flume::Receiver<Arc<Committed>>,
    work: Arc<Pool>,
    announced: Arc<AtomicU64>,
}

#[derive(Default)]
struct Outbox {
    waiting: RefCell<VecDeque<Msg>>,
    ready: Event,
}

impl Mesh {
    pub fn new(me: ShardId, wires: &Wires) -> Self {
        Mesh {
            me,
            senders: wires.senders.clone(),
            receiver: wires.receivers[me as usize].clone(),
            outboxes: wires.senders.iter().map(|_| Outbox::default()).collect(),
            local: RefCell::default(),
            local_ready: Event::default(),
            quiet_senders: wires.quiet_senders.clone(),
            quiet: wires.quiet_receivers[me as usize].clone(),
            work: wires.work.clone(),
            announced: wires.announced.clone(),
        }
    }

    /// Sends without waiting; messages to one shard arrive in the order of pushing.
    pub fn push(&self, to: ShardId, msg: Msg) {
        if let Some(bytes) = msg.request_bytes() {
            self.work.add(bytes);
        }
        if to == self.me {
            self.local.borrow_mut().push_back(msg);
            self.local_ready.set();
            return;
        }
        let outbox = &self.outboxes[to as usize];
        let mut waiting = outbox.waiting.borrow_mut();
        if !waiting.is_empty() {
            waiting.push_back(msg);
            return;
        }
        if let Err(flume::TrySendError::Full(msg)) = self.senders[to as usize].try_send(msg) {
            waiting.push_back(msg);
            outbox.ready.set();
        }
        // A disconnected receiver means that the process is stopping.
    }

    /// Queues a batch announcement for another shard without waking it. If the queue is full, the hint is dropped and
    /// that shard reads the log instead.
    pub(crate) fn push_quiet(&self, to: ShardId, hint: Arc<Committed>) {
        let _ = self.quiet_senders[to as usize].try_send(hint);
    }

    pub(crate) fn take_quiet(&self) -> Option<Arc<Committed>> {
        self.quiet.try_recv().ok()
    }

    /// Called by the writer once every batch up to log offset `to` has been announced to each shard, or left for it to
    /// read from the log.
    pub fn announce(&self, to: u64) {
        self.announced.store(to, Ordering::Release);
    }

    /// Returns the log offset up to which the writer has announced batches. Unlike the readable watermark, it advances
    /// only after the announcements are queued. A read that waited for the readable watermark could stall, because some
    /// announcements arrive without waking the shard.
    pub(super) fn announced(&self) -> u64 {
        self.announced.load(Ordering::Acquire)
    }

    pub fn push_all(&self, make: impl Fn() -> Msg) {
        for to in 0..self.senders.len() {
            self.push(to as ShardId, make());
        }
    }

    /// Returns the number of messages in the outbox for shard `to`. The writer drops batch announcements when there are
    /// many.
    pub fn backlog(&self, to: ShardId) -> usize {
        self.outboxes[to as usize].waiting.borrow().len()
    }

    /// Returns the number of messages that shard `to` has yet to take, including those in this shard's outbox.
    pub fn unread(&self, to: ShardId) -> usize {
        self.senders[to as usize].len() + self.backlog(to)
    }

    /// Whether shard `to` is so far behind that requests for it are refused.
    pub fn is_jammed(&self, to: ShardId) -> bool {
        if to == self.me { self.local.borrow().len() > JAM_MESSAGES } else { self.backlog(to) > JAM_MESSAGES }
    }

    /// Drains the outbox for shard `to` as its channel gets free space. One task runs per destination.
    pub async fn run_outbox(&self, to: ShardId) {
        let outbox = &self.outboxes[to as usize];
        loop {
            outbox.ready.wait().await;
            loop {
                let Some(msg) = outbox.waiting.borrow_mut().pop_front() else { break };
                // While this send waits, a placeholder keeps the outbox non-empty, so that later messages cannot
                // overtake it.
                outbox.waiting.borrow_mut().push_front(Msg::Run(Box::new(|_| {})));
                let sent = self.senders[to as usize].send_async(msg).await;
                outbox.waiting.borrow_mut().pop_front();
                if sent.is_err() {
                    return;
                }
            }
        }
    }

    /// Passes up to `BATCH_MESSAGES` messages to `on`, or waits if there are none. `on` is synchronous, so no receive
    /// loop waits for another. The shard's own messages go first, so that a peer's pull cannot overtake the writer's
    /// batch announcement to its own shard.
    pub async fn receive(&self, mut on: impl FnMut(Msg)) {
        let mut on = |msg: Msg| {
            if let Some(bytes) = msg.request_bytes() {
                self.work.sub(bytes);
            }
            on(msg);
        };
        let mut taken = 0;
        while taken < BATCH_MESSAGES {
            let next = self.local.borrow_mut().pop_front();
            let Some(msg) = next.or_else(|| self.receiver.try_recv().ok()) else { break };
            on(msg);
            taken += 1;
        }
        if taken > 0 {
            if taken == BATCH_MESSAGES {
                yield_to_io().await;
            }
            return;
        }
        let from_peer = async { self.receiver.recv_async().await.ok() };
        let from_me = async {
            self.local_ready.wait().await;
            None
        };
        if let Some(msg) = future::or(from_me, from_peer).await {
            on(msg);
        }
    }
}
