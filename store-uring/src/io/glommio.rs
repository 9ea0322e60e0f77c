//! Production I/O, with O_DIRECT for the commit log: glommio's files on an io_uring executor, and plain files on an
//! epoll executor. A shard reads, writes and syncs glommio's files on its own ring. Used by every role; everything it
//! creates stays on its core.
//!
//! Workarounds for glommio 0.9.0, based on reading its 2024 sources:
//! - Opening a `DmaFile` unwraps a `statfs` by path, so a concurrently removed file would abort the process. It also
//!   unwraps reads of the sysfs files of device `major:0`, which are missing if that device is a partition. And it uses
//!   a single read to decide whether the device is polled, which gives the wrong result on an unwritten file. So
//!   glommio is never used to open a real file for direct I/O; see [`as_direct`].
//! - `statx` also works by path, which is stale after a rename or the workaround above. Lengths come from `fstat` on
//!   the descriptor instead.
//! - `write_at` does not return the buffer on an error, so writes go through an `Rc`.
//! - Its errors wrap the OS error. This module extracts the error number, so callers need not.
//!
//! glommio has no io_uring operations for directory entries, so those run on the executor's blocking thread.
#![expect(clippy::disallowed_methods, reason = "these calls go to the blocking thread")]
use super::direct::{self, by_descriptor};
use super::pages::Pages;
use super::plain::PlainFile;
use super::transient::{Pause, retry, retry_with};
use super::{Access, File, Io, Metadata, Open, Space, on_ring};
use glommio::GlommioError;
use glommio::io::{BufferedFile, DmaBuffer, DmaFile, OpenOptions, ReadResult};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use uringmq_base::store_reads;
use uringmq_runtime::ring::{self, on_glommio};
use uringmq_runtime::{Backend, blocking};

/// A recorded file operation. `seq` gives the order in which this shard observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub seq: u64,
    pub kind: OpKind,
    /// The path at which the file was opened; not updated by a rename.
    pub file: Rc<Path>,
    pub at: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpKind {
    WriteStart,
    /// A write succeeded. `bytes` is the length that the kernel reported.
    WriteEnd,
    SyncStart,
    /// A sync succeeded.
    SyncEnd,
    /// The record of size `bytes` at commit log offset `at` was acknowledged, with no promise of durability. Recorded
    /// by the caller, not the I/O layer.
    Acked,
    /// Like `Acked`, but the producer was promised that the record is on stable storage.
    AckedDurable,
}

/// Maximum number of recorded operations. Later operations are dropped.
const OPS_MAX: usize = 1_000_000;

/// A trace of one shard's file operations, used to test that each acknowledgement follows the write (and sync) that
/// covers it. All-zero writes contain no record and are omitted.
#[derive(Clone, Default, Debug)]
pub struct OpLog(Rc<RefCell<Vec<Op>>>);

impl OpLog {
    pub fn note(&self, kind: OpKind, file: &Rc<Path>, at: u64, bytes: u64) {
        let mut ops = self.0.borrow_mut();
        let seq = ops.len() as u64;
        if ops.len() < OPS_MAX {
            ops.push(Op { seq, kind, file: file.clone(), at, bytes });
        }
    }

    /// Formats the trace with one line per operation: kind, file name (`-` if none), position and length.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for op in self.0.borrow().iter() {
            let name = op.file.file_name().map_or("-".into(), |name| name.to_string_lossy());
            writeln!(text, "{:?} {name} {} {}", op.kind, op.at, op.bytes).expect("writing to a String cannot fail");
        }
        text
    }

    pub fn ops(&self) -> Vec<Op> {
        self.0.borrow().clone()
    }
}

/// The number of store files open in this process. Above `KEPT_FILES_MAX`, handles are no longer cached.
static FILES: AtomicUsize = AtomicUsize::new(0);
static KEPT_FILES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Sets the open file budget: while more than `most` files are open, files are closed after each use.
pub fn limit_kept_files(most: usize) {
    KEPT_FILES_MAX.store(most, Ordering::Relaxed);
}

/// The production I/O back end. Cheap to clone. The default value never blocks, so shards can use it.
#[derive(Clone, Default, Debug)]
pub struct GlommioIo {
    log: Option<OpLog>,
    blocking: bool,
}

impl GlommioIo {
    /// Creates a non-blocking instance, for use on shards.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a blocking instance for startup, before any shard runs. Directory operations run on the calling thread,
    /// which saves the hand-off to the blocking thread (about 50 us for each of thousands of queue directories).
    pub fn starting() -> Self {
        GlommioIo { log: None, blocking: true }
    }

    /// Creates an instance that records its files' writes and syncs in `log`.
    pub fn recording(log: OpLog) -> Self {
        GlommioIo { log: Some(log), blocking: false }
    }

    fn file(&self, kind: Kind, path: Rc<Path>) -> GlommioFile {
        FILES.fetch_add(1, Ordering::Relaxed);
        GlommioFile { kind, synced: OnceCell::new(), path, log: self.log.clone(), blocking: self.blocking }
    }

    /// Runs a blocking call on the executor's blocking thread, or inline during startup.
    async fn run_blocking<R: Send + 'static>(&self, call: impl FnOnce() -> R + Send + 'static) -> R {
        if self.blocking { call() } else { blocking::in_order(call).await }
    }
}

impl Pause for GlommioIo {
    async fn pause(&self, duration: Duration) {
        pause(self.blocking, duration).await;
    }
}

impl Pause for GlommioFile {
    async fn pause(&self, duration: Duration) {
        pause(self.blocking, duration).await;
    }
}

async fn pause(may_block: bool, duration: Duration) {
    if may_block { std::thread::sleep(duration) } else { uringmq_runtime::sleep(duration).await }
}

impl Io for GlommioIo {
    type File = GlommioFile;

    async fn open(&self, path: &Path, how: Open) -> io::Result<GlommioFile> {
        // Make the path absolute, because glommio would resolve a relative path with blocking calls.
        let path: Rc<Path> = std::path::absolute(path)?.into();
        let is_inline = self.blocking && !how.direct;
        if is_inline || Backend::current() == Backend::Epoll {
            let kind = Kind::Plain(PlainFile::open(&path, how, is_inline).await?);
            return Ok(self.file(kind, path));
        }
        let mut options = OpenOptions::new();
        options.read(true).write(how.access != Access::Read);
        match how.access {
            Access::Read | Access::Write => {}
            Access::Create => _ = options.create(true),
            Access::CreateNew => _ = options.create_new(true),
        }
        let pinned = retry(self, async || on_glommio(options.buffered_open(&path)).await.map_err(os_error)).await?;
        let kind = if how.direct { Kind::Direct(on_glommio(as_direct(pinned)).await?) } else { Kind::Buffered(pinned) };
        Ok(self.file(kind, path))
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let dir = dir.to_owned();
        self.run_blocking(move || {
            let mut names = std::fs::read_dir(dir)?
                .map(|entry| entry.map(|e| PathBuf::from(e.file_name())))
                .collect::<io::Result<Vec<_>>>()?;
            names.sort();
            Ok(names)
        })
        .await
    }

    async fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let path = path.to_owned();
        let found = self.run_blocking(move || std::fs::metadata(path)).await?;
        let modified_ms = found.modified().map(ms_since_epoch)?;
        Ok(Metadata { bytes: found.len(), modified_ms, is_dir: found.is_dir() })
    }

    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.run_blocking(move || std::fs::create_dir_all(path)).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.run_blocking(move || std::fs::rename(from, to)).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.run_blocking(move || std::fs::remove_file(path)).await
    }

    async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        self.run_blocking(move || std::fs::remove_dir(path)).await
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = dir.to_owned();
        self.run_blocking(move || std::fs::File::open(dir)?.sync_all()).await
    }

    async fn sync_all(&self, dir: &Path) -> io::Result<()> {
        let dir = dir.to_owned();
        let sync = move || {
            let mut filesystems = BTreeMap::from([(std::fs::metadata(&dir)?.dev(), dir.clone())]);
            for path in std::fs::read_dir(&dir)?.flatten().map(|entry| entry.path()) {
                if let Some(found) = std::fs::metadata(&path).ok().filter(std::fs::Metadata::is_dir) {
                    filesystems.entry(found.dev()).or_insert(path);
                }
            }
            filesystems.values().try_for_each(|dir| {
                let dir = std::fs::File::open(dir)?;
                // SAFETY: the descriptor is open for the whole call, which takes no pointers.
                if unsafe { libc::syncfs(dir.as_raw_fd()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
            })
        };
        // This can take seconds, during which the shard must still create segments and directories.
        match blocking::on_own_thread(sync.clone()).await {
            Ok(synced) => synced,
            Err(_) => self.run_blocking(sync).await,
        }
    }

    async fn set_modified(&self, path: &Path, ms: i64) -> io::Result<()> {
        let path = path.to_owned();
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms.max(0) as u64);
        self.run_blocking(move || std::fs::File::open(path)?.set_modified(time)).await
    }

    /// Probes by moving an empty directory, which a broker that finds it after a crash ignores. If none can be created,
    /// as on a full disk, the rename still detects different mounts: the kernel compares those first.
    async fn same_mount(&self, one: &Path, other: &Path) -> bool {
        const PROBE: &str = ".rename-probe";
        let (from, to) = (one.join(PROBE), other.join(PROBE));
        let _ = self.create_dir(&from).await;
        let renamed = self.rename(&from, &to).await;
        for probe in [from, to] {
            let _ = self.remove_dir(&probe).await; // At most one of them exists.
        }
        !renamed.is_err_and(|e| e.kind() == io::ErrorKind::CrossesDevices)
    }

    fn may_keep_open(&self) -> bool {
        FILES.load(Ordering::Relaxed) <= KEPT_FILES_MAX.load(Ordering::Relaxed)
    }

    async fn space(&self, path: &Path) -> io::Result<Space> {
        let path = path.to_owned();
        self.run_blocking(move || super::space::of(&path)).await
    }

    fn now_ms(&self) -> i64 {
        ms_since_epoch(SystemTime::now())
    }
}

#[derive(Debug)]
enum Kind {
    Direct(DmaFile),
    Buffered(BufferedFile),
    Plain(PlainFile),
}

impl Kind {
    fn is_direct(&self) -> bool {
        match self {
            Kind::Direct(_) => true,
            Kind::Buffered(_) => false,
            Kind::Plain(file) => file.is_direct,
        }
    }

    fn descriptor(&self) -> RawFd {
        match self {
            Kind::Direct(file) => file.as_raw_fd(),
            Kind::Buffered(file) => file.as_raw_fd(),
            Kind::Plain(file) => file.as_raw_fd(),
        }
    }

    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the file owns the descriptor, and stays open while it is borrowed.
        unsafe { BorrowedFd::borrow_raw(self.descriptor()) }
    }

    async fn write_at(&self, at: u64, buf: GlommioBuf) -> (io::Result<usize>, GlommioBuf) {
        match self {
            Kind::Direct(file) => {
                let dma = buf.into_dma(file);
                let wrote = if ring::is_present() {
                    on_ring::write_direct(file.as_raw_fd(), at, dma.clone()).await
                } else {
                    file.write_rc_at(dma.clone(), at).await.map_err(os_error)
                };
                (wrote, GlommioBuf(Memory::Dma(dma)))
            }
            Kind::Buffered(file) if ring::is_present() => {
                let (wrote, bytes) = on_ring::write_buffered(file.as_raw_fd(), at, buf.into_bytes()).await;
                (wrote, GlommioBuf(Memory::Bytes(bytes)))
            }
            // glommio's buffered write consumes its vector, so pass a copy.
            Kind::Buffered(file) => (file.write_at(buf.as_ref().to_vec(), at).await.map_err(os_error), buf),
            Kind::Plain(file) if file.is_direct => {
                let (wrote, pages) = file.write_at(at, buf.into_pages()).await;
                (wrote, GlommioBuf(Memory::Pages(pages)))
            }
            Kind::Plain(file) => {
                let (wrote, bytes) = file.write_at(at, buf.into_bytes()).await;
                (wrote, GlommioBuf(Memory::Bytes(bytes)))
            }
        }
    }

    async fn read_at(&self, at: u64, bytes: usize) -> io::Result<GlommioBuf> {
        Ok(GlommioBuf(match self {
            Kind::Direct(file) if ring::is_present() => {
                Memory::Pages(on_ring::read_direct(file.as_raw_fd(), at, bytes).await?)
            }
            Kind::Buffered(file) if ring::is_present() => {
                Memory::Bytes(on_ring::read_buffered(file.as_raw_fd(), at, bytes).await?)
            }
            Kind::Direct(file) => Memory::Read(file.read_at_aligned(at, bytes).await.map_err(os_error)?),
            Kind::Buffered(file) => Memory::Read(file.read_at(at, bytes).await.map_err(os_error)?),
            Kind::Plain(file) if file.is_direct => Memory::Pages(file.read_direct(at, bytes).await?),
            Kind::Plain(file) => Memory::Bytes(file.read_buffered(at, bytes).await?),
        }))
    }

    async fn datasync(&self) -> io::Result<()> {
        match self {
            Kind::Plain(file) => file.change(std::fs::File::sync_data).await,
            kind if ring::is_present() => on_ring::sync_data(kind.descriptor()).await,
            Kind::Direct(file) => file.fdatasync().await.map_err(os_error),
            Kind::Buffered(file) => file.fdatasync().await.map_err(os_error),
        }
    }

    /// Opens this direct file again, for writes with `O_DSYNC`.
    async fn open_synced(&self) -> io::Result<Kind> {
        if let Kind::Plain(file) = self {
            return file.open_synced().await.map(Kind::Plain);
        }
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(libc::O_DSYNC);
        let opened = on_glommio(options.buffered_open(by_descriptor(self.descriptor()))).await.map_err(os_error)?;
        on_glommio(as_direct(opened)).await.map(Kind::Direct)
    }
}

/// An open file. After it is dropped, its descriptor is closed in the background.
#[derive(Debug)]
pub struct GlommioFile {
    kind: Kind,
    /// A second handle with `O_DSYNC`, opened on the first synchronous write.
    synced: OnceCell<Kind>,
    path: Rc<Path>,
    log: Option<OpLog>,
    blocking: bool,
}

impl Drop for GlommioFile {
    fn drop(&mut self) {
        FILES.fetch_sub(1, Ordering::Relaxed);
    }
}

impl GlommioFile {
    fn note(&self, kind: OpKind, at: u64, bytes: u64) {
        if let Some(log) = &self.log {
            log.note(kind, &self.path, at, bytes);
        }
    }

    /// Returns the `O_DSYNC` handle, opening it on first use. With it, one request replaces a write plus an
    /// `fdatasync`, which would run on a kernel worker. A device that supports FUA needs only one command.
    async fn opened_synced(&self) -> io::Result<&Kind> {
        if self.synced.get().is_none() {
            let opened = retry(self, async || self.kind.open_synced().await).await?;
            let _ = self.synced.set(opened); // A concurrent write may have been first.
        }
        Ok(self.synced.get().expect("set above"))
    }

    /// Makes a blocking call on the file. The call owns its descriptor: it outlives a cancelled caller, and by then the
    /// number of this file's descriptor may belong to another file.
    async fn change(&self, call: impl FnOnce(&std::fs::File) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        if let Kind::Plain(file) = &self.kind {
            return file.change(call).await;
        }
        let file = std::fs::File::from(self.kind.as_fd().try_clone_to_owned()?);
        if self.blocking { call(&file) } else { blocking::in_order(move || call(&file)).await }
    }

    async fn fallocate(&self, mode: i32, from: u64, to: u64) -> io::Result<()> {
        self.change(move |file| {
            // SAFETY: `file` is open for the whole call, which takes no pointers.
            let status = unsafe { libc::fallocate(file.as_raw_fd(), mode, from as i64, (to - from) as i64) };
            if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        })
        .await
    }

    /// Zeroes `from..to` using the `fallocate` mode `how`. Writes zeros instead if the file system does not support
    /// that mode.
    async fn zero(&self, how: i32, from: u64, to: u64) -> io::Result<()> {
        match retry(self, async || self.fallocate(how | libc::FALLOC_FL_KEEP_SIZE, from, to).await).await {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => super::write_zeros(self, from, to).await,
            done => done,
        }
    }
}

impl File for GlommioFile {
    type Buf = GlommioBuf;

    fn buffer(&self, bytes: usize) -> GlommioBuf {
        let mut buf = self.buffer_unzeroed(bytes);
        buf.as_mut().fill(0); // DMA buffers come with the contents of their last use
        buf
    }

    fn buffer_unzeroed(&self, bytes: usize) -> GlommioBuf {
        match &self.kind {
            Kind::Direct(file) if bytes > 0 => GlommioBuf(Memory::Dma(Rc::new(file.alloc_dma_buffer(bytes)))),
            Kind::Plain(file) if file.is_direct => GlommioBuf(Memory::Pages(Pages::unzeroed(bytes))),
            Kind::Direct(_) | Kind::Buffered(_) | Kind::Plain(_) => GlommioBuf(Memory::Bytes(vec![0; bytes])),
        }
    }

    fn cut(&self, buf: GlommioBuf, bytes: usize) -> GlommioBuf {
        match buf.0 {
            Memory::Dma(mut dma) => match Rc::get_mut(&mut dma) {
                Some(own) => {
                    own.trim_to_size(bytes);
                    GlommioBuf(Memory::Dma(dma))
                }
                None => GlommioBuf(Memory::Bytes(dma.as_bytes()[..bytes].to_vec())),
            },
            Memory::Bytes(mut vec) => {
                vec.truncate(bytes);
                GlommioBuf(Memory::Bytes(vec))
            }
            Memory::Pages(mut pages) => {
                pages.truncate(bytes);
                GlommioBuf(Memory::Pages(pages))
            }
            Memory::Read(read) => GlommioBuf(Memory::Bytes(read[..bytes].to_vec())),
        }
    }

    async fn write_at(&self, at: u64, buf: GlommioBuf) -> (io::Result<usize>, GlommioBuf) {
        let is_traced = self.log.is_some() && buf.as_ref().iter().any(|byte| *byte != 0);
        if is_traced {
            self.note(OpKind::WriteStart, at, buf.as_ref().len() as u64);
        }
        let (wrote, buf) = retry_with(self, buf, async |buf| self.kind.write_at(at, buf).await).await;
        if let (Ok(bytes), true) = (&wrote, is_traced) {
            self.note(OpKind::WriteEnd, at, *bytes as u64);
        }
        (wrote, buf)
    }

    async fn write_synced_at(&self, at: u64, buf: GlommioBuf) -> (io::Result<usize>, GlommioBuf) {
        if !self.kind.is_direct() {
            return match self.write_at(at, buf).await {
                (Ok(bytes), buf) => (self.datasync().await.map(|()| bytes), buf),
                failed => failed,
            };
        }
        let file = match self.opened_synced().await {
            Ok(file) => file,
            Err(e) => return (Err(e), buf),
        };
        self.note(OpKind::WriteStart, at, buf.as_ref().len() as u64);
        let (wrote, buf) = retry_with(self, buf, async |buf| file.write_at(at, buf).await).await;
        if let Ok(bytes) = &wrote {
            self.note(OpKind::WriteEnd, at, *bytes as u64);
            self.note(OpKind::SyncStart, 0, 0);
            self.note(OpKind::SyncEnd, 0, 0);
        }
        (wrote, buf)
    }

    async fn read_at(&self, at: u64, bytes: usize) -> io::Result<GlommioBuf> {
        let read = retry(self, async || self.kind.read_at(at, bytes).await).await?;
        store_reads::count(read.as_ref().len());
        Ok(read)
    }

    /// Appends nothing on a filesystem that lacks `RWF_NOWAIT`.
    fn read_cached(&self, ranges: &[(u64, usize)], out: &mut Vec<u8>) {
        if !self.kind.is_direct() {
            let before = out.len();
            super::cached_reads::append(self.kind.descriptor(), ranges, out);
            store_reads::count(out.len() - before);
        }
    }

    fn advise_random(&self) {
        // The call only sets a flag, so it does not block. Reads are correct even if it fails.
        let _ = posix_fadvise(self.kind.as_fd(), 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
    }

    /// On a filesystem without fallocate the file is only lengthened, and gets its blocks when they are written.
    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        // An allocation that fails takes all free blocks first, and would make the saves of small files fail too.
        let added = bytes.saturating_sub(self.len().await?);
        self.change(move |file| super::space::require(file.as_fd(), added)).await?;
        let allocate = async || match &self.kind {
            Kind::Direct(file) => on_glommio(file.pre_allocate(bytes, false)).await.map_err(os_error),
            Kind::Buffered(file) => on_glommio(file.pre_allocate(bytes, false)).await.map_err(os_error),
            Kind::Plain(_) => self.fallocate(0, 0, bytes).await,
        };
        match retry(self, allocate).await {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => self.set_len(bytes.max(self.len().await?)).await,
            done => done,
        }
    }

    async fn set_len(&self, bytes: u64) -> io::Result<()> {
        // glommio's `truncate` would pass a bare descriptor to its blocking thread.
        retry(self, async || self.change(move |file| file.set_len(bytes)).await).await
    }

    /// ext4, XFS and btrfs just mark the range as unwritten extents. On file systems without that support, zeros are
    /// written.
    async fn zero_range(&self, from: u64, to: u64) -> io::Result<()> {
        self.zero(libc::FALLOC_FL_ZERO_RANGE, from, to).await
    }

    async fn punch_hole(&self, from: u64, to: u64) -> io::Result<()> {
        self.zero(libc::FALLOC_FL_PUNCH_HOLE, from, to).await
    }

    async fn len(&self) -> io::Result<u64> {
        // The inode of an open file on a local file system is in memory, so this does not block the shard.
        Ok(nix::sys::stat::fstat(self.kind.as_fd())?.st_size as u64)
    }

    async fn datasync(&self) -> io::Result<()> {
        self.note(OpKind::SyncStart, 0, 0);
        retry(self, async || self.kind.datasync().await).await?;
        self.note(OpKind::SyncEnd, 0, 0);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        self.note(OpKind::SyncStart, 0, 0);
        retry(self, async || self.change(std::fs::File::sync_all).await).await?;
        self.note(OpKind::SyncEnd, 0, 0);
        Ok(())
    }
}

/// Converts an open file to a `DmaFile` without letting glommio probe its device (see the module comment). glommio
/// opens the write end of a pipe, which has no block device and is never polled, and `dup3` then swaps in the real
/// file.
async fn as_direct(file: BufferedFile) -> io::Result<DmaFile> {
    static PIPE: OnceLock<(io::PipeReader, io::PipeWriter)> = OnceLock::new();
    if PIPE.get().is_none() {
        let _ = PIPE.set(io::pipe()?); // Fails harmlessly if another thread set it first.
    }
    let pipe = by_descriptor(PIPE.get().expect("set above").1.as_raw_fd());
    let dma = OpenOptions::new().write(true).dma_open(pipe).await.map_err(os_error)?;
    // SAFETY: `file` owns the descriptor, and is closed only below.
    direct::enable(unsafe { BorrowedFd::borrow_raw(file.as_raw_fd()) })?;
    // SAFETY: both descriptors are owned by files that outlive the call. `dup3` replaces the file that `dma` refers to,
    // which has no I/O in flight.
    if unsafe { libc::dup3(file.as_raw_fd(), dma.as_raw_fd(), libc::O_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    file.close().await.map_err(os_error)?;
    Ok(dma)
}

/// A write buffer, or the result of a read.
#[derive(Debug)]
pub struct GlommioBuf(Memory);

#[derive(Debug)]
enum Memory {
    Bytes(Vec<u8>),
    Dma(Rc<DmaBuffer>),
    Pages(Pages),
    Read(ReadResult),
}

impl GlommioBuf {
    /// Converts to a DMA buffer, copying only if this is not one already.
    fn into_dma(self, file: &DmaFile) -> Rc<DmaBuffer> {
        match self.0 {
            Memory::Dma(dma) => dma,
            other => {
                let from = GlommioBuf(other);
                let mut dma = file.alloc_dma_buffer(from.as_ref().len().max(1));
                dma.trim_to_size(from.as_ref().len());
                dma.as_bytes_mut().copy_from_slice(from.as_ref());
                Rc::new(dma)
            }
        }
    }

    fn into_pages(self) -> Pages {
        if let Memory::Pages(pages) = self.0 {
            return pages;
        }
        let mut pages = Pages::unzeroed(self.as_ref().len());
        pages.as_mut().copy_from_slice(self.as_ref());
        pages
    }

    fn into_bytes(self) -> Vec<u8> {
        if let Memory::Bytes(bytes) = self.0 { bytes } else { self.as_ref().to_vec() }
    }
}

impl AsRef<[u8]> for GlommioBuf {
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            Memory::Bytes(vec) => vec,
            Memory::Dma(dma) => dma.as_bytes(),
            Memory::Pages(pages) => pages.as_ref(),
            Memory::Read(read) => read,
        }
    }
}

impl AsMut<[u8]> for GlommioBuf {
    /// Copies the bytes first if they are shared: a read result, or a buffer that the kernel still holds for a
    /// cancelled write.
    fn as_mut(&mut self) -> &mut [u8] {
        let own = match &mut self.0 {
            Memory::Bytes(_) | Memory::Pages(_) => true,
            Memory::Dma(dma) => Rc::get_mut(dma).is_some(),
            Memory::Read(_) => false,
        };
        if !own {
            self.0 = Memory::Bytes(self.as_ref().to_vec());
        }
        match &mut self.0 {
            Memory::Bytes(vec) => vec,
            Memory::Dma(dma) => Rc::get_mut(dma).expect("not shared, as checked above").as_bytes_mut(),
            Memory::Pages(pages) => pages.as_mut(),
            Memory::Read(_) => unreachable!("replaced by a copy above"),
        }
    }
}

/// Converts a glommio error to an `io::Error`, preserving its `errno`.
fn os_error(e: GlommioError<()>) -> io::Error {
    match e.raw_os_error() {
        Some(number) => io::Error::from_raw_os_error(number),
        None => e.into(),
    }
}

/// Converts `time` to ms since the Unix epoch; negative before 1970.
fn ms_since_epoch(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_millis() as i64,
        Err(before) => -(before.duration().as_millis() as i64),
    }
}
