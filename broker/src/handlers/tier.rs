//! UringMQ's requests about tiered storage: its status, a verification, and a rewind.
use crate::base::error::{BrokerError, tier_failed};
use crate::handlers::request::Request;
use crate::shard::Shard;
use crate::tiering::status::status;
use std::rc::Rc;
use tracing::info;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::admin::ManageTier;
use uringmq_proto::headers::{Header, HeaderError};

/// Handles `GET_TIER_STATUS` on shard 0.
pub(crate) async fn tier_status(shard: &Rc<Shard>, _: &Request<'_>) -> Result<Response, BrokerError> {
    Ok(Response::ok().body(serde_json::to_vec(&status(shard).await).expect("serializable")))
}

/// Handles `MANAGE_TIER` on shard 0.
pub(crate) async fn manage_tier(shard: &Rc<Shard>, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = ManageTier::decode(req.cmd)?;
    if !["verify", "rewind"].contains(&h.action) {
        return Err(HeaderError::Bad { field: "action", want: "verify or rewind", value: h.action.to_owned() }.into());
    }
    let off =
        || BrokerError::refused(code::SYSTEM_ERROR, "this broker has no tiered storage: tieredStoreUrl is not set");
    let tier = shard.tier().ok_or_else(off)?;
    info!(action = h.action, by = %req.origin.peer, "tier operation requested");
    if h.action == "verify" {
        tier.verify();
        return Ok(Response::ok());
    }
    Ok(Response::ok().with("droppedBytes", tier.rewind().await.map_err(tier_failed)?))
}
