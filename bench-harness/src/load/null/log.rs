//! `bench null --write FILE`: a server that only responds after a direct write, with no record encoding, checksum,
//! queue or index. The disk does only the work that any log requires. Short writes go to blocks that are already
//! written (the first 1/32 of the file), and long writes go to new blocks (the rest); both regions wrap around. Two
//! writes run concurrently when much data is waiting, and a sync follows each MiB.
use crate::support::error::BenchError;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use uringmq_remoting::connection::Conn;
use uringmq_runtime::{spawn_local, yield_to_io};
use uringmq_store::io::glommio::{GlommioFile, GlommioIo};
use uringmq_store::io::{Access, File, Io, Open, write_whole};

const BLOCK_BYTES: usize = 4096;
/// A second, concurrent write starts once this many bytes are pending.
const SECOND_WRITE_BYTES: usize = 64 * 1024;
/// Writes of at least this size go to the region that was not written in advance.
const LONG_BYTES: usize = 32 * 1024;
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// A send that waits for its write.
struct Waiter {
    conn: Rc<Conn>,
    sent: super::Sent,
    bytes: usize,
}

/// A region of the file in which the write position wraps around.
struct Ring {
    range: Range<u64>,
    at: Cell<u64>,
}

impl Ring {
    fn new(range: Range<u64>) -> Self {
        Ring { at: Cell::new(range.start), range }
    }

    /// Advances the position by `bytes`, and returns the offset of the block in which those bytes begin.
    fn take(&self, bytes: u64) -> u64 {
        let at = Some(self.at.get()).filter(|at| at + bytes <= self.range.end).unwrap_or(self.range.start);
        self.at.set(at + bytes);
        at - at % BLOCK_BYTES as u64
    }
}

pub(super) struct Log {
    file: GlommioFile,
    written: Ring,
    new: Ring,
    /// Bytes written since the last sync began, or `None` if every write is synced.
    unsynced: Cell<Option<usize>>,
    syncing: Cell<bool>,
    bytes: RefCell<Vec<u8>>,
    waiters: RefCell<Vec<Waiter>>,
    writing: Cell<u8>,
}

impl Log {
    /// Creates a file of `mib` MiB at `path`, which must not exist. With `sync`, each write is durable when it
    /// completes.
    pub(super) async fn make(path: &Path, mib: u32, sync: bool) -> Result<Rc<Log>, BenchError> {
        let (written_end, end) = (u64::from(mib / 32) << 20, u64::from(mib) << 20);
        let made = async {
            let mut file = std::fs::File::create_new(path)?;
            let zeros = vec![0; 1 << 20];
            (0..mib / 32).try_for_each(|_| file.write_all(&zeros))?;
            file.sync_all()?;
            // SAFETY: the file stays open for the whole call, which takes no pointers.
            unsafe { libc::posix_fadvise(std::os::fd::AsRawFd::as_raw_fd(&file), 0, 0, libc::POSIX_FADV_DONTNEED) };
            let file = GlommioIo::new().open(path, Open { access: Access::Write, direct: true }).await?;
            file.allocate(end).await?;
            io::Result::Ok(file)
        };
        Ok(Rc::new(Log {
            file: made.await.map_err(BenchError::io(format!("creating {}", path.display())))?,
            written: Ring::new(0..written_end),
            new: Ring::new(written_end..end),
            unsynced: Cell::new((!sync).then_some(0)),
            syncing: Cell::default(),
            bytes: RefCell::default(),
            waiters: RefCell::default(),
            writing: Cell::default(),
        }))
    }

    pub(super) fn append(self: &Rc<Self>, conn: &Rc<Conn>, sent: super::Sent, parts: [&[u8]; 2]) {
        let bytes = parts.iter().map(|part| part.len()).sum();
        for part in &parts {
            self.bytes.borrow_mut().extend_from_slice(part);
        }
        conn.hold(bytes);
        self.waiters.borrow_mut().push(Waiter { conn: conn.clone(), sent, bytes });
        if self.is_due(self.writing.get()) {
            self.writing.set(self.writing.get() + 1);
            spawn_local(self.clone().write_while_due()).detach();
        }
    }

    fn is_due(&self, other_writes: u8) -> bool {
        match other_writes {
            0 => !self.waiters.borrow().is_empty(),
            1 => self.bytes.borrow().len() >= SECOND_WRITE_BYTES,
            _ => false,
        }
    }

    async fn write_while_due(self: Rc<Self>) {
        // A spawned task runs at once. Yield, so that the connection's remaining frames join this write.
        futures_lite::future::yield_now().await;
        while self.is_due(self.writing.get() - 1) {
            let waiters = self.waiters.take();
            let written = self.write().await;
            for Waiter { conn, sent, bytes } in waiters {
                conn.release(bytes);
                sent.answer(&conn, written.as_ref().err());
            }
            if self.unsynced.get() >= Some(UNSYNCED_BYTES_MAX) && !self.syncing.replace(true) {
                spawn_local(self.clone().sync()).detach();
            }
            if self.writing.get() == 1 && self.is_due(0) {
                yield_to_io().await; // Like the broker, read more requests first to get fewer, larger writes.
            }
        }
        self.writing.set(self.writing.get() - 1);
    }

    async fn sync(self: Rc<Self>) {
        self.unsynced.set(Some(0));
        if let Err(e) = self.file.datasync().await {
            eprintln!("sync: {e}");
        }
        self.syncing.set(false);
    }

    async fn write(&self) -> io::Result<()> {
        let used = self.bytes.borrow().len();
        let whole = used.max(1).next_multiple_of(BLOCK_BYTES);
        let mut buffer = self.file.buffer_unzeroed(whole);
        buffer.as_mut()[..used].copy_from_slice(&self.bytes.borrow());
        buffer.as_mut()[used..].fill(0);
        self.bytes.borrow_mut().clear();
        let at = if used < LONG_BYTES { self.written.take(used as u64) } else { self.new.take(whole as u64) };
        self.unsynced.update(|unsynced| Some(unsynced? + used));
        write_whole(&self.file, (at, self.unsynced.get().is_none()), buffer).await.0
    }
}
