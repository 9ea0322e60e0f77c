//! Limits a report to the topics and groups that its user has rights on, for a user without rights on the cluster.
//!
//! `report.rs` responds to `GET_BROKER_REPORT` in these steps:
//!
//! 1. The shards copy their rows into a [`Survey`]. The request's [`Scope`] selects them: all, or those of one topic or
//!    group.
//! 2. [`Visible::in_survey`] checks the user's rights on each name in the survey.
//! 3. [`Visible::conflict`] filters the response's [`Conflict`]s. Each is a sentence about a problem among the members
//!    of a group, and may name topics.
//! 4. Another thread joins the survey's rows into a [`Report`], and calls [`Visible::restrict`] on it.
//!
//! A topic is *hidden* if the user has no right on it. No part of the response may name a hidden topic.
use crate::access::Sender;
use crate::handlers::Services;
use std::collections::HashSet;
use std::sync::Arc;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::report::{Group, Member, Node, Report, Scope};
use uringmq_monitor::survey::Survey;
use uringmq_security::acl::Actions;

/// Replaces the subscriptions of all members of a group, if one of them may name a hidden topic.
const HIDDEN_SUBSCRIPTIONS: &str = "(hidden)";

/// The names in a survey that one user may see.
#[derive(Default)]
pub(super) struct Visible {
    topics: HashSet<Arc<str>>,
    groups: HashSet<Arc<str>>,
    /// The visible groups whose members may subscribe to hidden topics.
    groups_with_hidden_topics: HashSet<Arc<str>>,
}

/// Whether a client gets true sums if it adds up the rows of a restricted report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sums {
    Complete,
    MayBeTooSmall,
}

impl Visible {
    /// Must run on shard 0, which has the members of the groups.
    pub(crate) async fn in_survey(services: &Services, sender: &Sender, survey: &Survey) -> Self {
        let mut visible = Visible::default();
        for (index, (_, topic)) in survey.topics.iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            if sees_topic(services, sender, &topic.name) {
                visible.topics.insert(topic.name.clone());
            }
        }
        // Groups need no join, so the survey has them in their final form already.
        for (index, group) in survey.report.groups.iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            if !sees_group(services, sender, &group.name) {
                continue;
            }
            visible.groups.insert(group.name.clone());
            if !sees_subscriptions(services, sender, group) {
                visible.groups_with_hidden_topics.insert(group.name.clone());
            }
        }
        visible
    }

    /// Drops a conflict of a group that the user may not see, and replaces a text that could name a hidden topic.
    pub(crate) fn conflict(&self, conflict: Conflict) -> Option<Conflict> {
        if !self.groups.contains(&conflict.group) {
            return None;
        }
        let has_hidden_topics = self.groups_with_hidden_topics.contains(&conflict.group);
        let text = match conflict.kind {
            // These name no topic.
            Kind::ClientId | Kind::RateLimit => return Some(conflict),
            // These name only topics that present members subscribe to, and those were checked.
            Kind::Subscriptions | Kind::UntakenReset if !has_hidden_topics => return Some(conflict),
            Kind::Subscriptions => "The members' subscriptions differ.",
            Kind::UntakenReset => "An offset reset has not been taken by all members.",
            // These can name topics that no present member subscribes to, so they are always replaced.
            Kind::Refused => "The group refuses members whose subscriptions differ.",
            Kind::Skipped => "Members have skipped messages that other members subscribe to.",
            Kind::Unknown => return None,
        };
        Some(Conflict::new(&conflict.group, conflict.kind, text.to_owned()))
    }

    /// Removes from a report what the user may not see. The cost grows with the tables.
    pub(crate) fn restrict(&self, report: &mut Report, scope: &Scope) -> Sums {
        // The patterns here and in `restrict_group` name every field, so that a new one does not compile until
        // someone has decided who may see it.
        let Report { node, topics, subscriptions, groups, omitted: _ } = report;
        // Of the broker itself, the user sees only which one it is, and its clock.
        let Node { cluster, name, id, now_time, .. } = std::mem::take(node);
        *node = Node { cluster, name, id, now_time, ..Node::default() };
        let all_subscriptions = subscriptions.len();
        subscriptions.retain(|row| self.groups.contains(&row.group) && self.topics.contains(&row.topic));
        topics.retain(|topic| self.topics.contains(&topic.name));
        groups.retain(|group| self.groups.contains(&group.name));
        for group in groups {
            self.restrict_group(group);
        }
        // A group's sums are those of its subscriptions. Any other scope counts as incomplete even if nothing was
        // removed, so the result does not show whether the broker has further topics or groups.
        let has_all_subscriptions = subscriptions.len() == all_subscriptions;
        if matches!(scope, Scope::Group(_)) && has_all_subscriptions { Sums::Complete } else { Sums::MayBeTooSmall }
    }

    /// Removes the names of hidden topics from a group that the user may see.
    fn restrict_group(&self, group: &mut Group) {
        let Group { name, forbidden_topics, members, is_system: _, is_disabled: _, mode: _, member_count: _ } = group;
        forbidden_topics.retain(|topic| self.topics.contains(topic.as_str()));
        if !self.groups_with_hidden_topics.contains(&*name) {
            return;
        }
        for Member { subscribes, id: _, address: _, language: _, version: _, connection: _ } in members {
            *subscribes = HIDDEN_SUBSCRIPTIONS.into();
        }
    }
}

/// Either of the two rights is enough, here and in [`sees_group`].
fn sees_topic(services: &Services, sender: &Sender, topic: &str) -> bool {
    sender.check(services.access, |judge| judge.topic(topic, Actions::SUB | Actions::GET)).is_ok()
}

fn sees_group(services: &Services, sender: &Sender, group: &str) -> bool {
    sender.check(services.access, |judge| judge.group(group, Actions::SUB | Actions::GET)).is_ok()
}

/// Whether the members of the `surveyed` group subscribe to no hidden topic.
///
/// The survey has a member's subscriptions only as a text for display. So this checks the topics of the members as they
/// are now. They may have changed since the survey, so it then requires each surveyed text to be one of theirs.
fn sees_subscriptions(services: &Services, sender: &Sender, surveyed: &Group) -> bool {
    let clients = services.control.local().clients.borrow();
    let present_members = clients.group(&surveyed.name).into_iter().flat_map(|online| online.subscribers());
    let mut visible_texts = HashSet::new();
    for terms in present_members.map(|member| &member.subscriptions.terms) {
        // Most members have the same subscriptions, which need only one check.
        if visible_texts.contains(&terms.text) {
            continue;
        }
        if !terms.filters.keys().all(|topic| sees_topic(services, sender, topic)) {
            return false;
        }
        visible_texts.insert(terms.text.clone());
    }
    surveyed.members.iter().all(|member| visible_texts.contains(&member.subscribes))
}
