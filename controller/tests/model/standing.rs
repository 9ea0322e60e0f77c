//! Who may be elected: what a replica knows about its own copy, and what the controller concludes from heartbeats.
//! The broker's side follows `standing.rs` and `qualify.rs` in `broker/src/replication`.
use crate::elect;
use crate::rules::{Rule, Rules};
use uringmq_controller::elect::Alive;
use uringmq_controller::state::Group;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Standing {
    /// It has not caught up with a master since an unclean stop.
    pub unverified: bool,
    /// It started empty, and lacks what its master keeps outside the log.
    pub lacks_history: bool,
    /// It is connected as a learner, and may qualify once its log has this length.
    pub learns_until: Option<usize>,
}

/// Keeps the brokers that an election considers. Returns whether that is a substitute from outside the set.
pub fn keep_candidates(
    group: &Group,
    alive: &mut Vec<Alive>,
    is_unverified: impl Fn(i64) -> bool,
    rules: &Rules,
) -> bool {
    let are_all_unverified = alive.iter().all(|one| is_unverified(one.id));
    if !rules.has(Rule::Unverified) || (!rules.has(Rule::Majority) && are_all_unverified) {
        return false;
    }
    let copy = |&Alive { id, epoch, max_offset, priority }: &Alive| elect::Alive { id, epoch, max_offset, priority };
    let mut kept = Vec::from_iter(alive.iter().map(copy));
    let (substitute, _) = elect::keep_candidates(group, &mut kept, is_unverified);
    alive.retain(|one| kept.iter().any(|kept| kept.id == one.id));
    substitute.is_some()
}
