//! The requests that a proxy sends for a lite topic consumer.
use serde_json::json;
use uringmq_proto::command::OwnedCommand;

/// Identifies a lite topic consumer: parent topic, consumer group and client id.
pub(crate) type Who<'a> = (&'a str, &'a str, &'a str);
type Fields<'a> = Vec<(&'a str, &'a str)>;

/// The body of a `LITE_SUBSCRIPTION_CTL` request. `lites` is a comma-separated list of lite topics, and `option` is an
/// offset option written as `TYPE:VALUE`.
pub(crate) fn change((topic, group, client): Who<'_>, action: &str, lites: &str, option: Option<&str>) -> String {
    let lites: Vec<&str> = lites.split(',').filter(|lite| !lite.is_empty()).collect();
    let mut one = json!({"action": action, "clientId": client, "group": group, "topic": topic, "liteTopicSet": lites});
    if let Some((kind, value)) = option.and_then(|option| option.split_once(':')) {
        one["offsetOption"] = json!({"type": kind, "value": value.parse::<i64>().expect("a number")});
    }
    json!({"subscriptionSet": [one]}).to_string()
}

/// The header fields of a `POP_LITE_MESSAGE` request.
pub(crate) fn pop_ext<'a>(
    (topic, group, client): Who<'a>,
    max: &'a str,
    invisible: &'a str,
    poll: &'a str,
) -> Fields<'a> {
    let who = [("topic", topic), ("consumerGroup", group), ("clientId", client), ("bornTime", "0")];
    [&who[..], &[("maxMsgNum", max), ("invisibleTime", invisible), ("pollTime", poll)]].concat()
}

/// The receipt handle for the messages of a `POP_LITE_MESSAGE` response.
pub(crate) fn handle(popped: &OwnedCommand) -> String {
    let field = |name| popped.get(name).expect("a field of every pop");
    format!("0 {} {} {} 0 broker-a 0 0", field("popTime"), field("invisibleTime"), field("reviveQid"))
}

/// The header fields of an `ACK_MESSAGE` request for a lite topic.
pub(crate) fn ack_ext<'a>(
    topic: &'a str,
    group: &'a str,
    lite: &'a str,
    offset: &'a str,
    handle: &'a str,
) -> Fields<'a> {
    let queue = [("topic", topic), ("liteTopic", lite), ("queueId", "0")];
    [queue, [("consumerGroup", group), ("offset", offset), ("extraInfo", handle)]].concat()
}
