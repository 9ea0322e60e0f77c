//! Chooses the next step of a change of nodes:
//!
//! 1. Each new host becomes a learner. Its node then starts a controller without a vote, and an ordinary slave.
//! 2. Nothing else happens until its controller is current and its replica is in sync.
//! 3. A master that is to leave hands over to a node that stays, and clients get time to learn of that.
//! 4. The voters are replaced, through a joint membership.
//! 5. The master takes each removed node out of the SyncStateSet (`leaving.rs`).
//! 6. A removed node exits by itself, and then its broker id is removed.
//!
//! Several operators may ask at once. Only one addition is under way at a time, and a replacement adds and removes its
//! hosts in the same step. So the members alone show whether another change has come first.
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;
use uringmq_proto::body::nodes::{NODES_MIN, NodeChange, NodeMembers, Progress};
use uringmq_proto::headers::controller::CONTROLLERS_MAX;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum ControllerState {
    Silent(String),
    LacksLog,
    /// As the leader, it would take a live broker for dead.
    LacksHeartbeats,
    Current,
}

#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub id: i64,
    /// `None` unless the broker is alive.
    pub log_end: Option<i64>,
    pub is_master: bool,
    /// It is a member of the SyncStateSet, though perhaps a dead one.
    pub may_be_elected: bool,
    /// It is a live member, and has the log and tables of the present master.
    pub is_in_sync: bool,
    /// It lacks data that a peer may have.
    pub is_incomplete: bool,
}

impl Replica {
    pub(crate) fn is_alive(&self) -> bool {
        self.log_end.is_some()
    }
}

/// What the leader knows of each host.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    pub members: NodeMembers,
    /// Of the members that stay.
    pub controllers: BTreeMap<String, ControllerState>,
    pub replicas: BTreeMap<String, Replica>,
    /// The time since the last election.
    pub master_seconds: u64,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Report(Progress),
    Enrol(Vec<String>),
    HandOver {
        host: String,
        id: i64,
    },
    /// Removes hosts that have no vote yet.
    Dismiss(BTreeMap<String, u64>),
    SetVoters(BTreeMap<String, u64>),
}

/// Why waiting would not help.
#[derive(Debug, Error, PartialEq)]
pub(super) enum Refusal {
    #[error("{0} cannot be both added and removed. To give a node an empty disk, start it with its usual command")]
    Both(String),
    #[error("{host} has never been a member; the members are {members}")]
    Unknown { host: String, members: String },
    #[error(
        "that would leave {0} nodes, and a group needs {NODES_MIN}; add a new host first, or retire the whole group"
    )]
    TooFew(usize),
    #[error("a group has at most {CONTROLLERS_MAX} nodes, including those that are being added or replaced")]
    TooMany,
    #[error(
        "another change is adding {0}. Wait for its end, repeat it if its command has ended, or cancel it with \
         removeNode {0}"
    )]
    OtherAddition(String),
    #[error("another change has already removed {old}; the members are {members}. To add {new} too, use addNode")]
    RemovedByOther { old: String, new: String, members: String },
    #[error(
        "{new} is a member already, so it replaces nothing; the members are {members}. To remove {old}, use removeNode"
    )]
    AddedByOther { old: String, new: String, members: String },
}

pub(super) fn next_step(survey: &Survey, change: &NodeChange) -> Result<Step, Refusal> {
    if change.add.is_empty() && change.remove.is_empty() {
        return Ok(Step::Report(Progress::Done));
    }
    let voters = survey.members.voters.keys().chain(&change.add);
    let target = voters.filter(|host| !change.remove.contains(*host)).map(String::as_str).collect();
    let plan = Plan { survey, change, target };
    plan.check()?;
    Ok(plan.step().unwrap_or_else(Step::Report))
}

struct Plan<'a> {
    survey: &'a Survey,
    change: &'a NodeChange,
    /// The voters after the change.
    target: BTreeSet<&'a str>,
}

fn blocked<T>(why: String) -> Result<T, Progress> {
    Err(Progress::Blocked(why))
}

impl Plan<'_> {
    fn check(&self) -> Result<(), Refusal> {
        let (members, change) = (&self.survey.members, self.change);
        if let Some(host) = change.add.intersection(&change.remove).next() {
            return Err(Refusal::Both(host.clone()));
        }
        let is_unknown = |host: &&String| members.id_of(host).is_none() && !members.former.contains(*host);
        if let Some(host) = change.remove.iter().find(is_unknown) {
            return Err(Refusal::Unknown { host: host.clone(), members: members.hosts().join(", ") });
        }
        self.check_other_changes()?;
        if self.target.len() < NODES_MIN {
            return Err(Refusal::TooFew(self.target.len()));
        }
        if members.hosts().len() + self.strangers().len() > CONTROLLERS_MAX {
            return Err(Refusal::TooMany);
        }
        Ok(())
    }

    fn check_other_changes(&self) -> Result<(), Refusal> {
        let (members, change) = (&self.survey.members, self.change);
        let is_voter = |host: &&String| members.voters.contains_key(*host);
        let voters = || Vec::from_iter(members.voters.keys().cloned()).join(", ");
        if let Some(old) = change.remove.iter().find(|host| members.former.contains(*host))
            && let Some(new) = change.add.iter().find(|host| !is_voter(host))
        {
            return Err(Refusal::RemovedByOther { old: old.clone(), new: new.clone(), members: voters() });
        }
        if let Some(old) = change.remove.iter().find(is_voter)
            && let Some(new) = change.add.iter().find(is_voter)
        {
            return Err(Refusal::AddedByOther { old: old.clone(), new: new.clone(), members: voters() });
        }
        let is_of_other = |host: &&String| !change.add.contains(*host) && !change.remove.contains(*host);
        let others = Vec::from_iter(members.joining.keys().filter(is_of_other).cloned());
        if !others.is_empty() && !self.strangers().is_empty() {
            return Err(Refusal::OtherAddition(others.join(",")));
        }
        Ok(())
    }

    /// The hosts to add that are not learners yet.
    fn strangers(&self) -> Vec<String> {
        self.change.add.iter().filter(|host| self.survey.members.id_of(host).is_none()).cloned().collect()
    }

    fn leavers(&self) -> impl Iterator<Item = &String> {
        self.change.remove.iter().filter(|host| self.survey.members.id_of(host).is_some())
    }

    /// The error says what the change waits for.
    fn step(&self) -> Result<Step, Progress> {
        let members = &self.survey.members;
        let (old, new): (Vec<&str>, Vec<&str>) =
            self.target.iter().partition(|host| members.voters.contains_key(**host));
        if new.is_empty() && self.leavers().next().is_none() {
            return self.check_exits().map(|()| Step::Report(Progress::Done));
        }
        // The old voters are checked first, so that no host copies the log for a change that could not finish.
        self.check_leavers(&old)?;
        if !self.strangers().is_empty() {
            return Ok(Step::Enrol(self.strangers()));
        }
        for host in &new {
            self.check_newcomer(host)?;
        }
        self.check_leavers(&new)?;
        self.check_majority()?;
        if !self.change.may_commit || self.change.checked_version.is_some_and(|version| version != members.version) {
            return Err(Progress::Ready);
        }
        if self.master().is_some_and(|(host, _)| self.change.remove.contains(host)) {
            return self.hand_over();
        }
        self.check_routes()?;
        let with_id = |host: &str| Some((host.to_owned(), members.id_of(host)?));
        let voters = BTreeMap::from_iter(self.target.iter().copied().filter_map(with_id));
        if voters != members.voters {
            return Ok(Step::SetVoters(voters));
        }
        // Learners go last. A replacement that had only removed a host would look as if another change had done that.
        Ok(Step::Dismiss(self.leavers().filter_map(|host| with_id(host)).collect()))
    }

    fn master(&self) -> Option<(&String, &Replica)> {
        self.survey.replicas.iter().find(|(_, replica)| replica.is_master && replica.is_alive())
    }

    /// A node that is down may leave once the master no longer counts on it. One that runs may leave only if all of
    /// `staying` are in sync, and lack nothing that it has.
    fn check_leavers(&self, staying: &[&str]) -> Result<(), Progress> {
        for leaver in self.leavers() {
            let Some(leaving) = self.survey.replicas.get(leaver) else { continue };
            if self.survey.members.joining.contains_key(leaver) && !leaving.may_be_elected {
                continue;
            }
            if self.master().is_none() {
                return blocked(format!(
                    "the group has no master, so {leaver} may have the only copy of some messages"
                ));
            }
            if !leaving.is_alive() {
                if leaving.may_be_elected {
                    return blocked(format!("{leaver} is down, but still in the SyncStateSet"));
                }
                continue;
            }
            for host in staying {
                match self.survey.replicas.get(*host).filter(|replica| replica.is_in_sync) {
                    None => {
                        return blocked(format!(
                            "{host} is not in sync, so the group still needs {leaver}. If {host} is lost, replace or \
                             remove it first"
                        ));
                    }
                    Some(replica) if replica.is_incomplete && !leaving.is_incomplete => {
                        return Err(Progress::UnderWay(format!("{host} still lacks data that {leaver} has")));
                    }
                    Some(_) => {}
                }
            }
        }
        Ok(())
    }

    fn check_newcomer(&self, host: &str) -> Result<(), Progress> {
        match self.survey.controllers.get(host) {
            Some(ControllerState::Silent(why)) => {
                return blocked(format!("the controller of {host} does not respond: {why}"));
            }
            Some(ControllerState::LacksLog) => return blocked(format!("the controller of {host} lacks the Raft log")),
            Some(ControllerState::LacksHeartbeats) => {
                return blocked(format!("the controller of {host} does not hear all brokers"));
            }
            _ => {}
        }
        let Some((_, master)) = self.master() else { return blocked("the group has no master".to_owned()) };
        let Some(replica) = self.survey.replicas.get(host).filter(|replica| replica.is_alive()) else {
            return blocked(format!("no broker runs with the address {host}; brokerIP1 must be the node's --address"));
        };
        if !replica.is_in_sync {
            let [own, all] = [replica, master].map(|it| it.log_end.unwrap_or(0).max(0));
            return Err(Progress::UnderWay(match own {
                // Heartbeats report no offset until the replica also has the data from before the log.
                0 => format!("{host} is copying the group's data"),
                _ => format!("{host} has the commit log up to offset {own} of {all}"),
            }));
        }
        if replica.is_incomplete && !master.is_incomplete {
            return Err(Progress::UnderWay(format!("{host} still lacks data that the master has")));
        }
        Ok(())
    }

    fn check_majority(&self) -> Result<(), Progress> {
        let is_silent = |host: &&str| matches!(self.survey.controllers.get(*host), Some(ControllerState::Silent(_)));
        let silent = Vec::from_iter(self.target.iter().copied().filter(is_silent));
        if 2 * silent.len() < self.target.len() {
            return Ok(());
        }
        blocked(format!("the new group would have no majority without {}, which do not respond", silent.join(", ")))
    }

    fn hand_over(&self) -> Result<Step, Progress> {
        let staying = self.survey.replicas.iter().filter(|(host, _)| self.target.contains(host.as_str()));
        let is_new = |host: &String| self.survey.members.joining.contains_key(host);
        let in_sync = staying.filter(|(_, it)| it.is_in_sync);
        match in_sync.min_by_key(|(host, it)| (it.is_incomplete, is_new(host))) {
            Some((host, replica)) => Ok(Step::HandOver { host: host.clone(), id: replica.id }),
            None => blocked("no node that stays can become the master".to_owned()),
        }
    }

    fn check_routes(&self) -> Result<(), Progress> {
        let runs = |host: &String| self.survey.replicas.get(host).is_some_and(Replica::is_alive);
        let wait = self.change.route_wait_seconds;
        if self.survey.master_seconds < wait && self.leavers().any(runs) {
            return Err(Progress::UnderWay(format!("clients get {wait} s to learn of the last election")));
        }
        Ok(())
    }

    fn check_exits(&self) -> Result<(), Progress> {
        match self.change.remove.iter().find(|host| self.survey.replicas.contains_key(*host)) {
            Some(host) => blocked(format!("{host} is no member any more, but its broker has not left yet")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
