//! Static topics: stores mappings, translates requests from a logical queue to the physical queue, and translates the
//! responses back. Checked against the Apache broker 5.5.0.
//!
//! A *static topic* keeps its queues when they move between brokers. Clients see *logical* queues. The topic's
//! *mapping* lists the [`Part`]s of each, oldest first. A part is a *physical* queue on one broker, and its `delta` is
//! the logical offset minus the physical one. A move adds a part whose start is *undecided* until the writes to the old
//! part have stopped. The old part stays *open*: the mapping does not say where it ends, only its physical queue does.
//!
//! The broker with the newest part is the queue's *leader*. It takes the sends, serves all of the queue, and queries
//! other brokers for their parts. A broker that is not the leader responds with `NOT_LEADER_FOR_QUEUE`.
//!
//! Sends call [`for_send`], pulls [`for_pull`], and requests about offsets [`try_serve_offsets`]. The header field
//! `lo=false` means that a request already names a physical queue. Pops, statistics and offset resets always do.
mod interrupted;
mod moves;

pub(crate) use interrupted::watch_moves;

use crate::control::confirm;
use crate::handlers::Services;
use crate::handlers::client::body;
use crate::handlers::request::{Answer, Handler, Home, Request, Row};
use crate::handlers::{relay, topic, with_command};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use uringmq_broker_rules::metadata::mappings::{Found, MappingError, Part, PhysicalQueue, Successor};
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::topics::config_of_header;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::pulls::pull_refusal;
use uringmq_proto::body::mapping::TopicQueueMappingDetail;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::{Command, Response, Value, write_request};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_runtime::spawn_local;

const SET_ZERO: &str = "setZeroIfNotFound";
/// How long a pull waits at the end of an old part, while the start of the next one is undecided.
const UNDECIDED_PULL_WAIT: Duration = Duration::from_millis(200);

fn refused(e: MappingError) -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, e.to_string())
}

/// Handles `UPDATE_AND_CREATE_STATIC_TOPIC`. Without a body it acts like `UPDATE_AND_CREATE_TOPIC`. An invalid mapping
/// creates no topic.
pub(crate) async fn create(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let h = CreateTopic::decode(req.cmd)?;
    let config = config_of_header(&h).map_err(topic::refused)?;
    let detail: Option<TopicQueueMappingDetail> = if req.cmd.body.is_empty() { None } else { Some(body(req)?) };
    let control = services.control.local();
    if let Some(detail) = &detail {
        control.mappings.borrow().check(h.topic, detail, h.force).map_err(refused)?;
        ranges::check("totalQueues", detail.total_queues, 0..=uringmq_broker_rules::config::QUEUES_MAX)?;
        ranges::check_mapping_size(detail, control.mappings.borrow().get(h.topic))?;
    }
    let made = topic::create_all(services, req, vec![config]).await?;
    let Some(detail) = detail else { return Ok(made) };
    // Check again, because another request may have changed the mapping during the await.
    control.mappings.borrow().check(h.topic, &detail, h.force).map_err(refused)?;
    info!(topic = h.topic, epoch = detail.epoch, queues = detail.total_queues, by = %req.origin.peer, "static topic mapping updated");
    control.mappings.put(detail);
    control.topics.log_again(h.topic);
    control.mappings.publish_and_save().await?;
    // NameServers accept a mapping only if the topic table's data version has changed.
    control.topics.step_version();
    let change = control.topics_changed(&[h.topic.into()]);
    control.settle(change).await?;
    shard.barrier().await;
    Ok(made)
}

/// Whether the request names a queue of a static topic by its logical number.
fn is_logical(shard: &Shard, cmd: &Command<'_>, topic: &str) -> bool {
    let mappings = shard.mappings.borrow();
    !mappings.is_empty() && mappings.contains_key(topic) && cmd.ext.get("lo").is_none_or(|lo| lo != "false")
}

fn not_here(shard: &Shard, topic: &str, queue: i32) -> BrokerError {
    let broker = &shard.config.borrow().broker_name;
    let remark = format!("{topic}-{queue} does not exit in request process of current broker {broker}");
    BrokerError::refused(code::NOT_LEADER_FOR_QUEUE, remark)
}

/// Returns the logical queue id and the physical queue for a send; `None` if the topic is not static. If `queue` is
/// negative, `turn` selects among the queues that this broker leads.
///
/// # Errors
/// `NOT_LEADER_FOR_QUEUE` if this broker does not lead the queue.
pub(crate) fn for_send(
    shard: &Shard,
    cmd: &Command<'_>,
    topic: &str,
    queue: i32,
    turn: usize,
) -> Result<Option<(i32, PhysicalQueue)>, BrokerError> {
    if !is_logical(shard, cmd, topic) {
        return Ok(None);
    }
    let mappings = shard.mappings.borrow();
    let mapping = &mappings[topic];
    let found = match queue {
        0.. => mapping.leader(queue).map(|physical| (queue, physical)),
        _ => {
            let led: Vec<(i32, PhysicalQueue)> = mapping.led().collect();
            led.get(turn % led.len().max(1)).copied()
        }
    };
    found.map(Some).ok_or_else(|| not_here(shard, topic, queue))
}

/// The location that a pull reads from: this broker or another.
pub(crate) enum PullPlace {
    /// A physical queue on this broker; `None` if the topic is not static.
    Here(Option<PhysicalQueue>),
    Elsewhere(Part),
}

/// Locates the physical queue that holds `offset` of a logical queue.
///
/// # Errors
/// Returns the response for the client: `NOT_LEADER_FOR_QUEUE` if this broker neither holds the offset nor leads the
/// queue, or `PULL_OFFSET_MOVED` if the offset lies between two parts of the queue.
pub(crate) fn for_pull(
    shard: &Shard,
    cmd: &Command<'_>,
    (topic, queue, offset): (&str, i32, i64),
) -> Result<PullPlace, Response> {
    if !is_logical(shard, cmd, topic) {
        return Ok(PullPlace::Here(None));
    }
    let broker = &shard.config.borrow().broker_name;
    let refused = |remark: String| Err(Response::err(code::NOT_LEADER_FOR_QUEUE, remark));
    let mapping = &shard.mappings.borrow()[topic];
    // Only the leader knows where the next part starts. It passes the pull on even if it has the old part itself,
    // because it must see the response.
    if let Some((part, _)) = mapping.open_part_at(queue, offset) {
        if mapping.leader(queue).is_none() {
            return refused(format!("{topic}-{queue} has moved away from broker {broker}"));
        }
        let holder = part.broker.unwrap_or_else(|| broker.clone());
        return Ok(PullPlace::Elsewhere(Part { broker: Some(holder), ..part }));
    }
    match mapping.at(queue, offset) {
        None => {
            refused(format!("{topic}-{queue} cannot find mapping item in request process of current broker {broker}"))
        }
        Some(Found::Elsewhere(part)) if mapping.leader(queue).is_some() => Ok(PullPlace::Elsewhere(part)),
        Some(Found::Elsewhere(part)) => {
            let other = part.broker.unwrap_or_default();
            refused(format!("{topic}-{queue} has offset {offset} on broker {other}, not on {broker}"))
        }
        Some(Found::Behind(next)) => Err(pull_refusal(code::PULL_OFFSET_MOVED, "OFFSET_MOVED", next)),
        Some(Found::Here(physical)) => Ok(PullPlace::Here(Some(physical))),
    }
}

/// Whether `offset` of a logical queue lies in this broker's physical queue `place`.
pub(crate) fn is_in(shard: &Shard, (topic, queue, offset): (&str, i32, i64), place: PhysicalQueue) -> bool {
    shard.mappings.borrow().get(topic).and_then(|mapping| mapping.at(queue, offset)) == Some(Found::Here(place))
}

/// Forwards a pull to the broker that holds `part` of the logical queue, without long polling or an offset commit.
pub(crate) fn forward_pull(services: &'static Services, req: &Request<'_>, part: Part, h: &PullMessage<'_>) {
    let shard = &services.shard;
    let physical = part.place;
    let left = part.end.map_or(i64::from(h.max_msg_nums), |end| end.saturating_sub(h.queue_offset));
    let mut ext = rewritten_ext(req.cmd, physical);
    ext.retain(|(name, _)| !matches!(&**name, "queueOffset" | "sysFlag" | "maxMsgNums" | "suspendTimeoutMillis"));
    let flags = h.sys_flag & !(pull_flag::SUSPEND | pull_flag::COMMIT_OFFSET);
    ext.extend([
        ("queueOffset".to_owned(), h.queue_offset.saturating_sub(physical.delta).to_string()),
        ("sysFlag".to_owned(), flags.to_string()),
        ("maxMsgNums".to_owned(), left.min(i64::from(h.max_msg_nums)).to_string()),
        ("suspendTimeoutMillis".to_owned(), "0".to_owned()),
    ]);
    // An empty response sends the consumer on to the next part, if the start of that part is decided. It is decided
    // only after the writes to this part have stopped, so look before the pull. After it, this part could have got a
    // last message between the response and the decision, and the consumer would skip it.
    let open =
        shard.mappings.borrow().get(h.topic).and_then(|mapping| mapping.open_part_at(h.queue_id, h.queue_offset));
    let (offset, may_wait) = (h.queue_offset, h.has(pull_flag::SUSPEND));
    let (code, origin) = (req.cmd.code, req.origin);
    let task = shard.memory.task(req.frame.len());
    spawn_local(async move {
        let _task = task;
        let mut response = match ask_peer(services, part.broker.unwrap_or_default(), code, ext).await {
            Ok(response) => pull_translated(response, physical),
            Err(e) => responses::of_error(&e),
        };
        match open {
            Some((_, Successor::StartsAt(next))) if moves::is_at_end(&response, offset) => {
                response = pull_refusal(code::PULL_RETRY_IMMEDIATELY, "NO_MATCHED_MESSAGE", next);
            }
            Some((_, Successor::Undecided)) if may_wait && response.code == code::PULL_NOT_FOUND => {
                shard.sleep(UNDECIDED_PULL_WAIT).await;
            }
            _ => {}
        }
        shard.respond(origin, response);
    })
    .detach();
}

/// Sends another broker a request about one of its physical queues, and returns the response.
async fn ask_peer(
    services: &Services,
    broker: String,
    code: i32,
    mut ext: Vec<(String, String)>,
) -> Result<Response, BrokerError> {
    ext.push(("bname".to_owned(), broker.clone()));
    let asked = services.control.run(move |control| async move {
        let timeout = Duration::from_millis(control.shard.config.borrow().forward_timeout_ms);
        let answer = control.peers.ask(control, &broker, code, ext, timeout).await;
        answer.map_err(|e| BrokerError::refused(code::SYSTEM_ERROR, e.to_string()))
    });
    asked.await.unwrap_or_else(|| Err(stopping().into())).map(relay::passed_on)
}

/// Converts the physical offsets in a pull response to logical offsets.
fn pull_translated(mut response: Response, physical: PhysicalQueue) -> Response {
    for (name, value) in &mut response.ext {
        if let ("nextBeginOffset" | "minOffset" | "maxOffset", Value::Str(text)) = (&**name, &*value)
            && let Ok(offset) = text.parse::<i64>()
        {
            *value = Value::I64(offset.saturating_add(physical.delta));
        }
    }
    response.ext.retain(|(name, _)| name != "offsetDelta");
    response.with("offsetDelta", physical.delta)
}

/// Intercepts and serves an offset request that names a logical queue. Returns `None` for any other request.
pub(crate) fn try_serve_offsets(
    services: &'static Services,
    row: &'static Row,
    req: &Request<'_>,
) -> Option<Result<Answer, BrokerError>> {
    let shard = &services.shard;
    if row.home != Home::Owner || shard.mappings.borrow().is_empty() {
        return None;
    }
    let topic = req.cmd.ext.get("topic")?;
    let queue = req.cmd.ext.get("queueId")?.trim().parse::<i32>().ok()?;
    if !is_logical(shard, req.cmd, topic) {
        return None;
    }
    let places = match places_of(shard, req.cmd, (topic, queue)) {
        Ok(places) => places,
        Err(e) => return Some(Err(e)),
    };
    let mut tries: Vec<_> = places.into_iter().map(|part| (rewritten_ext(req.cmd, part.place), part)).collect();
    // Only the oldest physical queue, which is queried last, gets the client's `setZeroIfNotFound`. So the default
    // offset applies only if the group has an offset on no part of the logical queue.
    if let Some((ext, _)) = tries.last_mut() {
        ext.retain(|(name, _)| name != SET_ZERO);
        ext.extend(req.cmd.ext.get(SET_ZERO).map(|value| (SET_ZERO.to_owned(), value.to_owned())));
    }
    if let (request::UPDATE_CONSUMER_OFFSET, Some(group), [(_, part)]) =
        (req.cmd.code, req.cmd.ext.get("consumerGroup"), &tries[..])
    {
        moves::finish_older_parts(services, group, (topic, queue), part);
    }
    let asked = LogicalRequest { row, origin: req.origin, topic: topic.into(), code: req.cmd.code };
    spawn_local(ask_in_turn(services, asked, tries)).detach();
    Some(Ok(Answer::Later))
}

/// Returns the parts of a logical queue to query, in order. The first part with a result supplies the response.
fn places_of(shard: &Shard, cmd: &Command<'_>, (topic, queue): (&str, i32)) -> Result<Vec<Part>, BrokerError> {
    let mappings = shard.mappings.borrow();
    let mapping = &mappings[topic];
    // Only the leader of a logical queue serves its offset requests.
    mapping.leader(queue).ok_or_else(|| not_here(shard, topic, queue))?;
    let newest = || mapping.parts(queue).next_back().into_iter().collect();
    Ok(match cmd.code {
        request::GET_MIN_OFFSET | request::GET_EARLIEST_MSG_STORETIME => mapping.parts(queue).take(1).collect(),
        request::QUERY_CONSUMER_OFFSET => mapping.parts(queue).rev().collect(),
        request::SEARCH_OFFSET_BY_TIMESTAMP => mapping.parts(queue).collect(),
        request::UPDATE_CONSUMER_OFFSET => {
            let offset = cmd.ext.get("commitOffset").and_then(|offset| offset.trim().parse().ok()).unwrap_or(i64::MAX);
            match mapping.at(queue, offset) {
                Some(Found::Here(physical)) => vec![Part { broker: None, place: physical, end: None }],
                Some(Found::Elsewhere(part)) => vec![part],
                Some(Found::Behind(_)) | None => newest(),
            }
        }
        _ => newest(),
    })
}

/// Returns the request's header fields, rewritten for the physical queue.
fn rewritten_ext(cmd: &Command<'_>, physical: PhysicalQueue) -> Vec<(String, String)> {
    let mut ext: Vec<(String, String)> = Vec::with_capacity(cmd.ext.0.len() + 2);
    for (name, value) in &cmd.ext.0 {
        let value = match &**name {
            "lo" | SET_ZERO => continue,
            "queueId" => physical.queue.to_string(),
            // An offset before the start of this part is clamped to its start.
            "commitOffset" => match value.trim().parse::<i64>() {
                Ok(offset) => offset.saturating_sub(physical.delta).max(0).to_string(),
                Err(_) => value.to_string(),
            },
            _ => value.to_string(),
        };
        ext.push((name.to_string(), value));
    }
    // A part without an offset for the group must report "not found" instead of 0, because an older part may have the
    // offset.
    ext.extend(["lo", SET_ZERO].map(|name| (name.to_owned(), "false".to_owned())));
    ext
}

/// A request that names a logical queue.
#[derive(Clone)]
struct LogicalRequest {
    row: &'static Row,
    origin: Origin,
    topic: Arc<str>,
    code: i32,
}

/// Sends the request to the parts in `tries`, each with its own header fields, and responds with the first result. A
/// part has none if it responds with `QUERY_NOT_FOUND`, or if a search by time ends beyond it.
async fn ask_in_turn(services: &Services, asked: LogicalRequest, tries: Vec<(Vec<(String, String)>, Part)>) {
    let shard = &services.shard;
    let mut not_found = BrokerError::refused(code::QUERY_NOT_FOUND, "Not found, maybe this group consumer boot first");
    let older_parts = tries.len().saturating_sub(1);
    for (index, (ext, mut part)) in tries.into_iter().enumerate() {
        // To see whether a search ends beyond an open part, ask where that part ends.
        if asked.code == request::SEARCH_OFFSET_BY_TIMESTAMP && index < older_parts && part.end.is_none() {
            match moves::physical_end(services, &asked.topic, &part).await {
                Ok(end) => part.end = Some(end.saturating_add(part.place.delta)),
                Err(e) => return shard.respond(asked.origin, responses::of_error(&e)),
            }
        }
        let answered = match part.broker.clone() {
            Some(broker) => ask_peer(services, broker, asked.code, ext).await,
            None => ask_owner(services, &asked, part.place, ext).await,
        };
        match answered {
            Ok(response) if response.code == code::SUCCESS => {
                let response = translated(response, part.place);
                // If all messages of this part are older than the timestamp, continue with the next part.
                let is_beyond_part = asked.code == request::SEARCH_OFFSET_BY_TIMESTAMP
                    && part.end.is_some_and(|end| number_of(&response, "offset").is_none_or(|offset| offset >= end));
                if !is_beyond_part {
                    return shard.respond(asked.origin, response);
                }
            }
            Ok(response) if response.code != code::QUERY_NOT_FOUND => return shard.respond(asked.origin, response),
            Ok(_) => {}
            Err(e) => {
                let response = responses::of_error(&e);
                // Report the failure instead of skipping the part, which may hold the result.
                if response.code != code::QUERY_NOT_FOUND {
                    return shard.respond(asked.origin, response);
                }
                not_found = e;
            }
        }
    }
    shard.respond(asked.origin, responses::of_error(&not_found));
}

fn number_of(response: &Response, field: &str) -> Option<i64> {
    let found = response.ext.iter().find(|(name, _)| name == field)?;
    if let Value::I64(number) = found.1 { Some(number) } else { None }
}

/// Runs the request's handler on the shard that owns the physical queue.
async fn ask_owner(
    services: &Services,
    asked: &LogicalRequest,
    physical: PhysicalQueue,
    ext: Vec<(String, String)>,
) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let LogicalRequest { row, origin, .. } = *asked;
    let ext: Vec<(&str, Value<'_>)> = ext.iter().map(|(name, value)| (&**name, Value::from(&**value))).collect();
    let mut frame = Vec::new();
    write_request(&mut frame, asked.code, 0, false, &ext, b"");
    let key = uringmq_broker_shard::queue_info::queue_key(shard, &asked.topic, physical.queue as i32);
    let owner = key.map_or(shard.id, |key| shard.owner(key));
    let handled = services.shards.run_on(owner, move |owner| async move {
        owner.shard.caught_up().await;
        match row.handler {
            Handler::Task(handler) => handler(owner, Rc::new(frame), origin).await,
            Handler::Sync(handler) => {
                with_command(&frame, async |cmd| {
                    // The response must be translated, so the handler may not send it later by itself. `retried` tells
                    // it so. A commit then does not wait for the replicas either, which is made up for below.
                    match handler(owner, &Request { cmd, frame: &frame, origin, retried: true })? {
                        Answer::Now(response) => Ok(response),
                        Answer::Later | Answer::Retry => Err(BrokerError::from(stopping())),
                    }
                })
                .await
            }
        }
    });
    let response = handled.await.ok_or_else(stopping)??;
    if asked.code == request::UPDATE_CONSUMER_OFFSET && !origin.oneway {
        confirm::confirm(&services.control).await?;
    }
    Ok(response)
}

/// Converts the field `offset` of a response from a physical to a logical offset, as a `Value::I64`.
fn translated(mut response: Response, physical: PhysicalQueue) -> Response {
    for (name, value) in &mut response.ext {
        let offset = match value {
            Value::I64(offset) => *offset,
            Value::U64(offset) => i64::try_from(*offset).unwrap_or(i64::MAX),
            // Header values in another broker's response are strings.
            Value::Str(text) if name == "offset" => match text.parse() {
                Ok(offset) => offset,
                Err(_) => continue,
            },
            _ => continue,
        };
        if name == "offset" {
            *value = Value::I64(offset.saturating_add(physical.delta));
        }
    }
    response
}
