//! `doctor`: prints the checks of a cluster or of this machine.
use crate::error::{Error, Result};
use crate::output::{self, Output};
use crate::render::visible;
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};
use uringmq_admin::cluster::Cluster;
use uringmq_admin::cluster::health::{self, Check, State};
use uringmq_monitor::host;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Check servers, replicas, disks, clocks, limits, consumers, access and differences between groups; the status is 1 if a check fails
    Doctor(DoctorArgs),
}

#[derive(Args)]
#[group(skip)]
pub(crate) struct DoctorArgs {
    /// Check this machine and this broker configuration file, instead of a running cluster
    #[arg(id = "configFile", short = 'c', long)]
    config_file: Option<String>,
    /// Report only what costs latency on this machine, for a store in this directory; no finding fails it
    #[arg(long, value_name = "DIR", conflicts_with = "configFile")]
    latency: Option<PathBuf>,
}

/// A function that checks whether this machine can run a broker with the given configuration file.
pub(crate) type CheckFile = fn(&Path) -> Vec<Check>;

fn to_text(check: &Check) -> String {
    let state = match check.state {
        State::Ok => "ok",
        State::Warn | State::Unchecked => "warn",
        State::Fail => "fail",
        State::Note => "note",
    };
    let command = check.command.as_ref().map(|command| format!("As root: {command}"));
    let advice = [check.remedy, check.why.as_deref(), command.as_deref()].into_iter().flatten();
    let advice = String::from_iter(advice.map(|line| format!("      {}\n", visible(line))));
    format!("{state:5} {}: {}\n{advice}", visible(&check.subject), visible(&check.finding))
}

/// Lists the checks with the worst last, where a terminal shows them, and then counts them.
fn report(checks: &[Check]) -> String {
    let of = |states: &[State]| Vec::from_iter(checks.iter().filter(|check| states.contains(&check.state)));
    let (passed, notes) = (of(&[State::Ok]), of(&[State::Note]));
    let (warnings, failures) = (of(&[State::Warn, State::Unchecked]), of(&[State::Fail]));
    let lines = String::from_iter([&passed, &notes, &warnings, &failures].into_iter().flatten().map(|it| to_text(it)));
    let [passed, notes, warnings, failures] = [passed, notes, warnings, failures].map(|checks| checks.len());
    let notes = if notes > 0 { format!(", {notes} noted") } else { String::new() };
    format!("{lines}\n{} checks: {passed} passed{notes}, {warnings} warned, {failures} failed\n", checks.len())
}

impl Command {
    pub(crate) fn run(&self, cluster: &Cluster, out: &Output<'_>, check_file: CheckFile) -> Result<()> {
        let Self::Doctor(args) = self;
        let checks = match (&args.config_file, &args.latency) {
            (Some(file), _) => check_file(Path::new(file)),
            (None, Some(dir)) => {
                // A mistyped mount point would get the remedies for another disk.
                std::fs::metadata(dir.join(".")).map_err(|cause| Error::File { path: dir.clone(), cause })?;
                host::examine(std::slice::from_ref(dir), None).into_iter().map(Check::of_host).collect()
            }
            (None, None) => health::check(cluster),
        };
        if out.is_json {
            out.finish(&checks)?;
        } else {
            output::ignore_closed(output::write(report(&checks).as_bytes()))?;
        }
        match checks.iter().filter(|check| check.state == State::Fail).count() {
            0 => Ok(()),
            failed => Err(Error::ChecksFailed { failed, total: checks.len() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_come_last_and_then_a_summary() {
        let checks =
            [Check::fail("a", "1".into(), "Fix it."), Check::warn("b", "2".into(), ""), Check::ok("c", "3".into())];
        let expected = "ok    c: 3\nwarn  b: 2\nfail  a: 1\n      Fix it.\n\n3 checks: 1 passed, 1 warned, 1 failed\n";
        assert_eq!(report(&checks), expected);
    }
}
