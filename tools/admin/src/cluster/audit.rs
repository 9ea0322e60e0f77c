//! Searches the [audit trail](uringmq_proto::audit), and announces the actions that a broker cannot see for what they are.
use super::filter::{self, Filter};
use super::messages::Message;
use super::scan::{Budget, Order, Scan};
use super::{Broker, Cluster, Fields, Outcome, none_if_code};
use serde::Serialize;
use std::borrow::Cow;
use std::collections::HashSet;
use std::time::Instant;
use uringmq_proto::audit::{self, Record, VIA_FIELD};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::names::AUDIT_TOPIC;

/// These requests can leave a record, but the tools first send them as a query, whose refusal leaves none.
const ASKED_FIRST: [i32; 6] = [
    request::UPDATE_AND_GET_GROUP_FORBIDDEN,
    request::AUTH_GET_USER,
    request::AUTH_LIST_USER,
    request::MANAGE_TIER,
    request::PURGE_TIER,
    request::PURGE_TOPIC,
];

pub const OUTCOMES: &str = "done, refused or failed";

pub fn outcome(text: &str) -> Option<audit::Outcome> {
    serde_json::from_value(text.to_lowercase().into()).ok()
}

#[derive(Default)]
pub struct Query<'a> {
    /// With `to_ms`, the inclusive range of the times at which the records were stored.
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
    pub user: Option<&'a str>,
    /// The name of a topic, a group, a user or a key, or a whole subject.
    pub name: Option<&'a str>,
    /// A text anywhere in the record, in any case.
    pub text: Option<&'a str>,
    pub outcome: Option<audit::Outcome>,
    pub cursor: Option<&'a str>,
}

impl Query<'_> {
    fn matches(&self, record: &Record) -> bool {
        let is_about =
            |name: &str| record.subject == name || record.subject.split([' ', ',']).skip(1).any(|word| word == name);
        self.user.is_none_or(|user| record.user.as_deref() == Some(user))
            && self.name.is_none_or(is_about)
            && self.outcome.is_none_or(|outcome| record.outcome == outcome)
            && self.text.is_none_or(|text| record.to_json().to_lowercase().contains(&text.to_lowercase()))
    }
}

/// Some records, newest first.
#[derive(Default, Serialize)]
pub struct Page {
    pub records: Vec<Record>,
    /// Where the search goes on, unless it has reached the oldest record.
    pub cursor: Option<String>,
}

fn record_in(message: &Message) -> Option<Record> {
    serde_json::from_slice(&message.body()).ok()
}

/// An action of one of the kinds in [`audit::ANNOUNCED`].
#[derive(Default)]
pub struct Action<'a> {
    pub kind: &'a str,
    pub topic: Option<&'a str>,
    pub details: Option<&'a str>,
    /// Why the tool has refused it.
    pub refusal: Option<&'a str>,
    pub failure: Option<&'a str>,
}

impl Cluster {
    /// Searches the trails of all broker groups, until it has `most` records or the `deadline` has passed.
    pub fn audit(&self, query: &Query<'_>, most: usize, deadline: Option<Instant>) -> Outcome<Page> {
        filter::check_range(query.from_ms, query.to_ms)?;
        let filter = Filter { from_ms: query.from_ms, to_ms: query.to_ms, ..Filter::default() };
        let opened = Scan::open(self, AUDIT_TOPIC, &filter, Order::NewestFirst, query.cursor);
        let Some(mut scan) = none_if_code(response::TOPIC_NOT_EXIST, opened)? else {
            self.warn("there is no audit trail: nothing was changed yet, or the brokers keep none".to_owned());
            return Ok(Page::default());
        };
        let is_wanted = |message: &Message| record_in(message).is_some_and(|record| query.matches(&record));
        let (mut records, mut seen) = (Vec::new(), HashSet::new());
        while records.len() < most && scan.cursor().is_some() && deadline.is_none_or(|at| Instant::now() < at) {
            let found =
                scan.page(&Budget { matches: most - records.len(), scanned: u64::MAX, deadline }, &is_wanted)?;
            records.extend(found.iter().filter_map(record_in).filter(|record| seen.insert(record.id.to_string())));
            if found.is_empty() {
                break;
            }
        }
        Ok(Page { records, cursor: scan.cursor() })
    }

    /// Leaves a record of `action` in the trail of the console's own broker, or else of the first, preferably one
    /// that has the topic. Apache's broker has none.
    pub fn announce(&self, action: &Action<'_>) -> Outcome<()> {
        let own = self.fallback.iter().flat_map(Broker::all_of).next();
        let holder = || Some(self.holders(action.topic?, None).ok()?.swap_remove(0).0);
        let broker = match own.or_else(holder) {
            Some(broker) => broker,
            None => self.leaders()?.into_iter().next().ok_or("no broker is registered")?,
        };
        let Action { kind, topic, details, refusal, failure } = *action;
        let fields = [
            ("action", Some(kind)),
            ("topic", topic),
            ("details", details),
            ("refusal", refusal),
            ("failure", failure),
        ];
        let ext =
            Vec::from_iter(fields.into_iter().filter_map(|(name, text)| Some((name, audit::clipped(text?).into()))));
        let announced = self.ok(&broker.address, request::ANNOUNCE_ACTION, &ext, b"");
        none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, announced).map(drop)
    }

    /// Adds [`Cluster::via`] to the fields of a request that can leave a record.
    pub(super) fn with_via<'a>(&self, code: i32, ext: &'a Fields<'a>) -> Cow<'a, Fields<'a>> {
        match &*self.via.borrow() {
            Some(via) if audit::is_recorded(code) => {
                ext.iter().cloned().chain([(VIA_FIELD, via.clone().into())]).collect()
            }
            _ => ext.into(),
        }
    }

    /// Remembers a refusal of which the server keeps no record, because the request only reads.
    pub(super) fn note_refusal(&self, code: i32, answer: &OwnedCommand) {
        if answer.code == response::NO_PERMISSION {
            let is_read = !audit::is_recorded(code) || ASKED_FIRST.contains(&code);
            self.refused_read.replace(is_read.then(|| self.refusal("", answer).text));
        }
    }

    /// Records the attempt at a change or an export that has ended with `error`, if it was refused while it still
    /// read. No server has then seen what was meant.
    pub fn announce_if_refused_early(&self, kind: &str, topic: Option<&str>, error: &str) {
        if self.refused_read.take().is_some_and(|refusal| error.contains(&refusal)) {
            // A broker also records an announcement that it refuses.
            let _ = self.announce(&Action { kind, topic, refusal: Some(error), ..Action::default() });
        }
    }
}
