//! Prepares the machine for a run.
use super::args::ClusterArgs;
use super::disk::{self, Disk};
use super::layout::{Choices, Layout, TIER_URL};
use super::nemesis::Kind;
use super::net::Net;
use super::nodes::{NodeId, Nodes, OldRelease, Role, Setting, node_dir, remove};
use super::rng::SeededRng;
use super::{secrets, workloads};
use crate::support::error::BenchError;
use crate::support::login;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Removes the data of an earlier run, and creates the nodes' network namespaces, disks and configuration files.
pub(super) fn prepare(args: &ClusterArgs, rng: SeededRng) -> Result<Nodes, BenchError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(BenchError::Process("network namespaces need root".to_owned()));
    }
    fs::create_dir_all(&args.dir).map_err(BenchError::io(args.dir.display().to_string()))?;
    let dir = absolute(&args.dir)?;
    let bin = match &args.bin {
        Some(bin) => absolute(bin)?,
        None => std::env::current_exe().map_err(BenchError::io("finding this binary"))?,
    };
    let old = args.upgrade_from.as_deref().map(old_release).transpose()?;
    let hosts: Vec<u8> = NodeId::all_nodes().into_iter().map(NodeId::host).collect();
    let net = Net::make(&args.prefix, args.subnet.0, &hosts)?;
    remove_nodes(&dir)?;
    let disks = make_disks(args, &dir)?;

    let tier_dir = dir.join("brokers-tier");
    remove(&tier_dir)?;
    fs::create_dir(&tier_dir).map_err(BenchError::io(tier_dir.display().to_string()))?;
    let oldest_bin = old.as_ref().map_or(&bin, |old| &old.bin);
    let choices = Choices {
        shards: &args.shards,
        tier_dir: has_key(oldest_bin, TIER_URL)?.then_some(&tier_dir),
        needs_sync_flush: args.nemesis.contains(&Kind::PowerCutAll),
        set: &args.set,
    };
    let layout = Layout::draw(rng, &choices);
    for (index, lines) in layout.0.iter().enumerate() {
        println!("drawn for {}: {}", NodeId::broker(index), lines.join(" "));
    }

    let mut more = format!("allAckInSyncStateSet={}\n", !args.asynchronous);
    let mut common = String::new();
    if !args.workloads().is_empty() {
        common = secrets::node_setting();
        login::sign_as(secrets::operator())?;
        more.extend([secrets::settings(), workloads::settings()]);
    }
    more.extend(args.set.iter().map(|line| format!("{line}\n")));
    let shared_memory = PathBuf::from(format!("/dev/shm/uringmq-cluster-{}", args.prefix));
    let clocks = args.nemesis.contains(&Kind::Clock);
    Nodes::new(Setting { bin, old, dir, shared_memory, layout, more, common, clocks }, net, disks)
}

fn absolute(path: &Path) -> Result<PathBuf, BenchError> {
    fs::canonicalize(path).map_err(BenchError::io(path.display().to_string()))
}

fn old_release(bin: &Path) -> Result<OldRelease, BenchError> {
    let bin = absolute(bin)?;
    let has_state_log = has_key(&bin, "replicateState")?;
    let nodes = if has_state_log { NodeId::initial_nodes() } else { NodeId::all(Role::Broker).collect() };
    Ok(OldRelease { bin, has_state_log, nodes })
}

/// Whether the broker of a binary has a configuration key.
fn has_key(bin: &Path, key: &str) -> Result<bool, BenchError> {
    let output = Command::new(bin).args(["broker", "-p"]).stdin(Stdio::null()).output();
    let output = output.map_err(BenchError::io(format!("running {}", bin.display())))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(BenchError::Process(format!("{} broker -p: {}", bin.display(), why.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).contains(&format!("{key}=")))
}

fn remove_nodes(dir: &Path) -> Result<(), BenchError> {
    for id in NodeId::all_nodes() {
        let place = node_dir(dir, id);
        disk::unmount(&place);
        for extension in ["", "log", "conf", "img"] {
            remove(&place.with_extension(extension))?;
        }
    }
    Ok(())
}

fn make_disks(args: &ClusterArgs, dir: &Path) -> Result<Vec<(NodeId, Disk)>, BenchError> {
    let mut disks = Vec::new();
    for id in NodeId::all_nodes() {
        if !args.nemesis.iter().any(|kind| kind.needs_disk(id.role)) {
            continue;
        }
        let mut disk = Disk::make(&node_dir(dir, id), args.disk_mib)?;
        if args.nemesis.contains(&Kind::SlowDisk) {
            disk.allow_throttling(&format!("{}{}", args.prefix, id.host()))?;
        }
        disks.push((id, disk));
    }
    Ok(disks)
}
