//! `uringmq bench limits`: measures peak memory and the growth of CPU time when clients misbehave and metadata grows.
//! It prints both, but does not compare them with a limit. Each case starts a fresh `standalone` server, on which a
//! well-behaved client also sends and pulls.
mod overload;
mod stalled;
mod subject;
mod tables;

use crate::on_executor;
use crate::support::error::BenchError;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use tables::Table;
use uringmq_config::typed::Unit;

#[derive(Args, Clone, Debug)]
pub(crate) struct LimitsArgs {
    /// The cases to run; all by default
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    /// The server's store is made in a new directory below this one, and removed
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// A line of the server's configuration
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The command to run for `uringmq`, such as `systemd-run --scope -p MemoryMax=512M uringmq`; this binary by
    /// default
    #[arg(long, value_name = "COMMAND")]
    server: Option<String>,
    /// Numbers of topics, groups and light queues to create; the routes case uses the last
    #[arg(long, value_delimiter = ',', default_value = "500,5000,50000", value_parser = clap::value_parser!(u32).range(1..))]
    entries: Vec<u32>,
    /// Consumers that stop reading; half as many producers stop in the middle of a message
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    stalled: u32,
    /// Connections during the overload
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    conns: u32,
    /// Seconds of overload. Capacity is measured first, for a sixth of this time; the cases with stalled clients last a
    /// twelfth of it
    #[arg(long, default_value_t = 60.0, value_parser = crate::seconds)]
    secs: f64,
    /// Bytes of a message during the overload
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(4u32..=1 << 20))]
    size: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Consumers send 16 pulls of 1 MiB messages each and stop reading
    Consumers,
    /// Producers send the first 1,000 bytes of a 4 MB message; then others send all but its last byte
    Producers,
    /// Topics are created one by one
    Topics,
    /// Groups are created by heartbeats
    Groups,
    /// Light queues are created by sends
    LightQueues,
    /// Topics with names of 120 characters get their routes back after kill -9
    Routes,
    /// Three times the capacity is offered, beside idle connections and stalled consumers
    Overload,
}

pub(crate) fn main(args: LimitsArgs) -> Result<(), BenchError> {
    on_executor(None, move || async move {
        let cases = if args.cases.is_empty() { Case::value_variants() } else { &args.cases };
        for case in cases {
            match case {
                Case::Consumers => stalled::consumers(&args).await?,
                Case::Producers => stalled::producers(&args).await?,
                Case::Topics => tables::growth(&args, Table::Topics).await?,
                Case::Groups => tables::growth(&args, Table::Groups).await?,
                Case::LightQueues => tables::growth(&args, Table::LightQueues).await?,
                Case::Routes => tables::routes(&args).await?,
                Case::Overload => overload::run(&args).await?,
            }
        }
        Ok(())
    })
}
