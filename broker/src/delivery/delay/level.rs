//! The task that delivers one delay level. It reads the level's queue ahead, sleeps until the first entry is due, and
//! stores a batch of due messages again, or on an acting slave sends them to another master.
use super::{Delay, due, queue_of, set_level};
use crate::delivery::append::{self, CopyOf, NewCopy, NotStored, To};
use crate::delivery::delivered::{self, Delivery};
use crate::delivery::escape::{self, EscapeError, Form};
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer;
use futures_util::future::join_all;
use std::collections::VecDeque;
use std::time::Duration;
use thiserror::Error;
use tracing::{error, warn};
use uringmq_broker_rules::copies::destination::real_topic;
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::delay::due::{due_count, retry_ms, sleep_ms};
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_store::StoreError;

/// How often a slave checks whether it has started acting as master.
const ACTING_CHECK_MS: i64 = 200;
/// Retention turns the delayed messages of an expiring segment into timer messages. To keep the order, their delay
/// level pauses until these are delivered, and rechecks at this interval.
const CARRIED_RECHECK_MS: i64 = 5;

/// A retryable failure to deliver a delayed message to its real topic.
#[derive(Debug, Error)]
enum DeliveryError {
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{0}")]
    Escape(#[from] EscapeError),
}

/// The state of the task that delivers one delay level.
struct Level {
    delay: &'static Delay,
    number: usize,
    failures: SharedLogLimiter,
    skips: SharedLogLimiter,
}

pub(super) async fn run(delay: &'static Delay, number: usize, delay_ms: i64) {
    let level = Level { delay, number, failures: SharedLogLimiter::default(), skips: SharedLogLimiter::default() };
    let mut ahead: VecDeque<Entry> = VecDeque::new();
    let mut failed_reads = 0;
    let shard = &delay.shard;
    // `ahead_at` is the queue offset of the first entry in `ahead`. `follows_timers` is true if retention may have
    // turned earlier entries into timers, which must be delivered first.
    let mut ahead_at = delay.offset(number);
    let mut follows_timers = true;
    while !shard.stopping.is_closed() {
        // Retention or a slave's master has moved the level's offset, or the last batch was not completed.
        if ahead_at != delay.offset(number) {
            ahead_at = delay.offset(number);
            follows_timers = true;
            ahead.clear();
        }
        if !escape::is_master_or_acting(delay.escape) {
            ahead.clear(); // the master may advance the level's offset meanwhile
            level.sleep(ACTING_CHECK_MS).await;
            continue;
        }
        if ahead.is_empty() {
            match level.read_entries().await {
                Ok(entries) => {
                    failed_reads = 0;
                    ahead.extend(entries);
                }
                Err(e) => {
                    level.log_failure(&e, "failed to read delay queue");
                    level.sleep(retry_ms(failed_reads)).await;
                    failed_reads += 1;
                    continue;
                }
            }
        }
        let now_ms = shard.steady_ms();
        let due = due_count(&ahead, now_ms);
        if due == 0 {
            level.sleep(sleep_ms(ahead.front(), delay_ms, now_ms)).await;
            if ahead.is_empty()
                && let Some((_, key)) = queue_of(shard, number)
            {
                system_queue::await_entry(shard, key, delay.offset(number)).await;
            }
            continue;
        }
        // The offset has moved during the read, so the next round reads again.
        if ahead_at != delay.offset(number) {
            continue;
        }
        let overtakes_timer = || follows_timers && timer::carry::may_be_overtaken(delay.timers, ahead[0].tags_code);
        if delay.activity.is_carrying(number) || overtakes_timer() {
            level.sleep(CARRIED_RECHECK_MS).await;
            continue;
        }
        let batch: Vec<Entry> = ahead.drain(..due).collect();
        delay.activity.begin_delivery(number);
        let is_complete = level.deliver(&batch).await;
        if !is_complete {
            ahead.clear();
        }
        delay.activity.end_delivery(number);
        ahead_at += due as u64;
        follows_timers = false;
    }
}

impl Level {
    async fn sleep(&self, ms: i64) {
        self.delay.shard.sleep(Duration::from_millis(ms.max(1) as u64)).await;
    }

    fn log_failure(&self, e: &dyn std::error::Error, what: &'static str) {
        if let Some(times) = self.failures.note(self.delay.shard.now_ms()) {
            error!(level = self.number, error = %e, times, "{what}; retrying");
        }
    }

    fn record_skip(&self, offset: u64, entry: &Entry, why: &'static str) {
        self.delay.activity.count_skipped();
        if let Some(times) = self.skips.note(self.delay.shard.now_ms()) {
            warn!(level = self.number, offset, phy = %entry.phy, times, why, "skipped delayed message");
        }
    }

    /// Reads the level's next entries. The `tags_code` of each is its steady due time.
    ///
    /// If the level's offset is outside its queue (after retention or truncation), a master corrects the offset.
    /// A slave leaves it and returns nothing, because a corrected offset would make its master skip messages that only
    /// the master has.
    async fn read_entries(&self) -> Result<Vec<Entry>, StoreError> {
        let Some((_, key)) = queue_of(&self.delay.shard, self.number) else { return Ok(Vec::new()) };
        let from = self.delay.offset(self.number);
        let step = system_queue::step(&self.delay.shard, key, from).await?;
        if let Step::Outside(corrected) = step
            && !self.delay.shard.is_slave()
            && from == self.delay.offset(self.number)
        {
            warn!(level = self.number, from, corrected, "delay offset was out of range; corrected");
            self.delay.advance(self.number, corrected);
        }
        let mut entries = step.into_entries();
        due::make_steady(self.delay, self.number, &mut entries).await?;
        Ok(entries)
    }

    /// Delivers a batch that starts at the level's offset, retrying failures, and advances the offset past the
    /// completed prefix. Returns false if shutdown begins, or the slave stops acting as master, before the batch is
    /// complete.
    async fn deliver(&self, batch: &[Entry]) -> bool {
        let batch_start = self.delay.offset(self.number);
        let mut done: Vec<bool> = batch.iter().map(|entry| self.delay.delivered.was_finished(entry.phy)).collect();
        let mut pauses = 0;
        loop {
            let failed = if self.delay.shard.is_slave() {
                self.try_escape(batch, &mut done).await
            } else {
                self.try_deliver(batch_start, batch, &mut done).await
            };
            let finished = done.iter().take_while(|done| **done).count() as u64;
            if batch_start + finished > self.delay.offset(self.number) {
                self.delay.advance(self.number, batch_start + finished);
            }
            let Some(e) = failed else { return true };
            if self.delay.shard.stopping.is_closed() || !escape::is_master_or_acting(self.delay.escape) {
                return false;
            }
            self.log_failure(&e, "failed to store delayed messages");
            self.sleep(retry_ms(pauses)).await;
            pauses += 1;
        }
    }

    /// Makes one attempt at the entries not yet marked in `done`: reads their records, submits the copies to the writer
    /// in order, and waits for the results. Returns the first error, if any.
    async fn try_deliver(&self, batch_start: u64, batch: &[Entry], done: &mut [bool]) -> Option<DeliveryError> {
        let pending: Vec<usize> = (0..batch.len()).filter(|index| !done[*index]).collect();
        let reads =
            system_queue::records_of(&self.delay.shard, &Vec::from_iter(pending.iter().map(|index| batch[*index])))
                .await;
        let _delivery = Delivery::begin(self.delay.delivered);
        let mut failed = None;
        let mut due = Vec::with_capacity(pending.len());
        for (index, read) in pending.into_iter().zip(reads) {
            match read {
                Ok(stored) => due.push((index, stored.unwrap_or_default())),
                Err(e) => failed = failed.or(Some(e)),
            }
        }
        let waits_again = false;
        let encoder = append::encoder(&self.delay.shard, due.iter().map(|(_, stored)| stored.as_slice()), waits_again);
        let copies =
            match append::store_batch(&self.delay.shards, encoder, due, |delay, (_, stored)| due_copy(delay, stored))
                .await
            {
                Ok(copies) => copies,
                Err(e) => return Some(e.into()),
            };
        for ((index, _), copy) in copies {
            match copy {
                Ok(copy) if copy.waits_again => {}
                Ok(_) => self.delay.activity.count_delivered(),
                Err(NotStored::Obsolete(why)) => self.record_skip(batch_start + index as u64, &batch[index], why),
                Err(NotStored::Later(e)) => {
                    failed = failed.or(Some(e));
                    continue;
                }
            }
            delivered::record_finished(self.delay.delivered, batch[index].phy);
            done[index] = true;
        }
        failed.map(DeliveryError::Store)
    }

    /// On an acting slave, makes one attempt to send the entries not yet marked in `done` to another master,
    /// [`escape::AT_ONCE`] at a time. Returns the first error, if any.
    async fn try_escape(&self, batch: &[Entry], done: &mut [bool]) -> Option<DeliveryError> {
        let pending: Vec<usize> = (0..batch.len()).filter(|index| !done[*index]).collect();
        let mut failed = None;
        for chunk in pending.chunks(escape::AT_ONCE) {
            let sent = join_all(chunk.iter().map(|index| self.escape(batch[*index]))).await;
            for (index, sent) in chunk.iter().zip(sent) {
                match sent {
                    Ok(()) => {
                        self.delay.activity.count_delivered();
                        done[*index] = true;
                    }
                    Err(e) => failed = failed.or(Some(e)),
                }
            }
        }
        failed
    }

    /// Sends one delayed message to another master. A missing record or topic is an error and is not skipped: the
    /// slave's own master resumes at the slave's offset, and may have what is missing here.
    async fn escape(&self, entry: Entry) -> Result<(), DeliveryError> {
        let bytes = escape::read(&self.delay.shard, &entry).await?;
        let record = escape::parsed(&bytes)?;
        if append::is_held(&self.delay.shard, &record) {
            return Err(EscapeError::Odd("its topic was deleted, and can be brought back").into());
        }
        if append::is_orphan(&self.delay.shard, &record) {
            return Ok(());
        }
        let topic = real_topic(&record, names::SCHEDULE_TOPIC).map_err(EscapeError::Odd)?;
        Ok(escape::send(self.delay.escape, &record, topic, Form::Due).await?)
    }
}

/// The copy of a due message, normally for its real topic. While that topic's deletion can still be undone, the message
/// is *held* and waits again: as a timer, or at the last delay level if this broker has no timers.
fn due_copy<'a>(delay: &'a Delay, stored: &'a [u8]) -> Result<NewCopy<'a>, NotStored> {
    let shard = &delay.shard;
    let record = append::parse(stored)?;
    let source = CopyOf::Waiting(record, names::SCHEDULE_TOPIC);
    let mut edits = Edits::removing(&[]);
    let copy = match append::held_until(shard, &record) {
        None => NewCopy::new(delay.copies, source, To::Real, edits)?,
        Some(until_ms) if timer::is_in_use(shard) => {
            timer::carry::delayed_as_timer(delay.timers, record, until_ms, shard.config().timer_precision_ms)?
        }
        Some(_) => {
            let last_level = set_level(&mut edits, i32::MAX, shard.appends.delay_levels_ms().len());
            NewCopy::new(delay.copies, source, To::Wait(names::SCHEDULE_TOPIC, last_level), edits)?
        }
    };
    Ok(copy.linked(delivered::link_to(shard, &record)))
}
