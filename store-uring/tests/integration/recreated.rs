//! A queue is recreated, and the store is killed before the deletion of its topic is recorded.
use crate::common::*;
use futures_util::future::LocalBoxFuture;
use std::ops::Range;
use std::path::Path;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::derived::consume_queue::Source;
use uringmq_store::derived::inventory::{self, Rows};
use uringmq_store::io::sim::{Faults, SimIo, block_on};
use uringmq_store::state::checkpoint;

/// A queue has a row for the inventory only if it has a source, though it needs nothing from it.
struct UnusedSource;

impl Source for UnusedSource {
    fn log_min(&self) -> PhyOffset {
        unreachable!()
    }
    fn entries_at<'a>(&'a self, _: &'a [Entry]) -> LocalBoxFuture<'a, Result<Vec<Option<Entry>>, StoreError>> {
        unreachable!()
    }
    fn search<'a>(
        &'a self,
        _: Range<u64>,
        _: &'a mut dyn FnMut(Entry),
    ) -> LocalBoxFuture<'a, Result<bool, StoreError>> {
        unreachable!()
    }
    fn agree(&self, _: &Entry, _: &Entry) -> bool {
        unreachable!()
    }
    fn rebuilt(&self, _: u64, _: u64) {
        unreachable!()
    }
}

#[test]
fn only_a_queue_that_was_not_recreated_is_rebuilt_from_the_settled_log() {
    for (new_count, is_last_checkpointed) in [0, 1, 3].into_iter().flat_map(|count| [(count, false), (count, true)]) {
        block_on(async {
            let io = SimIo::new(1, Faults::none());
            let root = Path::new(ROOT);
            let mut store = Store::open(io.clone(), config()).await.unwrap();
            let id = ("A".to_owned(), 0);
            let old = Vec::from_iter((0..5).map(|n| body("A", 0, n)));
            store.put("A", 0, &old, true).await.unwrap();
            if !is_last_checkpointed {
                store.put("B", 0, &[body("B", 0, 0)], true).await.unwrap();
            }
            store.sync().await.unwrap();

            let queue = store.queues.remove(&id).unwrap();
            queue.check_against(Box::new(UnusedSource));
            let mut rows = Rows::default();
            rows.add_queue("A", 0, &queue.summary().await.unwrap());
            if let Some(other) = store.queues.get(&("B".to_owned(), 0)) {
                other.check_against(Box::new(UnusedSource));
                rows.add_queue("B", 0, &other.summary().await.unwrap());
            }
            let covered = checkpoint::read(&io, root).await.unwrap().logics_phy;
            inventory::save(&io, root, &inventory::encode(PhyOffset(0), covered, &[], &[rows])).await.unwrap();

            queue.destroy().await.unwrap();
            store.forget("A", 0);
            let new = Vec::from_iter((0..new_count).map(|n| body("New", 0, n)));
            for one in new.chunks(1) {
                store.put("A", 0, one, true).await.unwrap();
            }

            let store = Store::open(io.after_kill(), config()).await.unwrap();
            let expected = if new.is_empty() { (0, &old) } else { (covered.0, &new) };
            assert_eq!((store.opened.report.scanned_from, &store.read_all().await[&id]), expected);
        });
    }
}
