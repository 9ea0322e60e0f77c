//! Tiered storage. A master copies its commit log, sorted by queue, to an S3 bucket or a directory. Consumers replay it
//! with ordinary requests, and a lost broker is rebuilt from it. Sends never wait for an upload.
//!
//! - A *round* is the next part of the log. It yields one *pack* for each class of retention. Raw segments would not
//!   do: a topic with 1 % of the traffic would read 100 times its size, and could not expire alone. Nor would an object
//!   for each queue, which costs a request for each.
//! - A *span* is up to 256 packs, closed by a *summary*. History is found and expires by spans.
//! - The *manifest* lists the objects. A *claim* in it makes one broker the writer.
//! - A *snapshot* holds the broker's tables, for a restore.

mod backup;
mod bucket;
mod cache;
mod error;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod inventory;
mod location;
mod log_files;
mod manifest;
mod read;
mod replica;
#[cfg(test)]
mod tests;
mod tier;
mod write;

pub use backup::Backup;
pub use error::{Malformed, TierError};
pub use format::row::{QueueId, Row};
pub use host::{Host, Progress, Retention, Role, Settings, Snapshot};
pub use location::{Access, Location, check_endpoint};
pub use read::lookup::{KeyMatches, KeyQuery};
pub use read::replay::{Batch, Cursor};
pub use tier::Tier;
