//! Decides whether a master that is short of space may delete a segment that has not expired.
//!
//! If a second replica is short of space too, the disks limit the group's retention. Otherwise the fault is this
//! master's, and it deletes only if the others cannot take over: there is no controller, too few of them are complete,
//! or none has within `HAND_OVER_MAX`.
use std::time::Duration;

/// How long a master refuses sends for lack of space, in the hope of being replaced.
const HAND_OVER_MAX: Duration = Duration::from_secs(60);

/// Another replica that follows the group's retention.
#[derive(Clone, Copy, Debug)]
pub struct Member {
    pub has_room: bool,
    pub is_complete: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct FullMaster<'a> {
    pub members: &'a [Member],
    /// The number of peers that have only just fallen silent. Each counts as one that keeps the segment and can take
    /// over.
    pub awaited: usize,
    pub controller_mode: bool,
    /// The number of complete replicas that a new master needs, itself included. At least 1.
    pub successors_min: usize,
    /// For how long it has refused sends for lack of space.
    pub full_for: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The segment goes on every replica.
    DeleteInGroup,
    /// The slaves keep the segment.
    DeleteHere,
    /// The segment stays, because another replica may take over.
    AwaitSuccessor,
}

impl FullMaster<'_> {
    pub fn verdict(&self) -> Verdict {
        let is_alone = self.members.is_empty() && self.awaited == 0;
        if is_alone || self.members.iter().any(|member| !member.has_room) {
            return Verdict::DeleteInGroup;
        }
        let successors = self.members.iter().filter(|member| member.is_complete).count() + self.awaited;
        let can_be_replaced = self.controller_mode && successors >= self.successors_min;
        if can_be_replaced && self.full_for < HAND_OVER_MAX { Verdict::AwaitSuccessor } else { Verdict::DeleteHere }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOUND: Member = Member { has_room: true, is_complete: true };
    const FULL: Member = Member { has_room: false, ..SOUND };
    const INCOMPLETE: Member = Member { is_complete: false, ..SOUND };
    const ELECTED: FullMaster<'_> = FullMaster {
        members: &[SOUND],
        awaited: 0,
        controller_mode: true,
        successors_min: 1,
        full_for: Duration::from_secs(59),
    };

    #[test]
    fn a_full_master_deletes_only_if_no_other_replica_can_take_over() {
        for (master, expected) in [
            (ELECTED, Verdict::AwaitSuccessor),
            (FullMaster { members: &[], awaited: 1, ..ELECTED }, Verdict::AwaitSuccessor),
            (FullMaster { successors_min: 2, awaited: 1, ..ELECTED }, Verdict::AwaitSuccessor),
            (FullMaster { successors_min: 2, ..ELECTED }, Verdict::DeleteHere),
            (FullMaster { controller_mode: false, ..ELECTED }, Verdict::DeleteHere),
            (FullMaster { full_for: Duration::from_secs(60), ..ELECTED }, Verdict::DeleteHere),
            (FullMaster { members: &[INCOMPLETE], ..ELECTED }, Verdict::DeleteHere),
            (FullMaster { members: &[SOUND, FULL], ..ELECTED }, Verdict::DeleteInGroup),
            (FullMaster { members: &[], ..ELECTED }, Verdict::DeleteInGroup),
        ] {
            assert_eq!(master.verdict(), expected, "{master:?}");
        }
    }
}
