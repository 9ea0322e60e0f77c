//! Brings an offset reset to consumers that do not pull. A reset reaches a consumer with its next pull, but one that is
//! stuck on a message has a full buffer and has stopped pulling. Runs on shard 0.
//!
//! A reset is *untaken* while no pull has received it. After [`PULL_WAIT`], the member that has such a queue gets
//! `RESET_CONSUMER_CLIENT_OFFSET` instead (`reset_notice.rs`).
use crate::handlers::Services;
use crate::handlers::reset_notice;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::metadata::clients::{Client, ConsumerGroup};
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_monitor::conflicts::{Conflict, Kind, list};
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::heartbeat::MessageModel;
use uringmq_proto::body::pop::MessageRequestMode;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::spawn_local;

/// The time that a consumer has to take a reset by pulling. A notification would pause a healthy Java consumer for 10 s.
const PULL_WAIT: Duration = Duration::from_secs(2);

/// The target of a reset in each queue.
type Offsets = BTreeMap<u32, u64>;

/// A queue whose reset no pull has taken.
struct UntakenReset {
    queue: u32,
    offset: u64,
    /// The serial of the connection that last pulled the queue.
    puller: Option<u64>,
}

/// The members that a reset is attributed to.
#[derive(Clone, Copy, PartialEq)]
enum Among {
    LockHolders,
    /// The lock's holder, or else the last to pull, or else every member.
    All,
}

/// Makes sure that the members learn of a reset to `offsets` that was just stored.
pub(super) fn announce(services: &'static Services, topic: &Arc<Topic>, group: Arc<str>, offsets: &Offsets) {
    let shard = &services.shard;
    // Each broadcasting member has offsets of its own, and only one of them would take the reset by pulling.
    for member in readers(services, &group, topic, MessageModel::Broadcasting) {
        reset_notice::send(shard, &member, &group, topic, offsets);
    }
    if readers(services, &group, topic, MessageModel::Clustering).is_empty() {
        return;
    }
    let (topic, task) = (topic.clone(), shard.memory.task(0));
    spawn_local(async move {
        let _task = task;
        shard.sleep(PULL_WAIT).await;
        notify(services, &group, &topic, Among::All).await;
    })
    .detach();
}

/// Called when a member joins. An orderly consumer may have missed a reset while it was disconnected.
pub(super) fn remind_lock_holders(services: &'static Services, group: &str) {
    let control = services.control.local();
    if !control.locks.has_any(group) {
        return;
    }
    if !control.members.schedule_reset_check(group) {
        return;
    }
    let group = Arc::<str>::from(group);
    spawn_local(async move {
        services.shard.sleep(PULL_WAIT).await;
        control.members.begin_reset_check(&group);
        for (index, topic) in topics_of(services, &group).into_iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            notify(services, &group, &topic, Among::LockHolders).await;
        }
    })
    .detach();
}

/// Names the members of a group that have not taken a reset.
pub(super) async fn conflicts(services: &Services, group: &Arc<str>) -> Vec<Conflict> {
    let mut found = Vec::new();
    for (index, topic) in topics_of(services, group).into_iter().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let members = untaken(services, group, &topic, Among::All).await;
        if !members.is_empty() {
            let ids = list(&Vec::from_iter(members.into_iter().map(|(member, _)| member.client_id)));
            let broker = &services.shard.config().broker_name;
            let text = format!("The offset reset of {} on {broker} has not been taken by {ids}.", topic.name);
            found.push(Conflict::new(group, Kind::UntakenReset, text));
        }
    }
    found
}

async fn notify(services: &Services, group: &Arc<str>, topic: &Arc<Topic>, among: Among) {
    for (member, offsets) in untaken(services, group, topic, among).await {
        reset_notice::send(&services.shard, &member, group, topic, &offsets);
        info!(%group, topic = %topic.name, client = ?member.client_id, "sent an offset reset to a consumer that does not pull");
    }
}

fn topics_of(services: &Services, group: &str) -> Vec<Arc<Topic>> {
    let clients = services.control.local().clients.borrow();
    let names = clients.group(group).into_iter().flat_map(|group| group.subscriptions.keys());
    names.filter_map(|name| services.shard.topic(name)).collect()
}

/// Returns the remoting members on `topic` that have this message model, each on its newest connection.
fn readers(services: &Services, group: &str, topic: &Topic, model: MessageModel) -> Vec<Client> {
    let is_broadcasting = model == MessageModel::Broadcasting;
    let clients = services.control.local().clients.borrow();
    let members = clients.group(group).into_iter().flat_map(ConsumerGroup::subscribers).filter(|member| {
        let own = &member.subscriptions;
        own.is_broadcasting == is_broadcasting && own.get(&topic.name).is_some() && !own.are_from_gateway()
    });
    let mut members = Vec::from_iter(members);
    members.sort_by_key(|&member| (&member.client.client_id, std::cmp::Reverse(member.seniority)));
    members.dedup_by(|a, b| a.client.client_id == b.client.client_id);
    members.into_iter().map(|member| member.client.clone()).collect()
}

/// Returns the members that have not taken a reset, each with its queues.
async fn untaken(services: &Services, group: &Arc<str>, topic: &Arc<Topic>, among: Among) -> Vec<(Client, Offsets)> {
    let shard = &services.shard;
    if shard.is_slave() || shard.stopping.is_closed() {
        return Vec::new();
    }
    let asked = (group.clone(), topic.clone());
    let pending = shard.run_on_all(move |owner| pending_on(owner, asked.0.clone(), asked.1.clone())).await;
    // A member that pops has no offsets of its own.
    let pulls = services.control.local().modes.of(&topic.name, group).0 == MessageRequestMode::Pull;
    let mut members = Vec::from_iter(
        readers(services, group, topic, MessageModel::Clustering).into_iter().map(|it| (it, Offsets::new())),
    );
    for (index, UntakenReset { queue, offset, puller }) in pending.into_iter().flatten().enumerate() {
        yield_periodically(index, STATISTICS_ROWS).await;
        let holder = lock_holder(services, group, topic, queue);
        let puller = puller.filter(|serial| members.iter().any(|(member, _)| member.conn.serial == *serial));
        let has_queue = |member: &Client| match &holder {
            Some(holder) => **holder == *member.client_id,
            None => among == Among::All && pulls && puller.is_none_or(|serial| serial == member.conn.serial),
        };
        for (_, offsets) in members.iter_mut().filter(|(member, _)| has_queue(member)) {
            offsets.insert(queue, offset);
        }
    }
    members.retain(|(_, offsets)| !offsets.is_empty());
    members
}

fn lock_holder(services: &Services, group: &str, topic: &Topic, queue: u32) -> Option<String> {
    let broker_name = services.shard.config.borrow().broker_name.clone();
    let queue = MessageQueue { broker_name, queue_id: queue as i32, topic: topic.name.to_string() };
    services.control.local().locks.borrow().holder(group, &queue, services.shard.steady_ms()).map(|(holder, _)| holder)
}

async fn pending_on(owner: Rc<Shard>, group: Arc<str>, topic: Arc<Topic>) -> Vec<UntakenReset> {
    let mut pending = Vec::new();
    for queue in 0..topic.config.read_queue_nums.max(0) as u32 {
        yield_periodically(queue as usize, STATISTICS_ROWS).await;
        let key = QueueKey { topic: topic.id, queue };
        if let Some(offset) = owner.offsets.get(key, &group)
            && owner.offsets.reset_waits(key, &group)
        {
            pending.push(UntakenReset { queue, offset: offset as u64, puller: owner.offsets.last_puller(key, &group) });
        }
    }
    pending
}
