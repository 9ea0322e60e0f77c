//! Handles `PROBE_SERVERS` (UringMQ only) on shard 0.
use crate::handlers::Services;
use crate::handlers::request::Request;
use crate::replication::election::probe;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;

pub(crate) async fn probe_servers(services: &Services, _: &Request<'_>) -> Result<Response, BrokerError> {
    let _probing = services.admin.probe_lock.take().await;
    Ok(Response::ok().body(fastjson::to_vec(&probe::servers(services.election).await)))
}
