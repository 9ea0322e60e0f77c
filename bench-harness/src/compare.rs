//! `bench compare`: measures the Apache broker and UringMQ alternately on the same machine, disk and cores, and prints
//! a Markdown table. Each server under test is called a side. The load comes from this binary's generator, or from
//! `rmqload`, which belongs to neither project.
//!
//! In each round, each side gets a fresh store, a warm-up and the loads that can share a server. A load that the
//! hypervisor disturbed is repeated. After each timed send load the topic is read back: the record count must cover the
//! acknowledgements, CRCs must be correct, and keys must be found. A server that stores nothing is measured too, as the
//! baseline for the generator and the machine. Startup times are measured last, on a filled store.
//! `--loads pairs` measures a master with its slave, and `--loads manual` has a shorter schedule of its own.
mod bench;
mod dirs;
mod fio;
mod goals;
mod latency;
mod loads;
mod manual;
mod pairs;
mod protocols;
mod rows;
mod server;
mod sessions;
mod sides;
mod starts;
mod table;
mod verify;

use crate::runner::calm::WriteRateLimiter;
use crate::runner::files::Outputs;
use crate::runner::load::{Load, Protocol};
use crate::runner::rounds::Rounds;
use crate::runner::security::Access;
use crate::runner::table::QUEUES;
use crate::runner::{OnFailure, Order, Runner};
use crate::support::error::BenchError;
use crate::support::login::Identity;
use bench::{Comparison, Shared};
use clap::Args;
use fio::Fio;
use loads::Schedule;
use rows::FIO;
use sides::Login;
use std::path::PathBuf;
use table::Measured;
use uringmq_bench_report::result::{Fact, Run};
use uringmq_bench_report::text::verdicts;
use uringmq_config::typed::{InputError, Unit};

#[derive(Args, Debug, Clone)]
pub(crate) struct CompareArgs {
    /// The rmqload binary, to generate the load in place of this binary
    #[arg(long)]
    rmqload: Option<PathBuf>,
    /// Directory with the jars of Apache's broker and their dependencies; for --loads protocols and for gRPC, those of
    /// its proxy
    #[arg(long)]
    apache_lib: Option<PathBuf>,
    /// Directory to download those jars into with Maven, unless already present
    #[arg(long, conflicts_with = "apache_lib")]
    apache_cache: Option<PathBuf>,
    /// Apache RocketMQ version
    #[arg(long, default_value = "5.5.0")]
    apache_version: String,
    /// Heap size of the Apache broker
    #[arg(long, default_value = "4g")]
    heap: String,
    /// UringMQ binary [default: this one]
    #[arg(long)]
    ours: Option<PathBuf>,
    /// Lines added to UringMQ's configuration, such as shards=2. A lone UringMQ syncs and Apache's broker does not,
    /// as by their defaults; flushDiskType=ASYNC_FLUSH makes them alike
    #[arg(long)]
    our_conf: Vec<String>,
    /// Lines added to the configuration of the UringMQ slave in a pair, such as cpuSet=0 to keep it off its master's
    /// core
    #[arg(long)]
    our_slave_conf: Vec<String>,
    /// Directory for stores and logs, on the disk to be measured; data from an earlier run is replaced
    #[arg(long, default_value = "uringmq-compare")]
    dir: PathBuf,
    /// Like --dir, for the slave of a pair if it has its own disk [default: --dir]
    #[arg(long)]
    slave_dir: Option<PathBuf>,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Repeat a round with more steal time than this, in percent, up to three times --rounds in all; the quietest
    /// rounds count
    #[arg(long, default_value_t = 3.0, value_name = "PERCENT", value_parser = percent)]
    steal: f64,
    /// Rest between loads to keep the machine's average disk writes under this many MB/s; 0 never rests
    #[arg(long, default_value_t = 90.0, value_parser = disk_rate)]
    disk_mbs: f64,
    /// Seconds of each load
    #[arg(long, default_value_t = 10.0, value_parser = crate::seconds)]
    secs: f64,
    /// Messages sent and read back to warm up a broker before its loads (except `first`)
    #[arg(long, default_value_t = 400_000)]
    warm_up: u64,
    /// A set of loads (short, manual, protocols, all or pairs), or comma-separated load names (an unknown name prints
    /// the list)
    #[arg(long, default_value = "short", value_parser = loads::chosen)]
    loads: loads::Chosen,
    /// Run all loads by gRPC; the Apache side then needs the jars of its proxy
    #[arg(long)]
    grpc: bool,
    #[command(flatten)]
    access: Access,
    /// Servers to measure: apache, uringmq, memory (uringmq with asyncFlushAck=MEMORY), rust (rocketmq-rust), null
    /// (stores nothing) and writing (null with a direct write)
    #[arg(long, value_delimiter = ',', default_values = ["apache", "uringmq", "memory", "null"], value_parser = ["apache", "uringmq", "memory", "rust", "null", "writing"])]
    sides: Vec<String>,
    /// The rocketmq-broker-rust binary, for the `rust` side
    #[arg(long)]
    rocketmq_rust: Option<PathBuf>,
    /// Store size for the startup measurements
    #[arg(long, default_value_t = 4.0, value_parser = store_size)]
    store_gb: f64,
    /// Size of the large store for the startup measurements
    #[arg(long, default_value_t = 20.0, value_parser = store_size)]
    large_gb: f64,
    /// Thousands of queues for the many-queue startup measurements; the Apache broker keeps a file open per queue,
    /// UringMQ does not
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    many_thousand: u32,
    /// Size of the backlogs of lagging consumers; the default is a million messages
    #[arg(long, default_value_t = 1.234, value_parser = gigabytes)]
    backlog_gb: f64,
    /// Size of the backlog that is drained cold, and of the one that a slave catches up with
    #[arg(long, default_value_t = 7.0, value_parser = store_size)]
    cold_gb: f64,
    #[command(flatten)]
    outputs: Outputs,
    /// Also write a plot of latency by percentile at 10,000 msg/s; needs the load open-10k
    #[arg(long, value_name = "FILE.svg")]
    plot: Option<PathBuf>,
    /// Also put the table between `<!-- speed -->` and `<!-- end speed -->` in this Markdown file; the set protocols
    /// has marks with its own name
    #[arg(long)]
    readme: Option<PathBuf>,
    /// Print JSON instead of the table: one line per metric, with all rounds
    #[arg(long)]
    json: bool,
    /// Cores for the servers, in taskset syntax
    #[arg(long)]
    server_cpus: Option<String>,
    /// Core for the `writing` side; use the one that UringMQ reports as its writer_core
    #[arg(long)]
    writing_cpu: Option<usize>,
    /// Cores of the load generator
    #[arg(long)]
    load_cpus: Option<String>,
    /// Port of the brokers; adjacent ports must be free too, and with --loads manual or protocols 30 more for each side
    #[arg(long, default_value_t = 20911)]
    port: u16,
}

fn percent(text: &str) -> Result<f64, String> {
    let percent = text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| "expected a percentage from 0 to 100".to_owned())
}

fn gigabytes(text: &str) -> Result<f64, InputError> {
    Unit::GB.fractional(text, &(0.001..=1e4))
}

fn store_size(text: &str) -> Result<f64, InputError> {
    Unit::GB.fractional(text, &(0.0..=1e6))
}

fn disk_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| *rate == 0.0 || (1.0..=1e6).contains(rate));
    rate.ok_or_else(|| "expected MB/s from 1 to 1000000, or 0 for no limit".to_owned())
}

impl CompareArgs {
    fn rounds(&self) -> Rounds {
        Rounds { wanted: self.rounds, steal_max: self.steal }
    }

    /// The name in the HTML comment markers between which `--readme` inserts the table.
    fn mark(&self) -> &'static str {
        if self.loads.schedule == Schedule::Protocols { "protocols" } else { "speed" }
    }

    /// The chosen rows of the table of loads, by the chosen protocol.
    fn table_loads(&self) -> Result<Vec<Load>, BenchError> {
        self.loads.loads().map(|load| load.by(Protocol::of_flag(self.grpc))).collect()
    }

    /// Whether Apache's side needs its gRPC proxy.
    fn needs_proxy(&self) -> bool {
        let is_grpc = |load: Load| load.protocol == Protocol::Grpc;
        self.grpc || self.loads.schedule == Schedule::Protocols || self.loads.loads().any(is_grpc)
    }

    /// The generator's name in the report.
    fn generator_name(&self) -> &'static str {
        if self.rmqload.is_some() && self.loads.schedule != Schedule::Protocols { "rmqload" } else { "uringmq bench" }
    }

    fn method(&self) -> Vec<Fact> {
        let mut facts = vec![
            Fact::new("Body", "1024 bytes, unless a load says otherwise"),
            Fact::new("Queues", QUEUES),
            Fact::new("Rounds", format!("{} of {} s, alternating between the servers", self.rounds, self.secs)),
            Fact::new("Repeated", format!("rounds with over {} % steal time", self.steal)),
            Fact::new("Source of the send loads", self.generator_name()),
        ];
        facts.extend(self.grpc.then(|| Fact::new("Protocol", "gRPC")));
        facts.extend(self.access.fact());
        facts
    }

    /// Rejects a protocol or a kind of connection that a chosen side, load or generator does not have.
    fn check_connections(&self) -> Result<(), BenchError> {
        let refuse = |why: String| Err(BenchError::Process(why));
        if !self.grpc && self.access.is_plain() {
            return Ok(());
        }
        let flags = "--grpc, --tls and --secure";
        if self.loads.schedule == Schedule::Protocols {
            return refuse(format!("{flags} do not apply to --loads protocols, which compares them"));
        }
        if self.rmqload.is_some() {
            return refuse(format!("{flags} do not apply to --rmqload"));
        }
        if let Some(side) = self.sides.iter().find(|side| !["apache", "uringmq", "memory"].contains(&side.as_str())) {
            return refuse(format!("{flags} do not apply to the side '{side}': leave it out of --sides"));
        }
        if self.grpc
            && let Some(name) = self.loads.first_scenario()
        {
            return refuse(format!("--grpc: {name} runs only by remoting; name other --loads"));
        }
        self.table_loads().map(drop)
    }

    /// Rejects arguments that would fail only after the measurements, or would measure the wrong thing.
    fn check(&self) -> Result<(), BenchError> {
        let refuse = |why: String| Err(BenchError::Process(why));
        if let Some(plot) = &self.plot {
            if !self.loads.names.contains(&latency::LOAD) {
                return refuse(format!("--plot needs the load {}: add it to --loads", latency::LOAD));
            }
            if let Some(dir) = plot.parent().filter(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()) {
                return refuse(format!("--plot: {} is not a directory", dir.display()));
            }
        }
        let is_ack_key =
            |line: &&String| ["asyncFlushAck", "asyncFlushRingDir"].iter().any(|key| line.starts_with(key));
        if self.sides.iter().any(|side| side == "memory")
            && let Some(line) = self.our_conf.iter().find(is_ack_key)
        {
            return refuse(format!("--our-conf {line} conflicts with the side 'memory': leave that out of --sides"));
        }
        if self.loads.schedule != Schedule::OneSideAtATime {
            if let Some(at) = (1..self.sides.len()).find(|at| self.sides[..*at].contains(&self.sides[*at])) {
                return refuse(format!("--sides names '{}' twice", self.sides[at]));
            }
            if usize::from(self.port) + self.sides.len() * usize::from(manual::PORT_STEP) > usize::from(u16::MAX) {
                return refuse(format!("--port is too high: each side needs {} ports above it", manual::PORT_STEP));
            }
        }
        self.check_connections()?;
        self.outputs.check()?;
        self.readme.as_ref().map_or(Ok(()), |path| table::file_with(path, self.mark(), "").map(drop))
    }
}

pub(crate) fn main(args: CompareArgs) -> Result<(), BenchError> {
    args.check()?;
    let login = args.access.secure.then(Login::random);
    Identity::unverified(login.as_ref().map(Login::of_administrator), !args.access.is_plain())?.adopt();
    let mut sides = Vec::new();
    for (at, name) in args.sides.iter().enumerate() {
        let step = if args.loads.schedule == Schedule::OneSideAtATime { 0 } else { manual::PORT_STEP };
        let mut side = sides::named(&CompareArgs { port: args.port + at as u16 * step, ..args.clone() }, name)?;
        if let Some(login) = &login {
            side.require(login);
        }
        sides.push(side);
    }
    std::fs::create_dir_all(&args.dir).map_err(BenchError::io(format!("creating {}", args.dir.display())))?;
    let run = args.outputs.begin("UringMQ beside Apache RocketMQ", args.method(), &args.dir, bench::BODY_BYTES);
    let fio = Fio::on(&args.dir)?;
    if fio.is_none() {
        eprintln!("fio is not installed: no disk baseline for syncs, large writes and cold reads");
    }
    // fio's record is the last. It gets no turns, but is filled in those of UringMQ.
    let names = args.sides.iter().cloned().chain(fio.is_some().then(|| FIO.to_owned())).collect();
    let runner = Runner::new(names, args.rounds(), Order::Fixed, OnFailure::GoOn);
    let shared = Shared { args: &args, sides, fio, limiter: WriteRateLimiter::new(args.disk_mbs) };
    let mut comparison = Comparison { shared: &shared, runner };
    match args.loads.schedule {
        Schedule::OneSideAtATime => sessions::run(&mut comparison)?,
        Schedule::Manual => manual::run(&mut comparison)?,
        Schedule::Protocols => protocols::run(&mut comparison)?,
    }
    report(&args, &comparison.runner, run)
}

/// Prints the results, and writes the files that the arguments name. Fails afterwards if a measurement has.
fn report(args: &CompareArgs, runner: &Runner, run: Run) -> Result<(), BenchError> {
    let measured = Measured { args, records: &runner.records };
    let markdown = match args.loads.schedule {
        Schedule::OneSideAtATime => table::markdown(&measured),
        Schedule::Manual => manual::markdown(&measured),
        Schedule::Protocols => protocols::markdown(&measured),
    };
    if args.json {
        table::print_json(&measured);
    } else {
        println!("{markdown}");
    }
    let failures = runner.failures.iter().map(|it| format!("{}: {}", runner.records[it.side].name, it.error));
    let failures = Vec::from_iter(failures);
    let mut run = runner.finish(run);
    for side in &mut run.sides {
        side.is_yardstick = [FIO, "null", "writing"].contains(&side.name.as_str());
        side.name = measured.title(&side.name);
    }
    run.remarks.extend(failures.iter().map(|failure| format!("A measurement failed: {failure}")));
    eprintln!("{}", verdicts(&run));
    args.outputs.write(&run)?;
    if let Some(path) = &args.readme {
        table::put_into(path, args.mark(), &markdown)?;
    }
    if let Some(path) = &args.plot {
        let nothing = || BenchError::Process(format!("--plot: no side completed the load {}", latency::LOAD));
        let svg = latency::svg(&measured).ok_or_else(nothing)?;
        std::fs::write(path, svg).map_err(BenchError::io(format!("writing {}", path.display())))?;
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(BenchError::Process(format!("some measurements failed: {}", failures.join("; "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::record::Record;
    use crate::{BenchArgs, What};
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        bench: BenchArgs,
    }

    /// The arguments of `bench compare LINE`.
    pub(super) fn args(line: &str) -> CompareArgs {
        let words = ["bench", "compare"].into_iter().chain(line.split_whitespace());
        let What::Compare(args) = Line::try_parse_from(words).unwrap().bench.what else { panic!("{line}") };
        *args
    }

    /// An empty record for each of these sides.
    pub(super) fn records<const N: usize>(args: &CompareArgs, sides: [&str; N]) -> [Record; N] {
        sides.map(|side| Record::new(side.to_owned(), args.rounds()))
    }

    #[test]
    fn flags_that_cannot_work_are_rejected_before_measuring() {
        let dir = tempfile::tempdir().unwrap();
        let (unmarked, missing) = (dir.path().join("unmarked.md"), dir.path().join("missing/a.svg"));
        std::fs::write(&unmarked, "text").unwrap();
        for (line, why) in [
            ("--loads closed --plot a.svg", "needs the load open-10k"),
            (&format!("--plot {}", missing.display()), "is not a directory"),
            (&format!("--readme {}", unmarked.display()), "has no lines <!-- speed -->"),
            ("--our-conf asyncFlushAck=MEMORY", "conflicts with the side 'memory'"),
            ("--loads manual --sides null,uringmq,null", "names 'null' twice"),
            ("--loads manual --port 65500", "--port is too high"),
            ("--tls", "do not apply to the side 'null'"),
            ("--secure --sides uringmq --loads protocols", "do not apply to --loads protocols"),
            ("--grpc --sides uringmq", "memory runs only by remoting"),
            ("--grpc --sides uringmq --loads manual", "--grpc: the load batch"),
        ] {
            let error = args(line).check().unwrap_err().to_string();
            assert!(error.contains(why), "{line}: {error}");
        }
        args("--loads manual --plot a.svg --sides uringmq --our-conf asyncFlushAck=MEMORY").check().unwrap();
    }
}
