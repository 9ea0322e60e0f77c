//! Auto-creates the topics, groups and retry topics that a request needs. Only the control shard can create them, so
//! the connection's shard forwards the request there. Also decides whether a send to a retry topic becomes a dead
//! letter, which depends on the control shard's state.
//!
//! A request takes this way:
//!
//! 1. Its handler misses something, and calls [`ask_control`].
//! 2. Shard 0 runs [`make_missing`] in place of the handler.
//! 3. The request goes back to its connection's shard: at once with `Answer::Retry`, or as a `Msg::Retry` when the new
//!    topic is ready. Its handler then runs again with `retried` set, and fails if it still misses something.
//!
//! Every send to a retry topic takes this way too, and so does a timer while the slots of the timer wheel have a limit.
//! The first `DEDUP_KEY` of a topic does too, even if it was retried before.
pub(crate) mod typed;

use crate::control;
use crate::control::tables::topics::TopicRegistry;
use crate::delivery::append;
use crate::delivery::pop::ask::no_pop;
use crate::delivery::pop::retry::dead_letter_topic;
use crate::delivery::timer::put;
use crate::handlers::Services;
use crate::handlers::arrival::Arrival;
use crate::handlers::request::{Answer, Request};
use crate::handlers::send_common::{make_uniq_key, stored, with_region};
use std::sync::Arc;
use tracing::{info, warn};
use uringmq_broker_rules::copies::light_queues;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::metadata::topics::{self, Template};
use uringmq_broker_shard::appends::NewMessage;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::mesh::{Forward, Msg};
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pull::PullMessage;
use uringmq_proto::headers::send::{ConsumerSendMsgBack, SendMessage};
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_runtime::spawn_local;

/// Client version 3.4.9. The `maxReconsumeTimes` of older clients is ignored.
const OWN_LIMIT_FROM_VERSION: i32 = 121;

/// Passes a request to the control shard, which creates the missing topic or group and returns the request for a retry.
pub(crate) fn ask_control(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    if shard.id == 0 {
        return match make_missing(services, req)? {
            Answer::Retry => {
                shard.mesh.push(0, Msg::Retry(Box::new(Forward { frame: req.frame.to_vec(), origin: req.origin })));
                Ok(Answer::Later)
            }
            other => Ok(other),
        };
    }
    shard.forward(0, req.frame, req.origin);
    Ok(Answer::Later)
}

/// Creates the missing topic, group or light queues, and has the request retried on its connection's shard. For a new
/// topic, the retry waits until the topic is saved and registered with the reachable NameServers.
///
/// # Errors
/// Returns the error for the client if creation is not allowed.
pub(crate) fn make_missing(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    match req.cmd.code {
        request::PULL_MESSAGE | request::LITE_PULL_MESSAGE => make_for_pull(services, req),
        request::POP_MESSAGE | request::PEEK_MESSAGE | request::NOTIFICATION => Ok(make_for_pop(services, req)),
        request::CONSUMER_SEND_MSG_BACK => make_for_send_back(services, req),
        request::CREATE_TOPIC_FOR_SEND => typed::make(services, req),
        _ => make_for_send(services, req),
    }
}

/// Creates the group, and the light queue that the pull reads, if it reads one.
fn make_for_pull(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = PullMessage::decode(req.cmd)?;
    let lite_queue = h.lite_topic.map(|lite| names::lite_queue(h.topic, lite));
    let pulled_topic = lite_queue.as_deref().unwrap_or(h.topic);
    if services.shard.config.borrow().light_queues() && names::is_light_queue(pulled_topic) {
        if services.control.local().deletions.pending() {
            return Ok(defer_past_deletions(services, req));
        }
        services.control.local().topics.create_light_queues(std::iter::once(pulled_topic))?;
    }
    ensure_group(services, h.consumer_group)?;
    Ok(Answer::Retry)
}

/// Creates the group. A refusal gets the header fields that clients expect in every response to the request.
fn make_for_pop(services: &Services, req: &Request<'_>) -> Answer {
    let group = req.cmd.ext.get("consumerGroup").unwrap_or_default();
    let Err(error) = ensure_group(services, group) else { return Answer::Retry };
    let refusal = responses::of_error(&error);
    Answer::Now(match req.cmd.code {
        request::NOTIFICATION => refusal.with("hasMsg", false).with("pollingFull", false),
        _ => no_pop(refusal, 0),
    })
}

/// Creates the group, and its retry topic unless it has no retries.
fn make_for_send_back(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = ConsumerSendMsgBack::decode(req.cmd)?;
    let config = ensure_group(services, h.group)?;
    if config.retry_queue_nums <= 0 {
        return Ok(Answer::Retry);
    }
    topic_for_retries(services, req, &names::retry_topic(h.group), config.retry_queue_nums, h.unit_mode)
}

/// Creates the message's light queues, checks that its timer slot has room, and creates its topic.
fn make_for_send(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = SendMessage::decode(req.cmd)?;
    let lite_queue = message::property(h.properties, prop::LITE_TOPIC).map(|lite| names::lite_queue(h.topic, lite));
    let named_queues = lite_queue.as_deref().or_else(|| message::property(h.properties, prop::INNER_MULTI_DISPATCH));
    let wanted_queues = light_queues::wanted(&services.shard.config(), h.topic, named_queues).unwrap_or_default();
    if !wanted_queues.is_empty() && services.control.local().deletions.pending() {
        return Ok(defer_past_deletions(services, req));
    }
    let make = || -> Result<Answer, BrokerError> {
        services.control.local().topics.create_light_queues(wanted_queues.split(','))?;
        put::check_congestion(services.timers, h.properties)?;
        match h.topic.strip_prefix(names::RETRY_PREFIX) {
            Some(rest) => retry_send(services, req, &h, rest),
            None => first_send(services, req, &h),
        }
    };
    make().or_else(|e| Ok(Answer::Now(with_region(&services.shard, responses::of_error(&e)))))
}

fn ensure_group(services: &Services, name: &str) -> Result<SubscriptionGroupConfig, BrokerError> {
    control::try_ensure_group(services.control.local(), name)?.ok_or_else(|| BrokerError::NoGroup(name.to_owned()))
}

fn refused(e: topics::TopicError) -> BrokerError {
    BrokerError::refused(e.code(), e.to_string())
}

fn forward_of(req: &Request<'_>) -> Forward {
    Forward { frame: req.frame.to_vec(), origin: req.origin }
}

/// Has the control shard receive the request again, once the files of deleted topics are removed.
fn defer_past_deletions(services: &'static Services, req: &Request<'_>) -> Answer {
    let shard = &services.shard;
    let (again, task) = (forward_of(req), shard.memory.task(req.frame.len()));
    spawn_local(async move {
        let _task = task;
        services.control.local().deletions.await_none().await;
        shard.mesh.push(shard.id, Msg::Forward(Box::new(again)));
    })
    .detach();
    Answer::Later
}

/// Auto-creates the topic of a send, if the topic does not exist yet. If it does, prepares it for a first `DEDUP_KEY`.
fn first_send(services: &'static Services, req: &Request<'_>, h: &SendMessage<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let control = services.control.local();
    if has_dedup_key(req, h)
        && !control.creations.has(h.topic)
        && let Some(topic) = control.topics.admit_dedup_keys(h.topic)
    {
        retry_when_published(services, req, topic);
        return Ok(Answer::Later);
    }
    if control.topics.borrow().get(h.topic).is_none() {
        ranges::check_new_topic(&shard.config(), h.topic)?;
    }
    let default_topic = h.default_topic;
    let enabled = shard.config().auto_create_topic;
    let queues = h.default_topic_queue_nums;
    let template = Template { default_topic, queues, unit: h.unit_mode, enabled, message_type: None };
    // The client's default topic is the template, and a new topic gets no more queues than that has.
    let template_queues = shard.topic(h.default_topic).map_or(0, |topic| topic.config.write_queue_nums);
    with_topic(services, req, (h.topic, h.default_topic_queue_nums.min(template_queues)), |topics| {
        topics.auto_create(h.topic, template)
    })
}

fn has_dedup_key(req: &Request<'_>, h: &SendMessage<'_>) -> bool {
    let has_key = |properties| message::property(properties, prop::DEDUP_KEY).is_some();
    let mut items = message::batch_items(req.cmd.body).map_while(Result::ok);
    has_key(h.properties) || (h.batch && items.any(|item| has_key(item.properties)))
}

fn topic_for_retries(
    services: &'static Services,
    req: &Request<'_>,
    name: &str,
    queues: i32,
    unit: bool,
) -> Result<Answer, BrokerError> {
    let flag = if unit { topics::UNIT_SUB } else { 0 };
    with_topic(services, req, (name, queues), |topics| {
        topics.ensure(name, queues, flag, None).map(|(topic, _)| Some(topic))
    })
}

/// Creates the topic with `make` unless it exists or is being created, and has the request retried once the topic is
/// ready. `queues` is the number of queues that it would get, for the broker's limits. `make` returns `None` if the
/// topic may not be created.
///
/// A new topic is in the table before it is saved and published. Meanwhile `control.creations` holds the requests that
/// wait for it, so it must be asked before the table.
fn with_topic(
    services: &'static Services,
    req: &Request<'_>,
    (name, queues): (&str, i32),
    make: impl FnOnce(&TopicRegistry) -> Result<Option<Arc<Topic>>, topics::TopicError>,
) -> Result<Answer, BrokerError> {
    let control = services.control.local();
    if control.creations.join(name, forward_of(req)).is_ok() {
        control.creations.charge(name, services.shard.memory.task(req.frame.len()));
        return Ok(Answer::Later);
    }
    if control.topics.borrow().get(name).is_some() {
        return Ok(Answer::Retry);
    }
    if control.deletions.pending() {
        return Ok(defer_past_deletions(services, req));
    }
    ranges::check_topic_count(&services.shard.config(), &control.topics.borrow(), [(name, queues.max(0) as u64)])?;
    let made = make(&control.topics).map_err(refused)?;
    let Some(topic) = made else { return Err(BrokerError::NoTopic(name.to_owned())) };
    info!(topic = %topic.name, queues = topic.config.write_queue_nums, by = %req.origin.peer, "topic auto-created by a send");
    retry_when_published(services, req, topic);
    Ok(Answer::Later)
}

/// Saves and publishes a topic that has just been put into the table. Then retries the request, and those that have
/// joined it.
fn retry_when_published(services: &'static Services, req: &Request<'_>, topic: Arc<Topic>) {
    let control = services.control.local();
    control.creations.begin(&topic.name, forward_of(req));
    control.creations.charge(&topic.name, services.shard.memory.task(req.frame.len()));
    let saved = control.request_topics_save();
    spawn_local(async move {
        let control = control;
        // A failed save does not block the sends: the topic stays in memory, and the save is retried.
        if let Err(e) = control.topics_saved(saved).await {
            warn!(topic = %topic.name, error = %e, "failed to save new topic; will retry");
        }
        let change = control.topics_changed(std::slice::from_ref(&topic.name));
        let _ = control.settle(change).await; // a failed save is retried
        for waiting in control.creations.end(&topic.name) {
            services.shard.mesh.push(waiting.origin.conn.shard, Msg::Retry(Box::new(waiting)));
        }
    })
    .detach();
}

/// Returns the retry limit: the client's `maxReconsumeTimes` if its version supports that, or else the group's.
pub(super) fn retry_limit(asked: Option<i32>, group: &SubscriptionGroupConfig, version: i32) -> i32 {
    match asked {
        Some(limit) if version >= OWN_LIMIT_FROM_VERSION => limit,
        _ => group.retries_max(),
    }
}

/// Handles a send to a retry topic, which a consumer falls back to when `CONSUMER_SEND_MSG_BACK` fails. `rest` is the
/// topic's name without `%RETRY%`.
fn retry_send(
    services: &'static Services,
    req: &Request<'_>,
    h: &SendMessage<'_>,
    rest: &str,
) -> Result<Answer, BrokerError> {
    // The retry topic of a group that pops may be named `%RETRY%GROUP+TOPIC`.
    let name = rest.split_once('+').map_or(rest, |(group, _)| group);
    let config = ensure_group(services, name)?;
    let limit = retry_limit(h.max_reconsume_times, &config, req.origin.version);
    // A group that holds a queue lock consumes in order.
    if h.reconsume_times > limit || services.control.local().locks.has_any(name) {
        if req.cmd.code == request::SEND_COPIES {
            let remark = format!("group {name} takes no retries now, so the messages would become dead letters");
            return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
        }
        return store_dead_letter(services, req, h, name);
    }
    topic_for_retries(services, req, h.topic, 1, h.unit_mode)
}

/// Stores a message in the group's dead-letter topic. Used when its retries are exhausted, or the group is consuming
/// orderly.
fn store_dead_letter(
    services: &'static Services,
    req: &Request<'_>,
    h: &SendMessage<'_>,
    group: &str,
) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let max = shard.config.borrow().message_bytes_max;
    if req.cmd.body.is_empty() || req.cmd.body.len() > max {
        let remark = format!("the message is illegal: a body of {} bytes, limit {max}", req.cmd.body.len());
        return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
    }
    let mut properties = message::without(&Arrival::of(shard, h).cleaned(h.properties), &[prop::DELAY]);
    message::push_property(&mut properties, prop::DELAY, "-1");
    properties += &shard.config.borrow().stamp;
    if message::property(h.properties, prop::UNIQ_KEY).is_none() {
        message::push_property(&mut properties, prop::UNIQ_KEY, &make_uniq_key(shard, shard.now_ms()));
    }
    let letter = DeadLetter {
        group: group.to_owned(),
        flag: h.flag,
        sys_flag: h.sys_flag & !sys_flag::OF_BROKER,
        born_timestamp_ms: h.born_timestamp_ms,
        reconsume_times: h.reconsume_times,
        body: req.cmd.body.to_vec(),
        properties,
    };
    let (origin, task) = (req.origin, shard.memory.task(req.frame.len()));
    spawn_local(async move {
        let _task = task;
        let response = letter.store(services, origin).await.unwrap_or_else(|e| responses::of_error(&e));
        let response = with_region(shard, response);
        shard.respond(origin, response);
    })
    .detach();
    Ok(Answer::Later)
}

struct DeadLetter {
    group: String,
    flag: i32,
    sys_flag: i32,
    born_timestamp_ms: i64,
    reconsume_times: i32,
    body: Vec<u8>,
    properties: String,
}

impl DeadLetter {
    async fn store(&self, services: &Services, origin: Origin) -> Result<Response, BrokerError> {
        let shard = &services.shard;
        let topic = dead_letter_topic(services.pop, &self.group).await?;
        let receipt = append::store(
            services.copies,
            NewMessage {
                topic: &topic,
                queue: 0,
                flag: self.flag,
                sys_flag: self.sys_flag,
                born_timestamp_ms: self.born_timestamp_ms,
                born_host: origin.peer,
                reconsume_times: self.reconsume_times,
                prepared_transaction_offset: 0,
                body: &self.body,
                properties: &self.properties,
                wait_durable: true,
            },
        )
        .await?;
        shard.count_dead_letters(message::property(&self.properties, prop::RETRY_TOPIC), &self.group, 1);
        let mut id = String::new();
        message::write_offset_id(&mut id, shard.store_host, receipt.phy.0);
        let answer =
            stored(shard, receipt).with("msgId", id).with("queueId", 0).with("queueOffset", receipt.queue_offset.0);
        Ok(match message::property(&self.properties, prop::UNIQ_KEY) {
            Some(key) => answer.with("transactionId", key.to_owned()),
            None => answer,
        })
    }
}
