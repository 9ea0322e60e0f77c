//! Passes descriptors to the program that this process, or a child, executes next.
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};

fn close_on_exec(fd: RawFd, on: bool) -> io::Result<()> {
    let flag = if on { libc::FD_CLOEXEC } else { 0 };
    // SAFETY: F_SETFD on a descriptor number touches no memory; a wrong number is an error.
    match unsafe { libc::fcntl(fd, libc::F_SETFD, flag) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Keeps a descriptor open across `exec`, and returns its number.
pub fn keep_across_exec(fd: OwnedFd) -> io::Result<RawFd> {
    close_on_exec(fd.as_raw_fd(), false).map(|()| fd.into_raw_fd())
}

/// Takes ownership of a descriptor inherited across `exec`. Returns `None` for any other descriptor.
pub fn adopt(fd: RawFd) -> Option<OwnedFd> {
    // SAFETY: F_GETFD on a descriptor number touches no memory.
    let is_inherited = fd > 2 && unsafe { libc::fcntl(fd, libc::F_GETFD) } == 0;
    // SAFETY: `fd` is open and has no other owner, because every descriptor that this program opens or adopts has
    // FD_CLOEXEC.
    (is_inherited && close_on_exec(fd, true).is_ok()).then(|| unsafe { OwnedFd::from_raw_fd(fd) })
}
