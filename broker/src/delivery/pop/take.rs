//! The part of a pop that runs on the shard that owns the queues. It reads each queue from the group's position, and
//! starts to record the messages that it found as delivered. It does not wait for those records: [`Claim`] does.
//!
//! A group's *position* is its consumer offset, or the end of its pops whose checkpoints are still in flight. An
//! unordered pop records its messages in a checkpoint ([`claim`]), and an ordered one in the queue's batch.
mod claim;
mod start;

use crate::control::persist;
use crate::delivery::pop::busy::Busy;
use crate::delivery::pop::{Pop, dropped, position, retry};
use claim::Popped;
pub(crate) use claim::{Claim, Confirmed, confirm_locks};
use hashbrown::HashSet;
use start::pop_offset;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::{Group, Subscription, Topic};
use uringmq_broker_rules::pop::last_attempt::{self, Retry};
use uringmq_broker_rules::pop::lease::Grant;
use uringmq_broker_rules::pop::order::{Delivery, NextBatch, Redeliveries};
use uringmq_broker_rules::pop::read::{Advance, Mode, Read};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::property_filter::PropertyFilter;
use uringmq_broker_shard::pulls::bytes_of;
use uringmq_broker_shard::pulls::{Positions, PullAsk, PullStatus, ScanResult, SysFlags};
use uringmq_broker_shard::queue_info::entry_from;
use uringmq_broker_shard::sparse_reads::extents_of;
use uringmq_broker_shard::traffic::Count;
use uringmq_proto::frame::RECORDS_BYTES_MAX;
use uringmq_proto::names;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::receipt::Source;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// The maximum number of reads of one queue per pop. A read is repeated if the group's offset was out of range, or if
/// it found only messages that the group must not receive.
const READS_MAX: usize = 64;

/// The parameters of one pop attempt, shared by all the queues that it reads.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub origin: Origin,
    pub mode: Mode,
    /// The attempt id of an ordered pop.
    pub attempt: Option<Arc<str>>,
    pub group: Arc<Group>,
    pub filter: Arc<Subscription>,
    pub by_properties: PropertyFilter,
    /// Whether a group without an offset starts at the queue's first message instead of its last.
    pub from_min: bool,
    /// The wall time of the pop.
    pub pop_ms: i64,
    /// The same moment in steady time.
    pub popped_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue: i32,
}

impl Attempt {
    /// Dates the pop at the steady time `cutoff_ms`, if that is later.
    pub(crate) fn raise_to(&mut self, cutoff_ms: i64) {
        let ahead_ms = (cutoff_ms - self.popped_ms).max(0);
        self.popped_ms += ahead_ms;
        self.pop_ms += ahead_ms;
    }

    /// The checkpoint of an unordered pop's read from the offset `start`.
    pub(crate) fn grant(&self, shard: &Shard, target: &Target, start: i64) -> Grant {
        Grant {
            topic: target.topic.name.clone(),
            queue: target.queue,
            group: self.group.name.clone(),
            broker: shard.config.borrow().broker_name.as_str().into(),
            start_offset: start,
            pop_ms: self.pop_ms,
            invisible_ms: self.invisible_ms,
            revive_queue: self.revive_queue,
            skew_ms: self.pop_ms - self.popped_ms,
            is_direct: false,
        }
    }
}

/// How far a pop has got. It is passed from queue to queue.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    /// The number of messages that the response may still take.
    pub wanted: usize,
    /// The size of the records taken so far.
    pub bytes: usize,
    /// A read skipped all that it saw and ended before its queue did, so another attempt should follow at once.
    pub is_scanning: bool,
}

impl Progress {
    pub(crate) fn wanting(wanted: usize) -> Self {
        Progress { wanted, bytes: 0, is_scanning: false }
    }

    /// Counts `part`. One that has a last attempt or a failed ordered message `is_final`, and completes the response.
    /// Another such message might fail along with it every time, and both would become dead letters.
    fn add(&mut self, part: &Part, is_final: bool) {
        self.bytes += bytes_of(&part.positions);
        self.wanted = if is_final { 0 } else { self.wanted.saturating_sub(part.messages as usize) };
    }
}

/// A queue to be popped.
#[derive(Clone)]
pub(crate) struct Target {
    pub source: Source,
    pub topic: Arc<Topic>,
    pub queue: u32,
}

impl Target {
    pub(crate) fn key(&self) -> QueueKey {
        QueueKey { topic: self.topic.id, queue: self.queue }
    }
}

/// The messages that a pop took from one queue.
pub(crate) struct Part {
    pub source: Source,
    pub queue: u32,
    /// The queue offset at which the read started.
    pub start: i64,
    pub positions: Positions,
    /// The number of messages in the records at `positions`. A batch record holds several.
    pub messages: u64,
    /// Only an ordered pop has these. An unordered one redelivers through the retry topic.
    pub redeliveries: Option<Redeliveries>,
}

impl Part {
    /// How often ordered pops have delivered this message before, or `None` if never.
    pub(crate) fn deliveries_before(&self, offset: i64) -> Option<i32> {
        self.redeliveries.as_ref()?.by_offset.get(&offset).copied()
    }

    /// The queue offset of each record.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = i64> {
        self.positions.iter().map(|(_, _, nth)| self.start + i64::from(*nth))
    }
}

#[derive(Default)]
pub(crate) struct Taken {
    pub parts: Vec<Part>,
    /// The number of messages remaining in the queues, for `restNum`.
    pub rest: i64,
    /// The error that ended the pop early, if any. `parts` is still valid.
    pub failed: Option<BrokerError>,
}

impl Taken {
    pub(crate) fn count(&self) -> usize {
        self.parts.iter().map(|part| part.messages as usize).sum()
    }

    /// Returns the error that ended the pop, unless there are messages to deliver.
    pub(crate) fn fail_if_empty(&mut self) -> Result<(), BrokerError> {
        match self.failed.take() {
            Some(error) if self.parts.is_empty() => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| bytes_of(&part.positions)).sum()
    }
}

/// The result of one visit to an owner.
pub(crate) struct Visited {
    pub claim: Claim,
    pub progress: Progress,
    /// Those of the pop's later queues that need no visit.
    pub idle: HashSet<QueueKey>,
}

/// Takes messages from the target queues, in the given order, for a response that has got as far as `progress`. Skips a
/// queue whose messages would exceed the frame size. If that leaves room, also finds the idle ones among the queues
/// that the pop would read `later`. Call on the owner of both.
pub(crate) async fn take(
    pop: &'static Pop,
    attempt: Arc<Attempt>,
    targets: Vec<Target>,
    later: Vec<Target>,
    mut progress: Progress,
) -> Visited {
    let shard = &pop.shard;
    shard.caught_up().await;
    let lacks_offset = |target: &Target| {
        let is_plain = target.source == Source::Topic && !target.topic.name.starts_with(names::LMQ_PREFIX);
        is_plain && shard.offsets.get(target.key(), &attempt.group.name).is_none()
    };
    let mut sets_initial_offset = attempt.mode != Mode::Peek && targets.iter().any(lacks_offset);
    let mut claim = Claim::default();
    for target in targets {
        shard.assert_owns(target.key());
        // A pop that the rate limit holds back still shows that the queue has a consumer.
        if progress.wanted == 0 && progress.bytes == 0 && attempt.mode != Mode::Peek {
            let visit = (attempt.popped_ms, attempt.origin.conn.serial);
            shard.offsets.record_pull(target.key(), &attempt.group.name, None, visit);
        }
        let outcome = match progress.wanted {
            0 => skip_queue(pop, &attempt, &target).await,
            _ => take_one(pop, &attempt, &target, &mut progress, &mut claim).await,
        };
        match outcome {
            Ok(rest) => claim.taken.rest += rest,
            Err(e) => {
                claim.taken.failed = Some(e);
                break;
            }
        }
    }
    if !claim.check_points.is_empty() {
        shard.push_appends();
    }
    let mut idle = HashSet::new();
    if progress.wanted > 0 && claim.taken.failed.is_none() {
        sets_initial_offset |= attempt.mode != Mode::Peek && later.iter().any(lacks_offset);
        idle = pass_idle(pop, &attempt, &later).await;
    }
    if sets_initial_offset {
        persist::save_start(&pop.control).await;
    }
    Visited { claim, progress, idle }
}

/// Returns the queues at whose end the group is, and records the pop on them as [`take_one`] would.
async fn pass_idle(pop: &Pop, attempt: &Attempt, targets: &[Target]) -> HashSet<QueueKey> {
    let shard = &pop.shard;
    let group = &attempt.group.name;
    let mut idle = HashSet::with_capacity(targets.len());
    for target in targets {
        let key = target.key();
        shard.assert_owns(key);
        // The queue's own visit reports a failure.
        let Ok(offset) = pop_offset(pop, attempt, target).await else { continue };
        let end = shard.queues.get(key).map_or(0, |queue| queue.cq.max().0 as i64);
        if offset != end || shard.offsets.reset_waits(key, group) {
            continue;
        }
        if attempt.mode != Mode::Peek {
            shard.offsets.record_pull(key, group, None, (attempt.popped_ms, attempt.origin.conn.serial));
        }
        idle.insert(key);
    }
    idle
}

fn pull_of(shard: &Shard, attempt: &Attempt, target: &Target, offset: i64, want: usize) -> PullAsk {
    // A retry or a redriven dead letter is owed to the group, even if that has changed its filter since.
    let (filter, by_properties) = if target.source == Source::Topic || shard.config.borrow().filter_supports_retry {
        (attempt.filter.clone(), attempt.by_properties.clone())
    } else {
        (Arc::new(Subscription::everything()), PropertyFilter::None)
    };
    PullAsk {
        origin: attempt.origin,
        key: target.key(),
        group: attempt.group.clone(),
        offset,
        max_count: want as u32,
        filter,
        by_properties,
        suspend_ms: None,
        commit: None,
        delta: None,
        sys_flags: SysFlags { topic: 0, group: 0 },
    }
}

/// Takes nothing, but gives a new group its offset. Returns the number of messages from the group's position on.
async fn skip_queue(pop: &Pop, attempt: &Attempt, target: &Target) -> Result<i64, BrokerError> {
    let offset = pop_offset(pop, attempt, target).await?;
    Ok(remaining(&pop.shard, target.key(), offset))
}

/// The time until which the queue is blocked for this ordered pop, or `None` if it is not blocked.
fn order_blocked_to_ms(pop: &Pop, attempt: &Attempt, key: QueueKey) -> Option<i64> {
    pop.orders.blocked_to_ms(key, &attempt.group.name, attempt.attempt.as_deref(), attempt.popped_ms)
}

/// If the group exceeds `popInflightMessageThreshold` on this queue, returns when its first in-flight message becomes
/// visible again.
pub(crate) fn pop_full_to_ms(pop: &Pop, key: QueueKey, group: &Arc<str>) -> Option<i64> {
    let config = pop.shard.config.borrow();
    if config.pop_limits_in_flight {
        let limit = usize::try_from(config.pop_in_flight_max).unwrap_or(0);
        pop.in_flight.full_to_ms(key, group, limit, pop.shard.steady_ms())
    } else {
        None
    }
}

/// The time in ms until an ordered pop can get more messages from this queue, or `None` if the group has consumed them
/// all.
pub(crate) fn pop_again_in_ms(pop: &Pop, key: QueueKey, group: &Arc<str>) -> Option<i64> {
    let shard = &pop.shard;
    let now_ms = shard.steady_ms();
    let free_ms = pop.orders.blocked_to_ms(key, group, None, now_ms).unwrap_or(now_ms);
    (remaining(shard, key, shard.offsets.get(key, group).unwrap_or(0)) > 0).then_some(free_ms - now_ms)
}

fn remaining(shard: &Shard, key: QueueKey, offset: i64) -> i64 {
    shard.queues.get(key).map_or(0, |queue| (queue.cq.max().0 as i64 - offset).max(0))
}

/// Takes messages from one queue. Returns the number of messages remaining in it, or 0 if an order lock blocks it.
async fn take_one(
    pop: &'static Pop,
    attempt: &Attempt,
    target: &Target,
    progress: &mut Progress,
    claim: &mut Claim,
) -> Result<i64, BrokerError> {
    let shard = &pop.shard;
    let key = target.key();
    let group = &attempt.group.name;
    let busy = match attempt.mode {
        Mode::Peek => None,
        Mode::Pop => Busy::take(pop, key, group),
        Mode::Ordered => Busy::take_alone(pop, key, group),
    };
    if busy.is_none() && attempt.mode != Mode::Peek {
        return skip_queue(pop, attempt, target).await;
    }
    let mut offset = pop_offset(pop, attempt, target).await?;
    if attempt.mode != Mode::Peek {
        if let Some(to) = shard.offsets.take_reset(key, group) {
            pop.orders.forget(key, group);
            offset = to;
        }
        shard.offsets.record_pull(key, group, None, (attempt.popped_ms, attempt.origin.conn.serial));
    }
    if attempt.mode == Mode::Ordered
        && let Some(next) = dropped::pass_ordered(pop, key, group, super::floor(pop, key))
    {
        offset = offset.max(next);
    }
    match attempt.mode {
        Mode::Ordered if order_blocked_to_ms(pop, attempt, key).is_some() => return Ok(0),
        Mode::Pop if pop_full_to_ms(pop, key, group).is_some() => return Ok(remaining(shard, key, offset)),
        Mode::Pop if pop.cursors.is_full(pop, key, group) => {
            return Ok(remaining(shard, key, offset));
        }
        Mode::Pop | Mode::Ordered | Mode::Peek => {}
    }
    let next_offset = read_and_record(pop, attempt, target, offset, progress, claim).await?;
    // Peeked messages still count as remaining.
    Ok(remaining(shard, key, if attempt.mode == Mode::Peek { offset } else { next_offset }))
}

/// Reads the queue from `offset`, adds what it finds to `claim`, and returns the offset that it has reached. Except for
/// a peek, the caller must hold the queue's [`Busy`].
async fn read_and_record(
    pop: &'static Pop,
    attempt: &Attempt,
    target: &Target,
    mut offset: i64,
    progress: &mut Progress,
    claim: &mut Claim,
) -> Result<i64, BrokerError> {
    let shard = &pop.shard;
    let key = target.key();
    let group = &attempt.group.name;
    let next_batch = match attempt.mode {
        Mode::Ordered => pop.orders.next_batch(key, group, attempt.attempt.as_deref(), offset),
        Mode::Pop | Mode::Peek => NextBatch::Any,
    };
    let want = match next_batch {
        NextBatch::Any => progress.wanted,
        NextBatch::Repeated(held) => progress.wanted.min(held),
        NextBatch::Single => 1,
    };
    // Each round reads once, and records what it has found. Another follows only if the offset was out of range, or if
    // the read has passed nothing but messages that the group must not receive.
    for _ in 0..READS_MAX {
        let position_before = position(pop, key, group);
        offset = align_to_record(shard, key, offset).await?;
        let pull = pull_of(shard, attempt, target, offset, want);
        let mut scan = shard.look(&pull).await?;
        shard.prefetch_after(&pull, &scan.positions, scan.next);
        let has_last_attempt = screen_retries(pop, attempt, target, offset, &mut scan, *progress).await?;
        // The position moves back if an earlier checkpoint fails during the read. Going on would skip its messages.
        let has_moved = attempt.mode == Mode::Pop && position(pop, key, group) != position_before;
        if has_moved || is_outdated(shard, attempt, target) {
            break;
        }
        let read = classify(&pull, scan.status);
        let (start, next) = (offset, scan.next);
        let first_found = scan.positions.first().map_or(start, |(_, _, nth)| start + i64::from(*nth));
        if read == Read::Found {
            if progress.bytes > 0 && progress.bytes + bytes_of(&scan.positions) > RECORDS_BYTES_MAX {
                break;
            }
            let part = record_taken(pop, attempt, target, start, scan, claim)?;
            let is_redelivery = part.redeliveries.as_ref().is_some_and(|before| before.least > 0);
            let is_final = has_last_attempt || (is_redelivery && next_batch == NextBatch::Single);
            progress.add(&part, is_final);
            claim.taken.parts.push(part);
        }
        progress.is_scanning |= read.skips() && next > start && remaining(shard, key, next) > 0;
        if read != Read::Nothing {
            offset = next;
        }
        match read.advance(attempt.mode) {
            Advance::None => {}
            Advance::ToFirstFound => drop(shard.offsets.commit(key, group, first_found)),
            Advance::ToEnd => pop.cursors.skip_to(pop, key, group, next),
        }
        if !read.is_repeated() || next == start {
            break;
        }
    }
    Ok(offset)
}

fn classify(pull: &PullAsk, status: PullStatus) -> Read {
    match status {
        PullStatus::Found => Read::Found,
        PullStatus::OffsetTooSmall | PullStatus::OffsetOverflowBadly | PullStatus::OffsetFoundNull => Read::OutOfRange,
        // Nothing matched although the group has no filter.
        PullStatus::NoMatchedMessage if pull.filter.all && pull.by_properties.is_none() => Read::NotForGroup,
        PullStatus::NoMatchedMessage | PullStatus::MessageWasRemoving => Read::Unmatched,
        _ => Read::Nothing,
    }
}

/// Whether this pop is outdated, because the group's offset was reset, or the topic or group was deleted, since it
/// began.
fn is_outdated(shard: &Shard, attempt: &Attempt, target: &Target) -> bool {
    let group = &attempt.group.name;
    let is_void = || attempt.popped_ms < shard.generations.borrow().void_before_ms(&target.topic.name, group);
    (attempt.mode != Mode::Peek && shard.offsets.reset_waits(target.key(), group))
        || (attempt.mode == Mode::Pop && is_void())
}

/// Checks the messages that `scan` found in a retry topic. Removes those of other groups, which may share the topic
/// because V1 names are ambiguous. An unordered pop's scan ends where [`last_attempt`] says; returns whether it has a
/// message on its last attempt.
async fn screen_retries(
    pop: &Pop,
    attempt: &Attempt,
    target: &Target,
    start: i64,
    scan: &mut ScanResult,
    progress: Progress,
) -> Result<bool, StoreError> {
    let shard = &pop.shard;
    if target.source == Source::Topic || scan.status != PullStatus::Found {
        return Ok(false);
    }
    let records = shard.stored_records(extents_of(&scan.positions).into_iter()).await;
    let mut retries = Vec::with_capacity(records.len());
    for (position, stored) in std::mem::take(&mut scan.positions).into_iter().zip(records) {
        let mut kind = Retry::Other;
        if let Some(bytes) = stored?
            && let Ok(Found::Record(record)) = record::parse(&bytes, false)
        {
            if !retry::is_pop_retry_of(shard, &record, &attempt.group.name) {
                continue;
            }
            if attempt.mode == Mode::Pop && record.reconsume_times == attempt.group.config.retry_max_times {
                let (phy, ..) = position;
                kind = if pop.refused.contains(phy) { Retry::LastAfterRefusal } else { Retry::Last };
            }
        }
        scan.positions.push(position);
        retries.push(kind);
    }
    let is_response_empty = progress.bytes == 0;
    let end = last_attempt::response_end(&retries, is_response_empty);
    if let Some(count) = end {
        scan.positions.truncate(count);
        let (_, _, nth) = scan.positions[count - 1];
        scan.next = start + i64::from(nth) + 1;
    }
    scan.messages = scan.positions.len() as u64;
    if scan.positions.is_empty() {
        scan.status = PullStatus::NoMatchedMessage;
    }
    Ok(end.is_some())
}

/// Records the found messages as delivered, in a checkpoint or in the ordered pop state, and notes in `claim` what must
/// be confirmed.
fn record_taken(
    pop: &'static Pop,
    attempt: &Attempt,
    target: &Target,
    start: i64,
    scan: ScanResult,
    claim: &mut Claim,
) -> Result<Part, BrokerError> {
    let shard = &pop.shard;
    let (key, group) = (target.key(), &attempt.group.name);
    let ScanResult { positions, messages, next, .. } = scan;
    let found = Count::of(messages, bytes_of(&positions));
    let mut part = Part { source: target.source, queue: target.queue, start, positions, messages, redeliveries: None };
    match attempt.mode {
        Mode::Peek => shard.count_found(key.topic, None, found),
        Mode::Ordered => {
            let Attempt { pop_ms, popped_ms, invisible_ms, .. } = *attempt;
            let offsets = part.offsets().collect();
            let delivery = Delivery { attempt: attempt.attempt.as_deref(), pop_ms, popped_ms, invisible_ms, offsets };
            part.redeliveries = Some(pop.orders.give(key, group, delivery));
            claim.locked.push(key);
            pop.count_popped(part.positions.len());
            shard.count_found(key.topic, Some(group), found);
        }
        Mode::Pop => {
            let is_direct = pop.leases.allows_direct(attempt.invisible_ms);
            let grant = Arc::new(Grant { is_direct, ..attempt.grant(shard, target, start) });
            let popped = Popped { key, grant, offsets: part.offsets().collect(), next, count: found };
            claim.check_points.push(claim::gather_check_point(pop, popped)?);
        }
    }
    Ok(part)
}

/// Aligns `offset` to the start of the batch record that contains it or, in a compaction topic, to the next surviving
/// record.
async fn align_to_record(shard: &Shard, key: QueueKey, offset: i64) -> Result<i64, BrokerError> {
    match shard.queues.get(key).filter(|queue| queue.cq.form() == QueueType::Batch || queue.compacts()) {
        Some(queue) => Ok(entry_from(shard, &queue, offset.max(0) as u64).await?.map_or(offset, |at| at.base as i64)),
        None => Ok(offset),
    }
}
