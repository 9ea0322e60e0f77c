//! Broker-side load balancing: QUERY_ASSIGNMENT (400), SET_MESSAGE_REQUEST_MODE (401), GET_ALL_MESSAGE_REQUEST_MODE
//! (402). Runs on the control shard.
use crate::control;
use crate::handlers::Services;
use crate::handlers::client::{body, json_answer, not_blank};
use crate::handlers::request::{Answer, Request};
use uringmq_broker_rules::metadata::assign::{Strategy, pop_share};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::heartbeat::MessageModel;
use uringmq_proto::body::pop::{
    MessageQueueAssignment, MessageRequestMode, QueryAssignmentRequest, QueryAssignmentResponse, SetMessageRequestMode,
};
use uringmq_proto::body::route::TopicRouteData;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;
use uringmq_proto::names::{self, perm};

/// Handles `QUERY_ASSIGNMENT`. A response without an assignment list makes the client keep its current queues.
pub(crate) async fn query_assignment(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let ask: QueryAssignmentRequest = body(req)?;
    not_blank("topic", &ask.topic)?;
    not_blank("consumerGroup", &ask.consumer_group)?;
    let (mode, share_with) = services.control.local().modes.of(&ask.topic, &ask.consumer_group);
    let queues = queues_of(services, &ask.topic).await;
    let members = control::members::sharing_ids(services.control.local(), &ask.consumer_group);
    let shared = share(&ask, queues, members, (mode, share_with));
    let message_queue_assignments = shared.map(|queues| {
        let one = |message_queue| MessageQueueAssignment { message_queue, mode, ..MessageQueueAssignment::default() };
        queues.into_iter().map(one).collect()
    });
    Ok(Response::ok().body(fastjson::to_vec(&QueryAssignmentResponse { message_queue_assignments })))
}

/// Returns a topic's readable queues on all brokers, sorted. Without a route from a NameServer, returns only this
/// broker's queues. `None` for an unknown topic.
async fn queues_of(services: &Services, topic: &str) -> Option<Vec<MessageQueue>> {
    if let Some(route) = services.control.local().registration.route(topic).await {
        return Some(queues_of_route(topic, &route, perm::READ));
    }
    let known = services.shard.topic(topic)?;
    let readable = if known.config.perm & perm::READ == 0 { 0 } else { known.config.read_queue_nums };
    Some(queues_on(topic, &services.shard.config().broker_name, readable).collect())
}

fn queues_on(topic: &str, broker: &str, count: i32) -> impl Iterator<Item = MessageQueue> {
    (0..count).map(move |queue_id| MessageQueue { broker_name: broker.to_owned(), queue_id, topic: topic.to_owned() })
}

/// Returns the route's queues that allow `access` (`perm::READ` or `perm::WRITE`), sorted.
pub(crate) fn queues_of_route(topic: &str, route: &TopicRouteData, access: i32) -> Vec<MessageQueue> {
    let mut all = Vec::new();
    for queues in route.queue_datas.iter().filter(|queues| queues.perm & access != 0) {
        let count = if access == perm::WRITE { queues.write_queue_nums } else { queues.read_queue_nums };
        all.extend(queues_on(topic, &queues.broker_name, count));
    }
    all.sort();
    all
}

/// Returns the queues assigned to the requesting client. `None` if the topic, group or strategy is unknown.
fn share(
    ask: &QueryAssignmentRequest,
    queues: Option<Vec<MessageQueue>>,
    members: Option<Vec<String>>,
    (mode, share_with): (MessageRequestMode, i32),
) -> Option<Vec<MessageQueue>> {
    let queues = queues?;
    if ask.message_model == MessageModel::Broadcasting {
        return Some(queues);
    }
    let members = members?;
    let strategy = Strategy::named(&ask.strategy_name)?;
    let Some(index) = members.iter().position(|member| *member == ask.client_id) else { return Some(Vec::new()) };
    let picked = match mode {
        MessageRequestMode::Pull => Some(strategy.share(queues.len(), members.len(), index)),
        MessageRequestMode::Pop => pop_share(strategy, queues.len(), members.len(), index, share_with),
    };
    Some(match picked {
        Some(picked) => picked.into_iter().map(|at| queues[at].clone()).collect(),
        None => {
            let mut any: Vec<MessageQueue> = queues.into_iter().map(|q| MessageQueue { queue_id: -1, ..q }).collect();
            any.dedup();
            any
        }
    })
}

/// Handles `SET_MESSAGE_REQUEST_MODE`.
pub(crate) async fn set_request_mode(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let mode: SetMessageRequestMode = body(req)?;
    if mode.topic.starts_with(names::RETRY_PREFIX) {
        return Err(BrokerError::refused(code::NO_PERMISSION, "retry topic is not allowed to set mode"));
    }
    let control = services.control.local();
    if control.topics.borrow().get(&mode.topic).is_none() {
        return Err(BrokerError::NoTopic(mode.topic));
    }
    if control::ensure_group(control, &mode.consumer_group).is_none() {
        return Err(BrokerError::NoGroup(mode.consumer_group));
    }
    control.modes.set([mode]).await?;
    Ok(Response::ok())
}

/// Handles `GET_ALL_MESSAGE_REQUEST_MODE`.
pub(crate) fn all_request_modes(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    Ok(json_answer(services.control.local().modes.borrow().table()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::body::route::QueueData;

    fn ask(client_id: &str) -> QueryAssignmentRequest {
        QueryAssignmentRequest {
            client_id: client_id.into(),
            consumer_group: "g".into(),
            message_model: MessageModel::Clustering,
            strategy_name: "AVG".into(),
            topic: "t".into(),
        }
    }

    fn queues(count: i32) -> Vec<MessageQueue> {
        queues_on("t", "b", count).collect()
    }

    fn ids(queues: Option<Vec<MessageQueue>>) -> Option<Vec<i32>> {
        queues.map(|queues| queues.iter().map(|queue| queue.queue_id).collect())
    }

    #[test]
    fn members_get_their_queues_and_non_members_get_none() {
        let members = || Some(vec!["a".to_owned(), "b".to_owned()]);
        let pull = (MessageRequestMode::Pull, -1);
        assert_eq!(ids(share(&ask("a"), Some(queues(3)), members(), pull)), Some(vec![0, 1]));
        assert_eq!(ids(share(&ask("b"), Some(queues(3)), members(), pull)), Some(vec![2]));
        assert_eq!(ids(share(&ask("c"), Some(queues(3)), members(), pull)), Some(vec![]));
        assert_eq!(share(&ask("a"), None, members(), pull), None, "unknown topic");
        assert_eq!(share(&ask("a"), Some(queues(3)), None, pull), None, "unknown group");
        let odd = QueryAssignmentRequest { strategy_name: "CONFIG".into(), ..ask("a") };
        assert_eq!(share(&odd, Some(queues(3)), members(), pull), None);
        let all = QueryAssignmentRequest { message_model: MessageModel::Broadcasting, ..ask("nobody") };
        assert_eq!(ids(share(&all, Some(queues(3)), None, pull)), Some(vec![0, 1, 2]));
    }

    #[test]
    fn pop_names_each_broker_once() {
        let both: Vec<_> = queues_on("t", "b", 2).chain(queues_on("t", "c", 2)).collect();
        let got = share(&ask("a"), Some(both), Some(vec!["a".into()]), (MessageRequestMode::Pop, 0)).unwrap();
        let got: Vec<_> = got.iter().map(|queue| (queue.broker_name.as_str(), queue.queue_id)).collect();
        assert_eq!(got, [("b", -1), ("c", -1)]);
    }

    #[test]
    fn a_route_gives_readable_queues_in_order() {
        let data = |broker: &str, perm, read_queue_nums| QueueData {
            broker_name: broker.into(),
            perm,
            read_queue_nums,
            ..QueueData::default()
        };
        let route = TopicRouteData {
            queue_datas: vec![data("b", 6, 1), data("a", 4, 2), data("c", 2, 8)],
            ..Default::default()
        };
        let got = queues_of_route("t", &route, perm::READ);
        let got: Vec<_> = got.iter().map(|queue| (queue.broker_name.as_str(), queue.queue_id)).collect();
        assert_eq!(got, [("a", 0), ("a", 1), ("b", 0)]);
    }
}
