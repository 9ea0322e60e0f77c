//! For `uringmq-rigs cluster --nodes`: runs the `doctor` of the nodes' binary where the clients are, and judges what it
//! prints.
use crate::cluster::nodes::{NAMESRV_PORT, Nodes};
use crate::cluster::{site, wait};
use std::process::{Command, Stdio};
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::shown;

/// The ports that nodes use among themselves, or that `doctor` calls. It need not notice that another is closed.
pub(super) const WATCHED_PORTS: [u16; 4] = [9876, 9877, 10911, 10912];
const RUN_SECONDS_MAX: u32 = 120;
const RESPONSE_SECONDS_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Whether the failing lines name the closed `port` with its `host`, and call no other host down.
pub(super) fn names_fault(failures: &[String], host: &str, port: u16) -> bool {
    let has_port =
        |line: &str| line.split(|letter: char| !letter.is_ascii_digit()).any(|word| word == port.to_string());
    // A remedy follows the semicolon, and may name any server.
    let mut findings = failures.iter().filter_map(|line| line.split("; ").next());
    let blames_another = findings.clone().any(|line| line.contains(" is down") && !line.contains(host));
    !blames_another && findings.any(|line| line.contains(host) && has_port(line))
}

/// Repeats `doctor` until its failing lines are `right`. If they never are in `most`, returns the last ones.
pub(super) fn await_failures(
    nodes: &Nodes,
    most: Duration,
    right: impl Fn(&[String]) -> bool,
) -> Result<Option<Vec<String>>, BenchError> {
    let mut last = Ok(Vec::new());
    let is_in_time = wait::until(most, || {
        last = failures(nodes);
        let has_ended = last.as_deref().map_or(true, &right);
        if !has_ended {
            std::thread::sleep(PAUSE);
        }
        has_ended
    })?;
    let last = last?;
    Ok(if is_in_time { None } else { Some(last) })
}

/// A `doctor` that ends badly without a failing line, or not at all, counts as one such line that names nobody.
fn failures(nodes: &Nodes) -> Result<Vec<String>, BenchError> {
    let line = format!(
        "exec {} timeout {RUN_SECONDS_MAX} {} admin doctor -n '{}' --timeout {RESPONSE_SECONDS_MAX} {}",
        nodes.site().with_resolver(),
        shown(&nodes.setting().bin),
        site::names(&format!(":{NAMESRV_PORT}"), ";"),
        nodes.site().admin_flags()
    );
    let output = Command::new("sh").args(["-c", &line]).stdin(Stdio::null()).output();
    let output = output.map_err(BenchError::io("running doctor"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut failures = Vec::from_iter(text.lines().filter(|line| line.starts_with("fail ")).map(str::to_owned));
    if failures.is_empty() && !output.status.success() {
        failures.push(format!("doctor ended with {}", output.status));
    }
    Ok(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_must_have_the_host_and_the_port() {
        for (text, is_right) in [
            ("fail  controller mq1:9877: no response", true),
            ("fail  mq1: cannot reach port 9877 of mq0\nfail  chaos at mq1:10911: replica 2 is down", true),
            ("fail  controller mq0:9877: no response\nfail  chaos at mq1:10911: is behind", false),
            ("fail  mq1: is 198770 bytes behind", false),
            ("fail  controller mq1:9877: no response\nfail  chaos at mq0:10911: replica 1 is down", false),
            ("fail  chaos at mq1:10911: replica 2 is down; run cleanBrokerMetadata -a mq0:9877", false),
            ("", false),
        ] {
            let failures = Vec::from_iter(text.lines().map(str::to_owned));
            assert_eq!(names_fault(&failures, "mq1", 9877), is_right, "{text}");
        }
    }
}
