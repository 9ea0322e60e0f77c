//! Sends new messages, and resends stored messages and dead letters.
use super::messages::Message;
use super::{Broker, Cluster, Outcome, number, unless};
use crate::time::now_ms;
use serde::Serialize;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::{self, group::SubscriptionGroupConfig};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, UniqKeys, prop, sys_flag};
use uringmq_proto::names::{self, perm};

const GROUP: &str = "uringmq-admin";
/// The number of queues of a topic that a send auto-creates. Apache's client uses the same default.
const NEW_QUEUES: i32 = 4;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SendResult {
    pub status: &'static str,
    pub broker: String,
    pub queue: i32,
    pub offset: Option<i64>,
    pub id: Option<String>,
    pub offset_id: Option<String>,
}

/// Sends to one queue, so that its messages stay in order.
pub(crate) struct Sender<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    broker: Broker,
    queue: i32,
    /// Whether the topic had no route, so that the first send will auto-create it.
    pub creates: bool,
    ids: UniqKeys,
}

impl<'a> Sender<'a> {
    /// Picks at random among the writable queues that fit `broker` and `queue`.
    pub fn new(cluster: &'a Cluster, topic: &'a str, broker: Option<&str>, queue: Option<i32>) -> Outcome<Self> {
        names::check_topic(topic).map_err(|error| error.to_string())?;
        let own = unless(response::TOPIC_NOT_EXIST, cluster.route(topic))?;
        let creates = own.is_none();
        let route = match own {
            Some(route) => route,
            None => unless(response::TOPIC_NOT_EXIST, cluster.route(names::AUTO_CREATE_TOPIC))?
                .ok_or_else(|| format!("topic {topic} does not exist; create it with updateTopic"))?,
        };
        let mut queues = Vec::new();
        for master in route
            .broker_datas
            .iter()
            .flat_map(Broker::all_of)
            .filter(|one| one.id == 0 && broker.is_none_or(|name| name == one.name))
        {
            let data =
                route.queue_datas.iter().find(|data| data.broker_name == master.name && data.perm & perm::WRITE != 0);
            let count = data.map_or(0, |data| data.write_queue_nums).min(if creates { NEW_QUEUES } else { i32::MAX });
            queues.extend(
                (0..count).filter(|id| queue.is_none_or(|wanted| wanted == *id)).map(|id| (master.clone(), id)),
            );
        }
        let such = if queue.is_some() || broker.is_some() { "such " } else { "" };
        let (broker, queue) = fastrand::choice(queues)
            .ok_or_else(|| format!("topic {topic} has no {such}writable queue; see topicRoute"))?;
        let ids = UniqKeys::new(Ipv4Addr::from_bits(fastrand::u32(..)).into(), std::process::id(), fastrand::u32(..));
        Ok(Sender { cluster, topic, broker, queue, creates, ids })
    }

    pub fn send(&mut self, properties: &str, body: &[u8]) -> Outcome<SendResult> {
        let mut properties = properties.to_owned();
        message::push_property(&mut properties, prop::UNIQ_KEY, &self.ids.next(now_ms()));
        self.send_with((0, 0, now_ms()), &properties, body)
    }

    /// Sends a copy of `message` without the properties that earlier deliveries and delays added. When sending to a
    /// retry topic, `retry_of` names the message's original topic.
    fn send_copy(&self, message: &Message, retry_of: Option<&str>) -> Outcome<SendResult> {
        use prop::*;
        let mut added = vec![
            DELAY,
            REAL_TOPIC,
            REAL_QID,
            WAIT,
            MSG_REGION,
            TRACE_ON,
            CLUSTER,
            RECONSUME_TIME,
            CRC32,
            TRAN_MSG,
            PGROUP,
            POP_CK,
            ORIGIN_GROUP,
            RETRY_TOPIC,
            FIRST_POP_TIME,
            INNER_MULTI_QUEUE_OFFSET,
            TIMER_DELAY_SEC,
            TIMER_DELAY_MS,
            TIMER_DELIVER_MS,
            TIMER_OUT_MS,
            TIMER_ENQUEUE_MS,
            TIMER_DEQUEUE_MS,
            TIMER_ROLL_TIMES,
        ];
        let is_retry = self.topic.starts_with(names::RETRY_PREFIX);
        added.extend([INNER_MULTI_DISPATCH, LITE_TOPIC].into_iter().filter(|_| is_retry));
        let mut properties = message::without(&message.properties, &added);
        if let Some(topic) = retry_of.or(message.property(RETRY_TOPIC)).filter(|_| is_retry) {
            message::push_property(&mut properties, RETRY_TOPIC, topic);
        }
        let flags = (message.flag, message.sys_flag & !sys_flag::OF_BROKER, message.born_ms);
        self.send_with(flags, &properties, &message.stored_body)
    }

    fn send_with(
        &self,
        (flag, sys_flag, born_timestamp_ms): (i32, i32, i64),
        properties: &str,
        body: &[u8],
    ) -> Outcome<SendResult> {
        if properties.len() > uringmq_proto::record::PROPERTIES_BYTES_MAX {
            return Err(format!(
                "the properties have {} bytes, limit {}",
                properties.len(),
                uringmq_proto::record::PROPERTIES_BYTES_MAX
            )
            .into());
        }
        let header = SendMessage {
            producer_group: GROUP,
            topic: self.topic,
            default_topic: names::AUTO_CREATE_TOPIC,
            default_topic_queue_nums: NEW_QUEUES,
            queue_id: self.queue,
            sys_flag,
            born_timestamp_ms,
            flag,
            properties,
            reconsume_times: 0,
            unit_mode: false,
            max_reconsume_times: None,
            batch: false,
            broker_name: Some(&self.broker.name),
        };
        let answer = self.cluster.call(
            &self.broker.address,
            request::SEND_MESSAGE_V2,
            &header.ext(request::SEND_MESSAGE_V2),
            body,
        )?;
        let status = match answer.code {
            response::SUCCESS => "SEND_OK",
            // With these codes the message has still been stored.
            code @ (response::FLUSH_DISK_TIMEOUT | response::SLAVE_NOT_AVAILABLE | response::FLUSH_SLAVE_TIMEOUT) => {
                response::name(code)
            }
            _ => return Err(self.cluster.refusal(&self.broker.address, &answer)),
        };
        Ok(SendResult {
            status,
            broker: self.broker.name.clone(),
            queue: self.queue,
            offset: number(&answer, "queueOffset").ok(),
            id: message::property(properties, prop::UNIQ_KEY).map(str::to_owned),
            offset_id: answer.get("msgId").map(str::to_owned),
        })
    }
}

/// Returns the original topic of a dead letter. The Apache broker records the POP retry topic of the last attempt
/// instead, which is mapped back here.
fn original_topic<'m>(message: &'m Message, group: &str) -> Option<&'m str> {
    message.property(prop::RETRY_TOPIC).map(|topic| names::retried_topic(group, topic).unwrap_or(topic))
}

impl Cluster {
    /// Sends a copy of `message` with the same id, but without the properties that earlier deliveries and delays added.
    pub(crate) fn send_copy(&self, message: &Message, topic: &str) -> Outcome<SendResult> {
        Sender::new(self, topic, None, None)?.send_copy(message, None)
    }

    /// Resends a dead letter to its group's retry topic or, with `to_all_groups`, to its original topic. The dead
    /// letter is not removed.
    pub fn resend(&self, group: &str, offset_id: &str, to_all_groups: bool) -> Outcome<Value> {
        let dead = names::dlq_topic(group);
        let found = self.find_by_id(&dead, None, offset_id)?.into_iter().find(|message| message.topic == dead);
        let message = found.ok_or_else(|| format!("group {group} has no dead letter {offset_id}"))?;
        Ok(json!(match to_all_groups {
            true => self.send_copy(
                &message,
                original_topic(&message, group).ok_or("the message does not name its first topic")?
            )?,
            false => self.send_retry(&message, group)?,
        }))
    }

    /// Sends a message to its topic again, or a dead letter to its group.
    pub(crate) fn send_again(&self, message: &Message) -> Outcome<SendResult> {
        match message.topic.strip_prefix(names::DLQ_PREFIX) {
            Some(group) if original_topic(message, group).is_some() => self.send_retry(message, group),
            _ => self.send_copy(message, &message.topic),
        }
    }

    /// Sends a copy of a dead letter to the group's retry topic. If the group consumes by POP, the broker moves the
    /// copy to the POP retry topic.
    fn send_retry(&self, message: &Message, group: &str) -> Outcome<SendResult> {
        let reports = self.reports(&Scope::Group(group.to_owned()))?;
        if reports
            .iter()
            .flat_map(|report| &report.subscriptions)
            .flat_map(|row| &row.queues)
            .any(|queue| queue.lock.is_some())
        {
            return Err("the group consumes in order, so the broker would make a retry a dead letter again; resend it to the topic".into());
        }
        // Prefer the broker that stores the dead letter, because it also hosts the original topic.
        let retry = names::retry_topic(group);
        let sender = Sender::new(self, &retry, Some(&message.broker), None)
            .or_else(|_| Sender::new(self, &retry, None, None))?;
        if message.property(prop::LITE_TOPIC).is_some() {
            let ext = [("group", group.into())];
            let answer = self.ok(&sender.broker.address, request::GET_SUBSCRIPTIONGROUP_CONFIG, &ext, b"")?;
            let config: SubscriptionGroupConfig = body::parse(&answer.body).map_err(|error| error.to_string())?;
            if config.attributes.contains_key("lite.bind.topic") {
                return Err("the group consumes lite topics, which have no retries; resend it to the topic".into());
            }
        }
        sender.send_copy(message, original_topic(message, group))
    }
}
