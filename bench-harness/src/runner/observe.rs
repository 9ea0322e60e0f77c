//! Collects what a report shows besides the client's figures: the host, the command line, and what a broker says about
//! itself. A broker that refuses such a question, or does not know it, leaves that part empty.
use crate::floor;
use crate::support::peer::{Caller, query, stage_statistic};
use crate::support::process::shown;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use uringmq_bench_report::result::{FORMAT, Fact, Run, ServerFacts, StageTime};
use uringmq_config::settings::security;
use uringmq_monitor::host::{self, Verdict};
use uringmq_proto::body::on_call::BUILD;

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
    match dir.map(|dir| floor::measure(dir, size, FLOOR_EACH)).transpose() {
        Ok(floor) => run.floor = floor,
        Err(error) => run.remarks.push(format!("The floor was not measured: {error}.")),
    }
    run
}

/// Quotes the arguments for a shell. Reports get passed around, so a secret setting is masked.
fn command_line(arguments: impl Iterator<Item = String>) -> String {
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

/// Fetches and resets the times of the broker's stages. Those that have not occurred are left out.
pub(crate) fn take_stages(broker: SocketAddr) -> Vec<StageTime> {
    let stages = query(broker, Caller::stages).unwrap_or_default();
    stages.iter().filter_map(|(key, text)| stage_time(key, text)).collect()
}

fn stage_time(key: &str, text: &str) -> Option<StageTime> {
    let count = stage_statistic(text, "count=")? as u64;
    let ms = |prefix| Some(stage_statistic(text, prefix)? / 1e3);
    if count == 0 {
        return None;
    }
    Some(StageTime { key: key.to_owned(), count, p50_ms: ms("p50=")?, p99_ms: ms("p99=")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_quoted_and_has_no_secret() {
        let words = ["bench", "--set", "a=it's,b", "--conf", "consolePassword=x", "--conf=consolePassword=x", ""];
        let wanted =
            r"uringmq bench --set 'a=it'\''s,b' --conf 'consolePassword=******' '--conf=consolePassword=******' ''";
        assert_eq!(command_line(words.into_iter().map(str::to_owned)), wanted);
    }

    #[test]
    fn only_stages_that_occurred_have_times() {
        let wanted = StageTime { key: "4-write".to_owned(), count: 2, p50_ms: 0.5, p99_ms: 2.0 };
        assert_eq!(stage_time("4-write", "count=2 p50=500.0 p99=2000.0 p99.9=9.0"), Some(wanted));
        assert_eq!(stage_time("5-sync", "count=0 p50=0.0 p99=0.0"), None);
    }
}
