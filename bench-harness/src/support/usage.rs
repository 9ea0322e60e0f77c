//! Reads a process's memory, CPU and disk usage from `/proc`.
use crate::support::error::BenchError;
use procfs::process::{Process, Status, all_processes};
use std::io;
use std::time::{Duration, Instant};

/// The disk is quiet when the servers write less than `QUIET_BYTES` within `QUIET_PERIOD`.
const QUIET_BYTES: f64 = 1e6;
const QUIET_PERIOD: Duration = Duration::from_millis(200);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(20);

/// A process's resident memory, in KiB.
pub(crate) fn resident_kb(pid: u32) -> Result<f64, BenchError> {
    memory_kb(pid, |status| status.vmrss)
}

/// The most resident memory that a process has had, in KiB.
pub(crate) fn peak_resident_kb(pid: u32) -> Result<f64, BenchError> {
    memory_kb(pid, |status| status.vmhwm)
}

fn memory_kb(pid: u32, field: fn(&Status) -> Option<u64>) -> Result<f64, BenchError> {
    let status = Process::new(pid as i32).and_then(|process| process.status());
    let status =
        status.map_err(|error| BenchError::Process(format!("reading the memory of process {pid}: {error}")))?;
    let kb = field(&status).ok_or_else(|| BenchError::Process(format!("process {pid} has exited")))?;
    Ok(kb as f64)
}

/// The CPU time of all threads of a process. Unlike [`ResourceUsage`], it is not rounded to ticks, and fails if the
/// process is gone.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration, BenchError> {
    let failed = BenchError::io(format!("reading the CPU time of process {pid}"));
    let mut clock = 0;
    // SAFETY: `clock` is valid for the write.
    let code = unsafe { libc::clock_getcpuclockid(pid as libc::pid_t, &mut clock) };
    if code != 0 {
        return Err(failed(io::Error::from_raw_os_error(code)));
    }
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for the write.
    if unsafe { libc::clock_gettime(clock, &mut time) } != 0 {
        return Err(failed(io::Error::last_os_error()));
    }
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// The pids of a process's children, followed by those of their children, and so on. Not every kernel has
/// `/proc/PID/task/TID/children`, so this reads all parents.
pub fn descendants(ancestor: u32) -> Vec<u32> {
    let stats = all_processes().into_iter().flatten().flatten().filter_map(|process| process.stat().ok());
    let mut others = Vec::from_iter(stats.map(|stat| (stat.pid as u32, stat.ppid as u32)));
    let mut family = vec![ancestor];
    while let Some(at) = others.iter().position(|(_, parent)| family.contains(parent)) {
        family.push(others.swap_remove(at).0);
    }
    family.split_off(1)
}

/// A process's cumulative resource usage. Values that the kernel does not report are 0.
#[derive(Default)]
pub(crate) struct ResourceUsage {
    /// Bytes written to disk.
    pub(crate) disk_bytes: f64,
    /// Bytes read from disk.
    pub(crate) read_bytes: f64,
    /// User plus system CPU time of all threads, in microseconds.
    pub(crate) cpu_us: f64,
}

impl ResourceUsage {
    pub(crate) fn of(pid: u32) -> ResourceUsage {
        let Ok(process) = Process::new(pid as i32) else { return ResourceUsage::default() };
        let (disk_bytes, read_bytes) = process.io().map_or((0, 0), |io| (io.write_bytes, io.read_bytes));
        let ticks = process.stat().map_or(0, |stat| stat.utime + stat.stime);
        ResourceUsage {
            disk_bytes: disk_bytes as f64,
            read_bytes: read_bytes as f64,
            cpu_us: ticks as f64 * 1e6 / procfs::ticks_per_second() as f64,
        }
    }
}

/// Waits, for a limited time, while these processes still write. After a start or a load, brokers zero the log ahead.
pub(crate) fn await_quiet_disk(pids: &[u32]) {
    let written = || pids.iter().map(|pid| ResourceUsage::of(*pid).disk_bytes).sum::<f64>();
    let deadline = Instant::now() + QUIET_WAIT_MAX;
    loop {
        let before = written();
        std::thread::sleep(QUIET_PERIOD);
        if written() - before < QUIET_BYTES || Instant::now() >= deadline {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_of_a_process_are_read() {
        let mine = std::process::id();
        let before = ResourceUsage::of(mine);
        let mut work = 0u64;
        let worked = (0..10_000).any(|_| {
            work = (0..1_000_000u64).fold(work, |sum, n| std::hint::black_box(sum ^ n.wrapping_mul(sum | 1)));
            ResourceUsage::of(mine).cpu_us > before.cpu_us
        });
        assert!(worked, "no time passed in this process");
        assert_eq!(ResourceUsage::of(u32::MAX).cpu_us, 0.0, "no such process");
    }

    #[test]
    fn a_child_is_found_with_its_memory() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let found = descendants(std::process::id());
        let peak_kb = peak_resident_kb(child.id());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.contains(&child.id()), "{found:?}");
        assert!(peak_kb.is_ok(), "{peak_kb:?}");
        assert!(resident_kb(child.id()).is_err());
        assert!(resident_kb(std::process::id()).unwrap() > 100.0);
    }
}
