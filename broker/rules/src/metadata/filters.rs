//! Tracks the groups' message property filters for the bitmaps in consume queue extensions: which group has had a
//! filter since when, and the filter's bit positions. The control role owns this state, passes in the current time and
//! persists it in `consumerFilter.json`. Checked against the Apache broker 5.5.0 (`ConsumerFilterManager`).
//!
//! A message's bitmap is valid for a filter only if every shard knew the filter when the message was dispatched. A
//! filter is therefore *unborn* until all shards have received it. Its born time is then set no earlier than the store
//! time of any message already dispatched.
//!
//! The file must never list a filter as born once the shards have its replacement. It is therefore saved without the
//! changed filters before the change is published to the shards. The Apache broker saves up to 10 s later, so a kill in
//! that interval can make a group miss messages.

use crate::metadata::snapshot::{FilterTable, GroupFilter};
use hashbrown::HashMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::warn;
use uringmq_filter::Expression;
use uringmq_filter::bloom::Bloom;
use uringmq_proto::body::BodyError;
use uringmq_proto::body::filter::{BloomFilterData, ConsumerFilterData, ConsumerFilterFile, TopicFilterData};
use uringmq_proto::body::heartbeat::{ConsumerData, EXPRESSION_SQL92, SubscriptionData};
use uringmq_proto::fastjson;

/// No consumer is connected at startup, so a saved filter that was still active gets a `dead_time` this many ms before
/// startup.
const GONE_BEFORE_START_MS: i64 = 30_000;

#[derive(Debug)]
struct Filter {
    /// The filter in its saved form. Message bitmaps apply to it only after its `born_time`, which is [`UNBORN_MS`]
    /// until every shard has the filter.
    data: ConsumerFilterData,
    expression: Arc<Expression>,
    /// The value of `Filters::changes` when this filter was created.
    change: u64,
}

/// The born time of a filter that not all shards have yet. It is later than any store time, so no bitmap applies to the
/// filter.
pub const UNBORN_MS: i64 = i64::MAX;

#[derive(Debug)]
pub struct Filters {
    bloom: Bloom,
    /// The filters, keyed by topic and then by group.
    all: BTreeMap<String, BTreeMap<String, Filter>>,
    /// The sequence number of the latest change. `shown` is the latest that all shards have received.
    changes: u64,
    shown: u64,
    /// Whether there are unsaved changes that need no publishing, such as timestamps.
    unsaved: bool,
}

/// Decodes `consumerFilter.json`.
pub fn decode_file(text: &[u8]) -> Result<ConsumerFilterFile, BodyError> {
    uringmq_proto::body::parse(text)
}

impl Filters {
    /// Loads the saved filters. If any was built for a different bitmap size, all are discarded, as in the Apache
    /// broker.
    pub fn load(bloom: Bloom, file: Option<ConsumerFilterFile>, now_ms: i64) -> Self {
        let mut filters = Filters { bloom, all: BTreeMap::new(), changes: 0, shown: 0, unsaved: false };
        let stored = file.unwrap_or_default().filter_data_by_topic;
        let mut data: Vec<ConsumerFilterData> =
            stored.into_values().flat_map(|t| t.group_filter_data.into_values()).collect();
        data.retain(|data| data.expression_type == EXPRESSION_SQL92);
        if data.iter().any(|data| !bloom.fits(data.bloom_filter_data.bit_num, &data.bloom_filter_data.bit_pos)) {
            warn!(
                "bitmap length in consumerFilter.json does not match the configuration; discarding the saved filters"
            );
            return filters;
        }
        for mut data in data {
            let Ok(expression) = Expression::parse(&data.expression) else { continue };
            if data.dead_time == 0 {
                data.dead_time = data.born_time.max(now_ms - GONE_BEFORE_START_MS);
            }
            data.dead = data.dead_time >= data.born_time;
            filters.changes += 1;
            filters.put(data, Arc::new(expression));
        }
        filters
    }

    fn put(&mut self, data: ConsumerFilterData, expression: Arc<Expression>) {
        let (topic, group) = (data.topic.clone(), data.consumer_group.clone());
        let filter = Filter { data, expression, change: self.changes };
        self.all.entry(topic).or_default().insert(group, filter);
    }

    /// Encodes `consumerFilter.json`, omitting the filters that not all shards have yet.
    pub fn file_text(&self) -> Vec<u8> {
        let mut file = ConsumerFilterFile::default();
        for (topic, groups) in &self.all {
            let born = groups.iter().filter(|(_, filter)| filter.data.born_time != UNBORN_MS);
            let group_filter_data = born.map(|(group, filter)| (group.clone(), filter.data.clone())).collect();
            let of_topic = TopicFilterData { group_filter_data, topic: topic.clone() };
            file.filter_data_by_topic.insert(topic.clone(), of_topic);
        }
        fastjson::to_vec_pretty(&file)
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the table to publish and its sequence number for [`Filters::born`]; `None` if the shards are up to date.
    pub fn unpublished_table(&self) -> Option<(FilterTable, u64)> {
        (self.changes > self.shown).then(|| (self.table(), self.changes))
    }

    /// Returns a snapshot of all current filters.
    pub fn table(&self) -> FilterTable {
        let mut by_topic: HashMap<Arc<str>, HashMap<Arc<str>, Arc<GroupFilter>>> = HashMap::new();
        for (topic, groups) in &self.all {
            let filter =
                |filter: &Filter| GroupFilter { data: filter.data.clone(), expression: filter.expression.clone() };
            let groups = groups.iter().map(|(group, of)| (group.as_str().into(), Arc::new(filter(of))));
            by_topic.insert(topic.as_str().into(), groups.collect());
        }
        FilterTable { map_bytes: self.bloom.map_bytes(), by_topic }
    }

    /// Enables bitmap filtering for new filters, for messages stored after `stored_ms` (their `born_time`). Call once
    /// every shard has the table numbered `shown` by [`Filters::unpublished_table`]. `stored_ms` must be at least the
    /// store time of every message dispatched before then.
    pub fn born(&mut self, shown: u64, stored_ms: i64) {
        self.shown = self.shown.max(shown);
        for filter in self.all.values_mut().flat_map(BTreeMap::values_mut) {
            if filter.data.born_time == UNBORN_MS && filter.change <= shown {
                filter.data.born_time = stored_ms;
                if filter.data.dead {
                    filter.data.dead_time = filter.data.dead_time.max(stored_ms);
                }
            }
        }
        self.unsaved = true;
    }

    /// Updates a group's filters from a full heartbeat. Returns true if there are changes to publish to the shards.
    pub fn update_from_heartbeat(&mut self, said: &ConsumerData, now_ms: i64) -> bool {
        let before = self.changes;
        for sub in &said.subscription_data_set {
            if sub.expression_type == EXPRESSION_SQL92 && !sub.sub_string.is_empty() {
                self.update_one(&said.group_name, sub);
            }
        }
        let subscribed = |topic: &str| said.subscription_data_set.iter().any(|sub| sub.topic == topic);
        for (topic, groups) in &mut self.all {
            if let Some(filter) = groups.get_mut(&said.group_name)
                && !subscribed(topic)
            {
                self.unsaved |= filter.deactivate(now_ms);
            }
        }
        self.changes > before
    }

    fn update_one(&mut self, group: &str, sub: &SubscriptionData) {
        if let Some(known) = self.all.get_mut(&sub.topic).and_then(|groups| groups.get_mut(group)) {
            let data = &mut known.data;
            if sub.sub_version < data.client_version {
                return;
            }
            if sub.sub_version == data.client_version || sub.sub_string == data.expression {
                if data.dead || data.client_version != sub.sub_version {
                    self.unsaved = true;
                }
                data.client_version = sub.sub_version;
                (data.dead, data.dead_time) = (false, 0);
                return;
            }
        }
        let Ok(expression) = Expression::parse(&sub.sub_string) else {
            // The new expression does not compile, so keep the previous filter. Its bitmap bits do not describe the new
            // subscription, and are not used for it.
            return;
        };
        let places = self.bloom.places(group, &sub.topic);
        self.changes += 1;
        let data = ConsumerFilterData {
            bloom_filter_data: BloomFilterData { bit_num: self.bloom.bits(), bit_pos: places },
            born_time: UNBORN_MS,
            client_version: sub.sub_version,
            consumer_group: group.to_owned(),
            dead: false,
            dead_time: 0,
            expression: sub.sub_string.clone(),
            expression_type: sub.expression_type.clone(),
            topic: sub.topic.clone(),
        };
        self.put(data, Arc::new(expression));
    }

    /// Marks a group's filters as inactive after its last member has left.
    pub fn left(&mut self, group: &str, now_ms: i64) {
        for groups in self.all.values_mut() {
            if let Some(filter) = groups.get_mut(group) {
                self.unsaved |= filter.deactivate(now_ms);
            }
        }
    }

    /// Removes the filters that `is_gone` selects. Returns whether there were any.
    pub fn remove(&mut self, is_gone: impl Fn(&ConsumerFilterData) -> bool) -> bool {
        let mut gone = false;
        self.all.retain(|_, groups| {
            let before = groups.len();
            groups.retain(|_, filter| !is_gone(&filter.data));
            gone |= groups.len() < before;
            !groups.is_empty()
        });
        self.changes += u64::from(gone);
        gone
    }

    /// Returns whether there are changes that need saving but no publishing, and clears that flag.
    pub fn take_unsaved(&mut self) -> bool {
        std::mem::take(&mut self.unsaved)
    }
}

impl Filter {
    fn deactivate(&mut self, now_ms: i64) -> bool {
        let was_active = !self.data.dead;
        if was_active {
            (self.data.dead, self.data.dead_time) = (true, now_ms);
        }
        was_active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bloom() -> Bloom {
        Bloom::new(32, 20).unwrap()
    }

    fn said(text: &str, version: i64) -> ConsumerData {
        let sub = SubscriptionData {
            topic: "TopicTest".into(),
            sub_string: text.into(),
            sub_version: version,
            expression_type: EXPRESSION_SQL92.into(),
            ..SubscriptionData::default()
        };
        ConsumerData { group_name: "GroupA".into(), subscription_data_set: vec![sub], ..ConsumerData::default() }
    }

    fn born_ms(filters: &Filters) -> i64 {
        filters.table().by_topic["TopicTest"]["GroupA"].data.born_time
    }

    fn file(filters: &Filters) -> ConsumerFilterFile {
        decode_file(&filters.file_text()).unwrap()
    }

    #[test]
    fn a_filter_is_born_when_all_shards_have_it() {
        let mut filters = Filters::load(bloom(), None, 0);
        assert!(filters.unpublished_table().is_none());
        assert!(filters.update_from_heartbeat(&said("a > 1", 1), 5));
        let (table, shown) = filters.unpublished_table().unwrap();
        assert_eq!(table.by_topic["TopicTest"]["GroupA"].data.bloom_filter_data.bit_pos, [105, 17, 70]);
        assert_eq!(born_ms(&filters), UNBORN_MS);
        assert!(file(&filters).filter_data_by_topic["TopicTest"].group_filter_data.is_empty());
        filters.born(shown, 77);
        assert_eq!(born_ms(&filters), 77);
        assert!(filters.unpublished_table().is_none() && filters.take_unsaved() && !filters.take_unsaved());
        assert_eq!(file(&filters).filter_data_by_topic["TopicTest"].group_filter_data["GroupA"].born_time, 77);
        assert!(!filters.update_from_heartbeat(&said("a > 1", 2), 5) && born_ms(&filters) == 77, "the same again");
    }

    #[test]
    fn a_changed_expression_uses_no_bitmaps_until_it_is_published() {
        let mut filters = Filters::load(bloom(), None, 0);
        filters.update_from_heartbeat(&said("a > 1", 1), 5);
        let (_, shown) = filters.unpublished_table().unwrap();
        assert!(filters.update_from_heartbeat(&said("a > 2", 2), 6));
        filters.born(shown, 77);
        assert_eq!(born_ms(&filters), UNBORN_MS, "the shards know the one before");
        let (_, shown) = filters.unpublished_table().unwrap();
        filters.born(shown, 80);
        assert_eq!(born_ms(&filters), 80);
        assert!(!filters.update_from_heartbeat(&said("a > 3", 1), 7), "older than what is known");
        assert!(!filters.update_from_heartbeat(&said("a >", 3), 8), "it does not compile");
        assert_eq!(filters.table().by_topic["TopicTest"]["GroupA"].data.expression, "a > 2");
    }

    fn remove_dead_since(filters: &mut Filters, time_ms: i64) {
        filters.remove(|data| data.dead && data.dead_time <= time_ms);
    }

    #[test]
    fn the_filter_of_a_long_absent_group_is_removed() {
        let mut filters = Filters::load(bloom(), None, 0);
        filters.update_from_heartbeat(&said("a > 1", 1), 5);
        filters.left("GroupA", 10);
        let (_, shown) = filters.unpublished_table().unwrap();
        filters.born(shown, 20);
        remove_dead_since(&mut filters, 19);
        assert!(filters.unpublished_table().is_none());
        filters.update_from_heartbeat(&said("a > 1", 1), 119);
        remove_dead_since(&mut filters, 400);
        assert!(!filters.is_empty(), "it came back");
        filters.update_from_heartbeat(&ConsumerData { subscription_data_set: vec![], ..said("", 0) }, 600);
        remove_dead_since(&mut filters, 599);
        assert!(!filters.is_empty());
        remove_dead_since(&mut filters, 600);
        assert!(filters.is_empty() && filters.unpublished_table().is_some());
    }

    /// The input uses Apache's `consumerFilter.json` format.
    #[test]
    fn the_file_is_read_back_unless_the_maps_have_another_length() {
        let text = r#"{ "filterDataByTopic":{ "T":{ "groupFilterData":{ "G":{ "bloomFilterData":{"bitNum":112,"bitPos":[105,17,70]},
            "bornTime":1, "clientVersion":1, "consumerGroup":"G", "dead":false, "deadTime":0, "expression":"a > 1",
            "expressionType":"SQL92", "topic":"T" } }, "topic":"T" } } }"#;
        let stored = || Some(decode_file(text.as_bytes()).unwrap());
        let filters = Filters::load(bloom(), stored(), 100_000);
        let data = filters.table().by_topic["T"]["G"].data.clone();
        assert_eq!((data.born_time, data.dead, data.dead_time), (1, true, 70_000));
        assert!(filters.unpublished_table().is_some());
        assert!(Filters::load(Bloom::new(64, 20).unwrap(), stored(), 100_000).is_empty());
    }
}
