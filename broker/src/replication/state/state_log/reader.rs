//! Applies the state log to the tables: continuously on a slave, and at the start on a master.
use super::entry::{self, Decoder, Entry, Progress};
use super::snapshot::MasterTables;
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
    pub lock: AsyncLock,
    /// The next state log queue offset to read. The restart position, `Position::next`, stays behind it while a
    /// snapshot or a multi-record entry is only partly read.
    pub next: Cell<Option<u64>>,
    decoder: Cell<Decoder>,
    snapshot: Cell<Option<OpenSnapshot>>,
}

/// A snapshot whose end has not been read yet.
#[derive(Clone, Copy)]
struct OpenSnapshot {
    /// The log offset of its first record.
    phy: u64,
    master_tables: MasterTables,
}

impl Reader {
    pub(crate) fn seek(&self, next: Option<u64>) {
        self.next.set(next);
        self.decoder.take();
        self.snapshot.take();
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
        if let Some((key, next)) = entry::queue(shard).zip(state_log.reader.next.get()) {
            system_queue::await_entry(shard, key, next).await;
        }
    }
}

/// Applies the records that are readable now.
pub(super) async fn catch_up(state_log: &StateLog) -> Result<(), StoreError> {
    let _turn = state_log.reader.lock.take().await;
    let outcome = read(state_log).await;
    if outcome.is_err() {
        // The next attempt repeats the whole entry or snapshot.
        state_log.reader.seek(state_log.position.borrow().next);
    }
    outcome
}

async fn read(state: &StateLog) -> Result<(), StoreError> {
    let shard = &state.shard;
    let reader = &state.reader;
    let end = shard.marks.readable();
    while let Some((key, next)) = entry::queue(shard).zip(reader.next.get()) {
        let mut places = match system_queue::step(shard, key, next).await? {
            Step::Entries(places) if places.first().is_some_and(|first| first.phy < end) => places,
            // The queue now begins after `next`, so the records in between have expired.
            Step::Outside(first) if first > next => {
                skip_to(state, first);
                continue;
            }
            _ => break,
        };
        places.truncate(batch_len(places.iter().map(|place| place.bytes)));
        for (after, bytes) in (next + 1..).zip(system_queue::logged_records_of(shard, &places).await) {
            match record::parse(&bytes?.unwrap_or_default(), false) {
                Ok(Found::Record(record)) => apply_record(state, &record, after).await?,
                _ => skip_to(state, after),
            }
            yield_to_io().await;
        }
    }
    Ok(())
}

/// Goes on after records that cannot be read. A member of a group then doubts its tables until the next snapshot.
fn skip_to(state: &StateLog, next: u64) {
    let why = "records of the state log have expired or are damaged";
    warn!(from = state.reader.next.get(), to = next, "{why}");
    state.reader.seek(Some(next));
    state.position.borrow_mut().needs_snapshot = true;
    if !state.position.borrow().is_alone {
        state.position.borrow_mut().doubt.get_or_insert_with(|| why.to_owned());
        doubt::report(state);
    }
}

/// Applies the entries of one record. `next` is the queue offset after it. The position moves on only between whole
/// entries and outside a snapshot, because a restart could not resume in the middle of either.
async fn apply_record(state: &StateLog, record: &Record<'_>, next: u64) -> Result<(), StoreError> {
    let reader = &state.reader;
    let mut decoder = state.reader.decoder.take();
    for entry in decoder.decode(record).await.into_iter().flat_map(|entry| edits::around(state, entry, next - 1)) {
        apply(state, entry, record.phy_offset as u64).await?;
    }
    if !decoder.is_inside_line() && reader.snapshot.get().is_none() {
        let mut position = state.position.borrow_mut();
        position.next = Some(next);
        position.logged_ms = state.shard.steady_of(record.store_timestamp_ms, PhyOffset(record.phy_offset as u64));
    }
    reader.decoder.set(decoder);
    reader.next.set(Some(next));
    Ok(())
}

async fn apply(state: &StateLog, entry: Entry, phy: u64) -> Result<(), StoreError> {
    let shard = &state.shard;
    match entry {
        Entry::SnapshotBegins(head) => {
            let master_tables = MasterTables::of(head.is_complete);
            state.reader.snapshot.set(Some(OpenSnapshot { phy, master_tables }));
            snapshot::begin(state, head.generations).await?;
        }
        Entry::SnapshotEnds => {
            if let Some(begun) = state.reader.snapshot.take() {
                let is_current = begun.phy >= state.opened_end.get();
                snapshot::end(state, is_current, begun.master_tables).await?;
            }
        }
        Entry::Generations(patch) => generations::merge(state.control.local(), patch).await,
        Entry::TopicsDeleted(topics, begins) => deletion::apply(state, topics, begins).await?,
        Entry::ClockSteps(steps) => {
            shard.clock.apply(&steps);
            clock_file::save(shard).await;
        }
        Entry::Settings(table) => {
            settings::apply_logged(state.control.local(), table, phy >= state.opened_end.get()).await
        }
        Entry::GroupId(id) => identity_rows::apply(shard, id).await,
        Entry::Topics(rows) => {
            let names = Vec::from_iter(rows.iter().map(|(config, _)| config.topic_name.clone()));
            control_rows::apply_topics(state, rows);
            for name in names {
                undeleted::continue_queues(state.repair, &name).await?;
            }
        }
        Entry::Groups(rows) => control_rows::apply_groups(state, rows),
        Entry::Modes(rows) => control_rows::apply_modes(state, rows),
        Entry::Locks(rows) => control_rows::apply_locks(state, rows),
        Entry::Offsets(rows) => {
            queue_rows::apply(state, rows, |pop, key, group, row| pop.shard.offsets.apply(key, group, row)).await;
        }
        Entry::OrderedPops(rows) => {
            queue_rows::apply(state, rows, |pop, key, group, row| pop.orders.apply(key, group, row)).await;
        }
        Entry::Progress(mut progress) => {
            if std::mem::take(&mut progress.keeps_unsettled)
                && let Some(previous) = &state.position.borrow().progress
            {
                progress.unsettled = previous.unsettled.clone();
            }
            if shard.is_slave() {
                copy_progress(state, &progress).await?;
            }
            state.position.borrow_mut().progress = Some(progress);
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
        Some(timers) => timer::copy_unsaved(state_log.timers, &timers.check()).await,
        None => Ok(()),
    }
}
