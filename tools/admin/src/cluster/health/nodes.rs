//! Collects the reports of the `uringmq node`s on their links. Other checks hear of a server only from its peers, so a
//! broken link makes them blame sound nodes; their failures then give way to the verdict of [`links`].
//!
//! `health::check` first asks the given NameServers, learns each group's hosts from their reports, and asks those too.
//! It passes all its other checks through [`Nodes::amend`]. Those that a link can distort carry a `Hearsay`.
use super::check::{Area, Check, State};
use super::links::{self, Report, Verdict};
use super::{recovery, remedies};
use crate::cluster::contact::Server;
use crate::cluster::{Broker, Cluster, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_proto::body::links::{NAMESRV_PORT, NodeLinks};
use uringmq_proto::body::nodes::{endpoint, host_of};
use uringmq_proto::headers::controller::CONTROLLERS_MAX;

#[derive(Default)]
pub(super) struct Nodes {
    /// By the address of the NameServer that was asked.
    reports: BTreeMap<String, Report>,
    /// The hosts of each group.
    groups: BTreeSet<Vec<String>>,
}

impl Nodes {
    /// Asks the NameServers that the client was given.
    pub(crate) fn behind_name_servers(cluster: &Cluster) -> Nodes {
        let mut nodes = Nodes::default();
        nodes.ask(cluster, cluster.namesrv.clone(), &[]);
        nodes
    }

    /// Asks the other nodes of the known groups, and meanwhile connects to `brokers`.
    pub(crate) fn ask_peers(&mut self, cluster: &Cluster, brokers: &[Broker]) {
        let unasked = self.groups.iter().flatten().filter(|host| self.report_of(host).is_none());
        let addresses = unasked.map(|host| endpoint(host, NAMESRV_PORT)).collect();
        self.ask(cluster, addresses, brokers);
    }

    /// Adds the group whose controllers have these addresses, unless it is known.
    pub(crate) fn add_group(&mut self, cluster: &Cluster, controllers: &[&str]) {
        let hosts = BTreeSet::from_iter(controllers.iter().map(|address| host_of(address).to_owned()));
        if hosts.len() <= CONTROLLERS_MAX && !self.groups.iter().flatten().any(|host| hosts.contains(host)) {
            self.groups.insert(hosts.into_iter().collect());
            self.ask_peers(cluster, &[]);
        }
    }

    fn ask(&mut self, cluster: &Cluster, name_servers: Vec<String>, brokers: &[Broker]) {
        let mut servers = Vec::from_iter(name_servers.iter().map(|address| Server::NameServer(address)));
        servers.extend(brokers.iter().map(|broker| Server::Broker(&broker.address)));
        let outcomes = cluster.contact(&servers);
        for (address, outcome) in name_servers.into_iter().zip(outcomes) {
            self.record(address, outcome);
        }
    }

    fn record(&mut self, address: String, outcome: Outcome<Option<NodeLinks>>) {
        let report = match outcome {
            Ok(Some(links)) if links.peers.len() <= CONTROLLERS_MAX => {
                self.groups.insert(Vec::from_iter(BTreeSet::from_iter(links.peers.iter().cloned())));
                Report::Made(links)
            }
            Ok(_) => Report::Missing("its NameServer is not that of a node".to_owned()),
            Err(failure) => Report::Missing(failure.text),
        };
        self.reports.insert(address, report);
    }

    /// `-n` may name a node otherwise than `--peers` does.
    fn report_of(&self, host: &str) -> Option<&Report> {
        let made = self.reports.values().find(|report| report.links().is_some_and(|links| links.host == host));
        made.or_else(|| self.reports.get(&endpoint(host, NAMESRV_PORT)))
    }

    /// The host in `address`, under the name that its node's peers use.
    fn host_at<'a>(&'a self, address: &'a str) -> &'a str {
        self.reports.get(address).and_then(Report::links).map_or_else(|| host_of(address), |links| &links.host)
    }

    fn judge(&self, hosts: &[String]) -> Verdict {
        let nodes = hosts.iter().filter_map(|host| Some((host.as_str(), self.report_of(host)?)));
        links::judge(&Vec::from_iter(nodes))
    }

    /// Whether the server at `address` belongs to a node.
    pub(crate) fn has_address(&self, address: &str) -> bool {
        self.has_host(host_of(address))
    }

    fn has_host(&self, wanted: &str) -> bool {
        self.groups.iter().flatten().any(|host| host == wanted)
    }

    fn is_waiting(&self, address: &str) -> bool {
        self.report_of(self.host_at(address)).is_some_and(Report::is_waiting)
    }

    /// Whether the broker at `address` would wait for a broken link if it probed its servers, or be misled by one.
    pub(crate) fn would_hinder_probe(&self, address: &str) -> bool {
        let mut own = self.groups.iter().filter(|hosts| hosts.iter().any(|host| host == host_of(address)));
        own.any(|hosts| self.judge(hosts).hinders_probes)
    }

    /// Says how each group that has lost most of its hosts comes back. `brokers` are those that are registered.
    pub(crate) fn ways_back(&self, cluster: &Cluster, brokers: &[Broker]) -> Vec<Check> {
        let mut checks = Vec::new();
        for hosts in &self.groups {
            let is_own_master = |it: &Broker| it.is_master() && hosts.iter().any(|host| host == host_of(&it.address));
            let verdict = self.judge(hosts);
            checks.extend(recovery::of_majority(hosts, &verdict.down));
            if verdict.down.is_empty() && !verdict.hinders_probes && !brokers.iter().any(is_own_master) {
                checks.extend(recovery::of_awaited_replicas(cluster, hosts));
            }
        }
        checks
    }

    /// Returns the checks of the links, followed by those of `others` that no broken link has distorted.
    pub(crate) fn amend(&self, others: Vec<Check>) -> Vec<Check> {
        let mut checks = Vec::new();
        let mut misjudged = Vec::new();
        for hosts in &self.groups {
            let verdict = self.judge(hosts);
            checks.extend(verdict.checks);
            misjudged.extend(verdict.misjudged);
        }
        let mut has_withheld = false;
        for mut check in others {
            let Some(hearsay) = &check.hearsay else {
                checks.push(check);
                continue;
            };
            let host = self.host_at(&hearsay.address);
            if check.state == State::Fail {
                let is_misjudged = misjudged.iter().any(|other| other == host);
                match &hearsay.group {
                    // The node's own report says why its servers do not run.
                    None if self.is_waiting(&hearsay.address) => continue,
                    None if is_misjudged => {
                        has_withheld = true;
                        continue;
                    }
                    // The failure holds for the broker group, but this server may not be its cause.
                    Some(group) if is_misjudged => check.subject.clone_from(group),
                    _ => {}
                }
            }
            if self.has_host(host) {
                check.remedy = check.remedy.map(remedies::for_node);
            }
            checks.push(check);
        }
        if has_withheld {
            let what = "whether each of their servers is ready, registered and in sync";
            checks.push(Check::unchecked("nodes", what, links::BROKEN).about(Area::Replicas));
        }
        checks
    }
}

#[cfg(test)]
mod tests {
    use super::super::links::tests::report;
    use super::*;
    use remedies::{LIST_ALL, START_NODE, START_OR_FORGET};

    /// The subjects of the failures, if `-n` names mq1 by its IP address and mq3 cannot reach this port of its peers.
    fn failures_beside(port: u16) -> Vec<String> {
        let mut nodes = Nodes::default();
        nodes.record("10.0.0.1:9876".to_owned(), Ok(Some(report("mq1", &[]))));
        nodes.record("mq2:9876".to_owned(), Ok(Some(report("mq2", &[]))));
        nodes.record("mq3:9876".to_owned(), Ok(Some(report("mq3", &[("mq1", port), ("mq2", port)]))));
        let fail = |subject| Check::fail(subject, String::new(), "");
        let checks = nodes.amend(vec![
            fail("NameServer").hearsay_of("10.0.0.1:9876"),
            fail("replica").hearsay_of("mq2:10911"),
            fail("master").hearsay_of_group("mq1:10911", "broker-a"),
            fail("disk"),
            fail("other group").hearsay_of("mq4:10911"),
        ]);
        checks.into_iter().filter(|check| check.state == State::Fail).map(|check| check.subject).collect()
    }

    #[test]
    fn a_node_gets_no_remedy_for_separate_servers() {
        let mut nodes = Nodes::default();
        nodes.record("mq1:9876".to_owned(), Ok(Some(report("mq1", &[]))));
        let fail = |remedy, address| Check::fail("server", String::new(), remedy).hearsay_of(address);
        let given = vec![fail(LIST_ALL, "mq1:9876"), fail(START_OR_FORGET, "mq2:10911"), fail(LIST_ALL, "other:9876")];
        let checks = nodes.amend(given).into_iter().filter(|check| check.subject == "server");
        let remedies = Vec::from_iter(checks.filter_map(|check| check.remedy));
        assert!(!remedies[0].contains("namesrvAddr"));
        assert_eq!(remedies[1..], [START_NODE, LIST_ALL]);
    }

    #[test]
    fn a_broken_link_withholds_only_the_failures_that_it_can_cause() {
        assert_eq!(failures_beside(9877), ["node mq3", "broker-a", "disk", "other group"]);
        assert_eq!(failures_beside(8081), ["node mq3", "NameServer", "replica", "master", "disk", "other group"]);
    }
}
