//! Evaluates a subscription's property filter on the shard that owns the queue. That shard reads the record from the
//! tail cache or the commit log and tests it before sending its position to the connection's shard.
//!
//! The same test hides dropped messages from retry topics and light queues. One such queue has messages of several
//! topics, or in another order, so no floor can hide them.
use crate::Shard;
use crate::addresses::is_address;
pub use crate::pull_messages::PropertyFilter;
use crate::pull_messages::PullAsk;
use crate::queues::Queue;
use std::sync::Arc;
use tracing::error;
use uringmq_broker_rules::metadata::filters::UNBORN_MS;
use uringmq_broker_rules::metadata::snapshot::GroupFilter;
use uringmq_broker_rules::property_lookup::PropertyLookup;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names::{LMQ_PREFIX, RETRY_PREFIX, is_retry_topic_of};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found, Record};
use uringmq_store::StoreError;

/// The most bytes that one pull reads from the log in search of matches. It then responds with the offset reached.
const COLD_BYTES: usize = 8 << 20;
/// Records are read together until they have this many bytes.
const BATCH_BYTES: usize = 256 * 1024;

/// Whether a record in `%RETRY%group` is really another group's POP retry. The names can collide: `%RETRY%a_b` is both
/// the retry topic of group `a_b` and the POP retry topic of group `a` for topic `b`.
pub fn is_foreign_pop_retry(record: &Record<'_>, group: &str) -> bool {
    let property = |name| message::property(record.properties, name);
    is_retry_topic_of(group, record.topic)
        && property(prop::RETRY_TOPIC).is_none()
        && property(prop::ORIGIN_GROUP).is_some_and(|origin| origin != group)
}

impl PropertyFilter {
    pub fn is_none(&self) -> bool {
        matches!(self, PropertyFilter::None)
    }

    /// Whether a stored record matches. One that cannot be read matches nothing.
    pub(super) fn matches(&self, stored: &[u8]) -> bool {
        let Ok(Found::Record(record)) = record::parse(stored, false) else { return false };
        let lookup = PropertyLookup::new(record.properties);
        let property = |name: &str| lookup.get(name);
        match self {
            PropertyFilter::None => true,
            PropertyFilter::Sql(expression) => expression.matches(property),
            PropertyFilter::OfOrigin(group) => {
                let online = group.online.as_ref();
                let origin = property(prop::RETRY_TOPIC);
                if is_foreign_pop_retry(&record, &group.name) {
                    return false;
                }
                let asked = online.zip(origin).and_then(|(online, topic)| online.subscriptions.get(topic));
                asked.and_then(|asked| asked.sql.as_ref()).is_none_or(|sql| sql.expression.matches(property))
            }
        }
    }
}

/// Marks, by index, the entries of one pull that the filter bitmaps rule out.
#[derive(Default)]
pub(super) struct Excluded(Vec<bool>);

impl Excluded {
    pub(crate) fn has(&self, index: usize) -> bool {
        self.0.get(index).copied().unwrap_or(false)
    }
    fn mark_if_excluded(&mut self, filter: &GroupFilter, index: usize, (stored_ms, map): (i64, &[u8])) {
        if filter.excludes(stored_ms, map) {
            self.0.resize(index + 1, false);
            self.0[index] = true;
        }
    }
}

impl Shard {
    /// Returns the group's registered SQL92 filter if its precomputed bitmaps are valid for this pull. The expressions
    /// must be equal, and every shard must already have the filter, which is when `born_time` is set.
    fn bitmap_filter(&self, ask: &PullAsk) -> Option<Arc<GroupFilter>> {
        if !matches!(ask.by_properties, PropertyFilter::Sql(_)) {
            return None;
        }
        let topics = self.topics.borrow();
        let filters = self.group_filters.borrow();
        let filter = filters.get(&topics.by_id(ask.key.topic)?.name, &ask.group.name)?;
        let same = filter.data.expression == ask.filter.expression && filter.data.born_time != UNBORN_MS;
        same.then(|| filter.clone())
    }

    /// Finds the entries that the filter bitmaps rule out. Returns `None` if a bitmap would have to be read from disk.
    pub(super) fn excluded_hot(&self, ask: &PullAsk, queue: &Queue, entries: &[Entry]) -> Option<Excluded> {
        let mut excluded = Excluded::default();
        let Some(filter) = self.bitmap_filter(ask) else { return Some(excluded) };
        let has_all_bitmaps = queue
            .cq
            .units_hot(entries, |index, stored_ms, map| excluded.mark_if_excluded(&filter, index, (stored_ms, map)));
        has_all_bitmaps.then_some(excluded)
    }

    pub(super) async fn excluded_cold(
        &self,
        ask: &PullAsk,
        queue: &Queue,
        entries: &[Entry],
    ) -> Result<Excluded, StoreError> {
        let mut excluded = Excluded::default();
        if let Some(filter) = self.bitmap_filter(ask) {
            let check = |index, stored_ms, map: &[u8]| excluded.mark_if_excluded(&filter, index, (stored_ms, map));
            queue.cq.units(entries, check).await?;
        }
        Ok(excluded)
    }

    fn may_list_dropped(&self, ask: &PullAsk) -> bool {
        let is_mixed = |name: &str| name.starts_with(RETRY_PREFIX) || name.starts_with(LMQ_PREFIX);
        self.generations.borrow().has_drops()
            && self.topics.borrow().by_id(ask.key.topic).is_some_and(|topic| is_mixed(&topic.name))
    }

    /// Whether the reader gets this stored record.
    fn accepts(&self, ask: &PullAsk, stored: &[u8]) -> bool {
        if self.may_list_dropped(ask)
            && let Ok(Found::Record(record)) = record::parse(stored, false)
            && self.generations.borrow().has_dropped(&record)
        {
            return false;
        }
        ask.by_properties.matches(stored)
    }

    /// Whether an entry matches; `None` when its record would have to be read from the disk.
    pub(super) fn matches_hot(&self, ask: &PullAsk, entry: &Entry) -> Option<bool> {
        // An entry whose tag code is unknown passes, because the client filters by tag too.
        if entry.tags().is_some_and(|tags_code| !ask.filter.matches(tags_code)) {
            return Some(false);
        }
        let needs_record = !ask.by_properties.is_none() || self.may_list_dropped(ask);
        if !needs_record || entry.phy < self.readable_from() || entry.is_hole() {
            return Some(true);
        }
        self.tail.borrow().get(entry.phy, entry.bytes).map(|stored| self.accepts(ask, stored))
    }

    /// Tests the entries in order, reading records from disk as needed. Stops once enough match to fill a response, or
    /// `COLD_BYTES` are read. Returns one verdict per tested entry.
    pub(super) async fn matches_cold(
        &self,
        ask: &PullAsk,
        entries: &[Entry],
        excluded: &Excluded,
    ) -> Result<Vec<bool>, StoreError> {
        let mut verdicts = Vec::with_capacity(entries.len());
        let mut matched = 0;
        let mut read_bytes = 0;
        while verdicts.len() < entries.len() && matched <= ask.max_count && read_bytes < COLD_BYTES {
            // First decide what memory can. The other entries count as no match, and their indexes go into `unread`.
            let mut unread = Vec::new();
            let batch_end_bytes = read_bytes + BATCH_BYTES;
            while let Some(entry) = entries.get(verdicts.len())
                && matched + (unread.len() as u32) <= ask.max_count
                && read_bytes < batch_end_bytes
            {
                let hot = if excluded.has(verdicts.len()) { Some(false) } else { self.matches_hot(ask, entry) };
                if hot.is_none() {
                    unread.push(verdicts.len());
                    read_bytes += entry.bytes as usize;
                }
                let is_match = hot == Some(true);
                verdicts.push(is_match);
                if is_match && !entry.is_hole() && entry.phy >= self.readable_from() {
                    matched += 1;
                }
            }
            // Then read those records together, and correct their verdicts.
            let records =
                self.stored_records(unread.iter().map(|index| (entries[*index].phy, entries[*index].bytes))).await;
            for (index, stored) in unread.into_iter().zip(records) {
                match (stored?, entries[index].phy) {
                    (Some(stored), _) => verdicts[index] = self.accepts(ask, &stored),
                    (None, at) if at >= self.marks.min() && !is_address(at) => error!(%at, "skipped a damaged record"),
                    (None, _) => {}
                }
                matched += u32::from(verdicts[index]);
            }
        }
        Ok(verdicts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::metadata::snapshot::{Group, OnlineGroup, Sql, Subscription};
    use uringmq_broker_rules::testing;
    use uringmq_filter::Expression;

    fn sql(text: &str) -> Arc<Expression> {
        Arc::new(Expression::parse(text).unwrap())
    }

    fn with(properties: &[(&str, &str)]) -> Vec<u8> {
        let mut text = String::new();
        for (name, value) in properties {
            message::push_property(&mut text, name, value);
        }
        testing::record("T", &text)
    }

    #[test]
    fn an_sql_filter_tests_the_records_properties() {
        let filter = PropertyFilter::Sql(sql("a > 5 AND TAGS = 'x'"));
        assert!(filter.matches(&with(&[("a", "6"), ("TAGS", "x")])));
        assert!(!filter.matches(&with(&[("a", "5"), ("TAGS", "x")])) && !filter.matches(&with(&[])));
        assert!(!filter.matches(b"no record") && PropertyFilter::None.matches(&with(&[])));
        assert!(PropertyFilter::Sql(sql("a = '2'")).matches(&with(&[("a", "1"), ("a", "2")])), "the last one counts");
    }

    #[test]
    fn a_retried_message_is_tested_with_the_filter_of_its_original_topic() {
        let filtered =
            Subscription { sql: Some(Sql { expression: sql("a > 5"), version: 1 }), ..Subscription::everything() };
        let subscriptions = [("T", filtered), ("U", Subscription::everything())];
        let group = Group {
            name: "g".into(),
            config: Default::default(),
            online: Some(OnlineGroup {
                from_where: Default::default(),
                broadcasting: false,
                subscriptions: subscriptions.map(|(topic, s)| (topic.into(), Arc::new(s))).into_iter().collect(),
            }),
            forbidden: Vec::new(),
        };
        let filter = PropertyFilter::OfOrigin(Arc::new(group));
        let matches = |topic: &str, a: &str| filter.matches(&with(&[("a", a), (prop::RETRY_TOPIC, topic)]));
        assert!(matches("T", "6") && !matches("T", "5"));
        assert!(matches("U", "5") && matches("V", "5") && filter.matches(&with(&[("a", "5")])));
    }
}
