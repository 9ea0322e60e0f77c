//! The admin client of the model rig: changes topics, groups and offsets, and reads queues without acting as a
//! consumer.
use super::consumer::RETRY_MS;
use super::link::{Link, field, records};
use super::{id_in, invalid, lite_topic, unique_key};
use crate::model::ops::{Attribute, Group, Mode, Offsets, QUEUES_MAX, Storage, Topic};
use crate::model::reference::{Entry, Id, RETRIES_MAX};
use crate::model::subject::Addresses;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::PullRequest;
use uringmq_proto::body::stats::ConsumeStats;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{OwnedCommand, Value};
use uringmq_proto::headers::admin::{DeleteSubscriptionGroup, QueryMessage, ResetConsumerOffset};
use uringmq_proto::headers::offset::QueryConsumerOffset;
use uringmq_proto::headers::topic::{CreateTopic, QueryConsumeQueue};
use uringmq_proto::message::{prop, property};
use uringmq_proto::record::Record;
use uringmq_proto::{body, names};

/// A window that outlasts any run.
pub(crate) const DEDUP_ATTRIBUTE: &str = "+dedup.window=86400";

/// More than a queue of a sequence needs to be read to its end.
const PULLS_MAX: usize = 1000;

pub(crate) struct Admin(Link);

/// A queue's topic name and queue id on the broker.
pub(crate) struct Queue(String, i32);

impl Queue {
    pub(crate) fn of(topic: Topic, queue: u32) -> Self {
        match topic {
            Topic::Chat => Queue(names::lite_queue(topic.name(), &lite_topic(queue)), 0),
            _ => Queue(topic.to_string(), queue as i32),
        }
    }

    pub(crate) fn dead_letters(group: Group) -> Self {
        Queue(names::dlq_topic(group.name()), 0)
    }

    /// Whether the record says that it is at this offset of the queue.
    pub(crate) fn has(&self, record: &Record<'_>, offset: u64) -> bool {
        let Queue(topic, id) = self;
        if property(record.properties, prop::INNER_MULTI_DISPATCH) == Some(topic) {
            return property(record.properties, prop::INNER_MULTI_QUEUE_OFFSET) == Some(&offset.to_string());
        }
        record.topic == topic && record.queue_id == *id && record.queue_offset == offset as i64
    }
}

pub(crate) fn entry_of(record: &Record<'_>) -> Result<Entry, BenchError> {
    Ok(Entry {
        id: id_in(record.body)?,
        log_offset: record.phy_offset as u64,
        bytes: record.bytes as u64,
        date_ms: record.store_timestamp_ms,
    })
}

impl Admin {
    pub(crate) fn connect(addresses: Addresses) -> Result<Self, BenchError> {
        Link::connect(addresses.broker).map(Admin)
    }

    fn query<T: DeserializeOwned>(&mut self, code: i32, ext: &[(&str, Value<'_>)]) -> Result<T, BenchError> {
        body::parse(&self.0.succeed(code, ext, b"")?.body).map_err(|error| invalid("a query", error))
    }

    /// Creates or changes a topic. Its earlier attributes stay, unless `change` names them.
    pub(crate) fn put_topic(
        &mut self,
        topic: Topic,
        queues: u32,
        storage: Storage,
        change: Option<Attribute>,
    ) -> Result<(), BenchError> {
        let mut attributes = Vec::from_iter((topic == Topic::Chat).then_some("+message.type=LITE"));
        attributes.extend(change.map(Attribute::name));
        attributes.extend(storage.deduplicates.then_some(DEDUP_ATTRIBUTE));
        let attributes = attributes.join(",");
        let header = CreateTopic {
            topic: topic.name(),
            default_topic: Some("TBW102"),
            read_queue_nums: queues as i32,
            write_queue_nums: queues as i32,
            perm: names::perm::READ | names::perm::WRITE,
            topic_filter_type: "SINGLE_TAG",
            topic_sys_flag: 0,
            order: false,
            attributes: Some(attributes.as_str()).filter(|text| !text.is_empty()),
            force: false,
        };
        self.0.succeed(request::UPDATE_AND_CREATE_TOPIC, &header.ext(), b"").map(drop)
    }

    pub(crate) fn delete_topic(&mut self, topic: Topic) -> Result<(), BenchError> {
        self.0.succeed(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic.name().into())], b"").map(drop)
    }

    pub(crate) fn purge_topic(&mut self, topic: Topic, before_ms: Option<i64>) -> Result<(), BenchError> {
        let mut ext = vec![("topic", topic.name().into())];
        ext.extend(before_ms.map(|before_ms| ("before", before_ms.into())));
        self.0.succeed(request::PURGE_TOPIC, &ext, b"").map(drop)
    }

    /// Only a group that `may_disagree` serves members with different subscriptions.
    pub(crate) fn put_group(&mut self, group: Group, mode: Mode, may_disagree: bool) -> Result<(), BenchError> {
        let mut config = json!({"groupName": group.name(), "retryMaxTimes": RETRIES_MAX});
        // The gateway gives a push consumer's failure this pause, whatever the consumer asks for.
        config["groupRetryPolicy"] = json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [RETRY_MS]}});
        config["consumeMessageOrderly"] = mode.is_ordered().into();
        if mode == Mode::Lite {
            config["attributes"]["+lite.bind.topic"] = Topic::Chat.name().into();
        }
        if may_disagree {
            config["attributes"]["+subscription.strict"] = "false".into();
        }
        self.0.succeed(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.to_string().as_bytes()).map(drop)
    }

    pub(crate) fn delete_group(&mut self, group: Group, offsets: Offsets) -> Result<(), BenchError> {
        let header = DeleteSubscriptionGroup { group_name: group.name(), clean_offset: offsets == Offsets::Clean };
        self.0.succeed(request::DELETE_SUBSCRIPTIONGROUP, &header.ext(), b"").map(drop)
    }

    /// Resets the group's offsets in all queues of `topic` to a timestamp. -1 means the end of each queue.
    pub(crate) fn reset_to_time(&mut self, group: Group, topic: Topic, timestamp_ms: i64) -> Result<(), BenchError> {
        let (group, topic) = (group.name(), topic.name());
        let header = ResetConsumerOffset { group, topic, timestamp_ms, is_force: true, queue_id: -1, offset: -1 };
        self.0.succeed(request::INVOKE_BROKER_TO_RESET_OFFSET, &header.ext(), b"").map(drop)
    }

    pub(crate) fn consumer_offset(&mut self, group: Group, Queue(topic, id): &Queue) -> Result<u64, BenchError> {
        let header =
            QueryConsumerOffset { consumer_group: group.name(), topic, queue_id: *id, set_zero_if_not_found: None };
        Ok(field(&self.0.succeed(request::QUERY_CONSUMER_OFFSET, &header.ext(), b"")?, "offset")? as u64)
    }

    pub(crate) fn reset_to_offset(&mut self, group: Group, queue: &Queue, offset: u64) -> Result<(), BenchError> {
        let group = group.name();
        let topic = queue.0.as_str();
        let queue_id = queue.1;
        let offset = offset as i64;
        let header = ResetConsumerOffset { group, topic, timestamp_ms: 0, is_force: true, queue_id, offset };
        self.0.succeed(request::INVOKE_BROKER_TO_RESET_OFFSET, &header.ext(), b"").map(drop)
    }

    fn offset(&mut self, code: i32, Queue(topic, id): &Queue) -> Result<u64, BenchError> {
        let response = self.0.succeed(code, &[("topic", topic.as_str().into()), ("queueId", (*id).into())], b"")?;
        Ok(field(&response, "offset")? as u64)
    }

    pub(crate) fn min_offset(&mut self, queue: &Queue) -> Result<u64, BenchError> {
        self.offset(request::GET_MIN_OFFSET, queue)
    }

    pub(crate) fn max_offset(&mut self, queue: &Queue) -> Result<u64, BenchError> {
        self.offset(request::GET_MAX_OFFSET, queue)
    }

    /// Reads the message at a queue offset. Unlike a pull, this also works for a queue id beyond the topic's current
    /// queue count.
    pub(crate) fn entry(&mut self, Queue(topic, id): &Queue, offset: u64) -> Result<Entry, BenchError> {
        let missing = || invalid("reading a queue", format!("queue {id} of {topic} has no message at offset {offset}"));
        let header = QueryConsumeQueue { topic, queue_id: *id, index: offset as i64, count: 1, consumer_group: None };
        let entries: Json = self.query(request::QUERY_CONSUME_QUEUE, &header.ext())?;
        let log_offset = entries["queueData"][0]["physicOffset"].as_u64().ok_or_else(missing)?;
        let viewed = self.stored_record(log_offset)?;
        entry_of(records(&viewed.body)?.first().ok_or_else(missing)?)
    }

    /// Pulls a queue from offset 0 to its end, without a commit. Returns the offset and the id of each message.
    pub(crate) fn replay(&mut self, Queue(topic, id): &Queue) -> Result<Vec<(u64, Id)>, BenchError> {
        let mut found = Vec::new();
        let mut offset = 0;
        for _ in 0..PULLS_MAX {
            let ask = PullRequest { queue: *id as u32, offset, max_msgs: 32, hold: false };
            let pulled = self.0.call(request::PULL_MESSAGE, &ask.header(topic).ext(), b"")?;
            let next = field(&pulled, "nextBeginOffset").map_err(|_| BenchError::refused("a replay", &pulled))?;
            let batch = records(&pulled.body)?;
            // A record of a lite topic has its offset in the parent topic, so count back from the response's end.
            for (at, record) in (next - batch.len() as i64..).zip(&batch) {
                found.push((at as u64, id_in(record.body)?));
            }
            if next <= offset && pulled.code != response::PULL_RETRY_IMMEDIATELY {
                return Ok(found);
            }
            offset = next;
        }
        Err(invalid("a replay", format!("queue {id} of {topic} has no end")))
    }

    /// Returns the ids that the queries by offset id and by unique key find for a message.
    pub(crate) fn look_up(&mut self, topic: Topic, entry: Entry) -> Result<[Vec<Id>; 2], BenchError> {
        let by_id = [("offset", entry.log_offset.into()), ("topic", topic.name().into())];
        let by_key = QueryMessage {
            topic: topic.name(),
            key: &unique_key(entry.id),
            max_num: 32,
            begin_timestamp_ms: 0,
            end_timestamp_ms: i64::MAX,
            unique_key: true,
            index_type: None,
            last_key: None,
        };
        let mut ids = |code, ext: &[(&str, Value<'_>)]| -> Result<Vec<Id>, BenchError> {
            records(&self.0.call(code, ext, b"")?.body)?.iter().map(|record| id_in(record.body)).collect()
        };
        Ok([ids(request::VIEW_MESSAGE_BY_ID, &by_id)?, ids(request::QUERY_MESSAGE, &by_key.ext())?])
    }

    /// The offset that a search for the earliest time finds.
    pub(crate) fn search_earliest(&mut self, Queue(topic, id): &Queue) -> Result<u64, BenchError> {
        let ext = [("topic", topic.as_str().into()), ("queueId", (*id).into()), ("timestamp", 0.into())];
        Ok(field(&self.0.succeed(request::SEARCH_OFFSET_BY_TIMESTAMP, &ext, b"")?, "offset")? as u64)
    }

    /// Reads a record as a replica does, which also gets a dropped one.
    fn stored_record(&mut self, log_offset: u64) -> Result<OwnedCommand, BenchError> {
        self.0.call(request::GET_GROUP_IDENTITY, &[], b"")?;
        self.0.succeed(request::VIEW_MESSAGE_BY_ID, &[("offset", log_offset.into())], b"")
    }

    pub(crate) fn properties_at(&mut self, log_offset: u64) -> Result<String, BenchError> {
        let viewed = self.stored_record(log_offset)?;
        let found = records(&viewed.body)?.first().map(|record| record.properties.to_owned());
        found.ok_or_else(|| invalid("reading a message", format!("there is none at {log_offset}")))
    }

    pub(crate) fn log_start(&mut self) -> Result<u64, BenchError> {
        let info: Json = self.query(request::GET_BROKER_RUNTIME_INFO, &[])?;
        let start = info["table"]["commitLogMinOffset"].as_str().and_then(|text| text.parse().ok());
        start.ok_or_else(|| invalid("the runtime info", "commitLogMinOffset is missing or not a number"))
    }

    /// Returns the group's total lag over its topics and retry topics, as `uringmq admin lag` and the metrics report
    /// it.
    pub(crate) fn lag(&mut self, group: Group) -> Result<usize, BenchError> {
        if group.can_have(Mode::Lite) {
            return (0..QUEUES_MAX).map(|queue| self.lite_lag(group, queue)).sum();
        }
        let report: Json = self.query(request::GET_BROKER_REPORT, &[("consumerGroup", group.name().into())])?;
        let rows = report["subscriptions"].as_array().into_iter().flatten();
        Ok(rows.filter_map(|row| row["lag"].as_u64()).sum::<u64>() as usize)
    }

    /// Returns what the broker has found wrong with the group's members, which `lag` and `doctor` show.
    pub(crate) fn conflicts(&mut self, group: Group) -> Result<String, BenchError> {
        let report = self.0.succeed(request::GET_BROKER_REPORT, &[("consumerGroup", group.name().into())], b"")?;
        Ok(report.get("memberConflicts").unwrap_or_default().to_owned())
    }

    fn lite_lag(&mut self, group: Group, queue: u32) -> Result<usize, BenchError> {
        let ext = [("consumerGroup", group.name().into()), ("topic", Queue::of(Topic::Chat, queue).0.into())];
        let stats: ConsumeStats = self.query(request::GET_CONSUME_STATS, &ext)?;
        Ok(stats.offset_table.values().map(|row| row.broker_offset.abs_diff(row.consumer_offset) as usize).sum())
    }
}
