//! Lite topics: light queues named `%LMQ%$<parent>$<name>`. Clients subscribe to them individually and pop from all of
//! them in one request; each queue is delivered in order. Offsets and in-flight messages are tracked as for ordered
//! pops, on the shard that owns the queue. Checked against Apache's broker 5.5.0.
//!
//! - [`registry`]: subscriptions, and the queues that may have messages ([`agenda`]); in-memory state of shard 0.
//! - [`expiry`]: removes idle lite topics and inactive clients.
pub(crate) mod agenda;
pub(crate) mod expiry;
pub(crate) mod registry;
pub(crate) mod waiters;

use crate::base::error::BrokerError;
use crate::control::{self, Control};
use crate::delivery::light_queues::Sends;
use crate::delivery::lite::waiters::Waiters;
use crate::delivery::pop::Pop;
use crate::metadata::attributes;
use crate::metadata::snapshot::{Group, Topic};
use crate::shard::Shard;
use crate::shard::components::{Component, Slot};
use crate::shard::mesh::Msg;
use crate::shard::queues::Queue;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_proto::codes::response as code;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_store::io::turn::AsyncLock;

/// The lite topic state of one shard.
#[derive(Default)]
pub(crate) struct Lite {
    /// All clients' subscriptions. Used on shard 0 only.
    pub registry: RefCell<registry::Registry>,
    /// Long-polling lite pop requests. Used on shard 0 only.
    pub(crate) waiters: Waiters,
    /// Held while subscriptions change, which may take several awaits; shard 0 only.
    pub(crate) subscribing: AsyncLock,
    /// Keeps a lite topic from expiring while this shard sends to it.
    pub sends: Sends,
}

impl Component for Lite {
    const SLOT: Slot = Slot::Lite;
}

/// If `queue` is a lite topic, notifies shard 0 that its subscribers should check it for messages. At most one
/// notification per queue is in flight. Call on the queue's owner.
pub(crate) fn announce(owner: &Shard, queue: &Queue) {
    let Some(in_flight) = &queue.lite_notice else { return };
    if owner.id == 0 {
        return notify_subscribers(owner, &queue.topic.name);
    }
    if !in_flight.swap(true, Ordering::AcqRel) {
        let (in_flight, name) = (in_flight.clone(), queue.topic.name.clone());
        let notice = move |shard: Rc<Shard>| {
            in_flight.store(false, Ordering::Release);
            notify_subscribers(&shard, &name);
        };
        owner.mesh.push(0, Msg::Run(Box::new(notice)));
    }
}

fn notify_subscribers(shard: &Shard, queue: &Arc<str>) {
    shard.assert_shard_zero();
    shard
        .get::<Lite>()
        .registry
        .borrow_mut()
        .announce(queue, |group, client| shard.get::<Lite>().waiters.wake(group, client));
}

/// Makes `client`, or every client of the group if `None`, check all its subscribed lite topics for messages again.
/// Call on shard 0.
pub(crate) fn look_again(shard: &Shard, parent: &str, group: &str, client: Option<&str>) {
    if let Some(members) = shard.get::<Lite>().registry.borrow_mut().members_mut(parent, group) {
        members.look_again(client, shard.get::<Control>().topics.borrow().lites_of(parent).map(|topic| &topic.name));
    }
    shard.get::<Lite>().waiters.wake(group, None);
}

/// Whether the queue belongs to a lite topic. Call on the queue's owner.
pub(crate) fn is_lite(owner: &Shard, key: QueueKey) -> bool {
    owner.queues.get(key).is_some_and(|queue| queue.lite_notice.is_some())
}

/// Removes a deleted group's lite subscriptions and its in-flight state on lite topics. Call on shard 0.
pub(crate) async fn forget_group(shard: &Rc<Shard>, group: &str) {
    shard.assert_shard_zero();
    shard.get::<Lite>().registry.borrow_mut().retain(|_, known| known != group);
    shard.get::<Lite>().waiters.wake(group, None);
    let group: Arc<str> = group.into();
    let forget = move |s: Rc<Shard>| {
        for queue in s.queues.all().iter().filter(|queue| queue.lite_notice.is_some()) {
            s.get::<Pop>().orders.forget(queue.key, &group);
        }
        async {}
    };
    shard.run_on_all(forget).await;
}

pub(crate) fn invalid(remark: String) -> BrokerError {
    BrokerError::refused(code::INVALID_PARAMETER, remark)
}

/// Returns the light queue name of the lite topic `lite` under `parent`.
///
/// # Errors
/// Fails with the response code `code` if the name is invalid. The remark names the request field `field`.
pub(crate) fn queue_name(parent: &str, lite: &str, (field, code): (&str, i32)) -> Result<String, BrokerError> {
    names::check_lite(parent, lite).map_err(|e| BrokerError::refused(code, format!("{field}: {e}")))?;
    Ok(names::lite_queue(parent, lite))
}

/// Looks up a parent topic, and checks that its message type is `LITE`.
pub(crate) fn find_parent(shard: &Shard, name: &str) -> Result<Arc<Topic>, BrokerError> {
    let topic = shard.topic(name).ok_or_else(|| BrokerError::NoTopic(name.into()))?;
    if attributes::is_lite(&topic.config) {
        Ok(topic)
    } else {
        Err(invalid(format!("topic[{name}] is not a lite topic: message.type must be LITE")))
    }
}

/// Looks up a subscription group, and creates it if automatic creation is allowed. Call on shard 0.
pub(crate) fn find_group(shard: &Shard, name: &str) -> Result<Arc<Group>, BrokerError> {
    let known = || shard.groups.borrow().get(name).cloned();
    let made = || control::ensure_group(shard, name).and_then(|_| known());
    known().or_else(made).ok_or_else(|| BrokerError::NoGroup(name.into()))
}

/// Checks that the group's `lite.bind.topic` attribute is `parent`.
///
/// # Errors
/// Fails if the group does not exist or is not bound to `parent`.
pub(crate) fn check_bound(shard: &Shard, group: &str, parent: &str) -> Result<(), BrokerError> {
    let groups = shard.groups.borrow();
    match groups.get(group).and_then(|group| attributes::lite_parent(&group.config.attributes)) {
        Some(bound) if bound == parent => Ok(()),
        _ => Err(invalid(format!("group[{group}] is not bound to the topic: lite.bind.topic must be {parent}"))),
    }
}
