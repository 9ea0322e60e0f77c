//! Revives popped messages on a slave that acts for its dead master. A slave has no timer service to move checkpoints
//! and acknowledgements to the revive topic, so it reads them from both the revive queues and the timer queue. It
//! collects the checkpoints that the master is not known to have processed, and applies every acknowledgement in the
//! log to them. Runs on shard 0.
//!
//! The caller makes an [`Unsettled`] with `begin`, passes it the POP records of the timer queue in order, and gets the
//! result from `finish`. Each [`Open`] in it has a `check_point`, and in `left` the offsets of its unacknowledged
//! messages. The caller calls [`send_retries`] when they are due.
use super::copy::retry_edits;
use super::{popped_queue, queue_keys};
use crate::delivery::escape::{self, EscapeError, Form};
use crate::delivery::pop::{Pop, progress, retry, source};
use crate::delivery::system_queue;
use std::rc::Rc;
use tracing::warn;
use uringmq_broker_rules::pop::record::{Entry, Route, Terms};
use uringmq_broker_rules::pop::retried::{first_topic, retry_count};
use uringmq_broker_rules::pop::revive::{Open, Position, Table};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::Record;
use uringmq_store::StoreError;

/// The maximum number of checkpoints with unacknowledged messages that an acting slave holds in memory. Further
/// checkpoints wait for the master's return.
const OPEN_MAX: usize = 1 << 17;

/// What to do with a record that is a checkpoint. Acknowledgements are always applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckPoints {
    Open,
    Ignore,
}

/// Finds the checkpoints that the master left with unacknowledged messages.
pub(crate) struct Unsettled {
    revive_topic: String,
    table: Table,
    /// Counts the records. They come from several queues, so this number names a checkpoint in `table` in place of its
    /// queue offset.
    records: u64,
    /// The number of checkpoints beyond [`OPEN_MAX`].
    left_out: u64,
    /// Wall time minus steady time, for checkpoints that state only their wall time.
    skew_ms: i64,
}

impl Unsettled {
    /// Starts the search by reading the unprocessed records of the revive queues.
    pub(crate) async fn begin(pop: &Pop) -> Result<Self, StoreError> {
        let shard = &pop.shard;
        let revive_topic = names::revive_topic(&shard.config().cluster_name);
        let mut found =
            Unsettled { revive_topic, table: Table::default(), records: 0, left_out: 0, skew_ms: shard.skew_ms() };
        for key in queue_keys(shard) {
            let from = shard.run_on(shard.owner(key), move |owner| async move { progress::next(&owner, key) });
            let from = from.await.ok_or_else(stopping)?;
            system_queue::each_record(pop.escape, key, from, |_, _, record| found.take(record, CheckPoints::Open))
                .await?;
        }
        Ok(found)
    }

    /// Whether a record of the timer queue is on its way to the revive topic.
    pub(crate) fn is_for(&self, record: &Record<'_>) -> bool {
        message::property(record.properties, prop::REAL_TOPIC) == Some(&self.revive_topic)
    }

    /// Processes the next timer queue record that is destined for the revive topic. `waits` is true if the master has
    /// not delivered it. A checkpoint that the timer service has rolled (stored again) is left for the master: the scan
    /// may already have passed its acknowledgements, and would revive acknowledged messages.
    pub(crate) fn take_timer(&mut self, record: &Record<'_>, waits: bool) {
        let has_rolled = message::property(record.properties, prop::TIMER_ROLL_TIMES).is_some();
        self.take(record, if waits && !has_rolled { CheckPoints::Open } else { CheckPoints::Ignore });
    }

    /// Applies a record to the table.
    fn take(&mut self, record: &Record<'_>, check_points: CheckPoints) {
        self.records += 1;
        match Entry::read(record.properties, record.body) {
            Some(Entry::CheckPoint(_)) if check_points == CheckPoints::Ignore => {}
            Some(Entry::CheckPoint(_)) if self.table.open_count() >= OPEN_MAX => self.left_out += 1,
            Some(Entry::CheckPoint(c)) => {
                let terms = Terms::read(record, || c.pop_ms.saturating_sub(self.skew_ms));
                // The other two fields serve retention and the handling of early or repeated records, which a slave
                // does not use.
                let position = Position { queue_offset: self.records, log_offset: 0, route: Route::Timers };
                self.table.open(position, c, terms);
            }
            Some(Entry::Ack(ack)) => self.table.ack(&ack, 0), // the time dates only early ones, dropped below
            None => {}
        }
        // Drop acknowledgements that matched no checkpoint. None is missed: in the timer queue they follow their
        // checkpoints, and `finish` rereads those in the revive queues.
        self.table.forget_early_acks();
    }

    /// Applies all acknowledgements in the revive queues, and returns the checkpoints that remain open.
    pub(crate) async fn finish(mut self, pop: &Pop) -> Result<impl Iterator<Item = Open>, StoreError> {
        if self.left_out > 0 {
            warn!(left_out = self.left_out, limit = OPEN_MAX, "too many pop checkpoints; leaving some for the master");
        }
        for key in queue_keys(&pop.shard) {
            if self.table.open_count() > 0 {
                system_queue::each_record(pop.escape, key, 0, |_, _, record| self.take(record, CheckPoints::Ignore))
                    .await?;
            }
        }
        Ok(self.table.into_open())
    }
}

/// Sends the unacknowledged messages to the group's retry topic on another master.
///
/// # Errors
/// Fails if a message cannot be read or sent. The next call resumes at that message.
pub(crate) async fn send_retries(pop: &Pop, open: &mut Open) -> Result<(), EscapeError> {
    let shard = &pop.shard;
    let key = popped_queue(shard, open).ok_or(EscapeError::Odd("topic or group is unknown on this slave"))?;
    let c = &open.check_point;
    let retry = retry::name(shard, &c.topic, &c.group);
    let form = Form::Retry(first_topic(&c.topic, &c.group));
    while let Some(&offset) = open.left.first() {
        if shard.generations.borrow().is_dropped(&c.topic, key.queue, offset as u64) {
            open.left.remove(0);
            continue;
        }
        let find = move |owner: Rc<Shard>| async move { source::entry(&owner, key, offset).await };
        let entry = shard.run_on(shard.owner(key), find).await;
        let entry = entry.ok_or_else(stopping)??.ok_or(EscapeError::Odd("message is missing on this slave"))?;
        let bytes = escape::read(shard, &entry).await?;
        let record = escape::parsed(&bytes)?;
        if shard.generations.borrow().has_dropped(&record) {
            open.left.remove(0);
            continue;
        }
        let properties = &retry_edits(&record, open).apply(record.properties);
        let reconsume_times = retry_count(&record, open);
        escape::send(pop.escape, &Record { properties, reconsume_times, ..record }, &retry, form).await?;
        pop.count_revived(1);
        open.left.remove(0);
    }
    Ok(())
}
