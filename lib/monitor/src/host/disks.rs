//! Finds the disks below a directory, and checks them. A disk is named by its directory in sysfs.
use super::files::{Files, show_cpus, text_of};
use super::{Finding, numa_node_of};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Bounds the walk through RAID, LVM and encryption.
const LAYERS_MAX: usize = 8;

pub(super) fn holding(files: &Files, dir: &Path) -> Vec<PathBuf> {
    let existing = std::path::absolute(dir).ok().and_then(|dir| dir.ancestors().find_map(|dir| fs::metadata(dir).ok()));
    existing.map_or_else(Vec::new, |existing| of_device(files, &numbers_of(existing.dev())))
}

fn numbers_of(device: u64) -> String {
    format!("{}:{}", libc::major(device), libc::minor(device))
}

/// The disks below the filesystem whose device is `numbers` (`major:minor`).
pub(super) fn of_device(files: &Files, numbers: &str) -> Vec<PathBuf> {
    let in_sysfs = |numbers: &str| fs::canonicalize(files.path(&format!("sys/dev/block/{numbers}"))).ok();
    // btrfs has device numbers of its own.
    let mounted = || {
        let mounts = files.text("proc/self/mountinfo")?;
        in_sysfs(&numbers_of(fs::metadata(mount_source(&mounts, numbers)?).ok()?.rdev()))
    };
    let mut disks = Vec::new();
    if let Some(device) = in_sysfs(numbers).or_else(mounted) {
        add_disks(&device, LAYERS_MAX, &mut disks);
    }
    disks.sort();
    disks.dedup();
    disks
}

fn add_disks(device: &Path, layers_left: usize, disks: &mut Vec<PathBuf>) {
    let whole = match device.parent() {
        Some(disk) if device.join("partition").exists() => disk,
        _ => device,
    };
    let links = fs::read_dir(whole.join("slaves")).into_iter().flatten().flatten();
    let below = Vec::from_iter(links.filter_map(|link| fs::canonicalize(link.path()).ok()));
    if below.is_empty() {
        disks.push(whole.to_owned());
    } else if layers_left > 0 {
        for device in &below {
            add_disks(device, layers_left - 1, disks);
        }
    }
}

/// Finds the device file mounted as `numbers`. The fields of a `mountinfo` line are: id, parent, major:minor, root,
/// mount point, options, optional fields, `-`, type, source, options.
pub(super) fn mount_source<'m>(mounts: &'m str, numbers: &str) -> Option<&'m str> {
    let line = mounts.lines().find(|line| line.split(' ').nth(2) == Some(numbers))?;
    line.split_once(" - ")?.1.split(' ').nth(1).filter(|source| source.starts_with('/'))
}

fn name_of(disk: &Path) -> String {
    disk.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

pub(super) fn numa_distance(files: &Files, disk: &Path, shards: &[usize]) -> Finding {
    let subject = &format!("NUMA distance of {}", name_of(disk));
    let nodes = files.cpu_list("sys/devices/system/node/online");
    if nodes.len() == 1 {
        return Finding::fine(subject, "the host has one NUMA node");
    }
    let Some(home) = numa_node_of(disk) else {
        return Finding::unchecked(subject, "the kernel names no NUMA node for the disk");
    };
    let cpus_of = |node: usize| files.cpu_list(&format!("sys/devices/system/node/node{node}/cpulist"));
    let near = cpus_of(home);
    if near.is_empty() || shards.is_empty() {
        return Finding::unchecked(
            subject,
            &format!("the cores of the disk's node {home} or of the shards are unknown"),
        );
    }
    let far = Vec::from_iter(shards.iter().copied().filter(|cpu| !near.contains(cpu)));
    if far.is_empty() {
        return Finding::fine(subject, format!("all shards are on the disk's node {home}"));
    }
    // The file has a distance for each node that is online.
    let distances = files.text(&format!("sys/devices/system/node/node{home}/distance")).unwrap_or_default();
    let longest = nodes
        .iter()
        .zip(distances.split_whitespace())
        .filter(|(node, _)| cpus_of(**node).iter().any(|cpu| far.contains(cpu)))
        .filter_map(|(_, distance)| distance.parse::<u32>().ok())
        .max();
    let distance = longest.map_or_else(String::new, |distance| format!(" (distance {distance}; 10 is local)"));
    Finding::costly(
        subject,
        format!("cores {} are not on the disk's node {home}{distance}", show_cpus(&far)),
        "Their messages cross the link between the nodes on the way to the disk. Restart the broker after this change to its file.",
        format!("echo cpuSet={} >> broker.conf", show_cpus(&near)),
    )
}

pub(super) fn scheduler(disk: &Path) -> Finding {
    let name = name_of(disk);
    let subject = &format!("I/O scheduler of {name}");
    // The file lists all schedulers, with the active one in brackets, or has only `none`.
    let Some(choices) = text_of(&disk.join("queue/scheduler")) else {
        return Finding::unchecked(subject, "its queue/scheduler cannot be read");
    };
    let active =
        choices.split_once('[').and_then(|(_, rest)| rest.split_once(']')).map_or(&*choices, |(active, _)| active);
    if active == "none" {
        return Finding::fine(subject, active);
    }
    // A virtio disk claims to rotate, whatever is behind it.
    if text_of(&disk.join("queue/rotational")).as_deref() == Some("1") && !name.starts_with("vd") {
        return Finding::fine(subject, format!("{active}, which suits a rotating disk"));
    }
    Finding::costly(
        subject,
        active.to_owned(),
        "A scheduler can hold the log's writes back behind reads, and a disk without moving parts gains nothing from sorting them.",
        format!("echo none > /sys/block/{name}/queue/scheduler"),
    )
}

pub(super) fn write_cache(disk: &Path) -> Finding {
    let name = name_of(disk);
    let subject = &format!("write cache of {name}");
    // These commands tell the disk. A write to queue/write_cache would only stop the kernel's flushes, and lose data.
    let command = if name.starts_with("nvme") {
        format!("nvme set-feature /dev/{name} --feature-id=6 --value=0")
    } else if name.starts_with("vd") {
        format!("echo 'write through' > /sys/block/{name}/cache_type")
    } else {
        format!("sdparm --clear=WCE /dev/{name}")
    };
    match text_of(&disk.join("queue/write_cache")).as_deref() {
        Some("write through") => Finding::fine(subject, "write through, so a sync needs no flush"),
        Some("write back") => Finding::costly(
            subject,
            "write back, so a sync waits for the disk's volatile cache".to_owned(),
            "Under SYNC_FLUSH, the default, each send pays for that. Turning the cache off is safe, but makes some disks slower: compare `uringmq bench floor` before and after.",
            command,
        ),
        _ => Finding::unchecked(subject, "its queue/write_cache cannot be read"),
    }
}
