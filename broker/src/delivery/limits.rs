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
use tracing::info;
use uringmq_base::units::HOUR_MS;
use uringmq_base::wake::Event;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::pace::{OFFSET_ROWS, yield_periodically};
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::body::topic::TopicConfig;
use uringmq_proto::types::TopicId;
use uringmq_runtime::yield_to_io;
use uringmq_store::StoreError;

/// How often, at most, a limit moves a topic's groups past their dropped retries. Finding those groups reads all
/// consumer offsets, and a group that runs skips such retries by itself.
const RETRIES_PERIOD: Duration = Duration::from_secs(300);

/// How often, at most, the log says what a topic's limits have dropped.
const LOG_PERIOD: Duration = Duration::from_secs(3600);

/// What has happened to a topic with a limit since its last change.
#[derive(Default)]
struct Limited {
    retries_passed: Option<RetriesPassed>,
    logged_at: Option<Instant>,
    /// The number of messages that were dropped since then.
    unlogged: u64,
}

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
    limited: RefCell<BTreeMap<TopicId, Limited>>,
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
            self.limited.borrow_mut().insert(id, Limited::default());
            self.changed.set();
        } else {
            self.limited.borrow_mut().remove(&id);
        }
    }

    /// Whether the broker itself uses the topic. Nothing may be dropped from such a topic.
    pub(crate) fn is_system(&self, topic: &str) -> bool {
        self.control.local().topics.borrow().is_system(topic)
    }

    /// Applies the limits every `cleanResourceInterval`, and when one changes, until shutdown begins. `on_drops` gets
    /// what each pass has dropped.
    pub(crate) async fn run(&self, on_drops: impl AsyncFn(Vec<Rise>)) {
        let shard = &self.shard;
        for (row, topic) in shard.each_topic().enumerate() {
            self.follow_topic(topic.id, Some(&topic));
            yield_periodically(row, OFFSET_ROWS).await;
        }
        while !shard.stopping.is_closed() {
            let mut rises = Vec::new();
            shard.report(Task::ApplyLimits, &self.apply_all(&mut rises).await);
            if !rises.is_empty() {
                on_drops(rises).await;
            }
            let pause = Duration::from_millis(shard.config().clean_interval_ms);
            future::or(shard.sleep(pause), self.changed.wait()).await;
        }
    }

    /// A topic that fails does not keep the others from their limits. Returns the first error.
    async fn apply_all(&self, rises: &mut Vec<Rise>) -> Result<(), String> {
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
                let applied = self.apply(&topic, rises).await;
                self.log_drops(&topic);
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

    async fn apply(&self, topic: &Arc<Topic>, rises: &mut Vec<Rise>) -> Result<(), StoreError> {
        let shard = &self.shard;
        // The size comes first: it needs no read from the tier, and so holds while that is down.
        let cut = self.cut_for_size(topic.id, &topic.config).await?;
        rises.extend(self.drop_if_still_limited(topic, cut).await?);
        let cut = self.cut_for_age(topic.id, &topic.config).await?;
        rises.extend(self.drop_if_still_limited(topic, cut).await?);
        let cut = shard.generations.borrow().dropped_before(&topic.name);
        let last = self.limited.borrow().get(&topic.id).and_then(|limited| limited.retries_passed);
        if last.map_or(cut > 0, |last| cut > last.cut && last.at.elapsed() >= RETRIES_PERIOD) {
            pop::dropped::pass_retries(self.pop, topic).await?;
            if let Some(limited) = self.limited.borrow_mut().get_mut(&topic.id) {
                limited.retries_passed = Some(RetriesPassed { cut, at: Instant::now() });
            }
        }
        Ok(())
    }

    /// The cut that the `max.bytes` of `config` asks for, or 0.
    async fn cut_for_size(&self, topic: TopicId, config: &TopicConfig) -> Result<u64, StoreError> {
        let Some(bytes_max) = attributes::max_bytes(config) else { return Ok(0) };
        search::cut_for_bytes(&self.shard, topic, bytes_max).await
    }

    /// The cut that the `max.age` of `config` asks for, or 0.
    async fn cut_for_age(&self, topic: TopicId, config: &TopicConfig) -> Result<u64, StoreError> {
        let shard = &self.shard;
        let Some(age_ms) = attributes::max_age_ms(config) else { return Ok(0) };
        search::cut_for_time(shard, topic, shard.steady_ms().saturating_sub(shard.clock.with_downtime(age_ms))).await
    }

    /// The first drop after a start or a change is logged at once, and later ones are summed.
    fn log_drops(&self, topic: &Topic) {
        let mut all = self.limited.borrow_mut();
        let Some(limited) = all.get_mut(&topic.id) else { return };
        if limited.unlogged > 0 && limited.logged_at.is_none_or(|at| at.elapsed() >= LOG_PERIOD) {
            let (max_age_ms, max_bytes) = (attributes::max_age_ms(&topic.config), attributes::max_bytes(&topic.config));
            info!(topic = %topic.name, messages = limited.unlogged, max_age_ms, max_bytes, "a topic's limit dropped messages");
            limited.unlogged = 0;
            limited.logged_at = Some(Instant::now());
        }
    }

    /// An operator may have raised or removed the limit during the search for `cut`.
    async fn drop_if_still_limited(&self, topic: &Arc<Topic>, cut: u64) -> Result<Vec<Rise>, StoreError> {
        let is_same = self.shard.topic(&topic.name).is_some_and(|now| now.config.attributes == topic.config.attributes);
        let is_higher = cut > self.shard.generations.borrow().dropped_before(&topic.name);
        if !is_same || !is_higher {
            return Ok(Vec::new());
        }
        let rises = self.drop_before(topic, cut).await?;
        if let Some(limited) = self.limited.borrow_mut().get_mut(&topic.id) {
            limited.unlogged += search::messages_of(&rises, topic.id);
        }
        Ok(rises)
    }

    /// The topic, and its lite topics.
    fn family_of(&self, topic: &Arc<Topic>) -> Vec<Arc<Topic>> {
        let mut family = vec![topic.clone()];
        family.extend(self.control.local().topics.borrow().lites_of(&topic.name).cloned());
        family
    }

    /// Counts the messages that would go at once if the topic had the settings `changed`. For a shorter `reserve.time`,
    /// that is an upper bound, because a group may be owed some of them.
    pub(crate) async fn count_removed_by(&self, topic: &Arc<Topic>, changed: &TopicConfig) -> Result<u64, StoreError> {
        let mut messages = 0;
        if attributes::tightens_limit(&topic.config, changed) {
            let cut = self.cut_for_size(topic.id, changed).await?.max(self.cut_for_age(topic.id, changed).await?);
            messages = self.count_before(topic, cut).await?;
        }
        // The tier has a grace period, so only the disk counts.
        let tier_hours = 0;
        if attributes::shortens_reserve(&topic.config, changed, tier_hours) {
            let age_ms = i64::from(attributes::reserve_hours(changed).unwrap_or(0)) * HOUR_MS;
            messages = messages.max(search::count_kept_older(&self.shard, topic.id, age_ms).await?);
        }
        Ok(messages)
    }

    /// Counts the messages that [`Limits::drop_before`] would drop.
    pub(crate) async fn count_before(&self, topic: &Arc<Topic>, cut: u64) -> Result<u64, StoreError> {
        let family = self.family_of(topic).iter().map(|member| member.id).collect();
        Ok(search::messages_of(&search::floors(&self.shard, family, cut).await?, topic.id))
    }

    /// Drops the messages of the topic and of its lite topics that were stored below the commit log offset `cut`. On
    /// return, every shard hides them. The caller saves the generations.
    pub(crate) async fn drop_before(&self, topic: &Arc<Topic>, cut: u64) -> Result<Vec<Rise>, StoreError> {
        let (shard, control) = (&self.shard, self.control.local());
        control.deletions.await_none().await;
        let Some(topic) = shard.topic(&topic.name) else { return Ok(Vec::new()) };
        let family = self.family_of(&topic);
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
        Ok(rises)
    }
}
