//! Which controller should lead, as a pure function of what the controllers report to each other. The lead belongs to
//! one that reaches a majority and hears the most brokers. Raft stays safe whatever these rules decide.
use crate::raft::LogId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a controller reports to its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// It leads with a quorum, or has just heard a leader or a candidate. It would vote for nobody else.
    pub has_leader: bool,
    /// It is a voter, and its requests reach a majority of the voters.
    pub reaches_majority: bool,
    /// The number of brokers whose heartbeats and requests reach it.
    pub brokers: usize,
    pub last_log: Option<LogId>,
}

/// What one controller knows of itself and of the peers that respond to it.
pub struct Survey {
    pub number: u64,
    pub own: Outlook,
    pub peers: BTreeMap<u64, Outlook>,
    /// One set, or two during a change of the members.
    pub voters: Vec<BTreeSet<u64>>,
    /// It is a voter of the last membership that it knows to be committed. It may then be the only one that has the
    /// entry of its own removal, and must lead to pass that on.
    pub was_voter: bool,
}

impl Survey {
    pub fn reaches_majority(&self) -> bool {
        self.is_voter() && self.is_majority(|_| true)
    }

    /// Whether a campaign would succeed. One that fails raises the term, and so deposes a sound leader.
    pub fn would_win(&self) -> bool {
        let agrees = |peer: &Outlook| !peer.has_leader && peer.last_log <= self.own.last_log;
        (self.is_voter() || self.was_voter) && !self.own.has_leader && self.is_majority(agrees)
    }

    /// A peer that should campaign before this controller does.
    pub fn better_candidate(&self) -> Option<u64> {
        let rank = |number: u64, of: &Outlook| (of.brokers, of.last_log, number);
        self.rival(|number, peer| rank(number, peer) > rank(self.number, &self.own))
    }

    /// A peer that could lead, and hears more brokers. A broker that seems dead here may then be sound.
    pub fn better_leader(&self) -> Option<u64> {
        self.rival(|_, peer| peer.brokers > self.own.brokers)
    }

    /// Whether the lead may soon change: a controller has no leader, or they hear different numbers of brokers.
    pub fn is_contested(&self) -> bool {
        !self.own.has_leader || self.peers.values().any(|peer| !peer.has_leader || peer.brokers != self.own.brokers)
    }

    fn rival(&self, is_better: impl Fn(u64, &Outlook) -> bool) -> Option<u64> {
        let rival = self.peers.iter().find(|(number, peer)| peer.reaches_majority && is_better(**number, peer));
        rival.map(|(number, _)| *number)
    }

    fn is_voter(&self) -> bool {
        self.voters.iter().any(|voters| voters.contains(&self.number))
    }

    /// Whether the voters among this controller and the peers that `count` form a majority.
    fn is_majority(&self, count: impl Fn(&Outlook) -> bool) -> bool {
        let counts = |id: &&u64| **id == self.number || self.peers.get(id).is_some_and(&count);
        self.voters.iter().all(|voters| 2 * voters.iter().filter(counts).count() > voters.len())
    }
}

/// What a controller has heard of one group while its master's heartbeats were missing.
pub struct Hearing {
    pub replicas: usize,
    /// The replicas whose heartbeats go on.
    pub heard: usize,
    /// The slaves whose heartbeats have stopped too, a short time ago.
    pub fallen_silent: usize,
}

impl Hearing {
    /// Whether the silence more likely lies with the controller. Its peers cannot show that if they have lost their
    /// heartbeat connections in the same moment.
    pub fn is_in_doubt(&self) -> bool {
        self.fallen_silent > 0 && 2 * self.heard <= self.replicas
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::LeaderId;

    fn outlook(brokers: usize, index: u64) -> Outlook {
        let last_log = Some(LogId::new(LeaderId { term: 1, node_id: 0 }, index));
        Outlook { has_leader: false, reaches_majority: true, brokers, last_log }
    }

    /// Controller 1 of three, which hears two brokers and has five entries, and one peer.
    fn with(number: u64, peer: Outlook) -> Survey {
        let voters = vec![[0, 1, 2].into()];
        Survey { number: 1, own: outlook(2, 5), peers: [(number, peer)].into(), voters, was_voter: true }
    }

    #[test]
    fn a_campaign_needs_a_majority_without_a_leader_or_a_longer_log() {
        assert!(with(0, outlook(2, 5)).would_win());
        assert!(!with(0, outlook(2, 6)).would_win());
        assert!(!with(0, Outlook { has_leader: true, ..outlook(2, 5) }).would_win());
        assert!(!with(3, outlook(2, 5)).would_win(), "the peer is no voter");
        let joint = Survey { voters: vec![[0, 1, 2].into(), [1, 2, 3].into()], ..with(0, outlook(2, 5)) };
        assert!(!joint.would_win());
        assert!(!Survey { voters: vec![[0].into()], ..with(0, outlook(2, 5)) }.reaches_majority(), "it is no voter");
    }

    #[test]
    fn a_removed_controller_campaigns_only_until_its_removal_is_committed() {
        let removed = |was_voter| Survey { voters: vec![[0].into()], was_voter, ..with(0, outlook(2, 4)) };
        assert!(removed(true).would_win());
        assert!(!removed(false).would_win());
    }

    #[test]
    fn the_lead_is_contested_unless_all_have_a_leader_and_hear_as_many_brokers() {
        let led = |brokers| Outlook { has_leader: true, ..outlook(brokers, 5) };
        let is_contested = |own, peer| Survey { own, ..with(0, peer) }.is_contested();
        assert!(!is_contested(led(2), led(2)));
        assert!(is_contested(led(2), led(3)) && is_contested(led(3), led(2)));
        assert!(is_contested(led(2), outlook(2, 5)) && is_contested(outlook(2, 5), led(2)));
    }

    #[test]
    fn candidates_rank_by_brokers_then_log_then_number() {
        let defers = |number, peer| with(number, peer).better_candidate().is_some();
        assert!(defers(0, outlook(3, 4)) && defers(0, outlook(2, 6)) && defers(2, outlook(2, 5)));
        assert!(!defers(2, outlook(1, 6)) && !defers(2, outlook(2, 4)) && !defers(0, outlook(2, 5)));
    }

    #[test]
    fn a_leader_gives_way_only_to_a_peer_that_can_lead_and_hears_more() {
        assert_eq!(with(0, outlook(3, 4)).better_leader(), Some(0));
        assert_eq!(with(2, outlook(2, 6)).better_leader(), None);
        assert_eq!(with(0, Outlook { reaches_majority: false, ..outlook(3, 5) }).better_leader(), None);
    }
}
