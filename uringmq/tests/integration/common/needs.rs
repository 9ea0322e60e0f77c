//! Checks for what a test needs beyond the build's requirements. A check that returns false has reported the test as
//! skipped, and the test must return.
use super::rings;
use nix::unistd::geteuid;
use std::process::Command;
use uringmq_config::io_backend::IoBackend;
use uringmq_kit::{Lack, skip};
use uringmq_runtime::Backend;
use uringmq_runtime::Selection;

/// Whether this user is root. If not, the skip reason is "only root may" followed by `purpose`.
#[must_use]
pub(crate) fn root(purpose: &str) -> bool {
    let is_root = geteuid().is_root();
    if !is_root {
        skip(Lack::Rights, &format!("only root may {purpose}"));
    }
    is_root
}

/// Whether the servers that this test starts from now on use io_uring. It may wait for other tests' locked memory.
#[must_use]
pub(crate) fn io_uring() -> bool {
    let backend = uringmq_config::settings::environment::value::<IoBackend>("ioBackend").unwrap().unwrap_or_default();
    rings::await_permit();
    let is_used = Selection::new(backend, 1).is_ok_and(|selection| selection.backend == Backend::IoUring);
    if !is_used {
        skip(Lack::Machine, "this run does not use io_uring");
    }
    is_used
}

/// Whether all these programs are on the `PATH`.
#[must_use]
pub(crate) fn tools(programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let missing = programs.iter().find(|program| !std::env::split_paths(&path).any(|dir| dir.join(program).is_file()));
    if let Some(program) = missing {
        skip(Lack::Tool, &format!("{program} is not installed"));
    }
    missing.is_none()
}

/// Runs a command that fails only for lack of rights, and returns whether it succeeded.
#[must_use]
pub(crate) fn permitted(words: &[&str]) -> bool {
    if !tools(&words[..1]) {
        return false;
    }
    let output = Command::new(words[0]).args(&words[1..]).output().expect(words[0]);
    if !output.status.success() {
        skip(Lack::Rights, &format!("`{}` failed: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)));
    }
    output.status.success()
}

/// Splits `line` into a command prefix for [`super::Process::through`]. Returns `None` if this user cannot run a
/// program under that prefix.
pub(crate) fn wrapper(line: &str) -> Option<Vec<String>> {
    let words = Vec::from_iter(line.split(' '));
    permitted(&[&words[..], &["true"]].concat()).then(|| words.into_iter().map(str::to_owned).collect())
}

/// A [`wrapper`] that runs a program as root of new namespaces. `kinds` are options of `unshare`.
pub(crate) fn namespaces(kinds: &str) -> Option<Vec<String>> {
    let as_root = if geteuid().is_root() { "" } else { "--map-root-user " };
    wrapper(&format!("unshare {as_root}{kinds}"))
}

/// A [`wrapper`] that runs a program in a mount namespace of its own, after a shell script.
pub(crate) fn mounts(script: &str) -> Option<Vec<String>> {
    let mut words = namespaces("--mount")?;
    if !tools(&["mount"]) {
        return None;
    }
    words.extend(["sh", "-ec", &format!("{script}; exec \"$@\""), "sh"].map(str::to_owned));
    Some(words)
}

/// A [`wrapper`] under which system calls fail or lie as `injections` say.
pub(crate) fn tampering(calls: &str, injections: &str) -> Option<Vec<String>> {
    wrapper(&format!("strace -D -f -q --seccomp-bpf -o /dev/null -e trace={calls} {injections}"))
}
