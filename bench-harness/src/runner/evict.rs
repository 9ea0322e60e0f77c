//! Takes a running broker's commit log out of the page cache, and leaves the machine's other files there.
use crate::support::error::BenchError;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use procfs::process::{MMapPath, Process};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

/// Evicts the segments in `log_dir` from the page cache. `pids` are the running servers that may have them open.
pub(crate) fn evict(pids: &[u32], log_dir: &Path) -> Result<(), BenchError> {
    let evicted = log_dir.canonicalize().and_then(|dir| {
        std::fs::read_dir(dir)?.try_for_each(|segment| {
            let path = segment?.path();
            pids.iter().try_for_each(|pid| page_out(*pid, &path))?;
            let file = File::open(path)?;
            file.sync_data()?;
            Ok(posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?)
        })
    });
    evicted.map_err(BenchError::io(format!("evicting {} from the page cache", log_dir.display())))
}

/// Pages out the mappings of `file` in process `pid`. `POSIX_FADV_DONTNEED` skips mapped pages, and the Apache broker
/// maps its commit log. Needs `CAP_SYS_NICE`.
fn page_out(pid: u32, file: &Path) -> io::Result<()> {
    let maps = Process::new(pid as i32).and_then(|process| process.maps()).map_err(io::Error::other)?;
    let wanted = MMapPath::Path(file.to_owned());
    for map in maps.iter().filter(|map| map.pathname == wanted) {
        let (from, to) = map.address;
        let range =
            libc::iovec { iov_base: std::ptr::without_provenance_mut(from as usize), iov_len: (to - from) as usize };
        let checked = |result| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
        // SAFETY: the new descriptor has no other owner. `range` outlives the call, and names another process's memory,
        // whose contents do not change.
        unsafe {
            let process = OwnedFd::from_raw_fd(checked(libc::syscall(libc::SYS_pidfd_open, pid, 0))? as i32);
            checked(libc::syscall(
                libc::SYS_process_madvise,
                process.as_raw_fd(),
                &range,
                1usize,
                libc::MADV_PAGEOUT,
                0,
            ))?;
        }
    }
    Ok(())
}
