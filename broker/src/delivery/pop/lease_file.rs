//! Persists the POP leases across restarts. `popLeases.json` is a snapshot as of a commit log offset, and startup
//! replays the revive topic's records from that offset. Runs on shard 0.
use crate::base::error::stopping;
use crate::control::table_file::{self, TableFile};
use crate::delivery::pop::lease::{Carried, Grant, LEASE_BYTES, Lease};
use crate::delivery::pop::log::{self, Entry};
use crate::delivery::pop::{Pop, ended, revive};
use crate::shard::Shard;
use crate::shard::queue_info::{bounds, queue_key};
use serde::Deserialize;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use uringmq_proto::body::pop::AckBody;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

const FILE: &str = "popLeases.json";
const PERIOD: Duration = Duration::from_secs(5);
/// The leases of all shards together use at most the memory ceiling divided by this number.
const MEMORY_PARTS: usize = 16;
/// The maximum number of records that startup replays on top of the saved snapshot.
const REPLAYED_MAX: usize = 500_000;
const REPLAYED_WITHOUT_FILE_MAX: usize = 20_000;
const CHUNK: usize = 256;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    log_offset: u64,
    complete_after_ms: i64,
    leases: Vec<Lease>,
}

#[derive(Default)]
pub(super) struct LeaseFile {
    file: TableFile,
    /// The commit log offset as of which `popLeases.json` was last written.
    log_offset: Cell<u64>,
}

enum Change {
    Begun(Lease),
    Acked(AckBody),
}

/// Loads the snapshot, replays later records, and distributes the leases to their shards. Call before serving requests.
pub(crate) async fn load(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice::<Stored>(text);
    let stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    if shard.is_slave() {
        // A slave discards the snapshot, because the master may replace the part of the log that it describes.
        shard.get::<Pop>().leases.dirty.set(stored.log_offset > 0);
        return Ok(());
    }
    let (records, is_whole) = records_from(shard, PhyOffset(stored.log_offset)).await?;
    let (last_phy, last_store_ms) = shard.dispatch.last();
    let now_ms = shard.steady_ms().max(shard.steady_of(last_store_ms, last_phy));
    let complete_after_ms = if is_whole { stored.complete_after_ms } else { now_ms };
    let start = move |s: Rc<Shard>| async move {
        let limit = s.memory.limit_bytes / MEMORY_PARTS / LEASE_BYTES / usize::from(s.shards);
        s.get::<Pop>().leases.start(limit, complete_after_ms, now_ms);
    };
    shard.run_on_all(start).await;
    apply_on_all(shard, stored.leases.into_iter().map(Change::Begun).collect()).await;
    for chunk in records.chunks(CHUNK) {
        let mut changes = Vec::new();
        for (phy, bytes) in chunk {
            let Some(bytes) = shard.stored_record(*phy, *bytes).await? else { continue };
            let Ok(Found::Record(record)) = record::parse(&bytes, false) else { continue };
            changes.extend(changes_of(shard, &record).unwrap_or_default());
        }
        apply_on_all(shard, changes).await;
    }
    Ok(())
}

/// Returns the commit log offset and size of the newest records for the revive topic, in log order. The flag is true if
/// the list is complete from the offset `from` onward.
async fn records_from(shard: &Rc<Shard>, from: PhyOffset) -> Result<(Vec<(PhyOffset, u32)>, bool), StoreError> {
    let limit = if from.0 == 0 { REPLAYED_WITHOUT_FILE_MAX } else { REPLAYED_MAX };
    let mut records = Vec::new();
    let mut floor = from.max(shard.marks.min());
    for key in queue_key(shard, names::WHEEL_TIMER_TOPIC, 0).into_iter().chain(revive::queue_keys(shard)) {
        let ends = shard.run_on(shard.owner(key), move |owner| async move { bounds(&owner, key) }).await;
        let (min, max) = ends.ok_or_else(stopping)?;
        let mut to = max;
        while to > min {
            let at = to.saturating_sub(CHUNK as u64).max(min);
            let entries = log::entries(shard, key, at..to).await?;
            let tagged = entries.iter().filter(|entry| log::is_own_tag(entry.tags_code));
            records.extend(tagged.map(|entry| (entry.phy, entry.bytes)));
            let Some(first) = entries.first().filter(|first| first.phy > floor) else { break };
            if max - at >= limit as u64 {
                floor = first.phy;
                break;
            }
            to = at;
        }
        records.sort_unstable();
        floor = records.iter().nth_back(limit).map_or(floor, |(phy, _)| floor.max(*phy));
        records.retain(|(phy, _)| *phy >= floor);
    }
    Ok((records, floor == from && from <= shard.marks.readable()))
}

fn changes_of(shard: &Shard, record: &Record<'_>) -> Option<Vec<Change>> {
    let revive_queue = log::queue_of_original(record)?;
    if let Some(lease) = message::property(record.properties, log::LEASE_PROPERTY) {
        let mut lease: Lease = serde_json::from_str(lease).ok()?;
        if message::property(record.properties, prop::TAGS) == Some(log::CARRIED_TAG) {
            lease.carried = Some(Carried { to: record.phy_offset as u64, ..lease.carried? });
        }
        return Some(vec![Change::Begun(lease)]);
    }
    Some(match Entry::read(record.properties, record.body)? {
        Entry::Ack(ack) => vec![Change::Acked(ack)],
        Entry::CheckPoint(c) => {
            let popped_ms = log::Terms::of(shard, record, &c).popped_ms;
            let grant = Arc::new(Grant::of(&c, revive_queue).popped_at(popped_ms));
            c.offsets().take(CHUNK).map(|offset| Change::Begun(Lease::new(&grant, offset))).collect()
        }
    })
}

async fn apply_on_all(shard: &Rc<Shard>, changes: Vec<Change>) {
    let changes = Arc::new(changes);
    let apply_own = move |s: Rc<Shard>| {
        changes.iter().for_each(|change| apply(&s, change));
        async {}
    };
    shard.run_on_all(apply_own).await;
}

fn apply(shard: &Shard, change: &Change) {
    let leases = &shard.get::<Pop>().leases;
    let own = |topic: &str, queue| queue_key(shard, topic, queue).filter(|key| shard.owner(*key) == shard.id);
    match change {
        Change::Begun(lease) => {
            let key: Option<QueueKey> = own(&lease.grant.topic, lease.grant.queue as i32);
            if let Some(key) = key.filter(|key| !ended::is_void(shard, *key, &lease.grant)) {
                leases.put(key, lease.clone());
            }
        }
        Change::Acked(ack) => {
            let (Some(key), group) = (own(&ack.topic, ack.queue_id), ack.group.as_str().into()) else { return };
            for offset in log::offsets_of(ack) {
                if let Some(lease) = leases.of_check_point(key, &group, *offset, ack.pop_ms) {
                    leases.remove(key, &lease);
                }
            }
        }
    }
}

/// Writes the file if the leases have changed, or if leases exist and the commit log has grown.
pub(crate) async fn save(shard: &Rc<Shard>) -> Result<(), StoreError> {
    let saved = &shard.get::<Pop>().lease_file;
    let has_grown = shard.marks.readable().0 > saved.log_offset.get();
    let is_due = move |s: Rc<Shard>| async move {
        let leases = &s.get::<Pop>().leases;
        leases.dirty.get() || (has_grown && !leases.is_empty())
    };
    if shard.run_on_all(is_due).await.contains(&true) {
        saved.file.mark_changed();
    }
    saved.file.save(shard, FILE, text(shard)).await.map(drop)
}

/// Encodes a [`Stored`] snapshot incrementally. Changes made meanwhile lie after the snapshot's log offset, so startup
/// replays them.
async fn text(shard: &Rc<Shard>) -> Result<Vec<u8>, StoreError> {
    let log_offset = if shard.is_slave() { 0 } else { shard.marks.readable().0 };
    shard.get::<Pop>().lease_file.log_offset.set(log_offset);
    let (mut text, mut complete_after_ms) = (format!(r#"{{"logOffset":{log_offset},"leases":["#).into_bytes(), 0);
    for owner in 0..shard.shards {
        let appended = shard.run_on(owner, move |owner| async move {
            let leases = &owner.get::<Pop>().leases;
            leases.dirty.set(false);
            let mut pages = leases.pages();
            let mut write = |lease: Lease| {
                serde_json::to_writer(&mut text, &lease).expect("a lease serializes to JSON");
                text.push(b',');
            };
            while let Some(page) = pages.next_page().await {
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
pub(crate) async fn save_periodically(shard: Rc<Shard>) {
    while !shard.stopping.is_closed() {
        if let Err(e) = save(&shard).await {
            warn!(error = %e, "failed to save popLeases.json; retrying");
        }
        shard.sleep(PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_3_is_read() {
        let text = r#"{"logOffset":9,"leases":[{"offset":4,"firstMs":1,"holderMs":2,"grant":{"topic":"T","queue":0,
            "group":"g","broker":"b","startOffset":4,"popMs":3,"invisibleMs":10,"reviveQueue":7},
            "carried":{"from":5,"to":6}}],"completeAfterMs":0}"#;
        let Stored { log_offset, leases, .. } = serde_json::from_str(text).unwrap();
        assert_eq!((log_offset, leases[0].grant.visible_ms(), leases[0].carried.unwrap().to), (9, 13, 6));
    }
}
