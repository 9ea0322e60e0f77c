//! The broker's process: this program with the same arguments, and an [`Assignment`] in its environment.
//! It reports to its parent by lines on its standard output: that it is ready, and that it has *halted*, which means
//! that only a restart makes it write again.
use super::settings::Assignment;
use super::waiting::{Setback, Step, fail};
use crate::program::this_program_as_child;
use crate::servers::{BROKER_READY, say};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use uringmq_monitor::Watch;

const VARIABLE: &str = "_URINGMQ_NODE_BROKER";
const BROKER_HALTED: &str = "uringmq broker halted";
const HALT_CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Returns `None` unless this process is a node's broker.
pub(super) fn own_assignment() -> Option<Assignment> {
    serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
}

/// Runs in the broker's process, once it serves. A node's liveness probe asks the parent, whose port is always open.
pub(super) fn report_halt(watch: Watch) {
    let report = move || {
        while watch.halted().is_none() {
            std::thread::sleep(HALT_CHECK_PERIOD);
            // The broker looks for a halt when it is asked for its status.
            let wants_metrics = false;
            futures_lite::future::block_on(watch.ask(wants_metrics));
        }
        say(&format!("{BROKER_HALTED}\n"));
    };
    if let Err(error) = std::thread::Builder::new().name("halt-report".to_owned()).spawn(report) {
        tracing::warn!(%error, "failed to start a thread; the node's /healthz will not cover its broker");
    }
}

pub(super) struct BrokerProcess {
    child: Child,
    /// Set when the broker first serves.
    address: Arc<OnceLock<String>>,
}

impl BrokerProcess {
    /// Must run on the main thread, because the broker is killed when the calling thread ends. It shares the `lock`, so
    /// that the next start waits for both processes. `watch` learns whether the broker has halted.
    pub(crate) fn spawn(assignment: &Assignment, lock: &File, watch: Watch) -> Step<Self> {
        Self::try_spawn(assignment, lock, watch).map_err(|error| fail(format!("cannot start the broker: {error}")))
    }

    fn try_spawn(assignment: &Assignment, lock: &File, watch: Watch) -> io::Result<Self> {
        let mut command = this_program_as_child();
        command.env(VARIABLE, serde_json::to_string(assignment)?);
        command.stdin(lock.try_clone()?).stdout(Stdio::piped());
        // Ctrl-C must reach only the parent. The broker would take its SIGTERM for a second signal, and exit at once.
        command.process_group(0);
        let mut child = command.spawn()?;
        let output = BufReader::new(child.stdout.take().expect("piped"));
        let address = Arc::new(OnceLock::new());
        let announced = address.clone();
        std::thread::Builder::new().name("broker-output".to_owned()).spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if line.starts_with(BROKER_READY) {
                    announced.get_or_init(|| line.rsplit(' ').next().unwrap_or_default().to_owned());
                    watch.set_broker_halted(false);
                } else if line == BROKER_HALTED {
                    watch.set_broker_halted(true);
                }
            }
        })?;
        Ok(BrokerProcess { child, address })
    }

    /// Returns the broker's address if it has begun to serve, and still runs.
    pub(crate) fn address(&mut self) -> Step<String> {
        if let Some(status) = self.child.try_wait().map_err(fail)? {
            check_exit(status)?;
            return Err(Setback::Stop);
        }
        let starting = || Setback::Wait("the broker is opening its store, or waits for a role".to_owned());
        self.address.get().cloned().ok_or_else(starting)
    }

    pub(crate) fn stop(mut self) -> Step<()> {
        if self.child.try_wait().map_err(fail)?.is_none() {
            kill(Pid::from_raw(self.child.id() as i32), Signal::SIGTERM).map_err(fail)?;
        }
        check_exit(self.child.wait().map_err(fail)?)
    }
}

fn check_exit(status: ExitStatus) -> Step<()> {
    // A broker that is just starting has no signal handler yet.
    let is_clean = status.success() || status.signal() == Some(libc::SIGTERM);
    if is_clean { Ok(()) } else { Err(fail(format!("the broker has ended ({status})"))) }
}
