//! Wraps the simulated disk to inject faults at chosen operations.
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;
use uringmq_store::io::sim::SimIo;
use uringmq_store::io::{File, Io, Metadata, Open, Space};

/// A simulated disk whose writes can be made to fail. With `fault` set to `(n, errno)`, all writes after the next n
/// fail with `errno`.
#[derive(Clone)]
pub(crate) struct Refusing {
    pub disk: SimIo,
    pub fault: Rc<Cell<Option<(u32, i32)>>>,
    /// Number of polls for which an all-zero (warming) write stays in flight.
    pub zeros_take: Rc<Cell<u32>>,
    /// A directory that acts as a mount point: renames into or out of it fail.
    pub mount: Option<PathBuf>,
}

impl Refusing {
    pub(crate) fn new(disk: SimIo) -> Self {
        Refusing { disk, fault: Rc::default(), zeros_take: Rc::default(), mount: None }
    }
}

pub(crate) struct RefusingFile {
    file: <SimIo as Io>::File,
    io: Refusing,
}

impl Io for Refusing {
    type File = RefusingFile;
    async fn open(&self, path: &Path, how: Open) -> io::Result<RefusingFile> {
        Ok(RefusingFile { file: self.disk.open(path, how).await?, io: self.clone() })
    }
    async fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir).await
    }
    async fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.disk.metadata(path).await
    }
    async fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path).await
    }
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if let Some(mount) = &self.mount
            && from.starts_with(mount) != to.starts_with(mount)
        {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        self.disk.rename(from, to).await
    }
    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path).await
    }
    async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path).await
    }
    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir).await
    }
    async fn sync_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_all(dir).await
    }
    async fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path).await
    }
    fn now_ms(&self) -> i64 {
        self.disk.now_ms()
    }
}

/// Yields to other futures once.
async fn yield_once() {
    let mut first = true;
    poll_fn(|_| if std::mem::take(&mut first) { Poll::Pending } else { Poll::Ready(()) }).await;
}

impl File for RefusingFile {
    type Buf = <<SimIo as Io>::File as File>::Buf;
    fn buffer(&self, bytes: usize) -> Self::Buf {
        self.file.buffer(bytes)
    }
    async fn write_at(&self, at: u64, buf: Self::Buf) -> (io::Result<usize>, Self::Buf) {
        let bytes: &[u8] = buf.as_ref();
        if bytes.iter().all(|byte| *byte == 0) {
            for _ in 0..self.io.zeros_take.get() {
                yield_once().await;
            }
        }
        match self.io.fault.get() {
            Some((0, number)) => return (Err(io::Error::from_raw_os_error(number)), buf),
            Some((left, number)) => self.io.fault.set(Some((left - 1, number))),
            None => {}
        }
        self.file.write_at(at, buf).await
    }
    async fn read_at(&self, at: u64, bytes: usize) -> io::Result<Self::Buf> {
        self.file.read_at(at, bytes).await
    }
    async fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes).await
    }
    async fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes).await
    }
    async fn len(&self) -> io::Result<u64> {
        self.file.len().await
    }
    async fn datasync(&self) -> io::Result<()> {
        self.file.datasync().await
    }
    async fn sync(&self) -> io::Result<()> {
        self.file.sync().await
    }
}
