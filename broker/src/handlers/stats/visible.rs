//! Limits a report to the topics and groups that its user has rights on, for a user without rights on the cluster.
use crate::access::Sender;
use crate::base::pace::{STATISTICS_ROWS, yield_periodically};
use crate::control::Control;
use crate::shard::Shard;
use std::collections::HashSet;
use std::sync::Arc;
use uringmq_monitor::conflicts::{Conflict, Kind};
use uringmq_monitor::report::{Group, Node, Report, Scope};
use uringmq_monitor::survey::Survey;
use uringmq_security::acl::Actions;

/// Replaces the subscriptions of all members of a group, if one of them names a topic that the user may not see.
const HIDDEN_SUBSCRIPTIONS: &str = "(hidden)";

/// The names in a survey that one user may see.
#[derive(Default)]
pub(super) struct Visible {
    topics: HashSet<Arc<str>>,
    groups: HashSet<Arc<str>>,
    /// The visible groups whose members may subscribe to other topics too.
    wider_groups: HashSet<Arc<str>>,
}

impl Visible {
    /// Must run on shard 0.
    pub async fn in_survey(shard: &Shard, sender: &Sender, survey: &Survey) -> Self {
        let mut visible = Visible::default();
        for (index, (_, topic)) in survey.topics.iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            if sees_topic(shard, sender, &topic.name) {
                visible.topics.insert(topic.name.clone());
            }
        }
        for (index, group) in survey.report.groups.iter().enumerate() {
            yield_periodically(index, STATISTICS_ROWS).await;
            if sender.check(shard, |judge| judge.group(&group.name, Actions::SUB | Actions::GET)).is_err() {
                continue;
            }
            visible.groups.insert(group.name.clone());
            if !sees_subscriptions(shard, sender, group) {
                visible.wider_groups.insert(group.name.clone());
            }
        }
        visible
    }

    /// Drops a conflict of another group, and replaces a text that could name another topic.
    pub fn conflict(&self, conflict: Conflict) -> Option<Conflict> {
        self.groups.get(&conflict.group)?;
        let is_wider = self.wider_groups.contains(&conflict.group);
        let text = match conflict.kind {
            // These two can name topics that no present member subscribes to.
            Kind::Refused => "The group refuses members whose subscriptions differ.",
            Kind::Skipped => "Members have skipped messages that other members subscribe to.",
            Kind::Subscriptions if is_wider => "The members' subscriptions differ.",
            Kind::UntakenReset if is_wider => "An offset reset has not been taken by all members.",
            _ => return Some(conflict),
        };
        Some(Conflict::new(&conflict.group, conflict.kind, text.to_owned()))
    }

    /// Removes all else from a report, and returns whether its sums may now be too small. The cost grows with the
    /// tables.
    pub fn restrict(&self, report: &mut Report, scope: &Scope) -> bool {
        let Node { cluster, name, id, now_time, .. } = std::mem::take(&mut report.node);
        report.node = Node { cluster, name, id, now_time, ..Node::default() };
        let subscriptions = report.subscriptions.len();
        report.subscriptions.retain(|row| self.groups.contains(&row.group) && self.topics.contains(&row.topic));
        report.topics.retain(|topic| self.topics.contains(&topic.name));
        report.groups.retain(|group| self.groups.contains(&group.name));
        for group in &mut report.groups {
            group.forbidden_topics.retain(|topic| self.topics.contains(topic.as_str()));
            if self.wider_groups.contains(&group.name) {
                group.members.iter_mut().for_each(|member| member.subscribes = HIDDEN_SUBSCRIPTIONS.into());
            }
        }
        !matches!(scope, Scope::Group(_)) || report.subscriptions.len() < subscriptions
    }
}

fn sees_topic(shard: &Shard, sender: &Sender, topic: &str) -> bool {
    sender.check(shard, |judge| judge.topic(topic, Actions::SUB | Actions::GET)).is_ok()
}

/// Whether the members, both as surveyed and as they are now, subscribe only to topics that the user may see.
fn sees_subscriptions(shard: &Shard, sender: &Sender, group: &Group) -> bool {
    let clients = shard.get::<Control>().clients.borrow();
    let members = clients.group(&group.name).into_iter().flat_map(|online| online.subscribers());
    let mut checked = HashSet::new();
    for terms in members.map(|member| &member.subscriptions.terms) {
        if checked.insert(&terms.text) && !terms.filters.keys().all(|topic| sees_topic(shard, sender, topic)) {
            return false;
        }
    }
    group.members.iter().all(|member| checked.contains(&member.subscribes))
}
