//! Lowers the scheduling priority of background threads, such as those that build and send reports and metrics, because
//! they share cores with the shards.

/// This nice value gives about 1.5 % of a saturated core. `SCHED_IDLE` would give a fifth of that, so a busy broker's
/// scrapes would time out.
const NICE: i32 = 19;
/// The longest time slice that Linux allows. Since Linux 6.12, a waking thread (here, a shard) preempts a thread with a
/// longer slice.
const SLICE_NS: u64 = 100_000_000;

/// Lowers the calling thread's priority below that of the shards. If a sandbox denies the system call, the priority
/// stays unchanged.
pub fn lower_thread_priority() {
    lower_thread_priority_to(NICE);
}

/// The same with another nice value. A waking shard still preempts the thread.
pub fn lower_thread_priority_to(nice: i32) {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH as u32,
        sched_flags: 0,
        sched_nice: nice,
        sched_priority: 0,
        sched_runtime: SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of `attributes`, which outlives the call. Thread 0 is the caller.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0_i64, &raw const attributes, 0_i64) };
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns this thread's nice value and scheduling policy: fields 19 and 41 in `proc_pid_stat(5)`.
    fn nice_and_policy() -> [i32; 2] {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields: Vec<_> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
        [19, 41].map(|field| fields[field - 3].parse().unwrap())
    }

    #[test]
    fn only_the_calling_thread_is_deprioritized() {
        let before = nice_and_policy();
        let lowered = std::thread::spawn(|| {
            lower_thread_priority();
            nice_and_policy()
        });
        assert_eq!((lowered.join().unwrap(), nice_and_policy()), ([19, libc::SCHED_BATCH], before));
    }
}
