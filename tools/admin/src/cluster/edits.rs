//! The settings of a topic or a group that a command or a form has given. `None` leaves a setting as it is.
use uringmq_config::typed::Unit;
use uringmq_proto::body::group::{
    CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, RetryPolicyType, SubscriptionGroupConfig,
};
use uringmq_proto::body::topic::TopicConfig;

/// Changes a setting if a value is given.
pub(crate) fn set<T>(setting: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *setting = value;
    }
}

pub struct TopicChanges {
    pub read_queues: Option<i32>,
    pub write_queues: Option<i32>,
    pub perm: Option<i32>,
    pub order: Option<bool>,
    pub is_unit: Option<bool>,
    pub has_unit_subscribers: Option<bool>,
}

impl TopicChanges {
    pub fn apply(&self, config: &mut TopicConfig) {
        set(&mut config.read_queue_nums, self.read_queues);
        set(&mut config.write_queue_nums, self.write_queues);
        set(&mut config.perm, self.perm);
        set(&mut config.order, self.order);
        for (bit, is_set) in [(1, self.is_unit), (2, self.has_unit_subscribers)] {
            match is_set {
                Some(true) => config.topic_sys_flag |= bit,
                Some(false) => config.topic_sys_flag &= !bit,
                None => {}
            }
        }
    }
}

/// When the gRPC consumers of a group keep the order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ordering {
    Always,
    /// On FIFO and ordered topics.
    ByTopic,
    Never,
}

pub struct GroupChanges {
    pub may_consume: Option<bool>,
    pub may_start_at_first: Option<bool>,
    pub may_broadcast: Option<bool>,
    pub ordering: Option<Ordering>,
    pub retry_queues: Option<i32>,
    pub retries: Option<i32>,
    pub retry_policy: Option<GroupRetryPolicy>,
    pub replica: Option<i32>,
    pub replica_when_behind: Option<i32>,
    pub notifies_members: Option<bool>,
}

impl GroupChanges {
    pub fn apply(&self, config: &mut SubscriptionGroupConfig) {
        set(&mut config.consume_enable, self.may_consume);
        set(&mut config.consume_from_min_enable, self.may_start_at_first);
        set(&mut config.consume_broadcast_enable, self.may_broadcast);
        set(&mut config.consume_message_orderly, self.ordering.map(|it| it == Ordering::Always));
        set(&mut config.ignores_order, self.ordering.map(|it| it == Ordering::Never));
        set(&mut config.retry_queue_nums, self.retry_queues);
        set(&mut config.retry_max_times, self.retries);
        set(&mut config.group_retry_policy, self.retry_policy.clone());
        set(&mut config.broker_id, self.replica.map(i64::from));
        set(&mut config.which_broker_when_consume_slowly, self.replica_when_behind.map(i64::from));
        set(&mut config.notify_consumer_ids_changed_enable, self.notifies_members);
    }
}

fn delay_ms(text: &str) -> Result<i64, String> {
    Unit::MILLISECONDS.whole(text, &(0..=i64::MAX)).map_err(|why| format!("a delay is '{text}'; {why}"))
}

/// The retry policy with these pauses, such as `10s` and `1m`.
pub(crate) fn listed_retries<'a>(delays: impl Iterator<Item = &'a str>) -> Result<GroupRetryPolicy, String> {
    let next = delays.map(delay_ms).collect::<Result<_, _>>()?;
    Ok(GroupRetryPolicy { customized_retry_policy: Some(CustomizedRetryPolicy { next }), ..Default::default() })
}

/// The retry policy whose pauses grow from `initial` to `max`.
pub(crate) fn growing_retries(
    initial: Option<&str>,
    max: Option<&str>,
    multiplier: Option<i64>,
) -> Result<GroupRetryPolicy, String> {
    let mut backoff = ExponentialRetryPolicy::default();
    set(&mut backoff.initial, initial.map(delay_ms).transpose()?);
    set(&mut backoff.max, max.map(delay_ms).transpose()?);
    set(&mut backoff.multiplier, multiplier);
    let kind = RetryPolicyType::Exponential;
    Ok(GroupRetryPolicy { kind, exponential_retry_policy: Some(backoff), ..Default::default() })
}
