//! Chooses the queue for the copy of a dead letter, and resends single messages.
//!
//! A copy goes to the group's retry topic, so that only this group gets it, or with `to_topic` to its original topic,
//! where all groups do. There it goes to the queue of its message group, or else to its *origin*: the queue in which
//! it was first stored. `redrive.rs` calls [`Targets::origins`] for some letters, and then [`Targets::lane`] for each.
use super::dead_letters::Claim;
use super::filter::Filter;
use super::messages::Message;
use super::outbox::{LaneId, Outbox, QueueName};
use super::sending::{SendResult, Sender};
use super::{Broker, Cluster, Failure, Outcome, none_if_code};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use uringmq_base::ranges::Ranges;
use uringmq_proto::codes::response;
use uringmq_proto::names;

/// The queues that a group's dead letters are sent to.
pub(super) struct Targets<'a> {
    cluster: &'a Cluster,
    group: &'a str,
    to_topic: bool,
    /// Each copy is labelled with the queue and the offset of its dead letter.
    pub outbox: Outbox<'a, (QueueName, u64)>,
    /// The lanes to the retry topic, by the name of the dead letter's broker.
    retries: HashMap<String, LaneId>,
    /// The brokers of each original topic.
    holders: HashMap<String, Vec<(Broker, i32)>>,
    /// Which copies from each original topic the group would take. All, if that is unknown.
    filters: HashMap<String, Filter>,
}

impl<'a> Targets<'a> {
    pub(crate) fn new(cluster: &'a Cluster, group: &'a str, to_topic: bool) -> Self {
        let outbox = Outbox::new(cluster);
        Targets {
            cluster,
            group,
            to_topic,
            outbox,
            retries: HashMap::new(),
            holders: HashMap::new(),
            filters: HashMap::new(),
        }
    }

    /// Finds the queue in which each letter was first stored, if it is to go back there. Takes at most 128 letters.
    pub(crate) fn origins(&mut self, letters: &[Message]) -> Outcome<Vec<Option<QueueName>>> {
        let mut origins = vec![None; letters.len()];
        if !self.to_topic {
            return Ok(origins);
        }
        for topic in BTreeSet::from_iter(letters.iter().filter_map(Message::first_topic)) {
            if !self.holders.contains_key(topic) {
                let holders = none_if_code(response::TOPIC_NOT_EXIST, self.cluster.holders(topic, None))?;
                self.holders.insert(topic.to_owned(), holders.unwrap_or_default());
            }
            for (broker, _) in &self.holders[topic] {
                let unknown = letters.iter().zip(&mut origins).filter(|(_, origin)| origin.is_none());
                let (asked, slots): (Vec<_>, Vec<_>) =
                    unknown.filter(|(letter, _)| letter.first_topic() == Some(topic)).unzip();
                for (slot, queue) in slots.into_iter().zip(self.cluster.first_queues(broker, topic, &asked)?) {
                    *slot = queue.map(|queue| (broker.name.clone(), queue));
                }
            }
        }
        Ok(origins)
    }

    pub(crate) fn lane(&mut self, letter: &Message, origin: Option<QueueName>) -> Outcome<LaneId> {
        if self.to_topic {
            return self.lane_to_topic(letter, origin);
        }
        self.check_filter(letter)?;
        if let Some(lane) = self.retries.get(&letter.broker) {
            return Ok(*lane);
        }
        let sender = self.cluster.retry_sender(letter, self.group)?;
        let lane = self.outbox.lane(&sender.topic, &sender.broker, sender.queue);
        self.retries.insert(letter.broker.clone(), lane);
        Ok(lane)
    }

    /// Apache's broker, and a remoting client that pops, would drop a copy that no longer matches the group's filter.
    fn check_filter(&mut self, letter: &Message) -> Outcome<()> {
        let Some(topic) = letter.first_topic() else { return Ok(()) };
        let group = self.group;
        if !self.filters.contains_key(topic) {
            let filter = self.filter_of_retries(&letter.broker, topic).ok().flatten();
            self.filters.insert(topic.to_owned(), filter.unwrap_or_default());
        }
        if self.filters[topic].matches(letter) {
            return Ok(());
        }
        Err(Failure {
            text: format!(
                "group {group} no longer subscribes to its tag or properties in topic {topic}, so it stays pending"
            ),
            code: Some(response::SUBSCRIPTION_NOT_EXIST),
        })
    }

    /// A group that pulls subscribes to its retry topic, and one that pops only to the original topic.
    fn filter_of_retries(&self, broker: &str, topic: &str) -> Outcome<Option<Filter>> {
        let holder = self.cluster.holder_of_letters(self.group, broker)?;
        match self.cluster.subscription(&holder, self.group, &names::retry_topic(self.group))? {
            Some(of_pulls) => Ok(Some(of_pulls)),
            None => self.cluster.subscription(&holder, self.group, topic),
        }
    }

    fn lane_to_topic(&mut self, letter: &Message, origin: Option<QueueName>) -> Outcome<LaneId> {
        let no_topic = |text: String| Failure { text, code: Some(response::TOPIC_NOT_EXIST) };
        let topic =
            letter.first_topic().ok_or_else(|| no_topic("the message does not name its original topic".to_owned()))?;
        let writable = self.outbox.writable(topic)?;
        if writable.creates {
            return Err(no_topic(format!("topic {topic} does not exist")));
        }
        let (broker, queue) = match (writable.of_group(letter), origin) {
            (Some(of_group), _) => of_group,
            (None, Some((broker, queue))) => writable.like(&broker, queue),
            (None, None) => {
                let fixed = writable.like(&letter.broker, 0);
                let (Broker { name, .. }, queue) = fixed;
                self.cluster.warn(format!(
                    "dead letters whose original was not found in topic {topic} go to queue {queue} of {name}"
                ));
                fixed
            }
        };
        Ok(self.outbox.lane(topic, broker, *queue))
    }
}

impl Cluster {
    /// Sends a message to its queue again, or a dead letter to its group.
    pub fn send_again(&self, message: &Message) -> Outcome<SendResult> {
        match message.topic.strip_prefix(names::DLQ_PREFIX) {
            _ if message.real_topic().is_some() => {
                Err("the message has yet to reach its topic, so a copy would be a duplicate".into())
            }
            Some(group) if message.first_topic().is_some() => self.resend_letter(message, group, false),
            _ => Sender::new(self, &message.topic, Some(&message.broker), Some(message.queue))
                .or_else(|_| Sender::new(self, &message.topic, None, None))?
                .send_copy(message),
        }
    }

    /// Resends a dead letter to its group's retry topic or, with `to_all_groups`, to its original topic. The dead
    /// letter is not removed, but marked as redriven.
    pub(crate) fn resend(&self, group: &str, offset_id: &str, to_all_groups: bool) -> Outcome<Value> {
        let dead = names::dlq_topic(group);
        let found = self.find_by_id(&dead, None, offset_id)?.into_iter().find(|message| message.topic == dead);
        let letter = found.ok_or_else(|| format!("group {group} has no dead letter {offset_id}"))?;
        Ok(json!(self.resend_letter(&letter, group, to_all_groups)?))
    }

    fn resend_letter(&self, letter: &Message, group: &str, to_topic: bool) -> Outcome<SendResult> {
        let mut targets = Targets::new(self, group, to_topic);
        let origin = targets.origins(std::slice::from_ref(letter))?.remove(0);
        let lane = targets.lane(letter, origin)?;
        let result = targets.outbox.sender(lane).send_copy(letter)?;
        let mut offsets = Ranges::default();
        offsets.add(letter.offset as u64, letter.offset as u64 + 1);
        let holder = result.confirmed().and_then(|()| self.holder_of_letters(group, &letter.broker));
        let marked =
            holder.and_then(|holder| self.mark_redriven(&holder, (group, letter.queue), &offsets, Claim::Leave));
        if let Err(failure) = marked {
            self.warn(format!("the dead letter was sent, but is not marked as redriven: {}", failure.text));
        }
        Ok(result)
    }
}
