//! Lets a long command stop at a point from which it can be resumed, when it gets SIGINT, SIGTERM or SIGHUP.
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const SIGNALS: [libc::c_int; 3] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP];

static IS_REQUESTED: AtomicBool = AtomicBool::new(false);

extern "C" fn on_signal(_: libc::c_int) {
    IS_REQUESTED.store(true, Relaxed);
}

/// While this exists, a signal is only recorded, and ends a waiting read. Repeating the signal ends the process.
pub(crate) struct Interrupt([libc::sigaction; 3]);

impl Interrupt {
    pub(crate) fn catch() -> Self {
        IS_REQUESTED.store(false, Relaxed);
        Interrupt(SIGNALS.map(|signal| {
            // SAFETY: all zeros are a valid `sigaction`, the pointers are valid or null, and the handler only writes
            // an atomic.
            unsafe {
                let mut earlier: libc::sigaction = std::mem::zeroed();
                libc::sigaction(signal, ptr::null(), &mut earlier);
                // A signal stays ignored under `nohup`, for example.
                if earlier.sa_sigaction == libc::SIG_DFL {
                    let mut action = earlier;
                    action.sa_sigaction = on_signal as *const () as libc::sighandler_t;
                    action.sa_flags = libc::SA_RESETHAND;
                    libc::sigaction(signal, &action, ptr::null_mut());
                }
                earlier
            }
        }))
    }

    pub(crate) fn is_requested(&self) -> bool {
        IS_REQUESTED.load(Relaxed)
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        for (signal, earlier) in SIGNALS.into_iter().zip(&self.0) {
            // SAFETY: the kernel has returned this action for this signal.
            unsafe { libc::sigaction(signal, earlier, ptr::null_mut()) };
        }
    }
}
