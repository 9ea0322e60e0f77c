//! `bench group`: starts three nodes on this machine, and measures sends, drains and the time from send to receipt.
//!
//! Its yardstick is one replicated append, which it measures as the median latency of a lone synchronous send. The load
//! of that name, `round`, has nothing to do with `--rounds`. Each binary gets new nodes in each of those rounds.
mod grpc_loads;
mod loads;
pub(crate) mod nodes;
mod relay;
mod remoting_loads;
mod sample;
mod security;
mod table;

use crate::support::error::BenchError;
use crate::support::process::{catch_interrupts, check_interrupt, output, this_binary};
use crate::support::report::print_json;
use crate::support::scratch::Scratch;
use clap::{Args, ValueEnum};
use loads::LoadName;
use nodes::{Nodes, Setup};
use sample::{Sample, Workload};
use security::Security;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use uringmq_config::typed::Unit;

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
    /// The loads to run; grpc-e2e and e2e also run round [default: all]
    #[arg(long, value_name = "LOAD,LOAD", value_delimiter = ',')]
    loads: Vec<LoadName>,
    /// Use TLS on all connections, and sign requests as a normal user with a policy
    #[arg(long)]
    secure: bool,
    /// The node whose gRPC port the clients use
    #[arg(long, value_enum, default_value_t = Gateway::Master)]
    gateway: Gateway,
    /// Messages per second in grpc-e2e and e2e
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Message body size in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(16u32..=1 << 20))]
    size: u32,
    /// Messages that pop and grpc-drain consume; they run until they have all, whatever --secs is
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
    /// Print JSON instead of the table, one line per load and binary
    #[arg(long)]
    json: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Gateway {
    Master,
    Slave,
}

pub(crate) fn main(args: GroupArgs) -> Result<(), BenchError> {
    let binaries = if args.binary.is_empty() { vec![this_binary()?] } else { args.binary.clone() };
    for binary in &binaries {
        output(Command::new(binary).arg("--version"))
            .map_err(|error| BenchError::Process(format!("--binary {}: {error}", binary.display())))?;
    }
    catch_interrupts();
    let loads = loads::selected(&args.loads);
    let measured = measure_all(&args, &binaries, &loads);
    // Ctrl-C reaches the child processes too, so it may first show as the failure of one of them.
    check_interrupt()?;
    let mut lines = Vec::new();
    for (load, of_binaries) in loads.iter().zip(measured?) {
        lines.extend(table::lines_of(&load.name(), &binaries, &of_binaries));
    }
    if args.json {
        lines.iter().for_each(print_json);
    } else {
        println!("{}", table::markdown(&lines).trim_end());
    }
    Ok(())
}

/// Returns the samples by load, binary and round.
fn measure_all(
    args: &GroupArgs,
    binaries: &[PathBuf],
    loads: &[LoadName],
) -> Result<Vec<Vec<Vec<Sample>>>, BenchError> {
    let scratch = Scratch::within(&args.dir)?;
    let security = if args.secure { Some(Security::create(scratch.path())?) } else { None };
    let mut samples = vec![vec![Vec::new(); binaries.len()]; loads.len()];
    for round in 1..=args.rounds {
        for (index, binary) in binaries.iter().enumerate() {
            eprintln!("round {round} of {}: {}", args.rounds, binary.display());
            let setup = Setup { binary, dir: scratch.path(), conf: &args.conf, delay: args.delay };
            let nodes = match &security {
                Some(security) => Nodes::start_secured(&setup, security)?,
                None => Nodes::start(&setup)?,
            };
            for (of_load, sample) in samples.iter_mut().zip(measure_group(args, &nodes, loads)?) {
                of_load[index].push(sample);
            }
        }
    }
    Ok(samples)
}

/// Runs each load once, and reports it on the standard error.
fn measure_group(args: &GroupArgs, nodes: &Nodes, loads: &[LoadName]) -> Result<Vec<Sample>, BenchError> {
    let mut samples = Vec::new();
    let mut append_ms = None;
    for &load in loads {
        let workload = Workload {
            master: nodes.master(),
            gateway: match args.gateway {
                Gateway::Master => nodes.gateway_of_master(),
                Gateway::Slave => nodes.gateway_of_slave(),
            },
            pids: nodes.pids().to_vec(),
            topic: format!("bench-{}", load.name()),
            size: args.size as usize,
            rate: args.rate.into(),
            backlog: args.backlog,
            warmup: Duration::from_secs_f64(args.warmup),
            measured: Duration::from_secs_f64(args.secs),
        };
        let mut sample = load.run(nodes, workload)?;
        if load == LoadName::Round {
            append_ms = sample.figures.p50_ms;
        }
        if load.is_end_to_end() {
            sample.figures.p50_in_rounds = sample::quotient(sample.figures.p50_ms, append_ms);
        }
        eprintln!("  {}: {}", load.name(), table::progress(&sample));
        samples.push(sample);
    }
    Ok(samples)
}
