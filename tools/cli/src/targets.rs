//! Selects the servers that a subcommand addresses, and queries or changes each of them.
use crate::error::{Error, Result};
use clap::Args;
use serde::{Serialize, Serializer};
pub(crate) use uringmq_admin::cluster::changes::Changed;
use uringmq_admin::cluster::{Broker, Cluster, Outcome, changes};

#[derive(Args)]
#[group(skip)]
pub(crate) struct Targets {
    /// One broker, as HOST:PORT
    #[arg(id = "brokerAddr", short = 'b', long)]
    pub broker_addr: Option<String>,
    /// The brokers of this cluster [default: the only cluster]
    #[arg(id = "clusterName", short = 'c', long)]
    pub cluster_name: Option<String>,
}

impl Targets {
    /// Returns the broker given with `-b`, or the masters of the cluster given with `-c`.
    pub(crate) fn masters(&self, cluster: &Cluster) -> Result<Vec<Broker>> {
        self.select(cluster, |name| masters_of(cluster, name))
    }

    /// Returns the broker given with `-b`, or the masters and slaves of the cluster given with `-c`.
    pub(crate) fn replicas(&self, cluster: &Cluster) -> Result<Vec<Broker>> {
        self.select(cluster, |name| replicas_of(cluster, name))
    }

    fn select(&self, cluster: &Cluster, of_cluster: impl FnOnce(&str) -> Result<Vec<Broker>>) -> Result<Vec<Broker>> {
        match (&self.broker_addr, &self.cluster_name) {
            (Some(address), None) => Ok(vec![server_at(address)]),
            (None, name) => of_cluster(&cluster_or_only(cluster, name)?),
            _ => Err(Error::Usage("give either -b HOST:PORT or -c CLUSTER")),
        }
    }
}

pub(crate) fn cluster_or_only(cluster: &Cluster, name: &Option<String>) -> Result<String> {
    Ok(name.clone().map_or_else(|| cluster.only_cluster(), Ok)?)
}

pub(crate) fn server_at(address: &str) -> Broker {
    Broker { address: address.to_owned(), ..Broker::default() }
}

pub(crate) fn name_servers(cluster: &Cluster) -> Vec<Broker> {
    cluster.namesrv.iter().map(|address| server_at(address)).collect()
}

pub(crate) fn masters_of(cluster: &Cluster, name: &str) -> Result<Vec<Broker>> {
    at_least_one(cluster.masters_of(Some(name))?, name)
}

pub(crate) fn replicas_of(cluster: &Cluster, name: &str) -> Result<Vec<Broker>> {
    at_least_one(cluster.brokers_of(Some(name))?, name)
}

fn at_least_one(brokers: Vec<Broker>, cluster: &str) -> Result<Vec<Broker>> {
    if brokers.is_empty() { Err(Error::NoMaster(cluster.to_owned())) } else { Ok(brokers) }
}

/// Returns the brokers that host a topic. See [`Cluster::holders`] for the meaning of `via`.
pub(crate) fn brokers_with(cluster: &Cluster, topic: &str, via: Option<&str>) -> Result<Vec<Broker>> {
    Ok(cluster.holders(topic, via)?.into_iter().map(|(broker, _)| broker).collect())
}

/// A result for each server. It is serialized as an object whose keys are the addresses, in the order of the queries.
pub(crate) struct ByAddress<T>(Vec<(String, T)>);

impl<T: Serialize> Serialize for ByAddress<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(address, result)| (address, result)))
    }
}

pub(crate) fn query_each<T>(servers: &[Broker], query: impl Fn(&str) -> Outcome<T>) -> Result<ByAddress<T>> {
    let results = servers.iter().map(|server| Ok((server.address.clone(), query(&server.address)?)));
    results.collect::<Result<_>>().map(ByAddress)
}

/// As [`changes::each`], with the errors of subcommands.
pub(crate) fn change_each(
    servers: &[Broker],
    change: impl Fn(&str) -> Outcome<Option<String>>,
) -> Result<Vec<Changed>> {
    Ok(changes::each(servers, change)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_change_lists_the_servers_already_changed() {
        let change = |address: &str| if address == "c" { Err("user u does not exist".into()) } else { Ok(None) };
        let error = change_each(&["a", "b", "c", "d"].map(server_at), change).err().unwrap();
        assert_eq!(error.to_string(), "user u does not exist; done on a; done on b");
    }

    #[test]
    fn results_keep_the_order_of_the_servers() {
        let results = query_each(&["bb", "a"].map(server_at), |address| Ok(address.len())).unwrap();
        assert_eq!(serde_json::to_string(&results).unwrap(), r#"{"bb":2,"a":1}"#);
    }
}
