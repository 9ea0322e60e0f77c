//! The manifest says which objects make up the tier. The bucket holds it as numbered commits, each created with
//! `If-None-Match: *`. Only one writer can create a number, so fencing needs no lease and no clock.
//!
//! An object is written before the commit that refers to it, and deleted a grace period after the commit that drops
//! it.
pub(crate) mod change;
pub(crate) mod commits;
mod erasable;
mod format_1;
pub(crate) mod history;
pub(crate) mod owner;
pub(crate) mod rewrites;
pub(crate) mod rewriting;
pub(crate) mod salvage;
pub(crate) mod set_aside;
pub(crate) mod state;
pub(crate) mod timeline;
pub(crate) mod undo;
mod undoing;
