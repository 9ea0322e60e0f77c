//! `bench send`: measures send throughput and latency.
use crate::load::{Kind, Load, Pace, Plan, idle};
use crate::support::error::BenchError;
use crate::support::peer::Caller;
use crate::support::report::Report;
use crate::{Target, Timing};
use clap::Args;
use std::time::Duration;
use uringmq_config::typed::Unit;

#[derive(Args, Debug, Clone)]
pub(crate) struct SendArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    shape: Shape,
    #[command(flatten)]
    kind: KindArgs,
    /// End a round after this many messages (whole batches) or after --secs, whichever is first; there is no warm-up
    #[arg(long, conflicts_with = "warmup", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Additional connections that stay idle
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=15_000))]
    idle: u32,
    /// After each round, print the broker's latency per stage in microseconds (UringMQ only)
    #[arg(long)]
    stages: bool,
    /// Send JSON text with random values, which compresses like an application's, instead of one repeated byte
    #[arg(long)]
    json_bodies: bool,
}

/// What is sent, and how fast.
#[derive(Args, Debug, Clone)]
pub(crate) struct Shape {
    /// Requests that each connection keeps in flight (closed loop)
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) inflight: u32,
    /// Messages per second over all connections (open loop); latency counts from the intended send time
    #[arg(long, value_parser = rate, conflicts_with = "inflight")]
    pub(crate) rate: Option<f64>,
    /// Message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(1u32..=4_194_304))]
    pub(crate) size: u32,
    /// Messages in a request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) batch: u32,
}

/// Which kind of message, and to how many topics.
#[derive(Args, Debug, Clone)]
struct KindArgs {
    /// Number of topics, named TOPIC-0 and so on (just TOPIC if 1); each message goes to a random one
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    topics: u32,
    /// Delay level of the messages
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=18))]
    delay_level: u32,
    /// Send timer messages, due this many ms after creation
    #[arg(long, default_value_t = 0, conflicts_with_all = ["delay_level", "batch", "transactional"], value_parser = Unit::MILLISECONDS.within(0..=u32::MAX))]
    timer_ms: u32,
    /// Send each message as a transaction: a half message, then its commit once acknowledged; latency ends at the
    /// commit's response
    #[arg(long, conflicts_with_all = ["batch", "delay_level"])]
    transactional: bool,
}

impl KindArgs {
    fn kind(&self) -> Kind {
        match self.delay_level {
            0 if self.timer_ms > 0 => Kind::Timed(self.timer_ms),
            0 if self.transactional => Kind::Transactional,
            0 => Kind::Plain,
            level => Kind::Delayed(level),
        }
    }
}

/// The names of `count` topics: `topic` itself if there is one, and otherwise `topic` with a number.
pub(crate) fn topic_names(topic: &str, count: u32) -> Vec<String> {
    match count {
        1 => vec![topic.to_owned()],
        many => (0..many).map(|n| format!("{topic}-{n}")).collect(),
    }
}

pub(crate) fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if (1e-3..=1e8).contains(&rate) => Ok(rate),
        _ => Err("expected a rate in messages per second".to_owned()),
    }
}

impl Shape {
    pub(crate) fn plan(&self, target: &Target, timing: &Timing) -> Plan {
        let pace = self.rate.map_or(Pace::Closed(self.inflight), Pace::Open);
        let times = [timing.warmup, timing.secs].map(Duration::from_secs_f64);
        Plan { batch: self.batch, ..Plan::plain(&target.topic, target.queues, self.size as usize, pace, times) }
    }
}

pub(crate) fn main(args: SendArgs) -> Result<(), BenchError> {
    args.target.clone().run(move || run(args))
}

async fn run(args: SendArgs) -> Result<(), BenchError> {
    let broker = args.target.addr()?;
    let caller = Caller::dial(broker).await?;
    let topics = topic_names(&args.target.topic, args.kind.topics);
    for topic in &topics {
        caller.provide_topic(topic, args.target.queues).await?;
    }
    let _idle = idle::open(broker, args.idle as usize)?;
    let timed = args.shape.plan(&args.target, &args.timing);
    let warmup = if args.count.is_some() { Duration::ZERO } else { timed.warmup };
    let plan =
        Plan { topics, kind: args.kind.kind(), warmup, count: args.count, has_json_bodies: args.json_bodies, ..timed };
    let mut report = Report::new("send", args.timing.json, args.timing.hlog.as_deref())?;
    for _ in 0..args.timing.rounds {
        if args.stages {
            caller.stages().await?; // Reading resets the statistics, so they cover only this round and its warm-up.
        }
        let load = Load::new(plan.clone());
        load.run(broker, args.target.conns, |phase, over| report.progress(phase, &load.tally_so_far(), over)).await?;
        report.round(&load.tally(), load.measured());
        if args.stages {
            report.stages(&caller.stages().await?);
        }
    }
    caller.close().await;
    report.end()
}
