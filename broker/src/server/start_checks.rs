//! Checks the host once, before any shard starts: io_uring, locked memory, the open-file limit, a filesystem with
//! direct I/O, and the store lock. Each error is one sentence that includes the remedy. Also finds the core that
//! handles the disk's interrupts. The writer performs best on that core, because completions of direct writes run
//! there.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub use crate::server::locked_memory::IO_MEMORY_BYTES;

use crate::base::machine;
use crate::server::locked_memory;
use std::ffi::CString;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thiserror::Error;
use uringmq_store::commit_log::dirs::LogDirs;
use uringmq_store::commit_log::known_dirs;
use uringmq_store::lock::StoreLock;

/// The oldest supported Linux version. glommio opens files with an io_uring `statx` of `/proc/self/fd/N`, which older
/// kernels do not resolve.
const KERNEL_MIN: (u32, u32) = (5, 12);
/// The open-file limit below which startup warns. A busy broker needs this many for connections, segments and queue
/// files.
const OPEN_FILES_WANTED: u64 = 4096;
const DIRECT_BYTES: usize = 4096;
const TMPFS_MAGIC: i64 = 0x0102_1994;

/// A problem with the host that prevents startup.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(
        "io_uring is missing or too old in this kernel ({release}); run on Linux 5.12 or newer, built with CONFIG_IO_URING"
    )]
    NoIoUring { release: String },
    #[error(
        "io_uring is forbidden by the setting kernel.io_uring_disabled = {value}; allow it with: sysctl -w kernel.io_uring_disabled=0"
    )]
    IoUringDisabled { value: u8 },
    #[error(
        "io_uring is forbidden by a seccomp profile, as Docker's and containerd's default one does; run the container with the profile \
         in deploy/, or with --security-opt seccomp=unconfined"
    )]
    IoUringFiltered,
    #[error(
        "io_uring cannot be set up: {0}; see whether a security module or the memory limit of this process forbids it"
    )]
    IoUring(#[source] io::Error),
    #[error(
        "the locked-memory limit is {limit_bytes} bytes and {executors} executors need {need_bytes}; raise it (ulimit -l {need_kib}, \
         LimitMEMLOCK={need_bytes} in a systemd unit, --ulimit memlock={need_bytes} for Docker) or set fewer shards"
    )]
    LockedMemory { limit_bytes: u64, need_bytes: u64, need_kib: u64, executors: usize },
    #[error(
        "{path} cannot be used for the store: {source}; set storePathRootDir, and storePathCommitLog if used, to a directory that \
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
pub struct Checked {
    /// Held as long as the broker runs.
    pub lock: StoreLock,
    /// Non-fatal problems for the caller to log.
    pub warnings: Vec<String>,
}

/// Runs all startup checks, most fundamental first, and raises resource limits where permitted. `executors` is the
/// number that this process will run. `root` and `other_dirs` are the store's directories.
pub fn check(executors: usize, root: &Path, other_dirs: &[&Path]) -> Result<Checked, StartError> {
    io_uring()?;
    let mut warnings: Vec<String> = locked_memory(executors)?.into_iter().chain(open_files()).collect();
    let lock = uringmq_store::lock::lock(root)?;
    uringmq_store::rocksdb_tables::check(root)?;
    for dir in std::iter::once(root).chain(other_dirs.iter().copied()) {
        warnings.extend(direct_io(dir)?);
    }
    Ok(Checked { lock, warnings })
}

/// As [`check`], for a store with these commit log directories. If a previously used directory is missing, it fails
/// before creating any of them.
pub fn check_store(executors: usize, root: &Path, log_dirs: &LogDirs) -> Result<Checked, StartError> {
    let mut checked = check(executors, root, &[])?;
    known_dirs::verify_blocking(root, log_dirs)?; // recovery logs the warnings
    for dir in log_dirs.all() {
        checked.warnings.extend(direct_io(dir)?);
    }
    // Verify again, because two paths may resolve to the same newly created directory.
    known_dirs::verify_blocking(root, log_dirs)?;
    Ok(checked)
}

/// Checks that io_uring is usable, by creating and closing a small ring.
pub fn io_uring() -> Result<(), StartError> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let release = read("/proc/sys/kernel/osrelease").trim().to_owned();
    if is_too_old(&release) {
        return Err(StartError::NoIoUring { release });
    }
    let mut params = [0u8; 120]; // struct io_uring_params, all zero: no options
    // SAFETY: the call reads and writes 120 bytes, which is the size of `params`.
    let fd = unsafe { libc::syscall(libc::SYS_io_uring_setup, 2u32, params.as_mut_ptr()) };
    if fd >= 0 {
        // SAFETY: the kernel just returned this descriptor, so it is open and has no other owner.
        drop(unsafe { OwnedFd::from_raw_fd(fd as i32) });
        return Ok(());
    }
    let error = io::Error::last_os_error();
    let disabled = read("/proc/sys/kernel/io_uring_disabled").trim().parse().ok();
    let filtered =
        read("/proc/thread-self/status").lines().any(|line| line.starts_with("Seccomp:") && line.ends_with('2'));
    Err(diagnose(error, disabled, filtered, &release))
}

/// Whether the kernel release is older than `KERNEL_MIN`. False if it cannot be parsed.
fn is_too_old(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|version| version < KERNEL_MIN)
}

/// Determines why `io_uring_setup` failed. `disabled` is the sysctl `kernel.io_uring_disabled`, which exists on Linux
/// 6.6 and newer if io_uring is built in. `filtered` means that this thread has a seccomp filter; some profiles return
/// `ENOSYS`, like an old kernel.
fn diagnose(error: io::Error, disabled: Option<u8>, filtered: bool, release: &str) -> StartError {
    match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), Some(value)) if value > 0 => StartError::IoUringDisabled { value },
        (Some(libc::EPERM | libc::EACCES), _) if filtered => StartError::IoUringFiltered,
        (Some(libc::ENOSYS), _) if filtered => StartError::IoUringFiltered,
        (Some(libc::ENOSYS), _) => StartError::NoIoUring { release: release.to_owned() },
        _ => StartError::IoUring(error),
    }
}

/// Raises the soft limit of `resource` towards `want`, and the hard limit too if permitted. Returns the resulting soft
/// limit.
fn raise_limit(resource: libc::__rlimit_resource_t, want: u64) -> io::Result<u64> {
    let limit = machine::limit(resource)?;
    if limit.rlim_cur >= want {
        return Ok(limit.rlim_cur);
    }
    for max in [limit.rlim_max.max(want), limit.rlim_max] {
        let raised = libc::rlimit { rlim_cur: want.min(max), rlim_max: max };
        if machine::set_limit(resource, raised) {
            return Ok(raised.rlim_cur);
        }
    }
    Ok(limit.rlim_cur)
}

/// Raises the locked-memory limit, and fails if the executors' rings do not fit. Returns a warning if their registered
/// buffers do not fit.
pub fn locked_memory(executors: usize) -> Result<Option<String>, StartError> {
    let executors = executors.max(1);
    let (need_bytes, wanted_bytes) = (locked_memory::needed_bytes(executors), locked_memory::wanted_bytes(executors));
    let limit_bytes = raise_limit(libc::RLIMIT_MEMLOCK, wanted_bytes).map_err(StartError::IoUring)?;
    let limit_bytes = locked_memory::enforced_bytes(limit_bytes);
    if limit_bytes < need_bytes {
        return Err(StartError::LockedMemory { limit_bytes, need_bytes, need_kib: need_bytes >> 10, executors });
    }
    Ok((limit_bytes < wanted_bytes).then(|| {
        format!(
            "the locked-memory limit is {limit_bytes} bytes; with {wanted_bytes} the buffers of {executors} executors could be \
             registered with the kernel, which saves work on every write (ulimit -l {}, LimitMEMLOCK= in a systemd unit)",
            wanted_bytes >> 10
        )
    }))
}

/// Caps the default shard count at what the locked-memory limit allows. Also returns a warning if the count was
/// lowered.
pub(crate) fn default_shards(wanted: usize) -> (usize, Option<String>) {
    let wanted_bytes = locked_memory::wanted_bytes(wanted);
    let limit_bytes = raise_limit(libc::RLIMIT_MEMLOCK, wanted_bytes).map_or(u64::MAX, locked_memory::enforced_bytes);
    let shards = wanted.min(locked_memory::executors_within(limit_bytes));
    let warning = format!(
        "the locked-memory limit is {limit_bytes} bytes, so {shards} shards are started instead of {wanted}; raise it (ulimit -l {}, \
         LimitMEMLOCK= in a systemd unit) or set shards",
        wanted_bytes >> 10
    );
    (shards, (shards < wanted).then_some(warning))
}

/// Raises the soft open-file limit to the hard limit. Returns a warning if it is still low.
pub fn open_files() -> Option<String> {
    let limit = machine::limit(libc::RLIMIT_NOFILE);
    let want = limit.map_or(OPEN_FILES_WANTED, |limit| limit.rlim_max.max(limit.rlim_cur));
    match raise_limit(libc::RLIMIT_NOFILE, want) {
        Ok(files) if files < OPEN_FILES_WANTED => Some(format!(
            "only {files} files may be open at once; raise the limit to {OPEN_FILES_WANTED} or more (ulimit -n, LimitNOFILE= in a systemd unit)"
        )),
        Ok(_) => None,
        Err(error) => Some(format!("failed to read the open-file limit: {error}")),
    }
}

/// Creates `dir` and checks that it supports `O_DIRECT` writes. Returns a warning for tmpfs, where writes are buffered
/// and lost on reboot.
pub fn direct_io(dir: &Path) -> Result<Option<String>, StartError> {
    let directory = |source| StartError::Directory { path: dir.to_owned(), source };
    fs::create_dir_all(dir).map_err(directory)?;
    let name = CString::new(dir.as_os_str().as_bytes()).map_err(|error| directory(error.into()))?;
    // SAFETY: `statfs` is a plain C struct, for which all zeros is a valid value.
    let mut about: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: `name` is a C string and `about` is writable.
    if unsafe { libc::statfs(name.as_ptr(), &mut about) } != 0 {
        return Err(directory(io::Error::last_os_error()));
    }
    if about.f_type == TMPFS_MAGIC {
        return Ok(Some(format!(
            "{} is in memory (tmpfs): writes are buffered and will be lost on reboot or power failure",
            dir.display()
        )));
    }
    match write_direct(&name) {
        Ok(()) => Ok(None),
        Err(source) if matches!(source.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
            Err(StartError::NoDirectIo { path: dir.to_owned(), source })
        }
        // Start even on a full disk: stored messages are still readable, and retention will free space.
        Err(source) if matches!(source.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT)) => Ok(None),
        Err(source) => Err(directory(source)),
    }
}

/// Writes one aligned block with `O_DIRECT` to an unnamed file, so that nothing is left in the store.
fn write_direct(dir: &CString) -> io::Result<()> {
    #[repr(align(4096))]
    struct Block([u8; DIRECT_BYTES]);
    let block = Block([0; DIRECT_BYTES]);
    let file = nameless(dir, libc::O_RDWR | libc::O_DIRECT | libc::O_CLOEXEC)?;
    // SAFETY: the block is readable for its length and lives through the call.
    let wrote = unsafe { libc::pwrite(file.as_raw_fd(), block.0.as_ptr().cast(), DIRECT_BYTES, 0) };
    match usize::try_from(wrote) {
        Ok(DIRECT_BYTES) => Ok(()),
        Ok(_) => Err(io::ErrorKind::WriteZero.into()),
        Err(_) => Err(io::Error::last_os_error()),
    }
}

/// Opens an unnamed file in `dir`. Without `O_TMPFILE` support, creates a file and unlinks it immediately.
fn nameless(dir: &CString, flags: i32) -> io::Result<OwnedFd> {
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
pub fn disk_interrupt_cpu(path: &Path) -> Option<usize> {
    let device = fs::metadata(path).ok()?.dev();
    let interrupts = fs::read_to_string("/proc/interrupts").ok()?;
    let affinity = |irq: &str| fs::read_to_string(format!("/proc/irq/{irq}/effective_affinity_list")).ok();
    interrupt_cpu(&interrupts, &interrupt_prefix(&device_dir(device)?)?, affinity)
}

/// Returns the sysfs directory of a block device. Uses `/proc/self/mountinfo` for a filesystem with its own device
/// number (btrfs). A mapped device is resolved to its underlying disk, if it has exactly one.
fn device_dir(device: u64) -> Option<PathBuf> {
    let numbers = |device: u64| format!("{}:{}", libc::major(device), libc::minor(device));
    let link = |device: u64| fs::canonicalize(format!("/sys/dev/block/{}", numbers(device))).ok();
    let mounted = || {
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let source = mount_source(&mounts, &numbers(device))?;
        link(fs::metadata(source).ok()?.rdev())
    };
    let mut dir = link(device).or_else(mounted)?;
    for _ in 0..8 {
        let mut below = fs::read_dir(dir.join("slaves")).ok().into_iter().flatten().flatten();
        match (below.next(), below.next()) {
            (Some(one), None) => dir = fs::canonicalize(one.path()).ok()?,
            (None, _) => return Some(dir),
            _ => return None,
        }
    }
    None
}

/// Finds the device file mounted as `numbers` (`major:minor`). The fields of a `mountinfo` line are: id, parent,
/// major:minor, root, mount point, options, optional fields, `-`, type, source, options.
fn mount_source<'m>(mounts: &'m str, numbers: &str) -> Option<&'m str> {
    let line = mounts.lines().find(|line| line.split(' ').nth(2) == Some(numbers))?;
    line.split_once(" - ")?.1.split(' ').nth(1).filter(|source| source.starts_with('/'))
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
