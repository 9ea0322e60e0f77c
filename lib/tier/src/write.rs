//! The master's side of the tier. One task, the `Writer`, allocates all object ids, commits and deletes, so commits
//! never race within a broker. Its methods are spread over these modules by subject. Start at `writer.rs`.
//!
//! Slow work runs in tasks beside the writer: the transfer of a round's packs, listings of the bucket, and one `Job`,
//! which replaces old packs. None of them commits or allocates ids: a job sends those steps to the writer.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `writer` | The main loop, and the upload and commit of rounds |
//! | `claim`, `rewind` | Becoming the only writer; dropping the rounds that this master's commit log lacks |
//! | `scan`, `selection`, `packing` | The steps of a round: read the log, leave out unwanted records, build packs |
//! | `copies` | Finds the topic that a retry, a dead letter or a waiting message belongs to |
//! | `summarize` | Closes the open span |
//! | `snapshots`, `kept` | Uploads the broker's tables and kept files; selects and reads those files |
//! | `upkeep` | Commits, and runs the work between two rounds |
//! | `expiry`, `garbage` | Which messages have expired or were dropped; which dropped objects may be deleted |
//! | `undo` | An operator's undelete and purge |
//! | `losses` | The list of missing and damaged objects |
//! | `rewrite`, `jobs` | Runs the jobs (repair, late upload, erasure); the writer's record of them |
pub(crate) mod claim;
mod copies;
pub(crate) mod expiry;
mod garbage;
mod jobs;
mod kept;
mod losses;
pub(crate) mod packing;
pub(crate) mod rewind;
pub(crate) mod rewrite;
pub(crate) mod scan;
mod selection;
pub(crate) mod snapshots;
pub(crate) mod summarize;
pub(crate) mod undo;
mod upkeep;
pub(crate) mod writer;
