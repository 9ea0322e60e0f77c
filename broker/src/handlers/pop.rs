//! Validates `POP_MESSAGE`, `PEEK_MESSAGE`, `NOTIFICATION` and `POLLING_INFO` requests before they go to the shards
//! that own the queues. The order of the checks was compared with the Apache broker 5.5.0.
use crate::delivery::pop::ask::{Job, no_pop};
use crate::delivery::pop::park::{self, Notice, Waiter};
use crate::delivery::pop::pause;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::handlers::{create, pull};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_rules::metadata::snapshot::{Group, Subscription, Topic};
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::property_filter::PropertyFilter;
use uringmq_proto::body::heartbeat::{EXPRESSION_SQL92, EXPRESSION_TAG};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pop::{Notification, PeekMessage, PollingInfo, PopMessage};
use uringmq_proto::names::{self, perm};
use uringmq_runtime::spawn_local;

/// The maximum number of messages per pop. A checkpoint has one bit for each.
pub(crate) const MESSAGES_MAX: i32 = 32;

/// The fields shared by pop, peek and notification requests. `what` names the request in error remarks.
struct PopTarget<'a> {
    what: &'static str,
    topic: &'a str,
    group: &'a str,
    queue_id: i32,
}

enum Found {
    Both(Arc<Topic>, Arc<Group>),
    /// The group is unknown, so the request was passed to the control shard to create it.
    Asked(Answer),
}

/// Looks up the request's topic and group, and checks their permissions and the queue id.
fn find(services: &'static Services, req: &Request<'_>, named: &PopTarget<'_>) -> Result<Found, BrokerError> {
    let PopTarget { what, topic: name, group: group_name, queue_id } = *named;
    let forbidden = |remark: String| Err(BrokerError::refused(code::NO_PERMISSION, remark));
    let topic = services.shard.topic(name).ok_or_else(|| BrokerError::NoTopic(name.into()))?;
    if topic.config.perm & perm::READ == 0 {
        return forbidden(format!("the topic[{name}] {what} is forbidden"));
    }
    if queue_id >= topic.config.read_queue_nums {
        let remark = format!(
            "queueId[{queue_id}] is illegal, topic:[{name}] topicConfig.readQueueNums:[{}] consumer:[{}]",
            topic.config.read_queue_nums, req.origin.peer
        );
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let known = services.shard.groups.borrow().get(group_name).cloned();
    let group = match known {
        Some(group) => group,
        None if req.retried => return Err(BrokerError::NoGroup(group_name.into())),
        None => return create::ask_control(services, req).map(Found::Asked),
    };
    if !group.config.consume_enable {
        return forbidden(format!("subscription group no permission, {group_name}"));
    }
    Ok(Found::Both(topic, group))
}

/// Returns the steady time at which a long poll that begins now ends. The request's `bornTime` is ignored, because it
/// is a reading of the client's clock.
pub(super) fn deadline_ms(shard: &Shard, poll_ms: i64) -> i64 {
    if poll_ms > 0 { shard.steady_ms().saturating_add(poll_ms) } else { 0 }
}

/// Checks the broker's read permission. `what` names the request in the error remark.
///
/// # Errors
/// Fails if `brokerPermission` forbids reading.
pub(crate) fn readable(shard: &Shard, what: &str) -> Result<(), BrokerError> {
    let config = shard.config.borrow();
    match config.broker_permission as i32 & perm::READ {
        0 => {
            let remark = format!("the broker[{}] {what} is forbidden", config.broker_ip1);
            Err(BrokerError::refused(code::NO_PERMISSION, remark))
        }
        _ => Ok(()),
    }
}

/// Parses a pop's filter expression. A missing or empty expression matches all messages.
fn filter_of(
    shard: &Shard,
    expression: Option<&str>,
    kind: Option<&str>,
) -> Result<(Arc<Subscription>, PropertyFilter), BrokerError> {
    const FAILED: &str = "parse the consumer's subscription failed";
    let refused = |why: &str| BrokerError::refused(code::SUBSCRIPTION_PARSE_FAILED, format!("{FAILED}: {why}"));
    let Some(text) = expression.filter(|text| !text.is_empty()) else {
        return Ok((Arc::new(Subscription::everything()), PropertyFilter::None));
    };
    let parsed = pull::parse(text, kind.unwrap_or(EXPRESSION_TAG), 0);
    let parsed = parsed.ok_or_else(|| BrokerError::refused(code::SUBSCRIPTION_PARSE_FAILED, FAILED))?;
    let by_properties = match parsed.expression_type.as_str() {
        EXPRESSION_SQL92 => PropertyFilter::Sql(shard.filters.get(text).map_err(|why| refused(&why.to_string()))?),
        EXPRESSION_TAG => PropertyFilter::None,
        _ => return Err(refused("expressionType is neither TAG nor SQL92")),
    };
    Ok((Arc::new(parsed), by_properties))
}

/// Handles `POP_MESSAGE`.
pub(crate) fn pop_message(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = PopMessage::decode(req.cmd)?;
    // Error responses need the POP header fields too, because clients unbox them without a null check.
    try_pop(services, req, &h).or_else(|e| Ok(no_pop(responses::of_error(&e), 0).into()))
}

fn try_pop(services: &'static Services, req: &Request<'_>, h: &PopMessage<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    const WHAT: &str = "pop message";
    let config = shard.config();
    readable(shard, WHAT)?;
    let invalid = |what: String| {
        let remark = format!("the broker[{}] {WHAT}'s {what}", config.broker_ip1);
        Err(BrokerError::refused(code::INVALID_PARAMETER, remark))
    };
    if h.max_msg_nums > MESSAGES_MAX {
        return invalid(format!("num is greater than {MESSAGES_MAX}"));
    }
    if h.max_msg_nums <= 0 {
        return invalid(format!("num is {}, not 1 to {MESSAGES_MAX}", h.max_msg_nums));
    }
    if !config.timer_wheel {
        let remark = format!("the broker[{}] {WHAT} is forbidden because timerWheelEnable is false", config.broker_ip1);
        return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
    }
    let invisible_max = config.timer_max_delay_sec.saturating_mul(1000);
    if !(0..=invisible_max).contains(&h.invisible_ms) {
        return invalid(format!("invisible time is {} ms, not 0 to {invisible_max}", h.invisible_ms));
    }
    ranges::check_length("attemptId", h.attempt_id.unwrap_or_default())?;
    let named = PopTarget { what: WHAT, topic: h.topic, group: h.consumer_group, queue_id: h.queue_id };
    let (topic, group) = match find(services, req, &named)? {
        Found::Both(topic, group) => (topic, group),
        Found::Asked(answer) => return Ok(answer),
    };
    if !h.order
        && (names::is_light_queue(h.topic) || names::is_light_queue(h.consumer_group))
        && let Err(e) = names::check_topic(h.topic).and_then(|()| names::check_group(h.consumer_group))
    {
        return invalid(format!("topic and group cannot name a retry topic, so only ordered pops are possible: {e}"));
    }
    let (filter, by_properties) = filter_of(shard, h.exp, h.exp_type)?;
    shard.admit_reader(req.origin.conn, &group.name, h.topic, &filter)?;
    let job = Job {
        origin: req.origin,
        mode: if h.order { Mode::Ordered } else { Mode::Pop },
        attempt: h.attempt_id.map(Arc::from),
        group,
        topic: RefCell::new(topic),
        queue_id: h.queue_id,
        max: h.max_msg_nums as usize,
        from_min: h.init_mode == 0,
        invisible_ms: h.invisible_ms,
        until_ms: deadline_ms(shard, h.poll_ms),
        filter,
        by_properties,
    };
    if pause::applies_to(services.pop, req.origin.conn) {
        return Ok(job.nothing(services.pop).into());
    }
    park::start(services.pop, job, req.frame.len());
    Ok(Answer::Later)
}

/// Handles `PEEK_MESSAGE`.
pub(crate) fn peek_message(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = PeekMessage::decode(req.cmd)?;
    try_peek(services, req, &h).or_else(|e| Ok(no_pop(responses::of_error(&e), 0).into()))
}

fn try_peek(services: &'static Services, req: &Request<'_>, h: &PeekMessage<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    const WHAT: &str = "peek message";
    readable(shard, WHAT)?;
    if !(1..=MESSAGES_MAX).contains(&h.max_msg_nums) {
        let remark = format!("{WHAT}'s num is {}, not 1 to {MESSAGES_MAX}", h.max_msg_nums);
        return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
    }
    let named = PopTarget { what: WHAT, topic: h.topic, group: h.consumer_group, queue_id: h.queue_id };
    let (topic, group) = match find(services, req, &named)? {
        Found::Both(topic, group) => (topic, group),
        Found::Asked(answer) => return Ok(answer),
    };
    let job = Job {
        origin: req.origin,
        mode: Mode::Peek,
        attempt: None,
        group,
        topic: RefCell::new(topic),
        queue_id: h.queue_id,
        max: h.max_msg_nums as usize,
        from_min: true,
        invisible_ms: 0,
        until_ms: 0,
        filter: Arc::new(Subscription::everything()),
        by_properties: PropertyFilter::None,
    };
    let task = shard.memory.task(0);
    spawn_local(async move {
        let _task = task;
        let response = match job.run(services.pop).await {
            Ok(outcome) => outcome.response,
            Err(e) => no_pop(responses::of_error(&e), 0),
        };
        shard.respond(job.origin, response);
    })
    .detach();
    Ok(Answer::Later)
}

/// Handles `NOTIFICATION`.
pub(crate) fn notification(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let h = Notification::decode(req.cmd)?;
    let refused = |e: BrokerError| responses::of_error(&e).with("hasMsg", false).with("pollingFull", false);
    try_notify(services, req, &h).or_else(|e| Ok(refused(e).into()))
}

fn try_notify(services: &'static Services, req: &Request<'_>, h: &Notification<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    const WHAT: &str = "notification";
    readable(shard, WHAT)?;
    let named = PopTarget { what: WHAT, topic: h.topic, group: h.consumer_group, queue_id: h.queue_id };
    let (topic, group) = match find(services, req, &named)? {
        Found::Both(topic, group) => (topic, group),
        Found::Asked(answer) => return Ok(answer),
    };
    let job = Job {
        origin: req.origin,
        mode: if h.order { Mode::Ordered } else { Mode::Pop },
        attempt: h.attempt_id.map(Arc::from),
        group,
        topic: RefCell::new(topic),
        queue_id: h.queue_id,
        max: 1,
        from_min: true,
        invisible_ms: 0,
        until_ms: deadline_ms(shard, h.poll_ms),
        filter: Arc::new(Subscription::everything()),
        by_properties: PropertyFilter::None,
    };
    spawn_local(async move {
        let response = match park::available(services.pop, &job).await {
            Some(false) if job.may_wait(shard) => {
                let origin = job.origin;
                let is_parked = park::try_park(services.pop, Rc::new(Waiter::Notify(job)));
                if !is_parked {
                    shard.respond(origin, Notice::PollingFull.response());
                }
                return;
            }
            Some(true) => Notice::HasMessage.response(),
            Some(false) | None => Notice::NoMessage.response(),
        };
        shard.respond(job.origin, response);
    })
    .detach();
    Ok(Answer::Later)
}

/// Handles `POLLING_INFO`: counts the long-polling requests for a topic, group and queue on all shards.
pub(crate) async fn polling_info(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = PollingInfo::decode(req.cmd)?;
    let found = readable(&services.shard, "polling info").and_then(|()| {
        let topic = services.shard.topic(h.topic).ok_or_else(|| BrokerError::NoTopic(h.topic.into()))?;
        if h.queue_id >= topic.config.read_queue_nums {
            let remark = format!("queueId[{}] is illegal, topic:[{}]", h.queue_id, h.topic);
            return Err(BrokerError::refused(code::INVALID_PARAMETER, remark));
        }
        Ok(topic)
    });
    let topic = match found {
        Ok(topic) => topic,
        Err(e) => return Ok(responses::of_error(&e).with("pollingNum", 0)),
    };
    let (group, queue_id): (Arc<str>, i32) = (h.consumer_group.into(), h.queue_id);
    let counts = services.pop.shards.run_on_all(move |pop| {
        let (topic, group) = (topic.name.clone(), group.clone());
        async move { park::parked(pop, &topic, &group, queue_id) }
    });
    let sum: usize = counts.await.into_iter().sum();
    Ok(Response::ok().with("pollingNum", sum as i64))
}
