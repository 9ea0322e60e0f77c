//! The script language of the cases. A case is a line `== name` followed by one command per line:
//!
//! - `topic NAME QUEUES [PERM [ATTRIBUTES]]`: creates a topic; must succeed
//! - `send TOPIC QUEUE BODY [PROPERTY:VALUE]... [FIELD=VALUE]...`: `SEND_MESSAGE_V2`; `FIELD` is a one-letter header
//!   field, or `code`
//! - `batch TOPIC QUEUE BODY,BODY... [PROPERTY:VALUE]... [FIELD=VALUE]...`: a batch send; `BODY` may be
//!   `body/PROPERTY:VALUE/...`
//! - `pull TOPIC QUEUE OFFSET [FIELD=VALUE]...`: `PULL_MESSAGE`, held for up to 15 s unless `sysFlag=4`
//! - `pop TOPIC GROUP [FIELD=VALUE]...`: `POP_MESSAGE` from any queue, not held unless `pollTime` is set; the next
//!   command waits for its commit
//! - `beat GROUP TOPIC TYPE EXPRESSION [FROM_WHERE]`: `HEART_BEAT`
//! - `bind GROUP TOPIC [ATTRIBUTE=VALUE]...`: creates a group for the topic's lite topics; must succeed
//! - `sub TOPIC GROUP CLIENT ACTION LITE,LITE... [TYPE:VALUE]`: `LITE_SUBSCRIPTION_CTL`
//! - `lpop TOPIC GROUP CLIENT [FIELD=VALUE]...`: `POP_LITE_MESSAGE`, held for up to 15 s unless `pollTime` says
//!   otherwise
//! - `lack TOPIC GROUP LITE OFFSET [FIELD=VALUE]...`: `ACK_MESSAGE` with the handle of the last `lpop` that returned
//!   messages
//! - `notice`: waits for a request from the broker
//! - `settle TOPIC QUEUE MAX`: waits until the queue's maximum offset is MAX
//! - `readable TOPIC QUEUE OFFSET`: waits until a pull finds that message; the Apache broker fills a compaction log
//!   after the queue
//! - `> CODE [FIELD=VALUE]... [\| BODY]`: sends any request
//! - `keep NAME FIELD`, `keep NAME @FIELD`: sets `$NAME` to that field of the last response, or to the log offset in it
//! - `client NAME`: switches to another connection; the one named `namesrv` goes to the NameServer
//!
//! A line `! REASON` marks a case in which UringMQ is meant to differ from the Apache broker.
//!
//! `@name` is a name private to the case. `\s` in a value is a space. A line that starts with `#` is a comment.
use super::shown::{self, Names};
use crate::common::lite;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_kit::{
    Client, Pull, eventually, now_ms, popped_offsets, props, send_ext, send_field, stored_topic, topic_ext, with_fields,
};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::message::{BatchItem, parse_offset_id, push_batch_item};

const SETTLE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Case {
    pub area: String,
    pub number: usize,
    pub name: String,
    /// The reason why UringMQ's responses intentionally differ from Apache's, if they do.
    pub differs: Option<String>,
    commands: Vec<String>,
}

pub(crate) fn parse(area: &str, text: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix("== ") {
            let (area, number) = (area.to_owned(), cases.len() + 1);
            cases.push(Case { area, number, name: name.to_owned(), differs: None, commands: Vec::new() });
            continue;
        }
        let case = cases.last_mut().unwrap_or_else(|| panic!("{area}: '{line}' before any case"));
        match line.strip_prefix("! ") {
            Some(why) => case.differs = Some(why.to_owned()),
            None => case.commands.push(line.to_owned()),
        }
    }
    let mut names: Vec<&str> = cases.iter().map(|case| case.name.as_str()).collect();
    names.sort_unstable();
    let doubled = names.windows(2).find(|pair| pair[0] == pair[1]);
    assert!(doubled.is_none(), "{area}: two cases of one name: {doubled:?}");
    cases
}

/// The servers that a case runs against.
#[derive(Clone, Copy)]
pub(crate) struct Servers {
    pub broker: SocketAddr,
    pub namesrv: SocketAddr,
}

/// The state of a running case: its connections, the variables set by `keep`, and its transcript.
struct Run {
    servers: Servers,
    names: Names,
    clients: HashMap<String, Client>,
    /// The name of the connection that commands use.
    client: String,
    kept: HashMap<String, String>,
    last: Option<OwnedCommand>,
    /// Topic and group, if the last command was an unordered pop.
    popped: Option<(String, String)>,
    /// Whether `topic` waits for the route. The broker's own wait for the registration ends after a second.
    awaits_routes: bool,
    /// The transcript.
    out: String,
}

/// Runs a case and returns the transcript of its commands and their responses.
pub(crate) fn run(case: &Case, servers: Servers) -> String {
    let mut run = Run {
        servers,
        names: Names::of(&case.area, case.number),
        clients: HashMap::new(),
        client: "a".to_owned(),
        kept: HashMap::new(),
        last: None,
        popped: None,
        awaits_routes: case.area == "namesrv",
        out: String::new(),
    };
    for command in &case.commands {
        run.command(command);
    }
    run.out
}

impl Run {
    fn command(&mut self, line: &str) {
        if let Some((topic, group)) = self.popped.take() {
            self.await_pop_commit(&topic, &group);
        }
        let mut expanded = self.names.expanded(line);
        for (name, value) in &self.kept {
            expanded = expanded.replace(&format!("${name}"), value);
        }
        let (head, body) = expanded.split_once(" | ").unwrap_or((&expanded, ""));
        let words: Vec<String> = head.split_whitespace().map(|word| word.replace("\\s", " ")).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let bad = || -> ! { panic!("no such command: {line}") };
        match words[..] {
            ["topic", name, queues, ref more @ ..] => {
                self.topic(name, queues, more.first().copied().unwrap_or("6"), more.get(1).copied());
            }
            ["send", topic, queue, body, ref more @ ..] => self.send(line, topic, queue, body, more),
            ["batch", topic, queue, bodies, ref more @ ..] => self.batch(line, topic, queue, bodies, more),
            ["pull", topic, queue, offset, ref more @ ..] => self.pull(line, topic, queue, offset, more),
            ["pop", topic, group, ref more @ ..] => self.pop(line, topic, group, more),
            ["beat", group, topic, kind, expression, ref more @ ..] => {
                let from = more.first().copied().unwrap_or("CONSUME_FROM_FIRST_OFFSET");
                self.client().heartbeat(group, topic, (kind, expression), from);
            }
            ["bind", group, topic, ref more @ ..] => self.client().bind_group(group, topic, &pairs(more, '=')),
            ["sub", topic, group, client, action, lites, ref option @ ..] => {
                let body = lite::change((topic, group, client), action, lites, option.first().copied());
                self.call(line, request::LITE_SUBSCRIPTION_CTL, &[], body.as_bytes());
            }
            ["lpop", topic, group, client, ref more @ ..] => self.pop_lite(line, (topic, group, client), more),
            ["lack", topic, group, name, offset, ref more @ ..] => {
                let handle = self.kept.get("handle").cloned().unwrap_or_default();
                let mut fields = lite::ack_ext(topic, group, name, offset, &handle);
                let code = overlaid(&mut fields, &pairs(more, '='), request::ACK_MESSAGE);
                self.call(line, code, &fields, b"");
            }
            ["notice"] => {
                let notice = self.client().receive().expect("a notice");
                self.out += &format!("{line}\n{}", self.names.shortened(&shown::answer(notice.code, &notice)));
            }
            ["settle", topic, queue, max] => self.settle(topic, queue, max),
            ["readable", topic, queue, offset] => self.await_readable(topic, queue, offset),
            [">", code, ref fields @ ..] => {
                let code = code.parse().unwrap_or_else(|_| bad());
                let fields = pairs(fields, '=');
                self.call(line, code, &fields, body.as_bytes());
            }
            ["keep", name, field] => self.keep(name, field),
            ["client", name] => self.client = name.to_owned(),
            _ => bad(),
        }
    }

    fn client(&mut self) -> &mut Client {
        let to = if self.client == "namesrv" { self.servers.namesrv } else { self.servers.broker };
        self.clients.entry(self.client.clone()).or_insert_with(|| Client::connect(to))
    }

    fn call(&mut self, line: &str, code: i32, fields: &[(&str, &str)], body: &[u8]) {
        let answer = self.client().try_call(code, fields, body);
        let mut shown = answer.as_ref().map_or_else(|| "  closed\n".to_owned(), |answer| shown::answer(code, answer));
        if let Some(offset) = answer.as_ref().and_then(|answer| answer.get("queueOffset"))
            && [" f=4", " TRAN_MSG:true", " DELAY:"].iter().any(|mark| line.contains(mark))
        {
            // Half and delayed messages are stored in a system topic, so their offset depends on earlier cases.
            shown = shown.replace(&format!("queueOffset={offset}"), "queueOffset=OWN");
        }
        self.out += &format!("{line}\n{}", self.names.shortened(&shown));
        if answer.is_none() {
            self.clients.remove(&self.client);
        }
        self.last = answer;
    }

    fn topic(&mut self, name: &str, queues: &str, perm: &str, attributes: Option<&str>) {
        let mut fields = topic_ext(name, queues, &[("perm", perm)]);
        fields.extend(attributes.map(|text| ("attributes", text)));
        self.client().ok(request::UPDATE_AND_CREATE_TOPIC, &fields, b"");
        if self.awaits_routes {
            Client::connect(self.servers.namesrv).await_route(name);
        }
    }

    fn send(&mut self, line: &str, topic: &str, queue: &str, body: &str, more: &[&str]) {
        let properties = props(&pairs(more, ':'));
        let mut fields = send_ext(topic, queue, &properties, "0");
        let code = overlaid(&mut fields, &pairs(more, '='), request::SEND_MESSAGE_V2);
        self.call(line, code, &fields, body.as_bytes());
    }

    fn batch(&mut self, line: &str, topic: &str, queue: &str, bodies: &str, more: &[&str]) {
        let mut encoded = Vec::new();
        for item in bodies.split(',') {
            let mut parts = item.split('/');
            let body = parts.next().unwrap_or_default().as_bytes();
            let properties = props(&Vec::from_iter(parts.filter_map(|part| part.split_once(':'))));
            push_batch_item(&mut encoded, &BatchItem { flag: 0, body, properties: &properties });
        }
        let properties = props(&pairs(more, ':'));
        let mut fields = with_fields(send_ext(topic, queue, &properties, "0"), &[(send_field::BATCH, "true")]);
        let code = overlaid(&mut fields, &pairs(more, '='), request::SEND_BATCH_MESSAGE);
        self.call(line, code, &fields, &encoded);
    }

    fn pull(&mut self, line: &str, topic: &str, queue: &str, offset: &str, more: &[&str]) {
        let mut fields = vec![
            ("consumerGroup", "differential"),
            ("topic", topic),
            ("queueId", queue),
            ("queueOffset", offset),
            ("maxMsgNums", "32"),
            // 2 lets the broker hold the pull, and 4 says that it carries its subscription.
            ("sysFlag", "6"),
            ("commitOffset", "0"),
            ("suspendTimeoutMillis", "15000"),
            ("subscription", "*"),
            ("subVersion", "0"),
            ("expressionType", "TAG"),
        ];
        let code = overlaid(&mut fields, &pairs(more, '='), request::PULL_MESSAGE);
        self.call(line, code, &fields, b"");
    }

    fn pop(&mut self, line: &str, topic: &str, group: &str, more: &[&str]) {
        // Apache drops a pop that arrives after its poll time. So a short poll starts on arrival, which 0 stands for.
        let poll_ms = more.iter().find_map(|field| field.strip_prefix("pollTime=")?.parse::<i64>().ok());
        let born = if poll_ms >= Some(20_000) { now_ms() } else { 0 }.to_string();
        let mut fields = vec![
            ("consumerGroup", group),
            ("topic", topic),
            ("queueId", "-1"),
            ("maxMsgNums", "32"),
            ("invisibleTime", "60000"),
            ("pollTime", "0"),
            ("bornTime", born.as_str()),
            ("initMode", "0"),
        ];
        let code = overlaid(&mut fields, &pairs(more, '='), request::POP_MESSAGE);
        self.call(line, code, &fields, b"");
        if !fields.contains(&("order", "true")) {
            self.popped = Some((topic.to_owned(), group.to_owned()));
        }
    }

    /// The Apache broker commits a pop after it responds, and locks the queue to do so. A pop that meets the lock finds
    /// no message.
    fn await_pop_commit(&mut self, topic: &str, group: &str) {
        for (mark, queue, offsets) in self.last.as_ref().map(popped_offsets).unwrap_or_default() {
            let (topic, last) = (stored_topic(&mark, group, topic), *offsets.last().expect("an offset"));
            let is_committed = || self.client().committed(group, &topic, queue) > Some(last);
            assert!(eventually(is_committed), "{group} has not committed offset {last} of {topic} {queue}");
        }
    }

    fn pop_lite(&mut self, line: &str, who: lite::Who<'_>, more: &[&str]) {
        let mut fields = lite::pop_ext(who, "32", "60000", "15000");
        let code = overlaid(&mut fields, &pairs(more, '='), request::POP_LITE_MESSAGE);
        self.call(line, code, &fields, b"");
        if let Some(popped) = self.last.as_ref().filter(|answer| answer.code == response::SUCCESS) {
            self.kept.insert("handle".to_owned(), lite::handle(popped));
        }
    }

    fn settle(&mut self, topic: &str, queue: &str, max: &str) {
        let deadline = Instant::now() + SETTLE_MAX;
        let fields = [("topic", topic), ("queueId", queue), ("committed", "true")];
        loop {
            let answer = self.client().call(request::GET_MAX_OFFSET, &fields, b"");
            let found = answer.get("offset").unwrap_or_default().to_owned();
            if found == max {
                return;
            }
            if Instant::now() >= deadline {
                self.out += &self.names.shortened(&format!("  {topic} {queue} ends at {found} and not at {max}\n"));
                return;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn await_readable(&mut self, topic: &str, queue: &str, offset: &str) {
        let pull = Pull::at(topic, queue.parse().expect("a queue"), offset.parse().expect("an offset")).now();
        let is_found = || self.client().pull(&pull).messages.iter().any(|message| message.queue_offset == pull.offset);
        assert!(eventually(is_found), "{topic} {queue} has no message at {offset}");
    }

    fn keep(&mut self, name: &str, field: &str) {
        let last = self.last.as_ref().expect("an answer before keep");
        let value = match field.strip_prefix('@') {
            Some(id) => last.get(id).and_then(parse_offset_id).map(|(_, phy)| phy.to_string()),
            None => last.get(field).map(str::to_owned),
        };
        let value = value.unwrap_or_else(|| panic!("no {field} in {last:?}"));
        self.kept.insert(name.to_owned(), value);
    }
}

/// Splits the words whose first `:` or `=` is `sign` into name and value, and ignores the other words.
fn pairs<'a>(words: &[&'a str], sign: char) -> Vec<(&'a str, &'a str)> {
    let of = |word: &&'a str| {
        let at = word.find([':', '='])?;
        word[at..].starts_with(sign).then(|| (&word[..at], &word[at + 1..]))
    };
    words.iter().filter_map(of).collect()
}

/// Adds or replaces the header fields in `over`; the value `-` removes a field. Returns the request code, which a field
/// named `code` overrides.
fn overlaid<'a>(fields: &mut Vec<(&'a str, &'a str)>, over: &[(&'a str, &'a str)], code: i32) -> i32 {
    let mut asked = code;
    for (name, value) in over {
        if *name == "code" {
            asked = value.parse().expect("a request code");
            continue;
        }
        fields.retain(|(known, _)| known != name);
        if *value != "-" {
            fields.push((name, value));
        }
    }
    asked
}
