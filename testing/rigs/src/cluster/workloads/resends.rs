//! The workload of the cluster rig that sends to a topic with `dedup.window`. Each message is resent until it is
//! acknowledged, and recent ones are resent after that too, as if their responses had been lost.
use super::Client;
use super::inbox::{Inbox, place};
use super::session::Session;
use crate::cluster::operation::Action;
use crate::model::clients::{DEDUP_ATTRIBUTE, field, unique_key};
use uringmq_bench::support::peer::topic_header;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::CreateTopic;
use uringmq_proto::message::prop;

const TOPIC: &str = "Resends";
/// Messages take this many ids and keys in turn, so most differ from an earlier one only in their body.
const NAMES: usize = 64;

#[derive(Default)]
pub(super) struct Resends {
    inbox: Inbox,
    unacknowledged: Option<usize>,
}

fn send(session: &mut Session, action: Action, id: usize) -> Option<()> {
    let name = unique_key(id % NAMES);
    let sent = if id % 2 == 1 {
        session.send(TOPIC, id, &[(prop::UNIQ_KEY, &name)])
    } else {
        session.send(TOPIC, id, &[(prop::DEDUP_KEY, &name), (prop::UNIQ_KEY, &unique_key(fastrand::usize(..)))])
    };
    let offset = sent.and_then(|sent| field(&sent, "queueOffset").ok());
    session.record(action, id, &offset.map(|offset| place(TOPIC, offset)).unwrap_or_default(), 0)
}

impl Resends {
    fn retry(&mut self, session: &mut Session) -> Option<()> {
        if let Some(id) = self.unacknowledged {
            send(session, Action::Resend, id)?;
            self.unacknowledged = None;
        }
        Some(())
    }
}

impl Client for Resends {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        let header = CreateTopic { attributes: Some(DEDUP_ATTRIBUTE), ..topic_header(TOPIC, 1) };
        session.change(request::UPDATE_AND_CREATE_TOPIC, &header.ext(), b"").map(drop)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        self.retry(session)?;
        let id = session.serial();
        self.inbox.awaited.insert(id);
        self.unacknowledged = Some(id);
        send(session, Action::Send, id)?;
        self.unacknowledged = None;
        send(session, Action::Resend, id - fastrand::usize(..id.min(NAMES / 2)))
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        self.retry(session)?;
        self.inbox.read(session, TOPIC)
    }
}
