//! Turns messages into the lines of an export, and sends the lines of an import.
//!
//! `uringmq admin` and the console call this. An import has two passes over its lines: a [`Checker`] sees all of
//! them, unless they come from a pipe, and then an [`Importer`] sends them. `line.rs` has the format of a line.
use super::Cluster;
use super::attributes::{is_compacted, message_type};
use super::key_queues::KeyQueues;
use super::messages::Message;
use super::outbox::{Flushed, LaneId, Outbox, WINDOW_BYTES, Writable};
use super::sending::Sender;
use crate::line::read::ReadLine;
use crate::line::{self, Body};
use crate::time::now_ms;
use std::collections::{BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use uringmq_base::ranges::Ranges;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::Record;

/// The most messages that an import gathers before it sends them.
const WINDOW: usize = 1000;
/// Every broker is expected to accept a body of this size.
const SMALL_BYTES: usize = 1024;
/// The `queue` of a message whose line has no such field.
const NO_QUEUE: i32 = -1;

impl Message {
    /// Returns the message as a line of JSON, with its line feed. A compressed body stays compressed.
    pub fn to_line(&self) -> String {
        let record = Record {
            bytes: self.record_bytes,
            body_crc: 0,
            queue_id: self.queue,
            flag: self.flag,
            queue_offset: self.offset,
            phy_offset: self.position as i64,
            sys_flag: self.sys_flag,
            born_timestamp_ms: self.born_ms,
            born_host: self.born_host,
            store_timestamp_ms: self.stored_ms,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
            prepared_transaction_offset: 0,
            body: &self.stored_body,
            topic: &self.topic,
            properties: &self.properties,
        };
        let mut line = line::line(&record, Body::Utf8);
        line.broker = Some(&self.broker);
        crate::json::line(&line)
    }
}

/// Parses one line of an export into messages for `topic`, or for the line's own topic if `topic` is `None`. A line
/// yields several messages if its record is a stored batch.
pub fn parse_line(text: &[u8], topic: Option<&str>, ignores_unknown: bool) -> Result<Vec<Message>, String> {
    let mut line = ReadLine::parse(text, ignores_unknown)?;
    let mut properties = line.encoded_properties()?;
    let stored_body = line.take_body()?;
    let letter_of = line.topic.as_deref().and_then(|own| own.strip_prefix(names::DLQ_PREFIX));
    if let Some((group, first_topic)) = letter_of.zip(message::property(&properties, prop::RETRY_TOPIC)) {
        // The Apache broker names the POP retry topic of the last attempt.
        let first_topic = names::retried_topic(group, first_topic).unwrap_or(first_topic).to_owned();
        if topic.is_none() {
            return Err(format!(
                "it is a dead letter, which no consumer would get. Add -t {} to deliver it to its group, -t {first_topic} for \
                 all groups, or -t {} to store it as a dead letter",
                names::retry_topic(group),
                names::dlq_topic(group)
            ));
        }
        properties = message::without(&properties, &[prop::RETRY_TOPIC]);
        message::push_property(&mut properties, prop::RETRY_TOPIC, &first_topic);
    }
    let topic = topic.map(str::to_owned).or(line.topic).ok_or("it has no topic, and none was given")?;
    names::check_topic(&topic).map_err(|error| error.to_string())?;
    let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let whole = Message {
        broker: line.broker.or(line.store_host).unwrap_or_default(),
        topic,
        queue: line.queue.map_or(NO_QUEUE, i32::from),
        offset: 0,
        position: 0,
        record_bytes: 0,
        flag: line.flag.unwrap_or(0),
        sys_flag: line.sys_flag.unwrap_or(0),
        born_ms: line.born_timestamp.unwrap_or_else(now_ms),
        born_host: nowhere,
        stored_ms: 0,
        store_host: nowhere,
        reconsume_times: 0,
        properties,
        stored_body,
        body_limit: Default::default(),
    };
    match whole.sys_flag & sys_flag::NEED_UNWRAP {
        0 => Ok(vec![whole]),
        _ => Ok(whole.items().ok_or("its sysFlag says that the body is a batch, but it is not")?),
    }
}

/// Finds what would stop an import, before anything is sent.
pub struct Checker<'a> {
    cluster: &'a Cluster,
    /// An import creates a missing topic if the brokers allow that, but a dry run must not call that fine.
    is_dry_run: bool,
    /// The topics that have been checked, each with its [`settings_of`].
    topics: HashMap<String, Option<TopicConfig>>,
    /// Each topic's `maxMessageSize`, or `None` if that cannot be read; the send then decides.
    limits: HashMap<String, Option<usize>>,
}

impl<'a> Checker<'a> {
    pub fn new(cluster: &'a Cluster, is_dry_run: bool) -> Self {
        Checker { cluster, is_dry_run, topics: HashMap::new(), limits: HashMap::new() }
    }

    pub fn check(&mut self, message: &Message) -> Result<(), String> {
        if !self.topics.contains_key(&message.topic) {
            self.check_topic(&message.topic)?;
            self.topics.insert(message.topic.clone(), settings_of(self.cluster, &message.topic));
        }
        let settings = self.topics[&message.topic].as_ref();
        if let Some(warning) = settings.and_then(|settings| type_warning(message, settings)) {
            self.cluster.warn(warning);
        }
        let needs_key = settings.is_some_and(is_compacted);
        if needs_key && message.property(prop::KEYS).is_none_or(|keys| keys.trim().is_empty()) {
            return Err(format!("topic {} is compacted, so each message needs a key", message.topic));
        }
        let bytes = message.stored_body.len();
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        match *self.limits.entry(message.topic.clone()).or_insert_with(|| largest_body(self.cluster, &message.topic)) {
            Some(limit) if bytes > limit => Err(format!("the body has {bytes} bytes, limit {limit} (maxMessageSize)")),
            _ => Ok(()),
        }
    }

    fn check_topic(&self, topic: &str) -> Result<(), String> {
        if names::is_send_forbidden(topic) {
            return Err(format!("topic {topic} is one of the broker's own, and takes no sends; name another with -t"));
        }
        match Sender::new(self.cluster, topic, None, None) {
            Ok(sender) if sender.creates && self.is_dry_run => {
                Err(format!("topic {topic} does not exist; create it with updateTopic"))
            }
            Ok(_) => Ok(()),
            // The form of the lines can be checked without a cluster.
            Err(failure) if self.is_dry_run && self.cluster.brokers().is_err() => {
                self.cluster.warn(format!("the topics were not checked: {}", failure.text));
                Ok(())
            }
            Err(failure) => Err(failure.text),
        }
    }
}

/// The topic's settings on one of its brokers. `None` if they cannot be read; the send then decides.
fn settings_of(cluster: &Cluster, topic: &str) -> Option<TopicConfig> {
    let (broker, _) = cluster.holders(topic, None).ok()?.pop()?;
    cluster.topic_config(&broker.address, topic).ok().flatten()
}

/// Says what consumers get if a message lacks the property that its topic's `message.type` stands for. It is not
/// refused, because brokers take it from any remoting producer. A plain message in a `TRANSACTION` topic is like a
/// committed one, so it needs no warning.
fn type_warning(message: &Message, settings: &TopicConfig) -> Option<String> {
    let kind = message_type(settings);
    let (property, effect) = match kind {
        "FIFO" => (prop::SHARDING_KEY, "belong to no message group"),
        "DELAY" if message.property(prop::START_DELIVER_TIME).is_some() => return None,
        "DELAY" => (prop::TIMER_DELIVER_MS, "are delivered at once"),
        "PRIORITY" => (prop::PRIORITY, "get the priority of their queue"),
        "LITE" => (prop::LITE_TOPIC, "reach no consumer of a lite topic"),
        _ => return None,
    };
    if message.property(property).is_some() {
        return None;
    }
    Some(format!("topic {} has message.type={kind}, but lines without the property {property} {effect}", message.topic))
}

/// The largest body that some broker of the topic accepts.
fn largest_body(cluster: &Cluster, topic: &str) -> Option<usize> {
    let mut largest = 0;
    for (broker, _) in cluster.holders(topic, None).ok()? {
        let config = cluster.broker_config(&broker.address).ok()?;
        largest = config.get("maxMessageSize")?.parse::<usize>().ok()?.max(largest);
    }
    Some(largest)
}

/// Why and where an import has stopped.
pub struct Stopped {
    pub line: u64,
    pub why: String,
    /// The first line that is not confirmed.
    pub resume_at: u64,
    /// Lines that need no sending. Other queues may be ahead of the one that failed.
    pub done: Ranges,
}

impl Stopped {
    /// For a failure when all earlier lines are confirmed, and no later one was sent.
    pub fn at(line: u64, why: String) -> Self {
        Stopped { line, why, resume_at: line, done: Ranges::default() }
    }

    /// Lists the lines from `resume_at` on that need no sending, as in `7,9-12`.
    pub fn later_lines(&self) -> Option<String> {
        let show =
            |(from, to): (u64, u64)| if to == from + 1 { from.to_string() } else { format!("{from}-{}", to - 1) };
        let later = Vec::from_iter(self.done.iter().filter(|(from, _)| *from >= self.resume_at).map(show));
        (!later.is_empty()).then(|| later.join(","))
    }
}

/// Whether a message must go to the queues that have its key, because it would have no effect in another. `settings`
/// are those of its topic, if they can be read; without them, only a tombstone shows that the topic is compacted.
fn follows_key(message: &Message, settings: Option<&TopicConfig>) -> bool {
    let is_state = settings.map_or(message.stored_body.is_empty(), is_compacted);
    is_state && message.queue == NO_QUEUE && message.property(prop::KEYS).is_some()
}

/// Sends all messages of one message group, or else of one source queue, to one queue, so that they stay in order. A
/// message with neither goes to queue 0, unless it [`follows_key`]. An importer must not be used after it has stopped.
pub struct Importer<'a> {
    cluster: &'a Cluster,
    /// Each message is labelled with the number of its line.
    outbox: Outbox<'a, u64>,
    /// The number of messages in the outbox, and their size.
    waiting: usize,
    waiting_bytes: usize,
    /// The size of the largest body that each topic has accepted.
    accepted_bytes: HashMap<String, usize>,
    /// Each topic's [`settings_of`].
    settings: HashMap<String, Option<TopicConfig>>,
    /// Where each topic has its keys, from the first message on that follows its key; `None` if the read was refused.
    keys: HashMap<String, Option<KeyQueues>>,
    /// The number of confirmed messages.
    pub sent: u64,
}

impl<'a> Importer<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Importer {
            cluster,
            outbox: Outbox::new(cluster),
            waiting: 0,
            waiting_bytes: 0,
            accepted_bytes: HashMap::new(),
            settings: HashMap::new(),
            keys: HashMap::new(),
            sent: 0,
        }
    }

    /// Takes the messages of one line. They may wait for [`Importer::flush`].
    pub fn push(&mut self, line: u64, messages: Vec<Message>) -> Result<(), Stopped> {
        let Some(largest) = messages.iter().max_by_key(|message| message.stored_body.len()) else { return Ok(()) };
        // A topic's first line and its largest one so far are the likeliest to be refused. They are sent alone, so that
        // the import then stops exactly there.
        let bytes = largest.stored_body.len().max(SMALL_BYTES);
        let is_alone = self.accepted_bytes.get(&largest.topic).is_none_or(|accepted| bytes > *accepted);
        if is_alone {
            self.flush()?;
            self.accepted_bytes.insert(largest.topic.clone(), bytes);
        }
        let writable = self.outbox.writable(&largest.topic).map_err(|failure| Stopped::at(line, failure.text))?;
        if writable.creates && is_alone {
            self.cluster.warn(format!(
                "topic {} did not exist, and the import creates it with default settings",
                largest.topic
            ));
        }
        let topic = largest.topic.clone();
        let of_group = writable.of_group(largest);
        let (broker, queue) = of_group.unwrap_or_else(|| writable.like(&largest.broker, largest.queue.max(0)));
        let usual_lane = self.outbox.lane(&topic, broker, *queue);

        let settings = self.settings.entry(topic.clone()).or_insert_with(|| settings_of(self.cluster, &topic));
        // Input from a pipe has not passed a `Checker`.
        if let Some(warning) = settings.as_ref().and_then(|settings| type_warning(largest, settings)) {
            self.cluster.warn(warning);
        }
        let has_choice = of_group.is_none() && writable.queue_count() > 1;
        let follows_keys = has_choice && messages.iter().any(|message| follows_key(message, settings.as_ref()));
        if follows_keys && !self.keys.contains_key(&topic) {
            self.read_keys(line, &topic)?;
        }
        for message in messages {
            let mut lanes = if follows_keys { self.lanes_of_key(&message, &writable) } else { Vec::new() };
            let last_lane = lanes.pop().unwrap_or(usual_lane);
            for lane in lanes {
                self.enqueue(lane, line, message.clone());
            }
            self.enqueue(last_lane, line, message);
        }
        if is_alone || self.waiting >= WINDOW || self.waiting_bytes >= WINDOW_BYTES { self.flush() } else { Ok(()) }
    }

    fn read_keys(&mut self, line: u64, topic: &str) -> Result<(), Stopped> {
        // The read must see the earlier lines too.
        self.flush()?;
        let keys = match KeyQueues::read(self.cluster, topic) {
            Ok(keys) => Some(keys),
            Err(failure) if failure.code.is_none() => return Err(Stopped::at(line, failure.text)),
            // A user who may only send can still import.
            Err(failure) => {
                self.cluster.warn(format!(
                    "lines without the field queue go to queue 0, and may miss their keys, because topic {topic} \
                     cannot be read: {}",
                    failure.text
                ));
                None
            }
        };
        self.keys.insert(topic.to_owned(), keys);
        Ok(())
    }

    /// The lanes to the writable queues that have the message's key. Warns where the message can have no effect.
    fn lanes_of_key(&mut self, message: &Message, writable: &Writable) -> Vec<LaneId> {
        let topic = &message.topic;
        let Some(Some(keys)) = self.keys.get(topic) else { return Vec::new() };
        let Some(key) = message.property(prop::KEYS) else { return Vec::new() };
        let queues = keys.queues_of(key);
        if queues.is_empty() && message.stored_body.is_empty() {
            self.cluster.warn(format!("some tombstones delete nothing, because topic {topic} lacks their keys"));
        }
        let mut lanes = Vec::new();
        for (name, id) in queues {
            match writable.exactly(name, *id) {
                Some((broker, queue)) => lanes.push(self.outbox.lane(topic, broker, *queue)),
                None => self.cluster.warn(format!(
                    "queue {id} of {name} takes no sends, so it keeps its values of some keys of topic {topic}"
                )),
            }
        }
        lanes
    }

    fn enqueue(&mut self, lane: LaneId, line: u64, message: Message) {
        // A later line may follow this key.
        if let Some(Some(keys)) = self.keys.get_mut(&message.topic)
            && let Some(key) = message.property(prop::KEYS)
        {
            let sender = self.outbox.sender(lane);
            keys.add(key, &sender.broker.name, sender.queue);
        }
        self.waiting += 1;
        self.waiting_bytes += message.stored_body.len() + message.properties.len();
        self.outbox.push(lane, line, message);
    }

    /// Returns once all messages are confirmed.
    pub fn flush(&mut self) -> Result<(), Stopped> {
        let Flushed { stored, failed } = self.outbox.flush();
        self.sent += stored.len() as u64;
        self.waiting = 0;
        self.waiting_bytes = 0;
        let Some((line, failure)) = failed.iter().min_by_key(|(line, _)| *line) else { return Ok(()) };
        let missing = BTreeSet::from_iter(self.outbox.unsent().chain(failed.iter().map(|(line, _)| line)).copied());
        let mut stopped = Stopped::at(*line, failure.text.clone());
        stopped.resume_at = *missing.first().unwrap_or(line);
        for line in stored.into_iter().filter(|line| !missing.contains(line)) {
            stopped.done.add(line, line + 1);
        }
        if failed.iter().any(|(_, failure)| failure.code.is_none()) {
            stopped.why += &format!("; up to {} unconfirmed lines may have been stored", missing.len());
        }
        Err(stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message_of(line: &str) -> Message {
        parse_line(line.as_bytes(), Some("T"), false).unwrap().remove(0)
    }

    fn topic_with(attribute: &str, value: &str) -> TopicConfig {
        let mut config = TopicConfig::new("T", 4);
        config.attributes.insert(attribute.to_owned(), value.to_owned());
        config
    }

    #[test]
    fn only_a_line_without_a_queue_follows_its_key_in_a_compaction_topic() {
        let compacted = topic_with("cleanup.policy", "COMPACTION");
        let value = message_of(r#"{"keys":"k","body":"v"}"#);
        let tombstone = message_of(r#"{"keys":"k","body":"","bodyBytes":0}"#);
        let placed = message_of(r#"{"keys":"k","body":"","bodyBytes":0,"queue":0}"#);
        assert!(follows_key(&value, Some(&compacted)));
        assert!(follows_key(&tombstone, Some(&compacted)));
        assert!(!follows_key(&placed, Some(&compacted)));
        assert!(!follows_key(&value, Some(&topic_with("cleanup.policy", "DELETE"))));
    }

    #[test]
    fn a_line_gets_a_warning_if_it_lacks_the_property_of_its_topics_type() {
        let plain = message_of(r#"{"body":"v"}"#);
        for (kind, property) in [
            ("FIFO", prop::SHARDING_KEY),
            ("DELAY", prop::TIMER_DELIVER_MS),
            ("PRIORITY", prop::PRIORITY),
            ("LITE", prop::LITE_TOPIC),
        ] {
            let settings = topic_with("message.type", kind);
            assert!(type_warning(&plain, &settings).unwrap().contains(property), "{kind}");
            let fitting = message_of(&format!(r#"{{"body":"v","properties":{{"{property}":"1"}}}}"#));
            assert_eq!(type_warning(&fitting, &settings), None, "{kind}");
        }
        for kind in ["NORMAL", "TRANSACTION", "MIXED"] {
            assert_eq!(type_warning(&plain, &topic_with("message.type", kind)), None, "{kind}");
        }
    }

    #[test]
    fn only_a_tombstone_follows_its_key_if_the_settings_are_unknown() {
        assert!(follows_key(&message_of(r#"{"keys":"k","body":"","bodyBytes":0}"#), None));
        assert!(!follows_key(&message_of(r#"{"keys":"k","body":"v"}"#), None));
    }
}
