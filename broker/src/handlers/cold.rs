//! Cold read settings: per-group thresholds and the commit log's read-ahead mode. Runs on the control shard. The
//! thresholds are stored and reported but limit nothing, because cold reads cannot evict the newest messages from their
//! cache. Checked against the Apache broker 5.5.0, which also keeps the thresholds in memory only.
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use serde::Serialize;
use std::collections::BTreeMap;
use tracing::info;
use uringmq_broker_rules::metadata::groups::Thresholds;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_config::properties;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::fastjson;

/// The header field of `SET_COMMITLOG_READ_MODE`.
const READ_AHEAD_MODE: &str = "READ_AHEAD_MODE";

/// The response body of `GET_COLD_DATA_FLOW_CTR_INFO`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Info<'a> {
    runtime_table: BTreeMap<String, i64>,
    config_table: &'a Thresholds,
    cg_cold_read_threshold: i64,
    global_cold_read_threshold: i64,
    global_acc: i64,
}

fn text<'a>(req: &Request<'a>) -> Result<&'a str, BrokerError> {
    std::str::from_utf8(req.cmd.body).map_err(|e| BrokerError::Body(e.to_string()))
}

/// Handles `UPDATE_COLD_DATA_FLOW_CTR_CONFIG`. The body has `group=bytes` lines; a line with a non-numeric value is
/// skipped.
pub(crate) fn update_thresholds(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let pairs = properties::parse(text(req)?).map_err(|e| BrokerError::Body(e.to_string()))?;
    for pair in pairs {
        let Ok(bytes) = pair.value.trim().parse::<i64>() else { continue };
        services.control.local().cold_thresholds.set(&pair.key, bytes)?;
        info!(group = pair.key, bytes, by = %req.origin.peer, "cold read threshold set");
    }
    Ok(Response::ok().into())
}

/// Handles `REMOVE_COLD_DATA_FLOW_CTR_CONFIG`. The body is a group name. Succeeds even if the group has no threshold.
pub(crate) fn remove_threshold(services: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let group = text(req)?;
    if services.control.local().cold_thresholds.remove(group) {
        info!(group, by = %req.origin.peer, "cold read threshold removed");
    }
    Ok(Response::ok().into())
}

/// Handles `GET_COLD_DATA_FLOW_CTR_INFO`.
pub(crate) fn thresholds(services: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    let config = services.shard.config();
    let table = services.control.local().cold_thresholds.borrow();
    let info = Info {
        runtime_table: BTreeMap::new(),
        config_table: &table,
        cg_cold_read_threshold: config.cold_read_group_bytes,
        global_cold_read_threshold: config.cold_read_global_bytes,
        global_acc: 0,
    };
    Ok(Response::ok().body(fastjson::to_vec(&info)).into())
}

/// Handles `SET_COMMITLOG_READ_MODE`. Both modes are accepted and ignored, because the broker manages read-ahead
/// itself.
pub(crate) fn set_read_ahead_mode(_: &Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    const WHAT: &str = "set commitlog readahead mode";
    let refused = |code: i32, what: String| Err(BrokerError::refused(code, format!("{WHAT} {what}")));
    match req.cmd.ext.get(READ_AHEAD_MODE) {
        None => refused(code::SYSTEM_ERROR, format!("param error: no header field {READ_AHEAD_MODE}")),
        Some(mode) => match mode.trim().parse::<i32>() {
            Ok(0 | 1) => {
                Ok(Response { remark: Some(format!("{WHAT} success, mode: {}", mode.trim()).into()), ..Response::ok() }
                    .into())
            }
            Ok(_) => {
                refused(code::INVALID_PARAMETER, format!("param value error: {READ_AHEAD_MODE} is {mode}, not 0 or 1"))
            }
            Err(_) => refused(code::SYSTEM_ERROR, format!("failed: {READ_AHEAD_MODE} is not a number: {mode}")),
        },
    }
}
