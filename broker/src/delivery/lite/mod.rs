//! Lite topics: light queues named `%LMQ%$<parent>$<name>`. Clients subscribe to them individually and pop from all of
//! them in one request; each queue is delivered in order. Offsets and in-flight messages are tracked as for ordered
//! pops, on the shard that owns the queue. Checked against Apache's broker 5.5.0.
//!
//! - [`Registry`]: subscriptions, and the queues that may have messages; in-memory state of shard 0.
//! - [`waiters`]: the pops that wait for messages.
//! - [`expiry`]: removes idle lite topics and inactive clients.
pub(crate) mod expiry;
pub(crate) mod waiters;

use crate::control::{self, Control};
use crate::delivery::light_queues::LightQueues;
use crate::delivery::lite::waiters::Waiters;
use crate::delivery::pop::Pop;
use std::cell::RefCell;
use std::cell::RefMut;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uringmq_broker_rules::lite::registry::Registry;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::{Group, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::sharded::Remote;
use uringmq_broker_shard::sharded::Sharded;
use uringmq_proto::codes::response as code;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_store::io::turn::AsyncLock;

/// The lite topic state of one shard.
pub(crate) struct Lite {
    pub(crate) shard: Rc<Shard>,
    pub(crate) shards: Sharded<Lite>,
    control: Remote<Control>,
    light_queues: &'static LightQueues,
    pop: &'static Pop,

    registry: RefCell<Registry>,
    /// Long-polling lite pop requests. Used on shard 0 only.
    pub(crate) waiters: Waiters,
    /// Held while subscriptions change, which may take several awaits; shard 0 only.
    pub(crate) subscribing: AsyncLock,
}

impl Lite {
    pub(crate) fn new(
        shards: Sharded<Lite>,
        control: Remote<Control>,
        light_queues: &'static LightQueues,
        pop: &'static Pop,
    ) -> Self {
        Lite {
            shard: shards.shard().clone(),
            shards,
            control,
            light_queues,
            pop,
            registry: Default::default(),
            waiters: Default::default(),
            subscribing: Default::default(),
        }
    }

    /// All clients' subscriptions.
    #[track_caller]
    pub(crate) fn registry(&self) -> RefMut<'_, Registry> {
        self.shard.assert_shard_zero();
        self.registry.borrow_mut()
    }
}

/// If `queue` is a lite topic, notifies shard 0 that its subscribers should check it for messages. At most one
/// notification per queue is in flight. Call on the queue's owner.
pub(crate) fn announce(lite: &Lite, queue: &Queue) {
    let Some(in_flight) = &queue.lite_notice else { return };
    if lite.shard.id == 0 {
        return notify_subscribers(lite, &queue.topic.name);
    }
    if !in_flight.swap(true, Ordering::AcqRel) {
        let (in_flight, name) = (in_flight.clone(), queue.topic.name.clone());
        let notice = move |lite: &'static Lite| {
            in_flight.store(false, Ordering::Release);
            notify_subscribers(lite, &name);
        };
        lite.shards.post(0, notice);
    }
}

fn notify_subscribers(lite: &Lite, queue: &Arc<str>) {
    lite.registry().announce(queue, |group, client| lite.waiters.wake(group, client));
}

/// Makes `client`, or every client of the group if `None`, check all its subscribed lite topics for messages again.
/// Call on shard 0.
pub(crate) fn look_again(lite: &Lite, parent: &str, group: &str, client: Option<&str>) {
    if let Some(members) = lite.registry().members_mut(parent, group) {
        members.look_again(client, lite.control.local().topics.borrow().lites_of(parent).map(|topic| &topic.name));
    }
    lite.waiters.wake(group, None);
}

/// Whether the queue belongs to a lite topic. Call on the queue's owner.
pub(crate) fn is_lite(owner: &Shard, key: QueueKey) -> bool {
    owner.queues.get(key).is_some_and(|queue| queue.lite_notice.is_some())
}

/// Removes a deleted group's lite subscriptions and its in-flight state on lite topics. Call on shard 0.
pub(crate) async fn forget_group(lite: &Lite, group: &str) {
    lite.registry().retain(|_, known| known != group);
    lite.waiters.wake(group, None);
    let group: Arc<str> = group.into();
    let forget = move |pop: &'static Pop| {
        for queue in pop.shard.queues.all().iter().filter(|queue| queue.lite_notice.is_some()) {
            pop.orders.forget(queue.key, &group);
        }
        async {}
    };
    lite.pop.shards.run_on_all(forget).await;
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
pub(crate) fn find_group(lite: &Lite, name: &str) -> Result<Arc<Group>, BrokerError> {
    let known = || lite.shard.groups.borrow().get(name).cloned();
    let made = || control::ensure_group(lite.control.local(), name).and_then(|_| known());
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
