//! Changes the [`Generations`], shows them to every shard and keeps them in `config/generations.json`. On shard 0.
use super::Control;
use super::confirm::StateEvent;
use super::table_file::{self, TableFile};
use crate::base::aside::aside;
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
use uringmq_store::turn::Turn;

const FILE: &str = "generations.json";
/// A field of `GET_ALL_CONSUMER_OFFSET`, UringMQ only. A response has the table's version in it, and a request that has
/// it gets this table instead of the offsets.
pub(crate) const FIELD: &str = "generations";
/// How long an entry outlasts the longest invisible time.
const MARGIN_MS: i64 = 7 * 24 * 3_600_000;

#[derive(Default)]
pub(super) struct GenerationsFile {
    table: TableFile,
    /// Held from reading the table until its successor is published.
    changing: Turn,
}

/// A generation that begins after everything that has been acknowledged.
pub(crate) fn next(shard: &Shard) -> Generation {
    Generation { phy: shard.marks.written.load(Ordering::Acquire), ms: shard.now_ms() + 1 }
}

/// A lite topic has no generation of its own. Lite topics are many, and a timer outlives the expiry of one.
pub(crate) fn is_tracked(topic: &str) -> bool {
    names::lite_parts(topic).is_none()
}

pub(crate) fn parse(text: &[u8]) -> Result<Generations, serde_json::Error> {
    serde_json::from_slice(text)
}

pub(crate) async fn encode(shard: &Shard) -> Vec<u8> {
    let table = shard.generations.borrow().clone();
    aside(table.count(), move || serde_json::to_vec(&*table).expect("numbers and texts")).await
}

/// Every shard sees the change when this returns. The next save of the consumer offsets makes it durable.
pub(crate) async fn change(shard: &Rc<Shard>, edit: impl FnOnce(&mut Generations) + Send + 'static) {
    let file = &shard.get::<Control>().generations_file;
    let _turn = file.changing.take().await;
    let (current, log_min, now_ms) = (shard.generations.borrow().clone(), shard.marks.min(), shard.now_ms());
    let keep_ms = keep_ms(shard);
    let changed = aside(current.count(), move || {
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

fn keep_ms(shard: &Shard) -> i64 {
    shard.config().timer_max_delay_sec * 1000 + MARGIN_MS
}

/// Applies a change from the state log.
pub(crate) async fn merge(shard: &Rc<Shard>, patch: Generations) {
    let (current, log_min, keep_ms) = (shard.generations.borrow().clone(), shard.marks.min(), keep_ms(shard));
    let merged = aside(current.count(), move || {
        let mut table = Generations::clone(&current);
        table.merge(patch, log_min, keep_ms);
        table
    });
    copy(shard, merged.await).await;
}

/// A slave takes its master's table.
pub(crate) async fn copy(shard: &Rc<Shard>, table: Generations) {
    let file = &shard.get::<Control>().generations_file;
    let _turn = file.changing.take().await;
    publish(shard, table).await;
    file.table.mark_changed();
    save_or_warn(shard).await;
}

async fn publish(shard: &Rc<Shard>, table: Generations) {
    let (table, former) = (Arc::new(table), shard.generations.borrow().clone());
    let show = move |s: Rc<Shard>| {
        *s.generations.borrow_mut() = table.clone();
        async {}
    };
    shard.run_on_all(show).await;
    aside(former.count(), move || drop(former)).await;
}

/// Brings the table's times back to a clock that was set back, or that is behind the former master's.
pub(crate) async fn follow_clock(shard: &Rc<Shard>) {
    let is_ahead = shard.generations.borrow().version() > shard.now_ms() + 1;
    if is_ahead && !shard.follows() {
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

/// Before anything is appended to the log.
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

/// Earlier releases recorded only the offsets of deleted topics, for the store's recovery.
async fn of_earlier_release(shard: &Shard) -> Result<Generations, StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice::<BTreeMap<Arc<str>, u64>>(text);
    let deleted = table_file::load_if_readable(&shard.io, &shard.config(), "deletedTopics.json", parse).await?;
    let mut table = Generations::default();
    for (name, phy) in deleted.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        table.end_topic(name, Generation { phy, ms: 0 });
    }
    Ok(table)
}
