//! `bench mixed`: 200 topics and 20 groups of 10 topics each. Two groups lag, and 5 % of the messages are timers.
//! It measures the time from a send to the arrival at one of the other groups.
use crate::load::e2e::{Arrivals, check_none_missing, consume};
use crate::load::{Kind, Load, Pace, Plan, send};
use crate::support::error::BenchError;
use crate::support::peer::{Caller, GROUP, PullRequest};
use crate::support::report::{Report, Tally};
use crate::{Target, Timing};
use clap::Args;
use futures_lite::future::{or, pending};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_runtime::sleep;

const GROUPS: usize = 20;
const LAGGING_GROUPS: usize = 2;
const GROUP_TOPICS: usize = 10;
pub(crate) const TOPICS: usize = GROUPS * GROUP_TOPICS;
const TIMER_SHARE: f64 = 0.05;
const TIMER_MS: u32 = 1000;
/// A lagging group reads this many times as fast as its messages arrive.
const CATCH_UP: f64 = 5.0;
const PULL_MESSAGES: u32 = 32;

#[derive(Args, Debug, Clone)]
pub(crate) struct MixedArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    timing: Timing,
    /// Messages of 1 KiB per second, over all topics
    #[arg(long, default_value_t = 5000.0, value_parser = send::rate)]
    rate: f64,
}

pub(crate) fn main(args: MixedArgs) -> Result<(), BenchError> {
    args.target.clone().run(move || run(args))
}

async fn run(args: MixedArgs) -> Result<(), BenchError> {
    let shape = send::Shape { inflight: 1, rate: Some(args.rate), size: 1024, batch: 1 };
    let topics = send::topic_names(&args.target.topic, TOPICS as u32);
    let plan = Plan { topics, ..shape.plan(&args.target, &args.timing) };
    let mut report = Report::new("mixed", args.timing.json, args.timing.hlog.as_deref())?;
    let mut missing = 0;
    for _ in 0..args.timing.rounds {
        let tally = round(args.target.addr()?, &plan, args.target.conns).await?;
        report.round(&tally, plan.measured);
        missing += tally.missing;
    }
    report.end()?;
    check_none_missing(missing)
}

/// Creates the groups and the topics, and runs one round. `whole` is an open loop over [`TOPICS`] topics.
pub(crate) async fn round(broker: SocketAddr, whole: &Plan, conns: u32) -> Result<Tally, BenchError> {
    let mut groups = Vec::new();
    for (number, topics) in whole.topics.chunks(GROUP_TOPICS).enumerate() {
        let group = Caller::dial(broker).await?.of_group(&format!("{GROUP}_{number}"));
        group.create_group().await?;
        try_join_all(topics.iter().map(|topic| group.provide_topic(topic, whole.queues))).await?;
        groups.push(group);
    }
    let tally = send_and_consume(broker, whole, conns, &groups).await?;
    for group in groups {
        group.close().await;
    }
    Ok(tally)
}

async fn send_and_consume(
    broker: SocketAddr,
    whole: &Plan,
    conns: u32,
    groups: &[Caller],
) -> Result<Tally, BenchError> {
    let Pace::Open(rate) = whole.pace else { unreachable!("the mixed load is an open loop") };
    let (topics, queues) = (&whole.topics, whole.queues);
    let plan = |topics: &[String], share: f64, kind| Plan {
        topics: topics.to_vec(),
        kind,
        pace: Pace::Open(rate * share),
        ..whole.clone()
    };
    let ((lagged, followed), lagged_share) =
        (topics.split_at(LAGGING_GROUPS * GROUP_TOPICS), LAGGING_GROUPS as f64 / GROUPS as f64);
    let unread = Load::new(plan(lagged, lagged_share, Kind::Plain));
    let plain = Arrivals::new(plan(followed, 1.0 - lagged_share - TIMER_SHARE, Kind::Plain));
    let timers = Arrivals::new(plan(followed, TIMER_SHARE, Kind::Timed(TIMER_MS)));
    let pause = Duration::from_secs_f64(f64::from(PULL_MESSAGES * queues) * TOPICS as f64 / (rate * CATCH_UP));
    let (arrivals, mut consumers) = (&[&plain, &timers], Vec::new());
    for (number, queue) in (0..TOPICS).flat_map(|number| (0..queues).map(move |queue| (number, queue))) {
        let (group, topic) = (&groups[number / GROUP_TOPICS], &topics[number]);
        let end = group.max_offset(topic, queue).await?;
        consumers.push(async move {
            if number < lagged.len() {
                lag(group, topic, queue, pause).await
            } else {
                consume(group, topic, queue, end, arrivals).await
            }
        });
    }
    let consuming = async {
        FuturesUnordered::from_iter(consumers).try_collect::<()>().await?;
        pending().await
    };
    let producing = async {
        try_join_all([&unread, &plain.load, &timers.load].map(|load| load.run(broker, conns, |_, _| {}))).await?;
        let tally = plain.finish(1).await;
        let of_timers = timers.finish(1).await;
        Ok(Tally { missing: tally.missing + of_timers.missing, ..tally })
    };
    or(consuming, producing).await
}

/// Reads a queue from its start, with random pauses between pulls that average `pause`.
async fn lag(group: &Caller, topic: &str, queue: u32, pause: Duration) -> Result<(), BenchError> {
    let mut offset = group.min_offset(topic, queue).await?;
    loop {
        sleep(pause.mul_f64(2.0 * fastrand::f64())).await;
        offset = group.pull(topic, &PullRequest { queue, offset, max_msgs: PULL_MESSAGES, hold: false }).await?.next;
    }
}
