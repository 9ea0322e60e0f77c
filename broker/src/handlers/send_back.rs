//! `CONSUMER_SEND_MSG_BACK`: a message that a consumer failed to process is redelivered later from the group's retry
//! topic, or is moved to the group's dead-letter topic.
use crate::access::Sender;
use crate::control::confirm::check_message_receipt;
use crate::delivery::append::{self, CopyOf, NewCopy, To};
use crate::delivery::delay;
use crate::delivery::pop::{retry, source};
use crate::handlers::Services;
use crate::handlers::create::retry_limit;
use crate::handlers::request::{Answer, Request};
use crate::handlers::{create, query};
use std::sync::Arc;
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::metadata::snapshot::{Group, Topic};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::send::ConsumerSendMsgBack;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names::{self, perm};
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::spawn_local;
use uringmq_security::acl::Actions;
use uringmq_store::StoreError;

/// The delay level of a message's first retry.
const FIRST_LEVEL: i32 = 3;

/// Handles `CONSUMER_SEND_MSG_BACK` on the connection's shard. The control shard creates a missing group or retry topic
/// and returns the request.
pub(crate) fn send_back(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let h = ConsumerSendMsgBack::decode(req.cmd)?;
    let group = shard.groups.borrow().get(h.group).cloned();
    let Some(group) = group else {
        return if req.retried {
            Err(BrokerError::NoGroup(h.group.to_owned()))
        } else {
            create::ask_control(services, req)
        };
    };
    let config = shard.config();
    if config.broker_permission & perm::WRITE as u32 == 0 {
        let remark = format!("the broker[{}] sending message is forbidden", config.broker_ip1);
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    if group.config.retry_queue_nums <= 0 {
        return Ok(Response::ok().into());
    }
    let name = names::retry_topic(h.group);
    let Some(topic) = shard.topic(&name) else {
        return if req.retried {
            Err(BrokerError::refused(code::SYSTEM_ERROR, format!("topic[{name}] not exist")))
        } else {
            create::ask_control(services, req)
        };
    };
    if topic.config.perm & perm::WRITE == 0 {
        let remark = format!("the topic[{name}] sending message is forbidden");
        return Err(BrokerError::refused(code::NO_PERMISSION, remark));
    }
    let failures = req.cmd.ext.get("failures").map(str::parse::<i32>).transpose();
    let lite = h.origin_topic.zip(req.cmd.ext.get("liteTopic")).map(|(parent, lite)| names::lite_queue(parent, lite));
    let keeper = lite.as_deref().or(h.origin_topic).and_then(|name| shard.topics.borrow().stored(name).cloned());
    let back = SendBack {
        sender: req.sender(),
        phy: h.offset,
        topic: h.origin_topic.and_then(|name| shard.topic(name)),
        keeper,
        level: h.delay_level,
        limit: retry_limit(h.max_reconsume_times, &group.config, req.origin.version),
        failures: failures
            .map_err(|_| BrokerError::refused(code::INVALID_PARAMETER, "failures is not a 32-bit integer"))?,
        group,
        retry_topic: topic,
    };
    let origin = req.origin;
    let task = shard.memory.task(0);
    spawn_local(async move {
        let _task = task;
        shard.await_append_memory().await;
        let stored = back.store(services).await;
        let response = stored.map_or_else(|e| responses::of_error(&e), |()| Response::ok());
        shard.respond_or_refuse(origin, uringmq_proto::codes::request::CONSUMER_SEND_MSG_BACK, response);
    })
    .detach();
    Ok(Answer::Later)
}

/// A validated request to retry or dead-letter one message.
struct SendBack {
    sender: Sender,
    /// The message's commit log offset.
    phy: i64,
    /// The message's topic according to the client (`originTopic`).
    topic: Option<Arc<Topic>>,
    /// The topic whose kept files may have the message. That is its lite topic, if UringMQ's gateway names one.
    keeper: Option<Arc<Topic>>,
    /// The requested delay level. 0 lets the broker choose, and a negative value means no more retries.
    level: i32,
    limit: i32,
    /// The number of failed deliveries, which UringMQ's gateway adds. A POP retry has counted all of them already, and
    /// the record of an ordered message none.
    failures: Option<i32>,
    group: Arc<Group>,
    retry_topic: Arc<Topic>,
}

/// The destination of a message that was sent back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryDecision {
    /// The dead-letter topic, without a further delay.
    Dead,
    /// The retry topic, after this delay level.
    Retry(i32),
}

fn decide_retry(reconsume_times: i32, level: i32, limit: i32) -> RetryDecision {
    match level {
        _ if level < 0 || reconsume_times >= limit => RetryDecision::Dead,
        0 => RetryDecision::Retry(reconsume_times.saturating_add(FIRST_LEVEL)),
        level => RetryDecision::Retry(level),
    }
}

/// The topic that a message was sent to, before any retry by pull or by pop.
fn first_topic<'r>(record: &Record<'r>) -> &'r str {
    let property = |name| message::property(record.properties, name);
    let popped = || names::retried_topic(property(prop::ORIGIN_GROUP)?, record.topic);
    property(prop::RETRY_TOPIC).or_else(popped).unwrap_or(record.topic)
}

/// Returns the edits for a message's retry or dead-letter copy. Adds the original topic and message id, which
/// later retries preserve.
fn edits_for(record: &Record<'_>) -> Edits {
    let mut edits = Edits::removing(&[prop::DELAY]);
    if message::property(record.properties, prop::RETRY_TOPIC).is_none() {
        edits.set(prop::RETRY_TOPIC, first_topic(record));
    }
    if message::property(record.properties, prop::ORIGIN_MESSAGE_ID).is_none() {
        let mut id = String::new();
        message::write_offset_id(&mut id, record.store_host, record.phy_offset as u64);
        edits.set(prop::ORIGIN_MESSAGE_ID, &id);
    }
    edits.set(prop::WAIT, "false");
    edits.keep_if_they_fit(&[prop::RETRY_TOPIC, prop::ORIGIN_MESSAGE_ID, prop::WAIT]);
    edits
}

impl SendBack {
    /// Whether the message was dropped, as far as that can be told without its record.
    fn is_below_cut(&self, shard: &Shard) -> bool {
        self.topic
            .as_ref()
            .is_some_and(|topic| (self.phy as u64) < shard.generations.borrow().dropped_before(&topic.name))
    }

    async fn store(&self, services: &Services) -> Result<(), BrokerError> {
        let shard = &services.shard;
        let mut bytes = query::read_for(services, &self.sender, self.phy).await?;
        let is_expired = bytes.is_none() && (0..shard.marks.min().0 as i64).contains(&self.phy);
        if is_expired {
            bytes = source::find_expired(services.pop, self.keeper.as_deref(), self.phy as u64).await?;
        }
        if is_expired && bytes.is_none() {
            bytes = shard.tiered_at(PhyOffset(self.phy as u64)).await?;
        }
        let record = match bytes.as_deref().map(|bytes| record::parse(bytes, false)) {
            Some(Ok(Found::Record(record))) => record,
            // After an error, the client would send the message to the retry topic itself.
            _ if is_expired && self.is_below_cut(shard) => return Ok(()),
            _ => {
                let cause = if is_expired { ": the message has expired" } else { "" };
                let remark = format!("look message by offset failed, {}{cause}", self.phy);
                return Err(BrokerError::refused(code::SYSTEM_ERROR, remark));
            }
        };
        let stored = bytes.as_deref().unwrap_or_default();
        self.sender.check(services.access, |judge| judge.record(Some(&self.group.name), stored, Actions::SUB))?;
        let mut edits = edits_for(&record);
        let to = match decide_retry(record.reconsume_times, self.level, self.limit) {
            // Do not create a dead-letter topic for an obsolete message.
            RetryDecision::Dead if append::is_deleted(shard, record.topic, &record) => return Ok(()),
            RetryDecision::Dead if append::is_dropped(shard, &record) => return Ok(()),
            RetryDecision::Dead => {
                edits.set_if_it_fits(prop::DELAY, "0");
                To::Topic(retry::dead_letter_topic(services.pop, &self.group.name).await?)
            }
            RetryDecision::Retry(level) => {
                let level_queue = delay::set_level(&mut edits, level, shard.appends.delay_levels_ms().len());
                edits.set(prop::REAL_TOPIC, &self.retry_topic.name);
                edits.set(prop::REAL_QID, &pick_queue(self.group.config.retry_queue_nums).to_string());
                To::Wait(names::SCHEDULE_TOPIC, level_queue)
            }
        };
        let is_dead = matches!(to, To::Topic(_));
        let refused = |e: StoreError| BrokerError::refused(code::SYSTEM_ERROR, put_status(&e));
        let counted = record.reconsume_times;
        let reconsume_times = self.failures.unwrap_or(counted.saturating_add(1)).max(counted);
        let source = CopyOf::Queued(Record { reconsume_times, ..record });
        let copy = append::unless_obsolete(NewCopy::new(services.copies, source, to, edits)).map_err(refused)?;
        let Some(copy) = copy else { return Ok(()) };
        let receipt = copy.durable(true).store().await.map_err(refused)?;
        if is_dead {
            shard.count_dead_letters(Some(first_topic(&record)), &self.group.name, 1);
        }
        check_message_receipt(receipt)?;
        // Repeated failures are counted under the original topic, not the retry topic.
        if reconsume_times > counted
            && let Some(topic) = shard.topic(first_topic(&record))
        {
            shard.count_sent_back(topic.id, &self.group.name, stored.len());
        }
        Ok(())
    }
}

/// Picks a random queue of the retry topic.
fn pick_queue(queues: i32) -> u32 {
    fastrand::u32(..queues.max(1) as u32)
}

/// Returns Apache's `PutMessageStatus` name for a store error. Consumers log it and then resend the message themselves.
fn put_status(e: &StoreError) -> &'static str {
    match e {
        StoreError::TooLarge { .. } => "MESSAGE_ILLEGAL",
        StoreError::NoSpace(_) | StoreError::DiskFull | StoreError::Slave | StoreError::Poisoned { .. } => {
            "SERVICE_NOT_AVAILABLE"
        }
        StoreError::TooFewReplicas => "IN_SYNC_REPLICAS_NOT_ENOUGH",
        StoreError::Corrupt { .. }
        | StoreError::OutOfRange(_)
        | StoreError::Io { .. }
        | StoreError::File { .. }
        | StoreError::Refused { .. } => "UNKNOWN_ERROR",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::body::group::SubscriptionGroupConfig;
    use uringmq_proto::record::NewRecord;

    /// After its last failure, a message is dead-lettered without another delay.
    #[test]
    fn the_last_failure_is_dead_lettered_without_delay() {
        for (times, level, limit, want) in [
            (0, 0, 16, RetryDecision::Retry(3)),
            (5, 0, 16, RetryDecision::Retry(8)),
            (15, 0, 16, RetryDecision::Retry(18)),
            (16, 0, 16, RetryDecision::Dead),
            (17, 18, 16, RetryDecision::Dead),
            (1, 18, 1, RetryDecision::Dead),
            (0, 18, 1, RetryDecision::Retry(18)),
            (0, 0, 0, RetryDecision::Dead),
            (0, -1, 16, RetryDecision::Dead),
            (i32::MAX, 0, i32::MAX, RetryDecision::Dead),
            (i32::MAX - 1, 0, i32::MAX, RetryDecision::Retry(i32::MAX)),
        ] {
            assert_eq!(decide_retry(times, level, limit), want, "{times} {level} {limit}");
        }
    }

    #[test]
    fn the_clients_retry_limit_applies_from_version_3_4_9() {
        let config = SubscriptionGroupConfig { retry_max_times: 16, ..SubscriptionGroupConfig::default() };
        assert_eq!((retry_limit(Some(3), &config, 121), retry_limit(Some(3), &config, 120)), (3, 16));
        assert_eq!(retry_limit(None, &config, 513), 16);
        assert_eq!(retry_limit(None, &SubscriptionGroupConfig { retry_max_times: -1, ..config }, 513), i32::MAX);
    }

    #[test]
    fn a_retry_keeps_its_original_topic_and_message_id() {
        let mut bytes = Vec::new();
        let new = |properties| NewRecord {
            topic: "T",
            queue_id: 0,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 1,
            born_host: "127.0.0.1:1".parse().expect("an address"),
            store_host: "10.0.0.9:10911".parse().expect("an address"),
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"x",
            properties,
            more_properties: "",
        };
        let mut properties_after = |properties| {
            bytes.clear();
            record::encode(&mut bytes, &new(properties)).expect("a small record");
            record::patch(&mut bytes, 7, 1000, 5);
            match record::parse(&bytes, true) {
                Ok(Found::Record(record)) => edits_for(&record).apply(properties),
                other => panic!("{other:?}"),
            }
        };
        let first = properties_after("TAGS\u{1}TagA\u{2}WAIT\u{1}true\u{2}DELAY\u{1}3\u{2}");
        assert_eq!(
            first,
            "TAGS\u{1}TagA\u{2}RETRY_TOPIC\u{1}T\u{2}ORIGIN_MESSAGE_ID\u{1}0A00000900002A9F00000000000003E8\u{2}WAIT\u{1}false\u{2}"
        );
        let later = properties_after("RETRY_TOPIC\u{1}U\u{2}ORIGIN_MESSAGE_ID\u{1}X\u{2}__CRC32#\u{1}1\u{2}");
        assert_eq!(later, "RETRY_TOPIC\u{1}U\u{2}ORIGIN_MESSAGE_ID\u{1}X\u{2}WAIT\u{1}false\u{2}");
    }

    #[test]
    fn retry_queues_are_all_used() {
        let mut seen = [false; 4];
        (0..100).for_each(|_| seen[pick_queue(4) as usize] = true);
        assert_eq!(seen, [true; 4]);
        assert_eq!(pick_queue(0), 0);
    }
}
