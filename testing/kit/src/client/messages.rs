//! Client requests for topics, messages and offsets.
use super::Client;
use crate::fields::{number_field, topic_ext, with_fields};
use crate::send_field;
use crate::wait::{eventually, until, wait_for};
use std::sync::atomic::{AtomicU64, Ordering};
use uringmq_bench::support::peer::now_ms;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{FLAG_ONEWAY, OwnedCommand};
use uringmq_proto::headers::pull::pull_flag;
use uringmq_proto::message::{self, BatchItem};
use uringmq_proto::record::{self, Found};

/// A stored message, as returned by a pull, a key query or a lookup by id.
#[derive(Clone, Debug)]
pub struct Message {
    pub topic: String,
    pub queue_id: i32,
    pub queue_offset: i64,
    pub phy_offset: i64,
    /// The size of its record in the commit log.
    pub record_bytes: i64,
    pub store_timestamp_ms: i64,
    pub born_timestamp_ms: i64,
    pub born_host: std::net::SocketAddr,
    pub flag: i32,
    pub sys_flag: i32,
    pub prepared_transaction_offset: i64,
    pub reconsume_times: i32,
    pub properties: String,
    pub body: Vec<u8>,
}

impl Message {
    pub fn prop(&self, name: &str) -> Option<&str> {
        message::property(&self.properties, name)
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Decodes all records in a response body and verifies their CRCs.
    pub fn all(mut bytes: &[u8]) -> Vec<Message> {
        let mut all = Vec::new();
        while !bytes.is_empty() {
            let Ok(Found::Record(r)) = record::parse(bytes, true) else { panic!("no record: {bytes:?}") };
            all.push(Message {
                topic: r.topic.to_owned(),
                queue_id: r.queue_id,
                queue_offset: r.queue_offset,
                phy_offset: r.phy_offset,
                record_bytes: r.bytes as i64,
                store_timestamp_ms: r.store_timestamp_ms,
                born_timestamp_ms: r.born_timestamp_ms,
                born_host: r.born_host,
                flag: r.flag,
                sys_flag: r.sys_flag,
                prepared_transaction_offset: r.prepared_transaction_offset,
                reconsume_times: r.reconsume_times,
                properties: r.properties.to_owned(),
                body: r.body.to_vec(),
            });
            bytes = &bytes[r.bytes..];
        }
        all
    }
}

/// The bodies of these messages as text.
pub fn texts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(Message::text).collect()
}

/// Encodes message properties in wire format, with a separator after the last property.
pub fn props(pairs: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in pairs {
        message::push_property(&mut text, name, value);
    }
    text
}

/// Encodes the body of a batch send from `(body, properties)` pairs.
pub fn batch_of(items: &[(&[u8], &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (body, properties) in items {
        message::push_batch_item(&mut out, &BatchItem { flag: 0, body, properties });
    }
    out
}

/// The header fields of `SEND_MESSAGE_V2` and `SEND_BATCH_MESSAGE`. `reconsumed` is the value of `reconsumeTimes`.
pub fn send_ext<'a>(
    topic: &'a str,
    queue: &'a str,
    properties: &'a str,
    reconsumed: &'a str,
) -> Vec<(&'a str, &'a str)> {
    vec![
        (send_field::PRODUCER_GROUP, "test-producer"),
        (send_field::TOPIC, topic),
        (send_field::DEFAULT_TOPIC, "TBW102"),
        (send_field::DEFAULT_TOPIC_QUEUE_NUMS, "4"),
        (send_field::QUEUE_ID, queue),
        (send_field::SYS_FLAG, "0"),
        (send_field::BORN_TIMESTAMP, "1700000000000"),
        (send_field::FLAG, "0"),
        (send_field::PROPERTIES, properties),
        (send_field::RECONSUME_TIMES, reconsumed),
        (send_field::UNIT_MODE, "false"),
        (send_field::BATCH, "false"),
    ]
}

/// The response to a send. A number that it lacks is -1.
#[derive(Debug)]
pub struct Sent {
    pub code: i32,
    pub remark: String,
    pub queue_offset: i64,
    pub queue_id: i32,
    pub msg_id: String,
}

impl Sent {
    /// Whether a master in controller mode has stored the message, but its slaves have not confirmed it in time.
    pub fn is_unconfirmed(&self) -> bool {
        self.code == response::SYSTEM_ERROR
            && response::unconfirmed_status(&self.remark) == Some(response::FLUSH_SLAVE_TIMEOUT)
    }

    fn of(answer: OwnedCommand) -> Self {
        let number = |key| answer.get(key).and_then(|text| text.parse().ok()).unwrap_or(-1);
        Sent {
            code: answer.code,
            queue_offset: number("queueOffset"),
            queue_id: number("queueId") as i32,
            msg_id: answer.get("msgId").unwrap_or_default().to_owned(),
            remark: answer.remark.unwrap_or_default(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Pull<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub queue: i32,
    pub offset: i64,
    pub count: i32,
    /// The subscription that the pull carries; empty when it relies on its group's heartbeats.
    pub expression: &'a str,
    /// The expression type: `TAG` or `SQL92`.
    pub kind: &'a str,
    /// The long-polling timeout; 0 disables long polling.
    pub suspend_ms: u64,
}

impl<'a> Pull<'a> {
    /// A pull of up to 32 messages that waits for up to 15 s if there are none.
    pub fn at(topic: &'a str, queue: i32, offset: i64) -> Self {
        Pull { group: "test-group", topic, queue, offset, count: 32, expression: "*", kind: "TAG", suspend_ms: 15_000 }
    }

    /// The same pull without long polling.
    pub fn now(self) -> Self {
        Pull { suspend_ms: 0, ..self }
    }

    /// The same pull with this tag expression.
    pub fn of(self, expression: &'a str) -> Self {
        Pull { expression, ..self }
    }

    pub fn sql(self, expression: &'a str) -> Self {
        Pull { expression, kind: "SQL92", ..self }
    }
}

/// The response to a pull: the offset to pull next, the queue's bounds and the messages. An offset that it lacks is
/// `i64::MIN`.
#[derive(Debug)]
pub struct Pulled {
    pub code: i32,
    pub remark: String,
    pub next: i64,
    pub min: i64,
    pub max: i64,
    pub messages: Vec<Message>,
}

impl Client {
    /// Creates or updates a topic, and asserts success.
    pub fn create_topic(&mut self, topic: &str, queues: i32) {
        let answer = self.try_create_topic(topic, queues);
        assert_eq!(answer.code, response::SUCCESS, "{topic}: {:?}", answer.remark);
    }

    pub fn try_create_topic(&mut self, topic: &str, queues: i32) -> OwnedCommand {
        self.call(request::UPDATE_AND_CREATE_TOPIC, &topic_ext(topic, &queues.to_string(), &[]), b"")
    }

    /// Creates a topic with `queue.type=BatchCQ`.
    pub fn create_batch_topic(&mut self, topic: &str, queues: &str) {
        self.create_topic_with(topic, queues, "+queue.type=BatchCQ");
    }

    /// Creates or updates a topic with these attributes, and asserts success.
    pub fn create_topic_with(&mut self, topic: &str, queues: &str, attributes: &str) {
        self.ok(request::UPDATE_AND_CREATE_TOPIC, &topic_ext(topic, queues, &[("attributes", attributes)]), b"");
    }

    /// Sends a batch that has its own unique key, which a `BatchCQ` topic stores as one record. Returns the queue
    /// offset of the first message.
    pub fn send_inner_batch(&mut self, topic: &str, queue: i32, key: &str, count: usize) -> i64 {
        let (queue, properties) = (queue.to_string(), props(&[("UNIQ_KEY", key), ("TAGS", "T")]));
        let ext = with_fields(send_ext(topic, &queue, &properties, "0"), &[(send_field::BATCH, "true")]);
        let bodies: Vec<String> = (0..count).map(|n| format!("{key}/{n}")).collect();
        let items: Vec<(&[u8], &str)> = bodies.iter().map(|body| (body.as_bytes(), "")).collect();
        let answer = self.ok(request::SEND_BATCH_MESSAGE, &ext, &batch_of(&items));
        assert_eq!(answer.get("batchUniqId"), Some(key));
        number_field(&answer, "queueOffset")
    }

    /// Sends `DELETE_TOPIC_IN_BROKER` and asserts success.
    pub fn delete_topic(&mut self, topic: &str) {
        self.ok(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic)], b"");
    }

    /// Sends one message with `SEND_MESSAGE_V2`. Asserts success only if `must_succeed` is set.
    pub fn send(&mut self, topic: &str, queue: i32, properties: &str, body: &[u8]) -> Sent {
        let sent =
            Sent::of(self.call(request::SEND_MESSAGE_V2, &send_ext(topic, &queue.to_string(), properties, "0"), body));
        assert!(!self.must_succeed || sent.code == response::SUCCESS, "{sent:?}");
        sent
    }

    /// Sends one message. Returns `None` if the connection closes before the response arrives.
    pub fn try_send(&mut self, topic: &str, queue: i32, body: &[u8]) -> Option<Sent> {
        self.try_call(request::SEND_MESSAGE_V2, &send_ext(topic, &queue.to_string(), "", "0"), body).map(Sent::of)
    }

    /// Sends one message without waiting for the response.
    pub fn ask_send(&mut self, topic: &str, queue: i32, properties: &str, body: &[u8]) {
        self.ask(request::SEND_MESSAGE_V2, 0, &send_ext(topic, &queue.to_string(), properties, "0"), body);
    }

    /// Sends one-way, to each given queue its body, and waits until the broker shows them all. A master without a
    /// controller does that before a slave has them.
    pub fn send_unconfirmed(&mut self, topic: &str, properties: &str, sends: impl Iterator<Item = (i32, Vec<u8>)>) {
        let mut ends = std::collections::BTreeMap::new();
        for (queue, body) in sends {
            *ends.entry(queue).or_insert_with(|| self.bounds(topic, queue).1) += 1;
            self.ask(
                request::SEND_MESSAGE_V2,
                FLAG_ONEWAY,
                &send_ext(topic, &queue.to_string(), properties, "0"),
                &body,
            );
        }
        wait_for("the one-way sends", || ends.iter().all(|(queue, end)| self.bounds(topic, *queue).1 == *end));
    }

    /// A send that must succeed.
    pub fn sent(&mut self, topic: &str, queue: i32, properties: &str, body: &[u8]) -> Sent {
        let sent = self.send(topic, queue, properties, body);
        assert_eq!(sent.code, response::SUCCESS, "{topic} {properties:?}: {}", sent.remark);
        sent
    }

    /// Sends `count` messages, many in flight at once; their bodies are their numbers.
    pub fn send_many(&mut self, topic: &str, queue: i32, properties: &str, count: usize) {
        let queue = queue.to_string();
        let ext = send_ext(topic, &queue, properties, "0");
        let mut open = std::collections::VecDeque::new();
        for number in 0..count {
            open.push_back(self.ask(request::SEND_MESSAGE_V2, 0, &ext, number.to_string().as_bytes()));
            if open.len() == 256 {
                self.settle(&mut open);
            }
        }
        self.settle(&mut open);
    }

    /// Waits for the responses to the `open` requests, and asserts their success.
    fn settle(&mut self, open: &mut std::collections::VecDeque<i32>) {
        while !open.is_empty() {
            let answer = self.receive().expect("an answer");
            assert_eq!(answer.code, response::SUCCESS, "{:?}", answer.remark);
            open.retain(|opaque| *opaque != answer.opaque);
        }
    }

    /// Sends `(body, properties)` pairs in one `SEND_BATCH_MESSAGE` request.
    pub fn send_batch(&mut self, topic: &str, queue: i32, items: &[(&[u8], &str)]) -> Sent {
        let queue = queue.to_string();
        let ext = with_fields(send_ext(topic, &queue, "", "0"), &[(send_field::BATCH, "true")]);
        Sent::of(self.call(request::SEND_BATCH_MESSAGE, &ext, &batch_of(items)))
    }

    /// Sends `PULL_MESSAGE` and waits for the response. Asserts success only if `must_succeed` is set.
    pub fn pull(&mut self, pull: &Pull<'_>) -> Pulled {
        // A read from the tier has 1.8 s, which a busy host can exceed. Consumers then repeat the pull.
        let pulled = until("a timely read from the tier", || {
            let opaque = self.ask_pull(pull);
            Some(self.pulled(opaque)).filter(|it| !it.remark.contains("the tier is unavailable: no response within"))
        });
        assert!(!self.must_succeed || pulled.code == response::SUCCESS, "{pulled:?}");
        pulled
    }

    /// Sends `PULL_MESSAGE` without waiting, and returns the request's opaque number.
    pub fn ask_pull(&mut self, pull: &Pull<'_>) -> i32 {
        let mut flag = 0;
        if pull.suspend_ms > 0 {
            flag |= pull_flag::SUSPEND;
        }
        if !pull.expression.is_empty() {
            flag |= pull_flag::SUBSCRIPTION;
        }
        let text = |number: i64| number.to_string();
        let ext: [(&str, &str); 11] = [
            ("consumerGroup", pull.group),
            ("topic", pull.topic),
            ("queueId", &text(pull.queue as i64)),
            ("queueOffset", &text(pull.offset)),
            ("maxMsgNums", &text(pull.count as i64)),
            ("sysFlag", &flag.to_string()),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", &text(pull.suspend_ms as i64)),
            ("subscription", pull.expression),
            ("subVersion", "0"),
            ("expressionType", pull.kind),
        ];
        self.ask(request::PULL_MESSAGE, 0, &ext, b"")
    }

    /// Waits for the response to the pull that `ask_pull` sent with this opaque number.
    pub fn pulled(&mut self, opaque: i32) -> Pulled {
        let answer = self.answer_to(opaque);
        let number = |key| answer.get(key).and_then(|text| text.parse().ok()).unwrap_or(i64::MIN);
        Pulled {
            code: answer.code,
            next: number("nextBeginOffset"),
            min: number("minOffset"),
            max: number("maxOffset"),
            messages: if answer.code == response::SUCCESS { Message::all(&answer.body) } else { Vec::new() },
            remark: answer.remark.unwrap_or_default(),
        }
    }

    /// Pulls from `offset` until `count` messages have arrived, following `nextBeginOffset` as a consumer does.
    pub fn pull_all(&mut self, topic: &str, queue: i32, offset: i64, count: usize) -> Vec<Message> {
        let all = self.pull_at_least(topic, queue, offset, count);
        assert_eq!(all.len(), count);
        all
    }

    fn pull_at_least(&mut self, topic: &str, queue: i32, offset: i64, count: usize) -> Vec<Message> {
        let mut all: Vec<Message> = Vec::new();
        let mut pull = Pull::at(topic, queue, offset);
        while all.len() < count {
            let pulled = self.pull(&pull);
            assert!(
                matches!(pulled.code, response::SUCCESS | response::PULL_RETRY_IMMEDIATELY),
                "after {} of {count}: {pulled:?}",
                all.len()
            );
            assert!(
                pulled.code == response::SUCCESS || pulled.max > offset,
                "nothing more than {} of {count}: {pulled:?}",
                all.len()
            );
            all.extend(pulled.messages);
            pull.offset = pulled.next;
        }
        all
    }

    /// All messages that a queue has now, and any that arrive during the read. None may have expired.
    pub fn stored_messages(&mut self, topic: &str, queue: i32) -> Vec<Message> {
        let (_, end) = self.bounds(topic, queue);
        self.pull_at_least(topic, queue, 0, end as usize)
    }

    /// Waits for a message with this body at or after `offset`, and returns its queue offset.
    pub fn await_body(&mut self, topic: &str, queue: i32, mut offset: i64, body: &[u8]) -> i64 {
        until(&format!("{:.60} in {topic}", String::from_utf8_lossy(body)), || {
            let messages = self.pull(&Pull { suspend_ms: 1000, ..Pull::at(topic, queue, offset) }).messages;
            offset += messages.len() as i64;
            messages.iter().find(|message| message.body == body).map(|message| message.queue_offset)
        })
    }

    /// Waits until the queue's maximum offset is at least `end`.
    #[track_caller]
    pub fn await_end(&mut self, topic: &str, queue: i32, end: i64) {
        let has_all = eventually(|| self.bounds(topic, queue).1 >= end);
        assert!(has_all, "queue {queue} of {topic} ends at {:?}, not at {end}", self.bounds(topic, queue));
    }

    /// Returns the queue's minimum and maximum offsets.
    pub fn bounds(&mut self, topic: &str, queue: i32) -> (i64, i64) {
        let ext: [(&str, &str); 2] = [("topic", topic), ("queueId", &queue.to_string())];
        let mut ask = |code| number_field(&self.ok(code, &ext, b""), "offset");
        (ask(request::GET_MIN_OFFSET), ask(request::GET_MAX_OFFSET))
    }

    /// Moves a message to the dead-letter topic of `group`, as a send-back with a negative delay level does.
    pub fn dead_letter(&mut self, message: &Message, group: &str) {
        let (delay_level, max_retries) = ("-1", "16");
        self.send_back(message, group, delay_level, max_retries);
    }

    /// Sends `CONSUMER_SEND_MSG_BACK` with this delay level and limit of retries, and asserts success.
    pub fn send_back(&mut self, message: &Message, group: &str, level: &str, limit: &str) {
        let ext: [(&str, &str); 7] = [
            ("offset", &message.phy_offset.to_string()),
            ("group", group),
            ("delayLevel", level),
            ("originMsgId", message.prop("UNIQ_KEY").unwrap_or_default()),
            ("originTopic", &message.topic),
            ("unitMode", "false"),
            ("maxReconsumeTimes", limit),
        ];
        self.ok(request::CONSUMER_SEND_MSG_BACK, &ext, b"");
    }

    /// Commits a consumer offset with `UPDATE_CONSUMER_OFFSET`.
    pub fn commit(&mut self, group: &str, topic: &str, queue: i32, offset: i64) -> OwnedCommand {
        let (queue, offset) = (queue.to_string(), offset.to_string());
        let ext: [(&str, &str); 4] =
            [("consumerGroup", group), ("topic", topic), ("queueId", &queue), ("commitOffset", &offset)];
        self.call(request::UPDATE_CONSUMER_OFFSET, &ext, b"")
    }

    /// The group's offset according to `QUERY_CONSUMER_OFFSET`, or `None` for `QUERY_NOT_FOUND`.
    pub fn committed(&mut self, group: &str, topic: &str, queue: i32) -> Option<i64> {
        self.query_offset(group, topic, queue, &[])
    }

    /// Like `committed`, but returns `None` where the broker would default to offset 0 for a new group.
    pub fn stored_offset(&mut self, group: &str, topic: &str, queue: i32) -> Option<i64> {
        self.query_offset(group, topic, queue, &[("setZeroIfNotFound", "false")])
    }

    fn query_offset(&mut self, group: &str, topic: &str, queue: i32, more: &[(&str, &str)]) -> Option<i64> {
        let queue = queue.to_string();
        let answer = self.call(
            request::QUERY_CONSUMER_OFFSET,
            &[&[("consumerGroup", group), ("topic", topic), ("queueId", &queue)], more].concat(),
            b"",
        );
        match answer.code {
            response::SUCCESS => Some(number_field(&answer, "offset")),
            response::QUERY_NOT_FOUND => None,
            other => panic!("code {other}: {:?}", answer.remark),
        }
    }

    /// Returns the result of `SEARCH_OFFSET_BY_TIMESTAMP`. An empty `boundary` omits the `boundaryType` field.
    pub fn search(&mut self, topic: &str, queue: i32, time_ms: i64, boundary: &str) -> i64 {
        let (queue, time_ms) = (queue.to_string(), time_ms.to_string());
        let mut ext: Vec<(&str, &str)> =
            vec![("topic", topic), ("queueId", &queue), ("timestamp", &time_ms), ("boundaryType", boundary)];
        ext.retain(|(_, value)| !value.is_empty());
        number_field(&self.ok(request::SEARCH_OFFSET_BY_TIMESTAMP, &ext, b""), "offset")
    }

    /// Sends `QUERY_MESSAGE`, and returns the response code and the messages. `more` adds or overrides header fields.
    pub fn query(&mut self, topic: &str, key: &str, more: &[(&str, &str)]) -> (i32, Vec<Message>) {
        let end = i64::MAX.to_string();
        let mut ext: Vec<(&str, &str)> = vec![("topic", topic), ("key", key), ("maxNum", "32")];
        ext.extend([("beginTimestamp", "0"), ("endTimestamp", end.as_str())]);
        let answer = self.call(request::QUERY_MESSAGE, &with_fields(ext, more), b"");
        let messages = if answer.code == response::SUCCESS { Message::all(&answer.body) } else { Vec::new() };
        (answer.code, messages)
    }

    /// Has the broker validate a subscription expression with `CHECK_CLIENT_CONFIG`.
    pub fn check_subscription(&mut self, topic: &str, (kind, text): (&str, &str)) -> OwnedCommand {
        let body = format!(
            "{{\"clientId\":\"c\",\"group\":\"g\",\"subscriptionData\":{{\"topic\":\"{topic}\",\"subString\":\"{text}\",\"tagsSet\":[],\
             \"codeSet\":[],\"subVersion\":1,\"expressionType\":\"{kind}\",\"classFilterMode\":false}}}}"
        );
        self.call(request::CHECK_CLIENT_CONFIG, &[], body.as_bytes())
    }

    /// Sends the `HEART_BEAT` of a push consumer of one topic. `from_where` is, for example,
    /// `CONSUME_FROM_LAST_OFFSET`.
    pub fn heartbeat(&mut self, group: &str, topic: &str, expression: (&str, &str), from_where: &str) {
        let (kind, text) = expression;
        let version = next_version();
        let lists_tags = kind == "TAG" && text != "*";
        let names = if lists_tags { Vec::from_iter(text.split("||").map(str::trim)) } else { Vec::new() };
        let tags = Vec::from_iter(names.iter().map(|tag| format!("\"{tag}\"")));
        let codes = Vec::from_iter(names.iter().map(|tag| message::java_hash(tag, 0).to_string()));
        let subscription = |topic: &str, text: &str, kind: &str, tags: &str, codes: &str| {
            format!(
                "{{\"topic\":\"{topic}\",\"subString\":\"{text}\",\"tagsSet\":[{tags}],\"codeSet\":[{codes}],\
                 \"subVersion\":{version},\"expressionType\":\"{kind}\",\"classFilterMode\":false}}"
            )
        };
        let body = format!(
            "{{\"clientID\":\"client-of-{group}\",\"producerDataSet\":[],\"consumerDataSet\":[{{\"groupName\":\"{group}\",\
             \"consumeType\":\"CONSUME_PASSIVELY\",\"messageModel\":\"CLUSTERING\",\"consumeFromWhere\":\"{from_where}\",\
             \"unitMode\":false,\"subscriptionDataSet\":[{},{}]}}]}}",
            subscription(topic, text, kind, &tags.join(","), &codes.join(",")),
            subscription(&format!("%RETRY%{group}"), "*", "TAG", "", ""),
        );
        self.ok(request::HEART_BEAT, &[], body.as_bytes());
    }
}

/// Returns a subscription version. It is the time in ms, as in real clients, but strictly increases with each call.
fn next_version() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now_ms = now_ms() as u64;
    let before = LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(now_ms.max(last + 1)));
    now_ms.max(before.expect("always some") + 1)
}

/// Calls `send` with ever shorter property values until the broker accepts one, and returns that value. `send` returns
/// the response code.
pub fn longest_accepted(mut send: impl FnMut(&str) -> i32) -> String {
    // A record holds 32,767 bytes of properties, and the broker needs some of them for its own.
    let mut values = (32_400..32_767).rev().map(|bytes| "x".repeat(bytes));
    values.find(|value| send(value) == response::SUCCESS).expect("a value that fits")
}
