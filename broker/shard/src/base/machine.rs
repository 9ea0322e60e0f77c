//! Reports the CPU cores available to the process and the machine's memory.
use std::io;
use std::path::Path;

/// Cores that the process may run on, in ascending order; never empty.
pub fn usable_cpus() -> Vec<usize> {
    // SAFETY: a cpu_set_t is plain data for which all zeros is the empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a live set of the size given; pid 0 is this thread.
    let failed = unsafe { libc::sched_getaffinity(0, std::mem::size_of_val(&set), &mut set) } != 0;
    let cpus: Vec<usize> = (0..libc::CPU_SETSIZE as usize)
        // SAFETY: the index is below CPU_SETSIZE and the set is initialised.
        .filter(|cpu| !failed && unsafe { libc::CPU_ISSET(*cpu, &set) })
        .collect();
    if cpus.is_empty() { vec![0] } else { cpus }
}

/// The number of CPUs that the cgroup's quota is worth, if that is fewer than the calling thread may run on. Blocking.
pub fn cpu_quota() -> Option<usize> {
    let parallelism = std::thread::available_parallelism().ok()?.get();
    (parallelism < usable_cpus().len()).then_some(parallelism)
}

/// Returns an error message if this machine has no core with the number `cpu`.
pub fn lacks_cpu(cpu: usize) -> Option<String> {
    // SAFETY: sysconf takes no pointers.
    let cores = usize::try_from(unsafe { libc::sysconf(libc::_SC_NPROCESSORS_CONF) }).ok()?;
    (cpu >= cores).then(|| format!("names core {cpu}, but this machine has {cores} cores, numbered from 0"))
}

/// The CPU time of all threads of this process; zero if it cannot be read.
pub fn process_cpu_time() -> std::time::Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for the write.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    std::time::Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The host's physical memory, of which a container may get only a part.
fn memory_bytes() -> u64 {
    // SAFETY: sysconf takes no pointers.
    let (pages, page) = unsafe { (libc::sysconf(libc::_SC_PHYS_PAGES), libc::sysconf(libc::_SC_PAGESIZE)) };
    u64::try_from(pages).unwrap_or(0) * u64::try_from(page).unwrap_or(0)
}

/// The machine's memory, or the limit of this process's cgroup if that is lower. Blocking.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub fn available_memory_bytes() -> u64 {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_limit(&groups, Path::new("/sys/fs/cgroup")).unwrap_or(u64::MAX).min(memory_bytes())
}

/// The lowest memory limit, in bytes, among the cgroups in `groups` (the text of `/proc/self/cgroup`) and their
/// ancestors. Unreadable levels are skipped, because a container may see only the levels nearest the mount point.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn cgroup_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |dir: &Path| std::fs::read_to_string(root.join(dir).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    groups.lines().filter_map(limit_of).min()
}

/// Returns this process's soft and hard limit for `resource`.
pub fn limit(resource: uringmq_runtime::limits::Resource) -> io::Result<libc::rlimit> {
    uringmq_runtime::limits::get(resource)
}

/// The soft limit on open files, or 0 if it cannot be read.
pub(crate) fn open_files_max() -> usize {
    limit(libc::RLIMIT_NOFILE).map_or(0, |limit| usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX))
}

/// Disables transparent huge pages for the process. The kernel zeroes a whole huge page on first access, which stalls a
/// shard for hundreds of microseconds, or for 5 ms in a virtual machine whose host must first allocate the memory. Old
/// kernels reject the call, and huge pages then stay enabled.
pub fn small_pages() {
    // SAFETY: the call takes only integers. It changes how memory is mapped from here on, not the memory's contents.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_pages_are_asked_for() {
        small_pages();
        // SAFETY: the call takes only integers and changes nothing.
        assert_eq!(unsafe { libc::prctl(libc::PR_GET_THP_DISABLE, 0, 0, 0, 0) }, 1);
    }

    #[test]
    fn the_lowest_limit_of_either_cgroup_version_counts() {
        let mount = tempfile::tempdir().unwrap();
        let files = [("a/b/memory.max", "max\n"), ("a/memory.max", "700\n"), ("memory/memory.limit_in_bytes", "500\n")];
        for (path, text) in files.map(|(path, text)| (mount.path().join(path), text)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let limits = ["0::/a/b", "4:cpu,memory:/docker/1\n0::/a/b", "1:cpu:/a\n0::/"];
        assert_eq!(limits.map(|groups| cgroup_limit(groups, mount.path())), [Some(700), Some(500), None]);
    }

    #[test]
    fn a_machine_has_cores_and_memory() {
        let cpus = usable_cpus();
        assert!(cpus.len() >= std::thread::available_parallelism().unwrap().get(), "a CPU quota only lowers it");
        assert!(memory_bytes() > 64 << 20, "{}", memory_bytes());
        assert!(open_files_max() >= 64, "{}", open_files_max());
    }
}
