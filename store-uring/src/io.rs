//! The I/O abstraction. Everything that can differ between two runs goes through it, including the clock. It has two
//! implementations: `GlommioIo` (production, on io_uring or epoll) and `SimIo` (the simulated disk, feature `sim`).
pub mod blocks;
mod cached_reads;
pub mod direct;
pub mod glommio;
mod on_ring;
mod pages;
mod plain;
#[cfg(not(feature = "seeded-bugs"))]
pub(crate) mod seeded;
#[cfg(feature = "seeded-bugs")]
pub mod seeded;
pub(crate) mod shared;
#[cfg(feature = "sim")]
pub mod sim;
mod space;
pub(crate) mod together;
mod transient;
pub mod turn;

use std::io;
use std::path::{Path, PathBuf};

/// The offset and length of a direct read or write must be multiples of this many bytes.
pub const ALIGN: usize = 4096;
const WRITE_TRIES: usize = 8;
const ZERO_PIECE_BYTES: u64 = 512 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// Creates the file if it is missing, and keeps any existing contents.
    Create,
    /// Creates the file; fails with `AlreadyExists` if it exists.
    CreateNew,
}

/// Options for opening a file. `direct` selects `O_DIRECT` where the filesystem has it, and requires buffers and
/// offsets aligned to [`ALIGN`]. Otherwise I/O goes through the page cache and needs no alignment.
#[derive(Clone, Copy, Debug)]
pub struct Open {
    pub access: Access,
    pub direct: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub bytes: u64,
    pub modified_ms: i64,
    pub is_dir: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Used plus available bytes: the file system's size minus the blocks reserved for root.
    pub total_bytes: u64,
    /// Bytes available to an unprivileged process.
    pub free_bytes: u64,
}

impl Space {
    /// Computes the space from the fields of statvfs(3). Blocks reserved for root count as neither used nor free, as in
    /// df(1) and Apache's `UtilAll.getDiskPartitionSpaceUsedPercent`, so the ratios in `broker.conf` mean the same for
    /// both brokers.
    pub(crate) fn of_blocks(block_bytes: u64, blocks: u64, free: u64, available: u64) -> Self {
        let used = blocks.saturating_sub(free);
        Space {
            total_bytes: used.saturating_add(available).saturating_mul(block_bytes),
            free_bytes: available.saturating_mul(block_bytes),
        }
    }
}

/// Whether `e` is a media error or a file system checksum failure. Recovery treats such an error as corruption of the
/// affected bytes, and aborts on any other read error.
pub fn is_unreadable(e: &io::Error) -> bool {
    matches!(
        e.raw_os_error(),
        Some(libc::EIO | libc::ENODATA | libc::EREMOTEIO | libc::EBADMSG | libc::EILSEQ | libc::EUCLEAN)
    )
}

#[allow(async_fn_in_trait)] // The futures never leave their thread, so they need no `Send` bound.
pub trait Io: Clone + 'static {
    type File: File;
    async fn open(&self, path: &Path, how: Open) -> io::Result<Self::File>;
    /// Names in a directory, sorted, directories included; `NotFound` when it is missing.
    async fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    async fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// Creates a directory and any missing parents. Succeeds if it already exists.
    async fn create_dir(&self, path: &Path) -> io::Result<()>;
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    async fn remove(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    async fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Makes the directory's entries durable.
    async fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Syncs the whole file system that contains `dir`, and any other file system that holds an immediate subdirectory
    /// of `dir`. One call replaces thousands of individual file syncs.
    async fn sync_all(&self, dir: &Path) -> io::Result<()>;
    async fn space(&self, path: &Path) -> io::Result<Space>;
    /// False when a file cannot be renamed from one directory into the other, because they are on different mounts,
    /// btrfs subvolumes or XFS projects.
    async fn same_mount(&self, one: &Path, other: &Path) -> bool {
        let _ = (one, other);
        true
    }
    /// Sets a file's modification time, in ms since the epoch, where the implementation can.
    async fn set_modified(&self, path: &Path, ms: i64) -> io::Result<()> {
        let _ = (path, ms);
        Ok(())
    }
    /// Whether a file may be kept open for later use. False while the process exceeds its budget of open files.
    fn may_keep_open(&self) -> bool {
        true
    }
    /// Wall clock, ms since the epoch.
    fn now_ms(&self) -> i64;
}

#[allow(async_fn_in_trait, clippy::len_without_is_empty)] // `len` is fallible I/O, not a collection's size.
pub trait File: 'static {
    type Buf: AsRef<[u8]> + AsMut<[u8]> + 'static;
    /// Allocates a zeroed buffer, aligned as this file's I/O requires.
    fn buffer(&self, bytes: usize) -> Self::Buf;
    /// Like `buffer`, but with unspecified contents. The caller must fill every byte that it writes.
    fn buffer_unzeroed(&self, bytes: usize) -> Self::Buf {
        self.buffer(bytes)
    }
    /// Truncates a buffer to `bytes`. The production implementation avoids the copy.
    fn cut(&self, buf: Self::Buf, bytes: usize) -> Self::Buf {
        let mut kept = self.buffer_unzeroed(bytes);
        kept.as_mut().copy_from_slice(&buf.as_ref()[..bytes]);
        kept
    }
    /// Writes `buf` at position `at` and returns the number of bytes written, which may be short. The buffer is
    /// returned even on error.
    async fn write_at(&self, at: u64, buf: Self::Buf) -> (io::Result<usize>, Self::Buf);
    /// Like `write_at`, but the written bytes and the metadata needed to read them are durable on return (`O_DSYNC`).
    /// Other writes may still be unsynced. After an error, it is unknown what was written or synced.
    async fn write_synced_at(&self, at: u64, buf: Self::Buf) -> (io::Result<usize>, Self::Buf) {
        match self.write_at(at, buf).await {
            (Ok(bytes), buf) => (self.datasync().await.map(|()| bytes), buf),
            failed => failed,
        }
    }
    /// Reads `bytes` bytes at position `at`, or fewer at the end of the file.
    async fn read_at(&self, at: u64, bytes: usize) -> io::Result<Self::Buf>;
    /// Appends the `(offset, size)` ranges to `out`, stopping at the first that is not in the page cache. Never waits
    /// for the disk.
    fn read_cached(&self, ranges: &[(u64, usize)], out: &mut Vec<u8>) {
        let _ = (ranges, out);
    }
    /// Turns the kernel's read-ahead off.
    fn advise_random(&self) {}
    /// Allocates blocks for `bytes` from the start and makes the file at least that long.
    async fn allocate(&self, bytes: u64) -> io::Result<()>;
    async fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Makes an aligned range (inside the file's length) read as zeros; not durable before a sync.
    async fn zero_range(&self, from: u64, to: u64) -> io::Result<()> {
        write_zeros(self, from, to).await
    }
    /// Like `zero_range`, but frees the blocks and needs no alignment. For buffered files.
    async fn punch_hole(&self, from: u64, to: u64) -> io::Result<()> {
        write_zeros(self, from, to).await
    }
    async fn len(&self) -> io::Result<u64>;
    async fn datasync(&self) -> io::Result<()>;
    /// Syncs the file's data and all of its metadata, including its length (`fsync`).
    async fn sync(&self) -> io::Result<()>;
}

/// Writes zeros over a range (aligned for a direct file), in pieces.
pub(crate) async fn write_zeros<F: File + ?Sized>(file: &F, from: u64, to: u64) -> io::Result<()> {
    let mut buf = None;
    let mut at = from;
    while at < to {
        let bytes = (to - at).min(ZERO_PIECE_BYTES) as usize;
        let piece = match buf.take() {
            Some(used) => file.cut(used, bytes),
            None => file.buffer(bytes),
        };
        let (wrote, back) = write_all(file, at, piece).await;
        wrote?;
        buf = Some(back);
        at += bytes as u64;
    }
    Ok(())
}

/// Writes all of `buf`, and returns the buffer even on error. A short write is retried from the start, which is safe
/// because the range has a single writer and the bytes are the same. One that stays short fails with `ENOSPC`.
pub async fn write_all<F: File + ?Sized>(file: &F, at: u64, buf: F::Buf) -> (io::Result<()>, F::Buf) {
    write_whole(file, (at, false), buf).await
}

/// Like [`write_all`], but uses [`File::write_synced_at`] if `synced` is set.
pub async fn write_whole<F: File + ?Sized>(
    file: &F,
    (at, synced): (u64, bool),
    mut buf: F::Buf,
) -> (io::Result<()>, F::Buf) {
    for _ in 0..WRITE_TRIES {
        let (wrote, back) = if synced { file.write_synced_at(at, buf).await } else { file.write_at(at, buf).await };
        buf = back;
        match wrote {
            Ok(n) if n == buf.as_ref().len() => return (Ok(()), buf),
            Ok(_) => {}
            Err(e) => return (Err(e), buf),
        }
    }
    // The kernel reports a full disk only if none of the bytes fit.
    (Err(io::Error::from_raw_os_error(libc::ENOSPC)), buf)
}
