//! The timer, delayed and half messages of a topic, which are not in its queues yet.
//!
//! They wait in system topics that all topics share. `GET_WAITING_MESSAGES` (UringMQ only) searches those a page at a
//! time. It also returns two kinds of record that need more than counting:
//!
//! - A *recall* cancels the timer with the same id. It can come on an earlier or a later page than that timer.
//! - A *discarded* transaction is a half message that the broker has stopped checking with its producers. Its record
//!   stays in the log even if an operator *rechecks* it, so that it is open again or committed.
use super::messages::id_spellings;
use super::{Broker, Cluster, Outcome, none_if_code};
use serde::Serialize;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use uringmq_proto::body::on_call::{WaitingKind, WaitingMessage, WaitingPage};
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::GetWaitingMessages;
use uringmq_proto::headers::pop::RecallMessage;
use uringmq_proto::headers::transaction::ResumeCheckHalfMessage;

/// The default limit on `GET_WAITING_MESSAGES` requests per broker. Each request searches about 4,000 waiting messages
/// of all topics.
const LOOKUP_PAGES_MAX: usize = 256;
/// The maximum number of discarded transactions that are looked up in their topic, to see whether they were committed
/// after a recheck. Each lookup costs a request.
const DISCARDED_CHECKED_MAX: usize = 1000;

/// A search keeps twice the rows that it may list and this many more, because later recalls may remove some.
const SPARE_ROWS: usize = 1000;

pub const KINDS: &str = "timer, delayed, half or discarded";

pub fn kind(name: &str) -> Option<WaitingKind> {
    serde_json::from_value(name.into()).ok().filter(|kind| *kind != WaitingKind::Recall)
}

#[derive(Clone, Copy)]
pub struct Query<'a> {
    pub topic: &'a str,
    pub id: Option<&'a str>,
    /// List only this kind of message. The counts still cover all kinds.
    pub kind: Option<WaitingKind>,
    /// List only the messages that have one of these as their id or as a key, unless it is empty.
    pub keys: &'a [String],
    /// List only the messages whose [`place`] is behind this.
    pub after: Option<(i64, &'a str)>,
    pub listed_max: usize,
    pub pages_max: usize,
    /// Search only the queues of the delay levels, where the retries of pull consumers wait.
    pub delay_levels_only: bool,
}

impl<'a> Query<'a> {
    pub fn of(topic: &'a str) -> Self {
        Query {
            topic,
            id: None,
            kind: None,
            keys: &[],
            after: None,
            listed_max: 100,
            pages_max: LOOKUP_PAGES_MAX,
            delay_levels_only: false,
        }
    }

    fn lists(&self, message: &WaitingMessage) -> bool {
        let own_keys = message.keys.iter().flat_map(|keys| keys.split(' '));
        let mut names = own_keys.chain([&*message.id, &message.offset_id]);
        self.kind.is_none_or(|wanted| wanted == message.kind)
            && (self.keys.is_empty() || names.any(|name| self.keys.iter().any(|key| key == name)))
            && self.after.is_none_or(|after| place(message) > after)
    }
}

/// The order of a list: those without a due time, and then those that are due first.
pub fn place(message: &WaitingMessage) -> (i64, &str) {
    (message.due_time.unwrap_or(0), &message.offset_id)
}

/// The [`place`] of a page's last message, as text.
pub(crate) fn cursor(message: &WaitingMessage) -> String {
    let (due_ms, id) = place(message);
    format!("{due_ms}:{id}")
}

pub(crate) fn place_in(cursor: &str) -> Option<(i64, &str)> {
    cursor.split_once(':').and_then(|(due_ms, id)| Some((due_ms.parse().ok()?, id)))
}

#[derive(Serialize)]
pub struct Row {
    pub broker: String,
    #[serde(flatten)]
    pub message: WaitingMessage,
}

#[derive(Default, Serialize)]
pub struct Waiting {
    pub timers: usize,
    pub delayed: usize,
    pub halves: usize,
    pub discarded: usize,
    pub messages: Vec<Row>,
    /// Whether a search stopped at its limit of pages.
    #[serde(skip)]
    pub is_partial: bool,
}

impl Waiting {
    pub(super) fn keep_first(&mut self, count: usize) {
        self.messages.sort_by(|a, b| place(&a.message).cmp(&place(&b.message)));
        self.messages.truncate(count);
    }
}

/// What the pages of one broker have shown so far. There may be millions of messages, so most are kept only as a
/// hash of their id.
#[derive(Default)]
struct Search {
    hasher: RandomState,
    /// Includes the recalled timers, so they can be counted only after the last page.
    timers: Vec<u64>,
    recalled: HashSet<u64>,
    halves: HashSet<u64>,
    /// In the order in which they were discarded.
    discarded: Vec<WaitingMessage>,
    /// The messages to list, those that are due first.
    listed: Vec<WaitingMessage>,
}

impl Search {
    /// Delayed messages cannot be recalled, so they are counted in `all` at once.
    fn add_page(&mut self, messages: Vec<WaitingMessage>, query: Query<'_>, all: &mut Waiting) {
        for message in messages {
            let hash = self.hasher.hash_one(&message.id);
            match message.kind {
                WaitingKind::Recall => _ = self.recalled.insert(hash),
                WaitingKind::Discarded => self.discarded.push(message.clone()),
                WaitingKind::Timer => self.timers.push(hash),
                WaitingKind::Delayed => all.delayed += 1,
                WaitingKind::Half => _ = self.halves.insert(hash),
            }
            let is_waiting = !matches!(message.kind, WaitingKind::Recall | WaitingKind::Discarded);
            if is_waiting && query.lists(&message) {
                self.listed.push(message);
            }
        }
        let is_recalled = |message: &WaitingMessage| {
            message.kind == WaitingKind::Timer && self.recalled.contains(&self.hasher.hash_one(&message.id))
        };
        self.listed.retain(|message| !is_recalled(message));
        self.listed.sort_by(|a, b| place(a).cmp(&place(b)));
        self.listed.truncate(query.listed_max.saturating_mul(2).saturating_add(SPARE_ROWS));
    }
}

impl Cluster {
    pub fn waiting(&self, query: Query<'_>) -> Outcome<Waiting> {
        let mut all = Waiting::default();
        for (broker, _) in self.holders(query.topic, None)? {
            if !self.add_waiting(&broker, query, &mut all)? {
                self.warn(format!("the result is partial: broker {} does not list waiting messages", broker.name));
            }
        }
        all.keep_first(query.listed_max);
        Ok(all)
    }

    /// Adds one broker's waiting messages to `all`. Returns false if the broker does not support the request, like the
    /// Apache broker.
    pub(super) fn add_waiting(&self, broker: &Broker, query: Query<'_>, all: &mut Waiting) -> Outcome<bool> {
        let mut search = Search::default();
        let mut cursor = None;
        for page in 1.. {
            let Query { topic, id: msg_id, delay_levels_only, .. } = query;
            let header = GetWaitingMessages { topic, msg_id, cursor: cursor.as_deref(), delay_levels_only };
            let asked = self.get::<WaitingPage>(&broker.address, request::GET_WAITING_MESSAGES, &header.ext());
            let Some(found) = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)? else { return Ok(false) };
            search.add_page(found.messages, query, all);
            cursor = found.next;
            if cursor.is_none() {
                break;
            }
            if page == query.pages_max {
                all.is_partial = true;
                self.warn(format!(
                    "the result is partial: {} has more waiting messages than were searched",
                    broker.name
                ));
                break;
            }
        }
        self.finish_search(broker, query, search, all)?;
        Ok(true)
    }

    /// Adds the counts and rows that are known only after the last page.
    fn finish_search(&self, broker: &Broker, query: Query<'_>, search: Search, all: &mut Waiting) -> Outcome<()> {
        let Search { hasher, timers, recalled, halves, discarded, mut listed } = search;
        all.timers += timers.iter().filter(|hash| !recalled.contains(hash)).count();
        all.halves += halves.len();
        // A transaction counts once: as open if it was rechecked, and otherwise by its newest discarded record.
        let mut seen_transactions = halves;
        for (index, message) in discarded.into_iter().rev().enumerate() {
            let is_new = seen_transactions.insert(hasher.hash_one(&message.id));
            if !is_new {
                continue;
            }
            let is_committed = index < DISCARDED_CHECKED_MAX && self.is_in_topic(broker, query.topic, &message.id)?;
            if is_committed {
                continue;
            }
            all.discarded += 1;
            if query.lists(&message) {
                listed.push(message);
            }
        }
        all.messages.extend(listed.into_iter().map(|message| Row { broker: broker.name.clone(), message }));
        Ok(())
    }

    fn is_in_topic(&self, broker: &Broker, topic: &str, id: &str) -> Outcome<bool> {
        let most = 1;
        Ok(!self.find_by_producer_id(broker, topic, id, most)?.is_empty())
    }

    /// Finds the waiting messages with this id or offset id, and their brokers.
    pub(super) fn find_waiting(
        &self,
        holders: &[(Broker, i32)],
        topic: &str,
        id: &str,
    ) -> Outcome<Vec<(Broker, WaitingMessage)>> {
        let mut found = Vec::new();
        for id in id_spellings(id) {
            for (broker, _) in holders {
                let mut waiting = Waiting::default();
                self.add_waiting(broker, Query { id: Some(&id), ..Query::of(topic) }, &mut waiting)?;
                found.extend(waiting.messages.into_iter().map(|row| (broker.clone(), row.message)));
            }
            if !found.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    fn one_waiting(&self, topic: &str, id: &str) -> Outcome<(Broker, WaitingMessage)> {
        let found = self.find_waiting(&self.holders(topic, None)?, topic, id)?.into_iter().next();
        Ok(found.ok_or_else(|| {
            format!("no message {id} waits for topic {topic}; it may be delivered, recalled or committed")
        })?)
    }

    /// Cancels a timer message.
    pub fn recall(&self, topic: &str, id: &str) -> Outcome<Row> {
        let (broker, message) = self.one_waiting(topic, id)?;
        let handle = message
            .recall_handle
            .as_deref()
            .ok_or_else(|| format!("message {id} is not a timer, so it cannot be recalled"))?;
        let header = RecallMessage { producer_group: None, topic, recall_handle: handle };
        self.ok(&broker.address, request::RECALL_MESSAGE, &header.ext(), b"").map_err(|mut failure| {
            if failure.text.contains("recallMessageEnable") {
                failure.text += "; allow it with updateBrokerConfig -k recallMessageEnable -v true";
            }
            failure
        })?;
        Ok(Row { broker: broker.name, message })
    }

    /// Makes the broker ask the producers of a discarded transaction again.
    pub fn recheck(&self, topic: &str, id: &str) -> Outcome<Row> {
        let (broker, message) = self.one_waiting(topic, id)?;
        // An offset id finds the discarded copy even if its checks were resumed, so look again by the message's id.
        match self.one_waiting(topic, &message.id)?.1.kind {
            WaitingKind::Discarded => {}
            WaitingKind::Half => {
                return Err(format!(
                    "transaction {id} is open, and is checked as soon as one of its producers is connected"
                )
                .into());
            }
            _ => return Err(format!("message {id} is not a half message").into()),
        }
        let header = ResumeCheckHalfMessage { topic: Some(topic), msg_id: Some(&message.offset_id) };
        self.ok(&broker.address, request::RESUME_CHECK_HALF_MESSAGE, &header.ext(), b"")?;
        Ok(Row { broker: broker.name, message })
    }
}
