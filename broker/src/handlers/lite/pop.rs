//! Handles `POP_LITE_MESSAGE`, by which a client pops from all the lite topics that it subscribes to.
//!
//! Each lite topic is one queue, and a client may have thousands. So shard 0 keeps an *agenda* for it: the queues that
//! may have messages, each with the time at which it is *due* to be tried. Shard 0 goes through the due ones, and does
//! the long polling. The owner of each queue runs an ordered pop on it and reads the records.
//!
//! A pop needs a *permit* from the group's rate limit (`consume.rate`), which is empty if the limit is reached. Pops
//! are *paused*, and must respond at once, when their client leaves or the broker stops serving.
use crate::delivery::lite::{check_bound, find_group, find_parent, invalid};
use crate::delivery::pop::ask::response::{FOUND, NOTHING, read_part};
use crate::delivery::pop::take::{self, Attempt, Progress, Target};
use crate::delivery::pop::{pause, release};
use crate::handlers::Services;
use crate::handlers::pop::{MESSAGES_MAX, deadline_ms, readable};
use crate::handlers::request::Request;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_broker_rules::lite::registry::Members;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::snapshot::Subscription;
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::consume_rate::{Demand, Permit};
use uringmq_broker_shard::property_filter::PropertyFilter;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::lite::{CAN_RESTORE, PopLiteMessage};
use uringmq_proto::names::perm;
use uringmq_proto::receipt::{ORDER_REVIVE_QUEUE, Source};
use uringmq_proto::types::QueueKey;
use uringmq_runtime::{yield_if_needed, yield_to_io};

const WHAT: &str = "pop lite message";
/// How often a long-polling pop checks that its connection, topic and group still exist.
const RECHECK_MS: i64 = 2000;
/// The minimum delay before a queue is polled again when it has messages but returned none.
const PAUSE_MS: i64 = 50;
/// The maximum delay before a queue that is blocked by unacknowledged messages is polled again.
const BLOCKED_MS_MAX: i64 = 60_000;
/// No more queues are popped once the response reaches this size. Each queue may add a maximum-size message, and a
/// frame holds 16 MiB.
const BODY_BYTES_ENOUGH: usize = 1 << 20;
/// Limits the request size, because the request stays in memory during long polling.
const REQUEST_BYTES_MAX: usize = 8192;

/// A request may wait only while the requests in progress take less than this many quarters of their memory budget,
/// because a waiting lite pop counts against it.
const WAITING_QUARTERS_MAX: usize = 2;
/// Stands for all queues where the rate limit tells its waiting requests apart.
const ANY_QUEUE: u32 = u32::MAX;

/// The popped records, and the `orderCountInfo` entry of each.
#[derive(Default)]
struct PoppedMessages {
    body: Vec<u8>,
    counts: Vec<String>,
    /// The queues that the records are from.
    targets: Vec<Target>,
}

/// Handles `POP_LITE_MESSAGE`.
pub(crate) async fn pop_lite_message(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = PopLiteMessage::decode(req.cmd)?;
    let refused = |e| responses::of_error(&e).with("popTime", 0).with("invisibleTime", 0).with("reviveQid", 0);
    if req.frame.len() > REQUEST_BYTES_MAX {
        return Ok(refused(invalid(format!("the request has {} bytes, limit {REQUEST_BYTES_MAX}", req.frame.len()))));
    }
    let has_listed = |members: &mut Members| members.client(h.client_id).is_some_and(|client| client.has_listed);
    if req.cmd.ext.get(CAN_RESTORE).is_some() && with_members(services, &h, has_listed) != Some(true) {
        let unknown = BrokerError::refused(code::SUBSCRIPTION_NOT_EXIST, "the client's lite topics are not known");
        return Ok(refused(check(services, req.origin, &h).err().unwrap_or(unknown)));
    }
    Ok(poll(services, req.origin, &h).await.unwrap_or_else(refused))
}

/// Each round checks the request, pops the due queues, and otherwise waits. The loop ends with the first messages, at
/// the deadline, at a pause, or when the request may not wait.
async fn poll(services: &Services, origin: Origin, h: &PopLiteMessage<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let _counted = pause::count_task(services.pop);
    let waiters = &services.lite.waiters;
    let until_ms = deadline_ms(shard, h.poll_ms);
    with_members(services, h, |members| members.hear(h.client_id, shard.steady_ms()));
    with_members(services, h, |members| members.repeat(h.client_id, h.attempt_id));
    // A pop that will not wait must see every acknowledged send, so the owners' news must have reached the agenda.
    if h.poll_ms <= 0 {
        shard.hear_from_all().await;
    }
    // The result of a wait for the rate limit. The request is checked again before it is used.
    let mut awaited: Option<Permit> = None;
    loop {
        // A pause wakes all waiting pops, and counts that. The count is read before the check for a pause and again
        // before each wait, so a pause that comes in between is not missed.
        let broadcasts = waiters.broadcasts();
        let is_paused = is_paused(services, origin).await;
        let attempt = Arc::new(check(services, origin, h)?);
        if is_paused {
            return Ok(answer(code::POLLING_TIMEOUT, &attempt, PoppedMessages::default()));
        }
        let is_due = first_due(services, h).is_some_and(|due| due <= Instant::now());
        let permit = match awaited.take() {
            Some(permit) => Some(permit),
            None if is_due => {
                let permit = shard.permit_now(&attempt.group.name, h.max_msg_num as usize).await;
                if permit.is_empty() {
                    if !shard.memory.work.is_below(WAITING_QUARTERS_MAX) {
                        return Ok(answer(code::POLLING_FULL, &attempt, PoppedMessages::default()));
                    }
                    awaited = Some(await_credit(services, h, &attempt, until_ms, broadcasts).await?);
                    continue;
                }
                Some(permit)
            }
            None => None,
        };
        let (reserved, popped) = match permit.filter(|permit| !permit.is_empty()) {
            Some(permit) => {
                let reserved = shard.reserve_response(origin, BODY_BYTES_ENOUGH).await?;
                (Some(reserved), take_due(services, h, &attempt, permit).await?)
            }
            None => (None, PoppedMessages::default()),
        };
        let left_ms = until_ms.saturating_sub(shard.steady_ms());
        if !popped.body.is_empty() {
            // A client that has gone will not acknowledge these messages, and they would block their queues.
            if !is_connected(shard, origin).await {
                for target in &popped.targets {
                    release::ordered(services.pop, &attempt, target.key()).await;
                }
            }
            return Ok(answer(code::SUCCESS, &attempt, popped));
        }
        if h.poll_ms <= 0 || left_ms <= 0 || shard.stopping.is_closed() {
            return Ok(answer(code::POLLING_TIMEOUT, &attempt, popped));
        }
        if waiters.are_too_many(shard, h) {
            return Ok(answer(code::POLLING_FULL, &attempt, popped));
        }
        drop(reserved);
        if !shard.memory.work.is_below(WAITING_QUARTERS_MAX) {
            return Ok(answer(code::POLLING_FULL, &attempt, popped));
        }
        let longest = Duration::from_millis(left_ms.min(RECHECK_MS) as u64);
        let time =
            first_due(services, h).map_or(longest, |due| due.saturating_duration_since(Instant::now()).min(longest));
        if waiters.broadcasts() == broadcasts {
            waiters.wait(shard, h, time).await;
        }
    }
}

/// Also true if the connection's shard has stopped.
async fn is_paused(services: &Services, origin: Origin) -> bool {
    let shards = &services.pop.shards;
    let paused = shards.run_on(origin.conn.shard, move |pop| async move { pause::applies_to(pop, origin.conn) });
    paused.await.unwrap_or(true)
}

/// Waits for credit under the group's rate limit. A pause ends the wait, because it changes the count `broadcasts`.
async fn await_credit(
    services: &Services,
    h: &PopLiteMessage<'_>,
    attempt: &Attempt,
    until_ms: i64,
    broadcasts: u64,
) -> Result<Permit, BrokerError> {
    let demand = Demand {
        group: &attempt.group.name,
        reader: (attempt.origin.conn, QueueKey { topic: find_parent(&services.shard, h.topic)?.id, queue: ANY_QUEUE }),
        wanted: h.max_msg_num as usize,
        until_ms: (h.poll_ms > 0).then_some(until_ms),
    };
    let must_end = || services.lite.waiters.broadcasts() != broadcasts;
    Ok(Box::pin(services.shard.await_permit(demand, must_end)).await)
}

/// When the first queue on the client's agenda is due.
fn first_due(services: &Services, h: &PopLiteMessage<'_>) -> Option<Instant> {
    with_members(services, h, |members| members.agenda(h.client_id)?.first_at()).flatten()
}

async fn is_connected(shard: &Rc<Shard>, origin: Origin) -> bool {
    let open = shard.run_on(origin.conn.shard, move |s| async move { s.conns.get(origin.conn).is_some() });
    open.await == Some(true)
}

fn with_members<T>(services: &Services, h: &PopLiteMessage<'_>, f: impl FnOnce(&mut Members) -> T) -> Option<T> {
    services.lite.registry().members_mut(h.topic, h.consumer_group).map(f)
}

fn answer(code: i32, attempt: &Attempt, popped: PoppedMessages) -> Response {
    let remark = if code == code::SUCCESS { FOUND } else { NOTHING };
    Response { code, remark: Some(remark.into()), ..Response::ok() }
        .with("popTime", attempt.pop_ms)
        .with("invisibleTime", attempt.invisible_ms)
        .with("reviveQid", ORDER_REVIVE_QUEUE)
        .with("orderCountInfo", popped.counts.join(";"))
        .body(popped.body)
}

/// Validates the request against the current topic and group, and returns the pop parameters for the queues' owner
/// shards.
fn check(services: &Services, origin: Origin, h: &PopLiteMessage<'_>) -> Result<Attempt, BrokerError> {
    let shard = &services.shard;
    readable(shard, WHAT)?;
    if !(1..=MESSAGES_MAX).contains(&h.max_msg_num) {
        return Err(invalid(format!("maxMsgNum is {}, not 1 to {MESSAGES_MAX}", h.max_msg_num)));
    }
    if h.invisible_ms < 0 {
        return Err(invalid(format!("invisibleTime is {} ms, not 0 or more", h.invisible_ms)));
    }
    ranges::check_length("attemptId", h.attempt_id.unwrap_or_default())?;
    let forbidden = |remark: String| Err(BrokerError::refused(code::NO_PERMISSION, remark));
    if find_parent(shard, h.topic)?.config.perm & perm::READ == 0 {
        return forbidden(format!("topic[{}] may not be read", h.topic));
    }
    let group = find_group(services.lite, h.consumer_group)?;
    if !group.config.consume_enable {
        return forbidden(format!("group[{}] has consumeEnable=false", group.name));
    }
    check_bound(shard, h.consumer_group, h.topic)?;
    Ok(Attempt {
        origin,
        mode: Mode::Ordered,
        attempt: h.attempt_id.map(Arc::from),
        group,
        filter: Arc::new(Subscription::everything()),
        by_properties: PropertyFilter::None,
        // A subscriber has no offset in a lite topic until its first pop, and must get everything sent before that.
        from_min: true,
        pop_ms: shard.now_ms(),
        popped_ms: shard.steady_ms(),
        invisible_ms: h.invisible_ms,
        revive_queue: ORDER_REVIVE_QUEUE,
    })
}

/// Pops the client's ready queues until the count or size limit is reached. Only queues that were ready at the start
/// are used, so none is popped twice.
async fn take_due(
    services: &Services,
    h: &PopLiteMessage<'_>,
    attempt: &Arc<Attempt>,
    mut permit: Permit,
) -> Result<PoppedMessages, BrokerError> {
    let mut all = PoppedMessages::default();
    let begun = Instant::now();
    let mut progress = Progress::wanting(permit.messages());
    while progress.wanted > 0 && all.body.len() < BODY_BYTES_ENOUGH {
        let due = with_members(services, h, |members| members.agenda(h.client_id)?.take_before(begun));
        let Some(queue) = due.flatten() else { break };
        let Some(topic) = services.shard.topic(&queue) else { continue };
        let target = Target { source: Source::Topic, topic, queue: 0 };
        let attempt = attempt.clone();
        let key = target.key();
        let taken = services.shards.run_on(services.shard.owner(key), move |services| async move {
            (
                take_one(services, &attempt, target, Progress { is_scanning: false, ..progress }).await,
                take::pop_again_in_ms(services.pop, key, &attempt.group.name),
            )
        });
        let (popped, again_in_ms) = taken.await.ok_or_else(stopping)?;
        // The queue has left the agenda. Put it back if it has more messages.
        if let Some(in_ms) = again_in_ms {
            let is_scanning = popped.as_ref().is_ok_and(|(_, progress)| progress.is_scanning);
            let pause_ms = if is_scanning { 0 } else { PAUSE_MS };
            let at = Instant::now() + Duration::from_millis(in_ms.clamp(pause_ms, BLOCKED_MS_MAX) as u64);
            let wake = |client: Option<&str>| services.lite.waiters.wake(h.consumer_group, client);
            with_members(services, h, |members| members.look_at(&queue, at, wake));
        }
        match popped {
            Ok((popped, further)) => {
                progress = further;
                permit.spend(popped.counts.len());
                all.targets.extend(popped.targets);
                all.body.extend(popped.body);
                all.counts.extend(popped.counts);
            }
            Err(e) if all.body.is_empty() => return Err(e),
            Err(_) => break, // the queue is rescheduled, so a later pop reports the error
        }
        if progress.is_scanning { yield_to_io().await } else { yield_if_needed().await }
    }
    take::confirm_locks(services.pop, attempt, all.targets.iter().map(Target::key).collect()).await?;
    if let Some(id) = attempt.attempt.as_ref().filter(|id| !id.is_empty() && !all.targets.is_empty()) {
        let queues = all.targets.iter().map(|target| target.topic.name.clone()).collect();
        with_members(services, h, |members| members.record_attempt(h.client_id, id, queues));
    }
    Ok(all)
}

/// Pops messages from one queue and reads their records. Runs on the queue's owner shard. The caller confirms the lock.
async fn take_one(
    services: &Services,
    attempt: &Arc<Attempt>,
    target: Target,
    progress: Progress,
) -> Result<(PoppedMessages, Progress), BrokerError> {
    let later = Vec::new();
    let take::Visited { claim, progress, .. } =
        take::take(services.pop, attempt.clone(), vec![target.clone()], later, progress).await;
    let taken = claim.taken;
    let mut popped = PoppedMessages::default();
    for part in &taken.parts {
        let read = read_part(&services.shard, part, &mut popped.body).await;
        if read.is_err() {
            release::ordered(services.pop, attempt, target.key()).await;
        }
        popped.targets.push(target.clone());
        for (offset, _) in read? {
            // A message's entry in `orderCountInfo`, with the number of its earlier deliveries if that is known.
            let before = part.deliveries_before(offset);
            popped.counts.push(before.map_or_else(|| "0".to_owned(), |count| format!("0 qo0%{offset} {count}")));
        }
    }
    services.shard.count_response_bytes(popped.body.len());
    taken.failed.map_or(Ok((popped, progress)), Err)
}
