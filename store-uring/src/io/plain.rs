//! Files that are accessed with blocking system calls: on the thread pool of an epoll executor, or during startup on
//! the calling thread.
#![expect(clippy::disallowed_methods, reason = "these calls go to the pool, or run before the shards start")]
use super::pages::Pages;
use super::{Access, Open, cached_reads, direct};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use uringmq_runtime::blocking::{self, Priority};

#[derive(Debug)]
pub(super) struct PlainFile {
    /// Shared with the calls on the pool, which may outlive this value. `None` only while it is dropped.
    file: Option<Arc<File>>,
    /// Whether the file was opened for direct I/O. Only commit log segments are.
    pub(super) is_direct: bool,
    /// Whether calls run on the calling thread. At startup, thousands of small page cache reads are about ten times
    /// faster this way.
    is_inline: bool,
}

impl PlainFile {
    pub(super) async fn open(path: &Path, how: Open, is_inline: bool) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(how.access != Access::Read);
        match how.access {
            Access::Read | Access::Write => {}
            Access::Create => _ = options.create(true).truncate(false),
            Access::CreateNew => _ = options.create_new(true),
        }
        Self::open_with(options, path, how.direct, is_inline).await
    }

    /// Opens this direct file again, for writes with `O_DSYNC`.
    pub(super) async fn open_synced(&self) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(libc::O_DSYNC);
        Self::open_with(options, &direct::by_descriptor(self.as_raw_fd()), true, self.is_inline).await
    }

    async fn open_with(options: OpenOptions, path: &Path, is_direct: bool, is_inline: bool) -> io::Result<Self> {
        let path = path.to_owned();
        let mut plain = PlainFile { file: None, is_direct, is_inline };
        let open = move || {
            let file = options.open(path)?;
            if is_direct { direct::enable(file.as_fd()).map(|()| file) } else { Ok(file) }
        };
        plain.file = Some(Arc::new(plain.run(plain.write_priority(), open).await?));
        Ok(plain)
    }

    fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("set when the file was opened")
    }

    fn write_priority(&self) -> Priority {
        if self.is_direct { Priority::Log } else { Priority::Normal }
    }

    async fn run<R: Send + 'static>(&self, priority: Priority, call: impl FnOnce() -> R + Send + 'static) -> R {
        if self.is_inline { call() } else { blocking::on_pool(priority, call).await }
    }

    /// Makes a call that writes, resizes or syncs the file.
    pub(super) async fn change<R: Send + 'static>(&self, call: impl FnOnce(&File) -> R + Send + 'static) -> R {
        let file = self.file().clone();
        self.run(self.write_priority(), move || call(&file)).await
    }

    pub(super) async fn write_at<B: AsRef<[u8]> + Send + 'static>(&self, at: u64, buf: B) -> (io::Result<usize>, B) {
        self.change(move |file| (file.write_at(buf.as_ref(), at), buf)).await
    }

    pub(super) async fn read_direct(&self, at: u64, bytes: usize) -> io::Result<Pages> {
        // Allocate here, so that the memory returns to this thread's heap.
        let file = self.file().clone();
        let mut pages = Pages::with_capacity(bytes);
        self.run(Priority::Normal, move || pages.read_from(&file, at, bytes).map(|()| pages)).await
    }

    pub(super) async fn read_buffered(&self, at: u64, bytes: usize) -> io::Result<Vec<u8>> {
        if !self.is_inline {
            let mut read = Vec::new();
            // A copy from the page cache costs less than waking a thread.
            cached_reads::append(self.as_raw_fd(), &[(at, bytes)], &mut read);
            if read.len() == bytes {
                return Ok(read);
            }
        }
        let file = self.file().clone();
        self.run(Priority::Normal, move || {
            let mut read = vec![0; bytes];
            let found = file.read_at(&mut read, at)?;
            read.truncate(found);
            Ok(read)
        })
        .await
    }
}

impl AsRawFd for PlainFile {
    fn as_raw_fd(&self) -> RawFd {
        self.file().as_raw_fd()
    }
}

impl Drop for PlainFile {
    fn drop(&mut self) {
        if !self.is_inline {
            self.file.take().into_iter().for_each(blocking::drop_on_pool);
        }
    }
}
