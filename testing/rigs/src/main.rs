//! `uringmq-rigs`: tests that inject faults into real servers by a seed, and then judge what the clients saw. They are
//! never shipped. docs/internals/testing.md describes both rigs.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.

// The bench's `println!` and `eprintln!` ignore a closed output, so a rig still stops its servers after `| head`.
#[cfg(not(test))]
#[macro_use]
extern crate uringmq_bench;

mod binary;

mod keys;

mod starts;

mod unlisted;

mod model;

mod cluster;

use clap::Parser;
use std::process::ExitCode;
use uringmq_bench::support::error::BenchError;

const EXAMPLES: &str = "\
Examples:
  uringmq-rigs model --seconds 600
  uringmq-rigs cluster --dir DIR --nemesis kill,partition";

/// Inject faults into UringMQ by a seed, and judge what its clients saw
#[derive(Parser, Debug)]
#[command(after_help = EXAMPLES)]
enum Rig {
    /// Random sends, receives, resets, deletions, expiry and kills, checked against a model of what each group must get
    Model(model::ModelArgs),
    /// Three brokers, three controllers and two NameServers in network namespaces: kills, pauses, partitions, slow
    /// links and disks. With --nodes, three secured nodes: closed ports, faulty resolvers and silent hosts
    Cluster(cluster::ClusterArgs),
}

/// Exits with 1 after a violation, and with 2 if the rig could not run.
fn main() -> ExitCode {
    let rig = Rig::parse();
    uringmq_monitor::logs::start_plain();
    abort_on_panic();
    let outcome = match rig {
        Rig::Model(args) => model::main(args),
        Rig::Cluster(args) => cluster::main(args),
    };
    uringmq_monitor::logs::summarise();
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("uringmq-rigs: {error}");
    ExitCode::from(if matches!(error, BenchError::Wrong(_)) { 1 } else { 2 })
}

/// Makes a panic on any thread end the run. Otherwise a run could pass without one of its clients.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}
