//! The requests that reach a slave because a route lists it as an alias, which clients take for the master of another
//! group. The slave forwards them. Without a master it responds to the queries itself.
use uringmq_broker_shard::Shard;
use uringmq_proto::body::offset::ResetOffsetBody;
use uringmq_proto::body::pop::QueryAssignmentRequest;
use uringmq_proto::body::stats::{ConsumeStats, ConsumeTimeSpanBody};
use uringmq_proto::codes::{request as code, response};
use uringmq_proto::command::{Command, Response};
use uringmq_proto::fastjson;
use uringmq_proto::headers::route::NO_ALIASES;

fn has_aliases(shard: &Shard, topic: &str) -> bool {
    shard.topics.borrow().get(topic).is_some_and(|topic| topic.config.has_aliases())
}

pub(super) fn is_send(shard: &Shard, cmd: &Command<'_>) -> bool {
    // The compact header of a send calls the topic `b`.
    matches!(cmd.code, code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
        && cmd.ext.get("b").or_else(|| cmd.ext.get("topic")).is_some_and(|topic| has_aliases(shard, topic))
}

/// Whether this is a query for the master. Consumers ask any broker of a route how to share its queues, and must all
/// get the same response; a slave that has just started knows only some of them.
pub(super) fn is_query(shard: &Shard, cmd: &Command<'_>) -> bool {
    match cmd.code {
        code::GET_CONSUMER_LIST_BY_GROUP => {
            let groups = shard.groups.borrow();
            let online = cmd.ext.get("consumerGroup").and_then(|name| groups.get(name)?.online.as_ref());
            online.is_none_or(|online| online.subscriptions.keys().any(|topic| has_aliases(shard, topic)))
        }
        code::QUERY_ASSIGNMENT => {
            fastjson::from_slice::<QueryAssignmentRequest>(cmd.body).is_ok_and(|query| has_aliases(shard, &query.topic))
        }
        // `mqadmin` keeps the last response for each queue.
        code::GET_TOPIC_STATS_INFO => cmd.ext.get("topic").is_some_and(|topic| has_aliases(shard, topic)),
        _ => empty_share(shard, cmd).is_some(),
    }
}

/// The master's response to a forwarded request that Apache's tools send to every broker of a route, and whose results
/// they add up. The master also gets that request directly, so an alias must add nothing.
pub(super) fn empty_share(shard: &Shard, cmd: &Command<'_>) -> Option<Response> {
    fn empty<T: Default + serde::Serialize>() -> Response {
        Response::ok().body(fastjson::to_vec(&T::default()))
    }
    let is_for_all_queues = || cmd.ext.get("queueId").is_none_or(|id| id.starts_with('-'));
    let respond: fn() -> Response = match cmd.code {
        code::QUERY_MESSAGE => || Response::err(response::QUERY_NOT_FOUND, "this broker is an alias; ask its master"),
        code::GET_CONSUME_STATS => empty::<ConsumeStats>,
        code::QUERY_CONSUME_TIME_SPAN => empty::<ConsumeTimeSpanBody>,
        code::INVOKE_BROKER_TO_RESET_OFFSET if is_for_all_queues() => empty::<ResetOffsetBody>,
        _ => return None,
    };
    // A sender whose routes have no aliases means this broker itself.
    if cmd.ext.get(NO_ALIASES).is_some() || !has_aliases(shard, cmd.ext.get("topic")?) {
        return None;
    }
    Some(respond())
}
