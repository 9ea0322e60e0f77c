//! The broker's handle on the tier. All work runs on the tier's own threads, so a shard may call the methods that are
//! not marked as blocking.
//!
//! The methods return boxed futures, because an `async fn` is compiled in the crate that polls it, with all the tasks
//! that it spawns.
use crate::bucket::close_to_others;
use crate::error::{Result, TierError};
use crate::format::row::{QueueId, Row, Target};
use crate::host::{Host, Role, Settings};
use crate::location::connect;
use crate::log_files::Agreement;
use crate::read::admission::Admission;
use crate::read::lookup::{KeyMatches, KeyQuery, Lookup};
use crate::read::replay::{Batch, Cursor};
use crate::read::seek::History;
use crate::replica::{LogOf, Replica};
use crate::verify::{patrol, verify};
use crate::write::claim::Consent;
use crate::write::writer::{Command, Writer};
use crate::{eligibility, heartbeat};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use uringmq_proto::body::tier::{TierStatus, TierVerification};

/// The timeout of a read from the tier. It is below the clients' timeout of 3 s for most requests.
const READ_TIME: Duration = Duration::from_millis(1800);
const READS_MAX: usize = 4096;
/// A slave reads the manifest twice per `tieredStoreGroupCommitTimeout`, at an interval within these bounds.
const POLL_MIN: Duration = Duration::from_millis(200);
const POLL_MAX: Duration = Duration::from_secs(5);
/// The allocator keeps what an idle thread has allocated, even if others have freed it, until that thread ends. With
/// tokio's default of 10 s, the polls alone would keep all blocking threads alive.
const THREAD_IDLE_MAX: Duration = Duration::from_millis(100);

pub struct Tier {
    pub(crate) replica: Arc<Replica>,
    pub(crate) threads: Handle,
    runtime: Option<Runtime>,
    reads: Arc<Semaphore>,
    admission: Arc<Admission>,
    /// Passes commands to the upload task. Set only on a master.
    commands: OnceLock<flume::Sender<Command>>,
}

impl Drop for Tier {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Tier {
    /// Starts the tier's threads, each of which first calls `on_thread_start`, and loads the saved state. Blocks, but
    /// sends no request.
    ///
    /// # Errors
    /// Fails if the settings are unusable, and this store has never read the manifest. For any other store that is an
    /// outage of the tier.
    pub fn open(settings: &Settings, on_thread_start: impl Fn() + Send + Sync + 'static) -> Result<Self> {
        let tier = Self::unconnected(settings, on_thread_start)?;
        if !tier.has_manifest() {
            let bucket = tier.replica.bucket();
            close_to_others(bucket.directory.as_deref());
            bucket.reconnect(connect(&settings.location, &settings.access)?);
        }
        Ok(tier)
    }

    pub(crate) fn unconnected(settings: &Settings, on_thread_start: impl Fn() + Send + Sync + 'static) -> Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            builder.worker_threads(2).max_blocking_threads(16).thread_name("tier").on_thread_start(on_thread_start);
        let runtime = runtime
            .thread_keep_alive(THREAD_IDLE_MAX)
            .enable_all()
            .build()
            .map_err(|e| TierError::File(format!("start the tier's threads: {e}").into()))?;
        let replica = Arc::new(Replica::open(settings));
        Ok(Tier {
            admission: Admission::new(replica.cache.clone()),
            replica,
            threads: runtime.handle().clone(),
            runtime: Some(runtime),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            commands: OnceLock::new(),
        })
    }

    /// Whether this store has ever read the manifest. Until then it cannot tell where its queues continue.
    pub fn has_manifest(&self) -> bool {
        self.replica.has_manifest.load(Ordering::Acquire)
    }

    /// Reads the manifest. Blocks.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read.
    pub fn read_manifest(&self) -> Result<()> {
        self.threads.block_on(self.replica.refresh())
    }

    /// Whether no master has ever committed here, as far as this broker knows.
    pub fn lacks_commits(&self) -> bool {
        self.replica.state().number == 0
    }

    /// As [`Tier::read_manifest`], but a shard may call it.
    pub fn refresh(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let replica = self.replica.clone();
            self.threads.spawn(async move { replica.refresh().await }).await.map_err(|_| TierError::Stopping)?
        })
    }

    /// Starts to upload on a master, and to follow the manifest on a slave.
    pub fn start(&self, role: Role, host: Arc<dyn Host>) {
        let replica = self.replica.clone();
        if replica.membership.is_frozen() {
            return;
        }
        match role {
            Role::Master { epoch, address } => {
                let (sender, commands) = flume::bounded(1);
                if self.commands.set(sender).is_ok() {
                    let writer = Writer::new(replica.clone(), host.clone(), epoch, &address);
                    if host.group_id().is_some() {
                        replica.own_claim.get_or_init(|| writer.claim.clone());
                        self.threads.spawn(heartbeat::send(replica, host));
                    }
                    self.threads.spawn(writer.run(commands));
                }
            }
            Role::Slave => {
                self.threads.spawn(eligibility::follow_writer(replica.clone(), host.clone()));
                self.threads.spawn(patrol::report_losses(replica.clone(), host.clone()));
                self.threads.spawn(follow(replica, host));
            }
        }
    }

    /// The commit log offset up to which the tier has the log, as far as this broker knows.
    pub fn committed_end(&self) -> u64 {
        self.replica.with_state(|state| state.log_end)
    }

    /// Whether retention may delete the commit log before `end`. If not, the next round starts without delay.
    pub fn releases(&self, end: u64) -> bool {
        let is_uploaded = end <= self.replica.deletable_to.load(Ordering::Acquire);
        self.replica.is_urgent.store(!is_uploaded, Ordering::Relaxed);
        let segment = end.saturating_sub(self.replica.log.segment_bytes)..end;
        is_uploaded
            && self.replica.membership.check().is_ok()
            && !self.replica.with_state(|state| state.rewrites.needs(segment))
    }

    pub fn row(&self, topic: &str, queue: u32) -> Option<Row> {
        let row = self.replica.with_state(|state| state.row(topic, queue));
        if self.replica.membership.is_foreign() { None } else { row }
    }

    /// The topic's last known retention in hours, if the tier has had records of it.
    pub fn hours(&self, topic: &str) -> Option<u32> {
        self.replica.with_state(|state| Some(state.topics.get(topic)?.hours))
    }

    /// Every queue that the tier has had records of.
    pub fn rows(&self) -> Vec<(QueueId, Row)> {
        self.replica.with_state(|state| state.rows().collect())
    }

    /// The status of a broker whose commit log is `log_min..log_end`.
    pub fn status(&self, log_min: u64, log_end: u64, now_ms: i64) -> TierStatus {
        self.replica.status(log_min, log_end, now_ms)
    }

    /// Runs `read` on the tier's threads, and waits for its result.
    fn call<T: Send + 'static>(
        &self,
        read: impl Fn(Lookup) -> BoxFuture<'static, Result<T>> + Send + Sync + 'static,
    ) -> BoxFuture<'_, Result<T>> {
        Box::pin(async move { self.spawn_lookup(read)?.await.map_err(|_| TierError::Stopping)? })
    }

    /// Starts `read` with a deadline. If an object is lost, it may have been dropped, so `read` runs once more with the
    /// newest manifest.
    fn spawn_lookup<T: Send + 'static>(
        &self,
        read: impl Fn(Lookup) -> BoxFuture<'static, Result<T>> + Send + Sync + 'static,
    ) -> Result<JoinHandle<Result<T>>> {
        self.replica.membership.check()?;
        let busy = |_| TierError::Unavailable(format!("{READS_MAX} reads are waiting for it").into());
        let permit = self.reads.clone().try_acquire_owned().map_err(busy)?;
        let replica = self.replica.clone();
        let attempts = async move {
            let _permit = permit;
            let view = || Lookup { cache: replica.cache.clone(), state: replica.shown_state() };
            match read(view()).await {
                Err(error) if error.is_loss() => {
                    replica.report_loss(&error).await;
                    replica.refresh().await?;
                }
                outcome => return outcome,
            }
            read(view()).await
        };
        let late = |_| Err(TierError::Unavailable(format!("no response within {READ_TIME:?}").into()));
        Ok(self.threads.spawn(async move { tokio::time::timeout(READ_TIME, attempts).await.unwrap_or_else(late) }))
    }

    /// Reads up to `count` records of a queue, beginning with the first that ends after `offset`. `last` is the
    /// reader's previous result. Returns `None` if the tier has no such record.
    ///
    /// # Errors
    /// Fails within 2 s if the bucket cannot be read, as do the other reads.
    pub async fn read(&self, queue: QueueId, offset: u64, count: usize, last: Option<Cursor>) -> Result<Option<Batch>> {
        self.spawn_read(queue, offset, count, last)?.await.map_err(|_| TierError::Stopping)?
    }

    /// Keeps the read's code in this crate, without a boxed future for each batch.
    fn spawn_read(
        &self,
        queue: QueueId,
        offset: u64,
        count: usize,
        last: Option<Cursor>,
    ) -> Result<JoinHandle<Result<Option<Batch>>>> {
        let admission = self.admission.clone();
        self.spawn_lookup(move |Lookup { cache, state }| match History::of(cache, state, queue.clone()) {
            Some(history) => history.read(admission.clone(), offset, count, last.clone()).boxed(),
            None => std::future::ready(Ok(None)).boxed(),
        })
    }

    /// The offset of the queue's first message in the tier that was stored at or after `store_ms`.
    ///
    /// # Errors
    /// As for [`Tier::read`].
    pub fn offset_at(&self, queue: QueueId, store_ms: i64) -> BoxFuture<'_, Result<Option<u64>>> {
        self.call(move |Lookup { cache, state }| {
            let history = History::of(cache, state, queue.clone());
            async move {
                let Some(history) = history else { return Ok(None) };
                let found = history.seek(Target::StoreMs(store_ms), 0).await?;
                Ok(found.map(|found| found.block.slots[found.slot].offset.max(history.row.min)))
            }
            .boxed()
        })
    }

    /// The message whose record began at the commit log offset `phy`.
    ///
    /// # Errors
    /// As for [`Tier::read`].
    pub fn record_at(&self, phy: u64) -> BoxFuture<'_, Result<Option<Vec<u8>>>> {
        self.call(move |lookup| async move { lookup.record_at(phy).await }.boxed())
    }

    /// Searches for a key for at most 2 s.
    pub fn find_key(&self, query: KeyQuery) -> BoxFuture<'_, KeyMatches> {
        Box::pin(async move {
            let end_ms = *query.store_ms.end();
            let query = Arc::new(query);
            let found = self.call(move |lookup| {
                let query = query.clone();
                async move { Ok(lookup.find_key(&query, READ_TIME * 9 / 10).await) }.boxed()
            });
            let found = found
                .await
                .unwrap_or_else(|error| KeyMatches { records: Vec::new(), unfinished: Some((end_ms, error)) });
            if let Some((_, error)) = found.unfinished.clone().filter(|(_, error)| error.is_loss()) {
                let replica = self.replica.clone();
                self.threads.spawn(async move { replica.report_loss(&error).await });
            }
            found
        })
    }

    /// Starts a verification, unless one is running. [`Tier::status`] shows its progress.
    pub fn verify(&self) {
        let verification = &self.replica.verification;
        if !verification.load().as_ref().is_some_and(|last| last.is_running) {
            verification.store(Some(Arc::new(TierVerification { is_running: true, ..TierVerification::default() })));
            self.threads.spawn(verify(self.replica.clone()));
        }
    }

    /// Removes from the tier the rounds that this master's commit log lacks, and claims the tier. Returns the number of
    /// commit log bytes that were removed.
    ///
    /// # Errors
    /// Fails on a slave, or if the logs differ too far back.
    pub fn rewind(&self) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            self.on_writer(|writer| writer.rewind(Consent::IfStopped).boxed()).await.map(|loss| loss.dropped_bytes)
        })
    }

    /// Runs an operator's command in the writer's task.
    pub(crate) fn on_writer<T: Send + 'static>(
        &self,
        command: impl for<'w> FnOnce(&'w mut Writer) -> BoxFuture<'w, Result<T>> + Send + 'static,
    ) -> BoxFuture<'_, Result<T>> {
        Box::pin(async move {
            if self.replica.membership.is_frozen() {
                return Err(TierError::Refused("this store is read-only, and never changes the tier".into()));
            }
            let commands =
                self.commands.get().ok_or_else(|| TierError::Refused("this broker is not the master".into()))?;
            let (answer, answered) = oneshot::channel();
            // The answer has no receiver if the operator's request has timed out.
            let command: Command = Box::new(|writer| command(writer).map(|outcome| _ = answer.send(outcome)).boxed());
            commands
                .try_send(command)
                .map_err(|_| TierError::Refused("another command is waiting for the tier".into()))?;
            answered.await.map_err(|_| TierError::Stopping)?
        })
    }
}

/// A slave's background task: polls the manifest, and lets retention delete what the master has uploaded.
async fn follow(replica: Arc<Replica>, host: Arc<dyn Host>) {
    while let Ok(progress) = host.progress().await {
        let refreshed = replica.refresh().await;
        let agreement = replica.compare_log(progress, LogOf::Slave).await;
        let outcome = match refreshed.and(replica.measure_lag(&progress).await).and(agreement) {
            Ok(Agreement::Differs) => Err(TierError::Diverged(replica.state().log_end)),
            other => other,
        };
        replica.set_problem(outcome.err());
        tokio::time::sleep((progress.period / 2).clamp(POLL_MIN, POLL_MAX)).await;
    }
}
