//! Updates the [`Generations`], which distinguish a deleted topic or group from its recreated successor. Publishes them
//! to every shard and persists them in `config/generations.json`. Runs on shard 0.
use super::Control;
use super::log_queue::StateEvent;
use super::rows_file::{RowsFile, Table};
use super::table_file;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::warn;
use uringmq_base::units::HOUR_MS;
use uringmq_broker_rules::metadata::generations::expiry::{Horizon, Kind, Obsolete};
use uringmq_broker_rules::metadata::generations::{Generation, Generations};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::OFFSET_ROWS;
use uringmq_proto::names;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::deleted_topics;
use uringmq_store::state::journal::rows::Versioned;

const FILE: &str = store_files::GENERATIONS.name();
/// A UringMQ-only header field of `GET_ALL_CONSUMER_OFFSET`. In a request, it selects the generations table (the record
/// of deletions and offset resets) instead of the offsets. In a response, it holds that table's version.
pub(crate) const FIELD: &str = "generations";
/// How long a deletion or offset reset is normally remembered beyond the longest possible POP invisible time.
const MARGIN_MS: i64 = 7 * 24 * HOUR_MS;

#[derive(Default)]
pub(super) struct GenerationsFile {
    table: RowsFile<Generations>,
    /// An async lock, held from reading the generations table until the updated table is published.
    changing: AsyncLock,
}

impl Table for Generations {
    type Part = Self;
    fn row_count(&self) -> usize {
        self.count()
    }
    fn part(&self, names: &BTreeSet<Arc<str>>) -> Self {
        let mut part = Generations::default();
        part.copy_rows(self, names.iter().cloned());
        part
    }
}

/// Returns the cutoff for a deletion or reset that happens now: every record written so far is below `phy`, and every
/// pop so far, including those of this millisecond, is before `ms`.
pub(crate) fn next(shard: &Shard) -> Generation {
    Generation { phy: shard.marks.written.load(Ordering::Acquire), ms: shard.steady_ms() + 1 }
}

/// Whether deletions and resets of `topic` are recorded in the generations table. Lite topics are excluded: there are
/// many, and a timer message must survive the expiry of its lite topic.
pub(crate) fn is_tracked(topic: &str) -> bool {
    names::lite_parts(topic).is_none()
}

pub(crate) fn parse(text: &[u8]) -> Result<Generations, serde_json::Error> {
    serde_json::from_slice(text)
}

pub(crate) async fn encode(shard: &Shard) -> Vec<u8> {
    let table = shard.generations.borrow().clone();
    run_off_shard(table.count(), move || serde_json::to_vec(&*table).expect("numbers and texts")).await
}

/// Applies `edit` to the generations table. On return, every shard sees the change. The next save of the consumer
/// offsets makes it durable.
pub(crate) async fn change(control: &Control, edit: impl FnOnce(&mut Generations) + Send + 'static) {
    let clock = control.shard.clock.clone();
    let versioned = move |table: &mut Generations| {
        edit(table);
        table.advance_version(clock.steady_ms());
    };
    // A change of a few rows is cheap, but `edit` may change any number.
    let rows = control.shard.generations.borrow().count();
    let patch = update(control, rows, versioned).await;
    control.log_queue.push(StateEvent::Generations(patch));
}

/// A change without an edit. It lowers the times that lie in the future, and the table gets a new version.
async fn advance_version(control: &Control) {
    change(control, |_| {}).await;
}

/// Publishes the table as `edit` leaves it, and returns the difference. `rows` estimates how many rows that takes.
async fn update(control: &Control, rows: usize, edit: impl FnOnce(&mut Generations) + Send + 'static) -> Generations {
    let file = &control.generations_file;
    let _turn = file.changing.take().await;
    let current = control.shard.generations.borrow().clone();
    let changed = run_off_shard(rows, move || {
        let mut table = Generations::clone(&current);
        edit(&mut table);
        let names = table.take_changed();
        let floored = names.iter().filter(|name| table.dropped(name) != current.dropped(name)).cloned().collect();
        (table.patch_from(&current, &names), table, names, floored)
    });
    let (patch, table, names, floored) = changed.await;
    publish(&control.shard, table, names.len(), floored).await;
    file.table.mark_changed(names);
    patch
}

/// Removes the entries that have [expired](uringmq_broker_rules::metadata::generations::expiry).
pub(crate) async fn forget_expired(control: &Control) {
    let shard = &control.shard;
    let table = shard.generations.borrow().clone();
    // The table's times are those of the master's clock.
    let now_ms = if shard.is_slave() { table.version() } else { shard.steady_ms() };
    let horizon = Horizon { log_min: oldest_record(shard).0, expired_ms: now_ms - keep_ms(shard) };
    let obsolete = run_off_shard(table.count(), move || table.obsolete(horizon)).await;
    for page in obsolete.chunks(OFFSET_ROWS) {
        yield_to_io().await;
        let mut page = page.to_vec();
        page.retain(|entry| !entry.is_early(horizon) || !is_in_use(shard, entry));
        if page.is_empty() {
            continue;
        }
        let forget = move |table: &mut Generations| page.iter().for_each(|entry| table.forget(entry, horizon));
        if shard.is_slave() {
            // A slave neither changes the version nor writes to the state log.
            update(control, usize::MAX, forget).await;
        } else {
            change(control, forget).await;
        }
    }
}

/// Whether a topic, a group, the tier or the master may still refer to a deletion.
fn is_in_use(shard: &Shard, Obsolete { kind, name, generation }: &Obsolete) -> bool {
    let table = shard.generations.borrow();
    let is_group = |name: &Arc<str>| shard.groups.borrow().get(name).is_some();
    // A slave may yet fetch the older segments of its master.
    if shard.is_slave() && generation.phy > table.forgotten().phy {
        return true;
    }
    if *kind == Kind::Group {
        return is_group(name);
    }
    let has_consumer = table.former_consumers_of(name).any(is_group);
    has_consumer || shard.topic(name).is_some() || shard.tier().is_some_and(|tier| !tier.is_final(name, generation.phy))
}

/// The log offset from which deletions must be remembered. A tier that is behind the log, or that the group has left,
/// has yet to learn of them.
fn oldest_record(shard: &Shard) -> PhyOffset {
    /// A table of this size no longer waits for the tier, so that it stays bounded.
    const KEPT_FOR_TIER_MAX: usize = 10_000;
    let log_min = shard.marks.min();
    let table = shard.generations.borrow();
    if table.count() - table.drop_count() >= KEPT_FOR_TIER_MAX {
        return log_min;
    }
    match shard.tier() {
        Some(tier) => log_min.min(PhyOffset(tier.committed_end())),
        None if shard.config().group.stored.load().table.has_left_tier => PhyOffset(0),
        None => log_min,
    }
}

/// How long a deletion or an offset reset is normally remembered. The longest timer delay also limits a pop's invisible
/// time.
fn keep_ms(shard: &Shard) -> i64 {
    shard.config().timer_max_delay_sec * 1000 + MARGIN_MS
}

/// Merges a patch from the state log into the generations table, and publishes it. The state log saves the table
/// before its position.
pub(crate) async fn merge(control: &Control, patch: Generations) {
    let current = control.shard.generations.borrow().clone();
    let rows = if current.is_ahead_of(patch.version()) { current.count() } else { patch.count() };
    update(control, rows, move |table| table.merge(&patch)).await;
}

/// Replaces the generations table with the master's, then publishes and saves it.
pub(crate) async fn copy(control: &Control, mut table: Generations) {
    let shard = &control.shard;
    let file = &control.generations_file;
    let _turn = file.changing.take().await;
    let own = shard.generations.borrow().clone();
    let rows = own.count();
    let log_min = shard.marks.min().0;
    let completed = run_off_shard(rows, move || {
        table.keep_unsettled(&own, log_min);
        let floored = own.dropped_topics().chain(table.dropped_topics()).cloned().collect();
        (table, floored)
    });
    let (table, floored) = completed.await;
    publish(shard, table, rows, floored).await;
    file.table.want_whole();
    save_or_warn(control).await;
}

/// Gives every shard the table. `replaced` is the number of rows that only the former table has; if they are many,
/// another thread frees them. `floored` has the topics whose floors may have changed.
async fn publish(shard: &Rc<Shard>, table: Generations, replaced: usize, floored: Arc<[Arc<str>]>) {
    let table = Arc::new(table);
    let former = shard.generations.borrow().clone();
    let shared = former.clone();
    let show = move |s: Rc<Shard>| {
        s.set_generations(table.clone());
        let (former, floored) = (shared.clone(), floored.clone());
        async move { s.follow_floors(&former, &floored).await }
    };
    shard.run_on_all_at_once(show).await;
    run_off_shard(replaced, move || drop(former)).await;
}

/// Lowers deletion and reset times that lie in the future, because they would invalidate new pops. That happens when
/// this broker's steady time is behind that of the broker that recorded them.
pub(crate) async fn follow_clock(control: &Control) {
    let shard = &control.shard;
    let is_ahead = shard.generations.borrow().is_ahead_of(shard.steady_ms());
    if is_ahead && !shard.is_slave() {
        advance_version(control).await;
    }
}

pub(crate) async fn save(control: &Control) -> Result<(), StoreError> {
    let current = || Generations::clone(&control.shard.generations.borrow());
    control.generations_file.table.save(&control.remote, current).await
}

/// The number of rows that the table's journal has on disk.
pub(crate) fn journaled(control: &Control) -> usize {
    control.generations_file.table.journaled.get()
}

pub(crate) async fn save_or_warn(control: &Control) {
    if let Err(e) = save(control).await {
        warn!(file = FILE, error = %e, "failed to save table; retrying");
    }
}

/// Loads and publishes the generations table. Must run before anything is appended to the commit log.
pub(super) async fn load(control: &Control) -> Result<(), StoreError> {
    let shard = &control.shard;
    let config = shard.config();
    let mut table = match table_file::load(&shard.io, &config, FILE, Versioned::<Generations>::parse).await? {
        Some(mut table) => {
            control.files.record_replayed_generations(table.replay(&shard.io, &config.store_root).await?);
            table.rows
        }
        None => from_deleted_topics(shard).await?,
    };
    control.generations_file.table.adopt(shard).await;
    let lowered = table.lower_to(PhyOffset(next(shard).phy));
    let floored = table.dropped_topics().cloned().collect();
    publish(shard, table, 0, floored).await;
    if lowered {
        control.generations_file.table.want_whole();
        advance_version(control).await;
    }
    follow_clock(control).await;
    save_or_warn(control).await;
    Ok(())
}

/// Removes the floors of deleted topics whose deletion the table does not [track](is_tracked).
pub(super) async fn clear_floors(control: &Control, topics: &[Arc<str>]) {
    // A change that is in progress may be adding some.
    drop(control.generations_file.changing.take().await);
    let table = control.shard.generations.borrow().clone();
    let floored =
        Vec::from_iter(topics.iter().filter(|name| !is_tracked(name) && table.dropped(name).is_some()).cloned());
    if !floored.is_empty() {
        change(control, move |table| floored.iter().for_each(|name| table.clear_floors(name))).await;
    }
}

/// Builds the generations table from `deletedTopics.json`, for a store without `generations.json`. That file has only
/// the commit log offsets at which topics were deleted.
async fn from_deleted_topics(shard: &Shard) -> Result<Generations, StoreError> {
    let deleted = deleted_topics::read(&shard.io, &shard.config().store_root).await?;
    let mut table = Generations::default();
    for (name, phy) in deleted.into_iter().filter(|(name, _)| is_tracked(name)) {
        table.end_topic(name.into(), Generation { phy, ms: 0 });
    }
    Ok(table)
}
