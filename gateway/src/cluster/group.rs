//! The parts of a consumer group's configuration that apply to gRPC consumers.
use crate::api::{CustomizedBackoff, Duration, ExponentialBackoff, RetryPolicy, Strategy};
use uringmq_proto::body::group::{GroupRetryPolicy, RetryPolicyType, SubscriptionGroupConfig};

const LITE_QUOTA_DEFAULT: i32 = 2000;
/// The retry delays, in seconds, for a group without its own retry policy.
const DELAYS_DEFAULT: [i64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];

pub(crate) struct Group {
    /// Whether the group consumes in order; `None` leaves that to each topic.
    is_ordered: Option<bool>,
    /// The number of failed deliveries after which a message is dead-lettered.
    pub attempts_max: i32,
    /// The parent topic of a lite group.
    pub lite_parent: Option<String>,
    /// The maximum number of lite topics that one client may subscribe to.
    pub lite_quota: i32,
    policy: GroupRetryPolicy,
}

impl Group {
    pub(crate) fn new(mut config: SubscriptionGroupConfig) -> Self {
        let quota = config.attributes.get("lite.sub.client.quota").and_then(|text| text.parse::<i64>().ok());
        Group {
            is_ordered: (config.consume_message_orderly || config.ignores_order)
                .then_some(config.consume_message_orderly),
            attempts_max: config.retry_max_times.max(0).saturating_add(1),
            lite_parent: config.attributes.remove("lite.bind.topic").filter(|topic| !topic.is_empty()),
            lite_quota: quota
                .map_or(LITE_QUOTA_DEFAULT, |n| i32::try_from(n).ok().filter(|n| *n >= 0).unwrap_or(i32::MAX)),
            policy: config.group_retry_policy,
        }
    }

    /// Whether the group consumes a topic in order, given whether the topic is ordered.
    pub(crate) fn is_ordered(&self, is_topic_ordered: bool) -> bool {
        self.is_ordered.unwrap_or(is_topic_ordered)
    }

    /// Returns the retry policy to send to clients. A client applies it by changing the invisible time of a failed
    /// message.
    pub(crate) fn retry_policy(&self) -> RetryPolicy {
        let strategy = match self.policy.kind {
            RetryPolicyType::Exponential => {
                let given = self.policy.exponential_retry_policy.clone().unwrap_or_default();
                Strategy::ExponentialBackoff(ExponentialBackoff {
                    initial: Some(Duration::of_ms(given.initial)),
                    max: Some(Duration::of_ms(given.max)),
                    multiplier: given.multiplier as f32,
                })
            }
            RetryPolicyType::Customized => {
                let default = DELAYS_DEFAULT.map(|seconds| seconds * 1000);
                let given = self.policy.customized_retry_policy.as_ref().map(|policy| &policy.next[..]);
                let next = given.filter(|next| !next.is_empty()).unwrap_or(&default);
                Strategy::CustomizedBackoff(CustomizedBackoff {
                    next: next.iter().copied().map(Duration::of_ms).collect(),
                })
            }
        };
        RetryPolicy { max_attempts: self.attempts_max, strategy: Some(strategy) }
    }
}
