//! The tables that the control role publishes to every shard. Entries are immutable and shared. Each shard has its own
//! index of topics and groups, which it patches in place unless a task still holds it as a snapshot.
use crate::metadata::attributes;
use hashbrown::HashMap;
use std::sync::Arc;
use uringmq_filter::{Expression, bloom};
use uringmq_proto::body::filter::ConsumerFilterData;
use uringmq_proto::body::group::SubscriptionGroupConfig;
use uringmq_proto::body::heartbeat::ConsumeFromWhere;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::TopicId;

/// An immutable snapshot of one topic, shared by all shards.
#[derive(Debug)]
pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    pub config: TopicConfig,
}

impl Topic {
    /// The topic's consume queue format: plain or batch.
    pub fn form(&self) -> QueueType {
        attributes::form_of(&self.config)
    }
}

/// A shard's index of all topics. A deleted and recreated topic gets a new id.
#[derive(Clone, Debug, Default)]
pub struct TopicTable {
    pub by_name: HashMap<Arc<str>, Arc<Topic>>,
    /// Topics that have queues but no configuration. Their queues are kept, but clients see only the light queues among
    /// them.
    pub unlisted: HashMap<Arc<str>, Arc<Topic>>,
    /// The topics, indexed by id; `None` for a deleted topic. It never shrinks, so walks use `Shard::each_topic`.
    pub by_id: Vec<Option<Arc<Topic>>>,
}

/// The new state of one topic id, to be applied to each shard's table.
#[derive(Debug)]
pub struct TopicChange {
    pub id: TopicId,
    /// The updated topic; `None` if it was deleted.
    pub topic: Option<Arc<Topic>>,
    /// Whether clients can see the topic, so that it belongs in `TopicTable::by_name`.
    pub visible: bool,
    pub unlisted: bool,
}

impl TopicTable {
    /// Applies a change and returns the id's previous topic. Changes must be applied in id order, so that a name is
    /// freed before it is reused.
    pub fn change(&mut self, change: &TopicChange) -> Option<Arc<Topic>> {
        let at = change.id.0 as usize;
        self.by_id.resize(self.by_id.len().max(at + 1), None);
        let old = std::mem::replace(&mut self.by_id[at], change.topic.clone());
        for (table, belongs) in [(&mut self.by_name, change.visible), (&mut self.unlisted, change.unlisted)] {
            old.as_ref().and_then(|old| table.remove(&old.name));
            if belongs && let Some(topic) = &change.topic {
                table.insert(topic.name.clone(), topic.clone());
            }
        }
        old
    }
    pub fn get(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name)
    }
    /// Looks up a topic, including unlisted topics, which have queues but no configuration.
    pub fn stored(&self, name: &str) -> Option<&Arc<Topic>> {
        self.get(name).or_else(|| self.unlisted.get(name))
    }
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(id.0 as usize)?.as_ref()
    }
}

/// A group's compiled subscription to one topic.
#[derive(Clone, Debug)]
pub struct Subscription {
    pub version: i64,
    /// The subscription's expression type, such as `SQL92`. The default is `TAG`.
    pub expression_type: String,
    pub expression: String,
    /// The hash codes of the subscribed tags. If this is empty and `all` is false, no message matches.
    pub codes: Vec<i32>,
    /// Whether every tag matches: the expression is `*`, empty or absent, or its type is not `TAG`.
    pub all: bool,
    /// The compiled expression of a valid SQL92 subscription.
    pub sql: Option<Sql>,
}

/// A compiled SQL92 subscription.
#[derive(Clone, Debug)]
pub struct Sql {
    pub expression: Arc<Expression>,
    /// The subscription's version when it was compiled. A newer text that does not compile leaves the older expression
    /// in place.
    pub version: i64,
}

impl Subscription {
    pub fn everything() -> Self {
        Subscription {
            version: 0,
            expression_type: "TAG".into(),
            expression: "*".into(),
            codes: Vec::new(),
            all: true,
            sql: None,
        }
    }
    /// Whether a consume queue entry's tag hash matches. Hashes can collide, so the client compares the tag text too.
    pub fn matches(&self, tags_code: i64) -> bool {
        self.all || self.codes.contains(&(tags_code as i32))
    }
}

/// The groups' SQL92 filters, used to compute each message's filter bitmap.
#[derive(Debug, Default)]
pub struct FilterTable {
    pub map_bytes: usize,
    /// The filters, keyed by topic and then by group.
    pub by_topic: HashMap<Arc<str>, HashMap<Arc<str>, Arc<GroupFilter>>>,
}

#[derive(Debug)]
pub struct GroupFilter {
    pub data: ConsumerFilterData,
    pub expression: Arc<Expression>,
}

impl FilterTable {
    pub fn get(&self, topic: &str, group: &str) -> Option<&Arc<GroupFilter>> {
        self.by_topic.get(topic)?.get(group)
    }
    /// Computes the filter bitmap of a message with these properties. It is empty if no group filters the topic.
    pub fn map_of<'m>(&self, topic: &str, property: impl Fn(&str) -> Option<&'m str>) -> Box<[u8]> {
        let Some(groups) = self.by_topic.get(topic) else { return Box::default() };
        let mut map = vec![0; self.map_bytes];
        for filter in groups.values().filter(|filter| filter.expression.matches(&property)) {
            bloom::set(&mut map, &filter.data.bloom_filter_data.bit_pos);
        }
        map.into()
    }
}

impl GroupFilter {
    /// Whether the bitmap proves that a message stored at `stored_ms` does not match. False if the bitmap is empty, has
    /// a different length, or predates the filter.
    pub fn excludes(&self, stored_ms: i64, map: &[u8]) -> bool {
        let bits = &self.data.bloom_filter_data;
        stored_ms > self.data.born_time && map.len() * 8 == bits.bit_num as usize && !bloom::is_set(map, &bits.bit_pos)
    }
}

#[derive(Debug)]
pub struct Group {
    pub name: Arc<str>,
    pub config: SubscriptionGroupConfig,
    /// The group's live state; `Some` while at least one consumer is registered by heartbeat.
    pub online: Option<OnlineGroup>,
    /// The topics that the group may not read, as set by `UPDATE_AND_GET_GROUP_FORBIDDEN`.
    pub forbidden: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct OnlineGroup {
    pub broadcasting: bool,
    /// Where the members want to begin, if they are push consumers. Others send a constant.
    pub from_where: Option<ConsumeFromWhere>,
    pub subscriptions: HashMap<Arc<str>, Arc<Subscription>>,
}

#[derive(Clone, Debug, Default)]
pub struct GroupTable {
    pub by_name: HashMap<Arc<str>, Arc<Group>>,
}

impl GroupTable {
    pub fn get(&self, name: &str) -> Option<&Arc<Group>> {
        self.by_name.get(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BORN_MS: i64 = 100;

    /// The filter `a > 1`, which has the bits 1 and 9 of 16.
    fn filter() -> Arc<GroupFilter> {
        let mut data = ConsumerFilterData { born_time: BORN_MS, ..ConsumerFilterData::default() };
        data.bloom_filter_data.bit_num = 16;
        data.bloom_filter_data.bit_pos = vec![1, 9];
        Arc::new(GroupFilter { data, expression: Arc::new(Expression::parse("a > 1").unwrap()) })
    }

    #[test]
    fn a_bitmap_excludes_a_message_that_the_filter_did_not_match() {
        let groups = HashMap::from_iter([("g".into(), filter())]);
        let table = FilterTable { map_bytes: 2, by_topic: HashMap::from_iter([("T".into(), groups)]) };
        for (topic, value, is_excluded) in
            [("T", Some("2"), false), ("T", Some("1"), true), ("T", None, true), ("Unfiltered", Some("1"), false)]
        {
            let map = table.map_of(topic, |_| value);
            assert_eq!(filter().excludes(BORN_MS + 1, &map), is_excluded, "{value:?} in {topic}");
        }
    }

    #[test]
    fn a_bitmap_proves_nothing_if_it_is_older_than_the_filter_or_of_another_size() {
        for (stored_ms, bytes, is_excluded) in
            [(BORN_MS + 1, 2, true), (BORN_MS, 2, false), (BORN_MS + 1, 1, false), (BORN_MS + 1, 3, false)]
        {
            assert_eq!(filter().excludes(stored_ms, &vec![0; bytes]), is_excluded, "{bytes} bytes at {stored_ms}");
        }
    }
}
