//! Reads the properties of a sent message, removes those that only the broker may set, and refuses those that a batch
//! cannot honour.
use super::{AdmittedSend, TargetQueue};
use crate::handlers::arrival::{self, Arrival};
use uringmq_broker_rules::copies::light_queues;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::timer::request::{TimerProperties, with_start_time};
use uringmq_broker_shard::appends::KeyProps;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;

/// The properties that affect how a message is stored, found in one pass.
#[derive(Default)]
pub(super) struct SendProps<'a> {
    /// All properties, encoded.
    pub text: &'a str,
    pub keys: KeyProps<'a>,
    pub delay: Option<&'a str>,
    /// Whether TRAN_MSG is true.
    pub half: bool,
    pub timer: TimerProperties<'a>,
    /// Whether the properties must be [`rewritten`], because they name a lite topic, have a `__STARTDELIVERTIME` or
    /// include one that a broker has set.
    to_rewrite: bool,
    pub inner_num: Option<&'a str>,
    /// The light queues named by INNER_MULTI_DISPATCH.
    pub lights: Option<&'a str>,
    pub lite_topic: Option<&'a str>,
    pub priority: Option<&'a str>,
    /// Whether the message has a delay level or a timer property, with any value.
    pub timed: bool,
    /// Whether the message has a sharding key.
    pub in_order: bool,
    has_dedup_key: bool,
}

impl<'a> SendProps<'a> {
    pub(crate) fn of(text: &'a str, indexed: bool) -> Self {
        let mut p = SendProps { text, ..SendProps::default() };
        p.keys.indexed = indexed;
        for (name, value) in message::properties(text) {
            match name {
                prop::UNIQ_KEY => p.keys.uniq_key = Some(value),
                prop::KEYS => p.keys.keys = Some(value),
                prop::TAGS => p.keys.tags = Some(value),
                prop::DELAY => (p.delay, p.timed) = (Some(value), true),
                prop::PRIORITY => p.priority = Some(value),
                prop::SHARDING_KEY => p.in_order = true,
                prop::DEDUP_KEY => p.has_dedup_key = true,
                prop::TRAN_MSG => p.half = value.eq_ignore_ascii_case("true"),
                prop::TIMER_DELAY_SEC
                | prop::TIMER_DELAY_MS
                | prop::TIMER_DELIVER_MS
                | prop::TIMER_OUT_MS
                | prop::TIMER_DEL_UNIQKEY => {
                    p.timed |= matches!(name, prop::TIMER_DELAY_SEC | prop::TIMER_DELAY_MS | prop::TIMER_DELIVER_MS);
                    p.timer.take(name, value);
                    p.to_rewrite |= name == prop::TIMER_OUT_MS;
                }
                // The messages inside an inner batch are checked, but not rewritten.
                prop::START_DELIVER_TIME => {
                    p.timer.take(prop::TIMER_DELIVER_MS, value);
                    p.to_rewrite = true;
                }
                prop::INNER_NUM => p.inner_num = Some(value),
                prop::INNER_MULTI_DISPATCH => p.lights = Some(value),
                prop::LITE_TOPIC => (p.lite_topic, p.to_rewrite) = (Some(value), true),
                name => p.to_rewrite |= arrival::shows_earlier_broker(name),
            }
        }
        p
    }

    /// Refuses a batch for a property of [`prop::Owner::ClientAlone`] that would take effect on a single message. A
    /// batch goes to one queue, at once and as a whole.
    pub(crate) fn check_for_batch(&self, send: &AdmittedSend<'_>) -> Result<(), BrokerError> {
        let topic = send.requested.topic;
        if self.inner_num.is_some() {
            let remark =
                "the message is illegal: a message of this batch has INNER_NUM, which only an inner batch may have";
            return Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark));
        }
        let what = if self.half {
            "is transactional (TRAN_MSG)"
        } else if self.timer.is_recall() {
            "recalls a timer (TIMER_DEL_UNIQKEY)"
        } else if self.delay.is_some_and(|level| level.trim().parse().is_ok_and(|level: i32| level > 0)) {
            "has a delay level (DELAY)"
        } else if self.timer.has_time() && self.timer.time(send.now_ms).is_none_or(|due_ms| due_ms > send.now_ms) {
            "has a delay (TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS or __STARTDELIVERTIME)"
        } else if light_queues::wanted(send.config, &topic.name, self.lights.or(self.lite_topic)).is_some() {
            "names light queues or a lite topic (INNER_MULTI_DISPATCH or __LITE_TOPIC)"
        } else if self.has_other_priority(send.requested) {
            "has a priority that selects another queue (_SYS_MSG_PRIORITY_)"
        } else {
            return Ok(());
        };
        let remark = format!("the message is illegal: a message of this batch {what}; send it alone");
        Err(BrokerError::refused(code::MESSAGE_ILLEGAL, remark))
    }

    pub(crate) fn valid_priority(&self) -> Option<u32> {
        u32::try_from(self.priority?.parse::<i32>().ok()?).ok()
    }

    fn has_other_priority(&self, requested: TargetQueue<'_>) -> bool {
        self.priority.is_some()
            && !self.in_order
            && attributes::is_priority(&requested.topic.config)
            && requested.by_priority(self.valid_priority()).queue != requested.queue
    }
}

/// Returns the properties of one message without those that earlier brokers set, and [`with_start_time`]. If the
/// message names a lite topic, sets `INNER_MULTI_DISPATCH` to that topic's queue alone.
fn rewritten(send: &AdmittedSend<'_>, sent: &str) -> Result<String, BrokerError> {
    let topic = &send.requested.topic.name;
    let mut kept = Arrival::of(send.shard, send.header).cleaned(&with_start_time(sent));
    if names::may_dispatch(topic)
        && let Some(lite) = message::property(sent, prop::LITE_TOPIC)
    {
        let queue = crate::delivery::lite::queue_name(topic, lite, (prop::LITE_TOPIC, code::MESSAGE_ILLEGAL))?;
        kept = message::without(&kept, &[prop::INNER_MULTI_DISPATCH]);
        message::push_property(&mut kept, prop::INNER_MULTI_DISPATCH, &queue);
    }
    Ok(kept)
}

/// Reads the properties of one message. If they must be [`rewritten`], `buffer` holds the new text.
#[inline]
pub(super) fn read<'a>(
    send: &AdmittedSend<'_>,
    sent: &'a str,
    buffer: &'a mut String,
) -> Result<SendProps<'a>, BrokerError> {
    let props = SendProps::of(sent, send.config.index_enabled);
    // The copies of `SEND_COPIES` are stored whatever their keys.
    if props.has_dedup_key
        && send.requested.topic.config.awaits_dedup_keys()
        && send.req.cmd.code != request::SEND_COPIES
    {
        return Err(BrokerError::FirstDedupKey);
    }
    if !props.to_rewrite {
        return Ok(props);
    }
    *buffer = rewritten(send, sent)?;
    Ok(SendProps::of(buffer, send.config.index_enabled))
}
