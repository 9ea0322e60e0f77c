//! Headers for `PULL_MESSAGE` and `LITE_PULL_MESSAGE`.
use crate::headers::header;

/// Bits of a pull's sysFlag.
pub mod pull_flag {
    /// commitOffset is valid.
    pub const COMMIT_OFFSET: i32 = 0x1;
    /// The broker may hold the pull until messages arrive (long polling).
    pub const SUSPEND: i32 = 0x2;
    /// The header carries the subscription.
    pub const SUBSCRIPTION: i32 = 0x4;
}

header! {
    /// Header of `PULL_MESSAGE` and `LITE_PULL_MESSAGE`.
    pub struct PullMessage<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        queue_offset: i64 = "queueOffset",
        max_msg_nums: i32 = "maxMsgNums",
        sys_flag: i32 = "sysFlag",
        commit_offset: i64 = "commitOffset",
        suspend_timeout_ms: i64 = "suspendTimeoutMillis",
        subscription: Option<&'c str> = "subscription",
        /// Time of the subscription's last change, ms.
        sub_version: i64 = "subVersion",
        /// `TAG` or `SQL92`; absent means TAG.
        expression_type: Option<&'c str> = "expressionType",
        max_msg_bytes: Option<i32> = "maxMsgBytes",
        /// The origin of the pull: -1 for an SDK client, or a proxy in ordered (0), broadcast (1) or stream (2) mode.
        request_source: Option<i32> = "requestSource",
        proxy_forward_client_id: Option<&'c str> = "proxyFrowardClientId",
        /// If set, the request targets this lite topic, and `topic` is its parent topic.
        lite_topic: Option<&'c str> = "liteTopic",
    }
}

impl PullMessage<'_> {
    pub fn has(&self, flag: i32) -> bool {
        self.sys_flag & flag != 0
    }
}
