//! The subscriptions of one member of a consumer group, and the form in which members are compared.
//!
//! The members of a group usually send the same filters, but each with its own versions, which are readings of its
//! clock. So they share the filters, and a member keeps only a pointer and a version for each topic.
//!
//! A member has one [`Subscriptions`], with a [`Subscribed`] for each topic, which points to a [`SharedFilter`]. Its
//! [`Terms`] summarise the filters, to find members that disagree. All are immutable: for each heartbeat,
//! `clients/group.rs` calls [`Subscriptions::after`], which builds new ones and reuses what it can.
use crate::metadata::snapshot::{Sql, Subscription};
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use tracing::warn;
use uringmq_base::memory::{Charge, Pool};
use uringmq_filter::{Expression, TEXT_BYTES_MAX};
use uringmq_proto::body::heartbeat::{
    ConsumerData, EXPRESSION_SQL92, EXPRESSION_TAG, MessageModel, SUB_ALL, SubscriptionData,
};
use uringmq_proto::message;
use uringmq_proto::names::RETRY_PREFIX;

/// The estimated memory of a member without subscriptions.
const MEMBER_BYTES: usize = 768;
/// The estimated memory of a filter without its texts, including its rows in the group's tables.
const FILTER_BYTES: usize = 768;
/// How many copies of a filter's texts those tables have.
const TEXT_COPIES: usize = 4;
/// The estimated memory of a compiled SQL92 expression, for each byte of its text.
const COMPILED_BYTES: usize = 16;
/// The estimated memory of one topic in [`Terms`], without its name.
const TERM_BYTES: usize = 64;

/// Counts its owner against `memoryLimitBytes`, once, however many members share that owner.
#[derive(Default)]
struct Charged {
    _charge: Option<Charge>,
}

impl Charged {
    fn to(pool: &Arc<Pool>, bytes: usize) -> Self {
        Charged { _charge: Some(pool.charge(bytes)) }
    }
}

impl fmt::Debug for Charged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Charged")
    }
}

/// A filter on one topic, as the first member sent it and compiled. The versions in it are that member's.
#[derive(Debug)]
struct SharedFilter {
    data: SubscriptionData,
    compiled: Arc<Subscription>,
    /// The text does not compile, so `compiled` has the member's previous SQL92 expression, if any.
    is_invalid: bool,
    /// The filter's [`normal_form`].
    form: Arc<str>,
    _charged: Charged,
}

impl SharedFilter {
    fn new(data: &SubscriptionData, previous: Option<Sql>, pool: &Arc<Pool>) -> Self {
        let mut compiled = filter_of(data);
        let is_sql = data.expression_type == EXPRESSION_SQL92;
        let is_invalid = is_sql && compiled.sql.is_none();
        let mut sql_bytes = if is_sql { data.sub_string.len() } else { 0 };
        if is_invalid {
            // The length of the previous expression is not known here, so charge for the longest.
            sql_bytes = if previous.is_some() { TEXT_BYTES_MAX } else { 0 };
            compiled.sql = previous;
        }
        let tag_bytes: usize = data.tags_set.iter().map(|tag| size_of::<String>() + tag.len()).sum();
        let code_bytes = size_of::<i32>() * data.code_set.len().max(compiled.codes.len());
        let text_bytes = data.topic.len() + data.expression_type.len() + data.sub_string.len() + tag_bytes + code_bytes;
        SharedFilter {
            data: data.clone(),
            form: normal_form(&compiled).into(),
            compiled: Arc::new(compiled),
            is_invalid,
            _charged: Charged::to(pool, FILTER_BYTES + TEXT_COPIES * text_bytes + COMPILED_BYTES * sql_bytes),
        }
    }

    /// Whether `other`, a subscription to the same topic, differs at most in its version.
    fn is_like(&self, other: &SubscriptionData) -> bool {
        let own = &self.data;
        own.sub_string == other.sub_string
            && own.expression_type == other.expression_type
            && own.tags_set == other.tags_set
            && own.code_set == other.code_set
            && own.class_filter_mode == other.class_filter_mode
    }
}

/// A member's subscription to one topic.
#[derive(Clone, Debug)]
pub struct Subscribed {
    shared: Arc<SharedFilter>,
    pub version: i64,
}

impl Subscribed {
    /// Returns a member's subscription after a heartbeat with `data`. `known` is what the member had before; it stays
    /// if its version is newer. `of_group` is the group's subscription to the topic, whose filter may be shared.
    fn after(known: Option<&Self>, of_group: Option<&Self>, data: &SubscriptionData, pool: &Arc<Pool>) -> Self {
        if let Some(known) = known.filter(|known| known.version > data.sub_version) {
            return known.clone();
        }
        // An invalid filter runs the previous expression of the member that sent it, so no other member may share it.
        let of_group = of_group.filter(|other| !other.shared.is_invalid);
        let shared = match known.into_iter().chain(of_group).find(|other| other.shared.is_like(data)) {
            Some(alike) => alike.shared.clone(),
            None => Arc::new(SharedFilter::new(data, known.and_then(|known| known.filter().sql.clone()), pool)),
        };
        Subscribed { shared, version: data.sub_version }
    }

    fn shares_filter_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    pub(crate) fn topic(&self) -> &str {
        &self.shared.data.topic
    }

    /// See [`normal_form`].
    pub(crate) fn form(&self) -> &str {
        &self.shared.form
    }

    /// The subscription as this member sent it.
    pub(crate) fn data(&self) -> SubscriptionData {
        SubscriptionData { sub_version: self.version, ..self.shared.data.clone() }
    }

    /// The compiled filter, with this member's version.
    pub fn filter(&self) -> Arc<Subscription> {
        let compiled = &self.shared.compiled;
        if compiled.version == self.version {
            return compiled.clone();
        }
        let mut own = Subscription { version: self.version, ..Subscription::clone(compiled) };
        // The expression of an invalid filter is an earlier one, and keeps its earlier version.
        if !self.shared.is_invalid
            && let Some(sql) = &mut own.sql
        {
            sql.version = self.version;
        }
        Arc::new(own)
    }
}

/// What the members of a group must have in common.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Terms {
    /// The [`normal_form`] of each topic's filter. Retry topics are left out, because only some clients name them.
    pub filters: BTreeMap<String, Arc<str>>,
    /// A short description of the filters and the message model, by which terms are compared. Empty without filters.
    pub text: Arc<str>,
    #[serde(skip)]
    _charged: Charged,
}

impl PartialEq for Terms {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Terms {
    fn of(topics: &[Subscribed], is_broadcasting: bool, pool: &Arc<Pool>) -> Self {
        const CHARS_MAX: usize = 300;
        let own = topics.iter().filter(|own| !own.topic().starts_with(RETRY_PREFIX));
        let filters = BTreeMap::from_iter(own.map(|own| (own.topic().to_owned(), own.shared.form.clone())));
        let mut text = Vec::from_iter(filters.iter().map(|(topic, form)| format!("{topic} ({form})"))).join(", ");
        // Terms are compared by this text, so a shortened one ends with a hash of the whole.
        if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
            text = format!("{}… #{:x}", &text[..end], message::java_hash(&text, 0));
        }
        if is_broadcasting && !filters.is_empty() {
            text += " by broadcast";
        }
        let bytes = text.len() + filters.keys().map(|topic| TERM_BYTES + topic.len()).sum::<usize>();
        Terms { filters, text: text.into(), _charged: Charged::to(pool, bytes) }
    }

    /// Whether a group with these terms refuses a member.
    pub fn refuses(&self, member: &Subscriptions) -> bool {
        member.are_known() && *member.terms != *self
    }
}

/// All subscriptions of one member.
#[derive(Debug)]
pub struct Subscriptions {
    /// Sorted by topic.
    pub topics: Box<[Subscribed]>,
    pub is_broadcasting: bool,
    pub terms: Arc<Terms>,
    _charged: Charged,
}

impl Subscriptions {
    /// The subscriptions of a member that has named no topic yet.
    pub fn none(model: MessageModel, pool: &Arc<Pool>) -> Self {
        Subscriptions {
            topics: Box::default(),
            is_broadcasting: model == MessageModel::Broadcasting,
            terms: Arc::default(),
            _charged: Charged::to(pool, MEMBER_BYTES),
        }
    }

    pub fn get(&self, topic: &str) -> Option<&Subscribed> {
        self.topics.binary_search_by_key(&topic, Subscribed::topic).ok().map(|index| &self.topics[index])
    }

    /// Returns the subscriptions after a full heartbeat, or `None` if it changes nothing. They share what they can with
    /// the group's subscriptions and its members' terms. The rest is charged to `pool`.
    pub fn after<'a>(
        &self,
        heard: &ConsumerData,
        of_group: &BTreeMap<String, Subscribed>,
        mut known_terms: impl Iterator<Item = &'a Arc<Terms>>,
        pool: &Arc<Pool>,
    ) -> Option<Self> {
        let by_topic = BTreeMap::from_iter(heard.subscription_data_set.iter().map(|data| (data.topic.as_str(), data)));
        let topics: Box<[Subscribed]> = by_topic
            .into_iter()
            .map(|(topic, data)| Subscribed::after(self.get(topic), of_group.get(topic), data, pool))
            .collect();
        let is_broadcasting = heard.message_model == MessageModel::Broadcasting;
        let has_same_topics = topics.len() == self.topics.len()
            && topics
                .iter()
                .zip(&self.topics)
                .all(|(new, old)| new.shares_filter_with(old) && new.version == old.version);
        if has_same_topics && is_broadcasting == self.is_broadcasting {
            return None;
        }
        let own = Terms::of(&topics, is_broadcasting, pool);
        let terms = match known_terms.find(|known| known.text == own.text && known.filters == own.filters) {
            Some(known) => known.clone(),
            None => Arc::new(own),
        };
        let bytes = MEMBER_BYTES + size_of_val(&*topics);
        Some(Subscriptions { topics, is_broadcasting, terms, _charged: Charged::to(pool, bytes) })
    }

    /// Whether these subscriptions have a filter that `before` lacks.
    pub(crate) fn have_filter_beyond(&self, before: &Self) -> bool {
        self.topics.iter().any(|own| before.get(own.topic()).is_none_or(|old| !old.shares_filter_with(own)))
    }

    /// False until the member has named a topic. Such a member disagrees with nobody.
    pub fn are_known(&self) -> bool {
        !self.terms.filters.is_empty()
    }

    /// Whether the member is a gRPC client, which pops from all queues and may be connected through several gateways.
    /// Only a gateway sends subscriptions without versions.
    pub fn are_from_gateway(&self) -> bool {
        self.are_known() && self.topics.iter().all(|subscribed| subscribed.version == 0)
    }
}

/// Returns a text that is equal for filters that differ only in spelling, such as `a||b` and `b || a`.
pub(crate) fn normal_form(filter: &Subscription) -> String {
    let (kind, text) = (filter.expression_type.as_str(), filter.expression.as_str());
    match kind {
        EXPRESSION_TAG if filter.all => SUB_ALL.to_owned(),
        EXPRESSION_TAG => {
            let tags = BTreeSet::from_iter(text.split("||").map(str::trim).filter(|tag| !tag.is_empty()));
            Vec::from_iter(tags).join(" || ")
        }
        EXPRESSION_SQL92 if text.len() <= TEXT_BYTES_MAX => format!("{kind}: {}", uringmq_filter::normalize(text)),
        _ => format!("{kind}: {text}"),
    }
}

/// Compiles a subscription into a tag or SQL92 filter. Retry topics get no tag filter, which could drop messages that the
/// group has already accepted from their original topic.
pub(super) fn filter_of(data: &SubscriptionData) -> Subscription {
    let sql = if data.expression_type == EXPRESSION_SQL92 {
        match Expression::parse(&data.sub_string) {
            Ok(expression) => Some(Sql { expression: Arc::new(expression), version: data.sub_version }),
            Err(e) => {
                warn!(topic = data.topic, expression = data.sub_string, error = %e, "failed to compile subscription expression");
                None
            }
        }
    } else {
        None
    };
    let takes_every_tag = !data.is_tag()
        || data.class_filter_mode
        || data.sub_string.trim().is_empty()
        || data.takes_all()
        || data.topic.starts_with(RETRY_PREFIX);
    let mut codes = Vec::new();
    if !takes_every_tag {
        // Compute the tag hashes here too, because the C++ client's `codeSet` holds zeros, and the .NET client sends
        // only the expression text.
        let named = data.tags_set.iter().map(String::as_str).chain(data.sub_string.split("||").map(str::trim));
        codes.clone_from(&data.code_set);
        codes.extend(named.filter(|tag| !tag.is_empty()).map(|tag| message::java_hash(tag, 0)));
        let mut seen = HashSet::new();
        codes.retain(|code| seen.insert(*code));
    }
    Subscription {
        version: data.sub_version,
        expression_type: if data.expression_type.is_empty() {
            EXPRESSION_TAG.into()
        } else {
            data.expression_type.clone()
        },
        expression: data.sub_string.clone(),
        codes,
        all: takes_every_tag,
        sql,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(kind: &str, text: &str) -> String {
        let data = SubscriptionData { expression_type: kind.into(), sub_string: text.into(), ..Default::default() };
        normal_form(&filter_of(&data))
    }

    #[test]
    fn the_normal_form_ignores_only_spelling() {
        assert_eq!([form("TAG", "a||b"), form("", " b || a||b||")], ["a || b"; 2]);
        assert_eq!([form("TAG", "*"), form("TAG", "")], ["*"; 2]);
        assert_eq!(form("SQL92", "Ab>1 and /* c */ b='x  y'"), "SQL92: Ab > 1 AND b = 'x  y'");
        assert_ne!(form("SQL92", "a"), form("TAG", "a"));
    }

    #[test]
    fn a_tag_filter_works_without_the_clients_hashes() {
        for (topic, kind, text, passes) in [
            ("T", "TAG", "a", [true, false]),
            ("T", "", " a || b ", [true, true]),
            ("T", "TAG", "A", [false, false]),
            ("T", "TAG", "*", [true, true]),
            ("T", "TAG", " ", [true, true]),
            ("T", "SQL92", "TAGS = 'a'", [true, true]),
            ("%RETRY%g", "TAG", "a", [true, true]),
        ] {
            // The C++ client sends zeros.
            let data = SubscriptionData {
                topic: topic.into(),
                expression_type: kind.into(),
                sub_string: text.into(),
                code_set: vec![0],
                ..Default::default()
            };
            // Java's hash of a single character is its code.
            assert_eq!(b"ab".map(|tag| filter_of(&data).matches(tag.into())), passes, "{topic}: {text}");
        }
    }
}
