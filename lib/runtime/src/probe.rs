//! Finds out whether this process can use io_uring, and if not, why. glommio itself would panic.
#![expect(clippy::disallowed_methods, reason = "runs before the executors start")]
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::{fs, io};
use thiserror::Error;

/// The oldest Linux version whose io_uring is supported. glommio opens files with an io_uring `statx` of
/// `/proc/self/fd/N`, which older kernels do not resolve.
const KERNEL_MIN: (u32, u32) = (5, 12);
/// `IORING_REGISTER_PROBE`, which lists the operations that the kernel supports.
const REGISTER_PROBE: u32 = 8;

/// Why io_uring cannot be used. Each message is one sentence that includes the remedy.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Unavailable {
    #[error(
        "io_uring is missing or too old in this kernel ({release}); run on Linux 5.12 or newer, built with CONFIG_IO_URING"
    )]
    Missing { release: String },
    #[error(
        "io_uring is forbidden by the setting kernel.io_uring_disabled = {value}; allow it with: sysctl -w kernel.io_uring_disabled=0"
    )]
    Disabled { value: u8 },
    #[error(
        "io_uring is forbidden by a seccomp profile, as Docker's and containerd's default one does; run the container with the profile \
         in deploy/, or with --security-opt seccomp=unconfined (outside a container, check whether SELinux denies io_uring or the \
         kernel is built without it, as on RHEL before 9.3)"
    )]
    Filtered,
    #[error(
        "io_uring cannot be set up: {}; see whether a security module or the memory limit of this process forbids it",
        io::Error::from_raw_os_error(*.errno)
    )]
    Setup { errno: i32 },
    #[error(
        "the locked-memory limit is {limit_bytes} bytes and {executors} executors need {need_bytes}; raise it (ulimit -l {}, \
         LimitMEMLOCK={need_bytes} in a systemd unit, --ulimit memlock={need_bytes} for Docker) or set fewer shards",
        .need_bytes >> 10
    )]
    LockedMemory { limit_bytes: u64, need_bytes: u64, executors: usize },
}

impl Unavailable {
    /// The message of a server or tool that does not start because `ioBackend` demands io_uring.
    pub fn refusal(&self) -> String {
        format!("{self}. To run without io_uring, set ioBackend=auto; URINGMQ_IO_BACKEND overrides the file")
    }
}

/// Checks that this thread may use io_uring, by creating a small ring and making each of the three system calls.
pub(crate) fn check_io_uring() -> Result<(), Unavailable> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let release = read("/proc/sys/kernel/osrelease").trim().to_owned();
    if is_too_old(&release) {
        return Err(Unavailable::Missing { release });
    }
    let Err(error) = try_ring() else { return Ok(()) };
    let disabled = read("/proc/sys/kernel/io_uring_disabled").trim().parse().ok();
    let filtered =
        read("/proc/thread-self/status").lines().any(|line| line.starts_with("Seccomp:") && line.ends_with('2'));
    Err(diagnose(error.raw_os_error().unwrap_or(0), disabled, filtered, &release))
}

fn try_ring() -> io::Result<()> {
    let checked = |result: libc::c_long| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    let mut params = [0u32; 30]; // struct io_uring_params, all zero: no options
    let mut probe = [0u32; 4]; // struct io_uring_probe, without space for operations
    // SAFETY: each array has the size of the struct that the kernel reads and writes, and the other pointer is null.
    // The ring's descriptor is new, so it has no other owner.
    unsafe {
        let ring = checked(libc::syscall(libc::SYS_io_uring_setup, 2u32, params.as_mut_ptr()))?;
        let ring = OwnedFd::from_raw_fd(ring as i32);
        checked(libc::syscall(libc::SYS_io_uring_register, ring.as_raw_fd(), REGISTER_PROBE, probe.as_mut_ptr(), 0))?;
        checked(libc::syscall(libc::SYS_io_uring_enter, ring.as_raw_fd(), 0, 0, 0, std::ptr::null::<u8>(), 0usize))?;
    }
    Ok(())
}

/// Whether the kernel release is older than `KERNEL_MIN`. False if it cannot be parsed.
fn is_too_old(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|version| version < KERNEL_MIN)
}

/// Determines why a call failed with `errno`. `disabled` is the sysctl `kernel.io_uring_disabled`, which exists on
/// Linux 6.6 and newer if io_uring is built in. `filtered` means that this thread has a seccomp filter; some profiles
/// return `ENOSYS`, like an old kernel.
fn diagnose(errno: i32, disabled: Option<u8>, filtered: bool, release: &str) -> Unavailable {
    match (errno, disabled) {
        (libc::EPERM, Some(value)) if value > 0 => Unavailable::Disabled { value },
        (libc::EPERM | libc::EACCES | libc::ENOSYS, _) if filtered => Unavailable::Filtered,
        (libc::ENOSYS, _) => Unavailable::Missing { release: release.to_owned() },
        _ => Unavailable::Setup { errno },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_locked_memory_is_reported_with_the_value_to_set() {
        let text = Unavailable::LockedMemory { limit_bytes: 65_536, need_bytes: 1 << 20, executors: 2 }.to_string();
        assert!(text.contains("ulimit -l 1024") && text.contains("LimitMEMLOCK=1048576"), "{text}");
    }

    #[test]
    fn each_reason_for_a_refused_ring_is_recognised() {
        let case = |errno, disabled, filtered| diagnose(errno, disabled, filtered, "4.18");
        assert_eq!(case(libc::EPERM, Some(2), true), Unavailable::Disabled { value: 2 });
        assert_eq!(case(libc::EPERM, Some(1), false), Unavailable::Disabled { value: 1 });
        assert_eq!(case(libc::EPERM, Some(0), true), Unavailable::Filtered);
        assert_eq!(case(libc::EPERM, None, true), Unavailable::Filtered);
        assert_eq!(case(libc::ENOSYS, Some(0), true), Unavailable::Filtered);
        assert_eq!(case(libc::EPERM, Some(0), false), Unavailable::Setup { errno: libc::EPERM });
        assert_eq!(case(libc::ENOMEM, Some(0), false), Unavailable::Setup { errno: libc::ENOMEM });
        let text = case(libc::ENOSYS, None, false).to_string();
        assert!(text.contains("4.18") && text.contains("Linux 5.12"), "{text}");
        // A systemd unit's sandbox is a filter too, so it hides the other causes.
        let text = case(libc::EACCES, None, true).to_string();
        assert!(["Docker", "SELinux", "RHEL before 9.3"].iter().all(|cause| text.contains(cause)), "{text}");
    }

    #[test]
    fn kernels_before_5_12_are_too_old() {
        assert!(["4.18.0-553.el8", "5.8.0", "5.11.22-generic"].into_iter().all(is_too_old));
        assert!(!["5.12.0", "5.14.0-427.el9", "6.1", "7.3.0", ""].into_iter().any(is_too_old));
    }
}
