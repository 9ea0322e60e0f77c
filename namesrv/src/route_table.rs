//! The route table: topics, brokers, clusters and broker liveness. It uses no sockets, files or clock; callers pass the
//! time in milliseconds of any monotonic clock. After a restart, brokers refill it within one registration period. It
//! is used by the request handlers, by the expiry scan and when a connection closes.
//!
//! Intentional differences from Apache's NameServer:
//!
//! - A first registration with exactly one topic is accepted. `QUERY_DATA_VERSION` then reports "changed" until the
//!   broker has registered a different number of topics, so a broker that queries first still sends its full table.
//! - An unregistration is ignored if a newer registration has replaced its connection or its broker id.
//! - Write permission wiped from a broker stays wiped until it is added again or the broker is removed.
//! - A UringMQ broker's registrations also remove routes (`coverage.rs`).
mod absent_queues;
mod aliases;
mod audit;
mod coverage;
mod lookup;
mod missing;
mod outside;
#[cfg(test)]
mod tests;

pub(crate) use lookup::{UnitTopics, keep_zone};
pub(crate) use outside::HasAddresses;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use uringmq_proto::body::mapping::TopicQueueMappingInfo;
use uringmq_proto::body::register::{Coverage, Part, RegisterBrokerBody};
use uringmq_proto::body::route::{BrokerData, QueueData, TopicRouteData};
use uringmq_proto::body::topic::{DataVersion, TopicConfig};
use uringmq_proto::names::perm;
use uringmq_proto::types::ConnId;

/// The heartbeat timeout for a broker that does not specify one in its registration.
pub(crate) const BROKER_EXPIRY_MS: i64 = 120_000;
/// The id of a master.
const MASTER_ID: i64 = 0;

/// Identifies a broker instance. An address is unique within its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct BrokerKey {
    cluster: String,
    addr: String,
}

impl BrokerKey {
    fn new(cluster: &str, addr: &str) -> Self {
        BrokerKey { cluster: cluster.to_owned(), addr: addr.to_owned() }
    }
}

/// The liveness state of a registered broker.
#[derive(Clone, Debug)]
struct BrokerLiveInfo {
    name: String,
    seen_ms: i64,
    timeout_ms: i64,
    data_version: DataVersion,
    /// The connection of the latest registration. The broker is removed when it closes.
    conn: ConnId,
    /// The connection of the previous registration, while it may still be open. A late unregistration on it is ignored.
    former: Option<ConnId>,
    ha_addr: String,
    /// The routes may differ from the broker's topics until it sends its whole table.
    partial: bool,
    /// Whether the latest registration had a [`Coverage`].
    states_coverage: bool,
    /// The ids in the field `FORWARDING` of the latest registration.
    forwarding: Option<Vec<i64>>,
}

/// The settings that affect the route table. Each field mirrors the configuration key of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    pub delete_topic_with_broker_registration: bool,
    pub notify_min_broker_id_changed: bool,
    pub support_acting_master: bool,
}

/// REGISTER_BROKER with its body decoded.
#[derive(Clone, Debug)]
pub(crate) struct Registration<'a> {
    pub cluster: &'a str,
    pub name: &'a str,
    pub addr: &'a str,
    pub id: i64,
    pub ha_addr: &'a str,
    pub zone: Option<&'a str>,
    /// The broker's heartbeat timeout; [`BROKER_EXPIRY_MS`] if absent or not positive.
    pub timeout_ms: Option<i64>,
    /// The broker's `enableActingMaster` flag. Old brokers omit it, which counts as false.
    pub acting_master: Option<bool>,
    pub body: &'a RegisterBrokerBody,
    pub conn: ConnId,
}

/// The result of a registration: data for the response, and a notification to send to the broker's group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registered {
    /// The master's address and HA address, if the registering broker is a slave and its master is alive.
    pub master: Option<(String, String)>,
    pub notice: Option<MinIdNotice>,
}

/// A `NOTIFY_MIN_BROKER_ID_CHANGE` request to send on the connections in `to`, because the smallest id of a broker
/// group changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MinIdNotice {
    pub to: Vec<ConnId>,
    pub broker_name: String,
    pub min_id: i64,
    pub min_addr: String,
    pub offline_addr: Option<String>,
    pub ha_addr: Option<String>,
}

/// The result of `QUERY_DATA_VERSION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VersionAnswer {
    pub changed: bool,
    pub stored: Option<DataVersion>,
}

#[derive(Debug, Default)]
pub(crate) struct RouteTable {
    rules: Rules,
    /// Queue data by topic, then by broker name.
    topics: BTreeMap<String, BTreeMap<String, QueueData>>,
    /// Broker name to its addresses.
    brokers: BTreeMap<String, BrokerData>,
    /// Cluster to broker names.
    clusters: BTreeMap<String, BTreeSet<String>>,
    live: HashMap<BrokerKey, BrokerLiveInfo>,
    outside: HashMap<BrokerKey, String>,
    filter_servers: HashMap<BrokerKey, Vec<String>>,
    /// Static topic mappings by topic, then by broker name.
    mappings: BTreeMap<String, BTreeMap<String, TopicQueueMappingInfo>>,
    /// The names of brokers whose write permission has been wiped and not yet restored.
    wiped: BTreeSet<String>,
    /// The topics received so far of a multi-part registration, by broker name. Used only with
    /// `deleteTopicWithBrokerRegistration`, for brokers that state no [`Coverage`].
    gathered: HashMap<String, BTreeSet<String>>,
    missing: missing::Missing,
    absent: absent_queues::AbsentQueues,
    aliased: aliases::AliasedTopics,
}

impl RouteTable {
    pub(crate) fn new(rules: Rules) -> Self {
        RouteTable { rules, ..RouteTable::default() }
    }

    /// The numbers of live brokers and of topics.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        (self.live.len(), self.topics.len())
    }

    /// Replaces the settings. They apply to later operations; existing entries are not revisited.
    pub(crate) fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Applies a broker's registration. `part` identifies it as an incremental update or as one part of a multi-part
    /// registration. Removes the group's routes that `coverage` includes but the registration lacks.
    pub(crate) fn register_covering(
        &mut self,
        reg: &Registration<'_>,
        part: Option<Part>,
        coverage: Option<&Coverage>,
        now_ms: i64,
    ) -> Registered {
        let key = BrokerKey::new(reg.cluster, reg.addr);
        if coverage.is_some() && self.is_overtaken(reg, &key) {
            self.heartbeat(reg.cluster, reg.addr, now_ms);
            return Registered::default();
        }
        let version = reg.body.topic_config_serialize_wrapper.data_version;
        if self.is_outdated(reg, version) {
            self.live.remove(&key);
            return Registered::default();
        }
        let group = self.join(reg);
        // Only a master, or the lowest-id slave of a group without a master, may change topics.
        if reg.id == MASTER_ID || group.prime_slave {
            match coverage {
                Some(coverage) => self.remove_unlisted(reg, coverage),
                None => self.drop_absent_topics(reg, part),
            }
            self.write_topics(reg, &key, &group);
        }
        if reg.id == MASTER_ID && matches!(part, None | Some(Part::Last)) {
            self.absent.forget(reg.name);
        }
        let former = self.live.get(&key);
        let was_partial = group.first || former.is_none_or(|live| live.partial);
        let partial = match (coverage, part) {
            (None, _) => was_partial && reg.body.topic_config_serialize_wrapper.topic_config_table.len() == 1,
            (Some(_), None | Some(Part::First)) => false,
            (Some(_), Some(_)) => was_partial || group.displaces,
        };
        let live = BrokerLiveInfo {
            name: reg.name.to_owned(),
            seen_ms: now_ms,
            timeout_ms: reg.timeout_ms.filter(|ms| *ms > 0).unwrap_or(BROKER_EXPIRY_MS),
            data_version: version,
            conn: reg.conn,
            former: former.and_then(|live| if live.conn == reg.conn { live.former } else { Some(live.conn) }),
            ha_addr: reg.ha_addr.to_owned(),
            partial,
            states_coverage: coverage.is_some(),
            forwarding: None,
        };
        self.live.insert(key.clone(), live);
        match reg.body.filter_server_list.as_deref() {
            None => {}
            Some([]) => drop(self.filter_servers.remove(&key)),
            Some(servers) => drop(self.filter_servers.insert(key, servers.to_vec())),
        }
        Registered {
            master: if reg.id == MASTER_ID { None } else { self.live_master(reg) },
            notice: if group.min_changed { self.notice(reg.name, None, Some(reg.ha_addr.to_owned())) } else { None },
        }
    }

    /// Whether the registration is stale, because a live broker at another address holds the same broker id with a
    /// higher state version.
    fn is_outdated(&self, reg: &Registration<'_>, version: DataVersion) -> bool {
        let holder = self.brokers.get(reg.name).and_then(|broker| broker.broker_addrs.get(&reg.id));
        let Some(holder) = holder.filter(|holder| *holder != reg.addr) else { return false };
        let live = self.live.get(&BrokerKey::new(reg.cluster, holder));
        live.is_some_and(|live| live.data_version.state_version > version.state_version)
    }

    /// Adds the broker to its cluster and to its broker group, under its id and address.
    fn join(&mut self, reg: &Registration<'_>) -> GroupStatus {
        self.clusters.entry(reg.cluster.to_owned()).or_default().insert(reg.name.to_owned());
        let known = self.brokers.contains_key(reg.name);
        let broker = self.brokers.entry(reg.name.to_owned()).or_insert_with(|| BrokerData {
            broker_name: reg.name.to_owned(),
            cluster: reg.cluster.to_owned(),
            ..BrokerData::default()
        });
        broker.enable_acting_master = reg.acting_master.unwrap_or(false);
        broker.zone_name = reg.zone.map(str::to_owned);
        let min_before = broker.broker_addrs.keys().next().copied().unwrap_or(0);
        let is_new_address = broker.broker_addrs.values().all(|addr| addr != reg.addr);
        // After a change between master and slave, remove the address from the broker's previous id.
        broker.broker_addrs.retain(|id, addr| *id == reg.id || addr != reg.addr);
        let replaced = broker.broker_addrs.insert(reg.id, reg.addr.to_owned());
        match &replaced {
            _ if is_new_address => {
                self.missing.returned(&BrokerKey::new(reg.cluster, reg.addr), reg.name, replaced.is_none())
            }
            // A promoted slave has displaced its master, which is missing until it registers as a slave.
            Some(old) if old != reg.addr => self.missing.add(&BrokerKey::new(reg.cluster, old), reg.name, reg.id),
            _ => {}
        }
        let min_now = broker.broker_addrs.keys().next().copied();
        GroupStatus {
            first: !known || replaced.is_none(),
            displaces: replaced.is_some_and(|old| old != reg.addr),
            min_changed: reg.id < min_before,
            prime_slave: reg.acting_master.is_some() && reg.id != MASTER_ID && min_now == Some(reg.id),
            acting: broker.enable_acting_master,
        }
    }

    /// Stores the topics of a registration.
    fn write_topics(&mut self, reg: &Registration<'_>, key: &BrokerKey, group: &GroupStatus) {
        let wrapper = &reg.body.topic_config_serialize_wrapper;
        let is_behind =
            |live: &BrokerLiveInfo| live.data_version != wrapper.data_version || (live.states_coverage && live.partial);
        let changed = group.first || self.live.get(key).is_none_or(is_behind);
        let no_write = (group.prime_slave && group.acting) || self.wiped.contains(reg.name);
        for (name, topic) in &wrapper.topic_config_table {
            let known = self.topics.get(name).is_some_and(|brokers| brokers.contains_key(reg.name));
            if changed || !known {
                self.put_queue_data(name, queue_data(reg.name, topic, no_write));
                self.aliased.set(name, reg.name, topic.has_aliases());
            }
        }
        for (topic, info) in wrapper.topic_queue_mapping_info_map.iter().flatten() {
            let brokers = self.mappings.entry(topic.clone()).or_default();
            if changed || !brokers.contains_key(&info.bname) {
                brokers.insert(info.bname.clone(), info.clone());
            }
        }
    }

    /// Accumulates topic names over the parts of a registration. Returns the broker's full set of topics once it is
    /// complete.
    fn gather(
        &mut self,
        broker: &str,
        part: Option<Part>,
        table: &BTreeMap<String, TopicConfig>,
    ) -> Option<BTreeSet<String>> {
        let names = table.keys().cloned();
        match part {
            // A registration with a single topic updates that topic and is not a full list.
            None if table.len() > 1 => return Some(names.collect()),
            None | Some(Part::Changed) => {}
            Some(Part::First) => drop(self.gathered.insert(broker.to_owned(), names.collect())),
            Some(Part::Middle | Part::Last) => self.gathered.get_mut(broker)?.extend(names),
        }
        (part == Some(Part::Last)).then(|| self.gathered.remove(broker))?
    }

    /// Applies `deleteTopicWithBrokerRegistration`, which spares a broker with static topics, as Apache's does.
    fn drop_absent_topics(&mut self, reg: &Registration<'_>, part: Option<Part>) {
        let wrapper = &reg.body.topic_config_serialize_wrapper;
        let has_static_topics = wrapper.topic_queue_mapping_info_map.as_ref().is_some_and(|map| !map.is_empty());
        if !self.rules.delete_topic_with_broker_registration || has_static_topics {
            self.gathered.remove(reg.name);
            return;
        }
        let Some(all) = self.gather(reg.name, part, &wrapper.topic_config_table) else { return };
        let absent =
            self.topics.iter().filter(|(topic, groups)| groups.contains_key(reg.name) && !all.contains(*topic));
        for topic in Vec::from_iter(absent.map(|(topic, _)| topic.clone())) {
            self.remove_route(&topic, reg.name);
        }
    }

    fn put_queue_data(&mut self, topic: &str, data: QueueData) {
        match self.topics.get_mut(topic) {
            Some(brokers) => drop(brokers.insert(data.broker_name.clone(), data)),
            None => {
                let brokers = BTreeMap::from([(data.broker_name.clone(), data)]);
                self.topics.insert(topic.to_owned(), brokers);
            }
        }
    }

    /// Returns the address and HA address of the master of the registering broker's group, if that master is alive.
    fn live_master(&self, reg: &Registration<'_>) -> Option<(String, String)> {
        let addr = self.brokers.get(reg.name)?.broker_addrs.get(&MASTER_ID)?;
        let live = self.live.get(&BrokerKey::new(reg.cluster, addr))?;
        Some((addr.clone(), live.ha_addr.clone()))
    }

    /// Handles `UNREGISTER_BROKER` received on `conn`. The request is ignored if a newer registration has replaced that
    /// connection or broker id, so that a late request cannot remove current routes.
    pub(crate) fn unregister(
        &mut self,
        cluster: &str,
        addr: &str,
        name: &str,
        id: i64,
        conn: ConnId,
    ) -> Option<MinIdNotice> {
        let key = BrokerKey::new(cluster, addr);
        if self.live.get(&key).is_some_and(|live| live.former == Some(conn)) {
            return None;
        }
        let held = self.brokers.get(name).and_then(|broker| broker.broker_addrs.get(&id));
        if held.is_some_and(|held| held == addr) { self.remove(&key, name) } else { None }
    }

    /// Removes the brokers whose latest registration arrived on the closed connection.
    pub(crate) fn connection_closed(&mut self, conn: ConnId) -> Vec<MinIdNotice> {
        for live in self.live.values_mut().filter(|live| live.former == Some(conn)) {
            live.former = None;
        }
        self.remove_all(|live| live.conn == conn)
    }

    /// Removes the brokers whose heartbeat has timed out. Returns their connections, which the caller must close, and
    /// the notifications to send.
    pub(crate) fn expire(&mut self, now_ms: i64) -> (Vec<ConnId>, Vec<MinIdNotice>) {
        self.missing.expire();
        self.absent.expire();
        self.expire_outside();
        self.expire_aliases();
        let late = |live: &BrokerLiveInfo| now_ms.saturating_sub(live.seen_ms) > live.timeout_ms;
        let conns = self.live.values().filter(|live| late(live)).map(|live| live.conn).collect();
        (conns, self.remove_all(late))
    }

    fn remove_all(&mut self, gone: impl Fn(&BrokerLiveInfo) -> bool) -> Vec<MinIdNotice> {
        let mut gone: Vec<(BrokerKey, String)> = self
            .live
            .iter()
            .filter(|(_, live)| gone(live))
            .map(|(key, live)| (key.clone(), live.name.clone()))
            .collect();
        gone.sort();
        gone.iter().filter_map(|(key, name)| self.remove(key, name)).collect()
    }

    /// Removes one broker instance from every table.
    fn remove(&mut self, key: &BrokerKey, name: &str) -> Option<MinIdNotice> {
        self.live.remove(key);
        self.filter_servers.remove(key);
        if self.brokers.get(name)?.broker_addrs.get(&MASTER_ID) == Some(&key.addr) {
            self.record_absent_queues(name);
        }
        let broker = self.brokers.get_mut(name)?;
        let min_before = broker.broker_addrs.keys().next().copied();
        let held = broker.broker_addrs.iter().find(|(_, addr)| **addr == key.addr).map(|(id, _)| *id);
        broker.broker_addrs.retain(|_, addr| *addr != key.addr);
        if let Some(id) = held {
            self.missing.add(key, name, id);
        }
        if broker.broker_addrs.is_empty() {
            self.forget(name);
            return None;
        }
        let acting = broker.enable_acting_master;
        if acting && !broker.broker_addrs.contains_key(&MASTER_ID) {
            self.topics
                .values_mut()
                .filter_map(|brokers| brokers.get_mut(name))
                .for_each(|data| data.perm &= !perm::WRITE);
        }
        if !acting || held.is_none() || held != min_before {
            return None;
        }
        self.notice(name, Some(key.addr.clone()), None)
    }

    /// Removes a broker group and its routes, after its last instance has been removed.
    fn forget(&mut self, name: &str) {
        self.brokers.remove(name);
        self.wiped.remove(name);
        self.gathered.remove(name);
        self.clusters.retain(|_, names| {
            names.remove(name);
            !names.is_empty()
        });
        let mut had = BTreeSet::new();
        self.topics.retain(|topic, brokers| {
            had.extend(brokers.remove(name).map(|_| topic.clone()));
            !brokers.is_empty()
        });
        self.missing.add_topics(name, had);
        let topics = &self.topics;
        self.mappings.retain(|topic, _| topics.contains_key(topic));
    }

    /// Builds the notification about a broker group's new smallest id. Returns `None` if `notifyMinBrokerIdChanged` is
    /// off.
    fn notice(&self, name: &str, offline_addr: Option<String>, ha_addr: Option<String>) -> Option<MinIdNotice> {
        if !self.rules.notify_min_broker_id_changed {
            return None;
        }
        let broker = self.brokers.get(name)?;
        let (min_id, min_addr) = broker.broker_addrs.iter().next()?;
        let everyone = offline_addr.is_some() || broker.broker_addrs.len() == 1;
        let targets = broker.broker_addrs.iter().filter(|(id, _)| everyone || *id != min_id);
        let conn = |addr: &String| Some(self.live.get(&BrokerKey::new(&broker.cluster, addr))?.conn);
        Some(MinIdNotice {
            to: targets.filter_map(|(_, addr)| conn(addr)).collect(),
            broker_name: name.to_owned(),
            min_id: *min_id,
            min_addr: min_addr.clone(),
            offline_addr,
            ha_addr,
        })
    }

    /// Handles `BROKER_HEARTBEAT`: restarts the timeout of a registered broker. Unknown brokers are ignored.
    pub(crate) fn heartbeat(&mut self, cluster: &str, addr: &str, now_ms: i64) {
        if let Some(live) = self.live.get_mut(&BrokerKey::new(cluster, addr)) {
            live.seen_ms = now_ms;
        }
    }

    /// Handles `QUERY_DATA_VERSION`: reports whether the broker must register again. If not, the request counts as a
    /// heartbeat.
    pub(crate) fn query_data_version(
        &mut self,
        cluster: &str,
        addr: &str,
        version: DataVersion,
        now_ms: i64,
    ) -> VersionAnswer {
        let Some(live) = self.live.get_mut(&BrokerKey::new(cluster, addr)) else {
            return VersionAnswer { changed: true, stored: None };
        };
        let changed = live.partial || live.data_version != version;
        if !changed {
            live.seen_ms = now_ms;
        }
        VersionAnswer { changed, stored: Some(live.data_version) }
    }

    /// Handles `REGISTER_TOPIC_IN_NAMESRV`. Changes nothing unless every broker in `route` is registered.
    pub(crate) fn register_topic(&mut self, topic: &str, route: &TopicRouteData) {
        let known = |data: &QueueData| self.brokers.contains_key(&data.broker_name);
        if topic.is_empty() || !route.queue_datas.iter().all(known) {
            return;
        }
        for data in &route.queue_datas {
            let mut data = data.clone();
            if self.wiped.contains(&data.broker_name) {
                data.perm &= !perm::WRITE;
            }
            self.want_whole_table(&data.broker_name);
            self.put_queue_data(topic, data);
        }
    }

    /// Deletes a topic's routes: only those on the brokers of `cluster` if it is given, otherwise all. A broker that
    /// still has the topic restores its route with its next whole table.
    pub(crate) fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        self.missing.delete_topic(topic);
        self.absent.delete_topic(topic);
        let Some(groups) = self.topics.get(topic) else { return };
        let mut groups = Vec::from_iter(groups.keys().cloned());
        if let Some(cluster) = cluster {
            groups.retain(|group| self.clusters.get(cluster).is_some_and(|names| names.contains(group)));
        }
        for group in &groups {
            self.remove_route(topic, group);
            self.want_whole_table(group);
        }
    }

    /// Removes write permission from all topics of a broker, including those in later registrations. Returns the number
    /// of topics.
    pub(crate) fn wipe_write_perm(&mut self, broker: &str) -> usize {
        if self.brokers.contains_key(broker) {
            self.wiped.insert(broker.to_owned());
        }
        self.each_queue_data(broker, |data| data.perm &= !perm::WRITE)
    }

    /// Sets the permission of all topics of a broker to exactly read and write. Returns the number of topics.
    pub(crate) fn add_write_perm(&mut self, broker: &str) -> usize {
        self.wiped.remove(broker);
        self.each_queue_data(broker, |data| data.perm = perm::READ | perm::WRITE)
    }

    fn each_queue_data(&mut self, broker: &str, mut change: impl FnMut(&mut QueueData)) -> usize {
        let mut count = 0;
        for data in self.topics.values_mut().filter_map(|brokers| brokers.get_mut(broker)) {
            change(data);
            count += 1;
        }
        count
    }
}

/// A broker's status in its group after `join`.
struct GroupStatus {
    /// The broker name, or this id under that name, was not registered before.
    first: bool,
    /// Another address had this id.
    displaces: bool,
    min_changed: bool,
    /// The broker is the lowest-id slave of a group without a master, and its registration has the `enableActingMaster`
    /// field.
    prime_slave: bool,
    acting: bool,
}

fn queue_data(broker: &str, topic: &TopicConfig, no_write: bool) -> QueueData {
    QueueData {
        broker_name: broker.to_owned(),
        perm: if no_write { topic.perm & !perm::WRITE } else { topic.perm },
        read_queue_nums: topic.read_queue_nums,
        topic_sys_flag: topic.topic_sys_flag,
        write_queue_nums: topic.write_queue_nums,
    }
}
