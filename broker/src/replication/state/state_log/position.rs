//! Keeps the position, and saves it in `config/stateLog.json` with the state that has no other file, such as queue
//! locks.
use super::StateLog;
use super::entry::{LockRow, PAGE_ROWS, Progress};
use crate::control::stamps::{POSITION as FILE, TableStamps};
use crate::control::table_file::{self, TableFile};
use crate::control::{generations, persist};
use crate::delivery::{delay, pop, timer};
use crate::replication::peers::calls::CopyError;
use serde::{Deserialize, Serialize};
use std::cell::{Ref, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::base::pace::yield_periodically;
use uringmq_broker_shard::writer::sync_log;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

pub(super) type Position = uringmq_broker_rules::state_log::position::Position<Progress>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Stored {
    #[serde(flatten)]
    pub position: Position,
    pub locks: Arc<Vec<LockRow>>,
    /// The versions of the table files that cover the position. A start compares them with the files that it finds.
    pub stamps: Option<TableStamps>,
}

#[derive(Default)]
pub(super) struct Keeper {
    /// The position of the tables in memory.
    current: RefCell<Position>,
    /// What the file has.
    saved: RefCell<Stored>,
    table: TableFile,
    saving: AsyncLock,
}

impl StateLog {
    pub(super) fn position(&self) -> Ref<'_, Position> {
        self.state().position.current.borrow()
    }

    /// A change reaches the file with the next [`save`].
    pub(super) fn position_mut(&self) -> RefMut<'_, Position> {
        self.state().position.current.borrow_mut()
    }

    /// The position as the file has it, even if it does not count.
    pub(super) fn saved_position(&self) -> Ref<'_, Position> {
        Ref::map(self.state().position.saved.borrow(), |stored| &stored.position)
    }
}

/// Loads the saved position and queue locks. Returns `None` if the state log is off, or if a broker without it, such
/// as Apache's, has since changed the metadata.
pub(super) async fn load(state_log: &StateLog) -> Result<Option<Stored>, StoreError> {
    let shard = &state_log.shard;
    let parse = |text: &[u8]| serde_json::from_slice::<Stored>(text);
    let mut stored = table_file::load_if_readable(&shard.io, &shard.config(), FILE, parse).await?.unwrap_or_default();
    let counts = shard.config().replicate_state && !persist::offsets_outdate_state_log(state_log.control());
    if !counts {
        stored.locks = Arc::default();
    }
    state_log.state().position.saved.replace(stored.clone());
    Ok(counts.then_some(stored))
}

/// Saves all metadata tables, and then the state log's replay position. The position is captured first, so that a
/// restart never skips a record that the saved tables lack.
pub(super) async fn save(state_log: &StateLog) -> Result<(), CopyError> {
    let control = state_log.control();
    let _turn = state_log.state().position.saving.take().await;
    let position = state_log.position().clone();
    if position == *state_log.saved_position() {
        // Offsets also change without a record: at a slave, or while the log has no space.
        return Ok(persist::save_offsets(control).await?);
    }
    sync_log(&state_log.shard).await?;
    let counters = [control.topics.borrow().version(), control.groups.borrow().version()].map(|it| Some(it.counter));
    control.tables_saved().await?;
    persist::save_offsets(control).await?;
    pop::save_orders(state_log.pop).await?;
    delay::save(state_log.delay).await?;
    timer::save_copied(state_log.timers).await?;
    let keys = control.locks.borrow().keys();
    let mut locks = Vec::new();
    for (index, key) in keys.into_iter().enumerate() {
        yield_periodically(index, PAGE_ROWS).await;
        locks.push((key.clone(), control.locks.borrow().logged(&key)));
    }
    let stamps = control.files.stamps(counters, generations::journaled(control));
    Ok(write(state_log, Stored { position, locks: Arc::new(locks), stamps: Some(stamps) }).await?)
}

/// Sets and saves the position of a starting broker, as one that holds for the table files that it has found.
pub(super) async fn reset(state_log: &StateLog, position: Position) -> Result<(), StoreError> {
    let control = state_log.control();
    state_log.position_mut().clone_from(&position);
    let locks = state_log.state().position.saved.borrow().locks.clone();
    let stamps = control.files.stamps(control.files.loaded, generations::journaled(control));
    write(state_log, Stored { position, locks, stamps: Some(stamps) }).await
}

/// Edits the state log's replay position in memory and in its file. The metadata tables are not saved, so `edit` must
/// not advance the position: a restart would skip records that the saved tables lack.
pub(super) async fn amend(state_log: &StateLog, edit: impl Fn(&mut Position)) -> Result<(), StoreError> {
    let _turn = state_log.state().position.saving.take().await;
    edit(&mut state_log.position_mut());
    let mut stored = state_log.state().position.saved.borrow().clone();
    edit(&mut stored.position);
    let is_saved = stored.position == *state_log.saved_position();
    if is_saved { Ok(()) } else { write(state_log, stored).await }
}

async fn write(state_log: &StateLog, stored: Stored) -> Result<(), StoreError> {
    let keeper = &state_log.state().position;
    let copy = stored.clone();
    let text = run_off_shard(stored.locks.len(), move || Ok(serde_json::to_vec(&copy).expect("serializable")));
    keeper.table.mark_changed();
    keeper.table.save(&state_log.control, FILE, text).await?;
    keeper.saved.replace(stored);
    Ok(())
}

/// Tells every shard whether metadata is kept in the state log.
pub(super) async fn set_in_use(shard: &Rc<Shard>, is_used: bool) {
    if shard.has_state_log.get() != is_used {
        shard.run_on_all(move |each| async move { each.set_has_state_log(is_used) }).await;
        shard.offsets.mark_dirty(); // the consumer offset file stores this flag
    }
}
