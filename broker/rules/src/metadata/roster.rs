//! The snapshot of a group whose members cannot be treated alike: they broadcast, they disagree, or the group is strict.
//!
//! Control builds it from the members (`control/members.rs`), and the shards check pulls and pops against it
//! (`broker/shard/src/rosters.rs`). Members *disagree* if their [`Terms`] differ. Those that share offsets then skip
//! each other's messages, and their subscriptions are *rivals*. A *strict* group prevents that: it admits only the
//! members that have the terms it requires.
//!
//! A member's *terms* are its filter on each topic, and whether it broadcasts. A member is *known* once it has named a
//! topic. Retry topics are never compared, because only some clients name them.
use crate::metadata::attributes::STRICT;
use crate::metadata::clients::{ConsumerGroup, Member};
use crate::metadata::snapshot::Subscription;
use crate::metadata::subscriptions::{Subscribed, Subscriptions, Terms, normal_form};
use hashbrown::HashSet;
use std::sync::Arc;
use uringmq_base::shared_map::SharedMap;
use uringmq_proto::names::RETRY_PREFIX;
use uringmq_proto::types::ConnId;

/// The most distinct subscriptions against which a skipped message is tested.
const RIVALS_MAX: usize = 16;

pub struct Roster {
    /// The members that have named their topics.
    pub members: SharedMap<ConnId, Arc<Subscriptions>>,
    /// Whether all of them, admitted or not, have the same terms.
    pub is_uniform: bool,
    /// The terms that a strict group requires.
    required: Option<Arc<Terms>>,
    /// One of each kind of subscriptions, if admitted members disagree. Broadcasting members alone may differ freely.
    rivals: Vec<Arc<Subscriptions>>,
}

impl Roster {
    /// Returns `None` if the shards need no roster, because the group's merged subscriptions hold for every member.
    /// `group` is `None` while no member is connected, and `required` holds the terms of a strict group.
    pub fn of(group: Option<&ConsumerGroup>, required: Option<Arc<Terms>>) -> Option<Self> {
        let is_known = |member: &&Member| member.subscriptions.are_known();
        let known = || group.into_iter().flat_map(ConsumerGroup::one_of_each_kind).filter(is_known);
        // There are no rivals in a strict group, which refuses them, nor among members that all broadcast, since each
        // of those has its own offsets. Both kinds of group still need a roster.
        let mut rivals = Vec::new();
        if required.is_none() && known().any(|member| !member.subscriptions.is_broadcasting) {
            let mut seen = HashSet::new();
            let distinct = known().map(|member| &member.subscriptions).filter(|&own| seen.insert(&*own.terms.text));
            rivals.extend(distinct.take(RIVALS_MAX).cloned());
            let all_agree = rivals.len() == 1;
            if all_agree {
                return None;
            }
        }
        if required.is_none() && known().next().is_none() {
            return None;
        }
        let members = group.map(ConsumerGroup::known_subscriptions).unwrap_or_default();
        let is_uniform = known().zip(known().skip(1)).all(|(a, b)| a.subscriptions.terms == b.subscriptions.terms);
        Some(Roster { members, is_uniform, required, rivals })
    }

    pub fn disagrees(&self) -> bool {
        !self.rivals.is_empty()
    }

    /// Returns the filters on `topic` that differ from `filter`, among the members that share their offsets with the
    /// reader on `conn`.
    pub fn rival_filters(&self, conn: ConnId, topic: &str, filter: &Subscription) -> Vec<Arc<Subscription>> {
        if topic.starts_with(RETRY_PREFIX) || self.members.get(&conn).is_some_and(|own| own.is_broadcasting) {
            return Vec::new();
        }
        let form = normal_form(filter);
        let theirs = self.rivals.iter().filter(|rival| !rival.is_broadcasting).filter_map(|rival| rival.get(topic));
        theirs.filter(|rival| rival.form() != form).map(Subscribed::filter).collect()
    }

    /// Returns the remark with which a strict group refuses the member on `conn`, if it does.
    pub fn member_refusal(&self, group: &str, conn: ConnId) -> Option<String> {
        let required = self.required.as_ref()?;
        let own = self.members.get(&conn).filter(|own| required.refuses(own))?;
        Some(refusal(group, required, &own.terms.text))
    }

    /// As [`Roster::member_refusal`] for the filter of one request, whose sender need not have sent a heartbeat.
    pub fn filter_refusal(&self, group: &str, topic: &str, filter: &Subscription) -> Option<String> {
        let required = self.required.as_ref()?;
        if topic.starts_with(RETRY_PREFIX) {
            return None;
        }
        let form = normal_form(filter);
        let agrees = required.filters.get(topic).is_some_and(|wanted| **wanted == *form);
        (!agrees).then(|| refusal(group, required, &format!("{topic} ({form:.300})")))
    }
}

fn refusal(group: &str, required: &Terms, asked: &str) -> String {
    let terms = &required.text;
    format!("the consumer group[{group}] subscribes to {terms}, not to {asked}; its members must agree ({STRICT})")
}

#[cfg(test)]
mod tests;
