//! The operations of the model rig for sends that arrive in an unusual way: on a connection that has closed, or with
//! the properties of a received message.
//!
//! `model.log` is the model's record of the topics and their messages. `compose` creates the messages of a send, and
//! tells the model to expect them. `audit` reads a topic's new queue entries from the broker, and reports them to it.
use super::{Run, Stop};
use crate::model::clients::{Outgoing, Producer};
use crate::model::ops::{Op, QUEUES_MAX, SendKind, Topic};

impl Run<'_> {
    /// Composes a send of one message to the topic's first queue.
    fn compose_one(&mut self, topic: Topic, kind: SendKind) -> Result<Outgoing, Stop> {
        let (count, first_queue) = (1, 0);
        Ok(self.compose(topic, kind, count, first_queue)?[0])
    }

    /// Sends one-way, and closes the connection at once. The broker must store the message all the same, even if it
    /// has to create the topic first.
    pub(super) fn send_and_close(&mut self, topic: Topic) -> Result<(), Stop> {
        let is_new = self.model.log.readable_queues(topic) == 0;
        if is_new {
            self.model.log.put_topic(topic, QUEUES_MAX);
        }
        let message = self.compose_one(topic, SendKind::OneWay)?;
        Producer::send_and_close(self.addresses, &message)?;
        self.eventually(|run| {
            run.audit(topic)?;
            Ok(run.model.log.check_stored(|id, _| id == message.id))
        })?;
        // A topic that a send has created lacks the attributes that this sequence gives its topics, so set them now.
        if is_new { self.perform(&Op::Topic(topic, QUEUES_MAX)) } else { Ok(()) }
    }

    /// Sends a new timer message with the properties of the topic's newest stored message, as a service does that
    /// passes messages on. The properties that the broker had set must not affect the new one.
    pub(super) fn send_again(&mut self, topic: Topic) -> Result<(), Stop> {
        self.audit(topic)?;
        let log = &self.model.log;
        let newest_of = |queue| {
            let offset =
                log.on_disk(topic, queue).next_back().filter(|offset| *offset >= log.safe_from(topic, queue))?;
            Some(log.entries(topic, queue)[offset as usize].log_offset)
        };
        let Some(log_offset) = (0..QUEUES_MAX).filter_map(newest_of).max() else { return Ok(()) };
        if log.is_limited(topic) {
            return Ok(()); // The message may be dropped at any moment.
        }
        let received = self.admin.properties_at(log_offset)?;
        let message = self.compose_one(topic, SendKind::Timer)?;
        self.producer.send_again(&message, &received)?;
        self.audit(topic)
    }
}
