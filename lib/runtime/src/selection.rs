//! Chooses the back end at the start of a process.
use crate::{Backend, Unavailable, check_io_uring, locked_memory};
use std::io;
use std::sync::OnceLock;
use tracing::warn;
use uringmq_config::io_backend::IoBackend;
use uringmq_config::settings::environment;

/// The back end that a process uses, and what its operator should know about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub backend: Backend,
    fallback: Option<Unavailable>,
}

impl Selection {
    /// Chooses the back end for a process with this number of `executors`, and raises the locked-memory limit where
    /// that helps. Fails only if io_uring is demanded.
    pub fn new(choice: IoBackend, executors: usize) -> Result<Selection, Unavailable> {
        let epoll = |fallback| Selection { backend: Backend::Epoll, fallback };
        if choice == IoBackend::Epoll {
            return Ok(epoll(None));
        }
        // Raise the locked-memory limit before probing io_uring, because the probe's ring counts against it. If both
        // checks fail, report the probe's error, because a higher limit would not help.
        let memory = locked_memory::check(executors);
        match check_io_uring().and(memory) {
            Ok(_) => Ok(Selection { backend: Backend::IoUring, fallback: None }),
            Err(why) if choice == IoBackend::Auto => Ok(epoll(Some(why))),
            Err(why) => Err(why),
        }
    }

    /// If `auto` fell back to epoll, a warning with the cause and the remedy.
    pub fn fallback_warning(&self) -> Option<String> {
        let why = self.fallback.as_ref()?;
        Some(format!("using epoll instead of io_uring: {why}. Set ioBackend=epoll to accept this without a warning"))
    }
}

static TOOL_CHOICE: OnceLock<IoBackend> = OnceLock::new();

/// Makes [`Executor::for_tool`](crate::Executor::for_tool) follow a configuration that the tool has read.
pub fn configure_tools(choice: IoBackend) {
    let _ = TOOL_CHOICE.set(choice); // A tool reads one configuration.
}

/// Returns the back end for a command-line tool or a test. Without a configuration, `URINGMQ_IO_BACKEND` chooses it. If
/// `auto` falls back to epoll, the first call logs a warning.
pub(crate) fn tool_backend() -> io::Result<Backend> {
    static SELECTED: OnceLock<Result<Backend, String>> = OnceLock::new();
    let select = || {
        let choice = match TOOL_CHOICE.get() {
            Some(choice) => *choice,
            None => environment::value("ioBackend").map_err(|error| error.to_string())?.unwrap_or_default(),
        };
        let selection = Selection::new(choice, 1).map_err(|why| why.refusal())?;
        selection.fallback.iter().for_each(|why| warn!("using epoll instead of io_uring: {why}"));
        Ok(selection.backend)
    };
    SELECTED.get_or_init(select).clone().map_err(io::Error::other)
}
