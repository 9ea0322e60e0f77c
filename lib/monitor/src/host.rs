//! Finds out what costs latency on this host, for `doctor` and for the reports of `uringmq bench`. It only reads `/sys`
//! and `/proc`, and blocks while it does.
#![expect(clippy::disallowed_methods, reason = "runs in tools, or before the shards start")]
mod activity;
mod cpus;
mod disks;
mod files;
mod kernel;
#[cfg(test)]
mod tests;

use activity::Activity;
use files::Files;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long interrupts and other processes are watched.
const WATCHED: Duration = Duration::from_millis(500);

/// One property of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub subject: String,
    /// What was found, or else why it could not be checked.
    pub fact: String,
    pub verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Fine,
    Unchecked,
    Costly {
        why: String,
        /// A shell command for root that changes it.
        command: String,
    },
}

impl Finding {
    fn fine(subject: &str, fact: impl Into<String>) -> Finding {
        Finding { subject: subject.to_owned(), fact: fact.into(), verdict: Verdict::Fine }
    }

    fn unchecked(subject: &str, why: &str) -> Finding {
        Finding { verdict: Verdict::Unchecked, ..Finding::fine(subject, format!("not checked: {why}")) }
    }

    fn costly(subject: &str, fact: String, why: impl Into<String>, command: impl Into<String>) -> Finding {
        Finding {
            verdict: Verdict::Costly { why: why.into(), command: command.into() },
            ..Finding::fine(subject, fact)
        }
    }
}

/// Examines this host for a broker whose commit log is in `log_dirs`. Takes half a second.
///
/// `shard_cpus` are the cores of its shards. Without them, those of the running brokers are examined, or else all.
pub fn examine(log_dirs: &[PathBuf], shard_cpus: Option<&[usize]>) -> Vec<Finding> {
    let files = Files::below(Path::new("/"));
    let before = Activity::read(&files);
    std::thread::sleep(WATCHED);
    let disks = Vec::from_iter(log_dirs.iter().map(|dir| (dir.as_path(), disks::holding(&files, dir))));
    findings(&files, &before, &disks, shard_cpus)
}

/// The sysfs directories of the disks that hold `dir`, or will hold it once it is created. Empty if they are unknown.
pub fn disks_holding(dir: &Path) -> Vec<PathBuf> {
    disks::holding(&Files::below(Path::new("/")), dir)
}

/// The NUMA node of one of [`disks_holding`].
pub fn numa_node_of(disk: &Path) -> Option<usize> {
    // The file belongs to the PCI device above the disk. It holds -1 if the firmware names no node.
    let node = disk.ancestors().find_map(|dir| std::fs::read_to_string(dir.join("numa_node")).ok())?;
    node.trim().parse().ok()
}

/// Names and values that tell this host from another: its processor, memory and kernel.
pub fn describe() -> Vec<(&'static str, String)> {
    kernel::describe(&Files::below(Path::new("/")))
}

fn findings(
    files: &Files,
    before: &Activity,
    disks_of_dirs: &[(&Path, Vec<PathBuf>)],
    given_cpus: Option<&[usize]>,
) -> Vec<Finding> {
    let now = Activity::read(files);
    let online = files.cpu_list("sys/devices/system/cpu/online");
    let (shards, origin) = match given_cpus {
        Some(given) => (given.to_vec(), "by the configuration"),
        None if now.shard_cpus.is_empty() => (online.clone(), "all, because no broker is running"),
        None => (now.shard_cpus.clone(), "of the running broker"),
    };
    let spare = Vec::from_iter(online.iter().copied().filter(|cpu| !shards.contains(cpu)));
    let mut found = if shards.is_empty() {
        vec![Finding::unchecked("shards' cores", "/sys/devices/system/cpu/online cannot be read")]
    } else {
        vec![
            Finding::fine("shards' cores", format!("{} ({origin})", files::show_cpus(&shards))),
            cpus::governor(files, &shards),
            cpus::idle_states(files, &shards),
            activity::interrupts(before, &now, &shards, &spare),
            activity::other_work(before, &now, &shards, &spare),
        ]
    };
    for (dir, disks) in disks_of_dirs {
        if disks.is_empty() {
            found.push(Finding::unchecked("disk", &format!("no block device of {} was found", dir.display())));
        }
        for disk in disks {
            let of_disk =
                [disks::numa_distance(files, disk, &shards), disks::scheduler(disk), disks::write_cache(disk)];
            // Two directories can share a disk.
            if !found.contains(&of_disk[0]) {
                found.extend(of_disk);
            }
        }
    }
    found.extend([kernel::clock_source(files), kernel::swap(files), kernel::cpu_quota(files, now.brokers.first())]);
    found
}
