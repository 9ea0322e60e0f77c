//! Writes results to standard output and warnings to standard error.
use crate::error::{Error, Result};
use crate::render::{text, visible};
use serde::Serialize;
use std::cell::RefCell;
use std::io::{ErrorKind, IsTerminal, Write, stdout};
use std::time::Duration;
use uringmq_admin::cluster::Cluster;
use uringmq_admin::json;

pub(crate) struct Output<'a> {
    /// The client whose problems are printed as warnings.
    pub cluster: &'a Cluster,
    pub is_json: bool,
    /// The previous set of warnings. A long-running command gets the same warnings repeatedly, and prints only new
    /// ones.
    pub warned: RefCell<Vec<String>>,
}

impl Output<'_> {
    pub(crate) fn print(&self, result: &impl Serialize) -> Result<()> {
        let value = serde_json::to_value(result).expect("the keys of a result are strings");
        write(if self.is_json { json::line(&value) } else { text(&value) }.as_bytes())
    }

    /// Prints the warnings that have come up since the last call.
    pub(crate) fn print_warnings(&self) {
        let problems = self.cluster.take_problems();
        if !problems.is_empty() {
            let warned = self.warned.replace(problems.clone());
            problems
                .iter()
                .filter(|problem| !warned.contains(problem))
                .for_each(|problem| eprintln!("warning: {}", visible(problem)));
        }
    }

    /// Says what a subcommand has understood, and what it affects. Scripts read standard output, so this is not there.
    pub(crate) fn note(&self, text: &str) {
        self.print_warnings();
        eprintln!("note: {}", visible(text));
    }

    /// Prints a subcommand's result, after its warnings. The subcommand goes on if the output is closed.
    pub(crate) fn finish(&self, result: impl Serialize) -> Result<()> {
        self.print_warnings();
        ignore_closed(self.print(&result))
    }

    /// Prints the result of `query` at an interval until it fails, or once if there is no interval.
    pub(crate) fn repeat<T: Serialize>(
        &self,
        interval_seconds: Option<u64>,
        query: impl Fn() -> Result<T>,
    ) -> Result<()> {
        let Some(seconds) = interval_seconds else { return self.finish(query()?) };
        loop {
            let result = query()?;
            self.print_warnings();
            self.print(&result)?;
            std::thread::sleep(Duration::from_secs(seconds));
        }
    }
}

pub(crate) fn write(bytes: &[u8]) -> Result<()> {
    let mut out = stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => Error::OutputClosed,
        _ => Error::Output(error),
    })
}

/// For output that is followed by more work or by a verdict, which a closed pipe must not turn into a success.
pub(crate) fn ignore_closed(printed: Result<()>) -> Result<()> {
    if matches!(printed, Err(Error::OutputClosed)) { Ok(()) } else { printed }
}

/// Prints a body. Control characters are escaped on a terminal; a pipe gets the raw bytes, followed by `end`.
pub(crate) fn write_body(body: &[u8], end: &[u8]) -> Result<()> {
    if stdout().is_terminal() {
        return write(
            String::from_iter(String::from_utf8_lossy(body).lines().map(|line| visible(line) + "\n")).as_bytes(),
        );
    }
    write(&[body, end].concat())
}

/// Turns a failed lookup before a deletion into a warning. The name may be mistyped, or an earlier attempt may have
/// left parts on some servers.
pub(crate) fn warn_unless<T>(cluster: &Cluster, found: Result<T>) {
    if let Err(error) = found {
        cluster.warn(error.to_string());
    }
}
