//! Checks the host once, before any shard starts: the open-file limit, the store lock, and direct I/O. Each error is
//! one sentence that includes the remedy. Also finds the core that handles the disk's interrupts. The writer performs
//! best on that core, because completions of direct writes run there.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start")]
use std::ffi::CString;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thiserror::Error;
use uringmq_base::private;
use uringmq_broker_rules::findings::{Findings, Level};
use uringmq_config::io_backend::IoBackend;
use uringmq_config::log_dirs::LogDirs;
use uringmq_monitor::host;
use uringmq_proto::store_files;
use uringmq_runtime::limits;
use uringmq_store::StoreConfig;
use uringmq_store::commit_log::known_dirs;
use uringmq_store::io::direct::{self, MemoryFilesystem};
use uringmq_store::state::lock::StoreLock;

/// The open-file limit below which startup warns. A busy broker needs this many for connections, segments and queue
/// files.
const OPEN_FILES_WANTED: u64 = 4096;
const DIRECT_BYTES: usize = 4096;

/// A problem with the host that prevents startup.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(
        "{path} cannot be used for the store: {source}; set storePathRootDir (a node's --dir), and storePathCommitLog if used, to a directory that \
         this user can write to"
    )]
    Directory { path: PathBuf, source: io::Error },
    #[error(
        "{path} is on a filesystem without direct I/O (O_DIRECT): {source}; put the store on ext4, xfs or another disk filesystem"
    )]
    NoDirectIo { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Store(#[from] uringmq_store::StoreError),
}

/// The result of successful startup checks.
#[derive(Debug)]
pub(crate) struct Checked {
    /// Held as long as the broker runs.
    pub lock: StoreLock,
    /// Non-fatal problems for the caller to log.
    pub warnings: Vec<String>,
}

/// Locks the store and creates its directories. If a previously used commit log directory is missing, it fails before
/// creating any of them. Also returns a warning for each filesystem on which writes will be buffered.
pub(crate) fn prepare_store(
    choice: IoBackend,
    root: &Path,
    log_dirs: &LogDirs,
) -> Result<(Checked, Vec<String>), StartError> {
    let mut checked = lock_store(root)?;
    known_dirs::verify_blocking(root, log_dirs)?; // recovery logs the warnings
    let (mut devices, mut buffered) = (Vec::new(), Vec::new());
    for dir in std::iter::once(root).chain(log_dirs.all().iter().map(PathBuf::as_path)) {
        let Some(warning) = buffered_writes(choice, dir)? else { continue };
        let device = fs::metadata(dir).map_err(|source| StartError::Directory { path: dir.to_owned(), source })?.dev();
        if !devices.contains(&device) {
            devices.push(device);
            buffered.push(warning);
        }
    }
    direct::keep_buffered(devices);
    // Verify again, because two paths may resolve to the same newly created directory.
    known_dirs::verify_blocking(root, log_dirs)?;
    checked.lock.include(log_dirs.all())?;
    // The umask covers only new files, not those that a copy or another broker has left.
    for dir in store_files::folders(root).chain(log_dirs.all().iter().cloned()) {
        if let Err(error) = private::close(&dir) {
            checked.warnings.push(format!("every user of this host can read {}: chmod failed: {error}", dir.display()));
        }
    }
    Ok((checked, buffered))
}

fn lock_store(root: &Path) -> Result<Checked, StartError> {
    let warnings = Vec::from_iter(open_files());
    let lock = uringmq_store::state::lock::lock(root).map_err(|error| match error {
        uringmq_store::StoreError::File { source, .. } => StartError::Directory { path: root.to_owned(), source },
        other => other.into(),
    })?;
    uringmq_store::recovery::rocksdb::check(root)?;
    Ok(Checked { lock, warnings })
}

/// Raises the soft open-file limit to the hard limit. Returns a warning if it is still low.
pub fn open_files() -> Option<String> {
    let limit = limits::get(libc::RLIMIT_NOFILE);
    let want = limit.map_or(OPEN_FILES_WANTED, |limit| limit.rlim_max.max(limit.rlim_cur));
    match limits::raise(libc::RLIMIT_NOFILE, want) {
        Ok(files) if files < OPEN_FILES_WANTED => Some(format!(
            "only {files} files may be open at once; raise the limit to {OPEN_FILES_WANTED} or more (ulimit -n, LimitNOFILE= in a systemd unit)"
        )),
        Ok(_) => None,
        Err(error) => Some(format!("failed to read the open-file limit: {error}")),
    }
}

/// Creates `dir`, and returns a warning if writes to it will be buffered. Fails if `choice` does not allow that.
pub fn buffered_writes(choice: IoBackend, dir: &Path) -> Result<Option<String>, StartError> {
    match direct_io(dir) {
        Err(why @ StartError::NoDirectIo { .. }) if choice.allows_buffered_writes() => {
            let is_in_memory = MemoryFilesystem::of(dir).is_ok_and(|found| found.is_some());
            let loss = if is_in_memory { ". It is in memory, so the store is lost on reboot" } else { "" };
            Ok(Some(format!("using buffered writes: {why}{loss}")))
        }
        checked => checked,
    }
}

/// Creates `dir` and checks that it supports `O_DIRECT` writes. Returns a warning for tmpfs, where writes are buffered
/// and lost on reboot.
pub(crate) fn direct_io(dir: &Path) -> Result<Option<String>, StartError> {
    let directory = |source| StartError::Directory { path: dir.to_owned(), source };
    fs::create_dir_all(dir).map_err(directory)?;
    let name = CString::new(dir.as_os_str().as_bytes()).map_err(|error| directory(error.into()))?;
    if MemoryFilesystem::of(dir).map_err(directory)? == Some(MemoryFilesystem::Tmpfs) {
        return Ok(Some(format!(
            "{} is in memory (tmpfs): writes are buffered and will be lost on reboot or power failure",
            dir.display()
        )));
    }
    match write_direct(&name) {
        Ok(()) => Ok(None),
        Err(source) if direct::is_unsupported(&source) => Err(StartError::NoDirectIo { path: dir.to_owned(), source }),
        // Start even on a full disk: stored messages are still readable, and retention will free space.
        Err(source) if matches!(source.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)) => Ok(None),
        Err(source) => Err(directory(source)),
    }
}

/// Returns a warning if `dir` is on a filesystem that allocates new blocks for every write.
pub fn copy_on_write(dir: &Path) -> Option<String> {
    let filesystem = direct::copy_on_write_filesystem(dir)?;
    Some(format!(
        "{} is on {filesystem}, which allocates new blocks for every write, so sends take longer; put the commit log on XFS or ext4",
        dir.display()
    ))
}

/// Writes no zeros ahead of the log on a filesystem where the appends would not reuse their blocks, and reports it.
pub(super) fn adapt_to_filesystem(store: &mut StoreConfig, log_dirs: &LogDirs, findings: &Findings) {
    if let Some(warning) = log_dirs.writable().iter().find_map(|dir| copy_on_write(dir)) {
        store.warm_ahead_bytes = 0;
        findings.set("filesystem", Level::Warning, warning);
    }
}

/// Writes one aligned block with `O_DIRECT` to an unnamed file, so that nothing is left in the store.
fn write_direct(dir: &CString) -> io::Result<()> {
    #[repr(align(4096))]
    struct Block([u8; DIRECT_BYTES]);
    let block = Block([0; DIRECT_BYTES]);
    let file = open_unnamed(dir, libc::O_RDWR | libc::O_DIRECT | libc::O_CLOEXEC)?;
    // SAFETY: the block is readable for its length and lives through the call.
    let wrote = unsafe { libc::pwrite(file.as_raw_fd(), block.0.as_ptr().cast(), DIRECT_BYTES, 0) };
    match usize::try_from(wrote) {
        Ok(DIRECT_BYTES) => Ok(()),
        // The kernel reports a full disk only if none of the bytes fit.
        Ok(_) => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
        Err(_) => Err(io::Error::last_os_error()),
    }
}

/// Opens an unnamed file in `dir`. Without `O_TMPFILE` support, creates a file and unlinks it immediately.
fn open_unnamed(dir: &CString, flags: i32) -> io::Result<OwnedFd> {
    let open = |path: &CString, flags| {
        // SAFETY: `path` is a C string, and the mode argument that `O_TMPFILE` and `O_CREAT` require is passed.
        match unsafe { libc::open(path.as_ptr(), flags, 0o600) } {
            // SAFETY: `open` just returned this descriptor, so it is open and has no other owner.
            fd if fd >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(fd) }),
            _ => Err(io::Error::last_os_error()),
        }
    };
    match open(dir, flags | libc::O_TMPFILE) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EISDIR)) => {
            let path = Path::new(std::ffi::OsStr::from_bytes(dir.as_bytes())).join(".uringmq-direct-probe");
            let name = CString::new(path.as_os_str().as_bytes())?;
            let file = open(&name, flags | libc::O_CREAT);
            let _ = fs::remove_file(&path); // best effort: the probe file holds no data
            file
        }
        other => other,
    }
}

/// Returns the core that handles the interrupts of the block device holding `path`. `None` if several cores do, or the
/// device is unknown.
pub(crate) fn disk_interrupt_cpu(path: &Path) -> Option<usize> {
    let interrupts = fs::read_to_string("/proc/interrupts").ok()?;
    let affinity = |irq: &str| fs::read_to_string(format!("/proc/irq/{irq}/effective_affinity_list")).ok();
    interrupt_cpu(&interrupts, &interrupt_prefix(&only_disk(path)?)?, affinity)
}

/// Returns the NUMA node of the block device that holds `path`, or will hold it once it is created.
pub(super) fn disk_node(path: &Path) -> Option<usize> {
    host::numa_node_of(&only_disk(path)?)
}

/// Returns the sysfs directory of the disk that holds `path`, if that is exactly one.
fn only_disk(path: &Path) -> Option<PathBuf> {
    let [disk] = host::disks_holding(path).try_into().ok()?;
    Some(disk)
}

/// Derives the name prefix of a disk's queue interrupts from its sysfs directory: `.../virtio1/block/vda/vda1` gives
/// `virtio1-req.`, and `.../nvme/nvme0/nvme0n1` gives `nvme0q`.
fn interrupt_prefix(dir: &Path) -> Option<String> {
    let names: Vec<&str> = dir.components().filter_map(|part| part.as_os_str().to_str()).collect();
    let numbered = |name: &&&str, kind: &str| {
        name.strip_prefix(kind).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit()))
    };
    if let Some(virtio) = names.iter().find(|name| numbered(name, "virtio")) {
        return Some(format!("{virtio}-req."));
    }
    names.iter().find(|name| numbered(name, "nvme")).map(|nvme| format!("{nvme}q"))
}

/// Returns the core that handles all interrupts named `prefix` plus a queue number, if it is a single core. NVMe's
/// admin queue 0 is ignored. An interrupt's core is its effective affinity if that is one core, and otherwise the core
/// with the highest count.
fn interrupt_cpu(table: &str, prefix: &str, affinity: impl Fn(&str) -> Option<String>) -> Option<usize> {
    let mut lines = table.lines();
    let cpus: Vec<usize> =
        lines.next()?.split_whitespace().map(|name| name.strip_prefix("CPU")?.parse().ok()).collect::<Option<_>>()?;
    let mut found: Option<usize> = None;
    for line in lines {
        let queue = line
            .split_whitespace()
            .last()
            .and_then(|name| name.strip_prefix(prefix))
            .and_then(|n| n.parse::<u32>().ok());
        if queue.is_none() || (queue == Some(0) && prefix.starts_with("nvme")) {
            continue;
        }
        let (irq, rest) = line.trim_start().split_once(':')?;
        let counts = cpus.iter().zip(rest.split_whitespace().map(|count| count.parse::<u64>().unwrap_or(0)));
        let most = counts.filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count).map(|(cpu, _)| *cpu);
        let cpu = affinity(irq).and_then(|list| list.trim().parse().ok()).or(most);
        match (found, cpu) {
            (_, None) => continue, // this queue has had no interrupts
            (Some(before), Some(cpu)) if before != cpu => return None,
            _ => found = cpu,
        }
    }
    found
}

#[cfg(test)]
mod tests;
