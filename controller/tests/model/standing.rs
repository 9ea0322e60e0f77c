//! Models election eligibility: what a replica knows about its own log, and what the controller concludes from
//! heartbeats. The broker's side follows `replica_state.rs` and `qualify.rs` in `broker/src/replication`.
use crate::rules::{Rule, Rules};
use uringmq_controller::elect::{self, Alive};
use uringmq_controller::state::Group;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Standing {
    /// The replica has not caught up with a master since an unclean stop.
    pub unverified: bool,
    /// The replica started empty, and lacks the data that its master keeps outside the log.
    pub lacks_older_data: bool,
    /// Set while the replica is connected as a learner: the log length that it must reach to join the SyncStateSet.
    pub learns_until: Option<usize>,
}

/// Reduces `alive` to the brokers that may be elected. Returns whether the only candidate is a substitute from outside
/// the SyncStateSet.
pub(crate) fn keep_candidates(
    group: &Group,
    alive: &mut Vec<Alive>,
    is_unverified: impl Fn(i64) -> bool,
    incomplete: Option<i64>,
    rules: &Rules,
) -> bool {
    let are_all_unverified = alive.iter().all(|one| is_unverified(one.id));
    if !rules.has(Rule::Unverified) || (!rules.has(Rule::Majority) && are_all_unverified) {
        return false;
    }
    let screening = elect::keep_candidates(group, alive, &is_unverified);
    if rules.has(Rule::CompleteFirst) {
        let may_lack_tail = |id| is_unverified(id) && rules.has(Rule::TailFirst);
        elect::pass_over(group, alive, may_lack_tail, |id| incomplete == Some(id));
    }
    screening.substitute.is_some()
}
