//! The faults of the cluster rig that need `--nodes`: what a firewall, a resolver or a dead machine does to one host.
//! This module chooses them, and [`trial`] injects and judges them.
//!
//! A fault names its victim by what that host does, so a seed repeats its faults wherever the elections have ended.
mod busy;
mod doctor;
mod roles;
pub(super) mod trial;

use super::dns::Trouble;
use super::layout::BROKERS;
use super::net::HOST;
use super::net::firewall::{ClosedPort, Verdict};
use super::nodes::NodeId;
use super::rng::SeededRng;
use clap::ValueEnum;
use std::fmt;

/// Every port of a node: NameServer, controller, the broker's main, fast and HA ports, gRPC, and the two HTTP ports.
pub(super) const PORTS: [u16; 8] = [9876, 9877, 10911, 10909, 10912, 8081, 5557, 5558];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HostKind {
    /// With --nodes: one port is closed to or from one host, for one peer or all, by drops or by resets
    Port,
    /// With --nodes: each of --ports in turn is dropped, in each direction, for each of --victims
    PortSweep,
    /// With --nodes: the DNS server is slow or silent for one host
    Resolver,
    /// With --nodes: the DNS server is slow or silent for all hosts, and the master is killed
    ResolverFailover,
    /// With --nodes: a host sends and receives nothing, not even resets
    SilentHost,
    /// With --nodes: no fault, but two busy loops for --seconds; any election is a violation
    Busy,
}

impl HostKind {
    pub(super) fn word(self) -> &'static str {
        match self {
            HostKind::Port => "port",
            HostKind::PortSweep => "port-sweep",
            HostKind::Resolver => "resolver",
            HostKind::ResolverFailover => "resolver-failover",
            HostKind::SilentHost => "silent-host",
            HostKind::Busy => "busy",
        }
    }

    fn default_victims(self) -> &'static [Victim] {
        match self {
            HostKind::PortSweep => &[Victim::Master, Victim::Slave, Victim::Leader],
            HostKind::SilentHost => &[Victim::Master, Victim::LeadingMaster],
            _ => Victim::value_variants(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Victim {
    /// The master, without the leading controller
    Master,
    /// A slave, without the leading controller
    Slave,
    /// A slave, with the leading controller
    Leader,
    /// The master, with the leading controller
    LeadingMaster,
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("none is skipped").get_name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    /// Others cannot reach the victim's port.
    In,
    /// The victim cannot reach that port of others.
    Out,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peers {
    /// The node that comes this many places after the victim.
    One(usize),
    Nodes,
    /// The clients and `doctor` too. A node never calls those.
    Everybody,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PortFault {
    port: u16,
    direction: Direction,
    peers: Peers,
    verdict: Verdict,
}

impl PortFault {
    fn draw(rng: &mut SeededRng, ports: &[u16]) -> PortFault {
        let direction = rng.pick(&[Direction::In, Direction::Out]);
        let all = if direction == Direction::In { Peers::Everybody } else { Peers::Nodes };
        let peers = rng.pick(&[Peers::One(1), Peers::One(2), Peers::Nodes, all]);
        PortFault { port: rng.pick(ports), direction, peers, verdict: rng.pick(&[Verdict::Dropped, Verdict::Refused]) }
    }

    fn on(self, victim: usize) -> ClosedPort {
        let host = |places: usize| NodeId::broker((victim + places) % BROKERS).host();
        let others = match self.peers {
            Peers::One(places) => vec![host(places)],
            Peers::Nodes => (1..BROKERS).map(host).collect(),
            Peers::Everybody => (1..BROKERS).map(host).chain([HOST]).collect(),
        };
        let (callers, callees) = match self.direction {
            Direction::In => (others, vec![host(0)]),
            Direction::Out => (vec![host(0)], others),
        };
        ClosedPort { callers, callees, port: self.port, verdict: self.verdict }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Port(PortFault),
    Resolver(Trouble),
    ResolverFailover(Trouble),
    Silence,
}

/// What the flags allow.
pub(super) struct Choices<'a> {
    pub(super) ports: &'a [u16],
    /// Empty for the default of each kind.
    pub(super) victims: &'a [Victim],
}

/// The faults of one turn of `kind`, which has had `turns` before.
fn choose(kind: HostKind, turns: usize, choices: &Choices<'_>, mut rng: SeededRng) -> Vec<(Victim, Harm)> {
    let victims = if choices.victims.is_empty() { kind.default_victims() } else { choices.victims };
    let trouble = rng.pick(&[Trouble::Slow, Trouble::Silent]);
    match kind {
        HostKind::Port => vec![(rng.pick(victims), Harm::Port(PortFault::draw(&mut rng, choices.ports)))],
        HostKind::PortSweep => sweep(choices.ports, victims),
        HostKind::Resolver => vec![(rng.pick(victims), Harm::Resolver(trouble))],
        HostKind::ResolverFailover => {
            vec![(rng.pick(&[Victim::Master, Victim::LeadingMaster]), Harm::ResolverFailover(trouble))]
        }
        HostKind::SilentHost => vec![(victims[turns % victims.len()], Harm::Silence)],
        HostKind::Busy => Vec::new(),
    }
}

fn sweep(ports: &[u16], victims: &[Victim]) -> Vec<(Victim, Harm)> {
    let mut faults = Vec::new();
    for &port in ports {
        for (direction, peers) in [(Direction::In, Peers::Everybody), (Direction::Out, Peers::Nodes)] {
            let harm = Harm::Port(PortFault { port, direction, peers, verdict: Verdict::Dropped });
            faults.extend(victims.iter().map(|victim| (*victim, harm)));
        }
    }
    faults
}

impl Harm {
    fn describe(self, victim: usize) -> String {
        let lowercase = |word: &dyn fmt::Debug| format!("{word:?}").to_lowercase();
        match self {
            Harm::Port(PortFault { port, direction, peers, verdict }) => {
                let peers = match peers {
                    Peers::One(places) => format!("mq{}", (victim + places) % BROKERS),
                    Peers::Nodes => "the other nodes".to_owned(),
                    Peers::Everybody => "everybody".to_owned(),
                };
                match direction {
                    Direction::In => format!("calls from {peers} to its port {port} are {}", lowercase(&verdict)),
                    Direction::Out => format!("its calls to port {port} of {peers} are {}", lowercase(&verdict)),
                }
            }
            Harm::Resolver(trouble) => format!("its resolver is {}", lowercase(&trouble)),
            Harm::ResolverFailover(trouble) => format!("it is killed while all resolvers are {}", lowercase(&trouble)),
            Harm::Silence => "it is silent".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use uringmq_bench::support::peer::mix;

    const ALL: Choices<'_> = Choices { ports: &PORTS, victims: &[] };

    fn distinct(faults: impl IntoIterator<Item = (Victim, Harm)>) -> usize {
        BTreeSet::from_iter(faults.into_iter().map(|(victim, harm)| (victim, harm.describe(0)))).len()
    }

    #[test]
    fn seeds_draw_every_fault_of_a_port_or_a_resolver() {
        let drawn = |kind| distinct((0..20_000).flat_map(|seed| choose(kind, 0, &ALL, SeededRng(mix(seed)))));
        let (victims, inward, outward, verdicts) = (4, 4, 3, 2);
        assert_eq!(drawn(HostKind::Port), victims * PORTS.len() * (inward + outward) * verdicts);
        assert_eq!(drawn(HostKind::Resolver), victims * 2);
    }

    #[test]
    fn a_sweep_has_each_port_in_each_direction_for_each_victim() {
        let swept = |choices| distinct(choose(HostKind::PortSweep, 0, choices, SeededRng(1)));
        assert_eq!(swept(&ALL), PORTS.len() * 2 * 3);
        assert_eq!(swept(&Choices { ports: &[9877], victims: &[Victim::Slave] }), 2);
    }

    #[test]
    fn every_other_silent_host_has_the_leading_controller() {
        let victims = [0, 1, 2].map(|turns| choose(HostKind::SilentHost, turns, &ALL, SeededRng(1))[0].0);
        assert_eq!(victims, [Victim::Master, Victim::LeadingMaster, Victim::Master]);
    }

    #[test]
    fn a_closed_port_leaves_two_nodes_and_the_clients_connected() {
        let sides = |direction, peers| {
            let closed = PortFault { port: 1, direction, peers, verdict: Verdict::Dropped }.on(2);
            (closed.callers, closed.callees)
        };
        assert_eq!(sides(Direction::In, Peers::Everybody), (vec![11, 12, HOST], vec![13]));
        assert_eq!(sides(Direction::In, Peers::One(2)), (vec![12], vec![13]));
        assert_eq!(sides(Direction::Out, Peers::Nodes), (vec![13], vec![11, 12]));
    }
}
