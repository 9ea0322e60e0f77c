//! Route table queries for clients and operators: routes, cluster tables and topic lists.
use super::{BrokerKey, MASTER_ID, RouteTable};
use std::collections::BTreeSet;
use uringmq_proto::body::route::{BrokerData, BrokerMemberGroup, ClusterInfo, TopicRouteData};
use uringmq_proto::body::stats::TopicList;
use uringmq_proto::names::perm;

/// The prefix of the topics through which a broker group discovers its members. Their routes keep the real broker ids,
/// even with an acting master.
const SYNC_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";
/// Bits of a topic's sysFlag.
const UNIT: i32 = 1;
const UNIT_SUB: i32 = 2;

/// Selects the topics for `GET_UNIT_TOPIC_LIST`, `GET_HAS_UNIT_SUB_TOPIC_LIST` or `GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnitTopics {
    Unit,
    UnitSub,
    UnitSubNotUnit,
}

impl RouteTable {
    /// Returns a topic's queues and their brokers, regardless of permissions. Returns `None` if the topic has no queues
    /// or no registered broker.
    pub(crate) fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let queue_datas: Vec<_> = self.topics.get(topic)?.values().cloned().collect();
        let held = queue_datas.iter().filter_map(|data| self.brokers.get(&data.broker_name));
        let mut broker_datas: Vec<BrokerData> = held.cloned().collect();
        if broker_datas.is_empty() {
            return None;
        }
        if self.rules.support_acting_master && !topic.starts_with(SYNC_MEMBER_PREFIX) {
            let readonly = |name: &str| queue_datas.iter().any(|q| q.broker_name == name && q.perm & perm::WRITE == 0);
            broker_datas.iter_mut().filter(|broker| readonly(&broker.broker_name)).for_each(show_acting_master);
        }
        let servers = |addr: &String, cluster: &str| {
            let servers = self.filter_servers.get(&BrokerKey::new(cluster, addr))?;
            Some((addr.clone(), servers.clone()))
        };
        let addrs = broker_datas.iter().flat_map(|b| b.broker_addrs.values().map(move |addr| (addr, &b.cluster)));
        let filter_server_table = addrs.filter_map(|(addr, cluster)| servers(addr, cluster)).collect();
        let mappings = self.mappings.get(topic).filter(|brokers| !brokers.is_empty());
        Some(TopicRouteData {
            filter_server_table,
            topic_queue_mapping_by_broker: mappings.cloned(),
            broker_datas,
            queue_datas,
            order_topic_conf: None,
        })
    }

    pub(crate) fn cluster_info(&self) -> ClusterInfo {
        let names = |names: &BTreeSet<String>| names.iter().cloned().collect();
        ClusterInfo {
            broker_addr_table: self.brokers.clone(),
            cluster_addr_table: self.clusters.iter().map(|(cluster, all)| (cluster.clone(), names(all))).collect(),
        }
    }

    /// Returns the ids and addresses registered under a broker name. The map is empty if the name is unknown in
    /// `cluster`.
    pub(crate) fn member_group(&self, cluster: &str, name: &str) -> BrokerMemberGroup {
        let broker = self.brokers.get(name).filter(|broker| broker.cluster == cluster);
        BrokerMemberGroup {
            broker_addrs: broker.map(|broker| broker.broker_addrs.clone()).unwrap_or_default(),
            broker_name: name.to_owned(),
            cluster: cluster.to_owned(),
        }
    }

    pub(crate) fn all_topics(&self) -> TopicList {
        TopicList { topic_list: self.topics.keys().cloned().collect(), ..TopicList::default() }
    }

    /// Topics with queues on a broker of `cluster`.
    pub(crate) fn topics_of_cluster(&self, cluster: &str) -> TopicList {
        let Some(names) = self.clusters.get(cluster) else { return TopicList::default() };
        let there = self.topics.iter().filter(|(_, brokers)| brokers.keys().any(|name| names.contains(name)));
        TopicList { topic_list: there.map(|(topic, _)| topic.clone()).collect(), ..TopicList::default() }
    }

    /// Returns the cluster names and broker names, which are also system topics, and the address of one broker.
    pub(crate) fn system_topics(&self) -> TopicList {
        let names = self.clusters.iter().flat_map(|(cluster, names)| std::iter::once(cluster).chain(names));
        let addr = self.brokers.values().find_map(|broker| broker.broker_addrs.values().next());
        TopicList { topic_list: names.cloned().collect(), broker_addr: addr.cloned() }
    }

    pub(crate) fn unit_topics(&self, which: UnitTopics) -> TopicList {
        let wanted = |flag: i32| match which {
            UnitTopics::Unit => flag & UNIT != 0,
            UnitTopics::UnitSub => flag & UNIT_SUB != 0,
            UnitTopics::UnitSubNotUnit => flag & UNIT_SUB != 0 && flag & UNIT == 0,
        };
        let there = self.topics.iter().filter(|(_, brokers)| {
            // The first broker's flag decides for the whole topic.
            brokers.values().next().is_some_and(|data| wanted(data.topic_sys_flag))
        });
        TopicList { topic_list: there.map(|(topic, _)| topic.clone()).collect(), ..TopicList::default() }
    }
}

/// Presents the lowest-id slave of a group without a master as the master, so that consumers pull from it. Producers do
/// not send to it, because its queues lack write permission.
fn show_acting_master(broker: &mut BrokerData) {
    if !broker.enable_acting_master || broker.broker_addrs.contains_key(&MASTER_ID) {
        return;
    }
    if let Some((_, addr)) = broker.broker_addrs.pop_first() {
        broker.broker_addrs.insert(MASTER_ID, addr);
    }
}

/// Keeps only the brokers that are in the caller's zone or have no master, and their queues.
pub(crate) fn keep_zone(route: &mut TopicRouteData, zone: &str) {
    let near = |broker: &BrokerData| {
        let same = broker.zone_name.as_deref().is_some_and(|name| name.eq_ignore_ascii_case(zone));
        same || !broker.broker_addrs.contains_key(&MASTER_ID)
    };
    let (kept, dropped): (Vec<_>, Vec<_>) = route.broker_datas.drain(..).partition(near);
    route.queue_datas.retain(|data| kept.iter().any(|broker| broker.broker_name == data.broker_name));
    let gone = |addr: &String| dropped.iter().any(|broker| broker.broker_addrs.values().any(|there| there == addr));
    route.filter_server_table.retain(|addr, _| !gone(addr));
    route.broker_datas = kept;
}
