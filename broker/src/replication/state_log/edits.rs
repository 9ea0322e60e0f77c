//! Detects tables that an operator or another broker has written while this master was stopped. They are newer than the
//! state log, so its records must not be applied to them.
use super::position::{ForeignTables, Position};
use crate::control::table_file;
use crate::shard::Shard;
use tracing::warn;
use uringmq_store::{StoreError, json_table};

/// The files in Apache's formats whose rows the state log holds.
const TABLES: [&str; 8] = [
    "topics.json",
    "topicQueueMapping.json",
    "subscriptionGroup.json",
    "messageRequestMode.json",
    "consumerOffset.json",
    "lmqConsumerOffset.json",
    "consumerOrderInfo.json",
    "delayOffset.json",
];

pub(super) async fn foreign_tables(shard: &Shard) -> Result<ForeignTables, StoreError> {
    let mut found = ForeignTables::new();
    for file in TABLES {
        let path = table_file::path(&shard.config().store_root, file);
        if let Some(crc) = json_table::foreign_crc(&shard.io, &path).await? {
            found.insert(file.to_owned(), crc);
        }
    }
    Ok(found)
}

/// Whether a master's tables were replaced since it saved `stored`; logs a warning if so. `clean_end` is the end of the
/// state log's queue if the broker stopped cleanly.
pub(super) fn were_replaced(stored: &Position, foreign: &ForeignTables, clean_end: Option<u64>) -> bool {
    let Some(known) = stored.foreign_tables.as_ref().filter(|_| stored.is_master) else { return false };
    if let Some((file, _)) = foreign.iter().find(|(file, crc)| known.get(*file) != Some(*crc)) {
        warn!(file, "a table was changed while the broker was stopped; using the tables without the state log");
        return true;
    }
    // A clean stop saves the position at the end, so an earlier one comes from a backup of the whole directory.
    let is_restored = stored.is_alone && stored.next < clean_end;
    if is_restored {
        warn!("the config directory is older than the last clean stop; using its tables without the state log");
    }
    is_restored
}
