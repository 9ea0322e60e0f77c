//! The call that searches the audit trail, and the calls that the console announces there.
use super::form::Form;
use crate::cluster::audit::{self, Action, Query};
use crate::cluster::{Cluster, Outcome};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use uringmq_proto::audit::ANNOUNCED;
use uringmq_proto::names;

const RECORDS_MAX: usize = 100;
const SEARCH_TIME: Duration = Duration::from_secs(5);

pub(super) fn search(cluster: &Cluster, form: &Form<'_>) -> Outcome<Value> {
    let (from_ms, to_ms) = form.time_range()?;
    let query = Query {
        from_ms,
        to_ms,
        user: form.get("user"),
        name: form.get("name"),
        text: form.get("text"),
        outcome: form.parsed("outcome", audit::OUTCOMES, audit::outcome)?,
        cursor: form.get("cursor"),
    };
    Ok(json!(cluster.audit(&query, RECORDS_MAX, Some(Instant::now() + SEARCH_TIME))?))
}

/// Announces a call that only sends or reads messages. The servers record the other changes themselves. An export
/// counts once, at its first page.
pub(super) fn announce(cluster: &Cluster, call: &str, form: &Form<'_>, outcome: &Outcome<Value>) {
    if !ANNOUNCED.contains(&call) || form.get("cursor").is_some() {
        return;
    }
    let topic = form.get("group").map(names::dlq_topic).or(form.get("topic").map(str::to_owned));
    let failure = match outcome {
        Ok(result) => result["error"].as_str(),
        Err(failure) => Some(failure.text.as_str()),
    };
    let action = Action { kind: call, topic: topic.as_deref(), details: form.get("id"), failure, refusal: None };
    // A broker also records an announcement that it refuses.
    if let Err(unrecorded) = cluster.announce(&action)
        && unrecorded.code.is_none()
    {
        cluster.warn(format!("this is not in the audit trail: {}", unrecorded.text));
    }
}
