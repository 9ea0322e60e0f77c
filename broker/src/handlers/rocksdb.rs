//! Requests that tools send to brokers that keep their tables in RocksDB. UringMQ does not use RocksDB, so there is
//! nothing to compare, and the tables to export as JSON are already JSON. Runs on the control shard. Checked against
//! the Apache broker 5.5.0 with its default store.
use crate::control::persist;
use crate::handlers::Services;
use crate::handlers::request::{Answer, Request};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;

/// The response body of `CHECK_ROCKSDB_CQ_WRITE_PROGRESS`. No check is made, because consume queues are plain files.
const NOT_CHECKED: &[u8] = b"{\"checkStatus\":2}";
/// The table names that `EXPORT_ROCKSDB_CONFIG_TO_JSON` accepts in `configType`, separated by `;`.
const TABLES: [&str; 3] = ["topics", "subscriptionGroups", "consumerOffsets"];

/// Handles `CHECK_ROCKSDB_CQ_WRITE_PROGRESS`.
pub(crate) fn check_progress(_: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    Ok(Response::ok().body(NOT_CHECKED.to_vec()).into())
}

/// Handles `EXPORT_ROCKSDB_CONFIG_TO_JSON`. Only consumer offsets need saving, because topics and groups are saved on
/// every change.
pub(crate) async fn export_config(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let wanted = req.cmd.ext.get("configType").ok_or_else(|| {
        BrokerError::refused(code::SYSTEM_ERROR, format!("header field configType is missing, one of {TABLES:?}"))
    })?;
    let mut offsets = false;
    for table in wanted.split(';').map(str::trim).filter(|table| !table.is_empty()) {
        match TABLES.iter().find(|known| known.eq_ignore_ascii_case(table)) {
            Some(known) => offsets |= *known == TABLES[2],
            None => {
                let remark = format!("Unknown config type: {table}, not one of {TABLES:?}");
                return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
            }
        }
    }
    if offsets {
        persist::save_offsets(services.control.local()).await?;
    }
    Ok(Response { remark: Some("export done.".into()), ..Response::ok() })
}

/// Handles `POP_ROLLBACK` as a no-op, because every in-flight pop already has its checkpoint in the revive topic.
pub(crate) fn roll_back_pops(_: &Services, _: &Request<'_>) -> Result<Answer, BrokerError> {
    Ok(Response::ok().into())
}
