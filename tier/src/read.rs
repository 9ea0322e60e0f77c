//! Reads history: in the order of a queue, by time, by commit log offset and by key.
pub(crate) mod lookup;
pub(crate) mod replay;
pub(crate) mod seek;
