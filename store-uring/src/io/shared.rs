//! Memory that outlives the process but not the machine: in production a mapped file on tmpfs. The calls block, and are
//! made only while the store is opened or closed.
#![expect(clippy::disallowed_methods, reason = "runs only while the store opens or closes")]
use crate::io::glommio::GlommioIo;
use memmap2::{MmapMut, MmapOptions};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A region of shared memory. Completed writes survive a kill of the process.
pub trait Region {
    fn bytes(&self) -> usize;
    fn read(&self, at: usize, out: &mut [u8]);
    fn write(&mut self, at: usize, bytes: &[u8]);
    /// Atomically stores a little-endian `value` at the 8-byte aligned position `at`, ordered after all earlier writes.
    fn publish(&mut self, at: usize, value: u64);
}

/// Creates, opens and removes shared memory regions. Each region is named by a path and belongs to one store.
pub trait SharedMemory {
    /// Creates a zeroed region in `dir`, accessible only to the current user.
    fn create_region(&self, dir: &Path, store_root: &Path, bytes: usize) -> io::Result<(PathBuf, Box<dyn Region>)>;
    /// Opens an existing region. Returns `None` if it no longer exists or belongs to another store, as when
    /// `store_root` is a copy.
    fn open_region(&self, path: &Path, store_root: &Path) -> io::Result<Option<Box<dyn Region>>>;
    fn remove_region(&self, path: &Path) -> io::Result<()>;
}

struct Mapped(MmapMut);

impl Mapped {
    fn of(file: &File) -> io::Result<Box<dyn Region>> {
        // SAFETY: only the store's owner can open the file, and only the holder of the store's lock does. So nobody
        // else changes or truncates it while it is mapped.
        Ok(Box::new(Mapped(unsafe { MmapOptions::new().populate().map_mut(file) }?)))
    }
}

impl Region for Mapped {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn read(&self, at: usize, out: &mut [u8]) {
        out.copy_from_slice(&self.0[at..at + out.len()]);
    }

    fn write(&mut self, at: usize, bytes: &[u8]) {
        self.0[at..at + bytes.len()].copy_from_slice(bytes);
    }

    fn publish(&mut self, at: usize, value: u64) {
        let word = self.0[at..at + 8].as_mut_ptr().cast::<u64>();
        assert!(word.is_aligned(), "position {at} is not 8-byte aligned");
        // SAFETY: the eight bytes are inside the mapping, aligned, and borrowed exclusively for this call.
        unsafe { AtomicU64::from_ptr(word) }.store(value.to_le(), Ordering::SeqCst);
    }
}

/// Identifies a store's root directory. These values are part of a shared memory file's name, so that a broker started
/// on a copy of the store does not use the original's shared memory.
struct StoreIdentity {
    device: String,
    inode: String,
    path_crc: String,
}

impl StoreIdentity {
    const PREFIX: &str = "uringmq-ring-";

    fn of(store_root: &Path) -> io::Result<Self> {
        let root = std::fs::metadata(store_root)?;
        let path = std::fs::canonicalize(store_root)?;
        Ok(StoreIdentity {
            device: format!("{:x}", root.dev()),
            inode: format!("{:x}", root.ino()),
            path_crc: format!("{:08x}", crc32fast::hash(path.as_os_str().as_encoded_bytes())),
        })
    }

    fn new_region_name(&self) -> String {
        format!("{}{}-{}-{}-{:016x}", Self::PREFIX, self.device, self.inode, self.path_crc, fastrand::u64(..))
    }

    /// Whether `region` was created for this store. The inode must match, and so must either the device or the path: a
    /// remount can change the device number, and a rename changes the path. Names created by release 42f71ec have a
    /// random value where the path checksum is.
    fn owns(&self, region: &Path) -> bool {
        let name = region.file_name().and_then(|name| name.to_str()?.strip_prefix(Self::PREFIX)).unwrap_or_default();
        let [device, inode, path_crc, ..] = Vec::from_iter(name.split('-'))[..] else { return false };
        inode == self.inode && (device == self.device || path_crc == self.path_crc)
    }
}

impl SharedMemory for GlommioIo {
    fn create_region(&self, dir: &Path, store_root: &Path, bytes: usize) -> io::Result<(PathBuf, Box<dyn Region>)> {
        // Require tmpfs. A disk-backed mapping would stall the writer during writeback, and a machine crash would leave
        // it partly written.
        if statfs(dir)?.filesystem_type() != TMPFS_MAGIC {
            return Err(io::Error::new(ErrorKind::Unsupported, "not on tmpfs"));
        }
        let path = std::path::absolute(dir)?.join(StoreIdentity::of(store_root)?.new_region_name());
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        // With all pages allocated, a full tmpfs cannot end the process with SIGBUS later.
        let allocated = nix::fcntl::posix_fallocate(&file, 0, bytes as i64);
        match allocated.map_err(io::Error::from).and_then(|()| Mapped::of(&file)) {
            Ok(region) => Ok((path, region)),
            Err(e) => {
                let _ = std::fs::remove_file(&path); // Best-effort cleanup; report the original error.
                Err(e)
            }
        }
    }

    fn open_region(&self, path: &Path, store_root: &Path) -> io::Result<Option<Box<dyn Region>>> {
        if !StoreIdentity::of(store_root)?.owns(path) {
            return Ok(None);
        }
        let file = match OpenOptions::new().read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(path) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        // Check the owner and mode, because after a reboot any user could have created a file with this name.
        let found = file.metadata()?;
        let owners = [nix::unistd::geteuid().as_raw(), std::fs::metadata(store_root)?.uid()];
        if !found.is_file() || found.mode() & 0o077 != 0 || !owners.contains(&found.uid()) {
            return Err(io::Error::new(ErrorKind::PermissionDenied, "not a private file of this user (mode 0600)"));
        }
        Mapped::of(&file).map(Some)
    }

    fn remove_region(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }
}
