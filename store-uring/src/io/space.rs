//! Measures the size and the free space of a filesystem. The calls block.
#![expect(clippy::disallowed_methods, reason = "runs on the blocking thread")]
use super::Space;
use super::direct::MemoryFilesystem;
use nix::sys::statvfs::{fstatvfs, statvfs};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;

/// ramfs reports no size and grows until the machine has no memory left, so the machine's memory counts as its space.
pub(super) fn of(path: &Path) -> io::Result<Space> {
    let found = statvfs(path)?;
    if found.blocks() == 0 && MemoryFilesystem::of(path)? == Some(MemoryFilesystem::Ramfs) {
        return of_memory(&std::fs::read_to_string("/proc/meminfo")?).ok_or(io::ErrorKind::InvalidData.into());
    }
    Ok(Space::of_blocks(found.fragment_size(), found.blocks(), found.blocks_free(), found.blocks_available()))
}

/// Fails with `ENOSPC` if the filesystem of `file` is known to lack `bytes` for this user.
pub(super) fn require(file: BorrowedFd<'_>, bytes: u64) -> io::Result<()> {
    let Some(found) = fstatvfs(file).ok().filter(|found| found.blocks() > 0) else { return Ok(()) };
    // SAFETY: `geteuid` takes no arguments and cannot fail.
    let is_root = unsafe { libc::geteuid() } == 0;
    let blocks = if is_root { found.blocks_free() } else { found.blocks_available() };
    let fits = blocks.saturating_mul(found.fragment_size()) >= bytes;
    if fits { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ENOSPC)) }
}

fn of_memory(meminfo: &str) -> Option<Space> {
    let bytes = |name: &str| {
        let kib = meminfo.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
        kib.parse::<u64>().ok().map(|kib| kib << 10)
    };
    Some(Space { total_bytes: bytes("MemTotal:")?, free_bytes: bytes("MemAvailable:")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_is_the_free_space() {
        let meminfo = "MemTotal:       8 kB\nMemFree:  1 kB\nMemAvailable:   3 kB\n";
        assert_eq!(of_memory(meminfo), Some(Space { total_bytes: 8192, free_bytes: 3072 }));
    }
}
