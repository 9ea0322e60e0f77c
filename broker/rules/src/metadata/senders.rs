//! Remembers which connections send transactions to which topics, and so who can answer a check. Applications may share
//! a producer group by mistake, and one that is asked about another's transaction rolls it back.
//!
//! A *check* is the broker's request to a producer for the outcome of a transaction that has not ended. It goes to a
//! member of the producer group with the best [`Closeness`]. Kept on shard 0.
use hashbrown::{HashMap, HashSet};
use std::net::SocketAddr;
use uringmq_proto::message;
use uringmq_proto::types::ConnId;
use uringmq_proto::types::TopicId;

/// A connection with more topics counts as sending to any.
const TOPICS_EACH_MAX: usize = 32;
/// At this size, the table of pairs is cleared.
const PAIRS_MAX: usize = 65_536;
/// The ids of Java's and Go's clients end with 12 digits for the time and a counter. The rest names the process.
const SERIAL_DIGITS: usize = 12;
/// Of those other digits, the last 8 are a hash, and the 4 before them the low 16 bits of the process id.
const PID_FROM_END: usize = 12;
const PID_DIGITS: usize = 4;
/// A member is silent once it has left a check unanswered for this many passes.
const SILENT_PASSES: u64 = 2;
/// Members that have sent nothing are asked from this pass on. Until then, senders may still be reconnecting: a client
/// refreshes its routes and sends its heartbeat every 30 s, which is also the default time between passes.
const IDLE_FROM_PASS: u64 = 3;

/// How likely a member of the producer group is to know a transaction, the likeliest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Closeness {
    /// It has the sender's client id or address, or is on that host and has the sender's process in its own ids.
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
pub struct Transaction<'a> {
    pub topic: TopicId,
    pub id: &'a str,
    pub born_host: SocketAddr,
    /// The [`client_hash`]. It is unknown before the sender's first heartbeat, which Java sends after its first
    /// message.
    pub sender: Option<u32>,
}

/// A member of the producer group.
pub struct Member<'a> {
    pub conn: ConnId,
    pub peer: SocketAddr,
    pub client_id: &'a str,
}

/// A member that may be asked about a transaction.
pub struct Candidate {
    pub conn: ConnId,
    pub closeness: Closeness,
    pub is_silent: bool,
}

/// The candidates that take turns in the check pass with this number: the closest that answer, and all that are closer.
pub fn to_ask(candidates: &[Candidate], pass: u64) -> Vec<ConnId> {
    let eligible = || candidates.iter().filter(|it| it.closeness < Closeness::IdleOnHost || pass >= IDLE_FROM_PASS);
    let farthest = eligible().filter(|it| !it.is_silent).map(|it| it.closeness).min().unwrap_or(Closeness::Idle);
    eligible().filter(|it| it.closeness <= farthest).map(|it| it.conn).collect()
}

/// It is stored in half messages, so it must not change between releases.
pub fn client_hash(client_id: &str) -> u32 {
    message::java_hash(client_id, 0) as u32
}

/// Whether a client id of the usual form, `HOST@PID` or `HOST@PID#TIME`, names the process that made the message id.
fn names_process(client_id: &str, message_id: &str) -> bool {
    let pid = || client_id.split(['@', '#']).nth(1)?.parse::<u32>().ok();
    let digits = || {
        let process = process_of(message_id)?;
        process.get(process.len().checked_sub(PID_FROM_END)?..)?.get(..PID_DIGITS)
    };
    pid().zip(digits()).is_some_and(|(pid, digits)| u16::from_str_radix(digits, 16) == Ok(pid as u16))
}

#[derive(Debug)]
struct Sent {
    /// The part of the connection's first message id that names its process; `None` if the id is too short.
    process: Option<Box<str>>,
    topics: Vec<TopicId>,
}

#[derive(Debug, Default)]
pub struct Senders {
    by_conn: HashMap<ConnId, Sent>,
    /// The topics that one connection has sent to, in both orders. A pair outlasts its connection.
    pairs: HashSet<(TopicId, TopicId)>,
    /// The pass of each connection's first check since its last answer.
    unanswered: HashMap<ConnId, u64>,
}

fn process_of(id: &str) -> Option<&str> {
    id.get(..id.len().checked_sub(SERIAL_DIGITS)?).filter(|process| !process.is_empty())
}

impl Senders {
    /// Records that `conn` has sent the half message `id` to `topic`.
    pub fn note(&mut self, conn: ConnId, topic: TopicId, id: &str) {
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
        self.unanswered.remove(&conn);
    }

    pub fn asked(&mut self, conn: ConnId, pass: u64) {
        self.unanswered.entry(conn).or_insert(pass);
    }

    pub fn answered(&mut self, conn: ConnId) {
        self.unanswered.remove(&conn);
    }

    pub fn is_silent(&self, conn: ConnId, pass: u64) -> bool {
        self.unanswered.get(&conn).is_some_and(|since| pass >= since + SILENT_PASSES)
    }

    /// Returns `None` for a member that sends only to unrelated topics, and so must not be asked.
    pub fn closeness(&self, member: &Member<'_>, asked: &Transaction<'_>) -> Option<Closeness> {
        let is_on_host = member.peer.ip() == asked.born_host.ip();
        let has_client_id = match asked.sender {
            Some(hash) => hash == client_hash(member.client_id),
            None => is_on_host && names_process(member.client_id, asked.id),
        };
        if has_client_id || member.peer == asked.born_host {
            return Some(Closeness::Sender);
        }
        let Some(sent) = self.by_conn.get(&member.conn) else {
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
        let born_host = "10.0.0.1:1".parse().unwrap();
        let half = Transaction { topic: asked, id: "FIRST000000000001", born_host, sender: None };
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
            let member = Member { conn: conn(serial), peer: peer.parse().unwrap(), client_id: "c" };
            assert_eq!(senders.closeness(&member, &half), closeness, "{peer}");
        }
    }

    #[test]
    fn a_sender_is_known_on_a_new_connection_by_its_client_id_or_its_process() {
        let closeness = |client_id, peer: &str, sender: Option<&str>| {
            let member = Member { conn: ConnId { shard: 0, serial: 1 }, peer: peer.parse().unwrap(), client_id };
            // Java's id from the process 70000, or 0x11170.
            let (id, born_host) = ("0A000001117018B4AAC2123456780001", "10.0.0.1:1".parse().unwrap());
            let half = Transaction { topic: TopicId(1), id, born_host, sender: sender.map(client_hash) };
            Senders::default().closeness(&member, &half).unwrap()
        };
        assert_eq!(closeness("10.0.0.1@70000#1", "10.0.0.1:2", None), Closeness::Sender);
        assert_eq!(closeness("10.0.0.1@70001#1", "10.0.0.1:2", None), Closeness::IdleOnHost);
        assert_eq!(closeness("10.0.0.2@70000#1", "10.0.0.2:2", None), Closeness::Idle);
        assert_eq!(closeness("shop", "10.0.0.2:2", Some("shop")), Closeness::Sender);
        assert_eq!(closeness("10.0.0.1@70000#1", "10.0.0.1:2", Some("shop")), Closeness::IdleOnHost);
    }

    #[test]
    fn farther_members_are_asked_only_while_the_closer_ones_are_silent() {
        use Closeness::{Idle, Sender, SendsToTopic};
        let asked = |members: &[(Closeness, bool)], pass| {
            let candidate = |(serial, &(closeness, is_silent))| Candidate {
                conn: ConnId { shard: 0, serial },
                closeness,
                is_silent,
            };
            let candidates = Vec::from_iter((0..).zip(members).map(candidate));
            Vec::from_iter(to_ask(&candidates, pass).iter().map(|conn| conn.serial))
        };
        assert_eq!(asked(&[(Sender, false), (SendsToTopic, false), (Idle, false)], 9), [0]);
        assert_eq!(asked(&[(Sender, true), (SendsToTopic, false), (Idle, false)], 9), [0, 1]);
        assert_eq!(asked(&[(Sender, true), (SendsToTopic, true), (Idle, true)], 9), [0, 1, 2]);
        assert_eq!([2, 3].map(|pass| asked(&[(Idle, false)], pass).len()), [0, 1]);
    }
}
