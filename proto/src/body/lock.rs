//! Bodies of `LOCK_BATCH_MQ` and `UNLOCK_BATCH_MQ`, which ordered consumers use to lock queues.
use super::{MessageQueue, nullable};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LockBatchRequest {
    pub client_id: String,
    pub consumer_group: String,
    #[serde(default, deserialize_with = "nullable")]
    pub mq_set: Vec<MessageQueue>,
    #[serde(default, deserialize_with = "nullable")]
    pub only_this_broker: bool,
}

/// Response body of `LOCK_BATCH_MQ`. It lists only the queues that were locked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockBatchResponse {
    #[serde(rename = "lockOKMQSet", default, deserialize_with = "nullable")]
    pub lock_ok_mq_set: Vec<MessageQueue>,
}
