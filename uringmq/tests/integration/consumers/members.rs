//! The members of a consumer group: their subscriptions, their return after a restart, and offset resets.
//!
//! A *member* is one consumer of a group. After a restart, the broker waits a *grace period* for the members that it
//! knew, and counts them meanwhile when queues are divided. A problem is *named* if the metric, the log, `lag` and
//! `doctor` all show it.
mod disagreeing;
mod resets;
mod returning;
mod strict;
mod times;

use crate::common::Server;
use crate::common::http::Http;
use crate::common::state::json_of;
use crate::common::tool::{admin, run_admin};
use serde_json::{Value, json};
use uringmq_kit::{Client, Pull, props, texts, until};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

/// Settings under which neither a member nor a grace period expires until a test lets [`GRACE_S`] pass.
const PATIENT: &str = "channelExpiredTimeout=86400000\nmemberGraceMillis=600000\nenablePropertyFilter=true\n";
const GRACE_S: i64 = 601;

/// A remoting consumer of the group `g`.
struct Member {
    client: Client,
    id: &'static str,
    model: &'static str,
    /// Topics and filters. A filter that contains `=` is SQL92.
    topics: Vec<(&'static str, &'static str)>,
    version: i64,
}

impl Member {
    /// A clustering consumer of the topic `T` that has not sent a heartbeat yet.
    fn new(client: Client, id: &'static str, filter: &'static str) -> Self {
        Member { client, id, model: "CLUSTERING", topics: vec![("T", filter)], version: 1 }
    }

    fn join(server: &Server, id: &'static str, filter: &'static str) -> Self {
        Member::new(server.client(), id, filter).joined()
    }

    fn broadcasting(self) -> Self {
        Member { model: "BROADCASTING", ..self }
    }

    fn joined(mut self) -> Self {
        assert_eq!(self.beat().code, response::SUCCESS);
        self
    }

    fn beat(&mut self) -> OwnedCommand {
        let subscriptions = self.topics.iter().map(|(topic, filter)| {
            let kind = if filter.contains('=') { "SQL92" } else { "TAG" };
            json!({"topic": topic, "subString": filter, "expressionType": kind, "subVersion": self.version})
        });
        let subscriptions = Vec::from_iter(subscriptions);
        let consumer = json!({"groupName": "g", "messageModel": self.model, "subscriptionDataSet": subscriptions});
        let heartbeat = json!({"clientID": self.id, "consumerDataSet": [consumer]});
        self.client.call(request::HEART_BEAT, &[], heartbeat.to_string().as_bytes())
    }

    fn leave(mut self) {
        self.client.ok(request::UNREGISTER_CLIENT, &[("clientID", self.id), ("consumerGroup", "g")], b"");
    }

    /// Pulls a queue of `T` from its start with the registered filter. Returns the joined bodies, or the response code.
    fn pull(&mut self, queue: i32) -> Result<String, i32> {
        let pulled = self.client.pull(&Pull { group: "g", ..Pull::at("T", queue, 0).now().of("") });
        if pulled.code == response::SUCCESS { Ok(texts(&pulled.messages).concat()) } else { Err(pulled.code) }
    }

    /// The ids among which this member would divide the queues.
    fn sharers(&mut self) -> Vec<String> {
        let list = self.client.ok(request::GET_CONSUMER_LIST_BY_GROUP, &[("consumerGroup", "g")], b"");
        serde_json::from_value(json_of(&list)["consumerIdList"].take()).unwrap()
    }

    /// Waits for a request from the broker.
    fn await_request(&mut self, code: i32) -> OwnedCommand {
        until("the broker's request", || self.client.receive().filter(|request| request.code == code))
    }
}

/// Creates `T` with two queues, and sends each a message for every letter of `tags`, as its tag and its body.
fn fill(server: &Server, tags: &str) {
    let mut client = server.client_with_topic("T", 2);
    for (queue, tag) in (0..2).flat_map(|queue| tags.chars().map(move |tag| (queue, tag.to_string()))) {
        client.sent("T", queue, &props(&[("TAGS", &tag)]), tag.as_bytes());
    }
}

/// The findings of `lag -g g`, one on each line.
fn findings(server: &Server) -> String {
    let details = admin(server.namesrv, "lag -g g");
    let causes = details["findings"].as_array().unwrap().iter().map(|finding| finding["cause"].as_str().unwrap());
    Vec::from_iter(causes).join("\n")
}

/// The state of the check of `doctor` whose finding contains `text`.
fn doctor_state(server: &Server, text: &str) -> Option<String> {
    let checks: Vec<Value> = serde_json::from_str(&run_admin(server.namesrv, "doctor --json").stdout).unwrap();
    let check = checks.iter().find(|check| check["finding"].as_str().unwrap().contains(text))?;
    check["state"].as_str().map(str::to_owned)
}

fn conflicts(server: &Server, labels: &[(&str, &str)]) -> Option<f64> {
    Http::of(server).metric("uringmq_consumer_member_conflicts", labels)
}

fn skipped(server: &Server) -> Option<f64> {
    Http::of(server).metric("uringmq_consumer_skipped_messages_total", &[("consumer_group", "g"), ("topic", "T")])
}

/// Asserts that the metric has `cause`, and that the log, both forms of `lag`, and `doctor` have `text`.
#[track_caller]
fn assert_named(server: &Server, cause: &str, state: &str, text: &str) {
    assert_eq!(conflicts(server, &[("consumer_group", "g"), ("cause", cause)]), Some(1.0));
    let (found, warnings) = (findings(server), run_admin(server.namesrv, "lag").stderr);
    assert_eq!(found.matches(text).count(), 1, "{found}");
    assert!(warnings.contains(text), "{warnings}");
    assert_eq!(doctor_state(server, text).as_deref(), Some(state));
    server.await_log(text);
}

#[track_caller]
fn assert_no_conflict(server: &Server) {
    assert_eq!(conflicts(server, &[]), None);
    assert!(!findings(server).contains("differ:"));
    assert_eq!(doctor_state(server, "the members of each consumer group agree").as_deref(), Some("ok"));
}
