//! The servers that routes do not show: brokers that have left the NameServers' tables, which only UringMQ's NameServer
//! remembers, and the brokers' own NameServers and controllers.
use super::{Broker, Cluster, Outcome, parse};
use std::collections::BTreeSet;
use std::time::Duration;
use uringmq_proto::body::on_call::{MissingBroker, ProbedServers};
use uringmq_proto::codes::request;
use uringmq_proto::headers::route::GetMissingBrokers;

/// The time that a broker may spend waiting for silent servers.
const PROBE_MAX: Duration = Duration::from_secs(20);

impl Cluster {
    pub(crate) fn probe_servers(&self, broker: &Broker) -> Outcome<ProbedServers> {
        let probe = || self.get(&broker.address, request::PROBE_SERVERS, &[]);
        self.with_timeout(&broker.address, self.timeout.get() + PROBE_MAX, probe)
    }

    /// The NameServers that the brokers use, and that this client was not given.
    pub fn further_name_servers(&self) -> Outcome<BTreeSet<String>> {
        let probed = self.leaders()?.into_iter().filter_map(|leader| self.probe_servers(&leader).ok());
        let addresses = probed.flat_map(|probed| probed.name_servers).map(|server| server.address);
        Ok(addresses.filter(|address| !self.namesrv.contains(address)).collect())
    }

    /// Returns the missing brokers. Queries every NameServer, because a new one does not know them.
    pub fn missing_brokers(&self) -> Vec<MissingBroker> {
        let mut all: Vec<MissingBroker> = Vec::new();
        let ask = |address: &String| self.get::<Vec<MissingBroker>>(address, request::GET_MISSING_BROKERS, &[]).ok();
        for broker in self.namesrv.iter().filter_map(ask).flatten() {
            if all.iter().all(|known| known.address != broker.address) {
                all.push(broker);
            }
        }
        all
    }

    /// The registered brokers and the missing ones. Unlike [`Cluster::brokers`], it warns of nothing.
    pub fn known_brokers(&self) -> Outcome<Vec<Broker>> {
        let mut all = Vec::from_iter(self.listed_groups()?.broker_addr_table.values().flat_map(Broker::all_of));
        for MissingBroker { cluster, name, id, address, .. } in self.missing_brokers() {
            all.push(Broker { cluster, name, id, address });
        }
        Ok(all)
    }

    /// Records a warning that the result is partial, for each broker group whose replicas are all missing. With
    /// `cluster` or `topic`, only the groups of that cluster or topic count.
    pub fn warn_of_missing(&self, cluster: Option<&str>, topic: Option<&str>) {
        let asked = self.ask_namesrv(request::GET_MISSING_BROKERS, &GetMissingBrokers { topic }.ext());
        let missing: Vec<MissingBroker> = asked.and_then(|response| parse(&response)).unwrap_or_default();
        let counts =
            |broker: &&MissingBroker| broker.is_group_gone && cluster.is_none_or(|name| name == broker.cluster);
        for MissingBroker { name, .. } in missing.iter().filter(counts) {
            self.warn_of_unseen(match topic {
                Some(topic) => {
                    format!("the result is partial: broker {name} is missing, with its part of topic {topic}")
                }
                None => format!("the result is partial: broker {name} is missing"),
            });
        }
    }
}
