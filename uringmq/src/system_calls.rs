//! Intercepts three system calls that glommio makes. glommio makes them through libc's `syscall`, which this module
//! replaces in the binary. All other calls reach the kernel unchanged.
//!
//! - `membarrier` (private expedited): before an executor parks, glommio interrupts every core that runs a thread of
//!   the process, so that wakers need no fence of their own. Under load this takes a fifth of a shard's time, and in a
//!   virtual machine each interrupt causes a VM exit on both cores. On x86-64, wakers already execute a full fence (a
//!   locked compare-and-exchange), so a fence on the parking side is enough.
//! - `io_uring_setup`: by default a ring signals each completion immediately by interrupting the busy core. If the
//!   broker enables it, this module adds `IORING_SETUP_COOP_TASKRUN` (Linux 5.19), so that a lone shard processes
//!   completions on its next kernel entry.
//! - `io_uring_enter`, when it only waits: glommio goes to sleep with runnable tasks if its preemption timer fires
//!   before it has run the first of them, as when the host stalls the thread. With no other event it never wakes. So a
//!   thread that has been awake for that long gets `EINTR` once, which makes glommio look at its tasks again.
use std::arch::asm;
use std::cell::Cell;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};
use uringmq_broker::machine::COOPERATIVE_RINGS;

const COOP_TASKRUN: u32 = 1 << 8;
/// The flag of a wait with a timeout, which is one for a shard's own ring and not glommio's.
const EXT_ARG: u32 = 1 << 3;
/// The byte offset of `flags` in `struct io_uring_params`.
const FLAGS_AT: usize = 8;
const PRIVATE_EXPEDITED: libc::c_long = 1 << 3;
/// Raw system call results from `-ERRNO_MAX` to -1 are negated error numbers.
const ERRNO_MAX: libc::c_ulong = 4095;
/// Half of glommio's preemption time.
const AWAKE_MAX: Duration = Duration::from_millis(50);

thread_local! {
    /// When this thread last returned from a wait for a ring.
    static WOKEN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Replaces libc's `syscall` function; see syscall(2).
///
/// # Safety
/// The caller must meet the requirements of the system call being made.
// SAFETY: this symbol is ABI-compatible with libc's. The C prototype takes variadic longs, which x86-64 passes in the
// same places as seven fixed arguments. An omitted argument is read as an arbitrary value and passed to a system call
// that ignores it, as in libc's own function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: libc::c_long,
    a: libc::c_long,
    b: libc::c_long,
    c: libc::c_long,
    d: libc::c_long,
    e: libc::c_long,
    f: libc::c_long,
) -> libc::c_long {
    if number == libc::SYS_membarrier && a == PRIVATE_EXPEDITED {
        fence(Ordering::SeqCst);
        return 0;
    }
    if number == libc::SYS_io_uring_setup && COOPERATIVE_RINGS.load(Ordering::Relaxed) {
        let flags = (b as *mut u8).wrapping_add(FLAGS_AT).cast::<u32>();
        // SAFETY: `b` points to the caller's `io_uring_params`, which must be readable and writable for the kernel.
        // Nothing else accesses it during the call.
        unsafe {
            *flags |= COOP_TASKRUN;
            let ring = to_kernel(number, [a, b, c, d, e, f]);
            if ring != -libc::c_long::from(libc::EINVAL) {
                return answer(ring);
            }
            *flags &= !COOP_TASKRUN; // Older kernels reject the flag, so retry without it.
        }
    }
    // The numbers of entries to submit and to await have 32 bits; the rest of their registers is arbitrary.
    if number == libc::SYS_io_uring_enter && b as u32 == 0 && c as u32 > 0 && d as u32 & EXT_ARG == 0 {
        let mut result = -libc::c_long::from(libc::EINTR);
        if WOKEN.get().is_some_and(|woken| woken.elapsed() < AWAKE_MAX) {
            // SAFETY: the caller guarantees that the arguments are valid for this system call.
            result = unsafe { to_kernel(number, [a, b, c, d, e, f]) };
        }
        WOKEN.set(Some(Instant::now()));
        return answer(result);
    }
    // SAFETY: the caller guarantees that the arguments are valid for this system call.
    answer(unsafe { to_kernel(number, [a, b, c, d, e, f]) })
}

/// Makes a raw system call. An error is returned as a negated error number.
///
/// # Safety
/// The caller must meet the requirements of the system call being made.
unsafe fn to_kernel(number: libc::c_long, [a, b, c, d, e, f]: [libc::c_long; 6]) -> libc::c_long {
    let answer: libc::c_long;
    // SAFETY: this follows the x86-64 system call ABI: the number is in rax, the arguments are in these six registers,
    // and rcx and r11 are clobbered. The call's effects on memory are the caller's responsibility.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => answer,
            in("rdi") a,
            in("rsi") b,
            in("rdx") c,
            in("r10") d,
            in("r8") e,
            in("r9") f,
            lateout("rcx") _,
            lateout("r11") _,
            options(nostack),
        );
    }
    answer
}

/// Converts a raw result to libc's convention: on error, sets `errno` and returns -1.
fn answer(of_kernel: libc::c_long) -> libc::c_long {
    if of_kernel as libc::c_ulong > libc::c_ulong::MAX - ERRNO_MAX {
        // SAFETY: the address of this thread's errno is always valid.
        unsafe { *libc::__errno_location() = -of_kernel as libc::c_int };
        return -1;
    }
    of_kernel
}

#[cfg(test)]
mod tests {
    use std::io::{Error, Write};
    use std::sync::atomic::Ordering;
    use uringmq_broker::machine::COOPERATIVE_RINGS;

    #[test]
    fn other_calls_go_to_the_kernel() {
        // SAFETY: getpid takes nothing and cannot fail.
        assert_eq!(unsafe { libc::syscall(libc::SYS_getpid) }, std::process::id() as libc::c_long);
        // SAFETY: the descriptor is invalid and the length is 0, so the null buffer is never accessed.
        let refused = unsafe { libc::syscall(libc::SYS_read, -1, std::ptr::null_mut::<u8>(), 0) };
        assert_eq!((refused, Error::last_os_error().raw_os_error()), (-1, Some(libc::EBADF)));
        let (mut ends, mut byte) = ([0; 2], [0u8]);
        // SAFETY: `ends` has space for two descriptors, and both buffers hold the one byte transferred.
        unsafe {
            assert_eq!(libc::pipe(ends.as_mut_ptr()), 0);
            assert_eq!(libc::syscall(libc::SYS_write, ends[1], [7u8].as_ptr(), 1usize), 1);
            assert_eq!(libc::syscall(libc::SYS_read, ends[0], byte.as_mut_ptr(), 1usize), 1);
        }
        assert_eq!(byte, [7]);
    }

    #[test]
    fn rings_are_cooperative_when_the_broker_says_so() {
        if uringmq_runtime::check_io_uring().is_err() {
            let line = "\nskip  test system_calls::rings_are_cooperative: io_uring is unavailable [machine]\n";
            return std::io::stderr().write_all(line.as_bytes()).unwrap();
        }
        let make = |flags: u32| {
            let mut params = [0u32; 30]; // struct io_uring_params
            params[super::FLAGS_AT / 4] = flags;
            // SAFETY: `params` outlives the call and has the size that the kernel expects.
            let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, 4, params.as_mut_ptr()) };
            let refused = Error::last_os_error().raw_os_error().filter(|_| ring < 0);
            if ring >= 0 {
                // SAFETY: the descriptor was just created and has no other owner.
                unsafe { libc::close(ring as libc::c_int) };
            }
            (refused, params[super::FLAGS_AT / 4])
        };
        assert_eq!(make(0), (None, 0));
        COOPERATIVE_RINGS.store(true, Ordering::Relaxed);
        assert_eq!(make(0), (None, super::COOP_TASKRUN));
        // If setup fails both with and without `COOP_TASKRUN`, the caller's flags are restored.
        assert_eq!(make(1 << 31), (Some(libc::EINVAL), 1 << 31));
        COOPERATIVE_RINGS.store(false, Ordering::Relaxed);
    }

    #[test]
    fn the_barrier_interrupts_nobody() {
        // The process is not registered for this barrier, so the real system call would fail with `EPERM`.
        // SAFETY: the call takes no pointers and changes no memory.
        assert_eq!(unsafe { libc::syscall(libc::SYS_membarrier, super::PRIVATE_EXPEDITED, 0, 0) }, 0);
    }
}
