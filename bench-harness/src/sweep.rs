//! `bench sweep`: runs loads for every combination of the given configuration values: an open loop at each rate for
//! latency, and a closed loop for throughput. Each combination gets a new broker with an empty store, or with
//! `--nodes 3` a new group. Reports the Pareto front: the combinations that no other beats in both throughput and
//! latency.
//!
//! Only a start shows whether a broker accepts a combination on this host. So one that fails does not end the sweep:
//! the others are still measured and reported, and the command fails after that.
mod points;

use crate::load::Pace;
use crate::runner::files::Outputs;
use crate::runner::job::{Conditions, Job};
use crate::runner::load::{Load, Protocol};
use crate::runner::nodes::{self, Gateway};
use crate::runner::record::Record;
use crate::runner::rounds::Rounds;
use crate::runner::security::Access;
use crate::runner::site::{Layout, Site};
use crate::runner::table::{self, QUEUES, SEND};
use crate::runner::{OnFailure, Order, Runner, observe, summary};
use crate::support::error::BenchError;
use crate::support::process::{catch_interrupts, this_binary};
use crate::support::report::print_json;
use crate::support::scratch::Scratch;
use clap::{Args, ValueEnum};
use points::Point;
use std::path::PathBuf;
use std::time::Duration;
use uringmq_bench_report::result::{Fact, Run};
use uringmq_bench_report::text::verdicts;
use uringmq_config::typed::Unit;

const COMBINATIONS_MAX: usize = 256;

#[derive(Args, Debug, Clone)]
pub(crate) struct SweepArgs {
    /// A key of the broker's configuration and its values, such as shards=1,2,4; may be repeated, and every combination
    /// is run
    #[arg(long = "set", value_name = "KEY=VALUE,VALUE", required = true, value_parser = axis)]
    axes: Vec<Axis>,
    /// Other lines of the configuration, for all combinations
    #[arg(long, value_name = "KEY=VALUE")]
    conf: Vec<String>,
    /// The binary to measure [default: this one]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// A directory on the disk to be measured; each store is a new directory below it, and is removed afterwards
    #[arg(long, default_value = "uringmq-sweep")]
    dir: PathBuf,
    /// The servers that each combination runs on
    #[arg(long, value_enum, default_value_t = NodeCount::One)]
    nodes: NodeCount,
    /// With --nodes 3: round-trip time in ms to add between the brokers, as in `bench group` [default: 0]
    #[arg(long, value_name = "MS", value_parser = nodes::delay)]
    delay: Option<Duration>,
    /// Connections
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    conns: u32,
    /// Requests in flight on each connection in the closed loop
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    inflight: u32,
    /// Messages per second in the open loop; with several, the table shows the first and the report all
    #[arg(long, value_name = "RATE,RATE", value_delimiter = ',', default_value = "10000", value_parser = crate::load::send::rate)]
    rate: Vec<f64>,
    /// A goal for the p99 of the latency, in ms; the table shows the highest --rate at which each combination meets it
    #[arg(long, value_name = "MS", value_parser = crate::runner::goal::parse)]
    p99: Option<f64>,
    /// Send and receive by gRPC
    #[arg(long)]
    grpc: bool,
    /// Measure the open loops up to the receipt by a consumer, instead of the response to the send
    #[arg(long)]
    receipt: bool,
    #[command(flatten)]
    access: Access,
    /// Further loads for each combination, which get a table of their own
    #[arg(long, value_name = "LOAD,LOAD", value_delimiter = ',', value_parser = table::parser())]
    loads: Vec<Load>,
    /// Messages in the backlog of such a load, if it has one
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    backlog: u64,
    /// Message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(1u32..=4_194_304))]
    size: u32,
    /// Seconds of load before measuring starts, for each load
    #[arg(long, default_value_t = 1.0, value_parser = crate::seconds)]
    warmup: f64,
    /// Seconds measured per load
    #[arg(long, default_value_t = 5.0, value_parser = crate::seconds)]
    secs: f64,
    /// Rounds over all combinations; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    outputs: Outputs,
    /// Print JSON instead of the table, one line per combination
    #[arg(long)]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum NodeCount {
    /// A lone broker
    #[value(name = "1")]
    One,
    /// A group of three `uringmq node` processes; the loads go to its master
    #[value(name = "3")]
    Three,
}

/// A configuration key and the values to try for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Axis {
    key: String,
    values: Vec<String>,
}

fn axis(text: &str) -> Result<Axis, String> {
    let (key, values) = text.split_once('=').ok_or("not KEY=VALUE,VALUE")?;
    let values: Vec<String> = values.split(',').map(|value| value.trim().to_owned()).collect();
    if key.trim().is_empty() || values.iter().any(String::is_empty) {
        return Err("not KEY=VALUE,VALUE: a key or a value is empty".to_owned());
    }
    Ok(Axis { key: key.trim().to_owned(), values })
}

/// Every combination of the axes' values, as lines of a configuration; the last axis changes fastest.
fn combinations(axes: &[Axis]) -> Vec<Vec<String>> {
    axes.iter().fold(vec![Vec::new()], |before, axis| {
        let with = |combination: &Vec<String>, value: &String| {
            let mut lines = combination.clone();
            lines.push(format!("{}={value}", axis.key));
            lines
        };
        before.iter().flat_map(|combination| axis.values.iter().map(move |value| with(combination, value))).collect()
    })
}

/// Returns the first item that occurs twice.
fn repeated<T: PartialEq>(items: impl Iterator<Item = T>) -> Option<T> {
    let mut seen = Vec::new();
    for item in items {
        if seen.contains(&item) {
            return Some(item);
        }
        seen.push(item);
    }
    None
}

/// What runs on each combination, in this order. The closed loop follows the open ones, because it leaves the disk
/// busy.
struct Jobs {
    open: Vec<Job>,
    closed: Job,
    further: Vec<Job>,
}

impl Jobs {
    fn all(&self) -> Vec<Job> {
        self.open.iter().chain([&self.closed]).chain(&self.further).cloned().collect()
    }
}

fn keys(jobs: &[Job]) -> Vec<&str> {
    jobs.iter().map(|job| job.key.as_str()).collect()
}

impl SweepArgs {
    fn check(&self, combinations: &[Vec<String>]) -> Result<(), BenchError> {
        let refuse = |why: String| Err(BenchError::Process(why));
        if combinations.len() > COMBINATIONS_MAX {
            return refuse(format!("--set makes {} combinations; the limit is {COMBINATIONS_MAX}", combinations.len()));
        }
        if self.nodes == NodeCount::One && self.delay.is_some() {
            return refuse("--delay needs --nodes 3".to_owned());
        }
        if self.nodes == NodeCount::Three {
            for line in self.conf.iter().chain(combinations.iter().flatten()) {
                nodes::setting(line).map_err(|why| BenchError::Process(format!("'{line}' with --nodes 3: {why}")))?;
            }
        }
        if let Some(key) = repeated(self.axes.iter().map(|axis| &axis.key)) {
            return refuse(format!("--set names {key} twice; list its values as KEY=A,B"));
        }
        if let Some(rate) = repeated(self.rate.iter()) {
            return refuse(format!("--rate names {rate} twice"));
        }
        if let Some(name) = repeated(self.loads.iter().map(|load| load.name)) {
            return refuse(format!("--loads names {name} twice"));
        }
        for load in &self.loads {
            let Some(setting) = load.servers.setting() else { continue };
            if let Some(axis) = self.axes.iter().find(|axis| setting.starts_with(&format!("{}=", axis.key))) {
                return refuse(format!("the load {} needs {setting}, so --set cannot vary {}", load.name, axis.key));
            }
        }
        Ok(())
    }

    fn layout(&self) -> Layout {
        match self.nodes {
            NodeCount::One => Layout::Lone,
            NodeCount::Three => Layout::Nodes { delay: self.delay.unwrap_or_default(), gateway: Gateway::Master },
        }
    }

    fn jobs(&self) -> Result<Jobs, BenchError> {
        let conditions =
            Conditions { size: self.size, warmup_secs: self.warmup, secs: self.secs, backlog: self.backlog };
        let protocol = Protocol::of_flag(self.grpc);
        let sends =
            Load { name: "sweep", conns: self.conns, pace: Pace::Closed(self.inflight), ..SEND }.by(protocol)?;
        let open = Job::new(if self.receipt { sends.to_receipt()? } else { sends }, conditions);
        let title = format!("Closed loop, {} x {}", self.conns, self.inflight);
        // With --receipt, the closed loop's latency is not that of the open loops, so no chart joins them.
        let closed = Job { key: title.clone(), title, is_on_load_curve: !self.receipt, ..Job::new(sends, conditions) };
        let further = self.loads.iter().map(|load| Ok(Job::new(load.by(protocol)?, conditions)));
        Ok(Jobs {
            open: self.rate.iter().map(|rate| open.at_rate(*rate)).collect(),
            closed,
            further: further.collect::<Result<_, BenchError>>()?,
        })
    }

    fn method(&self) -> Vec<Fact> {
        let rounds =
            format!("{} of {} s after {} s of warm-up, each on a new store", self.rounds, self.secs, self.warmup);
        let mut facts = vec![
            Fact::new("Servers", self.layout().describe()),
            Fact::new("Protocol", if self.grpc { "gRPC" } else { "remoting" }),
            Fact::new("Latency", if self.receipt { "from send to receipt" } else { "from send to response" }),
            Fact::new("Body", format!("{} bytes", self.size)),
            Fact::new("Connections", self.conns),
            Fact::new("Queues", QUEUES),
            Fact::new("Rounds", rounds),
            Fact::new("CPU time", "of all servers"),
        ];
        facts.extend(self.access.fact());
        facts
    }
}

pub(crate) fn main(args: SweepArgs) -> Result<(), BenchError> {
    let combinations = combinations(&args.axes);
    args.check(&combinations)?;
    let jobs = args.jobs()?;
    let binary = args.binary.clone().map_or_else(this_binary, Ok)?;
    catch_interrupts();
    std::fs::create_dir_all(&args.dir).map_err(BenchError::io(format!("creating {}", args.dir.display())))?;
    args.outputs.check()?;
    let scratch = Scratch::within(&args.dir)?;
    let security = args.access.establish(scratch.path())?;
    let site = Site { layout: args.layout(), dir: scratch.path(), security: security.as_ref() };
    let run = args.outputs.begin("A sweep over settings", args.method(), &args.dir, args.size);
    sweep(&args, &jobs, run, |lines, record| site.run(&binary, &[&args.conf, lines].concat(), &jobs.all(), record))
}

/// Runs all rounds with `measure`, and reports the finished ones even after a failure or a signal.
fn sweep(
    args: &SweepArgs,
    jobs: &Jobs,
    mut run: Run,
    mut measure: impl FnMut(&[String], &mut Record) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let combinations = combinations(&args.axes);
    let name = |lines: &Vec<String>| Vec::from_iter(lines.iter().map(|line| observe::masked(line))).join(" ");
    let names = combinations.iter().map(name).collect();
    let mut runner = Runner::new(names, Rounds::exactly(args.rounds), Order::Reversing, OnFailure::DropSide);
    let ending = runner
        .alternate(&runner.all_sides(), &keys(&jobs.all()), |turn| measure(&combinations[turn.side], turn.record()));

    if let Err(signal) = &ending {
        run.remarks.push(format!("The sweep ended early: {signal}."));
    }
    let mut failed = Vec::new();
    for failure in &runner.failures {
        let record = &runner.records[failure.side];
        let name = format!("“{}”", record.name);
        // The error stays out of the report, because it can quote the server's log, in which nothing is masked.
        run.remarks.push(format!("{name} failed in round {}, and was not run again.", points::rounds(record) + 1));
        failed.push(name);
    }
    // An empty report would only displace the file of a useful one.
    if runner.measured().next().is_some() {
        report(args, jobs, &runner, run)?;
    }
    ending?;
    if failed.is_empty() {
        return Ok(());
    }
    Err(BenchError::Process(format!(
        "{} of {} combinations failed: {}; see the errors above, and check their --set and --conf",
        failed.len(),
        combinations.len(),
        failed.join(", ")
    )))
}

/// Prints the results, and writes the files that the arguments name.
fn report(args: &SweepArgs, jobs: &Jobs, runner: &Runner, mut run: Run) -> Result<(), BenchError> {
    let records = Vec::from_iter(runner.measured());
    let further = summary::lines(&keys(&jobs.further), &records);
    let mut points = Vec::from_iter(records.iter().map(|record| Point::of(record, jobs, args.p99, &further)));
    points::mark_front(&mut points);
    if args.json {
        points.iter().for_each(print_json);
    } else {
        println!("{}", points::table(args, &points).trim_end());
        if !further.is_empty() {
            println!("\n{}", summary::markdown("configuration", &further).trim_end());
        }
        eprintln!("A * in the column front means that no other combination had both a higher rate and a lower p99.9.");
    }
    run.goal_p99_ms = args.p99;
    run.remarks.extend(args.p99.map(|goal_ms| points::conclusion(&points, goal_ms)));
    let run = runner.finish(run);
    eprintln!("{}", verdicts(&run));
    args.outputs.write(&run)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::load::Action;
    use crate::runner::metric::Metric;
    use crate::runner::sample::Sample;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: SweepArgs,
    }

    pub(super) fn args(line: &str) -> SweepArgs {
        Line::parse_from(["sweep"].into_iter().chain(line.split_whitespace())).args
    }

    /// The result of a sweep of two rounds over `a=1,2,3`.
    struct Swept {
        /// The combinations in the order in which they were run.
        tried: Vec<String>,
        saved: Option<Run>,
        ending: Result<(), String>,
    }

    /// `fails` gets the combination, and the number of its round.
    fn sweep_where(fails: impl Fn(&str, usize) -> bool) -> Swept {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("result.json");
        let args = args(&format!("--set a=1,2,3 --rounds 2 --save {}", path.display()));
        let jobs = args.jobs().unwrap();
        let mut tried = Vec::new();
        let ending = sweep(&args, &jobs, Run::default(), |lines, record| {
            tried.push(lines[0].clone());
            if fails(&lines[0], tried.iter().filter(|line| **line == lines[0]).count()) {
                return Err(BenchError::Process("the server's log".to_owned()));
            }
            for job in jobs.all() {
                record.add(&job, Sample::of_figure(Metric::MsgPerS, 1.0, None));
            }
            Ok(())
        });
        let saved = std::fs::read(path).ok().map(|json| serde_json::from_slice(&json).unwrap());
        Swept { tried, saved, ending: ending.map_err(|error| error.to_string()) }
    }

    fn rounds_by_side(run: &Run) -> Vec<(&str, usize)> {
        run.sides.iter().map(|side| (side.name.as_str(), side.loads[1].rounds())).collect()
    }

    #[test]
    fn a_sweep_without_a_failure_succeeds() {
        let swept = sweep_where(|_, _| false);
        assert_eq!(swept.tried, ["a=1", "a=2", "a=3", "a=3", "a=2", "a=1"]);
        assert_eq!(swept.ending, Ok(()));
    }

    #[test]
    fn a_bad_value_fails_the_sweep_after_the_others_are_reported() {
        let swept = sweep_where(|line, _| line == "a=2");
        assert_eq!(swept.tried, ["a=1", "a=2", "a=3", "a=3", "a=1"]);
        let run = swept.saved.unwrap();
        assert_eq!(rounds_by_side(&run), [("a=1", 2), ("a=3", 2)]);
        assert_eq!(run.remarks, ["“a=2” failed in round 1, and was not run again."]);
        assert!(swept.ending.unwrap_err().starts_with("1 of 3 combinations failed: “a=2”;"));
    }

    #[test]
    fn a_combination_that_fails_later_keeps_its_finished_rounds() {
        let swept = sweep_where(|line, round| line == "a=3" && round == 2);
        assert_eq!(rounds_by_side(&swept.saved.unwrap()), [("a=1", 2), ("a=2", 2), ("a=3", 1)]);
        assert!(swept.ending.is_err());
    }

    #[test]
    fn a_sweep_that_measured_nothing_saves_nothing() {
        let swept = sweep_where(|_, _| true);
        assert_eq!(swept.saved, None);
        assert!(swept.ending.unwrap_err().starts_with("3 of 3 combinations failed"));
    }

    #[test]
    fn every_combination_is_made_once() {
        let axes = [axis("shards=1,2").unwrap(), axis(" spin = 0, 20 ,100").unwrap()];
        let all: Vec<String> = combinations(&axes).iter().map(|lines| lines.join(" ")).collect();
        assert_eq!(
            all,
            [
                "shards=1 spin=0",
                "shards=1 spin=20",
                "shards=1 spin=100",
                "shards=2 spin=0",
                "shards=2 spin=20",
                "shards=2 spin=100"
            ]
        );
        for bad in ["shards", "=1", "shards=", "shards=1,,2"] {
            assert!(axis(bad).is_err(), "{bad}");
        }
        assert_eq!(axis("cpuSet=0-1").unwrap().values, ["0-1"]);
    }

    #[test]
    fn grpc_applies_to_all_loads_and_receipt_to_the_open_loops() {
        let jobs = args("--set a=1 --rate 10,20 --loads one --grpc --receipt").jobs().unwrap().all();
        assert_eq!(keys(&jobs), ["10 msg/s", "20 msg/s", "Closed loop, 8 x 32", "one"]);
        assert!(jobs.iter().all(|job| job.load.protocol == Protocol::Grpc));
        let receipt = Action::Receipt { groups: 1 };
        assert_eq!(
            Vec::from_iter(jobs.iter().map(|job| job.load.action)),
            [receipt, receipt, Action::Send, Action::Send]
        );
    }

    #[test]
    fn flags_that_cannot_work_are_rejected_before_measuring() {
        for (line, why) in [
            ("--set a=1 --delay 1", "--delay needs --nodes 3"),
            ("--set a=1 --rate 5,6,5", "--rate names 5 twice"),
            ("--set a=1 --loads one,one", "--loads names one twice"),
            ("--set flushDiskType=ASYNC_FLUSH --loads sync-1x1", "cannot vary flushDiskType"),
            ("--set a=1 --grpc --loads batch", "--grpc: the load batch"),
        ] {
            let args = args(line);
            let error = args.check(&combinations(&args.axes)).and(args.jobs().map(drop)).unwrap_err().to_string();
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
