//! When an elected master may begin to serve. It inherits the SyncStateSet, so the controller can elect another member
//! as long as it has not shown that it can serve. It *takes over* by removing the members that do not follow it yet.
//!
//! A replica *follows* once it has this master's log up to the start of its epoch. Any other member is *absent*. A
//! member is *dead* if the controller gets no heartbeats from it.
use std::collections::BTreeSet;
use std::time::Duration;

/// How long an incomplete winner waits to be healed or replaced before it serves.
const RELIEF_MAX: Duration = Duration::from_secs(5);
/// How long a winner keeps dead members without which no send can succeed. They may only be out of the leading
/// controller's hearing, and by then that controller has given way. Once they are removed, nobody else can be elected.
const NEEDED_MEMBERS_WAIT: Duration = Duration::from_secs(10);

/// What an elected master knows while it takes over.
#[derive(Debug)]
pub struct Winner {
    pub id: i64,
    pub members: BTreeSet<i64>,
    pub absent: BTreeSet<i64>,
    pub dead: BTreeSet<i64>,
    /// The replicas that follow and are not learners, whether or not they are members.
    pub candidates: BTreeSet<i64>,
    /// This broker lacks data that a peer may have.
    pub is_incomplete: bool,
    /// The time since this broker's role began.
    pub waited: Duration,
    /// `minInSyncReplicas`.
    pub members_min: usize,
    /// The number of copies that a send waits for, however small the set is.
    pub copies_awaited: usize,
}

impl Winner {
    /// Whether enough replicas follow for sends to succeed, or no other member is left that could do better.
    pub fn can_serve(&self) -> bool {
        let has_successor = self.members.iter().any(|id| *id != self.id && !self.dead.contains(id));
        if has_successor && self.is_incomplete && self.waited < RELIEF_MAX {
            return false;
        }
        let present = &self.members - &self.absent;
        let copies = present.union(&self.candidates).count();
        if copies >= self.members_min.max(self.copies_awaited) {
            return true;
        }
        if !self.absent.is_subset(&self.dead) {
            return false; // a live member may still connect
        }
        let needs_absent = !self.absent.is_empty() && copies < self.members_min;
        !needs_absent || self.waited >= NEEDED_MEMBERS_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The winner of a group of three that needs two copies. Nobody follows it yet.
    fn alone() -> Winner {
        Winner {
            id: 1,
            members: [1, 2, 3].into(),
            absent: [2, 3].into(),
            dead: [].into(),
            candidates: [].into(),
            is_incomplete: false,
            waited: Duration::ZERO,
            members_min: 2,
            copies_awaited: 1,
        }
    }

    fn followed() -> Winner {
        Winner { absent: [3].into(), candidates: [2].into(), ..alone() }
    }

    fn bereft() -> Winner {
        Winner { dead: [2, 3].into(), ..alone() }
    }

    #[test]
    fn a_winner_serves_once_enough_follow_or_nobody_could_do_better() {
        let seconds = Duration::from_secs;
        for (why, winner, can_serve) in [
            ("nobody follows", alone(), false),
            ("one copy is enough", Winner { members_min: 1, ..alone() }, true),
            ("a member follows", followed(), true),
            ("a replica outside the set follows", Winner { candidates: [4].into(), ..alone() }, true),
            ("sends wait for three copies", Winner { copies_awaited: 3, ..followed() }, false),
            ("the third copy is dead", Winner { copies_awaited: 3, dead: [3].into(), ..followed() }, true),
            ("a live member may connect", Winner { dead: [3].into(), waited: seconds(60), ..alone() }, false),
            ("needed members may return", Winner { waited: seconds(9), ..bereft() }, false),
            ("needed members have not returned", Winner { waited: seconds(10), ..bereft() }, true),
            ("it is the only member", Winner { members: [1].into(), absent: [].into(), ..alone() }, true),
            ("it may be relieved", Winner { is_incomplete: true, waited: seconds(4), ..followed() }, false),
            ("it was not relieved", Winner { is_incomplete: true, waited: seconds(5), ..followed() }, true),
            ("nobody can relieve it", Winner { is_incomplete: true, members_min: 1, ..bereft() }, true),
        ] {
            assert_eq!(winner.can_serve(), can_serve, "{why}");
        }
    }
}
