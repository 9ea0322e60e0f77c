//! Reads what a broker has found out about itself.
//!
//! A *finding* has a kind, such as `tables`, a level, such as `Fine`, `Warning` or `Fault`, and a text. The broker
//! lists its findings in its runtime info, and `doctor` shows them.
use serde_json::Value;
use std::net::SocketAddr;
use uringmq_kit::{Client, until};
use uringmq_proto::codes::request::GET_BROKER_RUNTIME_INFO;

/// The broker's finding of this kind as `LEVEL: TEXT`; empty if it has none. Waits for a broker that is restarting.
pub(crate) fn finding(broker: SocketAddr, kind: &str) -> String {
    let info: Value = until("the runtime info", || {
        let response = Client::try_connect(broker)?.try_call(GET_BROKER_RUNTIME_INFO, &[], b"")?;
        serde_json::from_slice(&response.body).ok()
    });
    info["table"][format!("finding.{kind}")].as_str().unwrap_or_default().to_owned()
}

/// Waits until the finding contains `part`, and returns it.
pub(crate) fn await_finding(broker: SocketAddr, kind: &str, part: &str) -> String {
    until(&format!("a finding {kind} with {part:?}"), || Some(finding(broker, kind)).filter(|text| text.contains(part)))
}
