//! Headers for topic administration on a broker.
use crate::body::topic::TopicConfig;
use crate::headers::header;
use crate::names;

header! {
    /// Header of `UPDATE_AND_CREATE_TOPIC` and `UPDATE_AND_CREATE_STATIC_TOPIC`.
    pub struct CreateTopic<'c> {
        topic: &'c str = "topic",
        /// A placeholder: mqadmin sends `TBW102`.
        default_topic: Option<&'c str> = "defaultTopic",
        read_queue_nums: i32 = "readQueueNums",
        write_queue_nums: i32 = "writeQueueNums",
        perm: i32 = "perm",
        topic_filter_type: &'c str = "topicFilterType",
        topic_sys_flag: i32 = "topicSysFlag" or 0,
        order: bool = "order" or false,
        /// Attribute changes separated by commas: `+key=value` sets an attribute, and `-key` deletes one.
        attributes: Option<&'c str> = "attributes",
        force: bool = "force" or false,
    }
    /// Header of the requests that name only a topic, such as `GET_TOPIC_STATS_INFO`, `DELETE_TOPIC_IN_BROKER` and
    /// `QUERY_TOPIC_CONSUME_BY_WHO`.
    pub struct TopicOnly<'c> {
        topic: &'c str = "topic",
    }
    /// Header of `CREATE_TOPIC_FOR_SEND`.
    pub struct CreateTopicForSend<'c> {
        topic: &'c str = "topic",
        /// The topic gets no more queues than the template `TBW102` has.
        queue_nums: i32 = "queueNums",
        /// The value of the attribute `message.type`.
        message_type: &'c str = "messageType",
    }
    /// Header of `PURGE_TOPIC`. Without a bound, all messages go. The response has `messages` and `logOffset`.
    pub struct PurgeTopic<'c> {
        topic: &'c str = "topic",
        /// Only messages with an earlier store time go.
        before_ms: Option<i64> = "before",
        /// Only messages below this commit log offset go. A dry run returns it.
        log_offset: Option<i64> = "logOffset",
        is_dry_run: bool = "dryRun" or false,
    }
    /// Header of `GET_TOPIC_CONFIG`.
    pub struct GetTopicConfig<'c> {
        topic: &'c str = "topic",
        /// If set, the response includes the static topic's queue mapping.
        lo: bool = "lo" or false,
    }
    /// Header of `GET_ALL_TOPIC_CONFIG`. Without `topic_seq`, the response is not paged.
    pub struct GetAllTopicConfig<'c> {
        topic_seq: Option<i32> = "topicSeq",
        /// The requester's `DataVersion`, as JSON.
        data_version: Option<&'c str> = "dataVersion",
        max_topic_num: Option<i32> = "maxTopicNum",
    }
    /// Header of `QUERY_CONSUME_QUEUE`.
    pub struct QueryConsumeQueue<'c> {
        topic: &'c str = "topic",
        queue_id: i32 = "queueId",
        index: i64 = "index",
        count: i32 = "count",
        consumer_group: Option<&'c str> = "consumerGroup",
    }
}

impl<'c> CreateTopic<'c> {
    /// The header that stores `config`, and leaves the topic's attributes as they are.
    pub fn of(config: &'c TopicConfig) -> Self {
        CreateTopic {
            topic: &config.topic_name,
            default_topic: Some(names::AUTO_CREATE_TOPIC),
            read_queue_nums: config.read_queue_nums,
            write_queue_nums: config.write_queue_nums,
            perm: config.perm,
            topic_filter_type: config.topic_filter_type.as_str(),
            topic_sys_flag: config.topic_sys_flag,
            order: config.order,
            attributes: None,
            force: false,
        }
    }
}
