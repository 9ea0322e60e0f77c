//! Persists the POP leases across restarts. `popLeases.json` is a snapshot as of a commit log offset, and startup
//! replays the *POP records* from that offset: checkpoints, acknowledgements and carried messages. Runs on shard 0.
//!
//! A POP record is in a queue of the revive topic, or waits for one in the timer queue. It is *settled* once the reader
//! of its queue has finished with it.
//!
//! The leases are only an index, so a start may limit its work and leave some out. It must then say so, or a missing
//! lease would be taken for an acknowledgement: the tables are complete only for the pops after `complete_after_ms`.
use crate::control::table_file::{self, TableFile};
use crate::delivery::append::void_pop;
use crate::delivery::pop::{Pop, ended, log, next_leases, progress, revive};
use crate::delivery::{system_queue, timer};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_base::store_reads;
use uringmq_broker_rules::pop::lease::{LEASE_BYTES, Lease};
use uringmq_broker_rules::pop::record::{Entry, Route, is_carried, is_own_tag, offsets_of, queue_of_original};
use uringmq_broker_rules::pop::resume::{LeaseChange, LeaseSnapshot, changes_of};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::queue_info::{bounds, queue_key};
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry as QueueEntry;
use uringmq_proto::record::Record;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;

const FILE: &str = store_files::POP_LEASES.name();
const PERIOD: Duration = Duration::from_secs(5);
/// The leases of all shards together use at most the memory ceiling divided by this number.
const MEMORY_PARTS: usize = 16;
/// The maximum number of records that startup replays on top of the saved snapshot.
const REPLAYED_MAX: usize = 500_000;
const REPLAYED_WITHOUT_FILE_MAX: usize = 20_000;
/// The number of records that are read at once.
const CHUNK: usize = 256;
/// A file without leases is written again when the log has grown by this much, which bounds a start's search.
const OUTDATED_BYTES: u64 = 16 << 20;
/// A checkpoint that is due within this time may have been due already by the clock of the previous master.
const CLOCK_MARGIN_MS: i64 = 30_000;

#[derive(Default)]
pub(super) struct LeaseFile {
    file: TableFile,
    /// The commit log offset as of which `popLeases.json` was last written.
    log_offset: Cell<u64>,
}

/// A POP record in the timer queue or in a revive queue.
struct Logged {
    entry: QueueEntry,
    is_settled: bool,
}

/// The POP records that a start has found behind the snapshot, in log order.
struct Tail {
    records: Vec<Logged>,
    /// False if a part of the log is missing, or if there were too many records and only the newest are listed.
    is_complete: bool,
}

/// Loads the snapshot, replays later records, and distributes the leases to their shards. Call before serving requests.
pub(crate) async fn load(pop: &Pop) -> Result<(), StoreError> {
    let shard = &pop.shard;
    let parse = |text: &[u8]| serde_json::from_slice::<LeaseSnapshot>(text);
    let stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    if shard.is_slave() {
        // A slave discards the snapshot, because the master may replace the part of the log that it describes.
        // The flag makes the next save overwrite it.
        pop.leases.set_dirty(stored.log_offset > 0);
        return Ok(());
    }
    let read_before = store_reads::total_bytes();
    let Tail { records, is_complete } = records_from(pop, PhyOffset(stored.log_offset)).await?;
    let search_bytes = store_reads::total_bytes() - read_before;
    pop.lease_file.log_offset.set(stored.log_offset.min(shard.marks.readable().0));
    // Every pop from before this start must be dated up to `now_ms`, even if the previous master's clock was ahead.
    let (last_phy, last_store_ms) = shard.dispatch.last();
    let now_ms = shard.steady_ms().max(shard.steady_of(last_store_ms, last_phy));
    let complete_after_ms = if is_complete { stored.complete_after_ms } else { now_ms };
    let start = move |pop: &'static Pop| async move {
        let limit = pop.shard.memory.plan.limit / MEMORY_PARTS / LEASE_BYTES / usize::from(pop.shard.shards);
        pop.leases.start(limit, complete_after_ms, now_ms);
    };
    pop.shards.run_on_all(start).await;
    // A settled record can end a lease of the snapshot, so none may be skipped if the snapshot has any.
    let unsettled = if stored.leases.is_empty() { unsettled_if_enough(shard, &records, now_ms).await? } else { None };
    let replayed = unsettled.unwrap_or_else(|| records.iter().map(|record| record.entry).collect());
    apply_on_all(pop, stored.leases.into_iter().map(LeaseChange::Begun).collect()).await;
    for chunk in replayed.chunks(CHUNK) {
        let mut changes = Vec::new();
        let collect = |_, record: &Record<'_>| {
            let of_record = changes_of(record, |c| void_pop::estimated_pop_ms(shard, record, c));
            changes.extend(of_record.unwrap_or_default());
        };
        system_queue::visit_records(shard, chunk, collect).await?;
        apply_on_all(pop, changes).await;
    }
    if search_bytes > 0 || !replayed.is_empty() {
        info!(records = replayed.len(), search_bytes, "replayed POP records for the leases");
    }
    Ok(())
}

/// Returns the unsettled ones of `records`, if they are the smaller part and yield the same leases as all would.
async fn unsettled_if_enough(
    shard: &Shard,
    records: &[Logged],
    now_ms: i64,
) -> Result<Option<Vec<QueueEntry>>, StoreError> {
    let unsettled = Vec::from_iter(records.iter().filter(|record| !record.is_settled).map(|record| record.entry));
    // The unsettled records are read twice, here and for the replay.
    let saves_reads = 2 * unsettled.len() < records.len();
    // The reader of a revive queue passes a carried message while its lease still needs it.
    if !saves_reads || records.iter().any(|record| is_carried(&record.entry)) {
        return Ok(None);
    }
    let mut is_enough = true;
    system_queue::visit_records(shard, &unsettled, |_, record| is_enough &= stands_alone(shard, record, now_ms))
        .await?;
    Ok(is_enough.then_some(unsettled))
}

/// Whether no settled record can belong to the same lease as this unsettled one.
fn stands_alone(shard: &Shard, record: &Record<'_>, now_ms: i64) -> bool {
    match Entry::read(record.properties, record.body) {
        // The replay ignores the copies that the timer service and retention make, and needs their settled originals.
        Some(_) if queue_of_original(record).is_none() => false,
        // The acknowledgements of such a checkpoint are timers too, due when its invisible time ends. From then on they
        // can be settled.
        Some(Entry::CheckPoint(c)) if Route::of(record) == Route::Timers => {
            log::terms_of(shard, record, &c).popped_ms.saturating_add(c.invisible_ms) > now_ms + CLOCK_MARGIN_MS
        }
        _ => true,
    }
}

/// Finds the POP records from the commit log offset `from` on, by their queue entries alone.
async fn records_from(pop: &Pop, from: PhyOffset) -> Result<Tail, StoreError> {
    let shard = &pop.shard;
    let has_snapshot = from.0 > 0;
    let limit = if has_snapshot { REPLAYED_MAX } else { REPLAYED_WITHOUT_FILE_MAX };
    let mut records = Vec::new();
    // The log offset from which records are returned. A limit raises it for all queues alike, because a checkpoint and
    // its acknowledgement can be in different ones, and the first must not be replayed without the second.
    let mut floor = from.max(shard.marks.min());
    let timer_queue = queue_key(shard, names::WHEEL_TIMER_TOPIC, 0);
    let timers = timer::unsettled::current(pop.timers);
    for key in timer_queue.into_iter().chain(revive::queue_keys(shard)) {
        let ends = shard
            .run_on(shard.owner(key), move |owner| async move { (bounds(&owner, key), progress::next(&owner, key)) });
        let ((min, max), revived_to) = ends.await.ok_or_else(stopping)?;
        let is_timer_queue = Some(key) == timer_queue;
        let is_settled =
            |offset, phy| if is_timer_queue { timers.is_settled(offset, phy) } else { offset < revived_to };
        // Read the queue backward, until it reaches the floor or the limit.
        for step in log::backward(min..max) {
            let entries = log::entries(shard, key, step.clone()).await?;
            // The timer queue has the users' timers too. The hash of the tag sorts out nearly all of them.
            let tagged = step.clone().zip(&entries).filter(|(_, entry)| is_own_tag(entry.tags_code));
            records.extend(
                tagged.map(|(offset, entry)| Logged { entry: *entry, is_settled: is_settled(offset, entry.phy) }),
            );
            let Some(first) = entries.first().filter(|first| first.phy > floor) else { break };
            if max - step.start >= limit as u64 {
                floor = first.phy;
                break;
            }
        }
        // The limit also applies to all queues together.
        records.sort_unstable_by_key(|record| record.entry.phy);
        floor = records.iter().nth_back(limit).map_or(floor, |record| floor.max(record.entry.phy));
        records.retain(|record| record.entry.phy >= floor);
    }
    // A snapshot from beyond the end of the log may lack leases whose acknowledgements a crash has lost.
    let is_complete = floor == from && from <= shard.marks.readable();
    Ok(Tail { records, is_complete })
}

async fn apply_on_all(pop: &Pop, changes: Vec<LeaseChange>) {
    let changes = Arc::new(changes);
    let apply_own = move |pop: &'static Pop| {
        changes.iter().for_each(|change| apply(pop, change));
        async {}
    };
    pop.shards.run_on_all(apply_own).await;
}

/// Applies a change if this shard owns its queue. A lease whose topic or group was deleted since its pop is void.
fn apply(pop: &Pop, change: &LeaseChange) {
    let shard = &pop.shard;
    let leases = &pop.leases;
    let own = |topic: &str, queue| queue_key(shard, topic, queue).filter(|key| shard.owner(*key) == shard.id);
    match change {
        LeaseChange::Begun(lease) => {
            let Some(key) = own(&lease.grant.topic, lease.grant.queue as i32) else { return };
            if !ended::is_void(shard, key, &lease.grant) {
                leases.put(key, lease.clone());
            }
        }
        LeaseChange::Acked(ack) => {
            let (Some(key), group) = (own(&ack.topic, ack.queue_id), ack.group.as_str().into()) else { return };
            for offset in offsets_of(ack) {
                if let Some(lease) = leases.of_check_point(key, &group, *offset, ack.pop_ms) {
                    leases.remove(key, &lease);
                }
            }
        }
    }
}

/// Writes the file if the leases have changed, or if the commit log has grown: at all while leases exist, or else by
/// [`OUTDATED_BYTES`].
pub(crate) async fn save(pop: &Pop) -> Result<(), StoreError> {
    let saved = &pop.lease_file;
    let has_grown = pop.shard.marks.readable().0 > saved.log_offset.get();
    let is_due = move |pop: &'static Pop| async move {
        let leases = &pop.leases;
        leases.is_dirty() || (has_grown && !leases.is_empty())
    };
    let is_outdated =
        saved.log_offset.get() > 0 && pop.shard.marks.readable().0 > saved.log_offset.get() + OUTDATED_BYTES;
    if is_outdated || pop.shards.run_on_all(is_due).await.contains(&true) {
        saved.file.mark_changed();
    }
    saved.file.save(&pop.control, FILE, text(pop)).await.map(drop)
}

/// Encodes a [`LeaseSnapshot`] incrementally. Changes made meanwhile lie after its log offset, so startup replays them.
async fn text(pop: &Pop) -> Result<Vec<u8>, StoreError> {
    let shard = &pop.shard;
    let log_offset = if shard.is_slave() { 0 } else { shard.marks.readable().0 };
    pop.lease_file.log_offset.set(log_offset);
    let (mut text, mut complete_after_ms) = (format!(r#"{{"logOffset":{log_offset},"leases":["#).into_bytes(), 0);
    for owner in 0..shard.shards {
        let appended = pop.shards.run_on(owner, move |pop| async move {
            let leases = &pop.leases;
            leases.set_dirty(false);
            let mut pages = leases.pages();
            let mut write = |lease: Lease| {
                serde_json::to_writer(&mut text, &lease).expect("a lease serializes to JSON");
                text.push(b',');
            };
            while let Some(page) = next_leases(&mut pages).await {
                for (_, lease) in page {
                    write(lease);
                }
            }
            leases.reviving().into_iter().for_each(write);
            (text, leases.complete_after_ms().max(complete_after_ms))
        });
        (text, complete_after_ms) = appended.await.ok_or_else(stopping)?;
    }
    text.pop_if(|last| *last == b',');
    text.extend(format!(r#"],"completeAfterMs":{complete_after_ms}}}"#).bytes());
    Ok(text)
}

/// Saves the leases periodically until shutdown begins.
pub(crate) async fn save_periodically(pop: &Pop) {
    pop.shard.every(Task::Save(FILE), || PERIOD, async || save(pop).await).await;
}
