//! Bodies for server-side rebalancing and pop consumption: `QUERY_ASSIGNMENT`, `SET_MESSAGE_REQUEST_MODE`,
//! `GET_ALL_MESSAGE_REQUEST_MODE` and `BATCH_ACK_MESSAGE`.
use super::heartbeat::MessageModel;
use super::{BareMap, MessageQueue, nullable, text_enum};
use crate::recall;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

text_enum! {
    pub enum MessageRequestMode required {
        Pull = "PULL" at 0,
        Pop = "POP" at 1,
    }
}

/// Request body of `QUERY_ASSIGNMENT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryAssignmentRequest {
    pub client_id: String,
    pub consumer_group: String,
    #[serde(default)]
    pub message_model: MessageModel,
    #[serde(default, deserialize_with = "nullable")]
    pub strategy_name: String,
    pub topic: String,
}

/// Response body of `QUERY_ASSIGNMENT`. If the list is absent, the client keeps its current assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QueryAssignmentResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_queue_assignments: Option<Vec<MessageQueueAssignment>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageQueueAssignment {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attachments: Option<BTreeMap<String, String>>,
    pub message_queue: MessageQueue,
    pub mode: MessageRequestMode,
}

/// Request body of `SET_MESSAGE_REQUEST_MODE`, and an entry in the response to `GET_ALL_MESSAGE_REQUEST_MODE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SetMessageRequestMode {
    pub consumer_group: String,
    pub mode: MessageRequestMode,
    #[serde(default, deserialize_with = "nullable")]
    pub pop_share_queue_num: i32,
    pub topic: String,
}

/// Response body of `GET_ALL_MESSAGE_REQUEST_MODE`, and the content of `messageRequestMode.json`. Keyed by topic, then
/// by group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MessageRequestModeTable {
    #[serde(deserialize_with = "nullable")]
    pub message_request_mode_map: BTreeMap<String, BTreeMap<String, SetMessageRequestMode>>,
}

/// Request body of `BATCH_ACK_MESSAGE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BatchAckRequest {
    #[serde(deserialize_with = "nullable")]
    pub acks: Vec<BatchAck>,
    #[serde(deserialize_with = "nullable")]
    pub broker_name: String,
}

/// The acknowledged offsets of one pop: bit `i` of `bit_set` stands for `start_offset + i`. Both the short and the full
/// field names are accepted when reading.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchAck {
    /// The bit set as little-endian bytes, encoded in base64.
    #[serde(rename = "b", alias = "bitSet")]
    pub bit_set: String,
    #[serde(rename = "c", alias = "consumerGroup")]
    pub consumer_group: String,
    #[serde(rename = "it", alias = "invisibleTime")]
    pub invisible_ms: i64,
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_ms: i64,
    #[serde(rename = "q", alias = "queueId")]
    pub queue_id: i32,
    #[serde(rename = "r", alias = "retry")]
    pub retry: String,
    #[serde(rename = "rq", alias = "reviveQueueId")]
    pub revive_queue_id: i32,
    #[serde(rename = "so", alias = "startOffset")]
    pub start_offset: i64,
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

impl BatchAck {
    /// Sets the bit set from little-endian bytes.
    pub fn with_bits(self, bytes: &[u8]) -> Self {
        BatchAck { bit_set: base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes), ..self }
    }

    /// Decodes the bit set to little-endian bytes. Returns `None` if it is empty or not valid base64.
    pub fn bits(&self) -> Option<Vec<u8>> {
        recall::decode(&self.bit_set.replace('+', "-").replace('/', "_"))
    }
}

/// Body of a checkpoint in the revive topic, which records the messages that one pop took from one queue. Fields are
/// written under the names that the Apache broker uses (checked against 5.5.0). The full names are also accepted when
/// reading.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckPoint {
    /// Bit `i` is set if message `i` is acknowledged. Bits are only set in memory.
    #[serde(rename = "bm", alias = "bitMap")]
    pub bits: i32,
    #[serde(rename = "bn", alias = "brokerName", deserialize_with = "nullable")]
    pub broker_name: String,
    #[serde(rename = "c", alias = "cid", alias = "CId")]
    pub group: String,
    /// Each message's queue offset relative to `start_offset`. Empty if the offsets are consecutive.
    #[serde(rename = "d", alias = "queueOffsetDiff", deserialize_with = "nullable")]
    pub diffs: Vec<i32>,
    #[serde(rename = "it", alias = "invisibleTime")]
    pub invisible_ms: i64,
    #[serde(rename = "n", alias = "num")]
    pub count: i32,
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_ms: i64,
    #[serde(rename = "q", alias = "queueId")]
    pub queue_id: i32,
    #[serde(rename = "reviveTime")]
    pub revive_ms: i64,
    #[serde(rename = "ro", alias = "reviveOffset")]
    pub revive_offset: i64,
    /// How many times the checkpoint has been written to the revive topic again.
    #[serde(rename = "rp", alias = "rePutTimes", skip_serializing_if = "Option::is_none")]
    pub put_again: Option<String>,
    #[serde(rename = "so", alias = "startOffset")]
    pub start_offset: i64,
    /// If set, redelivery does not increment the messages' reconsume count.
    #[serde(rename = "sp", alias = "suspend")]
    pub suspended: bool,
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

impl CheckPoint {
    /// The queue offsets of the popped messages.
    pub fn offsets(&self) -> impl Iterator<Item = i64> {
        let contiguous = (self.diffs.is_empty()).then_some(0..self.count.max(0).into());
        let diffs = self.diffs.iter().map(|diff| i64::from(*diff));
        let start = self.start_offset;
        contiguous.into_iter().flatten().chain(diffs).map(move |diff| start.saturating_add(diff))
    }

    /// The time in milliseconds at which the messages become visible again. It is always computed; the stored
    /// `revive_ms` is ignored.
    pub fn visible_ms(&self) -> i64 {
        self.pop_ms.saturating_add(self.invisible_ms)
    }
}

/// Body of an acknowledgement in the revive topic. It covers one message (`offset`) or several (`offsets`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AckBody {
    #[serde(rename = "ao", alias = "ackOffset")]
    pub offset: i64,
    #[serde(
        rename = "aol",
        alias = "ackOffsetList",
        deserialize_with = "nullable",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub offsets: Vec<i64>,
    #[serde(rename = "bn", alias = "brokerName", deserialize_with = "nullable")]
    pub broker_name: String,
    #[serde(rename = "c", alias = "consumerGroup")]
    pub group: String,
    #[serde(rename = "pt", alias = "popTime")]
    pub pop_ms: i64,
    #[serde(rename = "q", alias = "queueId")]
    pub queue_id: i32,
    #[serde(rename = "so", alias = "startOffset")]
    pub start_offset: i64,
    #[serde(rename = "t", alias = "topic")]
    pub topic: String,
}

/// The last ordered pop of one queue, in `consumerOrderInfo.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderInfo {
    #[serde(rename = "a", deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    pub attempt: String,
    /// Bit `i` is set if message `i` is acknowledged.
    #[serde(rename = "cm")]
    pub acked: i64,
    #[serde(rename = "i", deserialize_with = "nullable")]
    pub invisible_ms: i64,
    #[serde(rename = "l")]
    pub last_ms: i64,
    /// The first message's queue offset, followed by the other messages' offsets relative to it.
    #[serde(rename = "o", deserialize_with = "nullable")]
    pub offsets: Vec<i64>,
    /// The number of earlier deliveries of each message, by queue offset.
    #[serde(rename = "oc", deserialize_with = "nullable", skip_serializing_if = "is_empty")]
    pub counts: BareMap<i64, i32>,
    /// The time at which each message becomes visible again, by queue offset. Lists only messages whose invisible time
    /// was changed.
    #[serde(rename = "ot", deserialize_with = "nullable", skip_serializing_if = "is_empty")]
    pub visible_ms: BareMap<i64, i64>,
    #[serde(rename = "popTime")]
    pub pop_ms: i64,
}

fn is_empty<K: Ord, V>(map: &BareMap<K, V>) -> bool {
    map.is_empty()
}

/// The content of `consumerOrderInfo.json`: the last ordered pop, by `topic@group` and then by queue id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OrderInfoTable {
    /// The number of entries. Ignored on load.
    pub order_info_count: i64,
    #[serde(deserialize_with = "nullable")]
    pub ordered_consumption_level: String,
    #[serde(deserialize_with = "nullable")]
    pub table: BTreeMap<String, BareMap<i32, OrderInfo>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fastjson;

    /// A checkpoint written by the Apache broker 5.5.0.
    const CHECK_POINT: &str = "{\"bm\":0,\"bn\":\"broker-a\",\"c\":\"g1\",\"d\":[0,1],\"it\":3000,\"n\":2,\"pt\":1796054990968,\"q\":0,\
         \"reviveTime\":1796054993968,\"ro\":0,\"so\":7,\"sp\":false,\"t\":\"T1\"}";
    const ACK: &str = "{\"ao\":0,\"bn\":\"broker-a\",\"c\":\"g1\",\"pt\":1796054990968,\"q\":0,\"so\":0,\"t\":\"T1\"}";

    #[test]
    fn a_checkpoint_is_encoded_as_in_apache() {
        let read: CheckPoint = fastjson::from_slice(CHECK_POINT.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(fastjson::to_vec(&read)).unwrap(), CHECK_POINT);
        assert_eq!((read.offsets().collect::<Vec<_>>(), read.visible_ms()), (vec![7, 8], 1_796_054_993_968));
        let full = "{\"startOffset\":5,\"num\":3,\"queueId\":1,\"topic\":\"T\",\"cid\":\"g\",\"popTime\":1,\"invisibleTime\":2}";
        let full: CheckPoint = fastjson::from_slice(full.as_bytes()).unwrap();
        assert_eq!((full.offsets().collect::<Vec<_>>(), full.queue_id), (vec![5, 6, 7], 1));
    }

    /// The JSON was written by the Apache broker 5.5.0.
    #[test]
    fn ordered_pops_are_stored_as_in_apache() {
        let text = "{\"orderInfoCount\":1,\"orderedConsumptionLevel\":\"QUEUE\",\"table\":{\"T3@g3\":{0:{\"a\":\"A4\",\"cm\":1,\"i\":20000,\
                    \"l\":1796055140704,\"o\":[2,1],\"oc\":{2:1,3:1},\"popTime\":1796055140704}}}}";
        let read: OrderInfoTable = fastjson::from_slice(text.as_bytes()).unwrap();
        assert_eq!(read.table["T3@g3"][&0].offsets, [2, 1]);
        assert_eq!(String::from_utf8(fastjson::to_vec(&read)).unwrap(), text);
    }

    #[test]
    fn an_acknowledgement_is_encoded_as_in_apache() {
        let read: AckBody = fastjson::from_slice(ACK.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(fastjson::to_vec(&read)).unwrap(), ACK);
    }
}
