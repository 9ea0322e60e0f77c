//! The simulated disk: an in-memory file system with seeded faults, for tests and the fault campaign.
//!
//! Durable bytes and pending writes are tracked separately for each 512-byte sector. Syncing a file makes its pending
//! sectors durable, and syncing a directory makes its entries durable. An entry is lost if its directory is not
//! durable.
//!
//! [`SimIo::after_crash`] returns the disk after a power failure: each unsynced sector is either old or new, and each
//! directory keeps a prefix of its unsynced changes. [`SimIo::after_kill`] returns the disk after the process was
//! killed: all completed operations survive. The seed and the order of operations determine every outcome.
mod disk;
mod inode;
mod names;
mod shared;

use super::transient::{Pause, retry};
use super::{ALIGN, Access, File, Io, Metadata, Open, Space};
use disk::{Disk, Interruptions, crashed};
use inode::eio;
use names::{NameChange, Node, ancestors, below, clean, parent};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Sector size in bytes. A sector is written atomically: after a crash it is old or new, never a mix.
pub(crate) const SECTOR: usize = 512;
/// Number of polls after which [`block_on`] assumes that a future is stuck.
const POLLS_MAX: usize = 1_000_000;
/// The faults to inject. Each `*_at` field is a zero-based operation number, counted across the whole disk, and
/// triggers once.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// The operation (see [`SimIo::operations`]) during which the machine crashes. It may take partial effect, and
    /// fails like all later operations.
    pub crash_at: Option<u64>,
    /// Makes every nth write a short write.
    pub short_write_every: Option<u64>,
    pub read_error_at: Option<u64>,
    pub write_error_at: Option<u64>,
    /// The number of the write that stores only some of its sectors and then fails with `ENOSPC`, as can happen with
    /// copy-on-write or quotas.
    pub write_no_space_at: Option<u64>,
    /// The number of the sync that fails. Later syncs skip the affected data unless it is written again. Direct writes
    /// are the exception: a sync after a process restart still persists them.
    pub sync_error_at: Option<u64>,
    /// Disk capacity. An operation that would exceed it fails with `ENOSPC`, unless it is a write that partly fits.
    pub capacity_bytes: Option<u64>,
    /// Each operation is pending once before it completes, so that tasks interleave.
    pub yielding: bool,
}

/// The numbers of reads, writes and syncs started so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    pub reads: u64,
    pub writes: u64,
    pub syncs: u64,
}

impl Faults {
    pub fn none() -> Self {
        Faults::default()
    }
    pub fn crash_at(operation: u64) -> Self {
        Faults { crash_at: Some(operation), ..Faults::default() }
    }
}

/// A handle to a simulated disk. Clones share the same disk.
#[derive(Clone)]
pub struct SimIo {
    disk: Rc<RefCell<Disk>>,
}

/// An open file. It stays usable after being unlinked, as on Unix.
pub struct SimFile {
    disk: Rc<RefCell<Disk>>,
    inode: u64,
    how: Open,
}

impl SimIo {
    pub fn new(seed: u64, faults: Faults) -> Self {
        SimIo { disk: Rc::new(RefCell::new(Disk::new(seed, faults))) }
    }
    /// Calls `watch` before each mutating operation, with a copy of the disk that crashed during that operation. One
    /// test run thus covers every crash point, and the test's state during the callback shows what was acknowledged
    /// before the crash.
    pub fn watch(&self, watch: Rc<dyn Fn(SimIo)>) {
        self.disk.borrow_mut().watch = Some(watch);
    }
    pub fn unwatch(&self) {
        self.disk.borrow_mut().watch = None;
    }
    /// Performs a mutating operation, after passing the watcher a copy of the disk that crashed during it.
    fn operate<T>(disk: &RefCell<Disk>, operation: impl Fn(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        let watch = disk.borrow().watch.clone();
        let has_crashed = disk.borrow().crashed;
        if !has_crashed && let Some(watch) = watch {
            let mut copy = disk.borrow().clone();
            copy.watch = None;
            copy.faults.crash_at = Some(copy.operations);
            let _ = operation(&mut copy); // The result is lost in the crash.
            if copy.crashed {
                watch(SimIo { disk: Rc::new(RefCell::new(copy)) });
            }
        }
        operation(&mut disk.borrow_mut())
    }
    /// Returns the number of mutating operations started so far: writes, syncs, resizes and directory changes.
    pub fn operations(&self) -> u64 {
        self.disk.borrow().operations
    }
    /// Returns the counters that the read, write and sync faults in `Faults` refer to.
    pub fn counts(&self) -> Counts {
        let disk = self.disk.borrow();
        Counts { reads: disk.reads, writes: disk.writes, syncs: disk.syncs }
    }
    /// Replaces the faults to inject. The operation counters are not reset.
    pub fn set_faults(&self, faults: Faults) {
        self.disk.borrow_mut().faults = faults;
    }
    /// Makes the first `failures` attempts of every `nth` read, write or sync fail with `EAGAIN` and `EINTR` in turn.
    /// This describes the kernel, so it outlasts a kill or a crash.
    pub fn interrupt_every(&self, nth: u64, failures: u32) {
        self.disk.borrow_mut().interruptions = Interruptions { nth, failures, requests: 0 };
    }
    #[cfg(test)]
    fn has_crashed(&self) -> bool {
        self.disk.borrow().crashed
    }
    /// Returns a copy of the disk as a power failure would leave it now, with fault injection off.
    pub fn after_crash(&self) -> SimIo {
        self.after_crash_of(0)
    }
    /// Like `after_crash`, with `choice` seeding which unsynced sectors and directory changes survive.
    pub fn after_crash_of(&self, choice: u64) -> SimIo {
        let next = self.copy();
        next.disk.borrow_mut().random ^= choice.wrapping_mul(0xD134_2543_DE82_EF95);
        next.disk.borrow_mut().cut_power();
        next
    }
    /// Returns a copy of the disk as a process kill would leave it, with fault injection off. Unsynced data is visible
    /// but still not durable.
    pub fn after_kill(&self) -> SimIo {
        let next = self.copy();
        next.disk.borrow_mut().restart_process();
        next
    }
    fn copy(&self) -> SimIo {
        let mut disk = self.disk.borrow().clone();
        disk.faults = Faults::none();
        disk.crashed = false;
        disk.operations = 0;
        disk.watch = None;
        disk.drop_unlinked();
        SimIo { disk: Rc::new(RefCell::new(disk)) }
    }
    pub fn set_now_ms(&self, now_ms: i64) {
        self.disk.borrow_mut().now_ms = now_ms;
    }
    pub fn advance_ms(&self, ms: i64) {
        self.disk.borrow_mut().now_ms += ms;
    }
    /// Returns a file's current contents, including unsynced writes, or `None` if it does not exist.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.disk.borrow();
        let Some(Node::File(id)) = disk.live.get(&clean(path)) else { return None };
        let inode = disk.file(*id);
        let mut out = vec![0; inode.bytes as usize];
        inode.read(0, &mut out);
        Some(out)
    }
    /// Durably creates a directory and its parents, for test setup.
    pub fn plant_dir(&self, path: &Path) {
        let path = clean(path);
        let mut disk = self.disk.borrow_mut();
        for dir in ancestors(&path) {
            disk.live.insert(dir.to_owned(), Node::Dir);
            disk.durable.insert(dir.to_owned(), Node::Dir);
        }
    }
    /// Durably creates or replaces a file and its parent directories. Tests use it to set up or corrupt a disk.
    pub fn plant(&self, path: &Path, bytes: &[u8]) {
        let path = clean(path);
        self.plant_dir(Path::new(parent(&path)));
        let mut disk = self.disk.borrow_mut();
        let id = disk.new_inode();
        let inode = disk.inode(id);
        for (i, chunk) in bytes.chunks(SECTOR).enumerate() {
            if chunk.iter().any(|b| *b != 0) {
                inode.patch(i as u64, 0, chunk);
            }
        }
        inode.bytes = bytes.len() as u64;
        inode.make_durable();
        disk.live.insert(path.clone(), Node::File(id));
        disk.durable.insert(path, Node::File(id));
    }
    /// Permanently flips one bit of a file. Returns false if the file or byte does not exist.
    pub fn flip_bit(&self, path: &Path, at: u64, bit: u8) -> bool {
        let mut disk = self.disk.borrow_mut();
        let Some(Node::File(id)) = disk.live.get(&clean(path)).copied() else { return false };
        let inode = disk.inode(id);
        if at >= inode.bytes {
            return false;
        }
        inode.flip(at, bit);
        true
    }
    /// Reads of the sectors of `from..to` fail from now on, until they are written again. False when there is no such
    /// file.
    pub fn make_unreadable(&self, path: &Path, from: u64, to: u64) -> bool {
        let mut disk = self.disk.borrow_mut();
        let Some(Node::File(id)) = disk.live.get(&clean(path)).copied() else { return false };
        disk.inode(id).make_unreadable(from / SECTOR as u64..to.div_ceil(SECTOR as u64));
        true
    }
    /// Makes a file vanish durably, without counting as an operation, to simulate its loss.
    pub fn lose(&self, path: &Path) {
        let mut disk = self.disk.borrow_mut();
        disk.live.remove(&clean(path));
        disk.durable.remove(&clean(path));
    }
    /// Every path, directories included.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.disk.borrow().live.keys().map(PathBuf::from).collect()
    }
    async fn maybe_yield(&self) {
        let yielding = self.disk.borrow().faults.yielding;
        yield_once(yielding).await;
    }
}

impl Io for SimIo {
    type File = SimFile;

    async fn open(&self, path: &Path, how: Open) -> io::Result<SimFile> {
        self.maybe_yield().await;
        let path = clean(path);
        let disk = self.disk.borrow();
        let found = match disk.node(&path) {
            Ok(node) => Some(node),
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            Err(e) => return Err(e),
        };
        let inode = match (found, how.access) {
            (Some(Node::Dir), _) => return Err(io::Error::from_raw_os_error(libc::EISDIR)),
            (Some(Node::File(_)), Access::CreateNew) => return Err(io::Error::from_raw_os_error(libc::EEXIST)),
            (Some(Node::File(id)), _) => id,
            (None, Access::Read | Access::Write) => return Err(disk::not_found()),
            (None, Access::Create | Access::CreateNew) => {
                if disk.node(parent(&path))? != Node::Dir {
                    return Err(io::Error::from_raw_os_error(libc::ENOTDIR));
                }
                drop(disk);
                Self::operate(&self.disk, |disk| {
                    let id = disk.new_inode();
                    disk.change_or_crash(NameChange::Put(path.clone(), Node::File(id))).map(|()| id)
                })?
            }
        };
        Ok(SimFile { disk: self.disk.clone(), inode, how })
    }
    async fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.maybe_yield().await;
        let dir = clean(dir);
        let disk = self.disk.borrow();
        if disk.node(&dir)? != Node::Dir {
            return Err(io::Error::from_raw_os_error(libc::ENOTDIR));
        }
        let names = below(&disk.live, &dir).filter(|(name, _)| !name.contains('/'));
        Ok(names.map(|(name, _)| PathBuf::from(name)).collect())
    }
    async fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.maybe_yield().await;
        let disk = self.disk.borrow();
        Ok(match disk.node(&clean(path))? {
            Node::Dir => Metadata { bytes: 4096, modified_ms: disk.now_ms, is_dir: true },
            Node::File(id) => {
                let inode = disk.file(id);
                Metadata { bytes: inode.bytes, modified_ms: inode.modified_ms, is_dir: false }
            }
        })
    }
    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let path = clean(path);
        let disk = self.disk.borrow();
        let mut missing = Vec::new();
        for dir in ancestors(&path) {
            match disk.node(dir) {
                Ok(Node::Dir) => break,
                Ok(Node::File(_)) => return Err(io::Error::from_raw_os_error(libc::ENOTDIR)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => missing.push(dir.to_owned()),
                Err(e) => return Err(e),
            }
        }
        drop(disk);
        for dir in missing.into_iter().rev() {
            Self::operate(&self.disk, |disk| disk.change_or_crash(NameChange::Put(dir.clone(), Node::Dir)))?;
        }
        Ok(())
    }
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let (from, to) = (clean(from), clean(to));
        Self::operate(&self.disk, |disk| {
            disk.node(&from)?;
            disk.node(parent(&to))?;
            disk.change_or_crash(NameChange::Moved(from.clone(), to.clone()))
        })
    }
    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let path = clean(path);
        Self::operate(&self.disk, |disk| match disk.node(&path)? {
            Node::Dir => Err(io::Error::from_raw_os_error(libc::EISDIR)),
            Node::File(_) => disk.change_or_crash(NameChange::Gone(path.clone())),
        })
    }
    async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let path = clean(path);
        Self::operate(&self.disk, |disk| match disk.node(&path)? {
            Node::File(_) => Err(io::Error::from_raw_os_error(libc::ENOTDIR)),
            Node::Dir if below(&disk.live, &path).next().is_some() => {
                Err(io::Error::from_raw_os_error(libc::ENOTEMPTY))
            }
            Node::Dir => disk.change_or_crash(NameChange::Gone(path.clone())),
        })
    }
    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let dir = clean(dir);
        Self::operate(&self.disk, |disk| {
            if disk.node(&dir)? != Node::Dir {
                return Err(io::Error::from_raw_os_error(libc::ENOTDIR));
            }
            if disk.begin()? {
                return Err(crashed());
            }
            disk.sync_names(&dir);
            Ok(())
        })
    }
    async fn sync_all(&self, dir: &Path) -> io::Result<()> {
        self.maybe_yield().await;
        let dir = clean(dir);
        Self::operate(&self.disk, |disk| {
            disk.node(&dir)?;
            disk.sync_all()
        })
    }
    async fn space(&self, _path: &Path) -> io::Result<Space> {
        self.maybe_yield().await;
        let disk = self.disk.borrow();
        let total_bytes = disk.faults.capacity_bytes.unwrap_or(1 << 40);
        Ok(Space { total_bytes, free_bytes: total_bytes.saturating_sub(disk.used()) })
    }
    fn now_ms(&self) -> i64 {
        self.disk.borrow().now_ms
    }
}

impl SimFile {
    async fn maybe_yield(&self) {
        let yielding = self.disk.borrow().faults.yielding;
        yield_once(yielding).await;
    }
    /// Submits a read, write or sync, which the kernel may first refuse with transient errors.
    async fn submit(&self) -> io::Result<()> {
        self.maybe_yield().await;
        let failures = Cell::new(self.disk.borrow_mut().interruptions.of_next_request());
        let attempt = async || {
            let Some(left) = failures.get().checked_sub(1) else { return Ok(()) };
            failures.set(left);
            Err(io::Error::from_raw_os_error(if left % 2 == 0 { libc::EAGAIN } else { libc::EINTR }))
        };
        retry(self, attempt).await
    }
    fn check(&self, at: u64, bytes: usize) {
        if self.how.direct {
            assert!(at.is_multiple_of(ALIGN as u64), "direct access at {at}");
            assert!(bytes.is_multiple_of(ALIGN), "direct access of {bytes} bytes");
        }
    }
    fn check_writable(&self) -> io::Result<()> {
        if self.how.access == Access::Read { Err(io::Error::from_raw_os_error(libc::EBADF)) } else { Ok(()) }
    }
    fn operate<T>(&self, operation: impl Fn(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        SimIo::operate(&self.disk, operation)
    }
    fn resize(&self, bytes: u64, allocate: bool) -> io::Result<()> {
        self.check_writable()?;
        self.operate(|disk| disk.resize(self.inode, bytes, allocate))
    }
}

/// Other tasks run during a pause, if the disk yields.
impl Pause for SimFile {
    async fn pause(&self, _: Duration) {
        self.maybe_yield().await;
    }
}

impl File for SimFile {
    type Buf = Vec<u8>;

    fn buffer(&self, bytes: usize) -> Vec<u8> {
        vec![0; bytes]
    }
    /// Fills the buffer with non-zero garbage, to expose callers that assume zeros.
    fn buffer_unzeroed(&self, bytes: usize) -> Vec<u8> {
        vec![0xA5; bytes]
    }
    async fn write_at(&self, at: u64, buf: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        self.check(at, buf.len());
        if let Err(e) = self.submit().await.and_then(|()| self.check_writable()) {
            return (Err(e), buf);
        }
        let wrote = self.operate(|disk| {
            if self.how.direct {
                disk.inode(self.inode).written_direct();
            }
            disk.write(self.inode, at, &buf)
        });
        (wrote, buf)
    }
    async fn write_synced_at(&self, at: u64, buf: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        let (wrote, buf) = self.write_at(at, buf).await;
        let Ok(bytes) = wrote else { return (wrote, buf) };
        self.maybe_yield().await;
        let synced = self.operate(|disk| disk.sync_range(self.inode, at, bytes as u64));
        (synced.map(|()| bytes), buf)
    }
    async fn read_at(&self, at: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.check(at, bytes);
        self.submit().await?;
        let mut disk = self.disk.borrow_mut();
        if disk.crashed {
            return Err(crashed());
        }
        let this = disk.reads;
        disk.reads += 1;
        if disk.faults.read_error_at == Some(this) {
            return Err(eio());
        }
        let inode = disk.file(self.inode);
        let there = inode.bytes.saturating_sub(at).min(bytes as u64) as usize;
        inode.check_readable(at, there)?;
        let mut out = vec![0; there];
        inode.read(at, &mut out);
        Ok(out)
    }
    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.maybe_yield().await;
        self.resize(bytes, true)
    }
    async fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.maybe_yield().await;
        self.resize(bytes, false)
    }
    async fn len(&self) -> io::Result<u64> {
        self.maybe_yield().await;
        let disk = self.disk.borrow();
        if disk.crashed { Err(crashed()) } else { Ok(disk.file(self.inode).bytes) }
    }
    async fn datasync(&self) -> io::Result<()> {
        self.submit().await?;
        self.operate(|disk| disk.sync(self.inode))
    }
    async fn sync(&self) -> io::Result<()> {
        self.submit().await?;
        self.operate(|disk| disk.sync(self.inode))
    }
}

/// Yields to other tasks once if `really` is set.
async fn yield_once(really: bool) {
    let mut done = !really;
    std::future::poll_fn(move |cx| {
        if done {
            return Poll::Ready(());
        }
        done = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs a future that uses the simulated disk to completion. Panics if it stays pending, since no external event could
/// wake it.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut cx = Context::from_waker(Waker::noop());
    for _ in 0..POLLS_MAX {
        if let Poll::Ready(out) = future.as_mut().poll(&mut cx) {
            return out;
        }
    }
    panic!("a future on the simulated disk never resolves");
}

#[cfg(test)]
mod tests;
