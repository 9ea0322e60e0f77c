//! The part of a pop that runs on the connection's shard: chooses which queues to read, and in what order.
//!
//! A [`Job`] is one request. Each [`Pass`] over its queues has two steps:
//! 1. [`Job::take`] [`visits`] the queues' owners, which hide the messages from other pops and begin to record that.
//!    The result is a [`Claim`].
//! 2. [`Job::answer`] waits until the claim is stored and replicated, and has [`response`] read the records.
//!
//! A [`Permit`] is the number of messages that the group's rate limit (`consume.rate`) lets the pass take. `park.rs`
//! repeats passes for a long poll.
pub(crate) mod response;
mod visits;

pub(super) use visits::by_owner;

use crate::delivery::pop::take::{Attempt, Claim, Confirmed, Part, Taken, Target};
use crate::delivery::pop::{Pop, handover, pause, release};
use futures_util::future::join_all;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use uringmq_broker_rules::metadata::attributes;
use uringmq_broker_rules::metadata::snapshot::{Group, Subscription, Topic};
use uringmq_broker_rules::pop::attempt_id;
use uringmq_broker_rules::pop::order::NextBatch;
use uringmq_broker_rules::pop::queues::{self, QueueOrder, Visit};
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_rules::pop::rotation::{Choice, Reader, Turn};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::clients::Origin;
use uringmq_broker_shard::consume_rate::Permit;
use uringmq_broker_shard::memory::TASK_BYTES;
use uringmq_broker_shard::property_filter::PropertyFilter;
use uringmq_proto::command::Response;
use uringmq_proto::names;
use uringmq_proto::receipt::{Infos, ORDER_REVIVE_QUEUE, Source};
use uringmq_runtime::yield_to_io;

/// How long a pop without long polling goes on skipping messages that do not match its filter.
const SCAN_MS: i64 = 200;
/// The queue id that stands for every negative one, all of which ask for any queue.
pub(super) const ANY_QUEUE: i32 = -1;
/// The share of pops that read the retry topic with the V1 name before the one with the V2 name.
const RETRY_V1_FIRST_PERCENT: u32 = 50;

/// The parameters of a pop, peek or notification request.
#[derive(Clone)]
pub(crate) struct Job {
    pub origin: Origin,
    pub mode: Mode,
    /// The attempt id of an ordered pop.
    pub attempt: Option<Arc<str>>,
    pub group: Arc<Group>,
    pub topic: RefCell<Arc<Topic>>,
    /// The queue to read. A negative value means any queue.
    pub queue_id: i32,
    /// The most messages to return.
    pub max: usize,
    /// Whether a group without an offset starts at the queue's first message instead of its last.
    pub from_min: bool,
    pub invisible_ms: i64,
    /// The long-polling deadline, in steady time.
    pub until_ms: i64,
    pub filter: Arc<Subscription>,
    pub by_properties: PropertyFilter,
}

/// The result of one attempt to serve a pop.
pub(crate) struct Outcome {
    pub response: Response,
    pub found: bool,
}

/// The result of one pass over a pop's queues.
pub(super) struct Pass {
    attempt: Arc<Attempt>,
    claim: Claim,
    permit: Permit,
    /// Nothing was found, but more messages wait behind those that were skipped. Each pass skips a limited number and
    /// has its own pop time, so a long scan neither blocks the shard nor uses up the invisible time.
    pub is_scanning: bool,
}

impl Pass {
    pub(crate) fn is_empty(&self) -> bool {
        self.claim.taken.parts.is_empty()
    }
}

impl Job {
    pub(crate) fn topic(&self) -> Arc<Topic> {
        self.topic.borrow().clone()
    }

    /// Reloads the topic, whose configuration may have changed while the request waited. Fails if the topic or the
    /// group was deleted.
    pub(crate) fn refresh(&self, shard: &Shard) -> Result<(), BrokerError> {
        if shard.groups.borrow().get(&self.group.name).is_none() {
            return Err(BrokerError::NoGroup(self.group.name.to_string()));
        }
        let name = self.topic().name.clone();
        let now = shard.topic(&name).ok_or_else(|| BrokerError::NoTopic(name.to_string()))?;
        *self.topic.borrow_mut() = now;
        Ok(())
    }

    /// Whether the request may begin to long poll.
    pub(crate) fn may_wait(&self, shard: &Shard) -> bool {
        self.until_ms > shard.steady_ms() && !shard.stopping.is_closed()
    }

    /// Builds an empty response without reading any queue.
    pub(crate) fn nothing(&self, pop: &Pop) -> Response {
        let attempt = self.new_attempt(pop);
        let taken = Taken::default();
        self.response(&attempt, Infos::default(), &taken, false)
    }

    fn new_attempt(&self, pop: &Pop) -> Attempt {
        let shard = &pop.shard;
        let revive_queues = shard.config.borrow().revive_queues;
        Attempt {
            origin: self.origin,
            mode: self.mode,
            attempt: self.attempt.clone(),
            group: self.group.clone(),
            filter: self.filter.clone(),
            by_properties: self.by_properties.clone(),
            from_min: self.from_min,
            pop_ms: shard.now_ms(),
            popped_ms: shard.steady_ms(),
            invisible_ms: self.invisible_ms,
            revive_queue: match self.mode {
                Mode::Ordered => ORDER_REVIVE_QUEUE,
                Mode::Pop | Mode::Peek => pop.next_revive_queue(revive_queues),
            },
        }
    }

    /// Whether this pop reads a priority topic's queues in priority order. The group's priority factor is the
    /// percentage of pops that do so, and the round-robin counter `turn` decides whether this is one of them.
    pub(crate) fn by_priority(&self, turn: u32) -> bool {
        let factor = || attributes::priority_factor(&self.group.config.attributes);
        self.mode == Mode::Pop
            && attributes::is_priority(&self.topic().config)
            && Choice::ByPriority.is_made(turn, factor())
    }

    /// The queues of `topic` to read.
    fn queues_of(
        &self,
        topic: &Arc<Topic>,
        source: Source,
        turn: u32,
        order: QueueOrder,
    ) -> impl Iterator<Item = Target> {
        let count = topic.config.read_queue_nums.max(0) as u32;
        // The requested queue id does not apply to a retry topic, which has its own queues.
        let one = (self.queue_id >= 0 && source == Source::Topic).then_some(self.queue_id as u32);
        let ordered = order.queues(count, turn);
        let topic = topic.clone();
        ordered.filter(move |queue| one.is_none_or(|one| one == *queue)).map(move |queue| Target {
            source,
            topic: topic.clone(),
            queue,
        })
    }

    /// All queues that the pop reads, for a caller to whom their order does not matter.
    pub(super) fn all_targets(&self, shard: &Shard) -> Vec<Target> {
        let retry_first = false;
        self.targets(shard, Turn::at(0), retry_first)
    }

    /// All queues that the pop reads, in order. With `retry_first`, the retry topics come before the topic itself.
    fn targets(&self, shard: &Shard, turn: Turn, retry_first: bool) -> Vec<Target> {
        let config = shard.config.borrow();
        let topics = shard.topics.borrow();
        let topic = self.topic();
        let by_priority = self.by_priority(turn.pop);
        let order = if !by_priority {
            QueueOrder::Rotating
        } else if config.priority_order_asc {
            QueueOrder::HighestFirst
        } else {
            QueueOrder::LowestFirst
        };
        let own = self.queues_of(&topic, Source::Topic, turn.queue, order);
        // A retry topic that is popped directly has no retry topic of its own. An ordered pop stores no retries, but
        // still reads resent dead letters and retries from before its group became ordered.
        let has_retry_topics = !topic.name.starts_with(names::RETRY_PREFIX);
        // Read both retry topic name formats, since either may hold messages. Only the ambiguous V1 format can be
        // disabled.
        let retry_topic = |source| {
            let name = names::pop_retry_topic(&self.group.name, &topic.name, source == Source::RetryV2);
            topics.get(&name).cloned()
        };
        let reads_v1 = config.pop_retry_v1 || !config.pop_retry_v2;
        let v1 = if has_retry_topics && reads_v1 { retry_topic(Source::RetryV1) } else { None };
        let v2 = if has_retry_topics { retry_topic(Source::RetryV2) } else { None };
        let mut retries = [(v1, Source::RetryV1), (v2, Source::RetryV2)];
        if !Choice::RetryV1First.is_made(turn.pop, RETRY_V1_FIRST_PERCENT) {
            retries.reverse();
        }
        let retries = retries.iter().filter_map(|(topic, source)| Some((topic.as_ref()?, *source)));
        let retries = retries.flat_map(|(topic, source)| self.queues_of(topic, source, turn.pop, order));
        if retry_first {
            return retries.chain(own).collect();
        }
        if !by_priority || !config.separate_retry_queues {
            return own.chain(retries).collect();
        }
        // Each retry queue has the priority of its id, and older messages than the topic's queue with that id.
        let mut all = Vec::from_iter(retries.chain(own));
        order.merge(&mut all, |target| target.queue);
        all
    }

    /// Pops the messages that are there, without waiting for new ones.
    ///
    /// # Errors
    /// Fails if an error prevented taking any message, or if the response cannot be built.
    pub(crate) async fn run(&self, pop: &Pop) -> Result<Outcome, BrokerError> {
        self.run_with(pop, self.permit_now(&pop.shard).await).await
    }

    /// What the group's rate limit lets this request take without waiting.
    pub(super) async fn permit_now(&self, shard: &Rc<Shard>) -> Permit {
        match self.mode {
            Mode::Peek => Permit::unlimited(self.max),
            Mode::Pop | Mode::Ordered => shard.permit_now(&self.group.name, self.max).await,
        }
    }

    pub(super) async fn run_with(&self, pop: &Pop, mut permit: Permit) -> Result<Outcome, BrokerError> {
        let shard = &pop.shard;
        let until_ms = self.until_ms.max(shard.steady_ms() + SCAN_MS);
        loop {
            let pass = self.take(pop, permit).await?;
            let may_go_on = || shard.steady_ms() < until_ms && !pause::applies_to(pop, self.origin.conn);
            if !pass.is_scanning || !may_go_on() {
                return self.answer(pop, pass).await;
            }
            permit = pass.permit;
            yield_to_io().await;
            self.refresh(shard)?;
        }
    }

    /// The estimated memory use of this request while it is long polling.
    pub(crate) fn bytes(&self) -> usize {
        TASK_BYTES + 3 * self.filter.expression.len() + self.attempt.as_deref().map_or(0, str::len)
    }

    /// Takes messages from the queues without reading their bodies. Unlike the rest of `run`, this step waits neither
    /// for the replicas nor for a slow client. With an empty permit, it only sets a new group's offsets.
    pub(super) async fn take(&self, pop: &Pop, permit: Permit) -> Result<Pass, BrokerError> {
        let shard = &pop.shard;
        let reader = || Reader {
            topic: self.topic.borrow().id,
            group: self.group.name.clone(),
            queue_id: self.queue_id.max(ANY_QUEUE),
            is_peek: self.mode == Mode::Peek,
        };
        let wanted = permit.messages();
        // A pass that cannot take anything must not rotate, or some queues might never come first.
        let turn = if wanted == 0 { Turn::at(0) } else { pop.rotations.next_turn(reader()) };
        let by_priority = self.by_priority(turn.pop);
        let retry_first = self.reads_retries_first(shard, turn.pop, by_priority);
        let mut targets = self.targets(shard, turn, retry_first);
        let repeats_attempt = self.put_held_first(pop, &mut targets).await;
        let attempt = Arc::new(self.attempt_after_resets(pop, &targets));
        if self.mode != Mode::Peek {
            handover::note_reader(pop, &self.group.name, &self.topic().name);
        }
        // Grouping by owner saves visits, but changes the order of the queues, which these two cases must keep.
        let visits = if by_priority || repeats_attempt {
            queues::visits_in_order(targets, |target| shard.owner(target.key()))
        } else {
            by_owner(shard, targets)
        };
        let (mut claim, progress) = visits::take_all(pop, &attempt, visits, wanted).await;
        let taken = &mut claim.taken;
        let is_full = wanted > 0 && progress.wanted == 0;
        let is_filled_by_retries = is_full && taken.parts.iter().all(|part| part.source != Source::Topic);
        if is_filled_by_retries {
            pop.rotations.give_back(&reader());
        }
        let is_scanning = progress.is_scanning && taken.parts.is_empty() && self.mode != Mode::Peek;
        taken.fail_if_empty()?;
        Ok(Pass { attempt, claim, permit, is_scanning })
    }

    fn reads_retries_first(&self, shard: &Shard, turn: u32, by_priority: bool) -> bool {
        let config = shard.config.borrow();
        let percent = if by_priority { config.pop_retry_percent_for_priority } else { config.pop_retry_percent };
        Choice::RetriesFirst.is_made(turn, percent) || self.mode == Mode::Ordered
    }

    /// A pop dated before the last offset reset, or deletion of its topic or group, counts as stale. The pop time is
    /// raised so that this cannot happen to a new pop, even within the same millisecond.
    fn attempt_after_resets(&self, pop: &Pop, targets: &[Target]) -> Attempt {
        let mut attempt = self.new_attempt(pop);
        for of_topic in targets.chunk_by(|one, next| one.source == next.source) {
            let moved_ms = pop.shard.generations.borrow().moved_before_ms(&of_topic[0].topic.name, &self.group.name);
            attempt.raise_to(moved_ms);
        }
        attempt
    }

    /// Moves the queues that hold a batch under this pop's attempt id to the front, and returns whether there are any.
    /// Otherwise other queues could fill the response, and the batch of the lost response would keep blocking its own.
    async fn put_held_first(&self, pop: &Pop, targets: &mut [Target]) -> bool {
        if self.mode != Mode::Ordered || !self.attempt.as_deref().is_some_and(attempt_id::may_be_held) {
            return false;
        }
        let mut held = Vec::new();
        for Visit { owner, targets } in by_owner(&pop.shard, targets.to_vec()) {
            let (group, attempt) = (self.group.name.clone(), self.attempt.clone());
            let found = pop.shards.run_on(owner, move |pop| async move {
                let next_batch = |key| pop.orders.next_batch(key, &group, attempt.as_deref(), 0);
                let keys = targets.iter().map(Target::key);
                Vec::from_iter(keys.filter(|key| matches!(next_batch(*key), NextBatch::Repeated(_))))
            });
            held.extend(found.await.unwrap_or_default());
        }
        targets.sort_by_key(|target| !held.contains(&target.key()));
        !held.is_empty()
    }

    /// Waits until the replicas have confirmed a pass, and builds its response. Releases the messages that cannot be
    /// sent. Only confirmed messages use up its permit.
    pub(super) async fn answer(&self, pop: &Pop, pass: Pass) -> Result<Outcome, BrokerError> {
        let Pass { attempt, claim, mut permit, .. } = pass;
        let Confirmed { mut taken, withheld } = claim.confirm(pop, &attempt).await;
        permit.spend(taken.count());
        drop(permit);
        self.release(pop, &attempt, &withheld).await;
        taken.fail_if_empty()?;
        let outcome = self.read(&pop.shard, &attempt, &taken).await;
        if outcome.is_err() || pop.shard.conns.get(self.origin.conn).is_none() {
            self.release(pop, &attempt, &taken.parts).await;
        }
        outcome
    }

    async fn release(&self, pop: &Pop, attempt: &Attempt, parts: &[Part]) {
        if parts.is_empty() {
            return;
        }
        let targets = self.all_targets(&pop.shard);
        let releases = parts.iter().filter_map(|part| {
            let target = targets.iter().find(|target| (target.source, target.queue) == (part.source, part.queue))?;
            Some(release::part(pop, attempt, target, part))
        });
        join_all(releases).await;
    }
}

/// Adds zeroed pop header fields, and `restNum`, to a response that leases no messages, such as a peek or an error.
pub(crate) fn no_pop(response: Response, rest: i64) -> Response {
    response.with("popTime", 0i64).with("invisibleTime", 0i64).with("reviveQid", 0).with("restNum", rest)
}
