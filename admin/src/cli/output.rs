//! Writes results to standard output and warnings to standard error.
use super::error::{Error, Result};
use super::render::{text, visible};
use crate::cluster::Cluster;
use serde::Serialize;
use std::io::{ErrorKind, Write, stdout};
use std::time::Duration;

pub(super) struct Output<'a> {
    /// The client whose problems are printed as warnings.
    pub cluster: &'a Cluster,
    pub is_json: bool,
}

impl Output<'_> {
    pub fn print(&self, result: &impl Serialize) -> Result<()> {
        let value = serde_json::to_value(result).expect("the keys of a result are strings");
        write(if self.is_json { format!("{value}\n") } else { text(&value) }.as_bytes())
    }

    /// Prints the warnings that have come up since the last call.
    pub fn print_warnings(&self) {
        self.cluster.take_problems().iter().for_each(|problem| eprintln!("warning: {}", visible(problem)));
    }

    /// Prints a subcommand's only result, after its warnings.
    pub fn finish(&self, result: impl Serialize) -> Result<()> {
        self.print_warnings();
        self.print(&result)
    }

    /// Prints the result of `query` at an interval until it fails, or once if there is no interval.
    pub fn repeat<T: Serialize>(&self, interval_seconds: Option<u64>, query: impl Fn() -> Result<T>) -> Result<()> {
        let Some(seconds) = interval_seconds else { return self.finish(query()?) };
        loop {
            self.print(&query()?)?;
            std::thread::sleep(Duration::from_secs(seconds));
        }
    }
}

pub(super) fn write(bytes: &[u8]) -> Result<()> {
    let mut out = stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => Error::OutputClosed,
        _ => Error::Output(error),
    })
}

/// Turns a failed lookup before a deletion into a warning. The name may be mistyped, or an earlier attempt may have
/// left parts on some servers.
pub(super) fn warn_unless<T>(cluster: &Cluster, found: Result<T>) {
    if let Err(error) = found {
        cluster.note(error.to_string());
    }
}
