//! `bench e2e`: measures the time from a message's actual or intended send time to its arrival at a long-polling
//! consumer. For timer messages, latency is measured from the due time.
//!
//! The producer and the consumer run in one process, so they share a clock. Messages left in the topic by other runs
//! are skipped.
use crate::load::pull::{Drain, drain_all};
use crate::load::send::Shape;
use crate::load::{Kind, Load, Plan, STAMP_BYTES};
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::peer::{Caller, PullRequest};
use crate::support::report::{Report, Tally};
use crate::{Target, Timing};
use clap::Args;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use uringmq_config::typed::Unit;
use uringmq_runtime::{Timer, spawn_local};

/// How long the last messages may take to arrive.
const ARRIVAL_MAX: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
pub(crate) struct E2eArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    shape: Shape,
    /// Consumers per queue, simulating this many groups; each message must reach all of them
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    groups: u32,
    /// Send timer messages, due this many ms after creation; latency is measured from the due time
    #[arg(long, default_value_t = 0, conflicts_with = "batch", value_parser = Unit::MILLISECONDS.within(0..=u32::MAX))]
    timer_ms: u32,
    /// During each round, another consumer reads this topic (with the same number of queues) from its first message
    #[arg(long)]
    replay: Option<String>,
}

pub(crate) fn main(mut args: E2eArgs) -> Result<(), BenchError> {
    args.shape.size = args.shape.size.max(STAMP_BYTES as u32);
    args.target.clone().run(move || run(args))
}

async fn run(args: E2eArgs) -> Result<(), BenchError> {
    let broker = args.target.addr()?;
    let caller = Caller::dial(broker).await?;
    caller.provide_topic(&args.target.topic, args.target.queues).await?;
    let mut report = Report::new("e2e", args.timing.json, args.timing.hlog.as_deref())?;
    let mut replays = Report::new("replay", args.timing.json, None)?;
    let mut missing = 0;
    let mut plan = args.shape.plan(&args.target, &args.timing);
    if args.timer_ms > 0 {
        plan.kind = Kind::Timed(args.timer_ms);
    }
    for _ in 0..args.timing.rounds {
        let replaying = args.replay.clone().map(|topic| spawn_local(replay(broker, topic, args.target.queues)));
        let progress = |phase: &str, tally: &Tally, over| report.progress(phase, tally, over);
        let tally = round(&caller, plan.clone(), args.target.conns, args.groups, progress).await?;
        report.round(&tally, Duration::from_secs_f64(args.timing.secs));
        missing += tally.missing;
        if let Some(replaying) = replaying {
            let (tally, over) = replaying.await?; // Let the replay finish, even if it outlasts the round.
            replays.round(&tally, over);
        }
    }
    report.end()?;
    replays.end()?;
    caller.close().await;
    check_none_missing(missing)
}

/// Drains a topic with one consumer. The recorded latencies are those of the pull requests.
async fn replay(broker: SocketAddr, topic: String, queues: u32) -> Result<(Tally, Duration), BenchError> {
    let drain = Drain { topic, queues: 0..queues, conns: 1, max_msgs: 32, from: None, follow: None, check: true };
    drain_all(broker, &drain, |_, _| {}).await
}

/// A send load, with statistics on its messages' arrival at consumers.
pub(super) struct Arrivals {
    run: u64,
    pub load: Rc<Load>,
    /// The timer delay of the messages, or zero for other messages.
    waits: Duration,
    tally: RefCell<Tally>,
    arrived: Cell<u64>,
    failed: RefCell<Option<BenchError>>,
}

impl Arrivals {
    pub(crate) fn new(plan: Plan) -> Self {
        let waits = Duration::from_millis(if let Kind::Timed(ms) = plan.kind { ms.into() } else { 0 });
        let (run, (tally, arrived, failed)) = (fastrand::u64(..), Default::default());
        Arrivals { run, load: Load::new(Plan { stamp: Some(run), ..plan }), waits, tally, arrived, failed }
    }

    /// After the load has ended, waits for each message to arrive `groups` times.
    pub(crate) async fn finish(&self, groups: u32) -> Tally {
        let pause_watch = PauseWatch::start();
        let deadline = Instant::now() + ARRIVAL_MAX + self.waits;
        let expected = || self.load.acknowledged() * u64::from(groups);
        while self.arrived.get() < expected() && Instant::now() < deadline && self.failed.borrow().is_none() {
            Timer::new(Duration::from_millis(5)).await;
        }
        let Tally { late_ns, lateness, codes, totals, pauses, .. } = self.load.tally();
        let pauses = pauses.and(pause_watch.end().await);
        let missing = expected().saturating_sub(self.arrived.get());
        Tally { missing, late_ns, lateness, codes, totals, pauses, ..self.tally.borrow().clone() }
    }
}

pub(crate) fn check_none_missing(missing: u64) -> Result<(), BenchError> {
    match missing {
        0 => Ok(()),
        count => Err(BenchError::Wrong(format!("{count} acknowledged messages never arrived"))),
    }
}

/// Sends to the plan's first topic on `caller`'s broker, while `groups` consumers pull each queue. `watch` is called
/// periodically with the phase's name, the arrivals so far and the phase's elapsed time.
pub(crate) async fn round(
    caller: &Caller,
    plan: Plan,
    conns: u32,
    groups: u32,
    watch: impl Fn(&str, &Tally, Duration),
) -> Result<Tally, BenchError> {
    let broker = caller.peer();
    let topic = plan.topics[0].clone();
    let queues = plan.queues;
    let arrivals = Rc::new(Arrivals::new(plan));
    let mut consumers = Vec::new();
    let each = conns.min(queues);
    for _ in 0..each * groups {
        consumers.push(Rc::new(Caller::dial(broker).await?));
    }
    let mut tasks = Vec::new();
    for queue in 0..queues {
        let offset = caller.max_offset(&topic, queue).await?;
        for of_group in consumers.chunks(each as usize) {
            let consumer = of_group[queue as usize % of_group.len()].clone();
            let (arrivals, topic) = (arrivals.clone(), topic.clone());
            tasks.push(spawn_local(async move {
                if let Err(error) = consume(&consumer, &topic, queue, offset, &[&arrivals]).await {
                    arrivals.failed.borrow_mut().get_or_insert(error);
                }
            }));
        }
    }
    arrivals.load.run(broker, conns, |phase, over| watch(phase, &arrivals.tally.borrow(), over)).await?;
    let tally = arrivals.finish(groups).await;
    for task in tasks {
        task.cancel().await; // The task is waiting in a long poll, so cancelling it loses nothing.
    }
    for consumer in consumers {
        if let Some(consumer) = Rc::into_inner(consumer) {
            consumer.close().await;
        }
    }
    arrivals.failed.take().map_or(Ok(tally), Err)
}

pub(super) async fn consume(
    consumer: &Caller,
    topic: &str,
    queue: u32,
    mut offset: i64,
    loads: &[&Arrivals],
) -> Result<(), BenchError> {
    loop {
        let pulled = consumer.pull(topic, &PullRequest { queue, offset, max_msgs: 32, hold: true }).await?;
        for record in pulled.records(false) {
            let record =
                record.map_err(|why| BenchError::Wrong(format!("queue {queue}, from offset {offset}: {why}")))?;
            let found = loads.iter().find_map(|arrivals| Some((arrivals, intended(record.body, arrivals.run)?)));
            let Some((arrivals, intended)) = found else { continue };
            let now = arrivals.load.now();
            arrivals.arrived.set(arrivals.arrived.get() + 1);
            if now < intended {
                let offset = record.queue_offset;
                let early = Duration::from_nanos(intended - now);
                return Err(BenchError::Wrong(format!("queue {queue}, offset {offset}: early by {early:?}")));
            }
            if arrivals.load.is_measured(intended.saturating_sub(arrivals.waits.as_nanos() as u64)) {
                let mut tally = arrivals.tally.borrow_mut();
                tally.took(now.saturating_sub(intended));
                tally.msgs += 1;
                tally.bytes += record.body.len() as u64;
            }
        }
        offset = pulled.next;
    }
}

/// Returns the intended send time stamped in `body`, or `None` if the message is from another run.
fn intended(body: &[u8], run: u64) -> Option<u64> {
    let stamp = body.first_chunk::<8>()?;
    let intended = body.get(8..)?.first_chunk::<8>()?;
    (u64::from_be_bytes(*stamp) == run).then_some(u64::from_be_bytes(*intended))
}
