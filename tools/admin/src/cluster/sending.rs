//! Sends new messages and copies of stored ones, one in each request. `producing.rs` sends many new messages at
//! once, and `outbox.rs` many copies.
//!
//! A *copy* keeps the id, the body, the born time and the application's properties of its original, but none of the
//! properties that brokers and deliveries have added.
use super::messages::Message;
use super::{Broker, Cluster, Failure, MASTER_ID, Outcome, none_if_code, number};
use crate::time::now_ms;
use serde::Serialize;
use std::cell::OnceCell;
use std::net::Ipv4Addr;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::{self, group::SubscriptionGroupConfig};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::{self, UniqKeys, prop, sys_flag};
use uringmq_proto::names::{self, perm};

const GROUP: &str = "uringmq-admin";
/// The number of queues of a topic that a send auto-creates. Apache's client uses the same default.
pub(super) const NEW_QUEUES: i32 = 4;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SendResult {
    pub status: &'static str,
    pub broker: String,
    pub queue: i32,
    pub offset: Option<i64>,
    pub id: Option<String>,
    pub offset_id: Option<String>,
}

/// Encodes the properties that have a value.
pub fn encode_properties(pairs: &[(&str, Option<&str>)]) -> Outcome<String> {
    let mut text = String::new();
    for (name, value) in pairs.iter().filter_map(|&(name, value)| Some((name, value?))) {
        if [name, value].iter().any(|part| part.is_empty() || part.contains([message::NAME_END, message::VALUE_END])) {
            return Err(
                format!("property '{name}': a name or a value cannot be empty, or hold the bytes 1 and 2").into()
            );
        }
        message::push_property(&mut text, name, value);
    }
    Ok(text)
}

/// The fields of a message that a send has in its header, besides the properties.
#[derive(Clone, Copy, Default)]
pub(super) struct Envelope {
    pub flag: i32,
    pub sys_flag: i32,
    pub born_ms: i64,
}

impl Envelope {
    /// An envelope without flags.
    pub(crate) fn born_at(born_ms: i64) -> Self {
        Envelope { born_ms, ..Envelope::default() }
    }

    pub(crate) fn of_copy(message: &Message) -> Self {
        Envelope { flag: message.flag, sys_flag: message.sys_flag & !sys_flag::OF_BROKER, born_ms: message.born_ms }
    }
}

impl SendResult {
    /// Fails unless the status is `SEND_OK`. With any other status, the broker has stored the message but could not
    /// confirm its flush or replication.
    pub fn confirmed(&self) -> Outcome<()> {
        match self.status {
            "SEND_OK" => Ok(()),
            status => Err(format!("{} stored the message, but could not confirm it: {status}", self.broker).into()),
        }
    }
}

/// Sends to one queue, so that its messages stay in order.
pub struct Sender<'a> {
    cluster: &'a Cluster,
    pub topic: String,
    pub(super) broker: Broker,
    pub(super) queue: i32,
    /// Whether the topic had no route, so that the first send will auto-create it.
    pub creates: bool,
    ids: UniqKeys,
    /// Whether the topic has `dedup.window`, or its settings cannot be read.
    may_deduplicate: OnceCell<bool>,
}

impl<'a> Sender<'a> {
    /// Picks at random among the writable queues that fit `broker` and `queue`.
    pub fn new(cluster: &'a Cluster, topic: &str, broker: Option<&str>, queue: Option<i32>) -> Outcome<Self> {
        let such = if queue.is_some() || broker.is_some() { "such " } else { "" };
        Self::choose(cluster, topic, such, |mut queues| {
            queues.retain(|(master, id)| {
                broker.is_none_or(|name| name == master.name) && queue.is_none_or(|wanted| wanted == *id)
            });
            fastrand::choice(queues)
        })
    }

    /// Lets `pick` choose among the writable queues, which for a missing topic are those that a send would create.
    /// `such` goes into the error: it is "such " if `pick` refuses some queues, and otherwise empty.
    pub(super) fn choose(
        cluster: &'a Cluster,
        topic: &str,
        such: &str,
        pick: impl FnOnce(Vec<(Broker, i32)>) -> Option<(Broker, i32)>,
    ) -> Outcome<Self> {
        names::check_topic(topic).map_err(|error| error.to_string())?;
        let own = none_if_code(response::TOPIC_NOT_EXIST, cluster.route(topic))?;
        let creates = own.is_none();
        let route =
            match own {
                Some(route) => route,
                None => none_if_code(response::TOPIC_NOT_EXIST, cluster.route(names::AUTO_CREATE_TOPIC))?.ok_or_else(
                    || Failure {
                        text: format!("topic {topic} does not exist; create it with updateTopic"),
                        code: Some(response::TOPIC_NOT_EXIST),
                    },
                )?,
            };
        let mut queues = Vec::new();
        for master in route.broker_datas.iter().flat_map(Broker::all_of).filter(|one| one.is_master()) {
            let data =
                route.queue_datas.iter().find(|data| data.broker_name == master.name && data.perm & perm::WRITE != 0);
            let count = data.map_or(0, |data| data.write_queue_nums).min(if creates { NEW_QUEUES } else { i32::MAX });
            queues.extend((0..count).map(|id| (master.clone(), id)));
        }
        let (broker, queue) = pick(queues).ok_or_else(|| {
            let masterless = route.broker_datas.iter().find(|data| !data.broker_addrs.contains_key(&MASTER_ID));
            let cause = masterless.map(|data| format!("broker {} has no master now", data.broker_name));
            format!("topic {topic} has no {such}writable queue; {}", cause.as_deref().unwrap_or("see topicRoute"))
        })?;
        Ok(Sender { creates, ..Sender::to_queue(cluster, topic, broker, queue) })
    }

    pub(crate) fn to_queue(cluster: &'a Cluster, topic: &str, broker: Broker, queue: i32) -> Self {
        let ids = UniqKeys::new(Ipv4Addr::from_bits(fastrand::u32(..)).into(), std::process::id(), fastrand::u32(..));
        Sender {
            cluster,
            topic: topic.to_owned(),
            broker,
            queue,
            creates: false,
            ids,
            may_deduplicate: OnceCell::new(),
        }
    }

    pub fn send(&mut self, properties: &str, body: &[u8]) -> Outcome<SendResult> {
        let properties = self.with_new_id(properties);
        self.send_with(request::SEND_MESSAGE_V2, Envelope::born_at(now_ms()), &properties, body)
    }

    pub(super) fn with_new_id(&mut self, properties: &str) -> String {
        let mut properties = properties.to_owned();
        message::push_property(&mut properties, prop::UNIQ_KEY, &self.ids.next(now_ms()));
        properties
    }

    pub(crate) fn send_copy(&self, message: &Message) -> Outcome<SendResult> {
        let properties = self.properties_of_copy(message);
        self.send_with(request::SEND_MESSAGE_V2, Envelope::of_copy(message), &properties, &message.stored_body)
    }

    /// Returns the properties of `message` without those that earlier deliveries and delays added. A time of
    /// delivery is kept only if it is still ahead.
    pub(super) fn properties_of_copy(&self, message: &Message) -> String {
        use prop::*;
        /// What the first send asked for, and a copy must not ask for again.
        const SERVED: [&str; 9] =
            [DELAY, TIMER_DELAY_SEC, TIMER_DELAY_MS, TIMER_DELIVER_MS, TRAN_MSG, PGROUP, WAIT, RECONSUME_TIME, CRC32];
        let is_retry = self.topic.starts_with(names::RETRY_PREFIX);
        // A retry is for one group, so it must not reach the light queues of its original again.
        let mut properties = message::with_only(&message.properties, |name| match name {
            INNER_MULTI_DISPATCH | LITE_TOPIC => !is_retry,
            _ => !matches!(owner(name), Owner::Broker | Owner::Delivery) && !SERVED.contains(&name),
        });
        if let Some(due_ms) =
            message.property(TIMER_DELIVER_MS).filter(|ms| ms.parse().is_ok_and(|ms: i64| ms > now_ms()))
        {
            message::push_property(&mut properties, TIMER_DELIVER_MS, due_ms);
        }
        let names_origin = is_retry || self.topic.starts_with(names::DLQ_PREFIX);
        if names_origin && let Some(topic) = message.first_topic().or(message.property(RETRY_TOPIC)) {
            message::push_property(&mut properties, RETRY_TOPIC, topic);
        }
        self.mark_as_copy(&mut properties);
        properties
    }

    /// A copy keeps its id and key, so its topic could drop it as a resend of its original. The
    /// stamp `DEDUP_COPY` tells the broker to store it.
    fn mark_as_copy(&self, properties: &mut String) {
        let look_up = || match self.cluster.topic_config(&self.broker.address, &self.topic) {
            Ok(config) => config.is_some_and(|config| config.dedup_window_s() > 0),
            Err(_) => true,
        };
        if message::property(properties, prop::DEDUP_KEY).is_some() || *self.may_deduplicate.get_or_init(look_up) {
            *properties = message::without(properties, &[prop::DEDUP_STAMP, prop::DEDUP_OF]);
            message::push_property(properties, prop::DEDUP_STAMP, message::DEDUP_COPY);
        }
    }

    /// Sends a copy of a message of a compaction topic. Only a batch can carry one without a body or a key.
    pub(crate) fn send_state(&self, message: &Message) -> Outcome<SendResult> {
        let Message { flag, stored_body, properties, born_ms, .. } = message;
        if !stored_body.is_empty() && message.property(prop::KEYS).is_some() {
            return self.send_copy(message);
        }
        let properties = &mut message::without(properties, &[prop::CRC32, prop::WAIT]);
        self.mark_as_copy(properties);
        let mut batch = Vec::new();
        message::push_batch_item(&mut batch, &message::BatchItem { flag: *flag, body: stored_body, properties });
        self.send_with(request::SEND_BATCH_MESSAGE, Envelope::born_at(*born_ms), "", &batch)
    }

    pub(super) fn send_with(
        &self,
        code: i32,
        envelope: Envelope,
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
        let header = self.header(code, envelope, properties);
        self.result_of(&self.cluster.call(&self.broker.address, code, &header.ext(code), body)?, properties)
    }

    pub(super) fn header<'h>(&'h self, code: i32, envelope: Envelope, properties: &'h str) -> SendMessage<'h> {
        SendMessage {
            producer_group: GROUP,
            topic: &self.topic,
            default_topic: names::AUTO_CREATE_TOPIC,
            default_topic_queue_nums: NEW_QUEUES,
            queue_id: self.queue,
            sys_flag: envelope.sys_flag,
            born_timestamp_ms: envelope.born_ms,
            flag: envelope.flag,
            properties,
            reconsume_times: 0,
            unit_mode: false,
            max_reconsume_times: None,
            batch: code == request::SEND_BATCH_MESSAGE,
            broker_name: Some(&self.broker.name),
        }
    }

    pub(super) fn result_of(&self, answer: &OwnedCommand, properties: &str) -> Outcome<SendResult> {
        let status = match answer.code {
            response::SUCCESS => "SEND_OK",
            // With these codes the message has still been stored.
            code @ (response::FLUSH_DISK_TIMEOUT | response::SLAVE_NOT_AVAILABLE | response::FLUSH_SLAVE_TIMEOUT) => {
                response::name(code)
            }
            _ => return Err(self.cluster.refusal(&self.broker.address, answer)),
        };
        // A topic with `dedup.window` confirms a resend with the id of the message that it has already.
        let first_id = answer.get("duplicate").and(answer.get("transactionId"));
        if let Some(id) = first_id {
            self.cluster.warn(format!("not stored again: it is a resend of message {id}"));
        }
        Ok(SendResult {
            status,
            broker: self.broker.name.clone(),
            queue: self.queue,
            offset: number(answer, "queueOffset").ok(),
            id: first_id.or(message::property(properties, prop::UNIQ_KEY)).map(str::to_owned),
            offset_id: answer.get("msgId").map(str::to_owned),
        })
    }
}

impl Cluster {
    /// Returns a sender to the group's retry topic, for copies of `letter`. If the group consumes by POP, the broker
    /// moves them to the POP retry topic.
    pub(super) fn retry_sender(&self, letter: &Message, group: &str) -> Outcome<Sender<'_>> {
        // Queue locks reveal an orderly consumer. Skip this check for a user who may not read the reports: at worst,
        // the copy becomes a new dead letter.
        let reports =
            none_if_code(response::NO_PERMISSION, self.reports(&Scope::Group(group.to_owned())))?.unwrap_or_default();
        if reports
            .iter()
            .flat_map(|report| &report.subscriptions)
            .flat_map(|row| &row.queues)
            .any(|queue| queue.lock.is_some())
        {
            return Err("the group consumes in order, so the broker would make a retry a dead letter again; resend it to the topic".into());
        }
        // Prefer the broker that stores the dead letter. Any other must also have the original topic, because it would
        // otherwise discard the retry of a group that consumes by POP.
        let retry = names::retry_topic(group);
        let sender = Sender::new(self, &retry, Some(&letter.broker), Some(0)).or_else(|_| {
            let holders = letter.first_topic().map(|topic| self.holders(topic, None)).transpose()?;
            let has_topic =
                |name: &str| holders.as_ref().is_none_or(|all| all.iter().any(|(holder, _)| holder.name == name));
            Sender::choose(self, &retry, "such ", |mut queues| {
                queues.retain(|(master, id)| *id == 0 && has_topic(&master.name));
                fastrand::choice(queues)
            })
        })?;
        if letter.property(prop::LITE_TOPIC).is_some() {
            let ext = [("group", group.into())];
            let answer = self.ok(&sender.broker.address, request::GET_SUBSCRIPTIONGROUP_CONFIG, &ext, b"")?;
            let config: SubscriptionGroupConfig = body::parse(&answer.body).map_err(|error| error.to_string())?;
            if config.attributes.contains_key("lite.bind.topic") {
                return Err("the group consumes lite topics, which have no retries; resend it to the topic".into());
            }
        }
        Ok(sender)
    }
}
