//! Detects a store whose topics, groups and offsets the Apache broker kept in RocksDB. UringMQ would otherwise start
//! without them.
use crate::StoreError;
use std::path::Path;
use uringmq_proto::store_files;
use uringmq_proto::store_files::ROCKSDB_ADVICE;

/// Pairs each RocksDB directory in `config/` with the JSON file that must have been exported from it.
const TABLES: [(&str, &str); 5] = [
    ("rdb", store_files::TOPICS.name()),
    ("metadata", store_files::TOPICS.name()),
    ("topics", store_files::TOPICS.name()),
    ("subscriptionGroups", store_files::GROUPS.name()),
    ("consumerOffsets", store_files::OFFSETS.name()),
];

/// Checks that metadata kept in RocksDB has been exported to JSON. Uses blocking I/O.
///
/// # Errors
/// `Refused` for the first table that exists only in RocksDB.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub fn check(root: &Path) -> Result<(), StoreError> {
    let config = root.join("config");
    let is_there = |file: &str| config.join(file).exists() || config.join(format!("{file}.bak")).exists();
    // `rdb` and `metadata` each hold topics, groups and offsets. An export from `configManagerVersion=v2` has no
    // offsets, so a missing group or offset file only causes a warning.
    if let Some(dir) =
        ["rdb", "metadata"].into_iter().find(|dir| config.join(dir).is_dir() && is_there(store_files::TOPICS.name()))
    {
        for file in [store_files::GROUPS.name(), store_files::OFFSETS.name()].into_iter().filter(|file| !is_there(file))
        {
            tracing::warn!(
                "{}: there is no {file} beside it, so that table starts empty: {ROCKSDB_ADVICE}",
                config.join(dir).display()
            );
        }
    }
    match TABLES.iter().find(|(dir, file)| config.join(dir).is_dir() && !is_there(file)) {
        Some((dir, file)) => Err(StoreError::Refused {
            path: config.join(dir),
            what: format!("there is no {file} beside it: {ROCKSDB_ADVICE}"),
        }),
        None => Ok(()),
    }
}
