//! Starts the binary under test. Every test that runs it, as a tool or as a server, goes through here.
use super::rings;
use super::wait::eventually;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Longest wait for a start; a loaded machine needs seconds.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The binary under test: this build, unless `URINGMQ_BIN` has the absolute path of another.
pub(crate) fn binary() -> &'static str {
    static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("URINGMQ_BIN").ok());
    CHOSEN.as_deref().unwrap_or(env!("CARGO_BIN_EXE_uringmq"))
}

/// A command for the binary under test.
pub(crate) fn uringmq() -> Command {
    command(binary())
}

/// A command for `program` under a wrapper, such as `unshare`, which may be empty.
pub(crate) fn wrapped(wrapper: &[impl AsRef<OsStr>], program: impl AsRef<OsStr>) -> Command {
    let Some((first, words)) = wrapper.split_first() else { return command(program) };
    let mut command = command(first);
    command.args(words).arg(program);
    command
}

/// A command without the environment variables that would change a server's settings, on this test's back end.
fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_remove("NAMESRV_ADDR").env_remove("RUST_LOG").env_remove("ROCKETMQ_HOME");
    if !rings::are_permitted() {
        command.env("URINGMQ_IO_BACKEND", "epoll");
    }
    command
}

/// A server process, which is killed when the value is dropped.
pub(crate) struct Running {
    child: Child,
    log: PathBuf,
    /// The server's standard output up to and including the ready line.
    pub said: String,
}

impl Running {
    /// Spawns the server and appends its standard error to the file `log`.
    pub(crate) fn spawn(command: &mut Command, log: &Path) -> Self {
        let file = std::fs::File::options().create(true).append(true).open(log).expect("the log");
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(file).spawn().expect("the binary");
        Running { child, log: log.to_owned(), said: String::new() }
    }

    /// Waits for the ready line; later output is read and dropped. The error includes the log.
    pub(crate) fn ready(mut self) -> Result<Self, String> {
        let lines = BufReader::new(self.child.stdout.take().expect("piped")).lines();
        let (seen, ready) = mpsc::channel();
        std::thread::spawn(move || {
            let mut said = String::new();
            for line in lines.map_while(Result::ok) {
                said = said + &line + "\n";
                if line.starts_with("uringmq ready") {
                    let _ = seen.send(std::mem::take(&mut said)); // the receiver may have timed out
                }
            }
        });
        self.said = ready.recv_timeout(START_TIMEOUT).map_err(|e| match e {
            RecvTimeoutError::Timeout => format!("not ready after {START_TIMEOUT:?}; {}", self.log()),
            RecvTimeoutError::Disconnected => format!("the server exited before it was ready; {}", self.log()),
        })?;
        Ok(self)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends `signal`. For `SIGSTOP`, also waits until it has taken effect: the other threads run on until the one that
    /// receives the signal gets CPU time.
    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid() as i32), signal).expect("the process exists");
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
    pub(crate) fn stop(self, signal: Signal) -> (ExitStatus, String) {
        self.signal(signal);
        self.wait()
    }

    /// Waits until the server exits, and returns its status and its log.
    pub(crate) fn wait(mut self) -> (ExitStatus, String) {
        let ended = eventually(|| self.child.try_wait().expect("its status").is_some());
        assert!(ended, "the server did not exit: {}", self.log());
        (self.child.wait().expect("its status"), self.log())
    }

    fn log(&self) -> String {
        read_log(&self.log)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill(); // the process may have exited already
        let _ = self.child.wait();
    }
}

pub(crate) fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).expect("the log")).into_owned()
}
