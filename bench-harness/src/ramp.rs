//! `bench ramp`: finds the highest rate at which a running broker meets a goal for the p99 of its latency.
mod loads;
mod search;

use crate::experiment::files::{self, Outputs};
use crate::experiment::observe::{self, Observer};
use crate::experiment::result::{CPU, DiskWait, Fact, LATENESS, LoadResult, P50, P99, P999, Run, Side};
use crate::load::{LEAD_IN, STAMP_BYTES};
use crate::resolve;
use crate::support::error::BenchError;
use crate::support::markdown;
use crate::support::mistakes;
use crate::support::pauses::mark_of_rounds;
use crate::support::process::{catch_interrupts, check_interrupt};
use crate::support::report::{grouped, print_json, rounded};
use clap::Args;
use loads::Generator;
use search::Search;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use uringmq_config::typed::{InputError, Unit};
use uringmq_proto::codes::response;

/// With fewer messages in a round, its p99 is hardly more than its slowest message.
const MESSAGES_MIN: f64 = 100.0;
/// One slow round may be the host's noise, but one whose p99 is this many times the goal is a stall that users would see.
const WORST_ROUND_FACTOR_MAX: f64 = 10.0;

#[derive(Args, Debug, Clone)]
pub(crate) struct RampArgs {
    /// The goal for the p99 of the latency, in ms
    #[arg(long, value_name = "MS", value_parser = goal)]
    p99: f64,
    /// Remoting address of the broker; in a group, of its master
    #[arg(long, default_value = "127.0.0.1:10911")]
    broker: String,
    /// Send and receive by gRPC through this address; --broker still creates the topic
    #[arg(long, value_name = "HOST:PORT")]
    grpc: Option<String>,
    /// Measure up to the receipt by a consumer, instead of the response to the send
    #[arg(long)]
    receipt: bool,
    /// The first rate, in messages per second
    #[arg(long, value_name = "RATE", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    from: u32,
    /// The highest rate to try
    #[arg(long, value_name = "RATE", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    to: u32,
    /// Topic; it is created, or raised to --queues queues, and its consumers get the load [default: BenchRamp, or BenchRampGrpc for receipts by gRPC]
    #[arg(long)]
    topic: Option<String>,
    /// Queues of the topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1024))]
    queues: u32,
    /// Connections that send
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    conns: u32,
    /// Message body size in bytes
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
}

fn goal(text: &str) -> Result<f64, InputError> {
    Unit::MILLISECONDS.fractional(text, &(0.001..=10_000.0))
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
        mistakes::check_cpu(self.cpu)?;
        match &self.dir {
            Some(dir) if !dir.is_dir() => refuse(format!("--dir {} is not a directory", dir.display())),
            _ => self.outputs.check(),
        }
    }

    /// A push consumer must first receive all that its topic holds, so it does not share one with the other loads.
    fn topic(&self) -> String {
        let default = if self.receipt && self.grpc.is_some() { "BenchRampGrpc" } else { "BenchRamp" };
        self.topic.as_deref().unwrap_or(default).to_owned()
    }

    fn method(&self) -> Vec<Fact> {
        vec![
            Fact::new("Protocol", if self.grpc.is_some() { "gRPC" } else { "remoting" }),
            Fact::new("Latency", if self.receipt { "from send to receipt" } else { "from send to response" }),
            Fact::new("Goal for the p99", format!("{} ms", self.p99)),
            Fact::new("Body", format!("{} bytes", self.size)),
            Fact::new("Connections", self.conns),
            Fact::new("Queues", self.queues),
            Fact::new("Rounds", format!("{} of {} s at each rate", self.rounds, self.secs)),
            Fact::new(
                "CPU time",
                if self.pid.is_empty() { "of the one broker, if it reports it" } else { "of the processes in --pid" },
            ),
        ]
    }
}

/// The rounds at one rate.
struct Step {
    rate: f64,
    load: LoadResult,
    /// The response codes with which sends were refused.
    codes: BTreeSet<i32>,
}

impl Step {
    fn holds(&self, goal_ms: f64) -> bool {
        let has_stalled = self.worst_p99_ms() > Some(goal_ms * WORST_ROUND_FACTOR_MAX);
        self.load.failed == 0 && !has_stalled && self.load.median(P99).is_some_and(|ms| ms <= goal_ms)
    }

    fn worst_p99_ms(&self) -> Option<f64> {
        self.load.figure(P99)?.rounds.iter().copied().reduce(f64::max)
    }

    /// Says why the rate did not hold.
    fn miss(&self, goal_ms: f64) -> String {
        let rate = &self.load.name;
        let failed = grouped(self.load.failed as f64);
        if !self.codes.is_empty() {
            let hint = if self.load.curves.is_empty() {
                " Check that --broker is a master, that it accepts --size, and that the user may send."
            } else {
                ""
            };
            return format!("At {rate}, {failed} messages failed, with the response codes {:?}.{hint}", self.codes);
        }
        let p99_ms = match self.load.median(P99) {
            Some(p99_ms) if self.load.failed == 0 => p99_ms,
            _ => return format!("At {rate}, {failed} messages got no response, or did not arrive, in time."),
        };
        let mut text = match self.worst_p99_ms() {
            Some(worst_ms) if p99_ms <= goal_ms => {
                format!("At {rate} one round stalled, with a p99 of {} ms.", rounded(worst_ms))
            }
            _ => format!("At {rate} the p99 was {} ms.", rounded(p99_ms)),
        };
        if let Some(late_ms) = self.load.median(LATENESS).filter(|late_ms| *late_ms > goal_ms / 2.0) {
            text += &format!(
                " The generator itself was {} ms late at p99, so it may be the limit: give it a core or a host of its own.",
                rounded(late_ms)
            );
        }
        text
    }
}

pub(crate) fn main(args: RampArgs) -> Result<(), BenchError> {
    args.check()?;
    let gateway = args.grpc.as_deref().map(resolve).transpose()?;
    let generator = Generator { args: &args, broker: resolve(&args.broker)?, gateway, topic: args.topic() };
    generator.prepare().map_err(|error| mistakes::explain(error, "--broker", generator.broker))?;
    let server = observe::server_facts(generator.broker);
    let run = observe::begin(
        &format!("The highest rate with a p99 of {} ms", args.p99),
        args.method(),
        args.dir.as_deref(),
        args.size,
    );
    generator.run(args.from.into(), Duration::from_secs_f64(args.warmup), Duration::ZERO)?;

    catch_interrupts();
    let (mut search, mut steps) = (Search::new(args.from.into(), args.to.into()), Vec::new());
    // A ramp ends in an overload, which a broker may not survive. The rates that it has measured are still reported.
    let outcome = climb(&generator, &mut search, &mut steps);
    steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    let mut run = Run { goal_p99_ms: Some(args.p99), ..run };
    run.remarks.insert(0, conclusion(&args, &search, &steps, outcome.as_ref().err()));
    let waits_for = DiskWait::of(&server);
    let loads = steps.iter().map(|step| LoadResult { waits_for, ..step.load.clone() }).collect();
    run.sides.push(Side { name: args.broker.clone(), server, is_yardstick: false, loads });
    if args.json {
        for step in &steps {
            print_json(&RateLine::of(step, args.p99));
        }
        print_json(&ResultLine {
            goal_p99_ms: args.p99,
            highest_held_per_s: search.highest_held,
            lowest_missed_per_s: search.lowest_missed,
        });
    } else {
        println!("{}\n{}", table(&steps, args.p99), files::verdicts(&run));
    }
    args.outputs.write(&run)?;
    outcome
}

fn climb(generator: &Generator<'_>, search: &mut Search, steps: &mut Vec<Step>) -> Result<(), BenchError> {
    let args = generator.args;
    let measured = Duration::from_secs_f64(args.secs);
    while let Some(rate) = search.next_rate() {
        let load = LoadResult { ends_at_receipt: args.receipt, ..LoadResult::open(rate) };
        let mut step = Step { rate, load, codes: BTreeSet::new() };
        for round in 1..=args.rounds {
            check_interrupt()?;
            eprintln!("{}, round {round} of {}", step.load.name, args.rounds);
            let observer = Observer::start(generator.broker, &args.pid)?;
            let tally = generator.run(rate, LEAD_IN, measured)?;
            step.load.add_round(&tally, measured, &observer.end()?);
            step.codes.extend(tally.codes.keys().filter(|code| **code != response::SUCCESS));
            if step.load.failed > 0 {
                break;
            }
        }
        search.record(rate, step.holds(args.p99));
        steps.push(step);
    }
    Ok(())
}

fn conclusion(args: &RampArgs, search: &Search, steps: &[Step], failure: Option<&BenchError>) -> String {
    let step_at = |rate: Option<f64>| steps.iter().find(|step| Some(step.rate) == rate);
    let mut sentences = Vec::from_iter(failure.map(|error| format!("The ramp ended early: {error}.")));
    match step_at(search.highest_held) {
        Some(Step { load, .. }) => {
            sentences.push(format!("The highest rate that held a p99 of {} ms is {}.", args.p99, load.name));
            let rounds = load.figure(P99).map_or(&[][..], |p99| &p99.rounds);
            let missed = rounds.iter().filter(|ms| **ms > args.p99).count();
            if missed > 0 {
                sentences.push(format!("There, {missed} of {} rounds missed it, so leave a margin.", rounds.len()));
            }
        }
        None if steps.is_empty() => sentences.push("No rate was measured.".to_owned()),
        None => sentences.push(format!("No rate held a p99 of {} ms.", args.p99)),
    }
    match (step_at(search.lowest_missed), search.highest_held, failure) {
        (Some(step), Some(_), _) => sentences.push(step.miss(args.p99)),
        (Some(step), None, _) => {
            sentences.push(step.miss(args.p99));
            if step.codes.is_empty() {
                sentences
                    .push("Try another --from, and see what the host allows with `uringmq bench floor`.".to_owned());
            }
        }
        (None, _, None) => sentences.push("That is --to, so the broker may hold more.".to_owned()),
        (None, _, Some(_)) => {}
    }
    sentences.join(" ")
}

fn table(steps: &[Step], goal_ms: f64) -> String {
    let heads = ["msg/s", "p50 ms", "p99 ms", "p99.9 ms", "CPU µs a message", "worst round's p99 ms", "failed", "goal"];
    let mut rows = Vec::new();
    for step in steps {
        let medians = [P50, P99, P999, CPU].map(|figure| step.load.median(figure));
        let shown = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), rounded);
        let paused = mark_of_rounds(step.load.paused_rounds, step.load.rounds());
        let goal = if step.holds(goal_ms) { "held" } else { "missed" };
        let mut cells = vec![format!("{}{paused}", step.rate)];
        cells.extend(medians.map(shown));
        cells.extend([shown(step.worst_p99_ms()), step.load.failed.to_string(), goal.to_owned()]);
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

/// The medians of the rounds at one rate.
#[derive(Serialize)]
struct RateLine {
    offered_per_s: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    p999_ms: Option<f64>,
    cpu_us: Option<f64>,
    /// The highest of the rounds, not a median.
    worst_p99_ms: Option<f64>,
    failed: u64,
    paused_rounds: usize,
    held: bool,
}

impl RateLine {
    fn of(step: &Step, goal_ms: f64) -> RateLine {
        let [p50_ms, p99_ms, p999_ms, cpu_us] = [P50, P99, P999, CPU].map(|figure| step.load.median(figure));
        let LoadResult { failed, paused_rounds, .. } = step.load;
        RateLine {
            offered_per_s: step.rate,
            p50_ms,
            p99_ms,
            p999_ms,
            cpu_us,
            worst_p99_ms: step.worst_p99_ms(),
            failed,
            paused_rounds,
            held: step.holds(goal_ms),
        }
    }
}

#[derive(Serialize)]
struct ResultLine {
    goal_p99_ms: f64,
    highest_held_per_s: Option<f64>,
    lowest_missed_per_s: Option<f64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(p99_rounds: &[f64], failed: u64) -> Step {
        let mut load = LoadResult { failed, ..LoadResult::open(4000.0) };
        for ms in p99_rounds {
            load.record(P99, "ms", None, *ms);
        }
        Step { rate: 4000.0, load, codes: BTreeSet::new() }
    }

    #[test]
    fn a_rate_holds_by_its_median_round_unless_a_message_fails() {
        let steps = [step(&[1.0, 2.0, 9.0], 0), step(&[1.0, 2.1, 9.0], 0), step(&[1.0], 1), step(&[], 0)];
        assert_eq!(steps.map(|step| step.holds(2.0)), [true, false, false, false]);
    }

    #[test]
    fn one_stalled_round_misses_the_goal() {
        let stalled = step(&[5000.0, 1.0, 1.0], 0);
        assert!(!stalled.holds(2.0) && stalled.miss(2.0).contains("one round stalled, with a p99 of 5,000 ms"));
    }

    #[test]
    fn a_miss_blames_the_generator_only_if_that_was_late() {
        let mut missed = step(&[5.0], 0);
        assert_eq!(missed.miss(2.0), "At 4,000 msg/s the p99 was 5.00 ms.");
        missed.load.record(LATENESS, "ms", None, 1.5);
        assert!(missed.miss(2.0).contains("The generator itself was 1.50 ms late"));
    }
}
