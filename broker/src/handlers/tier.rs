//! UringMQ's requests about tiered storage: its status, a verification, and a rewind.
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use crate::tiering::status::status;
use tracing::info;
use uringmq_broker_shard::base::error::{BrokerError, tier_failed};
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::admin::ManageTier;
use uringmq_proto::headers::{Header, HeaderError};
use uringmq_tier::Consent;

/// Handles `GET_TIER_STATUS` on shard 0.
pub(crate) fn tier_status(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    Ok(Response::ok().body(serde_json::to_vec(&status(&services.shard)).expect("serializable")).into())
}

/// Handles `MANAGE_TIER` on shard 0.
pub(crate) async fn manage_tier(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = ManageTier::decode(req.cmd)?;
    const ACTIONS: &str = "verify, rewind, previewRewind, takeover, previewTakeover, forceTakeover";
    if !ACTIONS.split(", ").any(|action| action == h.action) {
        return Err(HeaderError::Bad { field: "action", want: ACTIONS, value: h.action.to_owned() }.into());
    }
    let off =
        || BrokerError::refused(code::SYSTEM_ERROR, "this broker has no tiered storage: tieredStoreUrl is not set");
    let tier = services.shard.tier().ok_or_else(off)?;
    info!(action = h.action, by = %req.origin.peer, "tier operation requested");
    if h.action == "verify" {
        tier.verify();
        return Ok(Response::ok());
    }
    let loss = match h.action {
        "rewind" => return Ok(Response::ok().with("droppedBytes", tier.rewind().await.map_err(tier_failed)?)),
        "previewRewind" => tier.preview_rewind().await,
        "takeover" => tier.take_over(Consent::IfStopped).await,
        "forceTakeover" => tier.take_over(Consent::Forced).await,
        _ => tier.take_over(Consent::DryRun).await,
    };
    let loss = loss.map_err(tier_failed)?;
    Ok(Response::ok().with("summary", loss.to_string()).body(serde_json::to_vec(&loss).expect("serializable")))
}
