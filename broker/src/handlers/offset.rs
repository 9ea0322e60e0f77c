//! Requests for consumer offsets and queue bounds, and requests that reset, clone, compare or delete the offsets of a
//! whole group.
//!
//! Querying a queue that was never written to does not create it. It is reported as empty, with minimum and maximum
//! offset 0.
//!
//! A consumer that keeps running while its topic is deleted and recreated still has the old topic's offsets. So a group
//! that consumed the deleted topic *inherits* the start of each new queue, and `reset_if_stale` moves it back there.
use crate::control::{confirm, persist, resets};
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::reset_notice::reset_body;
use crate::handlers::{lifecycle, relay, replicated, untaken_resets};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tracing::info;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::error::stopping;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::queue_info::{bounds, queue_key, store_time_at, topics_of_group};
use uringmq_broker_shard::queues::Queue;
use uringmq_broker_shard::time_search::{Boundary, offset_at_creation, offset_by_time, time_target};
use uringmq_proto::body::heartbeat::ConsumeFromWhere;
use uringmq_proto::body::offset::{CorrectionOffsetBody, QueueOffsets};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::admin::{CloneGroupOffset, QueryCorrectionOffset, ResetConsumerOffset};
use uringmq_proto::headers::offset::{
    GetEarliestMsgStoretime, GetMaxOffset, GetMinOffset, QueryConsumerOffset, SearchOffset, UpdateConsumerOffset,
};
use uringmq_proto::headers::{Header, HeaderError};
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_proto::{fastjson, names};
use uringmq_runtime::{spawn_local, spawn_unboxed};
use uringmq_store::StoreError;

/// Looks up a queue on its owner shard. `None` if the queue is unknown or was never written to.
fn find_queue(shard: &Shard, topic: &str, queue_id: i32) -> Option<Rc<Queue>> {
    shard.queues.get(queue_key(shard, topic, queue_id)?)
}

fn offset_answer(offset: u64) -> Response {
    Response::ok().with("offset", offset)
}

/// Handles `QUERY_CONSUMER_OFFSET` on the queue's owner shard.
pub(crate) async fn query_consumer_offset(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = QueryConsumerOffset::decode(req.cmd)?;
    let key = queue_key(shard, h.topic, h.queue_id);
    if let Some(offset) = key.and_then(|key| shard.offsets.get(key, h.consumer_group)) {
        return Ok(Response::ok().with("offset", offset));
    }
    let not_found = |remark| BrokerError::refused(code::QUERY_NOT_FOUND, remark);
    if h.set_zero_if_not_found == Some(false) {
        return Err(not_found("Not found, do not set to zero, maybe this group boot first"));
    }
    let start = match key {
        Some(key) => first_offset(shard, key, h.consumer_group).await?,
        None => None,
    };
    start.map(offset_answer).ok_or_else(|| not_found("Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first"))
}

/// Where a group without a stored offset begins; `None` leaves that to its client's `consumeFromWhere`.
///
/// As with the Apache broker, it gets 0 as long as message 0 has not expired, unless it wants to begin at a time. One
/// that wants the newest messages gets those since its creation.
async fn first_offset(shard: &Shard, key: QueueKey, name: &str) -> Result<Option<u64>, StoreError> {
    if let Some(start) = report_inherited_start(shard, key, name) {
        return Ok(Some(start));
    }
    let group = shard.groups.borrow().get(name).cloned();
    let is_retry = shard.topics.borrow().by_id(key.topic).is_some_and(|it| it.name.starts_with(names::RETRY_PREFIX));
    // Clients have rules of their own for their retry topics, and skip retries if they want to begin at a time.
    let from_where = if is_retry { None } else { group.as_ref().and_then(|group| group.online.as_ref()?.from_where) };
    match (from_where, group.zip(shard.queues.get(key))) {
        (Some(ConsumeFromWhere::Timestamp), _) => Ok(None),
        _ if starts_at_zero(shard, key) => Ok(Some(0)),
        (Some(ConsumeFromWhere::LastOffset), Some((group, queue))) => offset_at_creation(shard, &queue, &group).await,
        _ => Ok(None),
    }
}

/// Returns the queue's min offset if its topic was recreated and the group consumed the deleted topic. Also records it
/// as the group's pull offset, so that `reset_if_stale` does not mistake the group's next offset for one from the
/// deleted topic.
fn report_inherited_start(shard: &Shard, key: QueueKey, group: &str) -> Option<u64> {
    let start = shard.inherited_start(key, group)?;
    if check_queue(shard, key).is_err() {
        return None;
    }
    if shard.owner(key) == shard.id && !shard.offsets.knows(key, group) {
        shard.offsets.pulled(key, group, start as i64);
    }
    Some(start)
}

/// Whether a group without an offset starts at 0. That includes a queue that was never written: a client that got no
/// offset would ask for the queue's end next, and skip the messages sent in between.
fn starts_at_zero(shard: &Shard, key: QueueKey) -> bool {
    let (min, max) = shard.queues.get(key).map_or((0, 0), |queue| (queue.cq.min().0, queue.cq.max().0));
    if max > 0 {
        return min == 0;
    }
    // On a slave, the queue may be empty only because replication lags, so 0 may be the wrong start.
    if shard.is_slave() {
        return false;
    }
    let topics = shard.topics.borrow();
    topics.by_id(key.topic).is_some_and(|topic| i64::from(key.queue) < i64::from(topic.config.read_queue_nums))
}

/// Handles `UPDATE_CONSUMER_OFFSET` on the queue's owner shard.
pub(crate) fn update_consumer_offset(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let h = UpdateConsumerOffset::decode(req.cmd).map_err(bad_update)?;
    replicated::refuse_on_slave(shard)?;
    let has_light_queues = shard.config.borrow().light_queues();
    if has_light_queues
        && names::is_light_queue(h.topic)
        && h.queue_id == 0
        && shard.topics.borrow().get(h.topic).is_none()
    {
        if !names::is_light_queue(h.consumer_group) {
            names::check_group(h.consumer_group)
                .map_err(|e| BrokerError::refused(code::INVALID_PARAMETER, format!("consumerGroup: {e}")))?;
        }
        check_commit(h.commit_offset)?;
        return Ok(commit_early(services, req.origin, &h));
    }
    // Light queue groups (`%LMQ%...`) are never in the group table.
    let is_light_group = has_light_queues && names::is_light_queue(h.consumer_group);
    if !is_light_group && shard.groups.borrow().get(h.consumer_group).is_none() {
        let remark = format!("Group {} not exist!", h.consumer_group);
        return Err(BrokerError::refused(code::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    if shard.topics.borrow().get(h.topic).is_none() {
        return Err(BrokerError::refused(code::TOPIC_NOT_EXIST, format!("Topic {} not exist!", h.topic)));
    }
    let Some(key) = queue_key(shard, h.topic, h.queue_id) else {
        return Err(BrokerError::refused(
            code::INVALID_PARAMETER,
            format!("queueId {} is not a valid queue id", h.queue_id),
        ));
    };
    if shard.owner(key) != shard.id {
        // The topic was recreated after this request was routed here, and another shard owns the new queue.
        let remark = format!("Topic {} was recreated during the commit", h.topic);
        return Err(BrokerError::refused(code::TOPIC_NOT_EXIST, remark));
    }
    check_queue(shard, key)?;
    check_commit(h.commit_offset)?;
    let is_first_offset = h.commit_offset >= 0 && shard.offsets.get(key, h.consumer_group).is_none();
    shard.reset_if_stale(key, h.consumer_group, h.commit_offset);
    let mut response = Response::ok();
    if !shard.offsets.commit(key, h.consumer_group, h.commit_offset) {
        response.remark = Some("Offset has been previously reset".into());
    }
    // Losing a later commit only repeats messages. Without its first offset, a group may start at the end of the queue
    // and skip some, so that one is saved at once.
    let must_save = is_first_offset && !shard.is_slave() && !names::is_light_queue(h.topic);
    // `static_topic.rs` sets `retried` on the commits that it translates, and waits for the replicas itself.
    let must_replicate = !req.origin.oneway && !req.retried && confirm::is_needed(shard);
    if must_save || must_replicate {
        return Ok(respond_when_safe(services, req, response, must_save));
    }
    Ok(response.into())
}

/// Validates a committed offset. Negative values pass, because clients commit -1 for a queue that they have not read
/// yet.
fn check_commit(offset: i64) -> Result<(), BrokerError> {
    Ok(ranges::check("commitOffset", offset.max(0), 0..=ranges::OFFSET_MAX)?)
}

/// Responds once the commit is replicated and, with `must_save`, saved. A request translated for a static topic
/// (`retried`) cannot be deferred, so its response is returned immediately.
fn respond_when_safe(services: &'static Services, req: &Request<'_>, response: Response, must_save: bool) -> Answer {
    let (answer, later) = if req.retried { (response.into(), None) } else { (Answer::Later, Some(response)) };
    let (origin, task) = (req.origin, services.shard.memory.task(req.frame.len()));
    spawn_unboxed(async move {
        let _task = task;
        if must_save {
            persist::save_start(&services.control).await;
        }
        if let Some(response) = later {
            services.shard.respond(origin, confirmed(services, response).await);
        }
    })
    .detach();
    answer
}

async fn confirmed(services: &Services, response: Response) -> Response {
    confirm::confirm(&services.control).await.map_or_else(|error| responses::of_error(&error), |()| response)
}

/// Fails if the queue id is out of range for its topic. A queue removed by shrinking the topic passes if it has had
/// messages. Runs on the queue's owner shard.
fn check_queue(shard: &Shard, key: QueueKey) -> Result<(), BrokerError> {
    let topics = shard.topics.borrow();
    let count =
        topics.by_id(key.topic).map_or(0, |topic| topic.config.read_queue_nums.max(topic.config.write_queue_nums));
    if i64::from(key.queue) < count.into() || bounds(shard, key).1 > 0 {
        Ok(())
    } else {
        Ok(ranges::check("queueId", key.queue, 0..=i64::from(count) - 1)?)
    }
}

/// Creates a light queue that does not exist yet, then commits the offset.
fn commit_early(services: &'static Services, origin: Origin, h: &UpdateConsumerOffset<'_>) -> Answer {
    let shard = &services.shard;
    let topic = h.topic.to_owned();
    let group = h.consumer_group.to_owned();
    let offset = h.commit_offset;
    spawn_local(async move {
        let name = topic.clone();
        let made = services.control.run(move |control| async move {
            control.deletions.await_none().await;
            control.topics.create_light_queues(std::iter::once(name.as_str()))?;
            Ok::<_, BrokerError>(queue_key(&control.shard, &name, 0))
        });
        let response = match made.await.unwrap_or_else(|| Err(stopping().into())) {
            Ok(Some(key)) => {
                shard.run_on(shard.owner(key), move |s| async move { s.offsets.commit(key, &group, offset) }).await;
                confirmed(services, Response::ok()).await
            }
            Ok(None) => responses::of_error(&BrokerError::NoTopic(topic)),
            Err(e) => responses::of_error(&e),
        };
        shard.respond(origin, response);
    })
    .detach();
    Answer::Later
}

/// Maps a missing `queueId` or `commitOffset` to `INVALID_PARAMETER`.
fn bad_update(e: HeaderError) -> BrokerError {
    match &e {
        HeaderError::Missing("queueId" | "commitOffset") => {
            BrokerError::refused(code::INVALID_PARAMETER, e.to_string())
        }
        _ => e.into(),
    }
}

/// Handles `GET_MAX_OFFSET` on the queue's owner shard. The `committed` field is ignored, because undispatched messages
/// cannot be read.
pub(crate) fn max_offset(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = GetMaxOffset::decode(req.cmd)?;
    let max = find_queue(&services.shard, h.topic, h.queue_id).map_or(0, |queue| queue.cq.max().0);
    Ok(offset_answer(max).into())
}

/// Handles `GET_MIN_OFFSET` on the queue's owner shard.
pub(crate) fn min_offset(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = GetMinOffset::decode(req.cmd)?;
    let min = find_queue(&services.shard, h.topic, h.queue_id).map_or(0, |queue| queue.min());
    Ok(offset_answer(min).into())
}

/// Handles `GET_EARLIEST_MSG_STORETIME` on the queue's owner shard. Returns -1 for an empty queue.
pub(crate) async fn earliest_store_time(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = GetEarliestMsgStoretime::decode(req.cmd)?;
    let mut time_ms = -1;
    if let Some(queue) = find_queue(&services.shard, h.topic, h.queue_id) {
        time_ms = store_time_at(&services.shard, &queue, queue.min()).await?.unwrap_or(-1);
    }
    Ok(Response::ok().with("timestamp", time_ms))
}

/// Handles `SEARCH_OFFSET_BY_TIMESTAMP`. The request arrives on the shard that owns the queue of `topic`. A lite
/// topic's queue may have another owner, so the search is passed to that shard.
pub(crate) async fn search_offset(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = SearchOffset::decode(req.cmd)?;
    let boundary = Boundary::of(h.boundary_type)?;
    let lite = h.lite_topic.map(|lite| names::lite_queue(h.topic, lite));
    let Some(key) = queue_key(shard, lite.as_deref().unwrap_or(h.topic), h.queue_id) else {
        return Ok(offset_answer(0));
    };
    let timestamp_ms = h.timestamp_ms;
    let found = shard.run_on(shard.owner(key), move |owner| async move {
        owner.caught_up().await;
        match owner.queues.get(key) {
            Some(queue) => offset_by_time(&owner, &queue, timestamp_ms, boundary).await,
            None => Ok(0),
        }
    });
    Ok(offset_answer(found.await.ok_or_else(stopping)??))
}

/// The position to which an offset reset moves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Offset(u64),
    /// A store timestamp in ms. A negative value means the end of the queue.
    Time(i64),
}

/// The result of resetting one queue: the new offset, or an error remark.
enum Reset {
    To(u64),
    Refused(String),
}

/// Handles `INVOKE_BROKER_TO_RESET_OFFSET` on shard 0.
pub(crate) async fn reset_offset(services: &'static Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = ResetConsumerOffset::decode(req.cmd)?;
    let topic = shard
        .topic(h.topic)
        .ok_or_else(|| BrokerError::refused(code::TOPIC_NOT_EXIST, format!("Topic {} does not exist", h.topic)))?;
    if shard.groups.borrow().get(h.group).is_none() {
        let remark = format!("Group {} does not exist", h.group);
        return Err(BrokerError::refused(code::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    if !shard.config().server_side_reset_offset {
        let relayed = relay::reset_by_clients(services, &topic, &h, req.origin.language).await;
        return relayed.inspect(|_| resets::record(services.control.local(), Some(h.topic), h.group));
    }
    let target = match u64::try_from(h.offset) {
        Ok(offset) if h.queue_id >= 0 => Target::Offset(offset),
        _ => Target::Time(h.timestamp_ms),
    };
    let group = Arc::<str>::from(h.group);
    let readable = topic.config.read_queue_nums.max(0) as u32;
    // A negative queue id means all queues. That resets the `removed` ones too, but the response does not list them.
    let (queues, removed) = match u32::try_from(h.queue_id) {
        Ok(queue) => (queue..queue + 1, Vec::new()),
        Err(_) => (0..readable, removed_queues(shard, topic.id, readable).await),
    };
    let keys = queues.clone().chain(removed).map(|queue| QueueKey { topic: topic.id, queue });
    // A reset that only moves forward skips the backlog, and the group's pending POP retries are a part of that.
    if h.queue_id < 0 && !rewinds(shard, keys.clone(), &group, h.timestamp_ms).await? {
        lifecycle::skip_retries(services, &topic, &group, h.timestamp_ms).await?;
    }
    let mut reset = BTreeMap::new();
    for key in keys {
        let group = group.clone();
        let done = shard.run_on(shard.owner(key), move |owner| reset_queue(owner, key, group, target)).await;
        match done.ok_or_else(stopping)?? {
            Reset::To(offset) => reset.extend(queues.contains(&key.queue).then_some((key.queue, offset))),
            Reset::Refused(remark) => return Err(BrokerError::refused(code::SYSTEM_ERROR, remark)),
        }
    }
    info!(topic = h.topic, group = h.group, queues = reset.len(), "consumer offsets were reset");
    lifecycle::settle_reset(services, vec![topic.name.clone()], group.clone()).await?;
    untaken_resets::announce(services, &topic, group, &reset);
    Ok(Response::ok().body(reset_body(shard, &topic, &reset)))
}

/// Returns the ids of queues that have had messages but lie beyond the read queue count `readable`, because the topic
/// was shrunk. They still count in a group's lag.
async fn removed_queues(shard: &Rc<Shard>, topic: TopicId, readable: u32) -> Vec<u32> {
    let of_shard = move |owner: Rc<Shard>| async move {
        owner.caught_up().await;
        let queues = readable..owner.queues.width(topic);
        queues.filter(|&queue| bounds(&owner, QueueKey { topic, queue }).1 > 0).collect::<Vec<_>>()
    };
    shard.run_on_all(of_shard).await.concat()
}

/// Whether a reset to this time moves the group back in any of the queues.
async fn rewinds(
    shard: &Rc<Shard>,
    keys: impl Iterator<Item = QueueKey>,
    group: &Arc<str>,
    time_ms: i64,
) -> Result<bool, StoreError> {
    let is_to_end = time_ms < 0;
    if is_to_end {
        return Ok(false);
    }
    for key in keys {
        let group = group.clone();
        let is_back = shard.run_on(shard.owner(key), move |owner| async move {
            let target = time_target(&owner, key, time_ms).await? as i64;
            Ok::<_, StoreError>(owner.offsets.get(key, &group).is_some_and(|offset| target < offset))
        });
        if is_back.await.ok_or_else(stopping)?? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn reset_queue(owner: Rc<Shard>, key: QueueKey, group: Arc<str>, target: Target) -> Result<Reset, StoreError> {
    owner.caught_up().await;
    if let Err(e) = check_queue(&owner, key) {
        return Ok(Reset::Refused(e.to_string()));
    }
    let (min, max) = bounds(&owner, key);
    let offset = match target {
        Target::Offset(offset) if offset < min || offset > max.saturating_add(1) => {
            return Ok(Reset::Refused(format!("Target offset {offset} not in consume queue range [{min}-{max}]")));
        }
        Target::Offset(offset) => offset,
        Target::Time(timestamp_ms) => time_target(&owner, key, timestamp_ms).await?,
    };
    owner.offsets.reset(key, &group, offset as i64);
    if let Some(queue) = owner.queues.get(key) {
        owner.release_held(&queue); // end long polls, so that the clients' next pulls see the reset
        owner.events().queue_changed(&queue);
    }
    Ok(Reset::To(offset))
}

/// An input row for [`correct`]: one group's committed offset on a queue, with the queue's min offset.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Committed {
    queue: u32,
    min: u64,
    group: Arc<str>,
    offset: i64,
}

/// Handles `QUERY_CORRECTION_OFFSET` on shard 0: returns each queue's smallest consumer offset, ignoring the groups in
/// `filterGroups`. The query must leave those groups' stored offsets intact.
pub(crate) async fn query_correction_offset(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = QueryCorrectionOffset::decode(req.cmd)?;
    let filtered: Vec<&str> =
        h.filter_groups.unwrap_or("").split(',').map(str::trim).filter(|g| !g.is_empty()).collect();
    let committed = match services.shard.topic(h.topic) {
        Some(topic) => committed_on(&services.shard, topic.id).await,
        None => Vec::new(),
    };
    let offsets = correct(&committed, &filtered, h.compare_group);
    let correction_offsets = QueueOffsets::from_iter(offsets);
    Ok(Response::ok().body(fastjson::to_vec(&CorrectionOffsetBody { correction_offsets })))
}

async fn committed_on(shard: &Rc<Shard>, topic: TopicId) -> Vec<Committed> {
    let gathered = shard.run_on_all(move |owner| async move {
        let rows = owner.offsets.of_topic(topic).into_iter().map(|(group, queue, offset)| {
            let (min, _) = bounds(&owner, QueueKey { topic, queue });
            Committed { queue, min, group, offset }
        });
        rows.collect::<Vec<_>>()
    });
    gathered.await.into_iter().flatten().collect()
}

/// Returns, per queue, the smallest unexpired offset committed by a group not in `filtered`. The value is `i64::MAX` if
/// that offset is above the offset of group `compare`.
fn correct(committed: &[Committed], filtered: &[&str], compare: &str) -> BTreeMap<i32, i64> {
    let mut smallest: BTreeMap<i32, i64> = BTreeMap::new();
    let counts = |c: &&Committed| !filtered.contains(&&*c.group) && c.offset >= c.min as i64;
    for c in committed.iter().filter(counts) {
        let least = smallest.entry(c.queue as i32).or_insert(i64::MAX);
        *least = c.offset.min(*least);
    }
    for c in committed.iter().filter(|c| &*c.group == compare) {
        let least = smallest.entry(c.queue as i32).or_insert(i64::MAX);
        if *least > c.offset {
            *least = i64::MAX;
        }
    }
    smallest
}

/// Handles `CLONE_GROUP_OFFSET` on shard 0. Skips topics that an online source group does not subscribe to, unless the
/// request sets `offline`.
pub(crate) async fn clone_group_offset(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = CloneGroupOffset::decode(req.cmd)?;
    let checked = services.control.local().groups.borrow().check_name(h.dest_group);
    checked.map_err(|e| BrokerError::refused(code::INVALID_PARAMETER, format!("destGroup: {e}")))?;
    let (topics, groups) = (shard.topics.borrow().clone(), shard.groups.borrow().clone());
    let online = if h.offline { None } else { groups.get(h.src_group).and_then(|group| group.online.as_ref()) };
    let wanted: Vec<TopicId> = match h.topic {
        Some(name) => topics.get(name).map(|topic| topic.id).into_iter().collect(),
        None => topics_of_group(shard, h.src_group).await,
    };
    let subscribed = |id: &TopicId| match (online, topics.by_id(*id)) {
        (_, None) => false,
        (None, _) => true,
        (Some(online), Some(topic)) => {
            online.subscriptions.is_empty() || online.subscriptions.contains_key(&topic.name)
        }
    };
    let wanted: Arc<[TopicId]> = wanted.into_iter().filter(subscribed).collect();
    let cloned = wanted.iter().filter_map(|id| Some(topics.by_id(*id)?.name.clone())).collect();
    let (source, target): (Arc<str>, Arc<str>) = (h.src_group.into(), h.dest_group.into());
    shard
        .run_on_all(move |owner| {
            let (wanted, source, target) = (wanted.clone(), source.clone(), target.clone());
            async move {
                for topic in wanted.iter() {
                    for (_, queue, offset) in owner.offsets.of_topic(*topic).into_iter().filter(|row| row.0 == source) {
                        owner.offsets.set(QueueKey { topic: *topic, queue }, &target, offset);
                    }
                }
            }
        })
        .await;
    lifecycle::settle_reset(services, cloned, h.dest_group.into()).await?;
    Ok(Response::ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Filtered groups are excluded from the result, and their offsets stay intact.
    #[test]
    fn correction_is_the_smallest_of_the_others_unless_above_the_compared() {
        let row = |queue, min, group: &str, offset| Committed { queue, min, group: group.into(), offset };
        let committed = [
            row(0, 0, "g1", 5),
            row(0, 0, "g2", 9),
            row(0, 0, "me", 7),
            row(1, 10, "g1", 4),
            row(1, 10, "g2", 30),
            row(1, 10, "me", 20),
            row(2, 0, "me", 3),
        ];
        assert_eq!(correct(&committed, &[], "me"), BTreeMap::from([(0, 5), (1, 20), (2, 3)]));
        assert_eq!(correct(&committed, &["g1"], "me"), BTreeMap::from([(0, 7), (1, 20), (2, 3)]));
        let others = correct(&committed, &["me"], "me");
        assert_eq!(others, BTreeMap::from([(0, 5), (1, i64::MAX), (2, i64::MAX)]));
        assert_eq!(correct(&committed, &[], "nobody"), BTreeMap::from([(0, 5), (1, 20), (2, 3)]));
        assert!(correct(&[], &[], "me").is_empty());
    }

    #[test]
    fn an_update_without_queue_or_offset_is_an_invalid_parameter() {
        for field in ["queueId", "commitOffset"] {
            let error = bad_update(HeaderError::Missing(field));
            assert!(matches!(error, BrokerError::Refused { code: code::INVALID_PARAMETER, .. }), "{error:?}");
        }
        assert!(matches!(bad_update(HeaderError::Missing("topic")), BrokerError::Header(_)));
    }
}
