//! Serves pull requests. The shard that owns the queue finds the record positions or holds the request
//! (`long_polling.rs`). The connection's shard reads the records and sends the response.
//!
//! On the owner, [`Shard::on_pull`] leads to `look_and_answer`, which *looks*, that is, scans the queue. `look_hot`
//! uses only memory, and `look_cold` is its fallback, which may read the disk or the tier. Both select the entries with
//! `choose`. Code that can await calls [`Shard::look`], which tries both. `answer_pull` then passes the positions to
//! [`Shard::on_pull_found`] on the connection's shard.
use crate::Shard;
use crate::base::descriptors;
use crate::base::error::{BrokerError, tier_cause};
use crate::mesh::Msg;
use crate::property_filter::Excluded;
pub use crate::pull_messages::{Held, Positions, PullAsk, PullFound, PullStatus, SysFlags};
use crate::queues::Queue;
use crate::records::Records;
use crate::traffic::{Count, ReadFrom};
use futures_lite::future::poll_once;
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Instant;
use tracing::error;
use uringmq_broker_rules::config::BrokerRole;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::{FLAG_RESPONSE, Head, Response, Value};
use uringmq_proto::frame::RECORDS_BYTES_MAX;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::RECORD_BYTES_MIN;
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset};
use uringmq_remoting::connection::Reserved;
use uringmq_runtime::{Semaphore, spawn_local, spawn_unboxed};
use uringmq_store::StoreError;
use uringmq_tier::TierError;

/// The most entries that one filtered pull scans: Apache's `maxFilterMessageSize` of 16000 bytes, at 20 bytes per
/// entry.
const FILTERED_ENTRIES: usize = 800;
/// A span of queue offsets that is too wide to limit a scan.
const UNLIMITED_SPAN: u64 = u32::MAX as u64;

/// The result of one scan of a consume queue.
pub struct ScanResult {
    pub status: PullStatus,
    pub next: i64,
    /// The reader is so far behind that a slave should serve it.
    slow: bool,
    pub positions: Positions,
    /// The number of messages at `positions`. An inner batch holds several in one record.
    pub messages: u64,
}

impl ScanResult {
    pub(super) fn nothing(status: PullStatus, next: i64) -> Self {
        ScanResult { status, next, slow: false, positions: Positions::new(), messages: 0 }
    }
}

/// The size limits of one pull response (`maxTransferCountOnMessageInMemory` and related settings).
#[derive(Clone, Copy)]
struct Caps {
    count: usize,
    bytes: usize,
}

impl Caps {
    fn of(config: &uringmq_broker_rules::config::BrokerConfig, is_hot: bool) -> Self {
        if is_hot {
            Caps { count: config.pull_count_max_hot as usize, bytes: config.pull_bytes_max_hot }
        } else {
            Caps { count: config.pull_count_max_cold as usize, bytes: config.pull_bytes_max_cold }
        }
    }
}

/// Only a pull's first attempt commits its offset and may be held.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    AfterHold,
}

impl Shard {
    pub fn on_pull(self: &Rc<Self>, mut ask: PullAsk) {
        self.assert_owns(ask.key);
        self.reset_if_stale(ask.key, &ask.group.name, ask.offset);
        if self.commits_start(&ask) {
            self.apply_commit(&mut ask);
            let shard = self.clone();
            let task = self.memory.task(ask.filter.expression.len());
            let serve = async move {
                shard.events().start_committed().await;
                shard.caught_up().await;
                drop(task);
                shard.serve_pull(ask);
            };
            return drop(spawn_local(serve).detach());
        }
        // If the queue already has enough messages for a full response, do not wait for dispatch to catch up.
        let is_filled = || {
            let (_, _, max) = self.queue_and_bounds(ask.key);
            ask.offset.saturating_add(ask.max_count.into()) <= max
        };
        if self.is_caught_up() || is_filled() {
            return self.serve_pull(ask);
        }
        // Commit before waiting, so that this offset cannot overwrite a later commit.
        self.apply_commit(&mut ask);
        let shard = self.clone();
        self.defer_read(ask.filter.expression.len(), move || shard.serve_pull(ask));
    }

    /// Whether the pull commits its group's first offset, without which the group would start again at the queue's end.
    fn commits_start(&self, ask: &PullAsk) -> bool {
        ask.commit.is_some_and(|offset| offset >= 0)
            && self.offsets.get(ask.key, &ask.group.name).is_none()
            && !self.is_slave()
    }

    fn serve_pull(self: &Rc<Self>, ask: PullAsk) {
        if let Some(to) = self.offsets.take_reset(ask.key, &ask.group.name) {
            self.events().reset_taken(ask.key, &ask.group.name);
            let found = ScanResult::nothing(PullStatus::OffsetReset, to);
            return self.answer_pull(&ask, found);
        }
        self.look_and_answer(ask, Attempt::First);
    }

    /// Scans the queue and responds, in a new task if that needs disk reads.
    pub(super) fn look_and_answer(self: &Rc<Self>, mut ask: PullAsk, attempt: Attempt) {
        match self.look_hot(&ask, ask.offset) {
            Some(scan) => {
                if attempt == Attempt::First {
                    self.apply_commit(&mut ask);
                }
                self.hold_or_answer(ask, scan, attempt);
            }
            None => {
                let shard = self.clone();
                let task = self.memory.task(0);
                spawn_unboxed(async move {
                    let _task = task;
                    let outcome = shard.look_cold(&ask, UNLIMITED_SPAN).await;
                    if attempt == Attempt::First {
                        shard.apply_commit(&mut ask);
                    }
                    match outcome {
                        Ok(scan) => shard.hold_or_answer(ask, scan, attempt),
                        Err(e) => shard.answer_unreadable(&ask, &e.into()),
                    }
                })
                .detach();
            }
        }
    }

    pub(super) fn answer_unreadable(self: &Rc<Self>, ask: &PullAsk, e: &BrokerError) {
        // A consumer pulls again at once, and so waits for its turn without an error. A tool, which does not long-poll,
        // could take that response for the end of the queue.
        if ask.suspend_ms.is_some() && matches!(tier_cause(e), Some(TierError::Crowded)) {
            return self.answer_pull_again(ask);
        }
        error!(queue = ?ask.key, error = %e, "consume queue unreadable");
        self.respond(ask.origin, crate::base::responses::of_error(e));
    }

    /// Makes the client pull the same offset again.
    pub(super) fn answer_pull_again(self: &Rc<Self>, ask: &PullAsk) {
        self.answer_pull(ask, ScanResult::nothing(PullStatus::NoMatchedMessage, ask.offset));
    }

    /// Stores the consumer offset that the pull carries, at most once.
    fn apply_commit(&self, ask: &mut PullAsk) {
        if let Some(offset) = ask.commit.take() {
            self.offsets.commit(ask.key, &ask.group.name, offset);
        }
    }

    fn queue_and_bounds(&self, key: QueueKey) -> (Option<Rc<Queue>>, i64, i64) {
        match self.queues.get(key) {
            Some(q) => {
                let min = q.min() as i64;
                let max = q.cq.max().0 as i64;
                (Some(q), min, max)
            }
            None => (None, 0, 0),
        }
    }

    /// Returns the pull's result if the queue's bounds alone decide it, or `None` if entries must be read.
    ///
    /// A slave's bounds may differ from its master's, so without `offsetCheckInSlave` it does not correct an
    /// out-of-range offset. An Apache slave makes such a consumer retry immediately, and indefinitely if the master is
    /// down. UringMQ treats the pull as if it were at the end of the queue, so it can be held.
    fn result_from_bounds(&self, offset: i64, min: i64, max: i64) -> Option<ScanResult> {
        let uncorrected = self.is_slave() && !self.config.borrow().offset_check_in_slave;
        // While lost segments are being fetched, no consumer is moved past their messages.
        let is_being_restored =
            (0..min).contains(&offset) && self.findings.level("commitLog") == Some(Level::Incomplete);
        let (status, next) = if is_being_restored || (uncorrected && (offset < min || offset > max)) {
            (PullStatus::OffsetFoundNull, offset)
        } else if max == 0 {
            (PullStatus::NoMessageInQueue, 0)
        } else if offset < min {
            (PullStatus::OffsetTooSmall, min)
        } else if offset == max {
            (PullStatus::OffsetOverflowOne, offset)
        } else if offset > max {
            (PullStatus::OffsetOverflowBadly, max)
        } else {
            return None;
        };
        Some(ScanResult::nothing(status, next))
    }

    fn entries_to_scan(&self, ask: &PullAsk, from: i64, max: i64) -> usize {
        let is_unfiltered = ask.filter.all && ask.by_properties.is_none();
        let config = self.config.borrow();
        let bytes_max = config.pull_bytes_max_hot.max(config.pull_bytes_max_cold).min(RECORDS_BYTES_MAX);
        let requested = (ask.max_count as usize).min(bytes_max / RECORD_BYTES_MIN);
        let most = if is_unfiltered { requested.max(1) } else { FILTERED_ENTRIES.max(requested) };
        most.min((max - from).max(0) as usize)
    }

    /// Scans the queue from the requested offset, for a pop. The range of queue offsets is limited, because POP
    /// acknowledgements identify messages by their distance from the start offset.
    pub async fn look(&self, ask: &PullAsk) -> Result<ScanResult, StoreError> {
        match self.look_hot(ask, ask.offset) {
            Some(scan) => Ok(scan),
            None => self.look_cold(ask, FILTERED_ENTRIES as u64).await,
        }
    }

    /// Scans the queue in memory from `from`, which is at or after the requested offset. Returns `None` if entries or
    /// records would have to be read from disk, as they may to count what the reader skips.
    pub(super) fn look_hot(&self, ask: &PullAsk, from: i64) -> Option<ScanResult> {
        let (queue, min, max) = self.queue_and_bounds(ask.key);
        if let Some(scan) = self.result_from_bounds(ask.offset, min, max) {
            return Some(scan);
        }
        if self.rivals_of(ask).is_some() {
            return None;
        }
        let queue = queue?;
        let logged_from = queue.kept_offsets().map_or(0, |kept| kept.end).max(queue.cq.min().0);
        // The scan of a held pull can begin before a floor that has risen since.
        if (from as u64) < logged_from.max(queue.floor()) {
            return None;
        }
        let mut entries = Vec::new();
        if !queue.cq.read_hot(QueueOffset(from as u64), self.entries_to_scan(ask, from, max), &mut entries) {
            return None;
        }
        let excluded = self.excluded_hot(ask, &queue, &entries)?;
        let matches =
            |index, entry: &Entry| if excluded.has(index) { Some(false) } else { self.matches_hot(ask, entry) };
        let scan = self.choose(ask, from, &entries, matches)?;
        self.count_excluded(&excluded, &entries, scan.next);
        Some(scan)
    }

    /// Scans the queue, reading from disk as needed. Covers at most `span` offsets, because the entries of a
    /// compaction topic, or on both sides of a gap in the tier, may be far apart.
    async fn look_cold(&self, ask: &PullAsk, span: u64) -> Result<ScanResult, StoreError> {
        thread_local!(static LOOKS: Rc<Semaphore> = Rc::new(Semaphore::new(descriptors::COLD_READS_MAX as u64)));
        let looks = LOOKS.with(Rc::clone);
        // A read from the tier opens no file, and must not keep local readers waiting while the bucket is down.
        let is_local = self.queues.get(ask.key).is_none_or(|queue| ask.offset as u64 >= queue.local_min());
        let _permit = if is_local { looks.acquire_permit(1).await.ok() } else { None };
        let (mut entries, excluded, verdicts) = loop {
            let rounds = self.queues.keeping_rounds();
            let (queue, min, max) = self.queue_and_bounds(ask.key);
            if let Some(scan) = self.result_from_bounds(ask.offset, min, max) {
                return Ok(scan);
            }
            let Some(queue) = queue else { return Ok(ScanResult::nothing(PullStatus::NoMessageInQueue, 0)) };
            let mut entries = Vec::new();
            self.entries(&queue, ask.offset as u64, self.entries_to_scan(ask, ask.offset, max), &mut entries).await?;
            if queue.kept().is_some() || !entries.is_empty() {
                let next = entries.first().map_or(max, |first| first.base as i64);
                entries.retain(|entry| entry.base < ask.offset as u64 + span);
                if entries.is_empty() {
                    return Ok(ScanResult::nothing(PullStatus::NoMatchedMessage, next));
                }
            }
            if entries.is_empty() {
                let next = queue.local_min().max(ask.offset as u64);
                return Ok(ScanResult::nothing(PullStatus::OffsetFoundNull, next as i64));
            }
            let excluded = self.excluded_cold(ask, &queue, &entries).await?;
            let verdicts = self.matches_cold(ask, &entries, &excluded).await?;
            if self.queues.keeping_rounds() == rounds {
                break (entries, excluded, verdicts);
            }
        };
        entries.truncate(verdicts.len());
        let scan = self.choose(ask, ask.offset, &entries, |index, _| Some(verdicts[index]));
        let scan = scan.expect("every entry has its verdict");
        self.count_excluded(&excluded, &entries, scan.next);
        let passed =
            entries.iter().zip(verdicts).filter(|(entry, matches)| !matches && (entry.base as i64) < scan.next);
        self.count_skipped(ask, passed.map(|(entry, _)| entry)).await;
        Ok(scan)
    }

    /// Counts the entries before offset `next` that the pull skipped because of their filter bitmaps.
    fn count_excluded(&self, excluded: &Excluded, entries: &[Entry], next: i64) {
        let passed = entries.iter().enumerate().filter(|(index, e)| excluded.has(*index) && (e.base as i64) < next);
        self.count_skipped_by_bitmap(passed.count());
    }

    /// Selects the matching entries for one pull response, within its count and size limits. The first match is always
    /// included, however large. `entries` start at queue offset `from`. Returns `None` if `matches` returns `None` for
    /// an entry, which means that it cannot decide without a disk read.
    fn choose(
        &self,
        ask: &PullAsk,
        from: i64,
        entries: &[Entry],
        matches: impl Fn(usize, &Entry) -> Option<bool>,
    ) -> Option<ScanResult> {
        let config = self.config.borrow();
        let log_min = self.readable_from();
        let hot_from = self.hot_from(&config);
        let mut positions = Positions::new();
        let (mut bytes, mut messages) = (0usize, 0usize);
        let mut next = from;
        let mut last = None;
        let acked = self.events().acked_ahead(ask.key, &ask.group.name);
        for (index, e) in entries.iter().enumerate() {
            // A batch record is never split. The first record is returned however many messages it holds.
            let count = messages + e.count as usize;
            if !positions.is_empty() && count > (ask.max_count as usize).max(1) {
                break;
            }
            let is_deliverable = e.phy >= log_min && !e.is_hole() && !acked.contains(&(e.base as i64));
            if is_deliverable && matches(index, e)? {
                let caps = Caps::of(&config, e.phy >= hot_from);
                let exceeds_caps = count > caps.count || bytes + e.bytes as usize > caps.bytes.min(RECORDS_BYTES_MAX);
                if exceeds_caps && !positions.is_empty() {
                    break;
                }
                positions.push((e.phy, e.bytes, (e.base as i64 - from).max(0) as u32));
                bytes += e.bytes as usize;
                messages = count;
            }
            next = e.end() as i64;
            last = Some(e);
        }
        let status = if !positions.is_empty() {
            PullStatus::Found
        } else if entries.iter().all(|e| e.phy < log_min) {
            PullStatus::MessageWasRemoving
        } else {
            PullStatus::NoMatchedMessage
        };
        let slow = last.is_some_and(|e| e.phy < hot_from);
        Some(ScanResult { status, next, slow, positions, messages: messages as u64 })
    }

    /// Returns the broker id that the client should pull from next. Without `slaveReadEnable` that is always the
    /// master. A slave sends consumers that have caught up back to its master, as long as it is connected to the
    /// master.
    fn suggested_broker(&self, ask: &PullAsk, slow: bool) -> i64 {
        let config = self.config.borrow();
        match config.role {
            _ if !config.slave_read => 0,
            BrokerRole::Slave if !self.master_is_there() => config.broker_id,
            _ if slow => ask.group.config.which_broker_when_consume_slowly,
            BrokerRole::Slave => 0,
            _ => ask.group.config.broker_id,
        }
    }

    /// Whether the record at `phy` counts as "in memory". As in Apache's broker, its distance from the end of the log
    /// must be within a share of `memory_bytes`.
    pub fn is_hot(&self, config: &uringmq_broker_rules::config::BrokerConfig, phy: PhyOffset) -> bool {
        phy >= self.hot_from(config)
    }

    fn hot_from(&self, config: &uringmq_broker_rules::config::BrokerConfig) -> PhyOffset {
        PhyOffset(self.marks.readable().0.saturating_sub(self.memory_bytes / 100 * config.hot_percent as u64))
    }

    pub(super) fn answer_pull(self: &Rc<Self>, ask: &PullAsk, scan: ScanResult) {
        let (_, min, max) = self.queue_and_bounds(ask.key);
        let suggested = self.suggested_broker(ask, scan.slow);
        let status_code = scan.status.code(ask.offset);
        let corrects_offset = status_code == code::PULL_OFFSET_MOVED && self.config.borrow().offset_check_in_slave;
        let code = match scan.status {
            PullStatus::Found => status_code,
            _ if !corrects_offset && self.is_slave() && suggested != self.config.borrow().broker_id => {
                code::PULL_RETRY_IMMEDIATELY
            }
            _ => status_code,
        };
        self.prefetch_after(ask, &scan.positions, scan.next);
        let bytes = bytes_of(&scan.positions);
        let found = PullFound {
            origin: ask.origin,
            status: scan.status,
            code,
            suggested,
            next: scan.next,
            min,
            max,
            positions: scan.positions,
            asked: ask.offset,
            keeping_rounds: self.queues.keeping_rounds(),
            delta: ask.delta,
            sys_flags: ask.sys_flags,
        };
        if scan.status == PullStatus::Found {
            self.count_found(ask.key.topic, Some(&ask.group.name), Count::of(scan.messages, bytes));
        } else {
            self.count_empty_pull();
        }
        self.offsets.record_pull(
            ask.key,
            &ask.group.name,
            Some(found.next),
            (self.steady_ms(), ask.origin.conn.serial),
        );
        if ask.origin.conn.shard == self.id {
            self.on_pull_found(found);
        } else {
            self.mesh.push(ask.origin.conn.shard, Msg::PullFound(Box::new(found)));
        }
    }

    /// Reads the records that the queue's owner found, and sends the response. Runs on the connection's shard.
    pub fn on_pull_found(self: &Rc<Self>, found: PullFound) {
        if found.origin.oneway {
            return;
        }
        let Some(conn) = self.conns.get(found.origin.conn) else { return };
        let bytes = bytes_of(&found.positions);
        if bytes == 0 {
            return self.write_found(&found, &[]);
        }
        if let Some(reserved) = conn.try_reserve(bytes) {
            return self.read_found(found, reserved);
        }
        let shard = self.clone();
        spawn_local(async move {
            if let Some(reserved) = conn.reserve(bytes).await {
                shard.read_found(found, reserved);
            }
        })
        .detach();
    }

    fn read_found(self: &Rc<Self>, found: PullFound, reserved: Reserved) {
        if let Some(chunks) = self.tail.borrow().get_all(&found.positions) {
            self.count_read(ReadFrom::TailCache);
            return self.write_found(&found, &chunks);
        }
        let mut records = Records::default();
        let cached = self.gather_cached(&found.positions, &mut records);
        if cached == found.positions.len() {
            self.count_read(ReadFrom::BlockCache);
            return self.answer_cold(found, &records);
        }
        let shard = self.clone();
        spawn_unboxed(async move {
            let _reserved = reserved;
            match shard.read_cold(&found, cached, &mut records).await {
                Ok(()) => shard.answer_cold(found, &records),
                Err(e) => shard.respond(found.origin, crate::base::responses::of_error(&e.into())),
            }
        })
        .detach();
    }

    /// Reads the rest of a pull's records, of which the first `cached` were found in a cache. Records in the metrics
    /// whether the read waited for the disk, and logs it if it was slow.
    async fn read_cold(
        self: &Rc<Self>,
        found: &PullFound,
        cached: usize,
        records: &mut Records,
    ) -> Result<(), StoreError> {
        let since = Instant::now();
        let positions = &found.positions[cached..];
        let has_waited = records.wait_for(self.admit_consumer(positions)).await;
        let mut read = std::pin::pin!(self.gather_records(positions, records));
        if !has_waited && let Some(ready) = poll_once(&mut read).await {
            self.count_read(ReadFrom::PageCache);
            return ready;
        }
        let outcome = read.await;
        let waited = since.elapsed();
        self.count_disk_read(waited);
        if waited >= self.slow_limit() {
            tracing::warn!(peer = %found.origin.peer, read_ms = waited.as_millis() as u64, "slow pull");
        }
        outcome
    }

    fn answer_cold(self: &Rc<Self>, mut found: PullFound, records: &Records) {
        let mut parts = records.parts();
        let is_short = parts.iter().map(|part| part.len()).sum::<usize>() < bytes_of(&found.positions);
        if is_short && self.queues.keeping_rounds() != found.keeping_rounds {
            // The missing records may be in kept files now, so the consumer must not pass them.
            parts.clear();
            found.next = found.asked;
        }
        if parts.is_empty() {
            found.status = PullStatus::MessageWasRemoving;
            found.code = code::PULL_RETRY_IMMEDIATELY;
        }
        self.read_ahead_if_dense(found.positions[0].0);
        self.write_found(&found, &parts);
    }

    fn write_found(&self, found: &PullFound, chunks: &[&[u8]]) {
        let Some(conn) = self.conns.get(found.origin.conn) else { return };
        let bytes: usize = chunks.iter().map(|c| c.len()).sum();
        self.count_response_bytes(bytes);
        let delta = found.delta.unwrap_or(0);
        let ext: [(Cow<'_, str>, Value<'_>); 7] = [
            (Cow::Borrowed("suggestWhichBrokerId"), Value::I64(found.suggested)),
            (Cow::Borrowed("nextBeginOffset"), Value::I64(found.next.saturating_add(delta))),
            (Cow::Borrowed("minOffset"), Value::I64(found.min.saturating_add(delta))),
            (Cow::Borrowed("maxOffset"), Value::I64(found.max.saturating_add(delta))),
            (Cow::Borrowed("topicSysFlag"), Value::I64(found.sys_flags.topic.into())),
            (Cow::Borrowed("groupSysFlag"), Value::I64(found.sys_flags.group.into())),
            // The records in the body carry physical queue offsets, to which the client adds this delta.
            (Cow::Borrowed("offsetDelta"), Value::I64(delta)),
        ];
        let ext = if found.delta.is_some() { &ext[..] } else { &ext[..6] };
        let head = Head {
            code: found.code,
            opaque: found.origin.opaque,
            flag: FLAG_RESPONSE,
            remark: Some(found.status.name()),
            ext,
        };
        conn.write_frame(&head, chunks);
    }
}

pub fn bytes_of(positions: &[(PhyOffset, u32, u32)]) -> usize {
    positions.iter().map(|(_, bytes, _)| *bytes as usize).sum()
}

/// Builds an error response to a pull, with the four fields that Java clients unbox without a null check.
pub fn pull_refusal(code: i32, remark: impl Into<Cow<'static, str>>, next: i64) -> Response {
    Response::err(code, remark)
        .with("suggestWhichBrokerId", 0i64)
        .with("nextBeginOffset", next)
        .with("minOffset", 0i64)
        .with("maxOffset", 0i64)
}
