//! What a node of the cluster rig says about itself: its findings, and the error with which it exits. A node that
//! cannot heal from a flaw, such as a damaged file, passes its trial only if it says why in one of these ways.
use crate::cluster::nodes::{NodeId, Nodes};
use crate::cluster::secrets;
use crate::model::clients::Link;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::codes::request;

const CALL_MAX: Duration = Duration::from_secs(3);
/// The cause of an exit must be among this many errors at the end of the log.
const LAST_ERRORS: usize = 3;

fn runtime_info(nodes: &Nodes, broker: NodeId) -> Option<KvTable> {
    let mut link = Link::connect_within(nodes.at(broker), CALL_MAX).ok()?;
    let response = link.succeed(request::GET_BROKER_RUNTIME_INFO, &secrets::operator().sign(&[], b""), b"").ok()?;
    uringmq_proto::body::parse(&response.body).ok()
}

/// Whether a broker has read all its derived files since its start or its last change of role.
pub(super) fn has_scrubbed(nodes: &Nodes, broker: NodeId) -> bool {
    runtime_info(nodes, broker).is_some_and(|info| info.table.contains_key("finding.derivedScrub"))
}

/// Returns a broker's findings that are worse than a warning, or `None` if it does not respond.
pub(super) fn problems(nodes: &Nodes, broker: NodeId) -> Option<Vec<String>> {
    let findings = runtime_info(nodes, broker)?.table.into_iter().filter(|(key, _)| key.starts_with("finding."));
    let problems = findings.filter(|(_, text)| !text.starts_with("Fine:") && !text.starts_with("Warning:"));
    Some(problems.map(|(key, text)| format!("{key}={text}")).collect())
}

/// The part of a node's log that was written after this was created.
pub(super) struct LogTail {
    path: PathBuf,
    start: u64,
}

impl LogTail {
    pub(super) fn of(nodes: &Nodes, id: NodeId) -> LogTail {
        let path = nodes.dir(id).with_extension("log");
        LogTail { start: fs::metadata(&path).map_or(0, |file| file.len()), path }
    }

    /// An unreadable log explains nothing, and so counts as empty.
    pub(super) fn text(&self) -> String {
        let mut bytes = Vec::new();
        let _ = File::open(&self.path).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.start))?;
            file.read_to_end(&mut bytes)
        });
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The last problem among the logged findings. A broker that waits at its start has no other way to report one.
    pub(super) fn finding(&self) -> Option<String> {
        self.text().lines().rfind(|line| line.contains(" ERROR ") && line.contains(": finding ")).map(str::to_owned)
    }
}

/// Returns the error at the end of an exited node's log that has one of `clues`, ignoring case and spaces.
pub(super) fn cause_of_exit(log: &str, clues: &[String]) -> Result<String, String> {
    if let Some(at) = log.find("panicked at") {
        return Err(format!("it {}", Vec::from_iter(log[at..].lines().take(2)).join(" ")));
    }
    let is_error = |line: &&str| line.contains(" ERROR ") || line.starts_with("uringmq ") && !line.contains(" ready: ");
    let errors = Vec::from_iter(log.lines().rev().filter(is_error).take(LAST_ERRORS));
    let plain = |text: &str| text.to_lowercase().replace(' ', "");
    let named = errors.iter().find(|line| clues.iter().any(|clue| plain(line).contains(&plain(clue))));
    named.map(|line| line.to_string()).ok_or_else(|| format!("it exited without naming any of {clues:?}: {errors:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_that_names_the_cause_explains_an_exit() {
        for (log, is_explained) in [
            ("uringmq broker: the commit log has a gap", true),
            ("T ERROR store: commitlog/00 is short\nT  INFO stopped", true),
            ("T  INFO opened commitlog/00\nuringmq broker: invalid argument", false),
            ("T ERROR thread 'main' panicked at commitlog.rs:1", false),
            ("", false),
        ] {
            assert_eq!(cause_of_exit(log, &["commitlog".to_owned()]).is_ok(), is_explained, "{log}");
        }
    }
}
