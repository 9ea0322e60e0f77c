//! Waits for the disk to become idle between loads. Otherwise the leftovers of one load (dirty pages, discards of a
//! removed store, delayed messages that become due) would add latency to the next load, which may belong to another
//! side. Also limits the average write rate, because hosts throttle a disk after several GB.
use std::cell::Cell;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The sampling interval. The device counts as idle if it was busy for at most a tenth of it.
const SAMPLE_MS: u64 = 200;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Free page reporting counts as finished after this long without a report. The kernel reports every 2 s while pages
/// remain.
const REPORTS_PAUSE_MAX: Duration = Duration::from_millis(3500);

/// Syncs the filesystem of `dir` and waits until its block device is idle, if the kernel has statistics for it.
pub(crate) fn wait(dir: &Path) {
    let Ok(dir) = File::open(dir) else { return };
    // SAFETY: the directory stays open for the whole call, which takes no pointers.
    unsafe { libc::syncfs(dir.as_raw_fd()) };
    let Ok(device) = dir.metadata().map(|found| found.dev()) else { return };
    let sample = || busy_ms(device);
    let begun = Instant::now();
    while begun.elapsed() < WAIT_MAX {
        let Some(before) = sample() else { return };
        std::thread::sleep(Duration::from_millis(SAMPLE_MS));
        if sample().is_none_or(|after| after.saturating_sub(before) <= SAMPLE_MS / 10) {
            return;
        }
    }
    eprintln!("  the disk is still busy after {} s; measuring anyway", WAIT_MAX.as_secs());
}

/// Waits until a virtual machine has returned an exited server's memory to its host (virtio free page reporting). That
/// takes 20 s for a JVM's 6 GB, during which the disk stalls for up to 200 ms at a time.
pub(crate) fn wait_for_memory() {
    let sample = || reports(&std::fs::read_to_string("/proc/interrupts").ok()?);
    let begun = Instant::now();
    while begun.elapsed() < 2 * WAIT_MAX {
        let Some(before) = sample() else { return };
        std::thread::sleep(REPORTS_PAUSE_MAX);
        if sample() == Some(before) {
            return;
        }
    }
    eprintln!("  memory is still being returned to the host after {} s; measuring anyway", 2 * WAIT_MAX.as_secs());
}

/// Keeps the machine's average disk write rate under a limit by pausing between loads.
pub(crate) struct WriteRateLimiter {
    /// In MB/s; 0 is no limit.
    limit: f64,
    /// When the last pause ended, and the total MB written by then.
    last: Cell<(Instant, f64)>,
}

impl WriteRateLimiter {
    pub(crate) fn new(limit: f64) -> WriteRateLimiter {
        WriteRateLimiter { limit, last: Cell::new((Instant::now(), written_mb())) }
    }

    /// Sleeps until the average write rate since the last pause is under the limit. Call it after [`wait`], which
    /// flushes dirty pages.
    pub(crate) fn take(&self) {
        let (since, before) = self.last.get();
        let written = written_mb() - before;
        let rest = pause(written, since.elapsed(), self.limit);
        if rest >= Duration::from_secs(2) {
            eprintln!("  resting for {} s after {written:.0} MB of disk writes (--disk-mbs)", rest.as_secs());
        }
        std::thread::sleep(rest);
        self.last.set((Instant::now(), written_mb()));
    }
}

/// Returns the pause needed to bring the average rate of `written` MB over `elapsed` down to `limit` MB/s.
fn pause(written: f64, elapsed: Duration, limit: f64) -> Duration {
    if limit == 0.0 {
        Duration::ZERO
    } else {
        Duration::from_secs_f64(written.max(0.0) / limit).saturating_sub(elapsed)
    }
}

/// MB written to all disks since boot; 0 where the kernel does not report it.
fn written_mb() -> f64 {
    // `pgpgout` counts KiB, and includes direct writes.
    let kib = procfs::vmstat().ok().and_then(|counters| counters.get("pgpgout").copied()).unwrap_or(0);
    kib as f64 * 1024.0 / 1e6
}

/// Counts completed free page reports in the text of `/proc/interrupts`, which procfs does not parse. Returns `None`
/// if the machine does not report free pages.
fn reports(interrupts: &str) -> Option<u64> {
    let line = interrupts.lines().find(|line| line.ends_with("-reporting_vq"))?;
    Some(line.split_whitespace().skip(1).map_while(|of_core| of_core.parse::<u64>().ok()).sum())
}

/// How long a block device has had requests in flight since boot.
fn busy_ms(device: u64) -> Option<u64> {
    let disks = procfs::diskstats().ok()?;
    let disk = disks.iter().find(|disk| libc::makedev(disk.major as u32, disk.minor as u32) == device)?;
    Some(disk.time_in_progress)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[test]
    fn a_rest_brings_the_average_down_to_the_limit() {
        let pause = |written, secs, limit| super::pause(written, Duration::from_secs(secs), limit).as_secs_f64();
        assert_eq!([pause(900.0, 3, 90.0), pause(900.0, 11, 90.0), pause(900.0, 3, 0.0)], [7.0, 0.0, 0.0]);
    }

    #[test]
    fn reports_of_free_pages_are_counted_over_all_cores() {
        let disk = " 36:   0  30312  PCI-MSIX-0000:00:02.0    1-edge      virtio1-req.0\n";
        let balloon = " 32:   9     12  PCI-MSIX-0000:00:01.0    4-edge      virtio0-reporting_vq\n";
        assert_eq!((super::reports(disk), super::reports(&format!("{balloon}{disk}"))), (None, Some(21)));
    }
}
