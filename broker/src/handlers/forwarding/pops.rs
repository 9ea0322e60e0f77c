//! Ends waiting pops before a connection closes or the master changes, so that no response with messages is cut off.
use super::Forwarding;
use crate::base::error::BrokerError;
use crate::base::poll;
use crate::delivery::lite::Lite;
use crate::delivery::pop::{park, pause};
use crate::handlers::request::Request;
use crate::shard::Shard;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_proto::codes::request;
use uringmq_proto::command::Response;

/// Handles `END_POPS`: the connection's waiting pops respond now, and its later pops get no messages.
pub(crate) async fn end(shard: &Rc<Shard>, req: &Request<'_>) -> Result<Response, BrokerError> {
    let Some(conn) = shard.conns.get(req.origin.conn).filter(|conn| !conn.is_leaving()) else {
        return Ok(Response::ok());
    };
    conn.set_leaving();
    // The pops that were forwarded wait on the master.
    if let Some(client) = Forwarding::of(shard).clients.borrow().get(&conn.id())
        && let Some(link) = client.link.borrow().as_ref()
    {
        link.oneway(request::END_POPS, &[], &[]);
    }
    park::wake_wait_lists(shard, None);
    shard.run_on(0, |control| async move { control.get::<Lite>().waiters.wake_all() }).await;
    Ok(Response::ok())
}

/// Pauses pops until the broker serves again, and waits up to `limit` until all have responded. Call on shard 0.
pub(crate) async fn finish_all(shard: &Rc<Shard>, limit: Duration) {
    let begun = Instant::now();
    let pause = |each: Rc<Shard>| async move {
        pause::set(&each, true);
        park::wake_wait_lists(&each, None);
    };
    shard.run_on_all(pause).await;
    shard.get::<Lite>().waiters.wake_all();
    let idle = move |each: Rc<Shard>| async move {
        poll::until(limit.saturating_sub(begun.elapsed()), || pause::is_idle(&each)).await
    };
    shard.run_on_all(idle).await;
}
