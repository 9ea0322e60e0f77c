//! Implements the [`Host`] trait, through which tiered storage queries the broker. The calls come from the tier's own
//! threads, and access the broker's state through tasks on shard 0.
//!
//! The trait documents each call. Several concern deleted topics. For a grace period, an undelete can bring one back,
//! so the table of generations keeps its *remains*: its configuration, and the parts of the log in which it existed.
//! After that period the deletion is *final*, and the tier *erases* the messages. A topic with a retention of 0 hours
//! *opts out*: its messages are not uploaded.
use super::{bounds, queue_start, retention, snapshot, status};
use crate::replication::peers::calls::followed_master;
use crate::replication::repair::undeleted;
use crate::tiering::Tiering;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::clock::Clock;
use uringmq_broker_rules::config::GroupIds;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::base::reply;
use uringmq_broker_shard::mesh::Msg;
use uringmq_broker_shard::sharded::Instances;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::codes::request;
use uringmq_proto::types::PhyOffset;
use uringmq_tier::{Clocks, Host, OffsetOf, Progress, QueueId, Retention, Snapshot, TierError};

pub(super) struct ShardZero {
    pub inbox: flume::Sender<Msg>,
    pub instances: Instances<Tiering>,
    pub clock: Arc<Clock>,
    pub group_ids: Arc<GroupIds>,
}

impl ShardZero {
    /// Runs `job` on shard 0. Once shutdown has begun, it runs only for the last upload.
    async fn run<T: Send + 'static, Fut: Future<Output = T> + 'static>(
        &self,
        job: impl FnOnce(&'static Tiering) -> Fut + Send + 'static,
    ) -> Result<T, TierError> {
        let (answer, answered) = reply::channel();
        let instances = self.instances;
        let task = Msg::task(move |shard| async move {
            if !shard.stopping.is_closed() || shard.tier().is_some_and(|tier| tier.is_finishing()) {
                answer.send(job(instances.on(&shard)).await);
            }
        });
        self.inbox.send_async(task).await.map_err(|_| TierError::Stopping)?;
        answered.receive().await.ok_or(TierError::Stopping)
    }
}

fn failed(what: &str, error: impl std::fmt::Display) -> TierError {
    TierError::File(format!("{what}: {error}").into())
}

async fn progress(tiering: &Tiering) -> Progress {
    let shard = &tiering.shard;
    let copied = tiering.replication.run(|replication| async move { replication.copied_by_all() });
    let copied = copied.await.unwrap_or(0);
    let config = shard.config();
    let topics_version = tiering.control.local().topics.borrow().version().counter;
    Progress {
        now_ms: shard.now_ms(),
        log_min: shard.marks.min().0,
        log_end: shard.files_end().0,
        safe_end: copied.min(shard.marks.durable().0).min(shard.settled_end().0),
        topics_version: topics_version.wrapping_add(shard.generations.borrow().version()),
        period: Duration::from_millis(config.tier_period_ms),
        default_hours: config.tier_hours,
        allows_gaps: config.tier_allows_gaps,
    }
}

async fn retentions(tiering: &Tiering, topics: Vec<Arc<str>>) -> Vec<Retention> {
    let mut all = Vec::with_capacity(topics.len());
    for (index, topic) in topics.iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        // During its deletion, a topic has left the table before it has remains.
        if retention::of(&tiering.shard, topic) == Retention::Unknown {
            tiering.control.local().deletions.await_none().await;
        }
        all.push(retention::of(&tiering.shard, topic));
    }
    all
}

/// Whether the replica at `address`, by default this slave's master, writes to this tier. Returns `None` if no replica
/// of this group responds.
async fn is_uploading(tiering: &Tiering, address: Option<Arc<str>>) -> Option<bool> {
    let shard = &tiering.shard;
    const TIMEOUT: Duration = Duration::from_secs(3);
    // A master that knows fewer commits than its slave may have been fenced without noticing.
    let commit_min = if address.is_none() { status::status(shard).commit } else { 0 };
    let address = address.or_else(|| Some(followed_master(tiering.control.local())?.broker.into()))?;
    let name = &shard.config().broker_name;
    let response =
        tiering.control.local().peers.call(name, &address, (request::GET_TIER_STATUS, &[], &[]), TIMEOUT).await;
    let status: TierStatus = serde_json::from_slice(&response.ok()?.body).ok()?;
    Some(status.is_writer && status.commit >= commit_min && status.location == shard.tier()?.place())
}

/// The table of generations, once no deletion is in progress.
async fn settled_generations(tiering: &Tiering) -> Arc<Generations> {
    tiering.control.local().deletions.await_none().await;
    tiering.shard.generations.borrow().clone()
}

/// The deleted compaction topics whose files the tier must keep. After an undelete it keeps them for the rest of the
/// grace period, so that every replica can fetch them, and for as long as this one may lack them.
async fn deleted_compacted(tiering: &'static Tiering) -> Vec<Generation> {
    let shard = &tiering.shard;
    let table = settled_generations(tiering).await;
    let Some(tier) = shard.tier() else { return Vec::new() };
    let is_final = |name: &str, log: &[Range<u64>]| log.last().is_none_or(|part| tier.is_final(name, part.end));
    let deleted = table.all_remains().filter(|(name, of)| of.is_compacted() && !is_final(name, &of.log));
    let mut all = Vec::from_iter(deleted.map(|(name, of)| (name.clone(), of.log.clone())));
    for (name, of) in table.undeleted_compacted() {
        let is_needed = !is_final(name, &of.log) || undeleted::lacks_files(shard, name).await;
        let generation = (name.clone(), of.log.clone());
        if is_needed && retention::of(shard, name) != Retention::Hours(0) && !all.contains(&generation) {
            all.push(generation);
        }
    }
    all
}

/// A topic's name, and the parts of the commit log in which it existed.
type Generation = (Arc<str>, Vec<Range<u64>>);

/// The deleted topics whose retention cannot be taken from their name, because only one of them and the present topic
/// is a compaction topic. Each comes with its own retention.
async fn unlike_predecessors(tiering: &'static Tiering) -> Vec<(Generation, Retention)> {
    let table = settled_generations(tiering).await;
    let mut all = Vec::new();
    for (index, (name, remains)) in table.all_remains().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let own = retention::of_config(&tiering.shard, name, Some(&remains.config));
        let differs = (own == Retention::ForRestore) != (retention::of(&tiering.shard, name) == Retention::ForRestore);
        if differs && own != Retention::Hours(0) {
            all.push(((name.clone(), remains.log.clone()), own));
        }
    }
    all
}

impl Host for ShardZero {
    fn group_id(&self) -> Option<RandomId> {
        self.group_ids.known()
    }

    fn is_uploading(&self, address: Option<Arc<str>>) -> BoxFuture<'_, bool> {
        self.run(move |tiering| is_uploading(tiering, address)).map(|outcome| matches!(outcome, Ok(Some(true)))).boxed()
    }

    fn progress(&self) -> BoxFuture<'_, Result<Progress, TierError>> {
        self.run(progress).boxed()
    }

    fn retentions(&self, topics: Vec<Arc<str>>) -> BoxFuture<'_, Result<Vec<Retention>, TierError>> {
        self.run(move |tiering| retentions(tiering, topics)).boxed()
    }

    fn first_owed(&self) -> BoxFuture<'_, Result<OffsetOf, TierError>> {
        self.run(bounds::first_owed).map(|owed| owed?.map_err(|error| failed("find what is owed", error))).boxed()
    }

    fn floors(&self) -> BoxFuture<'_, Result<OffsetOf, TierError>> {
        self.run(settled_generations).map(|table| table.map(bounds::floors)).boxed()
    }

    fn local_starts(&self, queues: Vec<QueueId>) -> BoxFuture<'_, Result<Vec<(QueueId, u64)>, TierError>> {
        let starts = self.run(move |tiering| bounds::local_starts(&tiering.shard, queues));
        starts.map(|starts| starts?.ok_or(TierError::Stopping)).boxed()
    }

    fn cutoff_ms(&self, _now_ms: i64, age_ms: i64) -> i64 {
        self.clock.cutoff_ms(age_ms)
    }

    fn clocks(&self) -> Clocks {
        let steady_ms = self.clock.steady_ms();
        Clocks { wall_ms: steady_ms + self.clock.skew_ms(), steady_ms }
    }

    fn grace_hours(&self) -> BoxFuture<'_, Result<u32, TierError>> {
        self.run(|tiering| async move { retention::grace_hours(&tiering.shard) }).boxed()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot, TierError>> {
        async {
            let begun = self.run(snapshot::begin).await?.map_err(|error| failed("save the tables", error))?;
            let tables = snapshot::read_tables(&begun).map_err(|error| failed("read the tables", error))?;
            let ended = self.run(|tiering| snapshot::end(tiering.shard.clone())).await?.ok_or(TierError::Stopping)?;
            Ok(snapshot::assemble(begun, tables, ended))
        }
        .boxed()
    }

    fn deletions(&self) -> BoxFuture<'_, Result<Vec<(Arc<str>, u64)>, TierError>> {
        self.run(settled_generations).map(|table| Ok(table?.all_deletions())).boxed()
    }

    fn deleted_opt_outs(&self) -> BoxFuture<'_, Result<Vec<(Arc<str>, u64)>, TierError>> {
        self.run(settled_generations).map(|table| Ok(table?.deleted_opt_outs().collect())).boxed()
    }

    fn erasures(&self) -> BoxFuture<'_, Result<Vec<(Arc<str>, u64)>, TierError>> {
        self.run(settled_generations).map(|table| Ok(table?.erasures().collect())).boxed()
    }

    fn deleted_compacted(&self) -> BoxFuture<'_, Result<Vec<Generation>, TierError>> {
        self.run(deleted_compacted).boxed()
    }

    fn unlike_predecessors(&self) -> BoxFuture<'_, Result<Vec<(Generation, Retention)>, TierError>> {
        self.run(unlike_predecessors).boxed()
    }

    fn report(&self, kind: &'static str, fault: Option<String>) {
        let report = move |shard: Rc<Shard>| match fault {
            Some(text) => shard.findings.set(kind, Level::Fault, text),
            None => shard.findings.clear(kind),
        };
        let _ = self.inbox.send(Msg::Run(Box::new(report))); // fails only while the process stops
    }

    fn queue_start(&self, queue: QueueId) -> BoxFuture<'_, Result<Option<u64>, TierError>> {
        self.run(move |tiering| queue_start::of(tiering.shard.clone(), queue)).map(|start| start?).boxed()
    }

    fn repair(&self, phy: u64) -> BoxFuture<'_, Result<Option<Vec<u8>>, TierError>> {
        let read = self.run(move |tiering| async move { tiering.shard.repaired_record(PhyOffset(phy), 0).await });
        read.map(|read| read?.map_err(|error| failed("repair a record", error))).boxed()
    }
}
