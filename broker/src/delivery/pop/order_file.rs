//! Periodically collects the ordered pop state of all shards and saves it to `consumerOrderInfo.json`. Runs on shard 0.
use crate::control::table_file;
use crate::delivery::pop::Pop;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_proto::body::pop::OrderInfoTable;
use uringmq_proto::fastjson;
use uringmq_proto::store_files;
use uringmq_store::StoreError;

const FILE: &str = store_files::POP_ORDERS.name();
/// The save interval, which is the same as the Apache broker's.
const PERIOD: Duration = Duration::from_secs(10);
/// The ordering level written to the file: an unacknowledged batch blocks its whole queue, not just a message group.
const LEVEL: &str = "QUEUE";

/// Reads `consumerOrderInfo.json`, and gives each shard the rows of its queues.
pub(crate) async fn load(pop: &Pop) -> Result<(), StoreError> {
    let shard = &pop.shard;
    let parse = |text: &[u8]| fastjson::from_slice::<OrderInfoTable>(text);
    let stored = table_file::load(&shard.io, &shard.config(), FILE, parse).await?;
    pop.order_file.note(shard, FILE).await;
    let Some(stored) = stored.map(Arc::new) else { return Ok(()) };
    let import = move |pop: &'static Pop| {
        let stored = stored.clone();
        async move {
            let topics = pop.shard.topics.borrow().clone();
            pop.orders.import(pop.shard.id, pop.shard.shards, &topics, &stored);
            pop.orders.retain(|key, group, pop_ms| !super::was_moved(&pop.shard, key, group, pop_ms));
        }
    };
    if pop.shards.run_on_all(import).await.len() < shard.shards as usize {
        return Err(stopping());
    }
    Ok(())
}

/// Writes the file when anything changed since it was last written.
pub(crate) async fn save(pop: &Pop) -> Result<(), StoreError> {
    let file = &pop.order_file;
    let dirty = pop.shards.run_on_all(|pop| async move { pop.orders.dirty() }).await;
    if dirty.contains(&true) {
        file.mark_changed();
    }
    file.save(&pop.control, FILE, text(pop)).await.map(drop)
}

async fn text(pop: &Pop) -> Result<Vec<u8>, StoreError> {
    let export = |pop: &'static Pop| async move {
        let topics = pop.shard.topics.borrow().clone();
        pop.orders.export(&topics, pop.shard.steady_ms())
    };
    let parts = pop.shards.run_on_all(export).await;
    if parts.len() < pop.shard.shards as usize {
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
pub(crate) async fn save_periodically(pop: &Pop) {
    pop.shard.every(Task::Save(FILE), || PERIOD, async || save(pop).await).await;
}
