//! The master's side of the tier. One task uploads, commits and deletes, so commits never race within a broker.
pub(crate) mod claim;
pub(crate) mod expiry;
mod garbage;
mod jobs;
mod mend;
pub(crate) mod opt_out;
pub(crate) mod packing;
pub(crate) mod rewind;
pub(crate) mod rewrite;
pub(crate) mod scan;
pub(crate) mod snapshots;
pub(crate) mod summarize;
pub(crate) mod undo;
mod upkeep;
pub(crate) mod writer;
