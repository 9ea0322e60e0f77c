//! Reads a broker's audit trail as a consumer would.
use serde_json::Value;
use uringmq_kit::{Client, until};
use uringmq_proto::names::AUDIT_TOPIC;

pub(crate) fn trail(client: &mut Client) -> Vec<Value> {
    let messages = client.stored_messages(AUDIT_TOPIC, 0);
    messages.iter().map(|message| serde_json::from_slice(&message.body).unwrap()).collect()
}

/// Waits for the newest record with this action, subject and outcome.
pub(crate) fn await_record(client: &mut Client, [action, subject, outcome]: [&str; 3]) -> Value {
    let is_it = |it: &Value| it["action"] == action && it["subject"] == subject && it["outcome"] == outcome;
    until(&format!("a record of {action} on {subject}"), || trail(client).into_iter().rfind(is_it))
}
