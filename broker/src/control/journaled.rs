//! Persists topics and groups. A small table is rewritten after each change, so its file is always complete for the
//! Apache broker. A change to a large table is appended to its [`journal`], which is merged ("folded") into the file in
//! the background.
//!
//! Each table has one task, [`run`], that does all its saves. A request gets a *ticket* from [`JournaledFile::want`],
//! and waits until a save that began after it has ended. A *patch* holds the rows that have changed since the last
//! save, and the table's new data version. At each *tick*, a period of `RETRY`, the task also starts a fold.
use crate::control::Control;
use crate::control::listing::{self, Range};
use crate::control::saver::{RETRY, Saver};
use crate::control::{obsolete_offsets, table_file};
use futures_lite::future::{self, or};
use std::cell::Cell;
use std::time::Instant;
use tracing::{error, info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::metadata::error::DecodeError;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_broker_shard::periodic;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::topic::{DataVersion, TopicConfigSerializeWrapper};
use uringmq_proto::fastjson;
use uringmq_runtime::{Task, spawn_local, timeout};
use uringmq_store::StoreError;
use uringmq_store::state::journal::{self, Journal, JournalPosition, Journaled, Replayed};

/// A table with up to this many entries is rewritten on each save instead of journaled, because the disk syncs dominate
/// the cost either way.
const SMALL_ENTRIES: usize = 200;
/// The maximum number of entries in one journal append. A larger change rewrites the table, which is encoded off the
/// shard.
const PATCH_ENTRIES_MAX: usize = 2000;

trait Table: Journaled + Send + 'static {
    fn file(control: &Control) -> &JournaledFile;
    fn count(control: &Control) -> usize;
    /// Takes the changes since the last call. `None` if they are too many for a patch.
    fn take_patch(control: &Control) -> Option<Patch<Self>>;
    async fn copy(control: &Control) -> Self;
    /// Saves what must be durable before these rows are.
    async fn prepare_save(&self, _: &Control) -> Result<(), StoreError> {
        Ok(())
    }
}

impl Table for TopicConfigSerializeWrapper {
    fn file(control: &Control) -> &JournaledFile {
        &control.topics.file
    }
    fn count(control: &Control) -> usize {
        control.topics.borrow().count()
    }
    fn take_patch(control: &Control) -> Option<Patch<Self>> {
        control.topics.take_patch(PATCH_ENTRIES_MAX)
    }
    async fn copy(control: &Control) -> Self {
        listing::topics(control, Range::ALL).await
    }
    async fn prepare_save(&self, control: &Control) -> Result<(), StoreError> {
        obsolete_offsets::save_if_reused(control, |name| self.topic_config_table.contains_key(name)).await
    }
}

impl Table for SubscriptionGroupWrapper {
    fn file(control: &Control) -> &JournaledFile {
        &control.groups.file
    }
    fn count(control: &Control) -> usize {
        control.groups.borrow().count()
    }
    fn take_patch(control: &Control) -> Option<Patch<Self>> {
        control.groups.take_patch(PATCH_ENTRIES_MAX)
    }
    async fn copy(control: &Control) -> Self {
        listing::groups(control, Range::ALL).await
    }
}

/// Reads a table's file and replays its journal.
pub(super) async fn read<T: Journaled>(
    io: &Io,
    config: &BrokerConfig,
    parse: impl Fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<(Option<T>, Replayed), StoreError> {
    let mut table = table_file::load(io, config, T::FILE, parse).await?;
    let replayed = journal::replay(io, &config.store_root, &mut table).await?;
    Ok((table, replayed))
}

pub(super) struct JournaledFile {
    pub(super) saver: Saver,
    /// The data version of the table file, excluding changes in the journal.
    version: Cell<DataVersion>,
    /// Whether the next save must rewrite the whole table.
    whole: Cell<bool>,
    /// Whether a journal file may exist on disk.
    has_journal: Cell<bool>,
    /// The counter of the data version that the start found; `None` if the journal had damaged lines.
    pub(super) loaded: Option<i64>,
}

impl JournaledFile {
    pub(super) async fn load<T: Journaled>(
        io: &Io,
        config: &BrokerConfig,
        parse: impl Fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<(Option<T>, Self), StoreError> {
        let (mut table, replayed) = read(io, config, parse).await?;
        let version = Cell::new(table.as_mut().map(|table| *table.version()).unwrap_or_default());
        let loaded = (!matches!(replayed, Replayed::Applied { damaged: 1.., .. })).then_some(version.get().counter);
        let has_journal = matches!(replayed, Replayed::Applied { .. });
        let file = JournaledFile {
            saver: Saver::new(T::FILE),
            version,
            whole: false.into(),
            has_journal: has_journal.into(),
            loaded,
        };
        match replayed {
            Replayed::NoJournal => {}
            Replayed::Applied { changes, damaged: 0 } => info!(file = T::FILE, changes, "table journal replayed"),
            Replayed::Applied { changes, damaged } => {
                error!(file = T::FILE, changes, damaged, "skipped damaged lines of a table journal")
            }
            Replayed::Outdated => {
                let kept = journal::set_aside::<_, T>(io, &config.store_root).await?;
                warn!(file = T::FILE, kept_as = %kept.display(), "table is newer than its journal; ignoring the journal");
            }
        }
        if has_journal {
            file.want_whole();
        }
        Ok((table, file))
    }

    /// Requests a save and returns a ticket for `saved`, like [`Saver::want`].
    pub(super) fn want(&self) -> u64 {
        self.saver.want()
    }

    /// As `want`, but the save rewrites the whole table and removes the journal.
    pub(super) fn want_whole(&self) -> u64 {
        self.whole.set(true);
        self.saver.want()
    }

    pub(super) async fn saved(&self, ticket: u64) -> Result<(), BrokerError> {
        self.saver.saved(ticket).await
    }
}

pub(super) fn start(control: &'static Control) {
    spawn_local(run::<TopicConfigSerializeWrapper>(control)).detach();
    spawn_local(run::<SubscriptionGroupWrapper>(control)).detach();
}

/// Rewrites the table's file. `version`, if given, is written in place of the table's current data version.
async fn save_whole<T: Table>(control: &Control, version: Option<DataVersion>) -> Result<(), StoreError> {
    let file = T::file(control);
    let mut written = DataVersion::default();
    let text = async {
        let mut table = T::copy(control).await;
        table.prepare_save(control).await?;
        written = version.unwrap_or(*table.version());
        *table.version() = written;
        Ok(run_off_shard(T::count(control), move || fastjson::to_vec_pretty(&table)).await)
    };
    file.saver.table.mark_changed();
    file.saver.table.save(&control.remote, T::FILE, text).await?;
    file.version.set(written);
    Ok(())
}

/// A fold in progress: the journal's end when it began, and the task that rewrites the file. Appends continue
/// meanwhile.
type Fold = (JournalPosition, Task<Result<(), StoreError>>);

/// The state of the only task that writes a table's journal.
struct JournalWriter<T> {
    control: &'static Control,
    journal: Journal<Io, T>,
    fold: Option<Fold>,
}

async fn run<T: Table>(control: &'static Control) {
    let shard = &control.shard;
    let journal = Journal::new(shard.io.clone(), &shard.config().store_root);
    let mut writer = JournalWriter::<T> { control, journal, fold: None };
    let file = T::file(control);
    let mut tick = Instant::now() + RETRY;
    file.saver.table.note(shard, T::FILE).await;
    loop {
        let folded = async {
            match &mut writer.fold {
                Some((position, task)) => Some((*position, task.await)),
                None => future::pending().await,
            }
        };
        let due = async {
            timeout(tick.saturating_duration_since(Instant::now()), file.saver.due()).await;
            None
        };
        if let Some((position, outcome)) = or(folded, due).await {
            writer.fold = None;
            writer.end_fold(position, outcome).await;
            tick = Instant::now() + RETRY;
            continue;
        }
        let is_tick = Instant::now() >= tick;
        if is_tick && writer.journal.end().is_none() && file.saver.table.is_foreign(&control.remote, T::FILE).await {
            file.whole.set(true);
        }
        let ticket = file.saver.ticket();
        let outcome = writer.save().await;
        // A failed save has taken its patch, so only a rewrite can save those rows now.
        file.whole.set(file.whole.get() || outcome.is_err());
        shard.report(periodic::Task::Save(T::FILE), &outcome);
        file.saver.finish(ticket, outcome);
        if is_tick {
            tick = Instant::now() + RETRY;
            writer.begin_fold();
        }
    }
}

impl<T: Table> JournalWriter<T> {
    /// Makes all changes so far durable.
    async fn save(&mut self) -> Result<(), StoreError> {
        let control = self.control;
        let file = T::file(control);
        let end = self.journal.end();
        let patch = T::take_patch(control);
        let whole = file.whole.take();
        if !whole && let Some(mut patch) = patch {
            let saved_version = end.map_or(file.version.get(), |end| end.version);
            if patch.names.is_empty() && *patch.table.version() == saved_version {
                return Ok(());
            }
            if end.is_some() || T::count(control) > SMALL_ENTRIES {
                patch.table.prepare_save(control).await?;
                file.has_journal.set(true);
                match self.journal.append(file.version.get(), patch).await {
                    Ok(()) => return Ok(()),
                    Err(e) => {
                        warn!(file = T::FILE, error = %e, "failed to append to a table journal; saving the table")
                    }
                }
            }
        }
        if let Some((_, fold)) = self.fold.take() {
            // The result of the background journal merge is irrelevant, because the save below overwrites its output.
            let _ = fold.await;
        }
        save_whole::<T>(self.control, None).await?;
        if file.has_journal.get() {
            self.journal.remove().await?;
            file.has_journal.set(false);
        }
        Ok(())
    }

    /// Starts to rewrite the file in the background. The copy of the table may include later changes, but the file gets
    /// the version of the journal's present end, so that a start still applies the lines that follow.
    fn begin_fold(&mut self) {
        let whole = T::file(self.control).whole.get();
        if self.fold.is_none()
            && !whole
            && let Some(position) = self.journal.end()
        {
            let control = self.control;
            let task = spawn_local(async move { save_whole::<T>(control, Some(position.version)).await });
            self.fold = Some((position, task));
        }
    }

    /// Removes the journal's lines before `position`, if the fold has saved them in the file.
    async fn end_fold(&mut self, position: JournalPosition, saved: Result<(), StoreError>) {
        let file = T::file(self.control);
        let dropped = async {
            saved?;
            self.journal.drop_before(position).await.inspect_err(|_| file.whole.set(true))
        };
        match dropped.await {
            Ok(()) => file.has_journal.set(self.journal.end().is_some()),
            Err(e) => error!(file = T::FILE, error = %e, "failed to merge a journal into its table; retrying"),
        }
    }
}
