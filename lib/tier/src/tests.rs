//! Runs the tier on real log files and the in-memory store of `object_store`, with injected faults.
mod backup;
mod bounds;
mod costs;
mod faults;
mod history;
mod kept;
mod packs;
mod responses;
pub(crate) mod rig;
mod undo;
pub(crate) mod unreliable;
