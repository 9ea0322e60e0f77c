//! The workload of the cluster rig that creates, resizes, deletes and recreates topics, and sends to them. The value
//! tracked for each topic is its queue count and its messages.
use super::keys::{Change, Table};
use super::session::Session;
use crate::cluster::operation::Action;
use std::fmt;
use uringmq_bench::support::peer::GROUP;
use uringmq_proto::codes::{request, response};

const MESSAGES_MAX: usize = 3;
const QUEUES_MAX: usize = 61;

pub(super) struct Topics;

pub(super) struct Topic {
    queues: u32,
    messages: Vec<usize>,
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} queues, messages {:?}", self.queues, self.messages)
    }
}

fn name(key: usize) -> String {
    format!("Topics{key}")
}

impl Table for Topics {
    type Value = Topic;

    fn read(&mut self, session: &mut Session, key: usize) -> Option<Option<Topic>> {
        if session.has_unconfirmed {
            session.confirm()?;
        }
        let ext = [("topic", name(key).into())];
        let config = session.query(request::GET_TOPIC_CONFIG, &ext, &[response::TOPIC_NOT_EXIST])?;
        let Some(queues) = config["readQueueNums"].as_u64() else { return Some(None) };
        let mut messages = Vec::new();
        while messages.len() <= MESSAGES_MAX {
            let found = session.pull(GROUP, &name(key), messages.len() as i64)?;
            if found.is_empty() {
                break;
            }
            messages.extend(found.iter().map(|(_, id)| *id));
        }
        Some(Some(Topic { queues: queues as u32, messages }))
    }

    fn change(&mut self, session: &mut Session, key: usize, old: Option<Topic>) -> Option<Change<Topic>> {
        let name = name(key);
        let serial = session.serial();
        let queues = (1 + serial % QUEUES_MAX) as u32;
        Some(match (old, fastrand::u8(..4)) {
            (None, _) => {
                session.put_topic(&name, queues);
                (Action::Create, Some(Topic { queues, messages: Vec::new() }))
            }
            (Some(old), 0) => {
                session.put_topic(&name, queues);
                (Action::Change, Some(Topic { queues, ..old }))
            }
            (Some(mut topic), 1 | 2) if topic.messages.len() < MESSAGES_MAX => {
                session.send(&name, serial, &[]);
                topic.messages.push(serial);
                (Action::Send, Some(topic))
            }
            _ => {
                session.delete_topic(&name);
                (Action::Delete, None)
            }
        })
    }
}
