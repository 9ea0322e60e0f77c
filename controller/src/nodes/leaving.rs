//! Keeps a removed node running while the master still counts on it. A node exits as soon as any node hears of its
//! removal, so the leader names the new members to nobody until the master has taken it out of the SyncStateSet.
//!
//! The removal may have deposed the leading controller. The master's lease then rests on the reports of all members,
//! and would end with the first that exits.
use std::collections::BTreeSet;
use std::sync::Mutex;

/// A master may be unable to shrink the set. This is shorter than the time that `removeNode` waits by default.
const HOLD_MS_MAX: i64 = 20_000;

/// The version of the members that was last held back, and since when.
#[derive(Default)]
pub(crate) struct Leaving(Mutex<Option<(u64, i64)>>);

impl Leaving {
    /// Whether to keep this `version` of the members from the nodes. `awaited` are the live brokers of removed nodes
    /// that are still in the SyncStateSet.
    pub(super) fn holds_back(&self, version: u64, awaited: &BTreeSet<i64>, now_ms: i64) -> bool {
        if awaited.is_empty() {
            return false;
        }
        let mut held = self.0.lock().expect("a panic ends the process");
        let since_ms = held.filter(|(of, _)| *of == version).map_or(now_ms, |(_, since_ms)| since_ms);
        *held = Some((version, since_ms));
        now_ms - since_ms < HOLD_MS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_removal_is_held_back_for_a_limited_time_while_the_master_awaits_its_node() {
        let (leaving, awaited) = (Leaving::default(), BTreeSet::from([4]));
        assert!(leaving.holds_back(7, &awaited, 1_000));
        assert!(!leaving.holds_back(7, &BTreeSet::new(), 2_000));
        assert!(leaving.holds_back(7, &awaited, HOLD_MS_MAX + 999));
        assert!(!leaving.holds_back(7, &awaited, HOLD_MS_MAX + 1_000));
        assert!(leaving.holds_back(9, &awaited, HOLD_MS_MAX + 1_000));
    }
}
