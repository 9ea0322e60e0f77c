//! Handles timer messages, half messages and pops on an acting slave. The slave's log does not grow while it acts as
//! master, so all pending work is known at the start. Each of the three services lists its open items by its own rules,
//! and this module sends each item when it is due. Runs on shard 0.
//!
//! The slave cannot store a message, so it sends it to the master of another group, which Apache calls *escaping*. It
//! records each finished item, and [`hand_over`] reports those to the returning master.
use super::hand_over;
use crate::delivery::escape::{self, AT_ONCE, EscapeError, Form, parsed, read, send};
use crate::delivery::pop::revive;
use crate::delivery::pop::revive::acting::Unsettled;
use crate::delivery::timer::acting as timers;
use crate::delivery::timer::acting::{Recalls, Waits};
use crate::delivery::transaction;
use crate::replication::acting::Acting;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::copies::destination::real_topic;
use uringmq_broker_rules::copies::done::{self, Done, Item};
use uringmq_broker_rules::pop::revive::Open;
use uringmq_broker_rules::quiet::SharedLogLimiter;
use uringmq_proto::names;
use uringmq_proto::queue_entry::Entry;
use uringmq_runtime::yield_if_needed;
use uringmq_store::StoreError;

/// The most jobs kept in memory, at about 100 bytes each. The earliest jobs are kept; the rest wait for the master to
/// return.
const JOBS_MAX: usize = 1 << 20;
/// How often to check for due jobs, and whether this slave is acting as master.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed job or scan is retried.
const RETRY: Duration = Duration::from_secs(2);
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// One item of the master's pending work. Each `u64` is the message's offset in the timer or half message queue.
enum Job {
    Timer(u64, Entry),
    /// Cancels a timer message.
    Recall(Entry),
    Half(u64, Entry),
    Pop(Box<Open>),
}

impl Job {
    fn item(&self) -> Option<Item> {
        match self {
            Job::Timer(at, _) => Some(Item::Timer(*at)),
            Job::Recall(_) => None,
            Job::Half(at, _) => Some(Item::Half(*at)),
            Job::Pop(open) => Some(revive::item_of(open)),
        }
    }
}

/// Pending jobs, ordered by steady due time (ms) and then by insertion.
#[derive(Default)]
struct PendingJobs {
    jobs: BTreeMap<(i64, usize), Job>,
    added: usize,
}

impl PendingJobs {
    fn add(&mut self, due_ms: i64, job: Job) {
        self.jobs.insert((due_ms, self.added), job);
        self.added += 1;
        if self.jobs.len() > JOBS_MAX {
            self.jobs.pop_last();
        }
    }

    /// Removes and returns the earliest job with its due time, if that job is due.
    fn take(&mut self, now_ms: i64) -> Option<(i64, Job)> {
        let first = self.jobs.first_entry().filter(|first| first.key().0 <= now_ms)?;
        Some((first.key().0, first.remove()))
    }
}

/// Processes the master's pending work whenever this slave acts as master, until shutdown begins.
pub(super) async fn run(acting: &Acting) {
    let shard = &acting.shard;
    while !shard.stopping.is_closed() {
        shard.sleep(POLL_INTERVAL).await;
        let end = shard.marks.readable();
        let skew_ms = shard.skew_ms();
        // The list of pending jobs is valid only while the log is unchanged: new records from a master may end a
        // transaction or acknowledge a message. A clock step moves the timers that wait for a date.
        let is_valid = || {
            escape::acting(acting.escape)
                && shard.config().remote_escape
                && shard.marks.readable() == end
                && shard.skew_ms() == skew_ms
                && !shard.stopping.is_closed()
        };
        if !is_valid() {
            continue;
        }
        let are_queues_behind = shard.run_on_all(move |s| async move { s.dispatch.at() < end }).await.contains(&true);
        if are_queues_behind {
            continue;
        }
        match list_jobs(acting).await {
            Ok(pending) => ActingPeriod::new(acting).work(pending, is_valid).await,
            Err(e) if is_valid() => {
                warn!(error = %e, "failed to read the master's pending work; retrying");
                shard.sleep(RETRY).await;
            }
            Err(_) => {}
        }
    }
}

/// Lists the work that the master left pending and this slave has not done yet. Also drops items that are no longer
/// pending from the record of completed work.
async fn list_jobs(acting: &Acting) -> Result<PendingJobs, StoreError> {
    let mut pending = PendingJobs::default();
    let mut done = Done::default();
    let mut add =
        |due_ms, job: Job| match job.item().filter(|item| crate::delivery::escape::was_done(acting.escape, item)) {
            Some(item) => done.add(item),
            None => pending.add(due_ms, job),
        };
    transaction::each_open(acting.transactions, |at, entry| add(0, Job::Half(at, *entry))).await?;
    if crate::delivery::timer::is_in_use(&acting.shard) {
        let mut pops = Unsettled::begin(acting.pop).await?;
        timers::each(acting.timers, |at, entry, record, waits| match waits {
            _ if pops.is_for(record) => pops.take_timer(record, waits != Waits::No),
            Waits::No => {}
            Waits::Message { due_ms } => add(due_ms, Job::Timer(at, *entry)),
            Waits::Recall { due_ms } => add(due_ms, Job::Recall(*entry)),
        })
        .await?;
        pops.finish(acting.pop).await?.for_each(|open| add(open.visible_ms(), Job::Pop(Box::new(open))));
    }
    acting.escape.set_done(done);
    info!(
        open = pending.added,
        taken = pending.jobs.len(),
        limit = JOBS_MAX,
        "loaded the master's pending timer messages, half \
     messages and pops"
    );
    Ok(pending)
}

/// One uninterrupted period in which this slave acts as master.
struct ActingPeriod<'s> {
    acting: &'s Acting,
    recalls: RefCell<Recalls>,
    failures: SharedLogLimiter,
}

impl<'s> ActingPeriod<'s> {
    fn new(acting: &'s Acting) -> Self {
        let recalls = RefCell::new(Recalls::new(acting.shard.config().timer_precision_ms, acting.shard.skew_ms()));
        ActingPeriod { acting, recalls, failures: SharedLogLimiter::default() }
    }

    async fn work(&self, mut pending: PendingJobs, is_valid: impl Fn() -> bool) {
        let mut saved = Instant::now();
        while is_valid() {
            if !pending.jobs.is_empty() && self.acting.escape.done().is_full() {
                let left = pending.jobs.len();
                let limit_bytes = done::BYTES_MAX;
                warn!(left, limit_bytes, "hand-over record is full; leaving the remaining work for the master");
                pending.jobs.clear();
            }
            if self.round(&mut pending).await {
                yield_if_needed().await;
            } else {
                self.acting.shard.sleep(POLL_INTERVAL).await;
            }
            if saved.elapsed() >= SAVE_INTERVAL {
                hand_over::save(self.acting).await;
                saved = Instant::now();
            }
        }
        hand_over::save(self.acting).await;
    }

    /// Attempts a batch of due jobs. Returns whether any of them finished.
    async fn round(&self, pending: &mut PendingJobs) -> bool {
        let mut batch = Vec::new();
        let mut any_finished = false;
        if let Some(((due_ms, _), _)) = pending.jobs.first_key_value() {
            self.recalls.borrow_mut().forget_before(*due_ms);
        }
        for _ in 0..AT_ONCE {
            let Some((due_ms, mut job)) = pending.take(self.acting.shard.steady_ms()) else { break };
            if !matches!(job, Job::Recall(_)) {
                batch.push(job);
            } else if self.attempt(&mut job).await {
                any_finished = true;
            } else {
                // The recall could not be read. Later jobs wait for its retry, because it may cancel one of them.
                pending.add(due_ms, job);
                break;
            }
        }
        let outcomes = join_all(batch.iter_mut().map(|job| self.attempt(job))).await;
        for (job, done) in batch.into_iter().zip(outcomes) {
            any_finished |= done;
            if !done {
                pending.add(self.acting.shard.steady_ms() + RETRY.as_millis() as i64, job);
            }
        }
        any_finished
    }

    /// Runs the job once. Returns false if it must be retried.
    async fn attempt(&self, job: &mut Job) -> bool {
        let Err(e) = self.execute(job).await else {
            if let Some(item) = job.item() {
                self.acting.escape.add_done(item);
            }
            return true;
        };
        if let Some(times) = self.failures.note(self.acting.shard.now_ms()) {
            warn!(item = ?job.item(), error = %e, times, "failed to forward a message to another master");
        }
        // Give up on an unreadable or malformed message, and leave it to the master. A retry could deliver a recalled
        // timer message, because recalls are forgotten after their due time. Recall jobs and all other errors are
        // retried.
        !matches!(job, Job::Recall(_)) && matches!(e, EscapeError::Odd(_) | EscapeError::Store(_))
    }

    async fn execute(&self, job: &mut Job) -> Result<(), EscapeError> {
        let (entry, waits_in, form) = match job {
            Job::Pop(open) => return revive::acting::send_retries(self.acting.pop, open).await,
            Job::Timer(_, entry) | Job::Recall(entry) => (*entry, names::WHEEL_TIMER_TOPIC, Form::Due),
            Job::Half(_, entry) => (*entry, names::TRANS_HALF_TOPIC, Form::Half),
        };
        let bytes = read(&self.acting.shard, &entry).await?;
        let record = parsed(&bytes)?;
        match job {
            Job::Recall(_) => self.recalls.borrow_mut().note(&record),
            Job::Timer(..) if self.recalls.borrow().is_recalled(&record) => {}
            _ => {
                send(self.acting.escape, &record, real_topic(&record, waits_in).map_err(EscapeError::Odd)?, form)
                    .await?
            }
        }
        Ok(())
    }
}
