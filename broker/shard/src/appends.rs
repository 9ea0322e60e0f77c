//! Sends records to the writer. The records from one event loop iteration are sent as one group, and acknowledgements
//! return per batch.
//!
//! A *run* is the records of one send, or of one message of the broker's own. A `RunBuilder` encodes it into the
//! shard's current *group*. The run then waits in a slab, whose index goes to the writer in the run's *token*, and
//! returns with the acknowledgement, to [`Shard::on_appended`].
//!
//! A client's send is added with [`Shard::append_send`], and a message of the broker's own with [`Shard::gather_in`] or
//! one of its two variants. Unless that fills the group, nothing goes to the writer until one of these is called:
//!
//! - [`Shard::push_appends`] sends the group now.
//! - [`Shard::push_appends_together`] first lets other ready tasks add to it.
//! - [`Shard::push_appends_after_reads`], for request intake, first lets other readable connections add to it.
pub mod resends;

use crate::Shard;
pub use crate::append_messages::Link;
pub(crate) use crate::append_messages::{AppendGroup, RecordMeta, WriterProperties};
pub use crate::append_messages::{Appended, NotAppended, Receipt, Run, StageTimes};
use crate::append_messages::{CHECKED, TOKEN_INDEX};
use crate::base::responses;
use crate::mesh::Msg;
use crate::stages::Stage;
use crate::traffic::{Count, RequestOutcome};
use resends::Original;
use slab::Slab;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_base::memory::{Account, Pool};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_proto::codes::response;
use uringmq_proto::message::{self, prop};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Checksums, EncodeError, NewRecord, Record};
use uringmq_proto::types::{PhyOffset, QueueKey, QueueOffset, TopicId};
use uringmq_remoting::connection::Conn;
use uringmq_store::StoreError;
use uringmq_store::derived::dispatch;
use uringmq_store::io::ALIGN;

/// The target size of an `AppendGroup`. A group goes to the writer at the end of the event loop iteration, or earlier
/// if one more send as large as the last would exceed this size. Beyond it the buffer's capacity would double. The tail
/// cache keeps these buffers, and would have to copy one that is half empty so as not to waste its memory.
const GROUP_BYTES: usize = 256 * 1024;
/// A send of this size has an `AppendGroup` to itself.
const OWN_GROUP_BYTES: usize = 24 * 1024;
/// The memory overhead of one unacknowledged append, excluding its records.
const RUN_BYTES: usize = 384;
/// With more bytes than this in flight to the disk, an `AppendGroup` whose buffer is less than half full is shrunk
/// before it is sent to the writer, to save memory while it waits.
const BACKLOG_BYTES: usize = 1024 * 1024;
/// The initial capacity of a group's buffer. Reused buffers keep any larger capacity.
const BUFFER_BYTES: usize = 64 * 1024;
/// Digits of the largest queue offset.
const NUMBER_CHARS_MAX: usize = 20;
/// The most buffers kept for reuse.
const SPARE_BUFFERS: usize = 16;

/// A client waiting for its append.
pub struct PendingSend {
    pub conn: Rc<Conn>,
    pub opaque: i32,
    pub oneway: bool,
    /// The queue id that the client requested or the broker picked, even if the message waits in the schedule topic.
    pub queue_id: u32,
    /// For static topics, the logical offset minus the physical offset.
    pub offset_delta: i64,
    pub uniq_key: SmallVec<u8, 40>,
    /// The record lengths of a batch, used to compute its message ids; empty for a single message.
    pub batch_lens: Box<[u32]>,
    /// The recall handle of a timer message; empty for other messages.
    pub recall: Box<str>,
    /// True for a batch stored as one record, whose response carries the batch's unique key.
    pub batch_key: bool,
    pub held_bytes: usize,
}

enum Waiter {
    Send(PendingSend),
    /// A message of the broker's own. Its [`Gathered`] has the receiver.
    Own(flume::Sender<Result<Receipt, NotAppended>>),
}

/// An append that the writer has not acknowledged yet.
struct InFlight {
    waiter: Waiter,
    topic: TopicId,
    messages: u32,
    bytes: usize,
    /// When the `AppendGroup` that holds this append got its first record. The append's wait is measured from then.
    since: Instant,
    /// What each item repeats. Empty unless some item is a resend.
    originals: Box<[Option<Original>]>,
}

/// One shard's appends: the group being filled, and those that await the writer's acknowledgement.
pub struct Appends {
    group: RefCell<Option<Box<AppendGroup>>>,
    pending: RefCell<Slab<InFlight>>,
    in_flight_bytes: Cell<usize>,
    pub memory: Account,
    /// The cached wall-clock time for all sends of this event loop iteration.
    cached_now_ms: Cell<Option<i64>>,
    /// Whether a call of `push_appends` is queued behind the connections that are ready.
    is_push_queued: Cell<bool>,
    spare: RefCell<Vec<Vec<u8>>>,
    delay_levels_ms: Vec<u64>,
}

impl Appends {
    pub fn new(delay_levels_ms: Vec<u64>, pool: Arc<Pool>) -> Self {
        Appends {
            group: RefCell::default(),
            pending: RefCell::default(),
            in_flight_bytes: Cell::new(0),
            memory: Account::new(pool),
            cached_now_ms: Cell::new(None),
            is_push_queued: Cell::new(false),
            spare: RefCell::default(),
            delay_levels_ms,
        }
    }
    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes.get()
    }
    pub fn sends_in_flight(&self) -> u64 {
        self.pending.borrow().iter().filter(|(_, run)| matches!(run.waiter, Waiter::Send(_))).count() as u64
    }

    pub fn delay_levels_ms(&self) -> &[u64] {
        &self.delay_levels_ms
    }

    /// Gives a buffer back for reuse (the tail cache dropped its last reference).
    pub(crate) fn recycle(&self, mut buffer: Vec<u8>) {
        let mut spare = self.spare.borrow_mut();
        if (BUFFER_BYTES..=2 * GROUP_BYTES).contains(&buffer.capacity()) {
            if spare.len() == SPARE_BUFFERS {
                spare.remove(0);
            }
            buffer.clear();
            spare.push(buffer);
        }
    }

    /// Returns an empty buffer with a capacity of at least `bytes`, reusing a spare one if possible.
    pub fn buffer(&self, bytes: usize) -> Vec<u8> {
        let used = self.spare.borrow_mut().pop().filter(|used| used.capacity() >= bytes);
        used.unwrap_or_else(|| Vec::with_capacity(bytes))
    }

    /// Returns an empty buffer of `bytes`, rounded up to whole pages so that similar sends can reuse it.
    fn fitting_buffer(&self, bytes: usize) -> Vec<u8> {
        let bytes = bytes.next_multiple_of(ALIGN);
        let mut spare = self.spare.borrow_mut();
        let found = spare.iter().rposition(|buffer| buffer.capacity() == bytes);
        found.map_or_else(|| Vec::with_capacity(bytes), |at| spare.remove(at))
    }

    fn shrink(&self, group: &mut AppendGroup) {
        let exact = group.bytes.as_slice().to_vec();
        self.recycle(std::mem::replace(&mut group.bytes, exact));
        group.lens.shrink_to_fit();
        group.records.shrink_to_fit();
        group.hashes.shrink_to_fit();
        group.runs.shrink_to_fit();
    }

    fn new_group(&self, from: uringmq_broker_rules::placement::ShardId) -> Box<AppendGroup> {
        let bytes = self.buffer(BUFFER_BYTES);
        let now = Instant::now();
        Box::new(AppendGroup {
            from,
            bytes,
            times: StageTimes { begun: now, pushed: now, taken: now },
            lens: Vec::with_capacity(64),
            records: Vec::with_capacity(64),
            hashes: Vec::with_capacity(128),
            lights: Vec::new(),
            runs: Vec::with_capacity(64),
        })
    }

    /// Records a report that some items of `run`, with `bytes` in all, are duplicates.
    pub(crate) fn record_originals(&self, run: Run, found: Vec<Option<Original>>, bytes: usize) {
        let send = &mut self.pending.borrow_mut()[(run.token & TOKEN_INDEX) as usize];
        send.messages = found.iter().filter(|original| original.is_none()).count() as u32;
        send.bytes -= bytes;
        self.in_flight_bytes.set(self.in_flight_bytes.get() - bytes);
        self.memory.sub(bytes);
        resends::merge(&mut send.originals, found);
    }
}

/// The space that a record reserves for a property whose value, a list of `numbers` offsets, the writer fills in.
pub fn reserved_bytes(name: &str, numbers: usize) -> usize {
    // Two separators end the name and the value, and each number may need a comma.
    name.len() + 2 + numbers * (NUMBER_CHARS_MAX + 1)
}

/// The checksums that new records get, if they have room for them.
pub fn checksums(config: &BrokerConfig) -> Checksums {
    match (config.append_prop_crc, config.record_checksums) {
        (true, _) => Checksums::SealAndProperty,
        (false, true) => Checksums::Seal,
        (false, false) => Checksums::Body,
    }
}

/// A message that the broker itself stores, such as a due delayed message or a send-back.
#[derive(Clone)]
pub struct NewMessage<'a> {
    pub topic: &'a Arc<Topic>,
    pub queue: u32,
    pub flag: i32,
    pub sys_flag: i32,
    pub born_timestamp_ms: i64,
    pub born_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_transaction_offset: i64,
    pub body: &'a [u8],
    pub properties: &'a str,
    /// Under SYNC_FLUSH, whether the acknowledgement waits until the message is on stable storage.
    pub wait_durable: bool,
}

impl<'a> NewMessage<'a> {
    /// A message that the broker itself produces now, for queue 0. Its acknowledgement does not wait for a sync.
    pub fn own(shard: &Shard, topic: &'a Arc<Topic>, properties: &'a str, body: &'a [u8]) -> Self {
        NewMessage {
            topic,
            queue: 0,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: shard.now_ms(),
            born_host: shard.store_host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            properties,
            wait_durable: false,
        }
    }

    /// Copies a stored message to another topic and queue, with new properties. Its acknowledgement does not wait for a
    /// sync.
    pub fn copy_of(record: &Record<'a>, topic: &'a Arc<Topic>, queue: u32, properties: &'a str) -> Self {
        NewMessage {
            topic,
            queue,
            flag: record.flag,
            sys_flag: record.sys_flag,
            born_timestamp_ms: record.born_timestamp_ms,
            born_host: record.born_host,
            reconsume_times: record.reconsume_times,
            prepared_transaction_offset: 0,
            body: record.body,
            properties,
            wait_durable: false,
        }
    }
}

/// A handle for awaiting the append of a message that the broker itself stores.
pub struct Gathered(flume::Receiver<Result<Receipt, NotAppended>>);

impl Gathered {
    pub async fn stored(self) -> Result<Receipt, StoreError> {
        match self.outcome().await {
            Some(outcome) => outcome.map_err(NotAppended::to_error),
            None => Err(StoreError::Poisoned { op: "append while stopping", at: PhyOffset(0) }),
        }
    }

    /// The writer's response, or `None` if the shard has stopped without one.
    pub async fn outcome(self) -> Option<Result<Receipt, NotAppended>> {
        self.0.recv_async().await.ok()
    }
}

/// Adds one message or client batch to the shard's current `AppendGroup`. Dropping it without `finish` removes the
/// records again.
pub struct RunBuilder<'s> {
    appends: &'s Appends,
    /// Always `Some`, until `drop` returns the group to `appends`.
    group: Option<Box<AppendGroup>>,
    /// The run so far. Until `finish`, its token holds only flags.
    start: Run,
    checksums: Checksums,
    /// The part of `start.bytes` that checksums take.
    checksum_bytes: usize,
    /// The most bytes that fit into a segment.
    bytes_max: usize,
}

impl<'s> RunBuilder<'s> {
    pub fn new(shard: &'s Shard, key: QueueKey) -> Self {
        let appends = &shard.appends;
        let group = appends.group.borrow_mut().take().unwrap_or_else(|| appends.new_group(shard.id));
        let late = WriterProperties { first_light: group.lights.len() as u32, ..WriterProperties::default() };
        let start = Run {
            token: 0,
            key,
            numbered: true,
            wait_durable: true,
            first_record: group.records.len() as u32,
            record_count: 0,
            at: group.bytes.len() as u32,
            bytes: 0,
            late,
        };
        let config = shard.config.borrow();
        let bytes_max = config.segment_bytes as usize - BLANK_BYTES_MIN;
        RunBuilder { appends, group: Some(group), start, checksums: checksums(&config), checksum_bytes: 0, bytes_max }
    }

    /// Has the writer check the records for resends, if `is_checked`.
    pub fn check_if(&mut self, is_checked: bool) {
        if is_checked {
            self.start.token |= CHECKED;
        }
    }

    fn group(&mut self) -> &mut AppendGroup {
        self.group.as_mut().expect("held until drop")
    }

    /// Encodes one record, and computes its tag code and index key hashes.
    pub fn record(&mut self, r: &NewRecord<'_>, keys: &KeyProps<'_>) -> Result<(), EncodeError> {
        let delay_levels = &self.appends.delay_levels_ms;
        let group = self.group.as_mut().expect("held until drop");
        let before = group.bytes.len();
        self.checksum_bytes += record::encode_with(&mut group.bytes, r, self.checksums, self.bytes_max)?.bytes();
        let bytes = group.bytes.len() - before;
        let hash_from = group.hashes.len() as u32;
        keys.each_hash(r.topic, |h| group.hashes.push(h));
        let delayed = r.topic == uringmq_proto::names::SCHEDULE_TOPIC && keys.delay_level > 0;
        let tags_code = if delayed {
            dispatch::level_delay_ms(keys.delay_level, delay_levels)
        } else {
            message::tags_code(keys.tags)
        };
        group.lens.push(bytes as u32);
        let hash_count = (group.hashes.len() as u32 - hash_from) as u16;
        group.records.push(RecordMeta { bytes: bytes as u32, tags_code, delayed, hash_from, hash_count });
        self.start.record_count += 1;
        self.start.bytes += bytes as u32;
        Ok(())
    }

    /// Like `record`, but reserves property space for the queue offsets that the writer fills in. They are needed for
    /// an inner batch of `messages` messages (0 if it is not one), and for the light queues `lights`. Such a record
    /// must be the only one of its run.
    pub fn record_late(
        &mut self,
        r: &NewRecord<'_>,
        keys: &KeyProps<'_>,
        messages: u16,
        lights: &[QueueKey],
    ) -> Result<(), EncodeError> {
        if messages == 0 && lights.is_empty() {
            return self.record(r, keys);
        }
        let mut reserved = 0;
        if messages > 0 {
            reserved += reserved_bytes(prop::INNER_BASE, 1);
        }
        if !lights.is_empty() {
            reserved += reserved_bytes(prop::INNER_MULTI_QUEUE_OFFSET, lights.len());
        }
        let mut more = r.more_properties.to_owned();
        more.extend(std::iter::repeat_n(message::VALUE_END, reserved));
        self.record(&NewRecord { more_properties: &more, ..*r }, keys)?;
        let group = self.group();
        let first_light = group.lights.len() as u32;
        group.lights.extend(lights.iter().map(|key| (*key, QueueOffset(0))));
        let light_count = lights.len() as u16;
        self.start.late = WriterProperties { reserved: reserved as u32, messages, first_light, light_count };
        Ok(())
    }

    pub fn bytes(&self) -> usize {
        self.start.bytes as usize
    }
    /// The size that `maxMessageSize` limits.
    pub fn bytes_without_checksums(&self) -> usize {
        self.bytes() - self.checksum_bytes
    }
    /// Whether some record had no room for all its checksums.
    pub fn lacks_checksums(&self) -> bool {
        self.checksum_bytes < self.start.record_count as usize * self.checksums.bytes()
    }
    /// A *seal* is UringMQ's checksum of a whole record. If only their seals keep the records from fitting into a
    /// segment, removes the records and returns true. The caller then adds them again, and they get no seals.
    pub fn restart_unsealed(&mut self) -> bool {
        let fits_only_unsealed = self.bytes() > self.bytes_max && self.bytes_without_checksums() <= self.bytes_max;
        if !fits_only_unsealed || self.checksums != Checksums::Seal {
            return false;
        }
        self.roll_back();
        self.start.record_count = 0;
        self.start.bytes = 0;
        self.checksums = Checksums::Body;
        self.checksum_bytes = 0;
        true
    }
    pub fn lens(&self) -> &[u32] {
        let group = self.group.as_ref().expect("held until drop");
        &group.lens[self.start.first_record as usize..]
    }

    /// Adds the run to the group. Returns whether the group is full, so that the caller must push it now.
    fn finish(mut self, waiter: Waiter, numbered: bool, wait_durable: bool) -> bool {
        let bytes = self.start.bytes as usize;
        let group = self.group.as_mut().expect("held until drop");
        if group.runs.is_empty() {
            group.times.begun = Instant::now();
        }
        let topic = self.start.key.topic;
        let messages = self.start.record_count.max(self.start.late.messages.into());
        let in_flight =
            InFlight { waiter, topic, messages, bytes, since: group.times.begun, originals: Box::default() };
        let index = self.appends.pending.borrow_mut().insert(in_flight) as u32;
        self.appends.in_flight_bytes.set(self.appends.in_flight_bytes.get() + bytes);
        self.appends.memory.add(bytes + RUN_BYTES);
        group.runs.push(Run { token: index | self.start.token, numbered, wait_durable, ..self.start });
        let (at, first_record) = (group.bytes.len() as u32, group.records.len() as u32);
        let first_light = group.lights.len() as u32;
        self.start.at = at; // so that `drop` rolls nothing back
        self.start.first_record = first_record;
        self.start.late.first_light = first_light;
        at as usize + bytes > GROUP_BYTES || bytes >= OWN_GROUP_BYTES
    }

    fn roll_back(&mut self) {
        let (at, first_record) = (self.start.at as usize, self.start.first_record as usize);
        let first_light = self.start.late.first_light as usize;
        let group = self.group();
        group.bytes.truncate(at);
        group.records.truncate(first_record);
        group.lens.truncate(first_record);
        group.lights.truncate(first_light);
    }
}

impl Drop for RunBuilder<'_> {
    fn drop(&mut self) {
        self.roll_back();
        *self.appends.group.borrow_mut() = self.group.take();
    }
}

/// The properties that determine a record's consume queue and key index entries, parsed in one pass.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyProps<'a> {
    pub uniq_key: Option<&'a str>,
    pub keys: Option<&'a str>,
    pub tags: Option<&'a str>,
    /// The value of the `DELAY` property; 0 if it is absent or not a number.
    pub delay_level: i32,
    pub indexed: bool,
}

impl<'a> KeyProps<'a> {
    pub fn of(properties: &'a str, indexed: bool) -> Self {
        let mut found = KeyProps { indexed, ..KeyProps::default() };
        for (name, value) in message::properties(properties) {
            match name {
                prop::UNIQ_KEY => found.uniq_key = Some(value),
                prop::KEYS => found.keys = Some(value),
                prop::TAGS => found.tags = Some(value),
                prop::DELAY => found.delay_level = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        found
    }

    fn each_hash(&self, topic: &str, each: impl FnMut(u32)) {
        if self.indexed {
            record::index_hashes(topic, self.uniq_key, self.keys, self.tags, each);
        }
    }
}

impl Shard {
    /// Returns the wall-clock time in ms, read once for all sends from one socket read.
    pub fn cached_now_ms(&self) -> i64 {
        let now_ms = self.appends.cached_now_ms.get().unwrap_or_else(|| self.now_ms());
        self.appends.cached_now_ms.set(Some(now_ms));
        now_ms
    }

    /// Sends the records gathered in this event loop iteration to the writer.
    pub fn push_appends(&self) {
        self.appends.cached_now_ms.set(None);
        let group = {
            let mut slot = self.appends.group.borrow_mut();
            match &*slot {
                Some(g) if !g.runs.is_empty() => slot.take(),
                _ => None,
            }
        };
        if let Some(mut group) = group {
            if self.appends.in_flight_bytes() > BACKLOG_BYTES && group.bytes.len() < group.bytes.capacity() / 2 {
                self.appends.shrink(&mut group);
            }
            group.times.pushed = Instant::now();
            self.stages.took(Stage::Gather, group.times.pushed - group.times.begun);
            self.mesh.push(self.writer_shard, Msg::Append(group));
        }
    }

    /// Ends a socket read. The group goes to the writer once the other readable connections have added their records.
    pub fn push_appends_after_reads(&self) {
        self.appends.cached_now_ms.set(None);
        let has_runs = self.appends.group.borrow().as_ref().is_some_and(|group| !group.runs.is_empty());
        if has_runs && !self.appends.is_push_queued.get() {
            self.appends.is_push_queued.set(true);
            let push = |shard: Rc<Shard>| {
                shard.appends.is_push_queued.set(false);
                shard.push_appends();
            };
            self.post(self.id, push);
        }
    }

    /// Prepares for a send whose records take about `bytes`. A large one gets a group and a buffer of its own size, so
    /// that it is not copied to grow the buffer, to split the group, or to fit the tail cache.
    pub fn expect_send(&self, bytes: usize) {
        if bytes < OWN_GROUP_BYTES {
            return;
        }
        self.push_appends();
        let mut slot = self.appends.group.borrow_mut();
        let group = slot.get_or_insert_with(|| self.appends.new_group(self.id));
        self.appends.recycle(std::mem::take(&mut group.bytes));
        group.bytes = self.appends.fitting_buffer(bytes);
    }

    /// Like `push_appends`, but yields first, so that other ready request tasks can add their records to the same
    /// `AppendGroup`.
    pub async fn push_appends_together(&self) {
        futures_lite::future::yield_now().await;
        self.push_appends();
    }

    /// Queues the records of a client's send. The client gets its response once they are synced and replicated as the
    /// settings require. That holds with `WAIT=false` too, which some client libraries set unasked.
    pub fn append_send(&self, run: RunBuilder<'_>, pending: PendingSend) {
        let numbered = true;
        let wait_durable = true;
        let is_group_full = run.finish(Waiter::Send(pending), numbered, wait_durable);
        if is_group_full {
            self.push_appends();
        }
    }

    /// Adds a message that the broker itself stores to the shard's current `AppendGroup`. It is also dispatched to the
    /// light queues (LMQ) in `lights`. The caller must call `push_appends` before awaiting the result.
    pub fn gather_in(&self, m: &NewMessage<'_>, lights: &[QueueKey]) -> Result<Gathered, StoreError> {
        self.gather_checked(m, lights, false)
    }

    /// Like `gather_in`. If the message `is_checked` and is a resend, the result is that of the first one.
    pub fn gather_checked(
        &self,
        m: &NewMessage<'_>,
        lights: &[QueueKey],
        is_checked: bool,
    ) -> Result<Gathered, StoreError> {
        self.gather_run(m, lights, is_checked, None)
    }

    /// Like `gather_in`, for a message that is part of this shard's chain: see [`Link`].
    pub fn gather_linked(&self, m: &NewMessage<'_>, link: Link) -> Result<Gathered, StoreError> {
        self.gather_run(m, &[], false, Some(link))
    }

    fn gather_run(
        &self,
        m: &NewMessage<'_>,
        lights: &[QueueKey],
        is_checked: bool,
        link: Option<Link>,
    ) -> Result<Gathered, StoreError> {
        let key = QueueKey { topic: m.topic.id, queue: m.queue };
        // A copied message must not keep the original's light queue offsets. The writer assigns new ones if needed.
        let has_offsets = m.properties.contains(prop::INNER_MULTI_QUEUE_OFFSET);
        let stripped = has_offsets.then(|| message::without(m.properties, &[prop::INNER_MULTI_QUEUE_OFFSET]));
        let properties = stripped.as_deref().unwrap_or(m.properties);
        let keys = KeyProps::of(properties, true);
        let record = NewRecord {
            topic: &m.topic.name,
            queue_id: m.queue,
            flag: m.flag,
            sys_flag: m.sys_flag,
            born_timestamp_ms: m.born_timestamp_ms,
            born_host: m.born_host,
            store_host: self.store_host,
            reconsume_times: m.reconsume_times,
            prepared_transaction_offset: m.prepared_transaction_offset,
            body: m.body,
            properties,
            more_properties: "",
        };
        let is_batch_queue = m.topic.form() == QueueType::Batch;
        let messages = if is_batch_queue { dispatch::inner_count(m.sys_flag, m.properties) } else { None };
        let (tx, rx) = flume::bounded(1);
        let mut run = RunBuilder::new(self, key);
        run.check_if(is_checked);
        if let Some(link) = link {
            run.start.token |= link.token_bit();
        }
        run.record_late(&record, &keys, messages.unwrap_or(0), lights).map_err(|_| StoreError::TooLarge {
            bytes: properties.len() + m.topic.name.len(),
            max: record::PROPERTIES_BYTES_MAX,
        })?;
        let numbered = true;
        let is_group_full = run.finish(Waiter::Own(tx), numbered, m.wait_durable);
        if is_group_full {
            self.push_appends();
        }
        Ok(Gathered(rx))
    }

    /// Responds to the sends that have waited longer than `timeout`, and returns their count. Their appends are not
    /// cancelled.
    pub fn answer_overdue(&self, timeout: Duration, answer: impl Fn(&PendingSend)) -> usize {
        let now = Instant::now();
        let mut count = 0;
        for (_, InFlight { waiter, since, .. }) in self.appends.pending.borrow_mut().iter_mut() {
            if let Waiter::Send(send) = waiter
                && !send.oneway
                && now - *since > timeout
            {
                answer(send);
                self.count_request(RequestOutcome::of_send(response::FLUSH_DISK_TIMEOUT, false), now - *since);
                send.oneway = true; // prevents a second response
                count += 1;
            }
        }
        count
    }

    /// The sends, and the broker's own appends, that wait for the writer.
    pub fn waiting_appends(&self) -> usize {
        self.appends.pending.borrow().len()
    }

    pub fn on_appended(
        self: &Rc<Self>,
        appended: Appended,
        answer: impl Fn(PendingSend, Result<Receipt, NotAppended>, &[Option<Original>]),
    ) {
        let arrived = Instant::now();
        self.stages.took(Stage::Back, arrived - appended.sent);
        let slow = self.slow_limit();
        for (token, outcome) in appended.acks {
            let InFlight { waiter, topic, messages, bytes, since, originals } =
                self.appends.pending.borrow_mut().remove((token & TOKEN_INDEX) as usize);
            if outcome.is_ok() && messages > 0 {
                let waited = matches!(waiter, Waiter::Send(_)).then(|| arrived - since);
                self.count_stored(topic, Count::of(messages.into(), bytes), waited);
                if let Waiter::Send(send) = &waiter
                    && waited >= Some(slow)
                {
                    self.log_slow_send(send.conn.peer(), topic, since, appended.sent);
                }
            }
            self.appends.in_flight_bytes.set(self.appends.in_flight_bytes.get() - bytes);
            self.appends.memory.sub(bytes + RUN_BYTES);
            match waiter {
                Waiter::Send(send) => {
                    let code = match outcome {
                        Ok(receipt) if receipt.replicated => response::SUCCESS,
                        Ok(_) => response::FLUSH_SLAVE_TIMEOUT,
                        Err(refusal) => responses::code_of(&refusal.to_error().into()),
                    };
                    self.count_request(RequestOutcome::of_send(code, send.oneway), arrived - since);
                    answer(send, outcome, &originals);
                }
                Waiter::Own(tx) => {
                    let _ = tx.send(outcome);
                }
            }
        }
        self.stages.since(Stage::Answer, arrived);
    }
}
