//! Adds up the shards' [`Measures`] on shard 0, and exports them with their topics.
use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use std::cell::RefCell;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_broker_shard::measures::{Event, EventKey, Measure, Measures, SERIES_MAX};
use uringmq_monitor::metrics::{Buckets, Metrics, names as m};
use uringmq_monitor::report::is_system_topic;
use uringmq_proto::names;
use uringmq_proto::types::TopicId;

/// A histogram has about ten series. Once there are this many, further topics are added up without a name.
const HISTOGRAMS_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct ByTopic {
    events: RefCell<IndexMap<EventKey, u64, DefaultHashBuilder>>,
    distributions: RefCell<IndexMap<(Measure, Option<TopicId>), Buckets, DefaultHashBuilder>>,
}

/// Returns `None` for a deleted topic, and for a light queue, of which there may be millions.
fn listed(shard: &Shard, id: TopicId) -> Option<Arc<Topic>> {
    let topics = shard.topics.borrow();
    let topic = topics.by_id(id)?;
    let is_current = topics.get(&topic.name).is_some_and(|now| now.id == id);
    (is_current && !names::is_light_queue(&topic.name)).then(|| topic.clone())
}

fn is_kept(shard: &Shard, key: &EventKey) -> bool {
    let has_owner = |group: &Arc<str>| match key.event {
        Event::DeadLetter => shard.topic(&names::dlq_topic(group)).is_some(),
        _ => shard.groups.borrow().get(group).is_some(),
    };
    key.topic.is_none_or(|id| listed(shard, id).is_some()) && key.group.as_ref().is_none_or(has_owner)
}

impl ByTopic {
    pub(crate) async fn add(&self, shard: &Shard, more: Measures) {
        for (nth, (key, count)) in more.events.into_iter().enumerate() {
            yield_periodically(nth, STATISTICS_ROWS).await;
            let mut events = self.events.borrow_mut();
            if is_kept(shard, &key) && (events.len() < SERIES_MAX || events.contains_key(&key)) {
                *events.entry(key).or_default() += count;
            }
        }
        for (nth, ((measure, topic), buckets)) in more.distributions.into_iter().enumerate() {
            yield_periodically(nth, STATISTICS_ROWS).await;
            let mut all = self.distributions.borrow_mut();
            let has_room = all.len() < HISTOGRAMS_MAX || all.contains_key(&(measure, topic));
            let named = topic.filter(|id| has_room && listed(shard, *id).is_some());
            all.entry((measure, named)).or_insert_with(|| measure.empty()).add(&buckets);
        }
    }

    /// Removes the rows of deleted topics and groups.
    pub(crate) async fn forget_deleted(&self, shard: &Shard) {
        let count = self.events.borrow().len();
        for index in (0..count).rev() {
            yield_periodically(index, STATISTICS_ROWS).await;
            let mut events = self.events.borrow_mut();
            if events.get_index(index).is_some_and(|(key, _)| !is_kept(shard, key)) {
                events.swap_remove_index(index);
            }
        }
        self.distributions.borrow_mut().retain(|(_, topic), _| topic.is_none_or(|id| listed(shard, id).is_some()));
    }

    pub(crate) async fn add_metrics(&self, shard: &Shard, out: &mut Metrics) {
        // The series without a topic always exist, so that a query has a result before the first message.
        for (event, metric) in [(Event::TimerEnqueued, m::TIMERS_IN), (Event::TimerDelivered, m::TIMERS_OUT)] {
            if !self.events.borrow().contains_key(&EventKey { event, topic: None, group: None }) {
                out.set(metric, 0.0);
            }
        }
        if !self.distributions.borrow().contains_key(&(Measure::MessageBytes, None)) {
            out.add_histogram(m::MESSAGE_SIZE, &[], &Buckets::SIZES, 1.0);
        }
        for index in 0.. {
            yield_periodically(index, STATISTICS_ROWS).await;
            let events = self.events.borrow();
            let Some((key, count)) = events.get_index(index) else { break };
            add_event(shard, key, *count, out);
        }
        for index in 0.. {
            yield_periodically(index, STATISTICS_ROWS).await;
            let all = self.distributions.borrow();
            let Some(((measure, topic), buckets)) = all.get_index(index) else { break };
            add_distribution(shard, *measure, *topic, buckets, out);
        }
    }
}

fn is_system(shard: &Shard, topic: &str) -> bool {
    let config = shard.config.borrow();
    is_system_topic(topic, &config.cluster_name, &config.broker_name)
}

fn add_event(shard: &Shard, key: &EventKey, count: u64, out: &mut Metrics) {
    let topic = match key.topic.map(|id| listed(shard, id)) {
        None => Arc::default(),
        Some(Some(topic)) => topic.name.clone(),
        Some(None) => return,
    };
    let (group, count) = (key.group.as_deref().unwrap_or_default(), count as f64);
    match key.event {
        Event::DeadLetter => {
            let is_system = is_system(shard, &topic) || names::is_system_group(group);
            out.add(m::DEAD_LETTERS, &[group, &topic, &is_system.to_string()], count);
        }
        Event::PopRetry => out.add(m::POP_RETRIES, &[&topic, group], count),
        Event::TimerEnqueued => out.add(m::TIMERS_IN, &[&topic], count),
        Event::TimerDelivered => out.add(m::TIMERS_OUT, &[&topic], count),
    }
}

fn add_distribution(shard: &Shard, measure: Measure, topic: Option<TopicId>, buckets: &Buckets, out: &mut Metrics) {
    let metric = match measure {
        Measure::MessageBytes => m::MESSAGE_SIZE,
        Measure::TransactionMs => m::TRANSACTION_TIME,
        Measure::DelaySeconds => m::TIMER_DELAYS,
    };
    let Some(id) = topic else { return out.add_histogram(metric, &[], buckets, 1.0) };
    let Some(topic) = listed(shard, id) else { return };
    if measure != Measure::MessageBytes {
        return out.add_histogram(metric, &[&topic.name], buckets, 1.0);
    }
    let kind = topic.config.attributes.get("message.type").map_or_else(|| "normal".into(), |kind| kind.to_lowercase());
    out.add_histogram(metric, &[&topic.name, &kind, &is_system(shard, &topic.name).to_string()], buckets, 1.0);
}
