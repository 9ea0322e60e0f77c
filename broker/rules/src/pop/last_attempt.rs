//! Keeps a message that kills its consumers from taking its neighbours to the dead letters.
//!
//! All messages of a response lose an attempt when its consumer dies. So a response ends with the first retry that is
//! on its last attempt. The exception is a message whose consumer has *refused* it, by reporting that the attempt before
//! failed. That consumer has survived it, so such messages share a response, which then has no others.
use std::cell::RefCell;
use std::collections::BTreeSet;
use uringmq_proto::types::PhyOffset;

/// The most refusals that a shard remembers, in about 1 MiB.
const REFUSALS_MAX: usize = 65_536;

/// A message that a pop has found in a retry topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    Last,
    LastAfterRefusal,
    /// Not on its last attempt.
    Other,
}

/// The number of `retries`, at least one, with which the response ends. `None` if none is on its last attempt.
pub fn response_end(retries: &[Retry], is_response_empty: bool) -> Option<usize> {
    let refused = retries.iter().take_while(|retry| **retry == Retry::LastAfterRefusal).count();
    if is_response_empty && refused > 0 {
        return Some(refused);
    }
    retries.iter().position(|retry| *retry != Retry::Other).map(|index| index + 1)
}

/// The commit log offsets of the newest last attempts that follow a refusal, in one shard's retry queues.
///
/// An offset is never used again, so a deletion or an expiry needs to remove none. They are not stored: a retry that is
/// missing here, as after a restart or a failover, merely gets a response of its own.
#[derive(Default)]
pub struct Refused(RefCell<BTreeSet<PhyOffset>>);

impl Refused {
    pub fn add(&self, retry: PhyOffset) {
        let mut all = self.0.borrow_mut();
        all.insert(retry);
        if all.len() > REFUSALS_MAX {
            all.pop_first();
        }
    }

    pub fn contains(&self, retry: PhyOffset) -> bool {
        self.0.borrow().contains(&retry)
    }
}

#[cfg(test)]
mod tests {
    use super::Retry::{Last, LastAfterRefusal as Refusal, Other};
    use super::*;

    #[test]
    fn last_attempts_share_a_response_only_if_all_its_messages_were_refused() {
        for (case, retries, is_response_empty, end) in [
            ("no last attempt", [Other, Other, Other], true, None),
            ("timed out", [Last, Last, Last], true, Some(1)),
            ("refused", [Refusal, Refusal, Refusal], true, Some(3)),
            ("before one that timed out", [Refusal, Refusal, Last], true, Some(2)),
            ("behind one that timed out", [Last, Refusal, Refusal], true, Some(1)),
            ("before an earlier attempt", [Refusal, Other, Refusal], true, Some(1)),
            ("behind an earlier attempt", [Other, Refusal, Refusal], true, Some(2)),
            ("behind another queue's messages", [Refusal, Refusal, Refusal], false, Some(1)),
        ] {
            assert_eq!(response_end(&retries, is_response_empty), end, "{case}");
        }
    }

    #[test]
    fn the_oldest_refusal_is_forgotten_first() {
        let refused = Refused::default();
        (0..=REFUSALS_MAX as u64).for_each(|phy| refused.add(PhyOffset(phy)));
        assert_eq!([0, 1].map(|phy| refused.contains(PhyOffset(phy))), [false, true]);
    }
}
