//! Starts and ends the front's process, and passes it from one role of its broker to the next.
use super::door::Door;
use crate::gateway::IfUnbound;
use crate::program::this_program_as_child;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::RawFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use uringmq_broker::across_exec::{adopt, keep_across_exec};
use uringmq_broker::server::kept_config;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::stop_signal::StopHandle;

/// Has the front's [`Orders`].
const FRONT_VARIABLE: &str = "_URINGMQ_FRONT";
/// Has the [`Inheritance`] of a broker that has executed itself again.
const BROKER_VARIABLE: &str = "_URINGMQ_FRONT_OF_BROKER";

/// What a front needs besides its broker's configuration.
#[derive(Serialize, Deserialize)]
pub(super) struct Orders {
    door: RawFd,
    /// The number of other servers in the broker's process.
    pub inside: usize,
    pub if_unbound: IfUnbound,
}

#[derive(Serialize, Deserialize)]
struct Inheritance {
    pid: i32,
    door: RawFd,
}

fn read_variable<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_str(&std::env::var(name).ok()?).ok()
}

fn adopt_door(fd: RawFd) -> io::Result<Door> {
    adopt(fd).map(Door).ok_or_else(|| io::Error::other("the socket between the broker and its front is not open"))
}

pub(crate) fn is_front() -> bool {
    std::env::var_os(FRONT_VARIABLE).is_some()
}

/// Call it in the front, before any other thread exists. From then on the front ignores the signals that stop a server:
/// Ctrl-C reaches both processes, and the broker decides when the gateway stops.
pub(super) fn take_orders() -> io::Result<(Door, Orders)> {
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    let orders: Orders = read_variable(FRONT_VARIABLE).ok_or(io::ErrorKind::InvalidInput)?;
    Ok((adopt_door(orders.door)?, orders))
}

pub(super) struct Child {
    pid: Pid,
    door: Arc<Door>,
    /// Set by the first to know that the process ends: the thread that waits for it, or [`Child::end`].
    is_over: Arc<AtomicBool>,
}

impl Child {
    /// Requests `stop` if the front dies.
    pub(super) fn start(
        config: &BrokerConfig,
        inside: usize,
        if_unbound: IfUnbound,
        stop: &StopHandle,
    ) -> io::Result<Self> {
        let (pid, door) = match read_variable(BROKER_VARIABLE) {
            Some(Inheritance { pid, door }) => (pid, adopt_door(door)?),
            None => spawn(config, inside, if_unbound)?,
        };
        let child = Child { pid: Pid::from_raw(pid), door: Arc::new(door), is_over: Arc::default() };
        let (pid, is_over, stop) = (child.pid, child.is_over.clone(), stop.clone());
        super::spawn("front-wait", move || {
            // The zombie stays, so that the next role finds it too, and no other process gets its pid.
            let wait = || waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
            let status = std::iter::repeat_with(wait).find(|status| *status != Err(Errno::EINTR));
            if !is_over.swap(true, Ordering::SeqCst) {
                let status = status.and_then(Result::ok).map(tracing::field::debug);
                tracing::error!(
                    status,
                    "the front process, which serves gRPC and HTTP, has ended; stopping the broker"
                );
                stop.request();
            }
        })?;
        Ok(child)
    }

    pub(super) fn door(&self) -> Arc<Door> {
        self.door.clone()
    }

    pub(super) fn hand_on(self, command: &mut Command) -> io::Result<()> {
        let inheritance = Inheritance { pid: self.pid.as_raw(), door: keep_across_exec(self.door.0.try_clone()?)? };
        command.env(BROKER_VARIABLE, serde_json::to_string(&inheritance)?);
        Ok(())
    }

    /// Kills the front and waits for it, so that its ports are free when the broker exits. Returns 1 if it had died.
    pub(super) fn end(self) -> i32 {
        let has_died = self.is_over.swap(true, Ordering::SeqCst);
        if has_died || kill(self.pid, Signal::SIGKILL).is_ok() {
            let _ = waitpid(self.pid, None); // It fails only if this process ignores SIGCHLD.
        }
        i32::from(has_died)
    }
}

fn spawn(config: &BrokerConfig, inside: usize, if_unbound: IfUnbound) -> io::Result<(i32, Door)> {
    let (ours, theirs) = Door::pair()?;
    let orders = Orders { door: keep_across_exec(theirs.0)?, inside, if_unbound };
    let mut command = this_program_as_child();
    command.env(FRONT_VARIABLE, serde_json::to_string(&orders)?).stdout(Stdio::null());
    let child = kept_config::spawn(&mut command, config);
    drop(adopt(orders.door));
    Ok((child?.id() as i32, ours))
}
