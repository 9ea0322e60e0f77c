//! `bench compare`: measures the Apache broker and UringMQ alternately on the same machine, disk and cores, and prints
//! a Markdown table. Each server under test is called a side. The load comes from this binary's generator, or from
//! `rmqload`, which belongs to neither project.
//!
//! In each round, each side gets a fresh store, a warm-up and the loads of one [`LoadGroup`]. A load that the
//! hypervisor disturbed is repeated (see [`rounds`]). After each timed send load the topic is read back: the record
//! count must cover the acknowledgements, CRCs must be correct, and keys must be found. A server that stores nothing is
//! measured too, as the baseline for the generator and the machine. Startup times are measured last, on a filled store.
//! `--loads pairs` measures a master with its slave, and `--loads manual` has a shorter schedule of its own.
mod calm;
mod consuming;
mod dirs;
mod evict;
mod fio;
mod generator;
mod latency;
mod loads;
mod manual;
mod outcome;
mod pairs;
mod protocols;
mod result;
mod rmqload;
mod rounds;
mod server;
mod sides;
mod starts;
pub(crate) mod sweep;
mod table;
mod verify;

use crate::experiment::files::{self, Outputs};
use crate::experiment::observe;
use crate::experiment::result::Run;
use crate::experiment::stages::{SYNC, WAKE};
use crate::load::idle;
use crate::support::counters::Counters;
use crate::support::error::BenchError;
use calm::WriteRateLimiter;
use clap::Args;
use fio::{Fio, Log};
use generator::{Load, RECORD_BYTES, Span};
use loads::{LoadGroup, Metric, Row, Schedule, Sends};
use nix::sys::signal::Signal;
use outcome::Outcome;
use rounds::{Noise, Rounds};
use server::{ResourceUsage, await_startup, broker, log_end, peak_resident_kb, resident_kb, stage, stages, stop};
use sides::{Flush, Side};
use starts::Store;
use std::path::{Path, PathBuf};
use std::time::Duration;
use table::Measured;
use uringmq_config::typed::{InputError, Unit};

const QUEUES: u32 = 8;
/// Duration of the `first` load, which runs right after startup without a warm-up.
const FIRST_SECS: f64 = 8.0;
const WARM_UP_SECS_MAX: f64 = 120.0;
const IDLE_CONNECTIONS: usize = 5000;

#[derive(Args, Debug, Clone)]
pub(crate) struct CompareArgs {
    /// The rmqload binary, to generate the load in place of this binary
    #[arg(long)]
    rmqload: Option<PathBuf>,
    /// Directory with the jars of Apache's broker and their dependencies; for --loads protocols, those of its proxy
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
    /// Lines added to UringMQ's configuration, such as shards=2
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

    /// Describes a round in progress output. `attempt` counts from 0.
    fn round_name(&self, attempt: u32) -> String {
        if attempt < self.rounds {
            format!("round {} of {}", attempt + 1, self.rounds)
        } else {
            format!("round {} in place of a disturbed one", attempt + 1)
        }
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
        self.outputs.check()?;
        self.readme.as_ref().map_or(Ok(()), |path| table::file_with(path, self.mark(), "").map(drop))
    }
}

/// A server to measure, with a copy of the arguments that holds its own port.
struct ConfiguredSide {
    args: CompareArgs,
    side: Side,
}

/// The results and disk helpers shared by all servers in a run.
struct Comparison {
    fio: Option<Fio>,
    limiter: WriteRateLimiter,
    measured: Measured,
    failures: Vec<String>,
}

/// The context for measuring one server.
struct Bench<'a> {
    args: &'a CompareArgs,
    side: &'a Side,
    /// The loads of this round.
    due: &'a [&'static str],
    fio: Option<&'a Fio>,
    limiter: &'a WriteRateLimiter,
    measured: &'a mut Measured,
}

pub(crate) fn main(args: CompareArgs) -> Result<(), BenchError> {
    args.check()?;
    let mut targets = Vec::new();
    for (at, name) in args.sides.iter().enumerate() {
        let step = if args.loads.schedule != Schedule::OneSideAtATime { manual::PORT_STEP } else { 0 };
        let args = CompareArgs { port: args.port + at as u16 * step, ..args.clone() };
        targets.push(ConfiguredSide { side: sides::named(&args, name)?, args });
    }
    std::fs::create_dir_all(&args.dir).map_err(BenchError::io(format!("creating {}", args.dir.display())))?;
    let begin = || observe::begin("UringMQ beside Apache RocketMQ", result::method(&args), Some(&args.dir), 1024);
    let mut run = if args.outputs.are_wanted() { begin() } else { Run::default() };
    let limiter = WriteRateLimiter::new(args.disk_mbs);
    let measured = Measured::new(args.rounds());
    let mut suite = Comparison { fio: Fio::on(&args.dir)?, limiter, measured, failures: Vec::new() };
    if suite.fio.is_none() {
        eprintln!("fio is not installed: no disk baseline for syncs, large writes and cold reads");
    }
    match args.loads.schedule {
        Schedule::OneSideAtATime => suite.run(&targets),
        Schedule::Manual => manual::run(&mut suite, &targets),
        Schedule::Protocols => protocols::run(&mut suite, &targets),
    }
    let names = targets.iter().map(|target| target.side.name()).chain(suite.fio.is_some().then_some(loads::FIO));
    let names = Vec::from_iter(names);
    run.sides = result::sides(&args, &suite.measured, &names);
    run.remarks.extend(suite.failures.iter().map(|failure| format!("A measurement failed: {failure}")));
    report(&args, &suite.measured, &names, &run)?;
    if suite.failures.is_empty() {
        Ok(())
    } else {
        Err(BenchError::Process(format!("some measurements failed: {}", suite.failures.join("; "))))
    }
}

/// Prints the results, and writes the files that the arguments name.
fn report(args: &CompareArgs, measured: &Measured, names: &[&'static str], run: &Run) -> Result<(), BenchError> {
    let markdown = match args.loads.schedule {
        Schedule::OneSideAtATime => table::markdown,
        Schedule::Manual => manual::markdown,
        Schedule::Protocols => protocols::markdown,
    };
    let markdown = markdown(args, measured, names);
    if args.json {
        table::print_json(args, measured, names);
    } else {
        println!("{markdown}");
    }
    let write =
        |path: &Path, text| std::fs::write(path, text).map_err(BenchError::io(format!("writing {}", path.display())));
    eprintln!("{}", files::verdicts(run));
    args.outputs.write(run)?;
    if let Some(path) = &args.readme {
        table::put_into(path, args.mark(), &markdown)?;
    }
    if let Some(path) = &args.plot {
        let nothing = || BenchError::Process(format!("--plot: no side completed the load {}", latency::LOAD));
        write(path, latency::svg(args, measured, names).ok_or_else(nothing)?)?;
    }
    Ok(())
}

impl Comparison {
    /// Runs `work` on one server. A failure is recorded and yields `None`; other servers and later rounds still run.
    fn with<T>(
        &mut self,
        ConfiguredSide { args, side }: &ConfiguredSide,
        due: &[&'static str],
        work: impl FnOnce(&mut Bench<'_>) -> Result<T, BenchError>,
    ) -> Option<T> {
        let mut bench =
            Bench { args, side, due, fio: self.fio.as_ref(), limiter: &self.limiter, measured: &mut self.measured };
        let failed = |e: &BenchError| {
            eprintln!("FAILED, {}: {e}", side.name());
            self.failures.push(format!("{}: {e}", side.name()));
        };
        work(&mut bench).inspect_err(failed).ok()
    }

    /// Returns the loads that a server must run in round `attempt`.
    fn due(&self, ConfiguredSide { args, side }: &ConfiguredSide, attempt: u32) -> Vec<&'static str> {
        let is_due = |load: &str| self.measured.is_due(&loads::timed_rows(load), side.name(), attempt);
        let names = args.loads.names.iter().copied().filter(|load| !(side.acks_from_memory() && loads::is_sync(load)));
        // `drain` reads the messages that `closed` sent, so repeating `drain` also repeats `closed`.
        names.filter(|load| is_due(load) || (*load == "closed" && is_due("drain"))).collect()
    }

    fn run(&mut self, targets: &[ConfiguredSide]) {
        // Finish all rounds of one `LoadGroup` before the next, so that the servers are measured close together in time
        // and the multi-gigabyte backlogs come last.
        for work in loads::LOAD_GROUPS {
            for attempt in 0..self.measured.rounds.attempts_max() {
                for target in targets {
                    let due = self.due(target, attempt);
                    if work.is_among(&due) {
                        eprintln!("{work:?}, {}: {}", target.args.round_name(attempt), target.side.name());
                        self.with(target, &due, |bench| bench.work(*work));
                    }
                }
            }
        }
        for target in targets.iter().filter(|target| target.side.fills()) {
            self.with(target, &target.args.loads.names, |bench| bench.all_starts());
        }
    }
}

impl Bench<'_> {
    fn wants(&self, load: &str) -> bool {
        self.due.contains(&load)
    }

    /// Records a measurement. `noise` is `None` for a metric that does not depend on timing.
    fn record(&mut self, row: Row, value: f64, noise: Option<Noise>) {
        let mark = noise.map_or_else(String::new, |noise| noise.pauses.mark());
        let disturbed = noise.map(|noise| noise.steal).filter(|steal| !self.measured.rounds.is_quiet(*steal));
        let remark = disturbed.map_or_else(String::new, |steal| format!(" (disturbed: {steal:.1} % steal time)"));
        eprintln!("  {}{}: {value:.3}{remark}{mark}", row.load, row.metric.label());
        self.measured.record(row, self.side.name(), value, noise);
    }

    fn record_of(&mut self, row: Row, outcome: &Outcome) {
        self.record(row, row.metric.of(outcome), Some(outcome.noise()));
    }

    /// Records fio's disk baseline for a UringMQ result. Call it right after that measurement, because the speed of a
    /// shared disk changes within minutes.
    fn record_fio(
        &mut self,
        row: Row,
        measure: impl FnOnce(&Fio) -> Result<f64, BenchError>,
    ) -> Result<(), BenchError> {
        let waits_for_disk = self.side.is_uringmq() && !self.side.acks_from_memory();
        if waits_for_disk && let Some(fio) = self.fio {
            self.await_idle();
            let (value, noise) = Noise::during(|| measure(fio))?;
            eprintln!("  {}{}, by fio: {value:.3}{}", row.load, row.metric.label(), noise.pauses.mark());
            self.measured.record(row, loads::FIO, value, Some(noise));
        }
        Ok(())
    }

    /// Records fio's baseline in messages per second, for loads limited by the disk's sequential write rate.
    fn record_write_limit(&mut self, sends: &Sends) -> Result<(), BenchError> {
        let record_bytes = match sends.key {
            "batch" => RECORD_BYTES,
            "large" => RECORD_BYTES + 127.0 * 1024.0,
            _ => return Ok(()),
        };
        let secs = self.args.secs;
        self.record_fio(sends.rows[0], |fio| Ok(fio.written_bytes_per_s(secs)? / record_bytes))
    }

    /// Waits until the disk is idle and the average write rate is within `--disk-mbs`.
    fn await_idle(&self) {
        calm::wait(&self.args.dir);
        if self.side.uses_disk() {
            self.limiter.take();
        }
    }

    /// The times of a UringMQ broker's stages since the last call. Other servers have none.
    fn take_stages(&self) -> Result<Vec<(String, String)>, BenchError> {
        if self.side.is_uringmq() { stages(self.args) } else { Ok(Vec::new()) }
    }

    fn reset_stages(&self) -> Result<(), BenchError> {
        self.take_stages().map(drop)
    }

    /// Asks the running server for its build and settings, unless it has told them already.
    fn record_server(&mut self) {
        if self.side.stores() && self.args.outputs.are_wanted() {
            self.measured.keep_server(self.side.name(), || observe::server_facts(broker(self.args)));
        }
    }

    /// Sends and pulls messages so that a JVM compiles those paths before the measurement. UringMQ gets the same
    /// warm-up.
    fn warm_up(&self) -> Result<(), BenchError> {
        if !self.side.fills() || self.args.warm_up == 0 {
            return Ok(());
        }
        let load = Load::new(self.args, "warm-up", 8);
        load.create()?;
        let span = Span::Counted { messages: self.args.warm_up, secs_max: WARM_UP_SECS_MAX };
        load.send_for(span, &["--size", "100", "--inflight", "32"])?;
        load.drain().map(drop)
    }

    fn work(&mut self, work: LoadGroup) -> Result<(), BenchError> {
        let _names = self.side.needs_name_server().then(|| self.name_server(&self.args.dir)).transpose()?;
        match work {
            LoadGroup::Session(flush) => self.session(flush),
            LoadGroup::Spinning => {
                let server = self.started(Flush::Async, Store::Fresh, loads::SPINNING_CONF)?;
                self.warm_up()?;
                self.sends(&loads::SPINNING, server.pid())?;
                stop(server, Signal::SIGTERM)
            }
            _ if !self.side.fills() => Ok(()),
            LoadGroup::Topics => self.topics(),
            LoadGroup::Consuming => self.all_consuming(),
            LoadGroup::Cold => self.cold(),
            LoadGroup::Pairs => {
                let due = self.due;
                let mut pairings = loads::PAIRINGS.iter().filter(|pairing| due.contains(&pairing.key));
                pairings.try_for_each(|pairing| self.pair(pairing))
            }
            LoadGroup::CatchUp => self.catch_up(),
        }
    }

    fn session(&mut self, flush: Flush) -> Result<(), BenchError> {
        let server = self.started(flush, Store::Fresh, &[])?;
        self.record_server();
        let all_kinds = flush == Flush::Async && self.side.stores();
        if all_kinds && self.wants("memory") {
            self.record(loads::MEMORY_IDLE, resident_kb(server.pid())? / 1024.0, None);
        }
        if flush == Flush::Async && self.wants("first") {
            self.first()?;
        }
        if all_kinds && self.wants("idle") {
            self.idle_connections(server.pid())?;
        }
        self.warm_up()?;
        let due = self.due;
        for sends in loads::SENDS.iter().filter(|s| s.flush == flush && due.contains(&s.key)) {
            self.sends(sends, server.pid())?;
        }
        if all_kinds && self.wants("transactions") && self.side.fills() {
            self.transactions()?;
        }
        if all_kinds && self.wants("e2e") {
            self.e2e()?;
        }
        if all_kinds && self.wants("memory") {
            self.record(loads::MEMORY, peak_resident_kb(server.pid())? / 1024.0, None);
        }
        stop(server, Signal::SIGTERM)
    }

    fn sends(&mut self, sends: &'static Sends, pid: u32) -> Result<(), BenchError> {
        let load = Load::new(self.args, sends.key, sends.conns);
        load.create()?;
        self.await_idle();
        let grouped = sends.key == "sync-8x32" && self.side.is_uringmq();
        self.reset_stages()?;
        let costs = self.side.stores() && !sends.costs.is_empty();
        let log_before = if costs { log_end(self.args).ok() } else { None };
        let mut counters = costs.then(|| Counters::attach(pid));
        let before = ResourceUsage::of(pid);
        let sent = load.send(self.args.secs, sends.how)?;
        let after = ResourceUsage::of(pid);
        let stages = self.take_stages()?;
        let sent = Outcome { stages: observe::stage_times(&stages), ..sent };
        self.side.check_ring()?;
        for row in sends.rows {
            self.record_of(*row, &sent);
        }
        self.measured.keep(sends.key, self.side.name(), &sent);
        if !self.side.stores() {
            return self.drain_after(sends, &load);
        }
        let messages = sent.acknowledged.max(1) as f64;
        let calls = counters.as_mut().and_then(Counters::system_calls).map(|calls| calls as f64 / messages);
        let cycles = counters.as_mut().and_then(Counters::cycles).map(|cycles| cycles as f64 / messages / 1000.0);
        drop(counters);
        let log_after = if costs { log_end(self.args).ok() } else { None };
        let grown =
            log_before.zip(log_after).map(|(from, to)| to.saturating_sub(from) as f64).filter(|grown| *grown > 0.0);
        for row in sends.costs {
            let cost = match row.metric {
                Metric::Cpu => Some((after.cpu_us - before.cpu_us) / messages),
                Metric::SystemCalls => calls,
                Metric::Cycles => cycles,
                _ => grown.map(|grown| (after.disk_bytes - before.disk_bytes) / grown),
            };
            // The cost is unknown if the server does not report its log's end offset, or perf counters are unavailable.
            if let Some(cost) = cost {
                self.record(*row, cost, Some(sent.noise()));
            }
        }
        if grouped && let Some(syncs) = stage(&stages, SYNC.key, "count=").filter(|syncs| *syncs > 0.0) {
            let bytes = messages * RECORD_BYTES / syncs;
            self.record(loads::GROUP, bytes / 1024.0, Some(sent.noise()));
            let blocks = (bytes as u64).max(1).next_multiple_of(4096);
            self.record_fio(sends.rows[0], |fio| Ok(fio.synced_writes_per_s(blocks)? * messages / syncs))?;
        }
        self.record_write_limit(sends)?;
        if sends.key == "sync-1x1" {
            self.record_fio(sends.rows[0], |fio| fio.synced_writes_per_s(4096))?;
        }
        self.drain_after(sends, &load)?;
        match sends.key {
            "delayed" => Ok(()),               // Delayed messages arrive later, so they cannot be read back yet.
            _ if !self.side.fills() => Ok(()), // Only the stores of Apache and UringMQ are verified.
            _ => verify::check(self.args, &load, &sent, &[]),
        }
    }

    /// After the `closed` load, measures draining its messages, if `drain` is selected.
    fn drain_after(&mut self, sends: &Sends, load: &Load<'_>) -> Result<(), BenchError> {
        if sends.key == "closed" && self.wants("drain") {
            self.await_idle();
            self.record_of(loads::DRAIN, &load.drain()?);
        }
        Ok(())
    }

    fn first(&mut self) -> Result<(), BenchError> {
        let load = Load::new(self.args, "first", 8);
        load.create()?;
        let sent =
            load.send_for(Span::Timed { warm: 0.0, secs: FIRST_SECS }, &["--size", "1024", "--rate", "10000"])?;
        for row in loads::FIRST {
            self.record_of(row, &sent);
        }
        Ok(())
    }

    fn transactions(&mut self) -> Result<(), BenchError> {
        let what = ["send", "--topic", "transactions", "--conns", "8", "--inflight", "32", "--transactional"];
        let sent = self.bench(&what)?;
        for row in loads::TRANSACTIONS {
            self.record_of(row, &sent);
        }
        Ok(())
    }

    fn e2e(&mut self) -> Result<(), BenchError> {
        self.reset_stages()?;
        let arrived = self.bench(&["e2e", "--topic", "e2e", "--conns", "8", "--rate", "10000"])?;
        self.record_of(loads::E2E, &arrived);
        if let Some(us) = stage(&self.take_stages()?, WAKE.key, "p99=") {
            self.record(loads::WAKE, us / 1000.0, Some(arrived.noise()));
        }
        Ok(())
    }

    /// Sends to one topic, then to many.
    fn topics(&mut self) -> Result<(), BenchError> {
        let server = self.started(Flush::Async, Store::Fresh, &[])?;
        self.warm_up()?;
        for (topics, [open, closed]) in loads::TOPICS {
            let count = topics.to_string();
            let send = ["send", "--topic", "topics", "--topics", &count, "--queues", "4", "--conns", "8"];
            // The long warm-up keeps the one-time creation of consume queue files out of the measurement. UringMQ
            // creates them at its first checkpoint.
            let paced = self.bench(&[&send[..], &["--rate", "10000", "--warmup", "20"]].concat())?;
            self.record_of(open, &paced);
            let sent = self.bench(&[&send[..], &["--inflight", "32"]].concat())?;
            self.record_of(closed, &sent);
        }
        stop(server, Signal::SIGTERM)
    }

    /// Runs `uringmq bench` with the arguments `what`, for a load that `rmqload` does not support.
    fn bench(&self, what: &[&str]) -> Result<Outcome, BenchError> {
        self.await_idle();
        generator::bench(self.args, what)
    }

    /// Measures the server's memory per idle connection, after one request on each. Runs before the heavy loads, which
    /// make memory use fluctuate.
    fn idle_connections(&mut self, pid: u32) -> Result<(), BenchError> {
        let before = resident_kb(pid)?;
        let sockets = idle::open(broker(self.args), IDLE_CONNECTIONS)?;
        std::thread::sleep(Duration::from_secs(2)); // Let the server read all requests.
        self.record(loads::IDLE_CONNECTION, (resident_kb(pid)? - before) / sockets.len() as f64, None);
        Ok(())
    }

    /// Measures a fixed-rate producer while another client drains a backlog that is in no cache.
    fn cold(&mut self) -> Result<(), BenchError> {
        let server = self.started(Flush::Async, Store::Fresh, &[])?;
        let backlog = Load::new(self.args, "backlog", 8);
        backlog.create()?;
        backlog.fill(self.args.cold_gb)?;
        stop(server, Signal::SIGTERM)?;
        evict::evict(None, &self.dir().join("store/commitlog"))?;
        let server = self.started(Flush::Async, Store::Kept, &[])?;
        await_startup(self.args, &server)?;
        self.warm_up()?;
        let load = Load::new(self.args, "paced", 8);
        load.create()?;
        self.await_idle();
        let (paced, drained) = std::thread::scope(|scope| {
            let drain = scope.spawn(|| backlog.drain());
            let paced =
                load.send_for(Span::Timed { warm: 1.0, secs: self.args.secs }, &["--size", "1024", "--rate", "10000"]);
            (paced, drain.join().expect("the drain does not panic"))
        });
        let [latency, drain] = loads::COLD;
        self.record_of(latency, &paced?);
        self.record_of(drain, &drained?);
        stop(server, Signal::SIGTERM)?;
        let log = Log { dir: self.dir(), gb: self.args.cold_gb };
        self.record_fio(drain, |_| Ok(log.read_bytes_per_s()? / RECORD_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BenchArgs, What};
    use clap::Parser;

    #[derive(Parser)]
    pub(super) struct Line {
        #[command(flatten)]
        bench: BenchArgs,
    }

    /// The arguments of `bench compare LINE`.
    pub(super) fn args(line: &str) -> CompareArgs {
        let words = ["bench", "compare"].into_iter().chain(line.split_whitespace());
        let What::Compare(args) = Line::try_parse_from(words).unwrap().bench.what else { panic!("{line}") };
        *args
    }

    fn suite_with(line: &str, side: &str) -> (Comparison, ConfiguredSide) {
        let args = args(line);
        let suite = Comparison {
            fio: None,
            limiter: WriteRateLimiter::new(0.0),
            measured: Measured::new(args.rounds()),
            failures: Vec::new(),
        };
        (suite, ConfiguredSide { side: sides::named(&args, side).unwrap(), args })
    }

    #[test]
    fn only_disturbed_loads_and_what_they_need_are_repeated() {
        let (mut suite, target) = suite_with("--rounds 1 --loads closed,batch,one,drain,memory", "uringmq");
        assert_eq!(suite.due(&target, 0), ["closed", "batch", "one", "drain", "memory"]);
        for (load, steal) in [("closed", 0.0), ("batch", 0.0), ("one", 5.0), ("drain", 5.0)] {
            suite.measured.record(loads::timed_rows(load)[0], "uringmq", 1.0, Some(Noise::of_steal(steal)));
        }
        suite.measured.record(loads::timed_rows("batch")[0], "apache", 1.0, Some(Noise::of_steal(50.0)));
        assert_eq!(suite.due(&target, 1), ["closed", "one", "drain"]);
        assert_eq!(suite.due(&target, 2), [""; 0]);
    }

    #[test]
    fn the_memory_side_skips_sync_flush_loads() {
        let line = "--loads one,sync-1x1,pair-sync,pair-sync-flush";
        let due = |(suite, target): (Comparison, ConfiguredSide)| suite.due(&target, 0);
        assert_eq!(due(suite_with(line, "memory")), ["one", "pair-sync"]);
        assert_eq!(due(suite_with(line, "uringmq")).len(), 4);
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
        ] {
            let error = args(line).check().unwrap_err().to_string();
            assert!(error.contains(why), "{line}: {error}");
        }
        args("--loads manual --plot a.svg --sides uringmq --our-conf asyncFlushAck=MEMORY").check().unwrap();
    }
}
