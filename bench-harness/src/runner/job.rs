//! A job is a load with all that its preset decides, and a target is the running server to which it goes.
use super::load::{Action, Load, Protocol};
use super::table::SEND;
use crate::load::{Pace, Plan, STAMP_BYTES, send};
use crate::support::error::BenchError;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use uringmq_bench_report::result::{DiskWait, LoadResult};

/// The time limit of a job that ends at a count.
pub(crate) const UNLIMITED: Duration = Duration::from_secs(100_000_000);

/// What a preset's flags say about all its loads.
#[derive(Clone, Copy)]
pub(crate) struct Conditions {
    pub size: u32,
    pub warmup_secs: f64,
    pub secs: f64,
    pub backlog: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub load: Load,
    /// Jobs with the same key are repeated together after a disturbed round.
    pub key: String,
    pub title: String,
    /// The topic, or the prefix of several.
    pub topic: String,
    pub size: u32,
    pub warmup: Duration,
    /// For a consumer, its time limit. A pull by remoting and a push consumer have none.
    pub measured: Duration,
    /// Sending ends early after this many messages.
    pub count: Option<u64>,
    /// The messages in the load's backlog. With 0, nothing is stored for it.
    pub backlog: u64,
    /// Whether it differs from the side's other such jobs only in its pace.
    pub is_on_load_curve: bool,
    /// Whether it fails if a message is refused, or is not stored or consumed exactly once.
    pub is_exact: bool,
    /// Whether to count the system calls, cycles and disk writes for which the load has goals. That slows a server.
    pub counts_costs: bool,
}

impl Job {
    pub(crate) fn new(load: Load, conditions: Conditions) -> Job {
        // Acknowledgements use up a backlog, so a gRPC consumer shares it with no other load.
        let topic = match (load.backlog, load.protocol) {
            (Some(backlog), Protocol::Remoting) if load.action != Action::SendBesideLag => backlog.topic,
            _ => load.name,
        };
        let has_stamps = load.ends_at_receipt() || load.protocol == Protocol::Grpc;
        let size_min = if has_stamps { STAMP_BYTES as u32 } else { 1 };
        Job {
            load,
            key: load.name.to_owned(),
            title: load.title.to_owned(),
            topic: topic.to_owned(),
            size: load.size.unwrap_or(conditions.size).max(size_min),
            warmup: Duration::from_secs_f64(conditions.warmup_secs.max(load.warmup_secs_min)),
            measured: Duration::from_secs_f64(conditions.secs),
            count: None,
            backlog: conditions.backlog,
            is_on_load_curve: false,
            is_exact: false,
            counts_costs: false,
        }
    }

    /// The same job as an open loop, which is named by its rate.
    pub(crate) fn at_rate(&self, rate: f64) -> Job {
        let title = LoadResult::open(rate).name;
        let load = Load { pace: Pace::Open(rate), ..self.load };
        Job { load, key: title.clone(), title, is_on_load_curve: true, ..self.clone() }
    }

    /// The same job, for as long as it takes to send `messages`.
    pub(crate) fn counted(&self, messages: u64) -> Job {
        Job { warmup: Duration::ZERO, measured: UNLIMITED, count: Some(messages.max(1)), ..self.clone() }
    }

    /// The same job, for `length` and with nothing measured.
    pub(crate) fn warming_up(&self, length: Duration) -> Job {
        Job { warmup: length, measured: Duration::ZERO, ..self.clone() }
    }

    /// The job that stores this one's backlog.
    pub(crate) fn filling(&self) -> Option<Job> {
        let backlog = self.load.backlog?;
        // A gRPC consumer ends at a count, which whole batches would exceed.
        let batch = if self.load.protocol == Protocol::Grpc { 1 } else { backlog.batch };
        let load = Load {
            pace: Pace::Closed(backlog.inflight),
            batch,
            topics: backlog.topics,
            queues: backlog.queues,
            servers: self.load.servers,
            ..SEND
        };
        let topic = if self.load.action == Action::SendBesideLag { backlog.topic } else { &self.topic };
        Some(Job { load, topic: topic.to_owned(), ..self.counted(self.backlog) })
    }

    pub(super) fn topics(&self) -> Vec<String> {
        send::topic_names(&self.topic, self.load.topics)
    }

    pub(super) fn plan(&self) -> Plan {
        let Load { queues, pace, kind, batch, .. } = self.load;
        let plain = Plan::plain(&self.topic, queues, self.size as usize, pace, [self.warmup, self.measured]);
        Plan { topics: self.topics(), kind, batch, count: self.count, ..plain }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The remoting port; in a group, that of the master.
    pub broker: SocketAddr,
    pub gateway: Option<SocketAddr>,
    /// The processes whose costs count. Without any, the broker is asked for its CPU time.
    pub pids: Vec<u32>,
    /// The directory of the commit log, if the benchmark has started the broker.
    pub log_dir: Option<PathBuf>,
    pub waits_for: DiskWait,
    /// Whether to ask for the times of stages. A request of a new kind makes a JVM discard compiled code.
    pub may_have_stages: bool,
    pub generator: Generator,
}

impl Target {
    pub(crate) fn at(broker: SocketAddr) -> Target {
        Target {
            broker,
            gateway: None,
            pids: Vec::new(),
            log_dir: None,
            waits_for: DiskWait::Nothing,
            may_have_stages: true,
            generator: Generator::default(),
        }
    }

    pub(super) fn gateway(&self) -> Result<SocketAddr, BenchError> {
        self.gateway.ok_or_else(|| BenchError::Process("a load by gRPC needs --grpc HOST:PORT".to_owned()))
    }
}

/// Where the load comes from. By default, that is this process on any core.
#[derive(Clone, Debug, Default)]
pub(crate) struct Generator {
    /// The core of the remoting client's executor.
    pub cpu: Option<usize>,
    /// The cores of all the generator's threads, in the syntax of `taskset`.
    pub cpus: Option<String>,
    /// The `rmqload` binary, for the loads that it can run.
    pub rmqload: Option<PathBuf>,
}

#[cfg(test)]
impl Job {
    pub(crate) fn example(name: &str) -> Job {
        Job::new(super::table::named(name), Conditions { size: 1024, warmup_secs: 0.5, secs: 2.0, backlog: 100 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_stored_where_its_consumers_read() {
        for (name, topic, backlog_topic) in [
            ("lone", "interleaved", "interleaved"),
            ("beside-lag", "beside-lag", "interleaved"),
            ("grpc-drain", "grpc-drain", "grpc-drain"),
        ] {
            let job = Job::example(name);
            let filling = job.filling().unwrap();
            assert_eq!([job.topic.as_str(), filling.topic.as_str()], [topic, backlog_topic]);
            assert_eq!((filling.count, filling.load.protocol), (Some(100), Protocol::Remoting));
        }
    }

    #[test]
    fn a_loads_own_size_and_warm_up_override_the_presets() {
        assert_eq!(["closed", "closed-100b"].map(|name| Job::example(name).size), [1024, 100]);
        assert_eq!(["closed", "mixed"].map(|name| Job::example(name).warmup.as_millis()), [500, 1000]);
    }
}
