//! `addNode`, `replaceNode` and `removeNode`. The leading controller takes one step for each request, and decides what
//! is safe for the data. This command repeats the request, and checks what a controller cannot see: disks, links and
//! settings.
mod copies;
mod readiness;

use crate::error::{Error, Result};
use crate::flags::{OptionalFlag, Parsed, seconds};
use crate::output::Output;
use clap::{Args, Subcommand};
use copies::Copies;
use serde::Serialize;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use uringmq_admin::cluster::{Cluster, Failure, Outcome, parse, unknown_broker};
use uringmq_config::settings::ConfigValue;
use uringmq_proto::body::links::{CONTROLLER_PORT, NAMESRV_PORT};
use uringmq_proto::body::nodes::{NodeChange, NodeChangeState, NodeMembers, Progress, endpoint, host_of};
use uringmq_proto::codes::{request, response};
use uringmq_security::hosts::Hosts;

const PAUSE: Duration = Duration::from_millis(250);
/// How long a finished change waits until all nodes have heard of it, so that `doctor` can follow at once.
const SPREAD_MAX: Duration = Duration::from_secs(5);
const WAIT_SECONDS: u64 = 30;
/// Remoting clients refresh their routes every 30 s.
const ROUTE_WAIT_SECONDS: u64 = 35;
/// The least time between two notes about waiting. Shorter waits are a normal part of a change.
const NOTE_EVERY: Duration = Duration::from_secs(3);

#[derive(Subcommand)]
#[command(rename_all = "camelCase")]
#[expect(clippy::enum_variant_names, reason = "these are the names of the subcommands")]
pub(crate) enum Command {
    /// Add hosts to a group of nodes; start an empty node on each first
    AddNode(AddArgs),
    /// Add hosts to a group of nodes, and then remove lost or running ones
    ReplaceNode(ReplaceArgs),
    /// Remove lost or running hosts from a group of nodes, or cancel their addition
    RemoveNode(RemoveArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct Common {
    /// The group [default: the only group]
    #[arg(id = "brokerName", short = 'b', long)]
    broker_name: Option<String>,
    /// Give up after this many seconds without progress; copying is progress [default: 30]
    #[arg(long, value_parser = seconds(1..=86_400u64))]
    wait: Option<Parsed<u64>>,
    /// Keep a running node for this many seconds after an election, for clients with old routes [default: 35]
    #[arg(id = "routeWait", long, value_parser = seconds(0..=3_600u64))]
    route_wait: Option<Parsed<u64>>,
    /// Go on although the nodes differ in their settings, other than the size of a segment
    #[arg(id = "ignoreDifferences", long)]
    ignore_differences: bool,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct AddArgs {
    /// The --address of each new node, separated by commas
    #[arg(id = "NEW_HOST", required = true, value_delimiter = ',', value_parser = node_host)]
    new: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct RemoveArgs {
    /// The --address of each node to remove, separated by commas
    #[arg(id = "OLD_HOST", required = true, value_delimiter = ',', value_parser = node_host)]
    old: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    removal: RemoveArgs,
    /// The --address of each new node, separated by commas
    #[arg(id = "with", long, required = true, value_delimiter = ',', value_parser = node_host)]
    new: Vec<String>,
}

/// Parses a host into the form in which nodes compare it.
pub fn node_host(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_matches(['[', ']']);
    match text.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err("other hosts cannot reach this address"),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if text.is_empty() || text.contains([';', ',', '*']) || Hosts::read(text).is_err() => {
            Err("not a host name or an IP address; leave out the port, and separate hosts by ','")
        }
        Err(_) => Ok(text.to_ascii_lowercase()),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewGroup {
    broker: String,
    nodes: Vec<String>,
    namesrv_addr: String,
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>) -> Result<()> {
        let (add, remove, common): (&[String], &[String], _) = match self {
            Self::AddNode(args) => (&args.new, &[], &args.common),
            Self::ReplaceNode(args) => (&args.new, &args.removal.old, &args.removal.common),
            Self::RemoveNode(args) => (&[], &args.old, &args.common),
        };
        let (name, hosts) = group_and_hosts(cluster, common.broker_name.as_deref())?;
        let mut change = NodeChange::default();
        change.group.clone_from(&name);
        change.add = add.iter().cloned().collect();
        change.remove = remove.iter().cloned().collect();
        change.route_wait_seconds = common.route_wait.get_or(ROUTE_WAIT_SECONDS)?;
        let mut run = Run { cluster, change, common, hosts, members: None, copies: Copies::default() };
        run.until_done(out)?;
        let members = run.members.unwrap_or_default();
        let done = Instant::now();
        while !readiness::is_known_to_all(cluster, &members) && done.elapsed() < SPREAD_MAX {
            std::thread::sleep(PAUSE);
        }
        let nodes = Vec::from_iter(members.voters.into_keys());
        let namesrv_addr = Vec::from_iter(nodes.iter().map(|host| endpoint(host, NAMESRV_PORT))).join(";");
        out.finish(NewGroup { broker: name, nodes, namesrv_addr })?;
        out.note(
            "give these hosts to your clients, or to the DNS name that they use, and to your profile; then run doctor",
        );
        Ok(())
    }
}

/// The group's name, and the hosts of its brokers that the NameServers know.
fn group_and_hosts(cluster: &Cluster, name: Option<&str>) -> Result<(String, Vec<String>)> {
    let mut brokers = cluster.brokers()?;
    brokers.retain(|broker| name.is_none_or(|name| name == broker.name));
    match Vec::from_iter(BTreeSet::from_iter(brokers.iter().map(|broker| &broker.name)))[..] {
        [only] => Ok((only.clone(), brokers.iter().map(|broker| host_of(&broker.address).to_owned()).collect())),
        [] => Err(unknown_broker(name.unwrap_or("group")).into()),
        _ => Err(Error::Refused("the cluster has several groups; name one with -b")),
    }
}

struct Run<'a> {
    cluster: &'a Cluster,
    change: NodeChange,
    common: &'a Common,
    /// Where to look for the leader. The last leader comes first.
    hosts: Vec<String>,
    /// As of the leader's last response.
    members: Option<NodeMembers>,
    /// As of the last attempt.
    copies: Copies,
}

impl Run<'_> {
    fn until_done(&mut self, out: &Output<'_>) -> Result<()> {
        let patience = Duration::from_secs(self.common.wait.get_or(WAIT_SECONDS)?);
        let (mut progressed, mut noted) = (Instant::now(), Instant::now());
        let mut last_note = String::new();
        loop {
            let why = match self.advance() {
                Ok(Progress::Done) => return Ok(()),
                Ok(Progress::Stepped(what)) => {
                    out.note(&what);
                    (progressed, noted) = (Instant::now(), Instant::now());
                    continue;
                }
                Ok(Progress::UnderWay(how_far)) => {
                    progressed = Instant::now();
                    how_far
                }
                Ok(Progress::Blocked(why)) => why,
                Ok(_) => "the controllers have not begun the last step".to_owned(),
                Err(failure) if is_final(&failure) => return Err(failure.into()),
                Err(failure) => failure.text,
            };
            if progressed.elapsed() >= patience {
                return Err(Error::NodesUnchanged { why, state: self.describe_members() });
            }
            if noted.elapsed() >= NOTE_EVERY && why != last_note {
                out.note(&format!("waiting: {why}"));
                (noted, last_note) = (Instant::now(), why);
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn describe_members(&self) -> String {
        let Some(members) = &self.members else { return "Nothing has changed".to_owned() };
        let voters = Vec::from_iter(members.voters.keys().cloned()).join(",");
        match Vec::from_iter(members.joining.keys().cloned()).join(",") {
            joining if joining.is_empty() => format!("The members are {voters}"),
            joining => format!("The members are {voters}; to cancel the addition, run removeNode {joining}"),
        }
    }

    /// Has the leader take the next step, if the checks of this command allow it.
    fn advance(&mut self) -> Outcome<Progress> {
        // A change without hosts only returns the members.
        let mut query = NodeChange::default();
        query.group.clone_from(&self.change.group);
        let members = self.ask(&query)?.members;
        if let Some(why) = readiness::of_request(self.cluster, &members, &self.change)? {
            return Ok(Progress::Blocked(why));
        }
        // Without `may_commit`, the leader lets new nodes copy, and stops at `Ready`.
        let mut change = self.change.clone();
        // Another operator may change the members at any time after this query.
        change.checked_version = Some(members.version);
        let NodeChangeState { members, progress } = self.ask(&change)?;
        if !matches!(progress, Progress::UnderWay(_) | Progress::Ready) {
            return Ok(progress);
        }
        if let Some(why) = readiness::of_links(self.cluster, &members, &change) {
            return Ok(Progress::Blocked(why));
        }
        if let Some(why) = readiness::of_settings(self.cluster, &members, &change, self.common.ignore_differences)? {
            return Ok(Progress::Blocked(why));
        }
        let progress = self.check_copies(&members, progress)?;
        if progress != Progress::Ready {
            return Ok(progress);
        }
        change.may_commit = true;
        Ok(self.ask(&change)?.progress)
    }

    /// Corrects the leader's `progress` by what the new nodes report.
    fn check_copies(&mut self, members: &NodeMembers, progress: Progress) -> Outcome<Progress> {
        let is_new = |host: &str| self.change.add.contains(host) && members.joining.contains_key(host);
        if !self.change.add.iter().any(|host| is_new(host)) {
            return Ok(progress);
        }
        let brokers = readiness::brokers(self.cluster, members, &self.change)?;
        let before = std::mem::replace(&mut self.copies, Copies::fetch(self.cluster, &brokers, is_new));
        let is_in_sync = progress == Progress::Ready;
        if let Some(why) = self.copies.lack_of_room(is_in_sync) {
            return Ok(Progress::Blocked(why));
        }
        Ok(match self.copies.how_far() {
            Some(how_far) if !is_in_sync && self.copies.are_stuck(&before) => {
                Progress::Blocked(format!("{how_far}, and copies no more; run doctor, and see that node's log"))
            }
            Some(how_far) if !is_in_sync => Progress::UnderWay(how_far),
            _ => progress,
        })
    }

    fn ask(&mut self, change: &NodeChange) -> Outcome<NodeChangeState> {
        let leader = self.find_leader()?;
        let body = serde_json::to_vec(change).expect("serializable as JSON");
        let state: NodeChangeState = match self.cluster.ok(&leader, request::CONTROLLER_CHANGE_NODES, &[], &body) {
            Err(Failure { code: code @ Some(response::REQUEST_CODE_NOT_SUPPORTED), .. }) => {
                let text = format!("the controller at {leader} is not that of a node");
                return Err(Failure { text, code });
            }
            response => parse(&response?)?,
        };
        self.hosts = state.members.hosts();
        // The leader comes first, and the hosts that are being removed last.
        self.hosts.sort_by_key(|host| (host != host_of(&leader), self.change.remove.contains(host)));
        self.members = Some(state.members.clone());
        Ok(state)
    }

    fn find_leader(&self) -> Outcome<String> {
        let mut reasons = Vec::new();
        for host in &self.hosts {
            match self.cluster.ok(&endpoint(host, CONTROLLER_PORT), request::CONTROLLER_GET_METADATA_INFO, &[], b"") {
                Ok(metadata) => match metadata.get("controllerLeaderAddress") {
                    Some(leader) => return Ok(leader.to_owned()),
                    None => reasons.push(format!("{host} knows none")),
                },
                Err(failure) if is_final(&failure) => return Err(failure),
                Err(failure) => reasons.push(failure.text),
            }
        }
        Err(format!("no leading controller was found, and a change needs most of the nodes: {}", reasons.join("; "))
            .into())
    }
}

/// Whether a repeat would fail in the same way.
fn is_final(failure: &Failure) -> bool {
    let codes = [response::CONTROLLER_INVALID_REQUEST, response::NO_PERMISSION, response::REQUEST_CODE_NOT_SUPPORTED];
    failure.code.is_some_and(|code| codes.contains(&code))
}
