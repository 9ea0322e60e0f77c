//! Turns messages into the lines of an export, and sends the lines of an import.
use super::Cluster;
use super::messages::Message;
use super::outbox::{Flushed, Outbox, WINDOW_BYTES};
use super::ranges::Ranges;
use crate::line::read::ReadLine;
use crate::line::{self, Body};
use crate::time::now_ms;
use std::collections::{BTreeSet, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use uringmq_proto::message::sys_flag;
use uringmq_proto::names;
use uringmq_proto::record::Record;

/// The most messages that an import gathers before it sends them.
const WINDOW: usize = 1000;
/// Every broker is expected to accept a body of this size.
const SMALL_BYTES: usize = 1024;

impl Message {
    /// Returns the message as a line of JSON, with its line feed. A compressed body stays compressed.
    pub(crate) fn to_line(&self) -> String {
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
pub(crate) fn parse_line(text: &[u8], topic: Option<&str>, ignores_unknown: bool) -> Result<Vec<Message>, String> {
    let mut line = ReadLine::parse(text, ignores_unknown)?;
    let properties = line.encoded_properties()?;
    let stored_body = line.take_body()?;
    let topic = topic.map(str::to_owned).or(line.topic).ok_or("it has no topic, and none was given")?;
    names::check_topic(&topic).map_err(|error| error.to_string())?;
    let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let whole = Message {
        broker: line.broker.or(line.store_host).unwrap_or_default(),
        topic,
        queue: line.queue.unwrap_or(0).into(),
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
    };
    match whole.sys_flag & sys_flag::NEED_UNWRAP {
        0 => Ok(vec![whole]),
        _ => Ok(whole.items().ok_or("its sysFlag says that the body is a batch, but it is not")?),
    }
}

/// Returns the size of the body and the limit, if no broker of the topic would accept it. `limits` caches each topic's
/// limit, which is `None` if it cannot be read; the send then decides.
pub(crate) fn oversize(
    cluster: &Cluster,
    message: &Message,
    limits: &mut HashMap<String, Option<usize>>,
) -> Option<(usize, usize)> {
    let bytes = Some(message.stored_body.len()).filter(|bytes| *bytes > SMALL_BYTES)?;
    let look_up = || -> Option<usize> {
        let mut largest = 0;
        for (broker, _) in cluster.holders(&message.topic, None).ok()? {
            let config = cluster.broker_config(&broker.address).ok()?;
            largest = config.get("maxMessageSize")?.parse::<usize>().ok()?.max(largest);
        }
        Some(largest)
    };
    let limit = (*limits.entry(message.topic.clone()).or_insert_with(look_up))?;
    (bytes > limit).then_some((bytes, limit))
}

/// Why and where an import has stopped.
pub(crate) struct Stopped {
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

/// Sends all messages of one source queue to one queue, so that they stay in order. It must not be used after it has
/// stopped.
pub(crate) struct Importer<'a> {
    /// Each message is labelled with the number of its line.
    outbox: Outbox<'a, u64>,
    waiting: usize,
    waiting_bytes: usize,
    /// The size of the largest body that each topic has accepted.
    accepted_bytes: HashMap<String, usize>,
    /// The number of confirmed messages.
    pub sent: u64,
}

impl<'a> Importer<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Importer { outbox: Outbox::new(cluster), waiting: 0, waiting_bytes: 0, accepted_bytes: HashMap::new(), sent: 0 }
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
        let (broker, queue) = writable.like(&largest.broker, largest.queue);
        let lane = self.outbox.lane(&largest.topic, broker, *queue);
        for message in messages {
            self.waiting += 1;
            self.waiting_bytes += message.stored_body.len() + message.properties.len();
            self.outbox.push(lane, line, message);
        }
        if is_alone || self.waiting >= WINDOW || self.waiting_bytes >= WINDOW_BYTES { self.flush() } else { Ok(()) }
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
