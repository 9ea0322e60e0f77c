//! Reads what the brokers of one cluster have defined.
use crate::cluster::holdings::table::{Holdings, Kind};
use crate::cluster::{Broker, Cluster, Outcome};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use uringmq_broker_rules::config::GROUP_KEYS;
use uringmq_broker_rules::config::group::table::Table;
use uringmq_proto::codes::request;

/// The sites of a cluster, each master before its slaves.
pub struct Sites {
    pub(super) all: Vec<Site>,
    /// The users that the servers' files define. No dump has them, and no file may change them.
    own_users: BTreeSet<String>,
    /// Recognises the name of a user that nodes will sign as after their next restart.
    is_for_nodes: fn(&str) -> bool,
}

#[derive(Default)]
pub(super) struct Site {
    /// Its rows of [`Kind::Setting`] are the settings of the group.
    pub holdings: Holdings,
    pub is_apache: bool,
    pub is_node: bool,
}

impl Sites {
    /// Fails unless every broker group of the cluster `name` has a master that responds.
    pub fn read(cluster: &Cluster, name: &str, is_for_nodes: fn(&str) -> bool) -> Outcome<Self> {
        if cluster.masters_of(Some(name))?.is_empty() || cluster.is_partial.get() {
            return Err(format!("each broker group of cluster {name} needs a master; see clusterList").into());
        }
        let mut all: Vec<Site> = Vec::new();
        for broker in cluster.brokers_of(Some(name))? {
            if broker.is_master() {
                all.push(Site::read(cluster, &broker)?);
                continue;
            }
            // Apache's slaves copy neither users nor settings. A slave that does not respond must not stop the masters.
            match cluster.broker_config(&broker.address) {
                Ok(config) if config.contains_key(OWN_KEY) => {}
                Ok(_) => all.push(Site::read(cluster, &broker)?),
                Err(failure) => cluster.warn(format!("a slave of {} was left out: {}", broker.name, failure.text)),
            }
        }
        Ok(Self::of(all, is_for_nodes))
    }

    pub(super) fn of(all: Vec<Site>, is_for_nodes: fn(&str) -> bool) -> Self {
        let own_users = all.iter().flat_map(Site::own_users).collect();
        Sites { all, own_users, is_for_nodes }
    }

    pub(super) fn masters(&self) -> impl Iterator<Item = &Site> {
        self.all.iter().filter(|site| site.is_master())
    }

    pub(super) fn is_own_user(&self, name: &str) -> bool {
        self.own_users.contains(name) || (self.is_for_nodes)(name)
    }
}

/// Every UringMQ broker has this key, and Apache's does not.
const OWN_KEY: &str = "shards";

/// The part of a broker's report on its group's settings that is used here.
#[derive(Deserialize)]
struct SettingsReport {
    table: Table,
}

impl Site {
    fn read(cluster: &Cluster, broker: &Broker) -> Outcome<Self> {
        let mut holdings = Holdings::read_with_offsets(cluster, broker)?;
        let is_apache = !holdings.config.contains_key(OWN_KEY);
        // The group's table also has the values that wait for a restart. A broker without one sends its configuration.
        let report = cluster.ok(&broker.address, request::GET_BROKER_CONFIG, &[("groupSettings", true.into())], b"")?;
        let table = serde_json::from_slice::<SettingsReport>(&report.body).map(|it| it.table).unwrap_or_default();
        holdings.rows.retain(|key, _| key.kind != Kind::Setting);
        for key in GROUP_KEYS.keys() {
            if let Some(value) = table.value(key).or(holdings.config.get(*key)) {
                holdings.add(Kind::Setting, key, json!({"value": value}));
            }
        }
        Ok(Site { is_node: !is_apache && cluster.is_node(&broker.address)?, holdings, is_apache })
    }

    pub(super) fn is_master(&self) -> bool {
        self.holdings.broker.is_master()
    }

    /// The name of its broker group.
    pub(super) fn name(&self) -> &str {
        &self.holdings.broker.name
    }

    pub(super) fn address(&self) -> &str {
        &self.holdings.broker.address
    }

    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        self.holdings.row(Kind::Setting, key)?["value"].as_str()
    }

    pub(super) fn number(&self, key: &str) -> Option<u32> {
        self.holdings.config.get(key)?.parse().ok()
    }

    /// Why the broker's users are unknown, if it may have some.
    pub(super) fn unread_users(&self) -> Option<&str> {
        if self.holdings.lists_users { None } else { self.holdings.unread.as_deref() }
    }

    fn own_users(&self) -> impl Iterator<Item = String> {
        let Holdings { inner_user, initial_user, config, .. } = &self.holdings;
        // Apache's broker names them only in its configuration.
        let configured = |key: &str, field: &str| {
            let credentials: Value = serde_json::from_str(config.get(key)?).ok()?;
            Some(credentials[field].as_str()?.to_owned())
        };
        let inner = inner_user.clone().or_else(|| configured("innerClientAuthenticationCredentials", "accessKey"));
        let initial = initial_user.clone().or_else(|| configured("initAuthenticationUser", "username"));
        inner.into_iter().chain(initial)
    }
}
