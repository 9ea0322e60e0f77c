//! Finds the host that a fault of `uringmq-rigs cluster --nodes` is meant for, and moves the master if no host has
//! those roles.
//!
//! A [`Victim`] names a host by two roles: whether its broker is the master, and whether its controller is the leader.
//! Only the master can be moved by a request.
use super::Victim;
use crate::cluster::history::{Event, History, Impact};
use crate::cluster::layout::BROKERS;
use crate::cluster::nodes::{NodeId, Nodes};
use crate::cluster::{elect, wait};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::now_ms;

/// One election is enough, unless the controllers elect another leader meanwhile.
const ATTEMPTS_MAX: usize = 4;

#[derive(Debug, PartialEq)]
enum Step {
    Take(usize),
    Elect(usize),
}

fn step(victim: Victim, master: usize, leader: usize) -> Step {
    let neither = (0..BROKERS).find(|host| ![master, leader].contains(host)).expect("there are three hosts");
    match (victim, master == leader) {
        (Victim::Slave, _) => Step::Take(neither),
        (Victim::Master, false) | (Victim::LeadingMaster, true) => Step::Take(master),
        (Victim::Leader, false) => Step::Take(leader),
        (Victim::Master | Victim::Leader, true) => Step::Elect(neither),
        (Victim::LeadingMaster, false) => Step::Elect(leader),
    }
}

/// Returns the index of a host that is `victim` now.
pub(super) fn arrange(victim: Victim, nodes: &Nodes, history: &History) -> Result<usize, BenchError> {
    for _ in 0..ATTEMPTS_MAX {
        let mut found = None;
        wait::require("a master and a leading controller", || {
            found = elect::master_and_leader(nodes);
            found.is_some()
        })?;
        let (master, leader) = found.expect("the wait has succeeded");
        match step(victim, master, leader) {
            Step::Take(host) => return Ok(host),
            Step::Elect(host) => move_master(nodes, history, master, host)?,
        }
    }
    Err(BenchError::Wrong(format!("no host stayed the {victim} after {ATTEMPTS_MAX} planned elections")))
}

fn move_master(nodes: &Nodes, history: &History, from: usize, to: usize) -> Result<(), BenchError> {
    let (at_ms, what) = (now_ms(), format!("election of {}", NodeId::broker(to)));
    let impact = Impact::Planned;
    history.add(Event::Fault { at_ms, kind: "elect", what, broker: Some(from), of_master: true, impact });
    elect::member(nodes, NodeId::broker(to), wait::RECOVERY_TIMEOUT)?;
    wait::require("the elected master to serve", || history.live().served_by(at_ms) == Some(to))?;
    wait::recovered(history)?;
    history.add(Event::Healed { at_ms: now_ms(), took_ms: Some(now_ms() - at_ms) });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_victim_exists_after_at_most_one_election() {
        for (victim, is_master, is_leader) in [
            (Victim::Master, true, false),
            (Victim::Slave, false, false),
            (Victim::Leader, false, true),
            (Victim::LeadingMaster, true, true),
        ] {
            for (mut master, leader) in (0..BROKERS * BROKERS).map(|both| (both / BROKERS, both % BROKERS)) {
                if let Step::Elect(host) = step(victim, master, leader) {
                    master = host;
                }
                let Step::Take(host) = step(victim, master, leader) else { panic!("{victim} needs two elections") };
                assert_eq!((host == master, host == leader), (is_master, is_leader), "{victim}");
            }
        }
    }
}
