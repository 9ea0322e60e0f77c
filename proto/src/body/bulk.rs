//! The bodies and fields of UringMQ's requests for searches, exports, imports and redrives.
use crate::message::{self, BatchItem};
use serde::{Deserialize, Serialize};

/// With this field, a pull of `TOOLS_CONSUMER` may name a queue beyond `readQueueNums`.
pub const ANY_QUEUE: &str = "anyQueue";
/// With this field, `MARK_REDRIVEN` also claims the group's dead letters for its connection, or renews that claim. The
/// same field of the response is [`CLAIM_GRANTED`], [`CLAIM_RENEWED`], or the address of the client that has the claim.
pub const CLAIM: &str = "claim";
pub const CLAIM_GRANTED: &str = "granted";
pub const CLAIM_RENEWED: &str = "renewed";

/// Appends one message to the body of `SEND_COPIES`. That body is a client batch in which each item's body begins with
/// the message's born time and system flags, because the items of an ordinary batch share those.
pub fn push_copy(out: &mut Vec<u8>, born_ms: i64, sys_flag: i32, item: &BatchItem<'_>) {
    let body = [&born_ms.to_be_bytes()[..], &sys_flag.to_be_bytes(), item.body].concat();
    message::push_batch_item(out, &BatchItem { flag: item.flag, body: &body, properties: item.properties });
}

/// Splits the body of an item of `SEND_COPIES` into the born time, the system flags and the message's body. Returns
/// `None` if that would be empty.
pub fn split_copy(item_body: &[u8]) -> Option<(i64, i32, &[u8])> {
    let (born_ms, rest) = item_body.split_first_chunk()?;
    let (sys_flag, body) = rest.split_first_chunk()?;
    (!body.is_empty()).then_some((i64::from_be_bytes(*born_ms), i32::from_be_bytes(*sys_flag), body))
}

/// The request body of `LOCATE_MESSAGES`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Locate {
    /// Each is a key, a producer's message id or an offset id.
    pub keys: Vec<String>,
    /// Whether the response is to have [`Located::complete_from`].
    pub with_coverage: bool,
}

/// The response body of `LOCATE_MESSAGES`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Located {
    /// Queue ids, each with the offset from which `places` lacks no match. Any match may be missing in other queues.
    pub complete_from: Vec<(i32, i64)>,
    /// For each key, the queue ids and queue offsets of its messages, oldest first.
    pub places: Vec<Vec<(i32, i64)>>,
    /// No queue with this id or a higher one has messages. It can exceed `readQueueNums`, and is 0 for a static topic.
    pub queues: i32,
}
