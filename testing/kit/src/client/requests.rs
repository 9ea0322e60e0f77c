//! Client requests for settings, statistics, groups and routes.
use super::{Client, wait_for};
use serde_json::{Value, json};
use std::ops::Range;
use std::str::FromStr;
use uringmq_broker::server::requests::ROWS;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

/// The codes in the broker's request table. They are collected at compile time, because code that reads the table would
/// compile all its handlers once more.
pub(crate) const BROKER_CODES: [i32; ROWS.len()] = {
    let mut codes = [0; ROWS.len()];
    let mut index = 0;
    while index < codes.len() {
        codes[index] = ROWS[index].code;
        index += 1;
    }
    codes
};

impl Client {
    /// Like `call`, but returns `None` if the connection closes before the response arrives.
    pub(crate) fn try_call(&mut self, code: i32, fields: &[(&str, &str)], body: &[u8]) -> Option<OwnedCommand> {
        let opaque = self.ask(code, 0, fields, body);
        std::iter::from_fn(|| self.receive()).find(|got| got.opaque == opaque && got.flag & 1 != 0)
    }

    /// The response body of a request that must succeed.
    pub(crate) fn text(&mut self, code: i32, fields: &[(&str, &str)]) -> String {
        String::from_utf8(self.ok(code, fields, b"").body).expect("UTF-8")
    }

    /// Like `text`, for a body in standard JSON.
    pub(crate) fn json(&mut self, code: i32, fields: &[(&str, &str)]) -> Value {
        serde_json::from_str(&self.text(code, fields)).expect("JSON")
    }

    /// A value of `GET_BROKER_RUNTIME_INFO`, which must be present.
    pub(crate) fn statistic<T: FromStr>(&mut self, key: &str) -> T {
        let info = self.json(request::GET_BROKER_RUNTIME_INFO, &[]);
        info["table"][key].as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{key} in {info}"))
    }

    /// The offsets that the broker's commit log covers.
    pub(crate) fn log_range(&mut self) -> Range<u64> {
        let info = self.json(request::GET_BROKER_RUNTIME_INFO, &[]);
        let number = |key: &str| info["table"][key].as_str().and_then(|text| text.parse().ok()).expect(key);
        number("commitLogMinOffset")..number("commitLogMaxOffset")
    }

    /// Changes settings of a broker, and asserts success. Returns the remark, which may be empty.
    pub(crate) fn update_config(&mut self, lines: &str) -> String {
        self.ok(request::UPDATE_BROKER_CONFIG, &[], lines.as_bytes()).remark.unwrap_or_default()
    }

    pub(crate) fn create_group(&mut self, group: &str) {
        self.update_group(json!({"groupName": group}));
    }

    /// Creates or updates a consumer group, and asserts success.
    pub(crate) fn update_group(&mut self, config: Value) {
        self.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.to_string().as_bytes());
    }

    /// Deletes a consumer group without `cleanOffset`, and asserts success.
    pub(crate) fn delete_group(&mut self, group: &str) {
        self.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", group)], b"");
    }

    /// Joins the group as a push consumer of the whole topic, from its first offset.
    pub(crate) fn subscribe(&mut self, group: &str, topic: &str) {
        self.heartbeat(group, topic, ("TAG", "*"), "CONSUME_FROM_FIRST_OFFSET");
    }

    /// Resets a group's offsets to a time, and asserts success. The time -1 skips all messages.
    pub(crate) fn reset_offsets(&mut self, group: &str, topic: &str, time_ms: i64) {
        let fields = [("group", group), ("topic", topic), ("timestamp", &time_ms.to_string()), ("isForce", "true")];
        self.ok(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields, b"");
    }

    /// Whether the broker returns the topic's configuration.
    pub(crate) fn has_topic(&mut self, topic: &str) -> bool {
        self.call(request::GET_TOPIC_CONFIG, &[("topic", topic)], b"").code == response::SUCCESS
    }

    /// Whether the NameServer returns a route for the topic.
    pub(crate) fn has_route(&mut self, topic: &str) -> bool {
        self.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"").code == response::SUCCESS
    }

    /// The topics that the NameServer lists.
    pub(crate) fn routed_topics(&mut self) -> Vec<String> {
        let mut list = self.json(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]);
        serde_json::from_value(list["topicList"].take()).expect("a list of names")
    }

    /// Waits until the NameServer has the route. The creation of a topic waits at most 1 s for it.
    pub(crate) fn await_route(&mut self, topic: &str) {
        wait_for(&format!("a route of {topic}"), || self.has_route(topic));
    }
}
