//! The commit log as one consume queue sees it when it checks and repairs its entries. The broker implements it, in
//! `broker/shard/src/dispatch/source.rs`. To *derive* an entry is to compute it from its record, as when it was first
//! appended.
use crate::StoreError;
use futures_util::future::LocalBoxFuture;
use std::ops::Range;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::PhyOffset;

pub trait Source {
    /// The start of the log. Records before it have expired.
    fn log_min(&self) -> PhyOffset;
    /// Derives the entry of the record that each of `stored` points to; `None` if the queue has no record there.
    fn entries_at<'a>(&'a self, stored: &'a [Entry]) -> LocalBoxFuture<'a, Result<Vec<Option<Entry>>, StoreError>>;
    /// Calls `each` with the entry of every record of the queue that starts in `range` of the log. Returns whether it
    /// passed damage that could not be repaired.
    fn search<'a>(
        &'a self,
        range: Range<u64>,
        each: &'a mut dyn FnMut(Entry),
    ) -> LocalBoxFuture<'a, Result<bool, StoreError>>;
    /// Whether a stored entry is right, given the one derived from its record.
    fn agree(&self, stored: &Entry, derived: &Entry) -> bool;
    /// Reports that `count` entries were rewritten, from the queue offset `first` on.
    fn rebuilt(&self, first: u64, count: u64);
}
