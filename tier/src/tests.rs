//! Runs the tier on real log files and the in-memory store of `object_store`, with injected faults.
mod costs;
mod faults;
mod history;
mod rig;
mod unreliable;
