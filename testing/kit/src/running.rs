//! A server that a test has started. The bench's launcher owns the process; this adds a log file and assertions.
use crate::wait::{TIMEOUT, eventually};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};
use uringmq_bench::support::ports;
use uringmq_bench::support::process::Server;

/// Longest wait for a start; a loaded machine needs seconds.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// A free port that a server can bind again after it has been killed.
pub fn free_port() -> u16 {
    ports::free_port().expect("a free port")
}

/// A server process, which is killed when the value is dropped.
pub struct Running {
    server: Server,
    log: PathBuf,
    /// The server's standard output up to and including the ready line.
    pub said: String,
}

impl Running {
    /// Spawns the server and appends its standard error to the file `log`.
    pub fn spawn(command: &mut Command, log: &Path) -> Self {
        let file = std::fs::File::options().create(true).append(true).open(log).expect("the log");
        let server = Server::spawn(command.stderr(file)).expect("the binary");
        Running { server, log: log.to_owned(), said: String::new() }
    }

    /// Waits for the ready line. The error includes the log.
    pub fn ready(mut self) -> Result<Self, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        while let Some(line) = self.server.next_line(deadline) {
            self.said += &format!("{line}\n");
            if line.starts_with("uringmq ready") {
                return Ok(self);
            }
        }
        if Instant::now() < deadline {
            return Err(format!("the server exited before it was ready; {}", self.log()));
        }
        Err(format!("not ready after {START_TIMEOUT:?}; {}", self.log()))
    }

    pub fn pid(&self) -> u32 {
        self.server.pid()
    }

    /// Sends `signal`. For `SIGSTOP`, also waits until it has taken effect: the other threads run on until the one that
    /// receives the signal gets CPU time.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
        if signal == Signal::SIGSTOP {
            assert!(eventually(|| self.has_stopped_thread()), "SIGSTOP did not stop the server: {}", self.log());
        }
    }

    /// Once one thread has stopped, no other returns from the kernel.
    fn has_stopped_thread(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("its threads");
        let mut states = threads.flatten().flat_map(|thread| std::fs::read_to_string(thread.path().join("status")));
        states.any(|status| status.contains("State:\tT"))
    }

    /// Sends `signal` and waits for the process to exit. Returns its exit status and its log.
    pub fn stop(self, signal: Signal) -> (ExitStatus, String) {
        self.signal(signal);
        self.wait()
    }

    /// Waits until the server exits, and returns its status and its log.
    pub fn wait(self) -> (ExitStatus, String) {
        assert!(self.server.wait(TIMEOUT), "the server did not exit: {}", self.log());
        (self.server.exit_status().expect("its status"), self.log())
    }

    fn log(&self) -> String {
        read_log(&self.log)
    }
}

pub fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).expect("the log")).into_owned()
}
