//! Stores a shard's *chain* of appends only up to its first failure. A chain is a sequence of appends of which the log
//! must never have a later one without all before it. POP checkpoints form one (the rules' `pop::chain`). Each append
//! carries its [`Link`], and [`Link::First`] begins a new chain.
use crate::appends::{Link, NotAppended};
use hashbrown::HashMap;
use std::cell::RefCell;
use uringmq_broker_rules::placement::ShardId;

/// Why each shard's current chain broke, if it did.
#[derive(Default)]
pub(super) struct Chains(RefCell<HashMap<ShardId, NotAppended>>);

impl Chains {
    /// Call for each append before it is placed. Returns a refusal if an earlier append of its chain has failed.
    pub(crate) fn check(&self, from: ShardId, link: Option<Link>) -> Option<NotAppended> {
        match link? {
            Link::First => {
                self.0.borrow_mut().remove(&from);
                None
            }
            Link::Next => self.0.borrow().get(&from).copied(),
        }
    }

    /// Call for each append that was refused, or whose write has failed.
    pub(crate) fn record_failure(&self, from: ShardId, link: Option<Link>, refusal: NotAppended) {
        if link.is_some() {
            self.0.borrow_mut().insert(from, refusal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_refuses_the_rest_of_its_chain_only() {
        let chains = Chains::default();
        chains.record_failure(1, None, NotAppended::DiskFull);
        assert_eq!(chains.check(1, Some(Link::Next)), None, "that append was in no chain");
        chains.record_failure(1, Some(Link::First), NotAppended::TooFewReplicas);
        assert_eq!(chains.check(1, Some(Link::Next)), Some(NotAppended::TooFewReplicas));
        assert_eq!((chains.check(1, None), chains.check(2, Some(Link::Next))), (None, None));
        assert_eq!((chains.check(1, Some(Link::First)), chains.check(1, Some(Link::Next))), (None, None));
    }
}
