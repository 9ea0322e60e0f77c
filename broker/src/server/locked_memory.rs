//! The locked memory that executors need. The kernel charges each executor's three rings, and its buffers once per ring
//! they are registered with, against a limit shared by all of a user's processes. The rings are required. Buffer
//! registration is optional: without it, an executor only does more work per write.
use crate::base::machine;

/// The buffer memory that each executor registers with io_uring; glommio's default is much larger. If the locked-memory
/// limit is too low, the executor runs without registering it.
pub const IO_MEMORY_BYTES: usize = 4 << 20;
/// The locked memory for one executor's io_uring rings, rounded up.
const RINGS_BYTES: u64 = 200 << 10;
/// The lowest `RLIMIT_MEMLOCK` with which glommio starts.
const LIMIT_BYTES_MIN: u64 = 512 << 10;

/// The minimum `RLIMIT_MEMLOCK` for `executors`. It allows for the recovery executor too, whose memory is released only
/// some time after it exits.
pub fn needed_bytes(executors: usize) -> u64 {
    (RINGS_BYTES * (executors as u64 + 1)).max(LIMIT_BYTES_MIN)
}

/// The `RLIMIT_MEMLOCK` at which all executors can register their buffers.
pub fn wanted_bytes(executors: usize) -> u64 {
    (RINGS_BYTES + 3 * IO_MEMORY_BYTES as u64) * (executors as u64 + 1)
}

/// Returns the locked-memory limit that the kernel actually enforces. `CAP_IPC_LOCK` lifts the limit, but only in the
/// initial user namespace.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub fn enforced_bytes(limit_bytes: u64) -> u64 {
    const CAP_IPC_LOCK: u64 = 1 << 14;
    let read = |file: &str| std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let effective =
        read("status").lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    let is_initial_namespace = read("uid_map").split_whitespace().eq(["0", "0", "4294967295"]);
    let is_exempt = is_initial_namespace && effective.is_some_and(|set| set & CAP_IPC_LOCK != 0);
    if is_exempt && limit_bytes >= LIMIT_BYTES_MIN { u64::MAX } else { limit_bytes }
}

/// How many executors to start by default: half of the limit is left to the user's other processes.
pub fn executors_within(limit_bytes: u64) -> usize {
    usize::try_from(limit_bytes / 2 / RINGS_BYTES).unwrap_or(usize::MAX).max(1)
}

/// A guard that lowers the soft `RLIMIT_MEMLOCK` until it is dropped, so that one executor's buffers leave enough for
/// later executors' rings.
pub struct Reserve(Option<libc::rlimit>);

impl Reserve {
    pub fn for_rings(later_executors: usize) -> Self {
        let limit = machine::limit(libc::RLIMIT_MEMLOCK).ok().filter(|limit| limit.rlim_cur != libc::RLIM_INFINITY);
        if let Some(limit) = limit {
            let lowered = limit.rlim_cur.saturating_sub(RINGS_BYTES * later_executors as u64).max(LIMIT_BYTES_MIN);
            machine::set_limit(libc::RLIMIT_MEMLOCK, libc::rlimit { rlim_cur: lowered, ..limit });
        }
        Reserve(limit)
    }
}

impl Drop for Reserve {
    fn drop(&mut self) {
        if let Some(limit) = self.0 {
            machine::set_limit(libc::RLIMIT_MEMLOCK, limit);
        }
    }
}
