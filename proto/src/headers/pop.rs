//! Headers for pop consumption and `RECALL_MESSAGE`.
use crate::headers::header;

header! {
    /// Header of `POP_MESSAGE`.
    pub struct PopMessage<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        /// -1 pops from any queue.
        queue_id: i32 = "queueId",
        max_msg_nums: i32 = "maxMsgNums",
        invisible_ms: i64 = "invisibleTime",
        /// The long-polling timeout: how long the broker may hold the request.
        poll_ms: i64 = "pollTime",
        /// When the request was created, by the client's clock. 0 means now.
        born_ms: i64 = "bornTime" or 0,
        /// Where a group without an offset starts: 0 at the beginning of the queue, 1 at the end.
        init_mode: i32 = "initMode",
        exp_type: Option<&'c str> = "expType",
        exp: Option<&'c str> = "exp",
        order: bool = "order" or false,
        attempt_id: Option<&'c str> = "attemptId",
    }
    /// Header of `ACK_MESSAGE`.
    pub struct AckMessage<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        extra_info: &'c str = "extraInfo",
        offset: i64 = "offset",
        /// If set, the request targets this lite topic, and `topic` is its parent topic.
        lite_topic: Option<&'c str> = "liteTopic",
    }
    /// Header of `PEEK_MESSAGE`.
    pub struct PeekMessage<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        max_msg_nums: i32 = "maxMsgNums",
    }
    /// Header of `CHANGE_MESSAGE_INVISIBLETIME`.
    pub struct ChangeInvisibleTime<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        extra_info: &'c str = "extraInfo",
        offset: i64 = "offset",
        /// If set, the request targets this lite topic, and `topic` is its parent topic.
        lite_topic: Option<&'c str> = "liteTopic",
        invisible_ms: i64 = "invisibleTime",
        /// If set, redelivery does not increment the reconsume count. A field of RocketMQ 5.5.0.
        suspend: bool = "suspend" or false,
    }
    /// Header of `NOTIFICATION`.
    pub struct Notification<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        poll_ms: i64 = "pollTime",
        born_ms: i64 = "bornTime",
        order: bool = "order" or false,
        attempt_id: Option<&'c str> = "attemptId",
        exp_type: Option<&'c str> = "expType",
        exp: Option<&'c str> = "exp",
    }
    /// Header of `POLLING_INFO`.
    pub struct PollingInfo<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
    }
    /// Header of `RECALL_MESSAGE`.
    pub struct RecallMessage<'c> {
        producer_group: Option<&'c str> = "producerGroup",
        topic: &'c str = "topic",
        recall_handle: &'c str = "recallHandle",
    }
}
