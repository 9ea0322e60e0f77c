//! Runs a server under test as a child process: starts it from a command line, waits for its ready line, and stops it
//! by its pid only.
use crate::support::error::BenchError;
use crate::support::peer::now_ms;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};
use uringmq_config::settings::reader::UNKNOWN;
use uringmq_runtime::timeout;

/// Lines of output kept to explain a failure.
const TAIL_LINES: usize = 30;
/// Timeout for reading the remaining output of a server that has exited.
const OUTPUT_MAX: Duration = Duration::from_secs(20);

/// A line of a server's output.
struct Line {
    text: String,
    /// When the line was read, in Unix milliseconds.
    read_ms: i64,
}

pub struct Server {
    child: Child,
    pub started: Instant,
    lines: flume::Receiver<Line>,
    /// Disconnects when the process exits. The process is not reaped until drop, so its pid cannot be reused.
    ended: flume::Receiver<()>,
    tail: Arc<Mutex<VecDeque<String>>>,
}

impl Server {
    /// Starts `command` by `sh -c "exec ..."`, so that the pid is the server's own. Its output is read and its last
    /// lines are kept.
    pub fn start(command: &str) -> Result<Server, BenchError> {
        Server::start_with(command, &[])
    }

    /// Like [`Server::start`], with further environment variables.
    pub(crate) fn start_with(command: &str, variables: &[(&str, &str)]) -> Result<Server, BenchError> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("exec {command}")).envs(variables.iter().copied()).stderr(Stdio::piped());
        Server::spawn(&mut shell).map_err(BenchError::io(format!("starting '{command}'")))
    }

    /// Starts `command` and reads its standard output. Its standard error is read too if the caller has made it a pipe.
    pub fn spawn(command: &mut Command) -> std::io::Result<Server> {
        let started = Instant::now();
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let (line, lines) = flume::unbounded();
        let tail = Arc::new(Mutex::new(VecDeque::new()));
        watch(child.stdout.take().expect("piped"), line.clone(), tail.clone());
        if let Some(errors) = child.stderr.take() {
            watch(errors, line, tail.clone());
        }
        let (end, ended) = flume::bounded(0);
        let pid = child.id();
        thread::spawn(move || {
            let _ = wait_without_reaping(pid); // Fails only if the process was reaped already.
            drop(end);
        });
        Ok(Server { child, started, lines, ended, tail })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for an output line that contains `text`, and returns the time since the server was started.
    pub async fn ready(&self, text: &str, most: Duration) -> Result<Duration, BenchError> {
        let seen = async {
            while let Ok(line) = self.lines.recv_async().await {
                if line.text.contains(text) {
                    return Ok(self.started.elapsed());
                }
            }
            Err(self.failure(&format!("exited without printing '{text}'")))
        };
        timeout(most, seen)
            .await
            .ok_or_else(|| self.failure(&format!("no line '{text}' within {} s", most.as_secs())))?
    }

    /// The first line that contains `text`, among those read so far. It and the lines before it are consumed.
    pub fn printed(&self, text: &str) -> Option<String> {
        self.new_lines().find(|line| line.contains(text))
    }

    /// Blocks for the next line. Returns `None` at the deadline, or at the end of the output.
    pub fn next_line(&self, deadline: Instant) -> Option<String> {
        self.lines.recv_deadline(deadline).ok().map(|line| line.text)
    }

    /// Consumes the lines that have been read so far.
    pub fn new_lines(&self) -> impl Iterator<Item = String> {
        self.lines.try_iter().map(|line| line.text)
    }

    /// Returns the times of an exited server's output lines that contain `text`, in ascending Unix milliseconds. A line
    /// without a timestamp gets the time at which it was read. Lines consumed by [`Server::ready`] are not included.
    pub async fn times_of(&self, text: &str) -> Result<Vec<i64>, BenchError> {
        let read = async {
            let mut times = Vec::new();
            while let Ok(line) = self.lines.recv_async().await {
                if line.text.contains(text) {
                    times.push(written_ms(&line.text).unwrap_or(line.read_ms));
                }
            }
            times.sort(); // Lines from stdout and stderr can arrive out of order.
            Ok(times)
        };
        let times = timeout(OUTPUT_MAX, read).await;
        times.ok_or_else(|| self.failure("exited, but another process still holds its output open"))?
    }

    /// Returns a receiver that disconnects when the process exits.
    pub fn end(&self) -> flume::Receiver<()> {
        self.ended.clone()
    }

    pub fn has_ended(&self) -> bool {
        self.ended.is_disconnected()
    }

    /// Resolves when the process has ended.
    pub async fn ended(&self) {
        let _ = self.ended.recv_async().await;
    }

    /// Blocks until the process exits. Returns false if that takes longer than `most`.
    pub fn wait(&self, most: Duration) -> bool {
        matches!(self.ended.recv_timeout(most), Err(flume::RecvTimeoutError::Disconnected))
    }

    /// Blocks until the process exits, and returns its status.
    pub fn exit_status(&self) -> Result<ExitStatus, BenchError> {
        wait_without_reaping(self.pid()).map_err(BenchError::io("reading the server's exit status"))
    }

    /// Waits for the exit that follows a SIGTERM. Fails if that takes longer than `most`, or if the server crashes.
    pub fn await_shutdown(&self, most: Duration) -> Result<(), BenchError> {
        if !self.wait(most) {
            return Err(self.failure(&format!("did not stop within {most:?} of SIGTERM")));
        }
        let status = self.exit_status()?;
        // A server that is still starting has no signal handler yet, and a JVM exits with 128 plus the signal.
        if status.success() || status.signal() == Some(libc::SIGTERM) || status.code() == Some(128 + libc::SIGTERM) {
            Ok(())
        } else {
            Err(self.failure(&format!("failed during its shutdown ({status})")))
        }
    }

    /// Blocks until an output line contains `text`, and returns the lines before it.
    pub fn lines_until(&self, text: &str, most: Duration) -> Result<Vec<String>, BenchError> {
        let mut before = Vec::new();
        while let Some(line) = self.next_line(self.started + most) {
            if line.contains(text) {
                return Ok(before);
            }
            before.push(line);
        }
        Err(self.failure(&format!("did not print '{text}'")))
    }

    /// Like [`Server::ready`], but blocks the calling thread.
    pub fn await_line(self, text: &'static str, most: Duration) -> Result<Server, BenchError> {
        crate::on_executor(None, move || async move { self.ready(text, most).await.map(|_| self) })
    }

    pub fn signal(&self, signal: Signal) {
        let _ = kill(Pid::from_raw(self.child.id() as libc::pid_t), signal); // The process may have exited already.
    }

    /// Builds an error from `what` and the server's last lines of output.
    pub fn failure(&self, what: &str) -> BenchError {
        let tail = self.tail.lock().expect("nobody panics holding it");
        let tail: Vec<&str> = tail.iter().map(String::as_str).collect();
        BenchError::Process(format!(
            "the server (pid {}): {what}; its last lines:\n  {}",
            self.pid(),
            tail.join("\n  ")
        ))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes SIGINT and SIGTERM fail [`check_interrupt`] instead of ending this process, so that it can stop its servers
/// and remove their files.
pub fn catch_interrupts() {
    extern "C" fn record(_: libc::c_int) {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler stores into an atomic and does nothing else.
        unsafe { libc::signal(signal, record as *const () as libc::sighandler_t) };
    }
}

pub fn check_interrupt() -> Result<(), BenchError> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        return Err(BenchError::Process("stopped by a signal".to_owned()));
    }
    Ok(())
}

pub fn this_binary() -> Result<PathBuf, BenchError> {
    std::env::current_exe().map_err(BenchError::io("finding this binary"))
}

/// If a server's log line says that it does not know a key, returns that part of the line.
pub fn unknown_key_warning(line: &str) -> Option<String> {
    let (before, _) = line.split_once(&format!(" {UNKNOWN}"))?;
    Some(line[before.rfind(": ").map_or(0, |at| at + 2)..].to_owned())
}

/// Runs a command to its end, and returns its standard output. Fails unless it succeeds.
pub fn output(command: &mut Command) -> Result<String, BenchError> {
    let output = command.output().map_err(BenchError::io(format!("running {command:?}")))?;
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !output.status.success() {
        return Err(BenchError::Process(format!("{command:?}: {}: {text}{errors}", output.status)));
    }
    Ok(text.into_owned())
}

/// Quotes a path for the shell.
pub fn shown(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// Spawns a thread that forwards each line of `output` to `lines`, and keeps the latest ones in `tail`.
fn watch(output: impl Read + Send + 'static, lines: flume::Sender<Line>, tail: Arc<Mutex<VecDeque<String>>>) {
    thread::spawn(move || {
        for line in BufReader::new(output).split(b'\n') {
            let Ok(line) = line else { return };
            let line = String::from_utf8_lossy(&line).into_owned();
            let mut tail = tail.lock().expect("nobody panics holding it");
            if tail.len() == TAIL_LINES {
                tail.pop_front();
            }
            tail.push_back(line.clone());
            drop(tail);
            let _ = lines.send(Line { text: line, read_ms: now_ms() }); // The receiver may have been dropped.
        }
    });
}

/// The time at the start of a log line, `2026-01-31T23:59:59.123456Z ...`, in ms since the epoch; rounded down.
fn written_ms(line: &str) -> Option<i64> {
    Some(chrono::DateTime::parse_from_rfc3339(line.get(..=line.find('Z')?)?).ok()?.timestamp_millis())
}

fn wait_without_reaping(pid: u32) -> std::io::Result<ExitStatus> {
    loop {
        match waitid(Id::Pid(Pid::from_raw(pid as libc::pid_t)), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            Ok(WaitStatus::Exited(_, code)) => return Ok(ExitStatus::from_raw(code << 8)),
            Ok(WaitStatus::Signaled(_, signal, _)) => return Ok(ExitStatus::from_raw(signal as i32)),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::on_executor;

    #[test]
    fn the_time_of_a_log_line_is_read() {
        for (line, ms) in [
            ("1970-01-01T00:00:00.000000Z  INFO x", Some(0)),
            ("2026-03-01T12:34:56.789999Z  INFO x: y", Some(1_772_368_496_789)),
            ("2024-02-29T23:59:59Z", Some(1_709_251_199_000)),
            ("2000-12-31T00:00:00.5Z ", Some(978_220_800_500)),
            ("The broker[a, T:1] boot", None),
            ("aTbZ", None),
            ("", None),
        ] {
            assert_eq!(written_ms(line), ms, "{line}");
        }
    }

    #[test]
    fn matching_lines_of_an_exited_server_yield_their_times() {
        on_executor(None, || async {
            let lines =
                "echo 2020-03-01T12:34:55.000Z saved; echo ready; echo saved; echo 2020-03-01T12:34:56.789Z saved";
            let server = Server::start(&format!("sh -c '{lines}'"))?;
            server.ready("ready", Duration::from_secs(20)).await?;
            server.ended().await;
            let times = server.times_of("saved").await?;
            assert_eq!(times[0], 1_583_066_096_789, "{times:?}");
            assert!(times.len() == 2 && (now_ms() - times[1]) < 60_000, "{times:?}");
            Ok(())
        })
        .unwrap();
    }

    #[test]
    fn a_failed_exit_is_not_a_clean_shutdown() {
        let shutdown = |command| Server::start(command).unwrap().await_shutdown(Duration::from_secs(20));
        shutdown("true").unwrap();
        shutdown("sh -c 'exit 143'").unwrap();
        assert!(shutdown("false").unwrap_err().to_string().contains("exit status: 1"));
    }

    #[test]
    fn readiness_and_exit_are_detected_and_failures_quote_the_output() {
        on_executor(None, || async {
            let server = Server::start("sh -c 'echo starting >&2; echo it is ready now >&2; exec sleep 1000'")?;
            let took = server.ready("ready now", Duration::from_secs(20)).await?;
            assert!(took < Duration::from_secs(20));
            assert!(!server.has_ended());
            server.signal(Signal::SIGKILL);
            server.ended().await;
            assert!(server.has_ended());
            let failure = server.failure("gone").to_string();
            assert!(failure.contains("starting") && failure.contains("it is ready now"), "{failure}");

            let silent = Server::start("sleep 1000")?;
            let error = silent.ready("ready", Duration::from_millis(50)).await.unwrap_err();
            assert!(error.to_string().contains("no line 'ready' within"), "{error}");
            assert!(!silent.wait(Duration::from_millis(1)));

            let dying = Server::start("sh -c 'echo cannot start; exit 3'")?;
            let error = dying.ready("ready", Duration::from_secs(20)).await.unwrap_err();
            assert!(error.to_string().contains("cannot start"), "{error}");
            assert!(dying.wait(Duration::from_secs(20)));
            Ok(())
        })
        .unwrap();
    }
}
