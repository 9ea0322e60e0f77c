//! The test fixture: a fake broker with a commit log that the test appends to, and the tier that uploads it.
use super::unreliable::Unreliable;
use crate::error::Result;
use crate::location::Client;
use crate::*;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::{ObjectMeta, ObjectStore};
use std::collections::HashMap;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tempfile::TempDir;
pub(crate) use uringmq_base::units::HOUR_MS;
use uringmq_config::tier_url::Location;
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::record::{self, Found, NewRecord};

pub(crate) const START_MS: i64 = 1_800_000_000_000;
const SEGMENT_BYTES: u64 = 4 << 20;

#[derive(Clone, Default)]
pub(crate) struct Log {
    pub now_ms: i64,
    pub grace_hours: u32,
    pub min: u64,
    pub end: u64,
    /// Records after this offset are not replicated yet.
    pub safe_end: Option<u64>,
    pub allows_gaps: bool,
    pub is_paused: bool,
    pub next: HashMap<(String, u32), u64>,
    pub retentions: HashMap<String, Retention>,
    pub deletions: Vec<(Arc<str>, u64)>,
    pub copies: HashMap<u64, Vec<u8>>,
    pub first_owed: Offsets,
    pub fails_survey: bool,
    pub surveys: u64,
    pub floors: Offsets,
    pub local_starts: Offsets,
    /// What the tier has reported, by kind.
    pub faults: HashMap<&'static str, String>,
}

/// An offset for some queues, by topic and queue id.
type Offsets = HashMap<(String, u32), u64>;

fn offset_of(offsets: Offsets, default: u64) -> OffsetOf {
    Arc::new(move |id, _| offsets.get(&(id.topic.to_string(), id.queue)).copied().unwrap_or(default))
}

pub(crate) struct Broker {
    pub dir: TempDir,
    log: Mutex<Log>,
}

impl Host for Broker {
    fn progress(&self) -> BoxFuture<'_, Result<Progress>> {
        async {
            while self.log().is_paused {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let Log { now_ms, min, end, safe_end, allows_gaps, .. } = *self.log();
            let (period, safe_end) = (Duration::from_millis(100), safe_end.unwrap_or(end));
            Ok(Progress {
                now_ms,
                log_min: min,
                log_end: end,
                safe_end,
                topics_version: 0,
                period,
                default_hours: 72,
                allows_gaps,
            })
        }
        .boxed()
    }

    fn retentions(&self, topics: Vec<Arc<str>>) -> BoxFuture<'_, Result<Vec<Retention>>> {
        let of = |topic: &Arc<str>| self.log().retentions.get(&**topic).copied().unwrap_or(Retention::Hours(72));
        std::future::ready(Ok(topics.iter().map(of).collect())).boxed()
    }

    fn first_owed(&self) -> BoxFuture<'_, Result<OffsetOf>> {
        let mut log = self.log();
        log.surveys += 1;
        if log.fails_survey {
            return std::future::ready(Err(TierError::File("a queue is damaged".into()))).boxed();
        }
        std::future::ready(Ok(offset_of(log.first_owed.clone(), u64::MAX))).boxed()
    }

    fn floors(&self) -> BoxFuture<'_, Result<OffsetOf>> {
        std::future::ready(Ok(offset_of(self.log().floors.clone(), 0))).boxed()
    }

    fn local_starts(&self, queues: Vec<QueueId>) -> BoxFuture<'_, Result<Vec<(QueueId, u64)>>> {
        let start_of = offset_of(self.log().local_starts.clone(), 0);
        std::future::ready(Ok(queues.into_iter().map(|id| (id.clone(), start_of(&id, 0))).collect())).boxed()
    }

    fn clocks(&self) -> Clocks {
        let log = self.log();
        Clocks { wall_ms: log.now_ms, steady_ms: log.now_ms }
    }

    fn queue_start(&self, queue: QueueId) -> BoxFuture<'_, Result<Option<u64>>> {
        let deleted = self.log().deletions.iter().rfind(|(name, _)| *name == queue.topic).map_or(0, |(_, at)| *at);
        std::future::ready(Ok(Some(deleted))).boxed()
    }

    fn report(&self, kind: &'static str, fault: Option<String>) {
        match fault {
            Some(text) => self.log().faults.insert(kind, text),
            None => self.log().faults.remove(kind),
        };
    }

    fn grace_hours(&self) -> BoxFuture<'_, Result<u32>> {
        std::future::ready(Ok(self.log().grace_hours)).boxed()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot>> {
        let log = self.log();
        let files = vec![("end".to_owned(), format!("{} {}", log.end, log.deletions.len()).into_bytes())];
        std::future::ready(Ok(Snapshot { log_min: log.min, log_end: log.end, files, deletions: log.deletions.clone() }))
            .boxed()
    }

    fn repair(&self, phy: u64) -> BoxFuture<'_, Result<Option<Vec<u8>>>> {
        std::future::ready(Ok(self.log().copies.get(&phy).cloned())).boxed()
    }
}

impl Broker {
    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap()
    }

    pub(crate) fn write(&self, at: u64, bytes: &[u8]) {
        let path = self.dir.path().join(format!("{:020}", at - at % SEGMENT_BYTES));
        let file = std::fs::File::options().write(true).create(true).truncate(false).open(path).unwrap();
        file.write_all_at(bytes, at % SEGMENT_BYTES).unwrap();
    }
}

pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(120), "not in time: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) struct Rig {
    pub broker: Arc<Broker>,
    pub store: Arc<Unreliable>,
    pub tier: Tier,
    memory_bytes: usize,
}

fn open(broker: &Broker, store: Arc<Unreliable>, memory_bytes: usize) -> Tier {
    let settings = Settings {
        location: Location::parse("s3://bucket").unwrap(),
        access: Access::default(),
        cluster: "c".into(),
        broker: "b".into(),
        store_root: broker.dir.path().into(),
        log_dirs: vec![broker.dir.path().into()],
        segment_bytes: SEGMENT_BYTES,
        reads_direct: false,
        indexes_keys: true,
        memory_bytes,
        request_timeout: Duration::from_secs(3),
    };
    let tier = Tier::unconnected(&settings, || ()).unwrap();
    tier.replica.bucket().reconnect(Client::plain(store));
    tier
}

impl Rig {
    /// A broker whose tier is open, but not started. Rounds have a sixth of `memory_bytes`.
    pub(crate) fn stopped(memory_bytes: usize) -> Self {
        Rig::of(
            tempfile::tempdir().unwrap(),
            Log { now_ms: START_MS, grace_hours: 24, ..Log::default() },
            Arc::default(),
            memory_bytes,
        )
    }

    fn of(dir: TempDir, log: Log, objects: Arc<InMemory>, memory_bytes: usize) -> Self {
        let (broker, store) = (Arc::new(Broker { dir, log: Mutex::new(log) }), Unreliable::new(objects));
        Rig { tier: open(&broker, store.clone(), memory_bytes), broker, store, memory_bytes }
    }

    pub(crate) fn master() -> Self {
        let rig = Rig::stopped(6 << 20);
        rig.lead(1);
        rig
    }

    pub(crate) fn without_grace(self) -> Self {
        self.broker.log().grace_hours = 0;
        self
    }

    pub(crate) fn lead(&self, epoch: u32) {
        self.tier.start(Role::Master { epoch, address: format!("master-{epoch}") }, self.broker.clone());
    }

    /// Another broker on the same bucket, with a copy of the log and no saved state.
    pub(crate) fn replica(&self) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        for file in std::fs::read_dir(self.broker.dir.path()).unwrap().flatten().filter(|file| file.path().is_file()) {
            std::fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
        }
        let log = Log { is_paused: false, ..self.broker.log().clone() };
        Rig::of(dir, log, self.store.objects.clone(), self.memory_bytes)
    }

    /// Simulates a crash and restart: drops the tier without a shutdown, and opens it again on the same store.
    pub(crate) fn kill(&mut self) {
        self.tier = open(&self.broker, self.store.clone(), self.memory_bytes);
    }

    /// Appends a message, and returns its record.
    pub(crate) fn send_with(&self, topic: &str, queue: u32, properties: &str, body: &[u8]) -> Vec<u8> {
        let (mut log, mut bytes, host) = (self.broker.log(), Vec::new(), "127.0.0.1:1".parse().unwrap());
        let new = NewRecord {
            topic,
            queue_id: queue,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            properties,
            more_properties: "",
        };
        let (size, room) = (record::encode(&mut bytes, &new).unwrap() as u64, SEGMENT_BYTES - log.end % SEGMENT_BYTES);
        if size + 8 > room {
            self.broker.write(log.end, &[(room as u32).to_be_bytes(), record::MAGIC_BLANK.to_be_bytes()].concat());
            log.end += room;
        }
        let next = log.next.entry((topic.to_owned(), queue)).or_default();
        let offset = std::mem::replace(next, *next + 1);
        record::patch(&mut bytes, offset, log.end, log.now_ms);
        self.broker.write(log.end, &bytes);
        log.end += size;
        bytes
    }

    pub(crate) fn send(&self, topic: &str, count: usize) -> Vec<Vec<u8>> {
        (0..count).map(|_| self.send_with(topic, 0, "", &fastrand::u128(..).to_be_bytes())).collect()
    }

    pub(crate) fn pass_hours(&self, hours: i64) {
        self.broker.log().now_ms += hours * HOUR_MS;
    }

    /// Deletes the uploaded log, as the broker's retention would, and lets time pass.
    pub(crate) fn age(&self, hours: i64) {
        self.broker.log().min = self.tier.committed_end();
        self.pass_hours(hours);
    }

    pub(crate) fn status(&self) -> TierStatus {
        let Log { min, end, now_ms, .. } = *self.broker.log();
        self.tier.status(min, end, now_ms)
    }

    pub(crate) fn await_upload(&self) {
        until("the log is uploaded", || {
            self.tier.committed_end() == self.broker.log().end && self.status().problem.is_none()
        });
    }

    /// Waits until a snapshot at the log's end is committed, and with it the log. No earlier snapshot is then pending.
    pub(crate) fn await_snapshot(&self) {
        let end = self.broker.log().end;
        until("a snapshot at the log's end", || {
            self.tier.replica.state().snapshot.as_ref().is_some_and(|of| of.object.id.log_offset == end)
        });
    }

    /// Uploads the log, and lets enough time pass to close the span.
    pub(crate) fn close_span(&self) {
        self.await_upload();
        self.pass_hours(4);
        until("the span is closed", || self.tier.replica.state().open.is_empty());
    }

    pub(crate) fn await_problem(&self, text: &str) {
        until(text, || self.status().problem.is_some_and(|problem| problem.contains(text)));
    }

    pub(crate) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.tier.threads.block_on(work)
    }

    /// Runs a read, and repeats it once after a timeout, which a busy host can cause.
    pub(crate) fn read<T, F: Future<Output = Result<T>>>(&self, begin: impl Fn() -> F) -> Result<T> {
        match self.run(begin()) {
            Err(TierError::Unavailable(why)) if why.starts_with("no response within") => self.run(begin()),
            outcome => outcome,
        }
    }

    /// Reads a queue from `offset` to its end, as a consumer does.
    pub(crate) fn try_replay(&self, topic: &str, queue: u32, mut offset: u64) -> Result<Vec<Vec<u8>>> {
        let (mut records, mut last) = (Vec::new(), None);
        let id = QueueId { topic: topic.into(), queue };
        while let Some(batch) = self.read(|| self.tier.read(id.clone(), offset, 32, last.clone()))? {
            for entry in &batch.entries {
                records.push(Vec::new());
                assert!(batch.cursor.copy_record(entry.base, records.last_mut().unwrap()));
                offset = entry.end();
            }
            last = Some(batch.cursor);
        }
        Ok(records)
    }

    pub(crate) fn replay(&self, topic: &str) -> Vec<Vec<u8>> {
        self.try_replay(topic, 0, 0).unwrap()
    }

    pub(crate) fn objects(&self, folder: &str) -> Vec<ObjectMeta> {
        self.run(self.store.objects.list(Some(&format!("c/b/{folder}").into())).try_collect()).unwrap()
    }
}

pub(crate) fn parsed(bytes: &[u8]) -> record::Record<'_> {
    let Ok(Found::Record(record)) = record::parse(bytes, true) else { panic!("no record") };
    record
}
