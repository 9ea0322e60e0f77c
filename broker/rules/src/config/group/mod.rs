//! The settings that belong to a replica group: those that the key table marks with `group(...)`. The group's values
//! replace those of a broker's own configuration.
//!
//! - `table.rs` has the values, which travel in the state log.
//! - `members.rs` finds the edits of each member's configuration, and decides when they count.
//! - `file.rs` stores both.
pub mod file;
pub mod members;
pub mod table;

#[cfg(test)]
mod tests;

use arc_swap::ArcSwap;
use file::Stored;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// What all copies of a running broker's configuration share. Only shard 0 changes it.
#[derive(Debug, Default)]
pub struct GroupSettings {
    pub stored: ArcSwap<Stored>,
    /// The [`Stored::sequence`] that both files have.
    pub saved: AtomicU64,
    /// The table has changed since it was last written to the state log.
    pub is_unlogged: AtomicBool,
}
