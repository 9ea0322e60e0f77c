//! A shard's view of the groups whose members cannot be treated alike, and its count of what such members skip.
//!
//! Control publishes a [`Roster`] for each such group. Members that share offsets but have different filters lose
//! messages: one member's read moves the offset past messages that only another wants. Those are counted as *skipped*,
//! on the queue's owner.
//!
//! A roster has the subscriptions of each member, for a group that broadcasts, disagrees or is strict. A *strict* group
//! requires the same subscriptions of all members, and refuses the reads of others. In any other group, a reader's
//! *rivals* are the differing filters of the members that share its offsets.
use crate::Shard;
use crate::base::error::BrokerError;
use crate::pull_messages::{PropertyFilter, PullAsk};
use hashbrown::HashMap;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::warn;
use uringmq_broker_rules::metadata::roster::Roster;
use uringmq_broker_rules::metadata::snapshot::{Subscription, TopicTable};
use uringmq_proto::body::heartbeat::EXPRESSION_TAG;
use uringmq_proto::codes::response as code;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::types::ConnId;
use uringmq_proto::types::QueueKey;

/// The most pairs of group and topic with a count of their own. The others are counted under [`OTHERS`].
const PAIRS_MAX: usize = 500;
const OTHERS: &str = "*";

/// Numbers of skipped messages, keyed by group and topic.
pub type Skipped = BTreeMap<(Arc<str>, Arc<str>), u64>;

struct Published {
    roster: Arc<Roster>,
    /// The offset up to which each queue's skipped messages are counted, because a range may be scanned again.
    counted_to: HashMap<QueueKey, u64>,
}

#[derive(Default)]
pub struct Rosters {
    by_group: RefCell<HashMap<Arc<str>, Published>>,
    skipped: RefCell<Skipped>,
}

/// The filters of a reader's fellow members that differ from its own.
pub(super) struct Rivals {
    topic: Arc<str>,
    filters: Vec<Arc<Subscription>>,
}

impl Rosters {
    pub fn get(&self, group: &str) -> Option<Arc<Roster>> {
        Some(self.by_group.borrow().get(group)?.roster.clone())
    }

    pub(super) fn set(&self, group: &Arc<str>, roster: Option<Arc<Roster>>) {
        let mut by_group = self.by_group.borrow_mut();
        let counted_to = by_group.remove(group).map(|before| before.counted_to).unwrap_or_default();
        by_group.extend(roster.map(|roster| (group.clone(), Published { roster, counted_to })));
    }

    pub(super) fn forget_skipped(&self, group: &str) {
        self.skipped.borrow_mut().retain(|(counted_group, _), _| **counted_group != *group);
    }

    pub(super) fn drop_deleted(&self, topics: &TopicTable) {
        let mut skipped = self.skipped.borrow_mut();
        skipped.retain(|(_, topic), _| &**topic == OTHERS || topics.get(topic).is_some());
        for published in self.by_group.borrow_mut().values_mut() {
            published.counted_to.retain(|key, _| topics.by_id(key.topic).is_some());
        }
    }

    /// What was skipped in this shard's queues since startup.
    pub fn skipped(&self) -> Skipped {
        self.skipped.borrow().clone()
    }

    /// Marks the queue as counted up to the end of `entry`, for the group of `ask`. Returns false if it was already, or
    /// if the group has no roster any more. `entry.base` is the queue offset of the entry's first message.
    fn mark_counted(&self, ask: &PullAsk, entry: &Entry) -> bool {
        let mut by_group = self.by_group.borrow_mut();
        let Some(published) = by_group.get_mut(&ask.group.name) else { return false };
        let counted_to = published.counted_to.entry(ask.key).or_default();
        let is_first = entry.base >= *counted_to;
        *counted_to = entry.end().max(*counted_to);
        is_first
    }

    /// Adds to a count, and returns the sum.
    fn add_skipped(&self, pair: (Arc<str>, Arc<str>), messages: u64) -> u64 {
        let mut skipped = self.skipped.borrow_mut();
        let fits = skipped.len() < PAIRS_MAX || skipped.contains_key(&pair);
        let total = skipped.entry(if fits { pair } else { (OTHERS.into(), OTHERS.into()) }).or_default();
        *total += messages;
        *total
    }
}

impl Shard {
    /// Checks a pull or a pop against the subscriptions of a strict group.
    ///
    /// # Errors
    /// `NO_PERMISSION` if the group refuses the member on `conn`, or this topic and filter.
    pub fn admit_reader(
        &self,
        conn: ConnId,
        group: &str,
        topic: &str,
        filter: &Subscription,
    ) -> Result<(), BrokerError> {
        let Some(roster) = self.rosters.get(group) else { return Ok(()) };
        match roster.member_refusal(group, conn).or_else(|| roster.filter_refusal(group, topic, filter)) {
            Some(remark) => Err(BrokerError::refused(code::NO_PERMISSION, remark)),
            None => Ok(()),
        }
    }

    /// Returns `None` unless this read may skip messages that another member subscribes to.
    pub(super) fn rivals_of(&self, ask: &PullAsk) -> Option<Rivals> {
        if ask.filter.all && ask.by_properties.is_none() {
            return None;
        }
        let roster = self.rosters.get(&ask.group.name).filter(|roster| roster.disagrees())?;
        let read_topic = self.topics.borrow().by_id(ask.key.topic)?.name.clone();
        // A POP retry topic is read with the subscription to its original topic.
        let topic = names::retried_topic(&ask.group.name, &read_topic).unwrap_or(&read_topic);
        let filters = roster.rival_filters(ask.origin.conn, topic, &ask.filter);
        (!filters.is_empty()).then(|| Rivals { topic: topic.into(), filters })
    }

    /// Counts those of the entries that a read has `passed` over that another member subscribes to.
    pub(super) async fn count_skipped(&self, ask: &PullAsk, passed: impl Iterator<Item = &Entry>) {
        let Some(Rivals { topic, filters }) = self.rivals_of(ask) else { return };
        let mut messages = 0;
        // A hole has no record, and an entry before `readable_from` has an expired one. Nobody could have read those.
        for entry in passed.filter(|entry| !entry.is_hole() && entry.phy >= self.readable_from()) {
            let is_first_skip = self.rosters.mark_counted(ask, entry);
            if is_first_skip && self.matches_any(&filters, entry).await {
                messages += entry.end() - entry.base;
            }
        }
        if messages == 0 {
            return;
        }
        let group = &ask.group.name;
        let total = self.rosters.add_skipped((group.clone(), topic.clone()), messages);
        // Warn only when the total reaches a further power of two, 1 included, so that the log is not flooded.
        let is_new_magnitude = (total - messages).checked_ilog2() < total.checked_ilog2();
        if is_new_magnitude {
            warn!(%group, %topic, peer = %ask.origin.peer, total, "a member skipped messages that another subscribes to");
        }
    }

    /// Whether one of `filters` may want the message. An entry without a tag code counts as a match. The record is read
    /// only if an SQL92 filter has to decide.
    async fn matches_any(&self, filters: &[Arc<Subscription>], entry: &Entry) -> bool {
        let mut by_tag = filters.iter().filter(|filter| filter.expression_type == EXPRESSION_TAG);
        if by_tag.any(|filter| entry.tags().is_none_or(|tags_code| filter.matches(tags_code))) {
            return true;
        }
        let mut by_sql = filters.iter().filter_map(|filter| filter.sql.as_ref()).peekable();
        if by_sql.peek().is_none() {
            return false;
        }
        match self.stored_records(std::iter::once((entry.phy, entry.bytes))).await.pop() {
            Some(Ok(Some(stored))) => by_sql.any(|sql| PropertyFilter::Sql(sql.expression.clone()).matches(&stored)),
            // The record is unreadable. It is skipped all the same, and may have been wanted.
            _ => true,
        }
    }
}
