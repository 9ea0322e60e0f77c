//! Reads a process's memory, CPU and disk usage from `/proc`.
use crate::support::error::BenchError;

/// The unit of CPU times in `/proc/PID/stat`, which counts 100 ticks per second (`_SC_CLK_TCK`).
const US_PER_TICK: f64 = 10_000.0;

/// Reads a field of `/proc/PID/status`, such as `VmRSS`, in KiB.
pub(crate) fn memory_kb(pid: u32, key: &str) -> Result<f64, BenchError> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).map_err(BenchError::io(path))?;
    let of = |line: &str| line.strip_prefix(key)?.strip_prefix(':')?.trim().strip_suffix(" kB")?.parse::<f64>().ok();
    status.lines().find_map(of).ok_or_else(|| BenchError::Process(format!("no {key} of process {pid}")))
}

/// A process's cumulative resource usage. Values that the kernel does not report are 0.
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
        let read = |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
        let bytes =
            |name| read("io").lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or_default();
        // Skip past the command name, which may contain any character. The rest starts at field 3 of proc(5); `utime`
        // and `stime` are fields 14 and 15.
        let stat = read("stat");
        let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
        let ticks: f64 = fields.skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
        ResourceUsage {
            disk_bytes: bytes("write_bytes:"),
            read_bytes: bytes("read_bytes:"),
            cpu_us: ticks * US_PER_TICK,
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
}
