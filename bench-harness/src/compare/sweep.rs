//! `bench sweep`: runs two loads for every combination of the given configuration values: a closed loop for throughput
//! and an open loop for latency. Each combination gets a new broker with an empty store. Reports the Pareto front: the
//! combinations that no other beats in both throughput and latency. With `--nodes 3`, each gets a new group instead.
use super::server::{remove, stop};
use crate::group::nodes::{self, Nodes, Setup};
use crate::load::{Kind, Load, Pace, Plan};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::pauses::mark_of_rounds;
use crate::support::peer::Caller;
use crate::support::plot::{self, COLOURS, Series};
use crate::support::ports::free_port;
use crate::support::process::{Server, catch_interrupts, shown, this_binary};
use crate::support::report::{Metrics, Tally, escaped, median, print_json};
use clap::{Args, ValueEnum};
use nix::sys::signal::Signal;
use serde::Serialize;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use uringmq_proto::typed::Unit;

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
    /// Directory for stores and logs, on the disk to be measured; data from an earlier run is replaced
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
    /// Messages per second in the open loop
    #[arg(long, default_value_t = 10_000.0, value_parser = crate::load::send::rate)]
    rate: f64,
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
    /// Also write the table and a plot to this self-contained HTML file
    #[arg(long)]
    html: Option<PathBuf>,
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

/// The results of one combination, with one value per round.
#[derive(Default)]
struct Outcome {
    msg_per_s: Vec<f64>,
    p50_ms: Vec<f64>,
    p99_ms: Vec<f64>,
    p999_ms: Vec<f64>,
    refused: u64,
    paused_rounds: usize,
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
    /// Requests of both loads that were refused or never answered, in all rounds.
    refused: u64,
    /// Rounds in which the machine paused during either load.
    paused_rounds: usize,
    /// Whether the point is on the Pareto front of throughput and p99.9 latency.
    front: bool,
}

impl Point {
    fn label(&self, args: &SweepArgs) -> String {
        self.conf.clone() + &mark_of_rounds(self.paused_rounds, args.rounds as usize)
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
            catch_interrupts();
        }
    }
    let mut outcomes: Vec<Outcome> = combinations.iter().map(|_| Outcome::default()).collect();
    for round in 1..=args.rounds {
        for (lines, outcome) in combinations.iter().zip(&mut outcomes) {
            eprintln!("round {round} of {}: {}", args.rounds, lines.join(" "));
            measure(&args, lines, outcome)?;
        }
    }
    let mut points: Vec<Point> =
        combinations.iter().zip(&outcomes).map(|(lines, outcome)| point(lines, outcome)).collect();
    mark_front(&mut points);
    if let Some(path) = &args.html {
        let page = page(&args, &points);
        std::fs::write(path, page).map_err(BenchError::io(format!("writing {}", path.display())))?;
    }
    if args.json {
        points.iter().for_each(print_json);
    } else {
        println!("{}", table(&args, &points).trim_end());
    }
    Ok(())
}

/// Measures one round of a combination, on servers that start with an empty store.
fn measure(args: &SweepArgs, lines: &[String], outcome: &mut Outcome) -> Result<(), BenchError> {
    let tallies = match args.nodes {
        NodeCount::One => on_lone_broker(args, lines)?,
        NodeCount::Three => on_group(args, lines)?,
    };
    let metrics: Vec<Metrics> = tallies.iter().map(|tally| tally.metrics(Duration::from_secs_f64(args.secs))).collect();
    outcome.msg_per_s.push(metrics[0].msg_per_s);
    outcome.p50_ms.push(metrics[1].p50_ms);
    outcome.p99_ms.push(metrics[1].p99_ms);
    outcome.p999_ms.push(metrics[1].p999_ms);
    outcome.refused += tallies.iter().map(|tally| tally.errors()).sum::<u64>();
    outcome.paused_rounds += usize::from(tallies.iter().any(|tally| tally.pauses.any()));
    Ok(())
}

fn on_lone_broker(args: &SweepArgs, lines: &[String]) -> Result<Vec<Tally>, BenchError> {
    let port = free_port().map_err(BenchError::io("looking for a free port"))?;
    let broker = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let server = Server::start(&command(args, lines, broker)?)?.await_line("uringmq ready", READY_MAX)?;
    let tallies = run_loads(args, broker)?;
    stop(server, Signal::SIGTERM)?;
    Ok(tallies)
}

fn on_group(args: &SweepArgs, lines: &[String]) -> Result<Vec<Tally>, BenchError> {
    let conf = [&args.conf, lines].concat();
    let delay = args.delay.unwrap_or_default();
    let nodes = Nodes::start(&Setup { binary: &binary(args)?, dir: &args.dir, conf: &conf, delay })?;
    nodes.await_quiet_disk()?;
    let planned = 2 * Duration::from_secs_f64(args.warmup + args.secs);
    let master = nodes.master();
    let args = args.clone();
    nodes.supervise(planned, move || run_loads(&args, master))
}

/// Runs the closed loop, and then the open one.
fn run_loads(args: &SweepArgs, broker: SocketAddr) -> Result<Vec<Tally>, BenchError> {
    let load = |pace| Plan {
        topics: vec![TOPIC.to_owned()],
        kind: Kind::Plain,
        queues: QUEUES,
        size: args.size as usize,
        batch: 1,
        pace,
        stamp: None,
        has_json_bodies: false,
        warmup: Duration::from_secs_f64(args.warmup),
        measured: Duration::from_secs_f64(args.secs),
        count: None,
    };
    let closed = load(Pace::Closed(args.inflight));
    let open = load(Pace::Open(args.rate));
    let conns = args.conns;
    on_executor(None, move || async move {
        let caller = Caller::dial(broker).await?;
        caller.create_topic(TOPIC, QUEUES).await?;
        caller.close().await;
        let mut tallies = Vec::new();
        for plan in [closed, open] {
            let load = Load::new(plan);
            load.run(broker, conns, |_, _| ()).await?;
            tallies.push(load.tally());
        }
        Ok(tallies)
    })
}

fn binary(args: &SweepArgs) -> Result<PathBuf, BenchError> {
    args.binary.clone().map_or_else(this_binary, Ok)
}

/// Removes the old store, writes the configuration, and returns the command that starts the broker.
fn command(args: &SweepArgs, lines: &[String], broker: SocketAddr) -> Result<String, BenchError> {
    let dir = &args.dir;
    remove(&dir.join("store"))?;
    std::fs::create_dir_all(dir).map_err(BenchError::io(format!("creating {}", dir.display())))?;
    let dir = dir.canonicalize().map_err(BenchError::io(format!("finding {}", dir.display())))?;
    let mut conf = format!(
        "brokerIP1=127.0.0.1\nlistenPort={}\nstorePathRootDir={}\n",
        broker.port(),
        dir.join("store").display()
    );
    for line in args.conf.iter().chain(lines) {
        conf += line;
        conf.push('\n');
    }
    let file = dir.join("broker.conf");
    std::fs::write(&file, conf).map_err(BenchError::io(format!("writing {}", file.display())))?;
    Ok(format!("{} broker -c {}", shown(&binary(args)?), shown(&file)))
}

fn point(lines: &[String], outcome: &Outcome) -> Point {
    let middle = |values: &[f64]| {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        median(&sorted)
    };
    Point {
        conf: lines.join(" "),
        msg_per_s: middle(&outcome.msg_per_s),
        p50_ms: middle(&outcome.p50_ms),
        p99_ms: middle(&outcome.p99_ms),
        p999_ms: middle(&outcome.p999_ms),
        refused: outcome.refused,
        paused_rounds: outcome.paused_rounds,
        front: false,
    }
}

fn mark_front(points: &mut [Point]) {
    let beats = |a: &Point, b: &Point| {
        let (no_worse, better) =
            (a.msg_per_s >= b.msg_per_s && a.p999_ms <= b.p999_ms, a.msg_per_s > b.msg_per_s || a.p999_ms < b.p999_ms);
        no_worse && better
    };
    let front: Vec<bool> = points.iter().map(|point| !points.iter().any(|other| beats(other, point))).collect();
    points.iter_mut().zip(front).for_each(|(point, front)| point.front = front);
}

fn table(args: &SweepArgs, points: &[Point]) -> String {
    let mut out = format!(
        "| configuration | closed {} x {}, msg/s | open {:.0}/s: p50 ms | p99 ms | p99.9 ms | refused | front |\n| --- | --- | --- | --- | --- | --- | --- |\n",
        args.conns, args.inflight, args.rate
    );
    for p in points {
        let front = if p.front { "*" } else { "" };
        let row = format!(
            "| {} | {:.0} | {:.3} | {:.3} | {:.3} | {} | {front} |",
            p.label(args),
            p.msg_per_s,
            p.p50_ms,
            p.p99_ms,
            p.p999_ms,
            p.refused
        );
        out += &row;
        out.push('\n');
    }
    out
}

/// Renders an HTML page with the table and a plot of latency (logarithmic) against throughput. A line joins the Pareto
/// front.
fn page(args: &SweepArgs, points: &[Point]) -> String {
    let most = points.iter().map(|p| p.msg_per_s).fold(1.0, f64::max) * 1.3;
    let mark = |p: &Point| (p.msg_per_s, p.p999_ms, p.label(args));
    let (mut front, rest): (Vec<&Point>, Vec<&Point>) = points.iter().partition(|p| p.front);
    front.sort_by(|a, b| a.msg_per_s.total_cmp(&b.msg_per_s));
    let line = front.iter().map(|p| (p.msg_per_s, p.p999_ms)).collect();
    let series = [
        Series { colour: COLOURS[1], line, marks: front.into_iter().map(mark).collect() },
        Series { colour: COLOURS[2], line: Vec::new(), marks: rest.into_iter().map(mark).collect() },
    ];
    let svg = plot::latencies("p99.9 in ms over msg/s", (720, 420), 0.0..most, &|rate| format!("{rate:.0}"), &series);
    let rows: String = table(args, points)
        .lines()
        .filter(|line| !line.starts_with("| ---"))
        .map(|line| {
            let cells = line.trim_matches('|').split('|');
            let cells: String = cells.map(|cell| format!("<td>{}</td>", escaped(cell.trim()))).collect();
            format!("<tr>{cells}</tr>")
        })
        .collect();
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>UringMQ sweep</title><style>body{{font:15px sans-serif;max-width:900px;\
         margin:2em auto}}table{{border-collapse:collapse}}td{{border:1px solid #ccc;padding:3px 8px}}text{{font:11px sans-serif}}</style>\
         <h1>Throughput (closed loop) against p99.9 (open loop)</h1>{svg}<table>{rows}</table></html>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(msg_per_s: f64, p999_ms: f64) -> Point {
        let conf = format!("a={msg_per_s}");
        Point { conf, msg_per_s, p50_ms: 0.1, p99_ms: 0.2, p999_ms, refused: 0, paused_rounds: 0, front: false }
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
        let mut one = [at(1.0, 1.0)];
        mark_front(&mut one);
        assert!(one[0].front);
    }
}
