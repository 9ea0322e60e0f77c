//! Client requests for POP and acknowledgement.
//!
//! A *receipt handle* has eight fields, separated by spaces: the first offset of its pop in that queue, the pop time,
//! the invisible time, the revive queue, the retry flag, the broker name, the queue id and the message's offset.
use super::Client;
use super::messages::Message;
use crate::fields::number_field;
use crate::wait::eventually;
use base64::prelude::{BASE64_STANDARD, Engine};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;

/// The parameters of a `POP_MESSAGE` request.
#[derive(Clone, Copy, Debug)]
pub struct Pop<'a> {
    pub topic: &'a str,
    pub group: &'a str,
    /// The queue id, or -1 for any queue.
    pub queue: i32,
    pub count: i32,
    pub invisible_ms: i64,
    pub poll_ms: i64,
    /// When the client created the request. Apache's broker starts the poll time then, or on arrival if it is 0.
    pub born_ms: i64,
    /// Where a new group starts: 0 for the minimum offset, 1 for the maximum offset.
    pub init_mode: i32,
    pub expression: &'a str,
    /// The attempt id of an ordered pop; empty for an unordered pop.
    pub attempt: &'a str,
}

impl<'a> Pop<'a> {
    /// A pop from any queue, without long polling.
    pub fn of(topic: &'a str, group: &'a str) -> Self {
        Pop {
            topic,
            group,
            queue: -1,
            count: 32,
            invisible_ms: 60_000,
            poll_ms: 0,
            born_ms: 0,
            init_mode: 0,
            expression: "",
            attempt: "",
        }
    }
    /// The same pop, waiting for up to 30 s for messages.
    pub fn held(self) -> Self {
        Pop { poll_ms: 30_000, ..self }
    }
}

/// A message that was popped, and the handle by which it is acknowledged.
#[derive(Clone, Debug)]
pub struct Popped {
    pub message: Message,
    pub handle: String,
    pub offset: i64,
    /// The topic to name in the acknowledgement. For a retried message, this is the retry topic.
    pub topic: String,
    pub queue: i32,
}

impl Popped {
    pub fn body(&self) -> String {
        self.message.text()
    }
}

#[derive(Debug)]
pub struct PopResponse {
    pub code: i32,
    pub remark: String,
    /// `restNum`: how many more messages are waiting.
    pub rest: i64,
    /// `orderCountInfo`: how often the messages of an ordered pop were delivered before.
    pub counts: String,
    pub messages: Vec<Popped>,
}

impl PopResponse {
    /// The message bodies, sorted.
    pub fn bodies(&self) -> Vec<String> {
        let mut bodies: Vec<String> = self.messages.iter().map(Popped::body).collect();
        bodies.sort();
        bodies
    }

    fn of(answer: OwnedCommand, group: &str) -> Self {
        let text = |key: &str| answer.get(key).unwrap_or_default().to_owned();
        let messages = if answer.code == response::SUCCESS { handles(&answer, group) } else { Vec::new() };
        PopResponse {
            code: answer.code,
            rest: text("restNum").parse().unwrap_or(i64::MIN),
            counts: text("orderCountInfo"),
            messages,
            remark: answer.remark.unwrap_or_default(),
        }
    }
}

/// The entries of a response's `msgOffsetInfo`: retry flag, queue id and queue offsets.
pub fn popped_offsets(answer: &OwnedCommand) -> Vec<(String, i32, Vec<i64>)> {
    let parse = |entry: &str| {
        let [mark, queue, offsets] = entry.split(' ').collect::<Vec<_>>()[..] else { panic!("{entry}") };
        let offsets = offsets.split(',').map(|offset| offset.parse().expect("an offset")).collect();
        (mark.to_owned(), queue.parse().expect("a queue id"), offsets)
    };
    let field = answer.get("msgOffsetInfo").filter(|field| !field.is_empty());
    field.map_or_else(Vec::new, |field| field.split(';').map(parse).collect())
}

/// The topic that stores a popped message. `mark` is the retry flag: 0 for the topic itself, 1 or 2 for its retry topic
/// in the V1 or V2 naming.
pub fn stored_topic(mark: &str, group: &str, topic: &str) -> String {
    match mark {
        "0" => topic.to_owned(),
        "1" => format!("%RETRY%{group}_{topic}"),
        _ => format!("%RETRY%{group}+{topic}"),
    }
}

/// Pairs each message with its receipt handle, built from the response's header fields as clients do. If a message has
/// a `POP_CK` property, the two must match.
fn handles(answer: &OwnedCommand, group: &str) -> Vec<Popped> {
    let get = |key: &str| answer.get(key).unwrap_or_else(|| panic!("no {key}: {answer:?}"));
    let starts: Vec<Vec<&str>> = get("startOffsetInfo").split(';').map(|part| part.split(' ').collect()).collect();
    let mut messages = Message::all(&answer.body).into_iter();
    let mut all = Vec::new();
    for (mark, queue, offsets) in popped_offsets(answer) {
        let key = [mark.clone(), queue.to_string()];
        let start = starts.iter().find(|start| start[..2] == key).expect("a start for each queue")[2];
        for offset in offsets {
            let message = messages.next().expect("a message for each offset");
            assert_eq!(message.queue_offset, offset, "in the order of the body");
            // Only a retried message names its broker, which in most tests has the host's name.
            let broker = message.prop("POP_CK").and_then(|own| own.split(' ').nth(5)).unwrap_or("broker-a");
            let handle = format!(
                "{start} {} {} {} {mark} {broker} {queue} {offset}",
                get("popTime"),
                get("invisibleTime"),
                get("reviveQid")
            );
            if let Some(own) = message.prop("POP_CK") {
                assert_eq!(own, handle);
            }
            let topic = stored_topic(&mark, group, &message.topic);
            all.push(Popped { message, handle, offset, topic, queue });
        }
    }
    assert!(messages.next().is_none(), "an offset for each message");
    all
}

impl Client {
    pub fn ask_pop(&mut self, pop: &Pop<'_>) -> i32 {
        let text = |number: i64| number.to_string();
        let (queue, count, init) = (pop.queue.to_string(), pop.count.to_string(), pop.init_mode.to_string());
        let (invisible, poll, born) = (text(pop.invisible_ms), text(pop.poll_ms), text(pop.born_ms));
        let mut ext = vec![
            ("consumerGroup", pop.group),
            ("topic", pop.topic),
            ("queueId", &queue),
            ("maxMsgNums", &count),
            ("invisibleTime", &invisible),
            ("pollTime", &poll),
            ("bornTime", &born),
            ("initMode", &init),
        ];
        if !pop.expression.is_empty() {
            ext.extend([("exp", pop.expression), ("expType", "TAG")]);
        }
        if !pop.attempt.is_empty() {
            ext.extend([("order", "true"), ("attemptId", pop.attempt)]);
        }
        self.ask(request::POP_MESSAGE, 0, &ext, b"")
    }

    /// Waits for the response to the pop that `ask_pop` sent with this opaque number.
    pub fn popped(&mut self, opaque: i32, group: &str) -> PopResponse {
        PopResponse::of(self.answer_to(opaque), group)
    }

    pub fn pop(&mut self, pop: &Pop<'_>) -> PopResponse {
        let opaque = self.ask_pop(pop);
        self.popped(opaque, pop.group)
    }

    /// Pops until `count` messages have come.
    pub fn pop_all(&mut self, pop: &Pop<'_>, count: usize) -> Vec<Popped> {
        let mut all: Vec<Popped> = Vec::new();
        while all.len() < count {
            let answer = self.pop(&pop.held());
            assert_eq!(answer.code, response::SUCCESS, "after {} of {count}: {answer:?}", all.len());
            all.extend(answer.messages);
        }
        all
    }

    /// Sends a request that names a popped message. `more` holds additional header fields.
    fn call_about(&mut self, code: i32, group: &str, popped: &Popped, more: &[(&str, &str)]) -> OwnedCommand {
        let opaque = self.ask_about(code, group, popped, more);
        self.answer_to(opaque)
    }

    /// Like `call_about`, but returns the opaque number without waiting.
    pub fn ask_about(&mut self, code: i32, group: &str, popped: &Popped, more: &[(&str, &str)]) -> i32 {
        let (queue, offset) = (popped.queue.to_string(), popped.offset.to_string());
        let ext = [
            ("consumerGroup", group),
            ("topic", popped.topic.as_str()),
            ("queueId", &queue),
            ("extraInfo", &popped.handle),
            ("offset", &offset),
        ];
        self.ask(code, 0, &[&ext[..], more].concat(), b"")
    }

    /// Acknowledges a popped message with `ACK_MESSAGE`.
    pub fn ack(&mut self, group: &str, popped: &Popped) -> OwnedCommand {
        self.call_about(request::ACK_MESSAGE, group, popped, &[])
    }

    /// Like `ack`, but asserts success.
    pub fn acked(&mut self, group: &str, popped: &Popped) {
        let answer = self.ack(group, popped);
        assert_eq!(answer.code, response::SUCCESS, "{popped:?}: {:?}", answer.remark);
    }

    /// Acknowledges each message with a request of its own, and asserts success.
    pub fn ack_each<'a>(&mut self, group: &str, all: impl IntoIterator<Item = &'a Popped>) {
        for popped in all {
            self.acked(group, popped);
        }
    }

    /// Sends `CHANGE_MESSAGE_INVISIBLETIME` for `ms`. `more` holds additional header fields.
    pub fn try_change(&mut self, group: &str, popped: &Popped, ms: i64, more: &[(&str, &str)]) -> OwnedCommand {
        let time = ms.to_string();
        self.call_about(
            request::CHANGE_MESSAGE_INVISIBLETIME,
            group,
            popped,
            &[&[("invisibleTime", time.as_str())][..], more].concat(),
        )
    }

    /// Sends `CHANGE_MESSAGE_INVISIBLETIME`, and returns the message with its new receipt handle.
    pub fn change_invisible(&mut self, group: &str, popped: &Popped, invisible_ms: i64) -> Popped {
        let answer = self.try_change(group, popped, invisible_ms, &[]);
        assert_eq!(answer.code, response::SUCCESS, "{popped:?}: {:?}", answer.remark);
        let Popped { queue, offset, .. } = popped;
        let get = |key: &str| answer.get(key).unwrap_or_else(|| panic!("no {key}: {answer:?}"));
        let fields: Vec<&str> = popped.handle.split(' ').collect();
        let handle = format!(
            "{offset} {} {} {} {} broker-a {queue} {offset}",
            get("popTime"),
            get("invisibleTime"),
            get("reviveQid"),
            fields[4]
        );
        Popped { handle, ..popped.clone() }
    }

    /// Acknowledges all these messages with one `BATCH_ACK_MESSAGE` request.
    pub fn batch_ack(&mut self, group: &str, all: &[Popped]) {
        let acks: Vec<String> = all
            .iter()
            .map(|popped| {
                let fields: Vec<&str> = popped.handle.split(' ').collect();
                let [first_offset, pop_ms, invisible_ms, revive_queue, retry_flag, ..] = fields[..] else {
                    panic!("a short handle: {popped:?}")
                };
                // An entry names its messages by a bit set, in which bit 0 is the pop's first offset.
                let bit = (popped.offset - first_offset.parse::<i64>().expect("a number")) as usize;
                let mut bytes = vec![0u8; bit / 8 + 1];
                bytes[bit / 8] = 1 << (bit % 8);
                format!(
                    "{{\"b\":\"{}\",\"c\":\"{group}\",\"it\":{},\"pt\":{},\"q\":{},\"r\":\"{}\",\"rq\":{},\"so\":{},\"t\":\"{}\"}}",
                    BASE64_STANDARD.encode(&bytes), invisible_ms, pop_ms, popped.queue, retry_flag, revive_queue,
                    first_offset, popped.topic
                )
            })
            .collect();
        let body = format!("{{\"acks\":[{}],\"brokerName\":\"broker-a\"}}", acks.join(","));
        self.ok(request::BATCH_ACK_MESSAGE, &[], body.as_bytes());
    }

    /// The number of waiting long polls, according to `POLLING_INFO`.
    pub fn polling(&mut self, topic: &str, group: &str, queue: i32) -> i64 {
        let queue = queue.to_string();
        let answer =
            self.ok(request::POLLING_INFO, &[("topic", topic), ("consumerGroup", group), ("queueId", &queue)], b"");
        number_field(&answer, "pollingNum")
    }

    /// Waits until exactly `count` long polls are waiting.
    #[track_caller]
    pub fn await_polling(&mut self, topic: &str, group: &str, queue: i32, count: i64) {
        let is_reached = eventually(|| self.polling(topic, group, queue) == count);
        assert!(is_reached, "{} polls wait, not {count}", self.polling(topic, group, queue));
    }
}
