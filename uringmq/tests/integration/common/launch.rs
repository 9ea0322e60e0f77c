//! Commands for the binary under test. Every test that runs it, as a tool or as a server, goes through here.
use super::rings;
use std::ffi::OsStr;
use std::process::Command;
use std::sync::LazyLock;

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
