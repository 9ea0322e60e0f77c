//! Remembers the writable queues of broker groups whose master has left. Gateways go on counting them, so that a
//! message group keeps its queue.
use super::RouteTable;
use super::missing::{BROKERS_MAX, KEPT};
use std::collections::BTreeMap;
use std::time::Instant;
use uringmq_proto::names::perm;

#[derive(Debug)]
struct Absence {
    since: Instant,
    queues_by_topic: BTreeMap<String, i32>,
}

/// The absences by broker name.
#[derive(Debug, Default)]
pub(super) struct AbsentQueues(BTreeMap<String, Absence>);

impl AbsentQueues {
    pub(crate) fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn delete_topic(&mut self, topic: &str) {
        self.0.values_mut().for_each(|absence| _ = absence.queues_by_topic.remove(topic));
    }

    pub(crate) fn expire(&mut self) {
        self.0.retain(|_, absence| absence.since.elapsed() < KEPT);
    }
}

impl RouteTable {
    /// Call before the routes of the group `name` reflect that its master has left.
    pub(super) fn record_absent_queues(&mut self, name: &str) {
        let queues = self.topics.iter().filter_map(|(topic, brokers)| Some((topic, brokers.get(name)?)));
        let writable = queues.filter(|(_, data)| data.perm & perm::WRITE != 0 && data.write_queue_nums > 0);
        let queues_by_topic = writable.map(|(topic, data)| (topic.clone(), data.write_queue_nums)).collect();
        let all = &mut self.absent.0;
        all.insert(name.to_owned(), Absence { since: Instant::now(), queues_by_topic });
        if all.len() > BROKERS_MAX {
            let oldest = all.values().map(|absence| absence.since).min();
            all.retain(|_, absence| Some(absence.since) != oldest);
        }
    }

    /// The number of writable queues that `topic` had on each broker group whose master is absent.
    pub(crate) fn absent_queues(&self, topic: &str) -> BTreeMap<&str, i32> {
        let all = self.absent.0.iter();
        all.filter_map(|(name, absence)| Some((name.as_str(), *absence.queues_by_topic.get(topic)?))).collect()
    }
}
