//! Waiting for the disk between loads. What one load leaves behind (dirty pages, discards of a removed store, delayed messages that come
//! due) would otherwise be measured as latency of the next, which may be another side's.
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The device is calm when it was busy for at most a tenth of this time.
const LOOK_MS: u64 = 200;
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Syncs the filesystem of `dir` and waits until its device is calm, where the kernel tells that.
pub(super) fn wait(dir: &Path) {
    let Ok(dir) = File::open(dir) else { return };
    // SAFETY: the directory is open for the whole call, which touches no memory of ours.
    unsafe { libc::syncfs(dir.as_raw_fd()) };
    let Ok(device) = dir.metadata().map(|found| found.dev()) else { return };
    let path = format!("/sys/dev/block/{}:{}/stat", libc::major(device), libc::minor(device));
    let look = || busy_ms(&std::fs::read_to_string(&path).ok()?);
    let begun = Instant::now();
    while begun.elapsed() < WAIT_MAX {
        let Some(before) = look() else { return };
        std::thread::sleep(Duration::from_millis(LOOK_MS));
        if look().is_none_or(|after| after.saturating_sub(before) <= LOOK_MS / 10) {
            return;
        }
    }
    eprintln!("  the disk is still busy after {} s; measuring all the same", WAIT_MAX.as_secs());
}

/// `io_ticks`, the tenth field of a block device's `stat`.
fn busy_ms(stat: &str) -> Option<u64> {
    stat.split_whitespace().nth(9)?.parse().ok()
}
