//! Runs subcommands and other programs to their end.
use super::uringmq;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;

/// The binary under test, with `line` split at spaces as its arguments.
pub(crate) fn command(line: &str) -> Command {
    let mut command = uringmq();
    command.args(line.split(' '));
    command
}

pub(crate) fn run(line: &str) -> Ran {
    command(line).run()
}

/// A [`command`] of `uringmq admin` for this NameServer.
pub(crate) fn admin_command(namesrv: SocketAddr, line: &str) -> Command {
    command(&format!("admin {line} -n {namesrv}"))
}

pub(crate) fn run_admin(namesrv: SocketAddr, line: &str) -> Ran {
    admin_command(namesrv, line).run()
}

pub(crate) trait Run {
    fn run(&mut self) -> Ran;
}

impl Run for Command {
    fn run(&mut self) -> Ran {
        let command = format!("{self:?}");
        let output = self.output().expect(&command);
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect(&command));
        Ran { command, code: output.status.code(), stdout, stderr }
    }
}

/// The outcome of a command that prints UTF-8.
#[derive(Debug)]
pub(crate) struct Ran {
    command: String,
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    pub(crate) fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// The standard output, followed by the standard error.
    pub(crate) fn said(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Asserts success, and returns the standard output.
    #[track_caller]
    pub(crate) fn succeeds(&self) -> String {
        assert!(self.is_success(), "{} failed: {}", self.command, self.said());
        self.stdout.clone()
    }

    /// Asserts failure, with `words` in the standard error.
    #[track_caller]
    pub(crate) fn fails_with(&self, words: &str) {
        assert!(!self.is_success() && self.stderr.contains(words), "expected a failure with {words:?}: {self:?}");
    }

    /// Asserts success, and parses the standard output.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.succeeds()).expect(&self.stdout)
    }

    /// The standard output of a success, or the standard error of a failure.
    pub(crate) fn into_result(self) -> Result<String, String> {
        if self.is_success() { Ok(self.stdout) } else { Err(self.stderr) }
    }
}

/// The JSON output of a `uringmq admin` command that must succeed.
#[track_caller]
pub(crate) fn admin(namesrv: SocketAddr, line: &str) -> Value {
    run_admin(namesrv, &format!("{line} --json")).json()
}
