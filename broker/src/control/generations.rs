//! Updates the [`Generations`], which distinguish a deleted topic or group from its recreated successor. Publishes them
//! to every shard and persists them in `config/generations.json`. Runs on shard 0.
use super::Control;
use super::confirm::StateEvent;
use super::table_file::{self, TableFile};
use crate::base::off_shard::run_off_shard;
use crate::metadata::generations::{Generation, Generations};
use crate::shard::Shard;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tracing::warn;
use uringmq_proto::names;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::turn::AsyncLock;

const FILE: &str = "generations.json";
/// A UringMQ-only header field of `GET_ALL_CONSUMER_OFFSET`. In a request, it selects the generations table (the record
/// of deletions and offset resets) instead of the offsets. In a response, it holds that table's version.
pub(crate) const FIELD: &str = "generations";
/// How long a deletion or offset reset is remembered beyond the longest possible POP invisible time.
const MARGIN_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Default)]
pub(super) struct GenerationsFile {
    table: TableFile,
    /// An async lock, held from reading the generations table until the updated table is published.
    changing: AsyncLock,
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
pub(crate) async fn change(shard: &Rc<Shard>, edit: impl FnOnce(&mut Generations) + Send + 'static) {
    let file = &shard.get::<Control>().generations_file;
    let _turn = file.changing.take().await;
    let current = shard.generations.borrow().clone();
    let log_min = oldest_record(shard);
    let now_ms = shard.steady_ms();
    let keep_ms = keep_ms(shard);
    let changed = run_off_shard(current.count(), move || {
        let mut table = Generations::clone(&current);
        edit(&mut table);
        table.seal(log_min, now_ms, keep_ms);
        (table.patch_from(&current), table)
    });
    let (patch, table) = changed.await;
    publish(shard, table).await;
    file.table.mark_changed();
    shard.get::<Control>().log_queue.push(StateEvent::Generations(patch));
}

/// The log offset from which deletions must be remembered. A tier that is behind the log, or that the group has left,
/// has yet to learn of them.
fn oldest_record(shard: &Shard) -> PhyOffset {
    const KEPT_FOR_TIER_MAX: usize = 10_000;
    let has_left_tier = shard.config().group.stored.load().table.has_left_tier;
    let tier_end = shard.tier().map(|tier| tier.committed_end()).or(has_left_tier.then_some(0));
    let tier_end = tier_end.filter(|_| shard.generations.borrow().count() < KEPT_FOR_TIER_MAX);
    shard.marks.min().min(PhyOffset(tier_end.unwrap_or(u64::MAX)))
}

fn keep_ms(shard: &Shard) -> i64 {
    shard.config().timer_max_delay_sec * 1000 + MARGIN_MS
}

/// Merges a patch from the state log into the generations table, then publishes and saves the table.
pub(crate) async fn merge(shard: &Rc<Shard>, patch: Generations) {
    let current = shard.generations.borrow().clone();
    let log_min = shard.marks.min();
    let keep_ms = keep_ms(shard);
    let merged = run_off_shard(current.count(), move || {
        let mut table = Generations::clone(&current);
        table.merge(patch, log_min, keep_ms);
        table
    });
    copy(shard, merged.await).await;
}

/// Replaces the generations table with the master's, then publishes and saves it.
pub(crate) async fn copy(shard: &Rc<Shard>, table: Generations) {
    let file = &shard.get::<Control>().generations_file;
    let _turn = file.changing.take().await;
    publish(shard, table).await;
    file.table.mark_changed();
    save_or_warn(shard).await;
}

async fn publish(shard: &Rc<Shard>, table: Generations) {
    let table = Arc::new(table);
    let former = shard.generations.borrow().clone();
    let show = move |s: Rc<Shard>| {
        *s.generations.borrow_mut() = table.clone();
        async {}
    };
    shard.run_on_all(show).await;
    run_off_shard(former.count(), move || drop(former)).await;
}

/// Lowers deletion and reset times that lie in the future, because they would invalidate new pops. That happens when
/// this broker's steady time is behind that of the broker that recorded them.
pub(crate) async fn follow_clock(shard: &Rc<Shard>) {
    let is_ahead = shard.generations.borrow().version() > shard.steady_ms() + 1;
    if is_ahead && !shard.is_slave() {
        change(shard, |_| {}).await;
    }
}

pub(super) async fn save(shard: &Shard) -> Result<(), StoreError> {
    let text = async { Ok(encode(shard).await) };
    shard.get::<Control>().generations_file.table.save(shard, FILE, text).await.map(drop)
}

async fn save_or_warn(shard: &Shard) {
    if let Err(e) = save(shard).await {
        warn!(file = FILE, error = %e, "failed to save table; retrying");
    }
}

/// Loads and publishes the generations table. Must run before anything is appended to the commit log.
pub(super) async fn load(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let mut table = match table_file::load(&shard.io, &shard.config(), FILE, parse).await? {
        Some(table) => table,
        None => of_earlier_release(shard).await?,
    };
    let lowered = table.lower_to(PhyOffset(next(shard).phy));
    publish(shard, table).await;
    if lowered {
        change(shard, |_| {}).await;
    }
    follow_clock(shard).await;
    save_or_warn(shard).await;
    Ok(())
}

/// Builds the generations table from `deletedTopics.json`, for a store written by an earlier release. That file has
/// only the commit log offsets at which topics were deleted.
async fn of_earlier_release(shard: &Shard) -> Result<Generations, StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice::<BTreeMap<Arc<str>, u64>>(text);
    let deleted = table_file::load_if_readable(&shard.io, &shard.config(), "deletedTopics.json", parse).await?;
    let mut table = Generations::default();
    for (name, phy) in deleted.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        table.end_topic(name, Generation { phy, ms: 0 });
    }
    Ok(table)
}
