//! Remembers which connections send transactions to which topics, and so who can answer a check. Applications may share
//! a producer group by mistake, and one that is asked about another's transaction rolls it back.
//!
//! A *check* is the broker's request to a producer for the outcome of a transaction that has not ended. It goes to a
//! member of the producer group with the best [`Closeness`]. Kept on shard 0.
use hashbrown::{HashMap, HashSet};
use std::net::SocketAddr;
use uringmq_proto::types::TopicId;
use uringmq_remoting::ConnId;

/// A connection with more topics counts as sending to any.
const TOPICS_EACH_MAX: usize = 32;
/// At this size, the table of pairs is cleared.
const PAIRS_MAX: usize = 65_536;
/// The ids of Java's and Go's clients end with 12 digits for the time and a counter. The rest names the process.
const SERIAL_DIGITS: usize = 12;

/// How likely a member of the producer group is to know a transaction, the likeliest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closeness {
    /// It has the sender's address, or is on that host and has the sender's process in its message ids.
    Sender,
    /// It has sent transactions to the same topic.
    SendsToTopic,
    /// It sends to a topic that one connection has used together with the transaction's topic.
    SameApplication,
    /// It has sent no transaction on this connection, and is on the sender's host.
    IdleOnHost,
    /// It has sent no transaction on this connection, and is on another host.
    Idle,
}

/// What a half message says about its sender.
pub(crate) struct Transaction<'a> {
    pub topic: TopicId,
    pub id: &'a str,
    pub born_host: SocketAddr,
}

#[derive(Debug)]
struct Sent {
    /// The part of the connection's first message id that names its process; `None` if the id is too short.
    process: Option<Box<str>>,
    topics: Vec<TopicId>,
}

#[derive(Debug, Default)]
pub(crate) struct Senders {
    by_conn: HashMap<ConnId, Sent>,
    /// The topics that one connection has sent to, in both orders. A pair outlasts its connection.
    pairs: HashSet<(TopicId, TopicId)>,
}

fn process_of(id: &str) -> Option<&str> {
    id.get(..id.len().checked_sub(SERIAL_DIGITS)?).filter(|process| !process.is_empty())
}

impl Senders {
    /// Records that `conn` has sent the half message `id` to `topic`.
    pub(crate) fn note(&mut self, conn: ConnId, topic: TopicId, id: &str) {
        let new = || Sent { process: process_of(id).map(Box::from), topics: Vec::new() };
        let topics = &mut self.by_conn.entry(conn).or_insert_with(new).topics;
        if topics.contains(&topic) || topics.len() >= TOPICS_EACH_MAX {
            return;
        }
        if self.pairs.len() >= PAIRS_MAX {
            self.pairs.clear();
        }
        self.pairs.extend(topics.iter().flat_map(|other| [(topic, *other), (*other, topic)]));
        topics.push(topic);
    }

    pub(crate) fn close(&mut self, conn: ConnId) {
        self.by_conn.remove(&conn);
    }

    /// Returns `None` for a member that sends only to unrelated topics, and so must not be asked.
    pub(crate) fn closeness(&self, conn: ConnId, peer: SocketAddr, asked: &Transaction<'_>) -> Option<Closeness> {
        if peer == asked.born_host {
            return Some(Closeness::Sender);
        }
        let is_on_host = peer.ip() == asked.born_host.ip();
        let Some(sent) = self.by_conn.get(&conn) else {
            return Some(if is_on_host { Closeness::IdleOnHost } else { Closeness::Idle });
        };
        if is_on_host && sent.process.is_some() && sent.process.as_deref() == process_of(asked.id) {
            return Some(Closeness::Sender);
        }
        if sent.topics.contains(&asked.topic) {
            return Some(Closeness::SendsToTopic);
        }
        let is_related = |topic: &TopicId| self.pairs.contains(&(*topic, asked.topic));
        if sent.topics.len() >= TOPICS_EACH_MAX || sent.topics.iter().any(is_related) {
            return Some(Closeness::SameApplication);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_as_close_as_what_it_has_sent() {
        let conn = |serial| ConnId { shard: 0, serial };
        let [asked, related, other] = [1, 2, 3].map(TopicId);
        let mut senders = Senders::default();
        for (serial, topic, id) in [
            (1, asked, "FIRST000000000001"),
            (1, related, "FIRST000000000002"),
            (2, other, "FIRST000000000003"),
            (3, asked, "THIRD000000000001"),
            (4, related, "FORTH000000000001"),
            (5, other, "FIFTH000000000001"),
        ] {
            senders.note(conn(serial), topic, id);
        }
        senders.close(conn(1));
        let half = Transaction { topic: asked, id: "FIRST000000000001", born_host: "10.0.0.1:1".parse().unwrap() };
        for (serial, peer, closeness) in [
            (1, "10.0.0.1:1", Some(Closeness::Sender)),
            (2, "10.0.0.1:2", Some(Closeness::Sender)),
            (2, "10.0.0.2:2", None),
            (3, "10.0.0.3:3", Some(Closeness::SendsToTopic)),
            (4, "10.0.0.4:4", Some(Closeness::SameApplication)),
            (5, "10.0.0.1:5", None),
            (6, "10.0.0.1:6", Some(Closeness::IdleOnHost)),
            (6, "10.0.0.6:6", Some(Closeness::Idle)),
        ] {
            assert_eq!(senders.closeness(conn(serial), peer.parse().unwrap(), &half), closeness, "{peer}");
        }
    }
}
