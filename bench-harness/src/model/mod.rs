//! `uringmq bench model`: drives real brokers with random sequences of operations, and compares what each group
//! receives with a reference model.
//!
//! The modules are layers, listed from the lowest.
pub(crate) mod ops;

mod generate;

mod shrink;

pub(crate) mod reference;

pub(crate) mod subject;

pub(crate) mod clients;

mod run;

pub(crate) mod campaign;

use crate::support::error::BenchError;
use campaign::{Campaign, Plan, SubjectFactory};
use clap::Args;
use std::path::PathBuf;
use subject::{Ports, Standalone};

#[derive(Args, Debug)]
pub(crate) struct ModelArgs {
    /// The uringmq binary to test [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Where the stores are created, and removed afterwards [default: the temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// One more line for the broker's configuration
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<String>,
    /// Sequences that run at once, each with its own broker
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=256))]
    jobs: u32,
    #[command(flatten)]
    plan: Plan,
}

fn setting(text: &str) -> Result<String, &'static str> {
    text.contains('=').then(|| text.to_owned()).ok_or("expected KEY=VALUE")
}

pub(crate) fn main(args: ModelArgs) -> Result<(), BenchError> {
    let binary = args.binary.map_or_else(std::env::current_exe, std::fs::canonicalize);
    let (binary, set) = (&binary.map_err(BenchError::io("--binary"))?, &args.set);
    let dir = &args.dir.unwrap_or_else(std::env::temp_dir);
    let factory =
        |ports| -> SubjectFactory<'_> { Box::new(move || Ok(Box::new(Standalone::new(binary, dir, ports, set)?))) };
    let jobs = (0..args.jobs).map(|_| Ports::claim().map(factory)).collect::<Result<_, _>>()?;
    Campaign { plan: args.plan, jobs }.run()
}
