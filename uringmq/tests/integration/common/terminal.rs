//! Runs commands at a pseudo-terminal.
use std::fs::File;
use std::io::Read;
use std::os::fd::{AsRawFd, FromRawFd};
use std::ptr::{null, null_mut};

const SILENCE_MS_MAX: i32 = 60_000;

/// Returns the side that the user has, and the side for the command.
pub(crate) fn open(columns: u16, rows: u16) -> (File, File) {
    let size = libc::winsize { ws_col: columns, ws_row: rows, ws_xpixel: 0, ws_ypixel: 0 };
    let (mut user, mut terminal) = (0, 0);
    // SAFETY: The pointers outlive the call, and each file becomes the only owner of its new descriptor.
    unsafe {
        assert_eq!(libc::openpty(&mut user, &mut terminal, null_mut(), null(), &size), 0);
        (File::from_raw_fd(user), File::from_raw_fd(terminal))
    }
}

/// Reads what the terminal shows, up to and including `end`.
pub(crate) fn read_until(mut user: &File, end: &str) -> String {
    let mut shown = Vec::new();
    while !shown.ends_with(end.as_bytes()) {
        let mut byte = [0];
        let mut output = libc::pollfd { fd: user.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: The pointer is to one `pollfd`.
        let is_silent = unsafe { libc::poll(&mut output, 1, SILENCE_MS_MAX) } == 0;
        assert!(!is_silent && user.read_exact(&mut byte).is_ok(), "no {end:?} in: {}", String::from_utf8_lossy(&shown));
        shown.extend(byte);
    }
    String::from_utf8(shown).unwrap()
}
