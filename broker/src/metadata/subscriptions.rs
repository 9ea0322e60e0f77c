//! The subscriptions of one member of a consumer group, and the form in which members are compared.
use crate::metadata::snapshot::{Sql, Subscription};
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tracing::warn;
use uringmq_filter::{Expression, TEXT_BYTES_MAX};
use uringmq_proto::body::heartbeat::{
    ConsumerData, EXPRESSION_SQL92, EXPRESSION_TAG, MessageModel, SUB_ALL, SubscriptionData,
};
use uringmq_proto::message;
use uringmq_proto::names::RETRY_PREFIX;

/// A subscription to one topic, as the client sent it and compiled.
#[derive(Debug)]
pub(crate) struct Subscribed {
    pub data: SubscriptionData,
    pub filter: Arc<Subscription>,
    /// See [`normal_form`].
    pub form: Arc<str>,
}

impl Subscribed {
    /// Returns the subscription after a heartbeat with `data`. An older version than the `known` one is ignored.
    fn after(known: Option<&Arc<Self>>, data: &SubscriptionData) -> Arc<Self> {
        if let Some(known) = known.filter(|known| known.data.sub_version > data.sub_version || known.data == *data) {
            return known.clone();
        }
        let filter = filter_of(data, known.and_then(|known| known.filter.sql.clone()));
        Arc::new(Subscribed { data: data.clone(), form: normal_form(&filter).into(), filter: Arc::new(filter) })
    }
}

/// What the members of a group must have in common.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// The [`normal_form`] of each topic's filter. Retry topics are left out, because only some clients name them.
    pub filters: BTreeMap<String, Arc<str>>,
    /// A short description of the filters and the message model, by which terms are compared. Empty without filters.
    pub text: Arc<str>,
}

impl PartialEq for Terms {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Terms {
    fn of(topics: &BTreeMap<String, Arc<Subscribed>>, is_broadcasting: bool) -> Self {
        const CHARS_MAX: usize = 300;
        let own = topics.iter().filter(|(topic, _)| !topic.starts_with(RETRY_PREFIX));
        let filters = BTreeMap::from_iter(own.map(|(topic, subscribed)| (topic.clone(), subscribed.form.clone())));
        let mut text = Vec::from_iter(filters.iter().map(|(topic, form)| format!("{topic} ({form})"))).join(", ");
        if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
            text = format!("{}… #{:x}", &text[..end], message::java_hash(&text, 0));
        }
        if is_broadcasting && !filters.is_empty() {
            text += " by broadcast";
        }
        Terms { filters, text: text.into() }
    }

    /// Whether a group with these terms refuses a member.
    pub fn refuses(&self, member: &Subscriptions) -> bool {
        member.are_known() && *member.terms != *self
    }
}

/// All subscriptions of one member.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    pub topics: BTreeMap<String, Arc<Subscribed>>,
    pub is_broadcasting: bool,
    pub terms: Arc<Terms>,
}

impl Subscriptions {
    /// Returns the subscriptions after a full heartbeat, or `None` if it changes nothing.
    pub fn after(&self, heard: &ConsumerData) -> Option<Self> {
        let update =
            |data: &SubscriptionData| (data.topic.clone(), Subscribed::after(self.topics.get(&data.topic), data));
        let topics = BTreeMap::from_iter(heard.subscription_data_set.iter().map(update));
        let is_broadcasting = heard.message_model == MessageModel::Broadcasting;
        let has_same_topics = topics.values().map(Arc::as_ptr).eq(self.topics.values().map(Arc::as_ptr));
        if has_same_topics && is_broadcasting == self.is_broadcasting {
            return None;
        }
        Some(Subscriptions { terms: Arc::new(Terms::of(&topics, is_broadcasting)), topics, is_broadcasting })
    }

    /// False until the member has named a topic. Such a member disagrees with nobody.
    pub fn are_known(&self) -> bool {
        !self.terms.filters.is_empty()
    }

    /// Whether the member is a gRPC client, which pops from all queues and may be connected through several gateways.
    /// Only a gateway sends subscriptions without versions.
    pub fn are_from_gateway(&self) -> bool {
        self.are_known() && self.topics.values().all(|subscribed| subscribed.data.sub_version == 0)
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

/// Compiles a subscription into a tag or SQL92 filter. `old`, the previous SQL92 expression, is kept if the new text
/// does not compile. Retry topics get no tag filter, which could drop messages that the group has already accepted from
/// their original topic.
pub(super) fn filter_of(data: &SubscriptionData, old: Option<Sql>) -> Subscription {
    let sql = if data.expression_type == EXPRESSION_SQL92 {
        match Expression::parse(&data.sub_string) {
            Ok(expression) => Some(Sql { expression: Arc::new(expression), version: data.sub_version }),
            Err(e) => {
                warn!(topic = data.topic, expression = data.sub_string, error = %e, "failed to compile subscription expression");
                old
            }
        }
    } else {
        None
    };
    let tag = data.is_tag();
    let everything = !tag
        || data.class_filter_mode
        || data.sub_string.trim().is_empty()
        || data.takes_all()
        || data.topic.starts_with(RETRY_PREFIX);
    let mut codes = Vec::new();
    if !everything {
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
        expression_type: if data.expression_type.is_empty() { "TAG".into() } else { data.expression_type.clone() },
        expression: data.sub_string.clone(),
        codes,
        all: everything,
        sql,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(kind: &str, text: &str) -> String {
        let data = SubscriptionData { expression_type: kind.into(), sub_string: text.into(), ..Default::default() };
        normal_form(&filter_of(&data, None))
    }

    #[test]
    fn the_normal_form_ignores_only_spelling() {
        assert_eq!([form("TAG", "a||b"), form("", " b || a||b||")], ["a || b"; 2]);
        assert_eq!([form("TAG", "*"), form("TAG", "")], ["*"; 2]);
        assert_eq!(form("SQL92", "Ab>1 and /* c */ b='x  y'"), "SQL92: Ab > 1 AND b = 'x  y'");
        assert_ne!(form("SQL92", "a"), form("TAG", "a"));
    }
}
