//! Keeps the writer's [table of recent messages](uringmq_broker_shard::writer::dedup) over a restart or a failover, and
//! expires its entries. One task does both, on a master's writer shard.
//!
//! The stamps in the commit log are the only truth. A *list* is a record with the table's entries for one range of the
//! log, and spares a start from scanning that range ([`load`]). Lists are in a second queue of the state log's topic,
//! which a replica without deduplication copies but does not read.
mod load;
pub(crate) mod report;

use crate::control;
use crate::delivery::append;
use crate::delivery::append::Copies;
use futures_lite::future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::memory::Account;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::writer::dedup::{Dedup, Table, Window};
use uringmq_proto::names;
use uringmq_proto::queue_entry::QueueType;
use uringmq_runtime::{spawn_local, yield_if_needed, yield_to_io};

const LIST_QUEUE: u32 = 1;
/// The `prepared_transaction_offset` of a list, which no client can set. Another format needs another value.
const LIST_MARK: i64 = i64::MIN + 1;
/// The size at which a list takes no more entries.
const LIST_BYTES: usize = 48 << 10;
/// A start that has scanned this much writes a list at once, even an empty one. It spares later starts that scan, and
/// its store time tells them when all before it has left the window.
const SCANNED_BYTES_TO_LIST: u64 = 1 << 20;
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);

/// Begins to load the table. Call before a master accepts sends.
pub(crate) async fn start(copies: &Copies) {
    let spawn = |copies: &'static Copies| async move {
        spawn_local(run(copies)).detach();
    };
    copies.shards.run_on(copies.shard.writer_shard, spawn).await;
}

async fn run(copies: &Copies) {
    let shard = &copies.shard;
    let dedup = Dedup::of(shard);
    let log_end = shard.marks.readable();
    dedup.begin_loading(shard, log_end);
    let scanned_bytes = load::load(shard, log_end).await;
    dedup.end_loading(shard);
    if scanned_bytes >= SCANNED_BYTES_TO_LIST {
        write_list(copies, shard.marks.written.load(Ordering::Acquire)).await;
    }
    let memory = Account::new(shard.appends.memory.pool().clone());
    let mut expired = Instant::now();
    while !shard.stopping.is_closed() {
        write_lists(copies).await;
        if expired.elapsed() >= EXPIRY_PERIOD {
            expired = Instant::now();
            expire(copies).await;
            report::update_finding(shard).await;
        }
        // Set the account to the table's size. Only one of the two calls changes it.
        let bytes = dedup.table.borrow().bytes();
        memory.add(bytes.saturating_sub(memory.own()));
        memory.sub(memory.own() - bytes);
        if bytes == 0 {
            dedup.upkeep_due.wait().await;
        } else {
            future::or(dedup.upkeep_due.wait(), shard.sleep(EXPIRY_PERIOD)).await;
        }
    }
}

fn list_topic(shard: &Shard) -> Option<Arc<Topic>> {
    shard.topics.borrow().stored(names::STATE_LOG_TOPIC).cloned()
}

async fn write_lists(copies: &Copies) {
    let shard = &copies.shard;
    let table = &Dedup::of(shard).table;
    let written = shard.marks.written.load(Ordering::Acquire);
    while table.borrow().is_list_due(written) && !shard.stopping.is_closed() {
        if !write_list(copies, written).await {
            return;
        }
        yield_if_needed().await;
    }
}

/// Appends the next list of the entries below the log offset `written`. Returns false if its topic cannot be created.
/// Does not wait for the result: a start scans the range of a list that is missing.
async fn write_list(copies: &Copies, written: u64) -> bool {
    let shard = &copies.shard;
    let table = &Dedup::of(shard).table;
    if list_topic(shard).is_none() {
        // With `replicateState=false`, the state log has not created it.
        let topic = [(names::STATE_LOG_TOPIC.to_owned(), (1, QueueType::Plain))];
        copies.control.run(|control| async move { control::adopt_topics(control, topic.into()).await }).await;
    }
    let Some(topic) = list_topic(shard) else { return false };
    let bytes_max = LIST_BYTES.min(shard.config.borrow().segment_bytes as usize / 2);
    let body = table.borrow_mut().take_list(written, bytes_max).encode();
    let list = NewMessage {
        queue: LIST_QUEUE,
        prepared_transaction_offset: LIST_MARK,
        ..NewMessage::own(shard, &topic, "", &body)
    };
    drop(append::gather(copies, &list));
    shard.push_appends();
    true
}

/// Removes obsolete entries, and frees the table's memory when no topic has a window.
async fn expire(copies: &Copies) {
    let shard = &copies.shard;
    let table = &Dedup::of(shard).table;
    let now_ms = shard.steady_ms();
    let windows = table.borrow().windows.len();
    // Backwards, because a window that is removed is replaced by the last one.
    for position in (0..windows).rev() {
        while table.borrow_mut().expire(position, now_ms, shard.marks.min().0) {
            yield_to_io().await;
            write_lists(copies).await;
        }
        yield_periodically(position, STATISTICS_ROWS).await;
    }
    if !table.borrow().windows.values().any(Window::is_of_topic) {
        let log_end = shard.marks.written.load(Ordering::Acquire);
        let unused = table.replace_with(|table| Table::new(table.capacity, log_end));
        run_off_shard(unused.bytes(), move || drop(unused)).await;
    }
}
