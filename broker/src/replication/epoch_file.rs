//! `epochFileCheckpoint` in the store root, which records which master wrote each part of the log. It is read and
//! reconciled with the log at startup, which is also when a new master begins its epoch. A slave adds the epochs that
//! its master reports.
use crate::Io;
use crate::replication::controller::Role;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use thiserror::Error;
use tracing::warn;
use uringmq_proto::epochs::Epochs;
use uringmq_store::{StoreError, json_table};

#[derive(Debug, Error)]
pub enum EpochFileError {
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

pub fn path(root: &Path) -> PathBuf {
    root.join("epochFileCheckpoint")
}

/// Reads the epoch file with blocking I/O. If it is unreadable or empty, uses the backup that Apache's brokers leave.
/// Returns no entries if neither exists.
///
/// # Errors
/// Fails if the file is unreadable or malformed and has no usable backup.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub fn read(root: &Path) -> Result<Epochs, EpochFileError> {
    let path = path(root);
    let one = |path: &Path| match fs::read_to_string(path) {
        Ok(text) => Epochs::parse(&text)
            .map(Some)
            .map_err(|e| EpochFileError::Broken { path: path.to_owned(), what: e.to_string() }),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(EpochFileError::Io { path: path.to_owned(), source }),
    };
    let first = one(&path);
    if let Ok(Some(epochs)) = &first
        && !epochs.entries().is_empty()
    {
        return Ok(epochs.clone());
    }
    match (first, one(&path.with_extension("bak"))) {
        (Ok(first), Ok(second)) => Ok(second.or(first).unwrap_or_default()),
        (Err(e), Ok(Some(second))) => {
            warn!(error = %e, "failed to read the epoch file; using its backup");
            Ok(second)
        }
        (Ok(first), Err(_)) => Ok(first.unwrap_or_default()),
        (Err(e), _) => Err(e),
    }
}

/// Replaces the epoch file durably.
///
/// # Errors
/// Fails if the file cannot be written or synced.
pub async fn save(io: &Io, root: &Path, epochs: &Epochs) -> Result<(), StoreError> {
    json_table::save_without_backup(io, &path(root), epochs.to_text().as_bytes()).await
}

/// Reconciles the epochs with a log that ends at offset `end`. A master begins its new epoch there; a slave drops the
/// epochs for which it has no data.
///
/// # Errors
/// Returns `Old` if the master's epoch is lower than the log's last epoch.
pub fn in_role(mut epochs: Epochs, end: u64, role: &Role) -> Result<Epochs, EpochFileError> {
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
    }
}
