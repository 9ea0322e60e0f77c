//! Headers for consumer offsets and queue offset queries.
use crate::headers::header;

header! {
    /// Header of `QUERY_CONSUMER_OFFSET`.
    pub struct QueryConsumerOffset<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        set_zero_if_not_found: Option<bool> = "setZeroIfNotFound",
    }
    /// Header of `UPDATE_CONSUMER_OFFSET`.
    pub struct UpdateConsumerOffset<'c> {
        consumer_group: &'c str = "consumerGroup",
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        commit_offset: i64 = "commitOffset",
    }
    /// Header of `SEARCH_OFFSET_BY_TIMESTAMP`.
    pub struct SearchOffset<'c> {
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        timestamp_ms: i64 = "timestamp",
        /// `LOWER` or `UPPER`, any case; absent means LOWER.
        boundary_type: Option<&'c str> = "boundaryType",
        /// If set, the request targets this lite topic, and `topic` is its parent topic.
        lite_topic: Option<&'c str> = "liteTopic",
    }
    /// Header of `GET_MAX_OFFSET`.
    pub struct GetMaxOffset<'c> {
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        committed: bool = "committed" or true,
    }
    /// Header of `GET_MIN_OFFSET`.
    pub struct GetMinOffset<'c> {
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
    }
    /// Header of `GET_EARLIEST_MSG_STORETIME`.
    pub struct GetEarliestMsgStoretime<'c> {
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
    }
}
