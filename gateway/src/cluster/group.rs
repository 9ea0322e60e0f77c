//! The parts of a consumer group's configuration that apply to gRPC consumers.
use super::pauses::Pauses;
use uringmq_proto::body::group::SubscriptionGroupConfig;

const LITE_QUOTA_DEFAULT: i32 = 2000;

pub(crate) struct Group {
    /// Whether the group consumes in order; `None` leaves that to each topic.
    is_ordered: Option<bool>,
    /// The number of failed deliveries after which a message is dead-lettered.
    pub attempts_max: i32,
    /// The parent topic of a lite group.
    pub lite_parent: Option<String>,
    /// The maximum number of lite topics that one client may subscribe to.
    pub lite_quota: i32,
    pub pauses: Pauses,
}

impl Group {
    pub(crate) fn new(mut config: SubscriptionGroupConfig) -> Self {
        let quota = config.attributes.get("lite.sub.client.quota").and_then(|text| text.parse::<i64>().ok());
        Group {
            is_ordered: (config.consume_message_orderly || config.ignores_order)
                .then_some(config.consume_message_orderly),
            attempts_max: config.retries_max().saturating_add(1),
            lite_parent: config.attributes.remove("lite.bind.topic").filter(|topic| !topic.is_empty()),
            lite_quota: quota
                .map_or(LITE_QUOTA_DEFAULT, |n| i32::try_from(n).ok().filter(|n| *n >= 0).unwrap_or(i32::MAX)),
            pauses: Pauses::of(config.group_retry_policy),
        }
    }

    /// Whether the group consumes a topic in order, given whether the topic is ordered.
    pub(crate) fn is_ordered(&self, is_topic_ordered: bool) -> bool {
        self.is_ordered.unwrap_or(is_topic_ordered)
    }
}
