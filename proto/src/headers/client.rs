//! Headers for requests about clients and their groups. `HEART_BEAT`, `LOCK_BATCH_MQ`, `UNLOCK_BATCH_MQ` and
//! `CHECK_CLIENT_CONFIG` have only a body.
use crate::headers::header;

header! {
    /// Header of `UNREGISTER_CLIENT`.
    pub struct UnregisterClient<'c> {
        /// Optional, because the .NET client sends no id. The broker identifies the client by its connection.
        client_id: &'c str = "clientID" or "",
        producer_group: Option<&'c str> = "producerGroup",
        consumer_group: Option<&'c str> = "consumerGroup",
    }
    /// Header of `GET_CONSUMER_LIST_BY_GROUP`, `GET_CONSUMER_CONNECTION_LIST` and `NOTIFY_CONSUMER_IDS_CHANGED`.
    pub struct ConsumerGroupOnly<'c> {
        consumer_group: &'c str = "consumerGroup",
    }
    /// Header of `GET_PRODUCER_CONNECTION_LIST`.
    pub struct ProducerGroupOnly<'c> {
        producer_group: &'c str = "producerGroup",
    }
    /// Header of `GET_CONSUMER_RUNNING_INFO`, which the broker receives and forwards to the client.
    pub struct GetConsumerRunningInfo<'c> {
        consumer_group: &'c str = "consumerGroup",
        client_id: &'c str = "clientId",
        jstack_enable: bool = "jstackEnable" or false,
    }
    /// Header of `CONSUME_MESSAGE_DIRECTLY`, which the broker receives and forwards to the client.
    pub struct ConsumeMessageDirectly<'c> {
        consumer_group: &'c str = "consumerGroup",
        client_id: Option<&'c str> = "clientId",
        msg_id: Option<&'c str> = "msgId",
        broker_name: Option<&'c str> = "brokerName",
        topic: Option<&'c str> = "topic",
        topic_sys_flag: Option<i32> = "topicSysFlag",
        group_sys_flag: Option<i32> = "groupSysFlag",
    }
}
