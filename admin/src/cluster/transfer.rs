//! Turns messages into the lines of an export, and sends the lines of an import.
use super::messages::Message;
use super::sending::Sender;
use super::{Cluster, Outcome};
use crate::line::{self, Body, ReadLine};
use crate::time::now_ms;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{Ipv4Addr, SocketAddr};
use uringmq_proto::message::sys_flag;
use uringmq_proto::names;
use uringmq_proto::record::Record;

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
        serde_json::to_string(&line).expect("a line is serializable") + "\n"
    }
}

/// Parses one line of an export into messages for `topic`, or for the line's own topic if `topic` is `None`. A line
/// yields several messages if its record is a stored batch.
pub(crate) fn parse_line(text: &[u8], topic: Option<&str>) -> Result<Vec<Message>, String> {
    let mut line = ReadLine::parse(text)?;
    let (properties, stored_body) = (line.encoded_properties()?, line.take_body()?);
    let topic = topic.map(str::to_owned).or(line.topic).ok_or("it has no topic, and none was given")?;
    names::check_topic(&topic).map_err(|error| error.to_string())?;
    let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let whole = Message {
        broker: line.broker.or(line.store_host).unwrap_or_default(),
        topic,
        queue: line.queue.into(),
        offset: 0,
        position: 0,
        record_bytes: 0,
        flag: line.flag,
        sys_flag: line.sys_flag,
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

/// Sends all messages of one source queue to one queue, so that they stay in order.
pub(crate) struct Importer<'a> {
    cluster: &'a Cluster,
    senders: HashMap<(String, String, i32), Sender<'a>>,
}

impl<'a> Importer<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Importer { cluster, senders: HashMap::new() }
    }

    pub fn send(&mut self, message: &Message) -> Outcome<()> {
        let sender = match self.senders.entry((message.topic.clone(), message.broker.clone(), message.queue)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Sender::for_source_of(self.cluster, message)?),
        };
        sender.send_copy(message)?.confirmed()
    }
}
