//! Chooses the back end at the start of a process.
use crate::{Backend, Unavailable, check_io_uring, locked_memory};
use std::io;
use std::sync::OnceLock;
use tracing::warn;
use uringmq_config::settings::{ConfigValue, environment};

/// The value of the key `ioBackend`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoBackend {
    /// io_uring where it can be used, and epoll elsewhere.
    #[default]
    Auto,
    IoUring,
    Epoll,
}

impl IoBackend {
    const ALL: [Self; 3] = [Self::Auto, Self::IoUring, Self::Epoll];

    /// Chooses the back end for a process with this number of `executors`, and raises the locked-memory limit where
    /// that helps. Fails only if io_uring is demanded.
    pub fn select(self, executors: usize) -> Result<Selection, Unavailable> {
        let epoll = |fallback| Selection { backend: Backend::Epoll, fallback };
        if self == Self::Epoll {
            return Ok(epoll(None));
        }
        // Raise the locked-memory limit before probing io_uring, because the probe's ring counts against it. If both
        // checks fail, report the probe's error, because a higher limit would not help.
        let memory = locked_memory::check(executors);
        match check_io_uring().and(memory) {
            Ok(_) => Ok(Selection { backend: Backend::IoUring, fallback: None }),
            Err(why) if self == Self::Auto => Ok(epoll(Some(why))),
            Err(why) => Err(why),
        }
    }

    /// Whether the commit log may be on a filesystem without direct I/O.
    pub fn allows_buffered_writes(self) -> bool {
        self != Self::IoUring
    }
}

impl ConfigValue for IoBackend {
    fn read(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|value| value.show().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("is none of {}", Self::values()))
    }

    fn show(&self) -> String {
        let name = match self {
            Self::Auto => "auto",
            Self::IoUring => Backend::IoUring.name(),
            Self::Epoll => Backend::Epoll.name(),
        };
        name.to_owned()
    }

    fn values() -> String {
        Self::ALL.map(|value| value.show()).join(", ")
    }
}

/// The back end that a process uses, and what its operator should know about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub backend: Backend,
    fallback: Option<Unavailable>,
}

impl Selection {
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
        let selection = choice.select(1).map_err(|why| why.refusal())?;
        selection.fallback.iter().for_each(|why| warn!("using epoll instead of io_uring: {why}"));
        Ok(selection.backend)
    };
    SELECTED.get_or_init(select).clone().map_err(io::Error::other)
}
