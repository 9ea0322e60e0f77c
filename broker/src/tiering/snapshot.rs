//! Collects the snapshot of broker state that a restore needs besides the messages. The order matters: first the start
//! of the commit log, then the delivery progress and the metadata tables, then the ends of the queues and of the log.
//! This ensures that every message that the progress shows as pending lies within the recorded range of the log, and
//! that no consumer offset is beyond its queue's end.
//!
//! `host.rs` calls [`begin`], [`read_tables`], [`end`] and [`assemble`], in that order.
//!
//! Users are left out, because their passwords are stored in clear text.
use super::unsettled::{self, Unsettled};
use crate::control::table_file;
use crate::control::{persist, settings};
use crate::delivery::pop;
use crate::delivery::timer::progress as timers;
use crate::tiering::Tiering;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::config::group::file;
use uringmq_broker_rules::config::group::table::Table;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::timer::progress::TimerProgress;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::store_files::{self, Backup};
use uringmq_tier::{QueueId, Snapshot};

pub(super) const OFFSETS: [&str; 2] = [store_files::OFFSETS.name(), store_files::LIGHT_OFFSETS.name()];
pub(super) const GENERATIONS: &str = store_files::GENERATIONS.name();
/// The name of [`Positions`] among the snapshot's files.
pub(super) const POSITIONS: &str = "positions";

/// Each queue's next offset, by topic and queue id.
pub(super) type Ends = BTreeMap<Arc<str>, BTreeMap<u32, u64>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Positions {
    pub ends: Ends,
    /// The first offset on the disk of each queue where that is not 0. Only the restore of light queues needs it.
    pub starts: Ends,
    /// The commit log offset up to which `ends` covers all records.
    pub ends_at: Option<u64>,
    pub timers: Option<TimerProgress>,
    /// The next offset of each delay level.
    pub delays: Vec<(u32, u64)>,
    /// The parts of the log in which messages still wait. Without this, a restore downloads every upload round.
    pub unsettled: Option<Unsettled>,
}

pub(super) struct Begun {
    root: PathBuf,
    log_min: u64,
    positions: Positions,
    generations: Arc<Generations>,
    settings: Table,
}

pub(super) struct Ended {
    shards: Vec<ShardQueues>,
    log_end: u64,
}

struct ShardQueues {
    bounds: Vec<(QueueId, Range<u64>)>,
    dispatched_to: u64,
}

/// Begins a snapshot: records the progress of timer and delayed messages, and saves the metadata tables to their files.
/// Runs on shard 0.
pub(super) async fn begin(tiering: &Tiering) -> Result<Begun, BrokerError> {
    let shard = &tiering.shard;
    let log_min = shard.marks.min().0;
    let control = tiering.control.local();
    // A damaged queue must not stop the backup.
    let unsettled = unsettled::collect(tiering).await.ok();
    let positions = Positions {
        timers: timers::current(tiering.timers),
        delays: tiering.delay.progress(),
        unsettled,
        ..Positions::default()
    };
    // Wait for topic deletions in progress, which a failover may still undo. A finished deletion has its record in the
    // commit log, so the snapshot is not committed before that record is replicated.
    control.deletions.await_none().await;
    let generations = shard.generations.borrow().clone();
    control.tables_saved().await?;
    persist::save_offsets(control).await?;
    pop::save_orders(tiering.pop).await?;
    let settings = settings::stored(shard).table.clone();
    Ok(Begun { root: shard.config().store_root.clone(), log_min, positions, generations, settings })
}

/// The files of `config/` that a snapshot includes, in reading order. A journal is read before its table, so that no
/// change is missed if the journal is merged into the table between the two reads.
pub(super) fn table_names() -> impl Iterator<Item = String> {
    let rows = store_files::ALL.iter().filter(|row| row.backup == Backup::Yes);
    rows.flat_map(|row| row.journal().into_iter().chain([row.name().to_owned()]))
}

#[expect(clippy::disallowed_methods, reason = "runs on a thread of the tier")]
pub(super) fn read_tables(begun: &Begun) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut tables = Vec::new();
    for name in table_names() {
        // A save never leaves a table without its file. But a start that finds that file lost or damaged loads the
        // backup, which is then the only copy until the next save.
        for path in [name.clone(), format!("{name}.bak")] {
            match std::fs::read(table_file::path(&begun.root, &path)) {
                Ok(text) => tables.push((name.clone(), text)),
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(io::Error::new(error.kind(), format!("{path}: {error}"))),
            }
            break;
        }
    }
    Ok(tables)
}

/// Ends a snapshot: collects the end offsets of all queues and of the commit log. Returns `None` if a shard has
/// stopped.
pub(super) async fn end(shard: Rc<Shard>) -> Option<Ended> {
    let ends_on = |owner: Rc<Shard>| async move {
        owner.take_quiet_hints();
        let used = owner.queues.all().into_iter().filter(|queue| queue.cq.max().0 > 0);
        let bounds = used.map(|queue| (queue.id(), queue.cq.min().0..queue.cq.max().0)).collect();
        ShardQueues { bounds, dispatched_to: owner.dispatch.at().0 }
    };
    let shards = shard.run_on_all(ends_on).await;
    if shards.len() != usize::from(shard.shards) {
        return None;
    }
    Some(Ended { shards, log_end: shard.marks.written.load(Ordering::Acquire) })
}

pub(super) fn assemble(begun: Begun, mut files: Vec<(String, Vec<u8>)>, ended: Ended) -> Snapshot {
    let Begun { log_min, mut positions, generations, settings, .. } = begun;
    positions.ends_at = ended.shards.iter().map(|of| of.dispatched_to).min();
    for (QueueId { topic, queue }, offsets) in ended.shards.into_iter().flat_map(|of| of.bounds) {
        if offsets.start > 0 {
            positions.starts.entry(topic.clone()).or_default().insert(queue, offsets.start);
        }
        positions.ends.entry(topic).or_default().insert(queue, offsets.end);
    }
    // The file lacks the rows of its journal. Replace it by the whole table, so that a restore needs no journal.
    if let Some((_, text)) = files.iter_mut().find(|(name, _)| name == GENERATIONS) {
        *text = serde_json::to_vec(&*generations).expect("numbers and texts");
    }
    files.push((POSITIONS.to_owned(), serde_json::to_vec(&positions).expect("numbers and texts")));
    files.push((file::NAME.to_owned(), serde_json::to_vec(&settings).expect("numbers and texts")));
    Snapshot { log_min, log_end: ended.log_end, files, deletions: generations.all_deletions() }
}
