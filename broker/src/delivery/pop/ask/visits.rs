//! Takes a pop from owner to owner of its queues. Runs on the connection's shard.
//!
//! A priority topic's queues are read in their exact order, and neighbours have different owners. Two rules keep that
//! from costing a visit for each queue. The first visit to an owner finds which of its later queues are idle, and those
//! are left out. Once the response is full, the order no longer matters, and the other queues are grouped by owner.
use crate::delivery::pop::Pop;
use crate::delivery::pop::take::{self, Attempt, Claim, Progress, Target};
use hashbrown::HashSet;
use std::collections::VecDeque;
use std::sync::Arc;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::pop::queues::{self, Visit};
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_rules::pop::remaining::RemainingKey;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_proto::types::QueueKey;

/// Takes up to `want` messages from the target queues, visiting their owning shards one after another. No visit waits
/// for the disk to store its checkpoints.
pub(super) async fn take_all(
    pop: &Pop,
    attempt: &Arc<Attempt>,
    visits: Vec<Visit<Target>>,
    want: usize,
) -> (Claim, Progress) {
    let mut visits = VecDeque::from(visits);
    let mut progress = Progress::wanting(want);
    let mut all = Claim::default();
    let mut surveyed_owners = Vec::new();
    pop.remaining.expire(pop.shard.steady_ms());
    while progress.wanted > 0
        && let Some(next) = visits.pop_front()
    {
        let mut later = Vec::new();
        if !visits.is_empty() && !surveyed_owners.contains(&next.owner) {
            surveyed_owners.push(next.owner);
            later = targets_at(&visits, next.owner);
        }
        let idle = visit(pop, attempt, next, later, &mut all, &mut progress).await;
        if all.taken.failed.is_some() {
            return (all, progress);
        }
        leave_out(&mut visits, &idle);
    }
    // A full response needs only the number of remaining messages, so a recent one saves the visit.
    for next in by_owner(&pop.shard, visits.into_iter().flat_map(|visit| visit.targets).collect()) {
        match remaining_key(&pop.shard, attempt, &next.targets).and_then(|key| pop.remaining.get(&key)) {
            Some(rest) => all.taken.rest += rest,
            None => drop(visit(pop, attempt, next, Vec::new(), &mut all, &mut progress).await),
        }
        if all.taken.failed.is_some() {
            break;
        }
    }
    (all, progress)
}

/// Adds what one visit takes to `all`. Returns those of the owner's `later` queues that need no visit.
async fn visit(
    pop: &Pop,
    attempt: &Arc<Attempt>,
    Visit { owner, targets }: Visit<Target>,
    later: Vec<Target>,
    all: &mut Claim,
    progress: &mut Progress,
) -> HashSet<QueueKey> {
    let cache_key = remaining_key(&pop.shard, attempt, &targets);
    let (attempt, before) = (attempt.clone(), *progress);
    let visited = pop.shards.run_on(owner, move |pop| take::take(pop, attempt, targets, later, before)).await;
    let Some(visited) = visited else {
        all.taken.failed = Some(stopping().into());
        return HashSet::new();
    };
    *progress = visited.progress;
    if visited.claim.taken.failed.is_none()
        && let Some(key) = cache_key
    {
        pop.remaining.set(key, visited.claim.taken.rest);
    }
    all.extend(visited.claim);
    visited.idle
}

fn targets_at(visits: &VecDeque<Visit<Target>>, owner: ShardId) -> Vec<Target> {
    visits.iter().filter(|visit| visit.owner == owner).flat_map(|visit| &visit.targets).cloned().collect()
}

fn leave_out(visits: &mut VecDeque<Visit<Target>>, idle: &HashSet<QueueKey>) {
    if idle.is_empty() {
        return;
    }
    visits.retain_mut(|visit| {
        visit.targets.retain(|target| !idle.contains(&target.key()));
        !visit.targets.is_empty()
    });
}

/// Returns `None` if the result of a visit is never cached: for a peek, and for this shard's own queues.
fn remaining_key(shard: &Shard, attempt: &Attempt, targets: &[Target]) -> Option<RemainingKey> {
    let lowest = targets.iter().map(Target::key).min()?;
    if attempt.mode == Mode::Peek || shard.owner(lowest) == shard.id {
        return None;
    }
    let moved_ms = shard.generations.borrow().moved_before_ms(&targets[0].topic.name, &attempt.group.name);
    Some(RemainingKey { lowest, count: targets.len(), group: attempt.group.name.clone(), moved_ms })
}

/// Groups the targets by owning shard and by source (the topic or a retry topic), in order of first appearance.
pub(crate) fn by_owner(shard: &Shard, targets: Vec<Target>) -> Vec<Visit<Target>> {
    queues::fewest_visits(targets, |target| shard.owner(target.key()), |one, other| one.source == other.source)
}
