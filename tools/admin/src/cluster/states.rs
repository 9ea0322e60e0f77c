//! Finds the state of one message in each group. A group's offset passes a message whether it was consumed, filtered
//! out or failed, so this module also looks up the message's retries and dead letters by its id.
use super::filter::{Filter, sql};
use super::messages::{COPIES_MAX, Message};
use super::waiting::{Query, Waiting};
use super::{Broker, Cluster, Outcome, none_if_code};
use serde::Serialize;
use uringmq_monitor::report::{Scope, Subscription};
use uringmq_proto::body::stats::QuerySubscriptionBody;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::GetGroupPosition;
use uringmq_proto::message::prop;
use uringmq_proto::names;

/// Looking up a message's retries and dead letters takes several requests, so it is done only for this many groups.
const GROUPS_FOLLOWED_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
    Waiting,
    /// Pulled or popped, and neither committed nor acknowledged.
    Pulled,
    Committed,
    Filtered,
    Retrying,
    Dead,
    /// The message became a dead letter, which was then redriven.
    Redriven,
}

#[derive(Serialize)]
pub struct GroupState {
    group: String,
    state: State,
    /// The `reconsumeTimes` of the message's newest retry or dead letter. A redrive restarts this count.
    retries: Option<i32>,
    note: Option<&'static str>,
}

impl Cluster {
    pub fn states_of(&self, message: &Message) -> Outcome<Vec<GroupState>> {
        let broker = self.leaders()?.into_iter().find(|broker| broker.name == message.broker);
        let broker = broker.ok_or_else(|| format!("broker {} is gone", message.broker))?;
        let report = self.visible_report(&broker, &Scope::Topic(message.topic.clone()))?;
        let mut all = Vec::new();
        for row in report.subscriptions.iter().filter(|row| *row.topic == *message.topic) {
            let Some(by_offsets) = state_by_offsets(row, message) else { continue };
            let mut state = GroupState { group: row.group.to_string(), state: by_offsets, retries: None, note: None };
            if all.len() >= GROUPS_FOLLOWED_MAX {
                state.note = Some("by its offset alone");
            } else if let Err(failure) = self.follow(&broker, message, &mut state) {
                state.note = Some("by its offset alone");
                self.warn(failure.text);
            }
            all.push(state);
        }
        Ok(all)
    }

    /// Refines the state that the group's offsets gave: by the broker's own view of the queue, then by the message's
    /// retries and dead letters, and, if it has none, by the group's filter.
    fn follow(&self, broker: &Broker, message: &Message, found: &mut GroupState) -> Outcome<()> {
        let group = found.group.as_str();
        found.state = self.state_in_queue(broker, group, message)?.unwrap_or(found.state);
        // A consumer commits its offset some seconds after a send-back, so even a message in the state `Pulled` can
        // have retries.
        if found.state != State::Waiting
            && let Some((state, retries)) = self.state_of_copies(broker, group, message)?
        {
            (found.state, found.retries) = (state, retries);
            return Ok(());
        }
        match self.subscribes_to(broker, group, message)? {
            Some(false) => found.state = State::Filtered,
            None if found.state == State::Committed => found.note = Some("or filtered out; the group is offline"),
            _ => {}
        }
        Ok(())
    }

    /// Asks the broker for the message's state in its own queue. Returns `None` if the broker does not support
    /// `GET_GROUP_POSITION`.
    fn state_in_queue(&self, broker: &Broker, group: &str, message: &Message) -> Outcome<Option<State>> {
        let topic = message.topic.as_str();
        let queue_id = message.queue;
        let offset = Some(message.offset);
        let header = GetGroupPosition { consumer_group: group, topic, queue_id, offset };
        let asked = self.ok(&broker.address, request::GET_GROUP_POSITION, &header.ext(), b"");
        Ok(none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)?.map(|response| match response.get("state") {
            Some("passed") => State::Committed,
            Some("inFlight") => State::Pulled,
            _ => State::Waiting,
        }))
    }

    /// The state of the message's newest retry or dead letter, if it has one.
    fn state_of_copies(
        &self,
        broker: &Broker,
        group: &str,
        message: &Message,
    ) -> Outcome<Option<(State, Option<i32>)>> {
        let id = message.id();
        let retry = names::retry_topic(group);
        let dead = names::dlq_topic(group);
        // A retry moves from a delay level to the retry topic, so look in that order.
        let mut waiting = Waiting::default();
        self.add_waiting(broker, Query { id: Some(&id), delay_levels_only: true, ..Query::of(&retry) }, &mut waiting)?;
        if waiting.delayed > 0 {
            return Ok(Some((State::Retrying, None)));
        }
        // A group that pops has a retry topic for each topic, whose name has one of two formats.
        let [pop_v1, pop_v2] = [false, true].map(|is_v2| names::pop_retry_topic(group, &message.topic, is_v2));
        let mut copies = Vec::new();
        for topic in [&retry, &pop_v1, &pop_v2, &dead] {
            match self.find_by_producer_id(broker, topic, &id, COPIES_MAX) {
                // Until this topic exists, the broker takes its name for the retry topic of another group.
                Err(failure) if *topic == pop_v1 && failure.code == Some(response::NO_PERMISSION) => {}
                found => copies.extend(found?),
            }
        }
        // A copy that was stored before the message stems from an earlier message with the same id. Groups can share
        // the name of a retry topic, so a copy may also be another group's.
        copies.retain(|copy| {
            copy.position > message.position && copy.property(prop::ORIGIN_GROUP).is_none_or(|owner| owner == group)
        });
        let Some(newest) = copies.iter().max_by_key(|copy| copy.position) else { return Ok(None) };
        let state = if newest.topic == dead {
            let marks = self.redriven(broker, group, newest.queue)?;
            if marks.is_some_and(|offsets| offsets.contains(newest.offset as u64)) {
                State::Redriven
            } else {
                State::Dead
            }
        } else {
            self.state_in_queue(broker, group, newest)?
                .filter(|state| *state == State::Committed)
                .unwrap_or(State::Retrying)
        };
        Ok(Some((state, Some(newest.reconsume_times))))
    }

    /// Whether the group's present subscription matches the message. `None` if the group has no members.
    fn subscribes_to(&self, broker: &Broker, group: &str, message: &Message) -> Outcome<Option<bool>> {
        Ok(self.subscription(broker, group, &message.topic)?.map(|filter| filter.matches(message)))
    }

    /// The group's present filter on a topic. `None` if no member subscribes to it.
    pub(super) fn subscription(&self, broker: &Broker, group: &str, topic: &str) -> Outcome<Option<Filter>> {
        let ext = [("group", group.into()), ("topic", topic.into())];
        let body: QuerySubscriptionBody = self.get(&broker.address, request::QUERY_SUBSCRIPTION_BY_CONSUMER, &ext)?;
        let Some(subscription) = body.subscription_data else { return Ok(None) };
        Ok(Some(match (subscription.expression_type.as_str(), subscription.sub_string.trim()) {
            (_, "") => Filter::default(),
            ("SQL92", text) => Filter { sql: Some(sql(text)?), ..Filter::default() },
            (_, tags) => Filter { tags: Some(tags.to_owned()), ..Filter::default() },
        }))
    }
}

fn state_by_offsets(row: &Subscription, message: &Message) -> Option<State> {
    let queue = row.queues.iter().find(|queue| queue.id as i32 == message.queue)?;
    Some(match message.offset - queue.committed as i64 {
        ..0 => State::Committed,
        ahead if ahead < queue.in_flight as i64 => State::Pulled,
        _ => State::Waiting,
    })
}
