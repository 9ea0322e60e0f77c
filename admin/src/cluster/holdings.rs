//! What a broker group holds besides its messages. One comparison of two groups serves `copyMetadata`, `drain` and
//! `doctor`.
mod compacted;
pub(crate) mod compare;
pub(crate) mod copy;
pub(crate) mod dedup;
mod order;
pub(crate) mod retire;
pub(crate) mod sends;
pub(crate) mod table;
