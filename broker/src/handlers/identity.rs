//! Handles `GET_GROUP_IDENTITY` (UringMQ only), by which a replica checks whom it has connected to.
use crate::control::identity::OwnGroup;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::command::Response;

pub(crate) fn group_identity(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    let body = serde_json::to_vec(&OwnGroup::of(&services.shard.config()).identity()).expect("texts");
    Ok(Response::ok().body(body).into())
}
