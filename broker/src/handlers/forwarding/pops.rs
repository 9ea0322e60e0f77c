//! Ends waiting pops before a connection closes or the master changes, so that no response with messages is cut off.
use crate::delivery::pop::Pop;
use crate::delivery::pop::{park, pause};
use crate::handlers::Services;
use crate::handlers::request::Request;
use std::time::{Duration, Instant};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::poll;
use uringmq_proto::command::Response;

/// Handles `END_POPS`: the connection's waiting pops respond now, and its later pops get no messages.
pub(crate) async fn end(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let Some(conn) = services.shard.conns.get(req.origin.conn).filter(|conn| !conn.is_leaving()) else {
        return Ok(Response::ok());
    };
    conn.set_leaving();
    // The pops that were forwarded wait on the master.
    if let Some(client) = services.forwarding.clients.borrow().get(&conn.id()) {
        client.end_forwarded_pops();
    }
    park::wake_wait_lists(services.pop, None);
    services.lite.shards.run_on(0, |lite| async move { lite.waiters.wake_all() }).await;
    Ok(Response::ok())
}

/// Pauses pops until the broker serves again, and waits up to `limit` until all have responded. Call on shard 0.
pub(crate) async fn finish_all(services: &Services, limit: Duration) {
    let begun = Instant::now();
    let pause = |pop: &'static Pop| async move {
        pause::set(pop, true);
        park::wake_wait_lists(pop, None);
    };
    services.pop.shards.run_on_all(pause).await;
    services.lite.waiters.wake_all();
    let idle = move |pop: &'static Pop| async move {
        poll::until(limit.saturating_sub(begun.elapsed()), || pause::is_idle(pop)).await
    };
    services.pop.shards.run_on_all(idle).await;
}
