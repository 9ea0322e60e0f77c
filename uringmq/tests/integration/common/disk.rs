//! A small filesystem of a test's own, which the test can fill up or freeze.
use super::needs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
pub(crate) const DISK_BYTES: u64 = 64 << 20;

/// A small loop-mounted ext4 filesystem, which is unmounted when the value is dropped.
pub(crate) struct Disk(pub PathBuf);

impl Disk {
    /// Skips the test and returns `None` where this user may not mount.
    pub(crate) fn mount(dir: &Path) -> Option<Self> {
        Disk::with_reserve(dir, 0)
    }

    /// Mounts a disk with `percent` of its blocks reserved for root.
    pub(crate) fn with_reserve(dir: &Path, percent: u8) -> Option<Self> {
        Disk::formatted(dir, &["-m", &percent.to_string()])
    }

    /// Mounts a disk that is formatted with these `mkfs.ext4` options. Returns `None` if the test is skipped.
    pub(crate) fn formatted(dir: &Path, options: &[&str]) -> Option<Self> {
        if !(needs::root("mount an ext4 image") && needs::tools(&["mkfs.ext4", "umount", "fsfreeze"])) {
            return None;
        }
        let (image, at) = (dir.join("image"), dir.join("disk"));
        std::fs::create_dir(&at).expect("a place to mount at");
        std::fs::File::create(&image).and_then(|f| f.set_len(DISK_BYTES)).expect("an image");
        assert!(Command::new("mkfs.ext4").args(["-q", "-F"]).args(options).arg(&image).status().unwrap().success());
        needs::permitted(&["mount", "-o", "loop", image.to_str().unwrap(), at.to_str().unwrap()]).then(|| Disk(at))
    }

    /// The setting that puts a store on this disk.
    pub(crate) fn store_setting(&self) -> String {
        format!("storePathRootDir={}/store", self.0.display())
    }

    /// Sizes a ballast file so that `percent` of the disk is used, or as little as possible.
    pub(crate) fn fill_to(&self, percent: u64) {
        let path = self.0.join("ballast");
        let mut ballast = std::fs::File::options().create(true).append(true).open(path).unwrap();
        let df = Command::new("df").args(["-B1", "--output=used,avail"]).arg(&self.0).output().unwrap().stdout;
        let df = String::from_utf8(df).unwrap();
        let bytes = Vec::from_iter(df.split_whitespace().filter_map(|word| word.parse::<u64>().ok()));
        let (used, wanted) = (bytes[0], (bytes[0] + bytes[1]) * percent / 100);
        match wanted.checked_sub(used) {
            Some(more) => ballast.write_all(&vec![1; more as usize]).unwrap(),
            None => ballast.set_len(ballast.metadata().unwrap().len().saturating_sub(used - wanted)).unwrap(),
        }
        ballast.sync_all().unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// A filesystem whose writes block until the value is dropped.
pub(crate) struct Frozen<'a>(&'a Disk);

impl<'a> Frozen<'a> {
    pub(crate) fn of(disk: &'a Disk) -> Self {
        assert!(Command::new("fsfreeze").arg("--freeze").arg(&disk.0).status().unwrap().success());
        Frozen(disk)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0.0).status();
    }
}
