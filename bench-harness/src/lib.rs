//! `uringmq bench`: send loads, topic drains, end-to-end latency, kill tests and comparisons, for any broker that
//! speaks the RocketMQ remoting protocol. This crate is a client built on `remoting`. It does not depend on UringMQ's
//! broker code, only on its command line.
//!
//! Latencies are recorded with hdrhistogram. In an open loop they are measured from the intended send time, so a
//! stalled server cannot hide the sends that it delayed ("coordinated omission").
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.

/// Replaces the standard macro, which panics if the reader has gone, as with `| head`. A panic aborts the process, and
/// would leave its servers running. Tests keep the standard macro, whose output is captured.
#[cfg(not(test))]
#[macro_export]
macro_rules! println {
    ($($words:tt)*) => { $crate::write_line(std::io::stdout(), format_args!($($words)*)) };
}

#[cfg(not(test))]
#[macro_export]
macro_rules! eprintln {
    ($($words:tt)*) => { $crate::write_line(std::io::stderr(), format_args!($($words)*)) };
}

pub mod support;

mod load;

mod floor;

mod chaos;

mod grpc;

mod runner;

mod sweep;

mod group;

mod compare;

mod ramp;

mod limits;

mod costs;

use crate::chaos::kill;
use crate::load::{e2e, mixed, null, pop, pull, send};
use crate::support::error::BenchError;
use crate::support::mistakes;
use clap::{Args, Subcommand};
use std::future::Future;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;
use uringmq_config::typed::{InputError, Unit};
use uringmq_runtime::Executor;

/// Measure a broker: load, drain, end-to-end latency, kill -9, comparison with the Apache broker
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    #[command(subcommand)]
    what: What,
}

const EXAMPLES: &str = "\
Examples:
  uringmq bench send --conns 8 --inflight 32               closed loop: each connection keeps 32 requests in flight
  uringmq bench send --rate 10000                          open loop: latency from the intended send time
  uringmq bench send --batch 32 --size 100 --rounds 5      batches; median and spread of five rounds
  uringmq bench pull --conns 8                             drains the topic, checking every record
  uringmq bench e2e --rate 1000                            from the send to the arrival at a long-polling consumer
  uringmq bench grpc --server HOST:8081,HOST:10911         sends, and receives with acknowledgement, by gRPC
  uringmq bench group --delay 2 --binary OLD --binary NEW  three nodes, 2 ms apart (round trip): all loads, and ratios
  uringmq bench kill --start 'uringmq broker -c b.conf'    kill -9 under load; everything acknowledged must be there
  uringmq bench chaos --start 'uringmq broker -c b.conf' --store DIR --kills 200   also damages the log tail after each kill
  uringmq bench null --listen 127.0.0.1:10911              stores nothing: measures the generator's own limit
  uringmq bench send --topics 5000 --queues 4 --rate 10000 many topics, each message to one at random
  uringmq bench send --transactional --hlog run.hlog       half messages and commits; latencies as an HdrHistogram log
  uringmq bench e2e --groups 20 --rate 1000                fan-out: every message to twenty consumers
  uringmq bench send --idle 5000 --conns 100 --rate 10000  busy connections among many idle ones
  uringmq bench e2e --rate 10000 --replay OldTopic         mixed: producers, tailing consumers, and one consumer that reads a backlog
  uringmq bench floor --dir STORE                          the latency and rate that this disk and machine allow
  uringmq bench ramp --p99 2ms --html before.html          the highest rate that meets a p99; add --receipt or --grpc
  uringmq bench report before.html after.html              which differences exceed the noise, and what was changed
  uringmq bench sweep --set shards=1,2 --set spinBeforeParkUs=0,50   throughput and latency of each combination
  uringmq bench sweep --nodes 3 --delay 2 --set shards=1,2   the same on three nodes
  uringmq bench sweep --set shards=1,2 --grpc --receipt --tls --p99 5ms --rate 500,2000   which settings meet a goal
  uringmq bench limits                                     stalled clients, 50,000 topics, overload; prints memory and growth
  uringmq bench compare --apache-cache jars                compares both brokers on this machine
  uringmq bench compare ... --loads manual --secs 2 --plot latency.svg   the manual's table and latency plot
  uringmq bench compare ... --loads all --html report.html every load, with plots";

// A load's arguments plus the login options. Not a doc comment, which clap would use as the subcommand's description.
#[derive(Args, Debug)]
struct Load<A: Args> {
    #[command(flatten)]
    args: A,
    #[command(flatten)]
    login: support::login::Login,
}

#[derive(Subcommand, Debug)]
enum What {
    /// Send messages, in a closed loop (--inflight) or an open one (--rate)
    Send(Load<send::SendArgs>),
    /// Drain the queues of a topic
    Pull(Load<pull::PullArgs>),
    /// Time from sending a message to its arrival at a long-polling consumer
    E2e(Load<e2e::E2eArgs>),
    /// Pop all queues of a topic from their start as a temporary group, and acknowledge each message
    Pop(Load<pop::PopArgs>),
    /// End-to-end latency under a mixed load: 2 of 20 groups lag, 5 % of the messages are timers, and the other 85 %
    /// are measured. Run `send --topics 200` first to store a backlog
    Mixed(Load<mixed::MixedArgs>),
    /// Send and receive by gRPC, as the 5.x clients do
    Grpc(Load<grpc::GrpcArgs>),
    /// Start three nodes, with a chosen delay between them, and measure sends, drains and the time from send to receipt
    Group(group::GroupArgs),
    /// Kill a broker under load, restart it, and verify every acknowledged message
    Kill(kill::KillArgs),
    /// Like kill, but also damage the log after the last acknowledged record before each restart
    Chaos(kill::ChaosArgs),
    /// Run a server that responds immediately and stores nothing, as a baseline for the generator and the machine
    Null(null::NullArgs),
    /// Measure the disk's write and sync times and the machine's pauses, and say what latency and rate they allow
    Floor(floor::FloorArgs),
    /// Raise the rate until a p99 is missed, and report the highest rate that held
    Ramp(Box<ramp::RampArgs>),
    /// Report on a saved result of sweep, ramp, group or compare, or compare two: before and after
    Report(runner::files::ReportArgs),
    /// Measure throughput and latency for every combination of the given configuration values
    Sweep(sweep::SweepArgs),
    /// Measure the Apache broker and UringMQ alternately on this machine and print a Markdown table
    Compare(Box<compare::CompareArgs>),
    /// Memory and CPU time of a broker under stalled clients, large tables and overload
    Limits(limits::LimitsArgs),
    /// CPU time of each feature through each interface, at two sizes, as a ratio to a plain send or pull
    Costs(costs::CostsArgs),
}

/// The target broker and topic, and the number of connections.
#[derive(Args, Debug, Clone)]
struct Target {
    /// Address of the broker
    #[arg(long, default_value = "127.0.0.1:10911")]
    broker: String,
    /// Topic; loads that send create it, or change it to --queues queues
    #[arg(long, default_value = "BenchTopic")]
    topic: String,
    /// Queues of the topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1024))]
    queues: u32,
    /// Connections
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    conns: u32,
    /// Run on this processor core only
    #[arg(long)]
    cpu: Option<usize>,
}

impl Target {
    fn addr(&self) -> Result<SocketAddr, BenchError> {
        resolve(&self.broker)
    }

    /// Runs a load against this target, on the core of `--cpu`. If it fails by a mistake in the flags, says so.
    fn run<F>(self, load: impl FnOnce() -> F + Send + 'static) -> Result<(), BenchError>
    where
        F: Future<Output = Result<(), BenchError>> + 'static,
    {
        let broker = self.addr()?;
        on_executor(self.cpu, load).map_err(|error| mistakes::explain(error, "--broker", broker))
    }
}

fn resolve(name: &str) -> Result<SocketAddr, BenchError> {
    let unknown = |why: String| BenchError::Address { name: name.to_owned(), why };
    let mut found = name.to_socket_addrs().map_err(|error| unknown(error.to_string()))?;
    found.next().ok_or_else(|| unknown("no address".to_owned()))
}

/// Duration, number of rounds and output format.
#[derive(Args, Debug, Clone)]
struct Timing {
    /// Seconds of load before measuring starts, in each round
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    warmup: f64,
    /// Seconds measured in each round
    #[arg(long, default_value_t = 10.0, value_parser = seconds)]
    secs: f64,
    /// Rounds; with more than one, median and spread are printed at the end
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Print one JSON line per round, and a summary line
    #[arg(long)]
    json: bool,
    /// Also write the latencies of each second into this HdrHistogram log
    #[arg(long)]
    hlog: Option<PathBuf>,
}

fn seconds(text: &str) -> Result<f64, InputError> {
    Unit::SECONDS.fractional(text, &(0.0..=1e6))
}

fn measured_seconds(text: &str) -> Result<f64, InputError> {
    Unit::SECONDS.fractional(text, &(0.1..=3600.0))
}

/// Runs the selected benchmark and returns the process exit code: 0 on success, 1 if a correctness check failed (such
/// as lost or corrupt messages), and 2 if the benchmark could not run.
pub fn main(args: BenchArgs) -> i32 {
    let outcome = match args.what {
        What::Send(load) => load.login.apply().and_then(|()| send::main(load.args)),
        What::Pull(load) => load.login.apply().and_then(|()| pull::main(load.args)),
        What::E2e(load) => load.login.apply().and_then(|()| e2e::main(load.args)),
        What::Pop(load) => load.login.apply().and_then(|()| pop::main(load.args)),
        What::Mixed(load) => load.login.apply().and_then(|()| mixed::main(load.args)),
        What::Grpc(load) => load.login.apply().and_then(|()| grpc::main(load.args)),
        What::Group(args) => group::main(args),
        What::Kill(args) => kill::main(args),
        What::Chaos(args) => kill::chaos(args),
        What::Null(args) => null::main(args),
        What::Floor(args) => floor::main(args),
        What::Ramp(args) => ramp::main(*args),
        What::Report(args) => runner::files::main(args),
        What::Sweep(args) => sweep::main(args),
        What::Compare(args) => compare::main(*args),
        What::Limits(args) => limits::main(args),
        What::Costs(args) => costs::main(args),
    };
    match outcome {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("uringmq bench: {error}");
            if matches!(error, BenchError::Wrong(_)) { 1 } else { 2 }
        }
    }
}

/// Prints a line for the macros above.
pub fn write_line(mut output: impl std::io::Write, line: std::fmt::Arguments<'_>) {
    if let Err(error) = writeln!(output, "{line}") {
        assert!(error.kind() == std::io::ErrorKind::BrokenPipe, "failed to print: {error}");
    }
}

/// Runs `work` on an executor of its own, pinned to `cpu`, the value of `--cpu`, when given.
pub fn on_executor<T, F>(cpu: Option<usize>, work: impl FnOnce() -> F + Send + 'static) -> Result<T, BenchError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, BenchError>> + 'static,
{
    mistakes::check_cpu(cpu)?;
    let run = |executor: Executor| executor.cpu(cpu).spin_before_park(Duration::from_micros(20)).run(work);
    Executor::for_tool("bench").and_then(run).map_err(|error| BenchError::Executor(error.to_string()))?
}
