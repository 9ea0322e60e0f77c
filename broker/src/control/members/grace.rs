//! What a group keeps for `memberGraceMillis` on behalf of absent members: their share of the queues after the broker
//! has restarted, and the subscriptions of a strict group. All times are steady.
//!
//! Consumers divide the queues by the list of client ids that the broker returns. After a restart, members reconnect
//! one by one, and the first would take all queues. So the list also has the *awaited* members, until they return or
//! the grace period ends.
//!
//! A *strict* group requires the same [`Terms`] of all members, and *admits* only those that have them. The
//! longest-serving member sets the terms. `members.rs` keeps one [`Grace`] for each such group, and calls
//! [`Grace::update`] after each change.
use std::collections::BTreeSet;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes::Strictness;
use uringmq_broker_rules::metadata::clients::{ConsumerGroup, Member};
use uringmq_broker_rules::metadata::subscriptions::Terms;
use uringmq_proto::types::ConnId;

#[derive(Default)]
pub(super) struct Grace {
    awaited: Option<Awaited>,
    required: Option<Required>,
}

/// The members that were connected before the broker's restart, and have not returned yet.
struct Awaited {
    ids: BTreeSet<Arc<str>>,
    until_ms: i64,
    /// Whether any of those members has reconnected. Until then, the consumers may all have been restarted too, under
    /// new ids. So the missing ones get no share of the queues yet, which would only keep the newcomers waiting.
    has_one_returned: bool,
}

/// The terms of a strict group.
struct Required {
    terms: Arc<Terms>,
    basis: Basis,
}

#[derive(Clone, Copy)]
enum Basis {
    /// This member has the terms.
    Member(ConnId),
    /// No member has them. They hold until this time, so that a refused member cannot take over during a reconnect.
    Until(i64),
}

fn members_of(group: Option<&ConsumerGroup>) -> impl Iterator<Item = &Member> {
    group.into_iter().flat_map(ConsumerGroup::subscribers)
}

impl Required {
    fn of(member: &Member) -> Self {
        Required { terms: member.subscriptions.terms.clone(), basis: Basis::Member(member.client.conn) }
    }

    fn of_first_member(group: Option<&ConsumerGroup>) -> Option<Self> {
        let known = members_of(group).filter(|member| member.subscriptions.are_known());
        known.min_by_key(|member| member.seniority).map(Required::of)
    }

    /// Returns the requirement for the group's present members, or `None` if it has lapsed.
    fn renewed(self, group: Option<&ConsumerGroup>, now_ms: i64, grace_ms: i64) -> Option<Self> {
        let mut kinds = group.into_iter().flat_map(ConsumerGroup::one_of_each_kind);
        if let Some(holder) = kinds.find(|member| member.subscriptions.terms == self.terms) {
            return Some(Required::of(holder));
        }
        let until_ms = match self.basis {
            Basis::Until(until_ms) => until_ms,
            Basis::Member(conn) => match group.and_then(|group| group.member(conn)) {
                // The member that had the terms is still here, with other subscriptions, and no other member has the
                // old ones. So the group as a whole has changed them.
                Some(member) if member.subscriptions.are_known() => return Some(Required::of(member)),
                // That member has left, or names no topic. The grace period begins.
                _ => now_ms + grace_ms,
            },
        };
        (now_ms < until_ms).then_some(Required { basis: Basis::Until(until_ms), ..self })
    }
}

impl Grace {
    /// The state after a restart, from the saved members and terms. Both hold until `until_ms`.
    pub(crate) fn resumed(ids: BTreeSet<Arc<str>>, required: Option<Arc<Terms>>, until_ms: i64) -> Self {
        Grace {
            awaited: Some(Awaited { ids, until_ms, has_one_returned: false }),
            required: required.map(|terms| Required { terms, basis: Basis::Until(until_ms) }),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.awaited.is_none() && self.required.is_none()
    }

    pub(crate) fn required(&self) -> Option<Arc<Terms>> {
        self.required.as_ref().map(|required| required.terms.clone())
    }

    /// When the next grace period ends. After [`Grace::update`], that is in the future.
    pub(crate) fn due_ms(&self) -> Option<i64> {
        let lapses_ms = match self.required {
            Some(Required { basis: Basis::Until(until_ms), .. }) => Some(until_ms),
            _ => None,
        };
        self.awaited.iter().map(|awaited| awaited.until_ms).chain(lapses_ms).min()
    }

    /// Follows a change of the group or of the time. Returns whether the members must divide the queues again.
    pub(crate) fn update(
        &mut self,
        group: Option<&ConsumerGroup>,
        strictness: Strictness,
        now_ms: i64,
        grace_ms: i64,
    ) -> bool {
        let has_freed_queues = self.update_awaited(group, now_ms);
        let terms_before = self.required();
        let previous = self.required.take();
        if strictness != Strictness::Never {
            let renewed = previous.and_then(|required| required.renewed(group, now_ms, grace_ms));
            let is_due = strictness == Strictness::Always || group.is_some_and(ConsumerGroup::disagrees);
            self.required = if is_due {
                renewed.or_else(|| Required::of_first_member(group))
            } else {
                // Terms whose holder is away outlast the conflict, so that a refused member cannot take over meanwhile.
                renewed.filter(|required| matches!(required.basis, Basis::Until(_)))
            };
        }
        has_freed_queues || self.required() != terms_before
    }

    /// Stops awaiting the members that have returned, and all of them once the time is over. Returns whether that frees
    /// queues that were kept for missing members.
    fn update_awaited(&mut self, group: Option<&ConsumerGroup>, now_ms: i64) -> bool {
        if let Some(awaited) = &mut self.awaited {
            for member in members_of(group) {
                awaited.has_one_returned |= awaited.ids.remove(&member.client.client_id);
            }
        }
        let ended = self.awaited.take_if(|awaited| awaited.ids.is_empty() || awaited.until_ms <= now_ms);
        ended.is_some_and(|awaited| awaited.has_one_returned && !awaited.ids.is_empty())
    }

    /// Returns whether the client was awaited.
    pub(crate) fn stop_awaiting(&mut self, client_id: &str) -> bool {
        self.awaited.as_mut().is_some_and(|awaited| awaited.ids.remove(client_id))
    }

    fn admits(&self, member: &Member) -> bool {
        self.required.as_ref().is_none_or(|required| !required.terms.refuses(&member.subscriptions))
    }

    /// The sorted ids of the admitted and the awaited members.
    pub(crate) fn sharing_ids(&self, group: &ConsumerGroup) -> Vec<String> {
        let admitted = group.subscribers().filter(|member| self.admits(member)).map(|member| &member.client.client_id);
        let awaited = self.awaited.iter().filter(|awaited| awaited.has_one_returned).flat_map(|awaited| &awaited.ids);
        BTreeSet::from_iter(admitted.chain(awaited)).into_iter().map(|id| id.to_string()).collect()
    }

    /// The ids that the next start would await if the broker restarted now. Members that broadcast, and gRPC clients,
    /// read all queues, and so have no share to keep.
    pub(crate) fn ids_to_await(&self, group: Option<&ConsumerGroup>) -> BTreeSet<Arc<str>> {
        let has_queues = |member: &&Member| {
            self.admits(member) && !member.subscriptions.is_broadcasting && !member.subscriptions.are_from_gateway()
        };
        let mut ids = BTreeSet::from_iter(members_of(group).filter(has_queues).map(|it| it.client.client_id.clone()));
        // If only newcomers are connected, they have replaced the awaited members.
        if let Some(awaited) = &self.awaited
            && (awaited.has_one_returned || ids.is_empty())
        {
            ids.extend(awaited.ids.iter().cloned());
        }
        ids
    }
}
