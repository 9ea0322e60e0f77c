//! Headers for lite topic requests. Checked against the Apache broker 5.5.0.
use crate::headers::header;

header! {
    /// Header of `POP_LITE_MESSAGE`.
    pub struct PopLiteMessage<'c> {
        client_id: &'c str = "clientId",
        consumer_group: &'c str = "consumerGroup",
        /// The parent topic.
        topic: &'c str = "topic",
        max_msg_num: i32 = "maxMsgNum",
        invisible_ms: i64 = "invisibleTime",
        poll_ms: i64 = "pollTime",
        /// When the request was created, by the client's clock. 0 means now.
        born_ms: i64 = "bornTime" or 0,
        attempt_id: Option<&'c str> = "attemptId",
    }
    /// Header of `GET_LITE_TOPIC_INFO`.
    pub struct GetLiteTopicInfo<'c> {
        parent_topic: &'c str = "parentTopic",
        lite_topic: &'c str = "liteTopic",
    }
    /// Header of `GET_LITE_CLIENT_INFO`.
    pub struct GetLiteClientInfo<'c> {
        parent_topic: &'c str = "parentTopic",
        group: &'c str = "group",
        client_id: &'c str = "clientId",
        /// The maximum number of lite topic names in the response.
        max_count: i32 = "maxCount" or 1000,
    }
    /// Header of `GET_LITE_GROUP_INFO`.
    pub struct GetLiteGroupInfo<'c> {
        group: &'c str = "group",
        /// If absent, the response lists the `top_k` lite topics with the largest lag.
        lite_topic: Option<&'c str> = "liteTopic",
        top_k: i32 = "topK" or 0,
    }
    /// Header of `TRIGGER_LITE_DISPATCH`.
    pub struct TriggerLiteDispatch<'c> {
        group: &'c str = "group",
        /// If absent, the request applies to all clients of the group.
        client_id: Option<&'c str> = "clientId",
    }
}

/// UringMQ only. A field of `POP_LITE_MESSAGE` from a gateway that can restore the client's subscriptions. A broker
/// that has had no `COMPLETE_ADD` of the client then responds with `SUBSCRIPTION_NOT_EXIST`.
pub const CAN_RESTORE: &str = "canRestore";
