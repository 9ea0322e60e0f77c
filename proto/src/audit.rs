//! The audit trail: one [`Record`] for each change, export and read of a password. A record is the JSON body of a message
//! in [`AUDIT_TOPIC`](crate::names::AUDIT_TOPIC).
//!
//! Only a master stores records. Slaves, NameServers and controllers *relay* theirs to one, as a JSON list in
//! `RELAY_AUDIT_RECORDS`. An export is only pulls to a broker, so its tool *announces* it, with `ANNOUNCE_ACTION`.
//!
//! No secret may enter a record. So it copies only the header fields in [`FIELDS`], and never a body.
use crate::body::identity::RandomId;
use crate::codes::{request, response};
use crate::command::{Command, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};
use uringmq_base::log_limiter::LogLimiter;

/// The header field in which a tool says what it is, and who runs it.
pub const VIA_FIELD: &str = "uringmqVia";
/// A field of `AUTH_LIST_USER` that leaves the passwords out.
pub const WITHOUT_PASSWORDS_FIELD: &str = "uringmqWithoutPasswords";
/// The values of the field `action` of `ANNOUNCE_ACTION`. `change` is a change that the console has refused.
pub const ANNOUNCED: [&str; 6] = ["export", "import", "send", "resend", "recall", "change"];
/// A server that cannot store or relay a record tries again after this pause, [`ATTEMPTS_MAX`] times.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);
pub const ATTEMPTS_MAX: u32 = 3600;
pub const RELAY_TIMEOUT: Duration = Duration::from_secs(5);
/// The most records that wait on one server. Further ones are only in its log.
pub const WAITING_MAX: usize = 20_000;

const TEXT_CHARS_MAX: usize = 300;
/// A larger `before`, `after` or `request` becomes a text, which is cut off.
const VALUE_CHARS_MAX: usize = 4096;

/// The header fields that say what a request wants, or what it did.
const FIELDS: &[&str] = &[
    "accessKey",
    "action",
    "add",
    "attributes",
    "before",
    "brokerControllerIdsToClean",
    "brokerId",
    "brokerName",
    "cleanOffset",
    "clusterName",
    "confirmed",
    "deletion",
    "destGroup",
    "details",
    "draining",
    "force",
    "globalWhiteAddrs",
    "group",
    "groupName",
    "key",
    "msgId",
    "namespace",
    "offset",
    "perm",
    "policyType",
    "queueId",
    "readQueueNums",
    "readable",
    "remove",
    "resource",
    "srcGroup",
    "subject",
    "timestamp",
    "topic",
    "username",
    "value",
    "writeQueueNums",
];

/// The requests to brokers, NameServers and controllers that can leave a record.
const RECORDED: &[i32] = &[
    request::ADD_WRITE_PERM_OF_BROKER,
    request::ANNOUNCE_ACTION,
    request::AUTH_CREATE_ACL,
    request::AUTH_CREATE_USER,
    request::AUTH_DELETE_ACL,
    request::AUTH_DELETE_USER,
    request::AUTH_GET_USER,
    request::AUTH_LIST_USER,
    request::AUTH_UPDATE_ACL,
    request::AUTH_UPDATE_USER,
    request::CLEAN_BROKER_DATA,
    request::CLEAN_EXPIRED_CONSUMEQUEUE,
    request::CLEAN_UNUSED_TOPIC,
    request::CLONE_GROUP_OFFSET,
    request::CONTROLLER_CHANGE_MEMBERS,
    request::CONTROLLER_CHANGE_NODES,
    request::CONTROLLER_ELECT_MASTER,
    request::DELETE_ACL_CONFIG,
    request::DELETE_EXPIRED_COMMITLOG,
    request::DELETE_KV_CONFIG,
    request::DELETE_SUBSCRIPTIONGROUP,
    request::DELETE_SUBSCRIPTION_GROUP_LIST,
    request::DELETE_TOPIC_IN_BROKER,
    request::DELETE_TOPIC_IN_BROKER_LIST,
    request::DELETE_TOPIC_IN_NAMESRV,
    request::DRAIN_BROKER,
    request::EXPORT_ROCKSDB_CONFIG_TO_JSON,
    request::FORGET_MISSING_BROKERS,
    request::INVOKE_BROKER_TO_RESET_OFFSET,
    request::MANAGE_TIER,
    request::MARK_REDRIVEN,
    request::POP_ROLLBACK,
    request::PURGE_TIER,
    request::PURGE_TOPIC,
    request::PUT_KV_CONFIG,
    request::REGISTER_TOPIC_IN_NAMESRV,
    request::REMOVE_COLD_DATA_FLOW_CTR_CONFIG,
    request::RESET_MASTER_FLUSH_OFFSET,
    request::RESUME_CHECK_HALF_MESSAGE,
    request::SET_COMMITLOG_READ_MODE,
    request::SET_MESSAGE_REQUEST_MODE,
    request::TRIGGER_LITE_DISPATCH,
    request::UNDELETE_TOPIC,
    request::UPDATE_AND_CREATE_ACL_CONFIG,
    request::UPDATE_AND_CREATE_STATIC_TOPIC,
    request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
    request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
    request::UPDATE_AND_CREATE_TOPIC,
    request::UPDATE_AND_CREATE_TOPIC_LIST,
    request::UPDATE_AND_GET_GROUP_FORBIDDEN,
    request::UPDATE_BROKER_CONFIG,
    request::UPDATE_COLD_DATA_FLOW_CTR_CONFIG,
    request::UPDATE_CONTROLLER_CONFIG,
    request::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
    request::UPDATE_NAMESRV_CONFIG,
    request::WIPE_WRITE_PERM_OF_BROKER,
];

/// Whether a request with this code can leave a record.
pub const fn is_recorded(code: i32) -> bool {
    let mut index = 0;
    while index < RECORDED.len() && RECORDED[index] != code {
        index += 1;
    }
    index < RECORDED.len()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Done,
    /// The sender is unknown, or lacks a right.
    Refused,
    /// Any other error. The change may have taken effect in part.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// A record that was relayed twice has the same id both times.
    pub id: RandomId,
    /// When the request arrived, in ms since the epoch.
    pub event_time: i64,
    /// The user whose signature the server has verified.
    pub user: Option<String>,
    pub address: IpAddr,
    /// What the client says about itself. Nothing verifies it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The kind and the address of the server that got the request.
    pub server: String,
    /// The name of the request, or one of [`ANNOUNCED`].
    pub action: String,
    /// What is changed, such as `topic Orders`.
    pub subject: String,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub request: Value,
    /// Only the fields of the subject that have changed.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub before: Value,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub after: Value,
    pub outcome: Outcome,
    /// The response's remark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    /// Who handed the record to the master that stored it. That master sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relayed_by: Option<String>,
    /// How many records of this kind the [`Limits`] left out before this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<u64>,
}

pub fn clipped(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

fn bounded(value: Value) -> Value {
    let text = value.to_string();
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]).into(),
        None => value,
    }
}

/// Removes the members that are equal in both objects, at any depth.
fn keep_differences(before: &mut Value, after: &mut Value) {
    if before == after {
        (*before, *after) = (Value::Null, Value::Null);
    } else if let (Value::Object(before), Value::Object(after)) = (before, after) {
        for (name, old) in before.iter_mut() {
            after.get_mut(name).into_iter().for_each(|new| keep_differences(old, new));
        }
        before.retain(|_, value| !value.is_null());
        after.retain(|_, value| !value.is_null());
    }
}

impl Record {
    /// Begins the record of a request, which counts as done.
    pub fn of(cmd: &Command<'_>, user: Option<&str>, address: IpAddr, server: String) -> Self {
        let field = |name: &&str| Some(((*name).to_owned(), clipped(cmd.ext.get(name)?).into()));
        let fields = Map::from_iter(FIELDS.iter().filter_map(field));
        let announced =
            cmd.ext.get("action").filter(|it| cmd.code == request::ANNOUNCE_ACTION && ANNOUNCED.contains(it));
        Record {
            id: RandomId::generate(),
            event_time: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64,
            user: user.map(clipped),
            address,
            via: cmd.ext.get(VIA_FIELD).map(clipped),
            server,
            action: announced.unwrap_or(request::name(cmd.code)).to_owned(),
            subject: String::new(),
            request: if fields.is_empty() { Value::Null } else { bounded(fields.into()) },
            before: Value::Null,
            after: Value::Null,
            outcome: Outcome::Done,
            remark: None,
            relayed_by: None,
            omitted: None,
        }
    }

    /// The same record for one of the subjects of its request.
    pub fn about(&self, subject: &str) -> Self {
        Record { id: RandomId::generate(), subject: clipped(subject), ..self.clone() }
    }

    /// Adds what the request wants, where its body says that. The caller has left out all secrets.
    pub fn set_request(&mut self, wanted: Value) {
        self.request = bounded(wanted);
    }

    /// `Null` stands for a subject that does not exist.
    pub fn set_change(&mut self, mut before: Value, mut after: Value) {
        keep_differences(&mut before, &mut after);
        (self.before, self.after) = (bounded(before), bounded(after));
    }

    pub fn set_response(&mut self, answer: &Response) {
        self.outcome = match answer.code {
            response::SUCCESS => Outcome::Done,
            response::NO_PERMISSION => Outcome::Refused,
            _ => Outcome::Failed,
        };
        self.remark = answer.remark.as_deref().map(clipped);
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers")
    }
}

/// Bounds the records that a client can cause without the right to change anything, because they would stay on disk for
/// months. Each kind has a limit of its own, for every ten seconds.
#[derive(Default)]
pub struct Limits {
    of_strangers: LogLimiter<10>,
    refusals: LogLimiter<100>,
    announcements: LogLimiter<100>,
}

impl Limits {
    /// Returns `None` for a record that is left out. That of a stranger loses its longer texts.
    pub fn admit(&mut self, mut record: Record, now_ms: i64) -> Option<Record> {
        let omitted = match (record.outcome, &record.user) {
            (Outcome::Refused, None) => {
                (record.request, record.via) = (Value::Null, None);
                self.of_strangers.admit(now_ms)?
            }
            (Outcome::Refused, Some(_)) => self.refusals.admit(now_ms)?,
            _ if ANNOUNCED.contains(&&*record.action) => self.announcements.admit(now_ms)?,
            _ => 0,
        };
        record.omitted = Some(omitted + record.omitted.unwrap_or(0)).filter(|count| *count > 0);
        Some(record)
    }
}

/// Whether a server that got this response to `RELAY_AUDIT_RECORDS` should try again. Apache's broker does not know the
/// request, and one with other users refuses it.
pub fn is_worth_repeating(code: i32) -> bool {
    ![response::SUCCESS, response::REQUEST_CODE_NOT_SUPPORTED, response::NO_PERMISSION].contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const STORED: &str = r#"{"id":"00000000000000ff","eventTime":1000,"user":"ann","address":"10.0.0.7","server":"broker a at h:1","action":"UPDATE_AND_CREATE_TOPIC","subject":"topic T","before":{"perm":6},"after":{"perm":4},"outcome":"done"}"#;

    fn record() -> Record {
        serde_json::from_str(STORED).unwrap()
    }

    #[test]
    fn a_stored_record_is_read_and_written() {
        assert_eq!(record().to_json(), STORED);
    }

    #[test]
    fn a_change_keeps_only_what_differs() {
        let change = |before, after| {
            let mut record = record();
            record.set_change(before, after);
            json!([record.before, record.after])
        };
        let topic = |perm, attributes| json!({"name": "T", "perm": perm, "attributes": attributes});
        assert_eq!(
            change(topic(6, json!({"a": "1", "b": "2"})), topic(6, json!({"b": "2", "c": "3"}))),
            json!([{"attributes": {"a": "1"}}, {"attributes": {"c": "3"}}])
        );
        assert_eq!(change(topic(6, json!({})), topic(4, json!({}))), json!([{"perm": 6}, {"perm": 4}]));
        assert_eq!(change(topic(6, json!({})), topic(6, json!({}))), json!([null, null]));
        assert_eq!(change(Value::Null, json!({"perm": 6})), json!([null, {"perm": 6}]));
        let long = change(Value::Null, json!({"text": "é".repeat(100_000)}));
        assert_eq!(long[1].as_str().unwrap().chars().count(), VALUE_CHARS_MAX + 3);
    }

    #[test]
    fn a_flood_of_refusals_is_counted_and_crowds_nothing_else_out() {
        let mut limits = Limits::default();
        let stranger = Record { user: None, outcome: Outcome::Refused, ..record() };
        let known = Record { outcome: Outcome::Refused, ..record() };
        let export = Record { action: "export".to_owned(), ..record() };
        let mut admitted = |record: &Record| (0..1000).filter_map(|_| limits.admit(record.clone(), 0)).count();
        assert_eq!([&stranger, &known, &export, &record()].map(&mut admitted), [10, 100, 100, 1000]);
        assert_eq!(limits.admit(stranger, 10_000).unwrap().omitted, Some(990));
    }
}
