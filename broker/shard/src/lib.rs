//! The data path of one core: appends, dispatch, queues, offsets and pulls, and the writer. State is held in cells,
//! which are never borrowed across an await.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
pub mod addresses;
mod append_messages;
pub mod appends;
pub mod backlog;
pub mod base;
pub mod clients;
pub mod clock_file;
mod cold_pace;
pub mod committed;
pub mod consume_rate;
pub mod dispatch;
pub mod events;
pub mod history;
pub mod keeping;
mod last_usage;
mod long_polling;
pub mod measures;
pub mod memory;
pub mod mesh;
pub mod offsets;
mod origin;
pub mod periodic;
mod prefetch;
pub mod property_filter;
mod pull_messages;
pub mod pulls;
pub mod queue_info;
pub mod queues;
pub mod records;
pub mod rosters;
pub mod sharded;
pub mod slow;
pub mod sparse_reads;
pub mod stages;
pub mod tables;
pub mod tail_cache;
mod tiered;
pub mod time_search;
pub mod traffic;
mod unflushed;
pub mod upkeep;
pub mod usage;
mod visibility;
pub mod writer;

pub use traffic::Counters;

use crate::base::reply;
use crate::clients::Origin;
use crate::mesh::{Forward, Mesh, Msg};
use crate::stages::Stages;
use crate::writer::Writer;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use uringmq_broker_rules::clock::Clock;
use uringmq_broker_rules::config::{BrokerConfig, BrokerRole};
use uringmq_broker_rules::findings::Findings;
use uringmq_broker_rules::lease::MasterLease;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::mappings::MappingTable;
use uringmq_broker_rules::metadata::snapshot::{FilterTable, GroupTable, Topic, TopicTable};
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_proto::command::Response;
use uringmq_proto::types::{PhyOffset, QueueKey, TopicId};
use uringmq_remoting::connection::Conns;
use uringmq_remoting::stop::Gate;
use uringmq_runtime::{spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::io::turn::AsyncLock;

/// The store's I/O back end. The store is generic over it, but the broker uses only this type.
pub type Io = uringmq_store::io::glommio::GlommioIo;
pub type Log = uringmq_store::commit_log::Appender<Io>;
pub(crate) type Keeper = uringmq_store::commit_log::Keeper<Io>;
pub type LogReader = uringmq_store::commit_log::log_reader::LogReader<Io>;
pub(crate) type ConsumeQueue = uringmq_store::derived::consume_queue::ConsumeQueue<Io>;
pub type KeptFiles = uringmq_store::derived::compaction::KeptFiles<Io>;
pub type Index = uringmq_store::derived::index::Index<Io>;

/// The commit log's watermarks and status flags, readable on every core. The writer shard updates them unless a field
/// says otherwise. The watermarks only grow, except that `replicated` falls back from `u64::MAX` when a lone master
/// gains a replica.
///
/// The first eight fields share a cache line, which changes with every write. The other five fields are in the next
/// cache line, so that requests can read them without touching the first.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub struct Marks {
    /// The log survives a process crash up to this offset: it is written to its files or to the shared-memory ring.
    pub written: AtomicU64,
    pub durable: AtomicU64,
    /// Consumers may read up to here: written, or durable with SYNC_FLUSH.
    pub readable: AtomicU64,
    /// Start of the last record that the checkpoint on the disk covers. Written by shard 0.
    pub checkpointed: AtomicU64,
    /// The offset up to which the required number of slaves have the log. Written by the replication shard.
    pub replicated: AtomicU64,
    /// Controller mode: the offset up to which consumers may read a slave's log. Written by the replication shard.
    pub confirmed: AtomicU64,
    /// The number of connected slaves. Written by the replication shard.
    pub slaves: AtomicU64,
    /// Hours until the disk is full at the present rate; `u64::MAX` when that is not known, or never. Written by shard 0.
    pub disk_hours_left: AtomicU64,
    pub min: AtomicU64,
    /// The number of in-sync replicas, including this broker; in controller mode, based on the SyncStateSet. Written by
    /// the replication shard.
    pub in_sync: AtomicU64,
    /// On a slave: 1 while it replicates from its master. Written by the replication shard.
    pub following: AtomicU64,
    /// 1 while the disk is nearly full and producers are refused.
    pub disk_full: AtomicU64,
    /// 1 while the disk is so full that sends to the topics in `diskRefuseEarlyTopics` are refused.
    pub disk_early: AtomicU64,
}

impl Marks {
    pub fn in_sync(&self) -> u32 {
        self.in_sync.load(Ordering::Relaxed) as u32
    }
    pub fn min(&self) -> PhyOffset {
        PhyOffset(self.min.load(Ordering::Acquire))
    }
    pub fn readable(&self) -> PhyOffset {
        PhyOffset(self.readable.load(Ordering::Acquire))
    }
    pub fn durable(&self) -> PhyOffset {
        PhyOffset(self.durable.load(Ordering::Acquire))
    }
}

pub struct Shard {
    pub id: ShardId,
    pub shards: u16,
    /// The shard that has the writer role.
    pub writer_shard: ShardId,
    /// The shard that has the replication role.
    pub ha_shard: ShardId,
    pub config: RefCell<Arc<BrokerConfig>>,
    /// The IP address and port in every record and message id. Others connect to `Shard::address`.
    pub store_host: SocketAddr,
    /// The machine's memory, or the cgroup's limit. As in Apache's broker, a share of it decides which messages count
    /// as "in memory".
    pub memory_bytes: u64,
    pub memory: memory::Memory,
    pub mesh: Mesh,
    pub conns: Rc<Conns>,
    /// The second shutdown signal, which stops the remaining background tasks.
    pub gate: Rc<Gate>,
    /// The first shutdown signal, which stops the listeners.
    pub stopping: Rc<Gate>,
    pub topics: RefCell<Arc<TopicTable>>,
    /// The ids in `topics`, for [`Shard::each_topic`].
    pub topic_ids: RefCell<BTreeSet<TopicId>>,
    /// How many deletions of topics and groups this shard has applied to its tables.
    pub deleted_names: Cell<u64>,
    /// The queue mappings of static topics.
    pub mappings: RefCell<Arc<MappingTable>>,
    pub groups: RefCell<Arc<GroupTable>>,
    pub rosters: rosters::Rosters,
    pub consume_rates: consume_rate::ConsumeRates,
    pub generations: Rc<RefCell<Arc<Generations>>>,
    pub marks: Arc<Marks>,
    pub findings: Arc<Findings>,
    pub failures: periodic::Failures,
    pub clock: Arc<Clock>,
    pub clock_file: clock_file::ClockFile,
    /// The lease that a master in controller mode needs to acknowledge writes. `None` on other brokers.
    pub lease: Option<Arc<MasterLease>>,
    /// Whether metadata and consumer offsets are replicated as records in the commit log (the state log).
    pub has_state_log: Cell<bool>,
    /// Whether other replicas follow that state log. False on a lone master, and on one whose slaves all poll.
    pub is_replicated: Cell<bool>,
    /// True while an operator drains the broker, which then refuses new sends. Caches whether the topic `rmq_sys_DRAIN`
    /// exists and is not writable.
    pub is_draining: Cell<bool>,
    /// The topics that fill a short disk. Their producers are refused first.
    pub disk_fillers: RefCell<Vec<TopicId>>,
    pub on_disk: Arc<records::OnDisk>,
    /// Wakes the shard's timer from its idle interval, for example after new entries or a held pull.
    pub timer_wake: uringmq_base::wake::Event,
    pub io: Io,
    pub reader: LogReader,
    pub prefetch: prefetch::Prefetch,
    pub cold_pace: cold_pace::ColdPace,
    pub tail: RefCell<tail_cache::TailCache>,
    pub appends: appends::Appends,
    pub queues: queues::Queues,
    pub offsets: offsets::Offsets,
    pub dispatch: dispatch::Cursor,
    /// The consumer groups' SQL92 filters, used to compute filter bitmaps.
    pub group_filters: RefCell<Arc<FilterTable>>,
    /// A cache of the parsed SQL92 expressions from requests.
    pub filters: uringmq_filter::Cache,
    /// Traffic since startup. Only the `count_*` methods write it.
    pub counters: Counters,
    /// Traffic by topic and group since shard 0 last collected it.
    pub traffic: RefCell<traffic::Counted>,
    pub stages: Stages,
    pub slow: slow::Slow,
    /// The key index, on one shard only, and only with `messageIndexEnable`.
    pub index: Option<Index>,
    /// An async lock, held while the checkpoint is written. Used only on shard 0.
    pub checkpoint_turn: AsyncLock,
    /// The writer role, on one shard only.
    pub writer: Option<Writer>,
    pub events: OnceCell<&'static dyn events::ShardEvents>,
}

impl Shard {
    /// Panics on any shard but the writer's.
    #[track_caller]
    pub fn writer(&self) -> &Writer {
        self.writer.as_ref().expect("only the writer shard has the writer")
    }
    /// Connects the shard to its services. Call before any of its tasks starts.
    pub fn set_events(&self, events: &'static dyn events::ShardEvents) {
        assert!(self.events.set(events).is_ok(), "a shard has one set of services");
    }
    pub fn events(&self) -> &'static dyn events::ShardEvents {
        *self.events.get().expect("set before the shard's tasks start")
    }
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.borrow().clone()
    }
    /// The address under which NameServers, controllers and replicas know this broker. Its host may be a name, which
    /// callers resolve off the shard. Servers never use the outside addresses of clients behind NAT.
    pub fn address(&self) -> String {
        let config = self.config.borrow();
        config.moved_address().unwrap_or_else(|| config.broker_addr(self.store_host.port()))
    }
    /// Also accepts the IP address, which peers may have recorded before the broker advertised its name.
    pub fn has_address(&self, address: &str) -> bool {
        address == self.address() || address.parse() == Ok(self.store_host)
    }
    /// Wall time, for dates that users give or see. It can step either way, so it measures no duration.
    pub fn now_ms(&self) -> i64 {
        self.io.now_ms()
    }
    /// [Steady time](uringmq_broker_rules::clock), for durations and deadlines.
    pub fn steady_ms(&self) -> i64 {
        self.clock.steady_ms()
    }
    /// The steady time of a past reading of the wall clock, such as a store time, that is in the record at `phy`.
    pub fn steady_of(&self, reading_ms: i64, phy: PhyOffset) -> i64 {
        self.clock.steady_of(reading_ms, phy)
    }
    /// Wall time minus steady time. It changes only when the wall clock steps.
    pub fn skew_ms(&self) -> i64 {
        self.clock.skew_ms()
    }
    pub fn owner(&self, key: QueueKey) -> ShardId {
        placement::owner(key, self.shards)
    }
    /// Panics unless this shard owns the queue. Use it only where the work was routed by this same key. A request that
    /// is routed by topic name can reach another shard, because the topic may be created or recreated on the way.
    #[track_caller]
    pub fn assert_owns(&self, key: QueueKey) {
        assert_eq!(self.id, self.owner(key), "only its owner may use queue {key:?}");
    }
    #[track_caller]
    pub fn assert_shard_zero(&self) {
        assert_eq!(self.id, 0, "only shard 0 may use this state");
    }
    pub fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.topics.borrow().get(name).cloned()
    }
    /// Whether this broker is a slave.
    pub fn is_slave(&self) -> bool {
        self.config.borrow().role == BrokerRole::Slave
    }
    /// Whether this is a master that writes the state log.
    pub fn logs_state(&self) -> bool {
        self.has_state_log.get() && !self.is_slave()
    }

    /// False if this is a master in controller mode whose lease has expired. Another master may have been elected, so
    /// this broker must not acknowledge writes.
    pub fn holds_lease(&self) -> bool {
        self.lease.as_ref().is_none_or(|lease| lease.is_held(Instant::now()))
    }

    /// Whether this slave is currently replicating from its master.
    pub fn master_is_there(&self) -> bool {
        self.marks.following.load(Ordering::Relaxed) != 0
    }
    /// Returns the bytes that the whole process uses in each memory pool. The caches are not included.
    pub fn memory_used(&self) -> [(&'static str, usize); 6] {
        let ((requests, responses), memory) = (self.conns.buffered_bytes(), &self.memory);
        [
            ("request", requests),
            ("response", responses),
            ("send", self.appends.memory.used()),
            ("work", memory.work.used()),
            ("held", memory.held.used()),
            ("subscription", memory.subscriptions.used()),
        ]
    }
    /// Sleeps for `time`, or until shutdown begins.
    pub async fn sleep(&self, time: Duration) {
        timeout(time, self.stopping.closed()).await;
    }

    /// Awaits `work`. Drops it and returns `None` if `limit` elapses or shutdown begins first.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let elapsed = async {
            self.sleep(limit).await;
            None
        };
        futures_lite::future::or(async { Some(work.await) }, elapsed).await
    }

    /// Runs `job` on shard `to` and returns its result, or `None` during shutdown. It allocates, so use it only on slow
    /// paths.
    pub async fn run_on<T, F, Fut>(self: &Rc<Self>, to: ShardId, job: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: Future<Output = T> + 'static,
    {
        if to == self.id {
            self.take_quiet_hints();
            return Some(job(self.clone()).await);
        }
        self.run_boxed(to, job).await
    }

    /// Like `run_on`, but always sends the job as a message, even to this shard.
    async fn run_boxed<T, F, Fut>(&self, to: ShardId, job: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: Future<Output = T> + 'static,
    {
        let (sender, result) = reply::channel();
        self.mesh.push(to, Msg::task(move |shard| async move { sender.send(job(shard).await) }));
        result.receive().await
    }

    /// Starts `job` on shard `to`, and does not wait for it.
    pub fn spawn_on<Fut: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        to: ShardId,
        job: impl FnOnce(Rc<Shard>) -> Fut + Send + 'static,
    ) {
        if to == self.id {
            spawn_local(job(self.clone())).detach();
        } else {
            self.mesh.push(to, Msg::task(job));
        }
    }

    /// Has shard `to` call `job` when it reads its inbox, also if that is this shard.
    pub fn post(&self, to: ShardId, job: impl FnOnce(Rc<Shard>) + Send + 'static) {
        self.mesh.push(to, Msg::Run(Box::new(job)));
    }

    /// Posts `job` to every shard but this one.
    pub fn post_to_others(&self, job: impl FnOnce(Rc<Shard>) + Clone + Send + 'static) {
        for to in (0..self.shards).filter(|to| *to != self.id) {
            self.post(to, job.clone());
        }
    }

    /// As [`Shard::post`], but a job for this shard is called at once.
    pub fn tell(self: &Rc<Self>, to: ShardId, job: impl FnOnce(Rc<Shard>) + Send + 'static) {
        if to == self.id {
            job(self.clone());
        } else {
            self.post(to, job);
        }
    }

    /// Runs `job` on every shard in sequence, and returns the results in shard order.
    pub async fn run_on_all<T, F, Fut>(self: &Rc<Self>, job: F) -> Vec<T>
    where
        T: Send + 'static,
        F: Fn(Rc<Shard>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = T> + 'static,
    {
        let mut all = Vec::with_capacity(self.shards as usize);
        for to in 0..self.shards {
            let job = job.clone();
            all.extend(self.run_on(to, job).await);
        }
        all
    }

    /// As [`Shard::run_on_all`], for a job that every shard must do. A failure does not keep the later shards from it.
    /// Returns the first error, and also fails if a shard has stopped.
    pub async fn try_run_on_all<T: Send + 'static, Fut: Future<Output = Result<T, StoreError>> + 'static>(
        self: &Rc<Self>,
        job: impl Fn(Rc<Shard>) -> Fut + Clone + Send + 'static,
    ) -> Result<Vec<T>, StoreError> {
        let results = self.run_on_all(job).await;
        if results.len() < usize::from(self.shards) {
            return Err(base::error::stopping());
        }
        results.into_iter().collect()
    }

    /// As [`Shard::run_on_all`], but no shard's job waits for that of another.
    pub async fn run_on_all_at_once<T: Send + 'static, Fut: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        job: impl Fn(Rc<Shard>) -> Fut + Clone + Send + 'static,
    ) -> Vec<T> {
        let jobs = (0..self.shards).map(|to| self.run_on(to, job.clone()));
        futures_util::future::join_all(jobs).await.into_iter().flatten().collect()
    }

    /// Waits until every shard has processed the messages that this shard sent earlier; the channels preserve order.
    /// Once this returns, clients see an earlier table change on every shard.
    pub async fn barrier(self: &Rc<Self>) {
        self.run_on_all(|_| async {}).await;
    }

    /// Sends a response from any shard. Does nothing for a one-way request or a closed connection.
    pub fn respond(&self, origin: Origin, response: Response) {
        if origin.oneway {
            return;
        }
        if origin.conn.shard != self.id {
            self.mesh.push(origin.conn.shard, Msg::Respond(Box::new((origin, response))));
            return;
        }
        if let Some(conn) = self.conns.get(origin.conn) {
            conn.respond(origin.opaque, &response);
        }
    }

    pub fn forward(&self, to: ShardId, frame: &[u8], origin: Origin) {
        self.mesh.push(to, Msg::Forward(Box::new(Forward { frame: frame.to_vec(), origin })));
    }
}
