//! Delivers a waiting message of a static topic whose queue has moved meanwhile. Consumers have left the old physical
//! queue, so a message that is stored there would reach nobody.
//!
//! Clients of a static topic use *logical* queues. Each is *led* by one broker, which stores its new messages in a
//! *physical* queue. A waiting message names the physical queue that was current when it was sent.
use crate::delivery::append::Copies;
use crate::delivery::escape;
use std::path::PathBuf;
use std::time::Duration;
use uringmq_broker_rules::copies::forwarding::leader_of;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::stopping;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::held::Contents;
use uringmq_proto::message::{self, sys_flag};
use uringmq_proto::record::Record;
use uringmq_store::StoreError;

const ROUTE_AGE_MAX: Duration = Duration::from_secs(2);

/// Where a message goes that waited for a physical queue of this broker.
pub(super) enum Place {
    /// A physical queue of this broker. If the message's own queue has moved, this is another one that the broker
    /// leads, just as the messages of a removed queue go to another.
    Here(u32),
    /// This broker leads no queue of the topic, so the message goes to the leader of this logical queue.
    Moved(i32),
}

/// Returns `physical` itself unless it is part of a static topic.
pub(super) fn place_of(shard: &Shard, topic: &str, physical: u32) -> Place {
    let mappings = shard.mappings.borrow();
    let Some(mapping) = mappings.get(topic) else { return Place::Here(physical) };
    let Some((logical, _)) = mapping.logical_of(physical) else { return Place::Here(physical) };
    if let Some(own) = mapping.leader(logical) {
        return Place::Here(own.queue);
    }
    match mapping.led().next() {
        Some((_, another)) => Place::Here(another.queue),
        None => Place::Moved(logical),
    }
}

/// A due message on its way to another broker.
pub(super) struct Due {
    topic: String,
    logical_queue: i32,
    flag: i32,
    sys_flag: i32,
    born_timestamp_ms: i64,
    reconsume_times: i32,
    properties: String,
    body: Vec<u8>,
}

impl Due {
    pub(crate) fn new(source: &Record<'_>, contents: &Contents<'_>, topic: &str, logical_queue: i32) -> Self {
        Due {
            topic: topic.to_owned(),
            logical_queue,
            flag: source.flag,
            sys_flag: source.sys_flag & !sys_flag::OF_BROKER,
            born_timestamp_ms: source.born_timestamp_ms,
            reconsume_times: source.reconsume_times,
            properties: message::without(&contents.properties, escape::DROPPED),
            body: contents.body.to_vec(),
        }
    }

    /// Returns once the leader has acknowledged the message. Call on shard 0.
    pub(crate) async fn send(&self, copies: &Copies) -> Result<(), StoreError> {
        let control = copies.control.try_local().ok_or_else(stopping)?;
        let route = control.registration.route_within(&self.topic, ROUTE_AGE_MAX).await;
        let leader = route.as_deref().and_then(|route| leader_of(route, self.logical_queue));
        let (broker, address) = leader.ok_or_else(|| self.failed("it has no master".to_owned()))?;
        let header = SendMessage {
            producer_group: escape::PRODUCER,
            topic: &self.topic,
            default_topic: &self.topic,
            default_topic_queue_nums: 1,
            queue_id: self.logical_queue,
            sys_flag: self.sys_flag,
            born_timestamp_ms: self.born_timestamp_ms,
            flag: self.flag,
            properties: &self.properties,
            reconsume_times: self.reconsume_times,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: Some(broker),
        };
        let code = request::SEND_MESSAGE_V2;
        let answer = control.peers.call(broker, address, (code, &header.ext(code), &self.body), escape::TIMEOUT).await;
        match answer.map_err(|error| self.failed(error.to_string()))? {
            answer if answer.code == response::SUCCESS => Ok(()),
            answer => Err(self.failed(format!("{broker} responded with code {}", answer.code))),
        }
    }

    fn failed(&self, why: String) -> StoreError {
        let source = std::io::Error::other(format!("queue {} of {}: {why}", self.logical_queue, self.topic));
        StoreError::File { op: "delivery to a moved queue", path: PathBuf::new(), source }
    }
}
