//! Switches files to direct I/O where their filesystem has it. Elsewhere they stay buffered, which needs no other
//! change: a completed write survives a kill in the page cache, and the same syncs make it durable.
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::stat::fstat;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, FsType, TMPFS_MAGIC, fstatfs, statfs};
use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);
const ZFS_MAGIC: FsType = FsType(0x2fc1_2fc1);

static BUFFERED_DEVICES: OnceLock<Vec<u64>> = OnceLock::new();

/// A filesystem whose files are only in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryFilesystem {
    Tmpfs,
    Ramfs,
}

impl MemoryFilesystem {
    /// Returns `None` if `path` is on any other filesystem. The call blocks.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        Ok(match statfs(path)?.filesystem_type() {
            TMPFS_MAGIC => Some(Self::Tmpfs),
            RAMFS_MAGIC => Some(Self::Ramfs),
            _ => None,
        })
    }
}

/// The name of the filesystem of `path`, if it is one that never overwrites in place. The call blocks.
pub fn copy_on_write_filesystem(path: &Path) -> Option<&'static str> {
    match statfs(path).ok()?.filesystem_type() {
        BTRFS_SUPER_MAGIC => Some("btrfs"),
        ZFS_MAGIC => Some("ZFS"),
        _ => None,
    }
}

/// Keeps the files of these devices (`st_dev`) buffered. A filesystem may accept `O_DIRECT` and then refuse the writes,
/// which only a test write reveals. Calls after the first do nothing.
pub fn keep_buffered(devices: Vec<u64>) {
    let _ = BUFFERED_DEVICES.set(devices);
}

/// Sets `O_DIRECT` on an open file, unless its filesystem has no direct I/O.
pub(super) fn enable(file: BorrowedFd<'_>) -> io::Result<()> {
    let is_tmpfs = fstatfs(file)?.filesystem_type() == TMPFS_MAGIC;
    let device = fstat(file)?.st_dev;
    if is_tmpfs || BUFFERED_DEVICES.get().is_some_and(|devices| devices.contains(&device)) {
        return Ok(());
    }
    match fcntl(file, FcntlArg::F_SETFL(OFlag::O_DIRECT)).map_err(io::Error::from) {
        Err(error) if !is_unsupported(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Whether an error of opening or writing with `O_DIRECT` means that the filesystem has no direct I/O.
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP))
}

/// Returns a path that refers to the open file even if it was renamed or deleted.
pub(super) fn by_descriptor(file: RawFd) -> PathBuf {
    format!("/proc/self/fd/{file}").into()
}
