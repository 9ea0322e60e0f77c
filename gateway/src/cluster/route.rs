//! The brokers and queues of a topic, and the choice of a queue for each request. `route_lookup.rs` builds a [`Route`].
//!
//! A route has two lists. `groups` has the broker groups that can be reached now. `shares` has the number of writable
//! queues of each group, also while it is down, so that a sharding key always leads to the same queue.
use crate::api::{Code, MessageType};
use crate::base::fault::{Fault, Outcome};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::names::perm;
use uringmq_proto::sharding;

pub(crate) const MASTER_ID: i64 = 0;
/// In place of a broker's name, leaves the choice of the broker open.
pub(crate) const ANY_BROKER: &str = "";
/// The queue id with which a pop reads from all queues of a broker.
const ALL_QUEUES: i32 = -1;

/// A master and its slaves.
#[derive(Clone)]
pub(crate) struct BrokerGroup {
    pub name: String,
    /// The replicas' addresses by broker id.
    pub addresses: BTreeMap<i64, String>,
    pub read_queues: usize,
    pub write_queues: usize,
}

impl BrokerGroup {
    pub(crate) fn master(&self) -> Option<&str> {
        self.addresses.get(&MASTER_ID).map(String::as_str)
    }
}

/// A broker group's part of the queues that sharding keys are mapped to.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub queues: usize,
    /// When a NameServer last named the group, as present or as absent.
    pub listed: Instant,
}

/// Which messages of a topic must reach the broker group that has their first attempt.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Dedup {
    None,
    WithKey,
    All,
}

pub(crate) struct Route {
    /// Sorted by name.
    pub groups: Vec<BrokerGroup>,
    /// The topic's message type, or `None` if it accepts every type (`MIXED`).
    pub kind: Option<MessageType>,
    /// By broker name. It includes groups that are down, because otherwise their absence would move keys.
    pub(super) shares: BTreeMap<String, Share>,
    /// Rotates sends over the queues. If anything else advanced it, sends could always skip the same queues.
    pub(super) sends: Arc<AtomicUsize>,
    /// Whether the topic is of the type FIFO, or marked as ordered.
    pub is_ordered: bool,
    /// Whether the topic does not exist yet, and this is the route that a send would give it (`template.rs`).
    pub is_planned: bool,
    pub(super) dedup: Dedup,
    /// For messages that are deduplicated, when each unreachable broker group was first found so.
    pub(super) outages: Arc<Mutex<BTreeMap<String, Instant>>>,
}

/// The master and queue that a request is sent to.
pub(crate) struct Target<'a> {
    pub broker: &'a str,
    pub address: &'a str,
    pub queue: i32,
}

pub(crate) fn type_name(kind: MessageType) -> String {
    format!("{kind:?}").to_uppercase()
}

/// Parses the topic attribute `message.type`. `MIXED` gives `None`, and a missing or unknown value gives `Normal`.
pub(crate) fn type_named(name: Option<&str>) -> Option<MessageType> {
    if name == Some("MIXED") {
        return None;
    }
    let mut known = (MessageType::Normal as i32..).map_while(|number| MessageType::try_from(number).ok());
    let named = known.find(|kind| Some(&*type_name(*kind)) == name);
    Some(named.unwrap_or(MessageType::Normal))
}

impl Route {
    pub(crate) fn new(data: &TopicRouteData) -> Self {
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
        Route::of_groups(groups.into_values().collect())
    }

    pub(super) fn of_groups(groups: Vec<BrokerGroup>) -> Self {
        let share = |group: &BrokerGroup| Share { queues: group.write_queues, listed: Instant::now() };
        let shares = groups.iter().map(|group| (group.name.clone(), share(group))).collect();
        let sends = Arc::new(random().into());
        Route {
            groups,
            kind: None,
            shares,
            sends,
            is_ordered: false,
            is_planned: false,
            dedup: Dedup::None,
            outages: Arc::default(),
        }
    }

    /// The groups that have a master, with its address.
    pub(crate) fn masters(&self) -> impl Iterator<Item = (&BrokerGroup, &str)> + Clone {
        self.groups.iter().filter_map(|group| Some((group, group.master()?)))
    }

    /// Whether any broker group has no master, which suggests a failover in progress.
    pub(crate) fn lacks_master(&self) -> bool {
        self.groups.iter().any(|group| group.master().is_none())
    }

    /// The error for a request that has found no queue on `broker`, which may be [`ANY_BROKER`]. It is temporary
    /// if a master is missing, and `otherwise` if not.
    fn no_queue(&self, broker: &str, otherwise: Fault) -> Fault {
        // A slave that acts as master is listed as a master, but without writable queues. So a group is served only if
        // its master has all the queues of its share.
        let is_served = |name: &str, share: &Share| {
            self.masters().any(|(group, _)| group.name == name && group.write_queues >= share.queues)
        };
        let mut shares = self.shares.iter().filter(|(name, _)| broker == ANY_BROKER || *name == broker);
        let Some((name, _)) = shares.find(|(name, share)| !is_served(name, share)) else { return otherwise };
        // A group that is still listed has a slave, which may be elected. `is_unsent` makes the caller wait for that.
        if self.groups.iter().any(|group| group.name == *name) {
            return Fault { is_unsent: true, ..Fault::new(Code::HaNotAvailable, format!("{name} has no master")) };
        }
        Fault::new(Code::HaNotAvailable, format!("{name} is down; if it is retired, run `uringmq admin forgetBroker`"))
    }

    pub(super) fn no_writable_queue(&self, broker: &str) -> Fault {
        self.no_queue(broker, Fault::new(Code::Forbidden, "no writable queue"))
    }

    pub(crate) fn master_of(&self, broker: &str) -> Outcome<&str> {
        self.masters().find(|(group, _)| group.name == broker).map(|(_, address)| address).ok_or_else(|| {
            let why = format!("the topic has no queue on a broker named '{broker:.127}'");
            self.no_queue(broker, Fault::new(Code::BadRequest, why))
        })
    }

    /// Returns the queue for a sharding key. Fails while that queue is unavailable, since another would break the
    /// order.
    pub(crate) fn queue_of(&self, key: &str) -> Outcome<Target<'_>> {
        let shares = self.shares.iter().map(|(name, share)| (name, share.queues));
        let chosen = nth_queue(shares, |count| sharding::queue_of(key, count));
        let (broker, queue) = chosen.ok_or_else(|| self.no_writable_queue(ANY_BROKER))?;
        let master = self.masters().find(|(group, _)| group.name == *broker && queue < group.write_queues);
        let (_, address) = master.ok_or_else(|| self.no_writable_queue(broker))?;
        Ok(Target { broker, address, queue: queue as i32 })
    }

    /// Picks a writable queue round-robin among the masters whose address `is_wanted` accepts.
    pub(crate) fn next_queue(&self, is_wanted: impl Fn(&str) -> bool) -> Outcome<Target<'_>> {
        let masters = self.masters().filter(|(_, address)| is_wanted(address));
        let counts = masters.map(|master| (master, master.0.write_queues));
        let chosen = nth_queue(counts, |count| self.sends.fetch_add(1, Relaxed) % count);
        let ((group, address), queue) = chosen.ok_or_else(|| self.no_writable_queue(ANY_BROKER))?;
        Ok(Target { broker: &group.name, address, queue: queue as i32 })
    }

    /// Returns a pop target for all queues of the named broker. For [`ANY_BROKER`], picks a readable broker
    /// at random: with a shared rotation, consumers that take turns would each get the same broker every time.
    pub(crate) fn readable(&self, broker: &str) -> Outcome<Target<'_>> {
        let groups =
            self.masters().filter(|(group, _)| group.read_queues > 0 && (broker == ANY_BROKER || group.name == broker));
        let chosen = groups.clone().nth(if broker == ANY_BROKER { random() % groups.count().max(1) } else { 0 });
        let target = chosen.map(|(group, address)| Target { broker: &group.name, address, queue: ALL_QUEUES });
        target.ok_or_else(|| self.no_queue(broker, Fault::new(Code::Forbidden, "no readable queue")))
    }
}

fn random() -> usize {
    RandomState::new().hash_one(0u8) as usize
}

/// Numbers the queues of all `groups` consecutively, and returns the group and the queue id that `choose` picks.
fn nth_queue<T>(
    groups: impl Iterator<Item = (T, usize)> + Clone,
    choose: impl FnOnce(usize) -> usize,
) -> Option<(T, usize)> {
    let count: usize = groups.clone().map(|(_, queues)| queues).sum();
    let mut index = if count == 0 { 0 } else { choose(count) };
    for (group, queues) in groups {
        if index < queues {
            return Some((group, index));
        }
        index -= queues;
    }
    None
}
