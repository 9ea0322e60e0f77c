//! What a running replica knows of its log's extent, its peers and its retention.
use super::extent_file;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_broker_rules::repair::extent::{Extent, Observed};
use uringmq_broker_shard::Shard;
use uringmq_remoting::connection::Conn;
use uringmq_store::StoreError;
use uringmq_store::io::turn::AsyncLock;

/// How long a peer that does not respond counts as one that may have the log, and room for it.
const PATIENCE: Duration = Duration::from_secs(60);

/// Lives on shard 0.
#[derive(Default)]
pub(crate) struct WholeLog {
    is_running: Cell<bool>,
    extent: RefCell<Extent>,
    saved: RefCell<Extent>,
    saving: AsyncLock,
    /// No segment is deleted meanwhile, which could leave a gap after the fetched ones.
    is_fetching: Cell<bool>,
    /// The end of the last segment that retention may delete.
    released: Cell<u64>,
    /// Whether this master deletes that segment for lack of space, while its slaves keep it.
    is_kept_by_slaves: Cell<bool>,
    /// Since when this broker has refused sends for lack of space.
    full_since: Cell<Option<Instant>>,
    /// Since when some peer has not responded.
    silent_since: Cell<Option<Instant>>,
    /// Apache's broker logs each request that it does not know, so it gets one on each connection.
    apache_conns: RefCell<Vec<Rc<Conn>>>,
}

/// The peers that did not respond to a poll.
pub(super) struct Silent {
    pub count: usize,
    /// They have been silent for less than [`PATIENCE`].
    pub are_awaited: bool,
}

impl WholeLog {
    /// Goes on from the stored extent, or else takes the log as it is.
    pub(super) async fn load(&self, shard: &Shard) {
        let config = shard.config();
        let stored = extent_file::load(&shard.io, &config).await.filter(|extent| extent.start <= shard.settled_end().0);
        self.saved.replace(stored.clone().unwrap_or_default());
        self.extent.replace(stored.unwrap_or_else(|| Extent::new(&config, shard.marks.min().0)));
        self.is_running.set(true);
    }

    pub(super) async fn save(&self, shard: &Shard) -> Result<(), StoreError> {
        let _turn = self.saving.take().await;
        let extent = self.extent.borrow().clone();
        if extent != *self.saved.borrow() {
            extent_file::save(&shard.io, &shard.config(), &extent).await?;
            self.saved.replace(extent);
        }
        Ok(())
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running.get()
    }

    pub(super) fn extent(&self) -> Ref<'_, Extent> {
        self.extent.borrow()
    }

    /// The start of the first segment that retention is not deleting.
    pub(super) fn first(&self, shard: &Shard) -> u64 {
        shard.marks.min().0.max(self.released.get())
    }

    /// Whether retention has released a segment that the saved extent still counts as indexed.
    pub(super) fn is_deleting(&self, shard: &Shard) -> bool {
        self.first(shard) != self.saved.borrow().indexed_from
    }

    pub(super) fn follow_as_slave(&self, seen: &Observed) {
        let mut extent = self.extent.borrow_mut();
        extent.follow(seen);
        extent.forget_recovered_end(seen);
    }

    /// Returns the synced record that was lost with the end of the log, which a master cannot get back.
    pub(super) fn follow_as_master(&self, seen: &Observed) -> Option<u64> {
        let mut extent = self.extent.borrow_mut();
        extent.follow(seen);
        extent.lost_record.take()
    }

    pub(super) fn record_suspect(&self, segment: u64) {
        self.extent.borrow_mut().suspect = Some(segment);
    }

    pub(super) fn record_unindexed(&self, segment: u64) {
        self.extent.borrow_mut().unindexed.insert(segment);
    }

    /// Records that a hole was filled. Returns whether the queues were built without it.
    pub(super) fn record_fetched(&self, segment: u64) -> bool {
        let mut extent = self.extent.borrow_mut();
        extent.suspect.take_if(|suspect| *suspect == segment);
        extent.unindexed.contains(&segment)
    }

    /// Stops looking for the segments before `min`.
    pub(super) fn give_up_before(&self, min: u64) {
        self.extent.borrow_mut().start = min;
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.is_fetching.get()
    }

    pub(super) fn set_fetching(&self, is_fetching: bool) {
        self.is_fetching.set(is_fetching);
    }

    pub(super) fn set_kept_by_slaves(&self, is_kept: bool) {
        self.is_kept_by_slaves.set(is_kept);
    }

    /// Records that retention deletes the log up to `end` next.
    pub(super) fn release(&self, end: u64, has_own_retention: bool) {
        self.released.set(end);
        let mut extent = self.extent.borrow_mut();
        if has_own_retention {
            extent.start = end;
        } else if !self.is_kept_by_slaves.get() {
            // The peers adopt this offset, so it must not pass a segment that the slaves are to keep.
            extent.expire(end);
        }
    }

    pub(super) fn record_disk(&self, is_full: bool) {
        self.full_since.update(|since| is_full.then(|| since.unwrap_or_else(Instant::now)));
    }

    /// How long this broker has refused sends for lack of space.
    pub(super) fn full_for(&self) -> Duration {
        self.full_since.get().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Records who the peers are. `expired` has one value for each that responded: how far it knows the log to have
    /// expired.
    pub(super) fn record_poll(&self, asked: Vec<String>, expired: &[u64]) -> Silent {
        let mut extent = self.extent.borrow_mut();
        for to in expired {
            extent.expire(*to);
        }
        // A replica that is no longer listed may only be restarting.
        let count = asked.len().max(extent.peers.len()) - expired.len();
        self.silent_since.update(|since| (count > 0).then(|| since.unwrap_or_else(Instant::now)));
        let are_awaited = self.silent_since.get().is_some_and(|since| since.elapsed() < PATIENCE);
        if !expired.is_empty() && (asked.len() >= extent.peers.len() || !are_awaited) {
            extent.peers = asked;
        }
        Silent { count, are_awaited }
    }

    pub(super) fn is_apache(&self, conn: &Rc<Conn>) -> bool {
        let mut conns = self.apache_conns.borrow_mut();
        conns.retain(|known| known.is_open());
        conns.iter().any(|known| Rc::ptr_eq(known, conn))
    }

    pub(super) fn record_apache(&self, conn: Rc<Conn>) {
        self.apache_conns.borrow_mut().push(conn);
    }
}
