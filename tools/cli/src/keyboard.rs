//! Reads single keys from the terminal while a screen is refreshed.
use crate::interrupt::Interrupt;
use libc::STDIN_FILENO;
use std::time::{Duration, Instant};

/// While this exists, the terminal passes on each key at once, and does not show it.
pub(crate) struct Keyboard {
    earlier: libc::termios,
    /// A signal must not end the process before the terminal is restored.
    interrupt: Interrupt,
}

impl Keyboard {
    /// Returns `None` if standard input is no terminal, or if this process runs in its background.
    pub(crate) fn open() -> Option<Self> {
        // SAFETY: all zeros are a valid `termios`, and the pointers are valid during the calls.
        unsafe {
            let mut earlier: libc::termios = std::mem::zeroed();
            let foreground = libc::tcgetpgrp(STDIN_FILENO);
            let is_in_background = foreground > 0 && foreground != libc::getpgrp();
            if is_in_background || libc::tcgetattr(STDIN_FILENO, &mut earlier) != 0 {
                return None;
            }
            let interrupt = Interrupt::catch();
            let mut single_keys = earlier;
            single_keys.c_lflag &= !(libc::ICANON | libc::ECHO);
            single_keys.c_cc[libc::VMIN] = 1;
            libc::tcsetattr(STDIN_FILENO, libc::TCSANOW, &single_keys);
            Some(Keyboard { earlier, interrupt })
        }
    }

    /// Waits for at most `pause`. Returns whether the operator has ended the command, by `q` or a signal.
    pub(crate) fn quits_within(&self, pause: Duration) -> bool {
        let deadline = Instant::now() + pause;
        while !self.interrupt.is_requested() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            let mut input = libc::pollfd { fd: STDIN_FILENO, events: libc::POLLIN, revents: 0 };
            // SAFETY: the pointer is to one `pollfd`.
            if unsafe { libc::poll(&mut input, 1, left.as_millis() as libc::c_int + 1) } <= 0 {
                continue;
            }
            let mut key = 0u8;
            // SAFETY: the buffer has the one byte that is asked for.
            let count = unsafe { libc::read(STDIN_FILENO, (&raw mut key).cast(), 1) };
            // Without a byte, the terminal is gone.
            if count <= 0 || key.eq_ignore_ascii_case(&b'q') {
                break;
            }
        }
        true
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // SAFETY: the kernel has returned these settings for this terminal.
        unsafe { libc::tcsetattr(STDIN_FILENO, libc::TCSANOW, &self.earlier) };
    }
}
