//! `epochFileCheckpoint` in the store root, which records which master wrote each part of the log. It is read and
//! reconciled with the log at startup, which is also when a new master begins its epoch. A slave adds the epochs that
//! its master reports.
use futures_lite::future;
use std::cell::{Cell, Ref, RefCell};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use thiserror::Error;
use tracing::warn;
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_broker_rules::replication::view::Role;
use uringmq_broker_shard::{Io, Shard};
use uringmq_proto::epochs::Epochs;
use uringmq_proto::small_file::{Chosen, choose};
use uringmq_proto::store_files::EPOCHS;
use uringmq_store::StoreError;
use uringmq_store::state::json_table;

#[derive(Debug, Error)]
pub(crate) enum EpochFileError {
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{}: {what}; its .bak is also unusable, so the commit log's epochs are unknown", .path.display())]
    Broken { path: PathBuf, what: String },
    #[error(
        "the controller made this broker master in epoch {given}, but its commit log has data from epoch {own}: the log was \
         written under a different controller"
    )]
    Old { given: i32, own: i32 },
}

/// The log's epochs in memory. One task makes all changes and saves.
pub(crate) struct EpochFile {
    epochs: RefCell<Epochs>,
    is_unsaved: Cell<bool>,
}

impl EpochFile {
    pub(super) fn new(epochs: Epochs) -> Self {
        EpochFile { epochs: RefCell::new(epochs), is_unsaved: Cell::new(false) }
    }

    pub(crate) fn get(&self) -> Ref<'_, Epochs> {
        self.epochs.borrow()
    }

    /// Changes the epochs in memory. `edit` returns whether it has changed them.
    pub(crate) fn edit(&self, edit: impl FnOnce(&mut Epochs) -> bool) {
        if edit(&mut self.epochs.borrow_mut()) {
            self.is_unsaved.set(true);
        }
    }

    /// Whether the epochs have changed since the last save. A save that failed or was cancelled does not count.
    pub(super) fn is_unsaved(&self) -> bool {
        self.is_unsaved.get()
    }

    pub(super) async fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        let epochs = self.get().clone();
        save(&shard.io, &shard.config().store_root, &epochs).await?;
        self.is_unsaved.set(false);
        Ok(())
    }
}

pub(crate) fn path(root: &Path) -> PathBuf {
    EPOCHS.path(root)
}

fn backup_path(root: &Path) -> PathBuf {
    root.join(const { EPOCHS.second.expect("the row has a second copy") })
}

/// Reads the epoch file with blocking I/O. If it is unreadable or ends in an earlier epoch than its backup, restores it
/// from that. Returns no entries if neither exists.
///
/// # Errors
/// Fails if the file is unreadable or malformed and has no usable backup.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub(crate) fn read(root: &Path) -> Result<Epochs, EpochFileError> {
    let path = path(root);
    let one = |path: &Path| match fs::read_to_string(path).inspect(|text| store_reads::count(text.len())) {
        Ok(text) => Epochs::parse(&text)
            .map(Some)
            .map_err(|e| EpochFileError::Broken { path: path.to_owned(), what: e.to_string() }),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(EpochFileError::Io { path: path.to_owned(), source }),
    };
    let first = one(&path).map(Option::unwrap_or_default);
    let newest = |epochs: &Epochs| epochs.last().map(|last| last.epoch);
    let backup = one(&backup_path(root)).ok().flatten();
    let chosen = choose(first.as_ref().ok().cloned(), backup, |first, backup| newest(backup) > newest(first));
    let Some(Chosen { value: backup, is_second: true, .. }) = chosen else { return first };
    warn!("the epoch file is damaged or outdated; using its backup");
    if let Err(step) = AtomicFile::new(&path, path.with_extension("tmp")).write(backup.to_text().as_bytes()) {
        warn!(error = %step.source, "failed to restore the epoch file");
    }
    Ok(backup)
}

/// Replaces the epoch file durably. Its backup gets the same content, because nothing else can rebuild the epochs.
///
/// # Errors
/// Fails if the file cannot be written or synced.
pub(crate) async fn save(io: &Io, root: &Path, epochs: &Epochs) -> Result<(), StoreError> {
    let text = epochs.to_text();
    let save = async |path: PathBuf| json_table::save_without_backup(io, &path, text.as_bytes()).await;
    let (main, backup) = future::zip(save(path(root)), save(backup_path(root))).await;
    main.and(backup)
}

/// Reconciles the epochs with a log that ends at offset `end`. A master begins its new epoch there; a slave drops the
/// epochs for which it has no data.
///
/// # Errors
/// Returns `Old` if the master's epoch is lower than the log's last epoch.
pub(crate) fn in_role(mut epochs: Epochs, end: u64, role: &Role) -> Result<Epochs, EpochFileError> {
    let own = epochs.last().map_or(0, |last| last.epoch);
    if let Role::Master { epoch: given } = role {
        if *given < own {
            return Err(EpochFileError::Old { given: *given, own });
        }
        epochs.lead(*given, end);
        let has_begun = epochs.last().is_some_and(|last| last.epoch == *given && last.start <= end);
        assert!(has_begun, "a master appends only in its own epoch");
        return Ok(epochs);
    }
    epochs.cut(end);
    Ok(epochs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::epochs::Epoch;

    fn epochs(entries: &[(i32, u64)]) -> Epochs {
        Epochs::new(entries.iter().map(|&(epoch, start)| Epoch { epoch, start })).unwrap()
    }

    #[test]
    fn a_master_begins_its_epoch_where_its_log_ends() {
        let master = |given, list: &[(i32, u64)], end| in_role(epochs(list), end, &Role::Master { epoch: given });
        assert_eq!(master(1, &[], 0).unwrap(), epochs(&[(1, 0)]));
        assert_eq!(master(1, &[(1, 0)], 0).unwrap(), epochs(&[(1, 0)]), "again, with nothing written");
        assert_eq!(master(3, &[(1, 0)], 0).unwrap(), epochs(&[(3, 0)]));
        assert_eq!(master(3, &[(1, 0)], 500).unwrap(), epochs(&[(1, 0), (3, 500)]));
        assert_eq!(master(3, &[(1, 0), (3, 500)], 900).unwrap(), epochs(&[(1, 0), (3, 500)]), "the epoch continues");
        assert_eq!(master(3, &[(1, 0), (3, 500)], 500).unwrap(), epochs(&[(1, 0), (3, 500)]));
        assert_eq!(master(4, &[(1, 0), (3, 500)], 400).unwrap(), epochs(&[(1, 0), (4, 400)]), "the log lost its end");
        assert!(matches!(master(2, &[(1, 0), (3, 500)], 900), Err(EpochFileError::Old { given: 2, own: 3 })));
    }

    #[test]
    fn a_slave_drops_epochs_for_which_it_has_no_data() {
        let slave = |list: &[(i32, u64)], end| in_role(epochs(list), end, &Role::Slave).unwrap();
        assert_eq!(slave(&[(1, 0), (3, 500)], 500), epochs(&[(1, 0)]));
        assert_eq!(slave(&[(1, 0), (3, 500)], 501), epochs(&[(1, 0), (3, 500)]));
        assert_eq!(slave(&[(1, 0)], 0), Epochs::default());
    }

    #[test]
    fn the_backup_stands_in_for_an_empty_or_broken_file() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().to_owned();
        let put = |name: &str, text: &str| fs::write(root.join(name), text).unwrap();
        assert_eq!(read(&root).unwrap(), Epochs::default(), "no file");
        put("epochFileCheckpoint", "1\n0\n2-7\n");
        assert_eq!(read(&root).unwrap(), epochs(&[(2, 7)]));
        put("epochFileCheckpoint", "nonsense");
        assert!(matches!(read(&root), Err(EpochFileError::Broken { .. })));
        put("epochFileCheckpoint.bak", "1\n0\n1-3\n");
        assert_eq!(read(&root).unwrap(), epochs(&[(1, 3)]));
        put("epochFileCheckpoint", "");
        assert_eq!(read(&root).unwrap(), epochs(&[(1, 3)]));
        put("epochFileCheckpoint.bak", "2\n0\n1-3\n2-9\n");
        assert_eq!(read(&root).unwrap(), epochs(&[(1, 3), (2, 9)]), "the file is outdated");
        put("epochFileCheckpoint.bak", "1\n0\n1-3\n");
        assert_eq!(read(&root).unwrap(), epochs(&[(1, 3), (2, 9)]), "the backup is outdated");
    }
}
