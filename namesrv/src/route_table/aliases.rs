//! Lists a group's slaves as write-only brokers in the routes of topics with `route.aliases`. A remoting producer
//! retries a failed send under another broker name, so it reaches a slave, which forwards to whichever broker is
//! master.
//!
//! An *alias* is such an entry. It is named `GROUP~1` or `GROUP~2`, and has a slave's address as that of its master.
//! Each alias has as many queues as its group, and only a topic's sole writable group has aliases. A selector's
//! `hash % queues` therefore leads to the same queue with and without them.
use super::{BrokerKey, MASTER_ID, RouteTable};
use std::collections::{BTreeSet, HashMap};
use uringmq_proto::body::route::{BrokerData, QueueData, TopicRouteData};
use uringmq_proto::names::perm;

/// A client makes three attempts, so it has no use for more names.
const ALIASES: usize = 2;

/// For each topic, the broker groups on which it has the attribute.
#[derive(Debug, Default)]
pub(super) struct AliasedTopics(HashMap<String, BTreeSet<String>>);

impl AliasedTopics {
    pub(crate) fn set(&mut self, topic: &str, group: &str, has_aliases: bool) {
        if has_aliases {
            self.0.entry(topic.to_owned()).or_default().insert(group.to_owned());
        } else {
            self.remove(topic, group);
        }
    }

    pub(crate) fn remove(&mut self, topic: &str, group: &str) {
        let Some(groups) = self.0.get_mut(topic) else { return };
        groups.remove(group);
        if groups.is_empty() {
            self.0.remove(topic);
        }
    }

    fn contains(&self, topic: &str, group: &str) -> bool {
        self.0.get(topic).is_some_and(|groups| groups.contains(group))
    }
}

impl RouteTable {
    /// Records the field `FORWARDING` of a registered broker.
    pub(crate) fn set_forwarding(&mut self, cluster: &str, addr: &str, ids: Option<&str>) {
        if let Some(live) = self.live.get_mut(&BrokerKey::new(cluster, addr)) {
            live.forwarding = ids.map(|ids| ids.split(',').filter_map(|id| id.parse().ok()).collect());
        }
    }

    /// The ids in a broker's field `FORWARDING`, or `None` if it has registered without that field.
    pub(crate) fn forwarding(&self, cluster: &str, addr: &str) -> Option<&[i64]> {
        self.live.get(&BrokerKey::new(cluster, addr))?.forwarding.as_deref()
    }

    pub(super) fn expire_aliases(&mut self) {
        self.aliased.0.retain(|topic, groups| {
            groups.retain(|group| self.topics.get(topic).is_some_and(|holders| holders.contains_key(group)));
            !groups.is_empty()
        });
    }

    /// Appends the aliases, because `mqadmin` takes a route's first entry for a real group.
    pub(crate) fn add_aliases(&self, topic: &str, route: &mut TopicRouteData) {
        let Some(queues) = sole_writable(route).filter(|it| self.aliased.contains(topic, &it.broker_name)).cloned()
        else {
            return;
        };
        let Some(group) = self.brokers.get(&queues.broker_name) else { return };
        // A lone slave gets both aliases, so that the list of queues stays the same while a replica is down.
        for (number, addr) in (1..=ALIASES).zip(self.forwarders(group).into_iter().cycle()) {
            let broker_name = format!("{}~{number}", group.broker_name);
            if self.brokers.contains_key(&broker_name) {
                continue; // clients keep one address for each name
            }
            let broker_addrs = [(MASTER_ID, addr.clone())].into_iter().collect();
            route.broker_datas.push(BrokerData { broker_name: broker_name.clone(), broker_addrs, ..group.clone() });
            route.queue_datas.push(QueueData { broker_name, perm: perm::WRITE, read_queue_nums: 0, ..queues });
        }
    }

    /// The slaves that can forward a send. One that hangs or is cut off leaves the SyncStateSet long before it leaves
    /// this table.
    fn forwarders<'a>(&self, group: &'a BrokerData) -> Vec<&'a String> {
        let forwarding = |addr: &String| self.forwarding(&group.cluster, addr);
        // The master's SyncStateSet. If it is empty, it is unknown, and every slave counts.
        let members: &[i64] = match group.broker_addrs.get(&MASTER_ID).map(forwarding) {
            None => &[],
            Some(Some(members)) => members,
            Some(None) => return Vec::new(), // the master takes no forwarded requests
        };
        let is_slave_in_sync = |id: &i64| *id != MASTER_ID && (members.is_empty() || members.contains(id));
        let slaves = group.broker_addrs.iter().filter(|(id, _)| is_slave_in_sync(id)).map(|(_, addr)| addr);
        slaves.filter(|addr| forwarding(addr).is_some()).collect()
    }
}

/// The queues of the only group that takes sends. `None` also if producers take their queues from another table.
fn sole_writable(route: &TopicRouteData) -> Option<&QueueData> {
    if route.order_topic_conf.is_some() || route.topic_queue_mapping_by_broker.is_some() {
        return None;
    }
    let mut writable = route.queue_datas.iter().filter(|it| it.perm & perm::WRITE != 0 && it.write_queue_nums > 0);
    let first = writable.next()?;
    if writable.next().is_none() { Some(first) } else { None }
}
