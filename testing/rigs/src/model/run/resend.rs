//! The operations of `uringmq-rigs model --resends`, which test `dedup.window`. `Resend` repeats the last send, and the
//! broker must not store it again. `Reuse` sends new messages under the same ids, and the broker must store them. The
//! audit of the queues finds a message that is stored twice, and one that is acknowledged but missing.
//!
//! A message's `id` is the model's number for it, and its body. Its `key` gives the message id that the broker sees.
//! `last_sent` has the messages of the last send, which share a topic and a kind. `Run::applies` ensures that it is not
//! empty here. `Topic::Chat` is the parent of lite topics, which the model treats as its queues.
use super::{Run, Stop};
use crate::model::clients::Outgoing;
use crate::model::ops::{SendKind, Topic};

impl Run<'_> {
    /// Remembers a send, if the broker must recognise a resend of it.
    pub(super) fn remember(&mut self, messages: &[Outgoing]) {
        // The broker stores a resent half message, and drops the duplicate only at its commit, which can come at any
        // later time. If the first delivery has expired by then, the second is rightly delivered too. So a sequence
        // that removes messages resends no half messages. A limit may drop any other message before its resend.
        let is_covered = |message: &&Outgoing| {
            !(self.removes_messages && message.kind.is_half()) && !self.model.log.is_limited(message.topic)
        };
        self.last_sent = messages.iter().filter(is_covered).copied().collect();
    }

    pub(super) fn resend(&mut self) -> Result<(), Stop> {
        let Outgoing { topic, kind, .. } = self.last_sent[0];
        let queues = self.model.log.readable_queues(topic);
        if kind.is_grpc() {
            self.producer.await_route(topic, queues)?;
        }
        for message in &mut self.last_sent {
            // A producer retries on another queue. But here `queue` may stand for a lite topic or a FIFO message group,
            // which are part of the message and must stay.
            if topic != Topic::Chat && kind != SendKind::GrpcFifo {
                message.queue = (message.queue + 1) % queues;
                self.model.log.resent(message.id);
            }
            // A one-way resend has no response to wait for, so the next operation could overtake it.
            if kind == SendKind::OneWay {
                message.kind = SendKind::Plain;
            }
        }
        self.producer.send(&self.last_sent)?;
        self.audit(topic)
    }

    /// Recalls and transactions name a message by its id, so theirs are not reused.
    pub(super) fn can_reuse(&self) -> bool {
        self.last_sent.first().is_some_and(|message| !message.kind.is_half() && !message.kind.is_timer())
    }

    pub(super) fn reuse(&mut self) -> Result<(), Stop> {
        let Outgoing { topic, kind, queue, .. } = self.last_sent[0];
        let mut messages = self.compose(topic, kind, self.last_sent.len() as u32, queue)?;
        for (new, old) in messages.iter_mut().zip(&self.last_sent) {
            new.key = old.key;
        }
        self.send(&messages)
    }
}
