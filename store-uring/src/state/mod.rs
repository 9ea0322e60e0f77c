//! The small state files stored alongside the commit log: checkpoint, lock and JSON tables.
pub mod checkpoint;
pub mod deleted_topics;
pub mod journal;
pub mod json_table;
pub mod lock;
pub mod queue_ends;
pub mod rocksdb_tables;
pub(crate) mod table_mark;
