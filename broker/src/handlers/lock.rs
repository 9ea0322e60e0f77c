//! Queue locks for orderly consumers: `LOCK_BATCH_MQ` and `UNLOCK_BATCH_MQ`.
//!
//! Two members must not hold the same lock after a failover. A master with a state log therefore grants a lock only
//! once it is replicated. In Apache's *strict mode* (`lockInStrictMode`), a broker also repeats the request on the
//! other replicas.
use crate::control::confirm;
use crate::handlers::Services;
use crate::handlers::client::{body, not_blank};
use crate::handlers::replicated;
use crate::handlers::request::Request;
use futures_util::future::join_all;
use hashbrown::HashSet;
use std::time::Duration;
use tracing::debug;
use uringmq_broker_rules::metadata::ranges;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body::MessageQueue;
use uringmq_proto::body::lock::{LockBatchRequest, LockBatchResponse};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Response};
use uringmq_proto::fastjson;

/// The timeout of a lock request to another replica. All replicas are called concurrently.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles `LOCK_BATCH_MQ` on shard 0. Queues that could not be locked are omitted from the response. In strict mode, a
/// lock needs a majority of `totalReplicas`. Without a majority, the local lock still stays until it expires, as in the
/// Apache broker.
pub(crate) async fn lock_batch(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let ask = parse_request(shard, req)?;
    let LockBatchRequest { client_id, consumer_group, mq_set, .. } = &ask;
    let names = mq_set.iter().flat_map(|queue| [("topic", &queue.topic), ("brokerName", &queue.broker_name)]);
    for (field, name) in names.chain([("clientId", client_id), ("consumerGroup", consumer_group)]) {
        ranges::check_length(field, name)?;
    }
    let mut locked = services.control.local().locks.lock(&ask)?;
    if confirm::is_needed(shard) {
        keep_confirmed(services, &ask, &mut locked).await;
    }
    let quorum = shard.config().total_replicas / 2 + 1;
    if is_strict(shard, &ask) && quorum > 1 {
        let answers = call_replicas(services, request::LOCK_BATCH_MQ, ask).await;
        let theirs: Vec<HashSet<_>> = answers.iter().map(|answer| locked_of(answer).into_iter().collect()).collect();
        locked.retain(|queue| 1 + theirs.iter().filter(|set| set.contains(queue)).count() >= quorum);
    }
    Ok(Response::ok().body(fastjson::to_vec(&LockBatchResponse { lock_ok_mq_set: locked })))
}

/// Keeps in `locked` only the locks that are replicated, and so survive a failover. New locks wait for the replicas;
/// renewals do not. A master whose lease has expired may have been replaced, so it keeps none.
async fn keep_confirmed(services: &Services, ask: &LockBatchRequest, locked: &mut Vec<MessageQueue>) {
    let locks = &services.control.local().locks;
    let has_new_locks = locked.iter().any(|queue| !locks.confirm(ask, queue, false));
    let is_replicated = has_new_locks && confirm::confirm(&services.control).await.is_ok();
    locked.retain(|queue| locks.confirm(ask, queue, is_replicated) && services.shard.holds_lease());
}

/// Handles `UNLOCK_BATCH_MQ` on shard 0. In strict mode, it also unlocks on the other replicas.
pub(crate) async fn unlock_batch(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let ask = parse_request(&services.shard, req)?;
    services.control.local().locks.unlock(&ask);
    if is_strict(&services.shard, &ask) {
        call_replicas(services, request::UNLOCK_BATCH_MQ, ask).await;
    }
    confirm::confirm(&services.control).await.map(|()| Response::ok())
}

fn parse_request(shard: &Shard, req: &Request<'_>) -> Result<LockBatchRequest, BrokerError> {
    let request: LockBatchRequest = body(req)?;
    not_blank("clientId", &request.client_id)?;
    not_blank("consumerGroup", &request.consumer_group)?;
    if !request.only_this_broker {
        replicated::refuse_on_slave(shard)?;
    }
    Ok(request)
}

fn is_strict(shard: &Shard, ask: &LockBatchRequest) -> bool {
    shard.config().lock_in_strict_mode && !ask.only_this_broker
}

/// Sends the request to the other replicas of this broker name, and returns the responses that arrive in time.
async fn call_replicas(services: &Services, code: i32, mut ask: LockBatchRequest) -> Vec<OwnedCommand> {
    ask.only_this_broker = true;
    let control = services.control.local();
    let config = services.shard.config();
    let body = fastjson::to_vec(&ask);
    let replicas = control.registration.replicas_of(&config.broker_name).await.unwrap_or_default();
    let others = replicas.into_iter().filter(|(id, _)| *id != config.broker_id);
    let calls = others.map(|(_, addr)| {
        let (body, name) = (&body, &config.broker_name);
        async move { control.peers.call(name, &addr, (code, &[], body), REPLICA_TIMEOUT).await }
    });
    let answers = join_all(calls).await;
    answers
        .into_iter()
        .filter_map(|answer| answer.inspect_err(|e| debug!(code, error = %e, "no response from replica")).ok())
        .collect()
}

fn locked_of(answer: &OwnedCommand) -> Vec<MessageQueue> {
    if answer.code != response::SUCCESS {
        return Vec::new();
    }
    fastjson::from_slice(&answer.body).map(|body: LockBatchResponse| body.lock_ok_mq_set).unwrap_or_default()
}
