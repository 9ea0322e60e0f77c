//! The rules of the state log, which keeps all state other than messages as records of a system topic.
//!
//! - A *row* is one entry of a table, such as a topic or a consumer offset. A *snapshot* is a run of records with every
//!   row.
//! - The *position* is the offset in the state log's one queue up to which the tables reflect it. A start replays from
//!   there.
//! - A *member* is a broker that shares its state log with replicas. A *lone* broker has never had a slave.
//! - A member is in *doubt* while its tables may be wrong, because a file was lost or edited, or records were skipped.
pub mod id_watch;
pub mod lines;
pub mod position;
pub mod renewal;
pub mod snapshot;
pub mod start;
pub mod verify;
