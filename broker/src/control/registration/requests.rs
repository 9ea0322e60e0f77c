//! The requests that register this broker with one NameServer, and what the broker learns from the responses.
use super::aliases;
use super::payload::{self, PART_TOPICS, Parts, Payload};
use super::server::{Accepted, Health, LinkError, PendingChanges, Server};
use crate::control::{Control, is_stopping};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, info, warn};
use uringmq_broker_rules::findings::Level;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::register::{Coverage, Part};
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::topic::DataVersion;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::headers::route::{FORWARDING, OUTSIDE_ADDRESS, OUTSIDE_CONFLICT, REPEATED, WANTS_WHOLE_TABLE};
use uringmq_proto::{fastjson, record};
use uringmq_remoting::Limits;
use uringmq_remoting::connection::Conn;

const OUTSIDE_FINDING: &str = "outsideAddress";

/// How long shutdown waits for the responses to `UNREGISTER_BROKER`.
pub(super) const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Registers pending changes with one NameServer. The whole table is sent if it asks for that, or rejects an
/// incremental registration, as Apache's does for an unknown broker.
pub(super) async fn register_pending(
    control: &Control,
    server: &Rc<Server>,
    pending: PendingChanges,
) -> Result<(), LinkError> {
    let shard = &control.shard;
    let config = shard.config();
    let registration = &control.registration;
    let address = shard.address();
    let limits = Limits { idle_ms: config.idle_seconds * 1000, ..Limits::default() };
    let connect_timeout = Duration::from_millis(config.connect_timeout_ms);
    registration.conns.secure(&shard.config.borrow().transport);
    let conn = server.connect(Some(control.remote.local()), &registration.conns, &limits, connect_timeout).await?;
    let timeout = Duration::from_millis(config.register_timeout_ms);
    let registered_address = server.address();
    let has_moved = !registered_address.is_empty() && registered_address != address;
    if has_moved {
        // The old address would time out at the NameServer, which then closes the connection. This comes first, because
        // a NameServer may remove a broker by its id.
        conn.call(request::UNREGISTER_BROKER, &identity(shard, server), &[], timeout).await?;
    }
    server.set_address(address);
    let is_incremental = matches!(pending, PendingChanges::Topics(_));
    if let PendingChanges::Topics(topics) = pending
        && takes_changes(control, server, &topics)
    {
        match register(control, server, &conn, Parts::new(control, Some(topics)), timeout).await {
            Err(LinkError::Refused { code, remark }) => {
                debug!(namesrv = %server.at, code, remark, "incremental registration rejected; sending all topics");
            }
            Ok(()) if server.accepted().wants_whole_table == Some(true) => {}
            other => return other,
        }
    }
    let mut all = Parts::new(control, None);
    // A table in several parts needs the comparison even with `forceRegister`, for the versions of its parts.
    let needs_comparison = !config.force_register || control.topics.borrow().count() > PART_TOPICS;
    if !is_incremental && needs_comparison {
        all.is_new = is_changed(control, server, &conn, timeout).await?;
    }
    let is_outside_due =
        server.accepted().outside_address != config.outside_address || shard.findings.level(OUTSIDE_FINDING).is_some();
    // The NameServer may have this version from before a restart, when another role or settings gave other routes.
    let is_unconfirmed = server.health() != Health::Up;
    if all.is_new || is_unconfirmed || config.force_register || lacks_master(control) || is_outside_due {
        register(control, server, &conn, all, timeout).await
    } else {
        Ok(())
    }
}

/// Whether a registration of only `names` brings `server` up to date. A NameServer that ignores coverage can notice a
/// deletion only in a whole table (`deleteTopicWithBrokerRegistration`).
fn takes_changes(control: &Control, server: &Server, names: &BTreeSet<Arc<str>>) -> bool {
    if server.accepted().wants_whole_table.is_some() {
        return true;
    }
    let config = control.shard.config();
    let topics = control.topics.borrow();
    !names.is_empty() && names.iter().all(|name| payload::routed(&topics, &config, name).is_some())
}

async fn register(
    control: &Control,
    server: &Server,
    conn: &Conn,
    mut parts: Parts,
    timeout: Duration,
) -> Result<(), LinkError> {
    // Stop sending parts of the topic table at shutdown, because they would undo `UNREGISTER_BROKER`.
    while !is_stopping(control)
        && let Some(payload) = parts.next(control)
    {
        register_part(control, server, conn, &payload, timeout).await?;
    }
    Ok(())
}

async fn register_part(
    control: &Control,
    server: &Server,
    conn: &Conn,
    Payload { body, part, coverage }: &Payload,
    timeout: Duration,
) -> Result<(), LinkError> {
    let shard = &control.shard;
    let config = shard.config();
    let mut ext = identity(shard, server);
    ext.extend([
        ("haServerAddr", Value::from(config.ha_addr())),
        ("enableActingMaster", Value::from(config.slave_acting_master)),
        ("compressed", Value::from(config.compressed_register)),
        ("bodyCrc32", Value::from(record::body_crc(body))),
        (Coverage::FIELD, Value::from(coverage.encode())),
    ]);
    ext.extend(part.map(|part| (Part::FIELD, Value::from(part.name()))));
    ext.extend(control.registration.has_registered.get().then(|| (REPEATED, Value::from(true))));
    ext.extend(control.registration.aliases.field(&config));
    if config.slave_acting_master {
        ext.push(("heartbeatTimeoutMillis", Value::from(config.broker_not_active_ms)));
    }
    if !config.outside_address.is_empty() {
        ext.push((OUTSIDE_ADDRESS, Value::from(config.outside_address.clone())));
    }
    let answer = expect_ok(conn.call(request::REGISTER_BROKER, &ext, body, timeout).await?)?;
    server.record_accepted(Accepted {
        outside_address: config.outside_address.clone(),
        alias_obstacle: aliases::obstacle(&config, answer.get(FORWARDING)),
        wants_whole_table: answer.get(WANTS_WHOLE_TABLE).map(|wanted| wanted == "true"),
    });
    report_conflict(shard, &config.outside_address, answer.get(OUTSIDE_CONFLICT));
    if shard.is_slave() && !config.controller_mode {
        control.registration.record_master(answer.get("haServerAddr"), answer.get("masterAddr"));
    }
    if !answer.body.is_empty() {
        take_order_config(control, &answer.body);
    }
    Ok(())
}

fn report_conflict(shard: &Shard, outside: &str, other: Option<&str>) {
    match other {
        None if !outside.is_empty() => {} // this NameServer knows no outside addresses
        None | Some("") => shard.findings.clear(OUTSIDE_FINDING),
        Some(other) => {
            let text = format!("the broker at {other} has outsideAddress={outside} too; give each broker its own");
            shard.findings.set(OUTSIDE_FINDING, Level::Fault, text);
        }
    }
}

/// Whether the NameServer's data version for this broker's topics differs from the local version.
async fn is_changed(control: &Control, server: &Server, conn: &Conn, timeout: Duration) -> Result<bool, LinkError> {
    let version: DataVersion = control.topics.borrow().version();
    let body = fastjson::to_vec(&version);
    let answer =
        expect_ok(conn.call(request::QUERY_DATA_VERSION, &identity(&control.shard, server), &body, timeout).await?)?;
    Ok(answer.get("changed") != Some("false"))
}

pub(super) fn expect_ok(answer: OwnedCommand) -> Result<OwnedCommand, LinkError> {
    match answer.code {
        response::SUCCESS => Ok(answer),
        code => Err(LinkError::Refused { code, remark: answer.remark.unwrap_or_default() }),
    }
}

/// The request header fields that identify this broker to `server`.
pub(super) fn identity(shard: &Shard, server: &Server) -> Vec<(&'static str, Value<'static>)> {
    let config = shard.config();
    vec![
        ("brokerName", Value::from(config.broker_name.clone())),
        ("brokerAddr", Value::from(server.address())),
        ("clusterName", Value::from(config.cluster_name.clone())),
        ("brokerId", Value::from(config.broker_id)),
    ]
}

/// Marks local topics as ordered if the NameServer's order topic configuration lists them. A malformed body is ignored,
/// so that it cannot fail the registration.
fn take_order_config(control: &Control, body: &[u8]) {
    let table = match fastjson::from_slice::<KvTable>(body) {
        Ok(table) => table.table,
        Err(e) => return debug!(error = %e, "failed to parse the order topic configuration; ignoring it"),
    };
    let names = control.topics.set_order(table.keys().map(String::as_str));
    if !names.is_empty() {
        info!(topics = ?names, "topics marked as ordered by the NameServer's configuration");
        // Do not wait for the change to be registered: this is the registration task, which would wait for itself.
        let _ = control.topics_changed(&names);
    }
}

/// Whether this is a slave that still has to learn its master's address from a registration response.
pub(super) fn lacks_master(control: &Control) -> bool {
    let config = control.shard.config.borrow();
    let needs_one = control.shard.is_slave() && !config.controller_mode && config.ha_master_address.is_empty();
    needs_one && control.registration.master.borrow().is_none()
}

pub(super) async fn unregister(shard: Rc<Shard>, server: Rc<Server>) {
    let Some(conn) = server.open_conn() else { return };
    let ext = identity(&shard, &server);
    match conn.call(request::UNREGISTER_BROKER, &ext, &[], UNREGISTER_TIMEOUT).await {
        Ok(answer) => info!(namesrv = %conn.peer(), code = answer.code, "unregistered"),
        Err(e) => warn!(namesrv = %conn.peer(), error = %e, "failed to unregister from NameServer"),
    }
    conn.close("the broker is shutting down");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_includes_the_name_servers_remark() {
        let refused =
            OwnedCommand { code: 1, remark: Some("register broker failed".into()), ..OwnedCommand::default() };
        let error = expect_ok(refused).unwrap_err().to_string();
        assert_eq!(error, "NameServer returned code 1: register broker failed");
        assert!(expect_ok(OwnedCommand::default()).is_ok());
    }
}
