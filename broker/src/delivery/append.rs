//! Stores the messages that the broker itself produces: a new one with [`store`] or [`gather`], and a copy of a stored
//! one with [`NewCopy`]. The delivery services make a copy when a message is due, committed, retried or in an expiring
//! segment.
//!
//! A timer, delayed or half message first *waits* in a system topic, and names its real topic in `REAL_TOPIC`.
//! Meanwhile that topic, or the group of a retry, can be deleted and even recreated. The record is then an *orphan*,
//! and must not reach the new topic. Only a comparison of its log offset with that of the deletion shows this, and a
//! copy has a later offset. So every copy is checked here, at the last moment. An orphan is dropped, unless it is
//! *held* because the deletion can still be undone ([`deleted_topics`]). A message that a limit or a purge has dropped
//! gets no copy either, and nor does a retry of it.
//!
//! A copy takes these steps:
//! 1. [`NewCopy::new`] checks the source, chooses the queue ([`moved`]), and fits the properties ([`Edits`]).
//! 2. [`NewCopy::gather`] adds it to the shard's append group, which `Shard::push_appends` submits to the writer.
//! 3. [`PendingCopy::stored`] waits for the result. Only then may the caller count the source as done.
mod deleted_topics;
mod moved;
pub(crate) mod void_pop;

pub(crate) use deleted_topics::{held_until, is_held};

use crate::control::Control;
use crate::delivery::light_queues::{self, LightKeys, LightQueues, Limits};
use moved::Place;
use std::rc::Rc;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::copies::destination::{destination, properties_room};
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::metadata::generations::drops::retry_stamp;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::placement::{self, ShardId};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::{Gathered, NewMessage, Receipt, checksums, reserved_bytes};
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::sharded::{Remote, Sharded};
use uringmq_broker_shard::writer::dedup::stamp::{DedupStamp, OWN_COPY};
use uringmq_proto::held::Contents;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_runtime::spawn_local;
use uringmq_store::StoreError;

/// Stores waiting messages again. Every shard has an instance.
pub(crate) struct Copies {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Copies>,
    pub(crate) control: Remote<Control>,
    light_queues: &'static LightQueues,
}

impl Copies {
    pub(crate) fn new(shards: Sharded<Copies>, control: Remote<Control>, light_queues: &'static LightQueues) -> Self {
        Copies { shard: shards.shard().clone(), shards, control, light_queues }
    }
}

/// The smallest batch of due messages that shard 0 hands to another shard for encoding. Encoding fewer messages takes
/// less time than waking that shard.
const SHARED_BATCH_MIN: usize = 16;

/// The record to copy. The copy gets its flags, born time, born host and reconsume count.
#[derive(Clone, Copy)]
pub(crate) enum CopyOf<'a> {
    /// A record that waits in the given system topic. It belongs to its `REAL_TOPIC`.
    Waiting(Record<'a>, &'static str),
    /// A record that belongs to the topic in which it is stored.
    Queued(Record<'a>),
}

/// Where a copy goes.
pub(crate) enum To {
    /// The `REAL_TOPIC` and `REAL_QID` of the source, which must be [`CopyOf::Waiting`].
    Real,
    /// A queue of the system topic in which the copy waits.
    Wait(&'static str, u32),
    /// The first queue of a retry or dead-letter topic.
    Topic(Arc<Topic>),
    /// Another queue of a retry topic.
    Queue(Arc<Topic>, u32),
}

pub(crate) enum NotStored {
    /// Nobody can receive the message any more, for the given reason. Only then may the caller drop the source.
    Obsolete(&'static str),
    /// The caller must keep the source, and try again.
    Later(StoreError),
}

const DELETED: NotStored = NotStored::Obsolete("its topic or group was deleted");
const DROPPED: NotStored = NotStored::Obsolete("a limit or a purge has dropped it");

impl From<StoreError> for NotStored {
    fn from(error: StoreError) -> Self {
        NotStored::Later(error)
    }
}

/// Turns [`NotStored::Obsolete`] into `None`.
pub(crate) fn unless_obsolete<T>(outcome: Result<T, NotStored>) -> Result<Option<T>, StoreError> {
    match outcome {
        Ok(copy) => Ok(Some(copy)),
        Err(NotStored::Obsolete(_)) => Ok(None),
        Err(NotStored::Later(error)) => Err(error),
    }
}

/// A copy that has passed the checks for deletions, and fits into a record. Do not await before gathering or storing
/// it: a topic that is deleted and recreated meanwhile would receive the old message.
pub(crate) struct NewCopy<'a> {
    copies: &'a Copies,
    source: Record<'a>,
    topic: Arc<Topic>,
    place: Place,
    /// The light queues that list the copy too.
    lights: LightKeys,
    /// The copy's properties and body.
    contents: Contents<'a>,
    /// Whether the copy goes to a system topic ([`To::Wait`]).
    waits_again: bool,
    /// See [`NewCopy::linked`].
    link: i64,
    wait_durable: bool,
}

impl<'a> NewCopy<'a> {
    /// Prepares a copy. For a waiting source, call it on the shard that [`encoder`] chooses.
    ///
    /// A held source survives only with [`To::Wait`]; with any other destination it is obsolete. So the caller must ask
    /// [`is_held`] or [`held_until`] before it chooses `to`.
    pub(crate) fn new(copies: &'a Copies, copy_of: CopyOf<'a>, to: To, mut edits: Edits) -> Result<Self, NotStored> {
        let shard = &copies.shard;
        let waits_again = matches!(to, To::Wait(..));
        let stays_held = waits_again && matches!(&copy_of, CopyOf::Waiting(record, _) if is_held(shard, record));
        let real_queue = if stays_held { None } else { check_source(shard, &copy_of, waits_again)? };
        let (CopyOf::Waiting(source, _) | CopyOf::Queued(source)) = copy_of;

        let contents = undo_hold(shard, &source, &mut edits);
        if !waits_again {
            edits.keep_if_they_fit(&[prop::REAL_TOPIC, prop::REAL_QID]);
        }
        replace_dedup_stamp(&source, &mut edits);
        name_retried(&copy_of, &to, &mut edits);

        let (topic, place) = route(shard, to, real_queue)?;
        let lights = light_queues::keys_for(copies.light_queues, &topic, source.properties, Limits::AlreadyMet)?;
        let mut copy =
            NewCopy { copies, source, topic, place, lights, contents, waits_again, link: 0, wait_durable: false };
        copy.fit_properties(&edits, stays_held)?;
        Ok(copy)
    }

    /// Applies `edits`, and marks a copy that `stays_held`. Fails if the required properties do not fit into a record.
    ///
    /// Two later additions share the room for properties, and neither can fail the copy:
    /// - The offsets in the light queues. All optional properties give way to them.
    /// - Checksums, which a record gets only if they fit. Only informational properties give way to them.
    fn fit_properties(&mut self, edits: &Edits, stays_held: bool) -> Result<(), StoreError> {
        let NewCopy { copies, source, topic, lights, contents, .. } = self;
        let shard = &copies.shard;
        let segment_bytes = shard.config.borrow().segment_bytes as usize;
        let copy = Record { topic: &topic.name, store_host: shard.store_host, body: &contents.body, ..*source };
        let room = properties_room(&copy, segment_bytes);
        let offsets_bytes =
            if lights.is_empty() { 0 } else { reserved_bytes(prop::INNER_MULTI_QUEUE_OFFSET, lights.len()) };
        let checksum_bytes = checksums(&shard.config.borrow()).bytes();

        let edited = edits.apply_within(&contents.properties, room.saturating_sub(offsets_bytes), checksum_bytes);
        contents.properties = edited.into();
        if stays_held {
            contents.hold(deleted_topics::generation_offset(shard, source), room.saturating_sub(checksum_bytes));
        }

        let bytes = contents.properties.len();
        if bytes > room {
            return Err(StoreError::TooLarge { bytes, max: room });
        }
        // A send makes sure of this room, unless light queues were disabled at that time.
        if bytes + offsets_bytes > room {
            warn!(topic = %topic.name, "no room for light queue offsets; the message goes only to its topic");
            lights.clear();
        }
        Ok(())
    }

    /// Sets the prepared transaction offset, by which a copy names its source.
    pub(crate) fn linked(self, link: i64) -> Self {
        NewCopy { link, ..self }
    }

    /// Sets whether the result waits for a sync and for the replicas, as a send does.
    pub(crate) fn durable(self, wait_durable: bool) -> Self {
        NewCopy { wait_durable, ..self }
    }

    pub(crate) fn properties(&self) -> &str {
        &self.contents.properties
    }

    /// As [`gather`], but a copy for a moved queue is sent at once. After any error the caller must keep the source.
    pub(crate) fn gather(&self) -> Result<PendingCopy, StoreError> {
        let queue = match self.place {
            Place::Here(queue) => queue,
            Place::Moved(logical) => return Ok(self.send_to_leader(logical)),
        };
        let message = NewMessage {
            prepared_transaction_offset: self.link,
            wait_durable: self.wait_durable,
            body: &self.contents.body,
            ..NewMessage::copy_of(&self.source, &self.topic, queue, self.properties())
        };
        // The writer's table of resends must see every commit. Even one without a stamp can be a recall, or replace the
        // table's entry for its id or key.
        let is_checked = self.source.topic == names::TRANS_HALF_TOPIC;
        self.copies.shard.gather_checked(&message, &self.lights, is_checked).map(PendingCopy::Here)
    }

    /// Has shard 0 send the copy to the broker that now leads this queue of a static topic.
    fn send_to_leader(&self, logical_queue: i32) -> PendingCopy {
        let due = moved::Due::new(&self.source, &self.contents, &self.topic.name, logical_queue);
        let (done, outcome) = flume::bounded(1);
        let send = move |copies: &'static Copies| {
            spawn_local(async move { drop(done.send(due.send(copies).await)) }).detach();
        };
        self.copies.shards.post(0, send);
        // No record of this log stands for the copy, so its receipt names the source.
        let receipt = Receipt {
            phy: PhyOffset(self.source.phy_offset as u64),
            queue_offset: QueueOffset(self.source.queue_offset as u64),
            store_timestamp_ms: self.source.store_timestamp_ms,
            replicated: true,
        };
        PendingCopy::Moved(outcome, receipt)
    }

    /// As [`store`]. After any error the caller must keep the source.
    pub(crate) async fn store(&self) -> Result<Receipt, StoreError> {
        let gathered = self.gather()?;
        self.copies.shard.push_appends();
        gathered.stored().await
    }
}

/// Fails if the source was dropped, if its topic or group was deleted, or if it names no valid destination. For a
/// waiting source, returns its real topic and queue.
fn check_source(shard: &Shard, source: &CopyOf<'_>, waits_again: bool) -> Result<Option<(Arc<Topic>, u32)>, NotStored> {
    match source {
        CopyOf::Queued(record) | CopyOf::Waiting(record, _) if is_dropped(shard, record) => Err(DROPPED),
        CopyOf::Queued(record) if is_deleted(shard, record.topic, record) => Err(DELETED),
        CopyOf::Queued(_) => Ok(None),
        CopyOf::Waiting(record, waits_in) => {
            let (topic, queue) = live_destination(shard, record, waits_in)?;
            // The real topic of a POP checkpoint is the revive topic. The topic that was popped is in its body.
            let is_pop_record = topic.name.starts_with(names::REVIVE_LOG_PREFIX);
            if waits_again && is_pop_record && void_pop::is_void_record(shard, record) {
                return Err(DELETED);
            }
            Ok(Some((topic, queue)))
        }
    }
}

/// Returns the source's properties and body as they were before any hold, and makes `edits` remove the hold's mark.
fn undo_hold<'a>(shard: &Shard, source: &Record<'a>, edits: &mut Edits) -> Contents<'a> {
    if !deleted_topics::may_have_held_copies(shard) {
        return Contents::as_stored(source);
    }
    edits.remove(&[prop::HELD_FROM]);
    Contents::of(source)
}

/// The writer's table of resends must not take a copy for a new send, so the copy loses its source's `DEDUP_STAMP`.
/// A half message keeps its stamp, because it is checked for resends at its commit.
fn replace_dedup_stamp(source: &Record<'_>, edits: &mut Edits) {
    let is_half = matches!(source.topic, names::TRANS_HALF_TOPIC | names::TRANS_CHECK_MAX_TIME_TOPIC);
    if !is_half && DedupStamp::find(source.properties).is_some() {
        edits.set(prop::DEDUP_STAMP, OWN_COPY);
    }
}

/// A retry names the message that it retries, so that both are dropped together. A dead letter stands for itself.
fn name_retried(source: &CopyOf<'_>, to: &To, edits: &mut Edits) {
    match (source, to) {
        (CopyOf::Waiting(..), _) => edits.keep_if_they_fit(&[prop::RETRY_OF]),
        (CopyOf::Queued(_), To::Topic(topic)) if topic.name.starts_with(names::DLQ_PREFIX) => {
            edits.remove(&[prop::RETRY_OF]);
        }
        // A half message that moves between system topics is no retry.
        (CopyOf::Queued(record), _) if names::is_system_topic(record.topic) => {}
        (CopyOf::Queued(record), _) => edits.set_if_it_fits(prop::RETRY_OF, &retry_stamp(record)),
    }
}

/// The topic and queue that `to` stands for. `real_queue` comes from [`check_source`].
fn route(shard: &Shard, to: To, real_queue: Option<(Arc<Topic>, u32)>) -> Result<(Arc<Topic>, Place), StoreError> {
    Ok(match to {
        To::Real => {
            let (topic, queue) = real_queue.expect("only a waiting message has a real topic");
            let place = moved::place_of(shard, &topic.name, queue);
            (topic, place)
        }
        To::Wait(name, queue) => (shard.topic(name).ok_or_else(stopping)?, Place::Here(queue)),
        To::Topic(topic) => (topic, Place::Here(0)),
        To::Queue(topic, queue) => (topic, Place::Here(queue)),
    })
}

/// A copy that is on its way to the writer, or to the broker to which its queue has moved.
pub(crate) enum PendingCopy {
    Here(Gathered),
    Moved(flume::Receiver<Result<(), StoreError>>, Receipt),
}

impl PendingCopy {
    pub(crate) async fn stored(self) -> Result<Receipt, StoreError> {
        match self {
            PendingCopy::Here(gathered) => gathered.stored().await,
            PendingCopy::Moved(outcome, receipt) => {
                outcome.recv_async().await.map_err(|_| stopping())?.map(|()| receipt)
            }
        }
    }
}

/// Parses a source. Callers pass an empty slice for a record that is missing.
pub(crate) fn parse(stored: &[u8]) -> Result<Record<'_>, NotStored> {
    match record::parse(stored, false) {
        Ok(Found::Record(record)) => Ok(record),
        _ => Err(NotStored::Obsolete("record is missing or corrupt")),
    }
}

/// Chooses the shard that encodes the copies of these waiting records.
///
/// Only shard 0 creates light queues. It also deletes topics, so only there does a copy that `waits_again` reach the
/// log before a concurrent deletion. If shard 0 owns no queues, it hands other large batches on, to stay free for the
/// other delay levels and for enqueuing timers.
pub(crate) fn encoder<'a>(
    shard: &Shard,
    mut batch: impl ExactSizeIterator<Item = &'a [u8]>,
    waits_again: bool,
) -> ShardId {
    let is_small = batch.len() < SHARED_BATCH_MIN;
    if waits_again || batch.any(|stored| light_queues::are_named_in(shard, stored)) {
        return 0;
    }
    let shards_with_queues = placement::serving(shard.shards);
    if is_small || shards_with_queues.contains(&shard.id) { shard.id } else { fastrand::u16(shards_with_queues) }
}

pub(super) struct Stored {
    pub receipt: Receipt,
    /// Whether the copy is in a system topic, and so not delivered yet.
    pub waits_again: bool,
}

/// Stores a `copy` of each item, in order, on the shard `encoder`. Returns the items with their outcomes. Fails as a
/// whole only if that shard has stopped.
pub(super) async fn store_batch<S, T: Send + 'static>(
    shards: &Sharded<S>,
    encoder: ShardId,
    items: Vec<T>,
    copy: for<'a> fn(&'a S, &'a T) -> Result<NewCopy<'a>, NotStored>,
) -> Result<Vec<(T, Result<Stored, NotStored>)>, StoreError> {
    let instances = shards.instances();
    let stored = shards.shard().run_on(encoder, move |encoder| async move {
        let gathered: Vec<Result<_, NotStored>> = items
            .iter()
            .map(|item| copy(instances.on(&encoder), item).and_then(|copy| Ok((copy.gather()?, copy.waits_again))))
            .collect();
        encoder.push_appends();
        let mut outcomes = Vec::with_capacity(items.len());
        for (item, copy) in items.into_iter().zip(gathered) {
            let stored = async {
                let (gathered, waits_again) = copy?;
                Ok(Stored { receipt: gathered.stored().await?, waits_again })
            };
            outcomes.push((item, stored.await));
        }
        outcomes
    });
    stored.await.ok_or_else(stopping)
}

/// Like [`destination`], but also rejects an [orphan](is_orphan).
fn live_destination(shard: &Shard, record: &Record<'_>, waits_in: &str) -> Result<(Arc<Topic>, u32), NotStored> {
    let found = destination(record, waits_in, |name| shard.topic(name)).map_err(NotStored::Obsolete)?;
    if is_orphan(shard, record) { Err(DELETED) } else { Ok(found) }
}

/// Whether `topic` was deleted after the record was stored.
pub(crate) fn is_deleted(shard: &Shard, topic: &str, record: &Record<'_>) -> bool {
    shard.generations.borrow().is_deleted(topic, deleted_topics::generation_offset(shard, record))
}

/// Whether a limit or a purge has dropped the record, or the message that it retries.
pub(crate) fn is_dropped(shard: &Shard, record: &Record<'_>) -> bool {
    shard.generations.borrow().has_dropped(record)
}

/// Whether the destination topic or group of a waiting record was deleted after the record was stored, or the record is
/// a retry of a dropped message.
pub(crate) fn is_orphan(shard: &Shard, record: &Record<'_>) -> bool {
    let properties = record.properties;
    let phy = PhyOffset(deleted_topics::generation_offset(shard, record));
    message::property(properties, prop::REAL_TOPIC)
        .is_some_and(|topic| shard.generations.borrow().is_orphan(topic, properties, phy))
        || is_dropped(shard, record)
}

/// Submits one message to the writer immediately, and waits until it is stored.
pub(crate) async fn store(copies: &Copies, m: NewMessage<'_>) -> Result<Receipt, StoreError> {
    let gathered = gather(copies, &m)?;
    copies.shard.push_appends();
    gathered.stored().await
}

/// Adds one message to the shard's append group, the records that it will submit to the writer together. The caller
/// must call `push_appends` before awaiting the result.
pub(crate) fn gather(copies: &Copies, m: &NewMessage<'_>) -> Result<Gathered, StoreError> {
    copies.shard.gather_in(m, &light_queues::keys_of(copies.light_queues, m)?)
}
