//! What a broker group holds besides its messages: users, policies, consumer groups, topics and settings.
//!
//! [`table`] reads them into one table for each group, and [`compare`] finds the rows in which two tables differ. That
//! one comparison serves `copyMetadata` and `--join` ([`copy`]), `drain` ([`retire`]), `apply` ([`definitions`])
//! and `doctor`.
mod compacted;
pub(crate) mod compare;
pub mod copy;
pub(crate) mod dedup;
pub mod definitions;
mod order;
pub mod retire;
mod sender;
pub(crate) mod sends;
pub mod table;
