//! Decides where a send is stored. The order of the checks determines which error a client sees.
//!
//! An *inner batch* is one record that holds several messages. Only a topic with `queue.type=BatchCQ` can have one.
use super::properties::SendProps;
use super::{AdmittedSend, TargetQueue, illegal};
use crate::delivery::light_queues::LightKeys;
use crate::delivery::timer::put;
use uringmq_broker_rules::copies::light_queues;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_rules::timer::request::{TimerDecision, has_limit};
use uringmq_broker_rules::timer::skew::Now;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, sys_flag};
use uringmq_proto::names;
use uringmq_proto::queue_entry::{BATCH_COUNT_MAX, QueueType};

pub(super) enum Decision<'a> {
    Store(Destination<'a>),
    /// The control shard must first create the message's light queues.
    NeedsLightQueues,
    /// The control shard must first check that the timer wheel slot is not full.
    NeedsTimerCheck,
}

/// Where one message is stored.
pub(super) struct Destination<'a> {
    /// The queue to append to. For a half, timer or delayed message, this is a queue of the system topic in which it
    /// waits.
    pub target: TargetQueue<'a>,
    /// The queue id in the real topic, where consumers will find the message.
    pub real_queue: u32,
    pub deferral: Option<Deferral>,
    /// The light queues (LMQ) to dispatch to. A half, timer or delayed message is dispatched to them only when it
    /// reaches its real topic.
    pub light_queues: LightKeys,
    /// The number of messages if the record holds a whole batch (an inner batch), otherwise 0.
    pub inner_messages: u16,
    /// Whether to remove the priority property. Half, timer, delayed and ordered messages lose it, as on the Apache
    /// broker 5.5.0.
    pub drops_priority: bool,
}

/// The event that a message waits for before it becomes visible to consumers.
#[derive(Clone, Copy)]
pub(super) enum Deferral {
    Commit,
    Timer { out_ms: i64, now: Now },
    DelayLevel(i32),
}

/// How a batch is stored. It always goes to the requested queue.
pub(super) enum BatchForm {
    /// One record for each message.
    Records,
    /// One record for the whole batch. Requires a `UNIQ_KEY` on the batch, and a topic with batch consume queues.
    Inner { messages: u16 },
}

pub(super) fn of_message<'a>(send: &AdmittedSend<'a>, props: &SendProps<'_>) -> Result<Decision<'a>, BrokerError> {
    let (config, topic) = (send.config, send.requested.topic);
    if attributes::is_compaction(&topic.config) && props.keys.keys.is_none_or(|keys| keys.trim().is_empty()) {
        return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, "Required message key is missing"));
    }
    let level = delay_level(send.shard, props)?;
    // A consumer's retry of a committed message still has `TRAN_MSG`, but begins no transaction.
    let is_retry = send.header.reconsume_times > 0 && level > 0;
    let is_half = props.half && !is_retry;
    if is_half && config.reject_transaction_message {
        let remark = format!("the broker[{}] sending transaction message is forbidden", config.broker_ip1);
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    let waits = level > 0 || is_half || props.timer.has_time();
    let inner_messages = inner_messages(send.header.sys_flag, props.inner_num, topic, waits || props.lights.is_some())?;
    let Some(light_queues) = light_keys(send, props)? else { return Ok(Decision::NeedsLightQueues) };
    let deferral = deferral(send, props, level, is_half)?;
    if matches!(deferral, Some(Deferral::Timer { .. })) && !send.req.retried && has_limit(config) {
        return Ok(Decision::NeedsTimerCheck);
    }
    let priority = props.valid_priority();
    let drops_priority = priority.is_some() && (props.half || props.timed || props.in_order);
    let real = if drops_priority { send.requested } else { send.requested.by_priority(priority) };
    Ok(Decision::Store(Destination {
        target: deferral.map_or(Ok(real), |deferral| system_queue(send, deferral))?,
        real_queue: real.queue,
        deferral,
        light_queues,
        inner_messages,
        drops_priority,
    }))
}

pub(super) fn of_batch(send: &AdmittedSend<'_>, props: &SendProps<'_>) -> Result<BatchForm, BrokerError> {
    let (flags, topic) = (send.header.sys_flag, send.requested.topic);
    if topic.name.len() > names::PLAIN_TOPIC_BYTES_MAX || topic.name.starts_with(names::RETRY_PREFIX) {
        let remark = format!("batch request does not support retry group {}", topic.name);
        return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
    }
    if flags & sys_flag::TRANSACTION_MASK != 0
        || props.timer.has_time()
        || delay_level(send.shard, props)? > 0
        || props.half
    {
        return Err(illegal(send.config.message_bytes_max));
    }
    if topic.form() != QueueType::Batch || props.keys.uniq_key.is_none() {
        // This only refuses a batch that has the flag of an inner batch, but cannot be stored as one.
        inner_messages(flags, None, topic, true)?;
        props.check_for_batch(send)?;
        return Ok(BatchForm::Records);
    }
    let count = message::batch_items(send.req.cmd.body)
        .try_fold(0usize, |count, item| item.map(|_| count + 1))
        .map_err(|e| BrokerError::refused(code::MESSAGE_ILLEGAL, e.to_string()))?;
    let messages = inner_messages(sys_flag::INNER_BATCH, Some(&count.to_string()), topic, props.lights.is_some())?;
    Ok(BatchForm::Inner { messages })
}

/// Returns what the message must wait for before consumers see it, if anything. A transaction takes precedence over a
/// delay level, and a delay level over a timer.
fn deferral(
    send: &AdmittedSend<'_>,
    props: &SendProps<'_>,
    level: i32,
    is_half: bool,
) -> Result<Option<Deferral>, BrokerError> {
    // Validate the timer properties of a half message too, because they are not validated at commit.
    if level == 0 && props.timer.is_timer() {
        let now = put::now(send.shard);
        if let TimerDecision::Waits { out_ms } = props.timer.decide(send.config, now.wall_ms)?
            && !is_half
        {
            return Ok(Some(Deferral::Timer { out_ms, now }));
        }
    }
    Ok(if is_half { Some(Deferral::Commit) } else { (level > 0).then_some(Deferral::DelayLevel(level)) })
}

/// Returns the system topic queue in which a half, timer or delayed message waits. The response still names the
/// requested queue.
fn system_queue<'a>(send: &AdmittedSend<'a>, deferral: Deferral) -> Result<TargetQueue<'a>, BrokerError> {
    let (name, queue) = match deferral {
        Deferral::Commit => (names::TRANS_HALF_TOPIC, 0),
        Deferral::Timer { .. } => (names::WHEEL_TIMER_TOPIC, 0),
        Deferral::DelayLevel(level) => (names::SCHEDULE_TOPIC, level as u32 - 1),
    };
    let topic = send.topics.get(name).ok_or_else(|| BrokerError::NoTopic(name.into()))?;
    Ok(TargetQueue { reported_queue: send.requested.reported_queue, ..TargetQueue::physical(topic, queue) })
}

/// Returns the light queues that a message names, or `None` if the control shard must first create some of them.
fn light_keys(send: &AdmittedSend<'_>, props: &SendProps<'_>) -> Result<Option<LightKeys>, BrokerError> {
    let Some(lights) = light_queues::wanted(send.config, &send.requested.topic.name, props.lights) else {
        return Ok(Some(LightKeys::new()));
    };
    light_queues::check(lights)?;
    let keys = send.services.light_queues.keys(send.topics, lights);
    // A light queue that is still missing after the control shard tried to create it is an error. A lite topic is
    // exempt: it may have expired in between, so its creation is requested again.
    if keys.is_none() && send.req.retried && names::lite_parts(lights).is_none() {
        return Err(BrokerError::NoTopic(lights.to_owned()));
    }
    Ok(keys)
}

/// The requested delay level, clamped to the configured levels; 0 for none.
fn delay_level(shard: &Shard, props: &SendProps<'_>) -> Result<i32, BrokerError> {
    let Some(text) = props.delay else { return Ok(0) };
    let level: i32 = text.trim().parse().map_err(|_| {
        BrokerError::refused(code::MESSAGE_ILLEGAL, format!("property DELAY is not a number: '{text}'"))
    })?;
    Ok(level.clamp(0, shard.appends.delay_levels_ms().len() as i32))
}

/// Validates an inner batch and returns its number of messages; 0 if the message is not an inner batch.
/// `elsewhere` means that it is deferred or names light queues, which is not allowed for an inner batch.
fn inner_messages(flags: i32, inner_num: Option<&str>, topic: &Topic, elsewhere: bool) -> Result<u16, BrokerError> {
    let refused =
        |what: String| Err(BrokerError::refused(code::MESSAGE_ILLEGAL, format!("the message is illegal: {what}")));
    if flags & sys_flag::INNER_BATCH == 0 {
        return match inner_num {
            None => Ok(0),
            Some(_) => refused("property INNER_NUM is only valid on an inner batch (sysFlag 0x80)".to_owned()),
        };
    }
    if topic.form() != QueueType::Batch {
        return refused(format!("an inner batch (sysFlag 0x80) requires queue.type=BatchCQ on topic {}", topic.name));
    }
    if elsewhere {
        return refused(
            "an inner batch cannot be delayed, transactional, or in light queues (INNER_MULTI_DISPATCH)".to_owned(),
        );
    }
    let count = inner_num.map_or(Some(1), |text| text.parse().ok()).filter(|n| (1..=BATCH_COUNT_MAX).contains(n));
    match count {
        Some(count) => Ok(count),
        None => refused(format!("INNER_NUM is '{}', not from 1 to {BATCH_COUNT_MAX}", inner_num.unwrap_or_default())),
    }
}
