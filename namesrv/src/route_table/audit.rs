//! What the audit trail asks of the route table. Only a UringMQ broker states its coverage, and only that has a trail.
use super::{BrokerKey, MASTER_ID, RouteTable};
use std::collections::BTreeSet;
use uringmq_proto::types::ConnId;

impl RouteTable {
    pub(crate) fn clusters_with_trail(&self) -> BTreeSet<String> {
        self.live.iter().filter(|(_, live)| live.states_coverage).map(|(key, _)| key.cluster.clone()).collect()
    }

    /// The connections of a cluster's masters, in the order of their names.
    pub(crate) fn masters_with_trail(&self, cluster: &str) -> Vec<ConnId> {
        let groups = self.brokers.values().filter(|group| group.cluster == cluster);
        let masters =
            groups.filter_map(|group| self.live.get(&BrokerKey::new(cluster, group.broker_addrs.get(&MASTER_ID)?)));
        masters.filter(|live| live.states_coverage).map(|live| live.conn).collect()
    }

    pub(crate) fn is_wiped(&self, name: &str) -> bool {
        self.wiped.contains(name)
    }
}
