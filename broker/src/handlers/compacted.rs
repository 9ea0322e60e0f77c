//! `READ_COMPACTED` (UringMQ only), by which a replica replaces a damaged compacted file.
use crate::handlers::Services;
use crate::handlers::replicas::check_node;
use crate::handlers::request::Request;
use crate::replication::peers::replica;
use crate::replication::repair::derived;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::admin::ReadCompacted;

pub(crate) async fn read_compacted(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let header = ReadCompacted::decode(req.cmd)?;
    check_node(&services.shard, req)?;
    let _reserved = services.shard.reserve_response(req.origin, replica::CHUNK_BYTES).await?;
    derived::read_for_peer(services.repair, &header).await
}
