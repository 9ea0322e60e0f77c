//! The brokers and queues of a topic.
use crate::api::{Code, MessageType};
use crate::base::fault::{Fault, Outcome};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::names::perm;
use uringmq_proto::sharding;

/// A master and its slaves.
pub struct BrokerGroup {
    pub name: String,
    /// The replicas' addresses by broker id.
    pub addresses: BTreeMap<i64, String>,
    pub read_queues: usize,
    pub write_queues: usize,
}

impl BrokerGroup {
    pub fn master(&self) -> Option<&str> {
        self.addresses.get(&0).map(String::as_str)
    }
}

pub struct Route {
    /// Sorted by name.
    pub groups: Vec<BrokerGroup>,
    /// The topic's message type, or `None` if it accepts every type (`MIXED`).
    pub kind: Option<MessageType>,
    round_robin: AtomicUsize,
}

/// The master and queue that a request is sent to.
pub struct Target<'a> {
    pub broker: &'a str,
    pub address: &'a str,
    pub queue: i32,
}

pub fn type_name(kind: MessageType) -> String {
    format!("{kind:?}").to_uppercase()
}

/// Parses the topic attribute `message.type`. `MIXED` gives `None`, and a missing or unknown value gives `Normal`.
pub fn type_named(name: Option<&str>) -> Option<MessageType> {
    let known = (MessageType::Normal as i32..).map_while(|number| MessageType::try_from(number).ok());
    let named = known.into_iter().find(|kind| Some(&*type_name(*kind)) == name);
    (name != Some("MIXED")).then_some(named.unwrap_or(MessageType::Normal))
}

impl Route {
    pub fn new(data: &TopicRouteData, round_robin: usize) -> Self {
        let mut groups = BTreeMap::new();
        for queues in &data.queue_datas {
            let brokers = data.broker_datas.iter().find(|brokers| brokers.broker_name == queues.broker_name);
            let count = |bit: i32, count: i32| if queues.perm & bit == 0 { 0 } else { count.max(0) as usize };
            let group = brokers.map(|brokers| BrokerGroup {
                name: queues.broker_name.clone(),
                addresses: brokers.broker_addrs.0.clone(),
                read_queues: count(perm::READ, queues.read_queue_nums),
                write_queues: count(perm::WRITE, queues.write_queue_nums),
            });
            groups.extend(group.map(|group| (&queues.broker_name, group)));
        }
        Route { groups: groups.into_values().collect(), kind: None, round_robin: round_robin.into() }
    }

    pub fn next_index(&self) -> usize {
        self.round_robin.fetch_add(1, Relaxed)
    }

    /// The groups that have a master, with its address.
    pub fn masters(&self) -> impl Iterator<Item = (&BrokerGroup, &str)> + Clone {
        self.groups.iter().filter_map(|group| Some((group, group.master()?)))
    }

    /// Whether any broker group has no master, which suggests a failover in progress.
    pub fn lacks_master(&self) -> bool {
        self.groups.iter().any(|group| group.master().is_none())
    }

    pub fn master_of(&self, broker: &str) -> Outcome<&str> {
        match self.groups.iter().find(|group| group.name == broker) {
            Some(group) => group.master().ok_or_else(|| Fault {
                is_unsent: true,
                ..Fault::new(Code::HaNotAvailable, format!("{broker} has no master"))
            }),
            None => {
                Err(Fault::new(Code::BadRequest, format!("the topic has no queue on a broker named '{broker:.127}'")))
            }
        }
    }

    /// Returns the queue for a sharding key. Broker groups without a master are still counted, because otherwise a
    /// failover would remap keys and break their order.
    pub fn queue_of(&self, key: &str) -> Outcome<Target<'_>> {
        nth_queue(self.groups.iter(), |count| sharding::queue_of(key, count))
    }

    /// Picks a writable queue round-robin among the masters whose address `is_wanted` accepts.
    pub fn next_queue(&self, is_wanted: impl Fn(&str) -> bool) -> Outcome<Target<'_>> {
        let groups = self.masters().filter(|(_, address)| is_wanted(address)).map(|(group, _)| group);
        nth_queue(groups, |count| self.next_index() % count)
    }

    /// Returns a pop target for all queues (id -1) of the named broker. If `broker` is empty, picks a readable broker
    /// round-robin.
    pub fn readable(&self, broker: &str) -> Outcome<Target<'_>> {
        let groups =
            self.masters().filter(|(group, _)| group.read_queues > 0 && (broker.is_empty() || group.name == broker));
        let chosen = groups.clone().nth(if broker.is_empty() { self.next_index() % groups.count().max(1) } else { 0 });
        let target = chosen.map(|(group, address)| Target { broker: &group.name, address, queue: -1 });
        target
            .ok_or_else(|| Fault { is_unsent: self.lacks_master(), ..Fault::new(Code::Forbidden, "no readable queue") })
    }
}

fn nth_queue<'a>(
    groups: impl Iterator<Item = &'a BrokerGroup> + Clone,
    choose: impl FnOnce(usize) -> usize,
) -> Outcome<Target<'a>> {
    let count: usize = groups.clone().map(|group| group.write_queues).sum();
    let mut index = if count == 0 { 0 } else { choose(count) };
    for group in groups {
        match (index.checked_sub(group.write_queues), group.master()) {
            (Some(rest), _) => index = rest,
            (None, Some(address)) => return Ok(Target { broker: &group.name, address, queue: index as i32 }),
            (None, None) => break,
        }
    }
    Err(Fault::new(Code::Forbidden, "no writable queue"))
}
