//! Sums the lag of each lite group over its lite topics. There may be millions of lite topics, so a report has only the
//! sum, under the name of the parent topic.
use super::backlog::{self, Position};
use hashbrown::HashMap;
use std::sync::Arc;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queue_info::bounds;
use uringmq_monitor::report::{Scope, Subscription};
use uringmq_monitor::survey::Offset;
use uringmq_proto::names;

/// The total lag of each lite group, keyed by group name.
#[derive(Default)]
pub(super) struct LiteLags(HashMap<Arc<str>, Subscription>);

/// Returns the parent topic if `row` is a lite group's offset on one of its lite topics and the parent is in `scope`.
pub(super) fn parent_of(owner: &Shard, row: &Offset, scope: &Scope) -> Option<Arc<str>> {
    let (topics, groups) = (owner.topics.borrow(), owner.groups.borrow());
    let (parent, _) = names::lite_parts(&topics.by_id(row.key.topic)?.name)?;
    let counts =
        row.committed.is_some() && scope.has_topic(parent) && backlog::is_lite_parent(groups.get(&row.group)?, parent);
    if !counts {
        return None;
    }
    topics.get(parent).map(|topic| topic.name.clone())
}

impl LiteLags {
    pub(crate) fn add_queue(&mut self, owner: &Shard, parent: Arc<str>, row: Offset, at: &Position) {
        let lag = bounds(owner, row.key).1.saturating_sub(at.consumed);
        self.add(Subscription {
            lag: Some(lag),
            in_flight: (at.delivered - at.consumed).min(lag),
            age_ms: row.oldest_ms.map(|stored_ms| (owner.now_ms() - stored_ms).max(0)),
            group: row.group,
            topic: parent,
            ..Subscription::default()
        });
    }

    pub(crate) fn add(&mut self, more: Subscription) {
        match self.0.get_mut(&more.group) {
            Some(sum) => {
                sum.lag = sum.lag.zip(more.lag).map(|(sum, more)| sum + more);
                sum.in_flight += more.in_flight;
                sum.age_ms = sum.age_ms.max(more.age_ms);
            }
            None => drop(self.0.insert(more.group.clone(), more)),
        }
    }

    pub(crate) fn into_rows(self) -> impl Iterator<Item = Subscription> {
        self.0.into_values()
    }
}
