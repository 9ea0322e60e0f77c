//! Keeps this node's card, and tracks the cluster's other groups. Every broker registers with the NameServers of all
//! groups that run, so no group depends on the hosts of another.
//!
//! To *greet* a node is to exchange [`Card`]s with it, and a card also lists the other groups that its sender knows.
//! One thread greets those groups once a second, which is a *round*. A group whose own card stays away is first
//! *overdue*, then *absent* and at last *forgotten*; the constants below say when. The broker runs in another process,
//! so each round saves the NameServers and the finding in files that it reads.
use super::args::{NAMESRV_PORT, endpoint};
use super::backup::{self, TierState};
use super::calls;
use super::card::{self, Card, Invitation, Store};
use super::group::Group;
use super::settings::NAME_SERVERS_FILE;
use super::waiting::{Setback, Step, fail};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};
use tracing::{info, warn};
use uringmq_broker::TWO_CLUSTERS;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::sealed_file;
use uringmq_namesrv::config::Greeter;
use uringmq_proto::body::nodes::{NodeMembers, host_of};
use uringmq_proto::headers::controller::CONTROLLERS_MAX;
use uringmq_security::Transport;

const ROUND: Duration = Duration::from_secs(1);
/// Each round greets one host of each group. After this many silent rounds, it greets all its hosts.
const OVERDUE_ROUNDS: u32 = 3;
/// After this many silent rounds, a group's NameServers are no longer used.
const ABSENT_ROUNDS: u32 = 10;
/// A week. A group that returns later introduces itself.
const FORGOTTEN_ROUNDS: u32 = 7 * 86_400;
/// How long a new node listens for a cluster that misses its group.
const INVITATION_WAIT: Duration = Duration::from_secs(2);
/// While a member is empty, the tier is read once in this many rounds.
const TIER_ROUNDS: usize = 3;
const GROUPS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Roster {
    pub dir: PathBuf,
    started: Instant,
    /// Held from taking the card until it is saved, so that an older card cannot replace a newer one.
    saving: Mutex<()>,
    /// The NameServer's thread takes this lock, so it is never held during I/O.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Its `others` are not kept current.
    own: Card,
    others: Vec<Other>,
    /// A group that runs as a cluster of its own on hosts where another cluster misses one. It may be this node's.
    stray: Option<Other>,
    /// What the start waits for, which `doctor` shows.
    waits_for: Option<String>,
    /// A group with the name of this node's, on hosts that this one has removed.
    namesake: Option<Other>,
    /// This node is empty, and waits to be added to its card's `running_group`.
    is_candidate: bool,
    /// Set once an empty member has greeted this node, until the tier has been read for it.
    is_tier_wanted: bool,
    /// The group has this host under another controller id, so this directory is from before a removal.
    is_superseded: bool,
}

#[derive(Debug)]
struct Other {
    group: Group,
    silent_rounds: u32,
}

impl Other {
    fn just_heard(group: &Group) -> Other {
        Other { group: group.clone(), silent_rounds: 0 }
    }

    fn is_overdue(&self) -> bool {
        self.silent_rounds > OVERDUE_ROUNDS
    }
}

impl State {
    fn new(own: Card) -> State {
        let mut state = State {
            own: own.clone(),
            others: Vec::new(),
            stray: None,
            waits_for: None,
            namesake: None,
            is_candidate: false,
            is_tier_wanted: false,
            is_superseded: false,
        };
        state.learn(own);
        state
    }

    /// The card with the groups that have been silent for less than `rounds`.
    fn card(&self, rounds: u32) -> Card {
        let others = self.others.iter().filter(|other| other.silent_rounds < rounds);
        Card { others: others.map(|other| other.group.clone()).collect(), ..self.own.clone() }
    }

    /// Takes in the card of another node.
    fn learn(&mut self, card: Card) {
        let Some(sender) = &card.group else {
            // A member without a group has lost its files, and needs to know whether the tier is ahead of this replica.
            self.is_tier_wanted |= self.own.tier.is_some() && self.own.peers.contains(&card.address);
            return;
        };
        // The group that the sender's cluster knows on this host.
        let group_here = card.others.iter().find(|group| group.peers.contains(&self.own.address));
        let Some(own) = &self.own.group else {
            if self.is_claimed_by(sender) && sender.peers.len() <= CONTROLLERS_MAX {
                self.own.running_group.clone_from(&sender.peers);
            }
            if let Some(former) = group_here {
                if self.own.invitation.is_none() {
                    info!(from = ?card.address, group = ?former.name, "a running cluster knows this host");
                }
                self.own.invitation = Some(Invitation { from: card.address.clone(), name: former.name.clone() });
            }
            return;
        };
        if sender.id == own.id && sender.version() > own.version() && sender.has_removed(&self.own.address) {
            if let Some(members) = &sender.members {
                self.set_members(members.clone());
            }
        } else if sender.cluster_id == own.cluster_id {
            let own_name = own.name.clone();
            self.learn_of_own_cluster(&own_name, sender, &card.others);
        } else if sender.name == own.name && own.has_removed(&card.address) {
            self.namesake = Some(Other::just_heard(sender));
        } else if group_here.is_some() {
            // The sender's cluster misses a group where this one runs.
            self.stray = Some(Other::just_heard(own));
        } else if self.hosts(|_| true).contains(&card.address) {
            // This cluster misses a group where the sender's runs.
            self.stray = Some(Other::just_heard(sender));
        }
    }

    /// Updates `others` from the `sender`'s group and the groups that it has `listed`. Only a group's own card counts
    /// as a sign of life, because the hosts of a retired one may serve another cluster. So a new group begins as
    /// absent.
    fn learn_of_own_cluster(&mut self, own_name: &str, sender: &Group, listed: &[Group]) {
        // A group that was founded again replaces its predecessor.
        self.others.retain(|other| other.group.name != sender.name || other.group.id == sender.id);
        for group in listed.iter().chain([sender]) {
            let is_other = group.cluster_id == sender.cluster_id && group.name != own_name;
            let is_new = self.others.iter().all(|other| other.group.name != group.name);
            if is_other && is_new && self.others.len() < GROUPS_MAX && group.peers.len() <= CONTROLLERS_MAX {
                info!(name = ?group.name, peers = ?group.peers, "the cluster has another group");
                self.others.push(Other { group: group.clone(), silent_rounds: ABSENT_ROUNDS });
            }
        }
        // A node that was down may still list former hosts. But versions restart if the controllers lose their logs.
        if let Some(other) = self.others.iter_mut().find(|other| other.group.id == sender.id)
            && (sender.version() >= other.group.version() || other.is_overdue())
            && sender.peers.len() <= CONTROLLERS_MAX
        {
            *other = Other::just_heard(sender);
        }
    }

    /// Whether `group` has or had this host. A removed host may serve another group, if its flags say so.
    fn is_claimed_by(&self, group: &Group) -> bool {
        let own = &self.own;
        let is_for_other = match &own.name {
            Some(name) => *name != group.name,
            // `--join` asks for a further group, so it cannot mean the cluster's first.
            None => !own.join.is_empty() && !group.has_joined(),
        };
        group.peers.contains(&own.address) || (group.has_removed(&own.address) && !is_for_other)
    }

    fn set_members(&mut self, members: NodeMembers) {
        let Some(old) = self.own.group.clone().filter(|group| group.members.as_ref() != Some(&members)) else { return };
        let host = &self.own.address;
        if members.id_of(host).is_some_and(|id| Some(id) != old.controller_id(host)) {
            self.is_superseded = true;
            return;
        }
        let names = |hosts: &BTreeMap<String, u64>| Vec::from_iter(hosts.keys().cloned()).join(",");
        info!(members = names(&members.voters), joining = names(&members.joining), "the group's hosts have changed");
        let group = old.with_members(members);
        self.own.peers.clone_from(&group.peers);
        self.own.group = Some(group);
    }

    fn begin_round(&mut self) {
        for other in self.others.iter_mut().chain(&mut self.stray).chain(&mut self.namesake) {
            other.silent_rounds += 1;
        }
        self.stray.take_if(|stray| stray.silent_rounds >= ABSENT_ROUNDS);
        self.namesake.take_if(|namesake| namesake.silent_rounds >= ABSENT_ROUNDS);
    }

    /// The problem that the broker is to report, if there is a `namesake` or a `stray`.
    fn finding(&self) -> Option<String> {
        if let Some(Other { group, .. }) = &self.namesake {
            return Some(format!(
                "a second {} runs on {}, where this group had nodes, so clients that still list those hosts send to \
                 it. Export its messages with uringmq admin export -n {}, and stop its nodes",
                group.name,
                group.peers.join(","),
                group.peers.first()?
            ));
        }
        let group = &self.stray.as_ref()?.group;
        Some(format!(
            "{} on {} runs as a second cluster, while the first misses its group on those hosts. To unite them, stop \
             those nodes, delete each node.json, and start them with --join. To keep them apart, run uringmq admin \
             forgetBroker in the first cluster",
            group.name,
            group.peers.join(",")
        ))
    }

    /// One host of each group that responds; the hosts take turns.
    fn hosts_of_round(&self, round: usize) -> Vec<String> {
        let groups = self.others.iter().filter(|other| !other.is_overdue()).map(|other| &other.group.peers);
        groups.filter_map(|peers| peers.get(round.checked_rem(peers.len())?).cloned()).collect()
    }

    fn hosts(&self, is_wanted: impl Fn(&Other) -> bool) -> Vec<String> {
        self.others.iter().filter(|other| is_wanted(other)).flat_map(|other| other.group.peers.clone()).collect()
    }
}

impl Greeter for Roster {
    fn greet(&self, body: &[u8]) -> Vec<u8> {
        if let Ok(card) = serde_json::from_slice(body) {
            self.state().learn(card);
        }
        serde_json::to_vec(&self.card()).expect("serializable as JSON")
    }

    fn is_removed(&self, name: &str, address: &str) -> bool {
        let state = self.state();
        let mut groups = state.own.group.iter().chain(state.others.iter().map(|other| &other.group));
        groups.any(|group| group.name == name && group.has_removed(host_of(address)))
    }
}

impl Roster {
    pub(crate) fn new(dir: &Path, own: Card) -> Roster {
        Roster {
            dir: dir.to_owned(),
            started: Instant::now(),
            saving: Mutex::default(),
            state: Mutex::new(State::new(own)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    pub(crate) fn card(&self) -> Card {
        let card = self.state().card(ABSENT_ROUNDS);
        Card { has_just_started: card.group.is_none() && self.started.elapsed() < INVITATION_WAIT, ..card }
    }

    pub(crate) fn other_name_servers(&self) -> Vec<String> {
        self.card().others.iter().flat_map(|group| &group.peers).map(|host| endpoint(host, NAMESRV_PORT)).collect()
    }

    /// Saves the first card with a group, before any peer can see it.
    pub(crate) fn settle(&self, own: Card) -> Step<()> {
        let own = Card { invitation: None, has_just_started: false, running_group: Vec::new(), ..own };
        self.save(card::FILE, &own.to_saved()).map_err(fail)?;
        *self.state() = State::new(own);
        Ok(())
    }

    /// Passes on the outcome of a step before the broker serves, and keeps the reason of a wait for `doctor`.
    pub(crate) fn record_wait<T>(&self, outcome: Step<T>) -> Step<T> {
        self.state().waits_for = match &outcome {
            Err(Setback::Wait(why)) => Some(why.clone()),
            _ => None,
        };
        outcome
    }

    pub(crate) fn waits_for(&self) -> Option<String> {
        self.state().waits_for.clone()
    }

    /// Records the hosts of a group that this node has found, so that it founds no other.
    pub(crate) fn record_running_group(&self, hosts: &[String]) {
        let mut state = self.state();
        hosts.clone_into(&mut state.own.running_group);
        state.is_candidate = false;
    }

    /// As [`Roster::record_running_group`], for a group to which this node waits to be added.
    pub(crate) fn record_candidacy(&self, hosts: &[String]) {
        let mut state = self.state();
        hosts.clone_into(&mut state.own.running_group);
        state.is_candidate = true;
    }

    pub(crate) fn is_candidate(&self) -> bool {
        self.state().is_candidate
    }

    /// Takes in the card that a host has returned.
    pub(crate) fn learn(&self, card: Card) {
        self.state().learn(card);
    }

    /// Takes the members that the leading controller lists.
    pub(crate) fn set_members(&self, members: NodeMembers) {
        self.state().set_members(members);
        let _ = self.save_card(); // The next round tries again, and reports a failure.
    }

    /// Fails once this node is no member of its group.
    pub(crate) fn check_membership(&self) -> Step<()> {
        let state = self.state();
        if state.is_superseded {
            return Err(fail("--dir is from before this host was removed and added again; start with an empty one"));
        }
        state.own.notice_of_removal().map_or(Ok(()), |notice| Err(Setback::Removed(notice)))
    }

    /// Records that the group has had a master.
    pub(crate) fn record_first_master(&self) {
        self.state().own.first_master = None;
    }

    pub(crate) fn record_in_sync(&self) {
        self.state().own.store = Store::Replica;
        let _ = self.save_card(); // The next round tries again, and reports a failure.
    }

    /// Starts the thread that greets the other groups, and keeps this node's files current.
    pub(crate) fn keep_in_touch(self: &Arc<Self>, transport: Arc<Transport>, config: BrokerConfig) -> io::Result<()> {
        let roster = self.clone();
        let run = move || {
            for round in 0..=usize::MAX {
                let begun = Instant::now();
                if let Err(why) = roster.run_round(&transport, round) {
                    warn!("{why}; the broker may not register with the NameServers of a new group");
                }
                if round % TIER_ROUNDS == 0 {
                    roster.compare_with_tier(&config);
                }
                thread::sleep(ROUND.saturating_sub(begun.elapsed()));
            }
        };
        thread::Builder::new().name("roster".to_owned()).spawn(run).map(drop)
    }

    fn run_round(&self, transport: &Transport, round: usize) -> Result<(), String> {
        self.state().begin_round();
        let overdue = self.state().hosts(Other::is_overdue);
        let responding = self.state().hosts_of_round(round);
        // The whole card shows the hosts of an absent group that they are missed.
        self.greet_all(transport, FORGOTTEN_ROUNDS, &overdue);
        self.greet_all(transport, ABSENT_ROUNDS, &responding);
        self.forget_retired(transport);
        self.save(NAME_SERVERS_FILE, &self.other_name_servers())?;
        let finding = self.state().finding();
        self.save(TWO_CLUSTERS, &finding)?;
        self.save_card()
    }

    /// Reads the tier if an empty member has greeted since the last time. Otherwise the last result is outdated.
    fn compare_with_tier(&self, config: &BrokerConfig) {
        let is_wanted = std::mem::take(&mut self.state().is_tier_wanted);
        let compared = if is_wanted { backup::compare(config) } else { TierState::Unread };
        if let Some(tier) = &mut self.state().own.tier {
            *tier = compared;
        }
    }

    /// Greets `hosts` with a card that lists the groups that have been silent for less than `listed_rounds`.
    fn greet_all(&self, transport: &Transport, listed_rounds: u32, hosts: &[String]) {
        let own = self.state().card(listed_rounds);
        for card in calls::greet(transport, &own, hosts).into_iter().flatten() {
            self.state().learn(card);
        }
    }

    /// Drops the absent groups that this node's NameServer does not know, as after `forgetBroker`.
    fn forget_retired(&self, transport: &Transport) {
        self.state().others.retain(|other| other.silent_rounds < FORGOTTEN_ROUNDS);
        let own = self.card();
        let is_long_absent = |other: &Other| other.silent_rounds >= 2 * ABSENT_ROUNDS;
        if own.first_master.is_some() || self.state().hosts(is_long_absent).is_empty() {
            return;
        }
        if let Some(known) = calls::known_groups(transport, &own.address) {
            self.state().others.retain(|other| !is_long_absent(other) || known.contains(&other.group.name));
        }
    }

    fn save_card(&self) -> Result<(), String> {
        let _saving = self.saving.lock().expect("a panic ends the process");
        let whole = self.state().card(FORGOTTEN_ROUNDS).to_saved();
        self.save(card::FILE, &whole)
    }

    /// Writes a file if it is outdated, damaged or missing.
    fn save<T: Serialize + DeserializeOwned + PartialEq>(&self, name: &str, value: &T) -> Result<(), String> {
        let path = self.dir.join(name);
        if sealed_file::read::<T>(&path).as_ref() == Some(value) {
            return Ok(());
        }
        sealed_file::write(&path, value).map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use uringmq_proto::body::identity::RandomId;

    const CARD: &str = concat!(
        r#"{"address":"d","peers":["d","e","f"],"join":["a"],"isSecured":true,"store":"Lone","name":"B","#,
        r#""cluster":null,"group":"#,
        r#"{"id":"00000000000000bb","name":"B","clusterId":"00000000000000aa","cluster":"C","peers":["d","e","f"]}"#,
        r#","firstMaster":"d","others":["#,
        r#"{"id":"00000000000000aa","name":"A","clusterId":"00000000000000aa","cluster":"C","peers":["a","b","c"]}"#,
        r#"]}"#,
        "\n7c3d670a\n"
    );
    const NAME_SERVERS: &str = concat!(r#"["a:9876","b:9876","c:9876"]"#, "\n28e18c69\n");

    fn own_card() -> Card {
        serde_json::from_str(CARD.lines().next().unwrap()).unwrap()
    }

    fn members(version: u64, voters: &[(&str, u64)]) -> NodeMembers {
        NodeMembers {
            version,
            voters: voters.iter().map(|(host, id)| ((*host).to_owned(), *id)).collect(),
            ..NodeMembers::default()
        }
    }

    #[test]
    fn another_groups_hosts_are_taken_from_its_newest_card() {
        let mut state = State::new(own_card());
        let founded = own_card().others[0].clone();
        let moved = founded.clone().with_members(members(9, &[("a", 0), ("b", 1), ("x", 3)]));
        for group in [&founded, &moved, &founded] {
            state.learn(Card { group: Some(group.clone()), ..own_card() });
        }
        assert_eq!(state.hosts(|_| true), ["a", "b", "x"]);
        (0..=OVERDUE_ROUNDS).for_each(|_| state.begin_round());
        state.learn(Card { group: Some(founded), ..own_card() });
        assert_eq!(state.hosts(|_| true), ["a", "b", "c"]);
    }

    fn without_d() -> Card {
        let mut moved = members(9, &[("x", 3), ("y", 4), ("z", 5)]);
        moved.former.insert("d".to_owned());
        let group = own_card().group.unwrap().with_members(moved);
        Card { address: "x".to_owned(), group: Some(group), ..own_card() }
    }

    #[test]
    fn a_removed_host_hears_of_its_group_from_any_member() {
        let mut old_copy = State::new(own_card());
        old_copy.learn(without_d());
        assert!(old_copy.own.notice_of_removal().is_some());
        for (name, hosts) in [("B", 3), ("other", 0)] {
            let mut empty = State::new(Card { group: None, name: Some(name.to_owned()), ..own_card() });
            empty.learn(without_d());
            assert_eq!(empty.own.running_group.len(), hosts, "{name}");
        }
    }

    #[test]
    fn a_second_group_of_the_same_name_on_a_removed_host_is_a_finding() {
        let mut member = State::new(without_d());
        let mut second = own_card();
        let id = RandomId::generate();
        second.group = second.group.map(|group| Group { id, cluster_id: id, ..group });
        member.learn(second);
        assert!(member.finding().unwrap().starts_with("a second B runs on d,e,f"));
    }

    #[test]
    fn a_node_ends_once_its_host_or_its_controller_is_no_member() {
        let dir = tempfile::tempdir().unwrap();
        let after = |voters: &[(&str, u64)]| {
            let roster = Roster::new(dir.path(), own_card());
            roster.set_members(members(9, voters));
            roster.check_membership()
        };
        assert!(after(&[("d", 0), ("e", 1), ("x", 3)]).is_ok());
        assert!(matches!(after(&[("e", 1), ("f", 2), ("x", 3)]), Err(Setback::Removed(_))));
        assert!(sealed_file::read::<Card>(&dir.path().join(card::FILE)).unwrap().notice_of_removal().is_some());
        assert!(matches!(after(&[("d", 4), ("e", 1), ("f", 2)]), Err(Setback::Fail(_))));
    }

    #[test]
    fn the_files_keep_their_released_format() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.json");
        fs::write(&path, CARD).unwrap();
        let own: Card = sealed_file::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        let roster = Roster::new(dir.path(), own.clone());
        roster.save_card().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), CARD);

        assert!(roster.other_name_servers().is_empty(), "the other group has not responded yet");
        roster.state().learn(Card { group: Some(own.others[0].clone()), ..own });
        roster.save(NAME_SERVERS_FILE, &roster.other_name_servers()).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("nameServers")).unwrap(), NAME_SERVERS);
    }
}
