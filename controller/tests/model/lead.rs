//! Model checking of who leads three nodes, while any of the links of one node are broken. A link is the way from one
//! node to another's controller, and carries both Raft's requests and the broker's heartbeats. Decisions are made by
//! production code. Reports are current, and timeouts may end in any order. Besides, all heartbeats between hosts may be
//! late for a moment, as when a firewall forgets their connections. Waits of 10 s are taken to outlast that.
use stateright::{Checker, Model, Property};
use std::collections::BTreeSet;
use uringmq_controller::lead::rules::{Hearing, Outlook, Survey};

const NODES: [u64; 3] = [0, 1, 2];

const KEEPS_MASTER: &str = "a sound master is not deposed";
const KEEPS_MEMBERS: &str = "the faulty node does not become the only member";
const KEEPS_LEADER: &str = "no campaign fails and so disturbs a leader";
const SERVES: &str = "in the end, the sound brokers reach a leader that hears the master";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A controller asks its peers before it campaigns.
    AsksFirst,
    /// A leader gives way to a peer that hears more brokers.
    GivesWay,
    /// A leader takes no broker for dead while a peer hears more.
    ConfirmsHearing,
    /// A leader deposes no master that has fallen silent together with most replicas.
    DoubtsItself,
    /// A master that could acknowledge nothing alone waits before it removes all other members.
    WaitsForMembers,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Nodes {
    faulty: u64,
    /// Each pair is a node, and one whose controller it cannot reach.
    broken: BTreeSet<(u64, u64)>,
    /// Each controller hears only the broker of its own node.
    is_muted: bool,
    leader: Option<u64>,
    master: u64,
    violated: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// One more link of the faulty node breaks.
    Break(u64, u64),
    Mute(bool),
    Campaign(u64),
    GiveWay,
    /// The leader replaces the master with this broker.
    Depose(u64),
    /// The leader lets the master remove all other members, which it takes for dead.
    LeaveAlone,
}

impl Nodes {
    fn reaches(&self, from: u64, to: u64) -> bool {
        !self.broken.contains(&(from, to))
    }

    fn heard_by(&self, number: u64) -> Vec<u64> {
        NODES.into_iter().filter(|from| *from == number || (self.reaches(*from, number) && !self.is_muted)).collect()
    }

    /// A replica behind a broken link may have been silent for long.
    fn hearing(&self, number: u64) -> Hearing {
        let heard = self.heard_by(number).len();
        Hearing { replicas: NODES.len(), heard, fallen_silent: if self.is_muted { NODES.len() - heard - 1 } else { 0 } }
    }

    fn has_quorum(&self, number: u64) -> bool {
        NODES.iter().filter(|to| self.reaches(number, **to)).count() >= 2
    }

    fn outlook(&self, number: u64) -> Outlook {
        Outlook {
            has_leader: self.leader.is_some_and(|leader| self.has_quorum(leader) && self.reaches(leader, number)),
            reaches_majority: self.has_quorum(number),
            brokers: self.heard_by(number).len(),
            last_log: None,
        }
    }

    fn survey(&self, number: u64) -> Survey {
        let peers = NODES.into_iter().filter(|peer| *peer != number && self.reaches(number, *peer));
        let peers = peers.map(|peer| (peer, self.outlook(peer))).collect();
        Survey { number, own: self.outlook(number), peers, voters: vec![NODES.into()], was_voter: true }
    }

    /// Whether Raft would give this candidate a second vote.
    fn gets_a_vote(&self, number: u64) -> bool {
        NODES.iter().any(|peer| *peer != number && self.reaches(number, *peer) && !self.outlook(*peer).has_leader)
    }
}

struct Search {
    without: Option<Rule>,
}

impl Search {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// What the controllers may do by themselves.
    fn decisions(&self, nodes: &Nodes) -> Vec<Step> {
        let mut steps = Vec::new();
        for number in NODES.into_iter().filter(|number| nodes.leader != Some(*number)) {
            let survey = nodes.survey(number);
            // A better candidate is not awaited for ever, so the safety properties must not depend on that wait.
            let campaigns = if self.has(Rule::AsksFirst) { survey.would_win() } else { !survey.own.has_leader };
            if campaigns {
                steps.push(Step::Campaign(number));
            }
        }
        let Some(leader) = nodes.leader.filter(|leader| nodes.survey(*leader).reaches_majority()) else { return steps };
        let is_outdone = nodes.survey(leader).better_leader().is_some();
        if is_outdone && self.has(Rule::GivesWay) {
            steps.push(Step::GiveWay);
        }
        if is_outdone && self.has(Rule::ConfirmsHearing) {
            return steps;
        }
        let heard = nodes.heard_by(leader);
        if !heard.contains(&nodes.master) {
            if !(self.has(Rule::DoubtsItself) && nodes.hearing(leader).is_in_doubt()) {
                steps.extend(heard.into_iter().map(Step::Depose));
            }
        } else if heard.len() == 1 && !(self.has(Rule::WaitsForMembers) && nodes.is_muted) {
            steps.push(Step::LeaveAlone);
        }
        steps
    }

    /// Whether the group serves, or will: a candidate that waits for a better one is followed by a lasting leader.
    fn serves_in_the_end(&self, nodes: &Nodes) -> bool {
        let decisions = self.decisions(nodes);
        let candidates =
            decisions.iter().filter_map(|step| if let Step::Campaign(number) = step { Some(*number) } else { None });
        let mut first = candidates.filter(|number| nodes.survey(*number).better_candidate().is_none());
        let first_lasts = first.all(|number| nodes.survey(number).better_leader().is_none());
        let is_reached = |leader| {
            NODES.iter().all(|from| nodes.reaches(*from, leader) || (*from == nodes.faulty && *from != nodes.master))
        };
        let serves = nodes.leader.is_some_and(|leader| nodes.has_quorum(leader) && is_reached(leader));
        nodes.is_muted || (first_lasts && (serves || !decisions.is_empty()))
    }
}

impl Model for Search {
    type State = Nodes;
    type Action = Step;

    fn init_states(&self) -> Vec<Nodes> {
        let of = |faulty, leader, master| Nodes {
            faulty,
            broken: BTreeSet::new(),
            is_muted: false,
            leader: Some(leader),
            master,
            violated: None,
        };
        NODES.map(|faulty| NODES.map(|leader| NODES.map(|master| of(faulty, leader, master))).concat()).concat()
    }

    fn actions(&self, nodes: &Nodes, steps: &mut Vec<Step>) {
        for other in NODES.into_iter().filter(|other| *other != nodes.faulty) {
            steps.extend([Step::Break(nodes.faulty, other), Step::Break(other, nodes.faulty)]);
        }
        steps.push(Step::Mute(!nodes.is_muted));
        steps.extend(self.decisions(nodes));
    }

    fn next_state(&self, nodes: &Nodes, step: Step) -> Option<Nodes> {
        let mut next = nodes.clone();
        match step {
            Step::Break(from, to) => _ = next.broken.insert((from, to)),
            Step::Mute(is_muted) => next.is_muted = is_muted,
            Step::Campaign(number) if nodes.gets_a_vote(number) => next.leader = Some(number),
            Step::Campaign(_) => next.violated = Some(KEEPS_LEADER),
            Step::GiveWay => next.leader = None,
            Step::Depose(_) if nodes.master != nodes.faulty => next.violated = Some(KEEPS_MASTER),
            Step::Depose(winner) => next.master = winner,
            Step::LeaveAlone => next.violated = Some(KEEPS_MEMBERS),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEEPS_MASTER, |_, nodes: &Nodes| nodes.violated != Some(KEEPS_MASTER)),
            Property::always(KEEPS_MEMBERS, |_, nodes: &Nodes| nodes.violated != Some(KEEPS_MEMBERS)),
            Property::always(KEEPS_LEADER, |_, nodes: &Nodes| nodes.violated != Some(KEEPS_LEADER)),
            Property::always(SERVES, Search::serves_in_the_end),
            Property::sometimes("a master is deposed", |search: &Search, nodes: &Nodes| {
                search.decisions(nodes).iter().any(|step| matches!(step, Step::Depose(_)))
            }),
        ]
    }
}

#[test]
fn two_sound_nodes_serve_whichever_links_of_the_third_break() {
    Search { without: None }.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn each_rule_on_who_leads_is_needed() {
    for (rule, property) in [
        (Rule::AsksFirst, KEEPS_LEADER),
        (Rule::GivesWay, SERVES),
        (Rule::ConfirmsHearing, KEEPS_MASTER),
        (Rule::ConfirmsHearing, KEEPS_MEMBERS),
        (Rule::DoubtsItself, KEEPS_MASTER),
        (Rule::WaitsForMembers, KEEPS_MEMBERS),
    ] {
        let checker = Search { without: Some(rule) }.checker().spawn_bfs().join();
        assert!(checker.discovery(property).is_some(), "{rule:?} makes no difference to: {property}");
    }
}
