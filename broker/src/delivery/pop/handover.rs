//! Moves a group's retries to the topic that its consumers read. Pull consumers read `%RETRY%group`, while POP
//! consumers read one retry topic per topic. Shard 0 tracks which of these are in use, and drains the others into them.
//! Retries therefore survive a change of consumption mode or client, and a dead letter that is resent to `%RETRY%group`
//! reaches a POP group.
use crate::delivery::carry::Tally;
use crate::delivery::pop::Pop;
use crate::delivery::pop::relocate::{self, Move};
use hashbrown::{HashMap, HashSet};
use indexmap::IndexMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_rules::metadata::snapshot::Topic;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::pace::{STATISTICS_ROWS, yield_periodically};
use uringmq_proto::body::pop::MessageRequestMode;
use uringmq_proto::names;
use uringmq_proto::types::QueueKey;
use uringmq_runtime::until_tick;

/// How often a shard reports a reader to shard 0 at most, and how often shard 0 moves retries.
const ROUND: Duration = Duration::from_secs(1);
/// A group that has not pulled (or popped) for this long counts as having stopped doing so, and its retries may be
/// moved. This exceeds the 2 s between the reads of a long-polling pop.
const INACTIVE_AFTER: Duration = Duration::from_secs(5);
/// How long a group's last pull or pop is remembered. This exceeds the 30 s for which a pull can be long polling.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// The maximum number of batches moved out of one queue per round.
const STEPS_MAX: usize = 64;

type Name = Arc<str>;

/// When a group last read its `%RETRY%group`, and popped each topic.
#[derive(Clone, Default)]
struct Reads {
    pulled: Option<Instant>,
    popped: HashMap<Name, Instant>,
}

pub(super) struct Readers {
    /// Stands in for the last pop of a topic that has none in `groups`.
    started: Instant,
    /// The `(group, topic)` pairs that this shard has already reported to shard 0 in the current round.
    reported: RefCell<HashSet<(Name, Name)>>,
    round_began: Cell<Instant>,
    /// The recent reads of each group. Used on shard 0 only.
    groups: RefCell<IndexMap<Name, Reads>>,
}

impl Default for Readers {
    fn default() -> Self {
        let started = Instant::now();
        Readers { started, reported: RefCell::default(), round_began: started.into(), groups: RefCell::default() }
    }
}

/// Reports a pop of any topic, or a pull of a retry topic, to shard 0. May be called on any shard.
pub(crate) fn note_reader(pop: &Pop, group: &Arc<str>, topic: &Arc<str>) {
    let retries_of = topic.strip_prefix(names::RETRY_PREFIX);
    if pop.shard.is_slave() || retries_of.is_some_and(|owner| owner != &**group) {
        return;
    }
    let readers = &pop.readers;
    let now = Instant::now();
    let is_pull = retries_of.is_some();
    if now - readers.round_began.get() >= ROUND {
        readers.round_began.set(now);
        readers.reported.borrow_mut().clear();
    }
    if readers.reported.borrow_mut().insert((group.clone(), topic.clone())) {
        let (group, topic) = (group.clone(), topic.clone());
        let report = move |pop: &'static Pop| {
            let mut groups = pop.readers.groups.borrow_mut();
            let reads = groups.entry(group).or_default();
            if is_pull {
                reads.pulled = Some(now);
            } else {
                reads.popped.insert(topic, now);
            }
        };
        pop.shards.post(0, report);
    }
}

/// Periodically moves each active group's retries to the topic that it reads. Runs on shard 0 until shutdown begins.
pub(crate) async fn run(pop: &Pop) {
    let shard = &pop.shard;
    let groups = &pop.readers.groups;
    shard.sleep(INACTIVE_AFTER).await; // give consumers time to reconnect after startup
    while !shard.stopping.is_closed() {
        let count = groups.borrow().len();
        // Backward, because a group that is removed is replaced by the last one.
        for index in (0..count).rev() {
            let (group, reads) = {
                let mut groups = groups.borrow_mut();
                let (group, reads) = groups.get_index_mut(index).expect("only this task removes groups");
                reads.popped.retain(|_, at| at.elapsed() < REMEMBERED_FOR);
                reads.pulled.take_if(|at| at.elapsed() >= REMEMBERED_FOR);
                (group.clone(), reads.clone())
            };
            if reads.pulled.is_none() && reads.popped.is_empty() {
                groups.borrow_mut().swap_remove_index(index);
            } else if let Err(e) = move_retries(pop, &group, &reads).await
                && let Some(times) = pop.failures.note(shard.now_ms())
            {
                warn!(error = %e, %group, times, "failed to move retries to the retry topic in use; retrying");
            }
            yield_periodically(index, STATISTICS_ROWS).await;
        }
        shard.sleep(until_tick(ROUND)).await;
    }
}

/// Moves the retries of the group `name` in one direction. `%RETRY%group` serves all of a group's topics, so it is
/// drained only if the group does not pull at all. A POP retry topic serves one topic, so each is judged by itself.
async fn move_retries(pop: &Pop, name: &Name, reads: &Reads) -> Result<(), BrokerError> {
    let shard = &pop.shard;
    let group = shard.groups.borrow().get(name).cloned();
    let (Some(group), Some(pull_retries)) = (group, shard.topic(&names::retry_topic(name))) else { return Ok(()) };
    let subscribed = || group.online.iter().flat_map(|online| online.subscriptions.keys());
    let is_recent = |at: &Instant| at.elapsed() < INACTIVE_AFTER;
    // A pull consumer subscribes to `%RETRY%group`, which shows it even while its pulls are held.
    let pulls = reads.pulled.as_ref().is_some_and(is_recent) || subscribed().any(|topic| *topic == pull_retries.name);
    if !pulls && reads.popped.values().any(is_recent) {
        return drain(pop, &pull_retries, name, Move::ToPop).await;
    }
    if reads.pulled.is_none() {
        return Ok(()); // nobody would read them in `%RETRY%group` either
    }
    let started = pop.readers.started;
    let only_subscribed = subscribed().filter(|topic| !reads.popped.contains_key(*topic));
    for topic in only_subscribed.chain(reads.popped.keys()) {
        // Move the POP retries to `%RETRY%group` once the topic has not been popped for `quiet`. A group whose request
        // mode is POP gets a longer wait, but its retries are moved too, because a client that rebalances by itself
        // pulls even in that mode.
        let quiet = match pop.control.local().modes.of(topic, name).0 {
            MessageRequestMode::Pop => REMEMBERED_FOR,
            MessageRequestMode::Pull => INACTIVE_AFTER,
        };
        if reads.popped.get(topic).unwrap_or(&started).elapsed() < quiet {
            continue;
        }
        // A POP retry topic can have either of two names (`retry.rs`).
        for v2 in [false, true] {
            if let Some(retries) = shard.topic(&names::pop_retry_topic(name, topic, v2))
                && has_pulled(shard, topic, name).await
            {
                drain(pop, &retries, name, Move::ToPull).await?;
            }
        }
    }
    Ok(())
}

fn queues(topic: &Topic) -> impl Iterator<Item = QueueKey> {
    (0..topic.config.read_queue_nums.max(0) as u32).map(|queue| QueueKey { topic: topic.id, queue })
}

fn has_held_pull(owner: &Shard, key: QueueKey, group: &Name) -> bool {
    owner.queues.get(key).is_some_and(|queue| queue.held.borrow().iter().any(|held| held.ask.group.name == *group))
}

/// Whether the group has pulled the topic since the broker started.
async fn has_pulled(shard: &Rc<Shard>, topic: &str, group: &Name) -> bool {
    let (Some(topic), group) = (shard.topic(topic), group.clone()) else { return false };
    let on_owner = move |owner: Rc<Shard>| {
        let is_pulled = |key| owner.offsets.pull_offset(key, &group).is_some() || has_held_pull(&owner, key, &group);
        std::future::ready(queues(&topic).any(is_pulled))
    };
    shard.run_on_all(on_owner).await.contains(&true)
}

/// Moves some of the group's unread messages out of each queue of `retries`. A queue on which the group has a held pull
/// is in use after all, and is left alone.
async fn drain(pop: &Pop, retries: &Topic, group: &Name, how: Move) -> Result<(), BrokerError> {
    for key in queues(retries) {
        let group = group.clone();
        let moved = pop.shards.run_on(pop.shard.owner(key), move |pop| async move {
            for _ in 0..STEPS_MAX {
                let is_read = has_held_pull(&pop.shard, key, &group) || pop.shard.stopping.is_closed();
                if is_read || !relocate::step(pop, (key, &group), how, &mut Tally::default()).await? {
                    break;
                }
            }
            Ok::<_, BrokerError>(())
        });
        moved.await.transpose()?;
    }
    Ok(())
}
