//! The SyncStateSet rules (controller mode), free of sockets and clocks. They decide whether an update from the
//! controller is new, which state a change of the set is based on, and which replicas an acknowledgement waits for.
//! Both the broker and the model in `controller/tests/model` use them.
use std::collections::{BTreeMap, BTreeSet};

/// The version of a SyncStateSet. The controller increments `epoch` when the master changes, and `set_epoch` when the
/// set changes. It accepts a change only if the change is based on the current value of both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncStateVersion {
    pub epoch: i32,
    pub set_epoch: i32,
}

/// A change of the SyncStateSet that a master requests with `CONTROLLER_ALTER_SYNC_STATE_SET`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Change {
    pub set: BTreeSet<i64>,
    /// The version that the change is based on. The controller rejects the change once that version has been
    /// superseded.
    pub of: SyncStateVersion,
}

/// Whether the outcome of every requested change is certain, given the latest `known` version of the set. `unanswered`
/// is the newest base version of a request that got no response. The controller may apply such a request at any later
/// time while its base version is current, and rejects it afterwards.
pub fn is_settled(unanswered: Option<SyncStateVersion>, known: SyncStateVersion) -> bool {
    unanswered.is_none_or(|of| known > of)
}

/// Replicas that acknowledgements wait for in addition to the SyncStateSet: those about to be proposed as members, and
/// those that the controller may add at any moment. The value is the base version of the proposal, once one is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Joining(BTreeMap<i64, Option<SyncStateVersion>>);

impl Joining {
    /// Starts waiting for replica `id`, before it is proposed.
    pub fn begin(&mut self, id: i64) {
        self.0.entry(id).or_default();
    }

    /// Records that replica `id` is proposed in a change based on version `of`. The controller may add the replica
    /// until that version is superseded.
    pub fn propose(&mut self, id: i64, of: SyncStateVersion) {
        self.0.insert(id, Some(of));
    }

    /// Stops waiting for replica `id`, unless it has already been proposed.
    pub fn give_up(&mut self, id: i64) {
        if self.0.get(&id) == Some(&None) {
            self.0.remove(&id);
        }
    }

    /// Stops tracking replica `id`, because its proposal got a response or can never be applied. The SyncStateSet alone
    /// then decides whether it is waited for.
    pub fn answered(&mut self, id: i64) {
        self.0.remove(&id);
    }

    /// Stops tracking replicas whose proposal is based on a version older than `known`. Such a proposal has either been
    /// applied or will be rejected.
    pub fn settle(&mut self, known: SyncStateVersion) {
        self.0.retain(|_, of| !of.is_some_and(|of| is_settled(Some(of), known)));
    }

    /// Returns the replicas that acknowledgements wait for: the members of `set` and the joining replicas, except the
    /// master's `own` id.
    pub fn counted(&self, set: &BTreeSet<i64>, own: i64) -> BTreeSet<i64> {
        set.iter().chain(self.0.keys()).copied().filter(|id| *id != own).collect()
    }
}

/// Whether a broker that has just started may be master in epoch `given`. `own` is the newest epoch in its log.
///
/// It must not resume an epoch that it led before. Its log may have lost its tail, as in a power failure, and replicas
/// could not distinguish new data at those offsets from their copy of the old data. It has also forgotten its pending
/// SyncStateSet changes. With a new epoch, replicas can see where the logs diverge, and the controller rejects those
/// changes.
pub fn may_lead(own: Option<i32>, given: i32) -> bool {
    own != Some(given)
}

/// The confirm watermark of a master that waits for no replica, and so can acknowledge everything immediately.
pub const ALONE: u64 = u64::MAX;

/// Returns the lowest offset that the replicas have confirmed: `None` if any replica's offset is unknown, and [`ALONE`]
/// if there are no replicas.
pub fn lowest(mut confirmed: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    confirmed.try_fold(ALONE, |lowest, one| one.map(|end| lowest.min(end)))
}

/// Returns the new confirm watermark, up to which a master may acknowledge messages and expose them to consumers. It
/// advances only as far as every awaited replica has confirmed, whether connected or not.
///
/// `before` is the current watermark, and `lowest` is the result of [`lowest`]. The watermark never decreases, except
/// that it falls from [`ALONE`] to `shown`, the offset exposed so far.
pub fn next_confirm_offset(before: u64, lowest: Option<u64>, shown: u64) -> u64 {
    let before = if before == ALONE { shown } else { before };
    lowest.map_or(before, |lowest| lowest.max(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(epoch: i32, set_epoch: i32) -> SyncStateVersion {
        SyncStateVersion { epoch, set_epoch }
    }

    #[test]
    fn an_unanswered_change_is_settled_only_by_a_newer_version() {
        assert!(is_settled(None, stamp(3, 5)));
        assert!(!is_settled(Some(stamp(3, 5)), stamp(3, 5)), "the controller may still apply it");
        assert!(is_settled(Some(stamp(3, 5)), stamp(3, 6)), "applied, or rejected from now on");
        assert!(is_settled(Some(stamp(3, 5)), stamp(4, 0)), "another master's epoch");
        assert!(!is_settled(Some(stamp(3, 5)), stamp(3, 4)), "an older version");
    }

    #[test]
    fn acknowledgements_wait_for_joining_replicas() {
        let set = BTreeSet::from([1, 2]);
        let mut joining = Joining::default();
        let counted = |joining: &Joining| joining.counted(&set, 1).into_iter().collect::<Vec<_>>();
        assert_eq!(counted(&joining), [2]);
        joining.begin(3);
        assert_eq!(counted(&joining), [2, 3], "before it is proposed");
        joining.give_up(3);
        assert_eq!(counted(&joining), [2]);
        joining.propose(3, stamp(4, 7));
        joining.give_up(3);
        joining.begin(3);
        joining.settle(stamp(4, 7));
        assert_eq!(counted(&joining), [2, 3], "the outcome of the proposal is unknown");
        joining.settle(stamp(4, 8));
        assert_eq!(counted(&joining), [2], "the newer set decides");
        joining.propose(3, stamp(4, 8));
        joining.answered(3);
        assert_eq!(counted(&joining), [2]);
        joining.begin(5);
        joining.settle(stamp(9, 9));
        assert_eq!(counted(&joining), [2, 5], "not proposed yet");
    }

    #[test]
    fn the_watermark_follows_the_slowest_replica_and_stops_for_an_absent_one() {
        assert_eq!(lowest([].into_iter()), Some(ALONE), "the master alone");
        assert_eq!(lowest([Some(9), Some(5), Some(7)].into_iter()), Some(5));
        assert_eq!(lowest([Some(9), None].into_iter()), None);
        assert_eq!(
            [
                next_confirm_offset(40, Some(50), 30),
                next_confirm_offset(40, Some(30), 30),
                next_confirm_offset(40, None, 30)
            ],
            [50, 40, 40]
        );
        assert_eq!([next_confirm_offset(40, Some(ALONE), 30), next_confirm_offset(ALONE, Some(ALONE), 30)], [ALONE; 2]);
        assert_eq!(next_confirm_offset(ALONE, None, 30), 30, "a replica is awaited again, but is not connected");
        assert_eq!([next_confirm_offset(ALONE, Some(20), 30), next_confirm_offset(ALONE, Some(35), 30)], [30, 35]);
    }

    #[test]
    fn a_restarted_broker_does_not_resume_its_own_epoch() {
        assert!(may_lead(None, 7) && may_lead(Some(6), 7));
        assert!(!may_lead(Some(7), 7));
        assert!(may_lead(Some(8), 7), "a log with a newer epoch is rejected by a separate check");
    }
}
