//! The rules for topics, groups and offsets in RocksDB: the JSON files must be as new. A file that merely exists may be
//! an old export, or date from before the Apache broker changed to RocksDB.
//!
//! With `storeType=defaultRocksDB`, a table has a column family for its rows and one for its data version. Each table
//! has its own database, or with `useSingleRocksDBForAllConfigs` they share one.
use super::database::Database;
use super::if_present;
use crate::state::beside;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::{fs, io};
use uringmq_proto::body::offset::{ConsumerOffsetTable, QueueOffsets};
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::store_files::{self, StoreFile};
use uringmq_proto::{fastjson, names};

const ROWS: &str = "default";
const VERSION: &str = "kvDataVersion";

pub(super) fn topics(root: &Path, database: &Database) -> io::Result<Option<String>> {
    Ok(remedy(&[(store_files::TOPICS, has_newer_version(root, &store_files::TOPICS, database, VERSION)?)]))
}

pub(super) fn groups(root: &Path, database: &Database) -> io::Result<Option<String>> {
    Ok(remedy(&[(store_files::GROUPS, has_newer_version(root, &store_files::GROUPS, database, VERSION)?)]))
}

pub(super) fn offsets(root: &Path, database: &Database) -> io::Result<Option<String>> {
    Ok(remedy(&[(store_files::OFFSETS, has_newer_offsets(root, database, ROWS, VERSION)?)]))
}

pub(super) fn shared(root: &Path, database: &Database) -> io::Result<Option<String>> {
    Ok(remedy(&[
        (store_files::TOPICS, has_newer_version(root, &store_files::TOPICS, database, "topicVersion")?),
        (store_files::GROUPS, has_newer_version(root, &store_files::GROUPS, database, "subscriptionGroupVersion")?),
        (store_files::OFFSETS, has_newer_offsets(root, database, "consumerOffset", "consumerOffsetVersion")?),
    ]))
}

/// `configManagerVersion=v2`. Its offsets cannot be exported to a file, so only the operator knows when all is copied.
pub(super) fn version_2(_: &Path, database: &Database) -> io::Result<Option<String>> {
    let mut is_used = false;
    database.visit(ROWS, |_, _| is_used = true)?;
    Ok(is_used.then(|| {
        "it has the topics, groups and offsets of configManagerVersion=v2. Copy them with `mqadmin exportMetadata` and \
         `mqadmin consumerProgress` while the Apache broker runs"
            .to_owned()
    }))
}

/// Takes each table with whether its file is outdated.
fn remedy(tables: &[(StoreFile, bool)]) -> Option<String> {
    let outdated = Vec::from_iter(tables.iter().filter(|(_, is_outdated)| *is_outdated).map(|(file, _)| file.name()));
    (!outdated.is_empty()).then(|| {
        format!(
            "it has changes that are not in {}. Start the Apache broker with storeType=defaultRocksDB and without \
             clients, run `mqadmin rocksDBConfigToJson -b BROKER`, and stop it",
            outdated.join(", ")
        )
    })
}

fn has_newer_version(root: &Path, file: &StoreFile, database: &Database, version: &str) -> io::Result<bool> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Versioned {
        #[serde(default)]
        data_version: DataVersion,
    }
    let exported = read_table::<Versioned>(root, file)?.map(|table| table.data_version.counter);
    Ok(counter(database, version)? > exported)
}

/// The version of the offsets rises only once in hundreds of commits, so their rows are compared. The broker's own
/// groups are left out, because they commit until it stops.
fn has_newer_offsets(root: &Path, database: &Database, rows: &str, version: &str) -> io::Result<bool> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Row {
        offset_table: QueueOffsets,
    }
    let exported = read_table::<ConsumerOffsetTable>(root, &store_files::OFFSETS)?.unwrap_or_default();
    if exported.data_version.counter > counter(database, version)?.unwrap_or(0) {
        return Ok(false); // A broker has used the file since.
    }
    let mut differs = false;
    database.visit(rows, |key, value| {
        let key = String::from_utf8_lossy(key);
        if names::split_topic_group(&key).is_some_and(|(_, group)| !names::is_system_group(group)) {
            let row = fastjson::from_slice::<Row>(value);
            differs |= !row.is_ok_and(|row| exported.offset_table.get(&*key) == Some(&row.offset_table));
        }
    })?;
    Ok(differs)
}

/// The counter of the data version in a column family, if the table has ever changed.
fn counter(database: &Database, family: &str) -> io::Result<Option<i64>> {
    let mut stored = None;
    database.visit(family, |_, value| stored = Some(fastjson::from_slice::<DataVersion>(value)))?;
    Ok(stored.transpose()?.map(|version| version.counter))
}

/// Reads a table from its file or else its backup, as a start would.
fn read_table<T: DeserializeOwned>(root: &Path, file: &StoreFile) -> io::Result<Option<T>> {
    let path = file.path(root);
    for copy in [beside(&path, ""), beside(&path, ".bak")] {
        if let Some(table) = if_present(fs::read(copy))?.and_then(|text| fastjson::from_slice(&text).ok()) {
            return Ok(Some(table));
        }
    }
    Ok(None)
}
