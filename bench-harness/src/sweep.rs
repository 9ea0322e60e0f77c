//! `bench sweep`: runs loads for every combination of the given configuration values: an open loop at each rate for
//! latency, and a closed loop for throughput. Each combination gets a new broker with an empty store, or with
//! `--nodes 3` a new group. Reports the Pareto front: the combinations that no other beats in both throughput and
//! latency.
//!
//! Only a start shows whether a broker accepts a combination on this host. So one that fails does not end the sweep:
//! the others are still measured and reported, and the command fails after that.
use super::server::stop;
use crate::experiment::files::{self, Outputs};
use crate::experiment::observe::{self, Observer};
use crate::experiment::result::{DiskWait, Fact, LoadResult, P50, P99, P999, RATE, Run, Seen, ServerFacts, Side};
use crate::group::nodes::{self, Nodes, Setup};
use crate::load::{LEAD_IN, Load, Pace, Plan};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::markdown;
use crate::support::pauses::mark_of_rounds;
use crate::support::peer::query;
use crate::support::ports::free_port;
use crate::support::process::{Server, catch_interrupts, check_interrupt, shown, this_binary, unknown_key_warning};
use crate::support::report::{Tally, print_json};
use crate::support::scratch::Scratch;
use crate::support::usage::await_quiet_disk;
use clap::{Args, ValueEnum};
use nix::sys::signal::Signal;
use serde::Serialize;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use uringmq_config::typed::Unit;

const COMBINATIONS_MAX: usize = 256;
const READY_MAX: Duration = Duration::from_secs(60);
const TOPIC: &str = "sweep";
const QUEUES: u32 = 8;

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

/// The results of one combination: those of the open loops in the order of `--rate`, and then the closed loop's.
struct Outcome {
    /// The combination, as lines of a configuration.
    lines: Vec<String>,
    side: Side,
    unknown_keys: Vec<String>,
    finished_rounds: usize,
    paused_rounds: usize,
    /// Whether the round after the finished ones has failed. The combination is then not run again.
    has_failed: bool,
}

/// One round of all loads on new servers.
struct Round {
    server: ServerFacts,
    /// The server's warnings about keys that it does not know.
    unknown_keys: Vec<String>,
    loads: Vec<(Tally, Seen)>,
}

impl Outcome {
    fn new(args: &SweepArgs, lines: &[String]) -> Outcome {
        let name = format!("Closed loop, {} x {}", args.conns, args.inflight);
        let closed = LoadResult { name, is_on_load_curve: true, ..LoadResult::default() };
        let loads = args.rate.iter().map(|rate| LoadResult::open(*rate)).chain([closed]).collect();
        let name = Vec::from_iter(lines.iter().map(|line| observe::masked(line))).join(" ");
        Outcome {
            lines: lines.to_vec(),
            side: Side { name, loads, ..Side::default() },
            unknown_keys: Vec::new(),
            finished_rounds: 0,
            paused_rounds: 0,
            has_failed: false,
        }
    }

    fn add(&mut self, args: &SweepArgs, round: Round) {
        self.finished_rounds += 1;
        self.paused_rounds += usize::from(round.loads.iter().any(|(tally, _)| tally.pauses.any()));
        for (load, (tally, seen)) in self.side.loads.iter_mut().zip(&round.loads) {
            load.waits_for = DiskWait::of(&round.server);
            load.add_round(tally, Duration::from_secs_f64(args.secs), seen);
        }
        self.side.server = round.server;
        self.unknown_keys = round.unknown_keys;
    }
}

/// The median results of one combination over all rounds.
#[derive(Clone, Debug, Serialize)]
struct Point {
    conf: String,
    /// Throughput in the closed loop.
    msg_per_s: f64,
    /// Median latency in the open loop, which also yields the percentiles below.
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    /// Requests of all loads that were refused or never answered, in all rounds.
    refused: u64,
    /// Rounds in which the machine paused during any load.
    paused_rounds: usize,
    #[serde(skip)]
    finished_rounds: usize,
    /// Whether the point is on the Pareto front of throughput and p99.9 latency.
    front: bool,
}

impl Point {
    fn label(&self) -> String {
        self.conf.clone() + &mark_of_rounds(self.paused_rounds, self.finished_rounds)
    }
}

pub(crate) fn main(args: SweepArgs) -> Result<(), BenchError> {
    let combinations = combinations(&args.axes);
    if combinations.len() > COMBINATIONS_MAX {
        let count = combinations.len();
        return Err(BenchError::Process(format!("--set makes {count} combinations; the limit is {COMBINATIONS_MAX}")));
    }
    match args.nodes {
        NodeCount::One if args.delay.is_some() => {
            return Err(BenchError::Process("--delay needs --nodes 3".to_owned()));
        }
        NodeCount::One => {}
        NodeCount::Three => {
            for line in args.conf.iter().chain(combinations.iter().flatten()) {
                nodes::setting(line).map_err(|why| BenchError::Process(format!("'{line}' with --nodes 3: {why}")))?;
            }
        }
    }
    if let Some(axis) = args.axes.iter().find(|axis| args.axes.iter().filter(|other| other.key == axis.key).count() > 1)
    {
        return Err(BenchError::Process(format!("--set names {} twice; list its values as KEY=A,B", axis.key)));
    }
    catch_interrupts();
    if let Some(rate) = args.rate.iter().find(|rate| args.rate.iter().filter(|other| other == rate).count() > 1) {
        return Err(BenchError::Process(format!("--rate names {rate} twice")));
    }
    std::fs::create_dir_all(&args.dir).map_err(BenchError::io(format!("creating {}", args.dir.display())))?;
    args.outputs.check()?;
    let begin = || observe::begin("A sweep over settings", method(&args), Some(&args.dir), args.size);
    let run = if args.outputs.are_wanted() { begin() } else { Run::default() };
    sweep(&args, &combinations, run, |lines| match args.nodes {
        NodeCount::One => on_lone_broker(&args, lines),
        NodeCount::Three => on_group(&args, lines),
    })
}

/// Runs all rounds with `measure`, and reports the finished ones even after a failure or a signal.
fn sweep(
    args: &SweepArgs,
    combinations: &[Vec<String>],
    mut run: Run,
    measure: impl FnMut(&[String]) -> Result<Round, BenchError>,
) -> Result<(), BenchError> {
    let mut outcomes = Vec::from_iter(combinations.iter().map(|lines| Outcome::new(args, lines)));
    let ending = measure_all(args, &mut outcomes, measure);
    if let Err(signal) = &ending {
        run.remarks.push(format!("The sweep ended early: {signal}."));
    }
    let mut failed = Vec::new();
    for outcome in outcomes.iter().filter(|outcome| outcome.has_failed) {
        let name = format!("“{}”", outcome.side.name);
        // The error stays out of the report, because it can quote the server's log, in which nothing is masked.
        run.remarks.push(format!("{name} failed in round {}, and was not run again.", outcome.finished_rounds + 1));
        failed.push(name);
    }
    outcomes.retain(|outcome| outcome.finished_rounds > 0);
    // An empty report would only displace the file of a useful one.
    if !outcomes.is_empty() {
        report(args, run, outcomes)?;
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

/// Prints the results, and writes the files that the arguments name. `outcomes` must not be empty.
fn report(args: &SweepArgs, mut run: Run, outcomes: Vec<Outcome>) -> Result<(), BenchError> {
    let mut points = Vec::from_iter(outcomes.iter().map(point));
    mark_front(&mut points);
    if args.json {
        points.iter().for_each(print_json);
    } else {
        println!("{}", table(args, &points).trim_end());
    }
    // A misspelt key changes nothing, and the verdict would then be that its values make no difference.
    run.remarks.extend(outcomes[0].unknown_keys.iter().map(|warning| format!("A setting had no effect: {warning}")));
    run.sides = outcomes.into_iter().map(|outcome| outcome.side).collect();
    run.sides.iter_mut().for_each(|side| side.server.settings.retain(|key, _| !is_chosen_by_sweep(key)));
    if !args.json {
        eprintln!("A * in the column front means that no other combination had both a higher rate and a lower p99.9.");
    }
    eprintln!("{}", files::verdicts(&run));
    args.outputs.write(&run)
}

fn method(args: &SweepArgs) -> Vec<Fact> {
    let servers = match args.nodes {
        NodeCount::One => "a lone broker".to_owned(),
        NodeCount::Three => {
            format!("three nodes on this machine, {:?} apart (round trip)", args.delay.unwrap_or_default())
        }
    };
    vec![
        Fact::new("Servers", servers),
        Fact::new("Protocol", "remoting"),
        Fact::new("Latency", "from send to response"),
        Fact::new("Body", format!("{} bytes", args.size)),
        Fact::new("Connections", args.conns),
        Fact::new("Queues", QUEUES),
        Fact::new(
            "Rounds",
            format!("{} of {} s after {} s of warm-up, each on a new store", args.rounds, args.secs, args.warmup),
        ),
        Fact::new("CPU time", "of all servers"),
    ]
}

/// Whether the key holds an address or a directory, which differs from round to round.
fn is_chosen_by_sweep(key: &str) -> bool {
    nodes::ADDRESS_KEYS.contains(&key)
        || key.starts_with("storePath")
        || ["namesrvAddr", "controllerAddr"].contains(&key)
}

/// Fails only after a signal. The error of a combination is printed, and marked in its outcome.
fn measure_all(
    args: &SweepArgs,
    outcomes: &mut [Outcome],
    mut measure: impl FnMut(&[String]) -> Result<Round, BenchError>,
) -> Result<(), BenchError> {
    let mut order = Vec::from_iter(outcomes);
    for round in 1..=args.rounds {
        for outcome in order.iter_mut().filter(|outcome| !outcome.has_failed) {
            eprintln!("round {round} of {}: {}", args.rounds, outcome.side.name);
            match measure(&outcome.lines) {
                Ok(measured) => outcome.add(args, measured),
                Err(error) => {
                    // Ctrl-C also stops the servers, so after a signal any error may be its consequence.
                    check_interrupt()?;
                    eprintln!("FAILED, {}: {error}", outcome.side.name);
                    outcome.has_failed = true;
                }
            }
        }
        // A host that drifts must not favour the combinations that come first.
        order.reverse();
    }
    Ok(())
}

fn on_lone_broker(args: &SweepArgs, lines: &[String]) -> Result<Round, BenchError> {
    let port = free_port().map_err(BenchError::io("looking for a free port"))?;
    let broker = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let files = LoneFiles::create(args, lines, port)?;
    let server = Server::start(&format!("{} broker -c {}", shown(&binary(args)?), shown(&files.conf)))?;
    let log = server.lines_until("uringmq ready", READY_MAX)?;
    let round = run_loads(args, broker, &[server.pid()])?;
    stop(server, Signal::SIGTERM)?;
    Ok(Round { unknown_keys: log.iter().filter_map(|line| unknown_key_warning(line)).collect(), ..round })
}

fn on_group(args: &SweepArgs, lines: &[String]) -> Result<Round, BenchError> {
    let conf = [&args.conf, lines].concat();
    let delay = args.delay.unwrap_or_default();
    let nodes = Nodes::start(&Setup { binary: &binary(args)?, dir: &args.dir, conf: &conf, delay })?;
    let planned = Duration::from_secs_f64(args.warmup + args.secs) * (args.rate.len() as u32 + 1);
    let (args, master, pids) = (args.clone(), nodes.master(), nodes.pids().to_vec());
    let round = nodes.supervise(planned, move || run_loads(&args, master, &pids))?;
    Ok(Round { unknown_keys: nodes.unknown_keys.take(), ..round })
}

/// The closed loop comes last, because it leaves the disk busy.
fn run_loads(args: &SweepArgs, broker: SocketAddr, pids: &[u32]) -> Result<Round, BenchError> {
    query(broker, async |caller| caller.create_topic(TOPIC, QUEUES).await)?;
    let server = observe::server_facts(broker);
    let send = |pace, times| {
        let (plan, conns) = (Plan::plain(TOPIC, QUEUES, args.size as usize, pace, times), args.conns);
        on_executor(None, move || async move {
            let load = Load::new(plan);
            load.run(broker, conns, |_, _| ()).await.map(|()| load.tally())
        })
    };
    let [warmup, measured] = [args.warmup, args.secs].map(Duration::from_secs_f64);
    let mut loads = Vec::new();
    for pace in args.rate.iter().map(|rate| Pace::Open(*rate)).chain([Pace::Closed(args.inflight)]) {
        check_interrupt()?;
        await_quiet_disk(pids);
        // Most of the warm-up is a load of its own, which keeps it out of the CPU time and the stages.
        if warmup > LEAD_IN {
            send(pace, [warmup - LEAD_IN, Duration::ZERO])?;
        }
        let observer = Observer::start(broker, pids)?;
        loads.push((send(pace, [warmup.min(LEAD_IN), measured])?, observer.end()?));
    }
    Ok(Round { server, unknown_keys: Vec::new(), loads })
}

fn binary(args: &SweepArgs) -> Result<PathBuf, BenchError> {
    args.binary.clone().map_or_else(this_binary, Ok)
}

/// The configuration and the directories of a lone broker, which are removed on drop.
struct LoneFiles {
    conf: PathBuf,
    _dirs: Vec<Scratch>,
}

impl LoneFiles {
    fn create(args: &SweepArgs, lines: &[String], port: u16) -> Result<LoneFiles, BenchError> {
        let mut dirs = vec![Scratch::within(&args.dir)?];
        let (conf, store) = (dirs[0].path().join("broker.conf"), dirs[0].path().join("store"));
        let mut text = format!(
            "bindAddress=127.0.0.1\nbrokerIP1=127.0.0.1\nlistenPort={port}\nstorePathRootDir={}\n",
            store.display()
        );
        for line in args.conf.iter().chain(lines) {
            match line.split_once('=') {
                // Such a directory may hold a real store, so it only selects the disk.
                Some((key, parents)) if key.trim().starts_with("storePath") => {
                    let mut paths = Vec::new();
                    for parent in parents.split(',') {
                        let dir = Scratch::within(Path::new(parent.trim()))?;
                        paths.push(dir.path().join("data").display().to_string());
                        dirs.push(dir);
                    }
                    text += &format!("{key}={}\n", paths.join(","));
                }
                _ => text += &format!("{line}\n"),
            }
        }
        std::fs::write(&conf, text).map_err(BenchError::io(format!("writing {}", conf.display())))?;
        Ok(LoneFiles { conf, _dirs: dirs })
    }
}

fn point(outcome: &Outcome) -> Point {
    let loads = &outcome.side.loads;
    let of_open = |figure| loads[0].median(figure).unwrap_or_default();
    Point {
        conf: outcome.lines.join(" "),
        msg_per_s: loads[loads.len() - 1].median(RATE).unwrap_or_default(),
        p50_ms: of_open(P50),
        p99_ms: of_open(P99),
        p999_ms: of_open(P999),
        refused: loads.iter().map(|load| load.failed).sum(),
        paused_rounds: outcome.paused_rounds,
        finished_rounds: outcome.finished_rounds,
        front: false,
    }
}

fn mark_front(points: &mut [Point]) {
    let beats = |a: &Point, b: &Point| {
        let (no_worse, better) =
            (a.msg_per_s >= b.msg_per_s && a.p999_ms <= b.p999_ms, a.msg_per_s > b.msg_per_s || a.p999_ms < b.p999_ms);
        a.refused == 0 && no_worse && better
    };
    // Refusals are fast, so a combination that has them does not compete.
    let is_on_front = |point: &Point| point.refused == 0 && !points.iter().any(|other| beats(other, point));
    let front = Vec::from_iter(points.iter().map(is_on_front));
    points.iter_mut().zip(front).for_each(|(point, front)| point.front = front);
}

fn table(args: &SweepArgs, points: &[Point]) -> String {
    let closed = format!("closed {} x {}, msg/s", args.conns, args.inflight);
    let open = format!("open {:.0}/s: p50 ms", args.rate[0]);
    let heads = ["configuration", &closed, &open, "p99 ms", "p99.9 ms", "refused", "front"];
    let latency = |ms: f64| if ms > 0.0 { format!("{ms:.3}") } else { "-".to_owned() };
    let mut rows = Vec::new();
    for point in points {
        let front = if point.front { "*" } else { "" };
        let mut cells = vec![point.label(), format!("{:.0}", point.msg_per_s)];
        cells.extend([point.p50_ms, point.p99_ms, point.p999_ms].map(latency));
        cells.extend([point.refused.to_string(), front.to_owned()]);
        rows.push(cells);
    }
    markdown::table(&heads, rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: SweepArgs,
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
        let args =
            Line::parse_from(["sweep", "--set", "a=1,2,3", "--rounds", "2", "--save", path.to_str().unwrap()]).args;
        let mut tried = Vec::new();
        let ending = sweep(&args, &combinations(&args.axes), Run::default(), |lines| {
            tried.push(lines[0].clone());
            if fails(&lines[0], tried.iter().filter(|line| **line == lines[0]).count()) {
                return Err(BenchError::Process("the server's log".to_owned()));
            }
            let loads = vec![(Tally::default(), Seen::default()); 2];
            Ok(Round { server: ServerFacts::default(), unknown_keys: Vec::new(), loads })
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

    fn at(msg_per_s: f64, p999_ms: f64) -> Point {
        let conf = format!("a={msg_per_s}");
        Point {
            conf,
            msg_per_s,
            p50_ms: 0.1,
            p99_ms: 0.2,
            p999_ms,
            refused: 0,
            paused_rounds: 0,
            finished_rounds: 1,
            front: false,
        }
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
    fn the_pareto_front_holds_the_unbeaten_points() {
        let mut points =
            [at(100.0, 5.0), at(200.0, 9.0), at(150.0, 9.0), at(90.0, 5.0), at(300.0, 50.0), at(100.0, 5.0)];
        mark_front(&mut points);
        assert_eq!(points.each_ref().map(|p| p.front), [true, true, false, false, true, true]);
        let mut with_refusals = [at(1.0, 1.0), Point { refused: 1, ..at(2.0, 0.0) }];
        mark_front(&mut with_refusals);
        assert_eq!(with_refusals.map(|p| p.front), [true, false]);
    }
}
