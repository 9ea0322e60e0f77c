//! The requests that several workloads of the cluster rig send. All messages go to queue 0, and their body is their
//! number.
use super::session::Session;
use crate::cluster::turnover::RESERVE_ATTRIBUTE;
use crate::model::clients::{id_in, records, unique_key};
use serde_json::json;
use uringmq_bench::support::peer::{Outgoing, PullRequest, topic_header};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::admin::DeleteSubscriptionGroup;
use uringmq_proto::headers::pull::PullMessage;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::message::{parse_offset_id, prop, push_property};

/// A topic for messages that are never consumed.
pub(super) const SCRATCH: &str = "Scratch";
/// The default of a group's `retryMaxTimes`.
pub(super) const RETRIES: usize = 16;

pub(super) fn log_offset(sent: &OwnedCommand) -> Option<i64> {
    Some(parse_offset_id(sent.get("msgId")?)?.1 as i64)
}

impl Session {
    /// Creates or resizes a topic that keeps its messages for the whole run.
    pub(super) fn put_topic(&mut self, topic: &str, queues: u32) -> Option<()> {
        self.put_topic_with(topic, queues, self.does_log_turn_over().then_some(RESERVE_ATTRIBUTE))
    }

    pub(super) fn put_topic_with(&mut self, topic: &str, queues: u32, attributes: Option<&str>) -> Option<()> {
        let header = CreateTopic { attributes, ..topic_header(topic, queues) };
        self.change(request::UPDATE_AND_CREATE_TOPIC, &header.ext(), b"").map(drop)
    }

    pub(super) fn delete_topic(&mut self, topic: &str) -> Option<()> {
        self.change(request::DELETE_TOPIC_IN_BROKER, &[("topic", topic.into())], b"").map(drop)
    }

    pub(super) fn put_group(&mut self, group: &str, retries: usize) -> Option<()> {
        let config = json!({"groupName": group, "retryMaxTimes": retries}).to_string();
        self.change(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], config.as_bytes()).map(drop)
    }

    /// Deletes a subscription group and its consumer offsets.
    pub(super) fn delete_group(&mut self, group_name: &str) -> Option<()> {
        let header = DeleteSubscriptionGroup { group_name, clean_offset: true };
        self.change(request::DELETE_SUBSCRIPTIONGROUP, &header.ext(), b"").map(drop)
    }

    pub(super) fn send(&mut self, topic: &str, id: usize, more: &[(&str, &str)]) -> Option<OwnedCommand> {
        self.send_expecting(topic, id, more, &[])
    }

    pub(super) fn send_expecting(
        &mut self,
        topic: &str,
        id: usize,
        more: &[(&str, &str)],
        expected: &[i32],
    ) -> Option<OwnedCommand> {
        let mut properties = String::new();
        let body = id.to_string();
        if more.iter().all(|(name, _)| *name != prop::UNIQ_KEY) {
            push_property(&mut properties, prop::UNIQ_KEY, &unique_key(id));
        }
        for (name, value) in [(prop::WAIT, "true")].iter().chain(more) {
            push_property(&mut properties, name, value);
        }
        let half = more.iter().any(|(name, _)| *name == prop::TRAN_MSG);
        let message = Outgoing { topic, half, queue: 0, properties: &properties, body: body.as_bytes(), batch: false };
        self.call(request::SEND_MESSAGE_V2, &message.header().ext(request::SEND_MESSAGE_V2), message.body, expected)
    }

    /// Succeeds when the slaves have confirmed all that the master has written so far.
    pub(super) fn confirm(&mut self) -> Option<()> {
        self.send(SCRATCH, 0, &[]).map(|_| self.has_unconfirmed = false)
    }

    /// Pulls up to 32 messages from `offset`, and returns the queue offset and id of each.
    pub(super) fn pull(&mut self, group: &str, topic: &str, offset: i64) -> Option<Vec<(i64, usize)>> {
        let ask = PullRequest { queue: 0, offset, max_msgs: 32, hold: false };
        let header = PullMessage { consumer_group: group, ..ask.header(topic) };
        let empty = [response::PULL_NOT_FOUND, response::PULL_OFFSET_MOVED, response::TOPIC_NOT_EXIST];
        let pulled = self.call(request::PULL_MESSAGE, &header.ext(), b"", &empty)?;
        records(&pulled.body).ok()?.iter().map(|record| Some((record.queue_offset, id_in(record.body).ok()?))).collect()
    }
}
