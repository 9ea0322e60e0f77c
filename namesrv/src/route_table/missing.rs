//! Remembers the brokers that have left the route table, so that operators' tools can report them. Clients never see
//! these entries.
use super::{BrokerKey, RouteTable};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use uringmq_proto::body::on_call::MissingBroker;

pub(super) const KEPT: Duration = Duration::from_secs(7 * 86_400);
/// The maximum number of missing brokers that are remembered. Beyond it, the oldest entry is dropped.
pub(super) const BROKERS_MAX: usize = 256;

#[derive(Debug)]
struct Absence {
    key: BrokerKey,
    name: String,
    id: i64,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Missing {
    /// The missing brokers, oldest first.
    brokers: Vec<Absence>,
    /// The topics of each broker group that has no replica left.
    topics: BTreeMap<String, BTreeSet<String>>,
}

impl Missing {
    pub(crate) fn add(&mut self, key: &BrokerKey, name: &str, id: i64) {
        if self.brokers.len() == BROKERS_MAX {
            self.brokers.remove(0);
        }
        self.brokers.push(Absence { key: key.clone(), name: name.to_owned(), id, since: Instant::now() });
        self.expire();
    }

    pub(crate) fn add_topics(&mut self, name: &str, topics: BTreeSet<String>) {
        self.topics.insert(name.to_owned(), topics);
    }

    /// Records that the broker at `key` has joined the group `name`, and stops reporting it as missing. If its address
    /// is unknown but it adds a replica to the group, it counts as the replacement of the group's oldest missing
    /// broker, as after a move to a new pod.
    pub(crate) fn returned(&mut self, key: &BrokerKey, name: &str, adds_replica: bool) {
        let same_address = self.brokers.iter().position(|absence| absence.key == *key);
        let same_group = self.brokers.iter().position(|absence| adds_replica && absence.name == name);
        if let Some(index) = same_address.or(same_group) {
            self.brokers.remove(index);
        }
        self.topics.remove(name);
        self.expire();
    }

    pub(crate) fn delete_topic(&mut self, topic: &str) {
        self.topics.values_mut().for_each(|topics| _ = topics.remove(topic));
    }

    pub(crate) fn expire(&mut self) {
        self.brokers.retain(|absence| absence.since.elapsed() < KEPT);
        self.topics.retain(|name, _| self.brokers.iter().any(|absence| absence.name == *name));
    }
}

fn row_of(key: &BrokerKey, name: &str, id: i64) -> MissingBroker {
    let mut row = MissingBroker::default();
    row.cluster.clone_from(&key.cluster);
    row.address.clone_from(&key.addr);
    row.name = name.to_owned();
    row.id = id;
    row
}

impl RouteTable {
    /// Lists the registered and the missing brokers, by address.
    pub(crate) fn known_brokers(&self) -> Vec<MissingBroker> {
        let mut all = Vec::from_iter(self.missing.brokers.iter().map(|it| row_of(&it.key, &it.name, it.id)));
        for (name, group) in &self.brokers {
            for (id, address) in group.broker_addrs.iter() {
                all.push(row_of(&BrokerKey::new(&group.cluster, address), name, *id));
            }
        }
        all.sort_by(|a, b| a.address.cmp(&b.address));
        all.dedup_by(|a, b| a.address == b.address);
        all
    }

    /// Reports these brokers as missing until they register.
    pub(crate) fn expect_brokers(&mut self, brokers: &[MissingBroker]) {
        for broker in brokers {
            self.missing.add(&BrokerKey::new(&broker.cluster, &broker.address), &broker.name, broker.id);
        }
    }

    /// Lists the missing brokers. With `topic`, only those whose absence leaves queues of that topic without a replica.
    pub(crate) fn missing_brokers(&self, topic: Option<&str>) -> Vec<MissingBroker> {
        let Missing { brokers, topics } = &self.missing;
        let is_wanted = |absence: &&Absence| {
            // A group that left before this NameServer started may have had any topic.
            let is_gone = !self.brokers.contains_key(&absence.name);
            let Some(topic) = topic else { return true };
            topics.get(&absence.name).map_or(is_gone, |all| all.contains(topic))
        };
        let row = |absence: &Absence| {
            let mut row = row_of(&absence.key, &absence.name, absence.id);
            row.missing_for_ms = absence.since.elapsed().as_millis() as i64;
            row.is_group_gone = !self.brokers.contains_key(&absence.name);
            row
        };
        brokers.iter().filter(is_wanted).map(row).collect()
    }

    /// Stops reporting the missing brokers for whose group and address `is_removed` holds. Returns their number.
    pub(crate) fn forget_removed(&mut self, is_removed: impl Fn(&str, &str) -> bool) -> usize {
        self.missing.brokers.extract_if(.., |absence| is_removed(&absence.name, &absence.key.addr)).count()
    }

    /// Stops reporting the missing brokers of a group. Returns their number.
    pub(crate) fn forget_missing(&mut self, name: &str) -> usize {
        let count = self.missing.brokers.extract_if(.., |absence| absence.name == name).count();
        self.missing.expire();
        self.absent.forget(name);
        count
    }
}
