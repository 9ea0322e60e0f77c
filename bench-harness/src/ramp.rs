//! `bench ramp`: finds the highest rate at which a running broker meets a goal for the p99 of its latency.
mod reach;
mod search;
mod steps;

use crate::load::{LEAD_IN, STAMP_BYTES};
use crate::resolve;
use crate::runner::files::Outputs;
use crate::runner::job::{Conditions, Generator, Job, Target};
use crate::runner::load::{Load, Protocol};
use crate::runner::measure::{generate, measure, prepare};
use crate::runner::rounds::Rounds;
use crate::runner::{OnFailure, Order, Runner, goal, observe, table};
use crate::support::error::BenchError;
use crate::support::mistakes;
use crate::support::process::catch_interrupts;
use crate::support::report::print_json;
use clap::Args;
use search::Search;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use steps::Step;
use uringmq_bench_report::result::{DiskWait, Fact, Run};
use uringmq_bench_report::text::verdicts;
use uringmq_cli::ClusterOptions;
use uringmq_config::typed::Unit;

/// With fewer messages in a round, its p99 is hardly more than its slowest message.
const MESSAGES_MIN: f64 = 100.0;
/// The index of the only side.
const SIDE: usize = 0;

#[derive(Args, Debug)]
#[command(mut_arg("tls", |flag| flag.help(reach::TLS_HELP)))]
#[command(mut_arg("namesrv_addr", |flag| flag.help(reach::NAMESRV_HELP)))]
pub(crate) struct RampArgs {
    /// The goal for the p99 of the latency, in ms
    #[arg(long, value_name = "MS", value_parser = goal::parse)]
    p99: f64,
    /// Remoting address of the broker; in a group, of its master [default: the master that the NameServers of -n or of
    /// the profile list, or else 127.0.0.1:10911]
    #[arg(long)]
    broker: Option<String>,
    /// The load whose rate is raised; it must be one that sends
    #[arg(long, default_value = "send", value_parser = table::parser())]
    load: Load,
    /// Send and receive by gRPC through this address; the broker still creates the topic
    #[arg(long, value_name = "HOST:PORT")]
    grpc: Option<String>,
    /// Measure up to the receipt by a consumer, instead of the response to the send
    #[arg(long)]
    receipt: bool,
    /// The first rate, in messages per second; if it is missed, lower ones are tried
    #[arg(long, value_name = "RATE", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    from: u32,
    /// The highest rate to try
    #[arg(long, value_name = "RATE", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    to: u32,
    /// Topic; it is created, or raised to --queues queues, and its consumers get the load [default: BenchRamp, or BenchRampGrpc for receipts by gRPC]
    #[arg(long)]
    topic: Option<String>,
    /// Queues of the topic [default: those of --load, mostly 8]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    queues: Option<u32>,
    /// Connections that send [default: those of --load, mostly 8]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    conns: Option<u32>,
    /// Message body size in bytes, unless --load has its own
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(STAMP_BYTES as u32..=4_194_304))]
    size: u32,
    /// Seconds at the first rate before measuring starts; a JVM needs about a minute
    #[arg(long, default_value_t = 2.0, value_parser = crate::seconds)]
    warmup: f64,
    /// Seconds of each round
    #[arg(long, default_value_t = 3.0, value_parser = crate::measured_seconds)]
    secs: f64,
    /// Rounds at each rate; a rate holds if their median p99 meets the goal, none exceeds ten times the goal, and no
    /// message fails
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// A directory on the broker's disk, if that is in this machine; the report then shows the floor
    #[arg(long)]
    dir: Option<PathBuf>,
    /// A process of this machine whose CPU time counts; may be repeated [default: what a UringMQ broker reports]
    #[arg(long)]
    pid: Vec<u32>,
    /// Run the remoting load on this processor core only
    #[arg(long, conflicts_with = "grpc")]
    cpu: Option<usize>,
    #[command(flatten)]
    outputs: Outputs,
    /// Print JSON instead of the table: one line per rate, and a line with the result
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
}

impl RampArgs {
    fn check(&self) -> Result<(), BenchError> {
        let refuse = |why: String| Err(BenchError::Process(why));
        if self.to < self.from {
            return refuse(format!("--to {} is below --from {}", self.to, self.from));
        }
        if f64::from(self.from) * self.secs < MESSAGES_MIN {
            return refuse(format!("a p99 needs {MESSAGES_MIN} messages in a round; raise --from or --secs"));
        }
        if !self.load.sends() {
            return refuse(format!("--load {} only consumes, so it has no rate to raise", self.load.name));
        }
        mistakes::check_cpu(self.cpu)?;
        match &self.dir {
            Some(dir) if !dir.is_dir() => refuse(format!("--dir {} is not a directory", dir.display())),
            _ => self.outputs.check(),
        }
    }

    /// The job without its rate.
    fn job(&self) -> Result<Job, BenchError> {
        let mut load = self.load.by(Protocol::of_flag(self.grpc.is_some()))?;
        if self.receipt {
            load = load.to_receipt()?;
        }
        load.queues = self.queues.unwrap_or(load.queues);
        load.conns = self.conns.unwrap_or(load.conns);
        // A push consumer must first receive all that its topic holds, so it does not share one with the other loads.
        let has_push_consumer = load.ends_at_receipt() && load.protocol == Protocol::Grpc;
        let topic = self.topic.as_deref().unwrap_or(if has_push_consumer { "BenchRampGrpc" } else { "BenchRamp" });
        let conditions =
            Conditions { size: self.size, warmup_secs: LEAD_IN.as_secs_f64(), secs: self.secs, backlog: 0 };
        Ok(Job { topic: topic.to_owned(), ..Job::new(load, conditions) })
    }

    fn method(&self, job: &Job) -> Vec<Fact> {
        let cpu = if self.pid.is_empty() { "of the one broker, if it reports it" } else { "of the processes in --pid" };
        let mut facts = vec![
            Fact::new("Protocol", if job.load.protocol == Protocol::Grpc { "gRPC" } else { "remoting" }),
            Fact::new(
                "Latency",
                if job.load.ends_at_receipt() { "from send to receipt" } else { "from send to response" },
            ),
            Fact::new("Goal for the p99", format!("{} ms", self.p99)),
            Fact::new("Body", format!("{} bytes", job.size)),
            Fact::new("Connections", job.load.conns),
            Fact::new("Queues", job.load.queues),
            Fact::new("Rounds", format!("{} of {} s at each rate", self.rounds, self.secs)),
            Fact::new("CPU time", cpu),
        ];
        if self.load.name != table::SEND.name {
            facts.push(Fact::new("Load", self.load.name));
        }
        facts
    }
}

/// The last line of `--json`.
#[derive(Serialize)]
struct ResultLine {
    goal_p99_ms: f64,
    highest_held_per_s: Option<f64>,
    lowest_missed_per_s: Option<f64>,
}

pub(crate) fn main(args: RampArgs) -> Result<(), BenchError> {
    args.check()?;
    let job = args.job()?;
    let broker = reach::log_in_and_find_broker(&args.cluster, args.broker.as_deref())?;
    let mut target = Target {
        gateway: args.grpc.as_deref().map(resolve).transpose()?,
        pids: args.pid.clone(),
        generator: Generator { cpu: args.cpu, ..Generator::default() },
        ..Target::at(resolve(&broker)?)
    };
    prepare(&target, &job).map_err(|error| mistakes::explain(error, "--broker", target.broker))?;
    let mut runner = Runner::new(vec![broker], Rounds::exactly(args.rounds), Order::Fixed, OnFailure::Stop);
    runner.records[SIDE].server = observe::server_facts(target.broker);
    target.waits_for = DiskWait::of(&runner.records[SIDE].server);
    let title = format!("The highest rate with a p99 of {} ms", args.p99);
    let run = observe::begin(&title, args.method(&job), args.dir.as_deref(), job.size);
    generate(&target, &job.at_rate(args.from.into()).warming_up(Duration::from_secs_f64(args.warmup)))?;

    catch_interrupts();
    let mut search = Search::new(args.from.into(), (MESSAGES_MIN / args.secs).ceil()..=args.to.into());
    let mut steps = Vec::new();
    // A ramp ends in an overload, which a broker may not survive. The rates that it has measured are still reported.
    let ending = search.run(|rate| {
        let step = run_step(&mut runner, &target, &job.at_rate(rate))?;
        let outcome = step.outcome(args.p99);
        steps.push(step);
        Ok(outcome)
    });
    steps.sort_by(|a, b| a.rate().total_cmp(&b.rate()));

    let mut run = runner.finish(Run { goal_p99_ms: Some(args.p99), ..run });
    // The record has the rates in the order in which they ran, and also one that was cut short.
    for side in &mut run.sides {
        side.loads = steps.iter().map(|step| step.load.clone()).collect();
    }
    run.remarks.insert(0, steps::conclusion(args.p99, &search, &steps, ending.as_ref().err()));
    report(&args, &search, &steps, &run)?;
    ending?;
    if search.highest_held.is_none() {
        return Err(BenchError::Wrong(format!("no rate held a p99 of {} ms", args.p99)));
    }
    Ok(())
}

/// Runs the rounds at one rate, up to the first in which a message fails.
fn run_step(runner: &mut Runner, target: &Target, job: &Job) -> Result<Step, BenchError> {
    runner.alternate(&[SIDE], &[&job.key], |turn| {
        let sample = measure(target, job)?;
        turn.is_last = sample.failed > 0;
        turn.record().add(job, sample);
        Ok(())
    })?;
    Ok(Step::of(runner.records[SIDE].keyed(&job.key).expect("at least one round has run")))
}

fn report(args: &RampArgs, search: &Search, steps: &[Step], run: &Run) -> Result<(), BenchError> {
    if args.json {
        for step in steps {
            print_json(&step.line(args.p99));
        }
        print_json(&ResultLine {
            goal_p99_ms: args.p99,
            highest_held_per_s: search.highest_held,
            lowest_missed_per_s: search.lowest_missed,
        });
    } else {
        println!("{}\n{}", steps::table(steps, args.p99), verdicts(run));
    }
    args.outputs.write(run)
}
