//! Client requests for settings, statistics, groups and routes.
use super::Client;
use crate::wait::wait_for;
use serde_json::{Value, json};
use std::ops::Range;
use std::str::FromStr;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

impl Client {
    /// Like `call`, but returns `None` if the connection closes before the response arrives.
    pub fn try_call(&mut self, code: i32, fields: &[(&str, &str)], body: &[u8]) -> Option<OwnedCommand> {
        let opaque = self.ask(code, 0, fields, body);
        std::iter::from_fn(|| self.receive()).find(|got| got.opaque == opaque && got.flag & 1 != 0)
    }

    /// The response body of a request that must succeed.
    pub fn text(&mut self, code: i32, fields: &[(&str, &str)]) -> String {
        String::from_utf8(self.ok(code, fields, b"").body).expect("UTF-8")
    }

    /// Like `text`, for a body in standard JSON.
    pub fn json(&mut self, code: i32, fields: &[(&str, &str)]) -> Value {
        serde_json::from_str(&self.text(code, fields)).expect("JSON")
    }

    /// A value of `GET_BROKER_RUNTIME_INFO`, which must be present.
    pub fn statistic<T: FromStr>(&mut self, key: &str) -> T {
        let info = self.json(request::GET_BROKER_RUNTIME_INFO, &[]);
        info["table"][key].as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{key} in {info}"))
    }

    /// The offsets that the broker's commit log covers.
    pub fn log_range(&mut self) -> Range<u64> {
        let info = self.json(request::GET_BROKER_RUNTIME_INFO, &[]);
        let number = |key: &str| info["table"][key].as_str().and_then(|text| text.parse().ok()).expect(key);
        number("commitLogMinOffset")..number("commitLogMaxOffset")
    }

    /// Changes settings of a broker, and asserts success. Returns the remark, which may be empty.
    pub fn update_config(&mut self, lines: &str) -> String {
        self.ok(request::UPDATE_BROKER_CONFIG, &[], lines.as_bytes()).remark.unwrap_or_default()
    }

    pub fn create_group(&mut self, group: &str) {
        self.update_group(json!({"groupName": group}));
    }

    /// Creates or updates a consumer group, and asserts success.
    pub fn update_group(&mut self, config: Value) {
        self.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.to_string().as_bytes());
    }

    /// Creates a consumer group that is bound to the parent topic `topic`. `more` holds additional group attributes.
    pub fn bind_group(&mut self, group: &str, topic: &str, more: &[(&str, &str)]) {
        let mut attributes = json!({"+lite.bind.topic": topic});
        for (key, value) in more {
            attributes[format!("+{key}")] = json!(value);
        }
        let config = json!({"groupName": group, "consumeEnable": true, "attributes": attributes});
        self.update_group(config);
    }

    /// Deletes a consumer group without `cleanOffset`, and asserts success.
    pub fn delete_group(&mut self, group: &str) {
        self.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", group)], b"");
    }

    /// Joins the group as a push consumer of the whole topic, from its first offset.
    pub fn subscribe(&mut self, group: &str, topic: &str) {
        self.heartbeat(group, topic, ("TAG", "*"), "CONSUME_FROM_FIRST_OFFSET");
    }

    /// Resets a group's offsets to a time, and asserts success. The time -1 skips all messages.
    pub fn reset_offsets(&mut self, group: &str, topic: &str, time_ms: i64) {
        let fields = [("group", group), ("topic", topic), ("timestamp", &time_ms.to_string()), ("isForce", "true")];
        self.ok(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"");
    }

    /// Whether the broker returns the topic's configuration.
    pub fn has_topic(&mut self, topic: &str) -> bool {
        self.call(request::GET_TOPIC_CONFIG, &[("topic", topic)], b"").code == response::SUCCESS
    }

    /// Whether the NameServer returns a route for the topic.
    pub fn has_route(&mut self, topic: &str) -> bool {
        self.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"").code == response::SUCCESS
    }

    /// The NameServer's route of a topic as JSON, or `None` for `TOPIC_NOT_EXIST`.
    pub fn route(&mut self, topic: &str) -> Option<String> {
        let answer = self.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"");
        match answer.code {
            response::SUCCESS => Some(String::from_utf8(answer.body).expect("UTF-8")),
            response::TOPIC_NOT_EXIST => None,
            other => panic!("code {other}: {:?}", answer.remark),
        }
    }

    /// The topics that the NameServer lists.
    pub fn routed_topics(&mut self) -> Vec<String> {
        let mut list = self.json(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]);
        serde_json::from_value(list["topicList"].take()).expect("a list of names")
    }

    /// Waits until the NameServer has the route. The creation of a topic waits at most 1 s for it.
    pub fn await_route(&mut self, topic: &str) {
        wait_for(&format!("a route of {topic}"), || self.has_route(topic));
    }
}
