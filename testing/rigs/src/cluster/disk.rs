//! A small dedicated disk for one node of the cluster rig: an ext4 image on a loop device, which can be filled up,
//! throttled or powered off.
use super::net::succeed;
use super::wait;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use uringmq_bench::support::error::BenchError;

/// Name of the file that takes up all free space during a disk-full fault.
const FILLER: &str = "filler";
/// Name of the file that is written just before a power cut, and must not survive it.
const UNSYNCED: &str = "unsynced";
const EXT4_IOC_SHUTDOWN: libc::Ioctl = libc::_IOR::<u32>(b'X' as u32, 125);
/// Makes the shutdown write neither data nor the journal.
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
const CGROUP_V1: &str = "/sys/fs/cgroup/blkio";
const CGROUP_V2: &str = "/sys/fs/cgroup";

/// A mounted disk image, unmounted on drop.
pub(super) struct Disk {
    mount: PathBuf,
    image: PathBuf,
    /// The cgroup that throttles writes to the disk.
    group: Option<Group>,
}

struct Group {
    dir: PathBuf,
    v1: bool,
}

impl Disk {
    /// Creates an image of `mib` MiB next to `mount` and mounts it there, replacing any earlier mount. `mount` must be
    /// a canonical path.
    pub(super) fn make(mount: &Path, mib: u32) -> Result<Disk, BenchError> {
        let disk = Disk::format(mount, mib)?;
        disk.attach()?;
        Ok(disk)
    }

    fn format(mount: &Path, mib: u32) -> Result<Disk, BenchError> {
        unmount(mount);
        let image = mount.with_extension("img");
        let file = File::create(&image).map_err(BenchError::io(image.display().to_string()))?;
        file.set_len(u64::from(mib) << 20).map_err(BenchError::io(image.display().to_string()))?;
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-F", "-m", "0"]).arg(&image);
        succeed(mkfs, true)?;
        Ok(Disk { mount: mount.to_owned(), image, group: None })
    }

    fn attach(&self) -> Result<(), BenchError> {
        fs::create_dir_all(&self.mount).map_err(self.error())?;
        let mut command = Command::new("mount");
        command.args(["-o", "loop"]).arg(&self.image).arg(&self.mount);
        succeed(command, true)
    }

    fn error(&self) -> impl FnOnce(io::Error) -> BenchError {
        BenchError::io(self.mount.display().to_string())
    }

    /// Opens the filesystem's root, and returns it with its device as `major:minor`. Fails unless that is a loop device
    /// with this disk's image, because a mount point without its mount belongs to a filesystem of the machine.
    fn open(&self) -> Result<(File, String), BenchError> {
        let root = File::open(&self.mount).map_err(self.error())?;
        let device = root.metadata().map_err(self.error())?.dev();
        let device = format!("{}:{}", libc::major(device), libc::minor(device));
        if !self.is_behind(&device) {
            let what = format!("{} is not on a loop device with {}", self.mount.display(), self.image.display());
            return Err(BenchError::Process(what));
        }
        Ok((root, device))
    }

    fn is_behind(&self, device: &str) -> bool {
        let backing = fs::read_to_string(format!("/sys/dev/block/{device}/loop/backing_file"));
        backing.is_ok_and(|path| Path::new(path.trim_end_matches('\n')) == self.image)
    }

    /// Shuts the filesystem down, so that nothing more reaches the image.
    pub(super) fn power_off(&self) -> Result<(), BenchError> {
        let (root, _) = self.open()?;
        fs::write(self.mount.join(UNSYNCED), UNSYNCED).map_err(self.error())?;
        // SAFETY: `root` keeps the descriptor open, and this request only reads a `u32` through the pointer.
        if unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &EXT4_GOING_FLAGS_NOLOGFLUSH) } != 0 {
            return Err(self.error()(io::Error::last_os_error()));
        }
        Ok(())
    }

    /// Mounts the image again after [`Disk::power_off`], once no process uses it. Fails if the cut lost nothing.
    pub(super) fn power_on(&self) -> Result<(), BenchError> {
        unmount(&self.mount);
        // Until the kernel has released the loop device, `mount` would reuse it and its dead filesystem.
        wait::require("the release of a loop device", || {
            let mut devices = fs::read_dir("/sys/dev/block").into_iter().flatten().flatten();
            !devices.any(|device| self.is_behind(&device.file_name().to_string_lossy()))
        })?;
        self.attach()?;
        let unsynced = self.mount.join(UNSYNCED);
        if fs::read(&unsynced).is_ok_and(|bytes| bytes == UNSYNCED.as_bytes()) {
            return Err(BenchError::Process(format!("the power cut is not real: {} survived it", unsynced.display())));
        }
        // An empty file may be left. ext4 starts to write a file that was truncated as soon as it is closed.
        let _ = fs::remove_file(unsynced);
        Ok(())
    }

    /// Creates the cgroup `name`, which [`Disk::slow`] needs.
    pub(super) fn allow_throttling(&mut self, name: &str) -> Result<(), BenchError> {
        let why = "this kernel cannot throttle a cgroup's writes: remove slow-disk from --nemesis";
        self.group = Some(Group::make(name).ok_or_else(|| BenchError::Process(why.to_owned()))?);
        Ok(())
    }

    /// Adds the process to the disk's cgroup, so that its writes can be throttled.
    pub(super) fn admit(&self, pid: u32) -> Result<(), BenchError> {
        let Some(group) = &self.group else { return Ok(()) };
        fs::write(group.dir.join("cgroup.procs"), pid.to_string()).map_err(BenchError::io("writing cgroup.procs"))
    }

    /// Limits writes to `bytes` per second. `None` removes the limit.
    pub(super) fn slow(&self, bytes: Option<u64>) -> Result<(), BenchError> {
        let Some(group) = &self.group else { return Ok(()) };
        let (_, device) = self.open()?;
        let (file, text) = match (group.v1, bytes) {
            (true, bytes) => ("blkio.throttle.write_bps_device", format!("{device} {}", bytes.unwrap_or_default())),
            (false, Some(bytes)) => ("io.max", format!("{device} wbps={bytes}")),
            (false, None) => ("io.max", format!("{device} wbps=max")),
        };
        fs::write(group.dir.join(file), text).map_err(BenchError::io(file))
    }

    /// Allocates all free space on the disk.
    pub(super) fn fill(&self) -> Result<(), BenchError> {
        let path = self.mount.join(FILLER);
        let file = File::create(&path).map_err(BenchError::io(path.display().to_string()))?;
        let (mut at, mut step) = (0i64, 64i64 << 20);
        while step >= 4096 {
            // SAFETY: plain system call on a descriptor that `file` keeps open.
            if unsafe { libc::fallocate(file.as_raw_fd(), 0, at, step) } == 0 {
                at += step;
                continue;
            }
            match io::Error::last_os_error() {
                error if error.raw_os_error() == Some(libc::ENOSPC) => step /= 2,
                error => return Err(BenchError::io("filling the disk")(error)),
            }
        }
        Ok(())
    }

    /// Allocates space until `percent` of the disk is used.
    pub(super) fn fill_to(&self, percent: u64) -> Result<(), BenchError> {
        let (root, _) = self.open()?;
        let fill = || {
            let space = nix::sys::statvfs::fstatvfs(&root)?;
            let blocks = space.blocks_available().saturating_sub(space.blocks() * (100 - percent) / 100).max(1);
            let file = File::create(self.mount.join(FILLER))?;
            Ok(nix::fcntl::posix_fallocate(&file, 0, (blocks * space.fragment_size()) as i64)?)
        };
        fill().map_err(self.error())
    }

    pub(super) fn empty(&self) {
        let _ = fs::remove_file(self.mount.join(FILLER)); // The file exists only if the disk was filled.
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        unmount(&self.mount);
    }
}

impl Group {
    fn make(name: &str) -> Option<Group> {
        let v1 = Path::new(CGROUP_V1).join("blkio.throttle.write_bps_device").exists()
            || Path::new(CGROUP_V1).join("cgroup.procs").exists();
        let root = Path::new(if v1 { CGROUP_V1 } else { CGROUP_V2 });
        if !v1 && !fs::read_to_string(root.join("cgroup.subtree_control")).ok()?.contains("io") {
            return None;
        }
        let dir = root.join(name);
        if !dir.exists() {
            fs::create_dir(&dir).ok()?;
        }
        Some(Group { dir, v1 })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.dir); // Fails while processes remain; the next run then reuses the cgroup.
    }
}

/// Lazily unmounts `mount`, if it is mounted. `ip netns exec` gives each node a copy of all mounts, and removing the
/// mount point detaches those too.
pub(super) fn unmount(mount: &Path) {
    let _ = Command::new("umount").args(["-l"]).arg(mount).stdout(Stdio::null()).stderr(Stdio::null()).status();
    let _ = fs::remove_dir(mount); // Fails if it was no mount point, and has files.
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_kit::{Lack, skip};

    /// Returns `None`, and reports the test as skipped, where no image can be mounted.
    fn disk_in(dir: &Path) -> Option<Disk> {
        if !nix::unistd::geteuid().is_root() {
            skip(Lack::Rights, "only root may mount an image");
        } else if Command::new("mkfs.ext4").arg("-V").output().is_err() {
            skip(Lack::Tool, "mkfs.ext4 is not installed");
        } else if File::open("/dev/loop-control").is_err() {
            skip(Lack::Machine, "there are no loop devices");
        } else {
            let disk = Disk::format(&dir.canonicalize().unwrap().join("disk"), 32).unwrap();
            match disk.attach() {
                Ok(()) => return Some(disk),
                Err(error) => skip(Lack::Rights, &format!("this root may not mount an image: {error}")),
            }
        }
        None
    }

    #[test]
    fn a_power_cut_keeps_a_synced_file_and_loses_another() {
        let dir = tempfile::tempdir().unwrap();
        let Some(disk) = disk_in(dir.path()) else { return };
        for round in 0..2 {
            let [kept, lost] = ["kept", "lost"].map(|name| disk.mount.join(format!("{name}-{round}")));
            fs::write(&kept, "synced").unwrap();
            File::open(&kept).unwrap().sync_all().unwrap();
            fs::write(&lost, "only written").unwrap();
            disk.power_off().unwrap();
            disk.power_on().unwrap();
            assert_eq!(fs::read(&kept).unwrap(), b"synced");
            assert_eq!(fs::read(&lost).unwrap_or_default(), b"");
        }
    }

    #[test]
    fn a_filesystem_of_another_image_is_not_shut_down() {
        let dir = tempfile::tempdir().unwrap();
        let Some(other) = disk_in(dir.path()) else { return };
        let disk = Disk { mount: other.mount.join("unmounted"), image: dir.path().join("own.img"), group: None };
        fs::create_dir(&disk.mount).unwrap();
        let error = disk.power_off().unwrap_err().to_string();
        assert!(error.contains("unmounted is not on a loop device with"), "{error}");
        fs::write(other.mount.join("file"), "the filesystem works").unwrap();
    }
}
