//! Persists `config/stateLog.json`: the offset from which a restart replays the state log, and state that has no other
//! file, such as queue locks.
use super::StateLog;
use super::entry::{LockRow, PAGE_ROWS, Progress};
use crate::control::stamps::{POSITION as FILE, Stamps};
use crate::control::table_file::{self, TableFile};
use crate::control::{generations, persist};
use crate::delivery::{delay, pop, timer};
use crate::replication::peers::calls::CopyError;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::generations::remains::Remains;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::yield_periodically;
use uringmq_broker_shard::writer::sync_log;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Position {
    /// The metadata reflects all state log records before this queue offset. `None` if the state log is not in use.
    pub next: Option<u64>,
    /// The steady time of the last record before `next`.
    pub logged_ms: i64,
    /// This broker wrote the last records itself. A master that finds `false` here was promoted.
    pub is_master: bool,
    /// No slave has followed this master's state log yet.
    #[serde(default)]
    pub is_alone: bool,
    /// Whether this broker needs a full snapshot from its master, because their metadata may differ.
    pub needs_snapshot: bool,
    /// The metadata may have changes that are not in the log, because this broker was the master or its log was
    /// truncated.
    pub has_own_changes: bool,
    /// Topics whose queue files this broker may have removed although the state log has no record of their deletion,
    /// because it is still in progress or its record was truncated. Used to finish or undo the deletion.
    pub deleting: BTreeSet<Arc<str>>,
    /// What an undelete needs of those topics, if this master has a tier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remains: Vec<Remains>,
    pub progress: Option<Progress>,
    /// Before this queue offset the tables changed without a record, so no replay may begin there. `None` if the file
    /// does not record it.
    pub valid_from: Option<u64>,
    /// The files that a lone broker's operator has edited, until the broker has saved all tables.
    #[serde(default)]
    pub edited: BTreeSet<String>,
    /// Why a member's tables may be wrong, until a snapshot has replaced them.
    pub doubt: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Stored {
    #[serde(flatten)]
    pub position: Position,
    pub locks: Arc<Vec<LockRow>>,
    /// The versions of the table files that cover the position. A start compares them with the files that it finds.
    pub stamps: Option<Stamps>,
}

#[derive(Default)]
pub(super) struct PositionFile {
    table: TableFile,
    saved: RefCell<Stored>,
    saving: AsyncLock,
}

/// Loads the saved position and queue locks. Returns `None` if the state log is off, or if a broker without it, such
/// as Apache's, has since changed the metadata.
pub(super) async fn load(state_log: &StateLog) -> Result<Option<Stored>, StoreError> {
    let shard = &state_log.shard;
    let parse = |text: &[u8]| serde_json::from_slice::<Stored>(text);
    let mut stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    let counts = shard.config().replicate_state && !persist::offsets_outdate_state_log(state_log.control.local());
    if !counts {
        stored.locks = Arc::default();
    }
    state_log.file.saved.replace(stored.clone());
    Ok(counts.then_some(stored))
}

/// Saves all metadata tables, and then the state log's replay position. The position is captured first, so that a
/// restart never skips a record that the saved tables lack.
pub(super) async fn save(state_log: &StateLog) -> Result<(), CopyError> {
    let control = state_log.control.local();
    let _turn = state_log.file.saving.take().await;
    let position = state_log.position.borrow().clone();
    if position == state_log.file.saved.borrow().position {
        // Offsets also change without a record: at a slave, or while the log has no space.
        return Ok(persist::save_offsets(state_log.control.local()).await?);
    }
    sync_log(&state_log.shard).await?;
    let counters = [control.topics.borrow().version(), control.groups.borrow().version()].map(|it| Some(it.counter));
    control.tables_saved().await?;
    persist::save_offsets(state_log.control.local()).await?;
    pop::save_orders(state_log.pop).await?;
    delay::save(state_log.delay).await?;
    timer::save_copied(state_log.timers).await?;
    let keys = control.locks.borrow().keys();
    let mut locks = Vec::new();
    for (index, key) in keys.into_iter().enumerate() {
        yield_periodically(index, PAGE_ROWS).await;
        locks.push((key.clone(), control.locks.borrow().logged(&key)));
    }
    let stamps = control.files.stamps(counters, generations::journaled(state_log.control.local()));
    Ok(write(state_log, Stored { position, locks: Arc::new(locks), stamps: Some(stamps) }).await?)
}

/// Sets and saves the position of a starting broker, as one that holds for the table files that it has found.
pub(super) async fn reset(state_log: &StateLog, position: Position) -> Result<(), StoreError> {
    let files = &state_log.control.local().files;
    state_log.position.replace(position.clone());
    let locks = state_log.file.saved.borrow().locks.clone();
    write(
        state_log,
        Stored {
            position,
            locks,
            stamps: Some(files.stamps(files.loaded, generations::journaled(state_log.control.local()))),
        },
    )
    .await
}

/// Edits the state log's replay position in memory and in its file. The metadata tables are not saved, so `edit` must
/// not advance the position: a restart would skip records that the saved tables lack.
pub(super) async fn amend(state_log: &StateLog, edit: impl Fn(&mut Position)) -> Result<(), StoreError> {
    let _turn = state_log.file.saving.take().await;
    edit(&mut state_log.position.borrow_mut());
    let mut stored = state_log.file.saved.borrow().clone();
    edit(&mut stored.position);
    let is_saved = stored.position == state_log.file.saved.borrow().position;
    if is_saved { Ok(()) } else { write(state_log, stored).await }
}

async fn write(state_log: &StateLog, stored: Stored) -> Result<(), StoreError> {
    let file = &state_log.file;
    let copy = stored.clone();
    let text = run_off_shard(stored.locks.len(), move || Ok(serde_json::to_vec(&copy).expect("serializable")));
    file.table.mark_changed();
    file.table.save(&state_log.control, FILE, text).await?;
    file.saved.replace(stored);
    Ok(())
}

/// Tells every shard whether metadata is kept in the state log.
pub(super) async fn set_in_use(shard: &Rc<Shard>, is_used: bool) {
    if shard.has_state_log.get() != is_used {
        shard.run_on_all(move |each| async move { each.has_state_log.set(is_used) }).await;
        shard.offsets.mark_dirty(); // the consumer offset file stores this flag
    }
}

/// The position as the file has it, even if it does not count.
pub(super) fn saved(state_log: &StateLog) -> Position {
    state_log.file.saved.borrow().position.clone()
}

/// Whether the file says that a slave follows this master, so that it waits for its slaves after a restart too.
pub(super) fn is_saved_as_followed(state_log: &StateLog) -> bool {
    let saved = &state_log.file.saved.borrow().position;
    saved.next.is_some() && !saved.is_alone
}
