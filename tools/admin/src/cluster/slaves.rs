//! Names a master's slaves. The master knows only the source address of each connection.
//!
//! The names only serve the display, so a request that fails leaves the source addresses in place.
use super::{Cluster, MASTER_ID};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use uringmq_proto::body::stats::HaConnectionInfo;
use uringmq_proto::codes::request;
use uringmq_proto::ha::SLAVE_IDS_FIELD;

fn ip_of(address: &str) -> Option<IpAddr> {
    address.trim_start_matches('/').parse::<SocketAddr>().ok().map(|socket| socket.ip().to_canonical())
}

impl Cluster {
    /// Replaces each source address with the slave's registered address, if its broker id or its host identifies it.
    pub fn name_slaves(&self, master: &str, connections: &mut [HaConnectionInfo]) {
        if connections.is_empty() {
            return;
        }
        let Some(slaves) = self.registered_slaves(master) else { return };
        let status = self.ok(master, request::GET_BROKER_HA_STATUS, &[], b"").ok();
        // UringMQ's master lists its slaves as `SOURCE_ADDRESS=ID,...`.
        let ids = status.as_ref().and_then(|status| status.get(SLAVE_IDS_FIELD)).unwrap_or_default();
        let sources = Vec::from_iter(connections.iter().filter_map(|connection| ip_of(&connection.addr)));
        // Without an id, an IP address identifies a slave only if it has one connection and one registered slave.
        let only_slave_at = |ip: IpAddr| {
            let mut there = slaves.values().filter(|address| ip_of(address) == Some(ip));
            let is_only_connection = sources.iter().filter(|source| **source == ip).count() == 1;
            let first = there.next();
            if is_only_connection && there.next().is_none() { first } else { None }
        };
        for connection in connections {
            let id: Option<i64> =
                ids.split(',').find_map(|pair| pair.strip_prefix(&connection.addr)?.strip_prefix('=')?.parse().ok());
            let address = match id {
                Some(id) => slaves.get(&id),
                None => ip_of(&connection.addr).and_then(only_slave_at),
            };
            if let Some(address) = address {
                connection.addr.clone_from(address);
            }
        }
    }

    fn registered_slaves(&self, master: &str) -> Option<BTreeMap<i64, String>> {
        let info = self.listed_groups().ok()?;
        let mut groups = info.broker_addr_table.values().map(|group| &group.broker_addrs);
        let replicas = groups.find(|replicas| replicas.values().any(|address| address == master))?;
        Some(replicas.iter().filter(|(id, _)| **id != MASTER_ID).map(|(id, address)| (*id, address.clone())).collect())
    }
}
