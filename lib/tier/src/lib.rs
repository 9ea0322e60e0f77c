//! Tiered storage. A master copies its commit log, sorted by queue, to an S3 bucket or a directory. Consumers read
//! those messages, called *history* in this crate, with ordinary requests, and a lost broker can be restored from them.
//! Sends never wait for an upload.
//!
//! - A *round* uploads the next range of the commit log, as one object, a *pack*, per retention class. Uploading raw
//!   segments would make a topic with 1 % of the traffic read 100 times its size, and topics could not expire
//!   separately. One object per queue would cost one request per queue.
//! - A *span* is a sequence of up to 256 packs. The newest span is *open*; closing it writes a *summary* object that
//!   indexes its packs. Searches and expiry work span by span.
//! - The *manifest* lists the objects, and has a *row* for each queue. A broker becomes the only writer by committing a
//!   *claim* to the manifest.
//! - A *snapshot* holds the broker's tables, for a restore. *Restore packs* hold the records that no consumer reads
//!   from the tier: waiting messages, such as timers, and the messages of compaction topics.
//!
//! Data leaves the tier in steps, so that a mistake can be undone:
//!
//! 1. An operator deletes a topic, or lowers its retention. A retention of 0 is an *opt-out*.
//! 2. After the *grace period* (`tieredStoreGraceHours`), that removal is *final*.
//! 3. A commit *drops* each pack that no queue needs. From a pack that other queues still need, the records are
//!    *erased*: the pack is uploaded again without them, and the old one is dropped.
//! 4. After a second grace period, the dropped objects are *deleted* from the bucket.
//!
//! A queue expires only up to its first *owed* message, which a group has yet to consume. The messages below its
//! *floor*, which a topic's limit or `purgeTopic` has set, leave without the first wait, whatever their age.
//!
//! A *purge* skips both waits. When an opt-out ends, a *late upload* adds the omitted messages that the disk still has.
//!
//! Throughout this crate, `phy` is a commit log offset, and `offset` is a queue offset.
//!
//! Each change of the manifest is a numbered *commit*, and only one writer can create a number. One task, the `Writer`,
//! names all objects and commits. Beside it, one `Job` at a time replaces old packs. Closing a span also writes *key
//! tables*, which index its packs by message key, and only closed spans expire or are rewritten. A row's `begins`, the
//! log position of its first uploaded record, tells its queue from a deleted one of the same name. Grace periods count
//! only while a master runs.
//!
//! These rules hold:
//!
//! - Only records that are synced and on every in-sync replica are uploaded, so a failover cannot take them back. No
//!   replica deletes a segment before the tier has it.
//! - The manifest names the tier's owner. A new master takes over at once if its file `tierMember` proves that it
//!   succeeds the last writer. Otherwise it waits until that writer's heartbeat has stopped. The heartbeat only detects
//!   mistakes, such as a copied store; the numbered commits are what excludes a second writer.
//! - A master that finds commits by a copy of its own store keeps its own state of the manifest, until an operator
//!   orders a takeover.
//! - An object is written once, before the commit that names it. It is deleted one grace period after the commit that
//!   drops it, by the masters' monotonic clocks (`manifest/timeline.rs`).
//! - Erasure, repair and late uploads all replace packs by one operation (`write/rewrite/`).
//! - A failed fetch is an error, never a missing message.

mod backup;
mod bucket;
mod cache;
mod compacted;
mod eligibility;
mod error;
mod finish;
mod format;
pub mod fuzzing;
mod grace;
mod heartbeat;
mod host;
mod inventory;
mod keys;
mod location;
mod log_files;
mod loss;
mod lost;
mod manifest;
mod membership;
mod ownership;
mod read;
mod replica;
mod restorable;
#[cfg(test)]
mod tests;
mod tier;
mod verify;
mod write;

pub use backup::Backup;
pub use compacted::CompactedPiece;
pub use error::TierError;
pub use format::row::{QueueId, Row};
pub use grace::Undeletion;
pub use host::{Clocks, DELETIONS_FAULT, ERASURE_FAULT, Host, OffsetOf, Progress, Retention, Role, Settings, Snapshot};
pub use location::Access;
pub use loss::Loss;
pub use read::lookup::KeyQuery;
pub use read::replay::{Batch, Cursor};
pub use tier::Tier;
pub use write::claim::Consent;
