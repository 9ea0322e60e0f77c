//! Handles `GET_GROUP_IDENTITY` (UringMQ only), by which a replica checks whom it has connected to.
//!
//! Only replicas send it, and it needs a super user. So it also marks the connection as a replica's.
use crate::control::identity::OwnGroup;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::command::Response;

pub(crate) fn group_identity(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    if let Some(conn) = services.shard.conns.get(req.origin.conn) {
        conn.set_of_replica();
    }
    let body = serde_json::to_vec(&OwnGroup::of(&services.shard.config()).identity()).expect("texts");
    Ok(Response::ok().body(body).into())
}
