//! `READ_COMPACTED` and `LIST_KEPT` (UringMQ only), by which a replica gets the kept messages that it lacks.
use crate::handlers::Services;
use crate::handlers::replicas::check_node;
use crate::handlers::request::Request;
use crate::replication::peers::replica;
use crate::replication::repair::{derived, kept};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::body;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::ReadCompacted;

pub(crate) async fn read_compacted(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let header = ReadCompacted::decode(req.cmd)?;
    check_node(&services.shard, req)?;
    let _reserved = services.shard.reserve_response(req.origin, replica::CHUNK_BYTES).await?;
    derived::read_for_peer(services.repair, &header).await
}

pub(crate) async fn list_kept(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    check_node(&services.shard, req)?;
    let asked = match req.cmd.body {
        [] => kept::Asked::default(),
        text => body::parse_request(text).map_err(|e| BrokerError::Body(e.to_string()))?,
    };
    let _reserved = services.shard.reserve_response(req.origin, kept::PAGE_BYTES_MAX).await?;
    let rows = kept::list(&services.shard, &asked).await?;
    Ok(Response::ok().body(serde_json::to_vec(&rows).expect("names and numbers")))
}
