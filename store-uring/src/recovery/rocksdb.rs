//! Finds what the Apache broker has left in its RocksDB databases, which UringMQ does not serve from. A start and
//! `store check` refuse such a store, and name the steps with which Apache's broker moves that state to its files.
//!
//! A database's folder says nothing: Apache 5.5.0 always creates `rocksdbstore/`, and finished work leaves files too. So
//! [`database`] reads the live keys. Each [`Engine`] is a rule for one kind of them.
//!
//! Consume queues and the key index in RocksDB need no rule, because they are derived from the log.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start")]
mod database;
mod deliveries;
mod tables;

use crate::StoreError;
use crate::state::table_mark::TableChecksums;
use database::Database;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};
use uringmq_proto::store_files::{self, StoreFile};

/// Takes the store's root and a database. Says what is pending and how to finish it, if anything is.
type Engine = fn(&Path, &Database) -> io::Result<Option<String>>;

const DATABASES: [(StoreFile, &[Engine]); 7] = [
    (store_files::ROCKSDB_POPS, &[deliveries::pops]),
    (store_files::ROCKSDB_MESSAGES, &[deliveries::timers, deliveries::transactions]),
    (store_files::ROCKSDB_TOPICS, &[tables::topics]),
    (store_files::ROCKSDB_GROUPS, &[tables::groups]),
    (store_files::ROCKSDB_OFFSETS, &[tables::offsets]),
    (store_files::ROCKSDB_TABLES, &[tables::shared]),
    (store_files::ROCKSDB_TABLES_V2, &[tables::version_2]),
];

/// State that only a database has.
#[derive(Debug)]
pub struct Pending {
    /// The database's path from the store's root.
    pub folder: &'static str,
    /// What it is, and the remedy.
    pub what: String,
}

/// Lists all that is pending, so that one run of the Apache broker can finish it. Blocks, and writes nothing.
pub fn pending(root: &Path) -> Vec<Pending> {
    let mut found = Vec::new();
    for (folder, engines) in DATABASES {
        let all = pending_in(root, &folder.path(root), engines).unwrap_or_else(|error| {
            vec![format!("failed to read this RocksDB database, which may hold pending work: {error}")]
        });
        found.extend(all.into_iter().map(|what| Pending {
            folder: folder.relative,
            what: format!("{what}. To start without it, move the folder out of the store; see {MANUAL}"),
        }));
    }
    found
}

const MANUAL: &str = "docs/reference/compatibility.md#state-in-rocksdb";

/// Fails with `Refused` if anything is [`pending`].
pub fn check(root: &Path) -> Result<(), StoreError> {
    let found = Vec::from_iter(pending(root).iter().map(|Pending { folder, what }| format!("{folder}: {what}")));
    if found.is_empty() {
        return Ok(());
    }
    Err(StoreError::Refused { path: root.to_owned(), what: found.join("; and ") })
}

fn pending_in(root: &Path, dir: &Path, engines: &[Engine]) -> io::Result<Vec<String>> {
    // RocksDB replaces this file whenever it opens the database.
    let Some(opened_ms) = if_present(modified_ms(&dir.join(database::CURRENT)))? else { return Ok(Vec::new()) };
    if was_served_since(root, opened_ms) {
        return Ok(Vec::new());
    }
    let database = Database::open(dir)?;
    engines.iter().filter_map(|engine| engine(root, &database).transpose()).collect()
}

/// Whether UringMQ has served the store since the Apache broker last opened a database. The store has then moved on,
/// and what the database holds is out of date. Every release saves the consumer offsets with a checksum file, which
/// records the time, and which the Apache broker leaves alone.
fn was_served_since(root: &Path, opened_ms: i64) -> bool {
    [store_files::OFFSETS, store_files::LIGHT_OFFSETS].iter().any(|table| {
        let path = table.path(root);
        let Some(TableChecksums { now: saved, .. }) = TableChecksums::read_blocking(&path) else { return false };
        // A copy of the store may have lost its modification times. Then only the last writer of the table counts.
        let is_copy = || {
            modified_ms(&path).is_ok_and(|ms| ms != saved.modified_ms)
                && fs::read(&path).is_ok_and(|text| saved.has(&text))
        };
        saved.modified_ms > opened_ms || is_copy()
    })
}

fn modified_ms(path: &Path) -> io::Result<i64> {
    fs::metadata(path).map(|found| found.mtime() * 1000 + found.mtime_nsec() / 1_000_000)
}

fn if_present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}
