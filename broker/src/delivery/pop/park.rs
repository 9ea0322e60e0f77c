//! Long polling for pops, on the connection's shard. Pops for the same topic, group and queue wait in one list, served
//! by one task. The task tries the first pop and, if it finds nothing, asks the queues' owners to notify it when a
//! message arrives. An owner notifies immediately if a message is already there, so none is missed between the attempt
//! and the registration.
//!
//! A pop that has messages but lacks credit under its group's rate limit leaves the list, and waits in its own task.
//!
//! A pop begins in [`start`], and joins a list through [`try_park`], as does a `NOTIFICATION`. [`serve`] is the list's
//! task. [`check_queues`] and [`wake_pollers`] are the owners' side.
use crate::delivery::pop::ask::{ANY_QUEUE, Job, Outcome, Pass, by_owner, no_pop};
use crate::delivery::pop::take::{self, Target};
use crate::delivery::pop::{Pop, pause, position};
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_broker_rules::placement::ShardId;
use uringmq_broker_rules::pop::queues::Visit;
use uringmq_broker_rules::pop::read::Mode;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::consume_rate::Demand;
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::names;
use uringmq_proto::types::{QueueKey, TopicId};
use uringmq_runtime::{spawn_local, spawn_unboxed, yield_to_io};

/// A wait list is rechecked at least this often, even without a notification.
const RECHECK_MS: i64 = 2000;
/// The pause after `EMPTY_ATTEMPTS_MAX` consecutive attempts neither found nor skipped anything, although the queues'
/// owners reported messages.
const PAUSE_MS: i64 = 50;
const EMPTY_ATTEMPTS_MAX: u32 = 2;

/// A long-polling request.
pub(crate) enum Waiter {
    Pop(Job),
    /// A `NOTIFICATION` request, which only asks whether there are messages to pop.
    Notify(Job),
}

impl Waiter {
    pub(crate) fn job(&self) -> &Job {
        match self {
            Waiter::Pop(job) | Waiter::Notify(job) => job,
        }
    }

    /// The reply at the long-polling deadline. A pop makes one last attempt, unless pops are paused.
    async fn last_attempt(&self, pop: &Pop, is_paused: bool) -> Reply {
        match self {
            Waiter::Pop(job) if is_paused || job.refresh(&pop.shard).is_err() => Reply::Ready(job.nothing(pop)),
            Waiter::Pop(job) => match job.take(pop, job.permit_now(&pop.shard).await).await {
                Ok(pass) => Reply::Taken(pass),
                Err(e) => Reply::Ready(refused(&e)),
            },
            Waiter::Notify(_) => Reply::Ready(Notice::NoMessage.response()),
        }
    }
}

enum Reply {
    Ready(Response),
    /// Messages were taken from the queues, but are neither confirmed nor read yet.
    Taken(Pass),
}

/// The result of a `NOTIFICATION` request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    HasMessage,
    NoMessage,
    PollingFull,
}

impl Notice {
    pub(crate) fn response(self) -> Response {
        Response::ok().with("hasMsg", self == Notice::HasMessage).with("pollingFull", self == Notice::PollingFull)
    }
}

fn refused(e: &BrokerError) -> Response {
    no_pop(responses::of_error(e), 0)
}

/// Identifies a wait list by topic, group and queue id, which may be [`ANY_QUEUE`].
type WaitListKey = (Arc<str>, Arc<str>, i32);

struct WaitList {
    key: WaitListKey,
    waiting: RefCell<VecDeque<Rc<Waiter>>>,
    woken: Event,
}

#[derive(Default)]
pub(crate) struct Parked {
    lists: RefCell<HashMap<WaitListKey, Rc<WaitList>>>,
    /// The wait lists to wake when a topic gets messages.
    by_topic: RefCell<HashMap<TopicId, Vec<Rc<WaitList>>>>,
    total: Cell<usize>,
}

/// The kind of request for which queues are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asker {
    /// A queue over the in-flight threshold counts as blocked.
    Pop,
    /// `NOTIFICATION` ignores the in-flight threshold, as in the Apache broker.
    Notification,
}

/// The combined state of a wait list's queues, as reported by their owning shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct QueueState {
    /// At least one queue has messages to pop.
    available: bool,
    /// The earliest time at which a queue that is blocked, by an ordered pop or the in-flight threshold, may be popped
    /// again.
    again_ms: Option<i64>,
}

impl QueueState {
    fn add(&mut self, other: QueueState) {
        self.available |= other.available;
        self.again_ms = self.again_ms.into_iter().chain(other.again_ms).min();
    }
}

/// Serves a pop in a new task, and parks it if it finds nothing and may wait.
pub(crate) fn start(pop: &'static Pop, job: Job, request_bytes: usize) {
    let shard = &pop.shard;
    let task_memory = shard.memory.task(request_bytes);
    spawn_unboxed(async move {
        let _counted = pause::count_task(pop);
        let permit = job.permit_now(shard).await;
        let lacks_credit = permit.is_empty();
        let mut outcome = job.run_with(pop, permit).await;
        drop(task_memory);
        if lacks_credit && outcome.is_ok() {
            outcome = hold_for_credit(pop, &job).await.unwrap_or(outcome);
        }
        respond_or_park(pop, job, outcome);
    })
    .detach();
}

fn respond_or_park(pop: &'static Pop, job: Job, outcome: Result<Outcome, BrokerError>) {
    let shard = &pop.shard;
    let origin = job.origin;
    match outcome {
        Ok(outcome) if !outcome.found && job.may_wait(shard) => {
            let is_parked = try_park(pop, Rc::new(Waiter::Pop(job)));
            if !is_parked {
                shard.respond(origin, Response { code: code::POLLING_FULL, ..outcome.response });
            }
        }
        Ok(outcome) => shard.respond(origin, outcome.response),
        Err(e) => shard.respond(origin, refused(&e)),
    }
}

/// Parks a request for long polling. Returns false if that would exceed the memory ceiling, `maxPopPollingSize` or
/// `popPollingSize`. The two settings apply per shard.
pub(crate) fn try_park(pop: &'static Pop, waiter: Rc<Waiter>) -> bool {
    let parked = &pop.parked;
    let key: WaitListKey = {
        let job = waiter.job();
        (job.topic().name.clone(), job.group.name.clone(), job.queue_id.max(ANY_QUEUE))
    };
    let (total_max, list_max) = {
        let config = pop.shard.config.borrow();
        (config.pop_parked_max, config.pop_parked_per_line_max)
    };
    let known = parked.lists.borrow().get(&key).cloned();
    let is_list_full = known.as_ref().is_some_and(|list| list.waiting.borrow().len() > list_max);
    if is_list_full || parked.total.get() >= total_max {
        return false;
    }
    let job = waiter.job();
    let Ok(()) = pop.shard.memory.hold(job.origin.conn, job.bytes()) else { return false };
    parked.total.set(parked.total.get() + 1);
    if let Some(list) = known {
        list.waiting.borrow_mut().push_back(waiter);
        list.woken.set();
        return true;
    }
    let list = Rc::new(WaitList { key: key.clone(), waiting: RefCell::new([waiter].into()), woken: Event::default() });
    parked.lists.borrow_mut().insert(key, list.clone());
    spawn_local(serve(pop, list)).detach();
    true
}

/// Charges the pop's memory as a long poll's during [`run_when_permitted`]. Also returns `None` if memory is short.
async fn hold_for_credit(pop: &Pop, job: &Job) -> Option<Result<Outcome, BrokerError>> {
    pop.shard.memory.hold(job.origin.conn, job.bytes()).ok()?;
    let outcome = Box::pin(run_when_permitted(pop, job)).await;
    pop.shard.memory.release(job.origin.conn, job.bytes());
    outcome
}

/// Waits for credit under the group's rate limit, and pops. Returns `None` if there is nothing to pop, or no credit in
/// time. No message is taken before the wait, so the wait uses up no invisible time.
async fn run_when_permitted(pop: &Pop, job: &Job) -> Option<Result<Outcome, BrokerError>> {
    let shard = &pop.shard;
    if !can_pop(pop, job).await {
        return None;
    }
    let queue = u32::try_from(job.queue_id).unwrap_or(u32::MAX); // all pops of any queue share this number
    let demand = Demand {
        group: &job.group.name,
        reader: (job.origin.conn, QueueKey { topic: job.topic().id, queue }),
        wanted: job.max,
        until_ms: (job.until_ms > 0).then_some(job.until_ms),
    };
    let must_end = || pause::applies_to(pop, job.origin.conn) || job.refresh(shard).is_err();
    let permit = shard.await_permit(demand, must_end).await;
    if let Err(gone) = job.refresh(shard) {
        return Some(Err(gone));
    }
    if permit.is_empty() || must_end() {
        return None;
    }
    Some(job.run_with(pop, permit).await)
}

async fn can_pop(pop: &Pop, job: &Job) -> bool {
    check_all_queues(pop, job, Asker::Pop, None).await.is_some_and(|state| state.available)
}

/// What a wait list's task does next. `empty_attempts` counts those since the last progress or sleep.
enum Step {
    /// Serve the first waiter. This repeats until an attempt finds nothing.
    Try { empty_attempts: u32 },
    /// Register with the queues' owners, and sleep unless they report messages.
    Watch { empty_attempts: u32 },
}

/// The result of an attempt to serve the first waiter.
enum Tried {
    LeftList,
    /// The pop skipped messages, and more wait behind them.
    Scanning,
    FoundNothing,
}

/// Serves the requests of a wait list until it is empty, and then removes the list.
async fn serve(pop: &'static Pop, list: Rc<WaitList>) {
    let _counted = pause::count_task(pop);
    let mut watching = Vec::new();
    let mut step = Step::Watch { empty_attempts: 0 };
    loop {
        answer_overdue(pop, &list).await;
        if list.waiting.borrow().is_empty() {
            break;
        }
        step = match step {
            Step::Try { empty_attempts } => match try_first_waiter(pop, &list).await {
                Tried::LeftList | Tried::Scanning => Step::Try { empty_attempts: 0 },
                Tried::FoundNothing => Step::Watch { empty_attempts: empty_attempts + 1 },
            },
            Step::Watch { empty_attempts } => {
                let state = watch(pop, &list, &mut watching).await;
                if state.available && empty_attempts < EMPTY_ATTEMPTS_MAX {
                    Step::Try { empty_attempts }
                } else {
                    sleep_until_woken(pop, &list, state).await;
                    Step::Try { empty_attempts: 0 }
                }
            }
        };
    }
    // Nothing has awaited since the list was found empty, so no waiter can have joined it.
    pop.parked.lists.borrow_mut().remove(&list.key);
    unwatch(pop, &list, &watching);
}

/// The sleep also ends at a waiter's deadline, when a blocked queue may be popped again, and for a recheck.
async fn sleep_until_woken(pop: &Pop, list: &WaitList, state: QueueState) {
    let longest_ms = if state.available { PAUSE_MS } else { RECHECK_MS };
    let deadline_ms = list.waiting.borrow().iter().map(|waiter| waiter.job().until_ms).min();
    let next_ms = deadline_ms.into_iter().chain(state.again_ms).min();
    let wait_ms = next_ms.map_or(0, |until| until - pop.shard.steady_ms()).clamp(1, longest_ms);
    future::or(list.woken.wait(), pop.shard.sleep(Duration::from_millis(wait_ms as u64))).await;
}

/// Responds to the waiters whose deadline has passed, or whose pops are paused. Drops those whose connection has
/// closed.
async fn answer_overdue(pop: &'static Pop, list: &WaitList) {
    let now_ms = pop.shard.steady_ms();
    let is_paused = |waiter: &Waiter| pause::applies_to(pop, waiter.job().origin.conn);
    let mut overdue = Vec::new();
    {
        let mut waiting = list.waiting.borrow_mut();
        for _ in 0..waiting.len() {
            let Some(waiter) = waiting.pop_front() else { break };
            if pop.shard.conns.get(waiter.job().origin.conn).is_none() {
                unpark(pop, waiter.job());
            } else if is_paused(&waiter) || waiter.job().until_ms <= now_ms {
                overdue.push(waiter);
            } else {
                waiting.push_back(waiter);
            }
        }
    }
    for waiter in overdue {
        let last = waiter.last_attempt(pop, is_paused(&waiter)).await;
        answer_waiter(pop, waiter, last);
    }
}

/// Only the list's own task removes waiters, so the first one stays the same across awaits.
async fn try_first_waiter(pop: &'static Pop, list: &WaitList) -> Tried {
    let Some(waiter) = list.waiting.borrow().front().cloned() else { return Tried::FoundNothing };
    let reply = match &*waiter {
        Waiter::Pop(job) => match job.refresh(&pop.shard) {
            Err(e) => Reply::Ready(refused(&e)),
            Ok(()) => {
                let permit = job.permit_now(&pop.shard).await;
                // The pop has messages but no credit, so it waits in a task of its own.
                if permit.is_empty() && can_pop(pop, job).await {
                    list.waiting.borrow_mut().pop_front();
                    unpark(pop, job);
                    start(pop, job.clone(), 0);
                    return Tried::LeftList;
                }
                match job.take(pop, permit).await {
                    Ok(pass) if pass.is_scanning => {
                        yield_to_io().await;
                        return Tried::Scanning;
                    }
                    Ok(pass) if pass.is_empty() => return Tried::FoundNothing,
                    Ok(pass) => Reply::Taken(pass),
                    Err(e) => Reply::Ready(refused(&e)),
                }
            }
        },
        Waiter::Notify(job) => match available(pop, job).await {
            Some(false) => return Tried::FoundNothing,
            Some(true) => Reply::Ready(Notice::HasMessage.response()),
            None => Reply::Ready(Notice::NoMessage.response()), // shutdown has begun
        },
    };
    list.waiting.borrow_mut().pop_front();
    answer_waiter(pop, waiter, reply);
    Tried::LeftList
}

/// Checks the wait list's queues, and registers with their owning shards to be woken when they change.
async fn watch(pop: &Pop, list: &Rc<WaitList>, watching: &mut Vec<TopicId>) -> QueueState {
    let Some(first) = list.waiting.borrow().front().cloned() else { return QueueState::default() };
    let asker = match *first {
        Waiter::Pop(_) => Asker::Pop,
        Waiter::Notify(_) => Asker::Notification,
    };
    check_all_queues(pop, first.job(), asker, Some((list, watching))).await.unwrap_or_default()
}

fn unwatch(pop: &Pop, list: &Rc<WaitList>, watching: &[TopicId]) {
    let mut by_topic = pop.parked.by_topic.borrow_mut();
    for topic in watching {
        if let Some(lists) = by_topic.get_mut(topic) {
            lists.retain(|known| !Rc::ptr_eq(known, list));
            if lists.is_empty() {
                by_topic.remove(topic);
            }
        }
    }
}

/// Whether this request's queues have messages to pop. Returns `None` during shutdown.
pub(crate) async fn available(pop: &Pop, job: &Job) -> Option<bool> {
    check_all_queues(pop, job, Asker::Notification, None).await.map(|state| state.available)
}

/// Asks the owners of the request's queues whether they have messages to pop. With `register`, that wait list is
/// registered to be woken when a queue changes. Returns `None` during shutdown.
async fn check_all_queues(
    pop: &Pop,
    job: &Job,
    asker: Asker,
    register: Option<(&Rc<WaitList>, &mut Vec<TopicId>)>,
) -> Option<QueueState> {
    let shard = &pop.shard;
    let targets = job.all_targets(shard);
    let from = register.is_some().then_some(shard.id);
    if let Some((list, watching)) = register {
        for topic in targets.iter().map(|target| target.topic.id) {
            if !watching.contains(&topic) {
                watching.push(topic);
                pop.parked.by_topic.borrow_mut().entry(topic).or_default().push(list.clone());
            }
        }
    }
    let mut all = QueueState::default();
    for Visit { owner, targets } in by_owner(shard, targets) {
        let (group, mode, attempt) = (job.group.name.clone(), job.mode, job.attempt.clone());
        let blocked_to = move |pop: &Pop, key| match mode {
            Mode::Ordered => pop.orders.blocked_to_ms(key, &group, attempt.as_deref(), pop.shard.steady_ms()),
            Mode::Pop if asker == Asker::Pop => take::pop_full_to_ms(pop, key, &group),
            Mode::Pop | Mode::Peek => None,
        };
        let group = job.group.name.clone();
        let checked = pop.shards.run_on(owner, move |pop| async move {
            pop.shard.caught_up().await;
            check_queues(pop, &group, &targets, from, blocked_to)
        });
        all.add(checked.await?);
    }
    Some(all)
}

/// Checks whether any target queue has messages for the group, and registers the shard `from` to be woken on new
/// messages. `blocked_to` returns the time until which a queue is blocked. Runs on the queues' owner.
fn check_queues(
    pop: &Pop,
    group: &Arc<str>,
    targets: &[Target],
    from: Option<ShardId>,
    blocked_to: impl Fn(&Pop, QueueKey) -> Option<i64>,
) -> QueueState {
    let shard = &pop.shard;
    let topics = shard.topics.borrow().clone();
    let mut all = QueueState::default();
    for target in targets {
        let key = target.key();
        shard.assert_owns(key);
        let queue = match from {
            Some(_) => shard.queues.get_or_make(key, &topics),
            None => shard.queues.get(key),
        };
        let Some(queue) = queue else { continue };
        if let Some(from) = from {
            queue.add_poller(from);
        }
        let min = queue.min() as i64;
        let max = queue.cq.max().0 as i64;
        let next_offset = position(pop, key, group).unwrap_or(min);
        let reset_waits = shard.offsets.reset_waits(key, group);
        if !reset_waits && max <= next_offset {
            continue;
        }
        if !reset_waits && pop.busy.is_busy(key, group) {
            pop.busy.wake_when_free(key, group);
            continue;
        }
        // A reset that waits makes even a blocked queue available, so that a pop picks it up.
        match blocked_to(pop, key) {
            Some(again_ms) if !reset_waits => all.add(QueueState { available: false, again_ms: Some(again_ms) }),
            _ => all.available = true,
        }
    }
    all
}

/// The number of requests that are long polling on this shard for a topic, group and queue id.
pub(crate) fn parked(pop: &Pop, topic: &Arc<str>, group: &str, queue_id: i32) -> usize {
    let key = (topic.clone(), Arc::from(group), queue_id.max(ANY_QUEUE));
    pop.parked.lists.borrow().get(&key).map_or(0, |list| list.waiting.borrow().len())
}

/// Wakes the pops that wait for `queue`, on every shard. Call on the queue's owner.
pub(crate) fn wake_pollers(pop: &Pop, queue: &Queue) {
    for to in queue.take_pollers() {
        let topic = queue.key.topic;
        if to == pop.shard.id {
            wake_wait_lists(pop, Some(topic));
        } else {
            pop.shards.post(to, move |pop: &'static Pop| wake_wait_lists(pop, Some(topic)));
        }
    }
}

/// Wakes this shard's wait lists for `topic`, or all of them if it is `None`.
pub(crate) fn wake_wait_lists(pop: &Pop, topic: Option<TopicId>) {
    match topic {
        Some(topic) => {
            if let Some(lists) = pop.parked.by_topic.borrow().get(&topic) {
                for list in lists {
                    list.woken.set();
                }
            }
        }
        None => pop.parked.lists.borrow().values().for_each(|list| list.woken.set()),
    }
}

/// Called when the topic `name` is created or changed. If it may be a POP retry topic, wakes this shard's pops that
/// wait on the original topic.
pub(crate) fn wake_for_retry_topic(pop: &Pop, name: &str) {
    let Some(rest) = name.strip_prefix(names::RETRY_PREFIX) else { return };
    // The group's name can contain these separators too, so try each.
    for (at, _) in rest.match_indices(['_', '+']) {
        pop.shard.topic(&rest[at + 1..]).inspect(|retried| wake_wait_lists(pop, Some(retried.id)));
    }
}

fn unpark(pop: &Pop, job: &Job) {
    let total = &pop.parked.total;
    total.set(total.get() - 1);
    pop.shard.memory.release(job.origin.conn, job.bytes());
}

/// Responds to a waiter. A separate task confirms and reads its messages, so that neither the replicas nor a slow
/// client block the wait list. A pop whose messages cannot be sent, as when the replicas do not confirm it, waits on.
fn answer_waiter(pop: &'static Pop, waiter: Rc<Waiter>, reply: Reply) {
    let shard = &pop.shard;
    unpark(pop, waiter.job());
    let pass = match reply {
        Reply::Ready(response) => return shard.respond(waiter.job().origin, response),
        Reply::Taken(pass) => pass,
    };
    let charge = shard.memory.task(waiter.job().bytes());
    spawn_local(async move {
        let _counted = pause::count_task(pop);
        let outcome = waiter.job().answer(pop, pass).await;
        drop(charge);
        respond_or_park(pop, waiter.job().clone(), outcome);
    })
    .detach();
}
