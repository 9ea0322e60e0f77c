//! `bench group`: starts three nodes on this machine, and measures sends, drains and the time from send to receipt.
//!
//! Its yardstick is one replicated append, which it measures as the median latency of a lone synchronous send. The load
//! of that name, `round`, has nothing to do with `--rounds`. Each binary gets new nodes in each of those rounds.
use crate::load::Pace;
use crate::runner::files::Outputs;
use crate::runner::job::{Conditions, Job, UNLIMITED};
use crate::runner::load::{Action, Load, Protocol};
use crate::runner::nodes::{self, Gateway};
use crate::runner::rounds::Rounds;
use crate::runner::security::Access;
use crate::runner::site::{Layout, Site};
use crate::runner::summary::{self, ROUND};
use crate::runner::table::{self, LOADS, SINGLES};
use crate::runner::{OnFailure, Order, Runner};
use crate::support::error::BenchError;
use crate::support::process::{catch_interrupts, output, this_binary};
use crate::support::report::print_json;
use crate::support::scratch::Scratch;
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use uringmq_bench_report::result::Fact;
use uringmq_config::typed::Unit;

/// The loads that run without `--loads`, in their order.
const DEFAULT_LOADS: [&str; 7] = [ROUND, "send", "pop", "grpc-send", "grpc-drain", "grpc-e2e", "e2e"];

#[derive(Args, Debug)]
pub(crate) struct GroupArgs {
    /// A binary to measure; several take turns in each round, and are compared with the first [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// Round-trip time in ms to add between the brokers, half in each direction. It delays replication, and requests to
    /// another node's broker, such as those of a slave's gateway. Clients, NameServers and controllers are reached
    /// without delay
    #[arg(long, value_name = "MS", default_value = "0", value_parser = nodes::delay)]
    delay: Duration,
    /// A setting of all three nodes; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = nodes::setting)]
    conf: Vec<String>,
    /// Directory on the disk to be measured; the stores are in a new subdirectory, which is removed at the end
    #[arg(long, default_value = "uringmq-group")]
    dir: PathBuf,
    /// The loads to run; those that end at a receipt also run round [default: round, send, pop, grpc-send, grpc-drain,
    /// grpc-e2e and e2e]
    #[arg(long, value_name = "LOAD,LOAD", value_delimiter = ',', value_parser = table::parser())]
    loads: Vec<Load>,
    /// Run all loads by gRPC
    #[arg(long)]
    grpc: bool,
    #[command(flatten)]
    access: Access,
    /// The node whose gRPC port the clients use
    #[arg(long, value_enum, default_value_t = Gateway::Master)]
    gateway: Gateway,
    /// Messages per second in grpc-e2e, e2e and fanout
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(16u32..=1 << 20))]
    size: u32,
    /// Messages in the backlog of a load such as pop or grpc-drain, which runs until it has all, whatever --secs is
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    backlog: u64,
    /// Seconds of each load before measuring starts
    #[arg(long, default_value_t = 1.0, value_parser = crate::seconds)]
    warmup: f64,
    /// Seconds measured per load
    #[arg(long, default_value_t = 5.0, value_parser = crate::measured_seconds)]
    secs: f64,
    /// Rounds over all binaries and loads; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    #[command(flatten)]
    outputs: Outputs,
    /// Print JSON instead of the table, one line per load and binary
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct JsonLine<'a> {
    binary: &'a str,
    #[serde(flatten)]
    line: &'a summary::Line,
}

pub(crate) fn main(args: GroupArgs) -> Result<(), BenchError> {
    let jobs = selected(&args.loads).into_iter().map(|load| args.job(load)).collect::<Result<Vec<_>, _>>()?;
    let binaries = if args.binary.is_empty() { vec![this_binary()?] } else { args.binary.clone() };
    for binary in &binaries {
        output(Command::new(binary).arg("--version"))
            .map_err(|error| BenchError::Process(format!("--binary {}: {error}", binary.display())))?;
    }
    args.outputs.check()?;
    catch_interrupts();
    let scratch = Scratch::within(&args.dir)?;
    let security = args.access.establish(scratch.path())?;
    let layout = Layout::Nodes { delay: args.delay, gateway: args.gateway };
    let site = Site { layout, dir: scratch.path(), security: security.as_ref() };
    let run = args.outputs.begin("A group of three nodes", args.method(layout), &args.dir, args.size);

    let names = binaries.iter().map(|binary| binary.display().to_string()).collect();
    let mut runner = Runner::new(names, Rounds::exactly(args.rounds), Order::Fixed, OnFailure::Stop);
    let keys = Vec::from_iter(jobs.iter().map(|job| job.key.as_str()));
    runner.alternate(&runner.all_sides(), &keys, |turn| {
        site.run(&binaries[turn.side], &args.conf, &jobs, turn.record())
    })?;

    let lines = summary::lines(&keys, &Vec::from_iter(&runner.records));
    if args.json {
        for line in &lines {
            print_json(&JsonLine { binary: &line.side, line });
        }
    } else {
        println!("{}", summary::markdown("binary", &lines).trim_end());
    }
    args.outputs.write(&runner.finish(run))
}

/// Returns the loads that `--loads` asks for, each once. The default ones come first.
fn selected(given: &[Load]) -> Vec<Load> {
    let mut names = Vec::from_iter(given.iter().map(|load| load.name));
    if names.is_empty() {
        names.extend(DEFAULT_LOADS);
    }
    if given.iter().any(Load::ends_at_receipt) {
        names.push(ROUND);
    }
    let others = LOADS.iter().map(|load| load.name).filter(|name| !DEFAULT_LOADS.contains(name));
    DEFAULT_LOADS.into_iter().chain(others).filter(|name| names.contains(name)).map(table::named).collect()
}

impl GroupArgs {
    fn job(&self, load: Load) -> Result<Job, BenchError> {
        let mut load = load.by(Protocol::of_flag(self.grpc))?;
        match load.action {
            Action::Receipt { .. } => load = Load { pace: Pace::Open(self.rate.into()), conns: 1, ..load },
            // Both protocols pop the same backlog, which has exactly `--backlog` messages.
            Action::Pop => load.backlog = Some(SINGLES),
            _ => {}
        }
        let conditions =
            Conditions { size: self.size, warmup_secs: self.warmup, secs: self.secs, backlog: self.backlog };
        let job = Job::new(load, conditions);
        let measured = if load.sends() { job.measured } else { UNLIMITED };
        // The titles in the table name rates that the flags have replaced.
        Ok(Job { title: load.name.to_owned(), measured, is_exact: true, ..job })
    }

    fn method(&self, layout: Layout) -> Vec<Fact> {
        let rounds =
            format!("{} of {} s after {} s of warm-up, each on new nodes", self.rounds, self.secs, self.warmup);
        let mut facts = vec![
            Fact::new("Servers", layout.describe()),
            Fact::new("Protocol", if self.grpc { "gRPC" } else { "that of each load" }),
            Fact::new("Body", format!("{} bytes, unless a load says otherwise", self.size)),
            Fact::new("Rate to the receipt", format!("{} msg/s", self.rate)),
            Fact::new("Backlog", format!("{} messages", self.backlog)),
            Fact::new("Rounds", rounds),
            Fact::new("CPU time", "of all servers"),
        ];
        facts.extend(self.access.fact());
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(given: &[&str]) -> Vec<&'static str> {
        let given = Vec::from_iter(given.iter().map(|name| table::named(name)));
        selected(&given).iter().map(|load| load.name).collect()
    }

    #[test]
    fn the_round_runs_before_a_load_that_is_shown_in_rounds() {
        assert_eq!(names(&["grpc-e2e", "grpc-drain", "grpc-e2e"]), ["round", "grpc-drain", "grpc-e2e"]);
        assert_eq!(names(&["batch", "grpc-drain", "send"]), ["send", "grpc-drain", "batch"]);
        assert_eq!(names(&[]), DEFAULT_LOADS);
    }
}
