//! What a comparison does around each job: it waits for an idle disk, verifies the store, and measures the disk by fio.
use super::dirs::{remove, remove_earlier_run};
use super::fio::Fio;
use super::loads::Schedule;
use super::rows::{self, FIO, Row};
use super::sides::{Flush, Side};
use super::{CompareArgs, verify};
use crate::load::Pace;
use crate::runner::calm::{self, WriteRateLimiter};
use crate::runner::job::{Conditions, Generator, Job, Target};
use crate::runner::load::{Backlog, Load};
use crate::runner::measure::{generate, measure, prepare, queue_ends};
use crate::runner::metric::Metric;
use crate::runner::rounds::Noise;
use crate::runner::sample::Sample;
use crate::runner::table::{self, BATCHES, SEND};
use crate::runner::{Runner, Turn, observe};
use crate::support::error::BenchError;
use crate::support::process::Server;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uringmq_bench_report::floor::RECORD_OVERHEAD_BYTES;
use uringmq_bench_report::result::ServerFacts;
use uringmq_bench_report::stages::{SYNC, WAKE};

pub(super) const BODY_BYTES: u32 = 1024;
/// The approximate size of such a message in the log.
pub(super) const RECORD_BYTES: f64 = (BODY_BYTES + RECORD_OVERHEAD_BYTES) as f64;
const WARM_UP_MAX: Duration = Duration::from_secs(120);
/// Seconds of load before the measured part. The short time is for servers that stay up, and for loads with backlogs.
const LEAD_SECS: f64 = 2.0;
const SHORT_LEAD_SECS: f64 = 0.5;
/// A JVM runs a load with a backlog this often before it is measured.
const JVM_REHEARSALS: usize = 3;

/// What all turns of a comparison use.
pub(super) struct Shared<'a> {
    pub args: &'a CompareArgs,
    pub sides: Vec<Side>,
    pub fio: Option<Fio>,
    pub limiter: WriteRateLimiter,
}

pub(super) struct Comparison<'a> {
    pub shared: &'a Shared<'a>,
    pub runner: Runner,
}

impl Comparison<'_> {
    pub(super) fn sides_where(&self, is_wanted: impl Fn(&Side) -> bool) -> Vec<usize> {
        (0..self.shared.sides.len()).filter(|side| is_wanted(&self.shared.sides[*side])).collect()
    }

    /// Runs all rounds of the jobs with these keys. A failure is recorded; other sides and later rounds still run.
    pub(super) fn alternate(
        &mut self,
        sides: &[usize],
        keys: &[&str],
        mut work: impl FnMut(&mut Bench<'_, '_>) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let shared = self.shared;
        self.runner.alternate(sides, keys, |turn| work(&mut Bench::new(shared, turn)))
    }

    /// Runs `work` on one side, outside the rounds. A failure is recorded, and yields `None`.
    pub(super) fn once<T>(
        &mut self,
        side: usize,
        work: impl FnOnce(&mut Bench<'_, '_>) -> Result<T, BenchError>,
    ) -> Result<Option<T>, BenchError> {
        let shared = self.shared;
        self.runner.turn(side, shared.args.loads.names.clone(), |turn| work(&mut Bench::new(shared, turn)))
    }
}

/// One side's turn in a comparison.
pub(super) struct Bench<'a, 't> {
    pub args: &'a CompareArgs,
    pub side: &'a Side,
    pub turn: &'a mut Turn<'t>,
    shared: &'a Shared<'a>,
}

impl<'a, 't> Bench<'a, 't> {
    fn new(shared: &'a Shared<'a>, turn: &'a mut Turn<'t>) -> Self {
        Bench { args: shared.args, side: &shared.sides[turn.side], turn, shared }
    }

    pub(super) fn wants(&self, key: &str) -> bool {
        self.turn.due.contains(&key)
    }

    /// The target for this side's running `server`.
    pub(super) fn target(&self, server: &Server, flush: Flush) -> Target {
        let generator = Generator { cpu: None, cpus: self.args.load_cpus.clone(), rmqload: self.args.rmqload.clone() };
        Target {
            broker: self.side.broker(),
            gateway: Some(self.side.gateway()),
            pids: vec![server.pid()],
            log_dir: Some(self.log_dir()),
            waits_for: self.side.waits_for(flush),
            may_have_stages: self.side.is_uringmq(),
            generator,
        }
    }

    pub(super) fn job(&self, load: Load) -> Job {
        let stays_up = self.args.loads.schedule != Schedule::OneSideAtATime;
        let warmup_secs = if stays_up || load.servers.have_backlogs() { SHORT_LEAD_SECS } else { LEAD_SECS };
        // The null server can be drained without a backlog.
        let backlog = match load.backlog {
            Some(Backlog { share, .. }) if self.side.fills() => messages_in(self.args.backlog_gb * share),
            _ => 0,
        };
        let conditions = Conditions { size: BODY_BYTES, warmup_secs, secs: self.args.secs, backlog };
        Job {
            is_on_load_curve: ["open-10k", "open-30k", "open-100k", "closed"].contains(&load.name),
            counts_costs: self.side.stores() && !stays_up,
            ..Job::new(load, conditions)
        }
    }

    /// Sends batches to `topic` until the log has grown by about `gb`.
    pub(super) fn fill(&self, target: &Target, topic: &'static str, gb: f64) -> Result<(), BenchError> {
        let load = Load { name: topic, batch: BATCHES.batch, pace: Pace::Closed(BATCHES.inflight), ..SEND };
        run(target, &self.job(load).counted(messages_in(gb))).map(drop)
    }

    /// Small messages to a topic that nothing measures.
    pub(super) fn warm_up_job(&self) -> Job {
        self.job(Load { name: "warm-up", size: Some(100), ..SEND })
    }

    /// Sends and pulls messages so that a JVM compiles those paths before the measurement. UringMQ gets the same
    /// warm-up.
    pub(super) fn warm_up(&self, target: &Target) -> Result<(), BenchError> {
        if !self.side.fills() || self.args.warm_up == 0 {
            return Ok(());
        }
        let sends = Job { measured: WARM_UP_MAX, ..self.warm_up_job().counted(self.args.warm_up) };
        run(target, &sends)?;
        generate(target, &self.drain_of(&sends.topic)).map(drop)
    }

    /// The load `drain`, on a topic that already has its messages.
    pub(super) fn drain_of(&self, topic: &str) -> Job {
        Job { topic: topic.to_owned(), backlog: 0, ..self.job(table::named("drain")) }
    }

    /// Comes before a job's rounds. It lets the disk rest before a backlog is stored, and a JVM compile the job's
    /// paths.
    pub(super) fn rehearse(&self, target: &Target, job: &Job) -> Result<(), BenchError> {
        if job.backlog > 0 {
            self.await_idle();
        }
        let needs_rehearsals = self.side.is_jvm() && self.args.warm_up > 0 && job.load.servers.have_backlogs();
        if needs_rehearsals {
            return (0..JVM_REHEARSALS).try_for_each(|_| run(target, job).map(drop));
        }
        Ok(())
    }

    /// Runs and records one round of a job, with the baselines and the verification that its load has.
    pub(super) fn round(&mut self, target: &Target, job: &Job) -> Result<(), BenchError> {
        prepare(target, job)?;
        // Only the stores of Apache and UringMQ are verified.
        let is_verified = self.side.fills() && job.load.is_plain_send();
        let earlier = if is_verified { queue_ends(target, job)? } else { Vec::new() };
        self.await_idle();
        self.record_server();
        let sample = match measure(target, job) {
            Err(BenchError::Io { what, source })
                if source.kind() == ErrorKind::PermissionDenied && job.load.evicts() =>
            {
                eprintln!("  not measured, because it needs root: {what}: {source}");
                return Ok(());
            }
            outcome => outcome?,
        };
        sample.check_none_missing()?;
        self.side.check_ring()?;
        self.turn.record().add(job, sample.clone());
        self.record_derived(job, &sample)?;
        // The drain comes before the verification, which would fill the caches.
        if job.key == "closed" && self.wants("drain") && !self.args.grpc {
            self.round(target, &self.drain_of(&job.topic))?;
        }
        if is_verified { verify::check(target.broker, job, sample.messages, &earlier) } else { Ok(()) }
    }

    /// Records the rows that follow from a load's stages, and fio's baseline for a load that the disk limits.
    fn record_derived(&mut self, job: &Job, sample: &Sample) -> Result<(), BenchError> {
        let rate = Row::of(&job.load, Metric::MsgPerS);
        let secs = self.args.secs;
        match job.load.name {
            "batch" | "large" => {
                let record_bytes = f64::from(job.size + RECORD_OVERHEAD_BYTES);
                self.record_fio(rate, |fio| Ok(fio.written_bytes_per_s(secs)? / record_bytes))
            }
            "sync-1x1" => self.record_fio(rate, |fio| fio.synced_writes_per_s(4096)),
            "sync-8x32" => {
                let Some(syncs) = sample.stage(SYNC.key) else { return Ok(()) };
                let messages_a_sync = sample.messages as f64 / syncs.count as f64;
                let bytes = messages_a_sync * RECORD_BYTES;
                self.record(&job.key, rows::GROUP, bytes / 1024.0, sample.noise);
                let blocks = (bytes as u64).max(1).next_multiple_of(4096);
                self.record_fio(rate, |fio| Ok(fio.synced_writes_per_s(blocks)? * messages_a_sync))
            }
            "e2e" => {
                if let Some(wake) = sample.stage(WAKE.key) {
                    self.record(&job.key, rows::WAKE, wake.p99_ms, sample.noise);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records a row that is not a job's. `noise` is `None` for a metric that does not depend on timing.
    pub(super) fn record(&mut self, key: &str, row: Row, value: f64, noise: Option<Noise>) {
        let sample = Sample::of_figure(row.metric, value, noise);
        eprintln!("  {}: {sample}", row.load);
        self.turn.record().add_titled(key, row.load, sample);
    }

    /// Records fio's disk baseline for a UringMQ result. Call it right after that measurement, because the speed of a
    /// shared disk changes within minutes.
    pub(super) fn record_fio(
        &mut self,
        row: Row,
        measure: impl FnOnce(&Fio) -> Result<f64, BenchError>,
    ) -> Result<(), BenchError> {
        let Some(fio) = &self.shared.fio else { return Ok(()) };
        if !self.side.is_uringmq() || self.side.acks_from_memory() {
            return Ok(());
        }
        self.await_idle();
        let (value, noise) = Noise::during(|| measure(fio))?;
        let sample = Sample::of_figure(row.metric, value, Some(noise));
        eprintln!("  {}, by fio: {sample}", row.load);
        self.turn.records[self.shared.sides.len()].add_titled(FIO, row.load, sample);
        Ok(())
    }

    /// Waits until the disk is idle and the average write rate is within `--disk-mbs`.
    pub(super) fn await_idle(&self) {
        calm::wait(&self.args.dir);
        if self.side.uses_disk() {
            self.shared.limiter.take();
        }
    }

    /// Asks the running server for its build and settings, unless it has told them already.
    pub(super) fn record_server(&mut self) {
        let record = self.turn.record();
        if self.side.stores() && self.args.outputs.are_wanted() && record.server == ServerFacts::default() {
            record.server = observe::server_facts(self.side.broker());
        }
    }
}

/// The directories of a side: see [`super::dirs`].
impl Bench<'_, '_> {
    pub(super) fn dir(&self) -> PathBuf {
        self.args.dir.join(self.side.name())
    }

    pub(super) fn log_dir(&self) -> PathBuf {
        self.dir().join("store/commitlog")
    }

    pub(super) fn pair_dir(&self) -> PathBuf {
        self.args.dir.join(format!("{}-pair", self.side.name()))
    }

    pub(super) fn slave_dir(&self) -> PathBuf {
        self.args.slave_dir.as_ref().unwrap_or(&self.args.dir).join(format!("{}-slave", self.side.name()))
    }

    /// Removes `dirs` and leftover ring files, and waits for the machine to settle.
    pub(super) fn clear(&self, dirs: &[&Path]) -> Result<(), BenchError> {
        dirs.iter().try_for_each(|dir| remove_earlier_run(dir))?;
        self.side.clear_rings()?;
        calm::wait_for_memory();
        self.await_idle();
        Ok(())
    }

    /// Removes the store, since those of one run take tens of GB. The broker's log files lie outside it and are kept.
    pub(super) fn remove_store(&self) -> Result<(), BenchError> {
        remove(&self.dir().join("store"))
    }
}

/// Prepares and runs a job that is not recorded.
pub(super) fn run(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    prepare(target, job)?;
    generate(target, job)
}

fn messages_in(gb: f64) -> u64 {
    (gb * 1e9 / RECORD_BYTES).ceil() as u64
}
