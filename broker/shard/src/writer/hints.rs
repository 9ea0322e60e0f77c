//! Announces each written batch to every shard. An announcement, called a hint, holds the batch's queue entries and
//! record buffers. Only shards with work in the batch are woken; the others process their hints when they next run.
use crate::Shard;
use crate::committed::Committed;
use crate::mesh::{Mesh, Msg, QUIET_HINTS_MAX};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_base::memory::{Account, Charge};
use uringmq_broker_rules::placement::ShardId;

/// A shard with this many unprocessed inter-shard messages is not notified of further written batches. It catches up by
/// reading the commit log.
const BACKLOG_MAX: usize = 64;
/// Announced batches are charged to the memory for sends in steps of this size. Each step wakes all shards.
const CHARGE_STEP_BYTES: usize = 2 << 20;

/// What the writer knows about one shard's hints.
#[derive(Clone, Copy, Default)]
struct Unseen {
    /// The number of batches that were announced since the shard was last woken.
    hints: usize,
    /// Whether the batch that is being announced must wake the shard.
    has_work: bool,
}

#[derive(Default)]
pub(super) struct Hints {
    shards: RefCell<Vec<Unseen>>,
    /// The commit log offset at which the last announced batch ended.
    announced_to: Cell<u64>,
    /// The record bytes announced since the last charge.
    uncharged_bytes: Cell<usize>,
}

impl Hints {
    pub(super) fn notify_all(&self, shard: &Shard, mut committed: Committed) {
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
        let follows = self.announced_to.get() == hint.from.0;
        self.announced_to.set(hint.to.0);
        let is_short = is_memory_short(&shard.appends.memory);
        let charge = self.charge(&shard.appends.memory, &hint);
        for (owner, unseen) in (0..).zip(shards.iter_mut()) {
            unseen.hints += 1;
            unseen.has_work = !follows || unseen.hints >= QUIET_HINTS_MAX / 2 || charge.is_some();
            unseen.has_work |= !hint.entries_of(owner, shard.shards).is_empty();
        }
        shards[usize::from(shard.ha_shard)].has_work |= shard.marks.slaves.load(Ordering::Relaxed) > 0;
        shards[usize::from(shard.id)].has_work = true;
        // First queue the batch for the shards that are not woken. A woken shard may immediately ask one of them to
        // send these records to a consumer, and that shard must have the batch by then.
        for (to, _) in (0..).zip(shards.iter()).filter(|(_, unseen)| !unseen.has_work) {
            if takes_hints(&shard.mesh, is_short, to) {
                shard.mesh.push_quiet(to, hint.clone());
            }
        }
        for (to, unseen) in (0..).zip(shards.iter_mut()).filter(|(_, unseen)| unseen.has_work) {
            *unseen = Unseen::default();
            wake(&shard.mesh, is_short, to, &hint, charge.as_ref());
        }
    }

    /// Counts a batch, and returns a charge to `sends` if that completes a step. Record buffers stay allocated until
    /// every shard has processed them, so a shard that falls behind must slow the producers as a slow disk does.
    fn charge(&self, sends: &Account, hint: &Committed) -> Option<Arc<Charge>> {
        let bytes: usize = hint.spans.iter().map(|span| span.bytes as usize).sum();
        self.uncharged_bytes.set(self.uncharged_bytes.get() + bytes);
        let step = CHARGE_STEP_BYTES.min(sends.limit() / 8);
        (self.uncharged_bytes.get() >= step).then(|| Arc::new(sends.pool().charge(self.uncharged_bytes.take())))
    }
}

/// Sends a hint that wakes shard `to`, unless it is too far behind. `charge` lasts until the shard has taken the hint.
fn wake(mesh: &Mesh, is_short: bool, to: ShardId, hint: &Arc<Committed>, charge: Option<&Arc<Charge>>) {
    if takes_hints(mesh, is_short, to) {
        mesh.push(to, Msg::Committed(hint.clone()));
        if let Some(charge) = charge.cloned() {
            mesh.push(to, Msg::Run(Box::new(move |_| drop(charge))));
        }
    }
}

/// Whether the memory pool for sends is at 150% of its limit or more. Refusing sends cannot prevent that, because
/// replicated data and the broker's own appends are never refused. Call this before a batch is charged, so that the
/// shard that is behind keeps the charge that crosses the limit.
fn is_memory_short(sends: &Account) -> bool {
    const QUARTERS_OF_LIMIT: usize = 6;
    !sends.is_below(QUARTERS_OF_LIMIT)
}

/// Whether shard `to` may be sent another hint. If memory is short (`is_short`), the messages in that shard's inbox
/// count as backlog, in addition to the writer's outbox.
fn takes_hints(mesh: &Mesh, is_short: bool, to: ShardId) -> bool {
    let backlog = if is_short { mesh.unread(to) } else { mesh.backlog(to) };
    backlog < BACKLOG_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed::Span;
    use crate::mesh::Wires;
    use futures_lite::future::block_on;
    use smallvec::SmallVec;
    use std::time::Instant;
    use uringmq_base::memory::Pool;
    use uringmq_proto::types::PhyOffset;

    #[test]
    fn batches_that_wait_for_a_stalled_shard_are_charged_and_bounded() {
        let (wires, sends, hints) =
            (Wires::new(3, Arc::default()), Account::new(Pool::new(32 << 20)), Hints::default());
        let [writer, running, stalled] = [0, 1, 2].map(|id| Mesh::new(id, &wires));
        let (from, to, buffer) = (PhyOffset(0), PhyOffset(1 << 20), Arc::new(vec![0; 1 << 20]));
        let spans = SmallVec::from([Span { phy: from, at: 0, bytes: 1 << 20, buffer }]);
        let hint = Arc::new(Committed { since: Instant::now(), from, to, spans, entries: vec![], hashes: vec![] });
        let announce = |batches| {
            for _ in 0..batches {
                let (is_short, charge) = (is_memory_short(&sends), hints.charge(&sends, &hint));
                for to in [1, 2] {
                    wake(&writer, is_short, to, &hint, charge.as_ref());
                }
                assert!(writer.unread(1) > 0, "a shard that keeps up gets every hint");
                block_on(running.receive(drop));
            }
            (sends.used() >> 20, Arc::strong_count(&hint) - 1)
        };
        assert_eq!(announce(32), (32, 32));
        assert_eq!(announce(500), (48, 48));
        block_on(stalled.receive(drop));
        assert_eq!(announce(0), (0, 0));
    }
}
