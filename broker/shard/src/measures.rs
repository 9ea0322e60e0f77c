//! What a shard counts for the metrics alone, by topic. Shard 0 collects it with the rest of its traffic.
use crate::Shard;
use hashbrown::HashMap;
use std::sync::Arc;
use uringmq_monitor::metrics::Buckets;
use uringmq_proto::types::TopicId;

/// The most per-topic and per-group series that are tracked. Further series are not counted, except in
/// [`Measures::distributions`].
pub const SERIES_MAX: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    DeadLetter,
    PopRetry,
    TimerEnqueued,
    TimerDelivered,
}

/// A value whose distribution is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Measure {
    MessageBytes,
    TransactionMs,
    DelaySeconds,
}

impl Measure {
    pub fn empty(self) -> Buckets {
        match self {
            Measure::MessageBytes => Buckets::SIZES,
            Measure::TransactionMs => Buckets::TRANSACTIONS,
            Measure::DelaySeconds => Buckets::DELAYS,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EventKey {
    pub event: Event,
    /// `None` if the topic is unknown to this broker.
    pub topic: Option<TopicId>,
    pub group: Option<Arc<str>>,
}

/// What a shard has counted since the last collection.
#[derive(Default)]
pub struct Measures {
    pub events: HashMap<EventKey, u64>,
    /// Once the table has [`SERIES_MAX`] rows, the topics without a row are added up under `None`.
    pub distributions: HashMap<(Measure, Option<TopicId>), Buckets>,
}

impl Measures {
    pub(crate) fn distribution(&mut self, measure: Measure, topic: TopicId) -> &mut Buckets {
        let own = (measure, Some(topic));
        let fits = self.distributions.len() < SERIES_MAX || self.distributions.contains_key(&own);
        let key = if fits { own } else { (measure, None) };
        self.distributions.entry(key).or_insert_with(|| measure.empty())
    }

    fn add(&mut self, key: EventKey, count: usize) {
        if self.events.len() < SERIES_MAX || self.events.contains_key(&key) {
            *self.events.entry(key).or_default() += count as u64;
        }
    }
}

impl Shard {
    pub fn count_event(&self, event: Event, topic: TopicId, group: Option<&Arc<str>>, count: usize) {
        self.traffic.borrow_mut().measures.add(EventKey { event, topic: Some(topic), group: group.cloned() }, count);
    }

    /// `origin` is the topic that the messages came from.
    pub fn count_dead_letters(&self, origin: Option<&str>, group: &str, count: usize) {
        let topic = origin.and_then(|name| self.topic_id(name));
        let key = EventKey { event: Event::DeadLetter, topic, group: Some(group.into()) };
        self.traffic.borrow_mut().measures.add(key, count);
    }

    pub fn count_timer(&self, event: Event, real_topic: Option<&str>) {
        let topic = real_topic.and_then(|name| self.topic_id(name));
        self.traffic.borrow_mut().measures.add(EventKey { event, topic, group: None }, 1);
    }

    pub fn measure(&self, measure: Measure, topic: TopicId, value: u64) {
        self.traffic.borrow_mut().measures.distribution(measure, topic).record(value, 1);
    }

    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topics.borrow().get(name).map(|topic| topic.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tracked_topic_keeps_its_distribution_when_the_table_is_full() {
        let mut measures = Measures::default();
        for topic in 0..SERIES_MAX as u32 {
            measures.distribution(Measure::MessageBytes, TopicId(topic));
        }
        let unnamed = (Measure::MessageBytes, None);

        measures.distribution(Measure::MessageBytes, TopicId(0));
        assert!(!measures.distributions.contains_key(&unnamed));

        measures.distribution(Measure::MessageBytes, TopicId(SERIES_MAX as u32));
        assert!(measures.distributions.contains_key(&unnamed));
    }
}
