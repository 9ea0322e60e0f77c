//! Persists a table that gains a row with each deletion. Runs on shard 0.
//!
//! A small table is rewritten by each save. A large one gets a [journal](uringmq_store::state::journal::rows), and is
//! rewritten once that has half as many rows as the table. So the bytes written for a change do not grow with the table.
//!
//! A *row* is all that the table has under one name. The journal is a second file, to which a save appends only the
//! changed rows. It *extends* one version of the table's file, identified by its checksum, and a start ignores it
//! beside any other. The table's owner (`generations.rs` or `deletions_file.rs`) loads both files, and then calls
//! [`RowsFile::adopt`]. After each change it calls [`RowsFile::mark_changed`], and later [`RowsFile::save`].
use super::table_file::TableFile;
use crate::control::Control;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_shard::Io;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::off_shard::{INLINE_ENTRIES_MAX, run_off_shard};
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::patch::Rows;
use uringmq_proto::body::topic::DataVersion;
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::io::turn::AsyncLock;
use uringmq_store::state::journal::rows::{Versioned, version_of};
use uringmq_store::state::journal::{self, Journal};

/// A table with up to this many rows fits into a few disk blocks, and gets no journal.
const SMALL_ROWS: usize = 64;

/// A version of a table in memory.
pub(super) trait Table: Serialize + Send + 'static {
    type Part: Rows;
    fn row_count(&self) -> usize;
    /// Copies the rows of `names`. A name without a row in the result is journaled as removed.
    fn part(&self, names: &BTreeSet<Arc<str>>) -> Self::Part;
}

type JournalOf<T> = Journal<Io, Versioned<<T as Table>::Part>>;

#[derive(Default)]
pub(super) struct RowsFile<T: Table> {
    file: TableFile,
    saving: AsyncLock,
    /// The journal and the version of the file that it extends, if the next change may be appended.
    journal: Cell<Option<(JournalOf<T>, DataVersion)>>,
    /// Whether a journal may exist on disk.
    has_journal: Cell<bool>,
    /// The journal on disk has at least this many rows.
    pub journaled: Cell<usize>,
    /// The names whose rows have changed since the last save began.
    unsaved: RefCell<BTreeSet<Arc<str>>>,
    /// Whether the next save must rewrite the table, even if no row has changed.
    wants_whole: Cell<bool>,
}

impl<T: Table> RowsFile<T> {
    /// Call after loading the table. The next save merges the journal that a killed broker has left.
    pub(crate) async fn adopt(&self, shard: &Shard) {
        let path = journal::path::<Versioned<T::Part>>(&shard.config().store_root);
        self.has_journal.set(shard.io.metadata(&path).await.is_ok());
        self.want_no_journal();
    }

    pub(crate) fn mark_changed(&self, names: impl IntoIterator<Item = Arc<str>>) {
        self.unsaved.borrow_mut().extend(names);
    }

    /// Makes the next save rewrite the table.
    pub(crate) fn want_whole(&self) {
        self.wants_whole.set(true);
    }

    /// Makes the next save leave the whole table in its file.
    fn want_no_journal(&self) {
        if self.has_journal.get() {
            self.want_whole();
        }
    }

    /// Makes all changes that were marked before the call durable. `current` copies the table, if a save is due.
    /// A stopping broker leaves no journal.
    pub(crate) async fn save(&self, control: &Remote<Control>, current: impl FnOnce() -> T) -> Result<(), StoreError> {
        let _turn = self.saving.take().await;
        // A journal must not extend a file that someone else has written.
        let is_foreign = self.file.is_foreign(control, T::Part::FILE).await;
        let is_stopping = control.shard.stopping.is_closed();
        if is_stopping {
            self.want_no_journal();
        }
        let wants_whole = self.wants_whole.take() || is_foreign;
        let names = self.unsaved.take();
        if names.is_empty() && !wants_whole {
            return Ok(());
        }
        let table = current();
        // An append is encoded on the shard, so it must be short.
        let is_appendable = table.row_count() > SMALL_ROWS
            && names.len() <= INLINE_ENTRIES_MAX
            && self.journaled.get() + names.len() <= table.row_count() / 2;
        if is_appendable && !wants_whole && !is_stopping && self.append(&table, &names).await {
            return Ok(());
        }
        // The changed names are taken, so after a failure only another rewrite can save their rows.
        self.rewrite(control, table).await.inspect_err(|_| self.want_whole())
    }

    /// Appends the rows of `names` to the journal. Returns false if the caller must rewrite the table instead: the
    /// append has failed, or this process has not yet written a file that a journal may extend.
    async fn append(&self, table: &T, names: &BTreeSet<Arc<str>>) -> bool {
        let Some((mut journal, version)) = self.journal.take() else { return false };
        let table = Versioned { version, rows: table.part(names) };
        let patch = Patch { names: names.iter().map(|name| name.to_string()).collect(), table };
        self.has_journal.set(true);
        if let Err(error) = journal.append(version, patch).await {
            warn!(file = T::Part::FILE, %error, "failed to append to a table journal; saving the table");
            return false;
        }
        self.journaled.set(self.journaled.get() + names.len());
        self.journal.set(Some((journal, version)));
        true
    }

    /// Saves the whole table, and only then removes the journal, whose rows the new file includes.
    async fn rewrite(&self, control: &Remote<Control>, table: T) -> Result<(), StoreError> {
        self.journal.set(None);
        self.journaled.set(0);
        let is_large = table.row_count() > SMALL_ROWS;
        let encode = run_off_shard(table.row_count(), move || {
            let text = serde_json::to_vec(&table).expect("numbers and texts");
            // Each save keeps the previous file as a backup, which a start uses if the file is damaged. A table that
            // will get a journal is saved twice, so that the backup is the same version, and the journal extends it
            // too.
            let saves = if is_large { 2 } else { 1 };
            (version_of(&text), vec![text; saves])
        });
        let (version, texts) = encode.await;
        for text in texts {
            self.file.mark_changed();
            self.file.save(control, T::Part::FILE, async { Ok(text) }).await?;
        }
        let mut journal = JournalOf::<T>::new(control.shard.io.clone(), &control.shard.config().store_root);
        if self.has_journal.get() {
            journal.remove().await?;
            self.has_journal.set(false);
        }
        self.journal.set(is_large.then_some((journal, version)));
        Ok(())
    }
}
