//! Measures the size and the free space of a filesystem. The calls block.
#![expect(clippy::disallowed_methods, reason = "runs on the blocking thread")]
use super::Space;
use super::direct::MemoryFilesystem;
use nix::sys::statvfs::statvfs;
use std::io;
use std::path::Path;

/// ramfs reports no size and grows until the machine has no memory left, so the machine's memory counts as its space.
pub(super) fn of(path: &Path) -> io::Result<Space> {
    let found = statvfs(path)?;
    if found.blocks() == 0 && MemoryFilesystem::of(path)? == Some(MemoryFilesystem::Ramfs) {
        return of_memory(&std::fs::read_to_string("/proc/meminfo")?).ok_or(io::ErrorKind::InvalidData.into());
    }
    Ok(Space::of_blocks(found.fragment_size(), found.blocks(), found.blocks_free(), found.blocks_available()))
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
