//! A queue is created or recreated after the checkpoint, and the store is killed before anything else records that.
use crate::common::*;
use futures_util::future::LocalBoxFuture;
use std::ops::Range;
use std::path::Path;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreError;
use uringmq_store::derived::consume_queue::Source;
use uringmq_store::derived::inventory::{self, Rows};
use uringmq_store::io::Io;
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

/// Returns the log offset that it covers.
async fn save_inventory(store: &Store) -> PhyOffset {
    let (root, mut rows) = (Path::new(ROOT), Rows::default());
    for ((topic, id), queue) in &store.queues {
        queue.check_against(Box::new(UnusedSource));
        rows.add_queue(topic, *id, &queue.summary().await.unwrap());
    }
    let covered = checkpoint::read(&store.io, root).await.unwrap().logics_phy;
    inventory::save(&store.io, root, &inventory::encode(PhyOffset(0), covered, &[], &[rows])).await.unwrap();
    covered
}

#[test]
fn a_new_queue_without_its_first_file_causes_no_search_of_the_settled_log() {
    let reads_of_start = async |has_first_file: bool| {
        let io = SimIo::new(1, Faults::none());
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        for n in 0..2000 {
            store.put("A", 0, &[body("A", 0, n)], false).await.unwrap();
        }
        store.sync().await.unwrap();
        save_inventory(&store).await;
        for n in 0..15 {
            store.put("New", 0, &[body("New", 0, n)], true).await.unwrap();
        }
        store.queues[&("New".to_owned(), 0)].flush().await.unwrap();
        let io = io.after_kill();
        if !has_first_file {
            io.remove(&queue_dir("New", 0).join(format!("{:020}", 0))).await.unwrap();
        }
        let before = io.counts().reads;
        let store = Store::open(io.clone(), config()).await.unwrap();
        let reads = io.counts().reads - before;
        assert_eq!(store.read_all().await[&("New".to_owned(), 0)].len(), 15);
        reads
    };
    let [with_file, without] = [true, false].map(|has_first_file| block_on(reads_of_start(has_first_file)));
    assert!(without <= with_file + 5, "{without} reads against {with_file}");
}

#[test]
fn only_a_queue_that_was_not_recreated_is_rebuilt_from_the_settled_log() {
    for (new_count, is_last_checkpointed) in [0, 1, 3].into_iter().flat_map(|count| [(count, false), (count, true)]) {
        block_on(async {
            let io = SimIo::new(1, Faults::none());
            let mut store = Store::open(io.clone(), config()).await.unwrap();
            let id = ("A".to_owned(), 0);
            let old = Vec::from_iter((0..5).map(|n| body("A", 0, n)));
            store.put("A", 0, &old, true).await.unwrap();
            if !is_last_checkpointed {
                store.put("B", 0, &[body("B", 0, 0)], true).await.unwrap();
            }
            store.sync().await.unwrap();
            let covered = save_inventory(&store).await;

            store.queues.remove(&id).unwrap().destroy().await.unwrap();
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
