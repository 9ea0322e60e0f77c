//! Who may be elected: what a replica knows about its own copy, and what the controller concludes from heartbeats.
//! The broker's side follows `standing.rs` and `qualify.rs` in `broker/src/replication`.
use crate::elect;
use crate::rules::{Rule, Rules};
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

/// The brokers among `living` that an election leaves out.
pub fn withheld(group: &Group, living: &[i64], is_unverified: impl Fn(i64) -> bool, rules: &Rules) -> Vec<i64> {
    let are_all_unverified = living.iter().all(|id| is_unverified(*id));
    if !rules.has(Rule::Unverified) || (!rules.has(Rule::Majority) && are_all_unverified) {
        return Vec::new();
    }
    let alive = living.iter().map(|&id| elect::Alive { id, epoch: -1, max_offset: -1, priority: 0 });
    elect::withheld(group, &Vec::from_iter(alive), is_unverified)
}
