//! The requests of a transactional producer.
use uringmq_kit::{Client, Message, now_ms, number_field, props, send_ext, send_field, with_fields};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

pub(crate) const HALF: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
pub(crate) const COMMIT: &str = "8";
pub(crate) const ROLLBACK: &str = "12";

/// Identifies a half message to its producer: its offset in the half queue, its commit log offset and its unique key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Half {
    pub offset: i64,
    pub phy: i64,
    pub key: String,
}

pub(crate) fn try_send_half(
    client: &mut Client,
    topic: &str,
    queue: i32,
    group: &str,
    key: &str,
    more: &[(&str, &str)],
) -> OwnedCommand {
    let mut pairs = vec![("UNIQ_KEY", key), ("TRAN_MSG", "true"), ("PGROUP", group), ("TAGS", "TagA")];
    pairs.extend(more);
    pairs.retain(|(_, value)| !value.is_empty());
    let (queue, born, text) = (queue.to_string(), now_ms().to_string(), props(&pairs));
    // The `sysFlag` (`f`) marks a prepared transaction, as the Java client sets it.
    let ext = with_fields(
        send_ext(topic, &queue, &text, "0"),
        &[
            (send_field::PRODUCER_GROUP, group),
            (send_field::SYS_FLAG, "4"),
            (send_field::BORN_TIMESTAMP, &born),
            (send_field::FLAG, "7"),
        ],
    );
    client.call(request::SEND_MESSAGE_V2, &ext, key.as_bytes())
}

/// Sends a half message and asserts success. `key` is both its unique key and its body.
pub(crate) fn send_half(
    client: &mut Client,
    topic: &str,
    queue: i32,
    group: &str,
    key: &str,
    more: &[(&str, &str)],
) -> Half {
    let answer = try_send_half(client, topic, queue, group, key, more);
    assert_eq!(answer.code, response::SUCCESS, "{key}: {:?}", answer.remark);
    assert_eq!(answer.get("queueId"), Some(queue.to_string().as_str()), "the queue that was asked for");
    assert_eq!(answer.get("transactionId"), Some(key));
    let id = answer.get("msgId").expect("an offset id");
    Half {
        offset: number_field(&answer, "queueOffset"),
        phy: i64::from_str_radix(&id[16..], 16).expect("the log offset"),
        key: key.to_owned(),
    }
}

pub(crate) fn end_ext<'a>(
    group: &'a str,
    half: &'a Half,
    how: &'a str,
    from_check: &'a str,
    numbers: &'a [String; 2],
) -> Vec<(&'a str, &'a str)> {
    vec![
        ("producerGroup", group),
        ("tranStateTableOffset", &numbers[0]),
        ("commitLogOffset", &numbers[1]),
        ("commitOrRollback", how),
        ("fromTransactionCheck", from_check),
        ("msgId", &half.key),
        ("transactionId", &half.key),
    ]
}

/// Sends `END_TRANSACTION`. `how` is [`COMMIT`] or [`ROLLBACK`], and `from_check` marks the reply to a check.
pub(crate) fn try_end(client: &mut Client, group: &str, half: &Half, how: &str, from_check: bool) -> OwnedCommand {
    let numbers = [half.offset.to_string(), half.phy.to_string()];
    client.call(
        request::END_TRANSACTION,
        &end_ext(group, half, how, if from_check { "true" } else { "false" }, &numbers),
        b"",
    )
}

pub(crate) fn end(client: &mut Client, group: &str, half: &Half, how: &str) {
    let answer = try_end(client, group, half, how, false);
    assert_eq!(answer.code, response::SUCCESS, "{half:?}: {:?}", answer.remark);
}

/// Registers the connection as a producer of `group`, so that it receives transaction checks.
pub(crate) fn join(client: &mut Client, group: &str) {
    let body = format!(
        "{{\"clientID\":\"producer-of-{group}\",\"producerDataSet\":[{{\"groupName\":\"{group}\"}}],\"consumerDataSet\":[]}}"
    );
    client.ok(request::HEART_BEAT, &[], body.as_bytes());
}

/// A new connection of the client `client_id`, which is a producer of the group `p`.
pub(crate) fn producer(server: &super::Server, client_id: &str) -> Client {
    let mut client = server.client();
    let heartbeat = serde_json::json!({"clientID": client_id, "producerDataSet": [{"groupName": "p"}]});
    client.ok(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes());
    client
}

/// Waits for the next `CHECK_TRANSACTION_STATE`. Returns the position of the half message's newest copy, and the
/// message.
pub(crate) fn next_check(client: &mut Client) -> (Half, Message) {
    loop {
        let got = client.receive().expect("a check");
        if got.code != request::CHECK_TRANSACTION_STATE || got.flag & 1 != 0 {
            continue;
        }
        assert_eq!((got.flag & 2, got.get("topic"), got.get("bname").is_some()), (2, Some(HALF), true), "{got:?}");
        let half = Half {
            offset: number_field(&got, "tranStateTableOffset"),
            phy: number_field(&got, "commitLogOffset"),
            key: got.get("msgId").expect("the unique key").to_owned(),
        };
        let message = Message::all(&got.body).remove(0);
        assert_eq!(got.get("transactionId"), Some(half.key.as_str()));
        assert!(got.get("offsetMsgId").is_some_and(|id| id.ends_with(&format!("{:016X}", half.phy))));
        assert_eq!((message.queue_offset, message.phy_offset), (half.offset, half.phy));
        return (half, message);
    }
}
