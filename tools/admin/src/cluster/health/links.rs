//! Finds the faulty hosts of a group of nodes, from each node's report of the ports that it cannot reach.
//!
//! The rule: the faulty hosts are the fewest that have an end of every broken link. If mq1 and mq2 cannot reach mq3, or
//! mq3 cannot reach them, that is mq3. If only the link from mq1 to mq3 is broken, either end would do, so both are
//! named.
//!
//! A *link* leads from a node to one port of a host. Each node tries its own port numbers on every host: those of the
//! NameServer, the controller, the broker, replication (the *HA port*) and gRPC. `DNS_PORT` is never connected to. A
//! link with that port stands for the lookup of the host's name.
use super::check::{Area, Check};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::body::links::{BrokenLink, CONTROLLER_PORT, DNS_PORT, NAMESRV_PORT, NodeLinks};
use uringmq_proto::body::nodes::endpoint;

pub(super) const BROKEN: &str = "links between the nodes are broken";
const START: &str = "Start its node, or restore its network. If the node is lost, start an empty one at the same address, or run uringmq admin replaceNode.";
const OPEN_INBOUND: &str = "Let the nodes reach these ports of that host. If no firewall is in the way, the log of its node says what it waits for.";
const OPEN_OUTBOUND: &str = "Check the firewall and the routes of that host.";
const OPEN_BETWEEN: &str = "Check the firewalls and the routes of both hosts, and the network between them.";
const FIX_DNS: &str = "Check the DNS records, and /etc/resolv.conf where the lookup fails. Until then, a node that restarts may not find its peers.";

pub(super) enum Report {
    Made(NodeLinks),
    /// Why there is none.
    Missing(String),
}

impl Report {
    pub(crate) fn links(&self) -> Option<&NodeLinks> {
        match self {
            Report::Made(links) => Some(links),
            Report::Missing(_) => None,
        }
    }

    /// Whether the node runs, but its broker has not begun to serve yet.
    pub(crate) fn is_waiting(&self) -> bool {
        self.links().is_some_and(|links| links.waits_for.is_some())
    }
}

/// A host as in `--peers`, and its report.
type Node<'a> = (&'a str, &'a Report);

pub(super) struct Verdict {
    pub checks: Vec<Check>,
    /// The hosts that nothing reaches.
    pub down: Vec<String>,
    /// The hosts that run, but that their peers may take for down. In a split group each side may take the other for
    /// down, so these are all running nodes. `doctor` does not blame them for what other servers say about them.
    pub misjudged: Vec<String>,
    /// Whether a broker that probes the group's servers would wait for a broken link, or be misled by one. A misled
    /// broker reports a server as faulty although only the link to it is.
    pub hinders_probes: bool,
}

/// A broken link. Its ends are indexes of nodes.
struct Link<'a> {
    from: usize,
    to: usize,
    fault: &'a BrokenLink,
}

/// The node that a broken link is reported under.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Blame {
    /// Nothing reaches it.
    Down(usize),
    /// It runs, and is the faulty end that cannot be reached.
    Target(usize),
    /// It is the faulty end that cannot connect.
    Source(usize),
    Either {
        from: usize,
        to: usize,
    },
}

/// Judges one group, which has at most `CONTROLLERS_MAX` nodes.
pub(super) fn judge(nodes: &[Node<'_>]) -> Verdict {
    let links = broken_links(nodes);
    let down = Vec::from_iter((0..nodes.len()).filter(|node| is_down(nodes, *node)));
    // A link from a node to itself puts that node into every cover.
    let ends = links.iter().map(|link| (link.from, link.to)).chain(down.iter().map(|node| (*node, *node)));
    let faulty = in_every_smallest_cover(nodes.len(), ends);
    let blame = |&Link { from, to, .. }: &Link<'_>| {
        if down.contains(&to) {
            Blame::Down(to)
        } else if faulty.contains(&to) {
            Blame::Target(to)
        } else if faulty.contains(&from) {
            Blame::Source(from)
        } else {
            Blame::Either { from, to }
        }
    };
    let mut checks = describe_all(nodes, &links, blame);
    for node in (0..nodes.len()).filter(|node| !down.contains(node)) {
        checks.extend(of_report(nodes, node, &links));
    }

    // Only clients use the gRPC port, so a broken link to it is reported, but does not split the group.
    let needed = Vec::from_iter(links.iter().filter(|link| !link.fault.is_for_clients));
    // The group is split if a node that runs cannot be reached on a port that the nodes need.
    let is_split = needed.iter().any(|link| !down.contains(&link.to));
    let misjudged = (0..nodes.len()).filter(|node| is_split && !down.contains(node));
    Verdict {
        checks: checks.into_iter().map(|check| check.about(Area::Replicas)).collect(),
        down: down.iter().map(|node| nodes[*node].0.to_owned()).collect(),
        misjudged: misjudged.map(|node| nodes[node].0.to_owned()).collect(),
        // A refused connection fails at once, but any other fault may take a timeout.
        hinders_probes: is_split || needed.iter().any(|link| !link.fault.is_refused),
    }
}

fn broken_links<'a>(nodes: &[Node<'a>]) -> Vec<Link<'a>> {
    let mut links = Vec::new();
    for (from, &(_, report)) in nodes.iter().enumerate() {
        for fault in report.links().into_iter().flat_map(|links| &links.broken) {
            let Some(to) = nodes.iter().position(|(host, _)| *host == fault.host) else { continue };
            if should_work(fault, nodes[to].1) {
                links.push(Link { from, to, fault });
            }
        }
    }
    // Behind NAT, a node may not reach its own address, so that counts only if a peer fails too.
    let by_peers = BTreeSet::from_iter(links.iter().filter(|it| it.from != it.to).map(|it| (it.to, it.fault.port)));
    links.retain(|link| by_peers.contains(&(link.to, link.fault.port)));
    links
}

/// Whether the target is expected to serve this port. A node tries its own port numbers on its peers. A peer may have
/// other numbers for its broker, and a failure on a port that it does not use is no fault.
fn should_work(fault: &BrokenLink, target: &Report) -> bool {
    let is_fixed = [DNS_PORT, NAMESRV_PORT, CONTROLLER_PORT].contains(&fault.port);
    match target {
        // A node that waits has not opened all its ports yet, so it refuses connections. `of_report` reports the wait.
        _ if target.is_waiting() && fault.is_refused => false,
        Report::Made(links) => is_fixed || links.ports.contains(&fault.port),
        Report::Missing(_) => true,
    }
}

/// Whether neither this client nor any node reaches any of its ports.
fn is_down(nodes: &[Node<'_>], node: usize) -> bool {
    let (host, report) = nodes[node];
    let reaches_none = |links: &&NodeLinks| {
        links.ports.iter().all(|port| links.broken.iter().any(|fault| fault.host == host && fault.port == *port))
    };
    let witnesses = Vec::from_iter(nodes.iter().filter_map(|(_, report)| report.links()));
    matches!(report, Report::Missing(_)) && !witnesses.is_empty() && witnesses.iter().all(reaches_none)
}

/// Returns the nodes that belong to each of the smallest sets that have an end of every link. It tries all sets, as bit
/// masks; 15 nodes have 32,768.
fn in_every_smallest_cover(count: usize, links: impl Iterator<Item = (usize, usize)>) -> Vec<usize> {
    let links = BTreeSet::from_iter(links.map(|(from, to)| (1_u32 << from) | (1 << to)));
    let covers = Vec::from_iter((0..1_u32 << count).filter(|set| links.iter().all(|ends| ends & set != 0)));
    let fewest = covers.iter().map(|set| set.count_ones()).min();
    let smallest = Vec::from_iter(covers.into_iter().filter(|set| Some(set.count_ones()) == fewest));
    (0..count).filter(|node| smallest.iter().all(|set| set & (1 << node) != 0)).collect()
}

/// Returns one failure for all ports that have the same blame, the same error and the same other ends.
fn describe_all(nodes: &[Node<'_>], links: &[Link<'_>], blame: impl Fn(&Link<'_>) -> Blame) -> Vec<Check> {
    // First merge the links that differ only in the end that is not blamed: "mq3:9876 from mq1, mq2".
    let mut other_ends = BTreeMap::<_, BTreeSet<&str>>::new();
    for link in links.iter().filter(|link| link.from != link.to) {
        let blame = blame(link);
        let other_end = if matches!(blame, Blame::Source(_)) { link.to } else { link.from };
        other_ends.entry((blame, link.fault.error.as_str(), link.fault.port)).or_default().insert(nodes[other_end].0);
    }
    // Then merge the ports that have the same such ends: "mq3:9876, mq3:9877 from mq1, mq2". A failed lookup stays
    // apart, because it has its own text and remedy.
    let mut ports = BTreeMap::<_, Vec<u16>>::new();
    for ((blame, error, port), ends) in other_ends {
        let whom = if ends.len() + 1 == nodes.len() { "its peers".to_owned() } else { Vec::from_iter(ends).join(", ") };
        ports.entry((blame, port == DNS_PORT, whom, error)).or_default().push(port);
    }
    ports.iter().map(|((blame, _, whom, error), ports)| describe(nodes, *blame, whom, ports, error)).collect()
}

fn describe(nodes: &[Node<'_>], blame: Blame, whom: &str, ports: &[u16], error: &str) -> Check {
    let endpoints = |node: usize| Vec::from_iter(ports.iter().map(|port| endpoint(nodes[node].0, *port))).join(", ");
    let is_lookup = ports == [DNS_PORT];
    let text = match blame {
        Blame::Down(_) | Blame::Target(_) if is_lookup => {
            format!("its name does not resolve on {whom} (DNS, port 53): {error}")
        }
        Blame::Down(node) | Blame::Target(node) => {
            format!("{} cannot be reached from {whom}: {error}", endpoints(node))
        }
        Blame::Source(_) if is_lookup => format!("cannot resolve {whom} (DNS, port 53): {error}"),
        Blame::Source(_) => format!("cannot reach port {} of {whom}: {error}", list(ports)),
        Blame::Either { to, .. } if is_lookup => {
            format!("{whom} cannot resolve {} (DNS, port 53): {error}", nodes[to].0)
        }
        Blame::Either { to, .. } => format!("{whom} cannot reach {}: {error}", endpoints(to)),
    };
    let (subject, remedy) = match blame {
        Blame::Down(node) => (subject_of(nodes[node].0), START),
        Blame::Target(node) => (subject_of(nodes[node].0), OPEN_INBOUND),
        Blame::Source(node) => (subject_of(nodes[node].0), OPEN_OUTBOUND),
        Blame::Either { from, to } => (format!("nodes {} and {}", nodes[from].0, nodes[to].0), OPEN_BETWEEN),
    };
    Check::fail(&subject, text, if is_lookup { FIX_DNS } else { remedy })
}

/// Says how far the links of a node were checked.
fn of_report(nodes: &[Node<'_>], node: usize, links: &[Link<'_>]) -> Option<Check> {
    const WHAT: &str = "its links to its peers";
    let (host, report) = nodes[node];
    let subject = &subject_of(host);
    let own = match report {
        Report::Made(own) => own,
        Report::Missing(why) => return Some(Check::unchecked(subject, WHAT, why)),
    };
    if let Some(why) = &own.waits_for {
        // An empty remedy is left out. What to do depends on the reason, which the node has given in `why`.
        return Some(Check::fail(subject, format!("runs, but waits: {why}"), ""));
    }
    // Peers try only the ports that they have themselves.
    let mut untried = own.ports.clone();
    for (_, report) in nodes.iter().filter(|(other, _)| *other != host) {
        untried.retain(|port| report.links().is_some_and(|theirs| !theirs.ports.contains(port)));
    }
    if !untried.is_empty() {
        let what = format!("port {}", list(&untried));
        return Some(Check::unchecked(subject, &what, "its peers are configured with other ports"));
    }
    let is_intact = links.iter().all(|link| link.from != node && link.to != node);
    is_intact.then(|| Check::ok(subject, "resolves its peers, and reaches their ports".to_owned()))
}

fn subject_of(host: &str) -> String {
    format!("node {host}")
}

fn list(ports: &[u16]) -> String {
    Vec::from_iter(ports.iter().map(u16::to_string)).join(", ")
}

#[cfg(test)]
pub(super) mod tests;
