//! Reads messages from the tier: in queue order, by store time, by commit log offset and by key.
pub(crate) mod lookup;
pub(crate) mod replay;
pub(crate) mod seek;
