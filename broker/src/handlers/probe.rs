//! Handles `PROBE_SERVERS` (UringMQ only) on shard 0.
use crate::base::error::BrokerError;
use crate::handlers::request::Request;
use crate::handlers::stats::AdminState;
use crate::replication::election::probe;
use crate::shard::Shard;
use std::rc::Rc;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;

pub(crate) async fn probe_servers(shard: &Rc<Shard>, _: &Request<'_>) -> Result<Response, BrokerError> {
    let _probing = shard.get::<AdminState>().probe_lock.take().await;
    Ok(Response::ok().body(fastjson::to_vec(&probe::servers(shard).await)))
}
