//! Collects what a report shows besides the client's figures: the host, the command line, and what a broker says about
//! itself. A broker that refuses such a question, or does not know it, leaves that part empty.
use super::result::{FORMAT, Fact, Run, Seen, ServerFacts};
use crate::floor::Floor;
use crate::support::error::BenchError;
use crate::support::peer::{Caller, query, stage_statistic};
use crate::support::process::shown;
use crate::support::usage::cpu_time;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use uringmq_config::settings::security;
use uringmq_monitor::host::{self, Verdict};
use uringmq_proto::body::on_call::{BUILD, PROCESS_CPU_US};

/// The length of each of the floor's measurements.
const FLOOR_EACH: Duration = Duration::from_millis(500);

/// Starts the record of a run. `dir` is on the brokers' disk, whose floor is measured for bodies of `size` bytes.
pub(crate) fn begin(title: &str, method: Vec<Fact>, dir: Option<&Path>, size: u32) -> Run {
    let mut run = Run {
        format: FORMAT,
        title: title.to_owned(),
        command: command_line(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned())),
        started: chrono::Utc::now().format("%Y-%m-%d %H:%M UTC").to_string(),
        method,
        host: Vec::from_iter(host::describe().into_iter().map(|(name, value)| Fact::new(name, value))),
        ..Run::default()
    };
    run.method.push(Fact::new("Load generator", uringmq_monitor::build::name()));
    for finding in host::examine(&Vec::from_iter(dir.map(Path::to_owned)), None) {
        let cost = match finding.verdict {
            Verdict::Costly { why, command } => Some((why, command)),
            _ => None,
        };
        run.host.push(Fact { name: finding.subject, value: finding.fact, cost });
    }
    match dir.map(|dir| Floor::measure(dir, size, FLOOR_EACH)).transpose() {
        Ok(floor) => run.floor = floor,
        Err(error) => run.remarks.push(format!("The floor was not measured: {error}.")),
    }
    run
}

/// Quotes the arguments for a shell. Reports get passed around, so a secret setting is masked.
pub(super) fn command_line(arguments: impl Iterator<Item = String>) -> String {
    let mut line = "uringmq".to_owned();
    for word in arguments {
        let word = match word.split_once('=') {
            Some((flag, setting)) if flag.starts_with("--") => format!("{flag}={}", masked(setting)),
            _ => masked(&word),
        };
        let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_=,./:@%+".contains(c));
        line += " ";
        line += &if is_plain { word } else { shown(Path::new(&word)) };
    }
    line
}

/// Hides the value of a `KEY=VALUE` line if it is a secret.
pub(crate) fn masked(line: &str) -> String {
    match line.split_once('=') {
        Some((key, value)) => format!("{key}={}", security::shown(key, value)),
        None => line.to_owned(),
    }
}

pub(crate) fn server_facts(broker: SocketAddr) -> ServerFacts {
    let mut info = query(broker, Caller::runtime_info).unwrap_or_default();
    let of_apache = info.remove("brokerVersionDesc").map(|version| format!("RocketMQ {version}"));
    let mut settings = query(broker, Caller::config).unwrap_or_default();
    for (key, value) in &mut settings {
        *value = security::shown(key, value).to_owned();
    }
    ServerFacts { build: info.remove(BUILD).or(of_apache).unwrap_or_default(), settings }
}

/// Watches a broker from [`Observer::start`] to [`Observer::end`].
pub(crate) struct Observer<'a> {
    broker: SocketAddr,
    pids: &'a [u32],
    cpu_before: Option<Duration>,
}

impl<'a> Observer<'a> {
    /// Resets the broker's times of stages. The CPU time is that of `pids`; without any, the broker is asked.
    pub(crate) fn start(broker: SocketAddr, pids: &'a [u32]) -> Result<Self, BenchError> {
        let observer = Observer { broker, pids, cpu_before: None };
        let _ = query(broker, Caller::stages);
        Ok(Observer { cpu_before: observer.cpu_time()?, ..observer })
    }

    pub(crate) fn end(self) -> Result<Seen, BenchError> {
        let cpu = self.cpu_time()?.zip(self.cpu_before).and_then(|(after, before)| after.checked_sub(before));
        Ok(Seen { cpu, stages: stage_times(&query(self.broker, Caller::stages).unwrap_or_default()) })
    }

    fn cpu_time(&self) -> Result<Option<Duration>, BenchError> {
        if !self.pids.is_empty() {
            return self.pids.iter().map(|pid| cpu_time(*pid)).sum::<Result<_, _>>().map(Some);
        }
        let info = query(self.broker, Caller::runtime_info).unwrap_or_default();
        Ok(info.get(PROCESS_CPU_US).and_then(|us| us.parse().ok()).map(Duration::from_micros))
    }
}

/// Converts the result of [`Caller::stages`] to the p50 and p99 in ms of each stage that occurred.
pub(crate) fn stage_times(stages: &[(String, String)]) -> Vec<(String, [f64; 2])> {
    let mut times = Vec::new();
    for (name, text) in stages {
        if let [Some(count), Some(p50_us), Some(p99_us)] =
            ["count=", "p50=", "p99="].map(|of| stage_statistic(text, of))
            && count > 0.0
        {
            times.push((name.clone(), [p50_us / 1e3, p99_us / 1e3]));
        }
    }
    times
}
