//! Announces each written batch to every shard. An announcement, called a hint, holds the batch's queue entries and
//! record buffers. Only shards with work in the batch are woken; the others process their hints when they next run.
use crate::shard::Shard;
use crate::shard::committed::Committed;
use crate::shard::mesh::{Msg, QUIET_HINTS_MAX};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A shard with this many unprocessed inter-shard messages is not notified of further written batches. It catches up by
/// reading the commit log.
const BACKLOG_MAX: usize = 64;
/// An idle shard is woken once the written batches queued for it total this many bytes, because their record buffers
/// stay allocated until it processes them.
const QUIET_BYTES_MAX: u64 = 4 << 20;

/// The number and total size of the written batches that were queued for a shard since it was last woken.
#[derive(Clone, Copy, Default)]
struct Unseen {
    hints: usize,
    bytes: u64,
    has_work: bool,
}

#[derive(Default)]
pub(super) struct Hints {
    shards: RefCell<Vec<Unseen>>,
    /// The commit log offset at which the last announced batch ended.
    told_to: Cell<u64>,
}

impl Hints {
    pub(super) fn tell_all(&self, shard: &Shard, mut committed: Committed) {
        committed.group_by_owner(shard.shards);
        let to = committed.to;
        self.push(shard, Arc::new(committed));
        shard.mesh.announce(to.0);
    }

    fn push(&self, shard: &Shard, hint: Arc<Committed>) {
        if shard.shards == 1 {
            return shard.mesh.push(0, Msg::Committed(hint));
        }
        let mut shards = self.shards.borrow_mut();
        shards.resize(shard.shards.into(), Unseen::default());
        // If this batch does not start where the previous one ended, wake every shard, because each must read the
        // missing range from the commit log.
        let follows = self.told_to.replace(hint.to.0) == hint.from.0;
        for (owner, unseen) in (0..).zip(shards.iter_mut()) {
            (unseen.hints, unseen.bytes) = (unseen.hints + 1, unseen.bytes + hint.to.0 - hint.from.0);
            unseen.has_work = !follows || unseen.hints >= QUIET_HINTS_MAX / 2 || unseen.bytes >= QUIET_BYTES_MAX;
            unseen.has_work |= !hint.entries_of(owner, shard.shards).is_empty();
        }
        shards[usize::from(shard.ha_shard)].has_work |= shard.marks.slaves.load(Ordering::Relaxed) > 0;
        shards[usize::from(shard.id)].has_work = true;
        // First queue the batch for the shards that are not woken. A woken shard may immediately ask one of them to
        // send these records to a consumer, and that shard must have the batch by then.
        for (to, _) in (0..).zip(shards.iter()).filter(|(_, unseen)| !unseen.has_work) {
            shard.mesh.push_quiet(to, hint.clone());
        }
        for (to, unseen) in (0..).zip(shards.iter_mut()).filter(|(_, unseen)| unseen.has_work) {
            *unseen = Unseen::default();
            if shard.mesh.backlog(to) < BACKLOG_MAX {
                shard.mesh.push(to, Msg::Committed(hint.clone()));
            }
        }
    }
}
