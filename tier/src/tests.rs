//! Runs the tier on real log files and the library's in-memory store, with injected faults.
mod costs;
mod faults;
mod history;
mod rig;
mod unreliable;
