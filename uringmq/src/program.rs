//! Runs this program again, in the same process or in a child.
use nix::unistd::{Pid, getppid};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

const NAME_FILE: &str = "/proc/self/comm";

/// The command that started this process, even if its file has been replaced since.
pub(crate) fn this_program() -> Command {
    let mut arguments = std::env::args_os();
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_else(|| "uringmq".into())).args(arguments);
    command.env(uringmq_resolve::VARIABLE, uringmq_resolve::known_addresses());
    command
}

/// Like [`this_program`], for a child that is killed when the spawning thread ends. So spawn it on the main thread,
/// which also outlasts an `exec` of its own.
pub(crate) fn this_program_as_child() -> Command {
    let mut command = this_program();
    command.env_remove("NOTIFY_SOCKET");
    let parent = Pid::this();
    let die_with_parent = move || {
        // SAFETY: this option takes no pointers.
        let is_set = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } == 0;
        // The parent may have ended before the option was set.
        if is_set && getppid() == parent { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: the closure makes only system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(die_with_parent) };
    command
}

/// Restores the name of a process that [`this_program`] has started. The kernel names a process after the executed path,
/// which is then `/proc/self/exe`.
pub(crate) fn restore_process_name() {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if let Some(name) = program.file_name()
        && std::fs::read(NAME_FILE).is_ok_and(|current| current == b"exe\n")
    {
        set_process_name(name.as_encoded_bytes());
    }
}

pub(crate) fn set_process_name(name: &[u8]) {
    let _ = std::fs::write(NAME_FILE, name); // The name is only cosmetic.
}
