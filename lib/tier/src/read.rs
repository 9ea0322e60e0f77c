//! Reads messages from the tier: in queue order, by store time, by commit log offset and by key.
pub(crate) mod admission;
pub(crate) mod lookup;
mod prefetch;
pub(crate) mod replay;
pub(crate) mod seek;
