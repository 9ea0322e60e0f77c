//! Keeps a group's routes equal to its broker's topics. A registration with a [`Coverage`] removes the group from the
//! route of each topic that it covers but does not list. Each request stands alone, so nothing is kept about deleted
//! names or earlier parts. If anything else changes the group's routes, the broker is asked for its whole table.
//!
//! A *coverage* is the list or range of topic names for which a registration is complete.
use super::{BrokerKey, MASTER_ID, Registration, RouteTable};
use std::ops::Bound;
use uringmq_proto::body::register::Coverage;
use uringmq_proto::body::topic::DataVersion;

impl RouteTable {
    pub(super) fn remove_unlisted(&mut self, reg: &Registration<'_>, coverage: &Coverage) {
        let table = &reg.body.topic_config_serialize_wrapper;
        let is_unlisted = |topic: &&String| !table.topic_config_table.contains_key(*topic);
        let unlisted: Vec<String> = match coverage {
            Coverage::Names(names) => names.iter().filter(is_unlisted).cloned().collect(),
            Coverage::Range { after, through } => {
                let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let routes = self.topics.range::<str, _>((from, Bound::Unbounded));
                let covered = routes.take_while(|(topic, _)| through.as_ref().is_none_or(|last| *topic <= last));
                let routed = covered.filter(|(_, groups)| groups.contains_key(reg.name)).map(|(topic, _)| topic);
                routed.filter(is_unlisted).cloned().collect()
            }
        };
        for topic in &unlisted {
            self.remove_route(topic, reg.name);
        }
        if reg.id != MASTER_ID {
            return; // a slave may copy a topic before its mapping
        }
        // A static topic may have been deleted and recreated as an ordinary one between two registrations.
        for topic in table.topic_config_table.keys() {
            if table.topic_queue_mapping_info_map.as_ref().is_none_or(|mapped| !mapped.contains_key(topic)) {
                self.remove_mapping(topic, reg.name);
            }
        }
    }

    /// Removes one group from a topic's route, and the topic with its last group.
    pub(super) fn remove_route(&mut self, topic: &str, group: &str) {
        self.remove_mapping(topic, group);
        self.aliased.remove(topic, group);
        let Some(groups) = self.topics.get_mut(topic) else { return };
        groups.remove(group);
        if groups.is_empty() {
            self.topics.remove(topic);
            self.mappings.remove(topic);
        }
    }

    fn remove_mapping(&mut self, topic: &str, group: &str) {
        if let Some(groups) = self.mappings.get_mut(topic) {
            groups.remove(group);
        }
    }

    /// Whether the broker has registered the same or a later table on a newer connection. That happens when it gives
    /// up on a request to a stalled NameServer, which then reads both connections in any order.
    pub(super) fn is_overtaken(&self, reg: &Registration<'_>, key: &BrokerKey) -> bool {
        let Some(live) = self.live.get(key) else { return false };
        let order = |version: DataVersion| (version.state_version, version.counter);
        reg.conn.serial < live.conn.serial
            && order(reg.body.topic_config_serialize_wrapper.data_version) <= order(live.data_version)
    }

    /// Call when a request other than a registration has changed which topics are routed to `group`.
    pub(super) fn want_whole_table(&mut self, group: &str) {
        for live in self.live.values_mut().filter(|live| live.name == group && live.states_coverage) {
            live.partial = true;
        }
    }

    pub(crate) fn wants_whole_table(&self, cluster: &str, addr: &str) -> bool {
        self.live.get(&BrokerKey::new(cluster, addr)).is_some_and(|live| live.partial)
    }
}
