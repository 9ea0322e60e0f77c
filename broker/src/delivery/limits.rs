//! Drops a topic's oldest messages: for its attributes `max.age` and `max.bytes`, and for `PURGE_TOPIC`. Runs on a
//! master's shard 0.
//!
//! Each of the three chooses a *cut*, the commit log offset below which the topic's messages go. [`search`] turns that
//! into a *floor* for each queue, and both are recorded in the
//! [generations](uringmq_broker_rules::metadata::generations::drops). That table is saved and replicated, and every
//! read, query and copy consults it. Nothing is erased here: expiry later frees what is below a floor.
pub(crate) mod search;

use crate::control::{Control, deletions_file, generations};
use crate::delivery::pop::{self, Pop};
use futures_lite::future;
use search::Rise;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::types::TopicId;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// How often, at most, a limit moves a topic's groups past their dropped retries. Finding those groups reads all
/// consumer offsets, and a group that runs skips such retries by itself.
const RETRIES_PERIOD: Duration = Duration::from_secs(300);

/// The last time that a topic's groups were moved past their dropped retries.
#[derive(Clone, Copy)]
struct RetriesPassed {
    cut: u64,
    at: Instant,
}

pub(crate) struct Limits {
    shard: Rc<Shard>,
    control: Remote<Control>,
    pop: &'static Pop,
    /// The topics that have a limit.
    limited: RefCell<BTreeMap<TopicId, Option<RetriesPassed>>>,
    /// Set when one of them changes.
    changed: Event,
}

impl Limits {
    pub(crate) fn new(shard: Rc<Shard>, control: Remote<Control>, pop: &'static Pop) -> Self {
        Limits { shard, control, pop, limited: RefCell::default(), changed: Event::default() }
    }

    /// Notes a topic's new settings, or its deletion. May be called on any shard.
    pub(crate) fn follow_topic(&self, id: TopicId, topic: Option<&Topic>) {
        if self.shard.id != 0 {
            return;
        }
        if topic.is_some_and(|topic| attributes::has_limit(&topic.config)) {
            self.limited.borrow_mut().insert(id, None);
            self.changed.set();
        } else {
            self.limited.borrow_mut().remove(&id);
        }
    }

    /// Whether the broker itself uses the topic. Nothing may be dropped from such a topic.
    pub(crate) fn is_system(&self, topic: &str) -> bool {
        self.control.local().topics.borrow().is_system(topic)
    }

    /// Applies the limits every `cleanResourceInterval`, and when one changes, until shutdown begins.
    pub(crate) async fn run(&self) {
        let shard = &self.shard;
        for (row, topic) in shard.each_topic().enumerate() {
            self.follow_topic(topic.id, Some(&topic));
            yield_periodically(row, OFFSET_ROWS).await;
        }
        while !shard.stopping.is_closed() {
            shard.report(Task::ApplyLimits, &self.apply_all().await);
            let pause = Duration::from_millis(shard.config().clean_interval_ms);
            future::or(shard.sleep(pause), self.changed.wait()).await;
        }
    }

    /// A topic that fails does not keep the others from their limits. Returns the first error.
    async fn apply_all(&self) -> Result<(), String> {
        let shard = &self.shard;
        let version = shard.generations.borrow().version();
        let mut outcome = Ok(());
        let mut after = Bound::Unbounded;
        let next =
            |after: Bound<TopicId>| self.limited.borrow().range((after, Bound::Unbounded)).next().map(|(id, _)| *id);
        while let Some(id) = next(after) {
            after = Bound::Excluded(id);
            let topic = shard.topics.borrow().by_id(id).cloned();
            if let Some(topic) = topic.filter(|topic| !self.is_system(&topic.name)) {
                let applied = self.apply(&topic).await;
                outcome = outcome.and(applied.map_err(|error| format!("topic {}: {error}", topic.name)));
            }
            yield_to_io().await;
        }
        let has_changed = shard.generations.borrow().version() != version;
        if has_changed {
            generations::save_or_warn(self.control.local()).await;
        }
        outcome
    }

    async fn apply(&self, topic: &Arc<Topic>) -> Result<(), StoreError> {
        let shard = &self.shard;
        // The size comes first: it needs no read from the tier, and so holds while that is down.
        if let Some(bytes_max) = attributes::max_bytes(&topic.config) {
            let cut = search::cut_for_bytes(shard, topic.id, bytes_max).await?;
            self.drop_if_still_limited(topic, cut).await?;
        }
        if let Some(age_ms) = attributes::max_age_ms(&topic.config) {
            let before_ms = shard.steady_ms().saturating_sub(shard.clock.with_downtime(age_ms));
            let cut = search::cut_for_time(shard, topic.id, before_ms).await?;
            self.drop_if_still_limited(topic, cut).await?;
        }
        let cut = shard.generations.borrow().dropped_before(&topic.name);
        let last = self.limited.borrow().get(&topic.id).copied().flatten();
        if last.map_or(cut > 0, |last| cut > last.cut && last.at.elapsed() >= RETRIES_PERIOD) {
            pop::dropped::pass_retries(self.pop, topic).await?;
            if let Some(last) = self.limited.borrow_mut().get_mut(&topic.id) {
                *last = Some(RetriesPassed { cut, at: Instant::now() });
            }
        }
        Ok(())
    }

    /// An operator may have raised or removed the limit during the search for `cut`.
    async fn drop_if_still_limited(&self, topic: &Arc<Topic>, cut: u64) -> Result<(), StoreError> {
        let is_same = self.shard.topic(&topic.name).is_some_and(|now| now.config.attributes == topic.config.attributes);
        let is_higher = cut > self.shard.generations.borrow().dropped_before(&topic.name);
        if is_same && is_higher {
            self.drop_before(topic, cut).await?;
        }
        Ok(())
    }

    /// Counts the messages that [`Limits::drop_before`] would drop.
    pub(crate) async fn count_before(&self, topic: &Arc<Topic>, cut: u64) -> Result<u64, StoreError> {
        let rises = search::floors(&self.shard, [topic.id].into(), cut).await?;
        Ok(rises.iter().map(|rise| rise.messages).sum())
    }

    /// Drops the messages of the topic and of its lite topics that were stored below the commit log offset `cut`, and
    /// returns their number. On return, every shard hides them. The caller saves the generations.
    pub(crate) async fn drop_before(&self, topic: &Arc<Topic>, cut: u64) -> Result<u64, StoreError> {
        let (shard, control) = (&self.shard, self.control.local());
        control.deletions.await_none().await;
        let Some(topic) = shard.topic(&topic.name) else { return Ok(0) };
        let mut family = vec![topic.clone()];
        family.extend(control.topics.borrow().lites_of(&topic.name).cloned());
        let deletions = Vec::from_iter(family.iter().map(|member| deletions_file::deleted_at(control, &member.name)));
        let rises = search::floors(shard, family.iter().map(|member| member.id).collect(), cut).await?;

        let mut floors: BTreeMap<TopicId, Vec<(u32, u64)>> = BTreeMap::from([(topic.id, Vec::new())]);
        for Rise { key, floor, .. } in &rises {
            floors.entry(key.topic).or_default().push((key.queue, *floor));
        }
        // Floors of a topic that was deleted during the search would hide the messages of its successor. A deletion
        // that begins after this wait changes the generations after this function does, and so removes them.
        control.deletions.await_none().await;
        let mut rows = Vec::new();
        for (member, deleted_at) in family.iter().zip(deletions) {
            if let Some(floors) = floors.remove(&member.id)
                && deletions_file::deleted_at(control, &member.name) == deleted_at
            {
                rows.push((member.name.clone(), floors));
            }
        }
        let raise = move |table: &mut Generations| {
            for (name, floors) in &rows {
                table.raise_floors(name, cut, floors);
            }
        };
        generations::change(control, raise).await;
        Ok(rises.iter().filter(|rise| rise.key.topic == topic.id).map(|rise| rise.messages).sum())
    }
}
