//! The workloads of the cluster rig that send messages that wait in the broker until they are due: timers, delay levels
//! and a consumer's retries.
use super::Client;
use super::inbox::Inbox;
use super::requests::{SCRATCH, log_offset};
use super::session::Session;
use crate::cluster::operation::Action;
use crate::model::subject::DELAY_LEVEL_MS;
use std::collections::VecDeque;
use uringmq_bench::support::peer::{GROUP, now_ms};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::pop::RecallMessage;
use uringmq_proto::headers::send::ConsumerSendMsgBack;
use uringmq_proto::message::prop;
use uringmq_proto::names;

const TIMERS: &str = "Timers";
const DELAYS: &str = "Delays";
/// Maximum number of new topics whose timers are not due yet.
const NEW_TOPICS_MAX: usize = 4;
/// The final drain stops waiting for a new topic's timer once it is this late. The checker then reports it as lost.
const OVERDUE_MS: i64 = 30_000;

fn send_timer(session: &mut Session, topic: &str, id: usize, due_ms: i64) -> Option<OwnedCommand> {
    let sent = session.send(topic, id, &[(prop::TIMER_DELIVER_MS, &due_ms.to_string())]);
    session.record(Action::Send, id, topic, due_ms).and(sent)
}

/// Sends timer messages, and recalls every third one in the next step.
#[derive(Default)]
pub(super) struct Timers {
    inbox: Inbox,
    to_recall: Option<(usize, String)>,
}

impl Client for Timers {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(TIMERS, 1)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        if let Some((id, handle)) = self.to_recall.take() {
            let header = RecallMessage { producer_group: Some(GROUP), topic: TIMERS, recall_handle: &handle };
            self.inbox.awaited.remove(&id);
            session.change(request::RECALL_MESSAGE, &header.ext(), b"");
            session.record(Action::Recall, id, "", 0)?;
        }
        let id = session.serial();
        let sent = send_timer(session, TIMERS, id, now_ms() + fastrand::i64(1000..8000))?;
        self.inbox.awaited.insert(id);
        if id % 3 == 1 {
            self.to_recall = sent.get("recallHandle").map(|handle| (id, handle.to_owned()));
        }
        Some(())
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        self.inbox.read(session, TIMERS)
    }
}

/// Sends each timer message to a topic that is created just before the send and deleted after the delivery.
#[derive(Default)]
pub(super) struct NewTopicTimers {
    /// Each topic's name, the due time of its timer, and its reader.
    topics: VecDeque<(String, i64, Inbox)>,
}

impl Client for NewTopicTimers {
    fn prepare(&mut self, _: &mut Session) -> Option<()> {
        Some(())
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        if self.topics.iter().filter(|(_, due_ms, _)| *due_ms > now_ms()).count() >= NEW_TOPICS_MAX {
            return Some(());
        }
        let id = session.serial();
        let mut inbox = Inbox::default();
        let topic = format!("NewTopicTimers{id}");
        let created = session.put_topic(&topic, 1);
        let due_ms = now_ms() + fastrand::i64(500..2500);
        inbox.awaited.extend(created.and_then(|()| send_timer(session, &topic, id, due_ms)).map(|_| id));
        self.topics.push_back((topic, due_ms, inbox));
        created
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        for _ in 0..self.topics.len() {
            self.topics.rotate_left(1);
            let (topic, due_ms, inbox) = self.topics.back_mut()?;
            if *due_ms <= now_ms() && inbox.read(session, topic)? {
                session.delete_topic(topic)?;
                self.topics.pop_back();
            }
        }
        Some(self.topics.iter().all(|(_, due_ms, _)| now_ms() - due_ms > OVERDUE_MS))
    }
}

/// Every third message is sent back by a consumer, and the others are sent with a delay level.
#[derive(Default)]
pub(super) struct Delays {
    delayed: Inbox,
    retried: Inbox,
}

impl Client for Delays {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(DELAYS, 1)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let id = session.serial();
        let due_ms = now_ms() + DELAY_LEVEL_MS;
        if id % 3 != 1 {
            session.send(DELAYS, id, &[(prop::DELAY, "1")]);
            session.record(Action::Send, id, DELAYS, due_ms)?;
            self.delayed.awaited.extend([id]);
            return Some(());
        }
        let header = ConsumerSendMsgBack {
            offset: log_offset(&session.send(SCRATCH, id, &[])?)?,
            group: GROUP,
            delay_level: 1,
            origin_msg_id: None,
            origin_topic: Some(SCRATCH),
            unit_mode: false,
            max_reconsume_times: None,
        };
        session.succeed(request::CONSUMER_SEND_MSG_BACK, &header.ext(), b"");
        session.record(Action::SendBack, id, "", due_ms)?;
        self.retried.awaited.extend([id]);
        Some(())
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        Some(self.delayed.read(session, DELAYS)? & self.retried.read(session, &names::retry_topic(GROUP))?)
    }
}
