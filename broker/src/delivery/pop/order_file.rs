//! Periodically collects the ordered pop state of all shards and saves it to `consumerOrderInfo.json`. Runs on shard 0.
use crate::base::error::stopping;
use crate::control::table_file;
use crate::delivery::pop::Pop;
use crate::shard::Shard;
use crate::shard::periodic::Task;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_proto::body::pop::OrderInfoTable;
use uringmq_proto::fastjson;
use uringmq_store::{StoreError, store_files};

const FILE: &str = store_files::POP_ORDERS.name();
/// The save interval, which is the same as the Apache broker's.
const PERIOD: Duration = Duration::from_secs(10);
/// The ordering level written to the file: an unacknowledged batch blocks its whole queue, not just a message group.
const LEVEL: &str = "QUEUE";

/// Reads `consumerOrderInfo.json`, and gives each shard the rows of its queues.
pub(crate) async fn load(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let parse = |text: &[u8]| fastjson::from_slice::<OrderInfoTable>(text);
    let stored = table_file::load(&shard.io, &shard.config(), FILE, parse).await?;
    shard.get::<Pop>().order_file.note(shard, FILE).await;
    let Some(stored) = stored.map(Arc::new) else { return Ok(()) };
    let import = move |s: Rc<Shard>| {
        let stored = stored.clone();
        async move {
            let topics = s.topics.borrow().clone();
            s.get::<Pop>().orders.import(s.id, s.shards, &topics, &stored);
            s.get::<Pop>().orders.retain(|key, group, pop_ms| !super::was_moved(&s, key, group, pop_ms));
        }
    };
    if shard.run_on_all(import).await.len() < shard.shards as usize {
        return Err(stopping());
    }
    Ok(())
}

/// Writes the file when anything changed since it was last written.
pub(crate) async fn save(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let file = &shard.get::<Pop>().order_file;
    let dirty = shard.run_on_all(|s| async move { s.get::<Pop>().orders.dirty() }).await;
    if dirty.contains(&true) {
        file.mark_changed();
    }
    file.save(shard, FILE, text(shard)).await.map(drop)
}

async fn text(shard: &Rc<Shard>) -> Result<Vec<u8>, StoreError> {
    let export = |s: Rc<Shard>| async move {
        let topics = s.topics.borrow().clone();
        s.get::<Pop>().orders.export(&topics, s.steady_ms())
    };
    let parts = shard.run_on_all(export).await;
    if parts.len() < shard.shards as usize {
        return Err(stopping()); // a partial table must not overwrite the file
    }
    let mut table = OrderInfoTable { ordered_consumption_level: LEVEL.to_owned(), ..OrderInfoTable::default() };
    for (name, queue, info) in parts.into_iter().flatten() {
        if let Ok(queue) = i32::try_from(queue) {
            table.order_info_count += 1;
            table.table.entry(name).or_default().insert(queue, info);
        }
    }
    Ok(fastjson::to_vec_pretty(&table))
}

/// Saves the ordered pop state periodically until shutdown begins.
pub(crate) async fn save_periodically(shard: Rc<Shard>) {
    shard.every(Task::Save(FILE), || PERIOD, save).await;
}
