//! `uringmq-rigs model`: drives real brokers with random sequences of operations, and compares what each group
//! receives with a reference model.
//!
//! A seed becomes a *sequence* of operations ([`generate`], [`ops`]). [`run`] performs them one at a time, with
//! [`clients`], on a new broker ([`subject`]). It reports all that the clients see to the `reference` model, which
//! fails on what a correct broker could not have done. [`campaign`] runs many sequences at once, and [`shrink`]
//! shortens one that fails. The cluster rig borrows parts of the clients, the reference model and [`ageing`].
//!
//! The modules are layers, listed from the lowest.
mod time;

mod counts;

pub(crate) mod ops;

mod generate;

mod dating;

mod shrink;

pub(crate) mod reference;

pub(crate) mod subject;

pub(crate) mod clients;

pub(crate) mod ageing;

mod run;

pub(crate) mod campaign;

#[cfg(test)]
mod tests;

use crate::keys;
use campaign::{Campaign, Plan, SubjectFactory};
use clap::Args;
use procfs::{Current, Meminfo};
use std::path::PathBuf;
use subject::{Ports, Standalone};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::catch_interrupts;
use uringmq_runtime::{Backend, locked_memory};

/// A sequence mostly waits for timers and invisible times.
const JOBS_PER_CORE: usize = 16;
/// Keeps the clients within the usual limit of 1,024 open files, and the rings within a container's `/dev/shm`.
const DEFAULT_JOBS_MAX: usize = 64;
/// The memory and the executors of one server with 16 shards.
const JOB_MEMORY_KIB: usize = 512 << 10;
const JOB_EXECUTORS: usize = 18;

#[derive(Args, Debug)]
pub(crate) struct ModelArgs {
    /// The uringmq binary to test [default: the one beside this program]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Where the stores are created, and removed afterwards [default: the temporary directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// One more line for the broker's configuration
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<String>,
    /// Sequences that run at once, each with its own broker [default: 16 for each core, up to 64, if memory allows]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=256))]
    jobs: Option<u32>,
    #[command(flatten)]
    plan: Plan,
}

fn setting(text: &str) -> Result<String, &'static str> {
    text.contains('=').then(|| text.to_owned()).ok_or("expected KEY=VALUE")
}

fn default_jobs() -> usize {
    let by_cores = JOBS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    let available_bytes = Meminfo::current().ok().and_then(|memory| memory.mem_available).unwrap_or(0);
    let by_memory = (available_bytes / 1024) as usize / JOB_MEMORY_KIB;
    let most = by_cores.min(by_memory).clamp(1, DEFAULT_JOBS_MAX);
    let backend = uringmq_bench::on_executor(None, || async { Ok(Backend::current()) });
    if matches!(backend, Ok(Backend::Epoll)) {
        return most;
    }
    // The servers share one limit of locked memory, so the buffers of one could leave none for the rings of another.
    let fits = |jobs: &usize| matches!(locked_memory::check(jobs * JOB_EXECUTORS), Ok(true));
    (1..=most).rfind(fits).unwrap_or(1)
}

pub(crate) fn main(args: ModelArgs) -> Result<(), BenchError> {
    let binary = &crate::binary::under_test("--binary", args.binary.as_deref())?;
    let set = &args.set;
    keys::check_known(binary, set)?;
    let dir = &args.dir.unwrap_or_else(std::env::temp_dir);
    let factory =
        |ports| -> SubjectFactory<'_> { Box::new(move || Ok(Box::new(Standalone::new(binary, dir, ports, set)?))) };
    let count = args.jobs.map_or_else(default_jobs, |jobs| jobs as usize);
    let jobs = (0..count).map(|_| Ports::claim().map(factory)).collect::<Result<_, _>>()?;
    catch_interrupts();
    Campaign::new(args.plan, jobs).run()
}
