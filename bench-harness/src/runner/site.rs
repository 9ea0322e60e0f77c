//! Gives a side new UringMQ servers for each of its turns, and runs jobs on them: for `bench sweep` and `bench group`.
use super::job::{Job, Target};
use super::load::Protocol;
use super::lone::{Lone, Parts};
use super::measure::{generate, measure, prepare};
use super::nodes::{self, Gateway, Nodes, Setup};
use super::observe;
use super::record::Record;
use super::sample::Sample;
use super::security::Security;
use crate::load::LEAD_IN;
use crate::support::error::BenchError;
use crate::support::process::{check_interrupt, shown};
use crate::support::usage::await_quiet_disk;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uringmq_bench_report::result::{DiskWait, ServerFacts};

#[derive(Clone, Copy)]
pub(crate) enum Layout {
    Lone,
    /// Three nodes, with this round-trip time added between their brokers.
    Nodes {
        delay: Duration,
        gateway: Gateway,
    },
}

impl Layout {
    pub(crate) fn describe(self) -> String {
        match self {
            Layout::Lone => "a lone broker".to_owned(),
            Layout::Nodes { delay, .. } => format!("three nodes on this machine, {delay:?} apart (round trip)"),
        }
    }
}

/// What the servers of all sides have in common.
pub(crate) struct Site<'a> {
    pub layout: Layout,
    /// The stores are in new directories below this one.
    pub dir: &'a Path,
    pub security: Option<&'a Security>,
}

/// What one start of the servers has yielded.
struct Session {
    server: ServerFacts,
    unknown_keys: Vec<String>,
    /// One for each job.
    samples: Vec<Sample>,
}

impl Site<'_> {
    /// Runs each job once, on servers that `binary` runs with the lines in `conf`. A load that needs a setting gets
    /// servers of its own. Nothing is recorded unless all jobs succeed.
    pub(crate) fn run(
        &self,
        binary: &Path,
        conf: &[String],
        jobs: &[Job],
        record: &mut Record,
    ) -> Result<(), BenchError> {
        let mut sessions = Vec::new();
        for jobs in jobs.chunk_by(|job, next| job.load.servers.setting() == next.load.servers.setting()) {
            let mut conf = conf.to_vec();
            conf.extend(jobs[0].load.servers.setting().map(str::to_owned));
            sessions.push(match self.layout {
                Layout::Lone => self.on_lone(binary, conf, jobs)?,
                Layout::Nodes { delay, gateway } => on_nodes(
                    &Setup { binary, dir: self.dir, conf: &conf, delay, security: self.security },
                    gateway,
                    jobs,
                )?,
            });
        }
        record.server = sessions[0].server.clone();
        record.server.settings.retain(|key, _| !differs_at_each_start(key));
        record.unknown_keys = sessions[0].unknown_keys.clone();
        for (job, sample) in jobs.iter().zip(sessions.into_iter().flat_map(|session| session.samples)) {
            record.add(job, sample);
        }
        Ok(())
    }

    fn on_lone(&self, binary: &Path, mut conf: Vec<String>, jobs: &[Job]) -> Result<Session, BenchError> {
        let mut parts = Parts::Broker;
        if let Some(security) = self.security {
            conf.insert(0, security.settings()?);
            parts = Parts::WithNameServer;
        }
        if jobs.iter().any(|job| job.load.protocol == Protocol::Grpc) {
            parts = Parts::WithGateway;
        }
        let lone = Lone::start(&shown(binary), parts, self.dir, &conf)?;
        if let Some(security) = self.security {
            nodes::retry(std::slice::from_ref(&lone.server), || security.add_user(lone.namesrv))?;
        }
        let target = Target { gateway: Some(lone.gateway), pids: vec![lone.server.pid()], ..Target::at(lone.broker) };
        let (server, target) = examine(target);
        let samples = jobs.iter().map(|job| run_job(&target, job)).collect::<Result<_, _>>()?;
        lone.stop()?;
        Ok(Session { server, unknown_keys: lone.unknown_keys, samples })
    }
}

fn on_nodes(setup: &Setup<'_>, gateway: Gateway, jobs: &[Job]) -> Result<Session, BenchError> {
    let nodes = Nodes::start(setup)?;
    let gateway = Some(nodes.gateway(gateway));
    let (server, target) = examine(Target { gateway, pids: nodes.pids().to_vec(), ..Target::at(nodes.master()) });
    let mut samples = Vec::new();
    for job in jobs {
        let planned = if job.load.sends() { job.warmup + job.measured } else { Duration::ZERO };
        let (target, job) = (target.clone(), job.clone());
        samples.push(nodes.supervise(planned, move || run_job(&target, &job))?);
    }
    Ok(Session { server, unknown_keys: nodes.unknown_keys.take(), samples })
}

/// Asks a broker for its settings, and completes its target from them.
fn examine(target: Target) -> (ServerFacts, Target) {
    let server = observe::server_facts(target.broker);
    let path = |key: &str| server.settings.get(key).filter(|path| !path.is_empty()).map(PathBuf::from);
    let log_dir = path("storePathCommitLog").or_else(|| Some(path("storePathRootDir")?.join("commitlog")));
    let target = Target { log_dir, waits_for: DiskWait::of(&server), ..target };
    (server, target)
}

fn run_job(target: &Target, job: &Job) -> Result<Sample, BenchError> {
    check_interrupt()?;
    prepare(target, job)?;
    await_quiet_disk(&target.pids);
    // Most of the warm-up is a run of its own, which keeps it out of the CPU time and the stages.
    if job.load.sends() && job.warmup > LEAD_IN {
        generate(target, &job.warming_up(job.warmup - LEAD_IN))?;
    }
    measure(target, &Job { warmup: job.warmup.min(LEAD_IN), ..job.clone() })
}

/// Whether the key holds an address or a directory that the benchmark chooses.
fn differs_at_each_start(key: &str) -> bool {
    nodes::ADDRESS_KEYS.contains(&key)
        || key.starts_with("storePath")
        || ["namesrvAddr", "controllerAddr"].contains(&key)
}
