//! Applies the state log to the tables: continuously on a slave, and at the start on a master.
use super::entry::{self, Entry, Progress};
use super::{StateLog, control_rows, deletion, doubt, edits, identity_rows, queue_rows, snapshot};
use crate::control::{generations, settings};
use crate::delivery::carry::batch_len;
use crate::delivery::system_queue::{self, Step};
use crate::delivery::timer;
use crate::replication::repair::undeleted;
use std::cell::Cell;
use std::time::Duration;
use tracing::{error, warn};
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_broker_rules::state_log::lines::Assembler;
use uringmq_broker_rules::state_log::snapshot::{MasterTables, Snapshot};
use uringmq_broker_shard::clock_file;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// The pause between two reads of the state log. It delays the metadata that a slave serves, but loses nothing in a
/// failover, because a promoted slave first applies the remaining records.
const PAUSE: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Reader {
    /// Held while records are applied.
    pub lock: AsyncLock,
    /// The next state log queue offset to read. The restart position, `Position::next`, stays behind it while a
    /// snapshot or a multi-record entry is only partly read.
    next: Cell<Option<u64>>,
    assembler: Cell<Assembler>,
    /// The snapshot whose end has not been read yet.
    snapshot: Cell<Option<Snapshot>>,
    /// The end offset of the commit log at startup.
    opened_end: Cell<u64>,
}

impl Reader {
    pub(super) fn set_opened_end(&self, end: u64) {
        self.opened_end.set(end);
    }

    pub(super) fn next(&self) -> Option<u64> {
        self.next.get()
    }

    pub(super) fn seek(&self, next: Option<u64>) {
        self.next.set(next);
        self.assembler.take();
        self.snapshot.take();
    }

    /// Whether the record at the commit log offset `phy` arrived after this broker's start.
    fn is_current(&self, phy: u64) -> bool {
        phy >= self.opened_end.get()
    }
}

/// Applies new state log records on a slave until shutdown begins.
pub(super) async fn follow(state_log: &StateLog) {
    let shard = &state_log.shard;
    let failures = SharedLogLimiter::default();
    while !shard.stopping.is_closed() {
        if let Err(error) = catch_up(state_log).await {
            if failures.note(shard.now_ms()).is_some() && !shard.stopping.is_closed() {
                error!(%error, "failed to apply the state log; retrying");
            }
            shard.sleep(RETRY).await;
        }
        shard.sleep(PAUSE).await;
        if let Some((key, next)) = entry::queue(shard).zip(state_log.reader().next()) {
            system_queue::await_entry(shard, key, next).await;
        }
    }
}

/// Applies the records that are readable now.
pub(super) async fn catch_up(state_log: &StateLog) -> Result<(), StoreError> {
    let _turn = state_log.reader().lock.take().await;
    let outcome = read(state_log).await;
    if outcome.is_err() {
        // The next attempt repeats the whole entry or snapshot.
        state_log.reader().seek(state_log.position().next());
    }
    outcome
}

async fn read(state_log: &StateLog) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let reader = state_log.reader();
    let end = shard.marks.readable();
    while let Some((key, next)) = entry::queue(shard).zip(reader.next.get()) {
        let mut places = match system_queue::step(shard, key, next).await? {
            Step::Entries(places) if places.first().is_some_and(|first| first.phy < end) => places,
            // The queue now begins after `next`, so the records in between have expired.
            Step::Outside(first) if first > next => {
                skip_to(state_log, first);
                continue;
            }
            _ => break,
        };
        places.truncate(batch_len(places.iter().map(|place| place.bytes)));
        for (after, bytes) in (next + 1..).zip(system_queue::logged_records_of(shard, &places).await) {
            match record::parse(&bytes?.unwrap_or_default(), false) {
                Ok(Found::Record(record)) => apply_record(state_log, &record, after).await?,
                _ => skip_to(state_log, after),
            }
            yield_to_io().await;
        }
    }
    Ok(())
}

/// Goes on after records that cannot be read. A member of a group then doubts its tables until the next snapshot.
fn skip_to(state_log: &StateLog, next: u64) {
    let why = "records of the state log have expired or are damaged";
    warn!(from = state_log.reader().next(), to = next, "{why}");
    state_log.reader().seek(Some(next));
    state_log.position_mut().record_gap(why);
    if !state_log.position().is_alone() {
        doubt::report(state_log);
    }
}

/// Applies the entries of one record. `next` is the queue offset after it. The position moves on only between whole
/// entries and outside a snapshot, because a restart could not resume in the middle of either.
async fn apply_record(state_log: &StateLog, record: &Record<'_>, next: u64) -> Result<(), StoreError> {
    let reader = state_log.reader();
    let mut assembler = reader.assembler.take();
    let entries = entry::decode(&mut assembler, record).await;
    for entry in entries.into_iter().flat_map(|entry| edits::around(state_log, entry, next - 1)) {
        apply(state_log, entry, record.phy_offset as u64).await?;
    }
    if !assembler.is_inside_line() && reader.snapshot.get().is_none() {
        let logged_ms = state_log.shard.steady_of(record.store_timestamp_ms, PhyOffset(record.phy_offset as u64));
        state_log.position_mut().advance(next, logged_ms);
    }
    reader.assembler.set(assembler);
    reader.next.set(Some(next));
    Ok(())
}

async fn apply(state_log: &StateLog, entry: Entry, phy: u64) -> Result<(), StoreError> {
    let shard = &state_log.shard;
    let reader = state_log.reader();
    let is_current = reader.is_current(phy);
    match entry {
        Entry::SnapshotBegins(head) => {
            reader.snapshot.set(Some(Snapshot { is_current, master: MasterTables::of(head.is_complete) }));
            snapshot::begin(state_log, head.generations).await?;
        }
        Entry::SnapshotEnds => {
            if let Some(begun) = reader.snapshot.take() {
                snapshot::end(state_log, begun).await?;
            }
        }
        Entry::Generations(patch) => generations::merge(state_log.control(), patch).await,
        Entry::TopicsDeleted(topics, begins) => deletion::apply(state_log, topics, begins).await?,
        Entry::ClockSteps(steps) => {
            shard.clock.apply(&steps);
            clock_file::save(shard).await;
        }
        Entry::Settings(table) => settings::apply_logged(state_log.control(), table, is_current).await,
        Entry::GroupId(id) => identity_rows::apply(shard, id).await,
        Entry::Topics(rows) => {
            let names = Vec::from_iter(rows.iter().map(|(config, _)| config.topic_name.clone()));
            control_rows::apply_topics(state_log, rows);
            for name in names {
                undeleted::continue_queues(state_log.repair, &name).await?;
            }
        }
        Entry::Groups(rows) => control_rows::apply_groups(state_log, rows),
        Entry::Modes(rows) => control_rows::apply_modes(state_log, rows),
        Entry::Locks(rows) => control_rows::apply_locks(state_log, rows),
        Entry::Offsets(rows) => {
            queue_rows::apply(state_log, rows, |pop, key, group, row| pop.shard.offsets.apply(key, group, row)).await;
        }
        Entry::OrderedPops(rows) => {
            queue_rows::apply(state_log, rows, |pop, key, group, row| pop.orders.apply(key, group, row)).await;
        }
        Entry::Progress(mut progress) => {
            if std::mem::take(&mut progress.keeps_unsettled)
                && let Some(previous) = state_log.position().progress()
            {
                progress.unsettled = previous.unsettled.clone();
            }
            if shard.is_slave() {
                copy_progress(state_log, &progress).await?;
            }
            state_log.position_mut().set_progress(progress);
        }
        Entry::Finished(_) | Entry::Barrier => {}
    }
    Ok(())
}

/// Copies the master's delay and timer progress into this slave's services. Operators, a slave acting as master and the
/// Apache-compatible files need it.
async fn copy_progress(state_log: &StateLog, progress: &Progress) -> Result<(), StoreError> {
    state_log.delay.copy_levels(&progress.delays);
    match progress.timers {
        Some(timers) => timer::copy_unsaved(state_log.timers, &timer::check_of(timers)).await,
        None => Ok(()),
    }
}
