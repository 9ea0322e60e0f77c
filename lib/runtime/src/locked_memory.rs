//! The locked memory that io_uring executors need. The kernel charges each executor's rings, and glommio's buffers once
//! for each of its three rings, against a limit shared by all of a user's processes. The rings are required. glommio
//! always tries to register buffers, but works without them.
use crate::{Unavailable, limits};

/// The buffer memory that each executor registers with io_uring: the least that glommio accepts. The log is written from
/// huge pages instead, which is faster.
pub const IO_MEMORY_BYTES: usize = 64 << 10;
/// The locked memory for one executor's io_uring rings, rounded up.
const RINGS_BYTES: u64 = 200 << 10;
/// The lowest `RLIMIT_MEMLOCK` with which glommio starts.
const LIMIT_BYTES_MIN: u64 = 512 << 10;

/// The minimum `RLIMIT_MEMLOCK` for `executors`. It includes one more executor, which recovers the store at startup and
/// whose memory is released only some time after it exits.
fn needed_bytes(executors: usize) -> u64 {
    (RINGS_BYTES * (executors as u64 + 1)).max(LIMIT_BYTES_MIN)
}

/// The `RLIMIT_MEMLOCK` at which all executors can register their buffers.
fn wanted_bytes(executors: usize) -> u64 {
    (RINGS_BYTES + 3 * IO_MEMORY_BYTES as u64) * (executors as u64 + 1)
}

/// Returns the locked-memory limit that the kernel actually enforces. `CAP_IPC_LOCK` lifts the limit, but only in the
/// initial user namespace. `u64::MAX` means no limit. Below `LIMIT_BYTES_MIN` the capability does not help, because
/// glommio then refuses to start.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn enforced_bytes(limit_bytes: u64) -> u64 {
    const CAP_IPC_LOCK: u64 = 1 << 14;
    let read = |file: &str| std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let effective =
        read("status").lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    let is_initial_namespace = read("uid_map").split_whitespace().eq(["0", "0", "4294967295"]);
    let is_exempt = is_initial_namespace && effective.is_some_and(|set| set & CAP_IPC_LOCK != 0);
    if is_exempt && limit_bytes >= LIMIT_BYTES_MIN { u64::MAX } else { limit_bytes }
}

/// How many executors to start by default: half of the limit is left to the user's other processes.
fn executors_within(limit_bytes: u64) -> usize {
    usize::try_from(limit_bytes / 2 / RINGS_BYTES).unwrap_or(usize::MAX).max(1)
}

/// Raises the limit towards `wanted_bytes`, and returns the limit that is then enforced.
fn raise_to(wanted_bytes: u64) -> u64 {
    limits::raise(libc::RLIMIT_MEMLOCK, wanted_bytes).map_or(u64::MAX, enforced_bytes)
}

/// Raises the limit, and fails if the rings of `executors` do not fit. Returns whether their registered buffers fit
/// too.
pub fn check(executors: usize) -> Result<bool, Unavailable> {
    let executors = executors.max(1);
    let need_bytes = needed_bytes(executors);
    let wanted_bytes = wanted_bytes(executors);
    let limit_bytes = raise_to(wanted_bytes);
    if limit_bytes < need_bytes {
        return Err(Unavailable::LockedMemory { limit_bytes, need_bytes, executors });
    }
    Ok(limit_bytes >= wanted_bytes)
}

/// Caps the default shard count at what the limit allows. Also returns a warning if the count was lowered.
pub fn default_shards(wanted: usize) -> (usize, Option<String>) {
    let wanted_bytes = wanted_bytes(wanted);
    let limit_bytes = raise_to(wanted_bytes);
    let shards = wanted.min(executors_within(limit_bytes));
    let warning = format!(
        "the locked-memory limit is {limit_bytes} bytes, so {shards} shards are started instead of {wanted}; raise it (ulimit -l {}, \
         LimitMEMLOCK= in a systemd unit) or set shards",
        wanted_bytes >> 10
    );
    (shards, (shards < wanted).then_some(warning))
}

/// A guard that lowers the soft `RLIMIT_MEMLOCK` until it is dropped, so that one executor's buffers leave enough for
/// later executors' rings.
pub struct Reserve(Option<libc::rlimit>);

impl Reserve {
    pub fn for_rings(later_executors: usize) -> Self {
        let limit = limits::get(libc::RLIMIT_MEMLOCK).ok().filter(|limit| limit.rlim_cur != libc::RLIM_INFINITY);
        if let Some(limit) = limit {
            let lowered = limit.rlim_cur.saturating_sub(RINGS_BYTES * later_executors as u64).max(LIMIT_BYTES_MIN);
            limits::set(libc::RLIMIT_MEMLOCK, libc::rlimit { rlim_cur: lowered.min(limit.rlim_cur), ..limit });
        }
        Reserve(limit)
    }
}

impl Drop for Reserve {
    fn drop(&mut self) {
        if let Some(limit) = self.0 {
            limits::set(libc::RLIMIT_MEMLOCK, limit);
        }
    }
}
